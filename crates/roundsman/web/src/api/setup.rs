//! The routes that treat the setup as a whole: reload, diff, import and export.

pub(crate) mod diff;
pub(crate) mod export;
pub(crate) mod import;

use agent::handle::ConfigSource;
use api::{Reloaded, SectionChanges};
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use service::format::strings;

use crate::extract::{App, Authorized, Query};
use crate::problem::Problem;

/// `POST /-/reload`.
pub(super) async fn reload(
    State(app): App,
    caller: Authorized,
    query: Query,
) -> Result<Response, Problem> {
    query.allow(&["force"], &[])?;
    let is_forced = query.flag("force", false)?;
    let diff = app
        .handle
        .reload(is_forced, caller.author(&app.handle, ""))
        .await?;
    let diff = diff.map_err(|errors| Problem::invalid_config(&errors))?;

    let sections = diff
        .sections
        .iter()
        .map(|(section, changes)| SectionChanges {
            section: section.to_string(),
            added: strings(&changes.added),
            changed: strings(&changes.changed),
            removed: strings(&changes.removed),
            differing: strings(&changes.differing),
        });

    let warnings = app.handle.config_warnings();
    let warnings = warnings.iter().filter_map(|it| it.show(query.audience()));
    let source = app.handle.config_source();
    let no_file = (source.instructions(true)).filter(|_| matches!(source, ConfigSource::Flags(_)));
    let body = Reloaded {
        sections: sections.collect(),
        added: strings(&diff.added),
        changed: strings(&diff.changed),
        removed: strings(&diff.removed),
        unchanged: diff.unchanged,
        warnings: warnings.map(String::from).chain(no_file).collect(),
    };
    Ok((StatusCode::ACCEPTED, Json(body)).into_response())
}
