//! Lists the runs of a job: those in its log, and those that only its record has.
//!
//! The record has the runs that continue, so a start writes nothing to the log. It also has the last runs that a
//! 0.5.0 node has received. The logical timestamp of their heartbeats tells whether the log has them too.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use base::{Duration, Wall, hash64};
use model::{Push, between};

use super::log::{Entry, Log};
use super::starts::Start;
use super::{Heartbeats, Job, Now, Record, RunId};
use crate::context::Context;
use crate::explain::{JobRun, RunState};
use crate::timing::{CLOCK_TOLERANCE, REPEATED_WITHIN};

/// The ID of an entry for a run that started or ended at `at`.
pub(super) fn entry_id(at: Wall, salt: u64) -> u64 {
    hash64(&[at.0.to_le_bytes(), salt.to_le_bytes()].concat())
}

impl Record {
    /// Adds the record's finished runs to a log that lacks them.
    pub(super) fn copy_runs_to(&self, log: &mut Log) {
        let last = self.last.as_ref().map(|last| JobRun {
            at: Wall(self.order),
            started: None,
            state: RunState::of_result(last.is_well),
            is_late: false,
            took: last.took,
            text: (*last.words).into(),
        });
        for shown in self.earlier_runs.iter().cloned().chain(last) {
            let is_same = |it: &&Entry| it.shown.at == shown.at && it.shown.state.has_result();
            let (_, oldest) = log.next_place();
            if oldest < Some(shown.at) && !log.runs().iter().any(is_same) {
                log.put(Entry {
                    id: entry_id(shown.at, 0),
                    run: None,
                    receiver: None,
                    shown,
                });
            }
        }
    }
}

impl Heartbeats {
    /// [`Log::usual_duration`], if it matters to any of the job's started runs.
    pub(super) fn usual_duration(
        &self,
        cx: &Context<'_>,
        target: &Arc<str>,
    ) -> Option<RangeInclusive<Duration>> {
        let mut starts = self.jobs.get(target)?.record.starts.iter();
        starts.find(|it| it.run.is_some() && it.may_be_extended())?;
        self.read_log(cx, target).usual_duration()
    }
}

impl Job {
    /// The runs that `starts` belong to, oldest first. A repeated request is no run of its own.
    pub(super) fn started_runs(&self, starts: &[Start], push: &Push, now: Now) -> Vec<Entry> {
        let mut runs: Vec<Entry> = Vec::new();
        let mut latest: BTreeMap<RunId, usize> = BTreeMap::new();
        for start in starts {
            let age = between(start.at, self.clock(now));
            let repeats_within = match start.run {
                Some(_) => push.grace,
                None => push.grace.min(REPEATED_WITHIN),
            };
            if let Some(JobRun {
                at, started, took, ..
            }) = latest.get(&start.run).map(|index| &mut runs[*index].shown)
                && between(*at, start.at) < repeats_within
            {
                // Without an ID, this may also be a new attempt, so the duration counts from here.
                if start.run.is_none() {
                    (*started, *took) = (Some(start.at), Some(age));
                }
                continue;
            }

            latest.insert(start.run, runs.len());
            runs.push(Entry {
                id: entry_id(start.at, start.run.unwrap_or(1)),
                run: start.run,
                receiver: None,
                shown: JobRun {
                    at: start.at,
                    started: Some(start.at),
                    state: RunState::Running,
                    is_late: age > push.grace,
                    took: Some(age),
                    text: "".into(),
                },
            });
        }
        runs
    }

    /// The last runs that have ended and those that continue, in the order of their starts.
    pub(super) fn runs(&self, mut log: Log, push: &Push, now: Now) -> Vec<JobRun> {
        self.record.copy_runs_to(&mut log);
        let ended = log.runs();

        let mut open = self.started_runs(&self.record.starts, push, now);
        open.retain(|run| ended.iter().all(|it| it.id != run.id));
        if open.len() > JobRun::KEPT {
            // The oldest stays, because it is the first to cause an outage.
            open.drain(1..=open.len() - JobRun::KEPT);
        }

        // Prefer a stored time, which is the same in every response.
        let arrival = self.arrival(now);
        let agrees = |at: &Wall| Duration::from_millis(at.0.abs_diff(arrival.0)) <= CLOCK_TOLERANCE;
        let last_at = self.record.stamps.iter().copied().find(agrees);
        let offset = (last_at.unwrap_or(arrival).0).saturating_sub(self.record.order);
        let to_wall = |at: Wall| Wall(at.0.saturating_add(offset));

        let listed = ended[ended.len().saturating_sub(JobRun::KEPT)..].iter();
        let mut runs = Vec::from_iter(listed.copied().chain(&open).map(|it| JobRun {
            at: to_wall(it.shown.at),
            started: it.shown.started.map(to_wall),
            ..it.shown.clone()
        }));
        runs.sort_by_key(JobRun::began);
        runs
    }
}
