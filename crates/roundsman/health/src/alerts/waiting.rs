//! Decides which due alerts wait for others, so that one cause gives few messages.
//!
//! If a switch fails, fifty targets go down within seconds. The first alert therefore waits for
//! other targets that are failing. Likewise, a recovery waits for the targets that were reported
//! down in the same message. Neither waits longer than [`BATCH_WAIT_MAX`]. An alert that waits is
//! found again by the next evaluation.
//!
//! A [`Survey`] summarizes the due alerts slice by slice. Start reading at
//! [`Alerts::decide_waiting`], which draws the conclusion.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::{Duration, Time, Wall};

use super::cursor::Cursor;
use super::delivery::{Alert, Delivery, Priority};
use super::due::Due;
use super::sorting::SortingTurn;
use super::{Act, Alerts, Kind, Sink, Subject, after};
use crate::timing::{BATCH_WAIT_MAX, OVERDUE, PEER_VERDICT_WAIT, POLL_EVERY, RECHECK};

/// What decides whether alerts wait for others. It covers only those that have not been attempted.
#[derive(Debug, Default)]
pub(super) struct Survey {
    has_outages: bool,
    /// The alert about some outage has been due for [`OVERDUE`].
    is_any_overdue: bool,
    /// How many targets have just gone down, and the longest `falls_in` among them.
    recently_down_count: usize,
    longest_fall: Duration,
    has_outage_recoveries: bool,
    /// The longest `rises_in` of a recovered target whose group expects further recoveries.
    longest_rise: Duration,
    /// `None` unless both problems and recoveries are due, because nothing can be blocked then.
    blocking: Option<Blocking>,
}

/// The incidents with a due problem, and those with a due recovery. One that has both belongs to a
/// target or node that has recovered and failed again. The new alert is held until the recovery has
/// been attempted, so that the sink receives them in order.
#[derive(Debug, Default)]
struct Blocking {
    problems: BTreeSet<(Arc<str>, Kind)>,
    recoveries: BTreeSet<(Arc<str>, Kind)>,
}

impl Blocking {
    fn add(&mut self, alert: &Alert) {
        match alert.act {
            Act::Begins => self.problems.insert(alert.incident()),
            Act::Ends => self.recoveries.insert(alert.incident()),
            Act::Repeats | Act::Acknowledges => false,
        };
    }

    fn has_failed_again(&self, alert: &Alert) -> bool {
        let incident = alert.incident();
        self.recoveries.contains(&incident) && self.problems.contains(&incident)
    }
}

impl Survey {
    /// Starts a survey of the `due` alerts.
    pub(super) fn new(due: &[Alert]) -> Self {
        let has_act = |act| due.iter().any(|alert| alert.act == act);
        let may_block = has_act(Act::Begins) && has_act(Act::Ends);
        Self {
            blocking: may_block.then(Blocking::default),
            ..Self::default()
        }
    }

    fn add_outage(&mut self, sink: &Sink, alert: &Alert, subject: Option<&Subject>, wall: Wall) {
        self.has_outages = true;
        let Some(subject) = subject else {
            return;
        };

        let due_at = outage_alert_due_at(sink, alert, subject);
        self.is_any_overdue |= due_at.is_some_and(|due_at| after(due_at, OVERDUE) <= wall);

        if has_just_gone_down(alert, subject, wall) {
            self.recently_down_count += 1;
            self.longest_fall = self.longest_fall.max(subject.falls_in);
        }
    }

    fn add_recovery(&mut self, turn: &SortingTurn<'_>, alert: &Alert, subject: Option<&Subject>) {
        self.has_outage_recoveries = true;

        let group = alert.record.group;
        let has_late_recovery = turn.due.groups_with_late_recoveries.contains(&group);
        let may_more_follow = has_late_recovery || turn.delivery.is_open(group);
        if let Some(subject) = subject
            && may_more_follow
        {
            self.longest_rise = self.longest_rise.max(subject.rises_in);
        }
    }

    /// Whether the outages suggest that more targets are about to go down: at least two have just
    /// gone down, and not all targets have been checked since.
    ///
    /// This node cannot see the failing checks of other nodes. It therefore waits for `falls_in`,
    /// which is about one check interval, in which they would notice a failure with the same cause.
    fn may_be_mass_outage(&self, waited: Duration) -> bool {
        self.recently_down_count >= 2 && waited < self.longest_fall
    }

    /// Whether other members of a recovery's group are still down, and may not have had the time
    /// that a target needs to be marked as up.
    fn expects_more_recoveries(&self, waited: Duration) -> bool {
        waited < self.longest_rise
    }
}

/// Which of the alerts that have not been attempted yet are held back.
#[derive(Debug)]
pub(super) struct Waiting {
    /// Outage alerts wait, because more are likely to follow.
    holds_outages: bool,
    /// The recoveries of outages wait for the rest of their group.
    holds_recoveries: bool,
    blocking: Option<Blocking>,
}

impl Waiting {
    /// The priority of the message for `alert`, or `None` if the alert is held back. An alert that
    /// is known to have been attempted is never held back.
    pub(super) fn priority_unless_held(
        &self,
        alert: &Alert,
        is_attempted: bool,
    ) -> Option<Priority> {
        if is_attempted {
            return Some(usual_priority(alert));
        }

        let blocking = self.blocking.as_ref();
        let has_failed_again = blocking.is_some_and(|blocking| blocking.has_failed_again(alert));
        if self.holds(alert, has_failed_again) {
            None
        } else if has_failed_again && alert.act == Act::Ends {
            // This recovery is urgent, because the alert about the new failure waits for it.
            Some(Priority::BlockingRecovery)
        } else {
            Some(usual_priority(alert))
        }
    }

    /// Whether `alert`, which has not been attempted yet, must wait. If its subject has recovered
    /// and `has_failed_again`, the new alert waits for the recovery, so the recovery must not wait.
    fn holds(&self, alert: &Alert, has_failed_again: bool) -> bool {
        let is_outage = alert.record.kind == Kind::Outage;
        match alert.act {
            Act::Begins => has_failed_again || (is_outage && self.holds_outages),
            Act::Ends => !has_failed_again && is_outage && self.holds_recoveries,
            Act::Repeats | Act::Acknowledges => false,
        }
    }
}

/// The priority of an alert for which no other alert waits.
fn usual_priority(alert: &Alert) -> Priority {
    let record = &alert.record;
    // An alert that must be sent again has `is_delivered` reset, and is not a reminder.
    let is_reminder = record.delivery_count > 0 && record.is_delivered;
    match alert.act {
        Act::Begins if record.kind == Kind::Outage && !is_reminder => Priority::Outage,
        Act::Ends => Priority::Recovery,
        Act::Begins | Act::Repeats | Act::Acknowledges => Priority::Routine,
    }
}

impl Alerts {
    /// Adds one slice of the due alerts to `survey`.
    pub(super) fn add_to_survey(
        &self,
        survey: &mut Survey,
        slice: &[Alert],
        turn: &SortingTurn<'_>,
    ) {
        let delivery = &*turn.delivery;
        let mut subjects = Cursor::new(&self.subjects);
        for alert in slice.iter().filter(|alert| delivery.is_unattempted(alert)) {
            if let Some(blocking) = &mut survey.blocking {
                blocking.add(alert);
            }

            // Warnings have a separate wait, in `warnings.rs`.
            if alert.record.kind != Kind::Outage {
                continue;
            }

            let subject = subjects.find(&alert.id).map(Arc::as_ref);
            match alert.act {
                Act::Begins => survey.add_outage(turn.sink, alert, subject, turn.wall),
                Act::Ends => survey.add_recovery(turn, alert, subject),
                Act::Repeats | Act::Acknowledges => {}
            }
        }
    }

    /// Decides from the finished `survey` which new alerts wait briefly, so that related ones can
    /// share one message, and schedules another evaluation for them.
    pub(super) fn decide_waiting(&mut self, survey: Survey, turn: &mut SortingTurn<'_>) -> Waiting {
        let holds_outages = self.decide_outages_wait(&survey, turn);
        let holds_recoveries = decide_recoveries_wait(&survey, turn.delivery, turn.now);
        if holds_outages || holds_recoveries {
            self.evaluate_at(turn.now + POLL_EVERY);
        }

        Waiting {
            holds_outages,
            holds_recoveries,
            blocking: survey.blocking,
        }
    }

    /// Returns whether the new outage alerts should wait, so that further ones can share their
    /// message. Starts or clears the timer that limits the wait.
    fn decide_outages_wait(&mut self, survey: &Survey, turn: &mut SortingTurn<'_>) -> bool {
        let since = &mut turn.delivery.outages_waiting_since;
        if !survey.has_outages {
            *since = None;
            return false;
        }

        time_waited_if_below_max(since, turn.now).is_some_and(|waited| {
            are_more_alerts_imminent(turn.sink, turn.due, waited, turn.wall)
                || self.waits_for_suspected_outages(survey, waited, turn)
        })
    }

    /// Whether the new outage alerts wait because further outages are suspected.
    fn waits_for_suspected_outages(
        &mut self,
        survey: &Survey,
        waited: Duration,
        turn: &SortingTurn<'_>,
    ) -> bool {
        // A mere suspicion is no reason to delay an alert that is overdue. Only a cluster needs
        // this rule: each node that takes over the sending restarts the batching timer, which could
        // delay an alert again and again.
        let is_clustered = self.members.is_some();
        if is_clustered && survey.is_any_overdue {
            return false;
        }

        survey.may_be_mass_outage(waited)
            || self.has_just_seen_failing_checks(turn.now, turn.is_any_target_failing)
    }

    /// Whether a target that is not marked as down yet is failing on this node, or was a moment
    /// ago. That moment lets the outages that peers find at the same time arrive. Updates
    /// `failing_seen_at`.
    fn has_just_seen_failing_checks(
        &mut self,
        now: Time,
        is_any_target_failing: &dyn Fn() -> bool,
    ) -> bool {
        if is_any_target_failing() {
            self.failing_seen_at = Some(now);
        }
        self.failing_seen_at
            .is_some_and(|at| now.since(at) < PEER_VERDICT_WAIT)
    }
}

/// Returns whether the recoveries of outages should wait, so that further ones can share their
/// message. Starts or clears the timer that limits the wait.
fn decide_recoveries_wait(survey: &Survey, delivery: &mut Delivery, now: Time) -> bool {
    let since = &mut delivery.recoveries_waiting_since;
    if !survey.has_outage_recoveries {
        *since = None;
        return false;
    }

    time_waited_if_below_max(since, now)
        .is_some_and(|waited| survey.expects_more_recoveries(waited))
}

/// When the alert about a failing target became due. Returns `None` for a gap or a lost node, whose
/// alert becomes due only some time after the start in its record.
fn outage_alert_due_at(sink: &Sink, alert: &Alert, subject: &Subject) -> Option<Wall> {
    if subject.is_unchecked || subject.is_node {
        return None;
    }
    let sink_delay = sink.after;
    let delay_ends_at = after(alert.record.began, sink_delay);
    // If the outage began as a gap, the target may have gone down only after the delay ended.
    let went_down_at = subject.since;
    Some(delay_ends_at.max(went_down_at))
}

/// Whether the outage of `alert` began within [`BATCH_WAIT_MAX`].
fn has_just_gone_down(alert: &Alert, subject: &Subject, wall: Wall) -> bool {
    // The record of an outage that follows a gap has the gap's start, so use the start of the
    // target's latest outage if that is later.
    let went_down = subject.outages.starts().next();
    let began = went_down.map_or(alert.record.began, |at| at.max(alert.record.began));
    after(began, BATCH_WAIT_MAX) > wall
}

/// Returns how long some alerts have waited; `None` if the wait has reached [`BATCH_WAIT_MAX`].
/// Sets `since` at the first call.
fn time_waited_if_below_max(since: &mut Option<Time>, now: Time) -> Option<Duration> {
    let waited = now.since(*since.get_or_insert(now));
    (waited < BATCH_WAIT_MAX).then_some(waited)
}

/// Whether the evaluation has found alerts that are about to become due, and that new outage alerts
/// should wait for. They have `waited` this long so far.
fn are_more_alerts_imminent(sink: &Sink, due: &Due, waited: Duration, wall: Wall) -> bool {
    // If another alert becomes due soon because its delay (`sink.after`) ends, wait for that alert.
    let is_soon = |next| !sink.after.is_zero() && next <= after(wall, BATCH_WAIT_MAX - waited);

    // The other alerts may also wait for the matching of silences, or for the result of a check.
    due.is_incomplete
        || due.awaits_rechecks
        || (due.awaits_checks && waited < RECHECK)
        || due.next_due_at.is_some_and(is_soon)
}
