//! The table of targets, a hundred to a page.

use std::fmt::Write as _;
use std::ops::Range;

use agent::handle::NodeHandle;
use agent::handle::latency::{last_known, recent};
use agent::handle::recent::{Mark, Recent};
use base::{Duration, Time, Wall};
use config::Role;
use health::alerting::Warning;
use health::text;
use health::{Audience, CheckResult, OpenRow, Row, State};
use maud::{Html, html};
use net::text::encode_target;
use service::published::readable::Labels;
use service::reports::uptime::{Histories, History};
use service::targets::alerts::{is_flapping, quiet as suppression, suppression_label};
use service::targets::failure::error_of;
use service::targets::filter::Filter;
use service::targets::routing::Routing;
use service::targets::zones::zone_title;

use super::bulk;
use super::found::{self, Found};
use super::options::{Column, ListOptions, Order};
use super::sections::{self, Sections};
use crate::ui::Viewer;
use crate::ui::common::{format, parts};
use crate::ui::incidents::failure;

const ROWS: usize = 100;
const LABELS_SHOWN: usize = 3;
const COLUMNS_BEFORE_LATENCY: usize = 4;

/// The window of each row's uptime.
pub(super) const WINDOW: Duration = Duration::from_hours(24);

#[derive(Debug)]
pub(super) struct Shown {
    pub(super) rows: Vec<Row>,
    sections: Sections,
    found: usize,
    page: usize,
    pages: usize,
}

impl Shown {
    pub(super) fn of(matches: &Found<'_>, order: Order, page: usize) -> Self {
        let found = matches.count();
        let pages = found.div_ceil(ROWS).max(1);
        let page = page.min(pages);
        let range = (page - 1) * ROWS..found.min(page * ROWS);

        // A folded section must not hide the result of a search, nor a heading interrupt another order.
        let has_sections = order == Order::default()
            && matches.is_unfiltered()
            && sections::has_groups(&matches.fleet.overview);
        let (rows, sections) = if has_sections {
            sections::page(matches, range)
        } else {
            (matches.page(order, range), Sections::default())
        };

        Self {
            rows,
            sections,
            found,
            page,
            pages,
        }
    }
}

/// Renders the table with its pagination links and the actions on selected rows.
pub(super) fn show(
    viewer: &Viewer,
    shown: &Shown,
    histories: &[Histories<'_>],
    options: &ListOptions,
) -> Html {
    let handle = &*viewer.app.handle;
    let times = (handle.clock().now(), handle.clock().wall());
    let may_select = viewer.may(Role::Operate);
    let routing = Routing::of(handle);
    let lines = |range: Range<usize>| {
        let rows = shown.rows[range.clone()].iter().zip(&histories[range]);
        html! { @for (row, history) in rows {
            (line(handle, &row.open(), &history.own, &routing, times, may_select, viewer.audience()))
        } }
    };

    let sections = &shown.sections;
    let first_section = sections.shown.first();
    let ungrouped = first_section.map_or(shown.rows.len(), |section| section.rows.start);
    let columns = COLUMNS_BEFORE_LATENCY + usize::from(may_select);
    html! {
        @if shown.found == 0 {
            section.empty {
                h2 { "Nothing matches" }
                p { a href="/" { "Show all targets" } }
            }
        } @else {
            table.targets {
                caption.unseen { "Targets" }
                thead { tr {
                    @if may_select { td.pick { (bulk::all_checkbox(shown.found, options)) } }
                    (heading(Column::State, "state-cell", "State", options))
                    (heading(Column::Name, "name", "Target", options))
                    (heading(Column::Since, "since", "Duration", options))
                    th.beats scope="col" { "Recent checks" }
                    (heading(Column::Latency, "latency", "Latency", options))
                    th.error scope="col" { "Problem" }
                } }
                tbody { (lines(0..ungrouped)) }
                @for section in &sections.shown { (section.show(columns, &lines(section.rows.clone()))) }
                (sections.others(columns, options))
            }
            (paging(options, shown))
            @if may_select { (bulk::bar(viewer, shown.found, options)) }
        }
    }
}

/// A column's heading, which sorts by it or reverses its order.
fn heading(column: Column, class: &str, label: &str, options: &ListOptions) -> Html {
    let current = Some(options.order).filter(|order| order.column == column);
    // The slowest targets are the interesting ones.
    let is_reversed = current.map_or(column == Column::Latency, |order| !order.is_reversed);
    let next = Order {
        column,
        is_reversed,
    };
    let next = (next != Order::default()).then(|| next.text());
    let direction = current.map(|_| {
        if is_reversed {
            "ascending"
        } else {
            "descending"
        }
    });
    html! {
        th class=(class) scope="col" aria-sort=[direction] {
            a href=(options.address(&[("sort", next.as_deref())])) { (label) }
        }
    }
}

fn line(
    handle: &NodeHandle,
    row: &OpenRow,
    history: &History,
    routing: &Routing,
    (now, wall): (Time, Wall),
    may_select: bool,
    audience: Audience,
) -> Html {
    let reading = handle.reading(row);
    let name = row.name();
    let inconclusive = match reading.last.map(|last| last.result) {
        Some(CheckResult::Inconclusive(inconclusive)) => Some(inconclusive.description()),
        _ => None,
    };

    let status = handle.status(row, now);
    let has_checks = status.state != State::Paused && !row.awaits_first_heartbeat();
    let recent = if has_checks {
        recent(handle, row)
    } else {
        Recent::default()
    };
    let is_failing = status.state == State::Up && recent.marks().ends_with(&[Mark::Failed]);

    html! {
        tr data-key=(name) class=(parts::look(&status)) {
            @if may_select { td.pick { (bulk::checkbox(row)) } }
            td.state-cell {
                @if row.awaits_first_heartbeat() { (parts::waiting()) } @else { (parts::status(&status)) }
                @if is_failing { " " span.badge.failing { "failing" } }
                @if handle.is_stale(row, now) { " " span.badge.stale { (parts::shape("stale")) "stale" } }
                @if let Some(quiet) = suppression(handle, row, audience) {
                    " " span.badge title=(quiet.text) { (suppression_label(&quiet)) }
                }
            }
            th scope="row" {
                a href={ "/targets/" (encode_target(name)) } data-row { (row.title()) }
                (parts::labels(&Labels::of(handle, audience).apply(&row.definition), LABELS_SHOWN))
                span.address { (parts::address(&row.definition)) }
                @if row.is_overall() { (zones(handle, row, now)) }
            }
            td.since { (parts::ago(status.since, wall)) }
            @let uptime = history.uptime(WINDOW, wall);
            td.beats {
                (checks(recent))
                @if uptime.percent().is_some() || uptime.coverage.matters() { span { (uptime.label()) " in 24 h" } }
            }
            td.latency { @if let Some(latency) = found::latency(handle, row).filter(|_| has_checks) { (text::latency(latency)) } }
            td.error {
                @if let Some(error) = error_of(row, &reading, audience) { (failure(&error)) " " }
                @else if let Some(inconclusive) = inconclusive { span.doubt { "inconclusive: " (inconclusive) } " " }
                @for text in warnings(handle, row, wall) { span.badge.warning { (parts::shape("warning")) (text) } " " }
                @if routing.leaves_out(&row.definition) { span.badge.nobody title="No notification applies to its outages" { "notifies nobody" } }
            }
        }
    }
}

/// Short forms of a target's warnings.
pub(super) fn warnings(handle: &NodeHandle, row: &Row, now: Wall) -> Vec<String> {
    let text = |warning: &Warning| match *warning {
        Warning::Expiry(ends, ..) if ends.at <= now => format!("{} has expired", ends.of.noun()),
        Warning::Expiry(ends, ..) => {
            let left = format::span(format::between(now, ends.at));
            format!("{} expires in {left}", ends.of.noun())
        }
        Warning::Slow(_, _, limit) => format!("slower than {}", format::exact(limit)),
        Warning::Partial(_) => "down from some zones".to_owned(),
        Warning::Crashed { .. } => "restarted after a crash".to_owned(),
        Warning::Gone(_) => "has not returned".to_owned(),
    };
    let flapping = is_flapping(handle, row).then(|| "flapping".to_owned());
    let stored = handle.warnings(row.name());
    stored.iter().map(text).chain(flapping).collect()
}

/// One stroke per check, the newest on the right. The stylesheet dashes each run into strokes.
fn checks(recent: Recent) -> Html {
    const STEP: usize = 6;
    const CLASSES: [&str; 4] = ["missing", "passed", "failed", "doubtful"];
    let marks = recent.marks();
    let mut paths = [const { String::new() }; 4];
    let mut x = 0;
    for run in marks.chunk_by(PartialEq::eq) {
        let _ = write!(paths[run[0] as usize], "M{x} 9h{}", run.len() * STEP);
        x += run.len() * STEP;
    }
    let count = |wanted| marks.iter().filter(|mark| **mark == wanted).count();
    let label = match marks.len() - count(Mark::Missing) {
        0 => "No recent checks".to_owned(),
        known => format!("{} of {known} checks passed", count(Mark::Passed)),
    };
    html! {
        svg.checks viewBox={ "0 0 " (x) " 18" } preserveAspectRatio="none" role="img" aria-label=(label) {
            @for (class, path) in CLASSES.iter().zip(&paths) {
                @if !path.is_empty() { path class=(class) d=(path) {} }
            }
        }
    }
}

/// The state and latency from each zone.
fn zones(handle: &NodeHandle, row: &Row, now: Time) -> Html {
    let view = handle.view();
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

fn paging(options: &ListOptions, shown: &Shown) -> Html {
    let page = shown.page;
    let pages = shown.pages;
    let found = shown.found;
    let to = |page: usize| options.address(&[("page", Some(&page.to_string()))]);
    let first = (page - 1) * ROWS + 1;
    let last = (page * ROWS).min(found);
    html! {
        nav.paging aria-label="Pages" {
            span { (first) "–" (last) " of " (found) }
            @if let Some(group) = options.query.get("group") { span { "in the group " b { (group) } } }
            @if page > 1 { a rel="prev" href=(to(page - 1)) { "← Previous" } }
            @if page < pages { a rel="next" href=(to(page + 1)) { "Next →" } }
            @if options.filter != Filter::default() { a href="/" { "Show all targets" } }
        }
    }
}
