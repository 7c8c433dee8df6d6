//! Uptime and response times over the last hour to the last year, of one target or of many.

use axum::Json;
use axum::extract::State;
use base::{Duration, Wall};
use config_reader::text::{millis, rfc3339, whole_millis};
use health::history::{Cell, Ring, Sum, TargetHistory};
use health::{Row, split_zone};
use serde_json::{Value, json};

use super::targets::Page;
use super::zones::{Histories, recall, selected};
use super::{App, Filter, JsonResult, Name, Problem, Query};
use crate::handle::NodeHandle;
use crate::storage::history::{Uptime, cell_percent, slice};

/// The page size limit, at which a week of history from another node fits in one message.
const TARGETS: usize = 400;
const DAY: Duration = Duration::from_hours(24);
const MOST: Duration = Duration::from_hours(366 * 24);
const LEAST: Duration = Duration::from_mins(5);

/// `GET /v1/targets/{name}/uptime`.
pub(super) async fn one(State(app): App, Name(name): Name, query: Query) -> JsonResult {
    query.allow(&["over", "periods", "zone"], &[])?;
    let (over, over_text) = (over(&query)?, over_text(&query));
    let with_periods = query.flag("periods", false)?;
    let handle = &*app.handle;
    let view = handle.view.load_full();
    let row = selected(&view, &name, &query)?;
    let now = handle.clock.wall();
    let slices = vec![slice(over, now)];
    let (histories, silent) = recall(handle, &view, &[row], slices).await;
    let history = histories.into_iter().next().unwrap_or_default();
    let mut answer = with_zones(row, &history, (over_text, over), now);
    answer["silent"] = silent.iter().map(|name| &**name).collect();
    if with_periods {
        answer["periods"] = periods(&history.periods);
    }
    Ok(Json(answer))
}

/// `GET /v1/uptime`: page by page, as the list of targets.
pub(super) async fn list(State(app): App, query: Query) -> JsonResult {
    let known = [&Filter::ONCE[..], &["limit", "cursor", "over"]].concat();
    query.allow(&known, &Filter::REPEATED)?;
    let (over, over_text) = (over(&query)?, over_text(&query));
    let filter = Filter::read(&query)?;
    let handle = &*app.handle;
    let (view, now) = (handle.view.load_full(), handle.clock.wall());
    let page = Page::read(&query)?.at_most(TARGETS);
    let (rows, next) = page.of(handle, &view, &filter);
    let slices = vec![slice(over, now)];
    let (histories, silent) = recall(handle, &view, &rows, slices).await;
    let items = rows.iter().zip(&histories);
    let items = items.map(|(row, history)| with_zones(row, history, (over_text, over), now));
    let items: Vec<Value> = items.collect();
    let is_partial = items.iter().any(|item| item["partial"] == true);
    Ok(Json(json!({
        "items": items,
        "next": next,
        "partial": is_partial,
        "silent": silent.iter().map(|name| &**name).collect::<Value>(),
    })))
}

/// The requested window; one day by default.
pub(super) fn over(query: &Query) -> Result<Duration, Problem> {
    let expected = "a duration from 5m to 365d, such as 24h or 30d";
    let over = query.parse("over", expected, |text| {
        let span = humantime::parse_duration(text).ok();
        span.filter(|span| (LEAST..=MOST).contains(span))
    })?;
    Ok(over.unwrap_or(DAY))
}

/// The requested window as the client wrote it.
fn over_text(query: &Query) -> &str {
    query.get("over").unwrap_or("24h")
}

fn with_zones(row: &Row, history: &Histories<'_>, over: (&str, Duration), now: Wall) -> Value {
    let mut json = to_json(row, &history.periods, over, now);
    if row.is_overall() {
        let zones = history.zones.iter();
        json["zones"] = zones
            .map(|(_, row, periods)| to_json(row, periods, over, now))
            .collect();
    }
    json
}

fn to_json(
    row: &Row,
    periods: &TargetHistory,
    (over_text, over): (&str, Duration),
    now: Wall,
) -> Value {
    let uptime = Uptime::of(periods, over, now);
    let (target, zone) = split_zone(row.name());
    let mut json = json!({
        "target": target,
        "over": over_text,
        "from": rfc3339(uptime.from),
        "until": rfc3339(uptime.until),
        "uptime_percent": uptime.percent(),
        "up_ms": whole_millis(uptime.up()),
        "down_ms": whole_millis(uptime.down()),
        "unseen_ms": whole_millis(uptime.unseen()),
        "latency_ms": latencies(|rank| uptime.latency(rank)),
        "apdex": uptime.apdex(),
        "partial": uptime.is_partial(),
    });
    if let Some(zone) = zone {
        json["zone"] = zone.into();
    }
    json
}

fn latencies(of: impl Fn(u64) -> Option<Duration>) -> Value {
    let at = |rank| of(rank).map(millis);
    json!({ "p50": at(50), "p95": at(95), "p99": at(99), "max": at(100) })
}

/// The periods, oldest first, without those that have no data.
fn periods(periods: &TargetHistory) -> Value {
    let one = |((ring, period), cell): (&(Ring, u32), &Cell)| {
        let sum = Sum::of([*cell]);
        json!({
            "from": rfc3339(ring.start(*period)),
            "until": rfc3339(ring.start(period + 1)),
            "uptime_percent": cell_percent(cell),
            "up_ms": cell.up_ms,
            "down_ms": cell.down_ms,
            "latency_ms": latencies(|rank| sum.latency(rank).map(Duration::from_micros)),
        })
    };
    periods
        .iter()
        .filter(|(_, cell)| !cell.is_empty())
        .map(one)
        .collect()
}

/// The uptime of one target over the last `over`.
pub(super) async fn of_one(handle: &NodeHandle, name: &str, over: Duration) -> Option<Uptime> {
    let view = handle.view.load_full();
    let row = view.get(name)?;
    let now = handle.clock.wall();
    let slices = vec![slice(over, now)];
    let (histories, _) = recall(handle, &view, &[row], slices).await;
    Some(Uptime::of(&histories.first()?.periods, over, now))
}
