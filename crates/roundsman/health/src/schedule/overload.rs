//! Finds out whether a node keeps up with its checks, and how much capacity it lacks.
//!
//! The node counts its started and skipped checks in *windows* of [`OVERLOAD_WINDOW`]. For example,
//! with 200 started and 100 skipped checks, it needs 50% more capacity.
//!
//! A scheduled check is skipped if the target's previous check is still queued, or has only just
//! left the queue. A probe for a peer's vote request also counts as skipped if it starts too late
//! for the vote.

use base::{Duration, Time};

use crate::timing::OVERLOAD_WINDOW;

/// Overload is reported or cleared only after this many consecutive windows give the same result, because
/// even a short burst can span two windows.
const WINDOWS: u8 = 4;
/// A capacity shortage below this percentage is not reported.
const TOLERATED_PERCENT: u64 = 5;

/// Whether a node keeps up with its checks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Load {
    /// There is nothing to report, because no window has just ended or too few agree.
    Undecided,
    KeepsUp,
    /// The node is overloaded. The text says by how much, and what to do.
    Overloaded(String),
}

/// Counts the skipped checks of the current window.
#[derive(Debug, Default)]
pub(super) struct Overload {
    /// When the window began, and how many checks had been started by then.
    began: Option<(Time, u64)>,
    skipped: u64,
    /// The concurrency limit, if checks have waited for it in this window.
    limit_reached: Option<u32>,
    had_shortage: bool,
    /// How many windows in a row have had the same result.
    windows_in_a_row: u8,
}

impl Overload {
    pub(super) const fn count_skipped(&mut self) {
        self.skipped += 1;
    }

    /// Ends the current window if its time is over, and returns whether the node keeps up.
    ///
    /// `started` is the total number of checks started so far. `limit` is the concurrency limit, if
    /// checks are waiting for it.
    pub(super) fn review(&mut self, now: Time, started: u64, limit: Option<u32>) -> Load {
        self.limit_reached = self.limit_reached.or(limit);
        let Some(window) = self.end_window_if_over(now, started) else {
            return Load::Undecided;
        };

        if window.has_shortage() != self.had_shortage {
            self.had_shortage = window.has_shortage();
            self.windows_in_a_row = 0;
        }
        self.windows_in_a_row = self.windows_in_a_row.saturating_add(1);

        if self.windows_in_a_row < WINDOWS {
            Load::Undecided
        } else if window.has_shortage() {
            Load::Overloaded(window.describe_shortage())
        } else {
            Load::KeepsUp
        }
    }

    /// If the current window is over, returns its counts and begins the next one.
    fn end_window_if_over(&mut self, now: Time, started: u64) -> Option<Window> {
        let (began, started_before) = *self.began.get_or_insert((now, started));
        let length = now.since(began);
        if length < OVERLOAD_WINDOW {
            return None;
        }

        self.began = Some((now, started));
        Some(Window {
            length,
            started: started - started_before,
            skipped: std::mem::take(&mut self.skipped),
            limit_reached: self.limit_reached.take(),
        })
    }
}

struct Window {
    length: Duration,
    started: u64,
    skipped: u64,
    /// The concurrency limit, if checks have waited for it.
    limit_reached: Option<u32>,
}

impl Window {
    /// How much more capacity the skipped checks would have needed.
    fn missing_percent(&self) -> u64 {
        (self.skipped * 100).div_ceil(self.started.max(1))
    }

    fn has_shortage(&self) -> bool {
        self.missing_percent() >= TOLERATED_PERCENT
    }

    /// Tells the operator how large the shortage is, and what to do about it.
    fn describe_shortage(&self) -> String {
        let remedy = match self.limit_reached {
            Some(limit) => format!(
                "it allows {limit} concurrent checks, so raise the file descriptor limit, \
                 shorten timeouts or add a node"
            ),
            None => "give it more CPU time or add a node".to_owned(),
        };
        format!(
            "it needs {}% more capacity: {} of {} checks in {} s were skipped; {remedy}",
            self.missing_percent(),
            self.skipped,
            self.started + self.skipped,
            self.length.as_secs()
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs one window for each element of `windows`, with that many skipped checks and 200 started checks.
    /// Returns the result of `review` for each window.
    fn reports(windows: &[u64]) -> Vec<Load> {
        let mut overload = Overload::default();
        assert_eq!(overload.review(Time::ZERO, 0, None), Load::Undecided);
        let each = (1..).zip(windows).map(|(n, skipped)| {
            (0..*skipped).for_each(|_| overload.count_skipped());
            overload.review(
                Time::ZERO + OVERLOAD_WINDOW * n,
                200 * u64::from(n),
                Some(64),
            )
        });
        each.collect()
    }

    #[test]
    fn the_overload_warning_changes_only_after_four_consecutive_windows_agree() {
        let reports = reports(&[100, 100, 100, 100, 0, 0, 0, 0]);
        let Load::Overloaded(warning) = &reports[3] else {
            panic!("no warning in {reports:?}");
        };
        assert!(warning.starts_with("it needs 50% more capacity: 100 of 300 checks in 10 s"));
        assert!(warning.contains("64 concurrent checks"));
        assert_eq!([&reports[2], &reports[6]], [&Load::Undecided; 2]);
        assert_eq!(reports[7], Load::KeepsUp);
    }

    #[test]
    fn brief_or_slight_overload_is_not_reported() {
        let reports = reports(&[0, 500, 500, 500, 0, 8, 8, 8, 8]);
        assert!(
            !reports
                .iter()
                .any(|load| matches!(load, Load::Overloaded(_)))
        );
    }
}
