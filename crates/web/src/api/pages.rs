//! The rules for a named status page from the API that depend on the node's other settings.

use agent::handle::NodeHandle;
use config::shared::STATUS_PAGES;
use config::status_page::StatusPage;
use health::redact::HIDDEN;
use serde_json::Value;

use super::Problem;
use super::items::NAMED_PAGES;

/// Replaces `***` with the stored password, so that a client can send back what it has read.
pub(crate) fn restore_password(handle: &NodeHandle, name: &str, settings: &mut Value) {
    let items = handle.items.load();
    let stored = items.get(STATUS_PAGES, name);
    if let Some(password) = stored.and_then(|it| it.settings.get("password"))
        && settings["password"] == HIDDEN
    {
        settings["password"] = password.clone();
    }
}

/// Refuses a page that would take the address of another page or of the web UI.
pub(super) fn admit(handle: &NodeHandle, page: &StatusPage) -> Result<(), Problem> {
    // Unlike the pages in effect, the items already include a write that has just completed.
    let items = NAMED_PAGES.list(handle).into_iter();
    let mut others = items.map(|it| StatusPage::unavailable(&it.name, &it.settings.into()));
    let (url, default) = (handle.url(), handle.status_page.load());
    let error = match page.name {
        None => others.find_map(|it| it.displacement(None, page)),
        Some(_) => others
            .filter(|it| it.name != page.name)
            .find_map(|it| page.collision(&it))
            .or_else(|| page.displacement(url.as_deref(), &default)),
    };
    error.map_or(Ok(()), |error| Err(Problem::refused(vec![error])))
}

/// The named page that would hide the web UI at the address `url`.
pub(super) fn displaced_by(handle: &NodeHandle, url: &str) -> Option<String> {
    let (mut items, default) = (NAMED_PAGES.list(handle).into_iter(), StatusPage::default());
    items.find_map(|it| {
        let page = StatusPage::unavailable(&it.name, &it.settings.into());
        page.displacement(Some(url), &default).map(|_| it.name)
    })
}

/// Why a page is not served at one of its addresses. Concurrent writes and reloads can cause this.
pub(super) fn collision(handle: &NodeHandle, name: &str) -> Option<String> {
    let pages = handle.named_pages.load();
    let at = pages.iter().position(|it| it.id() == name)?;
    pages[..at].iter().find_map(|it| pages[at].collision(it))
}
