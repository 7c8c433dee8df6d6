//! The stream format: a greeting, then length-prefixed frames.
//!
//! ```text
//! listener → client   version 1 | random 16
//! client → listener   length 4 | sealed hello      then, as often as needed:   length 4 | sealed message
//! ```
//! Each frame is bound to the listener's random bytes and to its position on the connection, so it
//! cannot be replayed, omitted or moved. The listener sends nothing after its greeting, unless
//! the hello is a [`DuplexHello`]; its frames are then bound to the client's random bytes.

use std::net::SocketAddr;

use base::wire::{Reader, Writer};

use crate::entropy;
use crate::seal::{SEAL, VERSION};
use crate::traffic::reason::Reason;

/// The largest stream message in bytes.
pub const MESSAGE_MAX: usize = 1 << 20;
/// The overhead of a stream message in bytes (length, kind and seal), excluding TCP's.
pub const MESSAGE_EXTRA: usize = 4 + 1 + SEAL;
pub(crate) const FRAME_MAX: usize = MESSAGE_MAX + 1 + SEAL;
/// The largest sealed hello, which is all that is read before authentication.
pub(crate) const HELLO_MAX: usize = 256;
/// The greeting length in bytes.
pub(crate) const GREETING: usize = 17;

const HELLO: u8 = 1;
const MESSAGE: u8 = 2;
const ROUTED: u8 = 3;
/// The field of a hello that holds the client's cluster address.
const ADDRESS: u64 = 1;
/// The field of a hello that requests a two-way connection: instance 8 | random 16.
const DUPLEX: u64 = 2;

/// The position of the next frame: its connection and its sequence number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Position {
    /// Distinguishes the two directions, so that a frame cannot be reflected.
    direction: u8,
    random: [u8; 16],
    nth: u64,
}

impl Position {
    /// The start of a new connection, identified by random bytes.
    #[must_use]
    pub fn fresh() -> Self {
        let mut random = [0; 16];
        entropy::fill(&mut random);
        Self {
            direction: b's',
            random,
            nth: 0,
        }
    }

    /// The bytes that the listener sends first.
    #[must_use]
    pub fn greeting(&self) -> [u8; 17] {
        let mut greeting = [VERSION; GREETING];
        greeting[1..].copy_from_slice(&self.random);
        greeting
    }

    /// The start of the connection on which `greeting` was received.
    pub fn greeted(greeting: &[u8; 17]) -> Result<Self, Reason> {
        let (&version, random) = greeting.split_first().expect("the greeting is not empty");
        if version != VERSION {
            return Err(Reason::Version);
        }
        let random = random.try_into().expect("16 bytes follow the version");
        Ok(Self {
            direction: b's',
            random,
            nth: 0,
        })
    }

    /// The start of the listener's frames on the connection that began with `hello`.
    #[must_use]
    pub const fn returning(hello: &DuplexHello) -> Self {
        Self {
            direction: b'r',
            random: hello.random,
            nth: 0,
        }
    }

    /// Returns the context for sealing the next frame, and advances.
    #[must_use]
    pub fn step(&mut self) -> [u8; 25] {
        let mut context = [self.direction; 25];
        context[1..17].copy_from_slice(&self.random);
        context[17..].copy_from_slice(&self.nth.to_be_bytes());
        self.nth += 1;
        context
    }
}

/// The first frame in each direction of a two-way connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DuplexHello {
    /// The sender's cluster address.
    pub address: SocketAddr,
    /// The random id of the sender's process.
    pub instance: u64,
    random: [u8; 16],
}

impl DuplexHello {
    #[must_use]
    pub fn fresh(address: SocketAddr, instance: u64) -> Self {
        Self {
            address,
            instance,
            random: Position::fresh().random,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Frame<'a> {
    /// The client's cluster address. Required as the first frame, and invalid after that.
    Hello(SocketAddr),
    Message(&'a [u8]),
    /// A hello that a port without a router reads as [`Self::Hello`].
    DuplexHello(DuplexHello),
    /// A message for the router. Valid only on a two-way connection.
    Routed(&'a [u8]),
}

impl<'a> Frame<'a> {
    pub fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Hello(address) => {
                let mut fields = Writer::new();
                fields.field_bytes(ADDRESS, address.to_string().as_bytes());
                out.push(HELLO);
                out.extend_from_slice(&fields.finish());
            }
            Self::DuplexHello(hello) => {
                Self::Hello(hello.address).encode(out);
                let mut fields = Writer::new();
                let content = [&hello.instance.to_be_bytes()[..], &hello.random].concat();
                fields.field_bytes(DUPLEX, &content);
                out.extend_from_slice(&fields.finish());
            }
            Self::Routed(bytes) => {
                out.push(ROUTED);
                out.extend_from_slice(bytes);
            }
            Self::Message(bytes) => {
                out.push(MESSAGE);
                out.extend_from_slice(bytes);
            }
        }
    }

    /// Decodes a frame, skipping unknown fields of a hello. Fails with [`Reason::Malformed`].
    pub fn decode(content: &'a [u8]) -> Result<Self, Reason> {
        match content.split_first().ok_or(Reason::Malformed)? {
            (&HELLO, fields) => hello(fields).ok_or(Reason::Malformed),
            (&ROUTED, bytes) => Ok(Self::Routed(bytes)),
            (&MESSAGE, bytes) => Ok(Self::Message(bytes)),
            _ => Err(Reason::Malformed),
        }
    }
}

fn hello(fields: &[u8]) -> Option<Frame<'static>> {
    let mut reader = Reader::new(fields);
    let mut address = None;
    let mut duplex = None;
    while let Some((tag, mut content)) = reader.field().ok()? {
        if tag == ADDRESS {
            address = content.rest_text().ok()?.parse().ok();
        } else if tag == DUPLEX {
            let instance = u64::from_be_bytes(content.raw(8).ok()?.try_into().ok()?);
            duplex = Some((instance, content.raw(16).ok()?.try_into().ok()?));
        }
    }
    let address = address.filter(|address: &SocketAddr| address.port() != 0)?;
    Some(match duplex {
        Some((instance, random)) => Frame::DuplexHello(DuplexHello {
            address,
            instance,
            random,
        }),
        None => Frame::Hello(address),
    })
}

/// Decodes a length prefix. Fails with [`Reason::Oversized`] if it exceeds `limit`.
pub fn length(prefix: [u8; 4], limit: usize) -> Result<usize, Reason> {
    let len = u32::from_be_bytes(prefix);
    let len = usize::try_from(len).map_err(|_| Reason::Oversized)?;
    if len > limit {
        return Err(Reason::Oversized);
    }
    Ok(len)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_round_trip() {
        for frame in [
            Frame::Hello("10.0.0.1:7718".parse().unwrap()),
            Frame::Hello("[fd00::1]:7718".parse().unwrap()),
            Frame::Message(b""),
            Frame::Message(b"hello"),
        ] {
            let mut bytes = Vec::new();
            frame.encode(&mut bytes);
            assert_eq!(Frame::decode(&bytes), Ok(frame));
        }
    }

    #[test]
    fn unknown_fields_of_a_hello_are_skipped() {
        let mut fields = Writer::new();
        fields.field_bytes(99, b"from the future");
        fields.field_bytes(ADDRESS, b"127.0.0.1:1");
        let bytes = [&[HELLO][..], &fields.finish()].concat();
        assert_eq!(
            Frame::decode(&bytes),
            Ok(Frame::Hello("127.0.0.1:1".parse().unwrap()))
        );
    }

    #[test]
    fn a_hello_without_a_valid_address_is_malformed() {
        for text in ["", "localhost:1", "127.0.0.1", "127.0.0.1:0"] {
            let mut fields = Writer::new();
            fields.field_bytes(ADDRESS, text.as_bytes());
            let bytes = [&[HELLO][..], &fields.finish()].concat();
            assert_eq!(Frame::decode(&bytes), Err(Reason::Malformed), "{text}");
        }
        for bytes in [&[][..], &[HELLO], &[HELLO, 1, 200], &[4]] {
            assert_eq!(Frame::decode(bytes), Err(Reason::Malformed), "{bytes:?}");
        }
    }

    #[test]
    fn every_position_has_a_distinct_context() {
        let mut one = Position::fresh();
        let mut two = Position::fresh();
        let mut seen: Vec<[u8; 25]> = (0..5).map(|_| one.step()).collect();
        seen.extend((0..5).map(|_| two.step()));
        seen.sort_unstable();
        seen.dedup();
        assert_eq!(seen.len(), 10);
    }

    #[test]
    fn the_greeting_carries_the_position_and_the_version() {
        let mut here = Position::fresh();
        let mut greeting = here.greeting();
        let mut there = Position::greeted(&greeting).unwrap();
        assert_eq!(there.step(), here.step());
        greeting[0] = VERSION + 1;
        assert_eq!(Position::greeted(&greeting), Err(Reason::Version));
    }

    #[test]
    fn a_length_beyond_the_limit_is_refused() {
        assert_eq!(length(256_u32.to_be_bytes(), HELLO_MAX), Ok(256));
        assert_eq!(
            length(257_u32.to_be_bytes(), HELLO_MAX),
            Err(Reason::Oversized)
        );
        assert_eq!(length([0xff; 4], FRAME_MAX), Err(Reason::Oversized));
    }
}
