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

/// The queue of these packets.
#[derive(Debug)]
pub struct Urgent {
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
    /// Queues a packet for the driver, which the caller must then wake. If the driver has been busy
    /// for a while, answers a ping at once, so that peers do not take this node for dead.
    pub fn push(&self, now: Time, arrival: Arrival) {
        // `busy_for` is zero while the driver sleeps.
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

    pub(super) fn mark_driver_idle(&self) {
        self.busy_since.store(IDLE, Relaxed);
    }

    pub(super) fn set_responder(&self, responder: Option<(Responder, Sender)>) {
        self.responder.store(responder.map(Into::into));
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<Arrival>> {
        self.waiting.lock().expect("the lock is not poisoned")
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;
    use std::sync::mpsc::{Receiver, channel};

    use base::{Duration, Way};
    use health::{ClusterConfig, Config, Input, Node, Output};
    use transport::{Keyring, Settings, Transport};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn open() -> (Transport, Receiver<Arrival>) {
        let settings = Settings {
            listen: SocketAddr::from(([127, 0, 0, 1], 0)),
            label: "".into(),
            keyring: Keyring::plain(),
            traffic: Default::default(),
            has_router: true,
        };
        let (sender, arrivals) = channel();
        let sink = move |arrival| sender.send(arrival).map_err(|unsent| unsent.0);
        (Transport::open(settings, sink).unwrap(), arrivals)
    }

    /// Lets two nodes meet, and returns the responder of the first and a ping from the second.
    fn meet(addresses: [SocketAddr; 2]) -> (Responder, Vec<u8>) {
        let mut nodes = [0, 1].map(|at| {
            let cluster = ClusterConfig {
                name: format!("n{at}").into(),
                is_alone: false,
                address: addresses[at],
                join: addresses.to_vec(),
                ..ClusterConfig::alone(at as u64 + 1)
            };
            let config = Config {
                cluster,
                ..Config::default()
            };
            let mut node = Node::new(config).unwrap();
            node.handle(Time::ZERO, Input::Restored(Vec::new()));
            node
        });
        for (step, at) in (0..500).zip([0, 1].into_iter().cycle()) {
            let now = Time(step * 10_000);
            nodes[at].handle(now, Input::Tick);
            while let Some(output) = nodes[at].poll() {
                let Output::Send(_, way, bytes) = output else {
                    continue;
                };
                let responder = nodes[0].responder().unwrap();
                if responder.respond(SECOND, &bytes).is_some() {
                    return (responder, bytes);
                }
                nodes[1 - at].handle(now, Input::Received(addresses[at], way, bytes));
            }
        }
        panic!("no ping within five seconds");
    }

    #[test]
    fn a_ping_is_acknowledged_while_the_driver_is_busy_and_always_queued() {
        let (own, _) = open();
        let (peer, arrivals) = open();
        let (responder, ping) = meet([own.address(), peer.address()]);
        let arrival = |way| Arrival {
            from: peer.address(),
            way,
            bytes: ping.clone(),
        };
        let urgent = Urgent::default();
        urgent.set_responder(Some((responder, own.sender())));
        // Idle, and then stuck: a response to either would arrive first, as a datagram.
        urgent.push(Time::ZERO + SECOND, arrival(Way::Datagram));
        assert_eq!(urgent.take(Time::ZERO).len(), 1);
        urgent.push(Time::ZERO + SECOND * 31, arrival(Way::Datagram));
        urgent.push(Time::ZERO + SECOND, arrival(Way::Stream));
        assert_eq!(arrivals.recv_timeout(SECOND * 60).unwrap().way, Way::Stream);
        assert_eq!(urgent.take(Time::ZERO).len(), 2);
    }
}
