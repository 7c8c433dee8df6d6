//! The warnings of a target, and what suppresses its alerts.

use std::collections::{BTreeMap, BTreeSet};

use agent::handle::NodeHandle;
use api::Suppression;
use base::{Duration, Wall};
use config::items::sink::filter_of;
use health::alerting::{Kind, Quieting, Scope, Silence, Sink, Subject, Warning};
use health::text::latency;
use health::{Audience, OpenRow};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use net::text::rfc3339;
use notify::format_duration;

use super::failure::zones_detail;
use super::routing::receives_outages;
use notify::MaintenanceWindow;

use crate::format::time;
use crate::items::{SINKS, reads_announcements};

/// A target with more failed ancestors is not searched for a cycle, and not shown as dependent.
const ANCESTORS_MAX: usize = 100;

/// The selected sinks that are outside their hours, with the time when those begin.
pub fn closed_sinks(
    handle: &NodeHandle,
    selects: impl Fn(&Sink) -> bool,
) -> BTreeMap<String, api::Time> {
    let closed = |item: api::Item| {
        let sink = Some(filter_of(&item.name, &item.settings.into())).filter(&selects)?;
        Some((
            item.name,
            time(sink.hours?.closed_until(handle.clock().wall())?),
        ))
    };
    SINKS.list(handle).into_iter().filter_map(closed).collect()
}

/// [`closed_sinks`] among those that receive the outages of a target.
pub fn closed_for(handle: &NodeHandle, row: &OpenRow) -> BTreeMap<String, api::Time> {
    closed_sinks(handle, |sink| receives_outages(sink, &row.definition))
}

/// Describes a silence, acknowledgement or window. A window's end is shown in its time zone.
pub fn suppression(handle: &NodeHandle, silence: &Silence, audience: Audience) -> Suppression {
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

    // Visitors do not get the author of a window from the list of windows either.
    let hides_author = kind == "window" && audience == Audience::Visitor;
    let why = if kind != "window" || reads_announcements(handle, audience) {
        &silence.why
    } else {
        MaintenanceWindow::NO_TEXT
    };

    Suppression {
        id: silence.id.to_string(),
        kind: kind.into(),
        from: time(silence.from),
        until: Some(time(silence.until)),
        by: if hides_author {
            String::new()
        } else {
            silence.by.to_string()
        },
        why: why.to_owned(),
        text: what,
    }
}

/// "06:40 Europe/Berlin".
fn moment(at: Wall, zone: Option<&str>) -> String {
    let zone = zone.unwrap_or("UTC");
    let there = TimeZone::get(zone).unwrap_or(TimeZone::UTC);
    let at = Timestamp::from_millisecond(at.0)
        .unwrap_or_default()
        .to_zoned_datetime(there);
    format!("{} {zone}", at.strftime("%Y-%m-%d %H:%M"))
}

/// A target's warnings, which are independent of its state.
pub fn warnings(handle: &NodeHandle, row: &OpenRow, audience: Audience) -> Vec<api::Warning> {
    let now = handle.clock().wall();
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
            (Warning::Expiry(ends, ..), ..) if ends.at <= now => {
                format!("{} has expired", ends.of.noun())
            }
            (Warning::Expiry(ends, ..), ..) => {
                let left = Duration::from_millis(ends.at.0.abs_diff(now.0));
                format!("{} expires in {}", ends.of.noun(), format_duration(left))
            }
            (Warning::Slow(_, took, most), ..) => {
                format!("slow since {since}: {} (limit: {most:?})", latency(*took))
            }
            (Warning::Partial(_), _, Some(zones)) => format!("{zones} (since {since})"),
            (Warning::Crashed { last, .. }, ..) => {
                let cause = warning.crash_cause().unwrap_or_default();
                format!("crashed and was restarted at {}: {cause}", rfc3339(*last))
            }
            (_, Kind::Condition(it), _) => format!("{} (since {since})", it.adjective()),
            (_, kind, _) => format!("{} (since {since})", kind.name()),
        };
        add(incident.kind, text);
    }

    all
}

/// Whether [`warnings`] returns any. This is cheap enough for a pass over all targets.
pub fn has_warning(handle: &NodeHandle, row: &health::Row) -> bool {
    !handle.warnings(row.name()).is_empty() || is_flapping(handle, row)
}

/// Whether the target is flapping. This is cheap enough for a pass over all targets.
pub fn is_flapping(handle: &NodeHandle, row: &health::Row) -> bool {
    use health::alerting::{FLAPS_FOR, flaps};
    // Only a target that has changed its state often and lately is decoded.
    if !row.may_flap() || row.state() == health::State::Paused {
        return false;
    }
    let now = handle.clock().wall();
    now.0.saturating_sub(row.since().0) < FLAPS_FOR.as_millis() as i64
        && flaps(&row.status().recent, now).is_some()
}

/// Why a target's alerts are currently suppressed, if they are.
pub fn quiet(handle: &NodeHandle, row: &OpenRow, audience: Audience) -> Option<Suppression> {
    let now = handle.clock().wall();
    let alert_status = handle.alert_status();
    let next_run = || alert_status.awaited_runs.get(row.name()).map(awaited_run);
    if !row.status.is_outage() && !alert_status.quiet.is_any_active(now) {
        return next_run();
    }
    let subject = row.subject(now, probes::PROBE_KINDS);
    let acknowledgement = || {
        alert_status.quiet.silences.values().find(|it| {
            scope_on(handle, it, row.name())
                .is_some_and(|scope| scope.alert.kind.incident() == Kind::Outage)
        })
    };
    match alert_status
        .quiet
        .over(&subject, Kind::Outage, now)
        .or_else(acknowledgement)
    {
        Some(silence) => Some(suppression(handle, silence, audience)),
        None => dependency(handle, row, &subject).or_else(next_run),
    }
}

/// A short label for the result of [`quiet`].
pub fn suppression_label(quiet: &Suppression) -> &'static str {
    match quiet.kind.as_str() {
        "window" => "in maintenance",
        "acknowledgement" => "acknowledged",
        "dependency" => "dependent",
        "next_run" => "awaits next run",
        _ => "silenced",
    }
}

/// Describes the wait of a job's alert.
fn awaited_run(run: &health::alerting::AwaitedRun) -> Suppression {
    Suppression {
        kind: "next_run".into(),
        from: time(run.from),
        until: Some(time(run.until)),
        text: format!("waits for the next run until {}", moment(run.until, None)),
        ..Suppression::default()
    }
}

/// Describes the suppression of an outage whose dependency is also down.
fn dependency(handle: &NodeHandle, row: &OpenRow, subject: &Subject) -> Option<Suppression> {
    subject.incident(Kind::Outage)?;
    let view = handle.view();
    let mut parents = subject.depends_on.iter().filter_map(|name| view.get(name));

    let is_in_cycle = |parent: &health::Row| {
        let mut seen = BTreeSet::new();
        let mut next = vec![parent];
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

/// The scope of `silence`, if it acknowledges an open alert of this target that its status does not show.
pub fn scope_on(handle: &NodeHandle, silence: &Silence, target: &str) -> Option<Scope> {
    if *silence.of.first()?.value != *target || silence.until <= handle.clock().wall() {
        return None;
    }
    let scope =
        Scope::of(silence).filter(|it| !it.follows_status() && it.alert.kind.is_of_target())?;
    (!handle.alert_status().lapsed.contains(&silence.id)).then_some(scope)
}
