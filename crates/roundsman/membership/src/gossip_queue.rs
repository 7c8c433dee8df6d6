//! The gossip queue: each update is sent a bounded number of times, the least sent first.
//!
//! SWIM's infection-style dissemination. Only member ids are queued, and the update is built when a
//! packet is sent, so a newer update replaces an older one.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use base::NodeId;

/// Each update is sent this many times per decimal digit of the cluster size (SWIM's lambda).
const LAMBDA: u32 = 4;

/// The members about which an update must be gossiped, and how often each update has been sent.
#[derive(Clone, Debug, Default)]
pub(crate) struct GossipQueue {
    pending: BTreeMap<NodeId, Priority>,
    /// The entries of `pending`, in the order in which they are sent.
    order: BTreeSet<(Priority, NodeId)>,
    /// The number of updates that have ever been queued.
    count: u64,
}

/// An update's place in the queue. The lowest is sent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Priority {
    transmissions: u32,
    /// Among updates with equal transmission counts, the newest is sent first.
    queued: Reverse<u64>,
}

/// What became of an update that [`GossipQueue::transmit`] offered for a packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Offer {
    Sent,
    /// The update is not in the packet, but later ones may fit.
    Skipped,
    /// No further update fits.
    PacketFull,
}

impl GossipQueue {
    /// Queues an update about `id`, replacing any earlier one, as if it had already been sent `times` times.
    pub(crate) fn add(&mut self, id: NodeId, times: u32) {
        self.remove(id);
        self.count += 1;
        let priority = Priority {
            transmissions: times,
            queued: Reverse(self.count),
        };
        self.insert(id, priority);
    }

    fn insert(&mut self, id: NodeId, priority: Priority) {
        self.pending.insert(id, priority);
        self.order.insert((priority, id));
    }

    pub(crate) fn remove(&mut self, id: NodeId) {
        if let Some(priority) = self.pending.remove(&id) {
            self.order.remove(&(priority, id));
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    /// Offers up to `max` queued updates for a packet, the least transmitted first, by calling
    /// `offer` with the id of each member. An update leaves the queue once it has been sent `limit`
    /// times.
    pub(crate) fn transmit(
        &mut self,
        limit: u32,
        max: usize,
        mut offer: impl FnMut(NodeId) -> Offer,
    ) {
        let mut sent = Vec::new();
        for &(priority, id) in self.order.iter().take(max) {
            match offer(id) {
                Offer::Sent => sent.push((priority, id)),
                Offer::Skipped => {}
                Offer::PacketFull => break,
            }
        }

        // Count the transmissions, which moves these updates back in the queue or out of it.
        for (mut priority, id) in sent {
            self.order.remove(&(priority, id));
            priority.transmissions += 1;
            if priority.transmissions >= limit {
                self.pending.remove(&id);
            } else {
                self.insert(id, priority);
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
                Offer::Sent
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
        queue.transmit(4, 9, |_| Offer::Sent);
        queue.add(NodeId(2), 0);
        let mut seen = Vec::new();
        queue.transmit(4, 9, |id| {
            seen.push(id.0);
            Offer::Skipped
        });
        assert_eq!((seen, queue.is_empty()), (vec![2, 1], false));
    }

    #[test]
    fn a_newer_update_resets_the_transmission_count() {
        let mut queue = GossipQueue::default();
        queue.add(NodeId(1), 0);
        for _ in 0..3 {
            queue.transmit(4, 9, |_| Offer::Sent);
        }
        queue.add(NodeId(1), 0);
        assert_eq!(drain(&mut queue), 4);
    }
}
