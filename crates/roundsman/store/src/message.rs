//! Replication messages and their encoding.
//!
//! Every message starts with the wire version and a checksum of the rest. A newer version is
//! rejected, and every count is checked against the remaining bytes before anything is allocated.
//! Entries are grouped by origin and sorted by sequence number, so each origin is encoded once per
//! group.

mod decode;
mod encode;
#[cfg(test)]
mod tests;

pub use decode::DecodeError;
pub(crate) use decode::{get_entry, get_seen};
pub(crate) use encode::{put_entry, put_seen, size_of};

use base::{Origin, hash64};

use crate::seen::Seen;

/// The version that this code writes, and the newest that it reads.
pub const WIRE_VERSION: u8 = 1;
/// The maximum number of [`Seen::beyond`] ranges that are encoded per origin. Dropping further ranges is
/// safe: the peer only resends some entries that this node already has.
pub(crate) const RANGES_MAX: usize = 64;
/// The length of the header that precedes the message kind: version and checksum.
const HEAD: usize = 5;
/// The highest valid sequence number.
pub(crate) const SEQ_MAX: u64 = 1 << 56;

/// The first byte after the header, which says what kind of message follows.
mod kind {
    pub(super) const PULL: u8 = 0;
    pub(super) const SAME: u8 = 1;
    pub(super) const VECTOR: u8 = 2;
    pub(super) const PART: u8 = 3;
    pub(super) const MORE: u8 = 4;
    pub(super) const NEWS: u8 = 5;
    pub(super) const ACK: u8 = 6;
    /// A part whose marker holds only a piece of the `live` list.
    pub(super) const PIECE: u8 = 7;
}

// The flags of a push.
const WANTS_ACK: u64 = 1;
const HAS_CLOSINGS: u64 = 2;

// The flags of an entry. They share one number with the key's length, which is in the higher bits.
const IS_DELETE: u64 = 1;
const HAS_CONTEXT: u64 = 2;
const ENTRY_FLAG_BITS: u32 = 2;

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

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// Starts anti-entropy with a hash of the dots on the sender's disk. Nodes with equal hashes are in sync.
    Pull(u64),
    /// The response to a pull whose hash equals the responder's.
    Same(u64),
    /// Requests an exchange: a transfer of all entries that the sender's version vector does not cover.
    Vector {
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
    /// Splits the lists into pieces, each with at most `dots` dots of one origin.
    pub(crate) fn pieces(&self, dots: usize) -> Vec<Self> {
        let mut pieces = Vec::new();
        for (origin, seqs) in &self.entries {
            pieces.extend(seqs.chunks(dots).map(|chunk| Self {
                entries: vec![(*origin, chunk.to_vec())],
                originals: Vec::new(),
            }));
        }
        for (origin, seqs) in &self.originals {
            pieces.extend(seqs.chunks(dots).map(|chunk| Self {
                entries: Vec::new(),
                originals: vec![(*origin, chunk.to_vec())],
            }));
        }
        pieces
    }

    pub(crate) fn append(&mut self, mut piece: Self) {
        self.entries.append(&mut piece.entries);
        self.originals.append(&mut piece.originals);
    }
}

fn checksum(content: &[u8]) -> u32 {
    u32::try_from(hash64(content) >> 32).expect("the upper half")
}
