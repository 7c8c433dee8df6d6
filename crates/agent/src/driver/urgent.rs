//! Packets for failure detection, which bypass the driver's queue.
//!
//! The cluster thread queues them here, and acknowledges pings itself while the driver is busy with
//! one long step. See [`health::packet::Responder`].

use std::collections::VecDeque;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Mutex, MutexGuard};

use arc_swap::ArcSwapOption;
use base::Time;
use health::packet::Responder;
use transport::{Arrival, Sender};

/// The most packets that wait; older ones are dropped, because their timeouts have passed.
const WAITING_MAX: usize = 1_024;
/// The value of `busy_since` while the driver sleeps.
const IDLE: u64 = u64::MAX;

#[derive(Debug)]
pub(crate) struct Urgent {
    waiting: Mutex<VecDeque<Arrival>>,
    /// When the driver last looked for packets here.
    busy_since: AtomicU64,
    /// The sender keeps the transport open, so the driver must clear this when it stops.
    responder: ArcSwapOption<(Responder, Sender)>,
}

impl Default for Urgent {
    fn default() -> Self {
        Self {
            waiting: Mutex::default(),
            busy_since: AtomicU64::new(IDLE),
            responder: ArcSwapOption::empty(),
        }
    }
}

impl Urgent {
    /// Queues a packet. The caller must then wake the driver.
    pub(crate) fn push(&self, now: Time, arrival: Arrival) {
        let busy_for = now.since(Time(self.busy_since.load(Relaxed)));
        if let Some((responder, sender)) = self.responder.load().as_deref()
            && let Some(response) = responder.respond(busy_for, &arrival.bytes)
        {
            sender.send(arrival.from, arrival.way, response);
        }
        let mut waiting = self.lock();
        if waiting.len() == WAITING_MAX {
            waiting.pop_front();
        }
        waiting.push_back(arrival);
    }

    /// Takes all packets that wait, and notes that the driver begins a step.
    pub(super) fn take(&self, now: Time) -> VecDeque<Arrival> {
        self.busy_since.store(now.0, Relaxed);
        std::mem::take(&mut self.lock())
    }

    /// Notes that the driver waits for messages.
    pub(super) fn idle(&self) {
        self.busy_since.store(IDLE, Relaxed);
    }

    pub(super) fn set_responder(&self, responder: Option<(Responder, Sender)>) {
        self.responder.store(responder.map(Into::into));
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<Arrival>> {
        self.waiting.lock().expect("the lock is not poisoned")
    }
}
