//! An embedded Raft log: a registry that needs no other software.
//!
//! [`Member`] is one server, and [`Log`] is the client. A minority of the servers may crash, hang or be partitioned at
//! any time; every acknowledged write is on the disks of a majority. Consensus is implemented by `openraft`, and
//! operations by [`State::apply`](crate::State::apply).
//!
//! Connections are unencrypted and unauthenticated unless [`Member::start_with_tls`] and [`Log::with_tls`] are used.

// Both sides, from the bottom: wire, transport, session, link, identity.
// The client: router, client.
// The server: disk, store, machine, snapshot, peer, queue, node, then the tasks timers, listener (with requests), form (with
// gate), membership and health.
mod client;
mod disk;
mod form;
mod gate;
mod health;
mod identity;
mod link;
mod listener;
mod machine;
mod member;
mod membership;
mod node;
mod peer;
mod queue;
mod requests;
mod router;
mod session;
mod snapshot;
mod statistics;
mod store;
mod timers;
mod transport;
mod wire;

use std::fmt;
use std::sync::{Mutex, MutexGuard, PoisonError};

pub use client::Log;
pub use member::{Member, Settings, StartError};
pub use statistics::{Histogram, Server, Statistics};

use openraft::type_config::alias;

use crate::{Op, Reply};

openraft::declare_raft_types!(
    /// The types of the log's entries and responses.
    pub(crate) Types:
        D = Op,
        R = Reply,
);

type Raft = openraft::Raft<Types, machine::Machine>;
type Entry = alias::EntryOf<Types>;
type LogId = alias::LogIdOf<Types>;
type Vote = alias::VoteOf<Types>;
type StoredMembership = alias::StoredMembershipOf<Types>;

/// The engine names entries in its traces. Values are left out, because they may be large.
impl fmt::Display for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Read { prefix } => write!(f, "read of {prefix}"),
            Self::Write { changes, .. } => write!(f, "write of {} changes", changes.len()),
        }
    }
}

/// No critical section in this module can leave its data inconsistent, so poisoning is ignored.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
