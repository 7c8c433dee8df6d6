//! `explain`: shows why a target is in its current state.

use std::time::Duration;

use serde_json::Value;

use crate::client::{Client, segment};
use crate::failure::Failure;
use crate::out;
use crate::table::{ago, from_zone, items, millis, pad, plain, prefixed, rows, scalar, span, text};

/// Prints the node's explanation for `target`.
pub(crate) fn explain(node: &Client, target: &str, json: bool) -> Result<(), Failure> {
    let document = node.get(&format!("/v1/targets/{}/explain", segment(target)))?;
    if json {
        out::json(&document);
    } else {
        details(&document).iter().for_each(out::print_line);
    }
    Ok(())
}

fn details(document: &Value) -> Vec<String> {
    let target = &document["target"];
    let mut lines = headline(&text(target, "name"), target);
    lines.extend(document["locations"].as_str().map(plain));
    if target["state"] == "paused" {
        lines.push(text(document, "why"));
    }
    let quiet = text(&document["quiet"], "text");
    if !quiet.is_empty() {
        lines.push(format!("notifications suppressed: {quiet}"));
    }
    let warnings = document["warnings"].as_array().into_iter().flatten();
    lines.extend(warnings.map(|warning| format!("warning: {}", text(warning, "text"))));
    lines.extend(progress(document, target));
    let (zones, mut definition) = (items(&target["zones"]), Vec::new());
    section(&mut lines, "zones", zone_table(zones));
    results(&mut lines, document);
    for checks in items(&document["zones"]) {
        if let Some(zone) = zones.iter().find(|zone| zone["zone"] == checks["zone"]) {
            let mut body = headline(&text(target, "name"), zone);
            body.extend(progress(checks, zone));
            results(&mut body, checks);
            section(&mut lines, &from_zone(&text(zone, "zone")), body);
        }
    }
    flatten("", &document["definition"], &mut definition);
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

fn zone_table(zones: &[Value]) -> Vec<String> {
    let cells = |zone: &Value| {
        let or_dash = |cell: Option<String>| cell.unwrap_or_else(|| "-".to_owned());
        let stale = if zone["stale"] == true {
            " (stale)"
        } else {
            ""
        };
        [
            from_zone(&text(zone, "zone")),
            text(zone, "state") + stale,
            or_dash(zone["since"].as_str().and_then(ago).map(span)),
            or_dash(zone["latency_ms"].as_f64().map(millis)),
            or_dash(zone["owner"].as_str().map(plain)),
            text(zone, "error"),
        ]
    };
    let cells: Vec<[String; 6]> = zones.iter().map(cells).collect();
    let headings = ["ZONE", "STATE", "FOR", "LATENCY", "NODE", "ERROR"];
    match cells.is_empty() {
        true => Vec::new(),
        false => rows(headings, &cells, usize::MAX),
    }
}

/// The counters and the schedule of a target or of one of its zones.
fn progress(checks: &Value, status: &Value) -> Vec<String> {
    let mut lines = counters(&checks["counters"], &status["state"]);
    lines.extend(next(checks));
    if checks["partial"] == true && status["reason"] != "no_live_node" {
        let why = match text(checks, "missing") {
            why if why.is_empty() => "the owner is unreachable".to_owned(),
            why => why,
        };
        lines.push(format!(
            "{why}; showing only the data available from other nodes"
        ));
    }
    lines
}

/// Appends the results and decisions of a target or of one of its zones.
fn results(lines: &mut Vec<String>, checks: &Value) {
    section(lines, "last check", last(&checks["last"]));
    let mut each = |title, key: &str, line: fn(&Value) -> String| {
        section(lines, title, items(&checks[key]).iter().map(line).collect());
    };
    each("recent checks", "recent", recent);
    each("transitions", "transitions", transition);
    each("votes", "votes", vote);
    each("reported as unreachable", "accused", accused);
}

/// "shop is down since …, for 3m20s: status 503".
fn headline(name: &str, target: &Value) -> Vec<String> {
    let state = text(target, "state");
    let mut line = format!("{name} is {state}");
    if let Some(since) = target["since"].as_str() {
        line += &format!(" since {}", plain(since));
        line += &ago(since).map_or_else(String::new, |ago| format!(", for {}", span(ago)));
    }
    // Prefer the error message to the reason code.
    let why = match text(target, "error") {
        error if error.is_empty() => text(target, "reason").replace('_', " "),
        error => error,
    };
    let mut lines = vec![line + &prefixed(": ", &why)];
    let inconclusive = text(target, "doubt");
    if !inconclusive.is_empty() {
        lines.push(format!("the last check was inconclusive: {inconclusive}"));
    }
    if target["stale"] == Value::Bool(true) {
        lines.push("stale: the next check result is overdue".to_owned());
    }
    lines
}

/// Progress towards each state that the target is not in.
fn counters(counters: &Value, state: &Value) -> Vec<String> {
    let number = |key: &str| counters[key].as_u64();
    let mut lines = Vec::new();
    if let (Some(failures), Some(fall)) = (number("failures"), number("fall")) {
        let window = match number("of") {
            Some(of) if of > fall => format!("within the last {of} checks"),
            _ => "in a row".to_owned(),
        };
        if state != "down" {
            lines.push(format!(
                "{failures} of {fall} failures {window} needed to mark it as down"
            ));
        }
    }
    if let (Some(successes), Some(rise)) = (number("successes"), number("rise"))
        && state != "up"
    {
        lines.push(format!(
            "{successes} of {rise} successes in a row needed to mark it as up"
        ));
    }
    lines
}

fn next(document: &Value) -> Vec<String> {
    let mut lines = Vec::new();
    let owner = text(document, "owner");
    if !owner.is_empty() {
        let others: Vec<String> = items(&document["order"])
            .iter()
            .filter_map(Value::as_str)
            .map(plain)
            .filter(|name| *name != owner)
            .collect();
        let then = prefixed(", then ", &others.join(", "));
        let verb = match document["zones"].is_array() {
            true => "evaluated",
            false => "checked",
        };
        lines.push(format!("{verb} by {owner}{then}"));
    }
    let unable = items(&document["unable"]);
    for name in unable.iter().filter_map(Value::as_str).map(plain) {
        lines.push(format!(
            "not checked by {name}: that node cannot probe the target or was outvoted"
        ));
    }
    if document["in_flight"] == Value::Bool(true) {
        lines.push("a check is in progress".to_owned());
    } else if let Some(due) = document["next_due_in_ms"].as_f64() {
        lines.push(format!("next check in {}", wait(due)));
    }
    lines
}

/// "850 ms", "3m20s".
fn wait(ms: f64) -> String {
    match Duration::try_from_secs_f64(ms.max(0.0) / 1_000.0) {
        Ok(long) if long >= Duration::from_secs(10) => span(long),
        _ => millis(ms.max(0.0)),
    }
}

fn last(last: &Value) -> Vec<String> {
    if !last.is_object() {
        return Vec::new();
    }
    let mut lines = vec![recent(last)];
    let detail = text(last, "detail");
    if !detail.is_empty() {
        lines.push(detail);
    }
    for phase in health::Phase::ALL.map(health::Phase::name) {
        if let Some(ms) = last["phases_ms"][phase].as_f64().filter(|ms| *ms > 0.0) {
            lines.push(format!("{} {:>9}", pad(phase, 11), millis(ms)));
        }
    }
    for (key, title) in [
        ("address", "address"),
        ("http_status", "status"),
        ("cert_expires", "certificate expires"),
    ] {
        let value = text(last, key);
        if !value.is_empty() {
            lines.push(format!("{title} {value}"));
        }
    }
    if let tls @ Value::Object(_) = &last["tls_fallback"] {
        let (version, cipher) = (text(tls, "version"), text(tls, "cipher"));
        lines.push(format!("fallback OpenSSL, {version}, {cipher}"));
    }
    lines
}

fn recent(check: &Value) -> String {
    let mut line = format!("{}  {}", text(check, "at"), text(check, "result"));
    let reason = text(check, "reason").replace('_', " ");
    line += &prefixed(": ", &reason);
    if let Some(ms) = check["latency_ms"].as_f64() {
        line += &format!("  {}", millis(ms));
    }
    line
}

/// "n1 failed", "n2 did not respond".
fn vote(vote: &Value) -> String {
    let result = match vote["passed"].as_bool() {
        Some(true) => "passed",
        Some(false) => "failed",
        None => "did not respond",
    };
    format!("{} {result}", text(vote, "node"))
}

/// "2026-01-02T03:04:05Z  n2, reported by n1".
fn accused(report: &Value) -> String {
    let part = |key| text(report, key);
    format!(
        "{}  {}, reported by {}",
        part("at"),
        part("member"),
        part("by")
    )
}

fn transition(transition: &Value) -> String {
    let part = |key| text(transition, key);
    let reason = part("reason").replace('_', " ");
    let line = format!(
        "#{}  {}  {} -> {}  {reason}",
        part("number"),
        part("at"),
        part("from"),
        part("to")
    );
    line.trim_end().to_owned()
}

/// Formats a JSON value as `path: value` lines.
fn flatten(path: &str, value: &Value, lines: &mut Vec<String>) {
    let under = |key: &str| match path.is_empty() {
        true => key.to_owned(),
        false => format!("{path}.{key}"),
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
