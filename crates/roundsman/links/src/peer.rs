//! The state of one peer, and the route that follows from it.

use std::net::SocketAddr;

use base::{Duration, Time};

use crate::io::{Link, Route};
use crate::relay::Relay;
use crate::tcp::Tcp;
use crate::udp::Udp;

/// How long after the last message to a peer this node keeps looking for a connection or relay to it.
const DEMAND: Duration = Duration::from_secs(5);
/// How long a peer's connection and routing state are kept after the last message to it.
pub(crate) const RETENTION: Duration = Duration::from_secs(600);
/// A switch from UDP to TCP or a relay is logged only after this time, so a peer's restart is not logged.
const LOG_AFTER: Duration = Duration::from_secs(3);
const LOG_INTERVAL: Duration = Duration::from_secs(3_600);

#[derive(Debug, Default)]
pub(crate) struct Peer {
    /// When this node last sent a message to the peer.
    pub(crate) used: Time,
    /// The table of peers is full, so this state is dropped after one input, and the peer gets no fallback route.
    pub(crate) is_untracked: bool,
    /// The address that the node answering at this peer's address advertises, if the two addresses differ.
    /// The answering node may be the peer under an alias, such as a join address. It may also be an unrelated
    /// node, if the peer is in another private network that reuses the address. The answering node therefore
    /// gets the peer's messages only while there is no route to the peer itself.
    pub(crate) listener: Option<SocketAddr>,
    pub(crate) udp: Udp,
    pub(crate) tcp: Tcp,
    pub(crate) relay: Relay,
    /// The time at which messages to the peer started to use TCP or a relay instead of UDP.
    fallback_since: Option<Time>,
    /// The last logged route was TCP or a relay, so a return to UDP must be logged too.
    is_logged: bool,
    /// The earliest times at which a switch to TCP (index 0) or to a relay (index 1) may be logged again.
    quiet_until: [Time; 2],
}

impl Peer {
    /// The route over a two-way connection or else through a relay, if either works.
    pub(crate) fn fallback(&self) -> Option<Link> {
        let tcp = self.tcp.verified().map(|_| Link {
            route: Route::Tcp,
            rtt: self.tcp.rtt.get(),
        });
        tcp.or(self.relay.via.map(|via| Link {
            route: Route::Relay(via),
            rtt: self.relay.rtt.get(),
        }))
    }

    /// Returns the relay for the next message. If a different node answers at the peer's address, returns
    /// even a relay that has just timed out. That relay may only be slow, and it leads to the right node.
    pub(crate) fn next_relay(&self, now: Time) -> Option<SocketAddr> {
        let stale = self.relay.stale.filter(|&(_, until)| now < until);
        let stale = self.listener.and(stale).map(|(via, _)| via);
        self.relay.via.or(stale)
    }

    pub(crate) fn link(&self) -> Option<Link> {
        if self.udp.has_failed || self.listener.is_some() {
            return self.fallback();
        }
        self.udp.last_received.map(|_| Link {
            route: Route::Udp,
            rtt: self.udp.rtt.get(),
        })
    }

    /// Whether this node has recently sent to the peer, and cannot reach it by UDP or by one-way connections.
    pub(crate) fn needs_fallback(&self, now: Time) -> bool {
        let limit = match self.tcp.healthy() {
            Some(_) => RETENTION,
            None => DEMAND,
        };
        let is_shadowed = self.listener.is_some() && self.tcp.last_verified().is_some();
        (self.udp.has_failed || self.tcp.is_undialable || is_shadowed)
            && now.since(self.used) < limit
    }

    /// Whether this node has recently sent the peer messages, and has no direct route to it.
    pub(crate) fn needs_relay(&self, now: Time) -> bool {
        !self.is_direct() && self.tcp.verified().is_none() && now.since(self.used) < DEMAND
    }

    /// Whether datagrams and one-way streams are assumed to reach the peer itself.
    pub(crate) const fn is_direct(&self) -> bool {
        !self.udp.has_failed && !self.tcp.is_undialable && self.listener.is_none()
    }

    /// Whether the fallback to TCP or a relay has lasted longer than a restart or stall of the peer would.
    pub(crate) fn is_settled(&self, now: Time) -> bool {
        self.fallback_since
            .is_some_and(|since| now.since(since) >= LOG_AFTER)
    }

    pub(crate) fn route_to_log(&mut self, now: Time) -> Option<Route> {
        let route = self.link().map(|link| link.route);
        let Some(route @ (Route::Tcp | Route::Relay(_))) = route else {
            self.fallback_since = None;
            return route.filter(|_| std::mem::take(&mut self.is_logged));
        };
        self.fallback_since.get_or_insert(now);
        let index = usize::from(route != Route::Tcp);
        if !self.is_settled(now) || now < self.quiet_until[index] {
            return None;
        }
        self.quiet_until[index] = now + LOG_INTERVAL;
        self.is_logged = true;
        Some(route)
    }
}

/// A smoothed round-trip time.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Rtt(Option<Duration>);

impl Rtt {
    /// A round-trip sample above this limit measures a stalled process, not the network.
    const MAX: Duration = Duration::from_secs(2);

    pub(crate) const fn get(self) -> Option<Duration> {
        self.0
    }

    /// Adds a sample to the moving average. A sample far below the average replaces it, because the average
    /// may come from a first sample that included a handshake.
    pub(crate) fn add(&mut self, sample: Duration) {
        if sample <= Self::MAX {
            let before = self.0.filter(|&before| sample * 3 > before * 2);
            self.0 = Some(before.map_or(sample, |before| (before * 3 + sample) / 4));
        }
    }

    /// Replaces the estimate instead of smoothing it, which suits infrequent samples. Returns
    /// whether the new estimate is close to the old one.
    pub(crate) fn replace(&mut self, sample: Duration) -> bool {
        let before = self.0.replace(sample.min(Self::MAX));
        before.is_some_and(|it| it.abs_diff(sample) <= it / 4 + Duration::from_millis(1))
    }

    /// How long a response may take.
    pub(crate) fn timeout(self) -> Duration {
        let measured = |rtt| rtt * 5 / 4 + Duration::from_millis(100);
        self.0.map_or(Duration::from_millis(500), measured)
    }
}

/// A rate limit that allows bursts.
#[derive(Debug)]
pub(crate) struct Budget {
    interval: Duration,
    spent_until: Time,
}

impl Budget {
    const BURST: u32 = 16;

    pub(crate) const fn one_per(interval: Duration) -> Self {
        Self {
            interval,
            spent_until: Time::ZERO,
        }
    }

    pub(crate) fn take(&mut self, now: Time) -> bool {
        let is_available = self.spent_until < now + self.interval * Self::BURST;
        if is_available {
            self.spent_until = self.spent_until.max(now) + self.interval;
        }
        is_available
    }
}
