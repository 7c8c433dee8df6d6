//! Indirect probes (SWIM's ping-req), on the side that asks and on the side that helps.
//!
//! A node whose direct ping gets no ack asks a few members, the *helpers*, to ping the target for
//! it. A helper forwards the target's ack. If none arrives, it responds with a *nack* (Lifeguard).
//! A helper that sends neither is *silent*.

use std::net::SocketAddr;

use base::{Duration, NodeId, Time, Way};

use super::{Ack, HELPERS, IndirectProbe, MAX_PROBES, Probe, Purpose, Stage};
use crate::message::Message;
use crate::timers::Timer;
use crate::{Defect, Membership, State};

/// A member that ignores requests for indirect probes gets at most one extra probe in this many
/// probe intervals.
const SILENT_HELPER_INTERVALS: u32 = 60;
/// A member that ignores a request for an indirect probe gets no extra probe while this many probes
/// are in flight.
const MAX_PROBES_FOR_SILENT_HELPERS: usize = 16;
/// A helper waits at most this many probe intervals for an ack. The requester chooses the timeout,
/// and must not be able to occupy one of the helper's [`MAX_PROBES`] places for long.
const MAX_HELPER_WAIT_INTERVALS: u32 = 10;

impl Membership {
    /// Tries other routes to a target that missed a direct ping, because only one route may be
    /// broken.
    pub(super) fn probe_indirectly(&mut self, now: Time, seq: u32, mut probe: Probe) {
        let wait = self.indirect_timeout(probe.timeout);
        let helpers = self.send_ping_reqs(now, seq, &probe, wait);

        // Each helper counts as silent until its nack arrives.
        probe.stage = Stage::Indirect {
            helper_count: helpers.len(),
        };
        for (silent, helper) in probe.silent_helpers.iter_mut().zip(helpers) {
            *silent = Some(helper);
        }

        // Also ping over TCP, in case only UDP is being lost.
        self.ping(now, seq, probe.target, probe.address, Way::Stream);

        self.probes.insert(seq, probe);
        self.timers.set(now + wait, Timer::AckTimeout(seq));
    }

    /// How long to wait for an ack by another route, after a direct ping has timed out.
    fn indirect_timeout(&self, direct_timeout: Duration) -> Duration {
        let interval = self.config.probe_every * self.awareness.timeout_multiplier();
        let wanted = (direct_timeout * 4).max(interval * 2 / 5);
        // The direct and the indirect timeout together must fit the probe interval, or probes would
        // overlap.
        let available = interval.saturating_sub(direct_timeout);
        wanted.min(available)
    }

    /// Asks a few random members to ping the target of `probe`, and returns these helpers.
    fn send_ping_reqs(
        &mut self,
        now: Time,
        seq: u32,
        probe: &Probe,
        wait: Duration,
    ) -> Vec<NodeId> {
        let helpers = self
            .table
            .random_peers(&mut self.rng, HELPERS, probe.target);

        // Give the helpers, which ping on this node's behalf, half of `wait` as their timeout.
        // Their failure reports (nacks) then arrive before `wait` ends.
        let patience_ms = u32::try_from((wait / 2).as_millis()).unwrap_or(u32::MAX);
        let message = Message::Ask {
            seq,
            target: probe.target,
            address: probe.address,
            patience_ms,
        };

        for id in &helpers {
            if let Some(helper) = self.table.get(*id) {
                self.send(now, helper.member.address, Way::Datagram, &message, &[]);
            }
        }
        helpers
    }

    /// Pings `target` at `address` on behalf of `requester`, whose own ping `seq` has timed out.
    /// The requester gets the target's ack, or a nack after `timeout`, which is capped at
    /// [`MAX_HELPER_WAIT_INTERVALS`]. It gets neither if this node already runs [`MAX_PROBES`] such
    /// pings.
    pub(crate) fn on_ping_req(
        &mut self,
        now: Time,
        requester: SocketAddr,
        seq: u32,
        target: NodeId,
        address: SocketAddr,
        timeout: Duration,
    ) {
        if self.indirect_probes.len() >= MAX_PROBES {
            self.counters.indirect_probes_refused += 1;
            return;
        }

        // The requester's sequence number may collide with one of this node's, so the ping gets its
        // own.
        let own_seq = self.new_seq();
        let indirect = IndirectProbe {
            target,
            requester,
            seq,
        };
        self.indirect_probes.insert(own_seq, indirect);

        let max_timeout = self.config.probe_every * MAX_HELPER_WAIT_INTERVALS;
        let deadline = now + timeout.min(max_timeout);
        self.timers.set(deadline, Timer::IndirectProbe(own_seq));
        self.ping(now, own_seq, target, address, Way::Datagram);
    }

    /// Forwards the target's ack to the node on whose behalf this node pinged it.
    pub(super) fn forward_ack(&mut self, now: Time, indirect: IndirectProbe, ack: Ack) {
        let message = Message::Ack {
            seq: indirect.seq,
            digest: ack.digest,
            settled: ack.is_name_verified,
        };
        self.send(now, indirect.requester, Way::Datagram, &message, &[]);
    }

    /// Sends a nack for a ping on behalf of another node, which shows that node that its own
    /// network works.
    pub(crate) fn indirect_probe_failed(&mut self, now: Time, seq: u32) {
        if let Some(indirect) = self.indirect_probes.remove(&seq)
            && !Defect::NoNacks.is_in(self.config.defect)
        {
            let message = Message::Nack { seq: indirect.seq };
            self.send(now, indirect.requester, Way::Datagram, &message, &[]);
        }
    }

    /// Records that `helper` has responded, although it could not reach the target of the probe
    /// `seq`.
    pub(crate) fn on_nack(&mut self, helper: NodeId, seq: u32) {
        let Some(probe) = self.probes.get_mut(&seq) else {
            return;
        };
        for silent in &mut probe.silent_helpers {
            if *silent == Some(helper) {
                *silent = None;
            }
        }
    }

    /// Probes a member that ignored a request for an indirect probe. Rate-limited, so that a member
    /// which is unreachable only from this node is not suspected repeatedly.
    pub(super) fn probe_silent_helper(&mut self, now: Time, id: NodeId) {
        let min_gap = self.config.probe_every * SILENT_HELPER_INTERVALS;
        self.silent_helpers
            .retain(|_, probed_at| now.since(*probed_at) < min_gap);

        if Defect::NoNacks.is_in(self.config.defect) {
            return;
        }

        let was_probed_recently = self.silent_helpers.contains_key(&id);
        if was_probed_recently {
            return;
        }

        let is_alive = self.table.state(id) == Some(State::Alive);
        let is_being_probed = self.probes.values().any(|probe| probe.target == id);
        let has_capacity = self.probes.len() < MAX_PROBES_FOR_SILENT_HELPERS;
        if is_alive && !is_being_probed && has_capacity {
            self.silent_helpers.insert(id, now);
            self.probe(now, id, Purpose::Confirm);
        }
    }
}
