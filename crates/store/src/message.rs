//! Replication messages and their encoding.
//!
//! Every message starts with the wire version and a checksum of the rest. A newer version is
//! rejected, and every count is checked against the remaining bytes before anything is allocated.
//! Entries are grouped by origin and sorted by sequence number, so each origin is encoded once per
//! group.

use base::wire::{DecodeError as WireError, Reader, Writer};
use base::{Origin, hash64};
use thiserror::Error;

use crate::seen::Seen;
use crate::{KEY_MAX, VALUE_MAX};

/// The version that this code writes, and the newest that it reads.
pub const WIRE_VERSION: u8 = 1;
/// The maximum number of [`Seen::beyond`] ranges that are encoded per origin. Dropping further ranges is
/// safe: the peer only resends some entries that this node already has.
pub(crate) const RANGES_MAX: usize = 64;
/// The length of the header that precedes the message kind: version and checksum.
const HEAD: usize = 5;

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

/// A version vector: the dots that a node has seen, by origin.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Vector {
    /// The dots of each origin that is not in `retired`, sorted by origin.
    pub seen: Vec<(Origin, Seen)>,
    /// The dots of each retired (closed) origin. Such an origin has no writer and no entries left.
    pub retired: Vec<(Origin, Seen)>,
}

/// An entry in its wire form.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sent {
    /// Its sequence number within its origin.
    pub seq: u64,
    /// The key.
    pub key: Vec<u8>,
    /// `None` for a delete.
    pub value: Option<Vec<u8>>,
    /// The writes of other origins that this entry replaces. Each dot also stands for its origin's earlier
    /// writes to this key.
    pub over: Vec<(Origin, u64)>,
    /// The original write, if this entry is an unchanged copy that was moved from another origin.
    pub copy_of: Option<CopyOf>,
}

/// Identifies the original of a *copy*, an entry that was moved to another origin. A write that supersedes
/// the original also supersedes the copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopyOf {
    /// The dot of the original write.
    pub original: (Origin, u64),
    /// The number of moves since the original; of two copies, the higher count wins.
    pub times: u64,
}

/// The sender's state, sent in the last [`Message::Part`] after all entries that the receiver lacked.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Marker {
    /// The sender's version vector. The receiver adopts it, having now received all entries that it lacked.
    pub vector: Vector,
    /// Per origin, the highest sequence number whose tombstone or causal context the sender has discarded.
    pub floors: Vec<(Origin, u64)>,
    /// In a full resync, the dots of all the sender's entries. The receiver drops each entry that the sender
    /// has seen but does not list.
    pub live: Option<Live>,
}

/// The dots of the entries that a node currently holds, grouped by origin and sorted by sequence number.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Live {
    /// The dots of all entries.
    pub entries: Vec<(Origin, Vec<u64>)>,
    /// For entries that were moved to another origin, the dots of the original writes.
    pub originals: Vec<(Origin, Vec<u64>)>,
}

/// A message between stores.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// Starts anti-entropy with a hash of the dots on the sender's disk. Nodes with equal hashes are in sync.
    Pull(u64),
    /// The response to a pull whose hash equals the responder's.
    Same(u64),
    /// Requests an exchange: a transfer of all entries that the sender's version vector does not cover.
    Vector {
        /// The id of the exchange.
        exchange: u32,
        /// Asks the receiver to respond with its own vector if it lacks any of the dots in `vector`.
        answer: bool,
        /// The dots that the sender has on disk.
        vector: Vector,
    },
    /// One message of the response to a [`Message::Vector`]. The last one carries a [`Marker`].
    Part {
        /// The id from the receiver's request.
        exchange: u32,
        /// The part number, from 0. Numbers from 2³¹ mark empty control messages, which resume or
        /// abort a stalled transfer.
        number: u32,
        /// Whether this is a full resync, in which the receiver buffers all parts until the last one.
        whole: bool,
        /// Entries, by origin.
        entries: Vec<(Origin, Vec<Sent>)>,
        /// The sender's version vector and garbage collection state, which the last part carries.
        marker: Option<Box<Marker>>,
    },
    /// Confirms the parts received so far, and asks for more. The fields are the exchange id and the next
    /// expected part number. A number of 2³¹ or higher instead echoes the control message with that number.
    More(u32, u32),
    /// A push of new entries.
    News {
        /// Whether the receiver must send a [`Message::Ack`] for the first origin in `entries`, once that
        /// origin's entries are on its disk.
        ack: bool,
        /// A hash of the sender's [closed](crate::Store::is_closed) origins, 0 for none. A receiver
        /// with a different hash ignores the push.
        closings: u64,
        /// The sender's [floors](crate::Store::floor): how far it has garbage-collected each origin. A
        /// receiver that has missed a write up to a floor ignores the push.
        floors: Vec<(Origin, u64)>,
        /// Entries, by origin.
        entries: Vec<(Origin, Vec<Sent>)>,
    },
    /// The dots of an origin that the sender has on disk.
    Ack(Origin, Seen),
}

impl Marker {
    /// Creates a marker that carries only one piece of a `live` list that is too long for one message.
    pub(crate) fn piece(live: Live) -> Self {
        Self {
            live: Some(live),
            ..Self::default()
        }
    }

    /// Whether this marker came from [`Self::piece`]. Any other marker with `live` ends a full resync, which
    /// is needed only after garbage collection. The `floors` of such a marker are therefore never empty.
    pub(crate) fn is_piece(&self) -> bool {
        self.live.is_some() && self.floors.is_empty()
    }
}

impl Live {
    /// Splits the lists into pieces of at most `dots` dots.
    pub(crate) fn pieces(&self, dots: usize) -> Vec<Self> {
        let split = |lists: &[(Origin, Vec<u64>)]| -> Vec<Vec<(Origin, Vec<u64>)>> {
            let lists = lists.iter();
            let pieces = lists.flat_map(|(origin, seqs)| {
                seqs.chunks(dots).map(|it| vec![(*origin, it.to_vec())])
            });
            pieces.collect()
        };
        let entries = split(&self.entries).into_iter().map(|entries| Self {
            entries,
            originals: Vec::new(),
        });
        let originals = split(&self.originals).into_iter().map(|originals| Self {
            entries: Vec::new(),
            originals,
        });
        entries.chain(originals).collect()
    }

    /// Appends a piece that [`Self::pieces`] produced.
    pub(crate) fn append(&mut self, mut piece: Self) {
        self.entries.append(&mut piece.entries);
        self.originals.append(&mut piece.originals);
    }
}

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

fn checksum(content: &[u8]) -> u32 {
    u32::try_from(hash64(content) >> 32).expect("the upper half")
}

fn kind(w: &mut Writer, kind: u8) -> &mut Writer {
    w.raw(&[kind]);
    w
}

fn fixed(r: &mut Reader<'_>) -> Result<u64, DecodeError> {
    Ok(u64::from_le_bytes(
        r.raw(8)?.try_into().expect("eight bytes"),
    ))
}

/// The highest valid sequence number.
pub(crate) const SEQ_MAX: u64 = 1 << 56;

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

fn put_pairs(w: &mut Writer, pairs: &[(Origin, u64)]) {
    w.number(pairs.len() as u64);
    for (origin, seq) in pairs {
        w.raw(&origin.0.to_le_bytes());
        w.number(*seq);
    }
}

fn get_pairs(r: &mut Reader<'_>, what: &'static str) -> Result<Vec<(Origin, u64)>, DecodeError> {
    let count = count(r, what, 9)?;
    let mut pairs = Vec::with_capacity(count);
    for _ in 0..count {
        pairs.push((Origin(fixed(r)?), seq(r, 0)?));
    }
    Ok(pairs)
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

const IS_DELETE: u64 = 1;
const HAS_CONTEXT: u64 = 2;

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

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn sent() -> impl Strategy<Value = Sent> {
        (
            1_u64..1 << 40,
            prop::collection::vec(any::<u8>(), 1..20),
            prop::option::of(prop::collection::vec(any::<u8>(), 0..20)),
            prop::collection::vec((any::<u64>().prop_map(Origin), 0..SEQ_MAX), 0..3),
            prop::option::of((any::<u64>().prop_map(Origin), any::<u64>(), 1_u64..1 << 20)),
        )
            .prop_map(|(seq, key, value, over, copy_of)| Sent {
                seq,
                key,
                value,
                over,
                copy_of: copy_of.map(|(origin, seq, times)| CopyOf {
                    original: (origin, seq),
                    times,
                }),
            })
    }

    fn seen() -> impl Strategy<Value = Seen> {
        (
            0_u64..100,
            prop::collection::vec((1_u64..500, 0_u64..9), 0..9),
        )
            .prop_map(|(prefix, ranges)| {
                let mut seen = Seen::up_to(prefix);
                ranges.iter().for_each(|(a, b)| seen.add(*a, a + b));
                seen
            })
    }

    fn vector() -> impl Strategy<Value = Vector> {
        let origin = || any::<u64>().prop_map(Origin);
        (
            prop::collection::vec((origin(), seen()), 0..4),
            prop::collection::vec((origin(), seen()), 0..3),
        )
            .prop_map(|(seen, retired)| Vector { seen, retired })
    }

    fn groups() -> impl Strategy<Value = Vec<(Origin, Vec<Sent>)>> {
        let group = prop::collection::vec(sent(), 0..5).prop_map(|mut entries| {
            entries.sort_by_key(|entry| entry.seq);
            entries
        });
        prop::collection::vec((any::<u64>().prop_map(Origin), group), 0..4)
    }

    fn message() -> impl Strategy<Value = Message> {
        let marker = (
            vector(),
            prop::option::of(Just(Live {
                entries: vec![(Origin(4), vec![1, 5, 9])],
                originals: vec![(Origin(5), vec![2])],
            })),
        );
        prop_oneof![
            any::<u64>().prop_map(Message::Pull),
            any::<u64>().prop_map(Message::Same),
            (any::<u32>(), any::<bool>(), vector()).prop_map(|(exchange, answer, vector)| {
                Message::Vector {
                    exchange,
                    answer,
                    vector,
                }
            }),
            (
                any::<u32>(),
                any::<u32>(),
                groups(),
                prop::option::of(marker)
            )
                .prop_map(|(exchange, number, entries, marker)| Message::Part {
                    exchange,
                    number,
                    whole: number % 2 == 0,
                    entries,
                    marker: marker.map(|(vector, live)| Box::new(Marker {
                        floors: vec![(Origin(3), 8)],
                        vector,
                        live,
                    })),
                }),
            (any::<u32>(), any::<u32>()).prop_map(|(a, b)| Message::More(a, b)),
            (any::<bool>(), any::<u64>(), groups()).prop_map(|(ack, closings, entries)| {
                Message::News {
                    ack,
                    closings,
                    floors: vec![(Origin(7), 9)],
                    entries,
                }
            }),
            (any::<u64>(), seen()).prop_map(|(o, seen)| Message::Ack(Origin(o), seen)),
        ]
    }

    proptest! {
        #[test]
        fn messages_survive_an_encode_decode_round_trip(message in message()) {
            prop_assert_eq!(Message::decode(&message.encode()), Ok(message));
        }

        #[test]
        fn decoding_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            let _ = Message::decode(&bytes);
            // Repeat with a valid checksum, to reach the rest of the decoder.
            let mut sealed = vec![WIRE_VERSION];
            sealed.extend(checksum(&bytes).to_le_bytes());
            sealed.extend(&bytes);
            let _ = Message::decode(&sealed);
        }

        #[test]
        fn a_flipped_bit_is_detected(message in message(), at: prop::sample::Index, bit in 0..8) {
            let mut bytes = message.encode();
            let at = at.index(bytes.len());
            bytes[at] ^= 1_u8 << bit;
            prop_assert_ne!(Message::decode(&bytes), Ok(message));
        }
    }

    #[test]
    fn the_pull_and_same_messages_take_at_most_sixteen_bytes_each() {
        assert!(Message::Pull(u64::MAX).encode().len() <= 16);
        assert!(Message::Same(u64::MAX).encode().len() <= 16);
    }

    #[test]
    fn a_newer_wire_version_is_rejected_as_too_new() {
        let mut bytes = Message::Pull(1).encode();
        bytes[0] = WIRE_VERSION + 1;
        assert_eq!(Message::decode(&bytes), Err(DecodeError::TooNew(2)));
    }

    #[test]
    fn a_count_that_exceeds_the_message_is_rejected_before_allocating() {
        let mut w = Writer::new();
        w.raw(&[5, 0, 0]);
        w.number(u64::MAX / 2);
        let content = w.finish();
        let mut bytes = vec![WIRE_VERSION];
        bytes.extend(checksum(&content).to_le_bytes());
        bytes.extend(&content);
        let refused = Message::decode(&bytes);
        assert!(
            matches!(refused, Err(DecodeError::TooLong { .. })),
            "{refused:?}"
        );
    }
}
