//! Idle keep-alive connections, one per target.
//!
//! A connection belongs to one [`Prepared`], so a changed target never uses the connection of its
//! previous definition.

use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use base::Slot;
use net::{Socket, trace};

use crate::Prepared;

/// Older connections are replaced, so that checks notice changes in DNS and certificates. More frequent
/// handshakes would fail on servers that limit new connections, or that serve one at a time.
const AGE_MAX: Duration = Duration::from_mins(2);

/// The idle connections of one worker.
pub(crate) struct Idle {
    connections: RefCell<HashMap<Slot, (Weak<Prepared>, Connection)>>,
    capacity: usize,
}

pub(crate) struct Connection {
    pub(crate) socket: Socket,
    pub(crate) opened: Instant,
    pub(crate) peer: trace::PeerDetails,
}

impl Idle {
    pub(crate) fn new(capacity: usize) -> Self {
        Self {
            connections: RefCell::default(),
            capacity,
        }
    }

    /// The connection of `slot`, if it belongs to `owner`, is recent and has received nothing.
    pub(crate) fn take(&self, slot: Slot, owner: &Arc<Prepared>) -> Option<Connection> {
        let (kept_for, mut connection) = self.connections.borrow_mut().remove(&slot)?;
        let is_own = std::ptr::eq(kept_for.as_ptr(), Arc::as_ptr(owner));
        let is_recent = connection.opened.elapsed() < AGE_MAX;
        (is_own && is_recent && connection.socket.is_quiet()).then_some(connection)
    }

    /// Keeps a connection for the next check of `slot`. Closes it instead if the pool is full, or
    /// if the target was changed or removed during the check.
    pub(crate) fn keep(&self, slot: Slot, owner: &Arc<Prepared>, connection: Connection) {
        let mut connections = self.connections.borrow_mut();
        if Arc::strong_count(owner) > 1 && connections.len() < self.capacity {
            connections.insert(slot, (Arc::downgrade(owner), connection));
        }
    }

    pub(crate) fn forget(&self, slot: Slot) {
        self.connections.borrow_mut().remove(&slot);
    }

    #[cfg(test)]
    pub(crate) fn age_by(&self, span: Duration) {
        for (_, connection) in self.connections.borrow_mut().values_mut() {
            connection.opened -= span;
        }
    }
}
