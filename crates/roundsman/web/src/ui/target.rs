//! The pages that show, operate and edit one target.

pub(super) mod actions;
mod chart;
pub(super) mod detail;
pub(super) mod editor;

use agent::handle::{ConfigSource, NodeHandle, SELF_CHECK, found_by};
use health::{CheckResult, OpenRow, Source};
use maud::{Html, html};

use super::common::failure;

fn is_editable(row: &OpenRow) -> bool {
    row.source == Source::Api && found_by(&row.definition).is_none()
}

fn origin(handle: &NodeHandle, row: &OpenRow) -> String {
    let is_built_in =
        row.name() == SELF_CHECK && matches!(handle.config_source(), ConfigSource::Flags(_));
    match (found_by(&row.definition), row.source) {
        (Some(list), _) => format!("discovered by {list}"),
        (None, Source::Api) => "added through the UI or API".to_owned(),
        (None, Source::File) if is_built_in => {
            "built in, until you add a target; it stays while a status page lists it".to_owned()
        }
        (None, Source::File) => "defined in the config file".to_owned(),
    }
}

fn verdict(result: CheckResult, detail: Option<&str>) -> Html {
    match result {
        CheckResult::Passed => {
            html! { b.up { "passed" } @if let Some(note) = detail { " " (note) } }
        }
        CheckResult::Failed(reason) => html! {
            b.down { "failed" } " " (failure::describe(reason, detail).unwrap_or_default())
        },
        CheckResult::Inconclusive(inconclusive) => html! {
            b.unknown { "inconclusive" } " " (inconclusive.description())
            @if let Some(detail) = detail.filter(|_| inconclusive.is_about_registry() || inconclusive == health::InconclusiveReason::Denied) { ": " (detail) }
        },
    }
}
