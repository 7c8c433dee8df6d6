//! The content of a decrypted datagram.
//!
//! ```text
//! kind 1 | session 8 | number 8 | to 8 | message bytes, or the number of the rejected packet 8
//! ```
//! All numbers are big-endian. A control datagram has the form of a resend request for packet 0,
//! followed by its payload.

use crate::seal::SEAL;
use crate::traffic::reason::Reason;

/// The largest datagram in bytes. With IPv6 headers it fits an MTU of 1,448.
pub const PACKET_MAX: usize = 1_400;
const HEADER: usize = 25;
/// The overhead of a datagram in bytes: header, seal, and the UDP and IPv4 headers.
pub const DATAGRAM_EXTRA: usize = SEAL + HEADER + 28;
/// The largest message that fits in a datagram, in bytes.
pub const DATAGRAM_MAX: usize = PACKET_MAX - SEAL - HEADER;
/// The largest payload of a control datagram, in bytes.
pub(crate) const CONTROL_MAX: usize = DATAGRAM_MAX - 8;
/// The seal context of datagrams, so that a stream frame is not valid as a datagram.
pub(crate) const CONTEXT: &[u8] = b"d";

/// A session with a router numbers its packets from here, from which 0.5.0 learns that it has one.
pub(crate) const ROUTED_FROM: u64 = 1 << 62;

const MESSAGE: u8 = 1;
const RESEND: u8 = 2;

/// The sender and receiver of a packet. A session is one process run, with a random ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    /// The sender's session.
    pub session: u64,
    /// The packet's unique number within that session.
    pub number: u64,
    /// The receiver's session, or 0 if the sender does not know it.
    pub to: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Body<'a> {
    Message(&'a [u8]),
    /// A request to resend the packet with this number, which named the wrong session.
    Resend(u64),
    /// A message for the router.
    Control(&'a [u8]),
}

/// A decrypted datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Packet<'a> {
    /// The sender and receiver.
    pub header: Header,
    pub body: Body<'a>,
}

impl<'a> Packet<'a> {
    pub fn encode(&self, out: &mut Vec<u8>) {
        let kind = match self.body {
            Body::Message(_) => MESSAGE,
            Body::Resend(_) | Body::Control(_) => RESEND,
        };
        out.push(kind);
        for number in [self.header.session, self.header.number, self.header.to] {
            out.extend_from_slice(&number.to_be_bytes());
        }
        match self.body {
            Body::Message(bytes) => out.extend_from_slice(bytes),
            Body::Resend(number) => out.extend_from_slice(&number.to_be_bytes()),
            Body::Control(bytes) => {
                out.extend_from_slice(&[0; 8]);
                out.extend_from_slice(bytes);
            }
        }
    }

    /// Decodes a packet, skipping extra bytes after [`Body::Resend`]. Fails with
    /// [`Reason::Malformed`].
    pub fn decode(content: &'a [u8]) -> Result<Self, Reason> {
        let (&kind, rest) = content.split_first().ok_or(Reason::Malformed)?;
        let (session, rest) = number(rest)?;
        let (nth, rest) = number(rest)?;
        let (to, rest) = number(rest)?;
        let body = match kind {
            MESSAGE => Body::Message(rest),
            RESEND => match number(rest)? {
                (0, bytes) => Body::Control(bytes),
                (refused, _) => Body::Resend(refused),
            },
            _ => return Err(Reason::Malformed),
        };
        if session == 0 {
            return Err(Reason::Malformed);
        }
        let header = Header {
            session,
            number: nth,
            to,
        };
        Ok(Self { header, body })
    }
}

fn number(bytes: &[u8]) -> Result<(u64, &[u8]), Reason> {
    let (number, rest) = bytes.split_first_chunk::<8>().ok_or(Reason::Malformed)?;
    Ok((u64::from_be_bytes(*number), rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAMPLE_HEADER: Header = Header {
        session: u64::MAX,
        number: 7,
        to: 0,
    };

    #[test]
    fn packets_round_trip_and_truncated_ones_do_not() {
        for body in [
            Body::Message(b""),
            Body::Message(b"hello"),
            Body::Resend(9),
            Body::Control(b"probe"),
        ] {
            let packet = Packet {
                header: SAMPLE_HEADER,
                body,
            };
            let mut bytes = Vec::new();
            packet.encode(&mut bytes);
            assert_eq!(Packet::decode(&bytes), Ok(packet));
            for len in 0..bytes.len() {
                let whole = Packet::decode(&bytes[..len]) == Ok(packet);
                assert!(!whole, "{body:?} from {len} bytes");
            }
        }
    }

    #[test]
    fn an_unknown_kind_or_a_zero_session_is_malformed() {
        let mut bytes = Vec::new();
        let body = Body::Message(b"hello");
        let header = Header {
            session: 0,
            ..SAMPLE_HEADER
        };
        Packet { header, body }.encode(&mut bytes);
        assert_eq!(Packet::decode(&bytes), Err(Reason::Malformed));
        bytes[1] = 1;
        assert!(Packet::decode(&bytes).is_ok());
        bytes[0] = 3;
        assert_eq!(Packet::decode(&bytes), Err(Reason::Malformed));
    }

    #[test]
    fn a_message_of_1300_bytes_fits() {
        const { assert!(DATAGRAM_MAX >= 1_300) }
    }
}
