//! The rules for a status page from the API that depend on the node's other settings.

use std::sync::Arc;

use agent::handle::NodeHandle;
use config::status_page::{StatusPage, check_sink};
use health::redact::HIDDEN;
use serde_json::Value;

use super::Problem;
use super::access::credentials::ignoring_settings;
use super::items::{NAMED_PAGES, SINKS};

/// Replaces `***` with the stored password, so that a client can send back what it has read.
pub(crate) fn restore_password(
    handle: &NodeHandle,
    (section, name): (&str, &str),
    settings: &mut Value,
) {
    let items = handle.items.load();
    let stored = items.get(section, name);
    if let Some(password) = stored.and_then(|it| it.settings.get("password"))
        && settings["password"] == HIDDEN
    {
        settings["password"] = password.clone();
    }
}

/// Refuses a page that would take the address of another page or of the web UI, or that a member cannot serve.
pub(super) fn admit(handle: &NodeHandle, page: &StatusPage) -> Result<(), Problem> {
    reject_older_members(handle, page)?;
    if let Some(error) = check_sinks(handle, page).into_iter().find_map(Result::err) {
        return Err(Problem::refused(vec![error]));
    }
    // Unlike the pages in effect, the items already include a write that has just completed.
    let items = NAMED_PAGES.list(handle).into_iter();
    let mut others = items.map(|it| StatusPage::unavailable(&it.name, &it.settings.into()));
    let (url, default) = (handle.url(), handle.status_page.load());
    let error = match page.name {
        None => others
            .find_map(|it| it.displacement(None, page))
            .or_else(|| page.displacement(url.as_deref(), page)),
        Some(_) => others
            .filter(|it| it.name != page.name)
            .find_map(|it| page.collision(&it))
            .or_else(|| page.displacement(url.as_deref(), &default)),
    };
    error.map_or(Ok(()), |error| Err(Problem::refused(vec![error])))
}

/// The warning or error of each sink that `page` notifies.
pub(crate) fn check_sinks(
    handle: &NodeHandle,
    page: &StatusPage,
) -> Vec<Result<Option<String>, String>> {
    let check = |name: &Arc<str>| {
        let settings = SINKS.get(handle, name).map(|it| Value::from(it.settings));
        check_sink(name, settings.ok().as_ref())
    };
    page.notify.iter().map(check).collect()
}

/// An older release would serve the default page without its password, and a named page not at all.
fn reject_older_members(handle: &NodeHandle, page: &StatusPage) -> Result<(), Problem> {
    let view = handle.view.load();
    let older = ignoring_settings(handle, &view).next();
    match older.filter(|_| page.has_newer_settings()) {
        Some(member) => Err(Problem::conflict(format!(
            "node '{}' is still starting, or runs a release that does not know all settings of this page; \
             upgrade all nodes and try again",
            member.name
        ))),
        None => Ok(()),
    }
}

/// The page that would hide the web UI at the address `url`.
pub(super) fn displaced_by(handle: &NodeHandle, url: &str) -> Option<String> {
    let (items, default) = (NAMED_PAGES.list(handle).into_iter(), StatusPage::default());
    let named = items.map(|it| Arc::new(StatusPage::unavailable(&it.name, &it.settings.into())));
    let mut pages = named.chain([handle.status_page.load_full()]);
    let found = pages.find(|it| it.displacement(Some(url), &default).is_some());
    found.map(|it| it.id().to_owned())
}

/// Why a page is not served at one of its addresses. Concurrent writes and reloads can cause this.
pub(super) fn collision(handle: &NodeHandle, name: &str) -> Option<String> {
    let pages = handle.named_pages.load();
    let at = pages.iter().position(|it| it.id() == name)?;
    let default = handle.status_page.load_full();
    let mut earlier = pages[..at].iter().chain([&default]);
    earlier.find_map(|it| pages[at].collision(it))
}
