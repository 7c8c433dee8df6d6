//! The routes that list pauses, and pause and resume targets.

use api::{PauseRequest, PauseResult};
use axum::Extension;
use axum::Json;
use axum::body::Body;
use axum::extract::State;
use health::Audience;
use health::{Selector, View};
use service::edits::pauses::pause;
use service::published::readable::Labels;
use service::targets::pauses::describe_pause;

use crate::api::JsonResult;
use crate::extract::{App, Authorized, NoQuery, read_json};
use crate::problem::Problem;

fn selectors(view: &View, request: &PauseRequest) -> Result<Vec<Selector>, Problem> {
    let labels = request.labels.iter();
    let labels = labels.map(|(key, value)| (key.as_str().into(), value.as_str().into()));
    let names = request.targets.iter();
    let selectors = match (request.targets.is_empty(), request.labels.is_empty()) {
        (true, false) => vec![Selector::Labels(labels.collect())],
        (false, true) => Vec::from_iter(names.map(|it| Selector::Name(view.name_of(it).into()))),
        _ => return Err(Problem::bad_request("specify either 'targets' or 'labels'")),
    };
    for name in &request.targets {
        health::check_name(name).map_err(|why| Problem::bad_request(why.to_string()))?;
    }
    if !selectors.iter().all(Selector::is_valid) {
        return Err(Problem::bad_request(
            "'labels' is too long (limit: about 1,000 bytes in all)",
        ));
    }
    Ok(selectors)
}

/// `GET /v1/pauses`.
pub(crate) async fn list(
    State(app): App,
    Extension(audience): Extension<Audience>,
    _: NoQuery,
) -> JsonResult<api::Pauses> {
    let shown = Labels::of(&app.handle, audience);
    let view = app.handle.view();
    let items = view
        .pauses()
        .iter()
        .map(|(of, pause)| describe_pause(&view, &shown.selector(of), pause));
    Ok(Json(api::Pauses {
        items: items.collect(),
    }))
}

/// `POST /v1/pauses`.
pub(crate) async fn post(
    State(app): App,
    caller: Authorized,
    _: NoQuery,
    body: Body,
) -> JsonResult<PauseResult> {
    let posted: PauseRequest = read_json(body, "request").await?;
    let duration = posted
        .duration
        .as_deref()
        .map(service::edits::pauses::duration)
        .transpose()?;
    let by = &caller.author(&app.handle, posted.by.as_deref().unwrap_or_default());
    let comment = posted.comment.as_deref().unwrap_or_default();
    let selectors = selectors(&app.handle.view(), &posted)?;
    let result = pause(&app.handle, selectors, duration, by, comment).await?;
    Ok(Json(result))
}

/// `POST /v1/resume`.
pub(crate) async fn end(
    State(app): App,
    caller: Authorized,
    _: NoQuery,
    body: Body,
) -> JsonResult<PauseResult> {
    let posted: PauseRequest = read_json(body, "request").await?;
    if posted.duration.is_some() || posted.by.is_some() || posted.comment.is_some() {
        return Err(Problem::bad_request(
            "only 'targets' and 'labels' apply to resuming",
        ));
    }
    let selectors = selectors(&app.handle.view(), &posted)?;
    let editor = caller.edit(&app).await;
    let result = editor.resume_without_edits(&selectors, caller.role());
    Ok(Json(result.await?))
}
