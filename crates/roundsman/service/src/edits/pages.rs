//! The rules for a status page from the API that depend on the node's other settings.

use std::collections::BTreeSet;
use std::sync::Arc;

use agent::handle::NodeHandle;
use config::items::sink::check_for_page;
use config::replicated::Resolved;
use config::status_page::StatusPage;
use health::redact::HIDDEN;
use serde_json::{Value, json};

use super::{Author, Editor};
use crate::error::Error;
use crate::items::{NAMED_PAGES, SINKS, store};
use crate::published::{Place, listing};

/// Replaces `***` with the stored password, so that a client can send back what it has read.
pub fn restore_password(handle: &NodeHandle, (section, name): (&str, &str), settings: &mut Value) {
    let items = handle.items();
    let stored = items.get(section, name);
    if let Some(password) = stored.and_then(|it| it.settings.get("password"))
        && settings["password"] == HIDDEN
    {
        settings["password"] = password.clone();
    }
}

/// Refuses a page that would take the address of another page or of the web UI.
pub(super) fn admit(handle: &NodeHandle, author: &Author, page: &StatusPage) -> Result<(), Error> {
    reject_own_host(author, page)?;
    if let Some(error) = check_sinks(handle, page).into_iter().find_map(Result::err) {
        return Err(Error::refused(vec![error]));
    }
    // Unlike the pages in effect, the items already include a write that has just completed.
    let items = NAMED_PAGES.list(handle).into_iter();
    let mut others = items.map(|it| StatusPage::unavailable(&it.name, &it.settings.into()));
    let url = handle.url();
    let default = handle.status_page();
    let error = match page.name {
        None => others
            .find_map(|it| it.displacement(None, page))
            .or_else(|| page.displacement(url.as_deref(), page)),
        Some(_) => others
            .filter(|it| it.name != page.name)
            .find_map(|it| page.collision(&it))
            .or_else(|| page.displacement(url.as_deref(), &default)),
    };
    error.map_or(Ok(()), |error| Err(Error::refused(vec![error])))
}

/// Refuses a page that would lock its author out of the web UI.
pub fn reject_own_host(author: &Author, page: &StatusPage) -> Result<(), Error> {
    if !author
        .host
        .as_deref()
        .is_some_and(|host| page.has_host(host))
    {
        return Ok(());
    }
    let host = page.host.as_deref().unwrap_or_default();
    Err(Error::refused(vec![format!(
        "you reach the web UI at the host name {host}, and the page would replace it; use another"
    )]))
}

/// The warning or error of each sink that `page` notifies.
pub fn check_sinks(handle: &NodeHandle, page: &StatusPage) -> Vec<Result<Option<String>, String>> {
    let check = |name: &Arc<str>| {
        let settings = SINKS.get(handle, name).map(|it| Value::from(it.settings));
        check_for_page(name, settings.ok().as_ref())
    };
    page.notify.iter().map(check).collect()
}

/// The page that would hide the web UI at the address `url`.
pub(super) fn displaced_by(handle: &NodeHandle, url: &str) -> Option<String> {
    let items = NAMED_PAGES.list(handle).into_iter();
    let default = StatusPage::default();
    let named = items.map(|it| Arc::new(StatusPage::unavailable(&it.name, &it.settings.into())));
    let mut pages = named.chain([handle.status_page_owned()]);
    let found = pages.find(|it| it.displacement(Some(url), &default).is_some());
    found.map(|it| it.id().to_owned())
}

/// Puts restored targets back on their pages, and returns a warning for each page where that failed.
pub(super) async fn restore_places(editor: &Editor, places: &[&Place]) -> Vec<String> {
    let handle = editor.handle();
    let by = editor.by();
    let mut warnings = Vec::new();
    for key @ (section, name) in
        BTreeSet::from_iter(places.iter().map(|it| (&it.section, &it.page)))
    {
        let item = handle.items().get(section, name).cloned();
        let Some((item, Some(Ok(Resolved::Page(page))))) =
            item.as_ref().map(|it| (it, &it.resolved))
        else {
            warnings.push(format!("the status page '{name}' no longer exists"));
            continue;
        };

        let mut page = StatusPage::clone(page);
        let mut settings = item.settings.clone();
        let own = places.iter().filter(|it| (&it.section, &it.page) == key);
        page.targets
            .extend(own.map(|it| (it.target.as_str().into(), it.name.as_deref().map(Arc::from))));
        settings["targets"] = page.to_json()["targets"].take();

        let parsed = config::items::parse(section, name, config::items::node_of(&settings));
        let error = match parsed {
            Ok(_) => store(handle, section, name, Some((&settings, by)))
                .await
                .err()
                .map(|it| it.detail().to_owned()),
            Err(errors) => errors.first().map(|error| error.message.to_string()),
        };
        warnings
            .extend(error.map(|why| format!("the status page '{name}' was not updated: {why}")));
    }

    warnings
}

/// Drops the entries of a deleted target. They would otherwise publish a later target of that name.
pub(super) async fn drop_entries(editor: &Editor, target: &str) -> Result<(), Error> {
    let handle = editor.handle();
    let by = editor.by();
    for mut it in listing(handle, target).unwrap_or_default() {
        let mut page = Arc::unwrap_or_clone(it.page);
        page.targets.remove(target);
        it.settings["targets"] = page.to_json().get("targets").cloned().unwrap_or(json!([]));
        store(handle, it.section, &it.name, Some((&it.settings, by))).await?;
        tracing::info!(
            event = "item_defined",
            section = it.section,
            name = &*it.name,
            by,
            "status page updated for a deleted target"
        );
    }
    Ok(())
}

impl Editor {
    /// Creates a sink that receives no alerts, and makes the page with this name notify it.
    pub async fn add_channel(&self, page: &str, name: &str, mut sink: Value) -> Result<(), Error> {
        let handle = self.handle();
        let (section, item) = if page == config::status_page::DEFAULT {
            (crate::items::PAGES, crate::items::PAGE)
        } else {
            (NAMED_PAGES, page)
        };
        if section.key == NAMED_PAGES.key {
            section.get(handle, item)?;
        }
        section.reject_from_file(handle, item)?;

        sink["alerts"] = false.into();
        self.put_item(SINKS, name, sink).await?;

        let stored = handle.items().get(section.key, item).cloned();
        let mut settings = stored.map_or_else(|| serde_json::json!({}), |it| it.settings.clone());
        let mut names = match settings["notify"].take() {
            Value::Null => Vec::new(),
            Value::Array(names) => names,
            one => vec![one],
        };
        let name = Value::from(config_reader::escape(name));
        names.retain(|other| *other != name);
        names.push(name);
        settings["notify"] = names.into();
        self.put_item(section, item, settings).await.map(drop)
    }
}
