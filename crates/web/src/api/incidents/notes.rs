//! The internal notes of incidents. They are items, because the journal holds only what nodes have observed.

use agent::handle::NodeHandle;
use agent::handle::items::ApiItems;
use api::{Incident, IncidentNote, IncidentNoteDraft};
use axum::Extension;
use axum::body::Body;
use axum::extract::State;
use axum::http::StatusCode;
use config_reader::text::thousands;
use health::ApiItem;
use health::journal::Selection;
use serde_json::json;

use super::{Part, find, parse_cursor};
use crate::api::access::Caller;
use crate::api::extract::read_json;
use crate::api::items::store;
use crate::api::{App, AppState, Authorized, Name, NoQuery, Problem, time};

const SECTION: &str = "notes";
const CHARACTERS_MAX: usize = 2_000;

/// An ID contains a target's name, so it can be longer than the name of an item.
fn key(id: &str) -> String {
    format!("{:016x}", base::hash64(id.as_bytes()))
}

pub(crate) fn get(items: &ApiItems, id: &str) -> Option<IncidentNote> {
    let item = items.get(SECTION, &key(id))?;
    Some(IncidentNote {
        text: item.settings["text"].as_str()?.to_owned(),
        by: item.by.to_string(),
        at: time(item.at),
    })
}

/// The incident with this ID.
pub(crate) async fn incident(
    app: &AppState,
    caller: &Caller,
    id: &str,
) -> Result<Incident, Problem> {
    let missing = || Problem::not_found("there is no such incident");
    let (began, target, rest) = parse_cursor(id).ok_or_else(missing)?;
    // No other cursor lies between this one and the incident's.
    let rest = rest.map_or_else(String::new, |it| format!("{it}\0"));
    let selection = Selection {
        after: Some((began, target, Some(rest.into()))),
        limit: 1,
        ..Selection::default()
    };
    let mut found = find(app, caller, selection, Part::All).await?.items;
    found.pop().filter(|it| it.id == id).ok_or_else(missing)
}

/// Sets the note, or removes it if `text` is empty. The caller must hold [`AppState::editing`].
pub(crate) async fn set(
    handle: &NodeHandle,
    id: &str,
    text: &str,
    by: &str,
) -> Result<(), Problem> {
    let (key, text) = (key(id), text.trim());
    if text.chars().count() > CHARACTERS_MAX {
        let limit = thousands(CHARACTERS_MAX);
        let detail = format!("the note is too long (limit: {limit} characters); shorten it");
        return Err(Problem::new(StatusCode::UNPROCESSABLE_ENTITY, detail));
    }
    if text.is_empty() {
        return store(handle, SECTION, &key, None).await.map(drop);
    }
    // Notes outlive their incidents, so the oldest must give way.
    let items = handle.items.load_full();
    let mut others = Vec::from_iter(items.section(SECTION).filter(|it| **it.0 != *key));
    others.sort_by_key(|it| std::cmp::Reverse(it.1.at));
    for (name, _) in others.into_iter().skip(ApiItem::COUNT_MAX - 1) {
        store(handle, SECTION, name, None).await?;
    }
    let settings = json!({ "text": text });
    store(handle, SECTION, &key, Some((&settings, by))).await?;
    Ok(())
}

/// `PUT /v1/incidents/{name}/note`.
pub(in crate::api) async fn put(
    State(app): App,
    Extension(caller): Extension<Caller>,
    token: Authorized,
    Name(id): Name,
    _: NoQuery,
    body: Body,
) -> Result<StatusCode, Problem> {
    let IncidentNoteDraft { text } = read_json(body, "note").await?;
    incident(&app, &caller, &id).await?;
    let _lock = app.editing.lock().await;
    set(&app.handle, &id, &text, &token.author(&app.handle, "")).await?;
    Ok(StatusCode::NO_CONTENT)
}
