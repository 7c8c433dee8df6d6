//! Repeats a message that may have reached only some of its recipients.
//!
//! Such a delivery is uncertain ([`Answer::Doubtful`](super::Answer::Doubtful)): the sink's server
//! has responded, but the recipients that it may have missed cannot be addressed singly. Each
//! repeat is therefore a duplicate for the others, and the schedule is slow. It is part of the
//! alert's stored *delivery record*, so that neither a restart nor another node begins it again.
//!
//! The *sender* is the one node that currently sends to a sink. A *failure* that is stored under a
//! node's name makes the next node take over. One that is stored under the placeholder
//! [`SINK_FAILING_KEY`] only shows all nodes and their users that the sink does not work.

use std::sync::Arc;

use base::{Duration, Time, Wall};

use super::delivery::{Alert, Batch, Delivery};
use super::sender::{Failure, SINK_FAILING_KEY};
use super::{Act, Alerts, Sink, after};

/// The seconds until the next attempt, by the number of earlier ones. The last value repeats.
const DELAYS: [u64; 9] = [20, 40, 60, 80, 100, 180, 300, 600, 900];
/// A recovery is abandoned after this many uncertain deliveries, which span 13 minutes.
const RECOVERIES_MAX: u8 = 8;
/// Takes the place of the level in the [`UncertainDelivery`] of a recovery.
const RECOVERY: u8 = u8::MAX;

/// The uncertain deliveries of one message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct UncertainDelivery {
    /// The time of the last attempt.
    pub(crate) at: Wall,
    pub(crate) attempts: u8,
    /// The level of the alert, or [`RECOVERY`]. A different message is sent at once.
    pub(crate) level: u8,
}

impl UncertainDelivery {
    /// When the next attempt is due, if that is later than `wall`.
    pub(super) fn wait_until(self, wall: Wall) -> Option<Wall> {
        let step = usize::from(self.attempts).clamp(1, DELAYS.len()) - 1;
        let delay = Duration::from_secs(DELAYS[step]);
        let due_at = after(self.at, delay);
        // A time far ahead comes from a wrong clock.
        let is_plausible = self.at <= after(wall, delay);
        (is_plausible && wall < due_at).then_some(due_at)
    }
}

impl Alert {
    const fn message_level(&self) -> u8 {
        match self.act {
            Act::Ends => RECOVERY,
            Act::Begins | Act::Repeats | Act::Acknowledges => self.record.level,
        }
    }

    /// The uncertain deliveries of this alert, by any node.
    pub(super) fn uncertain_delivery(&self) -> Option<UncertainDelivery> {
        self.record
            .uncertain_delivery
            .filter(|uncertain_delivery| uncertain_delivery.level == self.message_level())
    }

    /// [`Self::uncertain_delivery`] after one more attempt.
    pub(super) fn next_uncertain_delivery(&self, at: Wall) -> UncertainDelivery {
        UncertainDelivery {
            at,
            attempts: self.uncertain_delivery().map_or(1, |uncertain_delivery| {
                uncertain_delivery.attempts.saturating_add(1)
            }),
            level: self.message_level(),
        }
    }
}

impl Alerts {
    /// Handles an attempt that may have missed some recipients. Shows the sink as failing, so that
    /// operators learn of the missing alerts.
    pub(super) fn apply_uncertain_delivery(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        now: Time,
        wall: Wall,
        batch: &Batch,
        why: &Arc<str>,
    ) {
        // Count the attempt as a success to stop the fast retries, which would flood the recipients
        // that have the message. The alerts are repeated on the slower schedule of
        // `UncertainDelivery`.
        delivery.retries.record_success(&batch.alerts);

        // Show the sink as failing.
        let since = delivery.failing_since();
        let failure = Failure::of_sink(wall, since.unwrap_or(wall), why);
        self.set_failure(sink, delivery, now, SINK_FAILING_KEY.into(), failure);

        // This node has reached the server, so it remains the sender.
        self.clear_own_failure(sink, delivery, now);
    }

    /// Keeps showing the sink as failing while one of the due `alerts` may have missed some
    /// recipients. That takes storing the [`SINK_FAILING_KEY`] again whenever that entry has
    /// expired, or the delivery of another message has cleared it.
    pub(super) fn keep_failing_while_delivery_is_uncertain(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        alerts: &[Alert],
        now: Time,
    ) {
        if delivery.failures.get(SINK_FAILING_KEY).is_none()
            && let Some(uncertain_delivery) = alerts.iter().find_map(Alert::uncertain_delivery)
        {
            let why = "a notification may have missed some of its recipients";
            let failure = Failure::of_sink(uncertain_delivery.at, uncertain_delivery.at, why);
            self.set_failure(sink, delivery, now, SINK_FAILING_KEY.into(), failure);
        }
    }

    /// Whether a recovery whose delivery was uncertain is not sent again. During the next incident,
    /// it would mislead its recipients.
    pub(super) fn should_abandon_recovery(&self, alert: &Alert) -> bool {
        alert
            .uncertain_delivery()
            .is_some_and(|uncertain_delivery| {
                let subject = self.subjects.get(&alert.id);
                uncertain_delivery.attempts >= RECOVERIES_MAX
                    || subject.is_some_and(|subject| subject.incident(alert.record.kind).is_some())
            })
    }
}
