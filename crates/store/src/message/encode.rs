//! Encodes messages, and estimates the size of entries.
//!
//! Each `put_` function has a `get_` counterpart in `decode.rs`. The disk records use the same
//! encoding for entries and for sets of dots.

use base::Origin;
use base::wire::Writer;

use super::{
    HAS_CONTEXT, HEAD, IS_DELETE, Marker, Message, RANGES_MAX, Sent, Vector, WIRE_VERSION, checksum,
};
use crate::seen::Seen;

impl Message {
    /// Encodes the message.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut w = Writer::new();
        match self {
            Self::Pull(hash) => kind(&mut w, 0).raw(&hash.to_le_bytes()),
            Self::Same(hash) => kind(&mut w, 1).raw(&hash.to_le_bytes()),
            Self::Vector {
                exchange,
                answer,
                vector,
            } => {
                kind(&mut w, 2).number(u64::from(*exchange));
                w.number(u64::from(*answer));
                put_vector(&mut w, vector);
            }
            Self::Part {
                exchange,
                number,
                whole,
                entries,
                marker,
            } => {
                // A marker that holds only a piece of the `live` list is sent as kind 7. Older releases
                // cannot decode that kind, so they reject the transfer as incomplete instead of mistaking the
                // piece for the whole list.
                let is_piece = marker.as_ref().is_some_and(|it| it.is_piece());
                kind(&mut w, if is_piece { 7 } else { 3 }).number(u64::from(*exchange));
                w.number(u64::from(*number));
                w.number(u64::from(*whole));
                put_groups(&mut w, entries);
                w.number(u64::from(marker.is_some()));
                if let Some(marker) = marker {
                    put_marker(&mut w, marker);
                }
            }
            Self::More(exchange, next) => {
                kind(&mut w, 4).number(u64::from(*exchange));
                w.number(u64::from(*next));
            }
            Self::News {
                ack,
                closings,
                floors,
                entries,
            } => {
                let has_closings = u64::from(*closings != 0);
                kind(&mut w, 5).number(u64::from(*ack) | has_closings << 1);
                if *closings != 0 {
                    w.raw(&closings.to_le_bytes());
                }
                put_pairs(&mut w, floors);
                put_groups(&mut w, entries);
            }
            Self::Ack(origin, seen) => {
                kind(&mut w, 6).raw(&origin.0.to_le_bytes());
                put_seen(&mut w, seen);
            }
        }
        let content = w.finish();
        let mut bytes = Vec::with_capacity(HEAD + content.len());
        bytes.push(WIRE_VERSION);
        bytes.extend_from_slice(&checksum(&content).to_le_bytes());
        bytes.extend_from_slice(&content);
        bytes
    }
}

/// An upper bound on the encoded size of an entry, without its origin.
pub(crate) fn size_of(seq: u64, key_len: usize, value: Option<&[u8]>, over: usize) -> usize {
    let value = value.map_or(0, |v| number_size(v.len() as u64) + v.len());
    let head = number_size(seq) + number_size((key_len as u64) << 2);
    head + key_len + value + if over > 0 { 2 + over * 18 } else { 0 }
}

/// The encoded size of a varint.
const fn number_size(n: u64) -> usize {
    ((64 - (n | 1).leading_zeros()) as usize).div_ceil(7)
}

fn kind(w: &mut Writer, kind: u8) -> &mut Writer {
    w.raw(&[kind]);
    w
}

pub(crate) fn put_seen(w: &mut Writer, seen: &Seen) {
    w.number(seen.prefix());
    let ranges = &seen.beyond()[..seen.beyond().len().min(RANGES_MAX)];
    w.number(ranges.len() as u64);
    let mut last = seen.prefix();
    for &(first, until) in ranges {
        w.number(first - last);
        w.number(until - first);
        last = until;
    }
}

fn put_pairs(w: &mut Writer, pairs: &[(Origin, u64)]) {
    w.number(pairs.len() as u64);
    for (origin, seq) in pairs {
        w.raw(&origin.0.to_le_bytes());
        w.number(*seq);
    }
}

fn put_vector(w: &mut Writer, vector: &Vector) {
    w.number(vector.seen.len() as u64);
    for (origin, seen) in &vector.seen {
        w.raw(&origin.0.to_le_bytes());
        put_seen(w, seen);
    }
    w.number(vector.retired.len() as u64);
    for (origin, seen) in &vector.retired {
        w.raw(&origin.0.to_le_bytes());
        put_seen(w, seen);
    }
}

fn put_marker(w: &mut Writer, marker: &Marker) {
    put_vector(w, &marker.vector);
    put_pairs(w, &marker.floors);
    w.number(u64::from(marker.live.is_some()));
    if let Some(live) = &marker.live {
        put_lists(w, &live.entries);
        put_lists(w, &live.originals);
    }
}

fn put_lists(w: &mut Writer, lists: &[(Origin, Vec<u64>)]) {
    w.number(lists.len() as u64);
    for (origin, seqs) in lists {
        w.raw(&origin.0.to_le_bytes());
        w.number(seqs.len() as u64);
        let mut last = 0;
        for &seq in seqs {
            w.number(seq - last);
            last = seq;
        }
    }
}

fn put_groups(w: &mut Writer, groups: &[(Origin, Vec<Sent>)]) {
    w.number(groups.len() as u64);
    for (origin, entries) in groups {
        w.raw(&origin.0.to_le_bytes());
        w.number(entries.len() as u64);
        let mut last = 0;
        for entry in entries {
            w.number(entry.seq - last);
            last = entry.seq;
            put_entry(w, entry);
        }
    }
}

/// Encodes an entry without its sequence number.
pub(crate) fn put_entry(w: &mut Writer, entry: &Sent) {
    let has_context = !entry.over.is_empty() || entry.copy_of.is_some();
    let flags = if entry.value.is_none() { IS_DELETE } else { 0 }
        | if has_context { HAS_CONTEXT } else { 0 };
    w.number((entry.key.len() as u64) << 2 | flags);
    w.raw(&entry.key);
    if let Some(value) = &entry.value {
        w.bytes(value);
    }
    if has_context {
        put_pairs(w, &entry.over);
        let times = entry.copy_of.map_or(0, |copy| copy.times);
        w.number(times);
        if let Some(copy) = entry.copy_of {
            w.raw(&copy.original.0.0.to_le_bytes());
            w.number(copy.original.1);
        }
    }
}
