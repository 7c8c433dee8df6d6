//! Receives heartbeats, and keeps each job's state in sync with its record in the store.

use std::sync::Arc;

use base::{Version, hash64};

use super::finish::Arrival;
use super::{Effect, Heartbeats, Job, JobMessage, Record, Signal};
use crate::cluster::keys::alerts::Key;
use crate::cluster::{Answer, Reply};
use crate::context::Context;
use crate::timing::REJOIN;

fn key_of(target: &Arc<str>) -> Vec<u8> {
    Key::Heartbeat(Arc::clone(target)).to_bytes()
}

impl Heartbeats {
    /// Stores a job's signal from the API, and applies it without waiting for the disk.
    pub(crate) fn receive(
        &mut self,
        cx: &mut Context<'_>,
        target: Arc<str>,
        signal: Signal,
    ) -> Reply {
        let slot = cx.known(&target).map(|entry| entry.slot);
        let Some((slot, push)) = slot.and_then(|slot| Some((slot, self.push_of(cx, slot)?))) else {
            return Reply::Now(Answer::NotFound);
        };

        let now = self.clocks(cx);
        let me = hash64(cx.members().name.as_bytes());
        self.refresh_job(cx, &target);
        let is_amendment = matches!(signal, Signal::Amend(..));
        let has_changed = match signal {
            Signal::Start(run) => {
                !self.is_overtaken(cx, &target, run)
                    && self.job_or_new(cx, &target).start(run, me, &push, now)
            }
            Signal::Log(text) => {
                let log = &mut self.job_or_new(cx, &target).record.last_log;
                *log = Some(JobMessage::after(log.as_ref(), &text, now.wall));
                true
            }
            Signal::Finish(heartbeat, run) | Signal::Amend(heartbeat, run) => {
                let arrival = Arrival {
                    heartbeat,
                    run,
                    receiver: me,
                    is_amendment,
                };
                self.finish(cx, slot, &push, arrival)
            }
        };

        if has_changed {
            Reply::WhenDurable(self.store_job(cx, &target), Answer::Accepted)
        } else {
            Reply::Now(Answer::Accepted)
        }
    }

    pub(super) fn job_or_new(&mut self, cx: &Context<'_>, target: &Arc<str>) -> &mut Job {
        let now = self.clocks(cx);
        let job = self.jobs.entry(Arc::clone(target));
        job.or_insert_with(|| Job::new(Record::expecting(now.wall), now, true))
    }

    pub(crate) fn record_stored(&mut self, cx: &Context<'_>, target: &Arc<str>) {
        let held = cx.cluster.store.entries(&key_of(target));
        if self.pending.settle(target, &held) {
            self.apply(cx, target, held.iter().filter_map(|it| it.value));
        }
    }

    /// Writes or deletes a job's record, and applies it at once.
    pub(crate) fn write(
        &mut self,
        cx: &mut Context<'_>,
        target: &Arc<str>,
        value: Option<Vec<u8>>,
    ) -> Version {
        let version = cx.cluster.write(cx.now, key_of(target), value.clone());
        self.pending.insert(Arc::clone(target), version);
        self.apply(cx, target, value.as_deref().into_iter());
        version
    }

    fn apply<'a>(
        &mut self,
        cx: &Context<'_>,
        target: &Arc<str>,
        values: impl Iterator<Item = &'a [u8]>,
    ) {
        self.effects
            .push_back(Effect::RecordChanged(Arc::clone(target)));

        let records = values.filter_map(|bytes| Record::decode(bytes).ok());
        let Some(record) = records.reduce(Record::merge) else {
            self.jobs.remove(target);
            return;
        };

        let known = self.jobs.get(target);
        let has_new_stamps = known.is_none_or(|job| job.record.stamps != record.stamps);
        let is_marked_late = record.is_late && !has_new_stamps;
        self.set_job(cx, target, record, Self::is_in_contact(cx));
        self.unstamped.insert(Arc::clone(target));

        // A record that arrives during startup may be old, and its timestamps may be wrong. Treat it like a
        // record from disk: `allow_for_restart` extends the deadlines in `restored` for this node's downtime.
        let is_starting = !cx.is_alone && cx.now.since(cx.members().began()) < REJOIN;
        if cx.is_booting || is_starting && !is_marked_late {
            self.restored.push(Arc::clone(target));
        }
    }

    /// Merges the job's records from peers into `self.jobs`, even if the records are not on disk yet. A node
    /// that waited for a stalled disk would miss a heartbeat, and overwrite it with the next write.
    pub(super) fn refresh_job(&mut self, cx: &Context<'_>, target: &Arc<str>) {
        let known = self.jobs.get(target);
        if known.is_none() && self.pending.contains(target) {
            // Ignore the store's copy of a deleted record. That copy remains until the deletion is on disk.
            return;
        }
        let held = cx.cluster.store.entries(&key_of(target));
        let stored = held
            .iter()
            .filter_map(|held| Record::decode(held.value?).ok());
        let records = stored.chain(known.map(|job| job.record.clone()));
        if let Some(record) = records.reduce(Record::merge) {
            self.set_job(cx, target, record, Self::is_in_contact(cx));
        }
    }

    pub(super) fn set_job(
        &mut self,
        cx: &Context<'_>,
        target: &Arc<str>,
        record: Record,
        is_live: bool,
    ) {
        let now = self.clocks(cx);
        if let Some(job) = self.jobs.get_mut(target) {
            // A peer that was unreachable may deliver old heartbeats, which must not count as new.
            let is_steady = |node| cx.continuity.covers(cx.now - REJOIN, node);
            let may_be_old = !record.receiver.is_none_or(is_steady);
            let is_old = may_be_old && job.is_delayed(&record, now);
            let is_first = job.record.last.is_none() && record.last.is_some();
            job.update(record, now, is_live && !is_old);
            // Check at once after the first heartbeat, because the status says that none has arrived.
            if is_first && let Some(entry) = cx.known(target) {
                self.effects.push_back(Effect::CheckNow(entry.slot));
            }
            return;
        }
        let job = Job::new(record, now, is_live);
        self.jobs.insert(Arc::clone(target), job);
    }

    pub(super) fn store_job(&mut self, cx: &mut Context<'_>, target: &Arc<str>) -> Version {
        self.refresh_job(cx, target);
        let value = self.jobs[target].record.encode();
        self.write(cx, target, Some(value))
    }

    /// Recomputes the age of all heartbeats, after the wall clock was set.
    pub(crate) fn clock_jumped(&mut self, cx: &Context<'_>) {
        let now = self.clocks(cx);
        for (name, job) in &mut self.jobs {
            let age = job.age(now);
            job.recompute(now);
            self.unstamped.insert(Arc::clone(name));
            // By the new clock the last heartbeat is older, so the next heartbeat may have been due while
            // this node was down. Queue the job for `allow_for_restart`, which extends such deadlines.
            if job.age(now) > age {
                self.restored.push(Arc::clone(name));
            }
        }
    }

    /// If a heartbeat's timestamps disagree with this node's clock, adds a timestamp by that clock to the
    /// record. Runs once a second.
    pub(crate) fn add_timestamps(&mut self, cx: &mut Context<'_>) {
        if cx.is_booting || !cx.members().is_ready() {
            return;
        }
        let now = self.clocks(cx);
        for name in std::mem::take(&mut self.unstamped) {
            // Only the owner and its standbys add timestamps, which bounds the writes in a large cluster.
            let is_responsible = cx.known(&name).is_some_and(|entry| {
                let mut owners = cx.cluster.ownership.owners(entry.slot);
                owners.any(|member| member.name == cx.members().name)
            });
            let job = self.jobs.get_mut(&name);
            if is_responsible && job.is_some_and(|job| job.add_own_stamp(now)) {
                self.store_job(cx, &name);
            }
        }
    }
}
