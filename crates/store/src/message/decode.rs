//! Decodes messages, and rejects those that are corrupt or exceed a limit.
//!
//! Each `get_` function reads what its counterpart in `encode.rs` writes.

use base::Origin;
use base::wire::{DecodeError as WireError, Reader};
use thiserror::Error;

use super::{
    CopyOf, HAS_CONTEXT, HEAD, IS_DELETE, Live, Marker, Message, RANGES_MAX, SEQ_MAX, Sent, Vector,
    WIRE_VERSION, checksum,
};
use crate::seen::Seen;
use crate::{KEY_MAX, VALUE_MAX};

/// The error for a message that cannot be decoded. Such a message does not change the store.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum DecodeError {
    /// A peer runs a newer version.
    #[error(
        "wire version {0} is newer than the supported version {WIRE_VERSION}; upgrade this node"
    )]
    TooNew(u8),
    /// The checksum does not match.
    #[error("checksum mismatch")]
    Checksum,
    /// The content can't be read.
    #[error("{0}")]
    Content(#[from] WireError),
    /// A length, count or sequence number exceeds its limit.
    #[error("{what} is too large: {value} (limit: {most})")]
    TooLong {
        /// The name of the field.
        what: &'static str,
        /// The rejected value.
        value: u64,
        /// The highest allowed value.
        most: u64,
    },
}

impl Message {
    /// Reads a message.
    ///
    /// # Errors
    /// When the bytes are corrupt, malformed or of an unsupported version.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(bytes);
        let version = reader.raw(1)?[0];
        if version > WIRE_VERSION {
            return Err(DecodeError::TooNew(version));
        }
        if version == 0 {
            let what = "wire version";
            let value = 0;
            return Err(WireError::Unknown { what, value }.into());
        }
        let sum = u32::from_le_bytes(reader.raw(4)?.try_into().expect("four bytes"));
        if sum != checksum(&bytes[HEAD..]) {
            return Err(DecodeError::Checksum);
        }
        let message = Self::content(&mut reader)?;
        Ok(message)
    }

    fn content(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(match r.raw(1)?[0] {
            0 => Self::Pull(fixed(r)?),
            1 => Self::Same(fixed(r)?),
            2 => Self::Vector {
                exchange: r.small("exchange")?,
                answer: r.number()? != 0,
                vector: get_vector(r)?,
            },
            3 | 7 => Self::Part {
                exchange: r.small("exchange")?,
                number: r.small("part")?,
                whole: r.number()? != 0,
                entries: get_groups(r)?,
                marker: match r.number()? {
                    0 => None,
                    _ => Some(Box::new(get_marker(r)?)),
                },
            },
            4 => Self::More(r.small("exchange")?, r.small("part")?),
            5 => {
                let flags = r.number()?;
                let has_closings = flags & 2 != 0;
                Self::News {
                    ack: flags & 1 != 0,
                    closings: if has_closings { fixed(r)? } else { 0 },
                    floors: get_pairs(r, "floors")?,
                    entries: get_groups(r)?,
                }
            }
            6 => Self::Ack(Origin(fixed(r)?), get_seen(r)?),
            other => {
                return Err(WireError::Unknown {
                    what: "message type",
                    value: u64::from(other),
                }
                .into());
            }
        })
    }
}

fn fixed(r: &mut Reader<'_>) -> Result<u64, DecodeError> {
    Ok(u64::from_le_bytes(
        r.raw(8)?.try_into().expect("eight bytes"),
    ))
}

/// Reads a sequence number encoded as a delta from `last`.
fn seq(r: &mut Reader<'_>, last: u64) -> Result<u64, DecodeError> {
    let value = last.saturating_add(r.number()?);
    if value > SEQ_MAX {
        return Err(DecodeError::TooLong {
            what: "sequence number",
            value,
            most: SEQ_MAX,
        });
    }
    Ok(value)
}

/// Reads the length of a list whose elements take at least `least` bytes each.
fn count(r: &mut Reader<'_>, what: &'static str, least: usize) -> Result<usize, DecodeError> {
    let value = r.number()?;
    let most = (r.left() / least) as u64;
    if value > most {
        return Err(DecodeError::TooLong { what, value, most });
    }
    Ok(usize::try_from(value).expect("at most a length"))
}

pub(crate) fn get_seen(r: &mut Reader<'_>) -> Result<Seen, DecodeError> {
    let mut seen = Seen::up_to(seq(r, 0)?);
    let mut last = seen.prefix();
    let ranges = count(r, "ranges", 2)?;
    if ranges > RANGES_MAX {
        return Err(DecodeError::TooLong {
            what: "ranges",
            value: ranges as u64,
            most: RANGES_MAX as u64,
        });
    }
    for _ in 0..ranges {
        let first = seq(r, last)?;
        let until = seq(r, first)?;
        seen.add(first.max(1), until);
        last = until;
    }
    Ok(seen)
}

fn get_pairs(r: &mut Reader<'_>, what: &'static str) -> Result<Vec<(Origin, u64)>, DecodeError> {
    let count = count(r, what, 9)?;
    let mut pairs = Vec::with_capacity(count);
    for _ in 0..count {
        pairs.push((Origin(fixed(r)?), seq(r, 0)?));
    }
    Ok(pairs)
}

fn get_vector(r: &mut Reader<'_>) -> Result<Vector, DecodeError> {
    let seen = get_origins(r, "origins")?;
    let retired = get_origins(r, "retired origin count")?;
    Ok(Vector { seen, retired })
}

fn get_origins(r: &mut Reader<'_>, what: &'static str) -> Result<Vec<(Origin, Seen)>, DecodeError> {
    let count = count(r, what, 10)?;
    let mut origins = Vec::with_capacity(count);
    for _ in 0..count {
        origins.push((Origin(fixed(r)?), get_seen(r)?));
    }
    Ok(origins)
}

fn get_marker(r: &mut Reader<'_>) -> Result<Marker, DecodeError> {
    let vector = get_vector(r)?;
    let floors = get_pairs(r, "floors")?;
    let live = match r.number()? {
        0 => None,
        _ => Some(Live {
            entries: get_lists(r)?,
            originals: get_lists(r)?,
        }),
    };
    Ok(Marker {
        vector,
        floors,
        live,
    })
}

fn get_lists(r: &mut Reader<'_>) -> Result<Vec<(Origin, Vec<u64>)>, DecodeError> {
    let origins = count(r, "origins", 9)?;
    let mut lists = Vec::with_capacity(origins);
    for _ in 0..origins {
        let origin = Origin(fixed(r)?);
        let count = count(r, "live entry count", 1)?;
        let mut seqs = Vec::with_capacity(count);
        let mut last = 0_u64;
        for _ in 0..count {
            last = seq(r, last)?;
            seqs.push(last);
        }
        lists.push((origin, seqs));
    }
    Ok(lists)
}

fn get_groups(r: &mut Reader<'_>) -> Result<Vec<(Origin, Vec<Sent>)>, DecodeError> {
    let groups = count(r, "groups", 9)?;
    let mut all = Vec::with_capacity(groups);
    for _ in 0..groups {
        let origin = Origin(fixed(r)?);
        let count = count(r, "entries", 3)?;
        let mut entries = Vec::with_capacity(count.min(1 << 16));
        let mut last = 0_u64;
        for _ in 0..count {
            last = seq(r, last)?;
            entries.push(get_entry(r, last)?);
        }
        all.push((origin, entries));
    }
    Ok(all)
}

pub(crate) fn get_entry(r: &mut Reader<'_>, seq: u64) -> Result<Sent, DecodeError> {
    let head = r.number()?;
    let bounded = |what, value: u64, most: usize| {
        if value > most as u64 {
            let most = most as u64;
            return Err(DecodeError::TooLong { what, value, most });
        }
        Ok(usize::try_from(value).expect("at most the bound"))
    };
    let key_len = bounded("key", head >> 2, KEY_MAX)?;
    if key_len == 0 {
        return Err(WireError::Missing("key").into());
    }
    let key = r.raw(key_len)?.to_vec();
    let value = if head & IS_DELETE == 0 {
        let len = bounded("value", r.number()?, VALUE_MAX)?;
        Some(r.raw(len)?.to_vec())
    } else {
        None
    };
    let mut over = Vec::new();
    let mut copy_of = None;
    if head & HAS_CONTEXT != 0 {
        over = get_pairs(r, "context")?;
        let times = r.number()?;
        if times > 0 {
            let original = (Origin(fixed(r)?), r.number()?);
            copy_of = Some(CopyOf { original, times });
        }
    }
    Ok(Sent {
        seq,
        key,
        value,
        over,
        copy_of,
    })
}
