//! The last check of a target, and its progress towards the next change of state.

use base::{Duration, Time, Wall};
use health::{CheckResult, Explanation, State};
use maud::{Html, html};
use service::targets::detail::{TargetDetails, missing};
use service::targets::failure::last_detail;

use super::{failure, rules};
use crate::ui::common::{format, parts};
use crate::ui::target::{chart, verdict};

pub(super) fn card(details: &TargetDetails) -> Html {
    let reading = &details.reading;
    html! {
        section.card.check aria-label="Last check" {
            h2 { "Last check" }
            @if let Some(last) = reading.last {
                p.result {
                    @let detail = last_detail(reading, details.audience);
                    @match last.result {
                        CheckResult::Failed(reason) => { b.down { "failed" } " " (failure::text(reason, detail).unwrap_or_default()) }
                        result => { (verdict(result, detail)) }
                    }
                    " · " (parts::ago(last.at, details.wall)) " ago"
                }
                (rules::list(&details.row.definition, reading, details.audience))
                (chart::phases(&reading.phases))
            } @else {
                p.result.quiet { (details.by.as_ref().err().map_or_else(|| "Not checked yet.".to_owned(), missing)) }
            }
            dl {
                @if let Some(status) = reading.http_status { dt { "HTTP status" } dd { (status) } }
                @if let Some(address) = reading.address { dt { "Address" } dd { (address) } }
                @if let Some(report) = &details.path { (path(report, details.wall)) }
                @if let Some(at) = reading.cert_expiry { (expiry("Certificate", at, details)) }
                @if let Some(at) = reading.domain_expiry { (expiry("Domain", at, details)) }
                @if let Some(counters) = &details.counters {
                    dt { "Next check" }
                    dd {
                        (next_check(counters, details.now))
                        @if details.pending_retry().is_some() { " (a retry)" }
                    }
                }
            }
        }
    }
}

/// The network path of the check, and the hosts by which the node has judged it.
fn path(path: &health::PathReport, now: Wall) -> Html {
    let tested = |age| {
        Wall(
            now.0
                .saturating_sub_unsigned(health::text::whole_millis(age)),
        )
    };
    html! {
        dt { "Path" }
        dd {
            (path.name)
            @if path.is_lost { " · " b.unknown { "lost" } ", so timeouts do not count" }
            @for it in &path.hosts {
                br;
                span.quiet { (it.host) ": " (it.finding.name()) ", " (parts::ago(tested(it.age), now)) " ago" }
            }
        }
    }
}

fn expiry(title: &str, ends: Wall, details: &TargetDetails) -> Html {
    let left = format::between(details.wall, ends);
    html! {
        dt { (title) }
        dd .unknown[details.expires_soon && !left.is_zero()] .down[left.is_zero()] {
            @if left.is_zero() { "expired " } @else { "expires in " (format::span(left)) ", " }
            (parts::moment(ends))
        }
    }
}

/// The counter that leads to the next change of state, as entries of a description list.
pub(super) fn progress(details: &TargetDetails) -> Html {
    let Some(counters) = &details.counters else {
        return html! {};
    };

    let rule = details.row.definition.rule;
    let (window, failures) = if rule.of > rule.fall {
        let seen = u64::MAX >> (64 - u32::from(rule.of).clamp(1, 64));
        let failures = (counters.window & seen).count_ones();
        (
            format!("in the last {}", rule.of),
            u16::try_from(failures).unwrap_or(u16::MAX),
        )
    } else {
        ("in a row".to_owned(), counters.failures)
    };

    // Show only the counter that can change the current state.
    let state = details.row.status.state;
    html! {
        @if matches!(state, State::Up | State::Unknown) {
            dt { "Until down" }
            dd { (chart::pips(failures, rule.fall, "down")) " failures " (window) }
        }
        @if state == State::Down {
            dt { "Until up" }
            dd { (chart::pips(counters.successes, rule.rise, "up")) " successes in a row" }
        }
    }
}

fn next_check(counters: &Explanation, now: Time) -> Html {
    html! {
        @if counters.in_flight { "running" }
        @else if let Some(due) = counters.next_due {
            "in " (format::span(due.since(now) + Duration::from_millis(500)))
        } @else { "none while paused" }
    }
}
