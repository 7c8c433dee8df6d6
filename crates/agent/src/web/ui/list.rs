//! The table of targets, a hundred to a page.

use base::{Duration, Time, Wall};
use config_reader::text::{self, encode_target};
use health::history::TargetHistory;
use health::{CheckResult, OpenRow, Row};
use maud::{Markup, html};

use super::found::Found;
use super::options::ListOptions;
use super::{parts, timeline};
use crate::handle::NodeHandle;
use crate::handle::latency::last_known;
use crate::storage::history::Uptime;
use crate::web::api::zones::zone_title;
use crate::web::api::{error_of, suppression, suppression_label};

const ROWS: usize = 100;

const FIRST_STEPS: &str = "\
targets:
  - name: shop
    http: https://shop.example/healthz
    interval: 10s
  - name: database
    tcp: 10.0.0.9:5432
";

/// The window of each row's uptime bar.
pub(super) const WINDOW: Duration = Duration::from_hours(24);

#[derive(Debug)]
pub(super) struct Shown<'a> {
    pub(super) rows: Vec<&'a Row>,
    found: usize,
    page: usize,
    pages: usize,
}

impl<'a> Shown<'a> {
    pub(super) fn of(matches: &Found<'a>, page: usize) -> Self {
        let found = matches.count();
        let pages = found.div_ceil(ROWS).max(1);
        let page = page.min(pages);
        let rows = matches.worst_first().skip((page - 1) * ROWS).take(ROWS);
        Self {
            rows: rows.collect(),
            found,
            page,
            pages,
        }
    }
}

/// Renders the table with uptime bars and pagination links.
pub(super) fn show(
    handle: &NodeHandle,
    shown: &Shown<'_>,
    histories: &[TargetHistory],
    options: &ListOptions,
    has_none: bool,
) -> Markup {
    let (now, wall) = (handle.clock.now(), handle.clock.wall());
    html! {
        div data-live="list" {
            @if has_none {
                (no_targets())
            } @else if shown.found == 0 {
                section.empty {
                    h1 { "Nothing matches" }
                    p { a href="/" { "Show all targets" } }
                }
            } @else {
                table {
                    caption.unseen { "Targets, worst first" }
                    thead { tr {
                        th scope="col" { "State" } th scope="col" { "Target" } th.since scope="col" { "For" }
                        th.beats scope="col" { "24 hours" }
                        th.latency scope="col" { "Latency" } th.error scope="col" { "Error" }
                    } }
                    tbody { @for (row, periods) in shown.rows.iter().zip(histories) {
                        (line(handle, &row.open(), periods, (now, wall)))
                    } }
                }
                (paging(options, shown))
            }
        }
    }
}

fn line(
    handle: &NodeHandle,
    row: &OpenRow,
    periods: &TargetHistory,
    (now, wall): (Time, Wall),
) -> Markup {
    let reading = handle.reading(row);
    let name = row.name();
    let inconclusive = match reading.last.map(|last| last.result) {
        Some(CheckResult::Inconclusive(inconclusive)) => Some(inconclusive.description()),
        _ => None,
    };
    let status = handle.status(row, now);
    html! {
        tr data-key=(name) class=(parts::look(&status)) {
            td.state-cell {
                (parts::status(&status))
                @if handle.is_stale(row, now) { " " span.badge.stale { (parts::shape("stale")) "stale" } }
                @if let Some(quiet) = suppression(handle, row) {
                    " " span.badge title=(quiet.text) { (suppression_label(&quiet)) }
                }
            }
            th scope="row" {
                a href={ "/targets/" (encode_target(name)) } data-row { (name) }
                span.address { (probes::safe_address(&row.definition.probe)) }
                @if row.is_overall() { (zones(handle, row, now)) }
            }
            td.since { (parts::ago(row.status.since, wall)) }
            @let uptime = Uptime::of(periods, WINDOW, wall);
            td.beats {
                (timeline::bar(periods, &uptime))
                @if uptime.percent().is_some() || uptime.is_partial() { span { (uptime.label()) } }
            }
            td.latency { @if let Some(latency) = last_known(handle, row) { (text::latency(latency)) } }
            td.error {
                @if let Some(error) = error_of(row, &reading) { (error) }
                @else if let Some(inconclusive) = inconclusive { span.doubt { "inconclusive: " (inconclusive) } }
            }
        }
    }
}

/// The state and latency from each zone.
fn zones(handle: &NodeHandle, row: &Row, now: Time) -> Markup {
    let view = handle.view.load();
    html! {
        ul.from { @for (zone, row) in view.zone_rows(row) {
            @let is_stale = !row.has_no_live_node() && handle.is_stale(row, now);
            @let look = if is_stale { "stale" } else { parts::look(&row.status()) };
            li {
                (parts::shape(look)) (zone_title(zone)) span.unseen { " " (look) }
                @if let Some(latency) = last_known(handle, row).filter(|_| !is_stale) { " " (text::latency(latency)) }
            }
        } }
    }
}

fn paging(options: &ListOptions, shown: &Shown<'_>) -> Markup {
    let (page, pages, found) = (shown.page, shown.pages, shown.found);
    let to = |page: usize| options.address("page", Some(&page.to_string()));
    let (first, last) = ((page - 1) * ROWS + 1, (page * ROWS).min(found));
    html! {
        nav.paging aria-label="Pages" {
            span { (first) "–" (last) " of " (found) }
            @if page > 1 { a rel="prev" href=(to(page - 1)) { "← Previous" } }
            @if page < pages { a rel="next" href=(to(page + 1)) { "Next →" } }
        }
    }
}

fn no_targets() -> Markup {
    html! {
        section.empty {
            h1 { "No targets yet" }
            p { a.button.primary href="/new-target" { "Add a target" } }
            p { "Or list your targets in a config file and start the node with it:" }
            pre { code { (FIRST_STEPS) } }
            pre { code { "roundsman run targets.yaml" } }
            p { "You can also create targets through the API with " code { "PUT /v1/targets/NAME" }
                "; see " a href="/openapi.json" { "/openapi.json" } "." }
        }
    }
}
