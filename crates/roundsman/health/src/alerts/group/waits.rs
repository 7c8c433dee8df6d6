//! Lets the changes of a group wait for each other, so that one message reports them all.
//!
//! A *change* is a member's recovery, or an alert that a target has joined or is now confirmed as down.

use base::{Duration, Wall};
use model::State;
use model::alerting::{Act, CERTAIN, Kind, Subject, after};

use crate::alerts::agenda::lower;
use crate::alerts::alert::{Alert, DeliveryRecord};
use crate::timing::{
    BATCH_WAIT_MAX, CLOCK_TOLERANCE, GATHER, GROUP_QUIET, OVERDUE, RECOVERIES_WAIT_MAX,
};

/// A smaller group causes few messages even if its targets recover one by one.
const LARGE_GROUP: usize = 5;

/// What the outages of one group say about the changes that may follow.
#[derive(Debug, Default)]
pub(super) struct Outlook {
    /// The number of delivery records.
    size: usize,
    /// The first failed check of any member.
    first_failed_at: Option<Wall>,
    /// The last passed check of any member.
    last_passed_at: Option<Wall>,
    /// Some member has an unconfirmed outage, whose confirmation would cause another alert.
    has_unconfirmed_member: bool,
}

impl Outlook {
    pub(super) fn add(&mut self, record: &DeliveryRecord, subject: &Subject) {
        self.size += 1;
        if let Some(onset) = subject.onset {
            lower(&mut self.first_failed_at, onset.failed_at);
            self.last_passed_at = self.last_passed_at.max(Some(onset.passed_at));
        }
        let outage = subject.incident(Kind::Outage);
        self.has_unconfirmed_member |=
            outage.is_some_and(|outage| outage.level < CERTAIN && record.level < CERTAIN);
    }

    /// How long `alert` may wait for more changes of this group; `None` if it must not.
    /// `sink_delay` is the sink's `after`.
    pub(super) fn wait_of_alert(
        &self,
        alert: &Alert,
        subject: &Subject,
        sink_delay: Duration,
    ) -> Option<Wait> {
        // A first alert has the key of an existing group only if it is joining that group.
        let is_joining = alert.is_first;
        // Confirming an outage resets `delivery_count` to 0. A reminder has a higher count, and never waits.
        let is_confirmation = alert.record.delivery_count == 0;
        let may_wait = is_joining || (is_confirmation && self.has_unconfirmed_member);
        // A job has no first failed check, and so never waits.
        let onset = subject.onset.filter(|_| may_wait)?;

        let delay = if is_joining {
            sink_delay
        } else {
            Duration::ZERO
        };
        // If a gap began at 10:00 and the target is found down at 10:05, that alert is due only then.
        let became_due = after(alert.record.began, delay).max(subject.since);

        let cause_began = self.cause_began_at(onset.failed_at);
        let expected_by = others_expected_by(subject, cause_began, became_due, delay);
        // Targets that fail in the same way go down within one interval of each other, so a longer
        // wait gains nothing.
        let longest_wait = (subject.interval + GATHER).max(OVERDUE);
        Some(Wait {
            last_change: became_due,
            quiet_at: after(became_due, GROUP_QUIET),
            deadline: expected_by.min(after(became_due, longest_wait)),
        })
    }

    /// Estimates when the group's cause began: at the first failed check of any member, or of a
    /// further target that first failed at `failed_at`.
    fn cause_began_at(&self, failed_at: Wall) -> Wall {
        let earliest = self
            .first_failed_at
            .map_or(failed_at, |at| at.min(failed_at));
        // A node that takes over a failing target only estimates the first failed check, perhaps
        // too early. The cause cannot have begun before a member last passed a check.
        self.last_passed_at.map_or(earliest, |at| at.max(earliest))
    }
}

/// The waits of one group in one evaluation.
#[derive(Debug, Default)]
pub(super) struct Waits {
    /// `None` unless some target joins, or is confirmed as down.
    alerts: Option<Wait>,
    /// `None` unless some recovery can wait.
    recoveries: Option<Wait>,
}

impl Waits {
    pub(super) const fn has_alerts(&self) -> bool {
        self.alerts.is_some()
    }

    pub(super) fn add_alert(&mut self, wait: Wait) {
        self.alerts = Some(wait.merged_with(self.alerts));
    }

    /// Extends the wait of the recoveries, because a member has recovered at `at`.
    pub(super) fn add_recovery(&mut self, subject: &Subject, at: Wall) {
        let wait = Wait {
            last_change: at,
            // Machines that boot together are found to be up at their own next checks.
            quiet_at: after(at, subject.falls_in.clamp(GROUP_QUIET, GROUP_QUIET * 2)),
            deadline: after(at, RECOVERIES_WAIT_MAX),
        };
        self.recoveries = Some(wait.merged_with(self.recoveries));
    }

    /// Until when the changes with this `act` wait; `None` if they are sent now. `is_open` says
    /// that a member still fails.
    pub(super) fn until(
        &self,
        act: Act,
        outlook: &Outlook,
        is_open: bool,
        wall: Wall,
    ) -> Option<Wall> {
        // All members have recovered just as further targets join. The recoveries would close the
        // key, so the alerts about those targets are sent at once, and the recoveries wait.
        let must_alerts_go_first = !is_open && self.alerts.is_some() && self.recoveries.is_some();
        let may_have_many_recoveries = is_open && outlook.size >= LARGE_GROUP;

        let wait = match act {
            Act::Begins if !must_alerts_go_first => self.alerts,
            Act::Ends if must_alerts_go_first || may_have_many_recoveries => self.recoveries,
            Act::Begins | Act::Ends | Act::Repeats | Act::Acknowledges => None,
        };
        wait?.pending_until(wall)
    }
}

/// Changes that wait until no further one has come for a while.
#[derive(Clone, Copy, Debug)]
pub(super) struct Wait {
    last_change: Wall,
    /// When the wait ends if nothing else changes.
    quiet_at: Wall,
    /// When the wait ends even if changes keep coming.
    deadline: Wall,
}

impl Wait {
    /// Combines two waits: a later change extends the wait, but not beyond the earlier deadline.
    fn merged_with(self, other: Option<Self>) -> Self {
        let other = other.unwrap_or(self);
        Self {
            last_change: self.last_change.max(other.last_change),
            quiet_at: self.quiet_at.max(other.quiet_at),
            deadline: self.deadline.min(other.deadline),
        }
    }

    /// When the wait ends; `None` if it is over. It also counts as over if the last change seems to
    /// be in the future, because a wrong clock must not delay an alert.
    fn pending_until(self, wall: Wall) -> Option<Wall> {
        let end = self.quiet_at.min(self.deadline);
        let is_plausible = self.last_change <= after(wall, CLOCK_TOLERANCE);
        (is_plausible && wall < end).then_some(end)
    }
}

/// Whether a recovery may wait for others of its group, which it may only while the target is up.
/// If a shop has failed again, for example, its new alert cannot be sent before this recovery.
pub(super) fn may_recovery_wait(recovery: &Alert, subject: &Subject) -> bool {
    let is_up = subject.state == State::Up && !subject.is_gone;
    // A target stays `Up` during a gap, which is an incident of the kind `Outage`.
    let is_in_new_gap = ends_gap(recovery, subject) && subject.incident(Kind::Outage).is_some();
    is_up && !is_in_new_gap
}

/// Whether the `recovery` of a target that is up ends a gap, which leaves the state unchanged.
pub(super) fn ends_gap(recovery: &Alert, subject: &Subject) -> bool {
    subject.since < recovery.record.began
}

/// Estimates when all targets that broke together with `subject` will have their alerts due.
///
/// For example, a gateway fails at 10:00 (`cause_began`), and the targets behind it take up to two
/// minutes to be marked as down. Their alerts are then expected shortly after 10:02, plus the time
/// by which the sink delays alerts. `became_due` is when the alert about `subject` could first have
/// been sent.
fn others_expected_by(
    subject: &Subject,
    cause_began: Wall,
    became_due: Wall,
    sink_delay: Duration,
) -> Wall {
    // A broken target is marked as down within `down_within`, and the nodes report within `GATHER`.
    let usual_time_to_alert = subject.down_within + GATHER + sink_delay;
    let usually_due_by = after(cause_began, usual_time_to_alert);
    let is_on_time = became_due <= usually_due_by;
    if is_on_time {
        return usually_due_by;
    }

    // This alert is late, so allow the other targets one more check.
    let time_for_one_more_check = subject.falls_in;
    after(became_due, time_for_one_more_check.min(BATCH_WAIT_MAX))
}
