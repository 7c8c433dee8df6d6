//! The coordinator's tasks: planning, removing absent members and ending a new group's startup delay.
//!
//! Each new coordinator increments the epoch in the coordinator record (`lead`). Every write of a plan checks
//! that this record is unchanged. If two members both act as coordinator, only one can therefore write.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use registry::{Change, Compare, Revision};

use super::collect::Collector;
use super::delay::RebalanceDelay;
use super::heartbeat_reader::{LEAD_INTERVAL, WATCHERS};
use super::sync::LEAD_INTERVAL_MAX;
use super::writes::BatchBudget;
use super::{Member, Phase};
use crate::protocol::record::{self, MemberRecord, Name, RecordId, Round, SessionId, Target};
use crate::protocol::sequencer::{Purpose, WriteRequest};
use crate::protocol::view::{ReplanTrigger, Versioned};
use crate::protocol::{LogEvent, Strategy};

/// Members try to become coordinator one after another, in order of rank and this far apart.
const STAGGER: Duration = Duration::from_millis(50);

#[derive(Clone, Debug, Default)]
pub(super) struct Coordinator {
    /// When the next plan is due.
    due: Option<Duration>,
    /// The time at which this member noticed that the group has no coordinator.
    vacant: Option<Duration>,
    /// The assignments of the last plan that are not yet written.
    unwritten: VecDeque<(Name, Option<Name>)>,
    /// Whether some moves of the last plan are waiting to start, because of the `moves_at_once` limit.
    waits: bool,
    /// When the last write of the coordinator record was sent.
    renewed: Duration,
    /// For each absent member, the revision of its record and the time at which that revision was first seen.
    absent: BTreeMap<Name, (Revision, Duration)>,
    /// While a new group is closed to work (the startup delay), this holds the revision of the group's
    /// settings and the time at which that revision was first seen.
    closed: Option<(Revision, Duration)>,
    /// The last epoch in which this member was the coordinator.
    epoch: Option<u64>,
    delay: RebalanceDelay,
    pub(super) collector: Collector,
}

impl Member {
    /// Schedules a new plan if a change requires one.
    pub(super) fn schedule_plan(&mut self, trigger: ReplanTrigger) {
        let now = self.now.long;
        if trigger != ReplanTrigger::Nothing {
            self.coordinator.collector.schedule(now);
        }
        if trigger > ReplanTrigger::Lock {
            self.schedule_comparison();
        }
        let at = match trigger {
            ReplanTrigger::Nothing => return,
            ReplanTrigger::Lock if !self.coordinator.waits => return,
            ReplanTrigger::Loss => now,
            ReplanTrigger::Lock => now + self.config.debounce / 10,
            ReplanTrigger::Gain => now + self.config.debounce,
        };
        self.coordinator.due = Some(self.coordinator.due.map_or(at, |due| due.min(at)));
    }

    /// Returns the write, if one is due, that makes this member the coordinator or renews that role.
    pub(super) fn leadership(&mut self) -> Option<WriteRequest> {
        if !self.is_coordinator() {
            return self.candidacy();
        }
        self.coordinator.vacant = None;
        (self.now.long >= self.renewal_due()).then(|| self.renewal())?
    }

    /// Ends the startup delay of a new group, and removes absent members whose grace period has ended.
    pub(super) fn housekeeping(&mut self) -> Option<WriteRequest> {
        if !self.is_coordinator() {
            return None;
        }
        self.open_group().or_else(|| self.remove_absent())
    }

    fn renewal_due(&self) -> Duration {
        let interval = match self.view.cards.len() > WATCHERS {
            true => self.timing.heartbeat.min(LEAD_INTERVAL),
            false => self.timing.heartbeat.min(LEAD_INTERVAL_MAX),
        };
        self.coordinator.renewed + interval
    }

    pub(super) fn lead_due(&self) -> Option<Duration> {
        if self.phase != Phase::Present {
            return None;
        }
        if !self.is_coordinator() {
            let vacant = self.coordinator.vacant?;
            return Some(vacant + STAGGER * u32::try_from(self.rank()).unwrap_or(u32::MAX));
        }
        let closed = self.coordinator.closed.map(|(_, at)| at + self.config.ttl);
        let absent = self
            .coordinator
            .absent
            .iter()
            .filter_map(|(name, (_, since))| {
                let record = self.view.cards.get(name)?;
                Some(*since + Duration::from_millis(record.value.grace_ms))
            });
        let renewal = Some(self.renewal_due());
        let due = [
            self.coordinator.due,
            closed,
            renewal,
            self.coordinator.collector.deadline(),
        ];
        due.into_iter().flatten().chain(absent).min()
    }

    /// Tries to become coordinator if there is none. The member first waits [`STAGGER`] for each member that
    /// ranks before it. It also replaces an unresponsive coordinator that cannot be evicted
    /// (`Silence::Wait`), so that planning continues. The write increments the epoch, which makes the old
    /// coordinator's writes fail.
    fn candidacy(&mut self) -> Option<WriteRequest> {
        let lead = self.view.lead.clone();
        let holder = lead.as_ref().map(|lead| lead.value.life);
        let living = holder.filter(|session| self.view.has_session(*session));
        if (living.is_some() && !self.is_leaderless()) || self.leaving.is_some() {
            self.coordinator.vacant = None;
            return None;
        }
        let since = *self.coordinator.vacant.get_or_insert(self.now.long);
        let rank = u32::try_from(self.rank()).unwrap_or(u32::MAX);
        if self.now.long < since + STAGGER * rank {
            return None;
        }
        let epoch = lead.as_ref().map_or(0, |lead| lead.value.epoch) + 1;
        let mut compares = vec![self.unchanged(&RecordId::Lead, lead.map(|lead| lead.revision))];
        let gone = holder.filter(|_| living.is_none());
        compares.extend(gone.map(|session| Compare::Absent(self.keys.heartbeat(session))));
        Some(self.lead_record(epoch, compares))
    }

    fn lead_record(&self, epoch: u64, compares: Vec<Compare>) -> WriteRequest {
        let session = self.session;
        let value = record::write(&record::Lead {
            epoch,
            life: session,
        });
        WriteRequest {
            purpose: Purpose::Lead,
            compares,
            changes: vec![Change::Put(self.keys.at(&RecordId::Lead), value)],
        }
    }

    /// Rewrites the coordinator record to show that the coordinator is alive.
    fn renewal(&self) -> Option<WriteRequest> {
        let lead = self.view.lead.as_ref()?;
        let compares = vec![self.unchanged(&RecordId::Lead, Some(lead.revision))];
        Some(self.lead_record(lead.value.epoch, compares))
    }

    pub(super) fn became_coordinator(&mut self) {
        let Some(epoch) = self.view.lead.as_ref().map(|lead| lead.value.epoch) else {
            return;
        };
        self.coordinator.renewed = self.sequencer.renewed();
        if self.coordinator.epoch != Some(epoch) {
            self.coordinator.epoch = Some(epoch);
            self.coordinator.due = Some(self.now.long);
            self.coordinator.collector.schedule(self.now.long);
            self.log(LogEvent::Leads(epoch));
        }
    }

    /// Ends a new group's startup delay, one TTL after this member first saw the group's settings.
    fn open_group(&mut self) -> Option<WriteRequest> {
        let settings = self.view.charter.clone().filter(|c| !c.value.open);
        let Some(Versioned { value, revision }) = settings else {
            self.coordinator.closed = None;
            return self.settings_creation();
        };
        let now = self.now.long;
        let known = self.coordinator.closed.filter(|(at, _)| *at == revision);
        let (_, since) = *self
            .coordinator
            .closed
            .insert(known.unwrap_or((revision, now)));
        if now < since + self.config.ttl {
            return None;
        }
        let open = record::GroupSettings {
            open: true,
            ..value
        };
        let key = self.keys.at(&RecordId::Settings);
        Some(WriteRequest {
            purpose: Purpose::Housekeeping,
            compares: vec![self.unchanged(&RecordId::Settings, Some(revision))],
            changes: vec![Change::Put(key, record::write(&open))],
        })
    }

    /// Removes a member that has been absent for longer than its grace period.
    fn remove_absent(&mut self) -> Option<WriteRequest> {
        let now = self.now.long;
        let cards = self.view.cards.iter();
        let absent = cards.filter(|(_, record)| record.value.life.is_none());
        let before = std::mem::take(&mut self.coordinator.absent);
        let since = |name: &Name, revision| {
            let known = before.get(name).filter(|(at, _)| *at == revision);
            known.copied().unwrap_or((revision, now))
        };
        self.coordinator.absent = absent
            .map(|(name, record)| (name.clone(), since(name, record.revision)))
            .collect();
        let (name, (revision, _)) = self.coordinator.absent.iter().find(|(name, (_, since))| {
            let grace = self.view.cards[*name].value.grace_ms;
            now >= *since + Duration::from_millis(grace)
        })?;
        let id = RecordId::Member(name.clone());
        Some(WriteRequest {
            purpose: Purpose::Housekeeping,
            compares: vec![self.unchanged(&id, Some(*revision))],
            changes: vec![Change::Delete(self.keys.at(&id))],
        })
    }

    pub(super) fn planning(&mut self) -> Option<WriteRequest> {
        if !self.is_coordinator() {
            return None;
        }
        if self.coordinator.due.is_some_and(|due| due <= self.now.long) {
            self.compute_plan();
        }
        if self.coordinator.unwritten.is_empty() {
            return None;
        }
        self.next_plan_batch()
    }

    /// Computes the changed assignments, which are then written in batches.
    fn compute_plan(&mut self) {
        let current = self.view.plan();
        let now = self.now.long;
        let delay = self.options.rebalance_delay;
        self.coordinator.due = self.coordinator.delay.until(now, delay, &self.view);
        let next = match self.coordinator.due {
            Some(_) => self.view.next_plan_in_place(),
            None => self.view.next_plan(),
        };
        self.coordinator.unwritten.clear();
        self.coordinator.waits = false;
        let mut moving = self.moves_in_progress();
        let mut moved = 0;
        for (name, to) in &next {
            let owner = current.get(name).filter(|owner| *owner != to);
            if owner.is_none() && current.contains_key(name) {
                continue;
            }
            let alive = owner.and_then(|owner| self.view.cards.get(owner));
            if alive.is_some_and(|record| record.value.life.is_some()) {
                if moving >= self.config.moves_at_once as usize {
                    self.coordinator.waits = true;
                    continue;
                }
                moving += 1;
                moved += 1;
            }
            self.coordinator
                .unwritten
                .push_back((name.clone(), Some(to.clone())));
        }
        let gone = current.keys().filter(|name| !next.contains_key(*name));
        self.coordinator
            .unwritten
            .extend(gone.map(|name| (name.clone(), None)));
        let changed = self.coordinator.unwritten.len();
        if changed > 0 {
            self.log(LogEvent::Planned { changed, moved });
        }
    }

    /// How many resources are held by a live member but assigned to another.
    fn moves_in_progress(&self) -> usize {
        let moves = |(name, lock): &(&Name, &Versioned<record::Lock>)| {
            let holder = lock
                .value
                .holder
                .and_then(|session| self.view.name_of(session));
            let target = self.view.targets.get(*name).map(|seen| &seen.value.to);
            holder.is_some() && target.is_some() && holder != target
        };
        self.view.locks.iter().filter(moves).count()
    }

    /// The write that stores the next batch of changed assignments.
    fn next_plan_batch(&mut self) -> Option<WriteRequest> {
        let lead = self.view.lead.as_ref()?.revision;
        let mut write = WriteRequest {
            purpose: Purpose::Plan,
            compares: vec![self.unchanged(&RecordId::Lead, Some(lead))],
            changes: Vec::new(),
        };
        let mut budget = BatchBudget::new(self.rejections.batch(self.now.long));
        for (name, to) in &self.coordinator.unwritten {
            let id = RecordId::Target(name.clone());
            let key = self.keys.at(&id);
            if !budget.try_add(&key) {
                break;
            }
            let revision = self.view.targets.get(name).map(|seen| seen.revision);
            write.compares.push(self.unchanged(&id, revision));
            write.changes.push(match to {
                Some(to) => Change::Put(key, record::write(&Target { to: to.clone() })),
                None => Change::Delete(key),
            });
        }
        if self.config.strategy != Strategy::Handover {
            let number = self.view.round.as_ref().map_or(0, |seen| seen.value.number) + 1;
            // A coordinator with a stale view would reuse a number for which members have already stopped.
            let seen = self.view.round.as_ref().map(|seen| seen.revision);
            write.compares.push(self.unchanged(&RecordId::Round, seen));
            let round = record::write(&Round { number });
            write
                .changes
                .push(Change::Put(self.keys.at(&RecordId::Round), round));
        }
        Some(write)
    }

    /// Takes the assignments of an applied write, which changed `keys_written` keys, off the queue.
    pub(super) fn plan_batch_written(&mut self, keys_written: usize) {
        // With a barrier strategy, one of the keys is the round.
        let round_keys = usize::from(self.config.strategy != Strategy::Handover);
        let assignments = (keys_written - round_keys).min(self.coordinator.unwritten.len());
        self.coordinator.unwritten.drain(..assignments);
    }

    /// Discards the rest of the plan after a rejected write, so that it is computed again.
    pub(super) fn plan_batch_rejected(&mut self) {
        self.coordinator.unwritten.clear();
        self.coordinator.due = Some(self.now.long);
    }

    /// Whether this member is leaving and must release all its resources now, without waiting for a new plan.
    pub(super) fn is_emptying(&self) -> bool {
        let Some(since) = self.leaving else {
            return false;
        };
        let takes = |(name, seen): (&Name, &Versioned<MemberRecord>)| {
            let record = &seen.value;
            record
                .life
                .is_some_and(|session: SessionId| session != self.session)
                && !record.leaving
                && !self.view.drained.contains(name)
        };
        self.config.strategy != Strategy::Handover
            || !self.config.grace.is_zero()
            || self.now.long >= since + self.config.ttl / 2
            || !self.view.cards.iter().any(takes)
    }
}
