//! Collects the warnings of one kind, so that one cause gives one message.
//!
//! Suppose that 50 targets use one certificate, which is about to expire. Each finds that at its
//! own next check. The first warning therefore waits for one interval, and all that are due by then
//! are sent with it. The recoveries after the renewal wait for each other in the same way.
//!
//! The alerts that wait for each other form a [`WarningCategory`]. An [`Alert`] with
//! [`Act::Begins`] reports a warning, and one with [`Act::Ends`] its recovery. Warnings that were
//! sent in one message form a *group*, which is *open* while any of them lasts. A [`Delivery`] is
//! the state of one sink.
//!
//! An *evaluation* is one search for the alerts that are due. It finds a waiting alert again each
//! time, so only the start of each wait has to be remembered.

use std::collections::{BTreeMap, BTreeSet};

use base::{Duration, Time};

use super::delivery::{Alert, Delivery};
use super::{Act, Alerts, Kind, Sink};
use crate::timing::{GATHER, WARNING_WAIT_MAX};

/// The warnings, or their recoveries, that wait for each other.
pub(super) type WarningCategory = (Act, Kind);

impl Alerts {
    /// The categories that still wait for more alerts, given how long each one `waits`. Notes in
    /// `delivery` when each wait began, and schedules an evaluation for its end.
    pub(super) fn waiting_warnings(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        waits: &BTreeMap<WarningCategory, Duration>,
        now: Time,
    ) -> BTreeSet<WarningCategory> {
        // A sink with `repeat` (Alertmanager) groups alerts by its own rules.
        if sink.repeat.is_some() {
            return BTreeSet::new();
        }

        // Forget the start of each wait that is no longer needed, so that a later one starts again.
        delivery
            .warnings_waiting_since
            .retain(|warning_category, _| waits.contains_key(warning_category));

        self.run_wait_timers(delivery, waits, now)
    }

    /// Removes from `alerts` the warnings and recoveries whose category is `still_waiting`.
    pub(super) fn drop_waiting_warnings(
        &self,
        delivery: &Delivery,
        alerts: &mut Vec<Alert>,
        still_waiting: &BTreeSet<WarningCategory>,
    ) {
        alerts.retain(|alert| {
            let is_waiting = self
                .warning_category(delivery, alert)
                .is_some_and(|warning_category| still_waiting.contains(&warning_category));
            !is_waiting
        });
    }

    /// Runs a timer for each category of warnings in `waits`: starts the timer if it is new, and
    /// schedules an evaluation for its end. Returns the categories that must still wait.
    fn run_wait_timers(
        &mut self,
        delivery: &mut Delivery,
        waits: &BTreeMap<WarningCategory, Duration>,
        now: Time,
    ) -> BTreeSet<WarningCategory> {
        let mut still_waiting = BTreeSet::new();
        for (&warning_category, &wait) in waits {
            let began = *delivery
                .warnings_waiting_since
                .entry(warning_category)
                .or_insert(now);
            let until = began + wait;
            if now < until {
                self.evaluate_at(until);
                still_waiting.insert(warning_category);
            }
        }
        still_waiting
    }

    /// Adds `alerts` to `waits`, which says how long each category, such as all new certificate
    /// warnings, waits for more alerts.
    ///
    /// That is the shortest `warning_wait` of its alerts. A category that expects no more alerts
    /// has no entry.
    pub(super) fn shorten_warning_waits(
        &self,
        delivery: &Delivery,
        alerts: &[Alert],
        waits: &mut BTreeMap<WarningCategory, Duration>,
    ) {
        for alert in alerts {
            let Some(warning_category) = self.warning_category(delivery, alert) else {
                continue;
            };
            // More warnings may always come. More recoveries come only while another warning of the
            // group still lasts.
            let (act, _kind) = warning_category;
            let expects_more = act == Act::Begins || delivery.is_open(alert.record.group);
            if !expects_more {
                continue;
            }

            let wait = self.warning_wait(alert);
            let shortest = waits.entry(warning_category).or_insert(wait);
            *shortest = wait.min(*shortest);
        }
    }

    /// Returns the alert's category: the warnings or recoveries of one kind that wait to be sent
    /// together, such as all new certificate warnings. Returns `None` for outages, reminders and
    /// retries.
    pub(super) fn warning_category(
        &self,
        delivery: &Delivery,
        alert: &Alert,
    ) -> Option<WarningCategory> {
        let kind = alert.record.kind;
        if kind == Kind::Outage || delivery.is_attempted(alert) {
            return None;
        }

        let with_new_warnings = (Act::Begins, kind);
        let with_recoveries = (Act::Ends, kind);
        match alert.act {
            Act::Begins => {
                let is_new_or_more_severe = delivery
                    .record_of(alert)
                    .is_none_or(|sent| sent.level < alert.record.level);
                is_new_or_more_severe.then_some(with_new_warnings)
            }
            Act::Ends => {
                // If a new warning replaces the one that ends, both are sent at the same time.
                let subject = self.subjects.get(&alert.id);
                if subject.is_some_and(|subject| subject.incident(kind).is_some()) {
                    Some(with_new_warnings)
                } else {
                    Some(with_recoveries)
                }
            }
            Act::Repeats | Act::Acknowledges => None,
        }
    }

    /// How long a warning waits. A fault of a node, such as a full disk, waits until the other
    /// nodes have reported theirs. A warning about a target waits until the other targets have had
    /// their next check, which takes `falls_in`: about an interval and a timeout.
    fn warning_wait(&self, alert: &Alert) -> Duration {
        if alert.record.kind.is_fault() {
            let is_clustered = self.members.is_some();
            return if is_clustered { GATHER } else { Duration::ZERO };
        }

        let subject = self.subjects.get(&alert.id);
        subject.map_or(Duration::ZERO, |subject| {
            subject.falls_in.min(WARNING_WAIT_MAX)
        })
    }
}
