//! Detects whether datagrams reach a peer.
//!
//! UDP is assumed to work, and is probed only for a reason: an unanswered datagram, a large
//! datagram, or an outdated round-trip time. While no peer needs a fallback, these probes have a
//! fixed budget per node, so their cost does not grow with the cluster.

use std::net::SocketAddr;

use base::{Duration, Time};

use crate::message::{Echo, Message};
use crate::peer::{Peer, Rtt};
use crate::{Output, Router};

/// The longest message whose datagram fits the 576 bytes that every IPv4 path carries.
const SMALL: u16 = 477;
/// The longest stream message that may be a membership ping.
pub(crate) const PING_MAX: usize = 1_400;
/// How long after a successful probe large datagrams need no further one.
const LARGE_VALID: Duration = Duration::from_secs(3);
/// The same for small datagrams.
const SMALL_VALID: Duration = Duration::from_secs(20);
/// A round-trip time that is new or has changed much is measured again this soon, because it may
/// include a handshake or a stall.
const REMEASURE: Duration = Duration::from_secs(2);
/// How long the budgets do not apply after a fallback was used.
const UNBUDGETED_PERIOD: Duration = Duration::from_secs(60);
/// A datagram that is sent this soon after one was received may be a response, and expects none.
const RESPONSE_WINDOW: Duration = Duration::from_secs(1);
/// The interval between probes after a failure, at first and once the fallback has settled.
const RETRY: [Duration; 2] = [Duration::from_millis(500), Duration::from_secs(5)];
/// How many probes in a row must succeed to end a settled fallback.
const RECOVERY: u8 = 3;

#[derive(Debug, Default)]
pub(crate) struct Udp {
    pub(crate) has_failed: bool,
    /// The failure began with a large probe, so the path may drop large TCP segments too.
    pub(crate) is_narrow: bool,
    pub(crate) rtt: Rtt,
    is_rtt_steady: bool,
    /// When the last datagram arrived from the peer.
    pub(crate) last_received: Option<Time>,
    /// Whether a datagram was sent to the peer after that.
    is_unanswered: bool,
    /// When a probe last succeeded, and when a large one did.
    confirmed: Option<Time>,
    large_confirmed: Option<Time>,
    /// The longest message so far. Probes after a failure are this long.
    largest: u16,
    test: Test,
    retry_at: Time,
    /// After a failure: the probes that succeeded in a row, and whether one is outstanding.
    successes: u8,
    is_awaited: bool,
}

/// The progress of a test of a path that has not failed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Test {
    #[default]
    None,
    /// A probe follows at this time, unless a datagram arrives first.
    Listening(Time),
    /// A probe of this size times out at this time.
    First(u16, Time),
    /// The first probe was lost, and two more were sent.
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

    /// Whether a working fallback is preferred: UDP has failed, or its running test is likely to.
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
    /// Starts a test if a datagram of `len` bytes that was just sent gives a reason for one.
    pub(crate) fn datagram_sent(&mut self, to: SocketAddr, peer: &mut Peer, len: usize) {
        let (now, udp) = (self.now, &mut peer.udp);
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

    /// Membership repeats an unanswered ping on a stream, so a short stream message that follows an
    /// unanswered datagram is the earliest sign of a failure. A node also joins on a stream, and
    /// must learn quickly whether the response can reach it.
    pub(crate) fn stream_sent(&mut self, to: SocketAddr, peer: &mut Peer, len: usize) {
        let (now, udp) = (self.now, &peer.udp);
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

    /// Probes the path now, because there is a sign that its state has changed.
    pub(crate) fn verify_udp(&mut self, to: SocketAddr, peer: &mut Peer) {
        if !peer.udp.is_probing() {
            self.start_test(to, peer, 0);
        }
    }

    /// A peer that accepts a connection may have restarted, so UDP may work again.
    pub(crate) fn retry_udp(&mut self, to: SocketAddr, peer: &mut Peer) {
        peer.udp.retry_at = self.now;
        self.verify_udp(to, peer);
    }

    fn start_test(&mut self, to: SocketAddr, peer: &mut Peer, size: u16) {
        peer.udp.test = Test::First(size, self.now + peer.udp.rtt.timeout());
        self.probe(to, size, false);
    }

    pub(crate) fn probe(&mut self, to: SocketAddr, size: u16, wants_connection: bool) {
        let (from, sent) = (self.address, self.now);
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

    /// Records that the datagram path was not used for a message of `len` bytes.
    pub(crate) fn datagram_diverted(&mut self, peer: &mut Peer, len: usize) {
        let len = u16::try_from(len).unwrap_or(u16::MAX);
        peer.udp.largest = peer.udp.largest.max(len);
        if peer.udp.has_failed {
            self.unbudgeted_until = self.now + UNBUDGETED_PERIOD;
        }
    }
}
