//! Drives the pure [`Router`]: passes it events, and performs its outputs on the sockets.

use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard, OnceLock};

use base::Way;
use links::{Input, Link, Output, Route, Router};
use tokio::sync::Notify;

use crate::traffic::reason::Reason;
use crate::{Arrival, Sender, duplex, entropy};

#[derive(Debug)]
pub(crate) struct Routing {
    /// Identifies this process to peers.
    pub(crate) instance: u64,
    router: Mutex<Router>,
    /// Wakes the timer when the router has a deadline again.
    wake: Notify,
    /// The peer that reported another node at this node's address.
    pub(crate) rejected_by: OnceLock<SocketAddr>,
}

impl Routing {
    pub(crate) fn new(address: SocketAddr) -> Self {
        let instance = entropy::nonzero_u64();
        Self {
            instance,
            router: Mutex::new(Router::new(address, instance)),
            wake: Notify::new(),
            rejected_by: OnceLock::new(),
        }
    }

    fn router(&self) -> MutexGuard<'_, Router> {
        self.router.lock().expect("the lock is not poisoned")
    }

    pub(crate) fn link(&self, peer: SocketAddr) -> Option<Link> {
        self.router().link(peer)
    }
}

impl Sender {
    /// Passes `input` to the router, and returns the message for the node that it contained.
    pub(crate) fn route(&self, input: Input) -> Option<Arrival> {
        let routing = self.routing.as_ref()?;
        // The lock is held while the outputs are performed, so that they stay in order.
        let mut router = routing.router();
        let was_idle = router.deadline().is_none();
        router.handle(self.port.clock.now(), input);
        let mut arrival = None;
        while let Some(output) = router.poll() {
            arrival = self.perform(routing, output).or(arrival);
        }
        if was_idle && router.deadline().is_some() {
            routing.wake.notify_one();
        }
        arrival
    }

    fn perform(&self, routing: &Routing, output: Output) -> Option<Arrival> {
        match output {
            Output::Datagram(to, bytes) => self.port.send(to, bytes),
            Output::Stream(to, bytes) => self.outbound.queue(self, to, bytes),
            Output::Control(to, bytes) => self.port.send_control(to, bytes),
            Output::Dial { to, is_narrow } => {
                let dial = duplex::dial(self.clone(), routing.instance, to, is_narrow);
                self.outbound.runtime.spawn(dial);
            }
            Output::Frame(connection, bytes) => {
                if let Err(reason) = self.outbound.queue_frame(connection, bytes) {
                    self.port.dropped(Way::Stream, reason, connection.peer);
                }
            }
            Output::Close(connection) => self.outbound.close(connection),
            Output::Deliver(from, way, bytes) => return Some(Arrival { from, way, bytes }),
            Output::Unreachable(to) => self.port.dropped(Way::Stream, Reason::Unreachable, to),
            Output::Rerouted(peer, route) => log_route(peer, route),
            Output::Duplicate(address) => tracing::error!(
                event = "cluster_address_duplicate",
                %address,
                "two running nodes have the same cluster address, so one of them was rejected; \
                 set cluster.advertise to a different address on each"
            ),
            Output::Rejected(by) => _ = routing.rejected_by.set(by),
        }
        None
    }

    /// Ticks the router at its deadlines, forever.
    pub(crate) async fn keep_time(&self) {
        let Some(routing) = &self.routing else {
            return std::future::pending().await;
        };
        loop {
            let deadline = routing.router().deadline();
            match deadline {
                Some(due) => {
                    tokio::time::sleep(due.since(self.port.clock.now())).await;
                    self.route(Input::Tick);
                }
                None => routing.wake.notified().await,
            }
        }
    }
}

fn log_route(peer: SocketAddr, route: Route) {
    let transport = route.name();
    match route {
        Route::Udp => {
            tracing::info!(event = "link_restored", %peer, transport, "UDP to this node works again");
        }
        Route::Tcp => tracing::info!(
            event = "link_fallback",
            %peer,
            transport,
            "UDP to this node does not work in both directions; using TCP"
        ),
        Route::Relay(via) => tracing::info!(
            event = "link_fallback",
            %peer,
            transport,
            %via,
            "this node is not directly reachable; using a relay"
        ),
    }
}
