//! Encodes messages, and estimates the size of entries.
//!
//! `decode.rs` reads what this file writes. The disk records use the same encoding for entries and
//! for sets of dots.

use base::Origin;
use base::wire::Writer;

use super::{
    ENTRY_FLAG_BITS, HAS_CLOSINGS, HAS_CONTEXT, HEAD, IS_DELETE, Marker, Message, RANGES_MAX, Sent,
    Vector, WANTS_ACK, WIRE_VERSION, checksum, kind,
};
use crate::seen::Seen;

/// The bytes that are allowed for the two counts in a causal context: of replaced writes, and of
/// moves.
const CONTEXT_COUNTS_BYTES: usize = 2;
/// The maximum encoded size of a dot: 8 bytes for the origin, and 10 for the sequence number.
const DOT_BYTES_MAX: usize = 18;

impl Message {
    /// Encodes the message: the wire version, a checksum of the rest, the kind and the fields.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut writer = Writer::new();
        writer.raw(&[self.kind()]);
        self.put_fields(&mut writer);
        let content = writer.finish();

        let mut bytes = Vec::with_capacity(HEAD + content.len());
        bytes.push(WIRE_VERSION);
        bytes.extend_from_slice(&checksum(&content).to_le_bytes());
        bytes.extend_from_slice(&content);
        bytes
    }

    fn kind(&self) -> u8 {
        match self {
            Self::Pull(_) => kind::PULL,
            Self::Same(_) => kind::SAME,
            Self::Vector { .. } => kind::VECTOR,
            // A piece carries only some of a long `Marker::live` list. Its own kind makes older
            // releases reject it, instead of mistaking it for the whole list.
            Self::Part {
                marker: Some(marker),
                ..
            } if marker.is_piece() => kind::PIECE,
            Self::Part { .. } => kind::PART,
            Self::More(..) => kind::MORE,
            Self::News { .. } => kind::NEWS,
            Self::Ack(..) => kind::ACK,
        }
    }

    /// Encodes the fields of the message, which follow its kind. A flag is written as the number 0
    /// or 1.
    fn put_fields(&self, writer: &mut Writer) {
        match self {
            Self::Pull(hash) | Self::Same(hash) => writer.raw(&hash.to_le_bytes()),
            Self::Vector {
                exchange,
                answer,
                vector,
            } => {
                writer.number(u64::from(*exchange));
                writer.number(u64::from(*answer));
                put_vector(writer, vector);
            }
            Self::Part {
                exchange,
                number,
                whole,
                entries,
                marker,
            } => {
                writer.number(u64::from(*exchange));
                writer.number(u64::from(*number));
                writer.number(u64::from(*whole));
                put_groups(writer, entries);
                writer.number(u64::from(marker.is_some()));
                if let Some(marker) = marker {
                    put_marker(writer, marker);
                }
            }
            Self::More(exchange, next) => {
                writer.number(u64::from(*exchange));
                writer.number(u64::from(*next));
            }
            Self::News {
                ack,
                closings,
                floors,
                entries,
            } => {
                // The hash of the closed origins is 0 if there are none, and is then left out.
                let has_closings = *closings != 0;
                let ack_flag = if *ack { WANTS_ACK } else { 0 };
                let closings_flag = if has_closings { HAS_CLOSINGS } else { 0 };
                writer.number(ack_flag | closings_flag);
                if has_closings {
                    writer.raw(&closings.to_le_bytes());
                }
                put_dots(writer, floors);
                put_groups(writer, entries);
            }
            Self::Ack(origin, seen) => {
                writer.raw(&origin.0.to_le_bytes());
                put_seen(writer, seen);
            }
        }
    }
}

/// An upper bound on the encoded size of an entry, without its origin.
pub(crate) fn size_of(
    seq: u64,
    key_len: usize,
    value: Option<&[u8]>,
    context_dots: usize,
) -> usize {
    let head = number_size(seq) + number_size((key_len as u64) << ENTRY_FLAG_BITS);
    let value_size = value.map_or(0, |bytes| number_size(bytes.len() as u64) + bytes.len());
    let context_size = if context_dots > 0 {
        CONTEXT_COUNTS_BYTES + context_dots * DOT_BYTES_MAX
    } else {
        0
    };
    head + key_len + value_size + context_size
}

/// The encoded size of a varint.
const fn number_size(n: u64) -> usize {
    ((64 - (n | 1).leading_zeros()) as usize).div_ceil(7)
}

/// Encodes a set of dots. Each bound of a range is written as its distance from the previous bound.
pub(crate) fn put_seen(writer: &mut Writer, seen: &Seen) {
    writer.number(seen.prefix());
    let ranges = &seen.beyond()[..seen.beyond().len().min(RANGES_MAX)];
    writer.number(ranges.len() as u64);
    let mut last = seen.prefix();
    for &(first, until) in ranges {
        writer.number(first - last);
        writer.number(until - first);
        last = until;
    }
}

fn put_dots(writer: &mut Writer, pairs: &[(Origin, u64)]) {
    writer.number(pairs.len() as u64);
    for (origin, seq) in pairs {
        writer.raw(&origin.0.to_le_bytes());
        writer.number(*seq);
    }
}

/// Encodes a version vector: the dots of the open origins, and then those of the closed ones.
fn put_vector(writer: &mut Writer, vector: &Vector) {
    writer.number(vector.seen.len() as u64);
    for (origin, seen) in &vector.seen {
        writer.raw(&origin.0.to_le_bytes());
        put_seen(writer, seen);
    }
    writer.number(vector.retired.len() as u64);
    for (origin, seen) in &vector.retired {
        writer.raw(&origin.0.to_le_bytes());
        put_seen(writer, seen);
    }
}

fn put_marker(writer: &mut Writer, marker: &Marker) {
    put_vector(writer, &marker.vector);
    put_dots(writer, &marker.floors);
    writer.number(u64::from(marker.live.is_some()));
    if let Some(live) = &marker.live {
        put_seq_lists(writer, &live.entries);
        put_seq_lists(writer, &live.originals);
    }
}

/// Encodes ascending sequence numbers by origin, each as its distance from the previous one.
fn put_seq_lists(writer: &mut Writer, lists: &[(Origin, Vec<u64>)]) {
    writer.number(lists.len() as u64);
    for (origin, seqs) in lists {
        writer.raw(&origin.0.to_le_bytes());
        writer.number(seqs.len() as u64);
        let mut last = 0;
        for &seq in seqs {
            writer.number(seq - last);
            last = seq;
        }
    }
}

/// Encodes entries by origin. Each sequence number is written as its distance from the previous
/// one.
fn put_groups(writer: &mut Writer, groups: &[(Origin, Vec<Sent>)]) {
    writer.number(groups.len() as u64);
    for (origin, entries) in groups {
        writer.raw(&origin.0.to_le_bytes());
        writer.number(entries.len() as u64);
        let mut last = 0;
        for entry in entries {
            writer.number(entry.seq - last);
            last = entry.seq;
            put_entry(writer, entry);
        }
    }
}

/// Encodes an entry without its sequence number: a head with the key's length and two flags, the
/// key, the value unless the entry is a delete, and the causal context if there is one.
pub(crate) fn put_entry(writer: &mut Writer, entry: &Sent) {
    let has_context = !entry.over.is_empty() || entry.copy_of.is_some();
    let delete_flag = if entry.value.is_none() { IS_DELETE } else { 0 };
    let context_flag = if has_context { HAS_CONTEXT } else { 0 };
    let key_len = entry.key.len() as u64;
    writer.number((key_len << ENTRY_FLAG_BITS) | delete_flag | context_flag);

    writer.raw(&entry.key);
    if let Some(value) = &entry.value {
        writer.bytes(value);
    }

    if has_context {
        put_dots(writer, &entry.over);
        // A count of 0 moves means that the entry is not a copy.
        writer.number(entry.copy_of.map_or(0, |copy| copy.times));
        if let Some(copy) = entry.copy_of {
            let (origin, seq) = copy.original;
            writer.raw(&origin.0.to_le_bytes());
            writer.number(seq);
        }
    }
}
