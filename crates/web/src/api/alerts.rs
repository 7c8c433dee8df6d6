//! Sink status, test notifications, and the warnings and suppression of a target.

use std::collections::{BTreeMap, BTreeSet};

use agent::handle::NodeHandle;
use api::{Accepted, Alerts, Silences, Suppression};
use axum::extract::State;
use axum::http::StatusCode;
use axum::{Extension, Json};
use base::{Duration, Wall};
use config::items::sink::filter_of;
use config_reader::text::{latency, rfc3339};
use health::alerting::{
    Answer, Kind, Patterns, Quieting, Silence, Sink, Standing, Subject, Warning,
};
use health::{Audience, OpenRow};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use notify::format_duration;

use super::acknowledgements::scope_on;
use super::failure::zones_detail;
use super::items::SINKS;
use super::silences::describe;
use super::{App, Authorized, JsonResult, Name, NoQuery, Problem, time};

/// The most occurrences listed per maintenance window.
const OPENINGS: usize = 3;

/// A target with more failed ancestors is not searched for a cycle, and not shown as dependent.
const ANCESTORS_MAX: usize = 100;

/// `GET /v1/alerts`.
pub(super) async fn board(
    State(app): App,
    Extension(audience): Extension<Audience>,
    _: NoQuery,
) -> JsonResult<Alerts> {
    let (board, now) = (app.handle.board.load(), app.handle.clock.wall());
    let mut named: BTreeMap<&str, usize> = BTreeMap::new();
    let windows = board.quiet.windows.iter().filter(|window| {
        let count = named.entry(&window.id).or_default();
        *count += usize::from(window.until > now);
        window.until > now && *count <= OPENINGS
    });
    let silences = board.quiet.silences.values();
    let closed = closed_sinks(&app.handle, |_| true);
    let sink = |it: &Standing| sink(it, closed.get(&*it.name).cloned(), audience);
    Ok(Json(Alerts {
        sinks: board.sinks.iter().map(sink).collect(),
        windows: windows.map(|window| suppression(window)).collect(),
        silences: Silences(silences.map(|it| describe(&app.handle, it)).collect()),
    }))
}

/// The selected sinks that are outside their hours, with the time when those begin.
fn closed_sinks(
    handle: &NodeHandle,
    selects: impl Fn(&Sink) -> bool,
) -> BTreeMap<String, api::Time> {
    let closed = |item: api::Item| {
        let sink = Some(filter_of(&item.name, &item.settings.into())).filter(&selects)?;
        Some((
            item.name,
            time(sink.hours?.closed_until(handle.clock.wall())?),
        ))
    };
    SINKS.list(handle).into_iter().filter_map(closed).collect()
}

/// [`closed_sinks`] among those that receive the outages of a target.
pub(super) fn closed_for(handle: &NodeHandle, row: &OpenRow) -> BTreeMap<String, api::Time> {
    closed_sinks(handle, |sink| receives_outages(sink, row))
}

/// Whether a sink's filters select the outages of a target.
pub(crate) fn receives_outages(sink: &Sink, row: &OpenRow) -> bool {
    let patterns = Patterns(notify::pattern_matches);
    let mut matchers = sink.of.iter();
    sink.subscriptions.down
        && matchers.all(|it| it.selects(&row.definition, Kind::Outage, patterns))
}

fn sink(sink: &Standing, closed_until: Option<api::Time>, audience: Audience) -> api::Sink {
    let failure = sink.failure.as_ref();
    api::Sink {
        name: sink.name.to_string(),
        sender: sink.sender.as_deref().map(String::from),
        closed_until,
        failing_since: failure.map(|failure| time(failure.since)),
        failure: failure.map(|failure| failure.why.show_error(audience).to_owned()),
        rejected: sink
            .rejected
            .as_ref()
            .map(|it| it.why.show_error(audience).to_owned()),
    }
}

/// Describes a silence, acknowledgement or window. A window's end is shown in its time zone.
fn suppression(silence: &Silence) -> Suppression {
    let (kind, zone) = match &silence.kind {
        Quieting::Silence => ("silence", None),
        Quieting::Acknowledgement(_) => ("acknowledgement", None),
        Quieting::Window(zone) | Quieting::UnannouncedWindow(zone) => ("window", Some(&**zone)),
    };
    let until = moment(silence.until, zone);
    let what = match kind {
        "acknowledgement" => format!("acknowledged by {}", silence.by),
        "silence" if !silence.by.is_empty() => {
            format!("in silence {} until {until} by {}", silence.id, silence.by)
        }
        _ => format!("in {kind} {} until {until}", silence.id),
    };
    Suppression {
        id: silence.id.to_string(),
        kind: kind.into(),
        from: time(silence.from),
        until: Some(time(silence.until)),
        by: silence.by.to_string(),
        why: silence.why.to_string(),
        text: what,
    }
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
pub(crate) fn warnings(
    handle: &NodeHandle,
    row: &OpenRow,
    audience: Audience,
) -> Vec<api::Warning> {
    let now = handle.clock.wall();
    let mut all = Vec::new();
    let mut add = |kind: Kind, text: String| {
        all.push(api::Warning {
            kind: kind.name().into(),
            text,
        })
    };
    if row
        .subject(now, probes::PROBE_KINDS)
        .incident(Kind::Flapping)
        .is_some()
    {
        let text = "flapping: down at least three times in ten minutes";
        add(Kind::Flapping, text.to_owned());
    }
    for warning in &*handle.warnings(&row.definition.name) {
        let incident = warning.incident();
        let since = rfc3339(incident.began);
        let zones = zones_detail(row.status.detail.as_ref(), audience);
        let text = match (warning, incident.kind, zones) {
            (Warning::Expiry(ends, _), ..) if ends.at <= now => {
                format!("{} has expired", ends.of.noun())
            }
            (Warning::Expiry(ends, _), ..) => {
                let left = Duration::from_millis(ends.at.0.abs_diff(now.0));
                format!("{} expires in {}", ends.of.noun(), format_duration(left))
            }
            (Warning::Slow(_, took, most), ..) => {
                format!("slow since {since}: {} (limit: {most:?})", latency(*took))
            }
            (Warning::Partial(_), _, Some(zones)) => format!("{zones} (since {since})"),
            (_, Kind::Condition(it), _) => format!("{} (since {since})", it.adjective()),
            (_, kind, _) => format!("{} (since {since})", kind.name()),
        };
        add(incident.kind, text);
    }
    all
}

/// Whether [`warnings`] returns any. This is cheap enough for a pass over all targets.
pub(crate) fn has_warning(handle: &NodeHandle, row: &health::Row) -> bool {
    !handle.warnings(row.name()).is_empty() || is_flapping(handle, row)
}

pub(crate) fn is_flapping(handle: &NodeHandle, row: &health::Row) -> bool {
    use health::alerting::{FLAPS_FOR, flaps};
    // Only a target that has changed its state often and lately is decoded.
    if !row.may_flap() || row.state() == health::State::Paused {
        return false;
    }
    let now = handle.clock.wall();
    now.0.saturating_sub(row.since().0) < FLAPS_FOR.as_millis() as i64
        && flaps(&row.status().recent, now).is_some()
}

/// Why a target's alerts are currently suppressed, if they are.
pub(crate) fn quiet(handle: &NodeHandle, row: &OpenRow) -> Option<Suppression> {
    let now = handle.clock.wall();
    let board = handle.board.load();
    if !row.status.is_outage() && !board.quiet.is_any_active(now) {
        return None;
    }
    let subject = row.subject(now, probes::PROBE_KINDS);
    let acknowledgement = || {
        board.quiet.silences.values().find(|it| {
            scope_on(handle, it, row.name())
                .is_some_and(|scope| scope.alert.kind.incident() == Kind::Outage)
        })
    };
    match board
        .quiet
        .over(&subject, Kind::Outage, now)
        .or_else(acknowledgement)
    {
        Some(silence) => Some(suppression(silence)),
        None => dependency(handle, row, &subject),
    }
}

/// A short label for the result of [`quiet`].
pub(crate) fn suppression_label(quiet: &Suppression) -> &'static str {
    match quiet.kind.as_str() {
        "window" => "in maintenance",
        "acknowledgement" => "acknowledged",
        "dependency" => "dependent",
        _ => "silenced",
    }
}

/// Describes the suppression of an outage whose dependency is also down.
fn dependency(handle: &NodeHandle, row: &OpenRow, subject: &Subject) -> Option<Suppression> {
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
    let name = parent.title();
    Some(Suppression {
        id: parent.name().into(),
        kind: "dependency".into(),
        from: time(parent.since()),
        text: format!("depends on {name}, which is down"),
        ..Suppression::default()
    })
}

/// `POST /v1/alerts/{name}/test`.
pub(super) async fn test(
    State(app): App,
    _: Authorized,
    Name(name): Name,
    _: NoQuery,
) -> JsonResult<Accepted> {
    test_sink(&app.handle, &name).await
}

/// Sends a test notification through a sink in effect.
pub(crate) async fn test_sink(handle: &NodeHandle, name: &str) -> JsonResult<Accepted> {
    match handle.test_alert(name).await? {
        None => Err(Problem::not_found(format!("there is no sink '{name}'"))),
        Some(answer) => delivered(name, answer),
    }
}

/// The response to a test of the sink `name`.
pub(super) fn delivered(name: &str, answer: Answer) -> JsonResult<Accepted> {
    let why = match answer {
        Answer::Delivered => {
            let status = "heard".into();
            return Ok(Json(Accepted { status }));
        }
        Answer::Refused(why)
        | Answer::Lost(why)
        | Answer::Rejected(why)
        | Answer::Doubtful(_, why)
        | Answer::Partial(_, why) => why.to_string(),
        Answer::Later(wait, why) => format!("{why}; retry after {wait:?}"),
    };
    let detail = format!("delivery to '{name}' failed: {why}");
    Err(Problem::new(StatusCode::BAD_GATEWAY, detail))
}
