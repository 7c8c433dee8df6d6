//! The coordinator's tasks: planning, removing absent members and ending a new group's startup delay.
//!
//! Each new coordinator increments the epoch in the coordinator record (`lead`). Every write of a plan checks
//! that this record is unchanged. If two members both act as coordinator, only one can therefore write.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use registry::{Change, Compare};

use super::collect::Collector;
use super::delay::RebalanceDelay;
use super::heartbeat_reader::{LEAD_INTERVAL, WATCHERS};
use super::sync::LEAD_INTERVAL_MAX;
use super::writes::BatchBudget;
use super::{FirstSeen, Member, Phase};
use crate::protocol::plan::Assignments;
use crate::protocol::record::{self, MemberRecord, Name, RecordId, Round, SessionId, Target};
use crate::protocol::sequencer::{Purpose, WriteRequest};
use crate::protocol::view::{ReplanTrigger, Versioned};
use crate::protocol::{LogEvent, Strategy};

/// Members try to become coordinator one after another, in order of rank and this far apart.
const STAGGER: Duration = Duration::from_millis(50);

/// A difference between the stored plan and the next one.
#[derive(Clone, Debug)]
struct Reassignment {
    resource: Name,
    /// The new owner, or `None` if the resource's assignment is deleted.
    owner: Option<Name>,
}

/// The state of the coordinator's tasks. Other members use it only to become the coordinator.
#[derive(Clone, Debug, Default)]
pub(super) struct Coordinator {
    /// When the next plan is due.
    plan_due: Option<Duration>,
    /// The time at which this member noticed that the group has no coordinator.
    vacant_since: Option<Duration>,
    /// The assignments of the last plan that are not yet written.
    unwritten_assignments: VecDeque<Reassignment>,
    /// Whether some moves of the last plan are waiting to start, because of the `moves_at_once` limit.
    has_postponed_moves: bool,
    /// When the last write of the coordinator record was sent.
    renewed_at: Duration,
    /// For each absent member, the revision of its record and the time at which that revision was first seen.
    absent: BTreeMap<Name, FirstSeen>,
    /// Set during the startup delay, while a new group's settings say that it is not open. The
    /// delay runs from the time at which this member first saw those settings.
    startup_delay: Option<FirstSeen>,
    /// The last epoch in which this member was the coordinator.
    epoch: Option<u64>,
    delay: RebalanceDelay,
    pub(super) collector: Collector,
}

impl Member {
    /// Schedules the tasks that a change of the view calls for: a scan for unused keys, a
    /// comparison of the declared resources, and a new plan.
    pub(super) fn schedule_follow_up_tasks(&mut self, trigger: ReplanTrigger) {
        if trigger != ReplanTrigger::Nothing {
            self.coordinator.collector.schedule(self.now.long);
        }
        if matches!(trigger, ReplanTrigger::Debounced | ReplanTrigger::AtOnce) {
            self.schedule_list_comparison();
        }
        self.schedule_plan(trigger);
    }

    /// Schedules a new plan as soon as `trigger` calls for one, unless a plan is due even sooner.
    fn schedule_plan(&mut self, trigger: ReplanTrigger) {
        let delay = match trigger {
            // A resource may be unserved, so plan at once.
            ReplanTrigger::AtOnce => Duration::ZERO,
            // Nothing is urgent, so let one plan cover several changes.
            ReplanTrigger::Debounced => self.config.debounce,
            // A changed lock may have finished a move, which makes room for a postponed move.
            ReplanTrigger::Minor if self.coordinator.has_postponed_moves => {
                self.config.debounce / 10
            }
            ReplanTrigger::Minor | ReplanTrigger::Nothing => return,
        };

        let at = self.now.long + delay;
        self.coordinator.plan_due = Some(self.coordinator.plan_due.map_or(at, |due| due.min(at)));
    }

    /// Returns the write, if one is due, that makes this member the coordinator or renews that role.
    pub(super) fn coordinator_role_write(&mut self) -> Option<WriteRequest> {
        if !self.is_coordinator() {
            return self.candidacy_write();
        }
        self.coordinator.vacant_since = None;
        if self.now.long < self.role_renewal_due() {
            return None;
        }
        self.role_renewal_write()
    }

    /// Returns the coordinator's write, if one is due, that ends a new group's startup delay or
    /// removes an absent member.
    pub(super) fn housekeeping_write(&mut self) -> Option<WriteRequest> {
        if !self.is_coordinator() {
            return None;
        }
        self.opening_write().or_else(|| self.absent_removal_write())
    }

    /// When the coordinator must next rewrite its record, to show that it is alive.
    fn role_renewal_due(&self) -> Duration {
        // In a larger group, the members that read no heartbeats rely on this record to notice a failure.
        let longest = if self.view.members().len() > WATCHERS {
            LEAD_INTERVAL
        } else {
            LEAD_INTERVAL_MAX
        };
        self.coordinator.renewed_at + self.timing.heartbeat.min(longest)
    }

    /// Returns when the coordinator's next task is due. On any other member, returns when to try to
    /// become the coordinator, if that role is vacant.
    pub(super) fn coordination_due(&self) -> Option<Duration> {
        if self.phase != Phase::Present {
            return None;
        }
        let coordinator = &self.coordinator;
        if !self.is_coordinator() {
            let vacant_since = coordinator.vacant_since?;
            return Some(self.candidacy_due(vacant_since));
        }

        let startup_delay_ends = coordinator
            .startup_delay
            .map(|delay| delay.since + self.config.ttl);
        let grace_ends = coordinator
            .absent
            .iter()
            .filter_map(|(name, absence)| self.grace_ends(name, absence));
        let tasks = [
            coordinator.plan_due,
            startup_delay_ends,
            Some(self.role_renewal_due()),
            coordinator.collector.deadline(),
        ];
        tasks.into_iter().flatten().chain(grace_ends).min()
    }

    fn candidacy_due(&self, vacant_since: Duration) -> Duration {
        let rank = u32::try_from(self.rank()).unwrap_or(u32::MAX);
        vacant_since + STAGGER * rank
    }

    fn grace_ends(&self, member: &Name, absence: &FirstSeen) -> Option<Duration> {
        let record = self.view.member(member)?;
        Some(absence.since + Duration::from_millis(record.value.grace_ms))
    }

    /// Returns the write that makes this member the coordinator, if the role is vacant and it is
    /// this member's turn. The member first waits [`STAGGER`] for each member that ranks before it.
    ///
    /// The role also counts as vacant if the coordinator is silent but cannot be evicted
    /// (`Silence::Wait`), so that planning continues.
    fn candidacy_write(&mut self) -> Option<WriteRequest> {
        let incumbent = self.view.coordinator();
        let is_present = incumbent.is_some_and(|session| self.view.has_session(session));
        let is_responsive = is_present && !self.is_coordinator_silent();
        if is_responsive || self.is_leaving() {
            self.coordinator.vacant_since = None;
            return None;
        }

        let vacant_since = *self.coordinator.vacant_since.get_or_insert(self.now.long);
        if self.now.long < self.candidacy_due(vacant_since) {
            return None;
        }

        let departed_coordinator = incumbent.filter(|_| !is_present);
        Some(self.takeover_write(departed_coordinator))
    }

    /// Returns the write that makes this member the coordinator. `departed_coordinator` is the old
    /// coordinator, if the view shows that it is no longer in the group.
    fn takeover_write(&self, departed_coordinator: Option<SessionId>) -> WriteRequest {
        // Of several candidates, only the first finds the coordinator record (`lead`) unchanged.
        let lead = self.view.lead.as_ref();
        let revision = lead.map(|lead| lead.revision);
        let mut compares = vec![self.unchanged(&RecordId::Lead, revision)];

        // The view may be stale, so the registry must confirm that the old coordinator is gone.
        if let Some(session) = departed_coordinator {
            compares.push(Compare::Absent(self.keys.heartbeat(session)));
        }

        // The epoch numbers the coordinators' terms of office.
        let epoch = lead.map_or(0, |lead| lead.value.epoch) + 1;
        self.coordinator_record_write(epoch, compares)
    }

    fn coordinator_record_write(&self, epoch: u64, compares: Vec<Compare>) -> WriteRequest {
        let value = record::write(&record::Lead {
            epoch,
            life: self.session,
        });
        WriteRequest {
            purpose: Purpose::Lead,
            compares,
            changes: vec![Change::Put(self.keys.at(&RecordId::Lead), value)],
        }
    }

    /// Returns the write that rewrites the coordinator record, to show that the coordinator is
    /// alive.
    fn role_renewal_write(&self) -> Option<WriteRequest> {
        let lead = self.view.lead.as_ref()?;
        let compares = vec![self.unchanged(&RecordId::Lead, Some(lead.revision))];
        Some(self.coordinator_record_write(lead.value.epoch, compares))
    }

    /// Handles an applied write of the coordinator record. The write has either renewed this
    /// member's role, or begun a new *epoch*: a term of this member as the coordinator.
    pub(super) fn handle_coordinator_record_written(&mut self) {
        let Some(epoch) = self.view.lead.as_ref().map(|lead| lead.value.epoch) else {
            return;
        };
        self.coordinator.renewed_at = self.sequencer.renewed_at();

        let is_new_epoch = self.coordinator.epoch != Some(epoch);
        if is_new_epoch {
            self.coordinator.epoch = Some(epoch);

            // Plan and scan for unused keys, in case the previous coordinator did not finish.
            self.coordinator.plan_due = Some(self.now.long);
            self.coordinator.collector.schedule(self.now.long);
            self.log(LogEvent::Leads(epoch));
        }
    }

    /// Returns the write that ends a new group's startup delay, one TTL after this member first saw
    /// the group's settings. If the settings are missing, returns the write that creates them.
    fn opening_write(&mut self) -> Option<WriteRequest> {
        let Some(Versioned {
            value: settings,
            revision,
        }) = self.view.stored_settings().cloned()
        else {
            self.coordinator.startup_delay = None;
            return self.settings_creation_write();
        };
        if settings.open {
            self.coordinator.startup_delay = None;
            return None;
        }

        let now = self.now.long;
        let delay = FirstSeen::observe(self.coordinator.startup_delay, revision, now);
        self.coordinator.startup_delay = Some(delay);
        if now < delay.since + self.config.ttl {
            return None;
        }

        let open_settings = record::GroupSettings {
            open: true,
            ..settings
        };
        let key = self.keys.at(&RecordId::Settings);
        Some(WriteRequest {
            purpose: Purpose::Housekeeping,
            compares: vec![self.unchanged(&RecordId::Settings, Some(revision))],
            changes: vec![Change::Put(key, record::write(&open_settings))],
        })
    }

    /// Returns the write that removes one member that has been absent for longer than its grace
    /// period, if there is one.
    fn absent_removal_write(&mut self) -> Option<WriteRequest> {
        self.track_absences();

        let (name, absence) = self.coordinator.absent.iter().find(|(name, absence)| {
            self.grace_ends(name, absence)
                .is_some_and(|end| self.now.long >= end)
        })?;

        let id = RecordId::Member(name.clone());
        Some(WriteRequest {
            purpose: Purpose::Housekeeping,
            compares: vec![self.unchanged(&id, Some(absence.revision))],
            changes: vec![Change::Delete(self.keys.at(&id))],
        })
    }

    /// Notes since when each member record has had no session. A rewritten record restarts the grace period.
    fn track_absences(&mut self) {
        let before = std::mem::take(&mut self.coordinator.absent);
        for (name, record) in &self.view.cards {
            if record.value.session().is_none() {
                let absence =
                    FirstSeen::observe(before.get(name).copied(), record.revision, self.now.long);
                self.coordinator.absent.insert(name.clone(), absence);
            }
        }
    }

    /// Computes a plan if one is due, and returns the next write of its assignments.
    pub(super) fn plan_write(&mut self) -> Option<WriteRequest> {
        if !self.is_coordinator() {
            return None;
        }
        if self
            .coordinator
            .plan_due
            .is_some_and(|due| due <= self.now.long)
        {
            self.compute_plan();
        }
        if self.coordinator.unwritten_assignments.is_empty() {
            return None;
        }
        self.next_plan_batch()
    }

    /// Computes the next plan, and queues its differences from the stored plan for writing.
    fn compute_plan(&mut self) {
        let delay = self.options.rebalance_delay;
        let delayed_until = self
            .coordinator
            .delay
            .update(self.now.long, delay, &self.view);

        // While rebalancing is delayed, leave running work in place, and plan again afterwards.
        let next = match delayed_until {
            Some(_) => self.view.next_plan_in_place(),
            None => self.view.next_plan(),
        };
        self.coordinator.plan_due = delayed_until;

        let current = self.view.plan();
        self.coordinator.unwritten_assignments.clear();
        let moved = self.queue_assignments(&current, &next);
        self.queue_unassignments(&current, &next);

        let changed = self.coordinator.unwritten_assignments.len();
        if changed > 0 {
            self.log(LogEvent::Planned { changed, moved });
        }
    }

    /// Queues the assignments of `next` that differ from `current`, and returns the number of
    /// queued *moves*. A move takes a resource from a live member. Moves beyond the limit
    /// `moves_at_once` are left to a later plan.
    fn queue_assignments(&mut self, current: &Assignments, next: &Assignments) -> usize {
        self.coordinator.has_postponed_moves = false;
        let in_progress = self.moves_in_progress();
        let mut moved = 0;

        for (name, next_owner) in next {
            let owner = current.get(name);
            if owner == Some(next_owner) {
                continue;
            }

            let has_live_owner = owner.is_some_and(|owner| self.view.session_of(owner).is_some());
            if has_live_owner {
                if in_progress + moved >= self.config.moves_at_once as usize {
                    self.coordinator.has_postponed_moves = true;
                    continue;
                }
                moved += 1;
            }
            self.coordinator
                .unwritten_assignments
                .push_back(Reassignment {
                    resource: name.clone(),
                    owner: Some(next_owner.clone()),
                });
        }
        moved
    }

    /// Queues the deletion of each assignment in `current` whose resource has no owner in `next`.
    fn queue_unassignments(&mut self, current: &Assignments, next: &Assignments) {
        let dropped = current.keys().filter(|name| !next.contains_key(*name));
        for name in dropped {
            self.coordinator
                .unwritten_assignments
                .push_back(Reassignment {
                    resource: name.clone(),
                    owner: None,
                });
        }
    }

    /// How many resources are held by a live member but assigned to another.
    fn moves_in_progress(&self) -> usize {
        let is_moving = |name: &Name, lock: &record::Lock| {
            let holder = lock.holder.and_then(|session| self.view.name_of(session));
            let assignee = self.view.assignee(name);
            holder.is_some() && assignee.is_some() && holder != assignee
        };
        self.view
            .locks
            .iter()
            .filter(|(name, lock)| is_moving(name, &lock.value))
            .count()
    }

    /// Returns the write that stores the next batch of changed assignments. They stay queued until
    /// the write is applied.
    fn next_plan_batch(&self) -> Option<WriteRequest> {
        // The write is refused if another member has become the coordinator.
        let lead = self.view.lead.as_ref()?.revision;
        let mut write = WriteRequest::new(Purpose::Plan);
        write
            .compares
            .push(self.unchanged(&RecordId::Lead, Some(lead)));

        let mut budget = BatchBudget::new(self.batch_size());
        for Reassignment { resource, owner } in &self.coordinator.unwritten_assignments {
            let id = RecordId::Target(resource.clone());
            let key = self.keys.at(&id);
            if !budget.try_add(&key) {
                break;
            }

            let revision = self.view.assignment_revision(resource);
            write.compares.push(self.unchanged(&id, revision));
            write.changes.push(match owner {
                Some(owner) => Change::Put(key, record::write(&Target { to: owner.clone() })),
                None => Change::Delete(key),
            });
        }

        // With a barrier strategy, start a new round, which tells all members to stop their work
        // before they follow the new assignments.
        let uses_barrier = self.config.strategy != Strategy::Handover;
        if uses_barrier {
            self.add_next_round(&mut write);
        }
        Some(write)
    }

    /// Makes `write` start a new round of the barrier, for which all members stop their work.
    fn add_next_round(&self, write: &mut WriteRequest) {
        let current = self.view.round.as_ref();
        // A coordinator with a stale view would reuse a number for which members have already stopped.
        let revision = current.map(|round| round.revision);
        write
            .compares
            .push(self.unchanged(&RecordId::Round, revision));

        let number = current.map_or(0, |round| round.value.number) + 1;
        let key = self.keys.at(&RecordId::Round);
        write
            .changes
            .push(Change::Put(key, record::write(&Round { number })));
    }

    /// Takes the assignments of an applied write, which changed `keys_written` keys, off the queue.
    pub(super) fn plan_batch_written(&mut self, keys_written: usize) {
        // With a barrier strategy, one of the keys is the round.
        let round_keys = usize::from(self.config.strategy != Strategy::Handover);
        let assignments =
            (keys_written - round_keys).min(self.coordinator.unwritten_assignments.len());
        self.coordinator.unwritten_assignments.drain(..assignments);
    }

    /// Discards the rest of the plan after a rejected write, so that it is computed again.
    pub(super) fn plan_batch_rejected(&mut self) {
        self.coordinator.unwritten_assignments.clear();
        self.coordinator.plan_due = Some(self.now.long);
    }

    /// Whether this member is leaving and must release all its resources now, without waiting for a new plan.
    pub(super) fn must_release_everything(&self) -> bool {
        let Some(leaving_since) = self.leaving_since else {
            return false;
        };

        // A member with a grace period keeps its assignments, so no plan will move its resources.
        let expects_handover =
            self.config.strategy == Strategy::Handover && self.config.grace.is_zero();
        let has_waited_enough = self.now.long >= leaving_since + self.config.ttl / 2;
        !expects_handover || has_waited_enough || !self.has_successor()
    }

    /// Whether another member is present that may be given this member's resources.
    fn has_successor(&self) -> bool {
        let may_take_over = |name: &Name, record: &MemberRecord| {
            let is_other_session = record
                .session()
                .is_some_and(|session| session != self.session);
            is_other_session && !record.leaving && !self.view.drained.contains(name)
        };
        self.view
            .members()
            .any(|(name, record)| may_take_over(name, record))
    }
}
