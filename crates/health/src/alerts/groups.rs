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
//! at [`Groups::arrange`].

mod correlation;
mod sharing;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Duration, Wall};
use model::State;

use super::cursor::Cursor;
use super::delivery::{Alert, Delivery};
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
    by_cause: OutagesByCause,
    /// Some outage is about to be sent for the first time, and so could join a group. If not,
    /// `by_cause` is not needed and stays empty.
    has_new_outages: bool,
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
    pub(super) fn new(due: &[Alert], defect: Option<Defect>) -> Self {
        Self {
            has_new_outages: due
                .iter()
                .any(|alert| alert.is_first && alert.record.kind == Kind::Outage),
            defect,
            ..Self::default()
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
        // No confirmation will follow if the target is down now, or if the sink was told so before.
        group.has_unconfirmed_member |= subject
            .incident(Kind::Outage)
            .is_some_and(|outage| outage.level.max(record.level) < CERTAIN);

        // Save the work if no outage will search the index.
        if self.has_new_outages {
            self.by_cause.add(record, subject);
        }
    }

    /// Applies the groups to the due `alerts` of one sink:
    ///
    /// 1. Lets each new outage join an existing group, if one has the same cause.
    /// 2. Removes the alerts and recoveries that still wait for more changes of their group.
    /// 3. Lists in `delivery.rechecks` the groups whose sharing has ended.
    ///
    /// Also drops the obsolete entries of `delivery.gaps_ended`. Returns when the next evaluation
    /// is needed, because a wait or a sharing ends or a recheck is due.
    pub(super) fn arrange(
        mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        subjects: &BTreeMap<Arc<str>, Arc<Subject>>,
        alerts: &mut Vec<Alert>,
        wall: Wall,
    ) -> Option<Wall> {
        forget_ended_gaps(delivery, subjects);
        delivery.rechecks.clear();

        // A sink with `repeat` (Alertmanager) groups alerts by its own rules.
        if self.by_key.is_empty() || sink.repeat.is_some() {
            return None;
        }

        self.index_joinable_groups(delivery, alerts, wall);

        // The end of a group's wait depends on all of its changes. So first take them all out, and
        // only then put back those whose wait is over.
        let changes = self.take_changes(sink, delivery, subjects, alerts, wall);
        let mut next_evaluation = self.schedule_rechecks(delivery, wall);
        for alert in changes {
            let key = alert.record.group;
            match self.by_key[&key].wait_until(alert.act, delivery.is_open(key), wall) {
                Some(end) => next_evaluation = earlier(next_evaluation, Some(end)),
                None => alerts.push(alert),
            }
        }
        next_evaluation
    }

    /// Lets each new outage in `alerts` join a group if it can. Removes and returns the alerts that
    /// are changes of a group, after adding each to that group's wait.
    fn take_changes(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        subjects: &BTreeMap<Arc<str>, Arc<Subject>>,
        alerts: &mut Vec<Alert>,
        wall: Wall,
    ) -> Vec<Alert> {
        let mut subjects_by_id = Cursor::new(subjects);
        alerts
            .extract_if(.., |alert| {
                let subject = subjects_by_id.find(&alert.id);
                let (Kind::Outage, Some(subject)) = (alert.record.kind, subject) else {
                    return false;
                };
                if !alert.record.has_group() {
                    self.try_join(alert, subject, subjects, delivery, wall);
                }
                // The result says whether the alert is a change, and so is taken out.
                self.add_to_wait_if_change(sink, delivery, alert, subject, wall)
            })
            .collect()
    }

    /// If `alert` is a change of an existing group, extends that group's wait and returns true.
    /// Returns false for an alert that is sent without waiting, such as a retry or the first
    /// message of a new group.
    fn add_to_wait_if_change(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        alert: &Alert,
        subject: &Subject,
        wall: Wall,
    ) -> bool {
        if delivery.is_attempted(alert) {
            return false;
        }
        let Some(group) = self.by_key.get_mut(&alert.record.group) else {
            return false;
        };

        match alert.act {
            Act::Begins => group.extend_alert_wait(alert, subject, sink.after),
            Act::Ends => {
                let Some(at) = recovered_at(alert, subject, delivery, wall) else {
                    return false;
                };
                group.extend_recovery_wait(subject, at);
                true
            }
            Act::Repeats | Act::Acknowledges => false,
        }
    }

    /// Reduces `by_cause` to the groups that a new outage can still join, and prepares it for
    /// searching.
    fn index_joinable_groups(&mut self, delivery: &Delivery, alerts: &[Alert], wall: Wall) {
        // Without new outages, `by_cause` is empty and is not searched.
        if !self.has_new_outages {
            return;
        }

        // A group is closing if it is no longer open and one of its recoveries has been attempted
        // or is in flight. The sink may then have closed the key already, and a key is never opened
        // twice, so a new outage must not join.
        let attempted = alerts.iter().filter(|alert| delivery.is_attempted(alert));
        let closing: BTreeSet<u64> = attempted
            .chain(delivery.in_flight())
            .filter(|alert| alert.act == Act::Ends)
            .map(|alert| alert.record.group)
            .filter(|key| !delivery.is_open(*key))
            .collect();

        let is_joinable = |key| {
            // A group gives out its ring until its recheck is due.
            let accepts_joiners = self.by_key[&key].sharing.ring_for_joiner(wall).is_some();
            accepts_joiners && !closing.contains(&key)
        };
        self.by_cause.index(is_joinable);
    }

    /// Lets a new outage join a group that may have the same cause, by giving `alert` that group's
    /// key and a shared ring. If there is no such group, the alert is unchanged, and will ring.
    fn try_join(
        &self,
        alert: &mut Alert,
        subject: &Subject,
        subjects: &BTreeMap<Arc<str>, Arc<Subject>>,
        delivery: &Delivery,
        wall: Wall,
    ) {
        // A member gets another first alert only when it must ring again, so it must not rejoin its
        // own group. Nor may a target join if another explanation for its failure, such as a
        // silence, has ended since the group's first message.
        let own_records = delivery.records(&alert.id);
        let may_join = |key: &u64| {
            let is_member = own_records.iter().any(|record| record.group == *key);
            !is_member && !self.by_key[key].sharing.has_resumed_since_ring(subject)
        };
        let Some(key) = self
            .by_cause
            .find(subject, subjects, self.defect)
            .find(may_join)
        else {
            return;
        };

        let group = &self.by_key[&key];
        // The index has only groups that it is not too late to join, so there is a ring.
        if let Some(ring) = group.sharing.ring_for_joiner(wall) {
            alert.record.group = key;
            alert.record.ring = ring;
            alert.record.is_acknowledged = needs_spare_key(&alert.record, group);
        }
    }

    /// Finds the groups whose sharing has ended, but whose joined targets have no time for their
    /// recheck yet. Puts that time into [`Delivery::rechecks`], from where the next evaluation
    /// copies it into their delivery records.
    ///
    /// Returns the next time at which the sharing of a group ends, or its recheck is due.
    fn schedule_rechecks(&self, delivery: &mut Delivery, wall: Wall) -> Option<Wall> {
        let mut next = None;
        for (key, group) in &self.by_key {
            let sharing = &group.sharing;
            // The end of the sharing matters only to a target that has joined but has no time for
            // its recheck yet, or whose alert still waits and may join.
            let needs_recheck_time = sharing.has_joiner_without_recheck();
            let has_waiting_alert = group.alert_wait.is_some();
            let does_end_matter = needs_recheck_time || has_waiting_alert;
            // A `Defect` is a deliberate bug, which tests enable to prove that they would notice
            // it.
            if !does_end_matter || Defect::SharingNeverEnds.is_in(self.defect) {
                continue;
            }

            // This is `None` while the sharing lasts.
            let recheck_at = sharing.recheck_at(wall);
            if needs_recheck_time && let Some(at) = recheck_at {
                delivery.rechecks.insert(*key, at);
            }

            let changes_at = recheck_at.unwrap_or_else(|| sharing.ends_at(wall));
            if changes_at > wall {
                next = earlier(next, Some(changes_at));
            }
        }
        next
    }
}

/// Whether the record of a target that joins `group` must be marked as acknowledged from the start,
/// which causes it to be stored with a spare key for older releases.
///
/// Only a gap needs that. After a rollback, an older release would reuse the gap's key if the
/// target then went down, and an acknowledged key wakes nobody. With a spare key, it uses that one
/// instead. Any other record is marked only when its own acknowledgement is delivered.
const fn needs_spare_key(joiner: &DeliveryRecord, group: &Group) -> bool {
    joiner.is_gap && group.is_acknowledged
}

/// Forgets the end of each gap whose recovery has been delivered, or whose target has another
/// outage.
fn forget_ended_gaps(delivery: &mut Delivery, subjects: &BTreeMap<Arc<str>, Arc<Subject>>) {
    let has_no_outage = |subject: &Arc<Subject>| subject.incident(Kind::Outage).is_none();
    delivery.gaps_ended.retain(|id, _| {
        delivery.records.contains_key(id) && subjects.get(id).is_some_and(has_no_outage)
    });
}

/// When the target of the due recovery `alert` recovered, which is when that recovery begins to
/// wait. For a gap, this time is also noted in `delivery.gaps_ended`.
///
/// Returns `None` if the recovery must not wait, because the target was deleted, is not up, or is
/// in a new gap. If it has failed again, for example, its next alert cannot be sent before this
/// recovery.
fn recovered_at(
    alert: &Alert,
    subject: &Subject,
    delivery: &mut Delivery,
    wall: Wall,
) -> Option<Wall> {
    if subject.state != State::Up || subject.is_gone {
        return None;
    }

    // After an ordinary outage, the status says since when the target is up.
    let came_up_after_alert = subject.since >= alert.record.began;
    if came_up_after_alert {
        return Some(subject.since);
    }

    // The target has counted as up all along, so the alert was about a gap. A gap does not change
    // the state, so an outage of a target that is up is another gap.
    let is_in_new_gap = subject.incident(Kind::Outage).is_some();
    if is_in_new_gap {
        return None;
    }

    // No status records the end of a gap, so use the time at which this node first saw it.
    let ended_at = delivery
        .gaps_ended
        .entry(Arc::clone(&alert.id))
        .or_insert(wall);
    Some(*ended_at)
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

    /// Extends the wait of the group's alerts by `alert`, and returns true, if that alert may wait:
    /// its target joins the group, or is confirmed as down while other members may still follow.
    /// Reminders and alerts about jobs never wait.
    ///
    /// `sink_delay` is the time by which the sink delays the first alert about an outage.
    fn extend_alert_wait(
        &mut self,
        alert: &Alert,
        subject: &Subject,
        sink_delay: Duration,
    ) -> bool {
        // A first alert that already has a group is joining it.
        let is_joining = alert.is_first;
        // `delivery_count` is reset when an unconfirmed outage is confirmed.
        let is_confirmation = !is_joining && alert.record.delivery_count == 0;
        let may_wait = is_joining || (is_confirmation && self.has_unconfirmed_member);
        if !may_wait {
            return false;
        }
        // The deadline counts from the first failed check, which is not known for a job.
        let Some(onset) = subject.onset else {
            return false;
        };

        let delay = if is_joining {
            sink_delay
        } else {
            Duration::ZERO
        };
        // The alert is not due before the target has entered its current state. For a confirmation,
        // or after a gap, that is later than the record's start.
        let became_due = after(alert.record.began, delay).max(subject.since);
        let cause_began = self.cause_began_at(onset.failed_at);
        let wait = Wait {
            last_change: became_due,
            quiet_at: after(became_due, GROUP_QUIET),
            deadline: alert_deadline(subject, cause_began, became_due, delay),
        };
        self.alert_wait = Some(wait.merged_with(self.alert_wait));
        true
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

/// The latest time until which an alert about `subject` waits for alerts about other targets with
/// the same cause and the same settings. `delay` is by how much the sink delays those alerts.
fn alert_deadline(subject: &Subject, cause_began: Wall, became_due: Wall, delay: Duration) -> Wall {
    // `down_within` is the longest time from a failure until the target is marked as down. The
    // nodes then report within `GATHER`.
    let all_due_by = after(cause_began, subject.down_within + GATHER + delay);
    // If even this alert is later than that, checks were missed, and the others may be late too.
    // Give them a short time for one more check, which has a result within `falls_in`.
    let one_more_check = subject.falls_in.min(BATCH_WAIT_MAX);
    let were_checks_missed = all_due_by < became_due;
    let expected_by = if were_checks_missed {
        after(became_due, one_more_check)
    } else {
        all_due_by
    };

    // `down_within` allows for long timeouts. But targets that fail in the same way go down within
    // one interval of each other, so a longer wait would be useless. That limit is never
    // shorter than `OVERDUE`.
    let longest_wait = (subject.interval + GATHER).max(OVERDUE);
    expected_by.min(after(became_due, longest_wait))
}

fn earlier(one: Option<Wall>, other: Option<Wall>) -> Option<Wall> {
    one.into_iter().chain(other).min()
}
