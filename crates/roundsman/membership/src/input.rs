//! The inputs and outputs of the membership state machine.

use std::net::SocketAddr;
use std::sync::Arc;

use base::{NodeId, Way};

use crate::{Incarnation, Member, Meta};

/// An event for [`crate::Membership::handle`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// The deadline has been reached.
    Tick,
    /// A packet arrived from another node. For a stream, the address is the cluster address that
    /// the peer advertised when it connected, not its source port.
    Received(SocketAddr, Way, Vec<u8>),
    /// Join through these seed addresses, retrying until one responds. More may be added later.
    Join(Vec<SocketAddr>),
    /// Leave gracefully; [`Output::Left`] follows once enough members have acknowledged.
    Leave,
    Describe(Meta),
    /// This node's own address has changed.
    Moved(SocketAddr),
    /// Remove a dead member permanently, at an operator's request.
    Forget(NodeId),
}

/// An action or notification from [`crate::Membership::poll`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Send a packet. Failing to open a stream is not an error, because the protocol retries.
    Send(SocketAddr, Way, Vec<u8>),
    /// The state or metadata of a member has changed. Also emitted for this node itself.
    Changed(Member),
    /// This member was removed from the member list.
    Forgotten(NodeId),
    /// Another live node already has this node's name; this node must exit.
    Refused {
        name: Arc<str>,
        /// The node that has the name.
        holder: NodeId,
        at: SocketAddr,
    },
    /// Enough members have acknowledged the leave, or none could be reached.
    Left,
    /// `by` suspects that `member` has failed. Emitted once per accuser, up to four per suspicion.
    Accused {
        member: NodeId,
        /// The accuser; this node itself when its own probe failed.
        by: NodeId,
        /// The incarnation that the accusation is about.
        incarnation: Incarnation,
    },
    /// More than a third of the members died within one suspicion timeout, which suggests a network
    /// failure rather than node failures. Emitted once per episode.
    MassLoss {
        /// The number of members that died.
        lost: usize,
        /// The number of members before that, this node included.
        of: usize,
    },
}
