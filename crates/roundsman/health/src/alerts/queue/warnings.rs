//! Collects the warnings of one kind, so that one cause gives one message.
//!
//! Suppose that 50 targets use one certificate, which is about to expire. Each finds that at its
//! own next check. The first warning therefore waits for one interval, and all that are due by then
//! are sent with it. The recoveries after the renewal wait for each other in the same way.

use std::collections::{BTreeMap, BTreeSet};

use base::{Duration, Time};
use model::alerting::{Act, Kind, Sink};

use super::{Queue, Upstream};
use crate::alerts::alert::{Alert, Batch};
use crate::alerts::context::Context;
use crate::timing::{GATHER, WARNING_WAIT_MAX};

/// The warnings, or their recoveries, that wait for each other.
type Category = (Act, Kind);

/// Since when each category has waited.
#[derive(Debug, Default)]
pub(super) struct WarningTimers(BTreeMap<Category, Time>);

impl WarningTimers {
    /// Resets the timer of the alerts in `batch`, unless they never wait.
    pub(super) fn reset(&mut self, cx: &Context, upstream: Upstream<'_>, batch: &Batch) {
        let mut alerts = batch.alerts.iter();
        if let Some(category) = alerts.find_map(|alert| category(cx, upstream, alert)) {
            self.0.remove(&category);
        }
    }
}

/// How long each category waits, which is the shortest wait of its due alerts. A category that expects
/// no more alerts has no entry.
#[derive(Debug, Default)]
pub(in crate::alerts) struct WarningWaits(BTreeMap<Category, Duration>);

impl WarningWaits {
    pub(in crate::alerts) fn add(
        &mut self,
        cx: &Context,
        upstream: Upstream<'_>,
        alerts: &[Alert],
    ) {
        for alert in alerts {
            // More warnings may always come. More recoveries come only while the group is open.
            if let Some(category @ (act, _)) = category(cx, upstream, alert)
                && (act == Act::Begins || upstream.groups.is_open(alert.record.group))
            {
                let wait = wait_of(cx, alert);
                let shortest = self.0.entry(category).or_insert(wait);
                *shortest = wait.min(*shortest);
            }
        }
    }
}

/// The categories that still wait for more alerts.
#[derive(Debug, Default)]
pub(in crate::alerts) struct WaitingWarnings(BTreeSet<Category>);

impl WaitingWarnings {
    pub(in crate::alerts) fn drop_from(
        &self,
        cx: &Context,
        upstream: Upstream<'_>,
        alerts: &mut Vec<Alert>,
    ) {
        alerts.retain(|alert| category(cx, upstream, alert).is_none_or(|it| !self.0.contains(&it)));
    }
}

impl Queue {
    /// Runs a timer for each category in `waits`, and schedules an evaluation for its end.
    pub(in crate::alerts) fn time_warnings(
        &mut self,
        cx: &mut Context,
        sink: &Sink,
        WarningWaits(waits): WarningWaits,
    ) -> WaitingWarnings {
        let mut waiting = WaitingWarnings::default();
        // A sink with `repeat` (Alertmanager) groups alerts by its own rules.
        if sink.repeat.is_some() {
            return waiting;
        }

        let WarningTimers(timers) = &mut self.warning_timers;
        timers.retain(|category, _| waits.contains_key(category));
        for (category, wait) in waits {
            let until = *timers.entry(category).or_insert(cx.now) + wait;
            if cx.now < until {
                cx.agenda.evaluate_at(until);
                waiting.0.insert(category);
            }
        }
        waiting
    }
}

/// Returns `None` for outages, reminders and retries, which do not wait here.
fn category(cx: &Context, upstream: Upstream<'_>, alert: &Alert) -> Option<Category> {
    let kind = alert.record.kind;
    if kind == Kind::Outage || upstream.retries.is_attempted(alert) {
        return None;
    }

    match alert.act {
        Act::Begins => {
            let sent = upstream.records.updated_by(alert);
            let is_new_or_worse = sent.is_none_or(|sent| sent.level < alert.record.level);
            is_new_or_worse.then_some((Act::Begins, kind))
        }
        // If a new warning replaces the one that ends, both are sent at the same time.
        Act::Ends if cx.subjects.incident(&alert.id, kind).is_some() => Some((Act::Begins, kind)),
        Act::Ends => Some((Act::Ends, kind)),
        Act::Repeats | Act::Acknowledges => None,
    }
}

/// A node's fault waits until the other nodes have reported theirs. A warning about a target waits
/// until the other targets have had their next check.
fn wait_of(cx: &Context, alert: &Alert) -> Duration {
    if !alert.record.kind.is_fault() {
        let subject = cx.subjects.get(&alert.id);
        subject.map_or(Duration::ZERO, |it| it.falls_in.min(WARNING_WAIT_MAX))
    } else if cx.node.is_clustered() {
        GATHER
    } else {
        Duration::ZERO
    }
}
