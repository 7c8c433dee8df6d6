//! Uptime and response times over the last hour to the last year, of one target or of many.

use agent::handle::NodeHandle;
use api::{Latencies, UptimeList, UptimeOfOne, UptimePeriod};
use axum::Json;
use axum::extract::State;
use base::{Duration, Wall};
use health::text::{millis, whole_millis};
use health::{Row, split_zone};
use history::SlowestCheck;
use service::Parameters;
use service::format::{strings, time};
use service::reports::uptime::{Histories, History, ResponseTimes, Uptime, read};
use service::targets::detail::phases_ms;
use service::targets::filter::Filter;
use service::targets::zones::selected;
use std::sync::Arc;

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
    let handle = &app.handle;
    let view = handle.view_owned();
    let row = selected(&view, &name, &query)?;
    let (histories, silent) = read(handle, &view, &[row], &[over], ResponseTimes::Included).await;
    let history = &histories[0];
    let now = handle.clock().wall();
    Ok(Json(UptimeOfOne {
        uptime: with_zones(row, history, (over_text, over), now),
        periods: with_periods.then(|| periods(&history.own, over, now)),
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
    let handle = &app.handle;
    let view = handle.view_owned();
    let page = Page::read(&query)?.at_most(TARGETS);
    let (rows, next) = page.of(handle, &view, &filter);
    let (histories, silent) = read(handle, &view, &rows, &[over], ResponseTimes::Included).await;
    let now = handle.clock().wall();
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
        let span = config_reader::parse_duration(text).ok();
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
    let zones = zones.map(|(_, row, history)| describe(row, history, over, now));
    api::Uptime {
        zones: row.is_overall().then(|| zones.collect()),
        ..describe(row, &history.own, over, now)
    }
}

fn describe(
    row: &Row,
    history: &History,
    (over_text, over): (&str, Duration),
    now: Wall,
) -> api::Uptime {
    let uptime = history.uptime(over, now);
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
            slowest: uptime.slowest.map(slowest_check),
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

fn slowest_check(check: SlowestCheck) -> api::SlowestCheck {
    api::SlowestCheck {
        at: time(check.at),
        latency_ms: millis(check.took),
        phases_ms: check.phases.as_ref().map(phases_ms),
    }
}

/// The periods, oldest first, without those that have no data.
fn periods(history: &History, over: Duration, now: Wall) -> Vec<UptimePeriod> {
    let window = history.uptime(over, now);
    let known = history
        .periods(&window)
        .filter(|it| it.figures.observed > 0);
    let described = known.map(|it| UptimePeriod {
        from: time(Wall(it.span.from)),
        until: time(Wall(it.span.from + window.resolution.period_ms())),
        uptime_percent: it.figures.percent(),
        up_ms: it.figures.up_ms(),
        down_ms: it.figures.down_ms(),
        latency_ms: latencies(|rank| it.times.latency(rank).map(Duration::from_micros)),
        slowest: it.slowest.map(slowest_check),
    });
    described.collect()
}

/// The uptime of one target over the last `over`.
pub(super) async fn of_one(
    handle: &Arc<NodeHandle>,
    name: &str,
    over: Duration,
    times: ResponseTimes,
) -> Option<Uptime> {
    let view = handle.view_owned();
    let (histories, _) = read(handle, &view, &[view.get(name)?], &[over], times).await;
    Some(histories.first()?.own.uptime(over, handle.clock().wall()))
}
