//! The recent runs of a job, which are only shown.
//!
//! A record has its last run anyway, and lists the runs before it. The list is written with each heartbeat, so it
//! causes no writes of its own. An older release drops the list when it writes the record.
//!
//! In a record, the time of a run is the logical timestamp of its heartbeat, which also identifies the run.

use base::{Duration, Wall};

use super::{Job, Now, Record};
use crate::explain::JobRun;
use crate::timing::CLOCK_TOLERANCE;

/// The most runs in a record besides the last one.
const EARLIER_MAX: usize = JobRun::KEPT - 1;
/// The bytes that are kept from the start and the end of a long summary. The end has the exit status.
const HEAD_BYTES: usize = 60;
const TAIL_BYTES: usize = 20;

impl Record {
    fn last_run(&self) -> Option<JobRun> {
        let last = self.last.as_ref()?;
        Some(JobRun {
            at: Wall(self.order),
            is_success: last.is_well,
            took: last.took,
            summary: summary_of(&last.words).as_str().into(),
        })
    }

    /// The earlier runs of the record that follows this one.
    pub(super) fn runs_before_next(&self) -> Vec<JobRun> {
        let mut runs = self.earlier_runs.clone();
        runs.extend(self.last_run());
        keep_latest(&mut runs);
        runs
    }

    pub(super) fn add_earlier_run(&mut self, run: JobRun) {
        self.earlier_runs.push(run);
        keep_latest(&mut self.earlier_runs);
    }

    /// Merges the runs of a record whose rank is not higher.
    pub(super) fn merge_runs(&mut self, other: &Self) {
        self.earlier_runs.extend_from_slice(&other.earlier_runs);

        // A node lists its own previous heartbeat, unless this one has amended it.
        if other.receiver != self.receiver && other.order < self.order {
            self.earlier_runs.extend(other.last_run());
        }
        keep_latest(&mut self.earlier_runs);
    }
}

impl Job {
    /// The recent runs, oldest first.
    pub(super) fn runs(&self, now: Now) -> Vec<JobRun> {
        let record = &self.record;

        // Prefer a stored time, which is the same in every response.
        let arrival = self.arrival(now);
        let agrees = |at: &Wall| Duration::from_millis(at.0.abs_diff(arrival.0)) <= CLOCK_TOLERANCE;
        let last_at = record.stamps.iter().copied().find(agrees);
        let to_wall = last_at.unwrap_or(arrival).0.saturating_sub(record.order);

        let runs = record.earlier_runs.iter().cloned().chain(record.last_run());
        Vec::from_iter(runs.map(|run| JobRun {
            at: Wall(run.at.0.saturating_add(to_wall)),
            ..run
        }))
    }
}

/// Sorts the runs, and drops duplicates and the oldest ones.
fn keep_latest(runs: &mut Vec<JobRun>) {
    runs.sort_by_key(|run| (run.at, run.is_success));
    runs.dedup_by_key(|run| run.at);
    runs.drain(..runs.len().saturating_sub(EARLIER_MAX));
    runs.shrink_to_fit();
}

/// The first line of a heartbeat's text, without its middle if it is long.
fn summary_of(words: &str) -> String {
    let line = words.lines().next().unwrap_or_default();
    if line.len() <= HEAD_BYTES + TAIL_BYTES {
        return line.to_owned();
    }

    let head = &line[..line.floor_char_boundary(HEAD_BYTES)];
    let tail = &line[line.floor_char_boundary(line.len() - TAIL_BYTES)..];
    format!("{head}…{tail}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Heartbeat;

    /// The record after `node` has received a heartbeat at the time `at`.
    fn after(previous: Option<&Record>, node: u64, at: i64) -> Record {
        let heartbeat = Heartbeat {
            is_well: at % 2 == 0,
            took: Some(Duration::from_secs(3)),
            words: format!("run {at}\noutput").into(),
        };
        let mut record = Record::after(previous, heartbeat, Wall(at));
        record.received_by(node, previous, true);
        record
    }

    fn summaries(record: &Record) -> Vec<&str> {
        Vec::from_iter(record.earlier_runs.iter().map(|run| run.summary.for_node()))
    }

    #[test]
    fn a_stored_record_keeps_the_nine_runs_before_its_last() {
        let mut record = after(None, 1, 1);
        for at in 2..=30 {
            record = after(Some(&record), 1, at);
        }

        let expected = Vec::from_iter((21..30).map(|at| format!("run {at}")));
        assert_eq!(summaries(&record), expected);
        assert_eq!(Record::decode(&record.encode()), Ok(record));
    }

    #[test]
    fn runs_that_two_nodes_receive_at_the_same_time_are_both_kept() {
        let first = after(None, 1, 1);
        let one = after(Some(&first), 1, 2);
        let other = after(Some(&first), 2, 3);

        let merged = one.clone().merge(other.clone());
        assert_eq!(summaries(&merged), ["run 1", "run 2"]);
        assert_eq!(merged, other.merge(one));
    }

    #[test]
    fn a_new_job_does_not_inherit_the_runs_of_a_deleted_one() {
        let deleted = after(Some(&after(None, 1, 1)), 1, 2);
        let merged = deleted.of_namesake(Wall(5)).merge(deleted);

        assert!(merged.runs_before_next().is_empty());
    }

    #[test]
    fn a_long_summary_keeps_its_exit_status() {
        let summary = summary_of(&format!("{} (exit status 137)\nlog", "ü".repeat(150)));

        assert!(summary.len() < 90 && summary.ends_with(" (exit status 137)"));
    }
}
