//! Decodes messages, and rejects those that are corrupt or exceed a limit.
//!
//! It reads what `encode.rs` writes.

use base::Origin;
use base::wire::{DecodeError as WireError, Reader};
use thiserror::Error;

use super::{
    CopyOf, ENTRY_FLAG_BITS, HAS_CLOSINGS, HAS_CONTEXT, HEAD, IS_DELETE, Live, Marker, Message,
    RANGES_MAX, SEQ_MAX, Sent, Vector, WANTS_ACK, WIRE_VERSION, checksum, kind,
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
    #[error("checksum mismatch")]
    Checksum,
    #[error("{0}")]
    Content(#[from] WireError),
    /// A length, count or sequence number exceeds its limit.
    #[error("{what} is too large: {value} (limit: {most})")]
    TooLong {
        what: &'static str,
        value: u64,
        most: u64,
    },
}

// The smallest encoded sizes of the elements of lists. They bound the length that a list may claim.
/// An origin of eight bytes, and one number.
const ORIGIN_AND_NUMBER_BYTES: usize = 9;
/// An origin, a prefix and a count of ranges.
const ORIGIN_AND_SEEN_BYTES: usize = 10;
/// A sequence number, a head and one byte of key.
const ENTRY_BYTES: usize = 3;
const RANGE_BYTES: usize = 2;
const SEQ_BYTES: usize = 1;

/// The most entries of one origin for which memory is reserved before they have been read.
const PREALLOCATED_ENTRIES_MAX: usize = 1 << 16;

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
            return Err(unknown("wire version", version));
        }

        let sum = u32::from_le_bytes(reader.raw(4)?.try_into().expect("four bytes"));
        if sum != checksum(&bytes[HEAD..]) {
            return Err(DecodeError::Checksum);
        }

        Self::decode_body(&mut reader)
    }

    /// Reads the kind of a message and its fields.
    fn decode_body(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let message = match reader.raw(1)?[0] {
            kind::PULL => Self::Pull(get_word(reader)?),
            kind::SAME => Self::Same(get_word(reader)?),
            kind::VECTOR => Self::Vector {
                exchange: reader.small("exchange")?,
                answer: get_flag(reader)?,
                vector: get_vector(reader)?,
            },
            // A piece is a part that carries some of a long `Marker::live` list. It has the same
            // fields as any part.
            kind::PART | kind::PIECE => Self::Part {
                exchange: reader.small("exchange")?,
                number: reader.small("part")?,
                whole: get_flag(reader)?,
                entries: get_groups(reader)?,
                marker: if get_flag(reader)? {
                    Some(Box::new(get_marker(reader)?))
                } else {
                    None
                },
            },
            kind::MORE => Self::More(reader.small("exchange")?, reader.small("part")?),
            kind::NEWS => {
                let flags = reader.number()?;
                let has_closings = flags & HAS_CLOSINGS != 0;
                Self::News {
                    ack: flags & WANTS_ACK != 0,
                    closings: if has_closings { get_word(reader)? } else { 0 },
                    floors: get_dots(reader, "floors")?,
                    entries: get_groups(reader)?,
                }
            }
            kind::ACK => Self::Ack(Origin(get_word(reader)?), get_seen(reader)?),
            other => return Err(unknown("message type", other)),
        };
        Ok(message)
    }
}

fn unknown(what: &'static str, value: u8) -> DecodeError {
    let value = u64::from(value);
    WireError::Unknown { what, value }.into()
}

/// Checks that the length or count `value` is at most `most`.
fn bounded(what: &'static str, value: u64, most: usize) -> Result<usize, DecodeError> {
    let most = most as u64;
    if value > most {
        return Err(DecodeError::TooLong { what, value, most });
    }
    Ok(usize::try_from(value).expect("at most the bound"))
}

/// Reads a number that takes exactly eight bytes, such as an origin or a hash.
fn get_word(reader: &mut Reader<'_>) -> Result<u64, DecodeError> {
    Ok(u64::from_le_bytes(
        reader.raw(8)?.try_into().expect("eight bytes"),
    ))
}

/// Reads a flag, which is encoded as a number.
fn get_flag(reader: &mut Reader<'_>) -> Result<bool, DecodeError> {
    Ok(reader.number()? != 0)
}

/// Reads a sequence number encoded as a delta from `last`.
fn get_seq_after(reader: &mut Reader<'_>, last: u64) -> Result<u64, DecodeError> {
    let value = last.saturating_add(reader.number()?);
    if value > SEQ_MAX {
        return Err(DecodeError::TooLong {
            what: "sequence number",
            value,
            most: SEQ_MAX,
        });
    }
    Ok(value)
}

/// Reads the length of a list, and rejects it if the remaining bytes cannot hold that many elements
/// of `element_bytes_min` bytes. `what` names the list in the error.
fn get_count(
    reader: &mut Reader<'_>,
    what: &'static str,
    element_bytes_min: usize,
) -> Result<usize, DecodeError> {
    let value = reader.number()?;
    bounded(what, value, reader.left() / element_bytes_min)
}

/// Reads a set of sequence numbers: a prefix, and the ranges beyond it. Each bound of a range is
/// encoded as its distance from the previous bound.
pub(crate) fn get_seen(reader: &mut Reader<'_>) -> Result<Seen, DecodeError> {
    let mut seen = Seen::up_to(get_seq_after(reader, 0)?);
    let ranges = get_count(reader, "ranges", RANGE_BYTES)?;
    bounded("ranges", ranges as u64, RANGES_MAX)?;

    let mut last = seen.prefix();
    for _ in 0..ranges {
        let first = get_seq_after(reader, last)?;
        let until = get_seq_after(reader, first)?;
        seen.add(first.max(1), until);
        last = until;
    }
    Ok(seen)
}

fn get_dots(
    reader: &mut Reader<'_>,
    what: &'static str,
) -> Result<Vec<(Origin, u64)>, DecodeError> {
    let count = get_count(reader, what, ORIGIN_AND_NUMBER_BYTES)?;
    let mut pairs = Vec::with_capacity(count);
    for _ in 0..count {
        pairs.push((Origin(get_word(reader)?), get_seq_after(reader, 0)?));
    }
    Ok(pairs)
}

fn get_vector(reader: &mut Reader<'_>) -> Result<Vector, DecodeError> {
    let seen = get_origins(reader, "origins")?;
    let retired = get_origins(reader, "retired origin count")?;
    Ok(Vector { seen, retired })
}

fn get_origins(
    reader: &mut Reader<'_>,
    what: &'static str,
) -> Result<Vec<(Origin, Seen)>, DecodeError> {
    let count = get_count(reader, what, ORIGIN_AND_SEEN_BYTES)?;
    let mut origins = Vec::with_capacity(count);
    for _ in 0..count {
        origins.push((Origin(get_word(reader)?), get_seen(reader)?));
    }
    Ok(origins)
}

/// Reads the marker that ends a sync: the sender's version vector, how far it has collected
/// garbage, and, in a full resync, the dots of all its entries.
fn get_marker(reader: &mut Reader<'_>) -> Result<Marker, DecodeError> {
    let vector = get_vector(reader)?;
    let floors = get_dots(reader, "floors")?;
    let has_live = get_flag(reader)?;
    let live = if has_live {
        Some(Live {
            entries: get_seq_lists(reader)?,
            originals: get_seq_lists(reader)?,
        })
    } else {
        None
    };
    Ok(Marker {
        vector,
        floors,
        live,
    })
}

/// Reads ascending sequence numbers by origin, each encoded as its distance from the previous one.
fn get_seq_lists(reader: &mut Reader<'_>) -> Result<Vec<(Origin, Vec<u64>)>, DecodeError> {
    let origins = get_count(reader, "origins", ORIGIN_AND_NUMBER_BYTES)?;
    let mut lists = Vec::with_capacity(origins);
    for _ in 0..origins {
        let origin = Origin(get_word(reader)?);
        let count = get_count(reader, "live entry count", SEQ_BYTES)?;

        let mut seqs = Vec::with_capacity(count);
        let mut last = 0_u64;
        for _ in 0..count {
            last = get_seq_after(reader, last)?;
            seqs.push(last);
        }
        lists.push((origin, seqs));
    }
    Ok(lists)
}

/// Reads entries by origin. Each sequence number is encoded as its distance from the previous one.
fn get_groups(reader: &mut Reader<'_>) -> Result<Vec<(Origin, Vec<Sent>)>, DecodeError> {
    let groups = get_count(reader, "groups", ORIGIN_AND_NUMBER_BYTES)?;
    let mut all = Vec::with_capacity(groups);
    for _ in 0..groups {
        let origin = Origin(get_word(reader)?);
        let count = get_count(reader, "entries", ENTRY_BYTES)?;

        let mut entries = Vec::with_capacity(count.min(PREALLOCATED_ENTRIES_MAX));
        let mut last = 0_u64;
        for _ in 0..count {
            last = get_seq_after(reader, last)?;
            entries.push(get_entry(reader, last)?);
        }
        all.push((origin, entries));
    }
    Ok(all)
}

/// Reads an entry, whose sequence number `seq` is stored elsewhere. The entry starts with one
/// number that holds the key's length and two flags, which say whether a value and a causal context
/// follow the key.
pub(crate) fn get_entry(reader: &mut Reader<'_>, seq: u64) -> Result<Sent, DecodeError> {
    let head = reader.number()?;
    let is_delete = head & IS_DELETE != 0;
    let has_context = head & HAS_CONTEXT != 0;

    let key_len = bounded("key", head >> ENTRY_FLAG_BITS, KEY_MAX)?;
    if key_len == 0 {
        return Err(WireError::Missing("key").into());
    }
    let key = reader.raw(key_len)?.to_vec();

    let mut entry = Sent {
        seq,
        key,
        value: None,
        over: Vec::new(),
        copy_of: None,
    };
    if !is_delete {
        let len = bounded("value", reader.number()?, VALUE_MAX)?;
        entry.value = Some(reader.raw(len)?.to_vec());
    }
    if has_context {
        entry.over = get_dots(reader, "context")?;
        entry.copy_of = get_copy_of(reader)?;
    }
    Ok(entry)
}

/// Reads the original of an entry that is a copy. A count of 0 moves means that it is not a copy.
fn get_copy_of(reader: &mut Reader<'_>) -> Result<Option<CopyOf>, DecodeError> {
    let times = reader.number()?;
    if times == 0 {
        return Ok(None);
    }
    let original = (Origin(get_word(reader)?), reader.number()?);
    Ok(Some(CopyOf { original, times }))
}
