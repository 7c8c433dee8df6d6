//! The facts that the ledger stores, and their encoding.
//!
//! A record is a tagged field, and readers skip unknown tags and appended values. Its times are relative to
//! its chunk. Titles, groups and labels are spelled out once in each chunk, and then referred to by number.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use base::Wall;
use base::wire::{DecodeError, Reader, Writer};

use super::roster::{Membership, PageEvent, Rename};
use super::{Caveats, Month, Span};
use crate::message::fixed;
use crate::name_of;

/// What a target's owner observes. Time without a phase is unobserved.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// Up, outside maintenance.
    Up,
    /// Up in maintenance.
    MaintenanceUp,
    /// Down in maintenance.
    MaintenanceDown,
    /// Down, outside maintenance.
    Down,
}

impl Phase {
    /// All phases. Where two nodes disagree, as across a partition, the later one in this list counts.
    pub const ALL: [Self; 4] = [
        Self::Up,
        Self::MaintenanceUp,
        Self::MaintenanceDown,
        Self::Down,
    ];

    pub(super) const fn is_down(self) -> bool {
        matches!(self, Self::Down | Self::MaintenanceDown)
    }
}

/// Whether a target is expected to have results.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Activity {
    /// It is, so time without a result is unchecked.
    Active,
    Paused,
    /// It has not had its first result.
    New,
}

/// What a report needs to know of a target's definition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Profile {
    /// The permanent name.
    pub name: Arc<str>,
    /// The displayed title, if it is not the name.
    pub title: Option<Arc<str>>,
    pub group: Option<Arc<str>>,
    pub labels: Box<[(Arc<str>, Arc<str>)]>,
    /// The interval plus the timeout, in milliseconds.
    pub pace_ms: u32,
    pub activity: Activity,
    /// Whether the target is checked from each zone, and is down if it is down from any.
    pub follows_any_zone: bool,
}

impl Profile {
    #[must_use]
    pub fn named(name: Arc<str>) -> Self {
        Self {
            name,
            title: None,
            group: None,
            labels: Box::default(),
            pace_ms: 0,
            activity: Activity::Active,
            follows_any_zone: false,
        }
    }
}

/// How much of each [`Profile`] a reader needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Texts {
    /// Everything, to select and group targets.
    Kept,
    /// No names, groups or labels. They are most of the cost of reading.
    Skipped,
}

/// The totals of a span whose single changes are not stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Summary {
    /// The milliseconds in each [`Phase`].
    pub millis: [i64; 4],
    /// The outages that overlap the span.
    pub outages: u32,
    /// Those of `outages` with downtime outside maintenance.
    pub unplanned: u32,
    /// Whether the span begins in an outage.
    pub begins_down: bool,
    /// Whether the span ends in an outage.
    pub ends_down: bool,
    /// It was derived from the buckets, and counts only where no owner has a record.
    pub is_converted: bool,
    /// Why the totals are incomplete.
    pub caveats: Caveats,
}

impl Summary {
    /// Whether it has no outage, or lies within one.
    pub(super) const fn is_one_state(&self) -> bool {
        self.outages == 0 || self.outages == 1 && self.begins_down && self.ends_down
    }
}

/// How far a log reaches in a month: its writer had written `chunks` chunks, and still ran at `until`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mark {
    pub(super) log: u64,
    pub(super) month: Month,
    pub(super) chunks: u32,
    pub(super) until: Wall,
}

impl Mark {
    pub(super) fn put(self, w: &mut Writer) {
        w.raw(&self.log.to_le_bytes());
        w.number(self.month.0.into());
        w.number(self.chunks.into());
        w.signed(self.until.0);
    }

    pub(super) fn get(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            log: fixed(r)?,
            month: Month(r.small("month")?),
            chunks: r.small("chunks")?,
            until: time(r, Wall(0))?,
        })
    }
}

/// One fact. Targets are identified by the hashes of their names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// Another log reaches this far.
    Mark(Mark),
    /// The checksum of all targets' profiles at this time.
    Checksum(Wall, u64),
    /// A process without a ledger ran at the first time, and until the second one if that is known.
    Older(Wall, Option<Wall>),
    /// The history of the [`Self::Older`] record with this first time has been converted.
    Converted(Wall),
    /// From now on, the log's node does or does not lack a majority of its cluster.
    CutOff(Wall, bool),
    /// The list of targets with this time only repeats the previous month's last list that its writer knew.
    Repeat(Wall),
    /// A target is in this phase from now on, for as long as the log runs.
    Phase(u64, Wall, Option<Phase>),
    /// A target's totals in a span.
    Summary(u64, Span, Box<Summary>),
    /// A target has this profile from now on.
    Define(Wall, Arc<Profile>),
    /// Like [`Self::Define`], but only if the target is not defined at that time.
    Assume(Wall, Arc<Profile>),
    Delete(u64, Wall),
    /// No target exists except those that are defined at this time or later.
    Reset(Wall),
    /// From now on, the log's node keeps the list of targets with this checksum, or none.
    Holds(Wall, Option<u64>),
    /// The zone of the log's node.
    Zone(Arc<str>),
    /// A target belongs to a service of a status page.
    Membership(Box<Membership>),
    /// A service of a status page has a new name.
    Rename(Box<Rename>),
    /// The status page with this name was deleted, or exists again.
    Page(Wall, Arc<str>, PageEvent),
    /// Like [`Self::Converted`], for the checks of single zones.
    ZonesConverted(Wall),
}

/// The last tag of the records that the index reads. They precede the others in a chunk.
const INDEXED: u64 = 6;
/// The tags of the other records that the index reads. They have chunks of their own.
const SEPARATE: RangeInclusive<u64> = 19..=22;
/// Times are limited to this, which is past the year 10,000, so that no calculation overflows.
const WALL_MAX: i64 = 1 << 48;

pub(super) fn time(r: &mut Reader<'_>, base: Wall) -> Result<Wall, DecodeError> {
    Ok(Wall(r.signed()?.saturating_add(base.0).clamp(0, WALL_MAX)))
}

#[derive(Debug, Default)]
pub(super) struct Encoder {
    texts: BTreeMap<Arc<str>, u64>,
}

impl Encoder {
    pub(super) fn put(&mut self, w: &mut Writer, base: Wall, record: &Record) {
        let of_target = |w: &mut Writer, name: u64, at: i64| {
            w.raw(&name.to_le_bytes());
            w.signed(at - base.0);
        };

        match record {
            Record::Mark(mark) => w.field(1, |w| mark.put(w)),
            Record::Checksum(at, sum) => w.field(2, |w| of_target(w, *sum, at.0)),
            Record::Older(at, until) => w.field(3, |w| {
                w.signed(at.0 - base.0);
                until.iter().for_each(|it| w.signed(it.0 - base.0));
            }),
            Record::Converted(at) => w.field(4, |w| w.signed(at.0 - base.0)),
            Record::CutOff(at, is_cut_off) => w.field(5, |w| {
                w.signed(at.0 - base.0);
                w.number((*is_cut_off).into());
            }),
            Record::Repeat(at) => w.field(6, |w| w.signed(at.0 - base.0)),
            Record::Phase(name, at, phase) => {
                w.field(phase.map_or(11, |it| 7 + it as u64), |w| {
                    of_target(w, *name, at.0)
                });
            }
            Record::Summary(name, span, it) => w.field(12, |w| {
                of_target(w, *name, span.from);
                w.signed(span.length());
                it.millis.iter().for_each(|millis| w.signed(*millis));
                let flags = [it.begins_down, it.ends_down, it.is_converted];
                w.number(flags.iter().rfold(0, |all, it| all << 1 | u64::from(*it)));
                w.number(it.outages.into());
                w.number(it.unplanned.into());
                w.number(it.caveats.0.into());
            }),
            Record::Define(at, it) => w.field(13, |w| self.profile(w, at.0 - base.0, it)),
            Record::Assume(at, it) => w.field(14, |w| self.profile(w, at.0 - base.0, it)),
            Record::Delete(name, at) => w.field(15, |w| of_target(w, *name, at.0)),
            Record::Reset(at) => w.field(16, |w| w.signed(at.0 - base.0)),
            Record::Holds(at, sum) => w.field(17, |w| {
                w.signed(at.0 - base.0);
                sum.iter().for_each(|it| w.raw(&it.to_le_bytes()));
            }),
            Record::Zone(zone) => w.field(18, |w| w.bytes(zone.as_bytes())),
            Record::Membership(it) => w.field(19, |w| it.put(w)),
            Record::Rename(it) => w.field(20, |w| it.put(w)),
            Record::Page(at, page, event) => w.field(21, |w| {
                w.signed(at.0 - base.0);
                w.bytes(page.as_bytes());
                w.number(*event as u64);
            }),
            Record::ZonesConverted(at) => w.field(22, |w| w.signed(at.0 - base.0)),
        }
    }

    fn profile(&mut self, w: &mut Writer, at: i64, profile: &Profile) {
        w.signed(at);
        w.bytes(profile.name.as_bytes());
        w.number(profile.activity as u64);
        w.number(profile.pace_ms.into());
        self.text(w, profile.title.as_ref());
        self.text(w, profile.group.as_ref());
        w.number(profile.labels.len() as u64);
        for (key, value) in &profile.labels {
            self.text(w, Some(key));
            self.text(w, Some(value));
        }
        if profile.follows_any_zone {
            w.number(1);
        }
    }

    /// Writes 0 for no text, 1 and a new text, or 2 plus the number of an earlier one.
    fn text(&mut self, w: &mut Writer, text: Option<&Arc<str>>) {
        match text.map(|text| (text, self.texts.get(text))) {
            None => w.number(0),
            Some((_, Some(number))) => w.number(2 + number),
            Some((text, None)) => {
                w.number(1);
                w.bytes(text.as_bytes());
                self.texts.insert(Arc::clone(text), self.texts.len() as u64);
            }
        }
    }
}

#[derive(Debug)]
pub(super) struct Decoder<'a> {
    fields: Reader<'a>,
    base: Wall,
    /// The texts so far; `None` if they are skipped.
    texts: Option<Vec<Arc<str>>>,
}

impl<'a> Decoder<'a> {
    pub(super) const fn new(bytes: &'a [u8], base: Wall) -> Self {
        Self {
            fields: Reader::new(bytes),
            base,
            texts: Some(Vec::new()),
        }
    }

    /// The records that the index needs, without decoding the others.
    pub(super) fn indexed(mut self) -> impl Iterator<Item = Record> {
        std::iter::from_fn(move || {
            let (tag, field) = self.fields.field().ok()?.filter(|it| it.0 <= INDEXED)?;
            self.record(tag, field).ok()?
        })
    }

    /// The indexed records that have chunks of their own, without decoding any other chunk.
    pub(super) fn separate(mut self) -> impl Iterator<Item = Record> {
        std::iter::from_fn(move || {
            let (tag, field) = self
                .fields
                .field()
                .ok()?
                .filter(|it| SEPARATE.contains(&it.0))?;
            self.record(tag, field).ok()?
        })
    }

    /// Each record with the hash of its target, if it has one. Targets that are not `wanted` are left out.
    pub(super) fn select(
        mut self,
        texts: Texts,
        mut wanted: impl FnMut(u64) -> bool,
    ) -> impl Iterator<Item = (Option<u64>, Record)> {
        self.texts = (texts == Texts::Kept).then(Vec::new);
        std::iter::from_fn(move || {
            loop {
                let (tag, field) = self.fields.field().ok()??;
                let target = target_of(tag, field);
                let is_wanted = target.is_none_or(&mut wanted);
                // A later profile may refer to the texts of this one.
                let has_texts = self.texts.is_some() && matches!(tag, 13 | 14);
                if (is_wanted || has_texts)
                    && let Ok(Some(record)) = self.record(tag, field)
                    && is_wanted
                {
                    return Some((target, record));
                }
            }
        })
    }

    fn record(&mut self, tag: u64, mut field: Reader<'_>) -> Result<Option<Record>, DecodeError> {
        let r = &mut field;
        let base = self.base;
        Ok(Some(match tag {
            1 => Record::Mark(Mark::get(r)?),
            2 => {
                let sum = fixed(r)?;
                Record::Checksum(time(r, base)?, sum)
            }
            3 => Record::Older(time(r, base)?, time(r, base).ok()),
            4 => Record::Converted(time(r, base)?),
            5 => Record::CutOff(time(r, base)?, r.number()? != 0),
            6 => Record::Repeat(time(r, base)?),
            7..=11 => {
                let phase = Phase::ALL.get(tag as usize - 7).copied();
                Record::Phase(fixed(r)?, time(r, base)?, phase)
            }
            12 => summary(r, base)?,
            13 => Record::Define(time(r, base)?, self.profile(r)?),
            14 => Record::Assume(time(r, base)?, self.profile(r)?),
            15 => Record::Delete(fixed(r)?, time(r, base)?),
            16 => Record::Reset(time(r, base)?),
            17 => Record::Holds(time(r, base)?, fixed(r).ok()),
            18 => Record::Zone(r.text()?.into()),
            19 => Record::Membership(Box::new(Membership::get(r)?)),
            20 => Record::Rename(Box::new(Rename::get(r)?)),
            21 => Record::Page(time(r, base)?, r.text()?.into(), PageEvent::get(r)?),
            22 => Record::ZonesConverted(time(r, base)?),
            _ => return Ok(None),
        }))
    }

    fn profile(&mut self, r: &mut Reader<'_>) -> Result<Arc<Profile>, DecodeError> {
        let name = r.text()?;
        let name = self.texts.as_ref().map(|_| name.into()).unwrap_or_default();
        let activity = match r.number()? {
            0 => Activity::Active,
            2 => Activity::New,
            _ => Activity::Paused,
        };
        let pace_ms = r.small("pace")?;
        let title = self.text(r)?;
        let group = self.text(r)?;

        let mut labels = Vec::new();
        for _ in 0..r.number()? {
            labels.extend(self.text(r)?.zip(self.text(r)?));
        }

        Ok(Arc::new(Profile {
            name,
            title,
            group,
            labels: labels.into(),
            pace_ms,
            activity,
            follows_any_zone: r.number() == Ok(1),
        }))
    }

    fn text(&mut self, r: &mut Reader<'_>) -> Result<Option<Arc<str>>, DecodeError> {
        let number = r.small::<usize>("text")?;
        let new = (number == 1).then(|| r.text()).transpose()?;
        let Some(texts) = &mut self.texts else {
            return Ok(None);
        };
        texts.extend(new.map(Arc::from));
        Ok(match number {
            0 => None,
            1 => texts.last().cloned(),
            _ => texts.get(number - 2).cloned(),
        })
    }
}

/// The hash of the target that a record is about.
fn target_of(tag: u64, mut field: Reader<'_>) -> Option<u64> {
    match tag {
        7..=12 | 15 => fixed(&mut field).ok(),
        13 | 14 => field.signed().and_then(|_| field.text()).ok().map(name_of),
        _ => None,
    }
}

fn summary(r: &mut Reader<'_>, base: Wall) -> Result<Record, DecodeError> {
    let name = fixed(r)?;
    let from = time(r, base)?;
    let span = Span {
        from: from.0,
        until: time(r, from)?.0,
    };
    let mut millis = [0; 4];
    for millis in &mut millis {
        // Converted downtime was rounded up, so it may exceed its span by some seconds.
        *millis = r.signed()?.clamp(0, span.length() + 60_000);
    }
    let flags = r.number()?;
    let summary = Summary {
        millis,
        begins_down: flags & 1 != 0,
        ends_down: flags & 2 != 0,
        is_converted: flags & 4 != 0,
        outages: r.small("outages")?,
        unplanned: r.small("unplanned")?,
        caveats: Caveats(r.small("caveats")?),
    };
    Ok(Record::Summary(name, span, Box::new(summary)))
}

impl Iterator for Decoder<'_> {
    type Item = Record;

    fn next(&mut self) -> Option<Record> {
        loop {
            let (tag, field) = self.fields.field().ok()??;
            if let Ok(Some(record)) = self.record(tag, field) {
                return Some(record);
            }
        }
    }
}
