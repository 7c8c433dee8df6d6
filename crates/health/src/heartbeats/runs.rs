//! The recent runs of a job, which are only shown.
//!
//! A record has its last run anyway, and lists the runs before it. The list is written with each heartbeat, so it
//! causes no writes of its own. An older release drops the list when it writes the record.
//!
//! In a record, the time of a run is the logical timestamp of its heartbeat, which also identifies the run.

use std::cmp::Reverse;

use base::wire::Writer;
use base::{Duration, Wall};

use super::{Job, Now, Record};
use crate::explain::JobRun;
use crate::timing::CLOCK_TOLERANCE;

/// The most runs in a record besides the last one.
const EARLIER_MAX: usize = JobRun::KEPT - 1;
/// The bytes that are kept from the start and the end of a long summary. The end has the exit status.
const HEAD_BYTES: usize = 60;
const TAIL_BYTES: usize = 20;
/// The sizes above which the store replicates a record more slowly. It repeats the push of a record only if that
/// fills at most half a datagram, and peers must fetch one that exceeds a datagram over a stream.
const SIZE_CLASSES: [usize; 2] = [560, 1_200];
/// The room that a record must leave for its key and the headers.
const OVERHEAD_BYTES: usize = 100;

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

    /// Encodes the earlier runs, for a record whose other fields take `other_bytes`.
    ///
    /// The summaries must not delay a heartbeat by moving its record into a larger one of the [`SIZE_CLASSES`].
    /// They are dropped as needed, those of successful and of older runs first.
    pub(super) fn encode_runs(&self, other_bytes: usize) -> Vec<u8> {
        let mut runs = self.earlier_runs.clone();
        let mut bytes = encode(&runs);
        let Some(size_class) = SIZE_CLASSES.into_iter().find(|size| other_bytes <= *size) else {
            return bytes;
        };
        let bytes_max = size_class.saturating_sub(other_bytes + OVERHEAD_BYTES);

        let mut indexes = Vec::from_iter(0..runs.len());
        indexes.sort_by_key(|index| !runs[*index].is_success);

        for index in indexes {
            if bytes.len() <= bytes_max {
                break;
            }
            runs[index].summary = "".into();
            bytes = encode(&runs);
        }
        bytes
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

/// Encodes runs as fields of a record.
fn encode(runs: &[JobRun]) -> Vec<u8> {
    let mut w = Writer::new();
    for run in runs {
        w.field(17, |w| run.put(w));
    }
    w.finish()
}

/// Sorts the runs, and drops duplicates and the oldest ones. A copy with a summary beats one without.
fn keep_latest(runs: &mut Vec<JobRun>) {
    runs.sort_by_key(|run| {
        let length = run.summary.for_node().len();
        (run.at, run.is_success, Reverse(length))
    });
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

    /// The record after twelve runs with messages of `length` bytes, of which only the fourth failed.
    fn after_long_messages(length: usize) -> Record {
        let mut record = Record::expecting(Wall(0));
        for number in 1..=12 {
            let heartbeat = Heartbeat {
                is_well: number != 4,
                took: Some(Duration::from_secs(3)),
                words: "x".repeat(length).into(),
            };
            record = Record::after(Some(&record), heartbeat, Wall(1_760_000_000_000 + number));
            record.settle_failure();
        }
        record
    }

    #[test]
    fn summaries_do_not_make_a_record_too_large_for_a_datagram() {
        let bytes = after_long_messages(600).encode();
        let stored = Record::decode(&bytes).unwrap();
        let kept = Vec::from_iter(summaries(&stored).iter().map(|text| !text.is_empty()));

        assert!(bytes.len() <= 1_100, "{} bytes", bytes.len());
        assert_eq!(kept.len(), EARLIER_MAX);
        assert!(!kept[0] && kept[1] && !kept[2] && kept[8], "{kept:?}");
    }

    #[test]
    fn summaries_do_not_make_a_small_record_fill_half_a_datagram() {
        let bytes = after_long_messages(60).encode();

        assert!(bytes.len() <= 460, "{} bytes", bytes.len());
    }

    #[test]
    fn a_record_that_is_too_large_for_a_datagram_anyway_keeps_its_summaries() {
        let record = after_long_messages(1_200);

        assert_eq!(Record::decode(&record.encode()), Ok(record));
    }

    #[test]
    fn a_merge_keeps_the_summaries_that_one_copy_has_dropped() {
        let record = after_long_messages(600);
        let stored = Record::decode(&record.encode()).unwrap();

        assert_eq!(stored.clone().merge(record.clone()), record);
        assert_eq!(record.clone().merge(stored), record);
    }

    #[test]
    fn a_long_summary_keeps_its_exit_status() {
        let summary = summary_of(&format!("{} (exit status 137)\nlog", "ü".repeat(150)));

        assert!(summary.len() < 90 && summary.ends_with(" (exit status 137)"));
    }
}
