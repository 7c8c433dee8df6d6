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
                answer: reader.number()? != 0,
                vector: get_vector(reader)?,
            },
            kind::PART | kind::PIECE => Self::Part {
                exchange: reader.small("exchange")?,
                number: reader.small("part")?,
                whole: reader.number()? != 0,
                entries: get_groups(reader)?,
                marker: match reader.number()? {
                    0 => None,
                    _ => Some(Box::new(get_marker(reader)?)),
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

/// Reads the length of a list whose elements take at least `element_bytes_min` bytes each.
fn get_count(
    reader: &mut Reader<'_>,
    what: &'static str,
    element_bytes_min: usize,
) -> Result<usize, DecodeError> {
    let value = reader.number()?;
    bounded(what, value, reader.left() / element_bytes_min)
}

pub(crate) fn get_seen(reader: &mut Reader<'_>) -> Result<Seen, DecodeError> {
    let mut seen = Seen::up_to(get_seq_after(reader, 0)?);
    let ranges = get_count(reader, "ranges", 2)?;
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
    let count = get_count(reader, what, 9)?;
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
    let count = get_count(reader, what, 10)?;
    let mut origins = Vec::with_capacity(count);
    for _ in 0..count {
        origins.push((Origin(get_word(reader)?), get_seen(reader)?));
    }
    Ok(origins)
}

fn get_marker(reader: &mut Reader<'_>) -> Result<Marker, DecodeError> {
    let vector = get_vector(reader)?;
    let floors = get_dots(reader, "floors")?;
    let live = match reader.number()? {
        0 => None,
        _ => Some(Live {
            entries: get_seq_lists(reader)?,
            originals: get_seq_lists(reader)?,
        }),
    };
    Ok(Marker {
        vector,
        floors,
        live,
    })
}

fn get_seq_lists(reader: &mut Reader<'_>) -> Result<Vec<(Origin, Vec<u64>)>, DecodeError> {
    let origins = get_count(reader, "origins", 9)?;
    let mut lists = Vec::with_capacity(origins);
    for _ in 0..origins {
        let origin = Origin(get_word(reader)?);
        let count = get_count(reader, "live entry count", 1)?;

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

fn get_groups(reader: &mut Reader<'_>) -> Result<Vec<(Origin, Vec<Sent>)>, DecodeError> {
    let groups = get_count(reader, "groups", 9)?;
    let mut all = Vec::with_capacity(groups);
    for _ in 0..groups {
        let origin = Origin(get_word(reader)?);
        let count = get_count(reader, "entries", 3)?;

        let mut entries = Vec::with_capacity(count.min(1 << 16));
        let mut last = 0_u64;
        for _ in 0..count {
            last = get_seq_after(reader, last)?;
            entries.push(get_entry(reader, last)?);
        }
        all.push((origin, entries));
    }
    Ok(all)
}

/// Reads an entry, whose sequence number `seq` is stored elsewhere.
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

fn get_copy_of(reader: &mut Reader<'_>) -> Result<Option<CopyOf>, DecodeError> {
    let times = reader.number()?;
    if times == 0 {
        return Ok(None);
    }
    let original = (Origin(get_word(reader)?), reader.number()?);
    Ok(Some(CopyOf { original, times }))
}
