//! Merges claims (membership updates) into the member table.
//!
//! A higher incarnation wins. At equal incarnations, left overrides dead, dead overrides suspect,
//! and suspect overrides alive. The order of arrival therefore does not matter, and only the member
//! itself can refute a claim about it. Does not know how claims are transmitted.

use base::{NodeId, Time};

use crate::message::Claim;
use crate::rtt::Rtt;
use crate::suspicion::Suspicion;
use crate::table::{Record, Tombstone};
use crate::timers::Timer;
use crate::{Defect, Incarnation, Member, Membership, Output, State};

/// If a table sync has more updates than this, they are gossiped fewer times, as most members have them.
const BULK: usize = 16;

/// The kind of message in which a [`Claim`] arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// Gossip or piggybacked updates, which are recent.
    Gossip,
    /// A join request.
    Join,
    /// A table sync, whose claims may be stale.
    Sync,
}

impl Membership {
    /// Merges membership updates that arrived as gossip or piggybacked on another message.
    pub(crate) fn merge_gossip(&mut self, now: Time, sender: NodeId, claims: Vec<Claim>) {
        self.merge(now, sender, claims, Source::Gossip);
    }

    /// Merges membership updates received from `by`.
    pub(crate) fn merge(&mut self, now: Time, by: NodeId, mut claims: Vec<Claim>, source: Source) {
        self.gossip.in_bulk = source == Source::Sync && claims.len() > BULK;
        // Merge deaths first, so that a new member in the same packet can take a dead member's name.
        claims.sort_by_key(|claim| std::cmp::Reverse(claim.rank().1));
        for claim in claims {
            if claim.id() == self.config.me.id {
                self.refute(&claim);
                continue;
            }
            // A removed member may return only with a higher incarnation than its tombstone.
            if self.table.tombstone(claim.id()).is_some_and(|tombstone| {
                claim.rank() < (tombstone.incarnation, crate::message::FORGOTTEN)
            }) {
                continue;
            }
            match claim {
                Claim::About {
                    member,
                    born,
                    accusers,
                    age_s,
                } => {
                    let record = Record::new(member, born);
                    self.merge_record(now, by, record, &accusers, age_s, source);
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
        self.gossip.in_bulk = false;
    }

    fn merge_record(
        &mut self,
        now: Time,
        by: NodeId,
        mut record: Record,
        accusers: &[NodeId],
        age_s: u64,
        source: Source,
    ) {
        let id = record.member.id;
        let known = self
            .table
            .get(id)
            .map(|known| (known.rank(), known.is_living()));
        let rank = record.rank();
        if known.is_some_and(|(known, _)| known >= rank) {
            self.merge_duplicate(now, &record, accusers, age_s);
            return;
        }
        let is_live = known.is_some_and(|(_, is_live)| is_live);
        let is_late_leave = known.is_some() && !is_live && record.member.state == State::Left;
        if is_late_leave && Defect::IgnoresLateLeave.is_in(self.config.defect) {
            return;
        }
        // After a partition, each side's member table lists the other side as dead. If a peer's table lists a
        // live member as dead, only suspect the member, so that it can refute the claim.
        if source != Source::Gossip && record.member.state == State::Dead && is_live {
            record.member.state = State::Suspect;
            self.merge_record(now, by, record, &[by], 0, Source::Gossip);
            return;
        }
        let joins = source == Source::Join && by == id;
        if record.is_living() && !self.admit_name(now, &record, joins) {
            return;
        }
        if known.is_none() && self.table.size() > self.config.max_members {
            self.counters.over_bounds += 1;
            return;
        }
        let was_dead = self.table.get(id).map(|known| known.member.state) == Some(State::Dead);
        if was_dead && record.member.state == State::Alive {
            self.on_member_recovered(now);
        }
        match record.member.state {
            State::Alive => self.mark_alive(now, record, is_live),
            State::Suspect => self.mark_suspect(now, record, accusers, is_live),
            State::Dead | State::Left => self.mark_gone(now, record, age_s, is_live),
        }
    }

    /// Merges an update that is no newer than the local record. If its incarnation and state are
    /// the same, it may still add accusers or an earlier time of death.
    fn merge_duplicate(&mut self, now: Time, record: &Record, accusers: &[NodeId], age_s: u64) {
        let id = record.member.id;
        if self.table.get(id).map(Record::rank) != Some(record.rank()) {
            return;
        }
        match record.member.state {
            State::Alive => {}
            State::Suspect => self.accuse(now, id, accusers),
            State::Dead | State::Left => {
                let end = self.expiry_of(now, age_s).unwrap_or(now);
                self.table.forget_sooner(id, end);
                self.arm_expiry();
            }
        }
    }

    fn mark_alive(&mut self, now: Time, record: Record, was_live: bool) {
        self.table.remove_tombstone(record.member.id);
        self.update(record, was_live);
        self.pull_soon(now);
    }

    /// Stores a changed record, reports it and queues it for gossip.
    pub(crate) fn update(&mut self, record: Record, was_live: bool) {
        let id = record.member.id;
        if record.is_living() && !was_live {
            self.probe_order.insert(id, &mut self.rng);
            self.pull_order.insert(id, &mut self.rng);
        }
        self.outputs
            .push_back(Output::Changed(record.member.clone()));
        self.table.put(record);
        self.gossip.add(id, self.table.size());
        self.update_confirmers();
    }

    /// Limits the confirmations that each suspicion waits for to the number of peers that are not suspects.
    fn update_confirmers(&mut self) {
        let suspects = self.table.suspects();
        let unsuspected = self.table.size() - suspects.len();
        for id in suspects {
            let suspicion = self.table.suspicion(id).expect("it is a suspect");
            let before = suspicion.ends();
            suspicion.set_confirmers(unsuspected - 1);
            let after = suspicion.ends();
            if before != after {
                self.timers.unset(before, Timer::SuspicionTimeout(id));
                self.timers.set(after, Timer::SuspicionTimeout(id));
            }
        }
    }

    fn mark_suspect(&mut self, now: Time, mut record: Record, accusers: &[NodeId], was_live: bool) {
        let id = record.member.id;
        let n = self.table.size() + usize::from(!was_live);
        let fixed = Defect::FixedSuspicion.is_in(self.config.defect);
        let every = self.config.probe_every;
        let rtt = self.table.get(id).map(|known| known.rtt);
        let rtt = rtt.filter(Rtt::is_measured).unwrap_or(self.rtt);
        let suspicion = Suspicion::new(now + rtt.reconnection(every), n, every, fixed);
        record.suspicion = Some(suspicion);
        self.counters.suspicions += 1;
        self.table.remove_tombstone(id);
        self.update(record, was_live);
        self.accuse(now, id, accusers);
        if let Some(suspicion) = self.table.suspicion(id) {
            let ends = suspicion.ends();
            self.timers.set(ends, Timer::SuspicionTimeout(id));
        }
        if !accusers.contains(&self.config.me.id) {
            self.confirm(now, id);
        }
    }

    /// Records that `accusers` suspect the live member `id`. The first accusation makes the member a suspect.
    pub(crate) fn accuse(&mut self, now: Time, id: NodeId, accusers: &[NodeId]) {
        let Some(known) = self.table.get(id) else {
            return;
        };
        let incarnation = known.member.incarnation;
        if known.member.state == State::Alive {
            let mut record = Record::new(known.member.clone(), known.born);
            record.member.state = State::Suspect;
            self.mark_suspect(now, record, accusers, true);
            return;
        }
        let Some(suspicion) = self.table.suspicion(id) else {
            return;
        };
        let before = suspicion.ends();
        let new: Vec<NodeId> = accusers
            .iter()
            .copied()
            .filter(|&by| by != id && suspicion.accuse(by))
            .collect();
        let ends = suspicion.ends();
        if new.is_empty() {
            return;
        }
        if ends < before {
            self.timers.unset(before, Timer::SuspicionTimeout(id));
            self.timers.set(ends, Timer::SuspicionTimeout(id));
        }
        self.gossip.add(id, self.table.size());
        for by in new {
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
        if !self.phase.is_running()
            || record
                .suspicion
                .as_ref()
                .is_none_or(|suspicion| suspicion.ends() > now)
        {
            return;
        }
        self.counters.deaths += 1;
        let mut record = Record::new(record.member.clone(), record.born);
        record.member.state = State::Dead;
        self.mark_gone(now, record, 0, true);
    }

    fn mark_gone(&mut self, now: Time, mut record: Record, age_s: u64, was_live: bool) {
        let id = record.member.id;
        let Some(end) = self.expiry_of(now, age_s) else {
            return;
        };
        // A live member has taken this name. Remove the dead or departed member, so the name is listed once.
        if self.living_named(&record.member.name, id).is_some() {
            self.tombstone_member(now, id, record.member.incarnation, age_s);
            return;
        }
        record.forget_at = Some(end);
        if was_live && record.member.state == State::Dead {
            self.count_loss(now);
        }
        self.table.remove_tombstone(id);
        self.update(record, was_live);
        self.enforce_max_dead();
        self.arm_expiry();
    }

    /// Replaces `id` with a tombstone for `incarnation`, so that stale gossip cannot restore it.
    pub(crate) fn tombstone_member(
        &mut self,
        now: Time,
        id: NodeId,
        incarnation: Incarnation,
        age_s: u64,
    ) {
        let Some(forget_at) = self.expiry_of(now, age_s) else {
            return;
        };
        if self
            .table
            .get(id)
            .is_some_and(|known| known.member.incarnation > incarnation)
        {
            return;
        }
        if self
            .table
            .tombstone(id)
            .is_some_and(|tombstone| tombstone.incarnation >= incarnation)
        {
            self.table.forget_sooner(id, forget_at);
            self.arm_expiry();
            return;
        }
        if self.table.take(id).is_some() {
            self.outputs.push_back(Output::Forgotten(id));
        }
        self.table.put_tombstone(
            id,
            Tombstone {
                incarnation,
                forget_at,
            },
        );
        self.gossip.add(id, self.table.size());
        self.enforce_max_dead();
        self.arm_expiry();
    }

    fn enforce_max_dead(&mut self) {
        while self.table.remembered() > self.config.max_dead {
            self.counters.over_bounds += 1;
            self.evict_oldest();
        }
    }

    fn evict_oldest(&mut self) {
        if let Some((_, id)) = self.table.first_expiry() {
            self.table.remove_tombstone(id);
            if self.table.take(id).is_some() {
                self.outputs.push_back(Output::Forgotten(id));
            }
        }
    }

    pub(crate) fn expire_dead(&mut self, now: Time) {
        while self.table.first_expiry().is_some_and(|(end, _)| end <= now) {
            self.evict_oldest();
        }
        self.arm_expiry();
    }

    fn arm_expiry(&mut self) {
        if let Some((end, _)) = self.table.first_expiry() {
            self.timers.set(end, Timer::Expiry);
        }
    }

    /// Counts a death. Emits one `MassLoss` if over a third of the members die within a suspicion timeout.
    fn count_loss(&mut self, now: Time) {
        let window = Suspicion::new(now, self.table.size(), self.config.probe_every, false);
        let span = window.ends().since(now);
        self.losses.push_back(now);
        while self.losses.front().is_some_and(|&at| now.since(at) > span) {
            self.losses.pop_front();
            self.is_mass_loss &= !self.losses.is_empty();
        }
        if self.losses.len() == 1 {
            self.is_mass_loss = false;
        }
        let lost = self.losses.len();
        // `of` is the cluster size before the deaths. The member that just died is counted both in `lost` and
        // in the table's live members, so subtract one.
        let of = self.table.size() + lost - 1;
        if lost >= 2 && lost * 3 > of && !self.is_mass_loss {
            self.is_mass_loss = true;
            self.counters.mass_losses += 1;
            self.outputs.push_back(Output::MassLoss { lost, of });
        }
    }

    /// Forgets a dead or departed member at an operator's request.
    pub(crate) fn forget(&mut self, now: Time, id: NodeId) {
        match self.table.get(id) {
            Some(known) if !known.is_living() => {
                let incarnation = known.member.incarnation;
                self.tombstone_member(now, id, incarnation, 0);
            }
            _ => self.counters.wishes_refused += 1,
        }
    }

    /// The live member named `name`, other than `except`.
    pub(crate) fn living_named(
        &self,
        name: &std::sync::Arc<str>,
        except: NodeId,
    ) -> Option<&Record> {
        let mut holders = self.table.named(name).into_iter();
        let id = holders
            .find(|&id| id != except && self.table.get(id).is_some_and(Record::is_living))?;
        self.table.get(id)
    }

    /// Other members with the same name that are dead or have left.
    pub(crate) fn gone_named(&self, member: &Member) -> Vec<(NodeId, Incarnation)> {
        let others = self
            .table
            .named(&member.name)
            .into_iter()
            .filter(|&id| id != member.id);
        let known = others.filter_map(|id| self.table.get(id));
        known
            .filter(|known| !known.is_living())
            .map(|known| (known.member.id, known.member.incarnation))
            .collect()
    }
}
