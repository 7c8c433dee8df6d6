//! Keeps failures with one cause in one group, and reports the changes of a group in few messages.
//!
//! Targets with a long interval go down minutes after their cause was notified. Such a target joins the
//! open group and *shares its ring*: it is sent with the group's key, so that a pager does not ring again.
//! `sharing.rs` decides who may join, and until when. Afterwards, each target that has joined gets a
//! *recheck*, and a key of its own if it still fails.
//!
//! Each evaluation derives the groups from delivery records and statuses, so a new sender continues
//! where the last one stopped. Start reading at [`Groups::arrange`].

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
use sharing::{Causes, Sharing};

/// A smaller group causes few messages even if its targets recover one by one.
const LARGE_GROUP: usize = 5;

/// The groups of outages that one sink knows.
#[derive(Debug, Default)]
pub(super) struct Groups {
    by_key: BTreeMap<u64, Group>,
    causes: Causes,
    /// Whether any alert could join a group. If not, `causes` is not needed.
    has_candidates: bool,
    defect: Option<Defect>,
}

#[derive(Debug, Default)]
struct Group {
    /// The number of delivery records.
    size: usize,
    sharing: Sharing,
    is_acknowledged: bool,
    /// The first failed check of any member.
    failed_at: Option<Wall>,
    /// The last passed check of any member.
    passed_at: Option<Wall>,
    /// Some member has an unconfirmed outage, and may still go down.
    has_undecided: bool,
    /// The waiting alerts of targets that have joined, or that prove to be down.
    alerts: Option<Wait>,
    /// The waiting recoveries of members.
    recoveries: Option<Wait>,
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

    /// When the wait ends, unless it is over. A change that a wrong clock has dated does not wait.
    fn end(self, wall: Wall) -> Option<Wall> {
        let end = self.quiet_at.min(self.deadline);
        let is_plausible = self.last_change <= after(wall, CLOCK_TOLERANCE);
        (is_plausible && wall < end).then_some(end)
    }
}

impl Groups {
    pub(super) fn new(due: &[Alert], defect: Option<Defect>) -> Self {
        Self {
            has_candidates: due
                .iter()
                .any(|alert| alert.is_first && alert.record.kind == Kind::Outage),
            defect,
            ..Self::default()
        }
    }

    /// Adds the delivery record of an outage to the summary of its group.
    pub(super) fn add(&mut self, record: &DeliveryRecord, subject: &Subject) {
        let group = self.by_key.entry(record.group).or_default();
        group.size += 1;
        group.is_acknowledged |= record.is_acknowledged;
        group.sharing.add(record, subject);

        if let Some(onset) = subject.onset {
            group.failed_at = earlier(group.failed_at, Some(onset.failed_at));
            group.passed_at = group.passed_at.max(Some(onset.passed_at));
        }
        group.has_undecided |= subject
            .incident(Kind::Outage)
            .is_some_and(|outage| outage.level.max(record.level) < CERTAIN);

        if self.has_candidates {
            self.causes.add(record, subject);
        }
    }

    /// Assigns new outages to open groups, and removes the alerts that wait for more changes of their
    /// group. Returns when the first of those waits ends.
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

        self.index_causes(delivery, alerts, wall);

        // Take out all alerts that may wait, because the end of a group's wait depends on all of its changes.
        let mut cursor = Cursor::new(subjects);
        let changes: Vec<Alert> = alerts
            .extract_if(.., |alert| {
                let (Kind::Outage, Some(subject)) = (alert.record.kind, cursor.find(&alert.id))
                else {
                    return false;
                };
                if !alert.record.has_group() {
                    self.join(alert, subject, subjects, delivery, wall);
                }
                self.collect_change(sink, delivery, alert, subject, wall)
            })
            .collect();

        // Put back those whose wait is over.
        let mut next = self.end_sharing(delivery, wall);
        for alert in changes {
            let key = alert.record.group;
            match self.by_key[&key].wait_until(alert.act, delivery.is_open(key), wall) {
                Some(end) => next = earlier(next, Some(end)),
                None => alerts.push(alert),
            }
        }
        next
    }

    /// Adds an alert about an outage to its group's wait for more changes. Returns false if the
    /// alert is sent without waiting, as a retry and the first message of a new group are.
    fn collect_change(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        alert: &Alert,
        subject: &Subject,
        wall: Wall,
    ) -> bool {
        if !delivery.is_unattempted(alert) {
            return false;
        }
        let Some(group) = self.by_key.get_mut(&alert.record.group) else {
            return false;
        };

        match alert.act {
            Act::Begins => group.collect_alert(alert, subject, sink.after),
            Act::Ends => {
                let Some(at) = recovered_at(alert, subject, delivery, wall) else {
                    return false;
                };
                group.collect_recovery(subject, at);
                true
            }
            Act::Repeats | Act::Acknowledges => false,
        }
    }

    /// Prepares `causes` for finding the groups that new outages can still join.
    fn index_causes(&mut self, delivery: &Delivery, alerts: &[Alert], wall: Wall) {
        if !self.has_candidates {
            return;
        }

        // The sink may already have closed these groups, and a key is never opened twice.
        let retries = alerts
            .iter()
            .filter(|alert| !delivery.is_unattempted(alert));
        let closing: BTreeSet<u64> = retries
            .chain(delivery.in_flight())
            .filter(|alert| alert.act == Act::Ends)
            .map(|alert| alert.record.group)
            .filter(|id| !delivery.is_open(*id))
            .collect();

        let is_joinable =
            |id| !closing.contains(&id) && self.by_key[&id].sharing.ring_for_joiner(wall).is_some();
        self.causes.index(is_joinable);
    }

    /// Gives a first alert the key of a group whose ring it may share, if there is one.
    fn join(
        &self,
        alert: &mut Alert,
        subject: &Subject,
        subjects: &BTreeMap<Arc<str>, Arc<Subject>>,
        delivery: &Delivery,
        wall: Wall,
    ) {
        // A target cannot join a group twice, nor one whose ring it has outlasted.
        let own_records = delivery.records(&alert.id);
        let may_join = |key: &u64| {
            let is_member = own_records.iter().any(|record| record.group == *key);
            !is_member && !self.by_key[key].sharing.is_outlasted_by(subject)
        };
        let Some(key) = self
            .causes
            .find(subject, subjects, self.defect)
            .find(may_join)
        else {
            return;
        };

        let group = &self.by_key[&key];
        if let Some(ring) = group.sharing.ring_for_joiner(wall) {
            alert.record.group = key;
            alert.record.ring = ring;
            // A gap under an acknowledged key is marked too, so that it gets the spare record that
            // `record.rs` writes for older releases.
            alert.record.is_acknowledged = alert.record.is_gap && group.is_acknowledged;
        }
    }

    /// Adds the groups whose sharing has ended to [`Delivery::rechecks`]. Returns the next time at
    /// which the sharing of a group ends, or its recheck is due.
    fn end_sharing(&self, delivery: &mut Delivery, wall: Wall) -> Option<Wall> {
        let mut next = None;
        for (id, group) in &self.by_key {
            let sharing = &group.sharing;
            // The end matters only if some target has joined the group, or is about to.
            let has_joiners = sharing.lacks_recheck() || group.alerts.is_some();
            if !has_joiners || Defect::SharingNeverEnds.is_in(self.defect) {
                continue;
            }

            let recheck_at = sharing.recheck_at(wall);
            if sharing.lacks_recheck()
                && let Some(at) = recheck_at
            {
                delivery.rechecks.insert(*id, at);
            }

            let changes_at = recheck_at.unwrap_or_else(|| sharing.ends_at(wall));
            if changes_at > wall {
                next = earlier(next, Some(changes_at));
            }
        }
        next
    }
}

/// Forgets the end of each gap whose recovery has been delivered, or whose target has another outage.
fn forget_ended_gaps(delivery: &mut Delivery, subjects: &BTreeMap<Arc<str>, Arc<Subject>>) {
    let has_no_outage = |subject: &Arc<Subject>| subject.incident(Kind::Outage).is_none();
    delivery.gaps_ended.retain(|id, _| {
        delivery.records.contains_key(id) && subjects.get(id).is_some_and(has_no_outage)
    });
}

/// When the target of a due recovery was found to be up. `None` if it has failed again, because its next alert
/// must follow this recovery.
fn recovered_at(
    alert: &Alert,
    subject: &Subject,
    delivery: &mut Delivery,
    wall: Wall,
) -> Option<Wall> {
    if subject.state != State::Up || subject.is_gone {
        return None;
    }

    let has_changed_state = subject.since >= alert.record.began;
    if has_changed_state {
        return Some(subject.since);
    }
    if subject.incident(Kind::Outage).is_some() {
        return None;
    }

    // A gap ends without a change of state, so use the time at which this node first saw its end.
    let ended_at = delivery
        .gaps_ended
        .entry(Arc::clone(&alert.id))
        .or_insert(wall);
    Some(*ended_at)
}

impl Group {
    /// Extends the wait of the group's recoveries, because a member has recovered at `at`.
    fn collect_recovery(&mut self, subject: &Subject, at: Wall) {
        let wait = Wait {
            last_change: at,
            // Machines that boot together are found up to an interval apart.
            quiet_at: after(at, subject.falls_in.clamp(GROUP_QUIET, GROUP_QUIET * 2)),
            deadline: after(at, RECOVERIES_WAIT_MAX),
        };
        self.recoveries = Some(wait.merged_with(self.recoveries));
    }

    /// Extends the wait of the group's alerts by a due alert about a member. Returns false if that
    /// alert does not wait: only those of targets that join, or that prove to be down, do. `delay`
    /// is the sink's `after`.
    fn collect_alert(&mut self, alert: &Alert, subject: &Subject, delay: Duration) -> bool {
        // When an unconfirmed outage is confirmed, its count of deliveries starts again at zero.
        let proves_down = alert.record.times == 0 && self.has_undecided;
        let may_wait = alert.is_first || proves_down;
        if !may_wait {
            return false;
        }
        let Some(onset) = subject.onset else {
            return false;
        };

        // The sink's `after` delays only the first alert about an incident.
        let delay = if alert.is_first {
            delay
        } else {
            Duration::ZERO
        };
        let last_change = after(alert.record.began, delay).max(subject.since);

        // Wait at most until the cause has had time to bring down all targets with the same settings. If this
        // target went down later than that, checks were missed, so allow one more short wait.
        let failed_at = self.began_to_fail_at(onset.failed_at);
        let mut deadline = after(failed_at, subject.down_within + GATHER + delay);
        if deadline < last_change {
            deadline = after(last_change, subject.falls_in.min(BATCH_WAIT_MAX));
        }

        // Targets that fail alike go down within one interval, however long their timeout is.
        let spread = (subject.interval + GATHER).max(OVERDUE);
        let wait = Wait {
            last_change,
            quiet_at: after(last_change, GROUP_QUIET),
            deadline: deadline.min(after(last_change, spread)),
        };
        self.alerts = Some(wait.merged_with(self.alerts));
        true
    }

    /// The first failed check of the members and of a further target, which first failed at `failed_at`.
    fn began_to_fail_at(&self, failed_at: Wall) -> Wall {
        let earliest = self.failed_at.map_or(failed_at, |at| at.min(failed_at));
        // A new owner estimates the first failed check, and dates it too early after extra checks.
        self.passed_at.map_or(earliest, |at| at.max(earliest))
    }

    /// Until when the collected alerts or recoveries wait. `is_open` says that a member still fails.
    fn wait_until(&self, act: Act, is_open: bool, wall: Wall) -> Option<Wall> {
        match act {
            // New alerts do not wait if the recoveries of all members are waiting for them.
            Act::Begins if is_open || self.recoveries.is_none() => self.alerts?.end(wall),
            Act::Ends if is_open && self.size >= LARGE_GROUP => self.recoveries?.end(wall),
            // These recoveries would close the group, so the targets that have joined it go first.
            Act::Ends if !is_open && self.alerts.is_some() => self.recoveries?.end(wall),
            Act::Begins | Act::Ends | Act::Repeats | Act::Acknowledges => None,
        }
    }
}

fn earlier(one: Option<Wall>, other: Option<Wall>) -> Option<Wall> {
    one.into_iter().chain(other).min()
}
