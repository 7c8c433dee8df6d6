//! Failure detection: direct pings, indirect probes, and a fallback ping over a stream.
//!
//! SWIM's probe with Lifeguard's nacks. Every ping that this node initiates is a [`Probe`], whose
//! [`Purpose`] decides what happens on a timeout. `probe/indirect.rs` asks the helpers, and `awareness.rs`
//! keeps the local health score. Does not know how claims are merged.

mod indirect;

use std::net::SocketAddr;

use base::{Duration, NodeId, Time, Way};

use crate::message::{Claim, Message};
use crate::table::Record;
use crate::timers::Timer;
use crate::{Defect, Incarnation, Membership, Sender, State};

/// The number of helpers: members asked to ping a target that missed a direct ping (SWIM's k).
const HELPERS: usize = 3;
/// The maximum number of this node's probes in flight. Pings on behalf of other nodes have the same limit.
const MAX_PROBES: usize = 256;
/// The expected number of members that probe a new suspect, regardless of cluster size.
const CONFIRMERS: u64 = 10;
/// Acks to the pings that compare member tables ([`Purpose::Pull`]) improve the local health score only once
/// this many in a row have arrived in time.
const PULLS_IN_A_ROW: u8 = 3;
/// The number of peers with which to compare member tables right after this process was stalled.
const PULLS_AFTER_STALL: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// SWIM's regular round-robin probe.
    Periodic,
    /// The probe compares hashes of the two nodes' member tables, and syncs the tables if the hashes differ.
    /// If the ping times out and this node is healthy, the probe continues as a `Periodic` one.
    Pull,
    /// The probe confirms another node's suspicion, or tests a member that ignored an indirect probe request.
    Confirm,
    /// The probe tests whether a dead member is reachable again.
    Recontact,
    /// The probe tests whether another node with this node's name is running.
    Name,
    /// The probe announces that this node is leaving.
    Leave,
}

/// Which routes a probe has tried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// Only the direct ping has been sent.
    Direct,
    /// The direct ping has timed out. The probe now waits for a stream, and for this many helpers.
    Indirect { helper_count: usize },
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Ack {
    pub(crate) seq: u32,
    /// The hash of the probed member's table.
    pub(crate) digest: u64,
    pub(crate) is_name_verified: bool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Probe {
    pub(crate) target: NodeId,
    pub(crate) address: SocketAddr,
    purpose: Purpose,
    /// The target's incarnation when the probe began.
    incarnation: Incarnation,
    /// The target's incarnation when its process started, which breaks ties in name conflicts.
    pub(crate) born: Incarnation,
    sent_at: Time,
    timeout: Duration,
    stage: Stage,
    /// The helpers that have been asked to ping the target, and have not responded.
    silent_helpers: [Option<NodeId>; HELPERS],
}

impl Probe {
    const fn new(record: &Record, purpose: Purpose, sent_at: Time, timeout: Duration) -> Self {
        Self {
            target: record.member.id,
            address: record.member.address,
            purpose,
            incarnation: record.member.incarnation,
            born: record.born,
            sent_at,
            timeout,
            stage: Stage::Direct,
            silent_helpers: [None; HELPERS],
        }
    }

    pub(crate) fn is_for_name_conflict(&self) -> bool {
        self.purpose == Purpose::Name
    }

    /// By how much this probe worsens the local health score if it fails.
    ///
    /// A helper responds with a nack even if the target is dead. Silence suggests that this node is
    /// at fault, so each silent helper counts. Without helpers, nothing shows whose fault it is, so
    /// the failure itself counts once.
    fn health_penalty(&self) -> usize {
        match self.stage {
            Stage::Direct | Stage::Indirect { helper_count: 0 } => 1,
            Stage::Indirect { .. } => self.silent_helpers.iter().flatten().count(),
        }
    }
}

/// A ping sent on behalf of another node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct IndirectProbe {
    target: NodeId,
    requester: SocketAddr,
    /// The sequence number of the requester's probe.
    seq: u32,
}

impl Membership {
    /// Starts SWIM's periodic probe of the next member, and schedules the one after it.
    pub(crate) fn on_probe_timer(&mut self, now: Time) {
        if now < self.next_probe_at {
            // This timer is outdated.
            return;
        }

        // A node that may be slow itself uses longer timeouts. Lengthen the probe interval by the same
        // factor, so that probes never overlap.
        let interval = self.config.probe_every * self.awareness.timeout_multiplier();
        self.last_probe_at = now;
        self.next_probe_at = now + interval;
        self.timers.set(self.next_probe_at, Timer::Probe);

        if self.phase.is_running()
            && let Some(id) = self.probe_order.next(&self.table, &mut self.rng)
        {
            self.probe(now, id, Purpose::Periodic);
        }
    }

    /// Pings the next member to compare member tables with it, and schedules the next comparison.
    pub(crate) fn on_pull_timer(&mut self, now: Time) {
        if now < self.next_pull_at {
            // This timer is outdated.
            return;
        }

        self.next_pull_at = now + self.config.probe_every;
        self.timers.set(self.next_pull_at, Timer::Pull);

        // Joining verifies that this node's name is unique. A node that finds nobody to join, such
        // as the first of a cluster, assumes so after a while.
        if now >= self.assume_name_unique_at {
            self.mark_name_verified();
        }

        if self.phase.is_running()
            && let Some(id) = self.pull_order.next(&self.table, &mut self.rng)
        {
            self.probe(now, id, Purpose::Pull);
        }
    }

    /// Lowers the local health score (0 is best) by `by`, and reschedules the next probe for the
    /// shorter interval.
    fn improve_health(&mut self, now: Time, by: usize) {
        for _ in 0..by {
            self.awareness.improve();
        }

        let interval = self.config.probe_every * self.awareness.timeout_multiplier();
        let due = (self.last_probe_at + interval).max(now);
        if due < self.next_probe_at {
            self.timers
                .reschedule(self.next_probe_at, due, Timer::Probe);
            self.next_probe_at = due;
        }
    }

    /// Improves the local health score when a dead member turns out to be alive. The failed probes of that
    /// member worsened the score, but were the network's fault and not this node's.
    pub(crate) fn on_member_recovered(&mut self, now: Time) {
        // One failed probe worsens the score by at most the number of its helpers.
        self.improve_health(now, HELPERS);
    }

    /// Schedules the next comparison of member tables within a quarter of the probe interval.
    pub(crate) fn pull_soon(&mut self, now: Time) {
        let soon = now + self.config.probe_every / 4;
        if soon < self.next_pull_at {
            self.timers.reschedule(self.next_pull_at, soon, Timer::Pull);
            self.next_pull_at = soon;
        }
    }

    /// Sometimes pings a dead member, so that the cluster notices when a partition has healed.
    ///
    /// The live nodes share this work. With 2 dead members and 10 live ones, each node pings with a
    /// chance of 2 in 10, so each dead member gets about one ping per probe interval.
    pub(crate) fn recontact(&mut self, now: Time) {
        self.timers
            .set(now + self.config.probe_every, Timer::Recontact);

        let dead_count = self.table.dead().len();
        if dead_count == 0 || !self.phase.is_running() {
            return;
        }

        let draw = self.rng.below(self.table.living_count() as u64);
        let should_ping = draw < dead_count as u64;
        if !should_ping {
            return;
        }

        // The dead members take turns.
        self.recontact_index = (self.recontact_index + 1) % dead_count;
        let id = self.table.dead()[self.recontact_index];
        self.probe(now, id, Purpose::Recontact);
    }

    /// Probes `id`, unless it is unknown or already being probed for this purpose.
    pub(crate) fn probe(&mut self, now: Time, id: NodeId, purpose: Purpose) {
        let Some(record) = self.table.get(id) else {
            return;
        };
        let scale = match purpose {
            // Use the normal timeout, because a timely ack to this ping must show that this node is healthy.
            Purpose::Pull => 1,
            _ => self.awareness.timeout_multiplier(),
        };
        let timeout = record.rtt.timeout(self.config.probe_every) * scale;
        self.begin_probe(Probe::new(record, purpose, now, timeout));
    }

    /// Improves the local health score after timely acks to the pings that compare member tables
    /// ([`Purpose::Pull`]). Regular probes improve the score too, but a bad score slows them down. With those
    /// probes alone, the score would need 44 s to recover after a partition.
    fn on_pull_acked(&mut self, now: Time) {
        if now < self.next_health_gain_at {
            return;
        }
        self.next_health_gain_at = now + self.config.probe_every;
        self.timely_pull_acks = self.timely_pull_acks.saturating_add(1);
        if self.timely_pull_acks >= PULLS_IN_A_ROW {
            self.improve_health(now, 1);
        }
    }

    /// Probes another node with this node's name, which need not be in the table.
    pub(crate) fn probe_name_holder(&mut self, now: Time, other: &Record) {
        let timeout = self.config.probe_every / 4 * self.awareness.timeout_multiplier();
        self.begin_probe(Probe::new(other, Purpose::Name, now, timeout));
    }

    /// Sends the direct ping of `probe`, unless the same probe or too many others are in flight.
    fn begin_probe(&mut self, probe: Probe) {
        let is_duplicate = self
            .probes
            .values()
            .any(|other| other.target == probe.target && other.purpose == probe.purpose);
        if is_duplicate || self.probes.len() >= MAX_PROBES {
            self.counters.probes_skipped += 1;
            return;
        }

        self.counters.probes += 1;
        let seq = self.new_seq();
        self.probes.insert(seq, probe);
        self.timers
            .set(probe.sent_at + probe.timeout, Timer::AckTimeout(seq));
        self.ping(
            probe.sent_at,
            seq,
            probe.target,
            probe.address,
            Way::Datagram,
        );
    }

    fn new_seq(&mut self) -> u32 {
        self.next_seq = self.next_seq.wrapping_add(1);
        self.next_seq
    }

    /// Sends a ping. A ping to a suspect carries the suspicion, so that it can refute at once
    /// (Lifeguard's buddy system).
    fn ping(&mut self, now: Time, seq: u32, to: NodeId, address: SocketAddr, way: Way) {
        // The required claims go into the packet before any other gossip.
        let mut required = Vec::new();
        required.extend(self.claim_to_refute(now, to));
        // A leaving node announces its leave in its pings, so that an ack confirms the announcement.
        let is_leaving = !self.phase.is_running();
        if is_leaving {
            required.extend(self.claim_about(now, self.config.me.id));
        }

        let message = Message::Ping {
            seq,
            to,
            digest: self.table.digest(),
        };
        self.send(now, address, way, &message, &required);
    }

    /// If this node considers `id` suspect, dead or gone, returns that claim, so that `id` can refute it.
    fn claim_to_refute(&self, now: Time, id: NodeId) -> Option<Claim> {
        let is_alive = self.table.state(id) == Some(State::Alive);
        if is_alive || Defect::NoBuddy.is_in(self.config.defect) {
            return None;
        }
        self.claim_about(now, id)
    }

    /// Merges the claims of a ping for the member `to`, and acknowledges it if that member is this node.
    pub(crate) fn on_ping(
        &mut self,
        now: Time,
        sender: Sender,
        seq: u32,
        to: NodeId,
        claims: Vec<Claim>,
    ) {
        let me = self.config.me.id;
        if to != me {
            // The ping is for a node that used to have this address. An ack would make that node seem alive.
            self.on_misdirected_ping(now, sender.address, sender.id);
            return;
        }

        // Merging refutes any wrong claim about this node, so it must happen before the ack is built.
        let has_claim_about_me = claims.iter().any(|claim| claim.id() == me);
        self.merge_gossip(now, sender.id, claims);

        // The sender may not know that it is considered suspect or dead, so the ack tells it.
        let mut required = Vec::new();
        required.extend(self.claim_to_refute(now, sender.id));
        // If the ping carries an update about this node, the ack must carry the refutation.
        if has_claim_about_me {
            required.extend(self.claim_about(now, me));
        }

        let ack = Message::Ack {
            seq,
            digest: self.table.digest(),
            settled: self.is_name_verified,
        };
        self.send(now, sender.address, sender.way, &ack, &required);
    }

    /// Handles an ack, which answers either a ping sent for another node or a probe of this node.
    pub(crate) fn on_ack(&mut self, now: Time, sender: Sender, ack: Ack) {
        if let Some(indirect) = self.indirect_probes.remove(&ack.seq) {
            if sender.id == indirect.target {
                self.forward_ack(now, indirect, ack);
            }
        } else if let Some(probe) = self.probes.remove(&ack.seq) {
            self.on_probe_succeeded(now, sender, &probe, ack);
        }
    }

    /// Handles a probe that got its ack, from the target itself or through a helper. If the
    /// target's own ack shows that its member table differs, starts to compare the tables.
    fn on_probe_succeeded(&mut self, now: Time, sender: Sender, probe: &Probe, ack: Ack) {
        let is_from_target = sender.id == probe.target;
        if is_from_target && sender.way == Way::Datagram {
            self.measure_round_trip(now, probe);
        }

        // A probe counts as rescued if it succeeds only after its direct ping has timed out.
        let was_answered_at_once = is_from_target && probe.stage == Stage::Direct;
        if !was_answered_at_once {
            self.counters.probes_rescued += 1;
        }

        match probe.purpose {
            Purpose::Periodic | Purpose::Confirm => self.awareness.improve(),
            Purpose::Pull if is_from_target => self.on_pull_acked(now),
            Purpose::Name => self.resolve_name_conflict(now, probe, ack),
            Purpose::Leave => self.on_leave_acked(),
            Purpose::Pull | Purpose::Recontact => {}
        }

        let tables_differ = ack.digest != self.table.digest();
        if is_from_target && tables_differ && self.phase.is_running() {
            self.start_comparison(now, sender.address);
        }
    }

    /// Measures the round trip of a direct UDP ping whose ack has just arrived.
    fn measure_round_trip(&mut self, now: Time, probe: &Probe) {
        let Some(rtt) = self.table.rtt_mut(probe.target) else {
            return;
        };
        // Include late acks, because a distant peer's acks may all be late. Cap the sample at the timeout,
        // because the peer may have stalled.
        let sample = now.since(probe.sent_at).min(probe.timeout);
        rtt.add_sample(sample);
        self.rtt.add_sample(sample);
    }

    /// Sends the hashes of the table's buckets to a peer whose member table differs. The peer responds by
    /// syncing the buckets that differ.
    fn start_comparison(&mut self, now: Time, peer: SocketAddr) {
        self.counters.differences += 1;
        let message = Message::Compare {
            buckets: self.table.buckets(),
        };
        self.send(now, peer, Way::Datagram, &message, &[]);
        self.pull_soon(now);
    }

    /// Handles a probe whose ack is overdue. After the first timeout, tries helpers and a stream.
    /// After the second, the probe has failed.
    pub(crate) fn on_ack_timeout(&mut self, now: Time, seq: u32) {
        let Some(probe) = self.probes.remove(&seq) else {
            return;
        };

        match probe.stage {
            Stage::Direct => self.on_direct_ping_timeout(now, seq, probe),
            Stage::Indirect { .. } => self.on_probe_failed(now, probe),
        }
    }

    /// Continues a probe by other routes after its direct ping has timed out, or drops the probe if
    /// the missing ack does not matter.
    fn on_direct_ping_timeout(&mut self, now: Time, seq: u32, mut probe: Probe) {
        let is_this_node_healthy = self.awareness.score() == 0;
        match probe.purpose {
            Purpose::Periodic | Purpose::Confirm | Purpose::Name => {
                self.probe_indirectly(now, seq, probe);
            }
            // The ping was only meant to compare tables, but a healthy node trusts its timeout.
            Purpose::Pull if is_this_node_healthy => {
                probe.purpose = Purpose::Periodic;
                self.probe_indirectly(now, seq, probe);
            }
            // This node was recently slow or cut off, and may have caused the timeout itself.
            Purpose::Pull => self.timely_pull_acks = 0,
            // These pings do not detect failures, and their own timers repeat them.
            Purpose::Recontact | Purpose::Leave => {}
        }
    }

    /// Handles a probe that got no ack by any route, and accuses its target.
    ///
    /// The exception is the probe of another node that has this node's name. That node is removed,
    /// and this one keeps the name.
    fn on_probe_failed(&mut self, now: Time, probe: Probe) {
        self.counters.probes_failed += 1;
        if probe.purpose == Purpose::Name {
            // The other node with this node's name is not running.
            self.take_over_name(now, probe.target, probe.incarnation);
            return;
        }

        // The failure may be this node's own fault, which its health score reflects.
        self.awareness.worsen(probe.health_penalty());

        // The helpers that did not respond may be dead too. Probe them now, because the worse
        // health score delays this node's regular probes.
        for helper in probe.silent_helpers.into_iter().flatten() {
            self.probe_silent_helper(now, helper);
        }

        // A target that has raised its incarnation was alive during the probe, so do not accuse it.
        let is_unchanged = self.table.get(probe.target).is_some_and(|record| {
            record.is_living() && record.member.incarnation == probe.incarnation
        });
        if is_unchanged {
            self.counters.accusations += 1;
            self.accuse(now, probe.target, &[self.config.me.id]);
        }
    }

    /// Probes a new suspect, with a probability such that about ten members of the cluster do so. The
    /// suspicion is then confirmed or refuted within a second.
    pub(crate) fn maybe_confirm_suspicion(&mut self, now: Time, id: NodeId) {
        if self.rng.below(self.table.living_count() as u64) < CONFIRMERS {
            self.probe(now, id, Purpose::Confirm);
        }
    }

    /// Handles a stall of this process that lasted `span`. Discards most running probes, because
    /// the stall may have made them time out. After a long stall, also worsens this node's health
    /// score, and compares member tables with a few peers.
    pub(crate) fn on_stall(&mut self, now: Time, span: Duration) {
        self.counters.stalls += 1;

        // Keep the probes whose acks this node waits for, to settle a name conflict or to finish
        // leaving. Their timeouts are postponed, because this node's clock skips the stall.
        self.probes
            .retain(|_, probe| matches!(probe.purpose, Purpose::Name | Purpose::Leave));
        self.indirect_probes.clear();

        let is_short = span < self.config.probe_every / 2;
        if is_short || !self.phase.is_running() {
            return;
        }

        // A long stall shows that this node is slow. It must earn its health score back with timely acks.
        self.awareness.worsen(1);
        self.next_health_gain_at = now + self.config.probe_every;
        self.timely_pull_acks = 0;

        // Peers may have suspected this node meanwhile. Their acks say so, and it can refute at once.
        let me = self.config.me.id;
        for id in self
            .table
            .random_peers(&mut self.rng, PULLS_AFTER_STALL, me)
        {
            self.probe(now, id, Purpose::Pull);
        }
    }
}
