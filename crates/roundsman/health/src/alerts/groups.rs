//! Keeps failures with one cause in one group, and reports the changes of a group in few messages.
//!
//! Suppose that a switch fails. The targets that are checked every 10 seconds go down together, and
//! one message wakes the operator. Those that are checked every five minutes go down much later,
//! and must not wake the operator again. They also should not cause one message each.
//!
//! - A *group* is the set of outages that a sink knows under one *key*, which is the number in
//!   [`DeliveryRecord::group`]. Its *members* are their targets. It is *open* while it has a
//!   delivered alert whose outage has not ended.
//! - A pager *rings* once for each key, at the group's first message.
//! - A later outage with the same cause *joins* the group and *shares its ring*: it is sent with
//!   the group's key, so the pager does not ring again. `sharing.rs` decides who may join, and
//!   until when.
//! - When the sharing has ended, each target that has joined is checked once more. If it fails this
//!   *recheck*, it gets a key of its own, and so a new ring.
//! - A *change* of a group is a member's recovery, or an alert that a target has joined or is now
//!   confirmed as down. Changes [`Wait`] for further ones, so that one message reports them all.
//! - A *gap* is a time in which no node can check a target. It counts as an unconfirmed outage.
//!
//! An [`Alert`] is any notification about one incident: [`Act::Begins`] reports a problem, and
//! [`Act::Ends`] its recovery. A [`Subject`] is the current state of a target or node. [`Delivery`]
//! is the state of one sink, and its *delivery records* say what the sink may have received.
//!
//! An *evaluation* is one search for the alerts that are due. Each builds a new [`Groups`] from the
//! delivery records and the subjects, so a new sender continues where the last one stopped. An
//! alert that is removed because it must wait is found again by a later evaluation. Start reading
//! at [`Groups::begin_arranging`].

mod correlation;
mod sharing;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Duration, Wall};
use model::State;

use super::cursor::Cursor;
use super::delivery::{Alert, Delivery};
use super::due::Due;
use super::{Act, CERTAIN, DeliveryRecord, Kind, Sink, Subject, after};
use crate::defect::Defect;
use crate::timing::{
    BATCH_WAIT_MAX, CLOCK_TOLERANCE, GATHER, GROUP_QUIET, OVERDUE, RECOVERIES_WAIT_MAX,
};
use sharing::{OutagesByCause, Sharing};

/// A smaller group causes few messages even if its targets recover one by one.
const LARGE_GROUP: usize = 5;

/// The groups of outages that one sink knows.
#[derive(Debug, Default)]
pub(super) struct Groups {
    by_key: BTreeMap<u64, Group>,
    /// The notified outages by possible cause. A new outage is looked up here to find a group.
    by_cause: OutagesByCause,
    /// Some outage is about to be sent for the first time, and so could join a group. If not,
    /// `by_cause` is not needed and stays empty.
    has_new_outages: bool,
    /// The groups of which a recovery has been attempted or is in flight.
    with_attempted_recovery: BTreeSet<u64>,
    /// The due changes of the groups. All are taken out of the due alerts at first, because each
    /// can extend its group's wait.
    changes: Vec<Alert>,
    defect: Option<Defect>,
}

#[derive(Debug, Default)]
struct Group {
    /// The number of delivery records.
    size: usize,
    sharing: Sharing,
    /// The sink has been told that the group is acknowledged.
    is_acknowledged: bool,
    /// The first failed check of any member.
    first_failed_at: Option<Wall>,
    /// The last passed check of any member.
    last_passed_at: Option<Wall>,
    /// Some member has an unconfirmed outage, and may still go down.
    has_unconfirmed_member: bool,
    /// The wait of the due alerts about targets that join or are confirmed as down; `None` if there
    /// are no such alerts.
    alert_wait: Option<Wait>,
    /// The wait of the members' due recoveries; `None` if there are none that can wait.
    recovery_wait: Option<Wait>,
}

/// Changes that wait until no further one has come for a while.
#[derive(Clone, Copy, Debug)]
struct Wait {
    last_change: Wall,
    /// When the wait ends if nothing else changes.
    quiet_at: Wall,
    /// When the wait ends even if changes keep coming.
    deadline: Wall,
}

impl Wait {
    /// Combines two waits: a later change extends the wait, but not beyond the earlier deadline.
    fn merged_with(self, other: Option<Self>) -> Self {
        let other = other.unwrap_or(self);
        Self {
            last_change: self.last_change.max(other.last_change),
            quiet_at: self.quiet_at.max(other.quiet_at),
            deadline: self.deadline.min(other.deadline),
        }
    }

    /// When the wait ends; `None` if it is over. It also counts as over if the last change seems to
    /// be in the future, because a wrong clock must not delay an alert.
    fn pending_until(self, wall: Wall) -> Option<Wall> {
        let end = self.quiet_at.min(self.deadline);
        let is_plausible = self.last_change <= after(wall, CLOCK_TOLERANCE);
        (is_plausible && wall < end).then_some(end)
    }
}

impl Groups {
    /// Creates an empty summary, once `due` has the alerts about all open incidents.
    pub(super) fn new(due: &Due, defect: Option<Defect>) -> Self {
        let is_new_outage = |alert: &Alert| alert.is_first && alert.record.kind == Kind::Outage;
        Self {
            has_new_outages: due.alerts.iter().any(is_new_outage),
            by_cause: OutagesByCause::new(due),
            defect,
            ..Self::default()
        }
    }

    /// Notes the groups that the messages in flight may close.
    pub(super) fn note_recoveries_in_flight(&mut self, delivery: &Delivery) {
        for recovery in delivery.in_flight().filter(|alert| alert.act == Act::Ends) {
            self.with_attempted_recovery.insert(recovery.record.group);
        }
    }

    /// Notes the groups that an earlier attempt to send one of the due `alerts` may have closed.
    pub(super) fn note_attempted_recoveries(&mut self, delivery: &Delivery, alerts: &[Alert]) {
        for alert in alerts {
            if alert.act == Act::Ends && delivery.is_attempted(alert) {
                self.with_attempted_recovery.insert(alert.record.group);
            }
        }
    }

    /// Adds the delivery record of an outage to the summary of its group, and to the index in which
    /// new outages look for a group to join.
    pub(super) fn add(&mut self, record: &DeliveryRecord, subject: &Subject) {
        let group = self.by_key.entry(record.group).or_default();
        group.size += 1;
        group.is_acknowledged |= record.is_acknowledged;
        group.sharing.add(record, subject);

        if let Some(onset) = subject.onset {
            group.first_failed_at = earlier(group.first_failed_at, Some(onset.failed_at));
            group.last_passed_at = group.last_passed_at.max(Some(onset.passed_at));
        }
        group.has_unconfirmed_member |= awaits_confirmation(record, subject);

        // Only new outages search this index.
        if self.has_new_outages {
            self.by_cause.add(record, subject);
        }
    }

    /// Begins to combine the due alerts of one sink so that one cause wakes the operator only once.
    ///
    /// For example, a switch fails and takes a shop down. When a mail server behind it is found
    /// down a minute later, its alert joins the shop's group and does not ring the pager again.
    ///
    /// Pass all due alerts to [`Self::join_and_take_changes`] next, and then call
    /// [`Self::finish_arranging`].
    pub(super) fn begin_arranging(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        subjects: &BTreeMap<Arc<str>, Arc<Subject>>,
        wall: Wall,
    ) {
        forget_ended_gaps(delivery, subjects);
        delivery.rechecks.clear();

        // A sink with `repeat` (Alertmanager) groups alerts by its own rules.
        if sink.repeat.is_some() {
            *self = Self::default();
        }
        self.index_joinable_groups(delivery, wall);
    }

    /// Adds the changes that need not wait any longer to `alerts`, and lists the groups to check
    /// again in `delivery.rechecks`. Returns when the next evaluation is needed.
    pub(super) fn finish_arranging(
        mut self,
        delivery: &mut Delivery,
        alerts: &mut Vec<Alert>,
        wall: Wall,
    ) -> Option<Wall> {
        let changes = std::mem::take(&mut self.changes);
        let next_recheck = self.schedule_rechecks(delivery, wall);
        let next_wait_end = self.put_back_ready_changes(changes, delivery, alerts, wall);
        earlier(next_recheck, next_wait_end)
    }

    /// Moves each change whose group has finished waiting to `alerts`, so that it is sent. Returns
    /// the earliest time at which another change becomes ready.
    ///
    /// A change that must still wait is dropped, and the next search for due alerts finds it again.
    fn put_back_ready_changes(
        &self,
        changes: Vec<Alert>,
        delivery: &Delivery,
        alerts: &mut Vec<Alert>,
        wall: Wall,
    ) -> Option<Wall> {
        let mut next_ready_at = None;
        for alert in changes {
            let key = alert.record.group;
            let group = &self.by_key[&key];
            match group.wait_until(alert.act, delivery.is_open(key), wall) {
                Some(ready_at) => next_ready_at = earlier(next_ready_at, Some(ready_at)),
                None => alerts.push(alert),
            }
        }
        next_ready_at
    }

    /// Lets each new outage join a group with the same cause. Then takes the *changes* of
    /// existing groups out of `alerts`, such as a member that joins or recovers. Changes wait for
    /// each other, so that one message can report them all.
    pub(super) fn join_and_take_changes(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        subjects: &BTreeMap<Arc<str>, Arc<Subject>>,
        alerts: &mut Vec<Alert>,
        wall: Wall,
    ) {
        if self.by_key.is_empty() {
            return;
        }

        let mut subject_cursor = Cursor::new(subjects);
        let changes = alerts.extract_if(.., |alert| {
            let Some(subject) = subject_cursor.find(&alert.id) else {
                return false;
            };
            // Only outages are grouped by cause.
            if alert.record.kind != Kind::Outage {
                return false;
            }

            let is_new_outage = !alert.record.has_group();
            if is_new_outage {
                self.try_join(alert, subject, subjects, delivery, wall);
            }
            self.add_to_wait_if_change(sink, delivery, alert, subject, wall)
        });
        let mut changes = changes.collect();
        self.changes.append(&mut changes);
    }

    /// Lets `alert` wait for further changes of its group, if it is itself a change of an existing
    /// group, such as a member that joins or recovers. Returns whether the alert was added to the
    /// group's wait.
    fn add_to_wait_if_change(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        alert: &Alert,
        subject: &Subject,
        wall: Wall,
    ) -> bool {
        let is_retry = delivery.is_attempted(alert);
        if is_retry {
            return false;
        }
        let Some(group) = self.by_key.get_mut(&alert.record.group) else {
            // The first message of a new group does not wait.
            return false;
        };
        let sink_delay = sink.after;

        match alert.act {
            Act::Begins => group.try_extend_alert_wait(alert, subject, sink_delay),
            Act::Ends => {
                if !may_recovery_wait(alert, subject) {
                    return false;
                }
                let recovered_at = note_recovery_time(alert, subject, delivery, wall);
                group.extend_recovery_wait(subject, recovered_at);
                true
            }
            Act::Repeats | Act::Acknowledges => false,
        }
    }

    /// Reduces `by_cause` to the groups that a new outage can still join, and prepares it for
    /// searching.
    fn index_joinable_groups(&mut self, delivery: &Delivery, wall: Wall) {
        // Without new outages, `by_cause` is empty and is not searched.
        if !self.has_new_outages {
            return;
        }

        // The sink may have closed the key of such a group already, and a key is never opened twice.
        let is_closing =
            |key| self.with_attempted_recovery.contains(&key) && !delivery.is_open(key);
        let is_joinable = |key| self.by_key[&key].sharing.accepts_joiners(wall) && !is_closing(key);
        self.by_cause.retain_and_sort(is_joinable);
    }

    /// Adds a new outage to a group that may have the same cause, so that it does not wake the
    /// operator again. If there is no such group, `alert` is unchanged.
    fn try_join(
        &self,
        alert: &mut Alert,
        subject: &Subject,
        subjects: &BTreeMap<Arc<str>, Arc<Subject>>,
        delivery: &Delivery,
        wall: Wall,
    ) {
        let own_records = delivery.records(&alert.id);
        let Some(key) = self
            .by_cause
            .groups_with_same_cause(subject, subjects, self.defect)
            .find(|key| self.may_join(*key, own_records, subject))
        else {
            return;
        };

        let group = &self.by_key[&key];
        // This is always `Some`, because `by_cause` has only groups that can still be joined.
        if let Some(ring) = group.sharing.ring_for_joiner(wall) {
            let record = &mut alert.record;
            record.group = key;
            record.ring = ring;
            record.is_acknowledged = false;
        }
    }

    /// Whether `subject`, whose delivery records are `own_records`, may join the group `key`, which
    /// may have the same cause.
    fn may_join(&self, key: u64, own_records: &[DeliveryRecord], subject: &Subject) -> bool {
        // A member is alerted as new only when it must ring, such as after a failed recheck.
        // Rejoining its old group would prevent that.
        let is_member = own_records.iter().any(|record| record.group == key);
        // A target that still fails after its silence, or its dependency's outage, has ended must
        // ring too.
        !is_member
            && !self.by_key[&key]
                .sharing
                .has_suppression_ended_since_ring(subject)
    }

    /// Schedules the recheck of each group whose sharing has ended, and that has a joined target
    /// with no recheck scheduled. The next evaluation copies the time from [`Delivery::rechecks`]
    /// into the delivery records.
    ///
    /// Returns the next time at which the sharing of a group ends, or its recheck is due.
    fn schedule_rechecks(&self, delivery: &mut Delivery, wall: Wall) -> Option<Wall> {
        // A `Defect` is a deliberate bug that only tests turn on.
        if Defect::SharingNeverEnds.is_in(self.defect) {
            return None;
        }
        for (key, group) in &self.by_key {
            if group.sharing.has_joiner_without_recheck()
                && let Some(at) = group.sharing.recheck_at(wall)
            {
                delivery.rechecks.insert(*key, at);
            }
        }
        self.next_sharing_deadline(wall)
    }

    /// The earliest future time at which a group's sharing ends or, if it has ended, its recheck is
    /// due. A group counts only if a joined target has no recheck scheduled, or an alert is held
    /// back.
    fn next_sharing_deadline(&self, wall: Wall) -> Option<Wall> {
        self.by_key
            .values()
            .filter(|group| {
                group.sharing.has_joiner_without_recheck() || group.alert_wait.is_some()
            })
            .map(|Group { sharing, .. }| {
                sharing
                    .recheck_at(wall)
                    .unwrap_or_else(|| sharing.ends_at(wall))
            })
            .filter(|deadline| *deadline > wall)
            .min()
    }
}

/// Whether `subject` has an outage that is confirmed neither now nor in the `record` of what was
/// sent. A confirmation would cause another alert.
fn awaits_confirmation(record: &DeliveryRecord, subject: &Subject) -> bool {
    subject
        .incident(Kind::Outage)
        .is_some_and(|outage| outage.level < CERTAIN && record.level < CERTAIN)
}

/// Forgets the end of each gap whose recovery has been delivered, or whose target has another
/// outage.
fn forget_ended_gaps(delivery: &mut Delivery, subjects: &BTreeMap<Arc<str>, Arc<Subject>>) {
    let has_no_outage = |subject: &Arc<Subject>| subject.incident(Kind::Outage).is_none();
    let mut records = Cursor::new(&delivery.records);
    let mut subjects = Cursor::new(subjects);
    delivery
        .gaps_ended
        .retain(|id, _| records.get(id).is_some() && subjects.get(id).is_some_and(has_no_outage));
}

/// Whether a recovery may wait for others of its group, which it may only while the target is up.
/// If a shop has failed again, for example, its new alert cannot be sent before this recovery.
fn may_recovery_wait(recovery: &Alert, subject: &Subject) -> bool {
    let is_up = subject.state == State::Up && !subject.is_gone;
    // A target stays `Up` during a gap, which is an incident of the kind `Outage`.
    let is_in_new_gap = ends_gap(recovery, subject) && subject.incident(Kind::Outage).is_some();
    is_up && !is_in_new_gap
}

/// Whether the `recovery` of a target that is up ends a gap: a time in which no node could check
/// it. Unlike a failure, a gap leaves the target's state unchanged.
fn ends_gap(recovery: &Alert, subject: &Subject) -> bool {
    subject.since < recovery.record.began
}

/// Returns when the target recovered. No status records the end of a gap, so this remembers the
/// time at which this node first saw it.
fn note_recovery_time(
    recovery: &Alert,
    subject: &Subject,
    delivery: &mut Delivery,
    wall: Wall,
) -> Wall {
    if !ends_gap(recovery, subject) {
        return subject.since;
    }
    let id = Arc::clone(&recovery.id);
    *delivery.gaps_ended.entry(id).or_insert(wall)
}

impl Group {
    /// Extends the wait of the group's recoveries, because a member has recovered at `at`.
    fn extend_recovery_wait(&mut self, subject: &Subject, at: Wall) {
        let wait = Wait {
            last_change: at,
            // Machines that boot together are found to be up at their own next checks. `falls_in`
            // is the time until such a check has a result: about an interval and a timeout.
            quiet_at: after(at, subject.falls_in.clamp(GROUP_QUIET, GROUP_QUIET * 2)),
            deadline: after(at, RECOVERIES_WAIT_MAX),
        };
        self.recovery_wait = Some(wait.merged_with(self.recovery_wait));
    }

    /// Holds `alert` back, if allowed, so that one message can report several changes of this
    /// group. Returns whether the alert waits.
    fn try_extend_alert_wait(
        &mut self,
        alert: &Alert,
        subject: &Subject,
        sink_delay: Duration,
    ) -> bool {
        let Some(wait) = self.allowed_wait_of_alert(alert, subject, sink_delay) else {
            return false;
        };
        self.alert_wait = Some(wait.merged_with(self.alert_wait));
        true
    }

    /// Computes how long `alert` may wait for more changes of this group; `None` if it must not.
    /// `sink_delay` is the time by which the sink delays the first alert about an outage.
    fn allowed_wait_of_alert(
        &self,
        alert: &Alert,
        subject: &Subject,
        sink_delay: Duration,
    ) -> Option<Wait> {
        if !self.may_alert_wait(alert) {
            return None;
        }
        // A job, which sends heartbeats, has no first failed check, and so never waits.
        let first_failed_at = subject.onset?.failed_at;

        let delay = if alert.is_first {
            sink_delay
        } else {
            Duration::ZERO
        };
        let became_due = became_due_at(alert, subject, delay);
        let cause_began = self.cause_began_at(first_failed_at);

        Some(Wait {
            last_change: became_due,
            quiet_at: after(became_due, GROUP_QUIET),
            deadline: alert_deadline(subject, cause_began, became_due, delay),
        })
    }

    /// Whether the target of `alert`, which has this group's key, is joining the group, or is
    /// confirmed as down while other members are still unconfirmed. Reminders never wait.
    fn may_alert_wait(&self, alert: &Alert) -> bool {
        // A first alert has the key of an existing group only if it is joining that group.
        let is_joining = alert.is_first;
        // Confirming an outage resets `delivery_count` to 0, whereas a reminder has a higher count.
        let is_confirmation = !is_joining && alert.record.delivery_count == 0;
        is_joining || (is_confirmation && self.has_unconfirmed_member)
    }

    /// Estimates when the group's cause began: at the first failed check of any member, or of a
    /// further target that first failed at `failed_at`.
    fn cause_began_at(&self, failed_at: Wall) -> Wall {
        let earliest = self
            .first_failed_at
            .map_or(failed_at, |at| at.min(failed_at));
        // A node that takes over a failing target only estimates the first failed check, perhaps
        // too early. The cause cannot have begun before a member last passed a check.
        self.last_passed_at.map_or(earliest, |at| at.max(earliest))
    }

    /// Until when the group's alerts ([`Act::Begins`]) or recoveries ([`Act::Ends`]) wait; `None`
    /// if they are sent now. `is_open` says that a member still fails.
    fn wait_until(&self, act: Act, is_open: bool, wall: Wall) -> Option<Wall> {
        // All members have recovered just as further targets join. The recoveries would close the
        // key, so the alerts about those targets are sent at once, and the recoveries wait.
        let has_alerts_and_recoveries = self.alert_wait.is_some() && self.recovery_wait.is_some();
        let must_alerts_go_first = !is_open && has_alerts_and_recoveries;
        let may_have_many_recoveries = is_open && self.size >= LARGE_GROUP;

        let wait = match act {
            Act::Begins if !must_alerts_go_first => self.alert_wait,
            Act::Ends if must_alerts_go_first || may_have_many_recoveries => self.recovery_wait,
            Act::Begins | Act::Ends | Act::Repeats | Act::Acknowledges => None,
        };
        wait?.pending_until(wall)
    }
}

/// When `alert` could first have been sent: `delay` after its incident began, but not before the
/// target's last change of state.
///
/// For example, a target cannot be checked from 10:00, and is found down at 10:05. The incident
/// began at 10:00, but the alert that the target is down is due only at 10:05.
fn became_due_at(alert: &Alert, subject: &Subject, delay: Duration) -> Wall {
    let delay_ends_at = after(alert.record.began, delay);
    let state_changed_at = subject.since;
    delay_ends_at.max(state_changed_at)
}

/// Until when an alert waits for those of other targets that broke at `cause_began`, so that one
/// message covers them all. The others are assumed to have the settings of `subject`.
///
/// `became_due` is when this alert could first have been sent, and `sink_delay` is by how much the
/// sink delays alerts.
fn alert_deadline(
    subject: &Subject,
    cause_began: Wall,
    became_due: Wall,
    sink_delay: Duration,
) -> Wall {
    let expected_by = others_expected_by(subject, cause_began, became_due, sink_delay);
    expected_by.min(after(became_due, longest_useful_wait(subject)))
}

/// Estimates when all targets that broke together with `subject` will have their alerts due.
///
/// For example, a gateway fails at 10:00 (`cause_began`), and the targets behind it take up to two
/// minutes to be marked as down. Their alerts are then expected shortly after 10:02, plus the time
/// by which the sink delays alerts. `became_due` is when the alert about `subject` could first have
/// been sent.
fn others_expected_by(
    subject: &Subject,
    cause_began: Wall,
    became_due: Wall,
    sink_delay: Duration,
) -> Wall {
    // A broken target is marked as down within `down_within`, and the nodes report within `GATHER`.
    let usual_time_to_alert = subject.down_within + GATHER + sink_delay;
    let usually_due_by = after(cause_began, usual_time_to_alert);
    let is_on_time = became_due <= usually_due_by;
    if is_on_time {
        return usually_due_by;
    }

    // This alert is late, so allow the other targets one more check.
    let time_for_one_more_check = subject.falls_in;
    after(became_due, time_for_one_more_check.min(BATCH_WAIT_MAX))
}

/// Targets that fail in the same way go down within one interval of each other, so a longer wait
/// gains nothing. With a short interval, an alert may still wait until it counts as [`OVERDUE`].
fn longest_useful_wait(subject: &Subject) -> Duration {
    (subject.interval + GATHER).max(OVERDUE)
}

fn earlier(one: Option<Wall>, other: Option<Wall>) -> Option<Wall> {
    one.into_iter().chain(other).min()
}
