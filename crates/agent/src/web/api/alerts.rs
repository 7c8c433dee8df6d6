//! Sink status, test notifications and acknowledgements.

use std::collections::{BTreeMap, BTreeSet};

use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::StatusCode;
use base::{Duration, Wall};
use config_reader::text::{latency, rfc3339};
use health::OpenRow;
use health::alerting::{Answer, Kind, Matcher, Quieting, Silence, Standing, Subject, Warning};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use notify::format_duration;
use serde::Deserialize;
use serde_json::{Value, json};

use super::extract::read_body;
use super::silences::{fresh_id, store, to_json};
use super::{App, Authorized, JsonResult, Name, NoQuery, Problem};
use crate::handle::NodeHandle;

/// How long an acknowledgement lasts, so that a forgotten outage is notified again.
const ACK_DURATION: Duration = Duration::from_hours(7 * 24);

/// The most occurrences listed per maintenance window.
const OPENINGS: usize = 3;

/// A target with more failed ancestors is not searched for a cycle, and not shown as dependent.
const ANCESTORS_MAX: usize = 100;

/// `GET /v1/alerts`.
pub(super) async fn board(State(app): App, _: NoQuery) -> JsonResult {
    let (board, now) = (app.handle.board.load(), app.handle.clock.wall());
    let mut named: BTreeMap<&str, usize> = BTreeMap::new();
    let windows = board.quiet.windows.iter().filter(|window| {
        let count = named.entry(&window.id).or_default();
        *count += usize::from(window.until > now);
        window.until > now && *count <= OPENINGS
    });
    let silences = board.quiet.silences.values();
    Ok(Json(json!({
        "sinks": board.sinks.iter().map(sink_json).collect::<Vec<Value>>(),
        "windows": windows.map(|window| suppression_json(window)).collect::<Vec<Value>>(),
        "silences": silences.map(|silence| to_json(&app.handle, silence)).collect::<Vec<Value>>(),
    })))
}

fn sink_json(sink: &Standing) -> Value {
    let failure = sink.failure.as_ref();
    json!({
        "name": &*sink.name,
        "sender": sink.sender.as_deref(),
        "failing_since": failure.map(|failure| rfc3339(failure.at)),
        "failure": failure.map(|failure| &*failure.why),
        "rejected": sink.rejected.as_ref().map(|rejected| &*rejected.why),
    })
}

/// Describes a silence, acknowledgement or window. A window's end is shown in its time zone.
fn suppression_json(silence: &Silence) -> Value {
    let (kind, zone) = match &silence.kind {
        Quieting::Silence => ("silence", None),
        Quieting::Acknowledgement(_) => ("acknowledgement", None),
        Quieting::Window(zone) => ("window", Some(&**zone)),
    };
    let until = moment(silence.until, zone);
    let what = match kind {
        "acknowledgement" => format!("acknowledged by {}", silence.by),
        "silence" if !silence.by.is_empty() => {
            format!("in silence {} until {until} by {}", silence.id, silence.by)
        }
        _ => format!("in {kind} {} until {until}", silence.id),
    };
    json!({
        "id": &*silence.id,
        "kind": kind,
        "from": rfc3339(silence.from),
        "until": rfc3339(silence.until),
        "by": &*silence.by,
        "why": &*silence.why,
        "text": what,
    })
}

/// "06:40 Europe/Berlin".
fn moment(at: Wall, zone: Option<&str>) -> String {
    let zone = zone.unwrap_or("UTC");
    let there = TimeZone::get(zone).unwrap_or(TimeZone::UTC);
    let at = Timestamp::from_millisecond(at.0)
        .unwrap_or_default()
        .to_zoned(there);
    format!("{} {zone}", at.strftime("%Y-%m-%d %H:%M"))
}

/// A target's warnings, which are independent of its state.
pub(crate) fn warnings(handle: &NodeHandle, row: &OpenRow) -> Vec<Value> {
    let now = handle.clock.wall();
    let mut all: Vec<Value> = Vec::new();
    let mut add = |kind: Kind, text: String| all.push(json!({ "kind": kind.name(), "text": text }));
    if row
        .subject(now, probes::PROBE_KINDS)
        .incident(Kind::Flapping)
        .is_some()
    {
        let text = "flapping: down at least three times in ten minutes";
        add(Kind::Flapping, text.to_owned());
    }
    for warning in &*handle.warnings(&row.definition.name) {
        match *warning {
            Warning::Certificate(ends, _) => {
                let left = u64::try_from(ends.0 - now.0).unwrap_or(0);
                let left = format_duration(Duration::from_millis(left));
                add(Kind::Certificate, format!("certificate expires in {left}"));
            }
            Warning::Partial(since) => {
                let zones = row
                    .status
                    .detail
                    .as_deref()
                    .unwrap_or("down from some zones");
                add(Kind::Partial, format!("{zones} (since {})", rfc3339(since)));
            }
            Warning::Slow(since, took, most) => {
                let (took, since) = (latency(took), rfc3339(since));
                let text = format!("slow since {since}: {took} (limit: {most:?})");
                add(Kind::Slow, text);
            }
        }
    }
    all
}

/// Why a target's alerts are currently suppressed, if they are.
pub(crate) fn quiet(handle: &NodeHandle, row: &OpenRow) -> Option<Value> {
    let now = handle.clock.wall();
    let board = handle.board.load();
    if !row.status.is_outage() && !board.quiet.is_any_active(now) {
        return None;
    }
    let subject = row.subject(now, probes::PROBE_KINDS);
    match board.quiet.over(&subject, Kind::Outage, now) {
        Some(silence) => Some(suppression_json(silence)),
        None => dependency_json(handle, row, &subject),
    }
}

/// A short label for the result of [`quiet`].
pub(crate) fn suppression_label(quiet: &Value) -> &'static str {
    match quiet["kind"].as_str() {
        Some("window") => "in maintenance",
        Some("acknowledgement") => "acknowledged",
        Some("dependency") => "dependent",
        _ => "silenced",
    }
}

/// Describes the suppression of an outage whose dependency is also down.
fn dependency_json(handle: &NodeHandle, row: &OpenRow, subject: &Subject) -> Option<Value> {
    subject.incident(Kind::Outage)?;
    let view = handle.view.load();
    let mut parents = subject.depends_on.iter().filter_map(|name| view.get(name));
    let is_in_cycle = |parent: &health::Row| {
        let (mut seen, mut next) = (BTreeSet::new(), vec![parent]);
        while let Some(one) = next.pop() {
            if *one.name() == *row.definition.name || seen.len() > ANCESTORS_MAX {
                return true;
            }
            if one.is_outage()
                && seen.insert(one.name())
                && let Some(alerting) = &one.open().definition.alerting
            {
                next.extend(alerting.depends_on.iter().filter_map(|name| view.get(name)));
            }
        }
        false
    };
    let parent = parents.find(|parent| parent.is_outage() && !is_in_cycle(parent))?;
    let name = parent.name();
    Some(json!({
        "id": name,
        "kind": "dependency",
        "from": rfc3339(parent.since()),
        "until": null,
        "by": "",
        "why": "",
        "text": format!("depends on {name}, which is down"),
    }))
}

/// `POST /v1/alerts/{name}/test`.
pub(super) async fn test(
    State(app): App,
    _: Authorized,
    Name(name): Name,
    _: NoQuery,
) -> JsonResult {
    let failed = |why: &str| {
        let detail = format!("delivery to '{name}' failed: {why}");
        Err(Problem::new(StatusCode::BAD_GATEWAY, detail))
    };
    match app.handle.test_alert(&name).await? {
        None => Err(Problem::not_found(format!("there is no sink '{name}'"))),
        Some(Answer::Delivered) => Ok(Json(json!({ "status": "heard" }))),
        Some(
            Answer::Refused(why)
            | Answer::Lost(why)
            | Answer::Rejected(why)
            | Answer::Partial(_, why),
        ) => failed(&why),
        Some(Answer::Later(wait, why)) => failed(&format!("{why}; retry after {wait:?}")),
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Acknowledgement {
    by: String,
    why: String,
}

/// `POST /v1/targets/{name}/ack`.
pub(super) async fn acknowledge(
    State(app): App,
    token: Authorized,
    Name(name): Name,
    _: NoQuery,
    body: Body,
) -> JsonResult {
    let handle = &*app.handle;
    let body = read_body(body).await?;
    let given: Result<Acknowledgement, _> = match body.trim() {
        "" => Ok(Acknowledgement::default()),
        text => serde_json::from_str(text),
    };
    let given = given.map_err(|why| {
        Problem::bad_request(format!(
            "the body must be a JSON object with optional \"by\" and \"why\": {why}"
        ))
    })?;
    acknowledge_outage(handle, &name, &token.author(handle, &given.by), &given.why).await
}

pub(crate) async fn acknowledge_outage(
    handle: &NodeHandle,
    name: &str,
    by: &str,
    why: &str,
) -> JsonResult {
    let now = handle.clock.wall();
    let row = handle.view.load().get(name).map(health::Row::open);
    let row = row.ok_or_else(|| Problem::no_target(name))?;
    let subject = row.subject(now, probes::PROBE_KINDS);
    let Some(outage) = subject.incident(Kind::Outage) else {
        let state = handle.state(&row, handle.clock.now()).name();
        let detail = format!("'{name}' is {state}: there is no outage to acknowledge");
        return Err(Problem::conflict(detail));
    };
    let millis = i64::try_from(ACK_DURATION.as_millis()).expect("a week");
    let silence = Silence {
        id: fresh_id(),
        of: [Matcher::equal("target", name)].into(),
        from: now,
        until: Wall(now.0 + millis),
        by: by.into(),
        why: why.into(),
        kind: Quieting::Acknowledgement(outage.began),
        updated: now,
    };
    store(handle, silence).await
}
