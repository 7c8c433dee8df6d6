//! Counters of the traffic on the cluster port.

pub(crate) mod reason;

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use base::Way;

use reason::Reason;

/// A number that many may read while one writes.
#[derive(Debug, Default)]
pub struct Meter(AtomicU64);

impl Meter {
    /// Adds `n`.
    pub fn add(&self, n: u64) {
        self.0.fetch_add(n, Relaxed);
    }

    /// Replaces the number.
    pub fn set(&self, n: u64) {
        self.0.store(n, Relaxed);
    }

    /// The number now.
    #[must_use]
    pub fn get(&self) -> u64 {
        self.0.load(Relaxed)
    }
}

/// What goes over the cluster port, by way.
#[derive(Debug, Default)]
pub struct Traffic {
    datagrams: Lane,
    streams: Lane,
}

/// One way's share of [`Traffic`].
#[derive(Debug, Default)]
pub struct Lane {
    /// Bytes that came, as they were on the wire.
    pub bytes_in: Meter,
    /// Bytes that went out.
    pub bytes_out: Meter,
    /// Messages that were handed to the node.
    pub messages_in: Meter,
    /// Messages that went out.
    pub messages_out: Meter,
    /// What was dropped, in the order of [`Reason::ALL`].
    dropped: [Meter; Reason::ALL.len()],
}

impl Traffic {
    /// The share of `way`.
    #[must_use]
    pub const fn of(&self, way: Way) -> &Lane {
        match way {
            Way::Datagram => &self.datagrams,
            Way::Stream => &self.streams,
        }
    }
}

impl Lane {
    /// The counter of what was dropped for `reason`.
    #[must_use]
    pub fn dropped(&self, reason: Reason) -> &Meter {
        &self.dropped[reason.index()]
    }
}
