//! Requests the writes to the store, at most one slice of delivery records per turn.
//!
//! One message changes up to 10,000 *delivery records*, the stored notes of what a sink has
//! received. They change in memory at once. Encoding and storing them takes much longer, so the
//! writes that do not fit into the turn wait in [`Delivery::unwritten`], and checks run in between.
//!
//! A queued write stores the records as they are when it leaves the queue, so it also covers later
//! changes. Start reading at [`Alerts::write_records`].

use std::collections::BTreeSet;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use base::Time;

use super::delivery::Delivery;
use super::{Alerts, DeliveryRecord, Key, Output, SLICE_EVERY, Sink};
use crate::timing::SAFE_AFTER;

/// A write costs as much as this many visits of a subject, counting its replication.
const VISITS_PER_WRITE: usize = 4;

/// The progress of a write, with the number under which it is confirmed.
#[derive(Clone, Copy, Debug)]
pub(super) enum Write {
    Queued(u64),
    Issued(u64),
}

/// The numbers of the writes that must be durable before a message is sent.
#[derive(Debug, Default)]
pub(super) struct AwaitedWrites {
    queued: BTreeSet<u64>,
    unconfirmed: BTreeSet<u64>,
}

impl AwaitedWrites {
    pub(super) fn add(&mut self, write: Write) {
        match write {
            Write::Queued(number) => self.queued.insert(number),
            Write::Issued(number) => self.unconfirmed.insert(number),
        };
    }

    /// Notes that a write has left the queue, and returns whether it is one of these.
    fn mark_issued(&mut self, number: u64) -> bool {
        self.queued.remove(&number) && self.unconfirmed.insert(number)
    }

    /// Notes that a write is durable, and returns whether it was the last of these.
    pub(super) fn confirm(&mut self, number: u64) -> bool {
        self.unconfirmed.remove(&number) && self.are_durable()
    }

    pub(super) fn are_issued(&self) -> bool {
        self.queued.is_empty()
    }

    pub(super) fn are_durable(&self) -> bool {
        self.are_issued() && self.unconfirmed.is_empty()
    }
}

/// A write of delivery records that has left the queue.
#[derive(Debug)]
pub(super) struct RecordsWrite {
    pub(super) number: u64,
    /// `None` deletes the records.
    pub(super) value: Option<Vec<u8>>,
}

impl Alerts {
    /// Requests a write to the store, or a deletion if `value` is `None`.
    pub(super) fn write(&mut self, key: Key, value: Option<Vec<u8>>) {
        self.last_number += 1;
        let write = Output::Write(self.last_number, key, value);
        self.outputs.push_back(write);
    }

    /// Writes a subject's delivery records for this sink to the store, in this turn if it has room.
    pub(super) fn write_records(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        id: &Arc<str>,
    ) -> Write {
        let place_in_queue = match delivery.unwritten.entry(Arc::clone(id)) {
            Entry::Occupied(queued) => return Write::Queued(*queued.get()),
            Entry::Vacant(place) => place,
        };

        if self.has_room_for_write() {
            let key = Key::Delivery(Arc::clone(&sink.name), Arc::clone(id));
            self.write(key, encode_records(delivery, id));
            Write::Issued(self.last_number)
        } else {
            self.last_number += 1;
            place_in_queue.insert(self.last_number);
            Write::Queued(self.last_number)
        }
    }

    /// Whether this turn may write more delivery records. A shutdown has no limit, because no turn
    /// may follow.
    fn has_room_for_write(&self) -> bool {
        let writes_max = self.slice_size.div_ceil(VISITS_PER_WRITE);
        self.is_stopping || self.outputs.len() < writes_max
    }

    /// When the next slice of the queued writes is due; `None` if there are none.
    pub(super) fn next_writes(&self) -> Option<Time> {
        let mut deliveries = self.deliveries.values();
        let has_queued_writes = deliveries.any(|delivery| !delivery.unwritten.is_empty());
        has_queued_writes.then_some(self.writes_paused_until)
    }

    /// Issues the next slice of the queued writes, if it is due.
    pub(super) fn continue_writes(&mut self, now: Time) {
        if self.next_writes().is_some_and(|due| due <= now) {
            self.issue_queued_writes(now);
        }
    }

    /// Issues as many queued writes as this turn has room for.
    pub(super) fn issue_queued_writes(&mut self, now: Time) {
        self.writes_paused_until = now + SLICE_EVERY;

        // This includes the sinks that were removed, whose records must still match the store.
        let mut deliveries = std::mem::take(&mut self.deliveries);
        for (sink, delivery) in &mut deliveries {
            while self.has_room_for_write()
                && let Some((id, number)) = delivery.unwritten.pop_first()
            {
                let value = encode_records(delivery, &id);
                let key = Key::Delivery(Arc::clone(sink), id);
                self.outputs.push_back(Output::Write(number, key, value));

                if let Some(deadline) = restart_wait_for_write(delivery, number, now) {
                    self.dispatch_at(deadline);
                }
            }
        }
        self.deliveries = deliveries;
    }

    /// Takes the write of `key` out of the queue, if it is there. The caller must execute it.
    pub(super) fn take_queued_write(&mut self, key: &Key, now: Time) -> Option<RecordsWrite> {
        let Key::Delivery(sink, id) = key else {
            return None;
        };
        let delivery = self.deliveries.get_mut(sink)?;
        let number = delivery.unwritten.remove(id)?;
        let value = encode_records(delivery, id);

        if let Some(deadline) = restart_wait_for_write(delivery, number, now) {
            self.dispatch_at(deadline);
        }
        Some(RecordsWrite { number, value })
    }
}

/// The value to store for the records of `id`; `None` if there are none.
fn encode_records(delivery: &Delivery, id: &str) -> Option<Vec<u8>> {
    let records = delivery.records.get(id)?;
    Some(DeliveryRecord::encode_all(records))
}

/// Gives a write that has just left the queue [`SAFE_AFTER`] to become durable. Returns that
/// deadline if a message waits for the write.
fn restart_wait_for_write(delivery: &mut Delivery, number: u64, now: Time) -> Option<Time> {
    let mut deadline = None;
    for attempt in &mut delivery.attempts {
        if attempt.awaited_writes.mark_issued(number) {
            attempt.deadline = now + SAFE_AFTER;
            deadline = Some(attempt.deadline);
        }
    }
    deadline
}
