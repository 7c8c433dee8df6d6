//! Queues the writes of one sink that do not fit into a turn.
//!
//! One message changes up to 10,000 records. They change in memory at once, but encoding and storing
//! them takes much longer, so checks run in between. A queued write stores the records as they are
//! when it leaves the queue, so it also covers later changes.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use crate::alerts::context::{Context, Outbox};
use crate::cluster::keys::alerts::Key;

/// A write costs as much as this many visits of a subject, counting its replication.
const VISITS_PER_WRITE: usize = 4;

/// The progress of a write, with the number under which it is confirmed.
#[derive(Clone, Copy, Debug)]
pub(in crate::alerts) enum Write {
    Queued(u64),
    Issued(u64),
}

/// The writes of one sink that wait for their turn.
///
/// They leave in the order of their arrival. For example, this node's failure makes a peer take
/// over, so it must not overtake the records that say what the sink has received.
#[derive(Debug, Default)]
pub(super) struct WriteQueue {
    order: VecDeque<(u64, Content)>,
    /// The number of the queued write of each subject's records.
    records: BTreeMap<Arc<str>, u64>,
    /// The number of the last queued write of each other key.
    other_keys: BTreeMap<Key, u64>,
    /// How many of the sink's writes are among the requests that the node has yet to execute.
    issued_count: usize,
}

#[derive(Debug)]
pub(super) enum Content {
    /// The records of the subject with this id.
    Records(Arc<str>),
    /// Another key of the sink with its value, which is `None` for a deletion.
    Other(Key, Option<Vec<u8>>),
}

impl WriteQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.order.is_empty()
    }

    pub(super) fn has_key(&self, key: &Key) -> bool {
        self.other_keys.contains_key(key)
    }

    pub(super) const fn issued_count(&self) -> usize {
        self.issued_count
    }

    /// Counts a write that bypasses the queue, and returns `false` if it must be queued instead.
    pub(super) fn try_bypass(&mut self, cx: &Context) -> bool {
        let may_bypass = self.is_empty() && self.has_room(cx);
        self.issued_count += usize::from(may_bypass);
        may_bypass
    }

    /// A shutdown has no limit, because no turn may follow.
    const fn has_room(&self, cx: &Context) -> bool {
        cx.node.is_stopping || self.issued_count < cx.slice_size.div_ceil(VISITS_PER_WRITE)
    }

    /// Queues a write of the records of `id`, unless one is queued already, and returns its number.
    pub(super) fn push_records(&mut self, outbox: &mut Outbox, id: &Arc<str>) -> u64 {
        *self.records.entry(Arc::clone(id)).or_insert_with(|| {
            let number = outbox.next_number();
            let content = Content::Records(Arc::clone(id));
            self.order.push_back((number, content));
            number
        })
    }

    pub(super) fn push_other(&mut self, outbox: &mut Outbox, key: Key, value: Option<Vec<u8>>) {
        let number = outbox.next_number();
        self.other_keys.insert(key.clone(), number);
        self.order.push_back((number, Content::Other(key, value)));
    }

    /// Takes the oldest write with its number, if this turn has room for it.
    pub(super) fn pop(&mut self, cx: &Context) -> Option<(u64, Content)> {
        while self.has_room(cx) {
            let (number, content) = self.order.pop_front()?;
            let is_still_queued = match &content {
                // `take_records` leaves its write in `order`.
                Content::Records(id) => remove_number(&mut self.records, id, number),
                Content::Other(key, _) => {
                    remove_number(&mut self.other_keys, key, number);
                    true
                }
            };
            if is_still_queued {
                self.issued_count += 1;
                return Some((number, content));
            }
        }
        None
    }

    /// Takes the write of the records of `id` out of turn, and returns its number.
    pub(super) fn take_records(&mut self, id: &str) -> Option<u64> {
        self.records.remove(id)
    }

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
