//! Shows the warnings about a sink's templates after a test or a save.

use axum::http::StatusCode;
use axum::response::Response;
use maud::{Html, html};
use notify::SinkConfig;

use super::path;
use crate::state::submissions::Effect;
use crate::ui::Viewer;
use crate::ui::common::format;

pub(super) fn list(warnings: &[String]) -> Html {
    html! {
        @for warning in warnings {
            p.why.unknown role="status" { b { "Warning:" } " " (format::sentence(warning)) }
        }
    }
}

/// Goes on to the page `next`, unless the saved sink has warnings.
pub(super) fn saved(viewer: &Viewer, sink: &SinkConfig, next: &str) -> Response {
    let warnings = sink.warnings();
    if warnings.is_empty() {
        return viewer.redirect(next);
    }

    let name = &*sink.sink.name;
    let content = html! {
        p.why.up #result role="status" { "The notification " b { (name) } " is saved." }
        (list(&warnings))
        p.buttons {
            a.button.primary href=(next) { "Continue" }
            a.button href=(path(name, "edit")) { "Edit" }
        }
    };
    Effect::Done.of(viewer.page(StatusCode::OK, "Saved with warnings", &content))
}
