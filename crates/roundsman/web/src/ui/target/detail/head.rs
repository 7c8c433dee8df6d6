//! The head of a target's page: its state, its settings in brief, the explanation of the state, and the main figures.

use agent::handle::NodeHandle;
use health::OpenRow;
use maud::{Html, html};
use service::published::readable::Labels;
use service::targets::detail::TargetDetails;
use service::targets::order;
use service::targets::zones::locations_text;

use super::{failure, has_peers};
use crate::ui::common::{format, parts};
use crate::ui::notifications;

pub(super) fn show(handle: &NodeHandle, details: &TargetDetails, figures: &Html) -> Html {
    let definition = &details.row.definition;
    let row = &details.row;
    let has_peers = has_peers(handle);
    let awaits_first_pass = details.awaits_first_pass(handle);
    let is_stale = handle.is_stale(row, details.now) && !awaits_first_pass;
    let is_waiting = row.awaits_first_heartbeat();
    let look = if is_waiting {
        "paused"
    } else {
        parts::look(&details.shown)
    };
    let why = details.remark(handle, failure::text);

    html! {
        header.who {
            h1 {
                @if is_waiting { (parts::waiting()) }
                @else { (parts::status(&details.shown)) }
                " " span.name { (row.title()) } " "
                @if !awaits_first_pass { small { "for " (parts::ago(details.shown.since, details.wall)) } }
            }
            @if is_stale { span.badge.stale { (parts::shape("stale")) "stale" } }
            @if row.votes.as_ref().is_some_and(|votes| votes.contested) {
                span.badge { "contested: other nodes can reach it" }
            }
            @if row.shadowed() { span.badge { "the config file overrides the API's definition" } }
            p.where {
                @if let Some(push) = definition.probe.push() {
                    span {
                        @match &push.schedule {
                            Some(schedule) => { "heartbeat at " code { (schedule.cron) } " (" (schedule.zone) ")" }
                            None => { "heartbeat every " (format::exact(push.every)) }
                        }
                        ", grace " (format::exact(push.grace))
                    }
                } @else {
                    span { (parts::address(definition)) }
                    span { (probes::kind_of(definition.probe.tag())) " every " (format::exact(definition.interval))
                        @if let Some(retry_interval) = definition.retry_interval {
                            ", retry after " (format::exact(retry_interval))
                        }
                        ", timeout " (format::exact(definition.timeout)) }
                }
                @if has_peers { span { (owners(handle, row)) } }
            }
            @if let Some(why) = why { p class={ "why " (look) } { (parts::with_moments(&why)) "." } }
            (figures)
            div.about {
                (parts::labels(&Labels::of(handle, details.audience).apply(definition), usize::MAX))
                p { (notifications::recipients(handle, row)) }
            }
            @if let Some(from) = &definition.from { p.quiet { "Locations: " (locations_text(from)) } }
            @if let Some(votes) = row.votes.as_ref().filter(|_| has_peers) { p.quiet { "Votes: " (ballots(&votes.votes)) } }
            @let accused = accused(details);
            @if !accused.is_empty() { p.quiet { "Not responding: " (accused) } }
        }
    }
}

fn owners(handle: &NodeHandle, row: &OpenRow) -> Html {
    html! {
        @if let Some((owner, standbys)) = order(handle, row).split_first() {
            @if row.is_overall() { "evaluated by " } @else { "checked by " } (owner)
            @if !standbys.is_empty() { ", then " (standbys.join(", ")) }
        } @else { "no reachable owner" }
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
