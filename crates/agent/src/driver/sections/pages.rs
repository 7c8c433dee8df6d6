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

/// One definition of a page.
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

    /// Describes one definition of a page. If this node has not resolved it, the page is
    /// unavailable, and its raw settings show whether it has a password.
    fn version(&self, section: &str, item: &Item) -> Version {
        let result = self.result_of(item);
        let (page, has_password) = match result {
            Some(Ok(Resolved::Page(page))) => (Arc::clone(page), page.access != Access::Open),
            _ => {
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

    /// Returns the versions that may yet take effect: those in this node's file, and the pending
    /// ones of other nodes. This node's own come first, so that it uses its own password.
    ///
    /// A version in this node's file is included even if it is in effect already.
    fn upcoming_versions(&self, api_items: &ApiItems) -> Vec<Version> {
        let mut candidates: Vec<(&str, &Item)> = Vec::new();
        for section in SECTIONS {
            // This node's file no longer counts once the cluster has replaced this section of it.
            let is_replaced = self
                .current
                .get(section)
                .is_some_and(|current| current.is_file_replaced);
            if !is_replaced {
                let own_items = self.local.file.shared.items(section);
                candidates.extend(own_items.iter().map(|item| (section, item)));
            }
        }
        candidates.extend(
            self.pending_pages()
                .map(|(section, _, item)| (&**section, item)),
        );
        // A version that lacks a secret does not take effect if the API has a page of that name.
        candidates.retain(|(section, item)| !self.yields_to_api(section, item, api_items));

        // A pending version may be identical to one in this node's file, and then counts as its
        // own.
        let is_foreign = |item: &Item| !self.local.resolved.contains_key(&item.id());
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
        let served_so_far = handle.pages();
        let from_api = api_pages(handle);
        let api_items = handle.items();

        let in_effect = self.versions_in_effect(&api_items);
        let upcoming = self.upcoming_versions(&api_items);
        let all_versions = || in_effect.iter().chain(&upcoming);

        // Reserve the name and host of every version, whether or not it is in effect, so that none
        // of these hosts leads to the web UI.
        let reserved = all_versions()
            .map(|version| &version.page)
            .chain(&from_api)
            .filter(|page| page.name.is_some() || page.host.is_some())
            .map(|page| address_only(page));
        let reserved = Arc::new(Vec::from_iter(reserved));
        handle.publish_reserved_pages(Arc::clone(&reserved));

        // A page whose new version is not resolved yet stays as it was served so far.
        let pages = pages_to_serve(&in_effect, &from_api, &served_so_far);
        let protect = |page| protected_if_any_version_is(page, all_versions());

        // The default page is the one without a name.
        let (named, mut unnamed): (Vec<_>, Vec<_>) =
            pages.into_iter().partition(|page| page.name.is_some());
        let default = unnamed.pop().unwrap_or_default();
        handle.publish_status_page(protect(default));
        handle.publish_named_pages(Arc::new(named.into_iter().map(protect).collect()));

        // Remember which pages exist, so that `withdraw_notices` can find those that are deleted.
        self.seen_pages
            .extend(reserved.iter().filter_map(|page| page.name.clone()));
        self.may_have_lost_page = true;
    }
}

/// Chooses the definition of each page. That of a file takes precedence over that of the API.
/// `published` are the pages that are served so far.
fn pages_to_serve(
    from_files: &[Version],
    from_api: &[Arc<StatusPage>],
    published: &[Arc<StatusPage>],
) -> Vec<Arc<StatusPage>> {
    let mut pages = Vec::new();
    for version in from_files {
        // A page stays as it was while its next version is resolved, so that an edit causes no
        // errors.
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
        let is_due = self.sections.may_have_lost_page && self.can_withdraw_notices();
        if !is_due {
            return;
        }
        self.sections.may_have_lost_page = false;

        // A page exists while any version of it does, even one that is not served. The reserved
        // pages list all those versions.
        let pages = self.handle.reserved_pages();
        let existing = BTreeSet::from_iter(pages.iter().filter_map(|page| page.name.clone()));
        let seen_before = &self.sections.seen_pages;

        let is_deleted = |name: &str| {
            let exists = name == DEFAULT || existing.contains(name);
            // In a cluster, a notice may arrive before its page, so a page counts as deleted only
            // if this node has seen it. A standalone node needs no such proof, and would lack it
            // for a page that was removed from its file before a restart.
            let may_arrive_later = self.is_clustered() && !seen_before.contains(name);
            !exists && !may_arrive_later
        };
        let withdrawals = deleted_pages::writes(&self.handle, is_deleted);
        self.sections.seen_pages = existing;

        for (id, item) in withdrawals {
            // Nobody waits for the answer.
            let (reply, _) = tokio::sync::oneshot::channel();
            self.handle_request(NodeRequest::Item(id, item, reply));
        }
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
fn protected_if_any_version_is<'a>(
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
