//! Finds the recoveries and periodic repeats that are due, by visiting a sink's delivery records.
//!
//! The same pass rebuilds the sink's *groups*, which are the incidents that share the key of one
//! first message.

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
    /// Visits the delivery records of the next `slice_size` targets and nodes. A record whose incident has ended
    /// needs a recovery, and any other may need a repeat. Returns whether all have now been visited.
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
                    self.add_to_group(id, record, subject, &delivery.rechecks);
                }
                // Every group that has a record gets an entry, even if all of its incidents have ended.
                let open_kind = delivery.open_kinds.entry(record.group).or_default();

                // A peer's record may have arrived before its incident, which is then still
                // awaited.
                let is_open = delivery.awaited_incidents.contains_key(id)
                    || self.is_still_open(id, subject, record);
                if !is_open {
                    self.push_recovery(id, record);
                    continue;
                }

                let was_ever_delivered = record.times > 0;
                if was_ever_delivered {
                    let most_severe = open_kind.map_or(record.kind, |kind| kind.min(record.kind));
                    *open_kind = Some(most_severe);
                    add_member(&mut delivery.members, id, record);
                }

                // Some sinks need each open incident once in every round of repeats.
                let needs_repeats = self.sink.repeat.is_some() && record.is_delivered;
                if needs_repeats && !delivery.repeated.contains(&(Arc::clone(id), record.kind)) {
                    self.push(id, Act::Repeats, record.clone());
                }
            }
        }

        self.due.last_record = last.cloned();
        remaining.next().is_none()
    }

    /// Adds the recovery of `record` to the alerts that are due.
    fn push_recovery(&mut self, id: &Arc<str>, record: &DeliveryRecord) {
        let mut record = record.clone();
        // Unless `is_ending` is set, `reached` lists the recipients of the alert, which need the recovery too.
        if !record.is_ending {
            record.reached.clear();
        }
        self.push(id, Act::Ends, record);
    }

    /// Adds the record of an outage to its group. If the outage has shared the group's ring and
    /// that sharing has ended, the record first gets the time at which its target is checked again.
    /// `rechecks` has those times by group.
    fn add_to_group(
        &mut self,
        id: &Arc<str>,
        record: &DeliveryRecord,
        subject: &Subject,
        rechecks: &BTreeMap<u64, Wall>,
    ) {
        if record.ring == Ring::Shared
            && let Some(recheck_at) = rechecks.get(&record.group)
        {
            let updated = DeliveryRecord {
                ring: Ring::Recheck(*recheck_at),
                ..record.clone()
            };
            self.due.groups.add(&updated, subject);
            self.due.rechecks.push((Arc::clone(id), updated));
        } else {
            self.due.groups.add(record, subject);
        }
    }

    /// Whether the incident of a record is still open.
    fn is_still_open(
        &mut self,
        id: &Arc<str>,
        subject: Option<&Subject>,
        record: &DeliveryRecord,
    ) -> bool {
        let Some(subject) = subject else {
            // This process may have just started and not know the node or target yet. Keep the incident open
            // if `id` is a node, or if a pending config revision may define the target.
            return is_node(id) || self.awaits_targets;
        };
        let has_incident = subject
            .incidents
            .iter()
            .any(|incident| record.is_about(subject, incident));
        if has_incident {
            return true;
        }

        match record.kind {
            // A flapping incident lasts while the target is down or has not been stable long enough.
            Kind::Flapping => {
                subject.incident(Kind::Outage).is_some() || self.stable_at.contains_key(id)
            }
            Kind::Outage => self.awaits_stability(id, subject, record),
            Kind::Certificate
            | Kind::Domain
            | Kind::Condition(_)
            | Kind::LongPause
            | Kind::Fault(_) => false,
        }
    }

    /// Whether the alert about an earlier outage stays open, because its target is flapping.
    fn awaits_stability(
        &mut self,
        id: &Arc<str>,
        subject: &Subject,
        record: &DeliveryRecord,
    ) -> bool {
        let is_part_of_flapping = subject
            .flapping
            .is_some_and(|flapping| record.began >= flapping.floor);
        let is_confirmed = record.level >= CERTAIN;
        if !is_confirmed || !is_part_of_flapping {
            return false;
        }
        // A lasting outage or a gap has its own alert, but a recovery of the earlier one would be false.
        if subject.state != State::Up {
            return true;
        }

        let Some(flapping) = self.unsilenced_flapping(id, subject) else {
            return false;
        };
        let is_stable = self.has_lasted(flapping.changed_at, FLAPS_FOR);
        !is_stable
    }
}
