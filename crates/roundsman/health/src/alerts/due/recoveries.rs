//! Finds the recoveries and periodic repeats that are due, by visiting a sink's delivery records.
//!
//! The same pass rebuilds what this node knows about the sink's groups.
//!
//! - A *subject* is a target or a node. An *incident* is one thing that is wrong with it: an
//!   outage, or a *warning*, such as an expiring certificate.
//! - A *delivery record* is the stored note that a sink has received, or may have received, an
//!   alert. It is written before the first request, and deleted once the recovery is delivered.
//! - A *repeat* is for a sink such as Alertmanager, which forgets an open incident unless it is
//!   sent again in every *round*.
//! - A *group* is the incidents that were first sent in one message, and those that joined them
//!   later. It is *open* while one of its delivered incidents has not ended.
//! - A pager *rings* for the first message of a group. A later outage that may have the same cause
//!   joins the group and *shares its ring*, so it wakes nobody. The sharing ends after a while. The
//!   target then gets a *recheck*, and rings again in a new group if it still fails.
//! - A target is *flapping* if it has gone down three times in ten minutes. It is *stable* again
//!   after ten minutes without a change of state.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::Wall;
use model::State;

use super::Evaluation;
use crate::alerts::cursor::{Cursor, following};
use crate::alerts::delivery::{Delivery, add_member};
use crate::alerts::record::{DeliveryRecord, Ring};
use crate::alerts::{Act, CERTAIN, FLAPS_FOR, Kind, Subject, is_node};

impl Evaluation<'_> {
    /// Finds the recoveries and repeats that are due for the next `slice_size` subjects, and
    /// returns whether all have now been visited. The same pass rebuilds the groups' summaries.
    pub(super) fn find_recoveries_and_repeats(
        &mut self,
        delivery: &mut Delivery,
        slice_size: usize,
    ) -> bool {
        let mut remaining = following(&delivery.records, self.due.last_record.as_deref());
        let mut subjects = Cursor::new(self.subjects);
        let mut last = None;
        for (id, records) in remaining.by_ref().take(slice_size) {
            let subject = subjects.get(id).map(Arc::as_ref);
            last = Some(id);
            for record in records {
                if let Some(subject) = subject
                    && record.kind == Kind::Outage
                {
                    self.add_to_group_summary(id, record, subject, &delivery.rechecks);
                }

                // Every group that has a record gets an entry, even if its incidents have ended.
                let open_kind = delivery.open_kinds.entry(record.group).or_default();

                // A peer's record may arrive before its incident. Count that incident as open, so
                // that no false recovery is sent.
                let is_awaited = delivery.awaited_incidents.contains_key(id);
                let is_open = is_awaited || self.is_still_open(id, subject, record);
                if !is_open {
                    self.push_recovery(id, record);
                    continue;
                }

                // An incident keeps its group open only if the sink is known to have its alert.
                let was_ever_delivered = record.delivery_count > 0;
                if was_ever_delivered {
                    *open_kind = Some(most_severe(*open_kind, record.kind));
                    add_member(&mut delivery.members_by_group, id, record);
                }

                if self.is_repeat_due(delivery, id, record) {
                    self.push(id, Act::Repeats, record.clone());
                }
            }
        }

        self.due.last_record = last.cloned();
        remaining.next().is_none()
    }

    /// Whether the sink has yet to get an open incident in this round of repeats. An alert that is
    /// about to be sent again anyway needs no repeat.
    fn is_repeat_due(&self, delivery: &Delivery, id: &Arc<str>, record: &DeliveryRecord) -> bool {
        self.sink.repeat.is_some()
            && record.is_delivered
            && !delivery.repeated.contains(&(Arc::clone(id), record.kind))
    }

    /// Adds the recovery of `record` to the alerts that are due.
    fn push_recovery(&mut self, id: &Arc<str>, record: &DeliveryRecord) {
        let mut record = record.clone();
        // `reached` lists the recipients that can be skipped, because they have the last message.
        // If that was the alert and not this recovery (`reached_is_for_recovery`), they need the
        // recovery too.
        if !record.reached_is_for_recovery {
            record.reached.clear();
        }
        self.push(id, Act::Ends, record);
    }

    /// Adds the record of an outage to the summary of its group.
    ///
    /// An outage that has joined an earlier alert has paged nobody, so its target is checked again
    /// later. If that recheck has just been scheduled, the record gets the time of the recheck, and
    /// is queued for storing.
    fn add_to_group_summary(
        &mut self,
        id: &Arc<str>,
        record: &DeliveryRecord,
        subject: &Subject,
        recheck_time_by_group: &BTreeMap<u64, Wall>,
    ) {
        let has_joined_earlier_alert = record.ring == Ring::Shared;
        if has_joined_earlier_alert
            && let Some(&recheck_at) = recheck_time_by_group.get(&record.group)
        {
            let with_recheck = DeliveryRecord {
                ring: Ring::Recheck(recheck_at),
                ..record.clone()
            };
            self.due.groups.add(&with_recheck, subject);
            self.due
                .records_to_store
                .push((Arc::clone(id), with_recheck));
        } else {
            self.due.groups.add(record, subject);
        }
    }

    /// Whether the incident of a record is still open, so that no recovery may be sent. `subject`
    /// is `None` if this node does not know the target or node `id`.
    fn is_still_open(
        &mut self,
        id: &Arc<str>,
        subject: Option<&Subject>,
        record: &DeliveryRecord,
    ) -> bool {
        let Some(subject) = subject else {
            // After a start, a node may still be unknown, and a target may be defined by a config
            // revision that is waiting to be applied. Neither has recovered.
            return is_node(id) || self.awaits_targets;
        };
        let has_incident = subject
            .incidents
            .iter()
            .any(|incident| record.is_about(subject, incident));
        if has_incident {
            return true;
        }

        // The incident is gone, but the recovery of a flapping target waits until it is stable.
        match record.kind {
            Kind::Flapping => {
                let has_outage = subject.incident(Kind::Outage).is_some();
                let is_unstable = || self.stable_at.contains_key(id);
                has_outage || is_unstable()
            }
            Kind::Outage => self.awaits_stability(id, subject, record),
            Kind::Certificate
            | Kind::Domain
            | Kind::Condition(_)
            | Kind::LongPause
            | Kind::Fault(_) => false,
        }
    }

    /// Whether the alert about an outage that has ended stays open, because its target is flapping.
    /// The sink thus gets one alert and one recovery, instead of a pair for each short outage.
    fn awaits_stability(
        &mut self,
        id: &Arc<str>,
        subject: &Subject,
        record: &DeliveryRecord,
    ) -> bool {
        // Only the alert about a confirmed outage is kept open.
        let is_confirmed = record.level >= CERTAIN;
        if !is_confirmed {
            return false;
        }

        // An outage that began before `flapping.floor` is older than the flapping.
        let is_part_of_flapping = subject
            .flapping
            .is_some_and(|flapping| record.began >= flapping.floor);
        if !is_part_of_flapping {
            return false;
        }

        // A recovery would claim that the target is up, although it is down again or unchecked.
        if subject.state != State::Up {
            return true;
        }

        // Flapping during a silence or maintenance is expected, and does not delay the recovery.
        let Some(flapping) = self.unsilenced_flapping(id, subject) else {
            return false;
        };
        let time_to_become_stable = FLAPS_FOR;
        let is_stable = self.has_lasted(flapping.changed_at, time_to_become_stable);
        !is_stable
    }
}

/// The more severe of two kinds of incident, or `kind` if there is none `so_far`.
fn most_severe(so_far: Option<Kind>, kind: Kind) -> Kind {
    // The most severe `Kind` sorts first.
    so_far.map_or(kind, |so_far| so_far.min(kind))
}
