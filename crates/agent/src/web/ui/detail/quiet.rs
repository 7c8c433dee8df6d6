//! Shows a target's warnings, and the silences that suppress its alerts, with their authors.

use config::Role;
use health::alerting::{Kind, Patterns, Quieting, Silence};
use maud::{Markup, html};

use super::parts;
use crate::web::api::{TargetDetails, suppression, warnings};
use crate::web::ui::{Viewer, actions};

/// The most silences to show. `roundsman silence list` shows all.
const SHOWN: usize = 20;

pub(super) fn notes(viewer: &Viewer, details: &TargetDetails) -> Markup {
    let (handle, row, now) = (&*viewer.app.handle, &details.row, details.wall);
    let board = handle.board.load();
    let subject = row.subject(now, probes::PROBE_KINDS);
    let patterns = Patterns(notify::pattern_matches);
    let silences = board.quiet.silences.values();
    let silences = silences.filter(|it| it.covers(&subject, Kind::Outage, now, patterns));
    let other =
        suppression(handle, row).filter(|it| matches!(it.kind.as_str(), "window" | "dependency"));
    html! {
        ul.notes aria-label="Alerts" {
            @for warning in warnings(handle, row) {
                li.unknown { "Warning: " (warning.text) }
            }
            @for silence in silences.take(SHOWN) { (one(viewer, row.name(), silence)) }
            @if let Some(other) = other {
                li { "Alerts are suppressed: " (other.text) }
            }
        }
    }
}

fn one(viewer: &Viewer, target: &str, silence: &Silence) -> Markup {
    let is_silence = silence.kind == Quieting::Silence;
    let is_own =
        matches!(&*silence.of, [only] if *only.name == *"target" && *only.value == *target);
    let end = html! {
        input type="hidden" name="id" value=(silence.id);
        button { @if is_own { "End" } @else { "End for all targets" } }
    };
    html! {
        li data-key=(silence.id) {
            span {
                @if is_silence { "Silenced" } @else { "Acknowledged" }
                @if !silence.by.is_empty() { " by " b { (silence.by) } }
                @if is_silence { " until " (parts::moment(silence.until)) " " span data-zone { "UTC" } }
                @if !silence.why.is_empty() { ": " (silence.why) }
            }
            @if viewer.may(Role::Operate) {
                (viewer.form(&format!("{}/end-silence", actions::path(target)), &end))
            }
        }
    }
}
