//! A target's uptime and response times in a window that ends now.
//!
//! Uptime comes from the ledger, and response times from the buckets. A window consists of the buckets' periods,
//! so that both cover the same time.

use std::collections::BTreeSet;
use std::sync::Arc;

use agent::handle::NodeHandle;
use agent::storage::history::slice;
use base::{Duration, Wall};
use health::{Push, Row, State, View};
use history::ledger::{Caveat, Course, Figures, Span};
use history::{Resolution, Slice, SlowestCheck, Sum, TargetHistory};

use super::coverage::Coverage;
use super::past::Past;
use crate::format::format_percent;

/// The milliseconds by which the ledger may follow a status.
const LAG: i64 = 10_000;

/// Whether a reader needs response times. They cost a query to the target's replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResponseTimes {
    Included,
    /// Read only the uptime.
    Omitted,
}

/// What is known about a target, or about its checks from one zone.
#[derive(Debug)]
pub struct History {
    course: Course,
    cells: TargetHistory,
    may_lack_records: bool,
    /// Whether the target is a job, whose checks only repeat the duration of its last run.
    is_job: bool,
    /// The start of an outage that the status lists, but that precedes all records, as after the loss of a disk.
    lost_outage: Option<Wall>,
}

/// The history of a target and of its zones.
#[derive(Debug)]
pub struct Histories<'a> {
    /// The history of the target as a whole.
    pub own: History,
    /// The name, row and history of each of its zones.
    pub zones: Vec<(&'a str, &'a Row, History)>,
}

/// Reads the history of `rows` and their zones for some windows. Also returns the nodes that did not respond.
pub async fn read<'a>(
    handle: &Arc<NodeHandle>,
    view: &'a Arc<View>,
    rows: &[&'a Row],
    windows: &[Duration],
    times: ResponseTimes,
) -> (Vec<Histories<'a>>, BTreeSet<Arc<str>>) {
    let now = handle.clock().wall();
    let slices = Vec::from_iter(windows.iter().map(|over| slice(*over, now)));
    let from = slices
        .iter()
        .map(|(resolution, first, _)| resolution.start(*first))
        .min();
    let range = Span {
        from: from.unwrap_or(now).0,
        until: now.0,
    };

    let mut all = Vec::with_capacity(rows.len());
    for &row in rows {
        all.push(row);
        all.extend(view.zone_rows(row).map(|(_, row)| row));
    }
    let names = all.iter().map(|row| row.shared_name()).collect();
    let timed = if times == ResponseTimes::Included {
        &all[..]
    } else {
        &[]
    };

    let (past, buckets) = tokio::join!(
        Past::read(handle, view, names, range),
        handle.recall((view, timed), slices)
    );

    let mut cells = buckets.histories.into_iter();
    let mut next = |row: &Row| History::new(&past, row, cells.next().unwrap_or_default());
    let histories = Vec::from_iter(rows.iter().map(|row| {
        let own = next(row);
        let zones = view
            .zone_rows(row)
            .map(|(zone, row)| (zone, row, next(row)))
            .collect();
        let mut histories = Histories { own, zones };
        histories.take_slowest();
        histories
    }));

    (
        histories,
        past.silent.into_iter().chain(buckets.silent).collect(),
    )
}

impl Histories<'_> {
    /// A target with zones is not probed itself, so each period gets the response times of its slowest zone.
    fn take_slowest(&mut self) {
        for (period, cell) in &mut self.own.cells {
            let cells = self
                .zones
                .iter()
                .filter_map(|(_, _, zone)| zone.cells.get(period));
            if let Some(slowest) = cells.max_by_key(|cell| cell.steps[2].micros()) {
                cell.steps = slowest.steps;
                cell.score = slowest.score;
                cell.slowest = slowest.slowest;
            }
        }
    }
}

impl History {
    fn new(past: &Past, row: &Row, cells: TargetHistory) -> Self {
        let course = past.course(row.name());
        let first_record = course
            .first_record(Span::ALWAYS)
            .unwrap_or(past.settled_until());
        let status = row.status();
        let outages = status
            .recent
            .iter()
            .filter(|it| it.to == State::Down)
            .map(|it| it.at);
        Self {
            lost_outage: outages
                .filter(|at| (past.status.kept_from.0..first_record.0 - LAG).contains(&at.0))
                .max(),
            may_lack_records: !past.silent.is_empty(),
            is_job: row.probe_tag() == Push::TAG,
            course,
            cells,
        }
    }

    /// The figures of the last `over`.
    #[must_use]
    pub fn uptime(&self, over: Duration, now: Wall) -> Uptime {
        let (resolution, first, last) = slice(over, now);
        let from = resolution.start(first);
        let mut tally = self.course.tally(Span {
            from: from.0,
            until: now.0,
        });
        let is_uncertain = self.may_lack_records || self.lost_outage >= Some(from);
        tally.caveats.mark(Caveat::SilentReplica, is_uncertain);
        let cells = self.cells.range((resolution, first)..=(resolution, last));
        Uptime {
            from,
            until: now,
            resolution,
            periods: (first, last),
            coverage: Coverage::of(&tally),
            slowest: self.slowest((resolution, first, last)),
            figures: tally.without,
            times: Sum::of(cells.map(|(_, cell)| *cell)),
        }
    }

    /// The periods of a window, oldest first. The last one ends now.
    pub fn periods(&self, window: &Uptime) -> impl Iterator<Item = Period> + use<'_> {
        let resolution = window.resolution;
        let now = window.until;
        (window.periods.0..=window.periods.1).map(move |number| {
            let span = Span {
                from: resolution.start(number).0,
                until: resolution.start(number + 1).min(now).0,
            };
            let tally = self.course.tally(span);
            Period {
                span,
                figures: tally.without,
                has_planned_outage: tally.with.down > tally.without.down,
                times: Sum::of(self.cells.get(&(resolution, number)).copied()),
                slowest: self
                    .slowest((resolution, number, number))
                    .filter(|_| resolution == Resolution::Hours),
            }
        })
    }

    fn slowest(&self, periods: Slice) -> Option<SlowestCheck> {
        SlowestCheck::within(&self.cells, periods).filter(|_| !self.is_job)
    }

    /// The first time since `from` that has a record.
    #[must_use]
    pub fn first_record(&self, from: Wall) -> Option<Wall> {
        self.course.first_record(Span {
            from: from.0,
            ..Span::ALWAYS
        })
    }
}

#[derive(Clone, Debug)]
pub struct Period {
    pub span: Span,
    /// Its time up and down.
    pub figures: Figures,
    /// Whether it has downtime in maintenance.
    pub has_planned_outage: bool,
    pub times: Sum,
    /// Its slowest check, if the period is an hour and that check is known.
    pub slowest: Option<SlowestCheck>,
}

/// A target's uptime over a window that ends now.
#[derive(Clone, Debug)]
pub struct Uptime {
    /// When the first period of the window begins.
    pub from: Wall,
    /// Now.
    pub until: Wall,
    /// The kind of its periods.
    pub resolution: Resolution,
    /// The first and the last of them.
    pub periods: (u32, u32),
    /// How much of the window is known.
    pub coverage: Coverage,
    /// Its slowest check, if the window is at most a week long and that check is known.
    pub slowest: Option<SlowestCheck>,
    figures: Figures,
    times: Sum,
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

    pub const fn up(&self) -> Duration {
        Duration::from_millis(self.figures.up_ms())
    }

    pub const fn down(&self) -> Duration {
        Duration::from_millis(self.figures.down_ms())
    }

    /// That time as pages show it.
    pub fn shown_down(&self) -> String {
        notify::length::text(self.figures.down_ms())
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
        self.figures.percent()
    }

    /// The percentage as pages show it: "99.95 %", "99.95 % (97 % observed)" or "–".
    pub fn label(&self) -> String {
        let percent = self.percent().map(format_percent);
        self.coverage
            .marked(percent.unwrap_or_else(|| "–".to_owned()))
    }

    /// The slowest response time of the fastest `rank` percent.
    pub fn latency(&self, rank: u64) -> Option<Duration> {
        self.times.latency(rank).map(Duration::from_micros)
    }

    pub fn apdex(&self) -> Option<f64> {
        let apdex = self.times.apdex()?;
        Some((apdex * 100.0).floor() / 100.0)
    }
}
