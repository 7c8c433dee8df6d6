//! Basic types shared by all crates: time, ids, seeded randomness and wire encoding.
//!
//! Each file is independent of the others. This crate has no logic about targets, nodes or packets.

mod hash;
mod id;
mod rng;
mod time;
mod way;
pub mod wire;
pub mod zone;

pub use hash::{hash64, hash64_of};
pub use id::{NodeId, Origin, Slot, Ticket, Version};
pub use rng::Rng;
pub use time::{Duration, Time, Wall};
pub use way::Way;
