//! Stores the heartbeats of `push` targets and makes their checks.
//!
//! Any node may receive a heartbeat. Owners and voters evaluate the same replicated record, so a
//! deadline does not depend on which process checks it, or since when. Start reading at
//! [`Node::begin_check`]. `heartbeat/job.rs` decides whether a job is late.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Duration, Slot, Time, Version, hash64};

use super::{Defect, Node};
use crate::active_checks::Role;
use crate::alerts::Key;
use crate::clock::micros;
use crate::definition::{Definition, Push};
use crate::heartbeat::{FIRST_HEARTBEAT, Heartbeat, Job, Now, Record};
use crate::input::{Answer, Check, Output, Request};
use crate::outcome::{Doubt, Finding, Outcome, Phase, Reason};
use crate::status::{State, Status};
use crate::uplink::{self, Proof};

/// The least time between two stored successes of one job.
const WRITTEN_EVERY: Duration = Duration::from_millis(500);
/// A gap this long between two inputs means that the process was stalled. Requests that waited in
/// a socket meanwhile get the same time to arrive.
const STALL: Duration = Duration::from_millis(2_500);
/// After a stall this long, clients may have given up.
const LONG_STALL: Duration = Duration::from_secs(10);
/// How long old writes keep arriving after this node was out of contact.
const CATCH_UP: Duration = Duration::from_secs(4);
/// How long a peer that was unreachable may still deliver old heartbeats.
const REJOIN: Duration = Duration::from_secs(10);
/// How long a missing member may be beyond a partition, and receive the heartbeats of any job.
const PARTITION_MAX: Duration = Duration::from_mins(10);
/// The longest time between two tests of the uplink while a heartbeat is due.
const TEST_EVERY_MAX: Duration = Duration::from_mins(1);
/// How long a failed run keeps its target down: at least until all senders have seen it, and at
/// most until the longest batching delay of notifications has passed.
const HOLD_MIN: Duration = Duration::from_secs(2);
const HOLD_MAX: Duration = Duration::from_secs(20);

/// The jobs of the whole cluster.
#[derive(Debug, Default)]
pub(super) struct Heartbeats {
    jobs: BTreeMap<Arc<str>, Job>,
    /// The slots of `push` targets, so that other checks need not decode their definitions.
    slots: BTreeSet<Slot>,
    /// Jobs whose stamps have not been compared with this node's clock yet.
    unstamped: BTreeSet<Arc<str>>,
    /// Jobs that were read at the start, until the node is ready.
    restored: Vec<Arc<str>>,
    /// Since when each living member has been reachable, by the hash of its name.
    reachable: BTreeMap<u64, Time>,
    /// Until this time, a record that arrives may be old.
    catching_up_until: Time,
    /// Until this time, a heartbeat may still be waiting in a socket or on a peer.
    draining_until: Time,
    /// The end of the latest long stall.
    woke_at: Time,
    /// When a heartbeat that was due last caused a test of the uplink.
    tested_at: Time,
    /// The members that are or were just now out of reach, by the hash of their name.
    missing: BTreeMap<u64, Missing>,
}

#[derive(Debug)]
struct Missing {
    name: Arc<str>,
    since: Time,
    /// When it returned, if it has.
    returned: Option<Time>,
    /// It has left gracefully, so it receives no heartbeats.
    has_left: bool,
    /// It went missing again soon after a return, so its heartbeats may not have got through.
    has_relapsed: bool,
}

impl Heartbeats {
    /// Notes a slot's new definition, or its removal.
    pub(super) fn define(&mut self, slot: Slot, definition: Option<&Definition>) {
        let Some(definition) = definition.filter(|d| d.probe.is_push()) else {
            self.slots.remove(&slot);
            return;
        };
        self.slots.insert(slot);
        if let Some(job) = self.jobs.get_mut(&definition.name) {
            job.reschedule();
        }
    }

    pub(super) fn has_record(&self, target: &str) -> bool {
        self.jobs.contains_key(target)
    }

    pub(super) fn is_push(&self, slot: Slot) -> bool {
        self.slots.contains(&slot)
    }

    /// Notes that a notification about a target has been recorded.
    pub(super) fn notified(&mut self, target: &str) {
        if let Some(job) = self.jobs.get_mut(target) {
            job.is_notified = true;
        }
    }
}

impl Node {
    /// Requests a probe. A `push` target needs none, and its outcome is known at once.
    pub(super) fn begin_check(&mut self, check: Check) {
        let output = match self.push_of(check.slot) {
            Some(push) => Output::Heartbeat(check, Box::new(self.check_job(check.slot, &push))),
            None => Output::Probe(check),
        };
        self.outputs.push_back(output);
    }

    fn push_of(&self, slot: Slot) -> Option<Push> {
        if !self.heartbeats.is_push(slot) {
            return None;
        }
        self.rows.get(slot)?.definition().probe.push()
    }

    fn check_job(&mut self, slot: Slot, push: &Push) -> Outcome {
        let (name, status, now) = (
            self.row(slot).title(),
            self.verdicts.newest_of(self.row(slot), &self.cluster),
            self.clocks(),
        );
        let role = self.active[slot.index()].role;
        let writes = matches!(role, Role::Owner | Role::HandingOver);
        self.refresh_job(&name);
        // A target without a status is new, so an older record is that of a deleted namesake.
        let job = self
            .heartbeats
            .jobs
            .get_mut(&name)
            .filter(|_| status.transition == 0);
        let defined = self.now - Duration::from_millis(now.wall.0.abs_diff(status.since.0));
        let is_leftover = job.is_some_and(|job| {
            job.arrived(now).is_some_and(|at| at + REJOIN < defined)
                || !job.overdue(push, now).is_zero()
        });
        let record = match self.heartbeats.jobs.get(&name).filter(|_| writes) {
            Some(job) => is_leftover.then(|| job.record.of_namesake(now.wall)),
            None => writes.then(|| Record::expecting(now.wall)),
        };
        if let Some(record) = record {
            self.set_job(&name, record, true);
            self.store_job(&name);
        }
        if writes {
            self.settle_failure(slot, &name, status.is_outage());
        }
        let proof = match writes && !status.is_outage() {
            true => self.prove_reachable(slot, &name, push),
            false => Proof::Given,
        };
        let obstacle = self.obstacle(&name).filter(|_| !status.is_outage());
        let awake = self
            .now
            .since(self.heartbeats.woke_at.max(self.cluster.began()));
        let waited = match status.state {
            State::Unknown => awake.min(self.now.since(defined)),
            State::Up | State::Down | State::Paused => Duration::ZERO,
        };
        let waiting = Outcome::new(Finding::Inconclusive(Doubt::Waiting));
        let Some(job) = self.heartbeats.jobs.get_mut(&name) else {
            return waiting;
        };
        if Defect::MissIsForgotten.is_in(self.config.defect) {
            job.record.is_missed = false;
        }
        let (finding, detail) = job.evaluate(push, &status, now);
        let mut outcome = Outcome::new(finding);
        outcome.detail = (!detail.is_empty()).then(|| detail.into());
        if let Some(took) = job.record.last.as_ref().and_then(|last| last.took) {
            outcome.phases.add(Phase::Processing, took);
        }
        if finding == Finding::Failed(Reason::Missed) && !job.record.is_missed {
            if self.now < self.heartbeats.draining_until {
                return waiting;
            }
            if proof == Proof::Pending {
                self.verdicts.retry_soon(self.now, slot);
                return waiting;
            }
            if proof == Proof::Missing || obstacle.is_some() {
                let finding = Finding::Inconclusive(Doubt::NothingAnswers);
                (outcome.finding, outcome.detail) = (finding, obstacle);
                return outcome;
            }
            if writes {
                job.record.is_missed = true;
                self.store_job(&name);
            }
        } else if finding == waiting.finding
            && proof == Proof::Missing
            && !job.overdue(push, now).is_zero()
        {
            // The deadline is extended, but nobody knows whether the job still runs.
            return Outcome::new(Finding::Inconclusive(Doubt::NothingAnswers));
        } else if finding == waiting.finding
            && waited > push.every + push.grace
            && !job.record.extension.is_zero()
        {
            // The run that the extension waited for could not be received either.
            outcome.finding = Finding::Inconclusive(Doubt::NothingAnswers);
            return outcome;
        } else if writes && job.is_awaited_run_due(push, now) {
            job.record.is_extension_used = true;
            self.store_job(&name);
        }
        if writes {
            self.show_wait(slot, status, &outcome);
        }
        outcome
    }

    /// Whether a heartbeat that is due could get through the uplink. If not, waits for the next run.
    fn prove_reachable(&mut self, slot: Slot, name: &Arc<str>, push: &Push) -> Proof {
        let now = self.clocks();
        let Some(job) = self.heartbeats.jobs.get_mut(name) else {
            return Proof::Given;
        };
        if !job.is_due(push, now) || Defect::TimeoutNeedsNoWitness.is_in(self.config.defect) {
            return Proof::Given;
        }
        let previous = job.arrived(now).filter(|at| *at >= self.cluster.began());
        let since = self.now - self.active[slot.index()].interval - Duration::from_secs(1);
        let proof = self.verdicts.uplink().judge_heartbeat(since, previous);
        // Many jobs spend long in their grace period, or before their first heartbeat.
        let is_overdue = !job.overdue(push, now).is_zero();
        let pause = (push.every / 20).min(TEST_EVERY_MAX);
        let is_test_due = is_overdue || self.now.since(self.heartbeats.tested_at) >= pause;
        if proof == Proof::Missing && job.extend(push, now, false) {
            self.store_job(name);
        }
        if is_test_due {
            self.heartbeats.tested_at = self.now;
            self.verdicts
                .update_uplink(self.now, uplink::Input::Suspicion);
        }
        proof
    }

    /// Why a job's heartbeat may have gone to a node that is out of reach.
    fn obstacle(&self, name: &str) -> Option<Arc<str>> {
        let missing = &self.heartbeats.missing;
        let job = self.heartbeats.jobs.get(name)?;
        let receiver = job.record.receiver;
        // A job that always uses one node, and has reached it since, does not report elsewhere.
        let arrived = job
            .arrived(self.clocks())
            .filter(|_| job.record.has_one_receiver());
        let is_away = |it: &&Missing| it.returned.is_none() || it.has_relapsed;
        let is_recent = |it: &&Missing| self.now.since(it.since) < PARTITION_MAX;
        let receiver = receiver.and_then(|it| missing.get(&it)).filter(is_away);
        let others = missing
            .values()
            .filter(|it| !it.has_left && arrived < Some(it.since));
        let node = (receiver.filter(|it| !it.has_left || is_recent(it)))
            .or_else(|| others.filter(is_away).find(is_recent))?;
        let node = &node.name;
        Some(format!("the heartbeat is late, unless it was sent to node {node}").into())
    }

    /// Makes the status say whether a job has never reported, and makes the job `unknown` while its
    /// deadline is extended.
    fn show_wait(&mut self, slot: Slot, status: Status, outcome: &Outcome) {
        let is_first = |detail: &Option<Arc<str>>| detail.as_deref() == Some(FIRST_HEARTBEAT);
        let detail = outcome.detail.clone();
        // A heartbeat may still be in a socket or on a peer. The target becomes stale meanwhile.
        let heartbeats = &self.heartbeats;
        let is_settled = self.now > heartbeats.draining_until.max(heartbeats.catching_up_until);
        match outcome.finding {
            _ if status.state != State::Up => {}
            Finding::Inconclusive(Doubt::Waiting) if is_settled => {
                // With a reason, every release would take it for an outage.
                self.declare(slot, State::Unknown, Reason::None, detail);
            }
            Finding::Passed if is_first(&detail) != is_first(&status.detail) => {
                let status = Status { detail, ..status };
                self.verdicts(|it, cx| it.write_entry(cx, slot, status, None));
            }
            _ => {}
        }
    }

    /// Checks a job at once, so that its first heartbeat ends the wait without a delay.
    fn check_job_soon(&mut self, target: &str) {
        let slot = self.known(target).map(|entry| entry.slot);
        if let Some(slot) = slot.filter(|slot| self.owns(*slot)) {
            self.scheduler.catch_up(&mut self.active, slot);
        }
    }

    /// Lets successes count again once a failed run has been shown and notified.
    fn settle_failure(&mut self, slot: Slot, name: &Arc<str>, is_outage: bool) {
        let Some(job) = self.heartbeats.jobs.get_mut(name) else {
            return;
        };
        job.down_since = is_outage.then(|| job.down_since.unwrap_or(self.now));
        job.is_notified &= is_outage;
        let hold = match (self.incidents.is_watching(), job.is_notified) {
            (false, _) => Duration::ZERO,
            (true, true) => HOLD_MIN,
            (true, false) => HOLD_MAX,
        };
        let is_shown = job.down_since.is_some_and(|at| self.now.since(at) >= hold);
        // Voters of an older release see only the success, and would never confirm the failure.
        let is_outvoted = self.verdicts.times_outvoted(slot) > 1;
        if job.record.pending_failure().is_some() && (is_shown || is_outvoted) {
            job.record.settle_failure();
            self.store_job(name);
        }
    }

    /// Counts a heartbeat at once, and responds when it is on two disks.
    pub(super) fn take_heartbeat(
        &mut self,
        request: Request,
        target: Arc<str>,
        heartbeat: Heartbeat,
    ) {
        let slot = self.known(&target).map(|entry| entry.slot);
        let Some(slot) = slot.filter(|slot| self.heartbeats.is_push(*slot)) else {
            return self.answer(request, Answer::NotFound);
        };
        let now = self.clocks();
        self.refresh_job(&target);
        let job = self.heartbeats.jobs.get(&target);
        let recent = job.filter(|job| job.age(now) < WRITTEN_EVERY && !job.record.is_missed);
        let last = recent.and_then(|job| job.record.last.as_ref());
        if last.is_some_and(|last| last.is_well && heartbeat.is_well || *last == heartbeat) {
            return self.answer(request, Answer::Accepted);
        }
        let mut record = match job {
            Some(job) => job.next(heartbeat, now),
            None => Record::after(None, heartbeat, now.wall),
        };
        record.received_by(
            hash64(self.cluster.name.as_bytes()),
            job.map(|job| &job.record),
        );
        if self.row(slot).is_paused() || Defect::SuccessHidesFailure.is_in(self.config.defect) {
            record.settle_failure();
        }
        self.set_job(&target, record, true);
        let version = self.store_job(&target);
        self.answer_when_safe(version, request, Answer::Accepted);
    }

    /// Applies the stored values of a job's key.
    pub(super) fn hear_heartbeat(&mut self, target: &Arc<str>, live: &[Vec<u8>]) {
        let records = live.iter().filter_map(|bytes| Record::decode(bytes).ok());
        let Some(record) = records.reduce(Record::merge) else {
            self.heartbeats.jobs.remove(target);
            return;
        };
        self.set_job(target, record, self.is_in_contact());
        self.heartbeats.unstamped.insert(Arc::clone(target));
        // What a starting node gets from peers may have been stamped by a wrong clock.
        let is_starting = !self.is_alone() && self.now.since(self.cluster.began()) < REJOIN;
        if self.is_booting || is_starting {
            self.heartbeats.restored.push(Arc::clone(target));
        }
    }

    /// Merges what peers have sent but the disk has not confirmed yet. A stalled disk must not hide
    /// a heartbeat, and the next write would supersede it.
    fn refresh_job(&mut self, target: &Arc<str>) {
        let key = Key::Heartbeat(Arc::clone(target)).to_bytes();
        let known = self.heartbeats.jobs.get(target);
        if known.is_none() && self.incidents.is_writing(&key) {
            // The store still holds a record that this node has deleted.
            return;
        }
        let held = self.cluster.store.entries(&key);
        let stored = held
            .iter()
            .filter_map(|held| Record::decode(held.value?).ok());
        let records = stored.chain(known.map(|job| job.record.clone()));
        if let Some(record) = records.reduce(Record::merge) {
            self.set_job(target, record, self.is_in_contact());
        }
    }

    fn set_job(&mut self, target: &Arc<str>, record: Record, is_live: bool) {
        let now = self.clocks();
        if let Some(job) = self.heartbeats.jobs.get_mut(target) {
            // A node that was unreachable delivers old heartbeats, which must not count as new.
            let may_be_old = record.receiver.is_some_and(|receiver| {
                let since = self.heartbeats.reachable.get(&receiver);
                since.is_none_or(|since| self.now.since(*since) < REJOIN)
            });
            let is_old = may_be_old && job.is_delayed(&record, now);
            let is_first = job.record.last.is_none() && record.last.is_some();
            job.update(record, now, is_live && !is_old);
            if is_first {
                self.check_job_soon(target);
            }
            return;
        }
        let job = Job::new(record, now, is_live);
        self.heartbeats.jobs.insert(Arc::clone(target), job);
    }

    fn store_job(&mut self, target: &Arc<str>) -> Version {
        self.refresh_job(target);
        let value = self.heartbeats.jobs[target].record.encode();
        self.keep_entry(Key::Heartbeat(Arc::clone(target)), Some(value))
    }

    /// Whether peers' writes reach this node as they are made.
    fn is_in_contact(&self) -> bool {
        match Defect::of(self.config.defect) {
            Some(Defect::RestartResetsDeadline) => true,
            Some(Defect::StampsAreTrusted) => false,
            _ => {
                let is_awake = self.now.since(self.last_turn) <= STALL;
                is_awake && self.cluster.is_ready() && self.now > self.heartbeats.catching_up_until
            }
        }
    }

    fn clocks(&self) -> Now {
        Now {
            time: self.now,
            wall: self.clock.wall(self.now),
            calendar: self.config.calendar,
        }
    }

    /// Dates all heartbeats again, after the wall clock was set.
    pub(super) fn redate_jobs(&mut self) {
        let now = self.clocks();
        for (name, job) in &mut self.heartbeats.jobs {
            let age = job.age(now);
            job.recompute(now);
            self.heartbeats.unstamped.insert(Arc::clone(name));
            // The wrong clock may have hidden that a heartbeat was due during the downtime.
            if job.age(now) > age {
                self.heartbeats.restored.push(Arc::clone(name));
            }
        }
    }

    /// Accounts for a stall of this process; `away` is the time since the previous input.
    pub(super) fn note_stall(&mut self, away: Duration) {
        if self.is_booting {
            return;
        }
        if away > STALL {
            self.heartbeats.catching_up_until = self.now + CATCH_UP;
            // It takes longer to notice that a peer, which may have the heartbeat, is gone.
            let wait = if self.is_alone() { STALL } else { CATCH_UP };
            self.heartbeats.draining_until = self.now + wait;
        }
        if away > LONG_STALL {
            self.heartbeats.reachable.clear();
            self.heartbeats.woke_at = self.now;
            self.heartbeats_refused();
        }
    }

    /// Extends the deadlines that fell into this node's downtime, once it has caught up.
    pub(super) fn allow_for_restart(&mut self) {
        if self.is_booting || !self.cluster.is_ready() {
            self.heartbeats.catching_up_until = self.now + CATCH_UP;
            return;
        }
        // The API accepts a job's heartbeats only once the view shows the job.
        let is_hidden =
            |name: &Arc<str>| self.known(name).is_some() && self.view().get(name).is_none();
        if self.heartbeats.restored.first().is_some_and(is_hidden) {
            self.heartbeats.draining_until = self.now + STALL;
            return;
        }
        for name in std::mem::take(&mut self.heartbeats.restored) {
            self.extend_deadline(&name, true);
        }
    }

    /// Extends the deadlines of the jobs whose requests this node may just have refused.
    pub(super) fn heartbeats_refused(&mut self) {
        for name in self.heartbeats.jobs.keys().cloned().collect::<Vec<_>>() {
            self.extend_deadline(&name, false);
        }
    }

    fn extend_deadline(&mut self, name: &Arc<str>, is_restart: bool) {
        let slot = self.known(name).map(|entry| entry.slot);
        let Some((slot, push)) = slot.and_then(|slot| Some((slot, self.push_of(slot)?))) else {
            return;
        };
        let (row, now, is_alone) = (self.row(slot).clone(), self.clocks(), self.is_alone());
        let is_watched = row.state() != State::Paused && !row.is_outage();
        // An incarnation starts as the time of the boot.
        let booted = self
            .cluster
            .membership
            .me()
            .incarnation
            .0
            .saturating_sub(micros(REJOIN) / 1_000);
        let is_all_new = self
            .cluster
            .living_members()
            .all(|it| it.incarnation.0 >= booted);
        self.refresh_job(name);
        let Some(job) = self.heartbeats.jobs.get_mut(name).filter(|_| is_watched) else {
            return;
        };
        let me = hash64(self.cluster.name.as_bytes());
        let reports_here = is_alone || job.record.receiver.is_none_or(|node| node == me);
        let may_be_lost = match is_restart {
            // A running owner would have noticed the deadline by now, so all nodes were down.
            true if job.record.last.is_some() => {
                reports_here || job.overdue(&push, now) > row.pace().0 + CATCH_UP
            }
            true => is_all_new || job.overdue(&push, now) > row.pace().0 + CATCH_UP,
            // Nothing suggests that a job which has never reported uses this node.
            false => reports_here && (is_alone || job.record.last.is_some()),
        };
        let is_planted = Defect::DowntimeBlamesJobs.is_in(self.config.defect);
        if may_be_lost && !is_planted && job.extend(&push, now, is_restart) {
            self.store_job(name);
        }
    }

    /// Tracks which peers can deliver heartbeats promptly.
    fn track_contact(&mut self) {
        let (now, living) = (self.now, self.cluster.membership.living());
        let heartbeats = &mut self.heartbeats;
        if living * 2 <= self.cluster.others() + 1 {
            heartbeats.catching_up_until = now + CATCH_UP;
        }
        let before = std::mem::take(&mut heartbeats.reachable);
        if heartbeats.slots.is_empty() {
            return;
        }
        let key = |name: &str| hash64(name.as_bytes());
        let missing = self.cluster.missing().map(|(name, _)| name);
        let missing = missing.chain(self.scheduler.suspects());
        let members = self.cluster.membership.members();
        let left = members
            .filter(|it| it.state == membership::State::Left)
            .map(|it| &it.name);
        let left = left.filter(|name| self.cluster.living(name).is_none());
        // The value is whether the member has left.
        let missing = missing.map(|name| (name, false));
        let missing: BTreeMap<_, _> = left.map(|name| (name, true)).chain(missing).collect();
        heartbeats.missing.retain(|_, it| {
            missing.contains_key(&it.name) || now.since(*it.returned.get_or_insert(now)) < REJOIN
        });
        for (name, has_left) in missing {
            let entry = heartbeats.missing.entry(key(name)).or_insert(Missing {
                name: Arc::clone(name),
                since: now,
                returned: None,
                has_left,
                has_relapsed: false,
            });
            entry.has_left = has_left;
            if entry.returned.take().is_some() {
                (entry.since, entry.has_relapsed) = (now, true);
            }
        }
        for member in self.cluster.living_members() {
            let since = before.get(&key(&member.name)).copied();
            let reachable = &mut heartbeats.reachable;
            reachable.insert(key(&member.name), since.unwrap_or(now));
        }
        // Peers that have just gone silent or have just returned may hold heartbeats.
        let is_silent = living > 1 && now.since(self.cluster.last_packet) > STALL;
        if is_silent || !before.is_empty() && heartbeats.reachable.len() > before.len() {
            heartbeats.draining_until = now + CATCH_UP;
        }
    }

    /// Records this node's clock where it disagrees with a heartbeat's stamps. Runs once a second.
    pub(super) fn stamp_jobs(&mut self) {
        self.track_contact();
        if self.is_booting || !self.cluster.is_ready() {
            return;
        }
        let now = self.clocks();
        for name in std::mem::take(&mut self.heartbeats.unstamped) {
            // Only the owner and its standbys write, however large the cluster is.
            let is_responsible = self.known(&name).is_some_and(|entry| {
                let mut owners = self.cluster.ownership.owners(entry.slot);
                owners.any(|member| member.name == self.cluster.name)
            });
            let job = self.heartbeats.jobs.get_mut(&name);
            if is_responsible && job.is_some_and(|job| job.add_own_stamp(now)) {
                self.store_job(&name);
            }
        }
    }
}
