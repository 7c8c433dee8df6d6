//! Repeats a message that may have reached only some of its recipients.
//!
//! Such an attempt is *doubtful* ([`Answer::Doubtful`](super::Answer::Doubtful)): the sink's server
//! has responded, but the recipients that it may have missed cannot be addressed singly. Each
//! repeat is therefore a duplicate for the others, and the schedule is slow. It is part of the
//! alert's stored *delivery record*, so that neither a restart nor another node begins it again.
//!
//! The *sender* is the one node that currently sends to a sink. A *failure* that is stored under a
//! node's name makes the next node take over. One that is stored under the placeholder
//! [`FAILING_MARK`] is a *mark*, which only shows all nodes and their users that the sink does not
//! work.

use std::sync::Arc;

use base::{Duration, Time, Wall};

use super::delivery::{Alert, Batch, Delivery};
use super::sender::{FAILING_MARK, Failure};
use super::{Act, Alerts, Sink, after};

/// The seconds until the next attempt, by the number of earlier ones. The last value repeats.
const DELAYS: [u64; 9] = [20, 40, 60, 80, 100, 180, 300, 600, 900];
/// A recovery is abandoned after this many doubtful attempts, which span 13 minutes.
const RECOVERIES_MAX: u8 = 8;
/// Takes the place of the level in the [`Doubt`] of a recovery.
const RECOVERY: u8 = u8::MAX;

/// The doubtful attempts to send one message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Doubt {
    /// The time of the last attempt.
    pub(crate) at: Wall,
    pub(crate) attempts: u8,
    /// The level of the alert, or [`RECOVERY`]. A different message is sent at once.
    pub(crate) level: u8,
}

impl Doubt {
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
    const fn doubt_level(&self) -> u8 {
        match self.act {
            Act::Ends => RECOVERY,
            Act::Begins | Act::Repeats | Act::Acknowledges => self.record.level,
        }
    }

    /// The doubtful attempts to send this alert, by any node.
    pub(super) fn doubt(&self) -> Option<Doubt> {
        self.record
            .doubt
            .filter(|doubt| doubt.level == self.doubt_level())
    }

    /// [`Self::doubt`] after one more attempt.
    pub(super) fn next_doubt(&self, at: Wall) -> Doubt {
        Doubt {
            at,
            attempts: self
                .doubt()
                .map_or(1, |doubt| doubt.attempts.saturating_add(1)),
            level: self.doubt_level(),
        }
    }
}

impl Alerts {
    /// Handles an attempt that may have missed some recipients. Shows the sink as failing, so that
    /// operators learn of the missing alerts.
    pub(super) fn apply_doubtful(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        now: Time,
        wall: Wall,
        batch: &Batch,
        why: &Arc<str>,
    ) {
        // Count the attempt as a success to stop the fast retries, which would flood the recipients
        // that have the message. The alerts are repeated on the slower schedule of `Doubt`.
        delivery.retries.record_success(&batch.alerts);

        // Show the sink as failing.
        let since = delivery.failing_since();
        let failure = Failure::of_sink(wall, since.unwrap_or(wall), why);
        self.set_failure(sink, delivery, now, FAILING_MARK.into(), failure);

        // This node has reached the server, so it remains the sender.
        self.clear_own_failure(sink, delivery, now);
    }

    /// Keeps showing the sink as failing while one of the due `alerts` may have missed some
    /// recipients. That takes storing the [`FAILING_MARK`] again whenever the mark has expired, or
    /// the delivery of another message has cleared it.
    pub(super) fn keep_failing_while_in_doubt(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        alerts: &[Alert],
        now: Time,
    ) {
        if delivery.failures.get(FAILING_MARK).is_none()
            && let Some(doubt) = alerts.iter().find_map(Alert::doubt)
        {
            let why = "a notification may have missed some of its recipients";
            let failure = Failure::of_sink(doubt.at, doubt.at, why);
            self.set_failure(sink, delivery, now, FAILING_MARK.into(), failure);
        }
    }

    /// Whether a doubtful recovery is not sent again. During the next incident, it would mislead its recipients.
    pub(super) fn should_abandon_recovery(&self, alert: &Alert) -> bool {
        alert.doubt().is_some_and(|doubt| {
            let subject = self.subjects.get(&alert.id);
            doubt.attempts >= RECOVERIES_MAX
                || subject.is_some_and(|subject| subject.incident(alert.record.kind).is_some())
        })
    }
}
