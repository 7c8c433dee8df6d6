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
    /// The page, or its stand-in if this node has not resolved it.
    page: Arc<StatusPage>,
    has_password: bool,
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

    /// The versions that are not in effect. This node's own come first, so that it uses its own password.
    fn other_versions(&self, stored: &ApiItems) -> Vec<Version> {
        let is_replaced = |name: &str| {
            self.current
                .get(name)
                .is_some_and(|section| section.is_file_replaced)
        };
        let mut all: Vec<(&str, &Item)> = Vec::new();
        for section in SECTIONS.into_iter().filter(|name| !is_replaced(name)) {
            for item in self.local.file.shared.items(section) {
                all.push((section, item));
            }
        }
        all.extend(self.pending_pages().map(|(name, _, item)| (&**name, item)));

        all.retain(|(section, item)| !self.yields_to_api(section, item, stored));
        all.sort_by_cached_key(|(_, item)| !self.local.resolved.contains_key(&item.id()));
        let version = |(section, item)| self.version(section, item);
        all.into_iter().map(version).collect()
    }

    /// Does not wait for the resolver, because a new password or host must apply at once.
    pub(super) fn publish_pages(&mut self, handle: &NodeHandle) {
        let before = handle.pages();
        let from_api = api_pages(handle);
        let stored = handle.items();

        let mut in_effect = Vec::new();
        for section in SECTIONS {
            let items = items(self.current.get(section)).iter();
            let items = items.filter(|item| !self.yields_to_api(section, item, &stored));
            in_effect.extend(items.map(|item| self.version(section, item)));
        }
        let others = self.other_versions(&stored);
        let versions = || in_effect.iter().chain(&others);

        // The name and host of every version are reserved, whether or not it is in effect.
        let reserved = versions()
            .map(|version| &version.page)
            .chain(&from_api)
            .filter(|page| page.name.is_some() || page.host.is_some())
            .map(|page| stand_in(page));
        handle.publish_reserved_pages(Arc::new(reserved.collect()));

        // A page stays as it was while its next version is resolved, so that an edit causes no errors.
        let from_files = in_effect.iter().map(|version| {
            if version.is_resolving
                && let Some(previous) = before.iter().find(|page| page.name == version.page.name)
            {
                previous
            } else {
                &version.page
            }
        });
        let is_overridden = |page: &StatusPage| {
            in_effect
                .iter()
                .any(|version| version.page.name == page.name)
        };
        let pages = from_files.chain(from_api.iter().filter(|page| !is_overridden(page)));

        let (named, mut unnamed): (Vec<_>, Vec<_>) =
            pages.cloned().partition(|page| page.name.is_some());
        let default = unnamed.pop().unwrap_or_default();
        handle.publish_status_page(with_any_password(default, versions()));
        let named = named
            .into_iter()
            .map(|page| with_any_password(page, versions()));
        handle.publish_named_pages(Arc::new(named.collect()));

        let reserved = handle.reserved_pages();
        self.seen_pages
            .extend(reserved.iter().filter_map(|page| page.name.clone()));
        self.may_have_lost_page = true;
    }
}

impl Driver {
    /// Withdraws the notices of the pages that have been deleted, from a file or through the API.
    pub(super) fn withdraw_notices(&mut self) {
        let is_partial = self
            .sections
            .current
            .get(STATUS_PAGES)
            .is_some_and(|section| !section.is_complete);
        let can_withdraw = !is_partial
            && self.handle.is_marked_ready()
            && !self.disk.state().is_failing.load(Relaxed);
        if !can_withdraw || !std::mem::take(&mut self.sections.may_have_lost_page) {
            return;
        }

        let pages = self.handle.reserved_pages();
        let names = BTreeSet::from_iter(pages.iter().filter_map(|page| page.name.clone()));
        let seen = std::mem::replace(&mut self.sections.seen_pages, names);

        // In a cluster, a notice may arrive before its page, so a member must have seen the page. A
        // standalone node does not see one that was removed from its file before a restart.
        let is_deleted = |name: &str| {
            name != DEFAULT
                && !self.sections.seen_pages.contains(name)
                && (self.transport.is_none() || seen.contains(name))
        };
        for (id, item) in deleted_pages::writes(&self.handle, is_deleted) {
            let (reply, _) = tokio::sync::oneshot::channel();
            self.handle_request(NodeRequest::Item(id, item, reply));
        }
    }
}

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

fn stand_in(page: &StatusPage) -> Arc<StatusPage> {
    Arc::new(StatusPage {
        name: page.name.clone(),
        path: Arc::clone(&page.path),
        host: page.host.clone(),
        access: Access::Unavailable,
        ..StatusPage::default()
    })
}

/// Gives an open page the password of its first version that has one.
fn with_any_password<'a>(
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
