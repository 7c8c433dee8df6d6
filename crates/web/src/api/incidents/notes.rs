//! The internal notes of incidents. They are items, because the journal holds only what nodes have observed.

use std::cmp::Reverse;
use std::sync::Arc;

use agent::handle::NodeHandle;
use agent::handle::items::{ApiItems, StoredItem};
use api::{Incident, IncidentNote, IncidentNoteDraft};
use axum::Extension;
use axum::body::Body;
use axum::extract::State;
use axum::http::StatusCode;
use config_reader::text::thousands;
use health::ApiItem;
use health::journal::{IncidentKind, Selection};
use serde_json::json;

use super::{Part, find, parse_cursor};
use crate::api::access::Caller;
use crate::api::extract::read_json;
use crate::api::items::store;
use crate::api::{App, AppState, Authorized, Name, NoQuery, Problem, time};

const SECTION: &str = "notes";
const CHARACTERS_MAX: usize = 2_000;

/// The name of the note that is written for `incident` if it began `later_ms` later. A target's name may be too
/// long for the name of an item.
fn key(incident: &Incident, later_ms: u64) -> String {
    let (began, _, rest) = parse_cursor(&incident.id).unwrap_or_default();
    // A node can lose several paths at once. The first cause of any other incident may change with its start.
    let path = rest.filter(|_| incident.kind == IncidentKind::Uplink.name());
    let subject = json!([
        incident.kind,
        incident.target,
        incident.zone,
        path.as_deref()
    ])
    .to_string();
    let at = began.0.saturating_add_unsigned(later_ms);
    format!("{:016x}-{at:012x}", base::hash64(subject.as_bytes()))
}

/// The notes of an incident, newest first. When nodes exchange their records after a partition, incidents that
/// overlap become one, so its notes may have been written for any start during it.
fn stored<'a>(
    items: &'a ApiItems,
    incident: &Incident,
) -> Vec<(&'a Arc<str>, &'a Arc<StoredItem>)> {
    let [first, last] = [0, incident.duration_ms.saturating_sub(1)].map(|it| key(incident, it));
    let is_own = |name: &str| (first.as_str()..=last.as_str()).contains(&name);
    let mut own = Vec::from_iter(items.section(SECTION).filter(|it| is_own(it.0)));
    own.sort_by_key(|it| Reverse(it.1.at));
    own
}

pub(crate) fn get(items: &ApiItems, incident: &Incident) -> Option<IncidentNote> {
    let item = stored(items, incident).first()?.1;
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
    // Only a search by target finds the outages that have no record, and only one without finds lost nodes.
    for only in [Some(Arc::clone(&target)), None] {
        let selection = Selection {
            target: only,
            after: Some((began, Arc::clone(&target), Some(rest.as_str().into()))),
            limit: 1,
            ..Selection::default()
        };
        let mut found = find(app, caller, selection, Part::All).await?.items;
        if let Some(incident) = found.pop().filter(|it| it.id == id) {
            return Ok(incident);
        }
    }
    Err(missing())
}

/// Sets the note, or removes it if `text` is empty. The caller must hold [`AppState::editing`].
pub(crate) async fn set(
    handle: &NodeHandle,
    incident: &Incident,
    text: &str,
    by: &str,
) -> Result<(), Problem> {
    let (items, text) = (handle.items.load_full(), text.trim());
    if text.chars().count() > CHARACTERS_MAX {
        let limit = thousands(CHARACTERS_MAX);
        let detail = format!("the note is too long (limit: {limit} characters); shorten it");
        return Err(Problem::new(StatusCode::UNPROCESSABLE_ENTITY, detail));
    }
    let own = stored(&items, incident);
    if text.is_empty() {
        for (name, _) in own {
            store(handle, SECTION, name, None).await?;
        }
        return Ok(());
    }
    let key = own
        .first()
        .map_or_else(|| key(incident, 0), |it| it.0.to_string());
    // Notes outlive their incidents, so the oldest must give way.
    let mut others = Vec::from_iter(items.section(SECTION).filter(|it| **it.0 != *key));
    others.sort_by_key(|it| Reverse(it.1.at));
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
    let incident = incident(&app, &caller, &id).await?;
    let _lock = app.editing.lock().await;
    set(
        &app.handle,
        &incident,
        &text,
        &token.author(&app.handle, ""),
    )
    .await?;
    Ok(StatusCode::NO_CONTENT)
}
