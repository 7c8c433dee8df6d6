//! Converts the time that only the buckets have recorded into records of the ledger.
//!
//! This needs the peers, so it runs in the background. `agent::storage::migrations` converts local files at the start.
//!
//! That history has only the totals of hours, days and weeks, and only for the targets that exist now. It is
//! converted once, so that it changes no further. Until then, readers mark their figures as partial.

mod maintenance;
mod periods;
mod plan;
mod remainder;
mod summaries;

use std::collections::BTreeMap;
use std::sync::Arc;

use agent::handle::NodeHandle;
use base::{Duration, Time, Wall};
use health::journal::Incident;
use health::{Row, State, View};
use history::ledger::{Month, Profile, Record, Span, Spans, Status, Summary, Timelines};
use history::{Resolution, TargetHistory, name_of};
use tokio::runtime::Handle;

use crate::error::Error;
use crate::reports::{outages, unreadable};
use maintenance::Maintenance;
use periods::SLACK;
use plan::span_of;
use remainder::Recorded;

pub use periods::Evidence;
pub use plan::Plan;
pub use summaries::summaries;

/// The targets whose history is in memory at once.
const BATCH: usize = 500;
/// How often a node looks for history to convert, and repeats a query that a replica did not answer.
const LOOK_EVERY: Duration = Duration::from_secs(2);
/// For how long a conversion waits for history that absent nodes may have.
const WAIT_FOR_ABSENT: Duration = Duration::from_hours(1);

/// The conversion of one span.
#[derive(Debug)]
struct Conversion<'a> {
    handle: &'a NodeHandle,
    view: &'a View,
    plan: Plan,
    /// From the start of the first unconverted span to the end of the last. They may share a period.
    older: Span,
    maintenance: Maintenance,
    incidents: BTreeMap<Arc<str>, Vec<Incident>>,
    now: Wall,
}

impl<'a> Conversion<'a> {
    /// Converts `span`, one of `pending`. Returns `None` if none of its periods is kept.
    fn new(
        (handle, view): (&'a NodeHandle, &'a View),
        pending: &[(Span, Wall)],
        span: Span,
    ) -> Result<Option<Self>, Error> {
        let now = handle.clock().wall();
        let kept = Span {
            from: plan::kept_from(now),
            until: now.0,
        };
        let needed = span.within(kept);
        // A process records some more after it has last noted that it runs.
        let until = span.until + SLACK;
        let span = Span { until, ..span };
        if needed.is_empty() {
            return Ok(None);
        }

        let plan = Plan::new(Plan::new(needed, now).extent().within(span), now);
        let extent = plan.extent().widened(SLACK);
        let windows = handle.applied().windows_owned();
        let others = pending.iter().filter(|(other, _)| !other.is_empty());
        let older = others.fold(span, |all, (other, _)| Span {
            from: all.from.min(other.from),
            until: all.until.max(other.until + SLACK),
        });
        Ok(Some(Self {
            handle,
            view,
            plan,
            older,
            maintenance: Maintenance::new(&windows, extent.within(kept))?,
            incidents: outages(handle, view, extent),
            now,
        }))
    }

    /// Passes each target's records to `take`: its profile, then its summaries. Returns the nodes that did not
    /// respond, and whether a target that was checked has no history. Call it on one of Tokio's blocking threads.
    fn convert(
        &mut self,
        rows: &[&Row],
        mut take: impl FnMut(Record),
    ) -> Result<(Vec<Arc<str>>, bool), Error> {
        let latest = self.handle.view_owned();
        let mut silent = Vec::new();
        let mut is_lacking = false;

        for rows in rows.chunks(BATCH) {
            // The latest view knows the nodes that have started since, but not a target that was deleted.
            let is_current = |row: &&Row| {
                latest
                    .find(row.name())
                    .is_some_and(|it| it.slot == row.slot)
            };
            let view = if rows.iter().all(is_current) {
                &latest
            } else {
                self.view
            };
            let response = self.handle.recall((view, rows), self.plan.slices());
            let response = Handle::current().block_on(response);
            silent.extend(response.silent);

            let now = self.handle.clock().wall();
            let ledger = self.read_ledger(rows)?;
            for (row, history) in rows.iter().zip(&response.histories) {
                is_lacking |= self.lacks_history(row, history);
                let summaries = self.summarize(row, history, &ledger, now)?;
                // The checks of a zone have no profile of their own.
                if let Some((first, _)) = summaries.first().filter(|_| row.zone().is_none()) {
                    take(Record::Assume(Wall(first.from), Arc::new(Profile::of(row))));
                }
                for (span, summary) in summaries {
                    take(Record::Summary(
                        name_of(row.name()),
                        span,
                        Box::new(summary),
                    ));
                }
            }
        }

        Ok((silent, is_lacking))
    }

    /// What the ledger has about `rows` in the periods that the older releases share with a newer one.
    fn read_ledger(&self, rows: &[&Row]) -> Result<Timelines, Error> {
        let mut timelines = Timelines::default();
        for row in rows {
            timelines.include(row.name());
            timelines.describe(row);
        }

        let mut extent = self.plan.extent();
        extent.until = extent.until.min(self.handle.clock().wall().0);
        let shared = Vec::from_iter(Spans::from_iter([self.older]).outside(extent));
        if let Some((first, last)) = shared.first().zip(shared.last()) {
            let range = Span {
                from: first.from,
                until: last.until,
            };
            self.handle
                .history()
                .read(range, &mut timelines)
                .map_err(unreadable)?;
        }

        Ok(timelines)
    }

    /// A target's summaries. Its `history` and the `ledger` were read at `read_at`.
    fn summarize(
        &mut self,
        row: &Row,
        history: &TargetHistory,
        ledger: &Timelines,
        read_at: Wall,
    ) -> Result<Vec<(Span, Summary)>, Error> {
        let incidents = self.incidents_of(row, read_at);
        let checked_at = row.status().recent.first().map(|transition| transition.at);
        let lag_ms = 2 * row.interval_and_timeout().0.as_millis() as i64;
        let started = self.handle.clock().wall_at(Time::ZERO);

        let recorded = Recorded {
            older: self.older,
            course: &ledger.course_of(row.name(), read_at),
            unsettled: Span {
                from: started.0.max(read_at.0 - SLACK),
                until: read_at.0,
            },
            outages: &Spans::from_iter(incidents.iter().copied()),
            checked_at,
            lag_ms,
        };

        let evidence = Evidence {
            history: &recorded.subtract_from(history),
            older: self.older,
            incidents: &incidents,
            maintenance: self.maintenance.of(row)?,
            checked_at,
            lag_ms,
        };

        Ok(summaries(&self.plan, &evidence, self.now))
    }

    /// A target's outages in the journal, and those that only its status has. An ongoing one ends at `now`.
    fn incidents_of(&self, row: &Row, now: Wall) -> Vec<Span> {
        let journaled = self.incidents.get(row.name()).into_iter().flatten();
        let mut incidents = Vec::from_iter(journaled.map(|incident| {
            let ended = incident.ended.map_or(now, |(at, _)| at);
            Span {
                from: incident.began.0,
                // An incident whose end was not recorded may have no length.
                until: ended.0.max(incident.began.0 + 1),
            }
        }));

        let known = Spans::from_iter(incidents.iter().copied());
        let listed = outages_in_status(row, now).into_iter();
        incidents.extend(listed.filter(|outage| known.overlap(*outage) == 0));
        incidents
    }

    /// Whether a target was up for the last hour of the span, but has no uptime in it.
    fn lacks_history(&self, row: &Row, history: &TargetHistory) -> bool {
        let range = self.plan.range;
        let mut periods = history
            .iter()
            .filter(|it| span_of(*it.0).until <= range.until);
        row.state() == State::Up
            && !row.awaits_first_heartbeat()
            && row.since().0.max(range.from) + Resolution::Hours.period_ms() < range.until
            && periods.all(|(_, cell)| cell.up_ms == 0)
    }
}

/// The outages among a target's recent transitions. They place the downtime of a release without a journal, which
/// would otherwise be spread over its period, and be lost where the ledger has records too.
fn outages_in_status(row: &Row, now: Wall) -> Vec<Span> {
    let status = row.status();
    let ends = status.recent.iter().skip(1).map(|it| it.at).chain([now]);
    std::iter::zip(status.recent.iter(), ends)
        .filter(|(transition, end)| transition.to == State::Down && transition.at < *end)
        .map(|(transition, end)| Span {
            from: transition.at.0,
            until: end.0,
        })
        .collect()
}

/// Converts older releases' history whenever there is some, and this node is the first.
pub async fn keep_converting(handle: Arc<NodeHandle>) {
    let started = handle.clock().now();
    loop {
        // Right after an upgrade, the conversion should precede any edit of the targets.
        let is_starting = handle.clock().now().since(started) < Duration::from_mins(1);
        tokio::time::sleep(LOOK_EVERY / if is_starting { 20 } else { 1 }).await;
        if !handle.is_ready() || !handle.history().totals().has_unconverted {
            continue;
        }
        let handle = Arc::clone(&handle);
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || convert_all(&handle)).await {
            let error = error.detail();
            tracing::warn!(
                event = "ledger_conversion_failed",
                error,
                "cannot convert the history of an older release; trying again in 10 minutes"
            );
            tokio::time::sleep(Duration::from_mins(10)).await;
        }
    }
}

fn convert_all(handle: &NodeHandle) -> Result<(), Error> {
    let status: Status = handle
        .history()
        .with_ledger(|it| it.status())
        .map_err(unreadable)?;
    if !status.is_first || !status.silent.is_empty() || !handle.history().is_ready() {
        return Ok(());
    }

    let view = handle.view_owned();
    let (zones, targets): (Vec<&Row>, Vec<&Row>) =
        view.all_rows().partition(|it| it.zone().is_some());
    convert_rows(
        handle,
        &view,
        &zones,
        &status.unconverted_zones,
        Record::ZonesConverted,
    )?;
    if convert_rows(
        handle,
        &view,
        &targets,
        &status.unconverted,
        Record::Converted,
    )? {
        tracing::info!(
            event = "ledger_converted",
            targets = view.len(),
            "the history of an older release was added to the ledger"
        );
    }
    Ok(())
}

/// Converts the times in `older` that have ended, and marks each with `done`. Returns whether it has marked any.
fn convert_rows(
    handle: &NodeHandle,
    view: &View,
    rows: &[&Row],
    older: &[(Span, Wall)],
    done: fn(Wall) -> Record,
) -> Result<bool, Error> {
    let now = handle.clock().wall();
    let ended = older.iter().filter(|(span, _)| span.until <= now.0);
    let (spans, keys): (Vec<Span>, Vec<Wall>) = ended.copied().unzip();
    if keys.is_empty() {
        return Ok(false);
    }

    let store = |records| {
        let stored = handle.history().with_ledger(|it| it.add_converted(records));
        stored.map_err(unreadable)
    };
    let deadline = handle.clock().now() + WAIT_FOR_ABSENT;
    for span in Spans::from_iter(spans).parts() {
        if let Some(mut conversion) = Conversion::new((handle, view), older, span)? {
            for rows in rows.chunks(BATCH) {
                let Some(records) = by_month(&mut conversion, rows, deadline)? else {
                    return Ok(false);
                };
                store(records)?;
            }
        }
    }

    store([(Month::UNDATED, keys.into_iter().map(done).collect())].into())?;
    Ok(true)
}

/// Returns the records of some targets. Each month gets all that it needs, because it is read by itself.
/// Returns `None` if the node is stopping, or is no longer the first.
fn by_month(
    conversion: &mut Conversion<'_>,
    rows: &[&Row],
    deadline: Time,
) -> Result<Option<BTreeMap<Month, Vec<Record>>>, Error> {
    let handle = conversion.handle;
    let end = conversion.plan.range.until;
    let is_first = || handle.history().with_ledger(|it| it.status().is_first);

    while handle.is_ready() && is_first().map_err(unreadable)? {
        let mut months: BTreeMap<Month, Vec<Record>> = BTreeMap::new();
        let (silent, is_lacking) = conversion.convert(rows, |record| {
            let (from, until) = match &record {
                Record::Summary(_, span, _) => (span.from, span.until),
                Record::Assume(at, _) => (at.0, end),
                _ => return,
            };
            for month in Month::of(Wall(from)).0..=Month::of(Wall(until - 1)).0 {
                months.entry(Month(month)).or_default().push(record.clone());
            }
        })?;

        // After a full stop, the replicas of some targets may not have started yet.
        let view = handle.view_owned();
        let totals = handle.history().totals();
        let is_doubtful = !silent.is_empty()
            || is_lacking && view.cluster_view().is_some()
            || totals.incoming > 0
            || totals.clock_offset_ms != 0;
        if !is_doubtful || handle.clock().now() >= deadline {
            return Ok(Some(months));
        }
        std::thread::sleep(LOOK_EVERY);
    }
    Ok(None)
}
