//! Keeps the delivery records of one sink, stores them, and notes which have changed.

mod writes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Duration, Time, Wall};
use model::alerting::{Incident, Kind, Sink, Subject, node_of_fault};

use super::alert::{Alert, DeliveryRecord};
use super::context::{Context, Outbox, Request};
use crate::cluster::keys::alerts::Key;
use crate::timing::{LOSSY_DELAY, LOSSY_MAX, POLL_EVERY, SPREAD};
pub(super) use writes::Write;
use writes::{Content, WriteQueue};

/// What one sink has received, or may have received. This is a copy of the store, apart from the
/// writes that are still queued.
#[derive(Debug, Default)]
pub(super) struct Records {
    sink: Arc<str>,
    by_subject: BTreeMap<Arc<str>, Vec<DeliveryRecord>>,
    /// The last recovery that was sent for each open group. During a partition, each side may end
    /// some of a group's incidents, so that neither side closes the group. Once the group has no
    /// records left, this recovery is sent again to close it.
    left_open: BTreeMap<u64, Alert>,
    /// A peer's record that arrives before its incident looks as if the incident had ended. For each
    /// subject with such a record, this holds the time until which no recovery is sent.
    awaited_incidents: BTreeMap<Arc<str>, Time>,
    writes: WriteQueue,
    changed_subjects: BTreeSet<Arc<str>>,
    changed_groups: BTreeSet<u64>,
}

/// A write of delivery records that has left the queue.
#[derive(Debug)]
pub(crate) struct RecordsWrite {
    pub(crate) number: u64,
    /// `None` deletes the records.
    pub(crate) value: Option<Vec<u8>>,
}

impl Records {
    pub(super) fn new(sink: Arc<str>) -> Self {
        Self {
            sink,
            ..Self::default()
        }
    }

    pub(super) const fn sink(&self) -> &Arc<str> {
        &self.sink
    }

    pub(super) const fn all(&self) -> &BTreeMap<Arc<str>, Vec<DeliveryRecord>> {
        &self.by_subject
    }

    pub(super) fn of(&self, id: &str) -> &[DeliveryRecord] {
        self.by_subject.get(id).map_or(&[], Vec::as_slice)
    }

    pub(super) fn outages_of(&self, id: &str) -> impl Iterator<Item = &DeliveryRecord> {
        self.of(id).iter().filter(|it| it.kind == Kind::Outage)
    }

    /// Whether the sink is known to have received an alert about `incident`.
    pub(super) fn is_delivered(&self, id: &str, subject: &Subject, incident: &Incident) -> bool {
        let mut records = self.of(id).iter();
        records.any(|record| record.is_delivered && record.is_about(subject, incident))
    }

    pub(super) fn in_group(&self, group: u64, id: &str) -> Option<&DeliveryRecord> {
        self.of(id).iter().find(|record| record.group == group)
    }

    /// The stored record that `alert` updates, if there is one.
    pub(super) fn updated_by(&self, alert: &Alert) -> Option<&DeliveryRecord> {
        let mut records = self.of(&alert.id).iter();
        records.find(|record| record.identity() == alert.record.identity())
    }

    /// Inserts a record, or replaces the one with the same identity. Follow it with [`Self::write`].
    pub(super) fn put(&mut self, id: &Arc<str>, record: DeliveryRecord) {
        let all = self.by_subject.entry(Arc::clone(id)).or_default();
        all.retain(|other| other.identity() != record.identity());
        all.reserve_exact(1);
        all.push(record);
        self.mark_changed(id);
    }

    /// Removes the record with the same identity as `record`. Follow it with [`Self::write`].
    pub(super) fn remove(&mut self, id: &Arc<str>, record: &DeliveryRecord) {
        self.mark_changed(id);
        if let Some(all) = self.by_subject.get_mut(id) {
            all.retain(|other| other.identity() != record.identity());
            if all.is_empty() {
                self.by_subject.remove(id);
            }
        }
    }

    /// Marks the delivered incidents of one kind as not delivered, and returns whether there were any.
    pub(super) fn mark_for_resend(&mut self, id: &Arc<str>, kind: Kind) -> bool {
        let mut has_marked = false;
        let records = self.by_subject.get_mut(id).into_iter().flatten();
        for record in records.filter(|record| record.kind == kind) {
            has_marked |= std::mem::take(&mut record.is_delivered);
        }
        self.mark_changed(id);
        has_marked
    }

    /// Marks all records as restored from a backup, so that open incidents are sent again. The sink
    /// may have received a recovery for such an incident after the backup was made.
    pub(super) fn mark_restored(&mut self, outbox: &mut Outbox) {
        for id in Vec::from_iter(self.by_subject.keys().cloned()) {
            for record in self.by_subject.get_mut(&id).into_iter().flatten() {
                record.is_restored = true;
            }
            self.mark_changed(&id);
            outbox.write(self.key(&id), self.encode(&id));
        }
    }

    /// Has the next evaluation look at the subject `id` and at its groups again.
    pub(super) fn mark_changed(&mut self, id: &Arc<str>) {
        self.changed_subjects.insert(Arc::clone(id));
        let records = self.by_subject.get(id).into_iter().flatten();
        self.changed_groups.extend(records.map(|it| it.group));
    }

    pub(super) fn take_changed_subjects(&mut self) -> BTreeSet<Arc<str>> {
        std::mem::take(&mut self.changed_subjects)
    }

    pub(super) fn take_changed_groups(&mut self) -> BTreeSet<u64> {
        std::mem::take(&mut self.changed_groups)
    }

    /// Applies the stored records about `id`. There are several values after concurrent writes.
    pub(super) fn apply_stored(&mut self, cx: &Context, id: Arc<str>, entries: &[Vec<u8>]) {
        let records = DeliveryRecord::decode_all(entries.iter().map(Vec::as_slice));
        // Share the subject's copy of the id, which saves memory in a mass outage.
        let tracked = cx.subjects.all().get_key_value(&id);
        let id = tracked.map_or(id, |(shared_id, _)| Arc::clone(shared_id));
        self.mark_changed(&id);
        if records.is_empty() {
            self.awaited_incidents.remove(&id);
            self.by_subject.remove(&id);
            return;
        }

        let is_ahead_of_incident = |record: &&DeliveryRecord| {
            // An update of a known record is no sign that an incident is on its way.
            let mut known = self.of(&id).iter();
            tracked.is_none_or(|(_, subject)| subject.incident(record.kind).is_none())
                && !known.any(|old| old.kind == record.kind && old.began == record.began)
        };
        if let Some(early) = records.iter().find(is_ahead_of_incident) {
            let deadline = cx.now + wait_for_incident(early, cx.wall);
            self.awaited_incidents.insert(Arc::clone(&id), deadline);
        }

        self.changed_groups
            .extend(records.iter().map(|it| it.group));
        self.by_subject.insert(id, records);
    }

    /// Whether a record about `id` has arrived before its incident, which then only seems to be over.
    pub(super) fn awaits_incident(&self, id: &str) -> bool {
        self.awaited_incidents.contains_key(id)
    }

    /// Notes the new state of a subject, and returns whether the sink has records of it.
    pub(super) fn subject_changed(&mut self, id: &str, subject: Option<&Subject>) -> bool {
        let records = self.by_subject.get(id).map_or(&[][..], Vec::as_slice);
        let has_incident = |record: &DeliveryRecord| {
            subject.is_some_and(|subject| subject.incident(record.kind).is_some())
        };
        if records.iter().all(has_incident) {
            self.awaited_incidents.remove(id);
        }
        self.changed_groups
            .extend(records.iter().map(|it| it.group));
        !records.is_empty()
    }

    /// Ends the overdue waits for incidents, and schedules an evaluation for the next. An incident
    /// that has not arrived in time really has ended.
    pub(super) fn expire_awaited_incidents(&mut self, cx: &mut Context, sink: &Sink) {
        // Nothing expires while this node's link is lossy, because the incident may be in transit.
        if !cx.node.bad_links.is_lossy(sink) {
            let is_over = |id: &str, until: Time| {
                cx.now >= until && cx.now >= until + self.extra_wait_for_lossy_peer(cx, id)
            };
            let waits = self.awaited_incidents.iter();
            let over = waits.filter(|(id, until)| is_over(id, **until));
            for id in Vec::from_iter(over.map(|(id, _)| Arc::clone(id))) {
                self.awaited_incidents.remove(&id);
                self.mark_changed(&id);
            }
        }

        // A wait that a lossy link has extended is past its time already, so poll it every second.
        if let Some(until) = self.awaited_incidents.values().min() {
            cx.agenda.evaluate_at((*until).max(cx.now + POLL_EVERY * 4));
        }
    }

    /// How much longer to delay the recovery for `id`, because a write in transit could still show
    /// that the sink needs none.
    fn extra_wait_for_lossy_peer(&self, cx: &Context, id: &str) -> Duration {
        // Only a node itself can report its fault. While that report is missing, the fault may still exist.
        let lacks_fault_report = node_of_fault(id).is_some() && cx.subjects.get(id).is_none();
        // A peer writes a record before it sends the alert, and deletes it if the sending fails.
        let may_alert_be_unsent = self.of(id).iter().all(|it| it.delivery_count == 0);

        if cx.node.has_lossy_peer && (lacks_fault_report || may_alert_be_unsent) {
            LOSSY_MAX
        } else {
            Duration::ZERO
        }
    }

    /// The delivered recoveries that have not closed their groups.
    pub(super) fn left_open(&self) -> impl Iterator<Item = &Alert> {
        self.left_open.values()
    }

    pub(super) fn apply_left_open(&mut self, group: u64, value: Option<&[u8]>) {
        match value.and_then(Alert::decode_recovery) {
            Some(recovery) => self.left_open.insert(group, recovery),
            None => self.left_open.remove(&group),
        };
    }

    /// Stores a delivered `recovery` that has not closed its group.
    pub(super) fn keep_left_open(&mut self, outbox: &mut Outbox, recovery: &Alert) {
        let group = recovery.record.group;
        self.left_open.insert(group, recovery.clone());
        let key = Key::OpenGroup(Arc::clone(&self.sink), group);
        self.write_in_order(outbox, key, Some(recovery.encode_recovery()));
    }

    pub(super) fn forget_left_open(&mut self, outbox: &mut Outbox, group: u64) {
        if self.left_open.remove(&group).is_some() {
            let key = Key::OpenGroup(Arc::clone(&self.sink), group);
            self.write_in_order(outbox, key, None);
        }
    }

    /// The keys of the records and the open groups in the store.
    pub(super) fn keys(&self) -> impl Iterator<Item = Key> {
        let groups = self.left_open.keys();
        let groups = groups.map(|group| Key::OpenGroup(Arc::clone(&self.sink), *group));
        self.by_subject.keys().map(|id| self.key(id)).chain(groups)
    }

    fn key(&self, id: &Arc<str>) -> Key {
        Key::Delivery(Arc::clone(&self.sink), Arc::clone(id))
    }

    fn encode(&self, id: &str) -> Option<Vec<u8>> {
        Some(DeliveryRecord::encode_all(self.by_subject.get(id)?))
    }

    /// Stores the records of `id`, in this turn if it has room.
    pub(super) fn write(&mut self, cx: &mut Context, id: &Arc<str>) -> Write {
        if self.writes.try_bypass(cx) {
            Write::Issued(cx.outbox.write(self.key(id), self.encode(id)))
        } else {
            Write::Queued(self.writes.push_records(&mut cx.outbox, id))
        }
    }

    /// Stores another key of this sink, behind the queued writes.
    pub(super) fn write_in_order(&mut self, outbox: &mut Outbox, key: Key, value: Option<Vec<u8>>) {
        if self.writes.is_empty() {
            outbox.write(key, value);
        } else {
            self.writes.push_other(outbox, key, value);
        }
    }

    /// Whether a write of `key` that [`Self::write_in_order`] has queued still waits.
    pub(super) fn has_queued_value(&self, key: &Key) -> bool {
        self.writes.has_key(key)
    }

    pub(super) fn has_queued_writes(&self) -> bool {
        !self.writes.is_empty()
    }

    /// Issues as many queued writes as this turn has room for, and returns their numbers.
    pub(super) fn issue_queued_writes(&mut self, cx: &mut Context) -> Vec<u64> {
        let mut numbers = Vec::new();
        while let Some((number, content)) = self.writes.pop(cx) {
            cx.outbox.push(match content {
                Content::Records(id) => Request::Write(number, self.key(&id), self.encode(&id)),
                Content::Other(key, value) => Request::Write(number, key, value),
            });
            numbers.push(number);
        }
        cx.agenda.note_step(self.writes.issued_count(), cx.now);
        numbers
    }

    /// Takes the write of the records of `id` out of the queue. The caller must execute it.
    pub(super) fn take_queued_write(&mut self, id: &str) -> Option<RecordsWrite> {
        let number = self.writes.take_records(id)?;
        let value = self.encode(id);
        Some(RecordsWrite { number, value })
    }

    /// Makes room for the next slice of writes, after the node has executed all requests.
    pub(super) const fn renew_slice(&mut self) {
        self.writes.renew_slice();
    }
}

/// How long to wait for the incident that a peer's `record` describes: until [`LOSSY_DELAY`] after
/// the peer sent the alert, but at least [`SPREAD`], the time that a write needs on a good link.
fn wait_for_incident(record: &DeliveryRecord, wall: Wall) -> Duration {
    let age = Duration::from_millis(wall.0.abs_diff(record.sent_at.0));
    LOSSY_DELAY.saturating_sub(age).max(SPREAD)
}
