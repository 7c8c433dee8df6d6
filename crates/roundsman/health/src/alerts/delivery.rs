//! The delivery state of one sink: its records, pending alerts and messages in flight.
//!
//! - A *sink* is a destination for notifications, such as a chat channel or a pager.
//! - A *subject* is a target or a node. An *incident* is one thing that is wrong with it: an
//!   outage, or a *warning*, such as an expiring certificate.
//! - A *gap* is a time in which no node can check a target (`Subject::is_unchecked`). It counts as
//!   an outage, although the target may be healthy.
//! - An *alert* is one notification about one incident. Its `Act` says whether it reports a problem
//!   (`Begins`, which includes reminders), a recovery (`Ends`), a periodic repeat or an
//!   acknowledgement.
//! - A *batch* is the alerts of one message, and an *attempt* is one try to send it.
//! - A *delivery record* is the stored note that a sink has received, or may have received, an
//!   alert. It is written before the first request, and deleted once the recovery is delivered.
//! - A *group* is the incidents that were first sent in one message, and those that joined them
//!   later. They share one id, by which a *keyed* sink, such as PagerDuty, tracks them as one. A
//!   group is *open* while one of its delivered incidents has not ended.
//! - A pager *rings* for the first message of a group. A later outage that may have the same cause
//!   joins the group and *shares its ring*, so it wakes nobody. The sharing ends after a while. The
//!   target then gets a *recheck*, and rings again in a new group if it still fails.
//! - An *evaluation* is one search for the alerts that are due for a sink. It runs in *slices* of a
//!   limited number of subjects, so that it does not delay checks.
//! - The *sender* is the one node that currently sends to a sink. A node that fails to reach the
//!   sink stores a *failure* under its own name, which makes the next node take over.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use base::wire::{Reader, Writer};
use base::{Time, Wall};

use super::due::Due;
use super::record::{DeliveryRecord, NO_GROUP, Ring};
use super::retry::Retries;
use super::sender::{Failure, Failures, SINK_FAILING_KEY, SINK_THROTTLED_KEY};
use super::warnings::WarningCategory;
use super::writes::{AwaitedWrites, WriteQueue};
use super::{Act, Kind, Message, Sink};

/// The delivery state of one sink on this node.
#[derive(Debug, Default)]
pub(super) struct Delivery {
    /// The sink's config; `None` if this node cannot send to the sink.
    pub(super) sink: Option<Arc<Sink>>,
    /// Since when this node has been able to send to the sink.
    pub(super) usable_since: Option<Time>,
    /// Since when no node has had the sink.
    pub(super) removed_since: Option<Time>,
    /// The sink is configured, but only other nodes have the secrets or files that it needs.
    pub(super) is_elsewhere: bool,
    /// The error to show while no live node can send to the sink.
    pub(super) unserved: Option<Failure>,
    /// The nodes that can send to the sink, in the order in which they take over.
    pub(super) senders: Vec<Arc<str>>,
    /// What the sink has or may have received, by the id of the target or node.
    pub(super) records: BTreeMap<Arc<str>, Vec<DeliveryRecord>>,
    /// The changes that wait to be stored.
    pub(super) writes: WriteQueue,
    /// A delivery record that arrives before its incident looks as if the incident had ended. For each target
    /// or node with such a record, this holds the time until which no recovery is sent.
    pub(super) awaited_incidents: BTreeMap<Arc<str>, Time>,
    /// The stored failures of all nodes to reach the sink.
    pub(super) failures: Failures,
    /// When the sink last accepted a message from this process.
    pub(super) delivered_at: Option<Wall>,
    pub(super) retries: Retries,
    /// The pause that the sink has requested, for example with HTTP 429.
    pub(super) requested_pause: Option<RequestedPause>,

    /// What the evaluation in progress has found; `None` between evaluations. `queue` is empty
    /// while an evaluation is in progress.
    pub(super) evaluation_in_progress: Option<Due>,
    /// The last sorting was discarded, so the next one is not sliced.
    pub(super) was_sorting_discarded: bool,
    /// The messages that are due, most urgent first.
    pub(super) queue: VecDeque<Batch>,
    /// Targets and nodes that have changed since the search for due alerts began. Their alerts may be wrong,
    /// and are not sent until the next search.
    pub(super) outdated: BTreeSet<Arc<str>>,
    /// Incidents that were first sent in one message form a *group*. This maps each group id to the most
    /// severe kind of incident in the group that was delivered and has not ended, or to `None`.
    pub(super) open_kinds: BTreeMap<u64, Option<Kind>>,
    /// The targets and nodes whose alerts keep each group open, beginning with those of its first message.
    pub(super) members_by_group: Members,
    /// How many recoveries of each group are due, but have not been attempted. The last of them closes the group.
    pub(super) unsent_recoveries: BTreeMap<u64, usize>,
    /// The groups whose sharing has ended, each with the time of its recheck. The next evaluation stores that
    /// time in their records, slice by slice.
    pub(super) rechecks: BTreeMap<u64, Wall>,
    /// The last recovery that was sent for each open group of incidents. During a partition, each side may
    /// end some of a group's incidents, so that neither side closes the group. Once the group has no delivery
    /// records left, this recovery is sent again to close the group.
    pub(super) left_open: BTreeMap<u64, Alert>,
    /// The messages in flight, oldest first.
    pub(super) attempts: Vec<Attempt>,
    /// Attempts that timed out but whose response may still arrive.
    pub(super) timed_out: VecDeque<Attempt>,

    /// By target or node, the title of the silence that last suppressed its alert.
    pub(super) silenced_by: BTreeMap<Arc<str>, Arc<str>>,
    /// Targets and nodes whose outage alert is suppressed because something they depend on is down.
    pub(super) suppressed_dependents: BTreeSet<Arc<str>>,
    /// When this node first saw that a target can be checked again, while that recovery waits for its group.
    pub(super) gaps_ended: BTreeMap<Arc<str>, Wall>,
    /// Since when new outage alerts have waited for others to be batched with them.
    pub(super) outages_waiting_since: Option<Time>,
    /// Since when this node's link to the sink has been down or lossy, as of the last evaluation.
    pub(super) bad_link_since: Option<Time>,
    /// At the last evaluation, no node had reached the sink for so long that many alerts may have
    /// piled up.
    pub(super) was_failing_for_long: bool,
    /// When this node resumes its regular calls to the sink after the sink was unreachable. This applies only
    /// to a dead man's switch, which is an external monitor that expects such calls.
    pub(super) switch_suspended_until: Time,
    /// Since when the recoveries of outages have waited to be batched.
    pub(super) recoveries_waiting_since: Option<Time>,
    /// Since when the warnings of each kind have waited to be batched.
    pub(super) warnings_waiting_since: BTreeMap<WarningCategory, Time>,
    /// When the next periodic resend of all open incidents begins (`Sink::repeat`). `repeated` holds the
    /// incidents that have been delivered since the previous resend began.
    pub(super) repeat_at: Time,
    pub(super) repeated: BTreeSet<(Arc<str>, Kind)>,
}

/// A time in which a sink does not want any request.
#[derive(Debug)]
pub(super) struct RequestedPause {
    pub(super) until: Time,
    /// The error to show meanwhile.
    pub(super) failure: Failure,
}

/// The ids of targets and nodes, by group.
pub(super) type Members = BTreeMap<u64, VecDeque<Arc<str>>>;

/// Notes that the alert with this record keeps its group open. Those of the first message go to the
/// front, because they show the cause.
pub(super) fn add_member(members: &mut Members, id: &Arc<str>, record: &DeliveryRecord) {
    let members = members.entry(record.group).or_default();
    match record.ring {
        Ring::Own(_) => members.push_front(Arc::clone(id)),
        Ring::Shared | Ring::Recheck(_) => members.push_back(Arc::clone(id)),
    }
}

/// One notification about one incident.
#[derive(Clone, Debug)]
pub(super) struct Alert {
    /// The id of the target or node.
    pub(super) id: Arc<str>,
    pub(super) act: Act,
    /// The delivery record that describes the incident in this alert.
    pub(super) record: DeliveryRecord,
    /// The incident had no delivery record before this attempt, so the sink cannot know of it yet.
    pub(super) is_first: bool,
}

/// Identifies an [`Alert`] across attempts.
pub(super) type AlertKey = (Arc<str>, Act, (Kind, Wall, u64));

impl Alert {
    pub(super) fn key(&self) -> AlertKey {
        let (kind, began, group) = self.record.identity();
        // A failed attempt to send a `Begins` alert deletes the delivery record, and with it the group id.
        // Leave the group id out of the key, so that the retry has the same key as the first attempt.
        let group = if self.act == Act::Begins {
            NO_GROUP
        } else {
            group
        };
        (Arc::clone(&self.id), self.act, (kind, began, group))
    }

    /// The target or node, and the kind of its incident. Alerts that share these must arrive in order.
    pub(super) fn incident(&self) -> (Arc<str>, Kind) {
        (Arc::clone(&self.id), self.record.kind)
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
    /// The recovery of a target or node that has failed again. Its new alert waits for this recovery.
    BlockingRecovery,
    Recovery,
    /// Warnings, reminders, repeats and acknowledgements.
    Routine,
}

/// Alerts that are sent as one message, of which there is at least one.
/// All have the same [`Act`] and the same kind of incident.
#[derive(Debug)]
pub(super) struct Batch {
    pub(super) alerts: Vec<Alert>,
    pub(super) priority: Priority,
    /// How often the message has failed on this node, or else how many attempts by any node may
    /// have missed some recipients. `None` unless the message is a retry.
    pub(super) failures: Option<u32>,
    /// Whether the message, once it has been built, is the last recovery of its group.
    pub(super) closes_group: bool,
}

impl Batch {
    /// What the message does, such as reporting problems or recoveries.
    pub(super) fn act(&self) -> Act {
        self.alerts[0].act
    }

    /// The kind of the incidents in the message.
    pub(super) fn kind(&self) -> Kind {
        self.alerts[0].record.kind
    }

    /// The positions of the alerts, in the order of their ids. This is cheap, because the alerts
    /// are nearly in that order.
    pub(super) fn positions_by_id(&self) -> Vec<usize> {
        let mut positions = Vec::from_iter(0..self.alerts.len());
        positions.sort_by_key(|position| &self.alerts[*position].id);
        positions
    }

    /// Whether the message has failed before.
    pub(super) const fn is_retry(&self) -> bool {
        self.failures.is_some()
    }
}

/// A message in flight.
#[derive(Debug)]
pub(super) struct Attempt {
    pub(super) id: u64,
    /// The message, until it is handed to the agent.
    pub(super) unsent: Option<Box<Message>>,
    pub(super) batch: Batch,
    /// The result of [`Batch::positions_by_id`].
    pub(super) positions_by_id: Vec<usize>,
    /// The store writes that must be durable before the message is sent.
    pub(super) awaited_writes: AwaitedWrites,
    pub(super) started: Time,
    /// The deadline for the writes in `awaited_writes` once all are issued, or for the response
    /// once the message is sent.
    pub(super) deadline: Time,
}

impl Attempt {
    /// The alerts about the target or node `id`.
    fn alerts_about(&self, id: &str) -> impl Iterator<Item = &Alert> {
        let alert_at = |position: &usize| &self.batch.alerts[*position];
        let positions = &self.positions_by_id;
        let first = positions.partition_point(|position| *alert_at(position).id < *id);

        let from_first = positions[first..].iter().map(alert_at);
        from_first.take_while(move |alert| *alert.id == *id)
    }
}

impl Delivery {
    /// Whether the config has the sink, even if only other nodes can send to it.
    pub(super) const fn is_configured(&self) -> bool {
        self.sink.is_some() || self.is_elsewhere
    }

    /// The node that currently sends to the sink.
    pub(super) fn sender(&self) -> Option<&Arc<str>> {
        self.failures.sender(&self.senders)
    }

    /// The error to show if the sink as a whole does not receive messages. In order of precedence:
    /// a pause that the sink has requested from this node or from a peer, a failure of every
    /// current sender, an earlier failure of all senders, and the lack of any sender.
    pub(super) fn failure_of_sink(&self) -> Option<&Failure> {
        let pause = self.requested_pause.as_ref().map(|pause| &pause.failure);
        pause
            .filter(|failure| !failure.is_sink_considered_working)
            .or(self.failures.get(SINK_THROTTLED_KEY))
            .or(self.failures.shared_by_all(&self.senders))
            .or(self.failures.get(SINK_FAILING_KEY))
            .or(self.unserved.as_ref())
    }

    /// The record of the latest outage of `id` that the sink may have been notified of.
    pub(super) fn latest_outage(&self, id: &str) -> Option<&DeliveryRecord> {
        self.records(id)
            .iter()
            .filter(|record| record.kind == Kind::Outage)
            .max_by_key(|record| record.began)
    }

    /// The delivery records of the target or node `id`.
    pub(super) fn records(&self, id: &str) -> &[DeliveryRecord] {
        self.records.get(id).map_or(&[], Vec::as_slice)
    }

    /// Whether a group has an alert that was delivered and has not ended.
    pub(super) fn is_open(&self, group: u64) -> bool {
        self.open_kinds.get(&group).is_some_and(Option::is_some)
    }

    /// Whether a group needs a further recovery, after those that have been attempted.
    pub(super) fn awaits_recovery(&self, group: u64) -> bool {
        self.is_open(group)
            || self
                .unsent_recoveries
                .get(&group)
                .is_some_and(|count| *count > 0)
    }

    /// Whether `alert` is a recovery that the sink is owed, and that no node is known to have
    /// attempted; see [`Self::unsent_recoveries`].
    pub(super) fn is_unsent_recovery(&self, alert: &Alert) -> bool {
        if alert.act != Act::Ends {
            return false;
        }

        // A recovery may have been delivered since an earlier slice of the evaluation found it.
        // Its record is then gone.
        let is_owed = self.record_in(alert.record.group, &alert.id).is_some();
        let mut in_flight = self.in_flight_about(&alert.id);
        is_owed && self.is_unattempted(alert) && !in_flight.any(|sent| sent.key() == alert.key())
    }

    /// Subtracts the recoveries in `batch` from [`Self::unsent_recoveries`], at their first
    /// attempt.
    pub(super) fn subtract_started_recoveries(&mut self, batch: &Batch) {
        if batch.is_retry() {
            return;
        }

        for alert in batch.alerts.iter().filter(|alert| alert.act == Act::Ends) {
            if let Some(count) = self.unsent_recoveries.get_mut(&alert.record.group) {
                *count = count.saturating_sub(1);
            }
        }
    }

    /// The records that keep a group open, with their targets or nodes.
    pub(super) fn member_records(
        &self,
        group: u64,
    ) -> impl Iterator<Item = (&Arc<str>, &DeliveryRecord)> {
        let ids = self.members_by_group.get(&group).into_iter().flatten();
        ids.filter_map(move |id| Some((id, self.record_in(group, id)?)))
    }

    pub(super) fn record_in(&self, group: u64, id: &str) -> Option<&DeliveryRecord> {
        self.records(id).iter().find(|record| record.group == group)
    }

    /// When the sink began to fail, unless this node has delivered a message since.
    pub(super) fn failing_since(&self) -> Option<Wall> {
        self.failures.failing_since(self.delivered_at)
    }

    /// Whether the sink is known to have received an outage alert about `id`.
    pub(super) fn has_outage(&self, id: &str) -> bool {
        let mut records = self.records(id).iter();
        records.any(|record| record.is_delivered && record.kind == Kind::Outage)
    }

    /// Whether no node is known to have attempted to send an alert.
    pub(super) fn is_unattempted(&self, alert: &Alert) -> bool {
        !self.is_attempted(alert)
    }

    /// Whether some node is known to have attempted to send an alert.
    pub(super) fn is_attempted(&self, alert: &Alert) -> bool {
        let record = &alert.record;
        // A record is stored before each first attempt, so an undelivered one means that a node has
        // tried.
        let has_undelivered_record =
            alert.act == Act::Begins && !alert.is_first && !record.is_delivered;
        has_undelivered_record
            || record.is_partly_delivered()
            || alert.uncertain_delivery().is_some()
            || self.retries.get(alert).is_some()
    }

    /// The stored record that `alert` updates, if there is one.
    pub(super) fn record_of(&self, alert: &Alert) -> Option<&DeliveryRecord> {
        let mut records = self.records(&alert.id).iter();
        records.find(|record| record.identity() == alert.record.identity())
    }

    /// Inserts a record, or replaces the record with the same key.
    pub(super) fn put_record(&mut self, id: &Arc<str>, record: DeliveryRecord) {
        let all = self.records.entry(Arc::clone(id)).or_default();
        all.retain(|other| other.identity() != record.identity());
        all.reserve_exact(1);
        all.push(record);
    }

    /// Removes the record with the same key as `record`.
    pub(super) fn remove_record(&mut self, id: &Arc<str>, record: &DeliveryRecord) {
        if let Some(all) = self.records.get_mut(id) {
            all.retain(|other| other.identity() != record.identity());
            if all.is_empty() {
                self.records.remove(id);
            }
        }
    }

    /// Keeps the queued alerts about `id` from being sent, until the queue is rebuilt.
    pub(super) fn hold_back_queued_alerts(&mut self, id: &Arc<str>) {
        if !self.queue.is_empty() || self.evaluation_in_progress.is_some() {
            self.outdated.insert(Arc::clone(id));
        }
    }

    /// Discards the sorting in progress, if any. Call this when the silences or the retries change,
    /// because the alerts before and after the change would end up in different messages. The
    /// caller must request another evaluation.
    pub(super) fn discard_sorting(&mut self) {
        let is_sorting = |due: &mut Due| due.sorting.is_some();
        let discarded = self.evaluation_in_progress.take_if(is_sorting);
        self.was_sorting_discarded |= discarded.is_some();
    }

    /// The alerts in flight about the target or node `id`.
    pub(super) fn in_flight_about(&self, id: &str) -> impl Iterator<Item = &Alert> {
        let attempts = self.attempts.iter();
        attempts.flat_map(move |attempt| attempt.alerts_about(id))
    }

    pub(super) fn in_flight(&self) -> impl Iterator<Item = &Alert> {
        self.attempts
            .iter()
            .flat_map(|attempt| &attempt.batch.alerts)
    }
}
