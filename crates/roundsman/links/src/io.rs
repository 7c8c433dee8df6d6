//! The inputs and outputs of a [`Router`](crate::Router).

use std::net::SocketAddr;

use base::{Duration, Way};

/// A two-way TCP connection. The driver assigns the number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Connection {
    /// The address that was dialed. For an accepted connection, the peer's cluster address, which is the
    /// address that it advertises to other nodes.
    pub peer: SocketAddr,
    /// A number that no other connection of this process has.
    pub number: u64,
}

/// An event that the driver reports. All received bytes are already authenticated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// The local node wants to send these bytes to a peer.
    Send(SocketAddr, Way, Vec<u8>),
    /// A datagram for the local node arrived. The router gets only its source, as evidence that UDP works.
    Heard(SocketAddr),
    /// A datagram with a [`Message`](crate::Message) from another router arrived from this source address.
    Control(SocketAddr, Vec<u8>),
    /// The connection to this peer for an [`Output::Stream`] could not be opened. Holds the unsent message.
    StreamFailed(SocketAddr, Vec<u8>),
    /// Both ends of a connection have authenticated.
    Opened {
        connection: Connection,
        /// The random id of the process at the other end.
        instance: u64,
        /// The cluster address of that process, which may differ from the address that was dialed.
        address: SocketAddr,
        /// The connection is the result of an [`Output::Dial`].
        is_dialed: bool,
    },
    /// An [`Output::Dial`] failed.
    DialFailed(SocketAddr),
    Frame(Connection, Vec<u8>),
    /// A part of a long frame arrived, which shows that the connection is alive.
    Progress(Connection),
    /// The peer closed the connection, or it failed.
    Closed(Connection),
    Moved(SocketAddr),
    /// The deadline has passed.
    Tick,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Send the payload of an [`Input::Send`] as a datagram.
    Datagram(SocketAddr, Vec<u8>),
    /// Send the payload of an [`Input::Send`] on a one-way TCP connection.
    Stream(SocketAddr, Vec<u8>),
    /// Send an encoded [`Message`](crate::Message) to another router as a datagram.
    Control(SocketAddr, Vec<u8>),
    /// Open a connection, then report [`Input::Opened`] or [`Input::DialFailed`].
    Dial {
        to: SocketAddr,
        /// The path drops large packets, so the connection must use small segments.
        is_narrow: bool,
    },
    Frame(Connection, Vec<u8>),
    /// Send the queued frames, then close the connection. Frames may still arrive on it.
    Close(Connection),
    /// Pass a message from this peer to the node.
    Deliver(SocketAddr, Way, Vec<u8>),
    /// A message for this peer was dropped because no route was found.
    Unreachable(SocketAddr),
    /// Log that the route to this peer has changed.
    Rerouted(SocketAddr, Route),
    /// Two running nodes use this cluster address, and this node has closed its connection to one of them.
    Duplicate(SocketAddr),
    /// This peer rejected this node, because another running node has the same cluster address.
    Rejected(SocketAddr),
}

/// How messages that would normally be sent as UDP datagrams reach a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// As datagrams.
    Udp,
    /// On a two-way connection.
    Tcp,
    /// Through the node at this address.
    Relay(SocketAddr),
}

impl Route {
    /// The name in the API, metrics and logs.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Udp => "udp",
            Self::Tcp => "tcp",
            Self::Relay(_) => "relay",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Link {
    pub route: Route,
    /// The smoothed round-trip time on that route, once it has been measured.
    pub rtt: Option<Duration>,
}
