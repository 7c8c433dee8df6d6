//! Decides which outages and recoveries wait for others.
//!
//! If a switch fails, fifty targets go down within seconds. The first alert therefore waits for
//! other targets that are failing. Likewise, a recovery waits for the targets that were reported
//! down in the same message. Neither waits longer than [`BATCH_WAIT_MAX`].

use std::collections::BTreeSet;
use std::sync::Arc;

use base::{Duration, Time, Wall};
use model::alerting::{Act, Kind, Sink, Subject, after};

use super::{Queue, Upstream};
use crate::alerts::alert::{Alert, Priority};
use crate::alerts::context::Context;
use crate::alerts::route::Due;
use crate::alerts::subjects::Cursor;
use crate::timing::{BATCH_WAIT_MAX, OVERDUE, PEER_VERDICT_WAIT, POLL_EVERY, RECHECK};

/// Since when new outages, and the recoveries of outages, have waited for others.
#[derive(Debug, Default)]
pub(super) struct Timers {
    outages: Option<Time>,
    recoveries: Option<Time>,
}

impl Timers {
    pub(super) const fn reset(&mut self, act: Act) {
        match act {
            Act::Begins => self.outages = None,
            Act::Ends => self.recoveries = None,
            Act::Repeats | Act::Acknowledges => {}
        }
    }
}

/// What decides whether alerts wait for others. It covers only those that have not been attempted.
#[derive(Debug, Default)]
pub(in crate::alerts) struct Survey {
    has_outages: bool,
    /// The alert about some outage has been due for [`OVERDUE`].
    is_any_overdue: bool,
    /// How many targets have just gone down, and the longest `falls_in` among them.
    recently_down_count: usize,
    longest_fall: Duration,
    has_outage_recoveries: bool,
    /// The longest `rises_in` of a recovered target whose group expects further recoveries.
    longest_rise: Duration,
    /// The groups with a recovery that is left to the next evaluation.
    late_recoveries: BTreeSet<u64>,
    /// `None` unless both problems and recoveries are due, because nothing can be blocked then.
    blocking: Option<Blocking>,
}

/// The incidents with a due problem, and those with a due recovery. One that has both belongs to a
/// subject that has recovered and failed again. The new alert is held until the recovery has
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
    pub(in crate::alerts) fn new(due: &[Alert], late_recoveries: BTreeSet<u64>) -> Self {
        let has_act = |act| due.iter().any(|alert| alert.act == act);
        let may_block = has_act(Act::Begins) && has_act(Act::Ends);
        Self {
            late_recoveries,
            blocking: may_block.then(Blocking::default),
            ..Self::default()
        }
    }

    pub(in crate::alerts) fn add(
        &mut self,
        cx: &Context,
        upstream: Upstream<'_>,
        alerts: &[Alert],
    ) {
        let mut subjects = Cursor::new(cx.subjects.all());
        for alert in alerts
            .iter()
            .filter(|it| !upstream.retries.is_attempted(it))
        {
            if let Some(blocking) = &mut self.blocking {
                blocking.add(alert);
            }
            if alert.record.kind != Kind::Outage {
                continue;
            }

            self.has_outages |= alert.act == Act::Begins;
            self.has_outage_recoveries |= alert.act == Act::Ends;
            let Some(subject) = subjects.find(&alert.id) else {
                continue;
            };
            let group = alert.record.group;
            match alert.act {
                Act::Begins => self.add_outage(upstream.sink, alert, subject, cx.wall),
                Act::Ends
                    if self.late_recoveries.contains(&group) || upstream.groups.is_open(group) =>
                {
                    self.longest_rise = self.longest_rise.max(subject.rises_in);
                }
                Act::Ends | Act::Repeats | Act::Acknowledges => {}
            }
        }
    }

    fn add_outage(&mut self, sink: &Sink, alert: &Alert, subject: &Subject, wall: Wall) {
        // The alert about a gap or a lost node becomes due only some time after its start.
        if !subject.is_unchecked && !subject.is_node {
            // If the outage began as a gap, the target may have gone down only after the delay ended.
            let due_at = after(alert.record.began, sink.after).max(subject.since);
            self.is_any_overdue |= after(due_at, OVERDUE) <= wall;
        }

        // The record of an outage that follows a gap has the gap's start.
        let went_down = subject.outages.starts().next();
        let began = went_down.map_or(alert.record.began, |at| at.max(alert.record.began));
        if after(began, BATCH_WAIT_MAX) > wall {
            self.recently_down_count += 1;
            self.longest_fall = self.longest_fall.max(subject.falls_in);
        }
    }

    /// Whether further outages are suspected, after the new ones have `waited` this long.
    fn suspects_outages(
        &self,
        cx: &mut Context,
        waited: Duration,
        is_any_target_failing: &dyn Fn() -> bool,
    ) -> bool {
        // A mere suspicion is no reason to delay an alert that is overdue. Only a cluster needs this rule:
        // each node that takes over restarts the timer, which could delay an alert again and again.
        if cx.node.is_clustered() && self.is_any_overdue {
            return false;
        }

        // This node cannot see the failing checks of other nodes. After two outages, it therefore
        // waits for one check interval, in which they would notice a failure with the same cause.
        if self.recently_down_count >= 2 && waited < self.longest_fall {
            return true;
        }

        // Wait a moment longer than a target fails here, so that the outages that peers find at the
        // same time can arrive.
        if is_any_target_failing() {
            cx.node.failing_seen_at = Some(cx.now);
        }
        let seen_at = cx.node.failing_seen_at;
        seen_at.is_some_and(|at| cx.now.since(at) < PEER_VERDICT_WAIT)
    }
}

/// Which of the alerts that have not been attempted yet are held back.
#[derive(Debug)]
pub(in crate::alerts) struct Waiting {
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

impl Queue {
    /// Decides from the finished `survey` which new alerts wait, and schedules an evaluation for them.
    pub(in crate::alerts) fn decide_waiting(
        &mut self,
        cx: &mut Context,
        sink: &Sink,
        survey: Survey,
        due: &Due,
        is_any_target_failing: &dyn Fn() -> bool,
    ) -> Waiting {
        let waited = run_timer(&mut self.timers.outages, survey.has_outages, cx.now);
        let holds_outages = waited.is_some_and(|waited| {
            are_more_alerts_imminent(cx, sink, due, waited)
                || survey.suspects_outages(cx, waited, is_any_target_failing)
        });

        // Other members of the group may not have had the time that they need to be marked as up.
        let waited = run_timer(
            &mut self.timers.recoveries,
            survey.has_outage_recoveries,
            cx.now,
        );
        let holds_recoveries = waited.is_some_and(|waited| waited < survey.longest_rise);

        if holds_outages || holds_recoveries {
            cx.agenda.evaluate_at(cx.now + POLL_EVERY);
        }
        Waiting {
            holds_outages,
            holds_recoveries,
            blocking: survey.blocking,
        }
    }
}

/// Starts or clears a timer. Returns how long its alerts have waited, unless that has reached
/// [`BATCH_WAIT_MAX`].
fn run_timer(since: &mut Option<Time>, has_alerts: bool, now: Time) -> Option<Duration> {
    *since = has_alerts.then(|| since.unwrap_or(now));
    let waited = now.since((*since)?);
    (waited < BATCH_WAIT_MAX).then_some(waited)
}

/// Whether other alerts are about to become due, after the new outages have `waited` this long.
fn are_more_alerts_imminent(cx: &Context, sink: &Sink, due: &Due, waited: Duration) -> bool {
    let ends_delay_soon =
        |at| !sink.after.is_zero() && at <= after(cx.wall, BATCH_WAIT_MAX - waited);
    due.is_incomplete
        || due.awaits_rechecks
        || (cx.subjects.awaits_checks() && waited < RECHECK)
        || due.next_at.is_some_and(ends_delay_soon)
}
