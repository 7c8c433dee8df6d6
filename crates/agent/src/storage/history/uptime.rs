//! Computes and formats uptime from a target's history.

use base::{Duration, Wall};
use health::Row;
use health::history::{Cell, Ring, Sum, TargetHistory};

use super::{Coverage, slice};

/// A target's uptime over a window that ends now.
#[derive(Clone, Debug)]
pub struct Uptime {
    /// When the first period of the window begins.
    pub from: Wall,
    /// Now.
    pub until: Wall,
    /// The kind of its periods.
    pub ring: Ring,
    /// The first and the last of them.
    pub periods: (u32, u32),
    /// How much of the window is known.
    pub coverage: Coverage,
    sum: Sum,
}

impl Uptime {
    /// The windows that the UI and the CLI show.
    pub const WINDOWS: [(&'static str, Duration); 6] = [
        ("1h", Duration::from_hours(1)),
        ("24h", Duration::from_hours(24)),
        ("7d", Duration::from_hours(7 * 24)),
        ("30d", Duration::from_hours(30 * 24)),
        ("90d", Duration::from_hours(90 * 24)),
        ("365d", Duration::from_hours(365 * 24)),
    ];

    /// Summarizes the last `over` of `periods`.
    pub fn of(periods: &TargetHistory, over: Duration, now: Wall) -> Self {
        Self::new(None, periods, over, now)
    }

    /// Like [`Self::of`], with a more exact [`Coverage`], because the status tells the target's age.
    pub fn of_target(row: &Row, periods: &TargetHistory, over: Duration, now: Wall) -> Self {
        Self::new(Some(row), periods, over, now)
    }

    fn new(row: Option<&Row>, periods: &TargetHistory, over: Duration, now: Wall) -> Self {
        let (ring, first, last) = slice(over, now);
        let cells = periods.range((ring, first)..=(ring, last));
        Self {
            from: ring.start(first),
            until: now,
            ring,
            periods: (first, last),
            coverage: Coverage::of(row, periods, (ring, first, last), now),
            sum: Sum::of(cells.map(|(_, cell)| *cell)),
        }
    }

    /// The time that the target was up.
    pub const fn up(&self) -> Duration {
        Duration::from_millis(self.sum.up_ms)
    }

    /// The time that the target was down.
    pub const fn down(&self) -> Duration {
        Duration::from_millis(self.sum.down_ms)
    }

    /// The part of the window that was not observed or is excluded.
    pub fn unseen(&self) -> Duration {
        let window = self.until.0.saturating_sub(self.from.0);
        let window = Duration::from_millis(u64::try_from(window).unwrap_or(0));
        window.saturating_sub(self.up() + self.down())
    }

    /// The uptime as a percentage of the observed time; `None` if nothing was observed.
    ///
    /// The value is truncated, so that it is 100 only if there was no downtime.
    pub fn percent(&self) -> Option<f64> {
        percent(self.sum.up_ms, self.sum.down_ms)
    }

    /// The percentage as pages show it: "99.95 %", "99.95 % (97 % observed)" or "–".
    pub fn label(&self) -> String {
        let percent = self.percent().map(format_percent);
        self.coverage
            .marked(percent.unwrap_or_else(|| "–".to_owned()))
    }

    /// The slowest response time of the fastest `rank` percent.
    pub fn latency(&self, rank: u64) -> Option<Duration> {
        self.sum.latency(rank).map(Duration::from_micros)
    }

    /// The Apdex score of the checks.
    pub fn apdex(&self) -> Option<f64> {
        let apdex = self.sum.apdex()?;
        Some((apdex * 100.0).floor() / 100.0)
    }
}

fn percent(up: u64, down: u64) -> Option<f64> {
    let seen = up + down;
    let whole = u128::from(up) * 1_000_000;
    let parts = whole.checked_div(seen.into())?;
    Some(parts as f64 / 10_000.0)
}

/// Formats a percentage with enough digits to distinguish it from 100: "99.998 %", "97.2 %".
#[must_use]
pub fn format_percent(percent: f64) -> String {
    let missing = 100.0 - percent;
    let digits = match missing {
        m if m < 0.000_05 => return "100 %".to_owned(),
        m if m < 0.01 => 4,
        m if m < 0.1 => 3,
        m if m < 10.0 => 2,
        _ => 1,
    };
    let scale = 10_f64.powi(digits);
    // The epsilon keeps floating-point error from lowering the last digit.
    let cut = (percent * scale + 1e-6).floor() / scale;
    format!("{cut:.*} %", digits as usize)
}

/// The uptime of one cell, in percent.
pub fn cell_percent(cell: &Cell) -> Option<f64> {
    percent(cell.up_ms.into(), cell.down_ms.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Wall = Wall(1_760_000_123_456);

    fn up_and_down(ring: Ring, up_ms: u32, down_ms: u32) -> TargetHistory {
        let cell = Cell {
            up_ms,
            down_ms,
            ..Cell::default()
        };
        TargetHistory::from([((ring, ring.period_at(NOW)), cell)])
    }

    /// cdnjs #381, uptime-kuma #1705: "100 %" though there was an outage.
    #[test]
    fn uptime_is_100_percent_only_without_any_outage() {
        let day = Duration::from_hours(24 * 30);
        let whole = Uptime::of(&up_and_down(Ring::Days, 86_400_000, 0), day, NOW);
        assert_eq!(
            whole.percent().map(format_percent).as_deref(),
            Some("100 %")
        );
        let almost = Uptime::of(&up_and_down(Ring::Days, 86_399_900, 100), day, NOW);
        assert_eq!(almost.percent(), Some(99.999_8));
        let words = almost.percent().map(format_percent);
        assert_eq!(words.as_deref(), Some("99.9998 %"));
        for (percent, words) in [
            (99.999, "99.9990 %"),
            (99.95, "99.950 %"),
            (98.765_4, "98.76 %"),
            (0.0, "0.0 %"),
            (50.0, "50.0 %"),
        ] {
            assert_eq!(format_percent(percent), words);
        }
    }

    /// pangolin #3007: a month of green for an instance that was two days old.
    #[test]
    fn time_before_a_target_existed_is_unobserved() {
        let month = Duration::from_hours(24 * 30);
        let young = Uptime::of(&up_and_down(Ring::Days, 540_000, 60_000), month, NOW);
        assert_eq!(young.percent(), Some(90.0));
        assert!(young.unseen() > Duration::from_hours(24 * 29));
        let nothing = Uptime::of(&TargetHistory::new(), month, NOW);
        assert_eq!((nothing.percent(), nothing.latency(50)), (None, None));
    }

    /// kuvasz #219: an outage that began before the window counted whole.
    #[test]
    fn only_the_part_of_an_outage_inside_the_window_counts() {
        let mut periods = TargetHistory::new();
        let hour = Ring::Hours.period_at(NOW);
        for at in hour - 100..=hour {
            let down = Cell {
                down_ms: 3_600_000,
                ..Cell::default()
            };
            periods.insert((Ring::Hours, at), down);
        }
        let day = Uptime::of(&periods, Duration::from_hours(24), NOW);
        assert_eq!(day.down(), Duration::from_hours(25));
    }
}
