//! `explain`: shows why a target is in its current state.

use std::time::Duration;

use api::{Checks, Counters, Explanation, Last, Outcome, Status, Transition, Vote, Zone};
use serde_json::Value;

use crate::client::{Client, segment};
use crate::failure::Failure;
use crate::out;
use crate::table::{ago, from_zone, millis, pad, plain, prefixed, rows, scalar, span, text};

pub(crate) fn explain(node: &Client, target: &str, json: bool) -> Result<(), Failure> {
    let path = format!("/v1/targets/{}/explain", segment(target));
    if json {
        return node.print(&path);
    }
    for line in details(&node.get(&path)?) {
        out::print_line(plain(&line));
    }
    Ok(())
}

fn details(explanation: &Explanation) -> Vec<String> {
    let Explanation { target, checks, .. } = explanation;
    let title = target.title.as_ref().unwrap_or(&target.name);
    let mut lines = headline(title, &target.status, target.inconclusive.as_deref());
    lines.extend(
        target
            .title
            .as_ref()
            .map(|_| format!("permanent name: {}", target.name)),
    );
    lines.extend(explanation.locations.clone());
    if *target.status.state == *"paused" {
        lines.push(checks.why.clone());
    }

    let quiet = explanation.quiet.iter();
    lines.extend(quiet.map(|it| format!("notifications suppressed: {}", it.text)));
    let closed = explanation.closed_sinks.iter();
    lines.extend(closed.map(|(sink, at)| format!("sink {sink} is outside its hours until {at}")));
    let warnings = explanation.warnings.iter();
    lines.extend(warnings.map(|it| format!("warning: {}", it.text)));
    lines.extend(progress(
        checks,
        &target.status,
        explanation.zones.is_some(),
    ));

    let zones = target.zones.as_deref().unwrap_or_default();
    let mut definition = Vec::new();
    let routes = explanation.routes.iter();
    let routes = routes.map(|it| format!("{} at {}: {}", it.alert, it.sink, it.text));
    section(&mut lines, "alerts", routes.collect());
    section(&mut lines, "zones", zone_table(zones));
    section(
        &mut lines,
        "job",
        explanation.job.iter().flat_map(job).collect(),
    );
    results(&mut lines, checks);
    for of_zone in explanation.zones.iter().flatten() {
        if let Some(zone) = zones.iter().find(|zone| zone.zone == of_zone.zone) {
            let mut body = headline(title, &zone.status, None);
            body.extend(progress(&of_zone.checks, &zone.status, false));
            results(&mut body, &of_zone.checks);
            section(&mut lines, &from_zone(&zone.zone), body);
        }
    }

    flatten("", &explanation.definition, &mut definition);
    section(&mut lines, "definition", definition);
    lines
}

fn section(lines: &mut Vec<String>, title: &str, body: Vec<String>) {
    if !body.is_empty() {
        lines.extend([String::new(), title.to_owned()]);
        let indent = |line: String| {
            if line.is_empty() {
                line
            } else {
                format!("  {line}")
            }
        };
        lines.extend(body.into_iter().map(indent));
    }
}

fn job(job: &api::Job) -> Vec<String> {
    let mut lines = Vec::new();
    for (label, ms) in [
        ("running for", job.running_ms),
        ("last run took", job.duration_ms),
    ] {
        lines.extend(ms.map(|ms| format!("{label} {}", span(Duration::from_millis(ms)))));
    }
    for (label, message) in [
        ("last log", &job.last_log),
        ("last failure", &job.last_failure),
    ] {
        if let Some(message) = message {
            lines.push(format!("{label} at {}", message.at));
            lines.extend(message.text.lines().map(|line| format!("  {line}")));
        }
    }
    lines.extend(runs(job));
    lines
}

/// A line for each of a job's recent runs, newest first.
fn runs(job: &api::Job) -> Vec<String> {
    let finished = job.runs.iter().map(|run| {
        let result = match (run.success, run.late) {
            (true, false) => "succeeded",
            (true, true) => "succeeded late",
            (false, _) => "failed",
        };
        let at = run.started_at.as_ref().unwrap_or(&run.at);
        (at, result, run.duration_ms, run.message.as_deref())
    });
    let unfinished = job.unfinished_runs.iter().map(|run| {
        let result = match (run.late, run.running_ms) {
            (true, _) => "not finished",
            (false, Some(_)) => "running",
            (false, None) => "no result",
        };
        (&run.started_at, result, run.running_ms, None)
    });

    let mut runs = Vec::from_iter(finished.chain(unfinished));
    runs.sort_by_cached_key(|(at, ..)| at.to_string());
    Vec::from_iter(runs.into_iter().rev().map(|(at, result, ms, message)| {
        let took = ms.map(|ms| span(Duration::from_millis(ms)));
        let took = pad(&text(took.as_deref()), 8);
        format!("run {at}  {}  {took}  {}", pad(result, 14), text(message))
    }))
}

fn zone_table(zones: &[Zone]) -> Vec<String> {
    let cells = |Zone { zone, status, .. }: &Zone| {
        let or_dash = |cell: Option<String>| cell.unwrap_or_else(|| "-".to_owned());
        let stale = if status.stale { " (stale)" } else { "" };
        [
            from_zone(zone),
            format!("{}{stale}", status.state),
            or_dash(ago(&status.since).map(span)),
            or_dash(status.latency_ms.map(millis)),
            or_dash(status.owner.clone()),
            text(status.error.as_deref()),
        ]
    };
    let cells: Vec<[String; 6]> = zones.iter().map(cells).collect();
    let headings = ["ZONE", "STATE", "FOR", "LATENCY", "NODE", "ERROR"];
    if cells.is_empty() {
        Vec::new()
    } else {
        rows(headings, &cells, usize::MAX)
    }
}

/// The counters and the schedule of a target or of one of its zones.
fn progress(checks: &Checks, status: &Status, is_overall: bool) -> Vec<String> {
    let mut lines = counters(&checks.counters, &status.state);
    lines.extend(next(checks, is_overall));
    if checks.provider.partial && status.reason.as_deref() != Some("no_live_node") {
        let why = checks.provider.missing.as_deref();
        let why = why.unwrap_or("the owner is unreachable");
        lines.push(format!(
            "{why}; showing only the data available from other nodes"
        ));
    }
    lines
}

/// Appends the results and decisions of a target or of one of its zones.
fn results(lines: &mut Vec<String>, checks: &Checks) {
    let accused = checks.accused.iter();
    let accused = accused.map(|it| format!("{}  {}, reported by {}", it.at, it.member, it.by));
    for (title, body) in [
        ("last check", checks.last.iter().flat_map(last).collect()),
        ("path", checks.path.iter().flat_map(path).collect()),
        ("recent checks", checks.recent.iter().map(recent).collect()),
        (
            "transitions",
            checks.transitions.iter().map(transition).collect(),
        ),
        ("votes", checks.votes.iter().map(vote).collect()),
        ("reported as unreachable", accused.collect()),
    ] {
        section(lines, title, body);
    }
}

/// A reason's code with spaces, or "" if there is none.
fn words(reason: Option<&str>) -> String {
    text(reason).replace('_', " ")
}

/// "shop is down since …, for 3m20s: status 503".
fn headline(name: &str, status: &Status, inconclusive: Option<&str>) -> Vec<String> {
    let mut line = format!("{name} is {}", status.state) + &prefixed(" since ", &status.since);
    line.extend(ago(&status.since).map(|ago| format!(", for {}", span(ago))));
    let why = status.error.clone();
    let why = why.unwrap_or_else(|| words(status.reason.as_deref()));
    let mut lines = vec![line + &prefixed(": ", &why)];
    lines.extend(inconclusive.map(|it| format!("the last check was inconclusive: {it}")));
    if status.stale {
        lines.push("stale: the next check result is overdue".to_owned());
    }
    lines
}

/// Progress towards each state that the target is not in.
fn counters(counters: &Counters, state: &str) -> Vec<String> {
    let Counters { fall, of, rise, .. } = counters;
    let window = if of > fall {
        format!("within the last {of} checks")
    } else {
        "in a row".to_owned()
    };
    let failures = counters.failures.filter(|_| state != "down");
    let failures =
        failures.map(|n| format!("{n} of {fall} failures {window} needed to mark it as down"));
    let successes = counters.successes.filter(|_| state != "up");
    let successes =
        successes.map(|n| format!("{n} of {rise} successes in a row needed to mark it as up"));
    failures.into_iter().chain(successes).collect()
}

fn next(checks: &Checks, is_overall: bool) -> Vec<String> {
    let mut lines = Vec::new();
    if let Some(owner) = &checks.owner {
        let others = Vec::from_iter(checks.order.iter().filter(|it| *it != owner).cloned());
        let then = prefixed(", then ", &others.join(", "));
        let verb = if is_overall { "evaluated" } else { "checked" };
        lines.push(format!("{verb} by {owner}{then}"));
    }
    for name in &checks.unable {
        lines.push(format!(
            "not checked by {name}: that node cannot probe the target or was outvoted"
        ));
    }
    if checks.in_flight == Some(true) {
        lines.push("a check is in progress".to_owned());
    } else if let Some(due) = checks.next_due_in_ms {
        let due_in = wait(Duration::from_millis(due));
        let retry = retry_note(checks).unwrap_or_default();
        lines.push(format!("next check in {due_in}{retry}"));
    }
    lines
}

/// ": a retry (retry_interval 5s)", if the next check is one.
fn retry_note(checks: &Checks) -> Option<String> {
    let retry_interval_ms = checks.retry_interval_ms.filter(|_| checks.next_is_retry)?;
    let retry_interval = config_reader::duration_text(Duration::from_millis(retry_interval_ms));
    Some(format!(": a retry (retry_interval {retry_interval})"))
}

/// "850 ms", "3m20s".
fn wait(time: Duration) -> String {
    if time >= Duration::from_secs(10) {
        span(time)
    } else {
        millis(time.as_secs_f64() * 1_000.0)
    }
}

fn last(last: &Last) -> Vec<String> {
    let mut lines = vec![recent(&last.outcome)];
    lines.extend(last.detail.clone().filter(|it| !it.is_empty()));

    let api::Phases {
        resolve,
        connect,
        tls,
        processing,
        transfer,
    } = last.phases_ms;
    let phases = health::Phase::ALL
        .into_iter()
        .zip([resolve, connect, tls, processing, transfer]);
    for (phase, ms) in phases.filter(|(_, ms)| *ms > 0.0) {
        lines.push(format!("{} {:>9}", pad(phase.name(), 11), millis(ms)));
    }

    lines.extend(last.address.iter().map(|it| format!("address {it}")));
    lines.extend(last.http_status.map(|it| format!("status {it}")));
    lines.extend(
        last.cert_expires
            .iter()
            .map(|it| format!("certificate expires {it}")),
    );
    let domain = last.domain_expires.iter();
    lines.extend(domain.map(|it| format!("domain registration expires {it}")));
    if let Some(tls) = &last.tls_fallback {
        lines.push(format!("fallback OpenSSL, {}, {}", tls.version, tls.cipher));
    }
    lines
}

fn path(path: &api::NetworkPath) -> Vec<String> {
    let state = if path.lost {
        ": lost, so timeouts do not count"
    } else {
        ""
    };
    let hosts = path.hosts.iter().map(|it| {
        let age = span(Duration::from_millis(it.age_ms));
        format!("{}: {}, {age} ago", it.host, it.result)
    });
    [format!("{}{state}", path.name)]
        .into_iter()
        .chain(hosts)
        .collect()
}

fn recent(check: &Outcome) -> String {
    let reason = prefixed(": ", &words(check.reason.as_deref()));
    let latency = millis(check.latency_ms);
    format!("{}  {}{reason}  {latency}", check.at, check.result)
}

/// "n1 failed", "n2 did not respond".
fn vote(vote: &Vote) -> String {
    let result = match vote.passed {
        Some(true) => "passed",
        Some(false) => "failed",
        None => "did not respond",
    };
    format!("{} {result}", vote.node)
}

fn transition(it: &Transition) -> String {
    let reason = prefixed("  ", &words(it.reason.as_deref()));
    format!(
        "#{}  {}  {} -> {}{reason}",
        it.number, it.at, it.from, it.to
    )
}

/// Formats a JSON value as `path: value` lines.
fn flatten(path: &str, value: &Value, lines: &mut Vec<String>) {
    let under = |key: &str| {
        if path.is_empty() {
            key.to_owned()
        } else {
            format!("{path}.{key}")
        }
    };
    match value {
        Value::Null => {}
        Value::Object(fields) => {
            for (key, value) in fields {
                flatten(&under(key), value, lines);
            }
        }
        Value::Array(items) if items.iter().any(|item| item.is_object() || item.is_array()) => {
            for (at, item) in items.iter().enumerate() {
                flatten(&under(&at.to_string()), item, lines);
            }
        }
        Value::Array(items) => {
            let items: Vec<String> = items.iter().map(scalar).collect();
            lines.push(plain(&format!("{path}: {}", items.join(", "))));
        }
        one => lines.push(plain(&format!("{path}: {}", scalar(one)))),
    }
}
