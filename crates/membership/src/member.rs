//! A member's identity, state and metadata.

use std::net::SocketAddr;
use std::sync::Arc;

use base::NodeId;

/// SWIM's incarnation number: a version of a member's state that only the member itself raises. It starts at
/// the wall time of the boot in milliseconds, so it grows across restarts without being stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Incarnation(pub u64);

/// A member's state in the local view.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum State {
    /// Not suspected by any node.
    Alive,
    /// Failed a probe, and may still refute that.
    Suspect,
    /// Did not refute in time. Retained and pinged for a day by default.
    Dead,
    /// Announced that it leaves.
    Left,
}

/// Whether a member accepts work.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Standing {
    /// Accepts work.
    #[default]
    Usable,
    /// Hands its work over, and accepts work only if no other member can.
    Draining,
}

/// The metadata that a node advertises.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Meta {
    /// Its failure zone; empty if unset. At most 64 bytes.
    pub zone: Arc<str>,
    /// Its share of the work relative to others; 1 to 1,000.
    pub weight: u16,
    /// The oldest and the newest wire version that it understands.
    pub wire: (u8, u8),
    /// Whether it accepts work.
    pub standing: Standing,
}

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Member {
    /// Its id, which lasts as long as its data directory.
    pub id: NodeId,
    /// Unique among live members. 1 to 128 bytes.
    pub name: Arc<str>,
    /// The address of its cluster port.
    pub address: SocketAddr,
    /// Its state in the local view.
    pub state: State,
    /// Its highest known incarnation.
    pub incarnation: Incarnation,
    /// The metadata that it advertises.
    pub meta: Meta,
}
