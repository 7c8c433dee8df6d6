//! Detects whether datagrams reach a peer.
//!
//! UDP is assumed to work. It is probed only after an unanswered or a large datagram, or when the round-trip
//! time is outdated. While UDP works for all peers, the probes share one rate limit per node, so their cost
//! does not grow with the cluster.

use std::net::SocketAddr;

use base::{Duration, Time};

use crate::message::{Echo, Message};
use crate::peer::{Peer, Rtt};
use crate::{Output, Router};

/// The longest message whose datagram fits the 576 bytes that every IPv4 path carries.
const SMALL: u16 = 477;
/// The maximum length of a membership ping. A longer stream message is treated as bulk data.
pub(crate) const PING_MAX: usize = 1_400;
/// After a large probe succeeds, large datagrams trigger no further probe for this long.
const LARGE_VALID: Duration = Duration::from_secs(3);
/// After a probe succeeds, small datagrams trigger no further probe for this long.
const SMALL_VALID: Duration = Duration::from_secs(20);
/// A round-trip time that is new or has changed a lot is measured again after this delay, because the sample
/// may include a handshake or a stall.
const REMEASURE: Duration = Duration::from_secs(2);
/// How long probes are exempt from their rate limits after a message was rerouted because UDP failed.
const UNBUDGETED_PERIOD: Duration = Duration::from_secs(60);
/// A datagram that is sent this soon after one from the peer may be a response, so no reply is expected.
const RESPONSE_WINDOW: Duration = Duration::from_secs(1);
/// The interval between probes after UDP has failed: at first, and once the failure has persisted.
const RETRY: [Duration; 2] = [Duration::from_millis(500), Duration::from_secs(5)];
/// How many probes in a row must succeed to return to UDP after a lasting failure.
const RECOVERY: u8 = 3;

#[derive(Debug, Default)]
pub(crate) struct Udp {
    pub(crate) has_failed: bool,
    /// Whether the first lost UDP probe was a large one. If so, the path may drop large TCP segments too.
    pub(crate) is_narrow: bool,
    pub(crate) rtt: Rtt,
    is_rtt_steady: bool,
    /// When the last datagram arrived from the peer.
    pub(crate) last_received: Option<Time>,
    /// Whether a datagram was sent to the peer after `last_received`.
    is_unanswered: bool,
    /// When a UDP probe of any size last succeeded. `large_confirmed` is the same for large probes.
    confirmed: Option<Time>,
    large_confirmed: Option<Time>,
    /// The size of the largest datagram to the peer so far. After a failure, probes are padded to this size.
    largest: u16,
    test: Test,
    retry_at: Time,
    /// The number of probes in a row that have succeeded since UDP failed.
    successes: u8,
    /// Whether the last probe since UDP failed is unanswered.
    is_awaited: bool,
}

/// The progress of a test of whether UDP to the peer still works.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Test {
    #[default]
    None,
    /// A datagram is unanswered. A probe is sent at this time, unless the peer sends a datagram first.
    Listening(Time),
    /// A probe of this size times out at this time.
    First(u16, Time),
    /// The first probe was lost. Two more probes of this size were sent, and they time out at this time.
    Last(u16, Time),
}

impl Udp {
    pub(crate) fn is_testing(&self) -> bool {
        self.test != Test::None
    }

    /// Whether a failure is likely enough to open a connection in advance.
    pub(crate) const fn is_likely_failing(&self) -> bool {
        matches!(self.test, Test::Last(..))
    }

    /// Whether to prefer TCP or a relay: UDP has failed, has just lost a probe, or is in its first test.
    pub(crate) fn is_avoided(&self) -> bool {
        self.has_failed || self.is_likely_failing() || self.is_testing() && self.confirmed.is_none()
    }

    const fn is_probing(&self) -> bool {
        self.has_failed || matches!(self.test, Test::First(..) | Test::Last(..))
    }

    pub(crate) fn on_datagram(&mut self, now: Time) {
        if self.has_failed && is_older(self.last_received, now, RETRY[1]) {
            self.retry_at = now;
        }
        (self.last_received, self.is_unanswered) = (Some(now), false);
        if matches!(self.test, Test::Listening(_)) {
            self.test = Test::None;
        }
    }
}

fn is_older(time: Option<Time>, now: Time, limit: Duration) -> bool {
    time.is_none_or(|time| now.since(time) >= limit)
}

impl Router {
    /// Records a sent datagram of `len` bytes, and tests UDP if it was large or the last test is outdated.
    pub(crate) fn datagram_sent(&mut self, to: SocketAddr, peer: &mut Peer, len: usize) {
        let now = self.now;
        let udp = &mut peer.udp;
        let len = u16::try_from(len).unwrap_or(u16::MAX);
        let is_larger = len > udp.largest;
        udp.largest = udp.largest.max(len);
        udp.is_unanswered = true;
        if udp.is_probing() {
            return;
        }

        let is_unbudgeted = now < self.unbudgeted_until;
        let is_known = udp.last_received.is_some();
        let is_large =
            len > SMALL && (is_larger || is_older(udp.large_confirmed, now, LARGE_VALID));

        if is_known && is_large && (is_unbudgeted || self.large_probes.take(now)) {
            let size = udp.largest;
            self.start_test(to, peer, size);
        } else if is_known
            && is_older(
                udp.confirmed,
                now,
                if udp.is_rtt_steady {
                    SMALL_VALID
                } else {
                    REMEASURE
                },
            )
            && (is_unbudgeted || self.small_probes.take(now))
        {
            self.start_test(to, peer, 0);
        } else if (is_unbudgeted || !is_known)
            && udp.test == Test::None
            && is_older(udp.last_received, now, RESPONSE_WINDOW)
        {
            udp.test = Test::Listening(now + udp.rtt.timeout());
        }
    }

    /// Records a sent stream message of `len` bytes, and tests UDP in two cases. A short message after an
    /// unanswered datagram is probably a retried membership ping, the earliest sign of a UDP failure. If the
    /// peer has never sent a datagram, this node may be joining the cluster, and must learn quickly whether
    /// responses can reach it.
    pub(crate) fn stream_sent(&mut self, to: SocketAddr, peer: &mut Peer, len: usize) {
        let now = self.now;
        let udp = &peer.udp;
        if udp.is_probing() || !is_older(udp.confirmed, now, RESPONSE_WINDOW) {
            return;
        }
        if udp.is_unanswered && len <= PING_MAX
            || udp.last_received.is_none()
                && (now < self.unbudgeted_until || self.small_probes.take(now))
        {
            self.start_test(to, peer, 0);
        }
    }

    /// Starts a UDP test, unless the peer is already being probed. Call it when the path may have changed.
    pub(crate) fn verify_udp(&mut self, to: SocketAddr, peer: &mut Peer) {
        if !peer.udp.is_probing() {
            self.start_test(to, peer, 0);
        }
    }

    /// Probes UDP again after a connection has opened. The peer may have restarted, so UDP may work now.
    pub(crate) fn retry_udp(&mut self, to: SocketAddr, peer: &mut Peer) {
        peer.udp.retry_at = self.now;
        self.verify_udp(to, peer);
    }

    fn start_test(&mut self, to: SocketAddr, peer: &mut Peer, size: u16) {
        peer.udp.test = Test::First(size, self.now + peer.udp.rtt.timeout());
        self.probe(to, size, false);
    }

    pub(crate) fn probe(&mut self, to: SocketAddr, size: u16, wants_connection: bool) {
        let from = self.address;
        let sent = self.now;
        let probe = Message::Probe {
            from,
            echo: Echo { to, sent, size },
            wants_connection,
        };
        self.outputs.push_back(Output::Control(to, probe.encode()));
    }

    pub(crate) fn acknowledged(&mut self, peer: &mut Peer, echo: Echo) {
        let now = self.now;
        let needed = if peer.is_settled(now) { RECOVERY } else { 1 };
        let udp = &mut peer.udp;
        udp.on_datagram(now);
        udp.is_rtt_steady = udp.rtt.replace(now.since(echo.sent));

        let required = match udp.test {
            _ if udp.has_failed && udp.largest > SMALL => udp.largest,
            Test::First(size, _) | Test::Last(size, _) => size,
            Test::None | Test::Listening(_) => 0,
        };
        if echo.size < required {
            return;
        }

        (udp.test, udp.confirmed) = (Test::None, Some(now));
        if echo.size > SMALL {
            udp.large_confirmed = Some(now);
        }

        if udp.has_failed {
            udp.successes += u8::from(std::mem::take(&mut udp.is_awaited));
            udp.retry_at = udp.retry_at.min(now + RETRY[0]);
            udp.has_failed = needed > 1 && udp.successes < needed;
        }
        udp.is_narrow &= udp.has_failed;
    }

    pub(crate) fn tick_udp(&mut self, to: SocketAddr, peer: &mut Peer) {
        let now = self.now;
        match peer.udp.test {
            Test::Listening(due) if now >= due => {
                peer.udp.test = Test::None;
                if now < self.unbudgeted_until || self.small_probes.take(now) {
                    self.start_test(to, peer, 0);
                }
            }
            Test::First(size, due) if now >= due => {
                peer.udp.is_narrow = size > SMALL;
                peer.udp.test = Test::Last(size, now + peer.udp.rtt.timeout());
                self.probe(to, size, false);
                self.probe(to, size, false);
            }
            Test::Last(_, due) if now >= due => {
                let udp = &mut peer.udp;
                (udp.test, udp.has_failed) = (Test::None, true);
                (udp.successes, udp.retry_at) = (0, now);
            }
            _ => {}
        }

        if peer.udp.has_failed && now >= peer.udp.retry_at && peer.needs_fallback(now) {
            let is_slow = peer.is_settled(now) || peer.fallback().is_none();
            let udp = &mut peer.udp;
            udp.retry_at = now + RETRY[usize::from(is_slow)].max(udp.rtt.timeout());
            if std::mem::replace(&mut udp.is_awaited, true) {
                udp.successes = 0;
            }
            self.probe(to, udp.largest, false);
        }
    }

    /// Records that a datagram message of `len` bytes was sent over TCP or a relay instead of UDP.
    pub(crate) fn datagram_diverted(&mut self, peer: &mut Peer, len: usize) {
        let len = u16::try_from(len).unwrap_or(u16::MAX);
        peer.udp.largest = peer.udp.largest.max(len);
        if peer.udp.has_failed {
            self.unbudgeted_until = self.now + UNBUDGETED_PERIOD;
        }
    }
}
