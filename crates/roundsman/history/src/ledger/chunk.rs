//! The bytes of a [`Chunk`]: two marker bytes, the body's length (4 bytes), the body, and its checksum (4 bytes).
//!
//! Files, messages and backups are sequences of chunks in any order, so merging is concatenation.

use base::wire::{Reader, Writer};
use base::{Wall, hash64};

use super::Month;
use super::record::{Decoder, time};
use crate::message::fixed;

const MARKER: [u8; 2] = [0xa7, 0x1d];
/// A chunk is ended once its records have this many bytes.
pub(super) const FULL: usize = 64 << 10;
/// No chunk is longer, because a record is shorter than a definition.
pub(super) const BYTES_MAX: usize = 160 << 10;

/// The start of a chunk's body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Head {
    pub(super) month: Month,
    /// The random id of the log. A process starts a log when it boots, and when its clock jumps.
    pub(super) log: u64,
    /// The chunk's position among those of its log and month, from 0.
    pub(super) number: u32,
    pub(super) at: Wall,
    /// The log has all changes until `at`, so the phases that it has not ended last at least that long.
    pub(super) is_complete: bool,
}

/// The unit in which records are written, verified and replicated. It never changes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Chunk<'a> {
    pub(super) head: Head,
    pub(super) checksum: u32,
    /// The whole chunk.
    pub(super) bytes: &'a [u8],
    records: &'a [u8],
}

pub(super) fn encode(head: Head, records: &[u8]) -> Vec<u8> {
    let mut w = Writer::new();
    w.number(head.month.0.into());
    w.raw(&head.log.to_le_bytes());
    w.number(u64::from(head.number) << 1 | u64::from(head.is_complete));
    w.signed(head.at.0);
    w.raw(records);
    let body = w.finish();
    let length = body.len() as u32;
    let checksum = hash64(&body) as u32;
    let length = length.to_le_bytes();
    let checksum = checksum.to_le_bytes();
    [&MARKER[..], &length, &body, &checksum].concat()
}

impl<'a> Chunk<'a> {
    /// The chunk at the start of `bytes`, if there is an intact one.
    pub(super) fn read(bytes: &'a [u8]) -> Option<Self> {
        Self::parse(bytes, |body, checksum| hash64(body) as u32 == checksum)
    }

    fn parse(bytes: &'a [u8], is_intact: impl Fn(&[u8], u32) -> bool) -> Option<Self> {
        let (length, rest) = bytes.strip_prefix(&MARKER)?.split_first_chunk()?;
        let length =
            Some(u32::from_le_bytes(*length) as usize).filter(|it| *it < BYTES_MAX - 10)?;
        let (body, rest) = rest.split_at_checked(length)?;
        let checksum = u32::from_le_bytes(*rest.first_chunk()?);
        let mut r = is_intact(body, checksum).then(|| Reader::new(body))?;
        let month = r.small("month").ok()?;
        let log = fixed(&mut r).ok()?;
        let number: u32 = r.small("number").ok()?;
        let head = Head {
            month: Some(Month(month)).filter(|it| *it <= Month::of(Wall(i64::MAX)))?,
            log,
            number: number >> 1,
            at: time(&mut r, Wall(0)).ok()?,
            is_complete: number & 1 == 1,
        };
        Some(Self {
            head,
            checksum,
            bytes: &bytes[..length + 10],
            records: r.raw(r.left()).ok()?,
        })
    }

    /// The intact chunks in `bytes`, each with its offset. Damaged bytes are skipped.
    pub(super) fn all(bytes: &'a [u8]) -> impl Iterator<Item = (usize, Self)> {
        let mut next = 0;
        std::iter::from_fn(move || {
            let mut offsets = next..bytes.len();
            let (at, chunk) = offsets.find_map(|at| Some((at, Self::read(&bytes[at..])?)))?;
            next = at + chunk.bytes.len();
            Some((at, chunk))
        })
    }

    /// The chunks that the archive has returned. It has just compared their checksums, which is a fifth of a read's time.
    pub(super) fn verified(mut bytes: &'a [u8]) -> impl Iterator<Item = Self> {
        std::iter::from_fn(move || {
            let chunk = Self::parse(bytes, |_, _| true)?;
            bytes = &bytes[chunk.bytes.len()..];
            Some(chunk)
        })
    }

    pub(super) const fn records(&self) -> Decoder<'a> {
        Decoder::new(self.records, self.head.at)
    }
}
