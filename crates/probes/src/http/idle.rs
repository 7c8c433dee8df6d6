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

/// Older connections are replaced, so that checks notice changes in DNS.
const AGE_MAX: Duration = Duration::from_mins(2);
/// The shortest time between two attempts to verify the certificate of a server with a kept connection.
/// The bound on the time until an alert leaves room for one such delay.
const VERIFICATION_INTERVAL: Duration = Duration::from_secs(30);

/// The idle connections of one worker.
pub(crate) struct Idle {
    connections: RefCell<HashMap<Slot, (Weak<Prepared>, Connection)>>,
    capacity: usize,
}

pub(crate) struct Connection {
    pub(crate) socket: Socket,
    pub(crate) age: Age,
    pub(crate) peer: trace::PeerDetails,
}

/// When a connection was opened, and when a check last tried to verify its server's certificate.
#[derive(Clone, Copy)]
pub(crate) struct Age {
    opened: Instant,
    verified: Instant,
}

impl Age {
    /// The age of a connection that has just been opened.
    pub(crate) fn new() -> Self {
        let now = Instant::now();
        Self {
            opened: now,
            verified: now,
        }
    }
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
        let is_recent = connection.age.opened.elapsed() < AGE_MAX;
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

    /// Whether `slot` has a TLS connection whose server is due for a verification. If so, the next one
    /// is due after [`VERIFICATION_INTERVAL`].
    pub(crate) fn begin_verification(&self, slot: Slot) -> bool {
        let mut connections = self.connections.borrow_mut();
        let Some((_, connection)) = connections.get_mut(&slot) else {
            return false;
        };

        let is_secure = matches!(connection.socket, Socket::Tls(_));
        let is_due = is_secure && connection.age.verified.elapsed() >= VERIFICATION_INTERVAL;
        if is_due {
            connection.age.verified = Instant::now();
        }
        is_due
    }

    pub(crate) fn forget(&self, slot: Slot) {
        self.connections.borrow_mut().remove(&slot);
    }

    /// Makes all connections older by `span`.
    #[cfg(test)]
    pub(crate) fn age_by(&self, span: Duration) {
        for (_, connection) in self.connections.borrow_mut().values_mut() {
            connection.age.opened -= span;
            connection.age.verified -= span;
        }
    }
}
