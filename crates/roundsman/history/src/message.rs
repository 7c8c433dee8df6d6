//! History messages between nodes.
//!
//! A message is one tagged field, followed by an [`Extension`] unless it is a query. Unknown tags are skipped.

use base::Wall;
use base::wire::{DecodeError, Reader, Writer};

use crate::cell::{BYTES, Cell};
use crate::clock::TOLERANCE;
use crate::resolution::Resolution;
use crate::slowest::{self, Slowest};

/// The history of one target in one period, as it is sent to a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record {
    /// The hash of the target's name.
    pub name: u64,
    pub resolution: Resolution,
    pub period: u32,
    pub cell: Cell,
}

impl Record {
    pub(crate) fn all(
        name: u64,
        resolution: Resolution,
        cells: Vec<(u32, Cell)>,
    ) -> impl Iterator<Item = Self> {
        cells.into_iter().map(move |(period, cell)| Self {
            name,
            resolution,
            period,
            cell,
        })
    }
}

/// A range of periods in one resolution: the first and the last period, inclusive.
pub type Slice = (Resolution, u32, u32);

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// Cells to store.
    Cells(Vec<Record>),
    /// A query for history, as (request number, ranges of periods, name hashes of the targets). If the
    /// message's extension carries checksums, the receiver compares those with its own instead.
    Request(u64, Vec<Slice>, Vec<u64>),
    /// The response to the request with this number.
    Response(u64, Vec<Record>),
}

/// An appendix to a message, which holds the sender's replication state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Extension {
    /// The request number, which the response repeats.
    pub(crate) number: u64,
    pub(crate) session: u64,
    /// The sender's wall clock. `offset` is the correction that the sender adds to it, in milliseconds.
    pub(crate) wall: Wall,
    pub(crate) offset: i64,
    /// Set once the sender has no more history to copy to the receiver. The value is a checksum of the target
    /// names whose history, in the sender's view, belongs on the receiver.
    pub(crate) copied: Option<u64>,
    /// The time span in which the sender has lost data.
    pub(crate) gap: Option<(Wall, Wall)>,
    /// Whether the sender can replace the receiver's lost data, because its own copy is synced and intact.
    pub(crate) can_repair: bool,
    /// In a request to compare copies: each target's name hash, with a checksum of its cells in each resolution.
    pub(crate) digests: Vec<(u64, [u64; 4])>,
    /// In the response to `digests`: the targets and resolutions whose checksums differ.
    pub(crate) wanted: Vec<(u64, Resolution)>,
    /// In the response to a read: the targets for which the sender's copy is incomplete.
    pub(crate) incomplete: Vec<u64>,
}

impl Extension {
    /// Whether the sender's corrected clock differs from `wall` by more than [`TOLERANCE`].
    pub(crate) const fn is_skewed(&self, wall: Wall) -> bool {
        self.wall.0.saturating_add(self.offset).abs_diff(wall.0) > TOLERANCE
    }

    fn put(&self, w: &mut Writer, records: &[Record]) {
        w.number(self.number);
        w.number(self.session);
        w.signed(self.wall.0);
        w.signed(self.offset);
        w.number(self.can_repair.into());

        if let Some((from, until)) = self.gap {
            w.field(6, |w| {
                w.signed(from.0);
                w.signed(until.0);
            });
        }
        // Without this field, release 0.5.0 assumes that the sender keeps no ledger.
        w.field_bytes(7, &[]);
        self.copied
            .iter()
            .for_each(|share| w.field_number(1, *share));
        for (name, digests) in &self.digests {
            w.field(2, |w| {
                w.raw(&name.to_le_bytes());
                w.raw(digests.map(u64::to_le_bytes).as_flattened());
            });
        }
        for (name, resolution) in &self.wanted {
            w.field(3, |w| {
                w.raw(&name.to_le_bytes());
                w.number(*resolution as u64);
            });
        }
        self.incomplete
            .iter()
            .for_each(|name| w.field_number(4, *name));
        w.field(5, |w| {
            records
                .iter()
                .for_each(|record| w.raw(&[record.cell.header()]))
        });
        if records
            .iter()
            .any(|record| record.cell.slowest != Slowest::NONE)
        {
            w.field(8, |w| put_slowest(w, records));
        }
    }

    fn get(mut r: Reader<'_>, records: &mut [Record]) -> Result<Self, DecodeError> {
        let mut this = Self {
            number: r.number()?,
            session: r.number()?,
            wall: Wall(r.signed()?.clamp(0, WALL_MAX)),
            offset: r.signed()?,
            can_repair: r.number()? != 0,
            ..Self::default()
        };

        while let Some((tag, mut field)) = r.field()? {
            let r = &mut field;
            match tag {
                1 => this.copied = Some(r.number()?),
                2 => this
                    .digests
                    .push((fixed(r)?, [fixed(r)?, fixed(r)?, fixed(r)?, fixed(r)?])),
                3 => this.wanted.push((fixed(r)?, get_resolution(r)?)),
                4 => this.incomplete.push(r.number()?),
                5 => {
                    for (record, header) in records.iter_mut().zip(r.raw(r.left())?) {
                        record.cell = record.cell.with_header(*header);
                    }
                }
                6 => this.gap = Some((Wall(r.signed()?), Wall(r.signed()?))),
                8 => get_slowest(r, records)?,
                _ => {}
            }
        }
        Ok(this)
    }
}

const EXTENSION: u64 = 5;
/// The limit on a peer's clock reading, past the year 10,000. Larger values could overflow calculations.
const WALL_MAX: i64 = 1 << 48;
/// The most records in one message. They take at most 38 bytes each, and a message may have 1 MiB.
pub(crate) const RECORDS_MAX: usize = 20_000;
/// The most targets in one message.
pub(crate) const NAMES_MAX: usize = 1_000;
/// The most ranges of periods that a query may have. Real queries need at most four, one per resolution.
const SLICES_MAX: usize = 8;

impl Message {
    /// Encodes the message without an extension.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut w = Writer::new();
        match self {
            Self::Cells(records) => w.field(1, |w| put_records(w, records)),
            Self::Request(number, slices, names) => w.field(3, |w| {
                w.raw(&number.to_le_bytes());
                w.number(slices.len() as u64);
                for (resolution, from, to) in slices {
                    w.number(*resolution as u64);
                    w.number(u64::from(*from));
                    w.number(u64::from(*to));
                }
                names.iter().for_each(|name| w.raw(&name.to_le_bytes()));
            }),
            Self::Response(number, records) => w.field(4, |w| {
                w.raw(&number.to_le_bytes());
                put_records(w, records);
            }),
        }
        w.finish()
    }

    pub(crate) fn encode_with(&self, extension: &Extension) -> Vec<u8> {
        let records = match self {
            Self::Cells(records) | Self::Response(_, records) => &records[..],
            Self::Request(..) => &[],
        };
        let mut w = Writer::new();
        w.raw(&self.encode());
        w.field(EXTENSION, |w| extension.put(w, records));
        w.finish()
    }

    /// Whether these bytes are a peer's query to read history. Reads have a lower priority than replication.
    #[must_use]
    pub fn is_read(bytes: &[u8]) -> bool {
        let mut r = Reader::new(bytes);
        matches!(r.field(), Ok(Some((3, _)))) && r.is_empty()
    }

    /// Decodes a message. Returns `None` for a kind of message that only newer releases know.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Option<(Self, Option<Extension>)>, DecodeError> {
        let mut fields = Reader::new(bytes);
        let Some((tag, mut r)) = fields.field()? else {
            return Ok(None);
        };

        let mut message = match tag {
            1 => Self::Cells(get_records(&mut r)?),
            3 => {
                let number = fixed(&mut r)?;
                let count = r.small::<usize>("slices")?;
                if count > SLICES_MAX {
                    return Err(DecodeError::TooLong);
                }

                let mut slices = Vec::new();
                for _ in 0..count {
                    let resolution = get_resolution(&mut r)?;
                    slices.push((resolution, r.small("from")?, r.small("to")?));
                }

                let mut names = Vec::new();
                while !r.is_empty() {
                    names.push(fixed(&mut r)?);
                }
                Self::Request(number, slices, names)
            }
            4 => Self::Response(fixed(&mut r)?, get_records(&mut r)?),
            _ => return Ok(None),
        };

        let records = match &mut message {
            Self::Cells(records) | Self::Response(_, records) => &mut records[..],
            Self::Request(..) => &mut [],
        };
        let Some((EXTENSION, r)) = fields.field()? else {
            return Ok(Some((message, None)));
        };

        let extension = Extension::get(r, records)?;
        Ok(Some((message, Some(extension))))
    }
}

/// Encodes records. Consecutive records with the same name and resolution share one header.
fn put_records(w: &mut Writer, records: &[Record]) {
    for same in records.chunk_by(|a, b| (a.name, a.resolution) == (b.name, b.resolution)) {
        w.raw(&same[0].name.to_le_bytes());
        w.number(same[0].resolution as u64);
        w.number(same.len() as u64);
        for record in same {
            w.number(u64::from(record.period));
            w.raw(&record.cell.encode(record.resolution, record.period));
        }
    }
}

fn get_records(r: &mut Reader<'_>) -> Result<Vec<Record>, DecodeError> {
    let mut records = Vec::new();
    while !r.is_empty() {
        let name = fixed(r)?;
        let resolution = get_resolution(r)?;
        for _ in 0..r.number()? {
            let period = r.small("period")?;
            let bytes: &[u8; BYTES] = r
                .raw(BYTES)?
                .try_into()
                .expect("the slice has the size of a cell");
            records.push(Record {
                name,
                resolution,
                period,
                cell: Cell::decode(resolution, period, bytes),
            });
        }
    }
    Ok(records)
}

/// Encodes the slowest checks of the records that have one, each after the index of its record.
fn put_slowest(w: &mut Writer, records: &[Record]) {
    for (index, record) in records.iter().enumerate() {
        if record.cell.slowest != Slowest::NONE {
            w.number(index as u64);
            w.raw(&record.cell.slowest.0);
        }
    }
}

fn get_slowest(r: &mut Reader<'_>, records: &mut [Record]) -> Result<(), DecodeError> {
    while !r.is_empty() {
        let index = r.small::<usize>("record")?;
        let record = records.get_mut(index).ok_or(DecodeError::TooLong)?;
        record
            .cell
            .slowest
            .0
            .copy_from_slice(r.raw(slowest::BYTES)?);
    }
    Ok(())
}

fn get_resolution(r: &mut Reader<'_>) -> Result<Resolution, DecodeError> {
    let resolution = r.small::<usize>("resolution")?;
    Resolution::ALL
        .get(resolution)
        .copied()
        .ok_or(DecodeError::TooLong)
}

pub(crate) fn fixed(r: &mut Reader<'_>) -> Result<u64, DecodeError> {
    let bytes = r.raw(8)?.try_into().expect("the slice has eight bytes");
    Ok(u64::from_le_bytes(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn extension() -> Extension {
        Extension {
            number: 1,
            session: 2,
            wall: Wall(3),
            offset: -4,
            copied: Some(0),
            gap: Some((Wall(12), Wall(13))),
            can_repair: true,
            digests: vec![(5, [6, 7, 8, 9])],
            wanted: vec![(10, Resolution::Days)],
            incomplete: vec![11],
        }
    }

    fn messages() -> Vec<Message> {
        let record = |name, resolution, period| Record {
            name,
            resolution,
            period,
            cell: Cell {
                up_ms: 1_000,
                down_ms: 2_000,
                is_partial: name == 2,
                steps: [crate::Step::of(base::Duration::from_hours(name)); 5],
                slowest: Slowest([u8::from(period == 6); slowest::BYTES]),
                ..Cell::default()
            },
        };
        let records = vec![
            record(1, Resolution::Hours, 5),
            record(1, Resolution::Hours, 6),
            record(2, Resolution::Weeks, 6),
        ];
        vec![
            Message::Cells(records.clone()),
            Message::Request(9, vec![(Resolution::Days, 1, 30)], vec![5, 6]),
            Message::Response(7, records),
        ]
    }

    #[test]
    fn decoding_restores_every_known_kind_of_message_and_skips_an_unknown_kind() {
        for message in messages() {
            let bytes = message.encode_with(&extension());
            assert_eq!(
                Message::decode(&bytes),
                Ok(Some((message, Some(extension()))))
            );
        }
        let mut w = Writer::new();
        w.field_bytes(9, b"of tomorrow");
        assert_eq!(Message::decode(&w.finish()), Ok(None));
    }

    #[test]
    fn every_extension_says_that_the_sender_keeps_a_ledger() {
        let mut w = Writer::new();
        Extension::default().put(&mut w, &[]);
        assert!(w.finish()[5..].starts_with(&[7, 0]));
    }

    #[test]
    fn decoding_corrupt_bytes_never_panics() {
        let mut rng = base::Rng::new(4);
        for message in messages() {
            let bytes = message.encode_with(&extension());
            for len in 0..bytes.len() {
                let _ = Message::decode(&bytes[..len]);
            }
            for _ in 0..20_000 {
                let mut broken = bytes.clone();
                let at = rng.below(bytes.len() as u64) as usize;
                broken[at] = rng.below(256) as u8;
                let _ = Message::decode(&broken);
            }
        }
    }
}
