//! The cards of a `push` target: the URL that its job calls, and its last run.

use axum::http::{HeaderMap, header};
use base::{Duration, Wall};
use config::Role;
use config_reader::expand::expand;
use health::{Calendar, CheckResult, OpenRow, Push, Reason, SecretSource, State};
use maud::{Html, html};
use net::text::{encode_segment, encode_target};
use service::targets::detail::{TargetDetails, missing};
use service::targets::failure::last_detail;

use super::runs;
use crate::ui::Viewer;
use crate::ui::common::parts;
use crate::ui::target::is_editable;

pub(super) fn address(viewer: &Viewer, row: &OpenRow, push: &Push, headers: &HeaderMap) -> Html {
    let handle = &viewer.app.handle;
    let settings = handle.settings();
    let scheme = settings.secured.as_ref().map_or("http", |_| "https");
    let host = headers.get(header::HOST).and_then(|it| it.to_str().ok());
    let base = match host.filter(|_| handle.url().is_none()) {
        Some(host) => format!("{scheme}://{host}"),
        None => handle.page().to_string(),
    };

    // A program that reads pages with an API token may log them, so only a browser gets the secret.
    let may_see = viewer.may(Role::Admin) && viewer.caller.session.is_some();
    let token = match &push.token {
        Some(SecretSource::Text(text)) if may_see && is_editable(row) => {
            expand(text, &|_| None).ok()
        }
        _ => None,
    };

    let segment = token
        .as_deref()
        .map_or_else(|| "TOKEN".to_owned(), encode_segment);
    // The shorter URL of Uptime Kuma reaches the target too, but it takes no suffixes.
    let mut url = format!("{base}/v1/push/{}", encode_target(row.name()));
    if push.token.is_some() {
        url += &format!("/token={segment}");
    }

    html! {
        // A proxy may have replaced the Host header, so the script prefers the browser's origin.
        section.card #heartbeat aria-label="Heartbeat URL" data-origin=[handle.url().is_none().then_some(&base)] {
            h2 { "Heartbeat URL" }
            p { "Have the job call this URL at the end of each run." }
            (parts::copyable("Copy URL", &url))
            (parts::copyable("Copy command", &command(&url)))
            p.quiet {
                @if push.token.is_some() && token.is_none() {
                    "Replace " code { "TOKEN" } " with the target's token"
                    @if is_editable(row) { ", which an admin sees here. " } @else { " from the config. " }
                } @else if push.token.is_none() && handle.are_reads_closed() {
                    "This URL is refused without credentials, because the target has no token."
                }
            }
            p.quiet {
                "Append " code { "/fail" } " or the exit status to report a failure, " code { "/start" } " when a run begins, or "
                code { "/log" } " for a message. Send output as the body, or as " code { "?msg=TEXT" } "."
            }
        }
    }
}

/// The note about a job that has no token while reads require credentials.
pub(super) fn missing_token(viewer: &Viewer, row: &OpenRow) -> Html {
    if !row.definition.probe.is_push_without_token() || !viewer.app.handle.are_reads_closed() {
        return html! {};
    }

    html! {
        li.warning #missing-token { span {
            b { "Heartbeats without credentials are refused" } ", because this target has no token. "
            @if !is_editable(row) {
                "Set " code { "push.token" } " or " code { "push.token_file" } " in the config file"
            } @else if viewer.may(Role::Admin) {
                a #add-token href={ (parts::target_path(row.name())) "/edit?add=token" } { "Add a token" }
            } @else {
                "Ask an admin to add one"
            }
            ", and then give the job its new URL."
        } }
    }
}

/// A command that calls `url` from a script or a crontab line.
fn command(url: &str) -> String {
    let escapes = [("'", "%27"), ("\\", "%5C"), (" ", "%20")];
    let replace = |url: String, (letter, escape)| url.replace(letter, escape);
    let url = escapes.into_iter().fold(url.to_owned(), replace);
    // cron ends a line at a percent sign without a backslash, which a shell removes only outside quotes.
    format!("curl -fsS --retry 3 '{}'", url.replace('%', r"'\%'"))
}

pub(super) fn last_run(details: &TargetDetails, push: &Push) -> Html {
    let row = &details.row;
    let reading = &details.reading;
    let now = details.wall;
    let is_waiting = row.awaits_first_heartbeat();
    let calendar = Calendar(config_reader::cron::runs_around);
    let deadline = |from: Wall| {
        let wait = calendar.due_after(push, from)?.checked_add(push.grace)?;
        Some(Wall(from.0.checked_add(wait.as_millis().try_into().ok()?)?))
    };

    let age = details.heartbeat_age.filter(|_| !is_waiting);
    let ago = |age: Duration| Some(Wall(now.0 - i64::try_from(age.as_millis()).ok()?));
    let job = details.job.clone().unwrap_or_default();
    let received = age.and_then(ago);
    let started = job.running.and_then(ago);

    let from = if is_waiting {
        Some(row.status.since)
    } else {
        received
    };
    let resumed = row
        .status
        .recent
        .iter()
        .rfind(|it| it.from == State::Paused);
    let due = from.max(resumed.map(|it| it.at)).and_then(deadline);
    let grace = i64::try_from(push.grace.as_millis()).unwrap_or(i64::MAX);
    let finish = started.map(|at| Wall(at.0.saturating_add(grace)));
    let due = due.into_iter().chain(finish).min();
    let due = due.filter(|due| *due > now && row.state() != State::Paused);

    let result = reading.last.map(|it| it.result);
    let took = job.took.unwrap_or_else(|| reading.phases.total());
    let failure = job
        .failure
        .filter(|_| result != Some(CheckResult::Failed(Reason::Reported)));
    let message = last_detail(reading, details.audience).filter(|_| !is_waiting);

    html! {
        section.card #run aria-label="Last run" {
            h2 { "Last run" }
            p.result {
                @match result {
                    _ if is_waiting => b { "Waiting for the first heartbeat" },
                    Some(CheckResult::Passed) => b.up { "Succeeded" },
                    Some(CheckResult::Failed(Reason::Missed)) => b.down { "The heartbeat is late" },
                    Some(CheckResult::Failed(Reason::Unfinished)) => b.down { "The run did not finish in time" },
                    Some(CheckResult::Failed(_)) => b.down { "Failed" },
                    Some(CheckResult::Inconclusive(_)) => b.unknown { "Waiting for the next heartbeat" },
                    None => span.quiet { (details.by.as_ref().err().map_or_else(|| "Not evaluated yet.".to_owned(), missing)) },
                }
            }
            dl {
                @if let Some(message) = message { dt { "Message" } dd.lines { (message) } }
                @if let Some(at) = received {
                    dt { "Received" }
                    dd { (parts::moment(at)) " " span.quiet { "(" (parts::ago(at, now)) " ago)" } }
                }
                @if took > Duration::ZERO { dt { "Duration" } dd { (runs::duration(took)) } }
                @if let Some(at) = started {
                    dt { "Running since" }
                    dd { (parts::moment(at)) " " span.quiet { "(started " (parts::ago(at, now)) " ago)" } }
                }
                @if let Some(due) = due {
                    dt { "Next deadline" }
                    dd { (parts::moment(due)) }
                }
                @for (label, message) in [("Last log", job.log), ("Last failure", failure)] {
                    @if let Some((at, text)) = message.as_ref().and_then(|it| Some((it.at, it.text.show(details.audience)?))) {
                        dt { (label) }
                        dd { (parts::moment(at)) div.lines { (text) } }
                    }
                }
            }
        }
    }
}
