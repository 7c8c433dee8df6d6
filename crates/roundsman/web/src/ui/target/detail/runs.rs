//! The recent runs of a job: those that it has reported, and those that it has missed.

use std::cmp::Reverse;

use api::Incident;
use base::{Duration, Wall};
use health::{Audience, JobRun, Reason, RunState, text};
use maud::{Html, html};
use net::text::parse_rfc3339;
use service::targets::detail::{TargetDetails, missing};

use crate::ui::common::{format, parts};

struct Run<'a> {
    began: Wall,
    /// The state whose colour the result has.
    look: &'static str,
    result: &'static str,
    took: Option<Duration>,
    message: Option<String>,
    output: Option<&'a str>,
}

impl<'a> Run<'a> {
    fn reported(run: &'a JobRun, audience: Audience) -> Self {
        let (look, result) = match (run.state, run.is_late) {
            (RunState::Succeeded, false) => ("up", "Succeeded"),
            (RunState::Succeeded, true) => ("unknown", "Succeeded late"),
            (RunState::Failed, _) => ("down", "Failed"),
            (RunState::Running | RunState::Abandoned, true) => ("down", "Not finished"),
            (RunState::Running, false) => ("quiet", "Running"),
            (RunState::Abandoned, false) => ("quiet", "No result"),
        };
        let message = match run.state {
            RunState::Succeeded | RunState::Failed => run.summary(audience),
            _ if run.is_late => Some("The run started, but did not end in time.".into()),
            RunState::Abandoned => Some("Another heartbeat ended the wait for this run.".into()),
            RunState::Running => None,
        };
        Self {
            began: run.began(),
            look,
            result,
            took: run.took,
            message,
            output: run.output(audience),
        }
    }

    fn missed(at: Wall) -> Self {
        Self {
            began: at,
            look: "down",
            result: "Missed",
            took: None,
            message: Some("No heartbeat arrived in time.".into()),
            output: None,
        }
    }
}

/// A run without a heartbeat leaves only an incident. One incident may span several scheduled runs,
/// and may have begun with a failed one.
fn missed_in(incident: &Incident) -> Option<Wall> {
    let later = incident.observations.iter().map(|it| (&it.at, &it.reason));
    let mut all = std::iter::once((&incident.began_at, &incident.reason)).chain(later);
    let (at, _) = all.find(|(_, reason)| **reason == Reason::Missed.code())?;
    parse_rfc3339(at)
}

/// Whether a run that was missed at `at` needs a row besides the `reported` runs.
fn is_listed(at: Wall, reported: &[JobRun]) -> bool {
    let results = || reported.iter().filter(|run| run.state.has_result());
    let next = results()
        .filter(|run| run.at >= at)
        .min_by_key(|run| run.at);
    let is_too_old = reported.len() >= JobRun::KEPT && reported.iter().all(|run| at < run.began());

    // A run that starts in the first half of the next period will be listed as the late one.
    let previous = results().map(|run| run.at).filter(|it| *it < at).max();
    let late_until = at.0 + previous.map_or(0, |it| (at.0 - it.0) / 2);
    let is_running = |run: &JobRun| run.state == RunState::Running && run.began().0 <= late_until;
    let has_own_row = next.map_or_else(|| reported.iter().any(is_running), |run| run.is_late);
    !is_too_old && !has_own_row
}

pub(super) fn card(details: &TargetDetails, incidents: &[Incident]) -> Html {
    let reported = details.job.as_ref().map_or(&[][..], |job| &job.runs);
    let missed = incidents.iter().filter_map(missed_in);
    let missed = missed.filter(|at| is_listed(*at, reported));
    let missed = missed.take(JobRun::KEPT).map(Run::missed);
    let reported = (reported.iter().rev()).map(|run| Run::reported(run, details.audience));

    let mut runs = Vec::from_iter(reported.chain(missed));
    runs.sort_by_key(|run| Reverse(run.began));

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
            thead { tr { @for title in ["Started", "Result", "Duration", "Message"] { th scope="col" { (title) } } } }
            tbody { @for run in runs {
                tr {
                    th scope="row" { (parts::moment(run.began)) }
                    td { b class=(run.look) { (run.result) } }
                    td { @if let Some(took) = run.took { (duration(took)) } }
                    td {
                        @let message = run.message.as_deref().unwrap_or_default();
                        @if let Some(output) = run.output {
                            details id={ "output-" (run.began.0) } { summary { (message) } div.lines { (output) } }
                        } @else { (message) }
                    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_that_starts_late_takes_the_row_of_the_missed_one_but_the_next_run_does_not() {
        let run = |at: i64, state| JobRun {
            at: Wall(at),
            started: Some(Wall(at)),
            state,
            is_late: false,
            took: None,
            text: "".into(),
        };
        for (started, expected) in [(105, false), (120, false), (200, true)] {
            let reported = [run(0, RunState::Succeeded), run(started, RunState::Running)];
            assert_eq!(is_listed(Wall(110), &reported), expected, "{started}");
        }
    }
}
