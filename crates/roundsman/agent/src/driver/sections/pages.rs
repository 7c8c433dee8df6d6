//! Publishes the status pages, and fails closed while their versions differ.
//!
//! After a restart, an edited file takes effect only once the last node has it. A password or a host in
//! any version of a page therefore counts at once, and until no version has it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use config::items::settings_of;
use config::replicated::{Resolved, STATUS_PAGE, STATUS_PAGES};
use config::status_page::{Access, DEFAULT, StatusPage};
use health::section::{Item, Section};
use serde_json::Value;

use super::{Driver, Sections, items};
use crate::handle::items::ApiItems;
use crate::handle::{NodeHandle, NodeRequest, deleted_pages};

const SECTIONS: [&str; 2] = [STATUS_PAGE, STATUS_PAGES];

struct Version {
    /// The page, or an unavailable one in its place if this node has not resolved it.
    page: Arc<StatusPage>,
    has_password: bool,
    /// Whether the result of resolving the page is still outstanding.
    is_resolving: bool,
}

impl Sections {
    /// The pages in other nodes' files that are not in effect.
    pub(super) fn pending_pages(&self) -> impl Iterator<Item = (&Arc<str>, &Section, &Item)> {
        SECTIONS
            .into_iter()
            .filter_map(|name| self.current.get_key_value(name))
            .flat_map(|(name, section)| {
                let pending = section.pending.iter();
                pending.map(move |item| (name, &**section, item))
            })
    }

    /// Describes one definition of a status page. Unless this node has resolved the definition
    /// (filled in its secrets and parsed it), an unavailable placeholder stands in for the page.
    fn version(&self, section: &str, item: &Item) -> Version {
        let result = self.result_of(item);
        let (page, has_password) = match result {
            Some(Ok(Resolved::Page(page))) => (Arc::clone(page), page.access != Access::Open),
            _ => {
                // Without a parsed page, only the raw settings show whether there is a password.
                let settings = settings_of(section, item);
                let keys = ["password", "password_file"];
                let has_password = keys.into_iter().any(|key| settings.get(key).is_some());
                (unavailable(section, &item.name, &settings), has_password)
            }
        };
        Version {
            page,
            has_password,
            is_resolving: result.is_none(),
        }
    }

    /// The pages in this node's file, each with the name of its section. Leaves out a section that
    /// a revision of the cluster's config has replaced.
    fn own_page_items(&self) -> Vec<(&str, &Item)> {
        let mut pages = Vec::new();
        for section in SECTIONS {
            let is_replaced = self
                .current
                .get(section)
                .is_some_and(|current| current.is_file_replaced);
            if !is_replaced {
                let own_items = self.local.file.shared.items(section);
                pages.extend(own_items.iter().map(|item| (section, item)));
            }
        }
        pages
    }

    /// Returns the status page versions in this node's file, and the pending versions, which are in
    /// some node's file but not in effect yet.
    fn own_and_pending_versions(&self, api_items: &ApiItems) -> Vec<Version> {
        let mut candidates = self.own_page_items();
        candidates.extend(
            self.pending_pages()
                .map(|(section, _, item)| (&**section, item)),
        );
        // A version that lacks a secret does not take effect if the API has a page of that name.
        candidates.retain(|(section, item)| !self.yields_to_api(section, item, api_items));

        // Sort this node's versions first, because an open page gets the first password found.
        let is_foreign = |item: &Item| !self.local.has(item);
        candidates.sort_by_cached_key(|(_, item)| is_foreign(item));
        candidates
            .into_iter()
            .map(|(section, item)| self.version(section, item))
            .collect()
    }

    /// Returns the versions from config files that are in effect.
    fn versions_in_effect(&self, api_items: &ApiItems) -> Vec<Version> {
        let mut versions = Vec::new();
        for section in SECTIONS {
            for item in items(self.current.get(section)) {
                if !self.yields_to_api(section, item, api_items) {
                    versions.push(self.version(section, item));
                }
            }
        }
        versions
    }

    /// Publishes the status pages of the config files and the API. This does not wait until all
    /// pages are resolved, because a new password or host must apply at once.
    pub(super) fn publish_pages(&mut self, handle: &NodeHandle) {
        let pages_from_api = api_pages(handle);
        let api_items = handle.items();
        let in_effect = self.versions_in_effect(&api_items);
        let own_and_pending = self.own_and_pending_versions(&api_items);
        let all_versions = || in_effect.iter().chain(&own_and_pending);

        // Reserve the address of every version, so that a page's host never leads to the web UI.
        let reserved = Arc::new(addresses_to_reserve(all_versions(), &pages_from_api));
        handle.publish_reserved_pages(Arc::clone(&reserved));

        // Fail closed: an open page requires a password as soon as any of its versions has one.
        let pages = pages_to_serve(&in_effect, &pages_from_api, &handle.pages());
        let protect = |page| with_password_of_any_version(page, all_versions());
        publish_default_and_named(handle, pages, protect);

        // Remember the page names, so that `withdraw_notices` can tell when a page is deleted.
        self.seen_pages
            .extend(reserved.iter().filter_map(|page| page.name.clone()));
        self.needs_deleted_page_search = true;
    }
}

/// Returns the names and hosts of all pages, in effect or not, as unavailable pages. A host that no
/// page claims leads to the web UI, so a page's host must be claimed before the page is served.
fn addresses_to_reserve<'a>(
    versions: impl Iterator<Item = &'a Version>,
    pages_from_api: &'a [Arc<StatusPage>],
) -> Vec<Arc<StatusPage>> {
    versions
        .map(|version| &version.page)
        .chain(pages_from_api)
        .filter(|page| page.name.is_some() || page.host.is_some())
        .map(|page| address_only(page))
        .collect()
}

/// Publishes the default page and the named pages, each after passing it through `protect`.
fn publish_default_and_named(
    handle: &NodeHandle,
    pages: Vec<Arc<StatusPage>>,
    protect: impl Fn(Arc<StatusPage>) -> Arc<StatusPage>,
) {
    // The default page is the only one without a name, and may be missing.
    let (named, mut unnamed): (Vec<_>, Vec<_>) =
        pages.into_iter().partition(|page| page.name.is_some());
    let default = unnamed.pop().unwrap_or_default();
    handle.publish_status_page(protect(default));
    handle.publish_named_pages(Arc::new(named.into_iter().map(protect).collect()));
}

/// Returns the pages to serve. A page from a config file overrides a page of the same name from the
/// API. `published` are the pages that are being served now.
fn pages_to_serve(
    from_files: &[Version],
    from_api: &[Arc<StatusPage>],
    published: &[Arc<StatusPage>],
) -> Vec<Arc<StatusPage>> {
    let mut pages = Vec::new();
    for version in from_files {
        // While an edited page is still being parsed, keep serving the previous page, so that
        // visitors get no error.
        if version.is_resolving
            && let Some(previous) = published.iter().find(|page| page.name == version.page.name)
        {
            pages.push(Arc::clone(previous));
        } else {
            pages.push(Arc::clone(&version.page));
        }
    }

    for page in from_api {
        let is_overridden = from_files
            .iter()
            .any(|version| version.page.name == page.name);
        if !is_overridden {
            pages.push(Arc::clone(page));
        }
    }
    pages
}

impl Driver {
    /// Withdraws the incident notices of the pages that have been deleted, from a file or through
    /// the API.
    pub(super) fn withdraw_notices(&mut self) {
        let is_due = self.sections.needs_deleted_page_search && self.can_withdraw_notices();
        if !is_due {
            return;
        }
        self.sections.needs_deleted_page_search = false;

        let existing = self.existing_page_names();
        let is_deleted = |name: &str| {
            let exists = name == DEFAULT || existing.contains(name);
            !exists && self.is_page_known_to_have_existed(name)
        };
        let withdrawals = deleted_pages::writes(&self.handle, is_deleted);
        self.sections.seen_pages = existing;

        for (id, item) in withdrawals {
            // Nobody waits for the answer.
            let (reply, _) = tokio::sync::oneshot::channel();
            self.handle_request(NodeRequest::Item(id, item, reply));
        }
    }

    /// Whether the status page that a notice refers to has certainly existed.
    fn is_page_known_to_have_existed(&self, name: &str) -> bool {
        if self.is_clustered() {
            // A notice can arrive from a peer before its page does, so the notice proves nothing.
            self.sections.seen_pages.contains(name)
        } else {
            // On a standalone node, a notice is always created after its page.
            true
        }
    }

    /// The names of all pages that have a version in a file or in the API, whether or not it is
    /// served.
    fn existing_page_names(&self) -> BTreeSet<Arc<str>> {
        // `publish_pages` reserves the name of every version.
        let pages = self.handle.reserved_pages();
        pages.iter().filter_map(|page| page.name.clone()).collect()
    }

    /// Whether this node knows all pages, and can store the withdrawals.
    fn can_withdraw_notices(&self) -> bool {
        let section = self.sections.current.get(STATUS_PAGES);
        let knows_all_files = section.is_none_or(|section| section.is_complete);
        knows_all_files
            && self.handle.is_marked_ready()
            && !self.disk.state().is_failing.load(Relaxed)
    }
}

/// Returns the status pages that were created through the API. A page that this node cannot resolve
/// is unavailable.
pub(in crate::driver) fn api_pages(handle: &NodeHandle) -> Vec<Arc<StatusPage>> {
    let stored = handle.items();
    let mut pages = Vec::new();
    for section in SECTIONS {
        for (name, item) in stored.section(section) {
            pages.push(match &item.resolved {
                Some(Ok(Resolved::Page(page))) => Arc::clone(page),
                _ => unavailable(section, name, &item.settings),
            });
        }
    }
    pages
}

fn unavailable(section: &str, name: &str, settings: &Value) -> Arc<StatusPage> {
    let id = if section == STATUS_PAGE {
        DEFAULT
    } else {
        name
    };
    Arc::new(StatusPage::unavailable(id, settings))
}

/// Returns an unavailable page with the same name and addresses as `page`.
fn address_only(page: &StatusPage) -> Arc<StatusPage> {
    Arc::new(StatusPage {
        name: page.name.clone(),
        path: Arc::clone(&page.path),
        host: page.host.clone(),
        access: Access::Unavailable,
        ..StatusPage::default()
    })
}

/// Gives an open page the password of its first version that has one.
fn with_password_of_any_version<'a>(
    mut page: Arc<StatusPage>,
    mut versions: impl Iterator<Item = &'a Version>,
) -> Arc<StatusPage> {
    if page.access == Access::Open
        && let Some(version) =
            versions.find(|version| version.has_password && version.page.name == page.name)
    {
        Arc::make_mut(&mut page).access = version.page.access.clone();
    }
    page
}
