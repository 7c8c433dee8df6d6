//! "More figures": the figures and facts of a target that few readers need, folded at the end of its page.

use agent::handle::NodeHandle;
use base::{Duration, Wall};
use health::OpenRow;
use maud::{Html, html};
use net::text::{encode_segment, encode_target};
use probes::target::target_to_json;
use serde_json::json;
use service::published::readable::Labels;
use service::reports::uptime::Uptime;

use super::checks;
use super::slowest::rounded;
use super::source::Source;
use super::uptime::{NAMES, Window, link};
use crate::ui::common::{format, parts};
use crate::ui::target::origin;

const PERCENTILES: [(&str, u64); 3] = [("Median", 50), ("p95", 95), ("p99", 99)];

/// `drawn` are the sources that have a line in the chart.
pub(super) fn card(
    handle: &NodeHandle,
    row: &OpenRow,
    shown: &Source<'_>,
    drawn: &[Source<'_>],
    window: &Window,
) -> Html {
    let is_job = row.definition.probe.is_push();
    let definition = Labels::of(handle, shown.details.audience).apply(&row.definition);
    html! {
        details.card #details {
            summary { "More figures" }
            div data-live="figures" {
                section {
                    h2 { "Uptime" }
                    (uptime_table(shown, window))
                }
                @if !is_job {
                    section {
                        h2 { "Response time, " (NAMES[window.index].to_lowercase()) }
                        (response_times(drawn, window.uptime()))
                    }
                }
                section #facts {
                    h2 { "Details" }
                    dl {
                        (facts(handle, row))
                        @if !is_job { (checks::progress(shown.details)) }
                    }
                }
            }
            (parts::as_yaml(&json!({ "targets": [target_to_json(&definition)] })))
            (links(row.name()))
        }
    }
}

fn uptime_table(shown: &Source<'_>, window: &Window) -> Html {
    let has_chart = !shown.details.row.definition.probe.is_push();
    let first_record = shown.history.first_record(Wall(0));
    html! {
        table {
            thead { tr {
                th scope="col" { "Period" } th scope="col" { "Up" } th scope="col" { "Down" }
                th scope="col" title="Paused, in maintenance or inconclusive: counts as neither up nor down" { "No data" }
            } }
            tbody { @for (index, uptime) in window.all.iter().enumerate() {
                tr {
                    th scope="row" {
                        @if has_chart { a href=(link(shown, index)) { (NAMES[index]) } } @else { (NAMES[index]) }
                    }
                    td { (uptime.label()) }
                    td { (uptime.shown_down()) }
                    td { (unseen(uptime, first_record)) }
                }
            } }
        }
    }
}

/// The time without data since the target's first record, unless it is negligible.
fn unseen(uptime: &Uptime, first_record: Option<Wall>) -> String {
    let before_first_record = format::between(uptime.from, first_record.unwrap_or(uptime.until));
    let unseen = uptime.unseen().saturating_sub(before_first_record);
    if unseen > Duration::from_mins(1) {
        format::span(unseen)
    } else {
        "–".to_owned()
    }
}

fn response_times(drawn: &[Source<'_>], uptime: &Uptime) -> Html {
    let shown = |time: Option<Duration>| time.map_or_else(|| "–".to_owned(), rounded);

    // Use the same samples as the chart. The history alone lacks the latest checks, and has one zone per period.
    let samples = drawn.iter().flat_map(|source| source.samples(uptime));
    let slowest = samples.map(|sample| sample.slowest).max();
    let slowest = slowest.or_else(|| uptime.latency(100));

    html! {
        dl {
            @for (name, rank) in PERCENTILES {
                // A percentile is less precise than the slowest check, and must not exceed it.
                dt { (name) } dd { (shown(uptime.latency(rank).min(slowest))) }
            }
            dt { "Slowest" } dd { (shown(slowest)) }
            dt title="1 means that every check passed within warn.latency (default: 500ms)" { "Apdex" }
            dd { (uptime.apdex().map_or_else(|| "–".to_owned(), |score| format!("{score:.2}"))) }
        }
    }
}

fn facts(handle: &NodeHandle, row: &OpenRow) -> Html {
    let rule = row.definition.rule;
    html! {
        dt { "Source" } dd { (origin(handle, row)) }
        @if row.definition.title.is_some() {
            dt { "Permanent name" } dd #permanent-name { code { (row.name()) } ", in metrics and URLs" }
        }
        dt { "State since" } dd { (parts::moment(row.status.since)) }
        dt { "Failures until down" } dd { (rule.fall) @if rule.of > rule.fall { " of " (rule.of) } }
        dt { "Successes until up" } dd { (rule.rise) }
    }
}

fn links(name: &str) -> Html {
    let api = format!("/v1/targets/{}", encode_target(name));
    html! {
        p.quiet {
            "In the API: " a href=(api) { "target" } " · " a href={ (api) "/explain" } { "explain" }
            " · " a href={ (api) "/history" } { "history" }
            " · " a href={ "/v1/incidents?target=" (encode_segment(name)) } { "incidents" }
            " · " a href={ (api) "/uptime?over=30d" } { "uptime" }
            " · " a href={ (api) "/badge.svg?show=uptime&over=30d" } { "badge" }
        }
    }
}
