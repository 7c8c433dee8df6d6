//! The delivery state of one sink: its records, pending alerts and messages in flight.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use base::wire::{Reader, Writer};
use base::{Time, Wall};

use super::Kind;
use super::Sink;
use super::due::Due;
use super::record::DeliveryRecord;
use super::retry::Retries;
use super::sender::{Failure, Failures};
use super::{Act, Message};

/// One sink, as this node sees it.
#[derive(Debug, Default)]
pub(super) struct Delivery {
    /// The sink's config; `None` if this node cannot send to it.
    pub(super) sink: Option<Arc<Sink>>,
    /// Since when this node has been able to send to it.
    pub(super) usable_since: Option<Time>,
    /// The sink is configured, but only other nodes can send to it.
    pub(super) is_elsewhere: bool,
    /// Set while no live node can send to it.
    pub(super) unserved: Option<Failure>,
    /// The candidate senders, best first.
    pub(super) order: Vec<Arc<str>>,
    /// The delivery records, by subject.
    pub(super) records: BTreeMap<Arc<str>, Vec<DeliveryRecord>>,
    /// Subjects whose record has arrived before their incident, and until when that is awaited.
    pub(super) awaited: BTreeMap<Arc<str>, Time>,
    pub(super) failures: Failures,
    pub(super) retries: Retries,
    /// The sink has requested a pause until this time.
    pub(super) postponed: Option<(Time, Failure)>,

    /// The evaluation in progress. The queue is empty meanwhile.
    pub(super) evaluation: Option<Due>,
    /// The messages that the last evaluation found due, most urgent first.
    pub(super) queue: VecDeque<Batch>,
    /// Subjects that have changed since the evaluation began. Their queued alerts are not sent.
    pub(super) outdated: BTreeSet<Arc<str>>,
    /// Every recorded group, with the most severe kind of incident that is still open in it.
    pub(super) groups: BTreeMap<u64, Option<Kind>>,
    /// The last recovery of each group that was left open. Both sides of a partition may leave it
    /// open, so that recovery is sent again if the group's other records disappear.
    pub(super) left_open: BTreeMap<u64, Alert>,
    pub(super) attempts: Vec<Attempt>,
    /// Attempts that timed out but whose response may still arrive.
    pub(super) late: VecDeque<Attempt>,

    /// The silence that last suppressed each subject.
    pub(super) held: BTreeMap<Arc<str>, Arc<str>>,
    /// Subjects whose outage is explained by a dependency.
    pub(super) explained: BTreeSet<Arc<str>>,
    /// Recent recoveries from outages that this sink knew of, directly or through their cause.
    pub(super) returned: BTreeMap<Arc<str>, Time>,
    /// Since when a message has been delayed for batching.
    pub(super) begins_since: Option<Time>,
    /// Since when the sink's servers have failed their tests.
    pub(super) avoided_since: Option<Time>,
    /// It has been failing for all nodes for so long that one message may not deliver everything.
    pub(super) has_backlog: bool,
    /// A dead man's switch that was unreachable is not called before this.
    pub(super) settled_at: Time,
    pub(super) ends_since: Option<Time>,
    pub(super) faults_since: Option<Time>,
    /// The start of the next round of repeats, and what the current round has delivered.
    pub(super) repeat_at: Time,
    pub(super) repeated: BTreeSet<(Arc<str>, Kind)>,
}

/// One notification about one incident.
#[derive(Clone, Debug)]
pub(super) struct Alert {
    pub(super) id: Arc<str>,
    pub(super) act: Act,
    pub(super) record: DeliveryRecord,
    /// It had no record before this attempt, so no earlier one can have reached the sink.
    pub(super) is_first: bool,
}

/// Identifies an [`Alert`] across attempts.
pub(super) type AlertKey = (Arc<str>, Act, (Kind, Wall, u64));

impl Alert {
    pub(super) fn key(&self) -> AlertKey {
        let (kind, began, group) = self.record.key();
        // A problem has no group between attempts that certainly failed.
        let group = if self.act == Act::Begins { 0 } else { group };
        (Arc::clone(&self.id), self.act, (kind, began, group))
    }

    pub(super) fn encode_recovery(&self) -> Vec<u8> {
        let mut w = Writer::new();
        w.bytes(self.id.as_bytes());
        w.bytes(&DeliveryRecord::encode_all(std::slice::from_ref(
            &self.record,
        )));
        w.finish()
    }

    pub(super) fn decode_recovery(bytes: &[u8]) -> Option<Self> {
        let mut r = Reader::new(bytes);
        Some(Self {
            id: r.text().ok()?.into(),
            act: Act::Ends,
            record: DeliveryRecord::decode_all([r.bytes().ok()?]).pop()?,
            is_first: false,
        })
    }
}

/// The order in which messages are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Priority {
    Outage,
    /// The recovery of a subject that has failed again. The new alert waits for it.
    BlockingRecovery,
    Recovery,
    /// Warnings, reminders and repeats.
    Routine,
}

/// Alerts that are sent as one message. They share their act and kind.
#[derive(Debug)]
pub(super) struct Batch {
    pub(super) alerts: Vec<Alert>,
    pub(super) priority: Priority,
    /// How often it has failed; `None` if this node has not attempted it.
    pub(super) failures: Option<u32>,
}

/// A message in flight.
#[derive(Debug)]
pub(super) struct Attempt {
    pub(super) id: u64,
    /// The message, until it is handed to the agent.
    pub(super) unsent: Option<Box<Message>>,
    pub(super) batch: Batch,
    /// Writes that must be durable before it is sent.
    pub(super) waits: BTreeSet<u64>,
    pub(super) started: Time,
    /// The timeout for the writes, and then for the response.
    pub(super) until: Time,
}

impl Delivery {
    pub(super) fn records(&self, id: &str) -> &[DeliveryRecord] {
        self.records.get(id).map_or(&[], Vec::as_slice)
    }

    /// The current record of an alert.
    pub(super) fn record(&self, alert: &Alert) -> Option<&DeliveryRecord> {
        let mut records = self.records(&alert.id).iter();
        records.find(|record| record.key() == alert.record.key())
    }

    /// Inserts or replaces a record.
    pub(super) fn put(&mut self, id: &Arc<str>, record: DeliveryRecord) {
        let all = self.records.entry(Arc::clone(id)).or_default();
        all.retain(|one| one.key() != record.key());
        all.reserve_exact(1);
        all.push(record);
    }

    /// Removes a record.
    pub(super) fn take(&mut self, id: &Arc<str>, record: &DeliveryRecord) {
        if let Some(all) = self.records.get_mut(id) {
            all.retain(|one| one.key() != record.key());
            if all.is_empty() {
                self.records.remove(id);
            }
        }
    }

    /// Voids the queued alerts of a subject until the next evaluation.
    pub(super) fn invalidate(&mut self, id: &Arc<str>) {
        if !self.queue.is_empty() || self.evaluation.is_some() {
            self.outdated.insert(Arc::clone(id));
        }
    }

    pub(super) fn in_flight(&self) -> impl Iterator<Item = &Alert> {
        self.attempts
            .iter()
            .flat_map(|attempt| &attempt.batch.alerts)
    }
}
