//! The recent runs of a job: those that it has reported, and those that it has missed.

use std::cmp::Reverse;

use api::Incident;
use base::{Duration, Wall};
use health::{Audience, JobRun, Reason, text};
use maud::{Html, html};
use net::text::parse_rfc3339;
use service::targets::detail::{TargetDetails, missing};

use crate::ui::common::{format, parts};

/// As many as the owner keeps, so that the list has no holes.
const LISTED: usize = 10;

struct Run<'a> {
    at: Wall,
    /// The state whose colour the result has.
    look: &'static str,
    result: &'static str,
    took: Option<Duration>,
    message: &'a str,
}

impl<'a> Run<'a> {
    fn reported(run: &'a JobRun, audience: Audience) -> Self {
        Self {
            at: run.at,
            look: if run.is_success { "up" } else { "down" },
            result: if run.is_success {
                "Succeeded"
            } else {
                "Failed"
            },
            took: run.took,
            message: run.summary.show(audience).unwrap_or_default(),
        }
    }

    /// A run without a heartbeat leaves only an incident. One incident may span several scheduled runs,
    /// and may have begun with a failed one.
    fn missed_in(incident: &Incident) -> Option<Self> {
        let mut later = incident.observations.iter();
        Self::missed(&incident.began_at, &incident.reason)
            .or_else(|| later.find_map(|seen| Self::missed(&seen.at, &seen.reason)))
    }

    fn missed(at: &str, reason: &str) -> Option<Self> {
        let at = parse_rfc3339(at)?;
        let run = |result, message| Self {
            at,
            look: "down",
            result,
            took: None,
            message,
        };

        if reason == Reason::Missed.code() {
            Some(run("Missed", "No heartbeat arrived in time."))
        } else if reason == Reason::Unfinished.code() {
            Some(run(
                "Not finished",
                "The run started, but did not end in time.",
            ))
        } else {
            None
        }
    }
}

pub(super) fn card(details: &TargetDetails, incidents: &[Incident]) -> Html {
    let reported = details.job.iter().flat_map(|job| &job.runs);
    let reported = reported.map(|run| Run::reported(run, details.audience));
    let missed = incidents.iter().filter_map(Run::missed_in);

    let mut runs = Vec::from_iter(reported.rev().chain(missed));
    runs.sort_by_key(|run| Reverse(run.at));
    runs.truncate(LISTED);

    html! {
        section.card #runs aria-label="Recent runs" {
            h2 { "Recent runs" }
            // Only the owner has the reported runs. Without it, the list has just the missed ones.
            @if let Err(why) = &details.by {
                p.quiet { "The reported runs are unavailable: " (missing(why)) "." }
            } @else if runs.is_empty() {
                p.quiet { "No runs have been recorded yet." }
            }
            @if !runs.is_empty() { (table(&runs)) }
        }
    }
}

fn table(runs: &[Run<'_>]) -> Html {
    html! {
        table {
            thead { tr { @for title in ["When", "Result", "Duration", "Message"] { th scope="col" { (title) } } } }
            tbody { @for run in runs {
                tr {
                    th scope="row" { (parts::moment(run.at)) }
                    td { b class=(run.look) { (run.result) } }
                    td { @if let Some(took) = run.took { (duration(took)) } }
                    td { (run.message) }
                }
            } }
        }
    }
}

/// Formats the duration of a run, which may be milliseconds or hours.
pub(super) fn duration(took: Duration) -> String {
    if took < Duration::from_mins(1) {
        text::latency(took)
    } else {
        format::span(took)
    }
}
