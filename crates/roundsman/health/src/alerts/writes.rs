//! Requests the writes to the store, at most one slice per sink and turn.
//!
//! One message changes up to 10,000 *delivery records*, the stored notes of what a sink has
//! received. They change in memory at once. Encoding and storing them takes much longer, so the
//! writes that do not fit into the turn wait in the sink's [`WriteQueue`], and checks run in between.
//!
//! A queued write stores the records as they are when it leaves the queue, so it also covers later
//! changes. Start reading at [`Alerts::write_records`].

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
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
pub(crate) struct RecordsWrite {
    pub(crate) number: u64,
    /// `None` deletes the records.
    pub(crate) value: Option<Vec<u8>>,
}

/// The writes of one sink that wait for their turn.
///
/// They leave in the order of their arrival. For example, this node's failure makes a peer take
/// over, so it must not overtake the records that say what the sink has received.
#[derive(Debug, Default)]
pub(super) struct WriteQueue {
    order: VecDeque<QueuedWrite>,
    /// The number of the queued write of each subject's records.
    records: BTreeMap<Arc<str>, u64>,
    /// The number of the last queued write of each other key.
    other_keys: BTreeMap<Key, u64>,
    /// How many of the sink's writes are among the outputs that the node has yet to execute.
    issued_count: usize,
}

#[derive(Debug)]
struct QueuedWrite {
    number: u64,
    content: Content,
}

#[derive(Debug)]
enum Content {
    /// The delivery records of the subject with this id.
    Records(Arc<str>),
    /// Another key of the sink with its value, which is `None` for a deletion.
    Other(Key, Option<Vec<u8>>),
}

impl WriteQueue {
    /// Takes the oldest write out of the queue.
    fn pop(&mut self) -> Option<QueuedWrite> {
        loop {
            let write = self.order.pop_front()?;
            let is_still_queued = match &write.content {
                // `Alerts::take_queued_write` leaves its write in `order`.
                Content::Records(id) => remove_number(&mut self.records, id, write.number),
                Content::Other(key, _) => {
                    remove_number(&mut self.other_keys, key, write.number);
                    true
                }
            };
            if is_still_queued {
                return Some(write);
            }
        }
    }

    /// Makes room for the next slice, after the node has executed all outputs.
    pub(super) const fn renew_slice(&mut self) {
        self.issued_count = 0;
    }
}

/// Removes `key` from `numbers` if it has this `number`, and returns whether it did.
fn remove_number<K: Ord>(numbers: &mut BTreeMap<K, u64>, key: &K, number: u64) -> bool {
    let has_number = numbers.get(key) == Some(&number);
    if has_number {
        numbers.remove(key);
    }
    has_number
}

impl Alerts {
    /// Requests a write to the store, or a deletion if `value` is `None`.
    pub(super) fn write(&mut self, key: Key, value: Option<Vec<u8>>) {
        self.last_number += 1;
        let write = Output::Write(self.last_number, key, value);
        self.outputs.push_back(write);
    }

    /// Like [`Self::write`], but behind the queued writes of the sink that `key` belongs to.
    pub(super) fn write_in_order(
        &mut self,
        delivery: &mut Delivery,
        key: Key,
        value: Option<Vec<u8>>,
    ) {
        let queue = &mut delivery.writes;
        if queue.order.is_empty() {
            return self.write(key, value);
        }

        self.last_number += 1;
        queue.other_keys.insert(key.clone(), self.last_number);
        queue.order.push_back(QueuedWrite {
            number: self.last_number,
            content: Content::Other(key, value),
        });
    }

    /// Whether a write of `key` that [`Self::write_in_order`] has queued still waits.
    pub(super) fn has_queued_value(&self, key: &Key) -> bool {
        let (Key::Failure(sink, _) | Key::OpenGroup(sink, _)) = key else {
            return false;
        };
        let delivery = self.deliveries.get(sink);
        delivery.is_some_and(|delivery| delivery.writes.other_keys.contains_key(key))
    }

    /// Writes a subject's delivery records for this sink to the store, in this turn if it has room.
    pub(super) fn write_records(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        id: &Arc<str>,
    ) -> Write {
        let queue = &mut delivery.writes;
        if queue.order.is_empty() && self.has_room_for_write(queue) {
            queue.issued_count += 1;
            let key = Key::Delivery(Arc::clone(&sink.name), Arc::clone(id));
            self.write(key, encode_records(delivery, id));
            return Write::Issued(self.last_number);
        }

        match queue.records.entry(Arc::clone(id)) {
            Entry::Occupied(queued) => Write::Queued(*queued.get()),
            Entry::Vacant(place) => {
                self.last_number += 1;
                place.insert(self.last_number);
                queue.order.push_back(QueuedWrite {
                    number: self.last_number,
                    content: Content::Records(Arc::clone(id)),
                });
                Write::Queued(self.last_number)
            }
        }
    }

    /// Whether this turn may issue more writes of the sink with this `queue`. A shutdown has no
    /// limit, because no turn may follow.
    const fn has_room_for_write(&self, queue: &WriteQueue) -> bool {
        let writes_max = self.slice_size.div_ceil(VISITS_PER_WRITE);
        self.is_stopping || queue.issued_count < writes_max
    }

    /// When the next slice of the queued writes is due; `None` if there are none.
    pub(crate) fn next_writes(&self) -> Option<Time> {
        let mut deliveries = self.deliveries.values();
        let has_queued_writes = deliveries.any(|delivery| !delivery.writes.order.is_empty());
        has_queued_writes.then_some(self.writes_paused_until)
    }

    /// Issues the next slice of the queued writes, if it is due.
    pub(crate) fn continue_writes(&mut self, now: Time) {
        self.rest.advance(now);

        let is_due = self.next_writes().is_some_and(|due| due <= now);
        if is_due && self.rest.is_over() {
            self.issue_queued_writes(now);
        }
    }

    /// Issues as many queued writes of each sink as this turn has room for.
    pub(super) fn issue_queued_writes(&mut self, now: Time) {
        self.writes_paused_until = now + SLICE_EVERY;

        // This includes the sinks that were removed, whose records must still match the store.
        let mut deliveries = std::mem::take(&mut self.deliveries);
        for (sink, delivery) in &mut deliveries {
            while self.has_room_for_write(&delivery.writes)
                && let Some(write) = delivery.writes.pop()
            {
                self.issue(sink, delivery, write, now);
            }
            self.rest.note_step(delivery.writes.issued_count, now);
        }
        self.deliveries = deliveries;
    }

    /// Requests a `write` that has left the queue of `sink`.
    fn issue(&mut self, sink: &Arc<str>, delivery: &mut Delivery, write: QueuedWrite, now: Time) {
        let QueuedWrite { number, content } = write;
        let output = match content {
            Content::Records(id) => {
                let value = encode_records(delivery, &id);
                Output::Write(number, Key::Delivery(Arc::clone(sink), id), value)
            }
            Content::Other(key, value) => Output::Write(number, key, value),
        };
        self.outputs.push_back(output);
        delivery.writes.issued_count += 1;

        if let Some(deadline) = restart_wait_for_write(delivery, number, now) {
            self.dispatch_at(deadline);
        }
    }

    /// Takes the write of `key` out of the queue, if it is there. The caller must execute it.
    pub(crate) fn take_queued_write(&mut self, key: &Key, now: Time) -> Option<RecordsWrite> {
        let Key::Delivery(sink, id) = key else {
            return None;
        };
        let delivery = self.deliveries.get_mut(sink)?;
        let number = delivery.writes.records.remove(id)?;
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
