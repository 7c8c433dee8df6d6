//! `/v1/changes`: who changed what. `changes/record.rs` adds the entries, and `changes/restore.rs` undoes them.

pub(crate) mod record;
pub(crate) mod restore;

use std::sync::Arc;

use agent::handle::changes::Entry;
use agent::handle::items::ApiItems;
use api::{ChangeLog, LoggedChange, Restored};
use axum::extract::State;
use axum::http::StatusCode;
use axum::{Extension, Json};
use config::Role;
use health::section::MAINTENANCE;

use super::access::Caller;
use super::{App, AppState, Authorized, JsonResult, Name, NoQuery, Problem, Query, time};
use record::TOKENS;

/// The role that may see an entry. A file's own settings and the tokens are for administrators.
fn reader(entry: &LoggedChange) -> Role {
    match entry.source != "api" || entry.changes.iter().any(|it| it.section == TOKENS) {
        true => Role::Admin,
        false => Role::Operate,
    }
}

/// The role that may restore an entry, which is the one that may write its item.
pub(crate) fn writer(entry: &LoggedChange) -> Role {
    match entry.changes.first() {
        Some(change) if change.section == MAINTENANCE => Role::Operate,
        _ => Role::Admin,
    }
}

pub(crate) fn read(items: &ApiItems, entry: Entry<'_>) -> LoggedChange {
    let read = entry.read();
    LoggedChange {
        at: time(entry.item.at),
        restorable: read.source == "api" && items.version(entry.id).is_some(),
        ..read
    }
}

/// One page of the entries that `caller` may see, for the parameters `search` and `after`.
pub(crate) async fn find(
    app: &AppState,
    caller: &Caller,
    query: &Query,
    limit: usize,
) -> Result<ChangeLog, Problem> {
    let (handle, caller) = (Arc::clone(&app.handle), caller.clone());
    let search = query
        .get("search")
        .unwrap_or_default()
        .trim()
        .to_lowercase();
    let after = query.get("after").map(String::from);
    let permit = Arc::clone(&app.searches).acquire_owned().await;
    let found = tokio::task::spawn_blocking(move || {
        let (_permit, items, view) = (permit, handle.items.load_full(), handle.view.load_full());
        let is_wanted = |entry: &LoggedChange| {
            let names = entry.changes.iter().filter_map(|it| it.name.as_deref());
            let names = names.flat_map(|name| [name, view.title_of(name)]);
            let mut texts = names.chain(entry.title.as_deref()).chain([&*entry.by]);
            caller.may(reader(entry)) && texts.any(|it| it.to_lowercase().contains(&search))
        };
        let older = items.changes(|it| after.as_deref().is_none_or(|after| &**it.id < after));
        let mut found = older
            .into_iter()
            .map(|it| read(&items, it))
            .filter(is_wanted);
        let page = Vec::from_iter(found.by_ref().take(limit));
        ChangeLog {
            next: found.next().and(page.last()).map(|it| it.id.clone()),
            items: page,
        }
    });
    let failed = |_| {
        Problem::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            "cannot read the change log",
        )
    };
    found.await.map_err(failed)
}

/// `GET /v1/changes`.
pub(super) async fn list(
    State(app): App,
    Extension(caller): Extension<Caller>,
    query: Query,
) -> JsonResult<ChangeLog> {
    query.allow(&["search", "after", "limit"], &[])?;
    let limit = query.parse("limit", "a number from 1 to 1000", |text| {
        text.parse().ok().filter(|it| (1..=1_000).contains(it))
    })?;
    Ok(Json(
        find(&app, &caller, &query, limit.unwrap_or(100)).await?,
    ))
}

/// `POST /v1/changes/{id}/restore`.
pub(super) async fn post(
    State(app): App,
    Extension(caller): Extension<Caller>,
    author: Authorized,
    Name(id): Name,
    _: NoQuery,
) -> JsonResult<Restored> {
    let by = author.author(&app.handle, "");
    let (entry, warnings) = restore::one(&app, (&caller, &by), &id).await?;
    let change = entry.changes.into_iter().next().unwrap_or_default();
    Ok(Json(Restored {
        section: change.section,
        name: change.name.unwrap_or_default(),
        warnings,
    }))
}
