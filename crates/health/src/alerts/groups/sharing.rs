//! Decides which outages share the ring of a group's first message, and for how long.
//!
//! A pager rings once for each key. A later outage may use an existing key only if it may have begun at the
//! same moment as a related one ([`Causes::find`]). That cannot prove a common cause, so the sharing always
//! ends ([`Sharing::recheck_at`]), and whatever still fails then gets a new key.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::Wall;
use model::State;

use super::correlation::{CorrelationKey, correlation_keys};
use crate::alerts::record::{DeliveryRecord, Ring};
use crate::alerts::{Kind, Subject, after};
use crate::defect::Defect;
use crate::timing::{BOOT_WAIT, CLOCK_TOLERANCE, SHARING_MAX};

/// The time in which a target began to fail: from its last passed check to its first failed one.
#[derive(Clone, Copy, Debug)]
struct Moment {
    passed_at: Wall,
    failed_at: Wall,
}

impl Moment {
    /// When the target of an outage or gap began to fail; `None` if that is not known.
    fn of(subject: &Subject) -> Option<Self> {
        let onset = subject.onset?;
        // An outage that follows a gap has the gap's start, unless the target may have passed elsewhere since.
        let failed_at = match subject.incident(Kind::Outage) {
            Some(outage) if outage.began >= onset.passed_at => outage.began.min(onset.failed_at),
            _ => onset.failed_at,
        };

        Some(Self {
            passed_at: onset.passed_at,
            // A new owner estimates the first failed check, and dates it too early after extra checks.
            failed_at: failed_at.max(onset.passed_at),
        })
    }
}

/// What the delivery records of one group say about its ring.
#[derive(Debug, Default)]
pub(super) struct Sharing {
    /// When the first message was sent.
    rang_at: Option<Wall>,
    /// A target of the first message is down.
    is_cause_down: bool,
    /// When the last of the other targets of that message recovered.
    recovered_at: Option<Wall>,
    /// The time of the recheck, if it has been decided.
    recheck_at: Option<Wall>,
    /// Some record shares the ring, and has no time for its recheck yet.
    lacks_recheck: bool,
}

impl Sharing {
    pub(super) fn add(&mut self, record: &DeliveryRecord, subject: &Subject) {
        match record.ring {
            Ring::Shared => self.lacks_recheck = true,
            Ring::Recheck(at) => self.recheck_at = self.recheck_at.max(Some(at)),
            Ring::Own(at) => {
                self.rang_at = Some(self.rang_at.map_or(at, |other| other.min(at)));
                self.add_cause(record, subject);
            }
        }
    }

    /// Notes whether a target of the first message is still down, or when it recovered.
    fn add_cause(&mut self, record: &DeliveryRecord, subject: &Subject) {
        if subject.is_node || !record.is_about_latest_outage(subject) {
            return;
        }

        if subject.incident(Kind::Outage).is_some() {
            self.is_cause_down = true;
        } else if subject.state == State::Up {
            self.recovered_at = self.recovered_at.max(Some(subject.since));
        }
    }

    pub(super) const fn lacks_recheck(&self) -> bool {
        self.lacks_recheck
    }

    /// When the sharing ends, or has ended, according to what is known at `wall`. It lasts while a
    /// target of the first message is down, but at most [`SHARING_MAX`].
    pub(super) fn ends_at(&self, wall: Wall) -> Wall {
        // End it now if no first message is known. Do the same if a wrong clock has dated that message,
        // because it could otherwise be shared for any length of time.
        let latest_plausible = after(wall, CLOCK_TOLERANCE);
        let Some(rang_at) = self.rang_at.filter(|at| *at <= latest_plausible) else {
            return wall;
        };

        let limit = after(rang_at, SHARING_MAX);
        if self.is_cause_down {
            return limit;
        }
        self.recovered_at.unwrap_or(wall).min(wall).min(limit)
    }

    /// When the targets that have joined are checked again; `None` while the sharing lasts.
    pub(super) fn recheck_at(&self, wall: Wall) -> Option<Wall> {
        let ends_at = self.ends_at(wall);
        let computed = (ends_at <= wall).then(|| after(ends_at, BOOT_WAIT));

        // A stored time takes precedence, but one from a wrong clock must not postpone the recheck.
        let latest = after(wall, BOOT_WAIT + CLOCK_TOLERANCE);
        let decided = self.recheck_at.map(|at| at.min(latest));
        decided.or(computed)
    }

    /// The ring of a target that joins now; `None` if it is too late to join.
    pub(super) fn ring_for_joiner(&self, wall: Wall) -> Option<Ring> {
        match self.recheck_at(wall) {
            None => Some(Ring::Shared),
            Some(at) => (wall < at).then_some(Ring::Recheck(at)),
        }
    }

    /// Whether the target has outlasted a silence, a dependency or another ring since the first message.
    pub(super) fn is_outlasted_by(&self, subject: &Subject) -> bool {
        subject.resumed > self.rang_at
    }
}

/// The outages that a later one is compared with, by their possible causes. Each has the moment of its
/// failure and the key of its group.
#[derive(Debug, Default)]
pub(super) struct Causes(BTreeMap<CorrelationKey, Vec<(Moment, u64)>>);

impl Causes {
    /// Adds a target of a first message, or one that waits for its recheck. The latter stands in for the
    /// former, whose record is deleted once it has recovered, so that a booting rack rings only once more.
    pub(super) fn add(&mut self, record: &DeliveryRecord, subject: &Subject) {
        if record.ring == Ring::Shared || !record.is_about_latest_outage(subject) {
            return;
        }
        let Some(moment) = Moment::of(subject) else {
            return;
        };

        for key in correlation_keys(subject) {
            self.0.entry(key).or_default().push((moment, record.group));
        }
    }

    /// Keeps the outages of the groups that can be joined, and prepares them for [`Self::find`].
    pub(super) fn index(&mut self, is_joinable: impl Fn(u64) -> bool) {
        for outages in self.0.values_mut() {
            outages.retain(|(_, group)| is_joinable(*group));
            outages.sort_unstable_by_key(|(moment, group)| (moment.passed_at, *group));
            // A moment that lies within an earlier one overlaps nothing that the earlier one does not. Without
            // those, the rest is sorted by both ends.
            outages.dedup_by(|(later, _), (earlier, _)| later.failed_at <= earlier.failed_at);
        }
    }

    /// The keys of the groups that `subject` may join. Such a group has a target with a common
    /// correlation key, and the two may have failed at the same moment: neither passed a check
    /// after the other's first failed one.
    pub(super) fn find<'a>(
        &'a self,
        subject: &Subject,
        subjects: &'a BTreeMap<Arc<str>, Arc<Subject>>,
        defect: Option<Defect>,
    ) -> impl Iterator<Item = u64> + use<'a> {
        let own = Moment::of(subject);
        correlation_keys(subject)
            .into_iter()
            .filter_map(move |key| {
                let own = own?;
                let outages = self.0.get(&key)?;
                if !key.may_be_cause(subjects) {
                    return None;
                }

                // The moments are sorted by both ends. Of those that begin before this one ends, the last ends
                // latest, so no other can overlap if that one does not.
                let count = outages.partition_point(|(other, _)| other.passed_at <= own.failed_at);
                let (other, group) = outages[..count].last()?;
                let overlaps = own.passed_at <= other.failed_at;
                (overlaps || Defect::JoinsWithoutTest.is_in(defect)).then_some(*group)
            })
    }
}
