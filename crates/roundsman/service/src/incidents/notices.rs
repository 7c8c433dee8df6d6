//! Finds the targets that a notice is about, and whether they have recovered.
//!
//! A notice names the services of its pages, and stores no link to a target or an incident. Finding the targets
//! of a page takes a pass over all targets, so requests share the result until a definition or the page changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};

use agent::handle::NodeHandle;
use base::Wall;
use config::status_page::StatusPage;
use health::notice::{Impact, Notice};
use health::{Audience, Placement, Reason, Row, State, Transition, View};

use crate::format::strings;
use crate::published::names::Names;
use crate::published::{is_on, pages_of, public_name, readable};

/// A notice about more targets is never reported as recovered, because each request would have to read them all.
const TARGETS_MAX: usize = 1_000;

/// A notice, with the services that it is about.
#[derive(Debug)]
pub struct LinkedNotice {
    /// The whole notice.
    pub notice: Notice,
    /// The names of those of its pages that the reader may know of.
    pub page_names: Vec<String>,
    pages: Vec<AffectedPage>,
}

/// One page of a notice.
#[derive(Debug)]
struct AffectedPage {
    services: Arc<PageServices>,
    /// The present names of the notice's services. `None` if the notice applies to the whole page.
    named: Option<BTreeSet<String>>,
}

/// The end of the outages that a notice is about.
#[derive(Debug)]
pub struct Recovery {
    pub titles: Vec<String>,
    /// When the last of them recovered.
    pub at: Wall,
}

/// The services of a page, and the definitions from which they were read.
#[derive(Debug)]
struct PageServices {
    page: Arc<StatusPage>,
    placement: Placement,
    names: Names,
}

/// Shares the services of each page between requests.
#[derive(Debug, Default)]
pub struct ServicesCache(Mutex<BTreeMap<String, Arc<PageServices>>>);

impl ServicesCache {
    /// Looks up the services of `notice` on each of its pages that `audience` may know of.
    pub fn link(&self, handle: &NodeHandle, notice: &Notice, audience: Audience) -> LinkedNotice {
        let items = handle.items();
        let affects_all = notice.services().is_empty() && notice.worst_impact() != Impact::None;
        let is_announcement = notice.services().is_empty() && !affects_all;

        let readable = readable::pages(handle, audience);
        let page_names = pages_of(notice).into_iter().filter(|name| {
            audience == Audience::Authenticated || readable.iter().any(|page| page.id() == *name)
        });
        let page_names = page_names.map(str::to_owned).collect();

        let mut pages = Vec::new();
        for page in readable {
            if is_announcement || !is_on(&items, page.id(), notice) {
                continue;
            }
            let services = self.services(handle, page);
            let named = (!affects_all).then(|| present_names(notice, &services.names));
            pages.push(AffectedPage { services, named });
        }

        LinkedNotice {
            notice: notice.clone(),
            page_names,
            pages,
        }
    }

    fn services(&self, handle: &NodeHandle, page: Arc<StatusPage>) -> Arc<PageServices> {
        let mut cached = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let view = handle.view();
        cached.retain(|_, services| services.placement.is_same(view.placement()));
        if let Some(services) = cached.get(page.id())
            && services.page == page
        {
            return Arc::clone(services);
        }

        let services = Arc::new(PageServices {
            names: Names::read(handle, &view, &page),
            placement: view.placement().clone(),
            page,
        });
        cached.insert(services.page.id().to_owned(), Arc::clone(&services));
        services
    }
}

/// What a page calls the services of `notice` now.
fn present_names(notice: &Notice, names: &Names) -> BTreeSet<String> {
    let listed_at = notice.services_listed_at();
    notice
        .services()
        .iter()
        .filter_map(|service| names.of_then(service, listed_at))
        .map(str::to_owned)
        .collect()
}

impl AffectedPage {
    fn shows(&self, row: &Row) -> bool {
        let Some(service) = public_name(&self.services.page, row) else {
            return false;
        };
        self.named
            .as_ref()
            .is_none_or(|named| named.contains(service))
    }

    /// The names of the targets behind the notice's services.
    fn targets(&self) -> Box<dyn Iterator<Item = &Arc<str>> + '_> {
        let lineup = self.services.names.lineup();
        match &self.named {
            Some(named) => {
                let services = named.iter().filter_map(|name| lineup.get(name.as_str()));
                Box::new(services.flatten())
            }
            None => Box::new(lineup.values().flatten()),
        }
    }
}

impl LinkedNotice {
    /// Whether the notice is about a service of this target.
    pub fn concerns(&self, row: &Row) -> bool {
        self.pages.iter().any(|page| page.shows(row))
    }

    /// The names of the notice's services on the pages that the reader may know of.
    pub fn services(&self) -> Vec<String> {
        if self.page_names.len() == pages_of(&self.notice).len() {
            return strings(self.notice.services());
        }
        let named = self.pages.iter().filter_map(|page| page.named.as_ref());
        BTreeSet::from_iter(named.flatten().cloned())
            .into_iter()
            .collect()
    }

    /// The public name of the notice's service, if it has only one and each of its pages calls it the same.
    pub fn only_service(&self) -> Option<&str> {
        let named = self.pages.first()?.named.as_ref()?;
        let is_shared = |page: &AffectedPage| page.named.as_ref() == Some(named);
        let is_only = named.len() == 1 && self.pages.iter().all(is_shared);
        named.first().filter(|_| is_only).map(String::as_str)
    }

    /// The recovery of the notice's targets. Returns `None` if the notice is resolved, if one of its targets
    /// may still be down, or if none has been down since the notice's start.
    pub fn recovery(&self, view: &View) -> Option<Recovery> {
        let names = self.pages.iter().flat_map(AffectedPage::targets);
        let names = Vec::from_iter(names.take(TARGETS_MAX + 1));
        if !self.notice.is_open() || names.len() > TARGETS_MAX {
            return None;
        }

        let started = self.notice.started();
        let mut titles = BTreeSet::new();
        let mut last = None;
        for row in names.into_iter().filter_map(|name| view.get(name)) {
            if may_still_fail(row, view) {
                return None;
            }
            if row.state() == State::Up
                && let Some(ended) = end_of_outage(row, started)
            {
                titles.insert(row.title().to_owned());
                last = last.max(Some(ended));
            }
        }

        Some(Recovery {
            titles: titles.into_iter().collect(),
            at: last?,
        })
    }
}

/// Whether a target is down, even from one zone only, or has passed no check since its last outage.
fn may_still_fail(row: &Row, view: &View) -> bool {
    if row.is_outage() || view.zone_rows(row).any(|(_, check)| check.is_outage()) {
        return true;
    }
    if row.state() == State::Up {
        return false;
    }

    let changes = row.status().recent;
    let last_failure = changes.iter().rposition(is_failure);
    let last_pass = changes.iter().rposition(|change| change.to == State::Up);
    last_failure > last_pass
}

fn is_failure(change: &Transition) -> bool {
    change.to == State::Down || change.reason == Reason::Unconfirmed
}

/// When the last outage of a target ended, unless that was before `earliest`.
fn end_of_outage(row: &Row, earliest: Wall) -> Option<Wall> {
    // This saves decoding the status of most targets.
    if row.since() < earliest {
        return None;
    }

    let changes = row.status().recent;
    let failure = changes.iter().rposition(is_failure)?;
    let later = &changes[failure + 1..];
    let end = later.first().filter(|end| end.at >= earliest)?;

    // A target may be unknown or paused for a while before a check passes.
    let recovery = later.iter().find(|change| change.to == State::Up);
    Some(recovery.unwrap_or(end).at)
}
