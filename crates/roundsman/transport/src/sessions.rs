//! Replay protection: each datagram is accepted at most once, and only by its intended session.
//!
//! Each process run is a session with a random ID and numbered packets. A packet names the
//! receiver's session. If that is wrong (after a restart) or missing (on first contact), the
//! receiver replies with its ID, and the sender resends once from its last [`SENT_MAX`] packets.
//! Packets recorded before a restart are therefore rejected, and a [`ReplayWindow`] per sender
//! rejects replays within a session. No clocks are compared, and every key holder is trusted.

use std::collections::{HashMap, VecDeque};
use std::net::SocketAddr;

use base::Time;

use crate::entropy;
use crate::packet::{Body, Header, Packet};
use crate::replay_window::ReplayWindow;
use crate::traffic::reason::Reason;

/// The most sender sessions tracked. One more starts a new local session, which invalidates all
/// recorded packets.
const SENDERS_MAX: usize = 4_096;
/// The most peer addresses tracked. One more clears the table.
const PEERS_MAX: usize = 4_096;
/// How many sent datagrams are kept for resending, across all peers.
const SENT_MAX: usize = 512;
/// The most resend requests sent per second.
const RESEND_REQUESTS_MAX: u32 = 1_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Accept,
    /// Reject it and ask the sender to resend the packet with this number.
    RequestResend(Header, u64),
    /// The peer at this address rejected our packet: resend its payload.
    Resend(SocketAddr, Vec<u8>),
    /// The same for a control datagram.
    ResendControl(SocketAddr, Vec<u8>),
    Drop(Reason),
    /// The resend request is stale or a duplicate.
    Ignore,
}

#[derive(Debug)]
struct Sent {
    address: SocketAddr,
    /// The intended session.
    to: u64,
    /// `None` once it has been resent.
    bytes: Option<Vec<u8>>,
    is_control: bool,
}

#[derive(Debug)]
pub(crate) struct Sessions {
    session: u64,
    /// The number of the last packet sent.
    number: u64,
    senders: HashMap<u64, ReplayWindow>,
    peers: HashMap<SocketAddr, u64>,
    /// The most recently sent packets. The newest has `number`.
    sent: VecDeque<Sent>,
    /// The current second, and the resend requests sent in it.
    resend_requests: (u64, u32),
}

impl Sessions {
    pub(crate) fn new() -> Self {
        Self {
            session: entropy::nonzero_u64(),
            number: 0,
            senders: HashMap::new(),
            peers: HashMap::new(),
            sent: VecDeque::new(),
            resend_requests: (0, 0),
        }
    }

    /// Numbers the packets from `number` on.
    pub(crate) fn starting_at(number: u64) -> Self {
        Self {
            number,
            ..Self::new()
        }
    }

    /// Assigns a header to an outgoing message, and keeps the payload for resending.
    pub(crate) fn outgoing(&mut self, address: SocketAddr, bytes: Vec<u8>) -> (Header, &[u8]) {
        self.assign(address, bytes, false)
    }

    /// Like [`Self::outgoing`], for a control datagram.
    pub(crate) fn control(&mut self, address: SocketAddr, bytes: Vec<u8>) -> (Header, &[u8]) {
        self.assign(address, bytes, true)
    }

    fn assign(&mut self, address: SocketAddr, bytes: Vec<u8>, is_control: bool) -> (Header, &[u8]) {
        self.number += 1;
        let to = self.peers.get(&address).copied().unwrap_or(0);
        if self.sent.len() == SENT_MAX {
            self.sent.pop_front();
        }
        self.sent.push_back(Sent {
            address,
            to,
            bytes: Some(bytes),
            is_control,
        });
        let kept = self.sent.back().and_then(|sent| sent.bytes.as_deref());
        let header = Header {
            session: self.session,
            number: self.number,
            to,
        };
        (header, kept.expect("the packet was just added"))
    }

    /// Decides how to handle `packet` from `address`.
    pub(crate) fn incoming(
        &mut self,
        now: Time,
        address: SocketAddr,
        packet: &Packet<'_>,
    ) -> Action {
        let header = packet.header;
        if let Body::Resend(number) = packet.body {
            return if header.to == self.session {
                self.resend(header.session, number)
            } else {
                Action::Drop(Reason::Session)
            };
        }

        if header.to != self.session {
            return self.request_resend(now, header);
        }
        if !self.senders.contains_key(&header.session) && self.senders.len() >= SENDERS_MAX {
            self.session = entropy::nonzero_u64();
            self.senders.clear();
            return self.request_resend(now, header);
        }

        if !self
            .senders
            .entry(header.session)
            .or_default()
            .insert(header.number)
        {
            return Action::Drop(Reason::Replay);
        }

        self.learn(address, header.session);
        Action::Accept
    }

    /// Requests a resend of a packet for another session, subject to the rate limit.
    fn request_resend(&mut self, now: Time, refused: Header) -> Action {
        let second = now.0 / 1_000_000;
        if self.resend_requests.0 != second {
            self.resend_requests = (second, 0);
        }
        if self.resend_requests.1 >= RESEND_REQUESTS_MAX {
            return Action::Drop(Reason::Session);
        }
        self.resend_requests.1 += 1;
        let header = Header {
            session: self.session,
            number: 0,
            to: refused.session,
        };
        Action::RequestResend(header, refused.number)
    }

    /// Takes the payload of packet `number` for resending to `session`, which rejected it.
    fn resend(&mut self, session: u64, number: u64) -> Action {
        let oldest = self.number + 1 - self.sent.len() as u64;
        let index = number.checked_sub(oldest).map(usize::try_from);
        let Some(Ok(index)) = index else {
            return Action::Ignore;
        };
        let Some(sent) = self.sent.get_mut(index).filter(|s| s.to != session) else {
            return Action::Ignore;
        };
        let Some(bytes) = sent.bytes.take() else {
            return Action::Ignore;
        };
        let address = sent.address;
        let is_control = sent.is_control;
        self.learn(address, session);
        if is_control {
            Action::ResendControl(address, bytes)
        } else {
            Action::Resend(address, bytes)
        }
    }

    fn learn(&mut self, address: SocketAddr, session: u64) {
        if self.peers.len() >= PEERS_MAX && !self.peers.contains_key(&address) {
            self.peers.clear();
        }
        self.peers.insert(address, session);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Time = Time(0);

    fn address(host: u8) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, host], 7718))
    }

    fn message(sessions: &mut Sessions, to: u8, text: &[u8]) -> (Header, Vec<u8>) {
        let (header, bytes) = sessions.outgoing(address(to), text.to_vec());
        (header, bytes.to_vec())
    }

    fn incoming(sessions: &mut Sessions, from: u8, (header, bytes): &(Header, Vec<u8>)) -> Action {
        let body = Body::Message(bytes);
        let header = *header;
        sessions.incoming(NOW, address(from), &Packet { header, body })
    }

    fn resend_requests(sessions: &mut Sessions, from: u8, action: &Action) -> Action {
        let Action::RequestResend(header, number) = *action else {
            panic!("{action:?}");
        };
        let body = Body::Resend(number);
        sessions.incoming(NOW, address(from), &Packet { header, body })
    }

    /// Alice (1) and Bob (2) after their first exchange.
    fn connected() -> (Sessions, Sessions) {
        let mut alice = Sessions::new();
        let mut bob = Sessions::new();
        let packet = message(&mut alice, 2, b"hello");
        let action = incoming(&mut bob, 1, &packet);
        let resend = resend_requests(&mut alice, 2, &action);
        assert_eq!(resend, Action::Resend(address(2), b"hello".to_vec()));
        let packet = message(&mut alice, 2, b"hello");
        assert_eq!(incoming(&mut bob, 1, &packet), Action::Accept);
        (alice, bob)
    }

    #[test]
    fn only_the_first_contact_needs_an_extra_round_trip() {
        let (mut alice, mut bob) = connected();
        for _ in 0..3 {
            let packet = message(&mut alice, 2, b"ping");
            assert_eq!(incoming(&mut bob, 1, &packet), Action::Accept);
        }
        // Bob has learned Alice's session from her packets.
        let packet = message(&mut bob, 1, b"ack");
        assert_eq!(incoming(&mut alice, 2, &packet), Action::Accept);
    }

    #[test]
    fn no_packet_is_accepted_twice() {
        let (mut alice, mut bob) = connected();
        let one = message(&mut alice, 2, b"1");
        let two = message(&mut alice, 2, b"2");
        assert_eq!(incoming(&mut bob, 1, &two), Action::Accept);
        assert_eq!(incoming(&mut bob, 1, &one), Action::Accept);
        for packet in [one, two] {
            assert_eq!(incoming(&mut bob, 1, &packet), Action::Drop(Reason::Replay));
            assert_eq!(incoming(&mut bob, 9, &packet), Action::Drop(Reason::Replay));
        }
    }

    #[test]
    fn recorded_packets_are_rejected_after_a_restart_and_by_other_nodes() {
        let (mut alice, mut bob) = connected();
        let recorded: Vec<_> = (0..9).map(|_| message(&mut alice, 2, b"old")).collect();
        for packet in &recorded {
            assert_eq!(incoming(&mut bob, 1, packet), Action::Accept);
        }
        for mut other in [Sessions::new(), Sessions::new()] {
            for packet in &recorded {
                assert!(matches!(
                    incoming(&mut other, 1, packet),
                    Action::RequestResend(..)
                ));
            }
        }
    }

    #[test]
    fn packets_in_flight_to_a_restarted_peer_are_resent_once() {
        let (mut alice, bob) = connected();
        drop(bob);
        let mut bob = Sessions::new();
        let lost = [
            message(&mut alice, 2, b"ping"),
            message(&mut alice, 2, b"news"),
        ];
        let refusals: Vec<Action> = lost.iter().map(|p| incoming(&mut bob, 1, p)).collect();
        for (refusal, text) in refusals.iter().zip([b"ping", b"news"]) {
            let resend = resend_requests(&mut alice, 2, refusal);
            assert_eq!(resend, Action::Resend(address(2), text.to_vec()));
            let packet = message(&mut alice, 2, text);
            assert_eq!(incoming(&mut bob, 1, &packet), Action::Accept);
            // A duplicate request has no effect.
            assert_eq!(resend_requests(&mut alice, 2, refusal), Action::Ignore);
        }
    }

    #[test]
    fn a_recorded_resend_request_is_rejected_after_a_restart() {
        let mut alice = Sessions::new();
        let mut bob = Sessions::new();
        let packet = message(&mut alice, 2, b"hello");
        let refusal = incoming(&mut bob, 1, &packet);
        let mut alice = Sessions::new();
        message(&mut alice, 2, b"hello");
        assert_eq!(
            resend_requests(&mut alice, 2, &refusal),
            Action::Drop(Reason::Session)
        );
    }

    #[test]
    fn a_resend_request_may_come_from_another_address_of_the_peer() {
        let mut alice = Sessions::new();
        let mut bob = Sessions::new();
        let packet = message(&mut alice, 2, b"hello");
        let refusal = incoming(&mut bob, 1, &packet);
        let resend = resend_requests(&mut alice, 7, &refusal);
        assert_eq!(resend, Action::Resend(address(2), b"hello".to_vec()));
    }

    #[test]
    fn a_message_to_self_is_received_once() {
        let mut alice = Sessions::new();
        let packet = message(&mut alice, 1, b"me");
        let refusal = incoming(&mut alice, 1, &packet);
        assert!(matches!(
            resend_requests(&mut alice, 1, &refusal),
            Action::Resend(..)
        ));
        let packet = message(&mut alice, 1, b"me");
        assert_eq!(incoming(&mut alice, 1, &packet), Action::Accept);
        assert_eq!(
            incoming(&mut alice, 1, &packet),
            Action::Drop(Reason::Replay)
        );
    }

    #[test]
    fn only_retained_packets_are_resent() {
        let mut alice = Sessions::new();
        for _ in 0..2 * SENT_MAX {
            message(&mut alice, 2, b"x");
        }
        let session = alice.session;
        let mut resent = 0;
        for number in (0..3_000).chain([u64::MAX]) {
            let header = Header {
                session: 77,
                number: 0,
                to: session,
            };
            let body = Body::Resend(number);
            match alice.incoming(NOW, address(2), &Packet { header, body }) {
                Action::Resend(..) => resent += 1,
                other => assert_eq!(other, Action::Ignore),
            }
        }
        assert_eq!((resent, alice.sent.len()), (SENT_MAX, SENT_MAX));
    }

    #[test]
    fn the_sender_table_is_bounded_and_evicted_sessions_are_rejected() {
        let mut bob = Sessions::new();
        let known = bob.session;
        let body = Body::Message(b"x");
        let packet = |session: u64, to: u64| Packet {
            header: Header {
                session,
                number: 1,
                to,
            },
            body,
        };
        for session in 1..=SENDERS_MAX as u64 {
            assert_eq!(
                bob.incoming(NOW, address(1), &packet(session, known)),
                Action::Accept
            );
        }
        let one_more = bob.incoming(NOW, address(1), &packet(99_999, known));
        assert!(
            matches!(one_more, Action::RequestResend(..)),
            "{one_more:?}"
        );
        assert_eq!(bob.senders.len(), 0);
        // Earlier packets are addressed to the previous session.
        for session in [1, 50, 4_096] {
            let action = bob.incoming(NOW, address(1), &packet(session, known));
            assert!(matches!(action, Action::RequestResend(..)), "{action:?}");
        }
        let now_known = bob.session;
        assert_eq!(
            bob.incoming(NOW, address(1), &packet(1, now_known)),
            Action::Accept
        );
    }

    #[test]
    fn the_peer_table_and_resend_requests_are_bounded() {
        let mut bob = Sessions::new();
        for nth in 0..3 * PEERS_MAX as u64 {
            let host = u32::try_from(nth).unwrap().to_be_bytes();
            bob.learn(SocketAddr::from((host, 1)), nth);
            assert!(bob.peers.len() <= PEERS_MAX);
        }
        let mut resend_requests = 0;
        for nth in 0..5_000 {
            let header = Header {
                session: nth + 1,
                number: 1,
                to: 3,
            };
            let body = Body::Message(b"x");
            let packet = Packet { header, body };
            match bob.incoming(NOW, address(1), &packet) {
                Action::RequestResend(..) => resend_requests += 1,
                action => assert_eq!(action, Action::Drop(Reason::Session)),
            }
        }
        assert_eq!(resend_requests, RESEND_REQUESTS_MAX);
        assert!(bob.senders.is_empty());
        let header = Header {
            session: 1,
            number: 1,
            to: 3,
        };
        let later = bob.incoming(
            Time(1_000_000),
            address(1),
            &Packet {
                header,
                body: Body::Message(b"x"),
            },
        );
        assert!(matches!(later, Action::RequestResend(..)));
    }
}
