//! A node as others see it.

use std::net::SocketAddr;
use std::sync::Arc;

use base::NodeId;

/// SWIM's incarnation number, raised only by the node itself. It starts at the boot's wall time in
/// milliseconds, so a restarted node is ahead without stored state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Incarnation(pub u64);

/// What a member is believed to be.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum State {
    /// Answers, or nobody has said otherwise.
    Alive,
    /// Failed a probe, and may still refute that.
    Suspect,
    /// Did not refute in time. Remembered and pinged for a day.
    Dead,
    /// Said that it goes.
    Left,
}

/// Whether a member takes part in the work.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Standing {
    /// Takes work.
    #[default]
    Usable,
    /// Gives its work away; takes it only if nobody else can.
    Draining,
}

/// What a node says about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Meta {
    /// Where it stands; empty when not said. At most 64 bytes.
    pub zone: Arc<str>,
    /// Its share of the work relative to others; 1 to 1,000.
    pub weight: u16,
    /// The oldest and the newest wire version that it understands.
    pub wire: (u8, u8),
    /// Whether it takes work.
    pub standing: Standing,
}

/// One member.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Member {
    /// Its identity; a data directory's lifetime.
    pub id: NodeId,
    /// Unique among live members. 1 to 128 bytes.
    pub name: Arc<str>,
    /// Where its cluster port is.
    pub address: SocketAddr,
    /// What it is believed to be.
    pub state: State,
    /// The newest incarnation heard of.
    pub incarnation: Incarnation,
    /// What it says about itself.
    pub meta: Meta,
}
