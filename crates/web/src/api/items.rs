//! Sinks, maintenance windows and the status page settings. The web UI's forms use the same functions.
//!
//! An item comes from a config file or from the API. As with targets, the file wins.

use std::sync::Arc;

use agent::handle::{NodeHandle, NodeRequest};
use api::{ItemSettings, Items};
use axum::body::Body;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use config::items::{node_of, parse, settings_of, without_secrets};
use config::shared::{ALERTS, Resolved, STATUS_PAGE, STATUS_PAGES};
use health::redact::HIDDEN;
use health::section::MAINTENANCE;
use health::{Answer, ApiItem, Audience, ItemId, Private};
use serde_json::Value;

use super::access::Caller;
use super::changes::record;
use super::extract::read_json;
use super::{App, AppState, Authorized, JsonResult, Name, NoQuery, Problem, pages, time, windows};

/// A section of the config file whose items the API can create too.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Section {
    /// The section's key in the config file.
    pub(crate) key: &'static str,
    /// What messages call one item.
    noun: &'static str,
    /// The most items from the API.
    pub(crate) limit: usize,
}

pub(crate) const SINKS: Section = Section {
    key: ALERTS,
    noun: "sink",
    limit: 100,
};
pub(crate) const WINDOWS: Section = Section {
    key: MAINTENANCE,
    noun: "maintenance window",
    limit: 500,
};
pub(crate) const PAGES: Section = Section {
    key: STATUS_PAGE,
    noun: "status page",
    limit: 1,
};
pub(crate) const NAMED_PAGES: Section = Section {
    key: STATUS_PAGES,
    noun: "status page",
    limit: config::status_page::PAGES_MAX,
};
/// Its only item is `access`.
pub(crate) const SETTINGS: Section = Section {
    key: agent::handle::access::SECTION,
    noun: "setting",
    limit: 1,
};
/// The name of the only item of [`PAGES`].
pub(crate) const PAGE: &str = "page";

impl Section {
    /// The section with this key.
    pub(crate) fn named(key: &str) -> Option<Self> {
        [SINKS, WINDOWS, PAGES, NAMED_PAGES, SETTINGS]
            .into_iter()
            .find(|it| it.key == key)
    }

    /// The items in effect, by name, without their secrets and the text of their errors.
    pub(crate) fn list(self, handle: &NodeHandle) -> Vec<api::Item> {
        self.list_for(handle, Audience::Visitor)
    }

    /// Like [`Self::list`], with the errors that `audience` may read.
    pub(crate) fn list_for(self, handle: &NodeHandle, audience: Audience) -> Vec<api::Item> {
        let show = |error: Private| error.show_error(audience).to_owned();
        let object = |value| match value {
            Value::Object(fields) => fields,
            _ => serde_json::Map::new(),
        };
        let (running, stored) = (handle.applied.running.load(), handle.items.load());
        let in_files = running
            .sections
            .get(self.key)
            .into_iter()
            .flat_map(|it| &it.items);
        let in_files = in_files.map(|item| api::Item {
            name: item.name.to_string(),
            source: "file".into(),
            settings: object(settings_of(self.key, item)),
            error: handle
                .applied
                .get(self.key, &item.name)
                .and_then(|it| it.error.map(show)),
            ..api::Item::default()
        });
        let in_api = stored.section(self.key).map(|(name, item)| api::Item {
            name: name.to_string(),
            source: "api".into(),
            settings: object(without_secrets(self.key, &item.settings)),
            updated_at: Some(time(item.at)),
            updated_by: Some(item.by.to_string()),
            error: item
                .resolved
                .as_ref()
                .and_then(|it| Some(show(it.as_ref().err()?.as_str().into()))),
        });
        let mut all = Vec::from_iter(in_files.chain(in_api));
        // The sort is stable, so the file's item stays.
        all.sort_by(|a, b| a.name.cmp(&b.name));
        all.dedup_by(|a, b| a.name == b.name);
        for item in all.iter_mut().filter(|_| self.key == STATUS_PAGES) {
            item.error = (item.error.take())
                .or_else(|| Some(show(pages::collision(handle, &item.name)?.into())));
        }
        all
    }

    pub(crate) fn get(self, handle: &NodeHandle, name: &str) -> Result<api::Item, Problem> {
        self.get_for(handle, name, Audience::Visitor)
    }

    pub(crate) fn get_for(
        self,
        handle: &NodeHandle,
        name: &str,
        audience: Audience,
    ) -> Result<api::Item, Problem> {
        let mut items = self.list_for(handle, audience).into_iter();
        let found = items.find(|item| item.name == name);
        found.ok_or_else(|| self.not_found(name))
    }

    /// Validates and stores an item. Returns whether it is new. The caller must hold [`AppState::editing`].
    pub(crate) async fn put(
        self,
        handle: &NodeHandle,
        name: &str,
        mut settings: Value,
        by: &str,
    ) -> Result<bool, Problem> {
        self.reject_from_file(handle, name)?;
        reject_older_members(handle, self.noun)?;
        super::titles::resolve_settings(&handle.view.load(), self.key, &mut settings);
        if [STATUS_PAGE, STATUS_PAGES].contains(&self.key) {
            pages::restore_password(handle, (self.key, name), &mut settings);
        }
        if self.key == ALERTS {
            (_, settings) = super::sinks::validate(handle, name, &settings).await?;
        } else if self.key == SETTINGS.key {
            settings = super::settings::validate(handle, &settings)?;
        } else {
            let resolved = parse(self.key, name, node_of(&settings)).map_err(|errors| {
                Problem::refused(errors.into_iter().map(|error| error.message).collect())
            })?;
            match &resolved {
                Resolved::Window(window) => windows::admit(handle, window, self.limit).await?,
                Resolved::Page(page) => {
                    pages::admit(handle, page)?;
                    super::titles::resolve_services(&handle.view.load(), page, &mut settings);
                }
                Resolved::Sink(_) | Resolved::List(_) => {}
            }
        }
        settings.as_object_mut().and_then(|it| it.remove("name"));
        let stored = handle.items.load_full();
        let others = stored.section(self.key).filter(|it| **it.0 != *name);
        if others.count() >= self.limit {
            let (noun, limit) = (self.noun, self.limit);
            let detail = format!("too many {noun}s (limit: {limit}); delete one first");
            return Err(Problem::new(StatusCode::INSUFFICIENT_STORAGE, detail));
        }
        let answer = store(handle, self.key, name, Some((&settings, by))).await?;
        tracing::info!(
            target: "roundsman_agent::web::api::items", event = "item_defined",
            section = self.key,
            name,
            by,
            "config item defined through the API"
        );
        record::item(handle, (self.key, name), (&stored, Some(&settings)), by).await;
        Ok(matches!(answer, Answer::Created(_)))
    }

    /// Deletes an item that was created through the API, also if a config file overrides it.
    pub(crate) async fn delete(
        self,
        handle: &NodeHandle,
        name: &str,
        by: &str,
    ) -> Result<(), Problem> {
        let stored = handle.items.load_full();
        if store(handle, self.key, name, None).await? == Answer::NotFound {
            self.reject_from_file(handle, name)?;
            return Err(self.not_found(name));
        }
        tracing::info!(
            target: "roundsman_agent::web::api::items", event = "item_removed",
            section = self.key,
            name,
            by,
            "config item removed through the API"
        );
        record::item(handle, (self.key, name), (&stored, None), by).await;
        Ok(())
    }

    fn not_found(self, name: &str) -> Problem {
        Problem::not_found(format!("there is no {} '{name}'", self.noun))
    }

    pub(crate) fn reject_from_file(self, handle: &NodeHandle, name: &str) -> Result<(), Problem> {
        match self.get(handle, name) {
            Ok(item) if item.source == "file" => Err(Problem::conflict(format!(
                "this {} is defined in the config file, which overrides the API; change '{}' there and reload",
                self.noun, self.key
            ))),
            _ => Ok(()),
        }
    }
}

/// Writes the settings of an item of any section with their author, or deletes the item. Completes once
/// another node has stored the change too, and `handle.items` shows it.
pub(crate) async fn store(
    handle: &NodeHandle,
    section: &str,
    name: &str,
    item: Option<(&Value, &str)>,
) -> Result<Answer, Problem> {
    let item = item.map(|(settings, by)| ApiItem {
        content: agent::handle::items::StoredItem::encode(section, settings).into(),
        by: by.into(),
        at: handle.clock.wall(),
    });
    if item
        .as_ref()
        .is_some_and(|it| it.content.len() > ApiItem::CONTENT_MAX)
    {
        let detail = format!(
            "the settings are too large (limit: {} KiB)",
            ApiItem::CONTENT_MAX >> 10
        );
        return Err(Problem::new(StatusCode::PAYLOAD_TOO_LARGE, detail));
    }
    let id = ItemId {
        section: section.into(),
        name: name.into(),
    };
    match handle
        .call(|reply| NodeRequest::Item(id, item.map(Arc::new), reply))
        .await?
    {
        Answer::Full => Err(Problem::new(
            StatusCode::INSUFFICIENT_STORAGE,
            format!(
                "'{section}' has too many items (limit: {}); delete one first",
                ApiItem::COUNT_MAX
            ),
        )),
        answer => Ok(answer),
    }
}

/// An older release would ignore the item. For example, it would send notifications during a window.
pub(crate) fn reject_older_members(handle: &NodeHandle, noun: &str) -> Result<(), Problem> {
    let view = handle.view.load();
    let mut members = view.members().iter();
    let is_older = |it: &&health::MemberView| {
        it.release.is_empty() && it.state != "left" && it.name != handle.identity.name
    };
    members.find(is_older).map_or(Ok(()), |member| {
        Err(Problem::conflict(format!(
            "node '{}' is still starting, or runs a release that would ignore this {noun}; upgrade all nodes \
             and try again",
            member.name
        )))
    })
}

/// Authors and the settings of sinks are shown only to callers with a token.
fn shown(section: Section, caller: &Caller, mut item: api::Item) -> api::Item {
    if section.key == ALERTS && caller.token.is_none() {
        let kind = config::items::sink::kind_of(&item.settings.into());
        item.settings = serde_json::Map::from_iter([(kind.into(), HIDDEN.into())]);
    }
    item.updated_by.take_if(|_| caller.token.is_none());
    item
}

/// `GET` of all sinks, windows or named pages.
pub(super) async fn list(
    State(app): App,
    Extension(section): Extension<Section>,
    Extension(caller): Extension<Caller>,
    _: NoQuery,
) -> Json<Items> {
    let items = section.list_for(&app.handle, caller.audience()).into_iter();
    let items = items.map(|item| shown(section, &caller, item)).collect();
    Json(Items { items })
}

/// `GET` of one item.
pub(super) async fn one(
    State(app): App,
    Extension(section): Extension<Section>,
    Extension(caller): Extension<Caller>,
    Name(name): Name,
    _: NoQuery,
) -> JsonResult<api::Item> {
    Ok(Json(shown(
        section,
        &caller,
        section.get_for(&app.handle, &name, caller.audience())?,
    )))
}

/// `PUT` of one item.
pub(super) async fn put(
    State(app): App,
    Extension(section): Extension<Section>,
    caller: Authorized,
    Name(name): Name,
    _: NoQuery,
    body: Body,
) -> Result<Response, Problem> {
    write(&app, section, &name, &caller, body).await
}

/// `DELETE` of one item.
pub(super) async fn delete(
    State(app): App,
    Extension(section): Extension<Section>,
    caller: Authorized,
    Name(name): Name,
    _: NoQuery,
) -> Result<StatusCode, Problem> {
    section
        .delete(&app.handle, &name, &caller.author(&app.handle, ""))
        .await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `GET /v1/status-page`.
pub(super) async fn page(
    app: App,
    caller: Extension<Caller>,
    query: NoQuery,
) -> JsonResult<api::Item> {
    one(app, Extension(PAGES), caller, Name(PAGE.into()), query).await
}

/// `PUT /v1/status-page`.
pub(super) async fn put_page(
    State(app): App,
    caller: Authorized,
    _: NoQuery,
    body: Body,
) -> Result<Response, Problem> {
    write(&app, PAGES, PAGE, &caller, body).await
}

/// `DELETE /v1/status-page`.
pub(super) async fn delete_page(
    app: App,
    caller: Authorized,
    query: NoQuery,
) -> Result<StatusCode, Problem> {
    delete(app, Extension(PAGES), caller, Name(PAGE.into()), query).await
}

async fn write(
    app: &AppState,
    section: Section,
    name: &str,
    caller: &Authorized,
    body: Body,
) -> Result<Response, Problem> {
    let ItemSettings(settings) = read_json(body, section.noun).await?;
    let (handle, _lock) = (&*app.handle, app.editing.lock().await);
    let status = match section
        .put(handle, name, settings.into(), &caller.author(handle, ""))
        .await?
    {
        true => StatusCode::CREATED,
        false => StatusCode::OK,
    };
    let item = section.get_for(handle, name, Audience::Authenticated)?;
    Ok((status, Json(item)).into_response())
}
