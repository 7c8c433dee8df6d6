//! The routes that acknowledge alerts.

use std::collections::BTreeSet;
use std::sync::Arc;

use agent::handle::NodeHandle;
use api::{Acknowledged, Acknowledgement, AcknowledgementRequest, SilenceId};
use axum::Json;
use axum::body::Body;
use axum::extract::State;
use health::alerting::{AlertId, AlertQuery, OpenAlert, OpenAlerts};
use service::edits::acknowledgements::{
    acknowledge, acknowledge_target, exists, find, label, no_alert, parse_key,
};
use service::edits::silences::TEXT_MAX;

use crate::api::JsonResult;
use crate::extract::{App, Authorized, NoQuery, TargetName, read_body, read_json};
use crate::problem::Problem;

/// `POST /v1/targets/{name}/ack`.
pub(crate) async fn of_target(
    State(app): App,
    token: Authorized,
    TargetName(name): TargetName,
    _: NoQuery,
    body: Body,
) -> JsonResult<SilenceId> {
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
    let by = token.author(&app.handle, &given.by);
    let id = acknowledge_target(&app.handle, &name, &by, &given.why).await?;
    Ok(Json(SilenceId { id, targets: None }))
}

/// `POST /v1/ack`.
pub(crate) async fn post(
    State(app): App,
    token: Authorized,
    _: NoQuery,
    body: Body,
) -> JsonResult<Acknowledged> {
    let handle = &app.handle;
    let request: AcknowledgementRequest = read_json(body, "acknowledgement").await?;
    let names = resolve(handle, &request.names);
    let found = find(handle, query_of(&request, &names)?).await?;

    let is_open = |name: &str| found.items.iter().any(|it| *it.id.name == *name);
    let closed: Vec<_> = names
        .iter()
        .filter(|it| !found.has_more && !is_open(it))
        .collect();
    // A misspelt name fails the request, but a target that has just recovered does not.
    if let Some(name) = closed
        .iter()
        .find(|it| found.items.is_empty() || !exists(handle, it))
    {
        return Err(no_alert(handle, name).into());
    }
    if found.items.is_empty() {
        return Err(Problem::not_found(
            "no open alert has this key; its incidents may have ended",
        ));
    }

    let mut rest = Vec::new();
    if !names.is_empty() && !request.together {
        let selected: BTreeSet<_> = found.items.iter().map(|it| &it.id).collect();
        rest = find(handle, AlertQuery::GroupsOf(names.clone()))
            .await?
            .items;
        rest.retain(|it| !it.is_acknowledged && it.cause.is_none() && !selected.contains(&it.id));
    }
    // A named alert is acknowledged again, because the author or the comment may be new.
    let (new, old): (Vec<_>, Vec<_>) = found
        .items
        .into_iter()
        .partition(|it| !it.is_acknowledged || names.contains(&it.id.name));

    acknowledge(
        handle,
        &new,
        &token.author(handle, &request.by),
        &request.why,
    )
    .await?;

    Ok(Json(Acknowledged {
        items: new.iter().map(describe).collect(),
        already_acknowledged: old.len(),
        without_alert: closed.iter().map(ToString::to_string).collect(),
        rest_of_group: rest.iter().map(describe).collect(),
        more: found.has_more,
    }))
}

/// Replaces the titles of targets. A node or zone keeps its name even if a target has that title.
fn resolve(handle: &NodeHandle, texts: &[String]) -> Vec<Arc<str>> {
    let view = handle.view();
    let mut names = Vec::new();
    for text in texts {
        let name = view.name_of(text);
        names.push(name.into());
        if name != text && exists(handle, text) {
            names.push(text.as_str().into());
        }
    }
    names
}

fn query_of(request: &AcknowledgementRequest, names: &[Arc<str>]) -> Result<AlertQuery, Problem> {
    if names.len() > OpenAlerts::LIMIT || request.by.len().max(request.why.len()) > TEXT_MAX {
        return Err(Problem::bad_request(
            "the acknowledgement is too large (limits: 1,000 names, 4 KiB per text)",
        ));
    }
    match (&request.key, names) {
        (Some(key), []) => parse_key(key).map(AlertQuery::Key).ok_or_else(|| {
            Problem::bad_request("the key must have 16 hexadecimal digits, as in the notification")
        }),
        (Some(_), _) | (None, []) => Err(Problem::bad_request("specify either 'names' or 'key'")),
        (None, _) if request.together => Ok(AlertQuery::GroupsOf(names.to_vec())),
        (None, _) => Ok(AlertQuery::Names(names.to_vec())),
    }
}

fn describe(alert: &OpenAlert) -> api::OpenAlert {
    let AlertId { kind, name } = &alert.id;
    api::OpenAlert {
        name: name.to_string(),
        kind: kind.name().into(),
        text: label(*kind, alert.subject.title()),
        depends_on: alert.cause.as_ref().map(|it| it.name.to_string()),
    }
}
