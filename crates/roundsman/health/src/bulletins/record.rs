//! The replicated record of a subscription, and its encoding.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::wire::{DecodeError, Reader, Writer};
use base::{Duration, Wall};
use model::Private;

use super::{Planned, Span};

// With these limits, a record fits an item.
const POSTS_MAX: usize = 1_000;
pub(super) const PERIODS_MAX: usize = 600;
const REACHED_MAX: usize = 500;
const ERROR_MAX: usize = 1_000;

/// The tags of the stored fields.
mod tag {
    pub(super) const SINCE: u64 = 1;
    pub(super) const POST: u64 = 2;
    pub(super) const PERIOD: u64 = 3;
    pub(super) const ATTEMPT: u64 = 4;
    pub(super) const FAILURE: u64 = 5;
    pub(super) const DELIVERED: u64 = 6;
}

/// What one status page has sent to one sink, and the result of the latest attempt.
///
/// Any node may send, so each keeps a copy and merges the others' into it. It is stored as one
/// item, whose size is limited.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    /// Earlier updates are not sent. It never decreases, so no reading of a clock may advance it.
    pub(super) since: Wall,
    /// The updates that were sent, by ID, each with the time at which it was posted.
    pub(super) posts: BTreeMap<u64, Wall>,
    pub(super) periods: BTreeMap<Span, Announcement>,
    pub(super) attempt: Attempt,
    /// When the sink last accepted a bulletin.
    pub delivered: Option<Wall>,
}

/// What subscribers were last told about one period. In a merge, the greater `count` wins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Announcement {
    /// Grows with each message, and is odd while the period is announced.
    pub(super) count: u32,
    pub(super) window: u64,
    /// How many windows had these times when the period was announced.
    pub(super) parts: u32,
}

impl Announcement {
    pub(super) const fn of(period: &Planned, count: u32) -> Self {
        Self {
            count,
            window: period.window,
            parts: period.parts,
        }
    }

    /// Whether `period` is announced in its current form.
    pub(super) const fn is_up_to_date(self, period: &Planned) -> bool {
        self.is_announced() && self.parts == period.parts
    }

    pub(super) const fn is_announced(self) -> bool {
        self.count % 2 == 1
    }
}

/// The result of the latest attempt by any node to send a bulletin.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Attempt {
    /// Counts the attempts at all bulletins. In a merge, the greater number wins.
    pub(super) serial: u64,
    pub(super) id: u64,
    /// How often this bulletin has failed.
    pub(super) failures: u32,
    /// The wait before the next attempt, in whole seconds.
    pub(super) pause: Duration,
    /// The recipients that have this bulletin already.
    pub(super) reached: Vec<u64>,
    /// The time of the first failure since a delivery, and the latest error.
    pub(super) failure: Option<(Wall, Arc<str>)>,
}

impl Attempt {
    pub(super) fn if_for_bulletin_or_default(&self, id: u64) -> Self {
        if self.id == id {
            self.clone()
        } else {
            Self::default()
        }
    }
}

impl Record {
    /// The first record of a subscription that began at `since`. The periods whose windows were
    /// written before then, or at an unknown time, count as announced.
    pub(super) fn new(since: Wall, periods: &[Planned]) -> Self {
        let known = periods.iter().filter(|period| period.written < Some(since));
        let announced = |period: &Planned| (period.span, Announcement::of(period, 1));
        let mut record = Self {
            since,
            periods: known.map(announced).collect(),
            ..Self::default()
        };
        record.trim();
        record
    }

    /// Since when deliveries have failed, and the latest error.
    #[must_use]
    pub fn failure(&self) -> Option<(Wall, Private)> {
        let (since, why) = self.attempt.failure.clone()?;
        Some((since, why.into()))
    }

    /// The periods that were announced or withdrawn, and end after `wall`.
    pub(super) fn unended_periods(
        &self,
        wall: Wall,
    ) -> impl Iterator<Item = (&Span, &Announcement)> {
        self.periods
            .iter()
            .filter(move |((_, until), _)| *until > wall)
    }

    /// The [`Announcement::count`] of a period; 0 if nothing was sent about it.
    pub(super) fn count(&self, span: Span) -> u32 {
        self.periods
            .get(&span)
            .map_or(0, |announcement| announcement.count)
    }

    /// Each part keeps the greater value, so the order of merges does not matter.
    pub(super) fn merge(&mut self, other: &Self) {
        self.since = self.since.max(other.since);
        self.delivered = self.delivered.max(other.delivered);

        for (id, at) in &other.posts {
            let own = self.posts.entry(*id).or_insert(*at);
            *own = (*own).max(*at);
        }
        for (span, announcement) in &other.periods {
            let own = self.periods.entry(*span).or_default();
            *own = (*own).max(*announcement);
        }

        if other.attempt > self.attempt {
            self.attempt = other.attempt.clone();
        }
        self.trim();
    }

    /// Applies the limits without a clock, so that all nodes get the same result.
    pub(super) fn trim(&mut self) {
        self.trim_posts();
        self.trim_periods();

        self.attempt.reached.truncate(REACHED_MAX);
        if let Some((_, why)) = &mut self.attempt.failure {
            *why = Arc::from(&why[..why.floor_char_boundary(ERROR_MAX)]);
        }
    }

    /// Keeps the newest updates. `since` moves past the others, so that they are not sent again.
    fn trim_posts(&mut self) {
        let mut times = Vec::from_iter(self.posts.values().copied());
        times.sort_unstable();
        if let Some(newest_dropped) = times.iter().rev().nth(POSTS_MAX) {
            self.since = self.since.max(Wall(newest_dropped.0 + 1));
            self.posts.retain(|_, at| *at > *newest_dropped);
        }
    }

    /// If there are too many periods, drops those that end first.
    fn trim_periods(&mut self) {
        let mut spans = Vec::from_iter(self.periods.keys().copied());
        spans.sort_unstable_by_key(|&(from, until)| (until, from));

        let excess = spans.len().saturating_sub(PERIODS_MAX);
        for span in &spans[..excess] {
            self.periods.remove(span);
        }
    }

    /// Each part is a numbered field, so that a reader can skip unknown parts.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut w = Writer::new();
        let attempt = &self.attempt;
        w.field(tag::SINCE, |w| w.signed(self.since.0));
        for (id, at) in &self.posts {
            w.field(tag::POST, |w| {
                w.number(*id);
                w.signed(at.0);
            });
        }
        for ((from, until), announcement) in &self.periods {
            w.field(tag::PERIOD, |w| {
                w.signed(from.0);
                w.signed(until.0);
                w.number(announcement.count.into());
                w.number(announcement.window);
                w.number(announcement.parts.into());
            });
        }

        w.field(tag::ATTEMPT, |w| {
            w.number(attempt.serial);
            w.number(attempt.id);
            w.number(attempt.failures.into());
            w.number(attempt.pause.as_secs());
            attempt
                .reached
                .iter()
                .for_each(|recipient| w.number(*recipient));
        });
        if let Some((since, why)) = &attempt.failure {
            w.field(tag::FAILURE, |w| {
                w.signed(since.0);
                w.bytes(why.as_bytes());
            });
        }
        if let Some(at) = self.delivered {
            w.field(tag::DELIVERED, |w| w.signed(at.0));
        }
        w.finish()
    }

    /// Skips any fields of newer releases.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut r = Reader::new(bytes);
        let mut record = Self::default();
        while let Some((tag, mut field)) = r.field()? {
            let attempt = &mut record.attempt;
            match tag {
                tag::SINCE => record.since = Wall(field.signed()?),
                tag::POST => {
                    record.posts.insert(field.number()?, Wall(field.signed()?));
                }
                tag::PERIOD => {
                    let span = (Wall(field.signed()?), Wall(field.signed()?));
                    let announcement = Announcement {
                        count: field.small("count")?,
                        window: field.number()?,
                        parts: field.small("parts")?,
                    };
                    record.periods.insert(span, announcement);
                }
                tag::ATTEMPT => {
                    attempt.serial = field.number()?;
                    attempt.id = field.number()?;
                    attempt.failures = field.small("failures")?;
                    attempt.pause = Duration::from_secs(field.small::<u32>("pause")?.into());
                    while !field.is_empty() {
                        attempt.reached.push(field.number()?);
                    }
                }
                tag::FAILURE => {
                    attempt.failure = Some((Wall(field.signed()?), field.text()?.into()))
                }
                tag::DELIVERED => record.delivered = Some(Wall(field.signed()?)),
                _ => {}
            }
        }
        Ok(record)
    }
}
