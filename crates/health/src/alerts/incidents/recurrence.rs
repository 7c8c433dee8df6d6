//! Keeps a warning that comes and goes open under one key.
//!
//! A warning ends as soon as its cause is gone. If it begins again within [`RECURRENCE_CHECKS`] checks, it is *recurring*,
//! and ends only after as many consecutive clean checks. That mark is stored with the warning. The counts are
//! not, because losing one merely costs a message or delays an end.

use std::collections::BTreeMap;

use base::{Slot, Wall};
use model::CheckResult;
use model::outcome::Probed;

use crate::alerts::Warning;

/// The checks within which a return makes a warning recurring, and the clean checks that then end it.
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
    /// Whether the check passed without the cause of the stored warning. A warning that ends without a clean
    /// check was ended by its setting, which takes effect at once.
    pub(super) is_clean: bool,
}

/// The consecutive clean checks of each recurring warning, and the checks since each recent end.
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
        let counted = self.0.remove(&key);
        let checks = counted.unwrap_or(0) + u8::from(is_conclusive);

        // Compare the warnings by their starts. The stored one ends if the check has found none, or
        // a later expiry. A warning begins if none was stored, or if the expiry is sooner.
        let ends = began(found.warning.as_ref()) > began(stored.warning.as_ref());
        let begins = began(found.warning.as_ref()) < began(stored.warning.as_ref());

        let needs_more_clean_checks =
            stored.is_recurring && found.is_clean && checks < RECURRENCE_CHECKS;
        if ends && needs_more_clean_checks {
            self.0.insert(key, checks);
            return stored.clone();
        }

        // A count is still running only if the previous warning ended recently.
        let has_returned = begins && counted.is_some();
        let is_recurring = !ends && (stored.is_recurring || has_returned);

        // Decide which count continues after this check, if any.
        let next_count = if ends {
            // Count the checks within which the warning may return.
            found.is_clean.then_some(0)
        } else if begins {
            None
        } else if is_recurring {
            // Count the consecutive clean checks.
            let continues = found.is_clean || !is_conclusive;
            continues.then_some(checks.min(RECURRENCE_CHECKS))
        } else {
            let may_return = counted.is_some() && checks < RECURRENCE_CHECKS;
            may_return.then_some(checks)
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

/// The start that identifies a warning. No warning counts as the latest start.
fn began(warning: Option<&Warning>) -> Wall {
    let incident = warning.map(Warning::incident);
    incident.map_or(Wall(i64::MAX), |incident| incident.began)
}
