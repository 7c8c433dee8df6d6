//! The disk records, and how a store is restored from them.
//!
//! There is one record per entry. Each origin also has up to five records: the sequence number up
//! to which all its writes were seen (`PREFIX`), the seen dots above that number that have no entry
//! (`ENTRYLESS`), how far it was garbage-collected (`FLOOR`), its final dots (`CLOSED`), and
//! whether this node wrote under it (`OWN`). This module does not know about transactions.

use base::Origin;
use base::wire::{Reader, Writer};

use crate::merge::Insertion;
use crate::message::{DecodeError, SEQ_MAX, Sent, get_entry, get_seen, put_entry, put_seen};
use crate::{ConfigError, Dot, Record, Seen, Store};

const ENTRY: u8 = b'e';
const PREFIX: u8 = b'v';
const ENTRYLESS: u8 = b'g';
const FLOOR: u8 = b'f';
const CLOSED: u8 = b't';
const OWN: u8 = b'o';

const fn with_content(key: Vec<u8>, content: Vec<u8>) -> Record {
    Record {
        key,
        content: Some(content),
    }
}

fn record_key(kind: u8, origin: Origin) -> Vec<u8> {
    [&[kind][..], &origin.0.to_be_bytes()].concat()
}

pub(crate) fn entry_key(origin: Origin, seq: u64) -> Vec<u8> {
    [&record_key(ENTRY, origin)[..], &seq.to_be_bytes()].concat()
}

pub(crate) fn entry(origin: Origin, sent: &Sent) -> Record {
    let mut writer = Writer::new();
    put_entry(&mut writer, sent);
    with_content(entry_key(origin, sent.seq), writer.finish())
}

pub(crate) fn prefix(origin: Origin, seq: u64) -> Record {
    with_content(record_key(PREFIX, origin), number(seq))
}

pub(crate) fn prefix_key(origin: Origin) -> Vec<u8> {
    record_key(PREFIX, origin)
}

/// Encodes an origin's `ENTRYLESS` record: the seen dots that follow a gap in its sequence and have
/// no entry.
pub(crate) fn entryless(origin: Origin, seen: &Seen) -> Record {
    let mut writer = Writer::new();
    writer.number(seen.beyond().len() as u64);
    for &(first, last) in seen.beyond() {
        writer.number(first);
        writer.number(last);
    }
    with_content(record_key(ENTRYLESS, origin), writer.finish())
}

pub(crate) fn entryless_key(origin: Origin) -> Vec<u8> {
    record_key(ENTRYLESS, origin)
}

pub(crate) fn floor(origin: Origin, seq: u64) -> Record {
    with_content(record_key(FLOOR, origin), number(seq))
}

pub(crate) fn closed(origin: Origin, seen: &Seen) -> Record {
    let mut writer = Writer::new();
    put_seen(&mut writer, seen);
    with_content(record_key(CLOSED, origin), writer.finish())
}

/// The keys of all of an origin's records except its entries.
pub(crate) fn keys_of(origin: Origin) -> [Vec<u8>; 5] {
    [PREFIX, ENTRYLESS, FLOOR, CLOSED, OWN].map(|kind| record_key(kind, origin))
}

pub(crate) fn own(origin: Origin) -> Record {
    with_content(record_key(OWN, origin), Vec::new())
}

fn number(n: u64) -> Vec<u8> {
    let mut writer = Writer::new();
    writer.number(n);
    writer.finish()
}

struct DecodedKey {
    kind: u8,
    origin: Origin,
    /// An entry's sequence number, or 0 for the other kinds.
    seq: u64,
}

enum Decoded {
    Entry(Sent),
    /// This node has written under the origin.
    Own,
    /// The origin was closed with these final dots.
    Closed(Seen),
    /// All writes up to this sequence number have been seen.
    Prefix(u64),
    /// These inclusive ranges beyond the prefix have been seen too, but may have no entries.
    Entryless(Vec<(u64, u64)>),
    /// Garbage has been collected up to this sequence number.
    Floor(u64),
}

impl Record {
    /// Checks that the record can be decoded. A record without content is always valid.
    ///
    /// # Errors
    ///
    /// Returns an error that names the record and what is wrong with it.
    pub fn check(&self) -> Result<(), ConfigError> {
        self.read().map(drop)
    }

    /// The key and the value that the record holds, if it is a valid entry. A deletion has no value.
    #[must_use]
    pub fn entry(&self) -> Option<(Vec<u8>, Option<Vec<u8>>)> {
        let (_, Decoded::Entry(sent)) = self.read().ok()?? else {
            return None;
        };
        Some((sent.key, sent.value))
    }

    /// Decodes the record. Returns `None` if it has no content.
    fn read(&self) -> Result<Option<(Origin, Decoded)>, ConfigError> {
        let Some(content) = &self.content else {
            return Ok(None);
        };
        let invalid = |why: String| ConfigError::Record {
            key: self.key.clone(),
            why,
        };

        let key = parse_key(&self.key).map_err(|error| invalid(error.to_string()))?;
        let decoded = parse_content(&key, content).map_err(invalid)?;
        Ok(Some((key.origin, decoded)))
    }
}

impl Store {
    /// Rebuilds the entries and the state of each origin from the disk records.
    pub(crate) fn restore(&mut self, records: Vec<Record>) -> Result<(), ConfigError> {
        // Restore the state of all origins first, and then the entries.
        let mut entries = Vec::new();
        for record in records {
            match record.read()? {
                Some((origin, Decoded::Entry(sent))) => entries.push((origin, sent)),
                Some((origin, decoded)) => self.restore_origin(origin, decoded),
                None => {}
            }
        }
        for (origin, sent) in entries {
            self.restore_entry(origin, &sent);
        }

        // Everything came from the disk, so it is durable, and is not reported as a change.
        for state in &mut self.origins {
            state.durable = state.seen.clone();
        }
        self.batch.changed_keys.clear();
        Ok(())
    }

    /// Applies a record other than an entry to the state of its origin.
    fn restore_origin(&mut self, origin: Origin, decoded: Decoded) {
        let slot = self.slot(origin);
        let state = &mut self.origins[usize::from(slot)];
        match decoded {
            // Entries are restored by `restore_entry`.
            Decoded::Entry(_) => {}
            Decoded::Own => {
                // Every process writes under a new origin, so this one has no writer any more.
                state.was_mine = true;
                state.should_close = true;
            }
            Decoded::Closed(final_dots) => {
                state.seen.join(&final_dots);
                state.final_dots = Some(final_dots.clone());
                state.durable_final_dots = Some(final_dots);
            }
            Decoded::Prefix(prefix) => {
                state.seen.join(&Seen::up_to(prefix));
                state.saved_prefix = prefix;
            }
            Decoded::Entryless(ranges) => {
                for (first, last) in ranges {
                    state.entryless.add(first, last);
                    state.seen.add(first, last);
                }
                state.is_entryless_saved = true;
            }
            Decoded::Floor(floor) => state.gc_floor = floor,
        }
    }

    /// Inserts an entry from the disk into the table, and marks its dot as seen.
    fn restore_entry(&mut self, origin: Origin, sent: &Sent) {
        let slot = self.slot(origin);
        let seq = sent.seq;
        let context = self.context_of(sent);
        self.origins[usize::from(slot)].seen.add(seq, seq);

        let dot = Dot { slot, seq };
        let insertion = self.insert_entry(dot, &sent.key, sent.value.as_deref(), context);
        if insertion == Insertion::Superseded {
            // Delete the entry's record. Such records exist because a local write reaches the disk
            // before the entry that it supersedes is deleted.
            self.batch.delete(entry_key(origin, seq));
        }
    }
}

/// Decodes a record's key: its kind, its origin and, for an entry, the sequence number.
fn parse_key(key: &[u8]) -> Result<DecodedKey, DecodeError> {
    let mut reader = Reader::new(key);
    let kind = reader.raw(1)?[0];
    let origin = Origin(read_big_endian(&mut reader)?);
    let seq = if kind == ENTRY {
        read_big_endian(&mut reader)?
    } else {
        0
    };
    Ok(DecodedKey { kind, origin, seq })
}

fn read_big_endian(reader: &mut Reader<'_>) -> Result<u64, DecodeError> {
    let bytes = reader.raw(8)?.try_into().expect("eight bytes");
    Ok(u64::from_be_bytes(bytes))
}

/// Decodes the content of the record with this key. The error says what is wrong with it.
fn parse_content(key: &DecodedKey, content: &[u8]) -> Result<Decoded, String> {
    let seq = checked_seq(key.seq)?;
    let reader = &mut Reader::new(content);
    let describe = |error: DecodeError| error.to_string();

    match key.kind {
        ENTRY => get_entry(reader, seq).map(Decoded::Entry).map_err(describe),
        OWN => Ok(Decoded::Own),
        CLOSED => get_seen(reader).map(Decoded::Closed).map_err(describe),
        PREFIX => read_number(reader).map(Decoded::Prefix),
        ENTRYLESS => read_spans(reader).map(Decoded::Entryless),
        FLOOR => read_number(reader).map(Decoded::Floor),
        other => Err(format!("unknown record type {other}")),
    }
}

fn read_spans(reader: &mut Reader<'_>) -> Result<Vec<(u64, u64)>, String> {
    let count = read_number(reader)?;
    let mut spans = Vec::new();
    for _ in 0..count {
        let first = read_number(reader)?;
        let last = read_number(reader)?;
        spans.push((first, last));
    }
    Ok(spans)
}

/// Reads a number of at most [`SEQ_MAX`].
fn read_number(reader: &mut Reader<'_>) -> Result<u64, String> {
    let number = reader.number().map_err(|error| error.to_string())?;
    checked_seq(number)
}

fn checked_seq(seq: u64) -> Result<u64, String> {
    if seq > SEQ_MAX {
        return Err(format!("invalid sequence number {seq}"));
    }
    Ok(seq)
}
