//! A deterministic simulation of hosts with a network, disks, clocks and faults.
//!
//! It drives any pure state machine with `handle`, `poll` and `deadline`. Implement [`Node`], call
//! [`World::step`] in a loop, and check invariants after every step. [`Plan::generate`] generates
//! faults from a seed, and [`cut_down`] minimizes a failing list of faults. As in the simulators of
//! FoundationDB and TigerBeetle, a run is a function of its seed. Unit tests control each step
//! themselves with [`World::scripted`].

mod agenda;
mod disk;
mod faults;
mod machine;
mod network;
mod node;
mod seeds;
mod shrink;
mod trace;
mod violation;
mod world;

pub use agenda::Agenda;
pub use disk::{Disk, Write};
pub use faults::{DiskAfter, Fault, Mix, Plan};
pub use network::{Arrival, Bytes, Link, Network};
pub use node::{Boot, Effect, Happened, Node, Step};
pub use seeds::{fewer_seeds, seeds};
pub use shrink::cut_down;
pub use trace::Trace;
pub use violation::Violation;
pub use world::{EPOCH_MS, Packet, World};

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

/// A simulated machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Host(pub u32);

impl Host {
    #[must_use]
    pub const fn index(self) -> usize {
        self.0 as usize
    }

    /// Returns the address of the host's cluster port after `moves` address changes.
    #[must_use]
    pub fn address(self, moves: u8) -> SocketAddr {
        let [_, a, b, c] = self.0.to_be_bytes();
        let first = 10_u8.checked_add(moves).expect("a host moves a few times");
        SocketAddr::new(IpAddr::V4(Ipv4Addr::new(first, a, b, c)), 7718)
    }
}
