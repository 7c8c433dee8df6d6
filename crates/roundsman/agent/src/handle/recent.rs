//! The results of a target's last checks, packed into one number for lists.

use health::{CheckRecord, CheckResult};

use crate::telemetry::statistics::RECENT;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mark {
    /// There was no check, or its result is unknown here.
    Missing,
    Passed,
    Failed,
    /// The check was inconclusive, or the zones disagree.
    Doubtful,
}

/// Two bits for each [`Mark`], with the newest in the lowest bits. Nodes exchange this number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Recent(pub(super) u64);

impl Recent {
    /// `records` begin with the oldest.
    pub(super) fn of(records: &[CheckRecord]) -> Self {
        Self::pack(records.iter().map(|record| match record.result {
            CheckResult::Passed => Mark::Passed,
            CheckResult::Failed(_) => Mark::Failed,
            CheckResult::Inconclusive(_) => Mark::Doubtful,
        }))
    }

    fn pack(marks: impl Iterator<Item = Mark>) -> Self {
        Self(marks.fold(0, |bits, mark| bits << 2 | mark as u64))
    }

    /// Oldest first.
    pub fn marks(self) -> [Mark; RECENT] {
        const ALL: [Mark; 4] = [Mark::Missing, Mark::Passed, Mark::Failed, Mark::Doubtful];
        std::array::from_fn(|at| ALL[(self.0 >> (2 * (RECENT - 1 - at))) as usize % ALL.len()])
    }

    /// Combines the results from two zones, which check at the same interval.
    pub(super) fn merge(self, other: Self) -> Self {
        let pairs = self.marks().into_iter().zip(other.marks());
        Self::pack(pairs.map(|pair| match pair {
            (Mark::Missing, mark) | (mark, Mark::Missing) => mark,
            (one, other) if one == other => one,
            _ => Mark::Doubtful,
        }))
    }
}
