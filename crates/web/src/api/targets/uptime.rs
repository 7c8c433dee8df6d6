//! Uptime and response times over the last hour to the last year, of one target or of many.

use agent::handle::NodeHandle;
use agent::storage::history::{Uptime, cell_percent, slice};
use api::{Latencies, UptimeList, UptimeOfOne, UptimePeriod};
use axum::Json;
use axum::extract::State;
use base::{Duration, Wall};
use config_reader::text::{millis, whole_millis};
use health::history::{Cell, Ring, Slice, Sum, TargetHistory};
use health::{Row, split_zone};
use service::Parameters;
use service::format::{strings, time};
use service::targets::filter::Filter;
use service::targets::zones::{Histories, recall, selected};

use super::Page;
use crate::api::JsonResult;
use crate::extract::{App, Query, TargetName};
use crate::problem::Problem;

/// The page size limit, at which a week of history from another node fits in one message.
const TARGETS: usize = 400;
const DAY: Duration = Duration::from_hours(24);
const MOST: Duration = Duration::from_hours(366 * 24);
const LEAST: Duration = Duration::from_mins(5);

/// `GET /v1/targets/{name}/uptime`.
pub(crate) async fn one(
    State(app): App,
    TargetName(name): TargetName,
    query: Query,
) -> JsonResult<UptimeOfOne> {
    query.allow(&["over", "periods", "zone"], &[])?;
    let over = over(&query)?;
    let over_text = over_text(&query);
    let with_periods = query.flag("periods", false)?;
    let handle = &*app.handle;
    let view = handle.view.load_full();
    let row = selected(&view, &name, &query)?;
    let now = handle.clock.wall();
    let slices = vec![slice(over, now)];
    let (histories, silent) = recall(handle, &view, &[row], slices).await;
    let history = histories.into_iter().next().unwrap_or_default();
    Ok(Json(UptimeOfOne {
        uptime: with_zones(row, &history, (over_text, over), now),
        periods: with_periods.then(|| periods(&history.periods, slice(over, now))),
        silent: strings(&silent),
    }))
}

/// `GET /v1/uptime`: page by page, as the list of targets.
pub(crate) async fn list(State(app): App, query: Query) -> JsonResult<UptimeList> {
    let known = [&Filter::ONCE[..], &["limit", "cursor", "over"]].concat();
    query.allow(&known, &Filter::REPEATED)?;
    let over = over(&query)?;
    let over_text = over_text(&query);
    let filter = Filter::read(&query)?;
    let handle = &*app.handle;
    let view = handle.view.load_full();
    let now = handle.clock.wall();
    let page = Page::read(&query)?.at_most(TARGETS);
    let (rows, next) = page.of(handle, &view, &filter);
    let slices = vec![slice(over, now)];
    let (histories, silent) = recall(handle, &view, &rows, slices).await;
    let items = rows.iter().zip(&histories);
    let items = items.map(|(row, history)| with_zones(row, history, (over_text, over), now));
    let items = Vec::from_iter(items);
    Ok(Json(UptimeList {
        partial: items.iter().any(|item| item.partial),
        items,
        next,
        silent: strings(&silent),
    }))
}

/// The requested window; one day by default.
pub(super) fn over(query: &Parameters) -> Result<Duration, Problem> {
    let expected = "a duration from 5m to 365d, such as 24h or 30d";
    let over = query.parse("over", expected, |text| {
        let span = humantime::parse_duration(text).ok();
        span.filter(|span| (LEAST..=MOST).contains(span))
    })?;
    Ok(over.unwrap_or(DAY))
}

/// The requested window as the client wrote it.
fn over_text(query: &Parameters) -> &str {
    query.get("over").unwrap_or("24h")
}

fn with_zones(
    row: &Row,
    history: &Histories<'_>,
    over: (&str, Duration),
    now: Wall,
) -> api::Uptime {
    let zones = history.zones.iter();
    let zones = zones.map(|(_, row, periods)| describe(row, periods, over, now));
    api::Uptime {
        zones: row.is_overall().then(|| zones.collect()),
        ..describe(row, &history.periods, over, now)
    }
}

fn describe(
    row: &Row,
    periods: &TargetHistory,
    (over_text, over): (&str, Duration),
    now: Wall,
) -> api::Uptime {
    let uptime = Uptime::of_target(row, periods, over, now);
    let (target, zone) = split_zone(row.name());
    api::Uptime {
        target: target.into(),
        title: row.own_title().map(String::from),
        over: over_text.into(),
        figures: UptimePeriod {
            from: time(uptime.from),
            until: time(uptime.until),
            uptime_percent: uptime.percent(),
            up_ms: whole_millis(uptime.up()),
            down_ms: whole_millis(uptime.down()),
            latency_ms: latencies(|rank| uptime.latency(rank)),
        },
        unseen_ms: whole_millis(uptime.unseen()),
        apdex: uptime.apdex(),
        partial: uptime.coverage.is_partial,
        observed_percent: uptime.coverage.percent,
        zone: zone.map(String::from),
        zones: None,
    }
}

fn latencies(of: impl Fn(u64) -> Option<Duration>) -> Latencies {
    let [p50, p95, p99, max] = [50, 95, 99, 100].map(|rank| of(rank).map(millis));
    Latencies { p50, p95, p99, max }
}

/// The periods, oldest first, without those that have no data.
fn periods(periods: &TargetHistory, (ring, first, last): Slice) -> Vec<UptimePeriod> {
    let one = |((ring, period), cell): (&(Ring, u32), &Cell)| {
        let sum = Sum::of([*cell]);
        UptimePeriod {
            from: time(ring.start(*period)),
            until: time(ring.start(period + 1)),
            uptime_percent: cell_percent(cell),
            up_ms: cell.up_ms.into(),
            down_ms: cell.down_ms.into(),
            latency_ms: latencies(|rank| sum.latency(rank).map(Duration::from_micros)),
        }
    };
    let window = periods.range((ring, first)..=(ring, last));
    let known = window.filter(|(_, cell)| !cell.is_empty());
    known.map(one).collect()
}

/// The uptime of one target over the last `over`.
pub(super) async fn of_one(handle: &NodeHandle, name: &str, over: Duration) -> Option<Uptime> {
    let view = handle.view.load_full();
    let row = view.get(name)?;
    let now = handle.clock.wall();
    let slices = vec![slice(over, now)];
    let (histories, _) = recall(handle, &view, &[row], slices).await;
    let periods = &histories.first()?.periods;
    Some(Uptime::of_target(row, periods, over, now))
}
