//! Heartbeats that wait for the driver.
//!
//! They bypass the driver's queue, because a heartbeat that a full queue refused would become a
//! false alert. The inbox holds one heartbeat per waiting request, and one more of each kind per target.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use health::{Answer, Signal};
use tokio::sync::oneshot::Sender;

/// The heartbeats of each target in the order of their arrival.
type Waiting = HashMap<Arc<str>, Vec<(Signal, Sender<Answer>)>>;

/// Heartbeats that the node has not received yet.
#[derive(Debug, Default)]
pub struct Inbox {
    waiting: Mutex<Waiting>,
}

impl Inbox {
    pub(crate) fn put(&self, target: &str, signal: Signal, reply: Sender<Answer>) {
        let mut all = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        let waiting = all.entry(target.into()).or_default();
        let kind = |it: &Signal| {
            let is_well =
                matches!(it, Signal::Finish(run, _) | Signal::Amend(run, _) if run.is_well);
            (std::mem::discriminant(it), is_well)
        };
        waiting.retain(|(old, reply)| kind(old) != kind(&signal) || !reply.is_closed());
        waiting.push((signal, reply));
    }

    /// Removes and returns all heartbeats.
    pub fn take(&self) -> Waiting {
        std::mem::take(&mut self.waiting.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::handle::{Identity, NodeHandle, NodeRequest, RequestQueue, Settings};
    use net::clock::Clock;

    #[derive(Debug)]
    struct FullQueue;

    impl RequestQueue for FullQueue {
        fn try_send(&self, _: NodeRequest) -> bool {
            false
        }
    }

    #[test]
    fn a_full_queue_loses_neither_the_last_heartbeat_nor_the_last_failure() {
        let identity = Identity {
            name: "a".into(),
            label: "".into(),
            zone: "".into(),
            weight: 1,
            address: ([127, 0, 0, 1], 0).into(),
            incarnation: 0,
        };
        let handle = NodeHandle::new(
            Clock::start(),
            identity,
            Settings::default(),
            Box::new(FullQueue),
        );
        let finish = |run: u32| {
            let heartbeat = health::Heartbeat {
                is_well: run != 7,
                took: None,
                words: run.to_string().into(),
            };
            Signal::Finish(heartbeat, None)
        };
        for run in 0..1_000 {
            drop(handle.heartbeat("job", finish(run)));
            drop(handle.heartbeat("job", Signal::Start(None)));
        }
        let waiting = handle.heartbeats.take();
        let runs: Vec<_> = waiting["job"].iter().map(|(run, _)| run.clone()).collect();
        assert_eq!(runs, [finish(7), finish(999), Signal::Start(None)]);
    }
}
