//! `/targets/{name}`: one target in full.

pub(super) mod chart;
mod months;
mod outages;
mod quiet;
mod zones;

use axum::response::Response;
use base::{Duration, Time, Wall};
use config_reader::text::{encode_segment, encode_target};
use health::{CheckResult, Explanation, Missing, OpenRow, Row, Source, State as Condition};
use maud::{Markup, html};
use probes::target::target_to_json;

use super::{Viewer, actions, bad_request, format, not_found, parts};
use crate::handle::{NodeHandle, found_by, latency};
use crate::storage::history::{Uptime, slice};
use crate::web::api::zones::{locations_text, recall, selected};
use crate::web::api::{Change, Name, Problem, Query, TargetDetails, failure, missing, order};

/// The timeout for the owner's details. The driver waits half a second for the owner.
const DETAILS_TIMEOUT: Duration = Duration::from_millis(750);

/// `GET /targets/{name}`.
pub(super) async fn show(viewer: Viewer, name: Result<Name, Problem>, query: Query) -> Response {
    let name = match name {
        Ok(Name(name)) => name,
        Err(why) => return bad_request(&viewer, "Invalid target name", &why),
    };
    let handle = &*viewer.app.handle;
    let view = handle.view.load_full();
    let Some(row) = view.get(&name) else {
        return not_found(&viewer, &format!("There is no target “{name}”."));
    };
    let shown = match selected(&view, &name, &query) {
        // A zone without a name is the only one, and no link can select it.
        Ok(shown) => view
            .zone_rows(shown)
            .find(|it| it.0.is_empty())
            .map_or(shown, |it| it.1),
        Err(why) => return bad_request(&viewer, "Invalid zone", &why),
    };
    let zone_details = async {
        shown.zone()?;
        read_details(handle, shown).await
    };
    // The longest window of each ring holds the others.
    let slices = [0, 2, 4, 5].map(|at| slice(Uptime::WINDOWS[at].1, handle.clock.wall()));
    let (rows, probed) = ([row], Vec::from_iter(view.zone_rows(row).map(|it| it.1)));
    let (details, zone_details, (histories, _), ()) = tokio::join!(
        read_details(handle, row),
        zone_details,
        recall(handle, &view, &rows, slices.to_vec()),
        latency::refresh(handle, &view, &probed, latency::TIMEOUT),
    );
    let Some(details) = details else {
        return not_found(&viewer, &format!("There is no target “{name}”."));
    };
    let history = histories.into_iter().next().unwrap_or_default();
    let (checks, over) = (zone_details.as_ref().unwrap_or(&details), query.get("over"));
    let (zone, is_probed) = (checks.row.zone(), !checks.row.is_overall());
    let of_zone = history.zones.iter().find(|it| Some(it.0) == zone);
    let periods = of_zone.map_or(&history.periods, |it| &it.2);
    let content = html! {
        div data-live="head" {
            p.back { a href="/" data-back { "← All targets" } }
            (head(handle, &details))
            (quiet::notes(&viewer, &details))
        }
        (actions::show(&viewer, &details.row))
        div data-live="target" {
            @if row.is_overall() {
                (zones::card(handle, &history.zones, zone, Uptime::WINDOWS[months::window(over)], details.wall))
            }
            div.cards .overall[!is_probed] {
                @if is_probed { (last(checks)) (counters(checks)) }
                (months::card(periods, over, zone, details.wall))
                (outages::card(checks))
                @if is_probed { (recent(checks)) }
                (changes(checks))
                (definition(&details))
            }
        }
    };
    viewer.live_page(&name, &content, query.get("fragment").is_some())
}

/// After a timeout, the page is shown without the owner's details.
async fn read_details(handle: &NodeHandle, row: &Row) -> Option<TargetDetails> {
    let response = tokio::time::timeout(DETAILS_TIMEOUT, handle.owner_stats(row.name())).await;
    let result = response.ok().and_then(Result::ok);
    TargetDetails::new(handle, row.name(), result.unwrap_or(Err(Missing::TooMany)))
}

pub(super) fn origin(row: &OpenRow) -> String {
    match (found_by(&row.definition), row.source) {
        (Some(list), _) => format!("discovered by {list}"),
        (None, Source::Api) => "added through the UI or API".to_owned(),
        (None, Source::File) => "defined in the config file".to_owned(),
    }
}

fn head(handle: &NodeHandle, details: &TargetDetails) -> Markup {
    let (definition, row) = (&details.row.definition, &details.row);
    let is_stale = handle.is_stale(row, details.now);
    html! {
        header.who {
            h1 {
                (parts::status(&details.shown)) " " span.name { (row.name()) } " "
                small { "for " (parts::ago(row.status.since, details.wall)) }
            }
            @if is_stale { span.badge.stale { (parts::shape("stale")) "stale" } }
            @if row.votes.as_ref().is_some_and(|votes| votes.contested) {
                span.badge { "contested: other nodes can reach it" }
            }
            @if row.shadowed() { span.badge { "the config file overrides the API's definition" } }
            p.where {
                span { (probes::safe_address(&definition.probe)) }
                span { (probes::kind_of(definition.probe.tag())) " every " (format::exact(definition.interval))
                    ", timeout " (format::exact(definition.timeout)) }
                @if let Some(group) = definition.group.as_deref() {
                    span { "group " a href={ "/?group=" (encode_segment(group)) } { (group) } }
                }
                @let order = order(handle, row);
                @match order.split_first() {
                    Some((owner, standbys)) => span {
                        @if row.is_overall() { "evaluated by " } @else { "checked by " } (owner)
                        @if !standbys.is_empty() { ", then " (standbys.join(", ")) }
                    }
                    None => span { "no reachable owner" }
                }
                span { (origin(row)) }
            }
            @if !definition.labels.is_empty() {
                ul.labels {
                    @for (key, value) in &definition.labels {
                        @let pair = format!("{key}={value}");
                        li { a href={ "/?label=" (encode_segment(&pair)) } { (key) "=" b { (value) } } }
                    }
                }
            }
            p class={ "why " (parts::look(&details.shown)) } { (details.why()) "." }
            @if let Some(from) = &definition.from { p.quiet { "Locations: " (locations_text(from)) } }
            @if let Some(votes) = &row.votes { p.quiet { "Votes: " (ballots(&votes.votes)) } }
            @let accused = accused(details);
            @if !accused.is_empty() { p.quiet { "Not responding: " (accused) } }
        }
    }
}

fn ballots(votes: &[health::Vote]) -> String {
    let reports = |vote: &health::Vote| {
        let word = match vote.passed {
            Some(true) => "passed",
            Some(false) => "failed",
            None => "no vote",
        };
        format!("{} {word}", vote.node)
    };
    votes.iter().map(reports).collect::<Vec<_>>().join(", ")
}

/// The most reports to show, newest last. `explain` also lists older and resolved ones.
const ACCUSED_SHOWN: usize = 6;

fn accused(details: &TargetDetails) -> String {
    let silent = details
        .accusations
        .iter()
        .filter(|reports| !reports.is_back);
    let reports = silent.map(|reports| format!("{} (reported by {})", reports.member, reports.by));
    let reports: Vec<String> = reports.collect();
    reports[reports.len().saturating_sub(ACCUSED_SHOWN)..].join(", ")
}

fn last(details: &TargetDetails) -> Markup {
    let reading = &details.reading;
    html! {
        section.card.wide aria-label="Last check" {
            h2 { "Last check" }
            @if let Some(last) = reading.last {
                p.result {
                    (verdict(last.result, reading.detail.as_deref()))
                    " · " (parts::ago(last.at, details.wall)) " ago"
                }
                (chart::phases(&reading.phases))
                dl {
                    @if let Some(status) = reading.http_status { dt { "HTTP status" } dd { (status) } }
                    @if let Some(address) = reading.address { dt { "Address" } dd { (address) } }
                    @if let Some(at) = reading.cert_expiry { (certificate(at, details.wall)) }
                }
            } @else {
                p.quiet { (details.by.as_ref().err().map_or_else(|| "Not checked yet.".to_owned(), missing)) }
            }
        }
    }
}

pub(super) fn verdict(result: CheckResult, detail: Option<&str>) -> Markup {
    match result {
        CheckResult::Passed => html! { b.up { "passed" } },
        CheckResult::Failed(reason) => html! {
            b.down { "failed" } " " (failure(reason, detail).unwrap_or_default())
        },
        CheckResult::Inconclusive(inconclusive) => html! {
            b.unknown { "inconclusive" } " " (inconclusive.description())
        },
    }
}

fn certificate(ends: Wall, now: Wall) -> Markup {
    let left = format::between(now, ends);
    let soon = left < Duration::from_hours(14 * 24);
    html! {
        dt { "Certificate" }
        dd .unknown[soon && !left.is_zero()] .down[left.is_zero()] {
            @if left.is_zero() { "expired " } @else { "expires in " (format::span(left)) ", " }
            (format::moment(ends)) " UTC"
        }
    }
}

fn counters(details: &TargetDetails) -> Markup {
    let rule = details.row.definition.rule;
    let Some(counters) = details.counters.as_ref() else {
        return html! {
            section.card aria-label="Counters" {
                h2 { "Counters" }
                p.quiet { (details.by.as_ref().err().map(missing).unwrap_or_default()) }
            }
        };
    };
    let (window, failures) = if rule.of > rule.fall {
        let seen = u64::MAX >> (64 - u32::from(rule.of).clamp(1, 64));
        let failures = (counters.window & seen).count_ones();
        (
            format!("of the last {}", rule.of),
            u16::try_from(failures).unwrap_or(u16::MAX),
        )
    } else {
        ("in a row".to_owned(), counters.failures)
    };
    // Show only the counter that can change the current state.
    let state = details.row.status.state;
    html! {
        section.card aria-label="Counters" {
            h2 { "Counters" }
            dl {
                @if matches!(state, Condition::Up | Condition::Unknown) {
                    dt { "Failures " (window) " until down" }
                    dd { (chart::pips(failures, rule.fall, "down")) }
                }
                @if state == Condition::Down {
                    dt { "Successes in a row until up" }
                    dd { (chart::pips(counters.successes, rule.rise, "up")) }
                }
                dt { "Next check" }
                dd { (next_check(counters, details.now)) }
            }
        }
    }
}

fn next_check(counters: &Explanation, now: Time) -> Markup {
    html! {
        @if counters.in_flight { "running" }
        @else if let Some(due) = counters.next_due {
            "in " (format::span(due.since(now) + Duration::from_millis(500)))
        } @else { "none while paused" }
    }
}

fn recent(details: &TargetDetails) -> Markup {
    html! {
        section.card.wide aria-label="Recent checks" {
            h2 { "Recent checks " small { "latency, newest right" } }
            @if details.recent.is_empty() { p.quiet { "None since its owner started." } }
            @else { (chart::recent(&details.recent)) }
        }
    }
}

fn changes(details: &TargetDetails) -> Markup {
    let changes = &details.changes;
    html! {
        section.card.wide aria-label="Changes" {
            h2 { "Changes " small { (details.row.status.transition) " in total" } }
            @if changes.is_empty() { p.quiet { "None yet." } }
            @else {
                table.changes {
                    thead { tr {
                        th scope="col" { "When (" span data-zone { "UTC" } ")" } th scope="col" { "State" }
                        th scope="col" { "Lasted" } th.error scope="col" { "Why" }
                    } }
                    tbody {
                        @for (at, change) in changes.iter().enumerate().rev() {
                            (one_change(change, changes.get(at + 1), details.wall))
                        }
                    }
                }
            }
        }
    }
}

fn one_change(change: &Change, next: Option<&Change>, now: Wall) -> Markup {
    let transition = &change.transition;
    html! {
        tr data-key=(transition.number) {
            td.when { (parts::moment(transition.at)) }
            td { (parts::state(transition.to)) }
            td.lasted {
                @if let Some(next) = next {
                    (format::span(format::between(transition.at, next.transition.at)))
                } @else { (parts::ago(transition.at, now)) " so far" }
            }
            td.error { (change.error().unwrap_or_default()) }
        }
    }
}

fn definition(details: &TargetDetails) -> Markup {
    let definition = &details.row.definition;
    let json = serde_json::to_string_pretty(&target_to_json(definition)).unwrap_or_default();
    let api = format!("/v1/targets/{}", encode_target(details.row.name()));
    html! {
        section.card.wide aria-label="Definition" {
            h2 { "Definition" }
            pre { code { (json) } }
            p.quiet {
                "As JSON: " a href=(api) { "target" } " · " a href={ (api) "/explain" } { "explain" }
                " · " a href={ (api) "/history" } { "history" }
                " · " a href={ (api) "/uptime?over=30d" } { "uptime" }
                " · " a href={ (api) "/badge.svg?show=uptime&over=30d" } { "badge" }
            }
        }
    }
}
