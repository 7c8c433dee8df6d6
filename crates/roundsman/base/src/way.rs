//! The two transports between nodes.

/// The transport of a message between nodes; both preserve message boundaries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Way {
    /// One datagram, bounded by the packet size. May be lost, duplicated, delayed or reordered.
    Datagram,
    /// One framed message on a connection. Arrives complete and in order, or not at all.
    Stream,
}
