//! Keeps a warning that comes and goes open, so that it does not cause a message each time.
//!
//! For example, a target whose latency hovers around its limit would be reported as slow and as
//! fast again every few checks. So a warning ends as soon as its cause is gone only the first time.
//! If it begins again within [`RECURRENCE_CHECKS`] checks, it is *recurring*, and ends only after
//! as many *clean* checks in a row. A check is clean if it passes without the cause of the warning.
//!
//! Whether a warning is recurring is stored with it. The counts are not, because losing one merely
//! costs a message or delays an end.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use base::{Slot, Wall};
use model::CheckResult;
use model::outcome::Probed;

use crate::alerts::Warning;

/// The checks within which a return makes a warning recurring, and the clean checks that then end
/// it.
const RECURRENCE_CHECKS: u8 = 20;

/// What a warning is about. A target has at most one warning of each topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Topic {
    Expiry,
    Latency,
}

/// A target's warning of one topic, if it has any.
#[derive(Clone, Debug, Default)]
pub(super) struct TopicWarning {
    pub(super) warning: Option<Warning>,
    pub(super) is_recurring: bool,
}

/// What one check means for a warning.
#[derive(Debug)]
pub(super) struct Assessment {
    /// The warning after this check, unless the stored one is recurring.
    pub(super) warning: Option<Warning>,
    /// Whether the check passed without the cause of the stored warning. A warning that ends
    /// without a clean check was ended by its setting, which takes effect at once.
    pub(super) is_clean: bool,
}

/// A count of checks by target and topic. What it counts depends on the warning:
///
/// - While the warning is recurring, the clean checks in a row.
/// - After the warning has ended, the checks since then. The count is dropped when it reaches
///   [`RECURRENCE_CHECKS`], so its presence means that the warning has ended recently.
#[derive(Debug, Default)]
pub(super) struct Recurrences(BTreeMap<(Slot, Topic), u8>);

impl Recurrences {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn forget(&mut self, slot: Slot) {
        self.0.remove(&(slot, Topic::Expiry));
        self.0.remove(&(slot, Topic::Latency));
    }

    /// Counts a check, and returns the warning after it. That is the one that the check has
    /// `found`, except that a `stored` warning that is recurring stays until it has had enough
    /// clean checks.
    pub(super) fn count_check(
        &mut self,
        probed: &Probed,
        topic: Topic,
        stored: &TopicWarning,
        found: Assessment,
    ) -> TopicWarning {
        let key = (probed.slot, topic);
        let is_conclusive = !matches!(probed.result, CheckResult::Inconclusive(_));
        let previous_count = self.0.remove(&key);
        let checks = previous_count.unwrap_or(0) + u8::from(is_conclusive);

        let change = Change::between(stored.warning.as_ref(), found.warning.as_ref());
        let (is_recurring, next_count) = match change {
            Change::Ends if stored.is_recurring && found.is_clean && checks < RECURRENCE_CHECKS => {
                // Keep the recurring warning, because it needs more clean checks.
                self.0.insert(key, checks);
                return stored.clone();
            }
            // Start to count the checks within which the warning may return.
            Change::Ends => (false, found.is_clean.then_some(0)),
            Change::Begins => {
                let has_ended_recently = previous_count.is_some();
                (stored.is_recurring || has_ended_recently, None)
            }
            Change::Neither if stored.is_recurring => {
                // An inconclusive check neither adds to the run of clean checks nor breaks it.
                let run_continues = found.is_clean || !is_conclusive;
                (true, run_continues.then_some(checks.min(RECURRENCE_CHECKS)))
            }
            Change::Neither => {
                let may_still_return = previous_count.is_some() && checks < RECURRENCE_CHECKS;
                (false, may_still_return.then_some(checks))
            }
        };
        if let Some(count) = next_count {
            self.0.insert(key, count);
        }

        TopicWarning {
            warning: found.warning,
            is_recurring,
        }
    }
}

/// What a check would do to the stored warning, if that were not recurring.
#[derive(Clone, Copy, Debug)]
enum Change {
    /// There was no warning, or the check has found a sooner expiry.
    Begins,
    /// The check has found no warning, or a later expiry.
    Ends,
    /// The warning is the same, or there is none before and after.
    Neither,
}

impl Change {
    fn between(stored: Option<&Warning>, found: Option<&Warning>) -> Self {
        // A warning is identified by its date: that of the expiry, or the time at which the target
        // became slow. Having no warning is like an expiry that never comes.
        const NEVER: Wall = Wall(i64::MAX);
        let date = |warning: Option<&Warning>| warning.map_or(NEVER, |it| it.incident().began);
        match date(found).cmp(&date(stored)) {
            Ordering::Less => Self::Begins,
            Ordering::Greater => Self::Ends,
            Ordering::Equal => Self::Neither,
        }
    }
}
