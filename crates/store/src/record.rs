//! The disk records, and how a store is restored from them.
//!
//! There is one record per entry. Each origin also has up to five records: the sequence number up to which
//! all its writes were seen (`PREFIX`), the superseded dots above that number (`GONE`), how far it was
//! garbage-collected (`FLOOR`), its dots when it was closed (`RETIRED`), and whether this node wrote under it
//! (`OWN`). This module does not know about transactions.

use base::Origin;
use base::wire::{Reader, Writer};

use crate::message::{DecodeError, SEQ_MAX, Sent, get_entry, get_seen, put_entry, put_seen};
use crate::{ConfigError, Record, Seen, Store};

const ENTRY: u8 = b'e';
const PREFIX: u8 = b'v';
const GONE: u8 = b'g';
const FLOOR: u8 = b'f';
const RETIRED: u8 = b't';
const OWN: u8 = b'o';

/// A record's key and value.
type KeyValue = (Vec<u8>, Vec<u8>);

fn record_key(kind: u8, origin: Origin) -> Vec<u8> {
    [&[kind][..], &origin.0.to_be_bytes()].concat()
}

pub(crate) fn entry_key(origin: Origin, seq: u64) -> Vec<u8> {
    [&record_key(ENTRY, origin)[..], &seq.to_be_bytes()].concat()
}

pub(crate) fn entry(origin: Origin, sent: &Sent) -> KeyValue {
    let mut w = Writer::new();
    put_entry(&mut w, sent);
    (entry_key(origin, sent.seq), w.finish())
}

pub(crate) fn prefix(origin: Origin, seq: u64) -> KeyValue {
    (record_key(PREFIX, origin), number(seq))
}

pub(crate) fn prefix_key(origin: Origin) -> Vec<u8> {
    record_key(PREFIX, origin)
}

/// Encodes an origin's `GONE` record: the seen dots that follow a gap in its sequence and have no entry.
pub(crate) fn gone(origin: Origin, seen: &Seen) -> KeyValue {
    let mut w = Writer::new();
    w.number(seen.beyond().len() as u64);
    for &(first, last) in seen.beyond() {
        w.number(first);
        w.number(last);
    }
    (record_key(GONE, origin), w.finish())
}

pub(crate) fn gone_key(origin: Origin) -> Vec<u8> {
    record_key(GONE, origin)
}

pub(crate) fn floor(origin: Origin, seq: u64) -> KeyValue {
    (record_key(FLOOR, origin), number(seq))
}

pub(crate) fn retired(origin: Origin, seen: &Seen) -> KeyValue {
    let mut w = Writer::new();
    put_seen(&mut w, seen);
    (record_key(RETIRED, origin), w.finish())
}

/// The keys of all of an origin's records except its entries.
pub(crate) fn keys_of(origin: Origin) -> [Vec<u8>; 5] {
    [PREFIX, GONE, FLOOR, RETIRED, OWN].map(|kind| record_key(kind, origin))
}

pub(crate) fn own(origin: Origin) -> KeyValue {
    (record_key(OWN, origin), Vec::new())
}

fn number(n: u64) -> Vec<u8> {
    let mut w = Writer::new();
    w.number(n);
    w.finish()
}

/// The decoded content of a record.
enum Decoded {
    Entry(Sent),
    Own,
    Retired(Seen),
    Prefix(u64),
    Gone(Vec<(u64, u64)>),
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

    fn read(&self) -> Result<Option<(Origin, Decoded)>, ConfigError> {
        let Some(content) = &self.content else {
            return Ok(None);
        };
        let invalid = |why: String| ConfigError::Record {
            key: self.key.clone(),
            why,
        };
        let (kind, origin, seq) = parse(&self.key).map_err(|e| invalid(e.to_string()))?;
        let mut reader = Reader::new(content);
        if seq > SEQ_MAX {
            return Err(invalid(format!("invalid sequence number {seq}")));
        }
        let number = |reader: &mut Reader<'_>| match reader.number() {
            Ok(n) if n <= SEQ_MAX => Ok(n),
            Ok(n) => Err(invalid(format!("invalid sequence number {n}"))),
            Err(error) => Err(invalid(error.to_string())),
        };
        let decoded = match kind {
            ENTRY => {
                let sent = get_entry(&mut reader, seq);
                Decoded::Entry(sent.map_err(|e| invalid(e.to_string()))?)
            }
            OWN => Decoded::Own,
            RETIRED => {
                let seen = get_seen(&mut reader);
                Decoded::Retired(seen.map_err(|e| invalid(e.to_string()))?)
            }
            PREFIX => Decoded::Prefix(number(&mut reader)?),
            GONE => {
                let mut spans = Vec::new();
                for _ in 0..number(&mut reader)? {
                    spans.push((number(&mut reader)?, number(&mut reader)?));
                }
                Decoded::Gone(spans)
            }
            FLOOR => Decoded::Floor(number(&mut reader)?),
            other => return Err(invalid(format!("unknown record type {other}"))),
        };
        Ok(Some((origin, decoded)))
    }
}

impl Store {
    /// Restores the store from its disk records.
    pub(crate) fn restore(&mut self, records: Vec<Record>) -> Result<(), ConfigError> {
        let mut entries = Vec::new();
        for record in records {
            let Some((origin, decoded)) = record.read()? else {
                continue;
            };
            let decoded = match decoded {
                Decoded::Entry(sent) => {
                    entries.push((origin, sent));
                    continue;
                }
                decoded => decoded,
            };
            let slot = usize::from(self.slot(origin));
            let known = &mut self.known[slot];
            match decoded {
                Decoded::Entry(_) => {}
                Decoded::Own => (known.was_mine, known.retiring) = (true, true),
                Decoded::Retired(seen) => {
                    known.seen.join(&seen);
                    (known.retired, known.closed) = (Some(seen.clone()), Some(seen));
                }
                Decoded::Prefix(n) => {
                    known.seen.join(&Seen::up_to(n));
                    known.written = n;
                }
                Decoded::Gone(spans) => {
                    for (first, last) in spans {
                        known.gone.add(first, last);
                        known.seen.add(first, last);
                    }
                    known.gone_written = true;
                }
                Decoded::Floor(n) => known.floor = n,
            }
        }
        for (origin, sent) in entries {
            let slot = self.slot(origin);
            let context = self.context_of(&sent);
            self.known[usize::from(slot)].seen.add(sent.seq, sent.seq);
            if !self.insert_entry(slot, sent.seq, &sent.key, sent.value.as_deref(), context) {
                // The loaded entry is superseded, so delete its record. Such records exist because a local
                // write reaches the disk before the entry that it supersedes is deleted.
                self.batch.writes.insert(entry_key(origin, sent.seq), None);
            }
        }
        for known in &mut self.known {
            known.durable = known.seen.clone();
        }
        self.batch.changed.clear();
        Ok(())
    }
}

fn parse(key: &[u8]) -> Result<(u8, Origin, u64), DecodeError> {
    let mut reader = Reader::new(key);
    let kind = reader.raw(1)?[0];
    let fixed = |reader: &mut Reader<'_>| -> Result<u64, DecodeError> {
        Ok(u64::from_be_bytes(
            reader.raw(8)?.try_into().expect("eight bytes"),
        ))
    };
    let origin = Origin(fixed(&mut reader)?);
    let seq = if kind == ENTRY {
        fixed(&mut reader)?
    } else {
        0
    };
    Ok((kind, origin, seq))
}
