//! Decides which outages share the ring of a group's first message, and for how long.
//!
//! An outage may join only if it is related to an outage of the group, and the two may have begun
//! at the same instant. That cannot prove a common cause, so the sharing always ends:
//!
//! 1. It lasts while a target of the first message is down, but at most [`SHARING_MAX`].
//! 2. The targets that have joined then get [`BOOT_WAIT`] to recover.
//! 3. Each then gets its recheck.

use std::collections::BTreeMap;

use base::Wall;
use model::State;
use model::alerting::{Kind, Subject, after};

use super::correlation::{CorrelationKey, correlation_keys};
use crate::alerts::alert::{DeliveryRecord, Ring};
use crate::alerts::subjects::Subjects;
use crate::defect::Defect;
use crate::timing::{BOOT_WAIT, CLOCK_TOLERANCE, SHARING_MAX};

/// The range of time in which a target began to fail: after its last passed check, and no later
/// than its first failed one.
#[derive(Clone, Copy, Debug)]
struct OnsetRange {
    passed_at: Wall,
    failed_at: Wall,
}

impl OnsetRange {
    /// The range in which the target of an outage or gap began to fail; `None` if it is not known.
    fn of(subject: &Subject) -> Option<Self> {
        let onset = subject.onset?;
        let failed_at = failing_since(subject, onset.passed_at, onset.failed_at);

        Some(Self {
            passed_at: onset.passed_at,
            // A target's new owner only estimates the first failed check, and may put it before the
            // last pass. Keep the two ends in order.
            failed_at: failed_at.max(onset.passed_at),
        })
    }

    /// Whether this range begins no later than `other` ends. Two ranges overlap if that holds both
    /// ways.
    fn begins_by_end_of(self, other: Self) -> bool {
        self.passed_at <= other.failed_at
    }
}

/// The time from which a target counts as failing, given its last passed check and its first failed
/// one. Normally that is `failed_at`. An outage that follows a gap is dated from the start of the
/// gap, and that earlier time counts unless the target has passed a check since, or another node is
/// assumed to have seen it pass.
fn failing_since(subject: &Subject, passed_at: Wall, failed_at: Wall) -> Wall {
    match subject.incident(Kind::Outage) {
        Some(outage) if outage.began >= passed_at => outage.began.min(failed_at),
        _ => failed_at,
    }
}

/// What the delivery records of one group say about its ring.
#[derive(Debug, Default)]
pub(super) struct Sharing {
    /// When the first message was sent.
    rang_at: Option<Wall>,
    /// A target of the first message is down.
    is_first_target_down: bool,
    /// The latest recovery of a target of the first message.
    recovered_at: Option<Wall>,
    /// The time of the recheck, if a delivery record has it already.
    stored_recheck: Option<Wall>,
    /// Some target has joined, and its record has no time for the recheck yet.
    has_joiner_without_recheck: bool,
}

impl Sharing {
    /// Takes one of the group's delivery records into account.
    pub(super) fn add(&mut self, record: &DeliveryRecord, subject: &Subject) {
        match record.ring {
            Ring::Shared => self.has_joiner_without_recheck = true,
            Ring::Recheck(at) => self.stored_recheck = self.stored_recheck.max(Some(at)),
            Ring::Own(at) => {
                self.rang_at = Some(self.rang_at.map_or(at, |other| other.min(at)));
                self.add_first_target(record, subject);
            }
        }
    }

    /// Notes whether a target of the first message is still down, or when it recovered.
    fn add_first_target(&mut self, record: &DeliveryRecord, subject: &Subject) {
        if subject.is_node || !record.is_about_latest_outage(subject) {
            return;
        }

        if subject.incident(Kind::Outage).is_some() {
            self.is_first_target_down = true;
        } else if subject.state == State::Up {
            self.recovered_at = self.recovered_at.max(Some(subject.since));
        }
    }

    pub(super) const fn has_joiner_without_recheck(&self) -> bool {
        self.has_joiner_without_recheck
    }

    /// Until when later outages share the group's ring.
    ///
    /// If a gateway's outage rang at 10:00 and the gateway recovers at 10:05, the sharing ends at
    /// 10:05. If the gateway stays down, the sharing ends [`SHARING_MAX`] after 10:00.
    pub(super) fn ends_at(&self, wall: Wall) -> Wall {
        let Some(rang_at) = self.rang_at else {
            // No target of the first message is left, so the sharing ends now.
            return wall;
        };
        // A ring in the future comes from a wrong clock. End the sharing now, or it could last
        // without limit.
        let is_in_future = rang_at > after(wall, CLOCK_TOLERANCE);
        if is_in_future {
            return wall;
        }

        let latest_end = after(rang_at, SHARING_MAX);
        if self.is_first_target_down {
            latest_end
        } else {
            let recovered_at = self.recovered_at.unwrap_or(wall).min(wall);
            recovered_at.min(latest_end)
        }
    }

    /// When the targets that have joined are checked again; `None` while the sharing lasts.
    pub(super) fn recheck_at(&self, wall: Wall) -> Option<Wall> {
        let ends_at = self.ends_at(wall);
        let computed = (ends_at <= wall).then(|| after(ends_at, BOOT_WAIT));

        // A stored time takes precedence, but one from a wrong clock must not postpone the recheck.
        let latest = after(wall, BOOT_WAIT + CLOCK_TOLERANCE);
        let stored = self.stored_recheck.map(|at| at.min(latest));
        stored.or(computed)
    }

    /// Whether a new outage may still join the group, which it may until the recheck is due.
    pub(super) fn accepts_joiners(&self, wall: Wall) -> bool {
        self.ring_for_joiner(wall).is_some()
    }

    /// The ring of a target that joins now; `None` if it is too late to join.
    pub(super) fn ring_for_joiner(&self, wall: Wall) -> Option<Ring> {
        match self.recheck_at(wall) {
            None => Some(Ring::Shared),
            Some(at) => (wall < at).then_some(Ring::Recheck(at)),
        }
    }

    /// Whether another explanation for the target's failure has ended since the group's first
    /// message: a silence, a dependency's outage, or another shared ring. A target that still fails
    /// after that must ring, instead of joining this group.
    pub(super) fn has_suppression_ended_since_ring(&self, subject: &Subject) -> bool {
        subject.outlasted_end > self.rang_at
    }
}

/// The notified outages that a new one is compared with, by their possible causes. Each is given by
/// the range in which it began, and the key of its group.
///
/// After [`Self::retain_and_sort`], each list is sorted by start, and no range lies within an
/// earlier one. The ends are therefore ascending too.
#[derive(Debug, Default)]
pub(super) struct OutagesByCause {
    lists: BTreeMap<CorrelationKey, Vec<(OnsetRange, u64)>>,
    /// Some tracked target depends on another. If not, no target can be the cause of another's
    /// outage, which saves a list for each.
    has_dependents: bool,
}

impl OutagesByCause {
    pub(super) const fn new(has_dependents: bool) -> Self {
        Self {
            lists: BTreeMap::new(),
            has_dependents,
        }
    }

    /// Adds the outage of `record` under each of its possible causes, if it was in a first message
    /// or waits for its recheck.
    ///
    /// The second case matters while a rack boots. The targets of the first message have recovered,
    /// and their records are deleted. A target that goes down only now can still join through one
    /// that waits for its recheck, so that the rack rings only once more.
    pub(super) fn add(&mut self, record: &DeliveryRecord, subject: &Subject) {
        if record.ring == Ring::Shared || !record.is_about_latest_outage(subject) {
            return;
        }
        let Some(range) = OnsetRange::of(subject) else {
            return;
        };

        for cause in correlation_keys(subject) {
            let is_target = matches!(cause, CorrelationKey::Target(_));
            if self.has_dependents || !is_target {
                let outages = self.lists.entry(cause).or_default();
                outages.push((range, record.group));
            }
        }
    }

    /// Keeps the outages of the groups that can be joined, and prepares them for searching.
    pub(super) fn retain_and_sort(&mut self, is_joinable: impl Fn(u64) -> bool) {
        for outages in self.lists.values_mut() {
            outages.retain(|(_, group)| is_joinable(*group));
            outages.sort_unstable_by_key(|(range, group)| (range.passed_at, *group));
            // Drop each range that lies within an earlier one, because whatever overlaps it
            // overlaps that one too. The remaining ranges are sorted by their ends as well as their
            // starts.
            outages.dedup_by(|(later, _), (earlier, _)| later.failed_at <= earlier.failed_at);
        }
    }

    /// The keys of the groups that `subject` may join, at most one for each of its possible causes,
    /// such as its subnet.
    ///
    /// A group qualifies if one of its outages has the same possible cause, and the two outages may
    /// have begun at the same moment.
    pub(super) fn groups_with_same_cause<'a>(
        &'a self,
        subject: &Subject,
        all_subjects: &'a Subjects,
        defect: Option<Defect>,
    ) -> impl Iterator<Item = u64> + use<'a> {
        let onset = OnsetRange::of(subject);
        correlation_keys(subject)
            .into_iter()
            .filter_map(move |cause| {
                // A target joins no group unless it is known when the target began to fail.
                let onset = onset?;
                let outages = self.lists.get(&cause)?;
                // A dependency that the targets share can be the cause only while it is down.
                if !cause.may_be_cause(all_subjects) {
                    return None;
                }
                group_with_overlapping_onset(outages, onset, defect)
            })
    }
}

/// The group of one of the sorted `outages` whose range overlaps `onset`, if there is one.
fn group_with_overlapping_onset(
    outages: &[(OnsetRange, u64)],
    onset: OnsetRange,
    defect: Option<Defect>,
) -> Option<u64> {
    // Two ranges overlap if each begins before the other ends.
    let &(other, group) = last_begun_by_end_of(outages, onset)?;
    if Defect::JoinsWithoutTest.is_in(defect) {
        return Some(group);
    }
    onset.begins_by_end_of(other).then_some(group)
}

/// The last of the sorted `outages` whose range begins no later than `onset` ends. Later ones
/// cannot overlap `onset`, and earlier ones end sooner. So if any overlaps it, this one does.
fn last_begun_by_end_of(
    outages: &[(OnsetRange, u64)],
    onset: OnsetRange,
) -> Option<&(OnsetRange, u64)> {
    let begun = outages.partition_point(|(other, _)| other.begins_by_end_of(onset));
    outages[..begun].last()
}
