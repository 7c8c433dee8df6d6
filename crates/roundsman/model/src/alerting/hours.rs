//! The hours during which a sink receives new alerts.

use std::fmt;
use std::sync::Arc;

use base::Wall;

const MINUTE_MS: i64 = 60_000;
/// Hours repeat weekly, but a clock change can skip them once.
const SEARCHED_MINUTES: i64 = 15 * 24 * 60;

/// A weekly schedule in whole minutes. It is a function of the time, so it holds after any step of the clock.
#[derive(Clone)]
pub struct Hours {
    text: Arc<str>,
    includes: Arc<dyn Fn(Wall) -> bool + Send + Sync>,
}

impl Hours {
    /// `text` describes and identifies the pure function `includes`. The config parser supplies both,
    /// because the pure crates have no time zones.
    pub fn new(text: &str, includes: impl Fn(Wall) -> bool + Send + Sync + 'static) -> Self {
        Self {
            text: text.into(),
            includes: Arc::new(includes),
        }
    }

    #[must_use]
    pub fn includes(&self, at: Wall) -> bool {
        (self.includes)(at)
    }

    /// The next time at which any hours can begin or end.
    #[must_use]
    pub const fn next_minute(now: Wall) -> Wall {
        minute(now, 1)
    }

    /// When the hours begin; `None` inside them.
    #[must_use]
    pub fn closed_until(&self, now: Wall) -> Option<Wall> {
        let mut minutes = (0..SEARCHED_MINUTES).map(|n| minute(now, n));
        minutes.find(|at| self.includes(*at)).filter(|at| *at > now)
    }

    /// The end of the last minute inside the hours, if that is after `since`.
    #[must_use]
    pub fn last_end(&self, since: Wall, now: Wall) -> Option<Wall> {
        let ends = (0..SEARCHED_MINUTES).map(|n| minute(now, -n));
        ends.take_while(|end| *end > since)
            .find(|end| self.includes(minute(*end, -1)))
    }
}

/// The start of the minute that is `offset` minutes after that of `at`.
const fn minute(at: Wall, offset: i64) -> Wall {
    Wall((at.0.div_euclid(MINUTE_MS) + offset).saturating_mul(MINUTE_MS))
}

impl fmt::Display for Hours {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl fmt::Debug for Hours {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl PartialEq for Hours {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for Hours {}
