//! How much of a window was observed, and whether pages, badges and tables mention it.

use history::ledger::{Caveat, Tally};

/// A partial result is mentioned if less than this percentage was observed.
const ENOUGH: f64 = 99.0;

/// How much is known about a window.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Coverage {
    /// Data of the window is known to be missing.
    pub is_partial: bool,
    /// The observed share, truncated to two decimals. `None` without data, or if the reader may lack recorded
    /// data or an outage.
    pub percent: Option<f64>,
}

impl Coverage {
    /// The coverage of a history that could not be read.
    pub const UNKNOWN: Self = Self {
        is_partial: true,
        percent: None,
    };

    /// The coverage of the time that `tally` adds up.
    #[must_use]
    pub fn of(tally: &Tally) -> Self {
        let observed = tally.with.observed;
        let hundredths = (observed * 10_000).checked_div(observed + tally.unobserved);
        let is_certain = !tally.caveats.contains(Caveat::SilentReplica);
        Self {
            is_partial: tally.is_partial(),
            percent: hundredths
                .filter(|_| is_certain)
                .map(|it| it as f64 / 100.0),
        }
    }

    /// Whether so much is missing that a figure of this window needs a remark.
    #[must_use]
    pub fn matters(self) -> bool {
        self.is_partial && self.percent.is_none_or(|percent| percent < ENOUGH)
    }

    /// The one of two that deserves a remark more.
    #[must_use]
    pub fn worse(self, other: Self) -> Self {
        if other.matters() && (!self.matters() || other.percent < self.percent) {
            other
        } else {
            self
        }
    }

    /// Appends "(97 % observed)" to a figure if that matters, or "(partial)" if the share is not known.
    #[must_use]
    pub fn marked(self, text: String) -> String {
        match self.percent {
            _ if !self.matters() => text,
            None => text + " (partial)",
            Some(..1.0) => text + " (under 1 % observed)",
            Some(percent) => format!("{text} ({} % observed)", percent.floor()),
        }
    }
}
