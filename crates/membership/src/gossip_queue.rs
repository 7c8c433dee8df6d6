//! The gossip queue: each update is sent a bounded number of times, the least sent first.
//!
//! SWIM's infection-style dissemination. Only member ids are queued, and the update is built when a
//! packet is sent, so a newer update replaces an older one.

use std::collections::{BTreeMap, BTreeSet};

use base::NodeId;

/// Each update is sent this many times per decimal digit of the cluster size (SWIM's lambda).
const LAMBDA: u32 = 4;

/// The members about which an update must be gossiped, and how often each update has been sent.
#[derive(Clone, Debug, Default)]
pub(crate) struct GossipQueue {
    pending: BTreeMap<NodeId, (u32, u64)>,
    order: BTreeSet<(u32, u64, NodeId)>,
    count: u64,
}

impl GossipQueue {
    /// Queues an update about `id`, replacing any earlier one, as if it had already been sent `times` times.
    pub(crate) fn add(&mut self, id: NodeId, times: u32) {
        self.remove(id);
        self.count += 1;
        // Among updates with equal transmission counts, the newest is sent first.
        let newest = u64::MAX - self.count;
        self.pending.insert(id, (times, newest));
        self.order.insert((times, newest, id));
    }

    pub(crate) fn remove(&mut self, id: NodeId) {
        if let Some((times, stamp)) = self.pending.remove(&id) {
            self.order.remove(&(times, stamp, id));
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    /// Calls `transmit` for up to `max` queued ids, the least transmitted first. The callback returns whether
    /// it sent the update, or `None` to stop. An update leaves the queue after `limit` transmissions.
    pub(crate) fn transmit(
        &mut self,
        limit: u32,
        max: usize,
        mut transmit: impl FnMut(NodeId) -> Option<bool>,
    ) {
        let mut done = Vec::new();
        for &(times, stamp, id) in self.order.iter().take(max) {
            match transmit(id) {
                Some(true) => done.push((times, stamp, id)),
                Some(false) => {}
                None => break,
            }
        }
        for (times, stamp, id) in done {
            self.order.remove(&(times, stamp, id));
            if times + 1 >= limit {
                self.pending.remove(&id);
            } else {
                self.pending.insert(id, (times + 1, stamp));
                self.order.insert((times + 1, stamp, id));
            }
        }
    }
}

/// How many times each node sends an update in a cluster of `n`: 4 below 10 nodes, 8 below 100, 12 below
/// 1,000. A fraction of about n^-6 of the nodes then misses the update, and learns it by comparing tables.
pub(crate) fn limit(n: usize) -> u32 {
    LAMBDA * n.checked_ilog10().map_or(1, |digits| digits + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_transmission_limit_grows_by_four_per_decimal_digit_of_the_cluster_size() {
        let limits: Vec<u32> = [1, 9, 10, 99, 100, 999, 1_000].map(limit).to_vec();
        assert_eq!(limits, [4, 4, 8, 8, 12, 12, 16]);
    }

    /// Transmits with a limit of 4 until the queue is empty, and counts the transmissions.
    fn drain(queue: &mut GossipQueue) -> u32 {
        let mut times = 0;
        while !queue.is_empty() {
            queue.transmit(4, 9, |_| {
                times += 1;
                Some(true)
            });
        }
        times
    }

    #[test]
    fn an_update_leaves_the_queue_when_it_reaches_the_transmission_limit() {
        let mut queue = GossipQueue::default();
        queue.add(NodeId(1), 0);
        assert_eq!(drain(&mut queue), 4);
    }

    #[test]
    fn the_least_transmitted_update_is_offered_first() {
        let mut queue = GossipQueue::default();
        queue.add(NodeId(1), 0);
        queue.transmit(4, 9, |_| Some(true));
        queue.add(NodeId(2), 0);
        let mut seen = Vec::new();
        queue.transmit(4, 9, |id| {
            seen.push(id.0);
            Some(false)
        });
        assert_eq!((seen, queue.is_empty()), (vec![2, 1], false));
    }

    #[test]
    fn a_newer_update_resets_the_transmission_count() {
        let mut queue = GossipQueue::default();
        queue.add(NodeId(1), 0);
        for _ in 0..3 {
            queue.transmit(4, 9, |_| Some(true));
        }
        queue.add(NodeId(1), 0);
        assert_eq!(drain(&mut queue), 4);
    }
}
