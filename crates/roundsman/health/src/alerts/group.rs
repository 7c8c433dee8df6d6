//! The second stage: keeps failures with one cause in one group, and reports the changes of a group in
//! few messages.
//!
//! Suppose that a switch fails. The targets that are checked every 10 seconds go down together, and
//! one message wakes the operator. Those that are checked every five minutes go down much later,
//! and must not wake the operator again. They also should not cause one message each.
//!
//! All state is derived from the delivery records and the subjects, so a new sender continues where
//! the last one stopped. An evaluation *surveys* the groups that have changed, which derives their state
//! again, and then *arranges* the due alerts.

mod correlation;
mod sharing;
mod waits;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use base::Wall;
use model::alerting::{Act, Kind, Sink, Subject, after};

use super::agenda::lower;
use super::alert::{Alert, Batch, DeliveryRecord, Ring};
use super::context::Context;
use super::records::Records;
use super::retries::Retries;
use super::subjects::Cursor;
use crate::defect::Defect;
use crate::timing::CLOCK_TOLERANCE;
use sharing::{OutagesByCause, Sharing};
use waits::{Outlook, Waits, ends_gap, may_recovery_wait};

/// The groups that one sink knows.
#[derive(Debug, Default)]
pub(super) struct Groups {
    /// Every group that has a record.
    by_key: BTreeMap<u64, Group>,
    /// The groups that the next evaluation surveys even if they do not change.
    unsettled: BTreeSet<u64>,
    /// How many recoveries of each group are due, but have not been attempted. The last closes the group.
    unsent_recoveries: BTreeMap<u64, usize>,
    /// The groups whose sharing has ended, each with the time of its recheck. The next survey stores
    /// that time in their records.
    rechecks: BTreeMap<u64, Wall>,
    /// When this node first saw that a target can be checked again, while that recovery waits for its group.
    gaps_ended: BTreeMap<Arc<str>, Wall>,
    evaluation: Evaluation,
}

/// The incidents that were first sent in one message, and the outages that joined them later.
///
/// They share a *key*, by which a *keyed* sink, such as PagerDuty, tracks them as one. A group is *open*
/// while one of its delivered incidents has not ended.
#[derive(Debug, Default)]
struct Group {
    /// The most severe kind among the incidents that keep the group open.
    open_kind: Option<Kind>,
    /// The subjects of those incidents, beginning with those of the first message.
    members: VecDeque<Arc<str>>,
    /// `None` if the group has no outage, or the sink groups alerts by its own rules.
    outages: Option<Outages>,
}

#[derive(Debug, Default)]
struct Outages {
    sharing: Sharing,
    outlook: Outlook,
}

/// The state of this stage that lasts for one evaluation.
#[derive(Debug, Default)]
struct Evaluation {
    /// The groups to survey; `None` for all.
    surveyed: Option<BTreeSet<u64>>,
    /// The index in which new outages look for a group to join; `None` if there is no new outage.
    by_cause: Option<OutagesByCause>,
    /// The groups of which a recovery has been attempted or is in flight.
    with_attempted_recovery: BTreeSet<u64>,
    /// The due changes of the groups. All are held at first, because each can extend its group's wait.
    changes: Vec<Alert>,
    waits: BTreeMap<u64, Waits>,
}

impl Group {
    fn add_member(&mut self, id: &Arc<str>, record: &DeliveryRecord) {
        match record.ring {
            // The alerts of the first message show the cause.
            Ring::Own(_) => self.members.push_front(Arc::clone(id)),
            Ring::Shared | Ring::Recheck(_) => self.members.push_back(Arc::clone(id)),
        }
    }
}

impl Groups {
    /// Begins to survey the groups that have `changed`, or all if that is `None`. `due` has the alerts
    /// about the open incidents. Returns whether there is any group to survey.
    pub(super) fn begin_survey(
        &mut self,
        cx: &Context,
        changed: Option<BTreeSet<u64>>,
        due: &[Alert],
    ) -> bool {
        let is_new_outage = |alert: &Alert| alert.is_first && alert.record.kind == Kind::Outage;
        let has_new_outages = due.iter().any(is_new_outage);

        let mut unsettled = std::mem::take(&mut self.unsettled);
        let surveyed = changed.map(|mut keys| {
            keys.append(&mut unsettled);
            keys.extend(self.rechecks.keys());
            if has_new_outages {
                let joinable = self
                    .outages()
                    .filter(|(_, it)| it.sharing.accepts_joiners(cx.wall));
                keys.extend(joinable.map(|(key, _)| key));
            }
            keys
        });
        match &surveyed {
            Some(keys) => keys.iter().for_each(|key| drop(self.by_key.remove(key))),
            None => self.by_key.clear(),
        }

        let has_work = surveyed.as_ref().is_none_or(|keys| !keys.is_empty());
        self.evaluation = Evaluation {
            surveyed,
            by_cause: has_new_outages.then(|| OutagesByCause::new(cx.subjects.has_dependents())),
            ..Evaluation::default()
        };
        has_work
    }

    pub(super) fn is_surveyed(&self, key: u64) -> bool {
        let surveyed = self.evaluation.surveyed.as_ref();
        surveyed.is_none_or(|keys| keys.contains(&key))
    }

    /// Has the next evaluation survey a group again, because something about it is due or has a timer.
    pub(super) fn keep_unsettled(&mut self, key: u64) {
        self.unsettled.insert(key);
    }

    /// Surveys one record. `is_open` says that its incident has not ended.
    pub(super) fn add_record(&mut self, id: &Arc<str>, record: &DeliveryRecord, is_open: bool) {
        let group = self.by_key.entry(record.group).or_default();
        // An incident keeps its group open only if the sink is known to have its alert.
        if is_open && record.delivery_count > 0 {
            // The most severe `Kind` sorts first.
            lower(&mut group.open_kind, record.kind);
            group.add_member(id, record);
        }
    }

    /// Surveys the record of an outage. If its recheck has just been scheduled, returns the record
    /// with that time, which must be stored.
    pub(super) fn add_outage(
        &mut self,
        record: &DeliveryRecord,
        subject: &Subject,
    ) -> Option<DeliveryRecord> {
        let recheck = self.rechecks.get(&record.group);
        let recheck = recheck.filter(|_| record.ring == Ring::Shared);
        let updated = recheck.map(|at| DeliveryRecord {
            ring: Ring::Recheck(*at),
            ..record.clone()
        });
        let record = updated.as_ref().unwrap_or(record);

        let group = self.by_key.entry(record.group).or_default();
        let outages = group.outages.get_or_insert_default();
        outages.sharing.add(record, subject);
        outages.outlook.add(record, subject);
        if let Some(by_cause) = &mut self.evaluation.by_cause {
            by_cause.add(record, subject);
        }
        updated
    }

    /// Whether the result of the recheck in `record` is expected soon. `records` are all of its subject.
    pub(super) fn awaits_recheck(
        &mut self,
        record: &DeliveryRecord,
        records: &[DeliveryRecord],
        subject: &Subject,
        wall: Wall,
    ) -> bool {
        let Some(at) = record.recheck_at() else {
            return false;
        };
        let lacks_result = subject.awaits_check || !record.has_outlasted_sharing(subject);
        let has_outage = subject.incident(Kind::Outage).is_some();
        if !lacks_result || !has_outage || record.is_replaced(records) {
            return false;
        }
        self.keep_unsettled(record.group);
        at <= after(wall, CLOCK_TOLERANCE)
    }

    /// Notes a recovery that may have closed its group.
    pub(super) fn note_attempted_recovery(&mut self, key: u64) {
        self.evaluation.with_attempted_recovery.insert(key);
    }

    /// Follows the survey. Pass all due alerts to [`Self::arrange`] next, and then call
    /// [`Self::finish_arranging`].
    pub(super) fn begin_arranging(&mut self, cx: &Context, records: &Records) {
        // Forget the end of each gap whose recovery has been delivered, or whose target has another outage.
        self.gaps_ended.retain(|id, _| {
            let subject = cx.subjects.get(id);
            !records.of(id).is_empty()
                && subject.is_some_and(|it| it.incident(Kind::Outage).is_none())
        });
        self.rechecks.clear();

        if let Some(mut by_cause) = self.evaluation.by_cause.take() {
            by_cause.retain_and_sort(|key| {
                // The sink may have closed this key already, and a key is never opened twice.
                let is_closing =
                    self.evaluation.with_attempted_recovery.contains(&key) && !self.is_open(key);
                !is_closing
                    && self
                        .sharing(key)
                        .is_some_and(|it| it.accepts_joiners(cx.wall))
            });
            self.evaluation.by_cause = Some(by_cause);
        }
    }

    /// Lets each new outage join a group with the same cause. Then takes the changes of existing
    /// groups out of `alerts`, so that they wait for each other.
    pub(super) fn arrange(
        &mut self,
        cx: &Context,
        sink: &Sink,
        records: &Records,
        retries: &Retries,
        alerts: &mut Vec<Alert>,
    ) {
        if self.by_key.is_empty() {
            return;
        }

        let mut subjects = Cursor::new(cx.subjects.all());
        let changes = alerts.extract_if(.., |alert| {
            let subject = subjects.find(&alert.id);
            let Some(subject) = subject.filter(|_| alert.record.kind == Kind::Outage) else {
                return false;
            };
            if !alert.record.has_group() {
                self.try_join(cx, alert, subject, records.of(&alert.id));
            }
            !retries.is_attempted(alert) && self.hold_if_change(sink, alert, subject, cx.wall)
        });
        let mut changes = changes.collect();
        self.evaluation.changes.append(&mut changes);
    }

    /// Adds a new outage to a group that may have the same cause, if there is one.
    fn try_join(&self, cx: &Context, alert: &mut Alert, subject: &Subject, own: &[DeliveryRecord]) {
        let Some(by_cause) = &self.evaluation.by_cause else {
            return;
        };
        for key in by_cause.groups_with_same_cause(subject, &cx.subjects, cx.defect) {
            // A member is alerted as new only when it must ring, such as after a failed recheck. So must
            // a target that still fails after its silence, or its dependency's outage, has ended.
            let is_member = own.iter().any(|record| record.group == key);
            if let Some(sharing) = self.sharing(key)
                && !is_member
                && !sharing.has_suppression_ended_since_ring(subject)
                && let Some(ring) = sharing.ring_for_joiner(cx.wall)
            {
                alert.record.group = key;
                alert.record.ring = ring;
                return;
            }
        }
    }

    /// Adds `alert` to its group's wait if it is a change of that group, and returns whether it did.
    fn hold_if_change(
        &mut self,
        sink: &Sink,
        alert: &Alert,
        subject: &Subject,
        wall: Wall,
    ) -> bool {
        let key = alert.record.group;
        // The first message of a new group does not wait.
        let Some(outages) = self.by_key.get(&key).and_then(|it| it.outages.as_ref()) else {
            return false;
        };

        let waits = &mut self.evaluation.waits;
        if alert.act == Act::Begins
            && let Some(wait) = outages.outlook.wait_of_alert(alert, subject, sink.after)
        {
            waits.entry(key).or_default().add_alert(wait);
            return true;
        }
        if alert.act == Act::Ends && may_recovery_wait(alert, subject) {
            // No status records the end of a gap, so remember when this node first saw it.
            let recovered_at = if ends_gap(alert, subject) {
                *self.gaps_ended.entry(Arc::clone(&alert.id)).or_insert(wall)
            } else {
                subject.since
            };
            waits
                .entry(key)
                .or_default()
                .add_recovery(subject, recovered_at);
            return true;
        }
        false
    }

    /// Adds the changes that need not wait any longer to `alerts`, and schedules the rechecks and the
    /// next evaluation.
    pub(super) fn finish_arranging(&mut self, cx: &mut Context, alerts: &mut Vec<Alert>) {
        let Evaluation { changes, waits, .. } = std::mem::take(&mut self.evaluation);
        let mut next = None;
        if !Defect::SharingNeverEnds.is_in(cx.defect) {
            next = self.schedule_rechecks(&waits, cx.wall);
        }

        for alert in changes {
            let key = alert.record.group;
            let until = self.by_key[&key].outages.as_ref().and_then(|outages| {
                waits[&key].until(alert.act, &outages.outlook, self.is_open(key), cx.wall)
            });
            match until {
                Some(at) => lower(&mut next, at),
                None => alerts.push(alert),
            }
        }

        if let Some(at) = next {
            cx.evaluate_at_wall(at);
        }
        if !self.rechecks.is_empty() {
            cx.agenda.evaluate_soon();
        }
    }

    /// Schedules the recheck of each group whose sharing has ended. Returns the next time at which a
    /// sharing ends or a recheck is due, among the groups with a joined or a joining target.
    fn schedule_rechecks(&mut self, waits: &BTreeMap<u64, Waits>, wall: Wall) -> Option<Wall> {
        let mut rechecks = BTreeMap::new();
        let mut next = None;
        for (key, Outages { sharing, .. }) in self.outages() {
            let lacks_recheck = sharing.has_joiner_without_recheck();
            if !lacks_recheck && !waits.get(&key).is_some_and(Waits::has_alerts) {
                continue;
            }
            let recheck_at = sharing.recheck_at(wall);
            rechecks.extend(recheck_at.filter(|_| lacks_recheck).map(|at| (key, at)));

            let deadline = recheck_at.unwrap_or_else(|| sharing.ends_at(wall));
            if deadline > wall {
                lower(&mut next, deadline);
            }
        }
        self.rechecks = rechecks;
        next
    }

    /// Drops the state that only the sender needs.
    pub(super) fn reset(&mut self) {
        self.rechecks.clear();
    }

    fn outages(&self) -> impl Iterator<Item = (u64, &Outages)> {
        let groups = self.by_key.iter();
        groups.filter_map(|(key, group)| Some((*key, group.outages.as_ref()?)))
    }

    fn sharing(&self, key: u64) -> Option<&Sharing> {
        Some(&self.by_key.get(&key)?.outages.as_ref()?.sharing)
    }

    /// The groups that have a record.
    pub(super) fn keys(&self) -> impl Iterator<Item = u64> {
        self.by_key.keys().copied()
    }

    pub(super) fn has_records(&self, key: u64) -> bool {
        self.by_key.contains_key(&key)
    }

    fn open_kind(&self, key: u64) -> Option<Kind> {
        self.by_key.get(&key)?.open_kind
    }

    pub(super) fn is_open(&self, key: u64) -> bool {
        self.open_kind(key).is_some()
    }

    /// The subjects whose alerts keep a group open, beginning with those of its first message.
    pub(super) fn members(&self, key: u64) -> impl Iterator<Item = &Arc<str>> + Clone {
        self.by_key.get(&key).into_iter().flat_map(|it| &it.members)
    }

    /// When this node noticed the end of the gap of `id`.
    pub(super) fn gap_ended_at(&self, id: &str) -> Option<Wall> {
        self.gaps_ended.get(id).copied()
    }

    /// Whether a group needs a further recovery, after those that have been attempted.
    pub(super) fn awaits_recovery(&self, key: u64) -> bool {
        self.is_open(key) || self.unsent_recoveries.get(&key).is_some_and(|it| *it > 0)
    }

    /// Whether the recovery of `record` is the last of its group.
    pub(super) fn is_closed_by(&self, record: &DeliveryRecord) -> bool {
        match self.open_kind(record.group) {
            // A stored group may mix outages and warnings. The recovery of its last outage closes
            // such a group, even if the warnings have not ended.
            Some(open_kind) => record.kind == Kind::Outage && open_kind != Kind::Outage,
            None => !self.awaits_recovery(record.group),
        }
    }

    pub(super) fn set_unsent_recoveries(&mut self, counts: BTreeMap<u64, usize>) {
        self.unsent_recoveries = counts;
    }

    /// Counts the recoveries in `batch` as attempted, so that the last one closes its group.
    pub(super) fn note_start(&mut self, batch: &Batch) {
        if batch.is_retry() || batch.act() != Act::Ends {
            return;
        }
        for alert in &batch.alerts {
            if let Some(count) = self.unsent_recoveries.get_mut(&alert.record.group) {
                *count = count.saturating_sub(1);
            }
        }
    }

    /// Opens the group of a delivered alert, so that the queued recovery of another incident does not
    /// close the group too early. `stored` is the alert's record before the delivery.
    pub(super) fn note_delivered(&mut self, alert: &Alert, stored: Option<&DeliveryRecord>) {
        let group = self.by_key.entry(alert.record.group).or_default();
        group.open_kind.get_or_insert(alert.record.kind);
        if stored.is_none_or(|record| record.delivery_count == 0) {
            group.add_member(&alert.id, &alert.record);
        }
    }
}
