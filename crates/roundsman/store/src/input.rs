//! The inputs and outputs of the store's state machine.

use base::{NodeId, Origin, Version, Way};

/// The sequence number of a *flush*, a disk transaction. Acknowledging one also covers all earlier ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FlushId(pub u64);

/// A record of the store file: a key, and its new content or `None` to remove it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Record {
    pub key: Vec<u8>,
    pub content: Option<Vec<u8>>,
}

/// An event for [`crate::Store::handle`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// The deadline has been reached.
    Tick,
    Received(NodeId, Way, Vec<u8>),
    /// Write a key and value; [`crate::Store::version`] then identifies the write.
    Put(Vec<u8>, Vec<u8>),
    /// Delete a key by writing a tombstone.
    Delete(Vec<u8>),
    /// The current peers. Neither list includes this node.
    Peers {
        /// The reachable peers.
        live: Vec<NodeId>,
        /// The peers that garbage collection waits for: the live ones and those that died recently. A write's
        /// tombstone or causal context is kept until all these peers have the write.
        frontier: Vec<NodeId>,
    },
    /// All transactions up to this one are on disk. The store reports writes to peers only after this input.
    Persisted(FlushId),
    /// The node that wrote under this origin is gone for good. The store rewrites the origin's entries under
    /// a live origin, and then [closes](crate::Store::is_closed) the old origin.
    Retire(Origin),
}

/// An action or notification from [`crate::Store::poll`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Send a message. Failing to open a stream is not an error, because the protocol retries.
    Send(NodeId, Way, Vec<u8>),
    /// Write these records in order in one transaction, then report [`Input::Persisted`].
    Persist(FlushId, Vec<Record>),
    /// The entries under this key have changed, and the change is on disk.
    Changed(Vec<u8>),
    /// A local write is on the local disk and on a peer's disk, or only on the local disk if no peer is live.
    Confirmed(Version),
    /// This node has changed the origin under which it writes. The fields are the new origin and the reason.
    Renamed(Origin, &'static str),
}
