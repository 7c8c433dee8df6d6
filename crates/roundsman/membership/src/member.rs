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
    /// No node suspects the member.
    Alive,
    /// The member has failed a probe, and has time left to refute the suspicion.
    Suspect,
    /// The member did not refute a suspicion in time. By default, it is retained and pinged for a day.
    Dead,
    /// The member has announced that it leaves.
    Left,
}

impl State {
    pub const ALL: [Self; 4] = [Self::Alive, Self::Suspect, Self::Dead, Self::Left];

    /// The state as logs, metrics and the API spell it.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Alive => "alive",
            Self::Suspect => "suspect",
            Self::Dead => "dead",
            Self::Left => "left",
        }
    }
}

/// Whether a member accepts work.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Standing {
    /// The member accepts work.
    #[default]
    Usable,
    /// The member hands its work over, and accepts work only if no other member can.
    Draining,
}

/// The metadata that a node advertises.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Meta {
    /// The node's failure zone, of at most 64 bytes. It is empty if unset.
    pub zone: Arc<str>,
    /// The node's share of the work relative to other nodes, from 1 to 1,000.
    pub weight: u16,
    /// The oldest and the newest protocol version that the node understands.
    pub wire: (u8, u8),
    pub standing: Standing,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Member {
    /// The member's id, which lasts as long as its data directory.
    pub id: NodeId,
    /// The member's name, of 1 to 128 bytes. It is unique among live members.
    pub name: Arc<str>,
    pub address: SocketAddr,
    /// The member's state as this node sees it.
    pub state: State,
    /// The member's highest known incarnation number.
    pub incarnation: Incarnation,
    pub meta: Meta,
}
