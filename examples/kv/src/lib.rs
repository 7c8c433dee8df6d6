//! A replicated key-value store, built from the `membership` and `store` crates alone.
//!
//! Those two state machines make all decisions, and this crate performs their I/O. Start reading at
//! [`Node::run`], the event loop. Does not know how failures are detected or replicas are merged.

mod client;
mod clock;
mod disk;
mod node;
mod sockets;
mod writes;

pub use client::{Held, MemberRow, Reply, Request, Sibling, send_request};
pub use clock::Clock;
pub use disk::Disk;
pub use node::{Event, Node, Setup};
pub use sockets::{Arrival, Protocol, Sockets};

// The former names.
#[doc(hidden)]
pub use {Protocol as Room, send_request as ask};
