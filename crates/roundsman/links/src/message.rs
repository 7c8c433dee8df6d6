//! The messages that routers exchange, in control datagrams and in the frames of connections.
//!
//! A message is a kind and its fields. Unknown kinds and trailing bytes are ignored, so that a
//! later release can add both.

use std::net::SocketAddr;

use base::wire::{Reader, Writer};
use base::{Time, Way};

/// The maximum number of bytes that a router adds to the payload of an [`Input::Send`](crate::Input::Send).
pub const OVERHEAD_MAX: usize = 128;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Message<'a> {
    /// Tests UDP. The response goes to `from`, not to the source address, so that a path that
    /// works only for responses (through NAT) fails the test.
    Probe {
        /// The sender's cluster address.
        from: SocketAddr,
        /// The fields that the response repeats.
        echo: Echo,
        /// Requests that the receiver open a connection to the sender.
        wants_connection: bool,
    },
    /// The response to a probe. It names both ends, because the probe or the response may reach the wrong
    /// node, for example if two private networks use the same address.
    Ack {
        /// The responder's cluster address.
        from: SocketAddr,
        /// The cluster address of the probe's sender.
        to: SocketAddr,
        /// The fields of the probe.
        echo: Echo,
        /// The random id of the responder's process.
        instance: u64,
    },
    /// Keeps a connection alive and measures its round-trip time. The fields are the send time and whether
    /// the sender needs the connection.
    Ping(Time, bool),
    Pong(Time),
    /// The payload of an [`Input::Send`](crate::Input::Send), and the transport that was requested for it.
    Data(Way, &'a [u8]),
    /// The node at the first address seeks a relay to the second.
    Find(SocketAddr, SocketAddr),
    /// The node at the first address can relay to the second.
    Offer(SocketAddr, SocketAddr),
    /// Requests that an encoded message be relayed to this address.
    Forward(SocketAddr, &'a [u8]),
    /// An encoded message that is relayed from this address.
    Forwarded(SocketAddr, &'a [u8]),
    /// The sender is closing the connection, because another running node has the receiver's cluster address.
    Reject,
}

/// Identifies a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Echo {
    pub to: SocketAddr,
    /// When the probe was sent, on the sender's clock.
    pub sent: Time,
    /// The length to which the probe is padded.
    pub size: u16,
}

impl<'a> Message<'a> {
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Writer::new();
        let mut put = |kind: u64, addresses: &[SocketAddr], numbers: &[u64], rest: &[u8]| {
            out.number(kind);
            for address in addresses {
                out.bytes(address.to_string().as_bytes());
            }
            numbers.iter().for_each(|&number| out.number(number));
            out.raw(rest);
        };

        match *self {
            Self::Probe {
                from,
                echo,
                wants_connection,
            } => {
                let numbers = [echo.sent.0, echo.size.into(), wants_connection.into()];
                put(1, &[from, echo.to], &numbers, &[]);
            }
            Self::Ack {
                from,
                to,
                echo,
                instance,
            } => {
                let numbers = [echo.sent.0, echo.size.into(), instance];
                put(2, &[from, to, echo.to], &numbers, &[]);
            }
            Self::Ping(sent, is_needed) => put(3, &[], &[sent.0, is_needed.into()], &[]),
            Self::Pong(sent) => put(4, &[], &[sent.0], &[]),
            Self::Data(Way::Datagram, bytes) => put(5, &[], &[], bytes),
            Self::Data(Way::Stream, bytes) => put(6, &[], &[], bytes),
            Self::Find(from, target) => put(7, &[from, target], &[], &[]),
            Self::Offer(from, target) => put(8, &[from, target], &[], &[]),
            Self::Forward(to, inner) => put(9, &[to], &[], inner),
            Self::Forwarded(from, inner) => put(10, &[from], &[], inner),
            Self::Reject => put(11, &[], &[], &[]),
        }

        let mut bytes = out.finish();
        if let Self::Probe { echo, .. } = self {
            bytes.resize(bytes.len().max(echo.size.into()), 0);
        }
        bytes
    }

    /// Decodes a message. Returns `None` if it is malformed or of an unknown kind.
    #[must_use]
    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        let reader = &mut Reader::new(bytes);
        let rest = |reader: &mut Reader<'a>| reader.raw(reader.left()).ok();
        Some(match reader.number().ok()? {
            1 => Self::Probe {
                from: address(reader)?,
                echo: echo(reader)?,
                wants_connection: reader.number().ok()? != 0,
            },
            2 => Self::Ack {
                from: address(reader)?,
                to: address(reader)?,
                echo: echo(reader)?,
                instance: reader.number().ok()?,
            },
            3 => Self::Ping(Time(reader.number().ok()?), reader.number().ok()? != 0),
            4 => Self::Pong(Time(reader.number().ok()?)),
            5 => Self::Data(Way::Datagram, rest(reader)?),
            6 => Self::Data(Way::Stream, rest(reader)?),
            7 => Self::Find(address(reader)?, address(reader)?),
            8 => Self::Offer(address(reader)?, address(reader)?),
            9 => Self::Forward(address(reader)?, rest(reader)?),
            10 => Self::Forwarded(address(reader)?, rest(reader)?),
            11 => Self::Reject,
            _ => return None,
        })
    }
}

fn address(reader: &mut Reader<'_>) -> Option<SocketAddr> {
    reader.text().ok()?.parse().ok()
}

fn echo(reader: &mut Reader<'_>) -> Option<Echo> {
    Some(Echo {
        to: address(reader)?,
        sent: Time(reader.number().ok()?),
        size: reader.small("size").ok()?,
    })
}
