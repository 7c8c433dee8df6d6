//! The replicated state of a job.
//!
//! Any node may record a heartbeat, and the target's owner adds its check results, so concurrent writes are
//! normal. [`Record::merge`] combines them in any order.

use base::wire::{DecodeError, Reader, Writer};
use base::{Duration, Wall};
use model::Reason;

use super::starts::{Finishes, Start};
use super::{Heartbeat, JobMessage};
use crate::explain::JobRun;
use crate::timing::micros;

/// The most timestamps kept for a heartbeat: one each from the receiving node, the owner and two standbys.
pub(super) const STAMPS_MAX: usize = 4;

/// After this many heartbeats to the same node, a job is assumed to report only to that node.
const RECEIPTS_MIN: u8 = 6;

/// The stored state of a job: its last heartbeat, or since when its first heartbeat has been expected.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Record {
    /// A hybrid logical timestamp, which orders heartbeats even if a clock is wrong.
    pub(super) order: i64,
    /// `None` until the job reports for the first time.
    pub(crate) last: Option<Heartbeat>,
    /// If this record replaces that of a deleted job with the same name, this is the old record's `order`.
    pub(super) replaces: Option<i64>,
    /// The heartbeat's arrival time on the wall clocks of different nodes. A node adds its own time only if
    /// it disagrees with all stored times. The list is sorted and never empty.
    pub(crate) stamps: Vec<Wall>,
    /// A hash of the name of the node that received the heartbeat.
    pub(crate) receiver: Option<u64>,
    /// How many of the job's heartbeats `receiver` has received; `None` once another node has received any.
    pub(super) receipts: Option<u8>,
    /// An owner saw the deadline for the next heartbeat pass.
    pub(crate) is_missed: bool,
    /// An owner saw that the next heartbeat was later than usual, although nodes were able to receive it.
    pub(crate) is_late: bool,
    /// The extended deadline for the next heartbeat, measured from this one. Zero unless the next heartbeat
    /// was due while no node could receive it.
    pub(crate) extension: Duration,
    /// `extension` moves the deadline to a later run of the job. This flag is set if an owner of the target
    /// was running when that run's heartbeat was due. A later extension clears it.
    pub(crate) is_extension_used: bool,
    /// The latest failed run. A later successful run does not clear it, so the failure can cause an outage.
    pub(crate) failure: Option<Failure>,
    /// The unfinished runs, oldest first.
    pub(super) starts: Vec<Start>,
    /// The runs that have finished last, which a merge must not revive.
    pub(super) finishes: Finishes,
    /// The last log message, and that of the last failed run. They are only shown.
    pub(super) last_log: Option<JobMessage>,
    pub(super) last_failure: Option<JobMessage>,
    /// The runs before `last`, if 0.5.0 has received it. The next heartbeat moves them to the log.
    pub(super) earlier_runs: Vec<JobRun>,
}

/// A failed or overdue run. When two records merge, the greater `Failure` by the derived `Ord` wins.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Failure {
    order: i64,
    /// The failed run has been handled, usually by causing an outage, and no longer fails checks.
    is_settled: bool,
    words: Box<str>,
    /// The run has reported no failure, but has not finished in time.
    is_overrun: bool,
}

impl Record {
    /// The record of a job whose first heartbeat is expected from `now` on.
    pub(crate) fn expecting(now: Wall) -> Self {
        Self {
            order: now.0,
            stamps: vec![now],
            ..Self::default()
        }
    }

    /// Creates the first record of a new job with the same name as the deleted job `self`. In a merge, the
    /// new record beats the deleted job's record, and loses to a later heartbeat.
    pub(crate) fn of_namesake(&self, now: Wall) -> Self {
        let mut record = Self {
            order: now.0.max(self.order.saturating_add(1)),
            replaces: Some(self.order),
            failure: self.failure.clone(),
            ..Self::expecting(now)
        };
        record.settle_failure();
        record
    }

    /// The record that replaces `previous` when a heartbeat arrives.
    pub(crate) fn after(previous: Option<&Self>, heartbeat: Heartbeat, now: Wall) -> Self {
        let order = previous.map_or(now.0, |last| now.0.max(last.order.saturating_add(1)));
        let failure = if heartbeat.is_well {
            previous.and_then(|previous| previous.failure.clone())
        } else {
            Some(Failure {
                order,
                is_settled: false,
                words: heartbeat.words.clone(),
                is_overrun: false,
            })
        };
        Self {
            order,
            last: Some(heartbeat),
            last_log: previous.and_then(|it| it.last_log.clone()),
            last_failure: previous.and_then(|it| it.last_failure.clone()),
            failure,
            ..Self::expecting(now)
        }
    }

    /// Records which node received the heartbeat. `receipts` grows only while all members are reachable
    /// (`is_whole`), because an unreachable member may be receiving heartbeats too.
    pub(crate) fn received_by(&mut self, node: u64, previous: Option<&Self>, is_whole: bool) {
        self.receiver = Some(node);
        self.receipts = match previous.and_then(|it| Some((it.receiver?, it.receipts))) {
            Some((before, count)) => count
                .filter(|_| before == node)
                .map(|it| it.saturating_add(is_whole.into())),
            None => Some(1),
        };
    }

    /// Whether one node has received all of the job's heartbeats, and enough of them to rule out chance.
    pub(crate) fn has_one_receiver(&self) -> bool {
        self.receipts >= Some(RECEIPTS_MIN)
    }

    pub(super) fn took(&self) -> Option<Duration> {
        self.last.as_ref()?.took
    }

    /// The output of a failed run that has not caused an outage yet.
    pub(crate) fn pending_failure(&self) -> Option<&str> {
        let pending = self.failure.as_ref().filter(|failure| !failure.is_settled);
        pending.map(|failure| &*failure.words)
    }

    /// The reason for the outage that [`Self::pending_failure`] causes.
    pub(super) fn failure_reason(&self) -> Reason {
        if self.failure.as_ref().is_some_and(|it| it.is_overrun) {
            Reason::Unfinished
        } else {
            Reason::Reported
        }
    }

    /// Keeps an overdue run that this heartbeat has ended as a failure, so that it still causes an outage.
    pub(super) fn add_overrun(&mut self, words: Box<str>) {
        if self.pending_failure().is_none() {
            self.failure = Some(Failure {
                order: self.order,
                is_settled: false,
                words,
                is_overrun: true,
            });
        }
    }

    /// Marks the failed run as handled. It stays in the record, so that a concurrent write cannot revive it.
    pub(crate) fn settle_failure(&mut self) {
        if let Some(failure) = &mut self.failure {
            failure.is_settled = true;
            failure.words = "".into();
        }
    }

    /// A key that identifies the record's heartbeat. The record with the greater key wins a merge. If two
    /// records both wait for the same job's first heartbeat, the earlier record wins.
    pub(super) fn rank(&self) -> (Option<i64>, bool, i64, Option<u64>) {
        match self.last {
            Some(_) => (Some(self.order), false, 0, self.receiver),
            None => (self.replaces, true, self.order.saturating_neg(), None),
        }
    }

    pub(crate) fn merge(mut self, mut other: Self) -> Self {
        if other.rank() > self.rank() {
            std::mem::swap(&mut self, &mut other);
        }
        if other.rank() == self.rank() {
            self.is_missed |= other.is_missed;
            self.is_late |= other.is_late;
            // The flag describes one extension, so it does not carry over to a later one.
            let extension = |it: &Self| (it.extension, it.is_extension_used);
            (self.extension, self.is_extension_used) = extension(&self).max(extension(&other));
            other.stamps.iter().for_each(|at| self.add_stamp(*at));
            if other.earlier_runs.len() > self.earlier_runs.len() {
                self.earlier_runs = std::mem::take(&mut other.earlier_runs);
            }
        }
        self.merge_starts(&other);
        // A new job does not inherit the messages of a deleted one.
        if self.replaces.is_none() || self.replaces == other.replaces {
            self.last_log = JobMessage::later(self.last_log, other.last_log);
            self.last_failure = JobMessage::later(self.last_failure, other.last_failure);
        }
        self.failure = self.failure.max(other.failure);
        self
    }

    pub(super) fn add_stamp(&mut self, at: Wall) {
        if let Err(place) = self.stamps.binary_search(&at) {
            self.stamps.insert(place, at);
            self.stamps.truncate(STAMPS_MAX);
        }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut w = Writer::new();
        for at in &self.stamps {
            w.field(1, |w| w.signed(at.0));
        }
        if let Some(last) = &self.last {
            if !last.is_well {
                w.field_bytes(2, &[]);
            }
            if let Some(took) = last.took {
                w.field_number(3, micros(took));
            }
            w.field_bytes(4, last.words.as_bytes());
        }

        w.field(5, |w| w.signed(self.order));
        if let Some(receiver) = self.receiver {
            w.field_number(6, receiver);
        }
        if self.is_missed {
            w.field_bytes(7, &[]);
        }
        if !self.extension.is_zero() {
            w.field_number(8, micros(self.extension));
        }
        if let Some(failure) = &self.failure {
            w.field(9, |w| {
                w.signed(failure.order);
                w.number(u64::from(failure.is_settled));
                w.bytes(failure.words.as_bytes());
                if failure.is_overrun {
                    w.field_bytes(1, &[]);
                }
            });
        }
        if self.is_extension_used {
            w.field_bytes(10, &[]);
        }
        if self.is_late {
            w.field_bytes(13, &[]);
        }
        if let Some(count) = self.receipts {
            w.field_number(12, count.into());
        }
        if let Some(order) = self.replaces {
            w.field(11, |w| w.signed(order));
        }
        for start in &self.starts {
            w.field(14, |w| start.put(w));
        }
        for (tag, message) in [(15, &self.last_log), (16, &self.last_failure)] {
            if let Some(message) = message {
                w.field(tag, |w| message.put(w));
            }
        }
        for run in &self.earlier_runs {
            w.field(17, |w| run.put(w));
        }
        if !self.finishes.is_empty() {
            w.field(18, |w| self.finishes.put(w));
        }
        w.finish()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut r = Reader::new(bytes);
        let mut record = Self::default();
        let mut is_well = true;
        let mut took = None;
        let mut words = None;
        let mut order = None;

        while let Some((tag, mut field)) = r.field()? {
            match tag {
                1 => record.add_stamp(Wall(field.signed()?)),
                2 => is_well = false,
                3 => took = Some(Duration::from_micros(field.number()?)),
                4 => words = Some(field.rest_text()?.into()),
                5 => order = Some(field.signed()?),
                6 => record.receiver = Some(field.number()?),
                7 => record.is_missed = true,
                8 => record.extension = Duration::from_micros(field.number()?),
                9 => {
                    record.failure = Some(Failure {
                        order: field.signed()?,
                        is_settled: field.number()? != 0,
                        words: field.text()?.into(),
                        is_overrun: matches!(field.field()?, Some((1, _))),
                    });
                }
                10 => record.is_extension_used = true,
                13 => record.is_late = true,
                12 => record.receipts = Some(field.small("receipts")?),
                11 => record.replaces = Some(field.signed()?),
                14 => record.add_start(Start::get(field)?),
                15 => record.last_log = Some(JobMessage::get(field)?),
                16 => record.last_failure = Some(JobMessage::get(field)?),
                17 if record.earlier_runs.len() < JobRun::KEPT => {
                    record.earlier_runs.push(JobRun::get(field)?);
                }
                18 => record.finishes = Finishes::get(field)?,
                _ => {}
            }
        }

        if record.stamps.is_empty() {
            record.add_stamp(Wall(0));
        }
        record.order = order.unwrap_or(record.stamps[0].0);
        record.last = words.map(|words| Heartbeat {
            is_well,
            took,
            words,
        });
        Ok(record)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(is_well: bool) -> Heartbeat {
        Heartbeat {
            is_well,
            took: Some(Duration::from_millis(7)),
            words: "12 files ü".into(),
        }
    }

    fn merged(a: &Record, b: &Record) -> Record {
        let merged = a.clone().merge(b.clone());
        assert_eq!(merged, b.clone().merge(a.clone()));
        merged
    }

    #[test]
    fn records_round_trip() {
        let full = Record {
            stamps: vec![Wall(-3), Wall(9)],
            receiver: Some(4),
            receipts: Some(2),
            is_missed: true,
            is_late: true,
            is_extension_used: true,
            extension: Duration::from_secs(5),
            ..Record::after(None, run(false), Wall(9))
        };
        for record in [Record::expecting(Wall(1)), full.of_namesake(Wall(20)), full] {
            assert_eq!(Record::decode(&record.encode()), Ok(record));
        }
    }

    #[test]
    fn a_record_written_by_an_older_release_is_decoded() {
        let mut w = Writer::new();
        w.field(1, |w| w.signed(9));
        w.field_number(3, 7_000);
        w.field_bytes(4, "12 files ü".as_bytes());
        let expected = Record::after(None, run(true), Wall(9));
        assert_eq!(Record::decode(&w.finish()), Ok(expected));
    }

    #[test]
    fn a_new_heartbeat_wins_a_merge_even_if_the_receiving_nodes_clock_is_behind() {
        let mut old = Record::after(None, run(true), Wall(500));
        let new = Record::after(Some(&old), run(true), Wall(20));
        old.is_missed = true;
        assert_eq!(merged(&old, &new), new);
        let early = Record::expecting(Wall(800));
        let late = Record::expecting(Wall(900));
        assert_eq!(merged(&late, &new), new);
        assert_eq!(merged(&late, &early), early);
    }

    #[test]
    fn a_used_extension_does_not_use_up_a_later_one() {
        let extended = |seconds, is_extension_used| Record {
            extension: Duration::from_secs(seconds),
            is_extension_used,
            ..Record::after(None, run(true), Wall(1))
        };
        let used = extended(5, true);
        let later = extended(9, false);
        assert_eq!(merged(&used, &later), later);
        assert_eq!(merged(&used, &extended(5, false)), used);
    }

    #[test]
    fn a_failure_stays_pending_across_merges_until_the_failure_is_settled() {
        let mut failed = Record::after(None, run(false), Wall(1));
        let both = merged(&failed, &Record::after(None, run(true), Wall(2)));
        assert_eq!(both.pending_failure(), Some("12 files ü"));
        failed.settle_failure();
        assert_eq!(merged(&failed, &both).pending_failure(), None);
    }
}
