//! What one page has sent to one sink. Copies of a record can be merged in any order.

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

/// The replicated state of a subscription.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    /// Earlier updates are neither sent nor listed.
    pub(super) since: Wall,
    /// The updates that were sent, by ID, each with the time at which it was posted.
    pub(super) posts: BTreeMap<u64, Wall>,
    /// The periods of maintenance that were announced or withdrawn.
    pub(super) periods: BTreeMap<Span, Announcement>,
    pub(super) attempt: Attempt,
    /// When the sink last accepted a bulletin.
    pub delivered: Option<Wall>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Announcement {
    /// Grows with each message, and is odd while the period is announced.
    pub(super) count: u32,
    pub(super) window: u64,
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
    pub(super) const fn includes(self, period: &Planned) -> bool {
        self.is_announced() && self.parts == period.parts
    }

    pub(super) const fn is_announced(self) -> bool {
        self.count % 2 == 1
    }
}

/// The latest result.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Attempt {
    pub(super) serial: u64,
    /// The bulletin.
    pub(super) id: u64,
    pub(super) failures: u32,
    /// In whole seconds.
    pub(super) pause: Duration,
    pub(super) reached: Vec<u64>,
    /// The time of the first failure since a delivery, and the latest error.
    pub(super) failure: Option<(Wall, Arc<str>)>,
}

impl Attempt {
    /// The progress of the bulletin `id`.
    pub(super) fn progress_of(&self, id: u64) -> Self {
        if self.id == id {
            self.clone()
        } else {
            Self::default()
        }
    }
}

impl Record {
    /// Treats what the page showed at `since` as sent.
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

    pub(super) fn count(&self, span: Span) -> u32 {
        self.periods
            .get(&span)
            .map_or(0, |announcement| announcement.count)
    }

    /// Merges another node's copy into this one. Each part keeps the greater value, so the order of
    /// merges does not matter.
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
        }
        self.posts.retain(|_, at| *at >= self.since);
    }

    /// Drops the periods that have ended before `since`. If too many remain, drops those that end first.
    fn trim_periods(&mut self) {
        let mut spans = Vec::from_iter(self.periods.keys().copied());
        spans.sort_unstable_by_key(|&(from, until)| (until, from));

        let ended = spans.partition_point(|(_, until)| *until < self.since);
        let excess = spans.len().saturating_sub(PERIODS_MAX);
        for span in &spans[..ended.max(excess)] {
            self.periods.remove(span);
        }
    }

    /// The stored form. Each part is a numbered field, which an older release skips if it does not know it.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut w = Writer::new();
        let attempt = &self.attempt;
        w.field(1, |w| w.signed(self.since.0));
        for (id, at) in &self.posts {
            w.field(2, |w| {
                w.number(*id);
                w.signed(at.0);
            });
        }
        for ((from, until), announcement) in &self.periods {
            w.field(3, |w| {
                w.signed(from.0);
                w.signed(until.0);
                w.number(announcement.count.into());
                w.number(announcement.window);
                w.number(announcement.parts.into());
            });
        }

        w.field(4, |w| {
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
            w.field(5, |w| {
                w.signed(since.0);
                w.bytes(why.as_bytes());
            });
        }
        if let Some(at) = self.delivered {
            w.field(6, |w| w.signed(at.0));
        }
        w.finish()
    }

    /// The inverse of [`Self::encode`].
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut r = Reader::new(bytes);
        let mut record = Self::default();
        while let Some((tag, mut field)) = r.field()? {
            let attempt = &mut record.attempt;
            match tag {
                1 => record.since = Wall(field.signed()?),
                2 => {
                    record.posts.insert(field.number()?, Wall(field.signed()?));
                }
                3 => {
                    let span = (Wall(field.signed()?), Wall(field.signed()?));
                    let announcement = Announcement {
                        count: field.small("count")?,
                        window: field.number()?,
                        parts: field.small("parts")?,
                    };
                    record.periods.insert(span, announcement);
                }
                4 => {
                    attempt.serial = field.number()?;
                    attempt.id = field.number()?;
                    attempt.failures = field.small("failures")?;
                    attempt.pause = Duration::from_secs(field.small::<u32>("pause")?.into());
                    while !field.is_empty() {
                        attempt.reached.push(field.number()?);
                    }
                }
                5 => attempt.failure = Some((Wall(field.signed()?), field.text()?.into())),
                6 => record.delivered = Some(Wall(field.signed()?)),
                _ => {}
            }
        }
        Ok(record)
    }
}
