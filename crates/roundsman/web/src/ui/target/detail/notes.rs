//! The notes below a target's state: its warnings, and what suppresses notifications.

use std::sync::Arc;

use agent::handle::NodeHandle;
use base::Wall;
use config::Role;
use health::OpenRow;
use health::alerting::{AlertKind, Kind, Patterns, Quieting, Scope, Silence};
use maud::{Html, html};
use service::targets::alerts::{quiet as suppression, scope_on, warnings};
use service::targets::detail::TargetDetails;

use super::heartbeat;
use crate::ui::common::parts;
use crate::ui::{Viewer, maintenance};

/// The most silences to show. `roundsman silences` shows all.
const SHOWN: usize = 20;
const PATTERNS: Patterns = Patterns(notify::pattern_matches);

pub(super) fn show(viewer: &Viewer, details: &TargetDetails) -> Html {
    let handle = &*viewer.app.handle;
    let row = &details.row;
    let now = details.wall;
    let alert_status = handle.alert_status();
    let subject = row.subject(now, probes::PROBE_KINDS);

    let silences = alert_status.quiet.silences.values();
    let silences = silences.filter(|it| {
        it.suppresses(&subject, Kind::Outage, now, PATTERNS)
            || scope_on(handle, it, row.name()).is_some()
    });
    let dependency =
        suppression(handle, row, details.audience).filter(|it| it.kind == "dependency");

    html! {
        ul.notes aria-label="Alerts" {
            (heartbeat::missing_token(viewer, row))
            @for warning in warnings(handle, row, details.audience) {
                li.warning { span { b { "Warning: " } (parts::with_moments(&warning.text)) } }
            }
            @for silence in silences.take(SHOWN) { (one(viewer, row.name(), silence)) }
            @for window in windows(handle, row, now).iter().filter(|it| it.is_active(now)).take(SHOWN) {
                li { span {
                    "In maintenance until " (parts::moment(window.until)) ": "
                    a href="/maintenance" { (window.id) } ". Alerts are suppressed."
                } }
            }
            @if let Some(run) = alert_status.awaited_runs.get(row.name()) {
                li #awaited-run { span {
                    "The alert waits for the next run, and is sent unless one succeeds by " (parts::moment(run.until)) "."
                } }
            }
            @if let Some(dependency) = dependency {
                li { "Alerts are suppressed: " (dependency.text) }
            }
        }
        (maintenance::upcoming(handle, row))
    }
}

/// The occurrences of maintenance windows that cover `row` and have begun, as far as the node still has them.
pub(super) fn windows(handle: &NodeHandle, row: &OpenRow, now: Wall) -> Vec<Arc<Silence>> {
    let alert_status = handle.alert_status();
    let subject = row.subject(now, probes::PROBE_KINDS);
    let begun = alert_status
        .quiet
        .windows
        .iter()
        .filter(|it| it.from <= now);
    let covering = begun.filter(|it| it.suppresses(&subject, Kind::Outage, it.from, PATTERNS));
    covering.cloned().collect()
}

fn one(viewer: &Viewer, target: &str, silence: &Silence) -> Html {
    let is_silence = silence.kind == Quieting::Silence;
    let kind = Scope::of(silence).map(|it| it.alert.kind);
    let is_own =
        matches!(&*silence.of, [only] if *only.name == *"target" && *only.value == *target);
    let end = html! {
        input type="hidden" name="id" value=(silence.id);
        button { @if !is_silence { "Undo" } @else if is_own { "End" } @else { "End for all targets" } }
    };
    html! {
        li data-key=(silence.id) {
            span {
                @if is_silence { "Silenced" } @else { "Acknowledged" }
                @if let Some(AlertKind::Warning(kind)) = kind { " (warning: " (kind.name()) ")" }
                @if !silence.by.is_empty() { " by " b { (silence.by) } }
                @if is_silence { " until " (parts::moment(silence.until)) }
                @if !silence.why.is_empty() { ": " (silence.why) }
            }
            @if viewer.may(Role::Operate) {
                (viewer.form(&format!("{}/end-silence", parts::target_path(target)), &end))
            }
        }
    }
}
