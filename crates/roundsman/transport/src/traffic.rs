//! Counters of the traffic on the cluster port.

pub(crate) mod reason;

use std::net::SocketAddr;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};

use base::Way;
use links::Link;

use crate::routing::Routing;
use reason::Reason;

#[derive(Debug, Default)]
pub struct Meter(AtomicU64);

impl Meter {
    pub fn add(&self, n: u64) {
        self.0.fetch_add(n, Relaxed);
    }

    pub fn set(&self, n: u64) {
        self.0.store(n, Relaxed);
    }

    #[must_use]
    pub fn get(&self) -> u64 {
        self.0.load(Relaxed)
    }
}

/// The counters for datagrams and for streams, and the state of the links.
#[derive(Debug, Default)]
pub struct Traffic {
    datagrams: Lane,
    streams: Lane,
    pub(crate) routing: OnceLock<Arc<Routing>>,
}

/// The counters for either datagrams or streams.
#[derive(Debug, Default)]
pub struct Lane {
    /// Bytes received, as on the wire.
    pub bytes_in: Meter,
    pub bytes_out: Meter,
    /// Messages delivered to the node.
    pub messages_in: Meter,
    pub messages_out: Meter,
    /// Drops, in the order of [`Reason::ALL`].
    dropped: [Meter; Reason::ALL.len()],
}

impl Traffic {
    /// The link to the node at `peer`, or `None` if no route to it is known to work.
    #[must_use]
    pub fn link(&self, peer: SocketAddr) -> Option<Link> {
        self.routing.get()?.link(peer)
    }

    #[must_use]
    pub const fn of(&self, way: Way) -> &Lane {
        match way {
            Way::Datagram => &self.datagrams,
            Way::Stream => &self.streams,
        }
    }
}

impl Lane {
    #[must_use]
    pub fn dropped(&self, reason: Reason) -> &Meter {
        &self.dropped[reason.index()]
    }
}
