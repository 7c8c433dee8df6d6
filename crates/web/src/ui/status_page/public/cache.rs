//! The rendering of each page, which all its visitors share. The feed and the badges are derived from it.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError};

use agent::handle::items::ApiItems;
use agent::handle::{NodeHandle, Settings};
use axum::body::Bytes;
use base::{Duration, Time};
use config::status_page::StatusPage;
use health::alerting::Quiet;
use health::notice::Notice;
use tokio::sync::{Mutex, OwnedMutexGuard};

use super::month::{Figure, Months};
use super::page::Page;
use super::password::Attempts;
use super::service::{self, Condition};
use super::{feed, link_base, maintenance, notice};
use crate::api::AppState;
use crate::ui::common::format;
use crate::ui::with_base;

/// How long a rendering is reused, per target on the node.
const MAX_AGE_PER_TARGET: Duration = Duration::from_micros(100);
const MAX_AGE_LIMITS: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(5));

/// The status pages of one listener.
#[derive(Clone, Debug)]
pub(crate) struct PublicPages {
    pub(crate) app: Arc<AppState>,
    states: Arc<std::sync::Mutex<States>>,
}

/// The state of each page that has had a visitor, by name.
type States = BTreeMap<Option<Arc<str>>, Arc<PageState>>;

#[derive(Debug, Default)]
pub(super) struct PageState {
    cache: Arc<Mutex<Cache>>,
    pub(super) attempts: Attempts,
}

impl PublicPages {
    pub(crate) fn new(app: AppState) -> Self {
        let (app, states) = (Arc::new(app), Arc::default());
        Self { app, states }
    }

    pub(super) fn of(&self, page: &StatusPage) -> Arc<PageState> {
        let mut all = self.states.lock().unwrap_or_else(PoisonError::into_inner);
        if !all.contains_key(&page.name) {
            let pages = self.app.handle.pages();
            all.retain(|name, _| pages.iter().any(|it| it.name == *name));
        }
        Arc::clone(all.entry(page.name.clone()).or_default())
    }
}

impl PageState {
    /// A recent rendering of exactly this version of the page; `None` if rendering has failed.
    pub(super) async fn current(
        &self,
        handle: &Arc<NodeHandle>,
        page: &Arc<StatusPage>,
    ) -> Option<OwnedMutexGuard<Cache>> {
        let arrived = handle.clock.now();
        let mut cache = Arc::clone(&self.cache).lock_owned().await;
        if arrived < cache.expires && cache.sources.is(&Sources::of(handle, page)) {
            return Some(cache);
        }
        let (handle, page) = (Arc::clone(handle), Arc::clone(page));
        // A task, so that a visitor who disconnects does not cancel the work that others wait for.
        let rendering = tokio::spawn(async move {
            cache.render(&handle, &page).await;
            cache
        });
        rendering.await.ok()
    }
}

/// The inputs whose changes are published at once, however recent the cached rendering is.
#[derive(Debug, Default)]
struct Sources {
    notices: Arc<[Notice]>,
    /// They list the notices of deleted pages.
    items: Arc<ApiItems>,
    page: Arc<StatusPage>,
    /// Its `url` is part of the address of a named page.
    default: Arc<StatusPage>,
    settings: Arc<Settings>,
    quiet: Arc<Quiet>,
}

impl Sources {
    fn of(handle: &NodeHandle, page: &Arc<StatusPage>) -> Self {
        Self {
            notices: Arc::clone(&handle.view.load().notices),
            items: handle.items.load_full(),
            page: Arc::clone(page),
            default: handle.status_page.load_full(),
            settings: handle.settings.load_full(),
            quiet: Arc::clone(&handle.board.load().quiet),
        }
    }

    fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.notices, &other.notices)
            && Arc::ptr_eq(&self.items, &other.items)
            && Arc::ptr_eq(&self.page, &other.page)
            && Arc::ptr_eq(&self.default, &other.default)
            && Arc::ptr_eq(&self.settings, &other.settings)
            && Arc::ptr_eq(&self.quiet, &other.quiet)
    }
}

/// What the badge of a service shows.
#[derive(Debug)]
pub(super) struct Summary {
    pub(super) condition: Condition,
    pub(super) uptime: Figure,
}

#[derive(Debug, Default)]
pub(super) struct Cache {
    /// The page for a URL without and with a final slash.
    html: [Bytes; 2],
    feed: Option<Bytes>,
    services: BTreeMap<String, Summary>,
    /// See [`service::renamed`].
    renamed: BTreeMap<String, String>,
    expires: Time,
    sources: Sources,
    months: Months,
}

impl Cache {
    pub(super) fn html(&self, has_slash: bool) -> Bytes {
        self.html[usize::from(has_slash)].clone()
    }

    /// The service that has or had this name, with its current name.
    pub(super) fn service(&self, name: &str) -> Option<(&String, &Summary)> {
        let current = self.renamed.get(name).map_or(name, String::as_str);
        self.services.get_key_value(current)
    }

    pub(super) fn feed(&mut self, handle: &NodeHandle) -> Bytes {
        let Sources {
            page,
            notices,
            items,
            ..
        } = &self.sources;
        let render = || {
            let notices = notice::published(notices, (page, items), &self.renamed, |it| {
                self.services.contains_key(it)
            });
            Bytes::from(feed::render(handle, page, &notices).into_string())
        };
        self.feed.get_or_insert_with(render).clone()
    }

    async fn render(&mut self, handle: &NodeHandle, page: &Arc<StatusPage>) {
        let (view, now) = (handle.view.load_full(), handle.clock.wall());
        let (sources, began) = (Sources::of(handle, page), handle.clock.now());
        let services = service::services(handle, &view, page, now);
        (self
            .months
            .refresh(handle, &view, &services, (page.days, now)))
        .await;
        let renamed = service::renamed(&services).into_iter();
        self.renamed = renamed
            .map(|(name, title)| (name.into(), title.into()))
            .collect();
        let markup = Page {
            config: page,
            notices: &notice::published(
                &sources.notices,
                (page, &sources.items),
                &self.renamed,
                |it| services.contains_key(it),
            ),
            services: &services,
            periods: &maintenance::periods(&sources.quiet, &services, now),
            months: &self.months,
            now,
        }
        .render();
        let linked =
            |has_slash| Bytes::from(with_base(&link_base(page, has_slash), markup.clone()));
        let html = linked(true);
        let without_slash = page.name.as_ref().map(|_| linked(false));
        self.html = [without_slash.unwrap_or_else(|| html.clone()), html];
        let names = self.services.keys().map(String::as_str);
        if !self.sources.is(&sources) || !names.eq(services.keys().copied()) {
            self.feed = None;
        }
        let summaries = services.iter().map(|(name, service)| {
            let (condition, uptime) = (service.condition, self.months.figure(service));
            ((*name).to_owned(), Summary { condition, uptime })
        });
        self.services = summaries.collect();
        let max_age = MAX_AGE_PER_TARGET * view.len() as u32;
        self.expires = handle.clock.now() + max_age.clamp(MAX_AGE_LIMITS.0, MAX_AGE_LIMITS.1);
        // A maintenance window starts and ends on time.
        if let Some(change) = sources.quiet.next(now) {
            self.expires = self
                .expires
                .min(began + format::between(now, change).min(MAX_AGE_LIMITS.1 * 2));
        }
        self.sources = sources;
    }
}
