//! Routes that change the node: targets, membership and config reloads.
//!
//! Every write requires the admin role. A target write is confirmed only once it is on disk.

use std::sync::Arc;

use agent::handle::{ConfigSource, NodeHandle, NodeRequest, found_by};
use api::{Accepted, Reloaded, SectionChanges, Written};
use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use base::Version;
use config_reader::text::encode_target;
use discovery::config::FOUND_BY;
use health::{Answer, Audience, Definition, Row, Source, View};
use serde_json::Value;

use super::changes::record::{self, TargetVersion};
use super::extract::read_body;
use super::{
    App, Authorized, Name, NoQuery, Problem, Query, TargetName, published, strings, target, titles,
    token,
};

/// The header that carries a deletion's version, because that response has no body.
const VERSION: &str = "roundsman-version";

/// `PUT /v1/targets/{name}`.
pub(super) async fn put(
    State(app): App,
    caller: Authorized,
    TargetName(name): TargetName,
    _: NoQuery,
    body: Body,
) -> Result<Response, Problem> {
    let handle = &*app.handle;
    let body = read_body(body).await?;
    let keys: Value = serde_json::from_str(&body)
        .map_err(|wrong| Problem::bad_request(format!("the body is not JSON: {wrong}")))?;
    // Two requests must not take the same title. Other writes need not wait for each other.
    let _lock = match keys.get("title") {
        Some(_) => Some(app.editing.lock().await),
        None => None,
    };
    let definition = parse(&handle.view.load(), &name, &body, &keys)?;
    let (status, version) = define(handle, definition, &caller.author(handle, "")).await?;
    let place = format!("/v1/targets/{}", encode_target(&name));
    let body = Json(written(handle, &name, version));
    Ok((status, [(header::LOCATION, place)], body).into_response())
}

/// Reads the definition of the target `name` from `body`, whose JSON value is `keys`.
fn parse(view: &View, name: &str, body: &str, keys: &Value) -> Result<Definition, Problem> {
    let current = view.title_of(name);
    // Like the path, the body may refer to the target by its title.
    let called = if keys["name"] == current {
        current
    } else {
        name
    };
    // API clients must not read the node's environment, so no variable is defined.
    let parsed = probes::target::parse_target(called, body, &|_| None)
        .map_err(|errors| Problem::invalid_body(&errors))?;
    // A client that knows no titles must not undo a rename.
    let title = keys
        .get("title")
        .map_or(current, |_| parsed.title())
        .to_owned();
    let name = name.into();
    Ok(Definition { name, ..parsed }.with_title(&title))
}

/// Creates or replaces a target. Completes once the view shows it.
pub(crate) async fn define(
    handle: &NodeHandle,
    mut definition: Definition,
    by: &str,
) -> Result<(StatusCode, Version), Problem> {
    let name = &*Arc::clone(&definition.name);
    reject_reserved_label(&definition)?;
    reject_discovered(handle, name)?;
    titles::admit(&handle.view.load(), &definition)?;
    titles::resolve_dependencies(&handle.view.load(), &mut definition);
    let old = handle.view.load().get(name).map(Row::definition);
    let answer = handle
        .put(definition.clone())
        .await?
        .map_err(Problem::refused)?;
    let (status, version) = match answer {
        Answer::Created(version) => (StatusCode::CREATED, version),
        Answer::Replaced(version) | Answer::Deleted(version) => (StatusCode::OK, version),
        Answer::NotFound => return Err(Problem::no_target(name)),
        Answer::FromFile => return Err(from_file(name)),
        Answer::Full => return Err(full()),
        Answer::Accepted | Answer::NoCluster | Answer::Alive => {
            unreachable!("not a response to a put")
        }
    };
    tracing::info!(target: "roundsman_agent::web::api::writes", event = "target_defined", target = name, %version, by, "target defined through the API");
    let old = old.as_deref().map(|it| (it, TargetVersion::of(it)));
    record::target(handle, old, Some(&definition), by).await;
    Ok((status, version))
}

pub(crate) fn reject_reserved_label(definition: &Definition) -> Result<(), Problem> {
    match found_by(definition) {
        None => Ok(()),
        Some(_) => Err(Problem::bad_request(format!(
            "the label '{FOUND_BY}' is reserved for discovered targets; remove it"
        ))),
    }
}

/// Rejects a change to a discovered target, which the next discovery run would undo.
pub(crate) fn reject_discovered(handle: &NodeHandle, name: &str) -> Result<(), Problem> {
    let definition = handle.view.load().get(name).map(Row::definition);
    match definition.as_deref().and_then(found_by) {
        None => Ok(()),
        Some(list) => Err(Problem::conflict(format!(
            "'{name}' was found by the discovery source '{list}'; change it there"
        ))),
    }
}

/// The response to a write, which requires a token.
fn written(handle: &NodeHandle, name: &str, version: Version) -> Written {
    let view = handle.view.load_full();
    let row = view.get(name).map(Row::open);
    Written {
        version: token::token(handle, version).into(),
        target: row
            .map(|row| target::of(handle, &row, handle.clock.now(), Audience::Authenticated)),
    }
}

/// `DELETE /v1/targets/{name}`.
pub(super) async fn delete(
    State(app): App,
    caller: Authorized,
    TargetName(name): TargetName,
    _: NoQuery,
) -> Result<Response, Problem> {
    // Other deletions need not wait for each other.
    let _lock = match published::listing(&app.handle, &name) {
        Some(_) => Some(app.editing.lock().await),
        None => None,
    };
    let version = remove(&app.handle, &name, &caller.author(&app.handle, "")).await?;
    let version = token::token(&app.handle, version);
    Ok((StatusCode::NO_CONTENT, [(VERSION, version)]).into_response())
}

/// Deletes a target that was created through the API, with its pause and its entry on the status page.
pub(crate) async fn remove(handle: &NodeHandle, name: &str, by: &str) -> Result<Version, Problem> {
    reject_discovered(handle, name)?;
    // The view does not have the API's definition of a target that the file overrides.
    let view = handle.view.load_full();
    let row = view.get(name).filter(|it| it.source == Source::Api);
    let old = row.map(Row::definition);
    let old = old
        .as_deref()
        .map(|it| (it, TargetVersion::before_deletion(handle, it)));
    match handle.delete(name).await? {
        Answer::Deleted(version) | Answer::Created(version) | Answer::Replaced(version) => {
            tracing::info!(target: "roundsman_agent::web::api::writes", event = "target_removed", target = name, %version, by, "target removed through the API");
            match old {
                Some(_) => record::target(handle, old, None, by).await,
                None => {
                    record::event(
                        handle,
                        (record::TARGETS, name, None),
                        [Some(Value::Null), None],
                        by,
                    )
                    .await
                }
            }
            super::pauses::forget(handle, name).await;
            if handle.view.load().get(name).is_none() {
                published::drop_entries(handle, name, by).await?;
            }
            Ok(version)
        }
        Answer::NotFound => Err(Problem::no_target(name)),
        Answer::FromFile => Err(from_file(name)),
        Answer::Full => Err(full()),
        Answer::Accepted | Answer::NoCluster | Answer::Alive => {
            unreachable!("not a response to a delete")
        }
    }
}

/// `POST /v1/drain`.
pub(super) async fn drain(State(app): App, _: Authorized, _: NoQuery) -> Result<Response, Problem> {
    accepted("draining", app.handle.call(NodeRequest::Drain).await?, "")
}

/// `POST /v1/leave`.
pub(super) async fn leave(State(app): App, _: Authorized, _: NoQuery) -> Result<Response, Problem> {
    accepted("leaving", app.handle.call(NodeRequest::Leave).await?, "")
}

/// `POST /v1/members/{name}/forget`.
pub(super) async fn forget(
    State(app): App,
    _: Authorized,
    Name(name): Name,
    _: NoQuery,
) -> Result<Response, Problem> {
    let request = |reply| NodeRequest::Forget(name.as_str().into(), reply);
    let mut answer = app.handle.call(request).await?;
    // A member that has left is no longer known, but its declaration is. Only the answer tells whether the
    // member was alive, because the view may be older or newer.
    let is_gone = matches!(answer, Answer::Accepted | Answer::NotFound);
    if is_gone && super::access::credentials::withdraw(&app.handle, &name).await {
        answer = Answer::Accepted;
    }
    accepted("forgotten", answer, &name)
}

fn accepted(what: &str, answer: Answer, name: &str) -> Result<Response, Problem> {
    match answer {
        Answer::NoCluster => Err(Problem::conflict("this node is not part of a cluster")),
        Answer::NotFound | Answer::Alive => Err(Problem::not_found(format!(
            "there is no dead member '{name}'; to remove a live member, run `roundsman \
                 leave` on it"
        ))),
        Answer::Accepted
        | Answer::Created(_)
        | Answer::Replaced(_)
        | Answer::Deleted(_)
        | Answer::FromFile
        | Answer::Full => {
            tracing::info!(
                target: "roundsman_agent::web::api::writes", event = "membership_request",
                name,
                what,
                "membership change requested through the API"
            );
            Ok((
                StatusCode::ACCEPTED,
                Json(Accepted {
                    status: what.into(),
                }),
            )
                .into_response())
        }
    }
}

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
    let source = &app.handle.config_source;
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

pub(crate) fn from_file(name: &str) -> Problem {
    Problem::conflict(format!(
        "'{name}' is defined in the config file, which overrides the API; change it \
                 there and reload"
    ))
}

fn full() -> Problem {
    Problem::new(
        StatusCode::INSUFFICIENT_STORAGE,
        "the node has reached its target limit; remove some targets first",
    )
}
