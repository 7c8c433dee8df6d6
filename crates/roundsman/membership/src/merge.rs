//! Merges claims (membership updates) into the member table.
//!
//! A higher incarnation wins. At equal incarnations, left overrides dead, dead overrides suspect,
//! and suspect overrides alive. The order of arrival therefore does not matter, and only the member
//! itself can refute a claim about it (see [`crate::refute`]). Does not know how claims are transmitted.

use std::cmp::{Ordering, Reverse};
use std::sync::Arc;

use base::{NodeId, Time};

use crate::message::{Claim, FORGOTTEN};
use crate::names::Admission;
use crate::rtt::Rtt;
use crate::suspicion::Suspicion;
use crate::table::{Record, Tombstone};
use crate::timers::Timer;
use crate::{Defect, Incarnation, Member, Membership, Output, State};

/// If a table sync has more updates than this, they are gossiped fewer times, as most members have them.
const LARGE_SYNC_CLAIMS: usize = 16;

/// The kind of message in which a [`Claim`] arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// Gossip or piggybacked updates, which are recent.
    Gossip,
    Join,
    /// A table sync, whose claims may be stale.
    Sync,
}

impl Membership {
    /// Merges membership updates that arrived as gossip or piggybacked on another message.
    pub(crate) fn merge_gossip(&mut self, now: Time, sender: NodeId, claims: Vec<Claim>) {
        self.merge(now, sender, claims, Source::Gossip);
    }

    /// Merges claims (membership updates) from `sender` into the member table, and refutes those
    /// that are wrong about this node.
    pub(crate) fn merge(
        &mut self,
        now: Time,
        sender: NodeId,
        mut claims: Vec<Claim>,
        source: Source,
    ) {
        // Merge in descending order of state: forgotten, left, dead, suspect, alive. Members that
        // are gone thus free their names before a new member in the same packet needs one.
        claims.sort_by_key(|claim| {
            let (_incarnation, state) = claim.rank();
            Reverse(state)
        });

        // Most members already have the updates of a large sync, so these are gossiped fewer times.
        let is_large_sync = source == Source::Sync && claims.len() > LARGE_SYNC_CLAIMS;
        self.gossip.is_merging_large_sync = is_large_sync;
        for claim in claims {
            if claim.id() == self.config.me.id {
                self.refute(&claim);
            } else if !self.is_outranked_by_tombstone(&claim) {
                self.merge_claim(now, sender, claim, source);
            }
        }
        self.gossip.is_merging_large_sync = false;
    }

    /// Whether a claim is about a removed member, and too old to count. Such a member may return
    /// only with a higher incarnation than its tombstone.
    fn is_outranked_by_tombstone(&self, claim: &Claim) -> bool {
        self.table
            .tombstone(claim.id())
            .is_some_and(|tombstone| claim.rank() < (tombstone.incarnation, FORGOTTEN))
    }

    fn merge_claim(&mut self, now: Time, sender: NodeId, claim: Claim, source: Source) {
        match claim {
            Claim::About {
                member,
                born,
                accusers,
                age_s,
            } => {
                let record = Record::new(member, born);
                self.merge_record(now, sender, record, &accusers, age_s, source);
            }
            Claim::Forgotten {
                id,
                incarnation,
                age_s,
            } => {
                self.tombstone_member(now, id, incarnation, age_s);
            }
        }
    }

    /// Merges a peer's `record` of a member into the table. The record with the higher rank wins:
    /// the one with the higher incarnation or, if these are equal, the one with the graver state.
    ///
    /// For a suspect, `accusers` are the members whose probes failed. For a member that died or
    /// left, `age_s` is the number of seconds since then.
    fn merge_record(
        &mut self,
        now: Time,
        sender: NodeId,
        mut record: Record,
        accusers: &[NodeId],
        age_s: u64,
        source: Source,
    ) {
        let stored = self.table.get(record.member.id);
        match stored.map(|stored| record.rank().cmp(&stored.rank())) {
            Some(Ordering::Less) => return,
            Some(Ordering::Equal) => {
                self.merge_duplicate(now, &record, accusers, age_s);
                return;
            }
            Some(Ordering::Greater) | None => {}
        }

        let is_new = stored.is_none();
        let was_live = stored.is_some_and(Record::is_living);
        if self.defect_ignores_leave(&record) {
            return;
        }

        // After a partition, each side's member table lists the other side as dead. If a peer's
        // table lists a live member as dead, only suspect the member, so that it can refute the
        // claim. The peer counts as the accuser.
        let is_from_table = source != Source::Gossip;
        if is_from_table && was_live && record.member.state == State::Dead {
            record.member.state = State::Suspect;
            // Start over, because the lowered rank may no longer beat the stored one. From here on,
            // the claim is handled like a suspicion that the peer has gossiped.
            let age_s = 0;
            self.merge_record(now, sender, record, &[sender], age_s, Source::Gossip);
            return;
        }

        if record.is_living() {
            let admission = self.admit_name(now, &record, sender, source);
            if admission == Admission::Refused {
                return;
            }
        }

        if is_new && self.is_table_full() {
            self.counters.over_bounds += 1;
            return;
        }

        match record.member.state {
            State::Alive => self.mark_alive(now, record),
            State::Suspect => self.store_suspect(now, record, accusers),
            State::Dead | State::Left => self.mark_gone(now, record, age_s),
        }
    }

    /// Whether the table holds the maximum number of live members, not counting this node.
    fn is_table_full(&self) -> bool {
        let live_peers = self.table.living_count() - 1;
        live_peers >= self.config.max_members
    }

    /// Whether the deliberate bug [`Defect::IgnoresLateLeave`] is enabled and discards `record`.
    fn defect_ignores_leave(&self, record: &Record) -> bool {
        if !Defect::IgnoresLateLeave.is_in(self.config.defect) {
            return false;
        }

        let stored = self.table.get(record.member.id);
        let was_gone = stored.is_some_and(|stored| !stored.is_living());
        was_gone && record.member.state == State::Left
    }

    /// Merges an update that has the same incarnation and state as the stored record. It may still
    /// add accusers, or an earlier time of death.
    fn merge_duplicate(&mut self, now: Time, record: &Record, accusers: &[NodeId], age_s: u64) {
        let id = record.member.id;
        match record.member.state {
            State::Alive => {}
            State::Suspect => self.accuse(now, id, accusers),
            State::Dead | State::Left => {
                // All nodes must drop the member at the same age, or one would reintroduce it to
                // the others. If the sender's record has already expired, this one expires now.
                let expires_at = self.expiry_of(now, age_s).unwrap_or(now);
                self.table.expire_sooner(id, expires_at);
                self.schedule_expiry();
            }
        }
    }

    /// Stores the record of an alive member. If the member was a suspect or dead, this accepts its
    /// refutation: the old record is replaced, and any suspicion ends with it.
    fn mark_alive(&mut self, now: Time, record: Record) {
        let id = record.member.id;
        if self.table.state(id) == Some(State::Dead) {
            self.on_member_recovered(now);
        }

        self.store_living(record);
        self.pull_soon(now);
    }

    /// Stores the record of an alive or suspect peer, and starts to probe the peer if it was not live before.
    fn store_living(&mut self, record: Record) {
        let id = record.member.id;
        self.table.remove_tombstone(id);
        if !self.table.is_living(id) {
            self.probe_order.insert(id, &mut self.rng);
            self.pull_order.insert(id, &mut self.rng);
        }
        self.store_and_gossip(record);
    }

    /// Stores a changed record, reports it and queues it for gossip.
    pub(crate) fn store_and_gossip(&mut self, record: Record) {
        let id = record.member.id;
        self.outputs
            .push_back(Output::Changed(record.member.clone()));
        self.table.put(record);
        self.gossip.add(id, self.table.living_count());
        self.update_confirmers();
    }

    /// Updates each suspicion with the number of peers that could confirm it, and moves its timer
    /// if that changes its timeout. A peer that is a suspect itself does not count, so that a mass
    /// failure is detected quickly.
    fn update_confirmers(&mut self) {
        let suspects = self.table.suspects();
        // The size of the table includes this node, which is not a peer.
        let unsuspected_peers = self.table.living_count() - suspects.len() - 1;

        for id in suspects {
            let suspicion = self.table.suspicion_mut(id).expect("it is a suspect");
            let old_deadline = suspicion.deadline();
            suspicion.set_confirmers(unsuspected_peers);
            let new_deadline = suspicion.deadline();
            if new_deadline != old_deadline {
                self.timers
                    .reschedule(old_deadline, new_deadline, Timer::SuspicionTimeout(id));
            }
        }
    }

    /// Stores `record`, whose state is already [`State::Suspect`], and starts the timeout within
    /// which the member must refute the suspicion.
    fn store_suspect(&mut self, now: Time, mut record: Record, accusers: &[NodeId]) {
        let id = record.member.id;
        record.suspicion = Some(self.new_suspicion(now, id));
        self.counters.suspicions += 1;
        self.store_living(record);

        // Accusers shorten the timeout, so add them before the timer is set.
        self.accuse(now, id, accusers);
        if let Some(suspicion) = self.table.suspicion_mut(id) {
            let deadline = suspicion.deadline();
            self.timers.set(deadline, Timer::SuspicionTimeout(id));
        }

        // Help to confirm the suspicion with a probe. An accuser has probed the suspect already.
        let is_accuser = accusers.contains(&self.config.me.id);
        if !is_accuser {
            self.maybe_confirm_suspicion(now, id);
        }
    }

    /// Creates a suspicion of `id`, without accusers. Its timeout depends on the size of the
    /// cluster and on the distance to the suspect.
    fn new_suspicion(&self, now: Time, id: NodeId) -> Suspicion {
        // The suspect counts toward the size of the cluster, even if it is not stored as live yet.
        let mut cluster_size = self.table.living_count();
        if !self.table.is_living(id) {
            cluster_size += 1;
        }

        // A distant suspect may have to reconnect before it can refute, so its timeout starts later.
        // If its round trip has not been measured, use the estimate over all members.
        let probe_every = self.config.probe_every;
        let suspect_rtt = self.table.get(id).map(|stored| stored.rtt);
        let rtt = suspect_rtt.filter(Rtt::is_measured).unwrap_or(self.rtt);
        let start = now + rtt.reconnection_time(probe_every);

        let mut suspicion = Suspicion::new(start, cluster_size, probe_every);
        if Defect::FixedSuspicion.is_in(self.config.defect) {
            suspicion.fix_at_minimum();
        }
        suspicion
    }

    /// Records that `accusers` suspect the live member `id`. The first accusation makes the member a suspect.
    pub(crate) fn accuse(&mut self, now: Time, id: NodeId, accusers: &[NodeId]) {
        let Some(stored) = self.table.get(id) else {
            return;
        };

        if stored.member.state == State::Alive {
            // The incarnation stays the same, because only the member itself may raise it.
            let record = stored.with_state(State::Suspect);
            self.store_suspect(now, record, accusers);
        } else {
            let incarnation = stored.member.incarnation;
            self.add_accusers(id, incarnation, accusers);
        }
    }

    /// Adds `accusers` to the suspicion of `id`, if there is one. New accusers may shorten its timeout.
    fn add_accusers(&mut self, id: NodeId, incarnation: Incarnation, accusers: &[NodeId]) {
        let Some(suspicion) = self.table.suspicion_mut(id) else {
            return;
        };

        let old_deadline = suspicion.deadline();
        let mut new_accusers = Vec::new();
        for &accuser in accusers {
            // A member cannot accuse itself, and the suspicion refuses duplicates.
            let is_accepted = accuser != id && suspicion.accuse(accuser);
            if is_accepted {
                new_accusers.push(accuser);
            }
        }
        if new_accusers.is_empty() {
            return;
        }

        let new_deadline = suspicion.deadline();
        if new_deadline < old_deadline {
            self.timers
                .reschedule(old_deadline, new_deadline, Timer::SuspicionTimeout(id));
        }

        // Gossip the suspicion again, so that the other members shorten their timeouts too.
        self.gossip.add(id, self.table.living_count());
        for by in new_accusers {
            self.outputs.push_back(Output::Accused {
                member: id,
                by,
                incarnation,
            });
        }
    }

    /// Declares a suspect dead, unless the suspicion was refuted or extended after the timer was set.
    pub(crate) fn suspicion_timed_out(&mut self, now: Time, id: NodeId) {
        let Some(record) = self.table.get(id) else {
            return;
        };
        // A refutation does not cancel the timer. It replaces the record with one that has no suspicion.
        let Some(suspicion) = &record.suspicion else {
            return;
        };
        let is_extended = suspicion.deadline() > now;
        if is_extended || !self.phase.is_running() {
            return;
        }

        self.counters.deaths += 1;
        let dead = record.with_state(State::Dead);
        let age_s = 0;
        self.mark_gone(now, dead, age_s);
    }

    /// Stores the record of a member that died or left `age_s` seconds ago, unless it has already expired.
    fn mark_gone(&mut self, now: Time, mut record: Record, age_s: u64) {
        let id = record.member.id;
        let Some(expires_at) = self.expiry_of(now, age_s) else {
            return;
        };

        // If a live member has taken the name, remove this one, so that the name is listed once.
        let is_name_taken = self.other_living_named(&record.member.name, id).is_some();
        if is_name_taken {
            self.tombstone_member(now, id, record.member.incarnation, age_s);
            return;
        }

        let has_just_died = record.member.state == State::Dead && self.table.is_living(id);
        if has_just_died {
            self.count_death(now);
        }

        record.expires_at = Some(expires_at);
        self.table.remove_tombstone(id);
        self.store_and_gossip(record);
        self.enforce_max_dead();
        self.schedule_expiry();
    }

    /// Removes the member `id`, and leaves a tombstone so that stale gossip cannot restore it.
    ///
    /// The removal applies to the incarnations up to `incarnation`, and was decided `age_s` seconds
    /// ago. It is ignored if it has expired, or if the member has since returned with a higher
    /// incarnation.
    pub(crate) fn tombstone_member(
        &mut self,
        now: Time,
        id: NodeId,
        incarnation: Incarnation,
        age_s: u64,
    ) {
        let Some(expires_at) = self.expiry_of(now, age_s) else {
            return;
        };

        let has_returned = self
            .table
            .get(id)
            .is_some_and(|stored| stored.member.incarnation > incarnation);
        if has_returned {
            return;
        }

        let is_already_removed = self
            .table
            .tombstone(id)
            .is_some_and(|tombstone| tombstone.incarnation >= incarnation);
        if is_already_removed {
            // Adopt the earlier expiry, so that all nodes drop the tombstone at the same age.
            self.table.expire_sooner(id, expires_at);
            self.schedule_expiry();
            return;
        }

        if self.table.remove(id).is_some() {
            self.outputs.push_back(Output::Forgotten(id));
        }
        let tombstone = Tombstone {
            incarnation,
            expires_at,
        };
        self.table.put_tombstone(id, tombstone);
        self.gossip.add(id, self.table.living_count());

        self.enforce_max_dead();
        self.schedule_expiry();
    }

    /// Removes the member `id` by this node's own decision. See [`Self::tombstone_member`].
    pub(crate) fn remove_member(&mut self, now: Time, id: NodeId, incarnation: Incarnation) {
        let age_s = 0;
        self.tombstone_member(now, id, incarnation, age_s);
    }

    /// Drops the oldest dead members and tombstones while there are more than the configured
    /// maximum.
    fn enforce_max_dead(&mut self) {
        while self.table.expiring_count() > self.config.max_dead {
            self.counters.over_bounds += 1;
            self.evict_oldest();
        }
    }

    /// Drops the record or tombstone that expires first.
    fn evict_oldest(&mut self) {
        if let Some((_, id)) = self.table.first_expiry() {
            self.table.remove_tombstone(id);
            if self.table.remove(id).is_some() {
                self.outputs.push_back(Output::Forgotten(id));
            }
        }
    }

    /// Drops the dead members, departed members and tombstones that have expired.
    pub(crate) fn expire_dead(&mut self, now: Time) {
        while self
            .table
            .first_expiry()
            .is_some_and(|(expires_at, _)| expires_at <= now)
        {
            self.evict_oldest();
        }
        self.schedule_expiry();
    }

    /// Sets a timer for the record or tombstone that expires first.
    fn schedule_expiry(&mut self) {
        if let Some((expires_at, _)) = self.table.first_expiry() {
            self.timers.set(expires_at, Timer::Expiry);
        }
    }

    /// Records a death, in order to notice when many members die together. Must be called while the
    /// member is still stored as live.
    fn count_death(&mut self, now: Time) {
        self.recent_deaths.push_back(now);
        self.forget_old_deaths(now);

        let starts_new_episode = self.recent_deaths.len() == 1;
        if starts_new_episode {
            self.has_reported_mass_loss = false;
        } else {
            self.report_if_mass_loss();
        }
    }

    /// Emits [`Output::MassLoss`], once per episode, if over a third of the members have died
    /// recently: for example, 4 of 9.
    fn report_if_mass_loss(&mut self) {
        let lost = self.recent_deaths.len();
        // The member that has just died is still stored as live.
        let survivors = self.table.living_count() - 1;
        let size_before = survivors + lost;

        let is_over_a_third = lost * 3 > size_before;
        if is_over_a_third && !self.has_reported_mass_loss {
            self.has_reported_mass_loss = true;
            self.counters.mass_losses += 1;
            self.outputs.push_back(Output::MassLoss {
                lost,
                of: size_before,
            });
        }
    }

    /// Keeps only the deaths that happened within the timeout of a suspicion that no member
    /// confirms.
    fn forget_old_deaths(&mut self, now: Time) {
        let unconfirmed = Suspicion::new(now, self.table.living_count(), self.config.probe_every);
        let window = unconfirmed.deadline().since(now);

        let is_old = |&died_at: &Time| now.since(died_at) > window;
        while self.recent_deaths.front().is_some_and(is_old) {
            self.recent_deaths.pop_front();
        }
    }

    /// Forgets a dead or departed member at an operator's request.
    pub(crate) fn forget(&mut self, now: Time, id: NodeId) {
        match self.table.get(id) {
            Some(stored) if !stored.is_living() => {
                let incarnation = stored.member.incarnation;
                self.remove_member(now, id, incarnation);
            }
            _ => self.counters.wishes_refused += 1,
        }
    }

    pub(crate) fn other_living_named(&self, name: &Arc<str>, except: NodeId) -> Option<&Record> {
        self.table
            .named(name)
            .into_iter()
            .filter(|&id| id != except)
            .filter_map(|id| self.table.get(id))
            .find(|stored| stored.is_living())
    }

    /// Other members with the same name that are dead or have left.
    pub(crate) fn dead_or_left_namesakes(&self, member: &Member) -> Vec<(NodeId, Incarnation)> {
        self.table
            .named(&member.name)
            .into_iter()
            .filter(|&id| id != member.id)
            .filter_map(|id| self.table.get(id))
            .filter(|stored| !stored.is_living())
            .map(|stored| (stored.member.id, stored.member.incarnation))
            .collect()
    }
}
