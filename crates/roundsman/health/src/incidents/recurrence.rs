//! Keeps a warning that comes and goes open, so that it does not cause a message each time.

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

/// Counts checks by target and topic; [`Next`] says what each count means.
///
/// A warning is *recurring* if it begins again within [`RECURRENCE_CHECKS`] checks of its end, as
/// when a latency hovers around its limit. It then ends only after as many clean checks in a row.
///
/// Whether a warning is recurring is stored with it. The counts are not, because losing one merely
/// costs a message or delays an end.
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

    /// Returns the `found` warning, unless the `stored` one is recurring and must stay open.
    pub(super) fn apply_check(
        &mut self,
        probed: &Probed,
        topic: Topic,
        stored: &TopicWarning,
        found: Assessment,
    ) -> TopicWarning {
        let key = (probed.slot, topic);
        let count = self.0.remove(&key);
        let check = Check::of(probed, &found);
        let change = Change::between(stored.warning.as_ref(), found.warning.as_ref());

        let next = if stored.is_recurring {
            Next::while_recurring(change, count, check)
        } else {
            Next::while_not_recurring(change, count, check)
        };
        if let Some(count) = next.count() {
            self.0.insert(key, count);
        }

        if matches!(next, Next::KeptOpen { .. }) {
            return stored.clone();
        }
        TopicWarning {
            warning: found.warning,
            is_recurring: matches!(next, Next::Recurring { .. }),
        }
    }
}

/// How a check counts towards the end of a warning.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Check {
    /// The check has passed without the cause of the warning.
    Clean,
    Inconclusive,
    /// The check has failed, or has not shown that the cause of the warning is gone.
    Unclean,
}

impl Check {
    const fn of(probed: &Probed, found: &Assessment) -> Self {
        match probed.result {
            CheckResult::Inconclusive(_) => Self::Inconclusive,
            _ if found.is_clean => Self::Clean,
            _ => Self::Unclean,
        }
    }
}

/// The state of a warning after a check.
#[derive(Clone, Copy, Debug)]
enum Next {
    /// `clean_checks` is `None` if no run of them has begun, or if this check has broken it.
    Recurring { clean_checks: Option<u8> },
    /// The check would end the warning, but it is recurring and needs more clean checks.
    KeptOpen { clean_checks: u8 },
    /// The warning has ended so recently that it would be recurring if it returned.
    RecentlyEnded { checks_since: u8 },
    /// There is nothing to count.
    Ordinary,
}

impl Next {
    /// `clean_before` is the number of clean checks before this `check`.
    fn while_recurring(change: Change, clean_before: Option<u8>, check: Check) -> Self {
        let is_clean = check == Check::Clean;
        let clean_checks = clean_before.unwrap_or(0) + u8::from(is_clean);

        match change {
            // An end without a clean check comes from a changed setting, and applies at once.
            Change::Ends if !is_clean => Self::Ordinary,
            Change::Ends if clean_checks < RECURRENCE_CHECKS => Self::KeptOpen { clean_checks },
            Change::Ends => Self::RecentlyEnded { checks_since: 0 },

            Change::Begins => Self::Recurring { clean_checks: None },
            Change::Neither if check == Check::Unclean => Self::Recurring { clean_checks: None },
            Change::Neither => Self::Recurring {
                // Stop counting at the limit, so that the count cannot overflow.
                clean_checks: Some(clean_checks.min(RECURRENCE_CHECKS)),
            },
        }
    }

    /// `checks_since_end` is set if the warning has ended recently.
    fn while_not_recurring(change: Change, checks_since_end: Option<u8>, check: Check) -> Self {
        let is_conclusive = check != Check::Inconclusive;
        let checks_since_end = checks_since_end.map(|checks| checks + u8::from(is_conclusive));
        let has_ended_recently = checks_since_end.is_some();

        match change {
            // A warning can recur only if a clean check has ended it, and not a changed setting.
            Change::Ends if check == Check::Clean => Self::RecentlyEnded { checks_since: 0 },
            Change::Ends => Self::Ordinary,
            Change::Begins if has_ended_recently => Self::Recurring { clean_checks: None },
            Change::Begins => Self::Ordinary,
            Change::Neither => match checks_since_end {
                Some(checks_since) if checks_since < RECURRENCE_CHECKS => {
                    Self::RecentlyEnded { checks_since }
                }
                _ => Self::Ordinary,
            },
        }
    }

    const fn count(self) -> Option<u8> {
        match self {
            Self::Recurring { clean_checks } => clean_checks,
            Self::KeptOpen { clean_checks } => Some(clean_checks),
            Self::RecentlyEnded { checks_since } => Some(checks_since),
            Self::Ordinary => None,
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
        let date =
            |warning: Option<&Warning>| warning.map_or(NEVER, |warning| warning.incident().began);
        match date(found).cmp(&date(stored)) {
            Ordering::Less => Self::Begins,
            Ordering::Greater => Self::Ends,
            Ordering::Equal => Self::Neither,
        }
    }
}
