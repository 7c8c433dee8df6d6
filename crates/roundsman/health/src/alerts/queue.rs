//! The third stage: lets alerts wait for each other, and sorts them into a queue of messages, so that
//! one cause gives few messages.

mod batching;
mod waiting;
mod warnings;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use base::Time;
use model::alerting::{Act, Kind, Sink};

use super::alert::{Alert, Batch, Priority};
use super::context::Context;
use super::group::Groups;
use super::records::Records;
use super::retries::Retries;
pub(super) use batching::Batches;
pub(super) use waiting::Survey;
use waiting::Timers;
use warnings::WarningTimers;
pub(super) use warnings::{WaitingWarnings, WarningWaits};

/// The messages that are due at one sink.
#[derive(Debug, Default)]
pub(super) struct Queue {
    /// Most urgent first. This is empty while an evaluation is in progress.
    batches: VecDeque<Batch>,
    /// The subjects that have changed since the evaluation began. Their alerts may be wrong, and are
    /// left to the next one.
    outdated: BTreeSet<Arc<str>>,
    timers: Timers,
    warning_timers: WarningTimers,
}

/// What this stage reads of the earlier ones.
#[derive(Clone, Copy)]
pub(super) struct Upstream<'a> {
    pub(super) sink: &'a Sink,
    pub(super) records: &'a Records,
    pub(super) retries: &'a Retries,
    pub(super) groups: &'a Groups,
}

impl Queue {
    pub(super) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    /// Discards the messages. The next evaluation finds their alerts again if they are still due.
    pub(super) fn discard(&mut self) {
        self.batches.clear();
    }

    pub(super) fn discard_retries(&mut self) {
        self.batches.retain(|batch| !batch.is_retry());
    }

    pub(super) fn begin_evaluation(&mut self) {
        self.batches.clear();
        self.outdated.clear();
    }

    /// Drops the state that only the sender needs.
    pub(super) fn reset(&mut self) {
        *self = Self::default();
    }

    /// Keeps the alerts about `id` from being sent until the next evaluation.
    pub(super) fn hold_back(&mut self, id: &Arc<str>) {
        self.outdated.insert(Arc::clone(id));
    }

    pub(super) fn is_held_back(&self, id: &str) -> bool {
        self.outdated.contains(id)
    }

    pub(super) fn has_held_back(&self) -> bool {
        !self.outdated.is_empty()
    }

    pub(super) fn fill(&mut self, batches: Batches) {
        self.batches.extend(batches.into_sorted());
    }

    /// Takes the most urgent message that may start now, while `in_flight` others are unanswered. It lacks
    /// the alerts that are held back or that `must_wait`.
    pub(super) fn take(
        &mut self,
        retries: &Retries,
        now: Time,
        in_flight: usize,
        must_wait: impl Fn(&Alert) -> bool,
    ) -> Option<Batch> {
        loop {
            let mut allowed = self.batches.iter().enumerate().filter(|(_, batch)| {
                in_flight < in_flight_max(batch) && retries.allows(batch, now)
            });
            let preferred = allowed
                .clone()
                .find(|(_, batch)| !retries.should_go_last(batch));
            let (index, _) = preferred.or_else(|| allowed.next())?;

            let mut batch = self.batches.remove(index)?;
            batch
                .alerts
                .retain(|alert| !self.is_held_back(&alert.id) && !must_wait(alert));
            if !batch.alerts.is_empty() {
                return Some(batch);
            }
        }
    }

    /// Resets the timer of the alerts like those in `batch`, which starts now. An outage that arrives
    /// before the next evaluation would otherwise inherit it, and have less time to wait for others.
    pub(super) fn note_start(&mut self, cx: &Context, upstream: Upstream<'_>, batch: &Batch) {
        // Keep the timer while similar alerts are queued, so that they do not wait a second time.
        let is_similar = |queued: &Batch| {
            !queued.is_retry() && queued.act() == batch.act() && queued.kind() == batch.kind()
        };
        if batch.is_retry() || self.batches.iter().any(is_similar) {
            return;
        }

        match (batch.act(), batch.kind()) {
            (act @ (Act::Begins | Act::Ends), Kind::Outage) => self.timers.reset(act),
            _ => self.warning_timers.reset(cx, upstream, batch),
        }
    }
}

/// `batch` may be sent only while fewer than this many messages are in flight to its sink.
const fn in_flight_max(batch: &Batch) -> usize {
    match (batch.failures, batch.priority) {
        (Some(_), _) => 2,
        (None, Priority::Recovery | Priority::Routine) => 3,
        (None, Priority::Outage | Priority::BlockingRecovery) => 4,
    }
}
