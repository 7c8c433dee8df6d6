//! The replicated items: sinks, maintenance windows, status pages and settings.
//!
//! An item comes from a config file or from the API. As with targets, the file wins unless its item lacks a
//! secret.

pub(crate) mod records;
pub mod submission;

use std::sync::Arc;

use agent::handle::{NodeHandle, NodeRequest};
use config::items::{settings_of, without_secrets};
use config::replicated::{ALERTS, STATUS_PAGE, STATUS_PAGES};
use config::status_page::{Access, GROUP_LABEL, LABEL, StatusPage};
use config_reader::message;
use health::redact::HIDDEN;
use health::section::MAINTENANCE;
use health::{Answer, ApiItem, Audience, ItemId, Private};
use serde_json::Value;

use crate::error::{Error, ErrorKind};
use crate::format::time;

/// The destinations of notifications.
pub const SINKS: Section = Section {
    key: ALERTS,
    noun: "sink",
    limit: 100,
    kind: ItemKind::Sink,
};
pub const WINDOWS: Section = Section {
    key: MAINTENANCE,
    noun: "maintenance window",
    limit: 500,
    kind: ItemKind::Window,
};
/// The default status page, whose name is [`PAGE`].
pub const PAGES: Section = Section {
    key: STATUS_PAGE,
    noun: "status page",
    limit: 1,
    kind: ItemKind::Page,
};
/// The other status pages.
pub const NAMED_PAGES: Section = Section {
    key: STATUS_PAGES,
    noun: "status page",
    limit: config::status_page::PAGES_MAX,
    kind: ItemKind::Page,
};
/// Its only item is `access`.
pub const SETTINGS: Section = Section {
    key: agent::handle::access::SECTION,
    noun: "setting",
    limit: 1,
    kind: ItemKind::Settings,
};
/// The name of the only item of [`PAGES`].
pub const PAGE: &str = "page";

/// A section of the config file whose items the API can create too.
#[derive(Clone, Copy, Debug)]
pub struct Section {
    /// The section's key in the config file.
    pub key: &'static str,
    /// What messages call one item.
    pub noun: &'static str,
    /// The most items from the API.
    pub limit: usize,
    pub(crate) kind: ItemKind,
}

/// Selects the rules that an item must meet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ItemKind {
    Sink,
    Window,
    Page,
    Settings,
}

impl Section {
    pub fn named(key: &str) -> Option<Self> {
        [SINKS, WINDOWS, PAGES, NAMED_PAGES, SETTINGS]
            .into_iter()
            .find(|it| it.key == key)
    }

    /// The items in effect, by name, without their secrets and the text of their errors.
    pub fn list(self, handle: &NodeHandle) -> Vec<api::Item> {
        self.list_where(handle, Audience::Visitor, |_| true)
    }

    /// Like [`Self::list`], with the items and the errors that `audience` may read.
    pub fn list_for(self, handle: &NodeHandle, audience: Audience) -> Vec<api::Item> {
        let is_readable = |name: &str| is_item_readable(handle, self.key, name, audience);
        self.list_readable(handle, audience, is_readable)
    }

    /// Like [`Self::list_where`], without the settings that belong to a page that `audience` may not know of.
    fn list_readable(
        self,
        handle: &NodeHandle,
        audience: Audience,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Vec<api::Item> {
        let hides_text = self.kind == ItemKind::Window && !reads_announcements(handle, audience);
        let hides_services = !is_item_readable(handle, STATUS_PAGE, "", audience);

        let mut items = self.list_where(handle, audience, is_wanted);
        for settings in items.iter_mut().map(|it| &mut it.settings) {
            if hides_text {
                settings.remove("text");
            }
            let selection = settings.get_mut("match").and_then(Value::as_object_mut);
            for (label, values) in selection.into_iter().flatten() {
                if hides_services && [LABEL, GROUP_LABEL].contains(&label.as_str()) {
                    *values = HIDDEN.into();
                }
            }
        }
        items
    }

    fn list_where(
        self,
        handle: &NodeHandle,
        audience: Audience,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Vec<api::Item> {
        let show = |error: Private| error.show_error(audience).to_owned();
        let object = |value| match value {
            Value::Object(fields) => fields,
            _ => serde_json::Map::new(),
        };

        let running = handle.applied().running();
        let stored = handle.items();
        let in_files = running
            .items(self.key, &stored)
            .filter(|item| is_wanted(&item.name));
        let in_files = in_files.map(|item| api::Item {
            name: item.name.to_string(),
            source: "file".into(),
            settings: object(settings_of(self.key, item)),
            error: handle
                .applied()
                .get(self.key, &item.name)
                .and_then(|it| it.error.map(show)),
            ..api::Item::default()
        });

        let in_api = stored
            .section(self.key)
            .filter(|(name, _)| is_wanted(name))
            .map(|(name, item)| api::Item {
                name: name.to_string(),
                source: "api".into(),
                settings: object(without_secrets(self.key, &item.settings)),
                updated_at: Some(time(item.at)),
                updated_by: Some(item.by.to_string()),
                error: item
                    .resolved
                    .as_ref()
                    .and_then(|it| Some(show(it.as_ref().err()?.as_str().into()))),
                warnings: Vec::new(),
            });

        let mut all = Vec::from_iter(in_files.chain(in_api));
        // The sort is stable, so the file's item stays.
        all.sort_by(|a, b| a.name.cmp(&b.name));
        all.dedup_by(|a, b| a.name == b.name);

        for item in &mut all {
            remove_login(self.key, item.settings.get_mut("url"));
        }
        for item in all.iter_mut().filter(|_| self.key == STATUS_PAGES) {
            item.error =
                (item.error.take()).or_else(|| Some(show(collision(handle, &item.name)?.into())));
        }
        all
    }

    /// The item in effect, without its secrets and the text of its error.
    pub fn get(self, handle: &NodeHandle, name: &str) -> Result<api::Item, Error> {
        let found = self.list_where(handle, Audience::Visitor, |it| it == name);
        found.into_iter().next().ok_or_else(|| self.not_found(name))
    }

    /// Like [`Self::get`], if `audience` may read the item, and with the error if it may read that too.
    pub fn get_for(
        self,
        handle: &NodeHandle,
        name: &str,
        audience: Audience,
    ) -> Result<api::Item, Error> {
        let is_wanted = |it: &str| it == name && is_item_readable(handle, self.key, it, audience);
        let found = self.list_readable(handle, audience, is_wanted);
        found.into_iter().next().ok_or_else(|| self.not_found(name))
    }

    pub(crate) fn not_found(self, name: &str) -> Error {
        Error::not_found(format!("there is no {} '{name}'", self.noun))
    }

    /// Fails if the config file defines the item, because a change would have no effect.
    pub fn reject_from_file(self, handle: &NodeHandle, name: &str) -> Result<(), Error> {
        match self.get(handle, name) {
            Ok(item) if item.source == "file" => Err(Error::defined_in_file(
                message!(
                    "this {} is defined in the config file, which overrides the API",
                    self.noun
                )
                .with_advice(format!("change '{}' there and reload", self.key)),
            )),
            _ => Ok(()),
        }
    }
}

/// Whether `audience` may know of `page`. An unavailable page may have a password that this node lacks.
pub fn is_readable(page: &StatusPage, audience: Audience) -> bool {
    audience == Audience::Authenticated || page.access == Access::Open
}

/// Whether `audience` may read the texts of all maintenance windows. Any page may announce any of them.
pub fn reads_announcements(handle: &NodeHandle, audience: Audience) -> bool {
    audience == Audience::Authenticated || handle.pages().iter().all(|it| is_readable(it, audience))
}

/// Whether `audience` may know of an item of any section.
pub fn is_item_readable(
    handle: &NodeHandle,
    section: &str,
    name: &str,
    audience: Audience,
) -> bool {
    match section {
        _ if audience == Audience::Authenticated => true,
        STATUS_PAGE => is_readable(&handle.status_page(), audience),
        STATUS_PAGES => {
            let pages = handle.named_pages();
            let page = pages.iter().find(|page| page.id() == name);
            page.is_some_and(|page| is_readable(page, audience))
        }
        _ => true,
    }
}

/// Writes the settings of an item of any section with their author, or deletes the item. Completes once
/// another node has stored the change too, and [`NodeHandle::items`] shows it.
pub(crate) async fn store(
    handle: &NodeHandle,
    section: &str,
    name: &str,
    item: Option<(&Value, &str)>,
) -> Result<Answer, Error> {
    let item = item.map(|(settings, by)| ApiItem {
        content: settings.to_string().into_bytes().into(),
        by: by.into(),
        at: handle.clock().wall(),
    });
    if item
        .as_ref()
        .is_some_and(|it| it.content.len() > ApiItem::CONTENT_MAX)
    {
        let detail = format!(
            "the settings are too large (limit: {} KiB)",
            ApiItem::CONTENT_MAX >> 10
        );
        return Err(Error::new(ErrorKind::TooLarge, detail));
    }

    let id = ItemId {
        section: section.into(),
        name: name.into(),
    };
    match handle
        .call(|reply| NodeRequest::Item(id, item.map(Arc::new), reply))
        .await?
    {
        Answer::Full => Err(Error::new(
            ErrorKind::Full,
            message!(
                "'{section}' has too many items (limit: {})",
                ApiItem::COUNT_MAX.to_string()
            )
            .with_advice("delete one first"),
        )),
        answer => Ok(answer),
    }
}

/// Removes the login from the `url` of a status page. Settings are stored and replicated as they were written.
pub(crate) fn remove_login(section: &str, url: Option<&mut Value>) {
    let is_page = [STATUS_PAGE, STATUS_PAGES].contains(&section);
    if let Some(Value::String(text)) = url.filter(|_| is_page) {
        *text = config::public_paths::without_login(text).to_string();
    }
}

/// Why a page is not served at one of its addresses. Concurrent writes and reloads can cause this.
fn collision(handle: &NodeHandle, name: &str) -> Option<String> {
    let pages = handle.named_pages();
    let at = pages.iter().position(|it| it.id() == name)?;
    let default = handle.status_page_owned();
    let mut earlier = pages[..at].iter().chain([&default]);
    earlier.find_map(|it| pages[at].collision(it))
}
