//! The lifecycle of each resource: prepare, acquire, start, stop, release.
//!
//! A resource is re-evaluated whenever anything about it changes, and the next action is derived
//! from the current view.
//!
//! The plan says who should own a resource, and the lock says who may work on it. A handover brings the lock
//! into line with the plan:
//!
//! 1. The coordinator assigns the resource to the next owner.
//! 2. If the next owner uses preparation, it prepares and then writes a `Ready` record
//!    (`prepare_and_report`).
//! 3. The holder asks its work to stop. If the next owner prepares, the holder first waits for
//!    that record, for at most `prepare_budget` (`must_stop_now`).
//! 4. Once the work has ended or was abandoned, the holder writes the next owner and a larger
//!    fencing token into the lock (`release_write` in `locks.rs`). With `Silence::Wait`, it only
//!    frees the lock.
//! 5. The next owner sees that it holds the lock, and starts the work (`start_or_renew_token`).
//!
//! If the lock is free, or its holder was evicted, the next owner acquires it with a write of its own
//! (`acquire_or_prepare`).

mod running;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use registry::Revision;

use super::Member;
use crate::protocol::record::{Name, RecordId, SessionId};
use crate::protocol::{Defect, Output, Strategy};

/// How long a release is delayed while other work is still stopping, so that one write can release it all.
const RELEASE_BATCH_DELAY: Duration = Duration::from_millis(2);

/// The result that work reported when it ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    Unreported,
    Failed,
    Completed,
    Interrupted,
}

/// The state of the application's work on a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Run {
    /// The application is preparing to take over the resource, or has finished preparing if `ready` is set.
    /// `assigned_at` is the revision of the record that assigns the resource to this member.
    Preparing { assigned_at: Revision, ready: bool },
    /// The work has been running since `since`.
    Running { token: u64, since: Duration },
    /// The work has ended by itself and waits for its next start. What it has left behind may still use the resource.
    Retrying { token: u64 },
    /// The work was asked to stop at `since`, and has not ended yet.
    Stopping { token: u64, since: Duration },
}

/// The registry write that a resource is waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PendingWrite {
    Acquire,
    /// Pass the lock to this session, or free it if the session is `None`.
    Release(Option<SessionId>),
    ReportReady,
}

/// Who should hold a resource's lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PlannedOwner {
    ThisMember,
    /// The plan assigns the resource to no member that is present, so the current holder keeps it.
    CurrentHolder,
    /// This member must hand the resource over to the given session.
    Other(SessionId),
    /// This member must free the lock, and there is no next owner yet.
    Nobody,
}

/// The state of this member's work, and the resources that must be re-evaluated.
#[derive(Debug, Default)]
pub(super) struct Work {
    runs: BTreeMap<Name, Run>,
    /// The token with which each resource was last started here.
    started_tokens: BTreeMap<Name, u64>,
    /// The write that each resource needs next.
    pub(super) pending_writes: BTreeMap<Name, PendingWrite>,
    /// The earliest time at which each resource may be started or acquired.
    held_back_until: BTreeMap<Name, Duration>,
    /// For each resource, how many times in a row its work ended without being asked to stop.
    unexpected_ends: BTreeMap<Name, u32>,
    /// For each resource to hand over, when this member began to wait for the next owner to prepare.
    awaiting_ready_since: BTreeMap<Name, Duration>,
    /// Resources to re-evaluate now.
    dirty: BTreeSet<Name>,
    /// Whether to re-evaluate all resources of this member now.
    all_dirty: bool,
    /// Resources to re-evaluate once the last write's outcome is known.
    awaiting_outcome: BTreeSet<Name>,
    /// Resources to re-evaluate at a given time.
    timers: BTreeSet<(Duration, Name)>,
    /// Releases are delayed until this time, so that one write can contain several.
    releases_delayed_until: Option<Duration>,
    /// Whether the lease permitted work when it was last checked.
    pub(super) is_permitted: bool,
}

impl Work {
    /// Whether no work is running or stopping.
    pub(super) fn is_idle(&self) -> bool {
        let mut runs = self.runs.values();
        runs.all(|run| matches!(run, Run::Preparing { .. }))
    }

    pub(super) fn is_stopping_any(&self) -> bool {
        let mut runs = self.runs.values();
        runs.any(|run| matches!(run, Run::Stopping { .. }))
    }

    /// When the next timer fires, or the delay of releases ends.
    pub(super) fn deadline(&self, now: Duration) -> Option<Duration> {
        let timers = self.timers.first().map(|(at, _)| *at);
        let batches_releases = self.releases_delayed_until.filter(|at| *at > now);
        timers.into_iter().chain(batches_releases).min()
    }

    /// Returns whether the next write should wait, because a release is pending and other work is
    /// about to end. One write can then release all those locks. The first such call starts the
    /// wait, which lasts at most [`RELEASE_BATCH_DELAY`].
    pub(super) fn delays_for_more_releases(&mut self, now: Duration) -> bool {
        let has_releases = self
            .pending_writes
            .values()
            .any(|needed| matches!(needed, PendingWrite::Release(_)));
        let expects_more = has_releases && self.is_stopping_any();
        if !expects_more {
            self.releases_delayed_until = None;
            return false;
        }

        let until = *self
            .releases_delayed_until
            .get_or_insert(now + RELEASE_BATCH_DELAY);
        now < until
    }

    /// How many times in a row the work on the resource has ended by itself.
    pub(super) fn unexpected_ends(&self, name: &Name) -> u32 {
        self.unexpected_ends.get(name).copied().unwrap_or(0)
    }

    /// Delays acquiring or starting the resource.
    pub(super) fn hold_back(&mut self, name: &Name, until: Duration) {
        self.held_back_until.insert(name.clone(), until);
        self.timers.insert((until, name.clone()));
    }

    /// Re-evaluates the resource at the time `at`.
    pub(super) fn reconcile_at(&mut self, at: Duration, name: &Name) {
        self.timers.insert((at, name.clone()));
    }

    /// The number of per-resource entries in memory.
    #[cfg(test)]
    pub(super) fn entries(&self) -> usize {
        let maps = [
            self.runs.len(),
            self.started_tokens.len(),
            self.pending_writes.len(),
        ];
        let more = [
            self.held_back_until.len(),
            self.unexpected_ends.len(),
            self.awaiting_ready_since.len(),
        ];
        maps.iter().chain(&more).sum::<usize>() + self.timers.len()
    }

    #[cfg(test)]
    pub(super) fn forget_start(&mut self, name: &Name) {
        self.started_tokens.remove(name);
    }

    /// Re-evaluates the resources that waited for the outcome of a write.
    pub(super) fn resume_after_outcome(&mut self) {
        self.dirty.append(&mut self.awaiting_outcome);
    }

    fn fire_timers(&mut self, now: Duration) {
        while self.timers.first().is_some_and(|(at, _)| *at <= now) {
            let (_, name) = self.timers.pop_first().expect("there is a first");
            self.dirty.insert(name);
        }
    }
}

impl Member {
    pub(super) const fn mark_all_dirty(&mut self) {
        self.work.all_dirty = true;
    }

    /// Re-evaluates the resources that the view shows on this member.
    pub(super) fn mark_own_dirty(&mut self) {
        let held = self.view.held_by(self.session);
        let assigned = self.view.share_of(&self.name);
        self.work.dirty.extend(held.chain(assigned).cloned());
    }

    /// Marks the resource to which a changed key belongs for re-evaluation. A change of a member or
    /// of the settings may affect every resource.
    pub(super) fn mark_dirty(&mut self, key: &str) {
        match self.keys.parse(key) {
            Some(
                RecordId::Lock(name)
                | RecordId::Target(name)
                | RecordId::Resource(name)
                | RecordId::Ready(name),
            ) => {
                self.work.dirty.insert(name);
            }
            Some(RecordId::Member(_) | RecordId::Settings) => self.mark_all_dirty(),
            _ => {}
        }
    }

    /// Re-evaluates every resource that has changed, or whose timer has fired.
    pub(super) fn reconcile(&mut self) {
        self.work.fire_timers(self.now.long);

        if std::mem::take(&mut self.work.all_dirty) {
            self.mark_own_dirty();

            // Also include the resources that this member still tracks. After an eviction, for
            // example, the view no longer lists them as its own.
            let active = self.work.runs.keys().chain(self.work.pending_writes.keys());
            let started = self.work.started_tokens.keys();
            self.work.dirty.extend(active.chain(started).cloned());
        }

        for name in std::mem::take(&mut self.work.dirty) {
            self.reconcile_one(&name);
        }
    }

    /// Takes the next step in the lifecycle of one resource: stops or starts its work, or queues
    /// the write that it needs.
    fn reconcile_one(&mut self, name: &Name) {
        self.queue_started_flag_if_outdated(name);

        // Drop the queued write, which may be out of date.
        self.work.pending_writes.remove(name);
        let planned_owner = self.planned_owner(name);

        // While work is running or stopping, go no further, so that its lock stays held.
        match self.work.runs.get(name).copied() {
            Some(Run::Running { token, since }) => {
                self.clear_failing_record_once_healthy(name, since);
                self.stop_if_needed(name, token, planned_owner);
                return;
            }
            Some(Run::Retrying { token }) => {
                self.retry_or_stop(name, token, planned_owner);
                return;
            }
            Some(Run::Stopping { token, since }) => {
                let is_abandoned = self.enforce_stop_timeout(name, token, since);
                if !is_abandoned {
                    // Work can also hang while it stops. The resource then counts as unserved.
                    if self.detect_hang_or_set_timer(name).is_some() {
                        self.count_as_unserved(name);
                    }
                    return;
                }
            }
            Some(Run::Preparing { assigned_at, .. }) => {
                self.end_preparation_if_over(name, assigned_at, planned_owner)
            }
            None => {}
        }

        // From here on, no work is running on the resource.
        if !self.holds(name) {
            self.forget_unheld(name, planned_owner);
        }
        if let Some(needed) = self.start_or_choose_write(name, planned_owner) {
            self.work.pending_writes.insert(name.clone(), needed);
        }
    }

    /// Stops running work that has lost its lock or its lease, must be handed over, or hangs.
    fn stop_if_needed(&mut self, name: &Name, token: u64, planned_owner: PlannedOwner) {
        // The lock must also still have this work's token. Restoring a backup raises the tokens of
        // held locks, because larger ones may have been in use.
        let has_valid_lock = self.holds(name) && self.view.locks[name].value.token <= token;
        let may_continue = has_valid_lock && self.may_work();

        if !may_continue || self.must_stop_now(name, planned_owner) {
            self.stop(name, token);
        } else if let Some(hang) = self.detect_hang_or_set_timer(name) {
            self.handle_hang(name, hang);
            self.stop(name, token);
        }
    }

    /// Starts work again once its delay is over. If the resource must leave instead, stops what the last run has
    /// left behind.
    fn retry_or_stop(&mut self, name: &Name, token: u64, planned_owner: PlannedOwner) {
        if !self.holds(name) || !self.may_work() || self.must_stop_now(name, planned_owner) {
            self.stop(name, token);
        } else if planned_owner == PlannedOwner::ThisMember
            && let Some(needed) = self.start_or_choose_write(name, planned_owner)
        {
            self.work.pending_writes.insert(name.clone(), needed);
        }
    }

    /// Ends a preparation once the lock has arrived. Aborts it if the assignment that was written
    /// at the revision `assigned_at` no longer applies.
    fn end_preparation_if_over(
        &mut self,
        name: &Name,
        assigned_at: Revision,
        planned_owner: PlannedOwner,
    ) {
        let is_reassigned = self.view.assignment_revision(name) != Some(assigned_at);
        if self.holds(name) {
            self.work.runs.remove(name);
        } else if planned_owner != PlannedOwner::ThisMember || is_reassigned {
            self.work.runs.remove(name);
            self.outputs.push_back(Output::Aborted(name.clone()));
        }
    }

    /// Drops the state that is no longer needed for a resource whose lock this member does not hold.
    fn forget_unheld(&mut self, name: &Name, planned_owner: PlannedOwner) {
        self.serving.forget(name);
        self.work.started_tokens.remove(name);
        self.work.awaiting_ready_since.remove(name);

        // Keep the delay of restarts only if this member is to acquire the lock again right away.
        if planned_owner != PlannedOwner::ThisMember {
            self.work.unexpected_ends.remove(name);
            self.work.held_back_until.remove(name);
        }

        // Keep the failures while the resource is assigned to this member. Ask the view, because a
        // barrier briefly makes `planned_owner` `Nobody` even for resources that stay.
        let stays_here =
            self.view.assignee(name) == Some(&self.name) && self.view.resources.contains_key(name);
        if !stays_here {
            self.forget_failures_of_former_resource(name);
        }
    }

    /// Decides what to do with a resource whose work is not running. Returns the write that it
    /// needs, if any. If this member holds the resource and should keep it, this may start the work
    /// instead.
    fn start_or_choose_write(
        &mut self,
        name: &Name,
        planned_owner: PlannedOwner,
    ) -> Option<PendingWrite> {
        if !self.has_joined() {
            return None;
        }
        if self.config.has_test_defect(Defect::NoPlanRecheck)
            && let Some(token) = self.unused_token(name)
            && self.may_start()
        {
            self.start(name, token);
            return None;
        }

        let holds_lock = self.holds(name);
        match planned_owner {
            PlannedOwner::Other(next_owner) if holds_lock => {
                Some(PendingWrite::Release(Some(next_owner)))
            }
            PlannedOwner::Nobody if holds_lock => Some(PendingWrite::Release(None)),
            PlannedOwner::ThisMember
                if holds_lock && self.may_start() && !self.is_held_back(name) =>
            {
                self.start_or_renew_token(name)
            }
            PlannedOwner::ThisMember
                if !holds_lock && self.may_acquire() && !self.is_held_back(name) =>
            {
                self.acquire_or_prepare(name)
            }
            _ => None,
        }
    }

    /// Returns the token of a lock that this member holds, unless the work was last started with
    /// that token.
    fn unused_token(&self, name: &Name) -> Option<u64> {
        let token = self.view.locks.get(name)?.value.token;
        let is_used = self.work.started_tokens.get(name) == Some(&token);
        (self.holds(name) && !is_used).then_some(token)
    }

    /// Starts the work on a resource that this member holds. If the lock first needs a new fencing
    /// token, returns the write that issues one instead.
    fn start_or_renew_token(&mut self, name: &Name) -> Option<PendingWrite> {
        // Wait if a write with unknown outcome may have given the lock away, although the view
        // still shows it here.
        let ignores_unknown = self
            .config
            .has_test_defect(Defect::StartsAfterUnknownRelease);
        if self.sequencer.may_have_released(name) && !ignores_unknown {
            self.work.awaiting_outcome.insert(name.clone());
            return None;
        }

        // Every start needs a token of its own. Acquiring the lock again issues one.
        let token = self.view.locks.get(name)?.value.token;
        let is_used = self
            .work
            .started_tokens
            .get(name)
            .is_some_and(|last| *last >= token);
        let needs_new_token = is_used || self.is_stale_token(token);
        let reuses_tokens = self.config.has_test_defect(Defect::TokenTwice);
        if needs_new_token && !reuses_tokens {
            return Some(PendingWrite::Acquire);
        }

        self.start(name, token);
        None
    }

    /// Returns the write, if any, that a resource needs if it is assigned to this member but not
    /// held by it. While another member holds the lock, this member can only prepare. A free lock
    /// is acquired, unless the plan or the view must catch up first.
    fn acquire_or_prepare(&mut self, name: &Name) -> Option<PendingWrite> {
        let holder = self.view.lock_holder(name);
        let has_live_holder = holder.is_some_and(|session| self.view.has_session(session));
        if has_live_holder && !self.config.has_test_defect(Defect::TakesFromLiving) {
            return self.prepare_and_report(name);
        }

        // Following a plan that exceeds this member's resource limit would overload the member.
        let awaits_new_plan = self.is_planned_beyond_limit();
        // With a lagging view, this member could reuse the fencing token of a deleted lock.
        let awaits_view_update = self.may_have_stale_floor(name);
        if awaits_new_plan || awaits_view_update {
            let retry_at = self.now.long + self.acquisition_retry_delay();
            self.work.hold_back(name, retry_at);
            return None;
        }
        Some(PendingWrite::Acquire)
    }

    /// How long an acquisition is postponed so that the plan or the view can catch up.
    pub(super) fn acquisition_retry_delay(&self) -> Duration {
        self.config.ttl / 50
    }

    /// Whether a fencing token was issued more than a TTL ago, or before the registry lost writes.
    /// A token is at least the wall-clock time of its issue in microseconds, which gives its age.
    ///
    /// Stale tokens are rare, because work normally starts right after the lock is acquired.
    /// Starting work with one is unsafe: the registry may have been restored from a backup, and
    /// other members may already have used newer tokens.
    fn is_stale_token(&self, token: u64) -> bool {
        let age = self.wall_micros().saturating_sub(token);
        Duration::from_micros(age) > self.config.ttl || token <= self.loss.largest_lost_token()
    }

    /// Whether the plan gives this member more resources than its limit. This happens if the plan was made
    /// for an earlier session with a higher limit. The member then waits for the next plan.
    fn is_planned_beyond_limit(&self) -> bool {
        let limit = self.config.max_resources();
        limit.is_some_and(|limit| self.view.share_size(&self.name) > limit as usize)
    }

    /// Whether this member may not know the latest `Floor`, the largest token of any deleted lock. A new
    /// lock's token must exceed the floor. The floor may be outdated if the resource's record is newer than
    /// the last event from the watch.
    fn may_have_stale_floor(&self, name: &Name) -> bool {
        let resource = self.view.resources.get(name);
        resource.is_none_or(|resource| resource.revision > self.view.synced_revision())
    }

    /// Whether the resource's lock names this session.
    pub(super) fn holds(&self, name: &Name) -> bool {
        self.view.lock_holder(name) == Some(self.session)
    }

    /// Who should hold the resource's lock, according to the view.
    fn planned_owner(&self, name: &Name) -> PlannedOwner {
        let is_removed = !self.view.resources.contains_key(name);
        // With a barrier strategy, each new plan begins with all members freeing all their locks.
        let is_at_barrier = self.is_clearing_for_round();
        if is_removed || is_at_barrier || self.must_release_everything() {
            return PlannedOwner::Nobody;
        }

        let Some(assignee) = self.view.assignee(name) else {
            // An unassigned resource stays with its holder. However, this member must free it if
            // the resources that are assigned here already reach its limit.
            let is_full = self
                .config
                .max_resources()
                .is_some_and(|limit| self.view.share_size(&self.name) >= limit as usize);
            return if is_full {
                PlannedOwner::Nobody
            } else {
                PlannedOwner::CurrentHolder
            };
        };
        if *assignee == self.name {
            return PlannedOwner::ThisMember;
        }

        match self.view.session_of(assignee) {
            Some(session) => PlannedOwner::Other(session),
            // The assignee is absent, so it cannot take the lock.
            None => PlannedOwner::CurrentHolder,
        }
    }

    /// Whether the plan requires running work to stop now. During a handover, the work continues
    /// while the next owner prepares, for at most `prepare_budget`. The first such call starts that
    /// wait, and a timer ends it.
    fn must_stop_now(&mut self, name: &Name, planned_owner: PlannedOwner) -> bool {
        let PlannedOwner::Other(next_owner) = planned_owner else {
            // There is no next owner to wait for. Stop only if the lock must be freed.
            self.work.awaiting_ready_since.remove(name);
            return planned_owner == PlannedOwner::Nobody;
        };
        if !self.uses_preparation(next_owner) || self.has_reported_ready(next_owner, name) {
            return true;
        }

        // The next owner is still preparing.
        let waiting_since = *self
            .work
            .awaiting_ready_since
            .entry(name.clone())
            .or_insert(self.now.long);
        let until = waiting_since + self.config.prepare_budget;
        self.work.reconcile_at(until, name);
        self.now.long >= until
    }

    fn uses_preparation(&self, session: SessionId) -> bool {
        self.view
            .name_of(session)
            .and_then(|member| self.view.member(member))
            .is_some_and(|record| record.value.prepares)
    }

    /// Whether `session` has reported that it is ready for the current assignment of the resource.
    fn has_reported_ready(&self, session: SessionId, name: &Name) -> bool {
        let target = self.view.assignment_revision(name);
        self.view.ready.get(name).is_some_and(|ready| {
            ready.value.life == session && Some(Revision(ready.value.target)) == target
        })
    }

    /// Whether acquiring or starting the resource is still delayed. Forgets a delay that has ended.
    fn is_held_back(&mut self, name: &Name) -> bool {
        let until = self.work.held_back_until.get(name).copied();
        if until.is_some_and(|until| self.now.long < until) {
            return true;
        }
        self.work.held_back_until.remove(name);
        false
    }

    fn may_acquire(&self) -> bool {
        let is_group_open = self.view.settings().is_some_and(|settings| settings.open);
        is_group_open && !self.is_leaving() && self.may_work() && self.may_acquire_in_round()
    }

    fn may_start(&self) -> bool {
        self.may_work() && self.may_start_in_round()
    }

    /// Asks the application to prepare for an incoming resource that another member still holds, if
    /// it uses preparation. Once it has prepared, returns the write that tells the holder so.
    fn prepare_and_report(&mut self, name: &Name) -> Option<PendingWrite> {
        let uses_preparation = self.config.prepares && self.config.strategy == Strategy::Handover;
        if !uses_preparation {
            return None;
        }
        // The preparation is for this assignment only, and is aborted if the revision changes.
        let assigned_at = self.view.assignment_revision(name)?;

        if let Some(Run::Preparing { ready, .. }) = self.work.runs.get(name) {
            let must_report = *ready && !self.has_reported_ready(self.session, name);
            return must_report.then_some(PendingWrite::ReportReady);
        }

        let run = Run::Preparing {
            assigned_at,
            ready: false,
        };
        self.work.runs.insert(name.clone(), run);
        self.outputs.push_back(Output::Prepare(name.clone()));
        None
    }

    pub(super) fn handle_prepared(&mut self, name: &Name) {
        if let Some(Run::Preparing { ready, .. }) = self.work.runs.get_mut(name) {
            *ready = true;
            self.work.dirty.insert(name.clone());
        }
    }
}
