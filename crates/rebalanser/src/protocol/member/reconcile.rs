//! The lifecycle of each resource: prepare, acquire, start, stop, release.
//!
//! A resource is re-evaluated whenever anything about it changes, and the next action is derived
//! from the current view.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use registry::Revision;

use super::failing::{FAILURES, SHORT_RUN};
use super::{Member, Phase};
use crate::protocol::record::{Name, RecordId, SessionId};
use crate::protocol::{Defect, LogEvent, Output, Silence, Strategy};

/// How long a release is delayed while other work is still stopping, so that one write can release it all.
const RELEASE_BATCH_DELAY: Duration = Duration::from_millis(2);

/// The result that work reported when it ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    Unreported,
    Failed,
    Completed,
}

/// The state of the application's work on a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Run {
    /// The application is preparing to take over the resource, or has finished preparing if `ready` is set.
    /// `target` is the revision of the record that assigns the resource to this member.
    Preparing { target: Revision, ready: bool },
    /// The work has been running since `since`.
    Running { token: u64, since: Duration },
    /// The work was asked to stop at `since`, and has not ended yet.
    Stopping { token: u64, since: Duration },
}

/// The registry write that a resource is waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PendingWrite {
    Acquire,
    Release(Option<SessionId>),
    ReportReady,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PlannedOwner {
    ThisMember,
    /// The plan assigns the resource to no member that is present, so the current holder keeps it.
    Unassigned,
    /// This member must release the resource to the given session, or to nobody if the session is `None`.
    Other(Option<SessionId>),
}

#[derive(Debug, Default)]
pub(super) struct Work {
    runs: BTreeMap<Name, Run>,
    /// The token with which each resource was last started here.
    started: BTreeMap<Name, u64>,
    pub(super) pending: BTreeMap<Name, PendingWrite>,
    /// The earliest time at which each resource may be started or acquired.
    held_back: BTreeMap<Name, Duration>,
    /// For each resource, how many times in a row its work ended without being asked to stop.
    ended: BTreeMap<Name, u32>,
    /// For each resource to hand over, when this member began to wait for the next owner to prepare.
    moves: BTreeMap<Name, Duration>,
    /// Resources to re-evaluate now.
    dirty: BTreeSet<Name>,
    all_dirty: bool,
    /// Resources to re-evaluate once the last write's outcome is known.
    awaiting_outcome: BTreeSet<Name>,
    /// Resources to re-evaluate at a given time.
    timers: BTreeSet<(Duration, Name)>,
    /// Releases are delayed until this time, so that one write can contain several.
    batches_releases: Option<Duration>,
    may_work: bool,
}

impl Work {
    /// Whether no work is running or stopping.
    pub(super) fn is_idle(&self) -> bool {
        let mut runs = self.runs.values();
        runs.all(|run| matches!(run, Run::Preparing { .. }))
    }

    pub(super) fn stops_something(&self) -> bool {
        let mut runs = self.runs.values();
        runs.any(|run| matches!(run, Run::Stopping { .. }))
    }

    /// Records whether the member may work, and returns whether that changed.
    pub(super) const fn set_may_work(&mut self, may_work: bool) -> bool {
        let changed = self.may_work != may_work;
        self.may_work = may_work;
        changed
    }

    pub(super) fn next(&self, now: Duration) -> Option<Duration> {
        let timers = self.timers.first().map(|(at, _)| *at);
        let batches_releases = self.batches_releases.filter(|at| *at > now);
        timers.into_iter().chain(batches_releases).min()
    }

    /// Whether to delay a write briefly in order to batch releases.
    pub(super) fn batches_releases(&mut self, now: Duration) -> bool {
        let mut pending = self.pending.values();
        if !pending.any(|needed| matches!(needed, PendingWrite::Release(_)))
            || !self.stops_something()
        {
            self.batches_releases = None;
            return false;
        }
        let until = *self
            .batches_releases
            .get_or_insert(now + RELEASE_BATCH_DELAY);
        now < until
    }

    /// How many times in a row the work on the resource has ended by itself.
    pub(super) fn restarts(&self, name: &Name) -> u32 {
        self.ended.get(name).copied().unwrap_or(0)
    }

    /// Delays acquiring or starting the resource.
    pub(super) fn hold_back(&mut self, name: &Name, until: Duration) {
        self.held_back.insert(name.clone(), until);
        self.timers.insert((until, name.clone()));
    }

    pub(super) fn wake_at(&mut self, at: Duration, name: &Name) {
        self.timers.insert((at, name.clone()));
    }

    /// The number of per-resource entries in memory.
    #[cfg(test)]
    pub(super) fn entries(&self) -> usize {
        let maps = [self.runs.len(), self.started.len(), self.pending.len()];
        let more = [self.held_back.len(), self.ended.len(), self.moves.len()];
        maps.iter().chain(&more).sum::<usize>() + self.timers.len()
    }

    #[cfg(test)]
    pub(super) fn forget_start(&mut self, name: &Name) {
        self.started.remove(name);
    }

    /// Re-evaluates the resources that waited for the outcome of a write.
    pub(super) fn outcome_known(&mut self) {
        self.dirty.append(&mut self.awaiting_outcome);
    }

    fn wake(&mut self, now: Duration) {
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
        let own = self.view.held_by(self.session);
        (self.work.dirty).extend(own.chain(self.view.share_of(&self.name)).cloned());
    }

    /// Re-evaluates the resource to which a changed key belongs.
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

    pub(super) fn reconcile(&mut self) {
        self.work.wake(self.now.long);
        if std::mem::take(&mut self.work.all_dirty) {
            self.mark_own_dirty();
            let known = self.work.runs.keys().chain(self.work.pending.keys());
            // After an eviction, the view no longer shows the resources whose work had just ended here.
            let known = known.chain(self.work.started.keys());
            self.work.dirty.extend(known.cloned());
        }
        for name in std::mem::take(&mut self.work.dirty) {
            self.reconcile_one(&name);
        }
    }

    fn reconcile_one(&mut self, name: &Name) {
        self.work.pending.remove(name);
        self.review_lock(name);
        let held = self.holds(name);
        let planned_owner = self.planned_owner(name);
        match self.work.runs.get(name).copied() {
            Some(Run::Running { token, since }) => {
                self.review_running(name, since);
                // A restore raises the tokens of held locks, because larger ones may have been in use.
                if !held
                    || self.view.locks[name].value.token > token
                    || !self.may_work()
                    || self.must_stop_now(name, planned_owner)
                    || self.review_progress(name)
                {
                    self.stop(name, token);
                }
                return;
            }
            Some(Run::Stopping { token, since })
                if !self.abandon_if_overdue(name, token, since) =>
            {
                if self.missed_deadline(name).is_some() {
                    self.hangs_on(name);
                }
                return;
            }
            Some(Run::Preparing { target, .. }) => {
                let planned = self.view.targets.get(name).map(|seen| seen.revision);
                if held {
                    self.work.runs.remove(name);
                } else if planned_owner != PlannedOwner::ThisMember || planned != Some(target) {
                    self.work.runs.remove(name);
                    self.outputs.push_back(Output::Aborted(name.clone()));
                }
            }
            Some(Run::Stopping { .. }) | None => {}
        }
        if !held {
            self.serving.forget(name);
            self.work.started.remove(name);
            self.work.moves.remove(name);
        }
        if !held && planned_owner != PlannedOwner::ThisMember {
            self.work.ended.remove(name);
            self.work.held_back.remove(name);
        }
        // Check whether the resource has left this member. Use the plan's record instead of `planned_owner`:
        // with a barrier strategy, `planned_owner` is briefly `Other` even for resources that stay here.
        let target = self.view.targets.get(name).map(|seen| &seen.value.to);
        if !held && (target != Some(&self.name) || !self.view.resources.contains_key(name)) {
            self.review_departed(name);
        }
        if let Some(needed) = self.needed_write(name, held, planned_owner) {
            self.work.pending.insert(name.clone(), needed);
        }
    }

    /// Returns the write that is needed for a resource whose work is not running. If this member already
    /// holds the resource and needs no write, starts the work instead.
    fn needed_write(
        &mut self,
        name: &Name,
        held: bool,
        planned_owner: PlannedOwner,
    ) -> Option<PendingWrite> {
        if self.phase != Phase::Present {
            return None;
        }
        let fresh = |lock: u64| self.work.started.get(name) != Some(&lock);
        if self.config.defect == Some(Defect::NoPlanRecheck)
            && let Some(token) = self.view.locks.get(name).map(|seen| seen.value.token)
            && held
            && fresh(token)
            && self.may_start()
        {
            self.start(name, token);
            return None;
        }
        match planned_owner {
            PlannedOwner::Other(to) if held => Some(PendingWrite::Release(to)),
            PlannedOwner::ThisMember if held && self.may_start() && !self.is_held_back(name) => {
                let ignores_unknown = self.config.defect == Some(Defect::StartsAfterUnknownRelease);
                if self.sequencer.may_have_released(name) && !ignores_unknown {
                    self.work.awaiting_outcome.insert(name.clone());
                    return None;
                }
                let token = self.view.locks.get(name)?.value.token;
                let again = self.config.defect == Some(Defect::TokenTwice);
                let started = self.work.started.get(name);
                let is_used = started.is_some_and(|started| *started >= token);
                if (is_used || self.is_stale_token(token)) && !again {
                    return Some(PendingWrite::Acquire);
                }
                self.start(name, token);
                None
            }
            PlannedOwner::ThisMember if !held && self.may_acquire() && !self.is_held_back(name) => {
                let holder = self.view.locks.get(name).and_then(|seen| seen.value.holder);
                let trusts = self.config.defect == Some(Defect::TakesFromLiving);
                match holder.filter(|session| self.view.has_session(*session) && !trusts) {
                    None if self.is_planned_beyond_limit() || self.may_miss_floor(name) => {
                        self.work
                            .hold_back(name, self.now.long + self.config.ttl / 50);
                        None
                    }
                    None => Some(PendingWrite::Acquire),
                    Some(_) => self.prepare(name),
                }
            }
            _ => None,
        }
    }

    /// Whether a fencing token was issued more than a TTL ago, or before a loss. This is rare, because work normally starts
    /// right after the lock is acquired. Starting work with an old token is unsafe: the registry may have
    /// been restored from a backup, and other members may already have used newer tokens.
    fn is_stale_token(&self, token: u64) -> bool {
        let age = self.wall_micros().saturating_sub(token);
        Duration::from_micros(age) > self.config.ttl || token <= self.loss.token()
    }

    /// Whether the plan gives this member more resources than its limit. This happens if the plan was made
    /// for an earlier session with a higher limit. The member then waits for the next plan.
    fn is_planned_beyond_limit(&self) -> bool {
        let beyond = |most: u32| self.view.share_of(&self.name).nth(most as usize);
        self.config.most.and_then(beyond).is_some()
    }

    /// Whether this member may not know the latest `Floor`, the largest token of any deleted lock. A new
    /// lock's token must exceed the floor. The floor may be outdated if the resource's record is newer than
    /// the last event from the watch.
    fn may_miss_floor(&self, name: &Name) -> bool {
        let resource = self.view.resources.get(name);
        resource.is_none_or(|resource| resource.revision > self.view.synced_revision())
    }

    fn holds(&self, name: &Name) -> bool {
        let lock = self.view.locks.get(name);
        lock.is_some_and(|lock| lock.value.holder == Some(self.session))
    }

    fn planned_owner(&self, name: &Name) -> PlannedOwner {
        if !self.view.resources.contains_key(name) || self.is_emptying() || self.clears_for_round()
        {
            return PlannedOwner::Other(None);
        }
        let Some(target) = self.view.targets.get(name) else {
            let is_full = |most| self.view.share_size(&self.name) >= most as usize;
            return match self.config.most.is_some_and(is_full) {
                true => PlannedOwner::Other(None),
                false => PlannedOwner::Unassigned,
            };
        };
        if target.value.to == self.name {
            return PlannedOwner::ThisMember;
        }
        let record = self.view.cards.get(&target.value.to);
        match record.and_then(|record| record.value.life) {
            Some(session) => PlannedOwner::Other(Some(session)),
            None => PlannedOwner::Unassigned,
        }
    }

    /// Whether work on a resource that is no longer assigned to this member must stop now.
    fn must_stop_now(&mut self, name: &Name, planned_owner: PlannedOwner) -> bool {
        let PlannedOwner::Other(Some(session)) = planned_owner else {
            self.work.moves.remove(name);
            return planned_owner == PlannedOwner::Other(None);
        };
        let to = self
            .view
            .name_of(session)
            .and_then(|name| self.view.cards.get(name));
        if !to.is_some_and(|record| record.value.prepares) {
            return true;
        }
        let target = self.view.targets.get(name).map(|seen| seen.revision.0);
        let ready = self.view.ready.get(name);
        if ready
            .is_some_and(|ready| ready.value.life == session && Some(ready.value.target) == target)
        {
            return true;
        }
        let since = *self.work.moves.entry(name.clone()).or_insert(self.now.long);
        let until = since + self.config.prepare_budget;
        self.work.timers.insert((until, name.clone()));
        self.now.long >= until
    }

    fn is_held_back(&mut self, name: &Name) -> bool {
        let until = self.work.held_back.get(name).copied();
        if until.is_some_and(|until| self.now.long < until) {
            return true;
        }
        self.work.held_back.remove(name);
        false
    }

    fn may_acquire(&self) -> bool {
        let open = self.view.charter.as_ref().is_some_and(|c| c.value.open);
        open && self.leaving.is_none() && self.may_work() && self.may_acquire_in_round()
    }

    fn may_start(&self) -> bool {
        self.may_work() && self.may_start_in_round()
    }

    /// Prepares for an incoming resource that another member still holds, if the application uses
    /// preparation.
    fn prepare(&mut self, name: &Name) -> Option<PendingWrite> {
        if !self.config.prepares || self.config.strategy != Strategy::Handover {
            return None;
        }
        let target = self.view.targets.get(name)?.revision;
        match self.work.runs.get(name) {
            Some(Run::Preparing { ready, .. }) => {
                let reported = self.view.ready.get(name);
                let reported = reported.is_some_and(|reported| {
                    reported.value.life == self.session && reported.value.target == target.0
                });
                (*ready && !reported).then_some(PendingWrite::ReportReady)
            }
            _ => {
                let ready = false;
                self.work
                    .runs
                    .insert(name.clone(), Run::Preparing { target, ready });
                self.outputs.push_back(Output::Prepare(name.clone()));
                None
            }
        }
    }

    pub(super) fn prepared(&mut self, name: &Name) {
        if let Some(Run::Preparing { ready, .. }) = self.work.runs.get_mut(name) {
            *ready = true;
            self.work.dirty.insert(name.clone());
        }
    }

    fn start(&mut self, name: &Name, token: u64) {
        let since = self.now.long;
        self.work.started.insert(name.clone(), token);
        self.work
            .runs
            .insert(name.clone(), Run::Running { token, since });
        self.review_running(name, since);
        self.begin_serving(name, token);
        self.outputs
            .push_back(Output::Until(self.sequencer.until()));
        self.outputs.push_back(Output::Start {
            resource: name.clone(),
            token,
        });
    }

    fn stop(&mut self, name: &Name, token: u64) {
        let since = self.now.long;
        let by = since + self.config.stop_timeout();
        self.work
            .runs
            .insert(name.clone(), Run::Stopping { token, since });
        self.work.timers.insert((by, name.clone()));
        self.outputs.push_back(Output::Stop {
            resource: name.clone(),
            token,
            by,
        });
        if self.config.defect == Some(Defect::ReleasesEarly) {
            self.work.runs.remove(name);
            self.work.dirty.insert(name.clone());
        }
    }

    /// Abandons work that has exceeded its stop timeout, and returns whether it did.
    fn abandon_if_overdue(&mut self, name: &Name, token: u64, since: Duration) -> bool {
        let took = self.now.long.saturating_sub(since);
        if took < self.config.stop_timeout() {
            return false;
        }
        match self.config.silence {
            Silence::Fence => {}
            Silence::Exit => {
                self.outputs.push_back(Output::Exit);
                return false;
            }
            Silence::Wait => {
                self.hangs_on(name);
                self.log(LogEvent::Overdue(name.clone(), took));
                let again = self.now.long + self.config.ttl;
                self.work.timers.insert((again, name.clone()));
                return false;
            }
        }
        self.work.runs.remove(name);
        self.log(LogEvent::Overdue(name.clone(), took));
        self.outputs.push_back(Output::Abandoned {
            resource: name.clone(),
            token,
        });
        true
    }

    pub(super) fn expire(&mut self, name: &Name, token: u64) {
        if matches!(self.work.runs.get(name), Some(Run::Running { token: of, .. }) if *of == token)
        {
            self.stop(name, token);
        }
    }

    pub(super) fn stopped(&mut self, name: &Name, token: u64, end: End) {
        let now = self.now.long;
        match self.work.runs.get(name).copied() {
            Some(Run::Running { token: of, since }) if of == token => {
                let ran = now.saturating_sub(since);
                // Back off before the restart. Each restart needs a write, so work that keeps ending
                // immediately would flood the registry.
                let ended = self.work.ended.entry(name.clone()).or_default();
                if ran >= SHORT_RUN {
                    *ended = 0;
                }
                let wait = Duration::from_millis(100 << (*ended).min(7));
                *ended += 1;
                let times = *ended;
                self.work.hold_back(name, now + wait);
                if times >= FAILURES {
                    self.log(LogEvent::Ended(name.clone(), times, wait));
                }
                match end {
                    End::Failed => self.failed(name, ran),
                    End::Unreported if ran < SHORT_RUN => self.failed(name, ran),
                    End::Unreported | End::Completed => self.recovered(name),
                }
                if self.config.defect == Some(Defect::EndedStaysEnded) {
                    return;
                }
            }
            Some(Run::Stopping { token: of, .. }) if of == token => {
                self.work.ended.remove(name);
            }
            _ => return,
        }
        self.work.runs.remove(name);
        self.work.dirty.insert(name.clone());
    }
}
