//! Membership messages and their encoding.
//!
//! A packet is `version, checksum (4 bytes), kind, sender, head, claims`. The head holds the message's
//! fields, and a claim is a membership update. The head and each claim have a length prefix, so fields that a
//! newer node appends are skipped. A newer version is refused. No allocation is sized by an unchecked length.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use base::wire::{DecodeError, Reader, Writer};
use base::{NodeId, hash64};
use thiserror::Error;

use crate::{Incarnation, Member, Meta, Standing, State};

/// The wire version that this build writes, and the newest that it reads.
pub const WIRE_VERSION: u8 = 1;
/// The maximum length of a name in bytes.
pub const MAX_NAME: usize = 128;
/// The maximum length of a zone in bytes.
pub const MAX_ZONE: usize = 64;
/// The maximum number of accusers per suspicion: the first one, plus the confirmations that reduce
/// the timeout to its minimum.
pub const MAX_ACCUSERS: usize = 4;
/// The number of hash buckets in the member table. A sync carries only the buckets that differ.
pub const BUCKETS: usize = 64;

/// The highest valid incarnation. Real values are far lower, which leaves room to refute any suspicion.
pub(crate) const MAX_INCARNATION: u64 = 1 << 62;
/// The number of bytes before the body of a packet: the version and the checksum.
const PREFIX: usize = 5;

#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum PacketError {
    #[error(
        "wire version {0} is newer than the supported version {WIRE_VERSION}; upgrade this node"
    )]
    TooNew(u8),
    /// The checksum does not match.
    #[error("checksum mismatch")]
    Corrupt,
    /// The packet is truncated or its content is invalid.
    #[error(transparent)]
    Malformed(#[from] DecodeError),
}

/// A message with its sender and piggybacked membership updates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Packet {
    pub sender: NodeId,
    pub message: Message,
    /// Piggybacked membership updates.
    pub claims: Vec<Claim>,
}

/// A request or response of the protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// SWIM's ping. Only `to` responds, so that a new node at a reused address is not mistaken for
    /// the previous one.
    Ping {
        /// The sequence number, echoed in the ack.
        seq: u32,
        to: NodeId,
        /// The digest of the sender's member table.
        digest: u64,
    },
    /// The response to a ping, sent directly or forwarded for an indirect probe.
    Ack {
        /// The sequence number of the request.
        seq: u32,
        /// The digest of the probed member's table.
        digest: u64,
        /// Whether the probed member has verified that its name is unique. In a name conflict, a settled
        /// member keeps the name and an unsettled one exits.
        settled: bool,
    },
    /// SWIM's ping-req: the receiver pings `target` on the sender's behalf.
    Ask {
        /// The sequence number, echoed in the ack or nack.
        seq: u32,
        target: NodeId,
        address: SocketAddr,
        /// The ping's timeout in milliseconds, after which the receiver responds with a nack.
        patience_ms: u32,
    },
    /// Lifeguard's nack: the indirect probe timed out.
    Nack {
        /// The sequence number of the request.
        seq: u32,
    },
    /// An empty message, whose packet is sent only for its [`Packet::claims`].
    Gossip,
    /// Hashes of the sender's member table. The receiver sends a [`Message::Sync`] of the buckets
    /// that differ.
    Compare {
        /// One hash per bucket.
        buckets: Box<[u32; BUCKETS]>,
    },
    /// A table sync: [`Packet::claims`] holds the sender's members from the hash buckets in `mask`.
    Sync {
        /// One bit per bucket.
        mask: u64,
        /// Whether the receiver should respond with the updates that the sender lacks.
        reply: bool,
    },
}

/// A membership update: one node's view of one member, such as "suspect at incarnation 4".
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Claim {
    /// The member's state and metadata.
    About {
        member: Member,
        /// The member's incarnation when its process started. In a name conflict, the lower value wins a tie.
        born: Incarnation,
        /// For a suspect, the members whose probes failed. At most [`MAX_ACCUSERS`].
        accusers: Vec<NodeId>,
        /// For a dead or departed member, the seconds since it died or left. Rounded up, so that
        /// forwarding never reduces it.
        age_s: u64,
    },
    /// A tombstone: forget the member unless it has a later incarnation.
    Forgotten {
        id: NodeId,
        /// The highest incarnation that the tombstone covers.
        incarnation: Incarnation,
        /// The tombstone's age in seconds, rounded up.
        age_s: u64,
    },
}

impl Claim {
    #[must_use]
    pub const fn id(&self) -> NodeId {
        match self {
            Self::About { member, .. } => member.id,
            Self::Forgotten { id, .. } => *id,
        }
    }

    /// The claim's precedence: of two claims about one member, the higher rank wins.
    #[must_use]
    pub const fn rank(&self) -> Rank {
        match self {
            Self::About { member, .. } => (member.incarnation, member.state as u8),
            Self::Forgotten { incarnation, .. } => (*incarnation, FORGOTTEN),
        }
    }

    /// Whether the claim says that its member is alive, and not a suspect.
    pub(crate) fn says_alive(&self) -> bool {
        matches!(self, Self::About { member, .. } if member.state == State::Alive)
    }

    /// Encodes the claim, without a length prefix. It starts with the number of its state, which
    /// decides what fields follow.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut writer = Writer::new();
        match self {
            Self::About {
                member,
                born,
                accusers,
                age_s,
            } => {
                writer.number(member.state as u64);
                writer.number(member.id.0);
                writer.number(member.incarnation.0);
                // `born` is written as a difference, which is usually small and therefore short.
                writer.number(member.incarnation.0.saturating_sub(born.0));
                writer.bytes(member.name.as_bytes());
                write_address(&mut writer, member.address);
                write_meta(&mut writer, &member.meta);

                if member.state == State::Suspect {
                    writer.number(accusers.len() as u64);
                    for accuser in accusers {
                        writer.number(accuser.0);
                    }
                }
                if matches!(member.state, State::Dead | State::Left) {
                    writer.number(*age_s);
                }
            }
            Self::Forgotten {
                id,
                incarnation,
                age_s,
            } => {
                writer.number(FORGOTTEN.into());
                writer.number(id.0);
                writer.number(incarnation.0);
                writer.number(*age_s);
            }
        }
        writer.finish()
    }
}

/// The precedence of a [`Claim`]: its incarnation, then its [`State`] as a number. The higher rank wins.
pub type Rank = (Incarnation, u8);
/// The state number in the [`Rank`] of a tombstone, which overrides even [`State::Left`].
pub(crate) const FORGOTTEN: u8 = 4;

/// Builds a packet up to a size limit.
pub(crate) struct Builder {
    bytes: Vec<u8>,
    limit: usize,
}

impl Builder {
    /// Starts a packet with `message`. Membership updates ([`Claim`]s) can then be added, up to
    /// `limit` bytes in total.
    pub(crate) fn new(sender: NodeId, message: &Message, limit: usize) -> Self {
        let mut writer = Writer::new();
        writer.number(kind_of(message));
        writer.number(sender.0);
        writer.bytes(&encode_fields(message));

        // The zeros leave room for the checksum, which `finish` fills in.
        let mut bytes = vec![WIRE_VERSION, 0, 0, 0, 0];
        bytes.extend(writer.finish());
        Self { bytes, limit }
    }

    /// Appends an encoded [`Claim`] if it fits, and returns whether it did.
    pub(crate) fn add(&mut self, claim: &[u8]) -> bool {
        let mut writer = Writer::new();
        writer.bytes(claim);
        let more = writer.finish();
        let fits = self.bytes.len() + more.len() <= self.limit;
        if fits {
            self.bytes.extend(more);
        }
        fits
    }

    /// Whether even the smallest [`Claim`] would exceed the size limit.
    pub(crate) const fn is_full(&self) -> bool {
        self.bytes.len() + MIN_CLAIM > self.limit
    }

    /// The packet with its checksum.
    pub(crate) fn finish(mut self) -> Vec<u8> {
        let sum = checksum(&self.bytes[PREFIX..]);
        self.bytes[1..PREFIX].copy_from_slice(&sum.to_le_bytes());
        self.bytes
    }
}

/// The approximate encoded size of a [`Claim`] about a member with a one-byte name.
const MIN_CLAIM: usize = 40;

/// Encodes a packet without a size limit; the inverse of [`decode`].
#[must_use]
pub fn encode(packet: &Packet) -> Vec<u8> {
    let mut builder = Builder::new(packet.sender, &packet.message, usize::MAX);
    for claim in &packet.claims {
        builder.add(&claim.encode());
    }
    builder.finish()
}

/// Reads one packet.
///
/// # Errors
///
/// When the bytes are not a packet of this version.
pub fn decode(bytes: &[u8]) -> Result<Packet, PacketError> {
    let mut reader = Reader::new(verified_body(bytes)?);
    let kind = reader.number()?;
    let sender = NodeId(reader.number()?);
    let head = Reader::new(reader.bytes()?);
    let message = read_message(kind, head)?;

    let mut claims = Vec::new();
    while !reader.is_empty() {
        let claim_fields = Reader::new(reader.bytes()?);
        // A claim with an unknown member state, which a newer release may send, is skipped.
        if let Some(claim) = read_claim(claim_fields)? {
            claims.push(claim);
        }
    }
    Ok(Packet {
        sender,
        message,
        claims,
    })
}

/// Checks the version and the checksum of a packet, and returns the bytes that follow them.
fn verified_body(bytes: &[u8]) -> Result<&[u8], PacketError> {
    let Some((&version, rest)) = bytes.split_first() else {
        let error = DecodeError::Truncated {
            got: 0,
            need: PREFIX,
        };
        return Err(error.into());
    };
    if version > WIRE_VERSION {
        return Err(PacketError::TooNew(version));
    }

    let Some((sum, body)) = rest.split_first_chunk::<4>() else {
        let error = DecodeError::Truncated {
            got: rest.len(),
            need: 4,
        };
        return Err(error.into());
    };
    // No node writes version 0.
    if version == 0 || u32::from_le_bytes(*sum) != checksum(body) {
        return Err(PacketError::Corrupt);
    }
    Ok(body)
}

fn checksum(body: &[u8]) -> u32 {
    u32::try_from(hash64(body) >> 32).expect("the upper half of 64 bits")
}

/// The numbers that identify the kinds of messages on the wire.
mod kind {
    pub(super) const PING: u64 = 1;
    pub(super) const ACK: u64 = 2;
    pub(super) const ASK: u64 = 3;
    pub(super) const NACK: u64 = 4;
    pub(super) const GOSSIP: u64 = 5;
    pub(super) const COMPARE: u64 = 6;
    pub(super) const SYNC: u64 = 7;
}

const fn kind_of(message: &Message) -> u64 {
    match message {
        Message::Ping { .. } => kind::PING,
        Message::Ack { .. } => kind::ACK,
        Message::Ask { .. } => kind::ASK,
        Message::Nack { .. } => kind::NACK,
        Message::Gossip => kind::GOSSIP,
        Message::Compare { .. } => kind::COMPARE,
        Message::Sync { .. } => kind::SYNC,
    }
}

fn encode_fields(message: &Message) -> Vec<u8> {
    let mut writer = Writer::new();
    match message {
        Message::Ping { seq, to, digest } => {
            writer.number((*seq).into());
            writer.number(to.0);
            writer.number(*digest);
        }
        Message::Ack {
            seq,
            digest,
            settled,
        } => {
            writer.number((*seq).into());
            writer.number(*digest);
            writer.number(u64::from(*settled));
        }
        Message::Ask {
            seq,
            target,
            address,
            patience_ms,
        } => {
            writer.number((*seq).into());
            writer.number(target.0);
            write_address(&mut writer, *address);
            writer.number((*patience_ms).into());
        }
        Message::Nack { seq } => writer.number((*seq).into()),
        Message::Gossip => {}
        Message::Compare { buckets } => {
            for &hash in buckets.iter() {
                writer.number(hash.into());
            }
        }
        Message::Sync { mask, reply } => {
            writer.number(*mask);
            writer.number(u64::from(*reply));
        }
    }
    writer.finish()
}

fn read_message(kind: u64, mut reader: Reader<'_>) -> Result<Message, DecodeError> {
    Ok(match kind {
        kind::PING => Message::Ping {
            seq: reader.small("seq")?,
            to: NodeId(reader.number()?),
            digest: reader.number()?,
        },
        kind::ACK => Message::Ack {
            seq: reader.small("seq")?,
            digest: reader.number()?,
            settled: reader.number()? != 0,
        },
        kind::ASK => Message::Ask {
            seq: reader.small("seq")?,
            target: NodeId(reader.number()?),
            address: read_address(&mut reader)?,
            patience_ms: reader.small("timeout")?,
        },
        kind::NACK => Message::Nack {
            seq: reader.small("seq")?,
        },
        kind::GOSSIP => Message::Gossip,
        kind::COMPARE => {
            let mut buckets = Box::new([0; BUCKETS]);
            for hash in buckets.iter_mut() {
                *hash = reader.small("hash")?;
            }
            Message::Compare { buckets }
        }
        kind::SYNC => Message::Sync {
            mask: reader.number()?,
            reply: reader.number()? != 0,
        },
        value => {
            return Err(DecodeError::Unknown {
                what: "message",
                value,
            });
        }
    })
}

/// Decodes a claim. Returns `None` if the claim has an unknown member state, which a newer node may send.
fn read_claim(mut reader: Reader<'_>) -> Result<Option<Claim>, DecodeError> {
    // The first number is the position of a variant in `State`, or `FORGOTTEN` (4).
    let state_number = reader.number()?;
    let claim = match state_number {
        0 => read_member_claim(&mut reader, State::Alive)?,
        1 => read_member_claim(&mut reader, State::Suspect)?,
        2 => read_member_claim(&mut reader, State::Dead)?,
        3 => read_member_claim(&mut reader, State::Left)?,
        4 => Claim::Forgotten {
            id: NodeId(reader.number()?),
            incarnation: read_incarnation(&mut reader)?,
            age_s: reader.number()?,
        },
        _ => return Ok(None),
    };
    Ok(Some(claim))
}

/// Decodes the rest of a [`Claim::About`], whose `state` has already been read.
fn read_member_claim(reader: &mut Reader<'_>, state: State) -> Result<Claim, DecodeError> {
    let id = NodeId(reader.number()?);
    let incarnation = read_incarnation(reader)?;
    // The incarnation at startup (`born`) is encoded as its distance from the current one.
    let raised_since_birth = reader.number()?;
    let born = Incarnation(incarnation.0.saturating_sub(raised_since_birth));
    let name = read_name(reader)?;
    let address = read_address(reader)?;
    let meta = read_meta(reader)?;

    let mut accusers = Vec::new();
    let mut age_s = 0;
    match state {
        State::Alive => {}
        State::Suspect => accusers = read_accusers(reader)?,
        State::Dead | State::Left => age_s = reader.number()?,
    }

    let member = Member {
        id,
        name,
        address,
        state,
        incarnation,
        meta,
    };
    Ok(Claim::About {
        member,
        born,
        accusers,
        age_s,
    })
}

fn read_name(reader: &mut Reader<'_>) -> Result<Arc<str>, DecodeError> {
    let name = reader.text()?;
    if !(1..=MAX_NAME).contains(&name.len()) {
        return Err(DecodeError::Unknown {
            what: "name length",
            value: name.len() as u64,
        });
    }
    Ok(name.into())
}

fn read_accusers(reader: &mut Reader<'_>) -> Result<Vec<NodeId>, DecodeError> {
    let count = reader.number()?;
    if count > MAX_ACCUSERS as u64 {
        return Err(DecodeError::Unknown {
            what: "accuser count",
            value: count,
        });
    }
    (0..count).map(|_| reader.number().map(NodeId)).collect()
}

fn read_incarnation(reader: &mut Reader<'_>) -> Result<Incarnation, DecodeError> {
    let value = reader.number()?;
    if value > MAX_INCARNATION {
        return Err(DecodeError::Unknown {
            what: "incarnation",
            value,
        });
    }
    Ok(Incarnation(value))
}

fn write_address(writer: &mut Writer, address: SocketAddr) {
    match address.ip() {
        IpAddr::V4(ip) => writer.bytes(&ip.octets()),
        IpAddr::V6(ip) => writer.bytes(&ip.octets()),
    }
    writer.number(address.port().into());
}

/// Decodes an IP address, whose length shows its version, and a port.
fn read_address(reader: &mut Reader<'_>) -> Result<SocketAddr, DecodeError> {
    let octets = reader.bytes()?;
    let ip = if let Ok(four) = <[u8; 4]>::try_from(octets) {
        IpAddr::V4(Ipv4Addr::from(four))
    } else if let Ok(sixteen) = <[u8; 16]>::try_from(octets) {
        IpAddr::V6(Ipv6Addr::from(sixteen))
    } else {
        let value = octets.len() as u64;
        return Err(DecodeError::Unknown {
            what: "address length",
            value,
        });
    };
    Ok(SocketAddr::new(ip, reader.small("port")?))
}

fn write_meta(writer: &mut Writer, meta: &Meta) {
    writer.bytes(meta.zone.as_bytes());
    writer.number(meta.weight.into());
    let (oldest_version, newest_version) = meta.wire;
    writer.number(oldest_version.into());
    writer.number(newest_version.into());
    writer.number(u64::from(meta.standing == Standing::Draining));
}

/// Decodes a member's metadata. A zone that is too long is an error, and the weight is clamped to
/// its bounds.
fn read_meta(reader: &mut Reader<'_>) -> Result<Meta, DecodeError> {
    let zone = reader.text()?;
    if zone.len() > MAX_ZONE {
        return Err(DecodeError::Unknown {
            what: "zone length",
            value: zone.len() as u64,
        });
    }

    let weight: u16 = reader.small("weight")?;
    let oldest_version = reader.small("wire version")?;
    let newest_version = reader.small("wire version")?;
    let is_draining = reader.number()? != 0;
    Ok(Meta {
        zone: zone.into(),
        weight: weight.clamp(1, 1_000),
        wire: (oldest_version, newest_version),
        standing: if is_draining {
            Standing::Draining
        } else {
            Standing::Usable
        },
    })
}
