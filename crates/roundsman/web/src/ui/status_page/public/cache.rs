//! The rendering of each page, which all its visitors share. The feed and the badges are derived from it.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, PoisonError};

use agent::handle::items::ApiItems;
use agent::handle::{NodeHandle, Settings};
use axum::body::Bytes;
use base::{Duration, Time, Wall, hash64};
use config::status_page::StatusPage;
use config::status_page::strings::Text;
use health::alerting::Quiet;
use health::notice::Notice;
use maud::{Html, html};
use service::published::names::Names;
use service::published::notices::{self, Shown};
use service::status_pages::calendar::Calendar;
use service::status_pages::maintenance;
use service::status_pages::month::Months;
use service::status_pages::news::{self, Announcement};
use service::status_pages::notice;
use service::status_pages::services::{self, Sign, Summary};
use service::status_pages::topic::Topic;
use tokio::sync::{Mutex, OwnedMutexGuard};

use super::bars::Bars;
use super::document::Document;
use super::frame::Frame;
use super::page::{Headline, Page};
use super::password::Attempts;
use super::{feed, incidents, theme};
use crate::state::AppState;
use crate::ui::common::format;

/// How many documents are kept beside the overview.
const DOCUMENTS_MAX: usize = 32;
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
        let app = Arc::new(app);
        let states = Arc::default();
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
        let arrived = handle.clock().now();
        let mut cache = Arc::clone(&self.cache).lock_owned().await;
        if arrived < cache.expires && cache.sources.is(&Sources::of(handle, page)) {
            return Some(cache);
        }
        let handle = Arc::clone(handle);
        let page = Arc::clone(page);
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
            notices: Arc::clone(&handle.view().notices),
            items: handle.items_owned(),
            page: Arc::clone(page),
            default: handle.status_page_owned(),
            settings: handle.settings_owned(),
            quiet: Arc::clone(&handle.alert_status().quiet),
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

#[derive(Debug, Default)]
pub(super) struct Cache {
    overview: Html,
    /// Its sections of open and past incidents, whose Markdown is parsed only after a change.
    incidents: [Html; 2],
    /// The documents that were requested, by topic and whether the URL has a final slash.
    documents: HashMap<(Topic, bool), Arc<Document>>,
    feed: Option<Bytes>,
    /// The maintenance in the feed.
    announcements: Vec<Announcement>,
    /// The page's own stylesheet, with its hash.
    pub(super) style: (Bytes, u64),
    /// The state of the whole page.
    pub(super) sign: Sign,
    services: BTreeMap<String, Summary>,
    names: Names,
    rendered: Wall,
    expires: Time,
    sources: Sources,
    months: Months,
}

/// The overview of settings that have not been saved, for a page of the web UI.
pub(in crate::ui) async fn preview(handle: &Arc<NodeHandle>, page: &Arc<StatusPage>) -> Html {
    let mut cache = Cache::default();
    cache.render(handle, page).await;
    let frame = Frame {
        preview: Some(&cache.style.0),
        ..cache.frame(&Topic::Overview, false)
    };
    frame.around(None, &cache.overview)
}

impl Cache {
    /// `None` if the page has no such notice, service or part of its history.
    pub(super) fn document(&mut self, topic: Topic, has_slash: bool) -> Option<Arc<Document>> {
        let key = (topic, has_slash);
        if let Some(document) = self.documents.get(&key) {
            return Some(Arc::clone(document));
        }
        let document = Arc::new(Document::new(self.markup(&self.frame(&key.0, has_slash))?));
        if self.documents.len() > DOCUMENTS_MAX {
            self.documents.retain(|key, _| key.0 == Topic::Overview);
        }
        self.documents.insert(key, Arc::clone(&document));
        Some(document)
    }

    /// The same for every unknown topic, so that a visitor cannot tell what other pages have.
    pub(super) fn not_found(&self, has_slash: bool) -> Bytes {
        let text = self.sources.page.strings.get(Text::NotFound);
        let topic = Topic::History(1);
        let markup = self
            .frame(&topic, has_slash)
            .around(None, &html! { p { (text) } });
        markup.into_string().into()
    }

    fn frame<'a>(&'a self, topic: &'a Topic, has_slash: bool) -> Frame<'a> {
        Frame {
            page: &self.sources.page,
            topic,
            has_slash,
            style: self.style.1,
            now: self.rendered,
            preview: None,
        }
    }

    fn markup(&self, frame: &Frame<'_>) -> Option<Html> {
        let page = frame.page;
        Some(match frame.topic {
            Topic::Overview => frame.around(None, &self.overview),
            Topic::Incident(id) => {
                let all = self.notices();
                let shown = all.iter().find(|it| *it.notice.id == **id)?;
                let title = notice::printable(shown.notice.title());
                frame.around(Some(&title), &incidents::report(page, shown))
            }
            Topic::History(number) => {
                let content = incidents::history(page, &self.notices(), *number)?;
                frame.around(Some(page.strings.get(Text::History)), &content)
            }
            Topic::Updates => {
                frame.around(Some(page.strings.get_updates()), &frame.subscriptions())
            }
            Topic::Service(name) => {
                let (name, service) = self.service(name)?;
                let bars = Bars::new(page, &self.months.calendar, &self.notices(), self.rendered);
                let content = html! {
                    ul.services { (bars.row(name, service)) }
                    (bars.list(name, service))
                };
                frame.around(Some(name), &content)
            }
        })
    }

    fn notices(&self) -> Vec<Shown<'_>> {
        notices::of_page(
            &self.sources.notices,
            &self.sources.page,
            &self.sources.items,
            &self.names,
        )
    }

    /// The service that has or had this name, with its current name.
    pub(super) fn service(&self, name: &str) -> Option<(&String, &Summary)> {
        self.services.get_key_value(self.names.of(name)?)
    }

    pub(super) fn feed(&mut self, handle: &NodeHandle) -> Bytes {
        let Sources {
            page,
            notices,
            items,
            ..
        } = &self.sources;
        let render = || {
            let notices = notices::recent(notices, page, items, &self.names);
            Bytes::from(feed::render(handle, page, &notices, &self.announcements).into_string())
        };
        self.feed.get_or_insert_with(render).clone()
    }

    async fn render(&mut self, handle: &Arc<NodeHandle>, page: &Arc<StatusPage>) {
        let view = handle.view_owned();
        let now = handle.clock().wall();
        let sources = Sources::of(handle, page);
        let began = handle.clock().now();

        let mut services = services::services(handle, &view, page, now);
        let names = services::names(handle, page, &services);
        self.months
            .refresh(handle, &view, &services, &names, Calendar::of(page, now))
            .await;
        let notices = notices::of_page(&sources.notices, page, &sources.items, &names);
        services::apply_notices(&mut services, &notices);

        if !self.names.has_same_names(&names) || !self.sources.is(&sources) {
            let recent = notices::recent(&sources.notices, page, &sources.items, &names);
            let style = theme::stylesheet(page);
            let hash = hash64(style.as_bytes());
            self.incidents = incidents::sections(page, &recent);
            (self.feed, self.style) = (None, (style.into(), hash));
        }

        let announcements = news::announcements(handle, page, (&*sources.quiet, &services), now);
        if announcements != self.announcements {
            (self.feed, self.announcements) = (None, announcements);
        }

        let summaries = services.iter().map(|(name, service)| {
            let summary = Summary {
                sign: service.sign(),
                down_since: service.down_since,
                month: self.months.of(name),
            };
            ((*name).to_owned(), summary)
        });
        self.services = summaries.collect();

        let headline = Headline::of(&services, &notices);
        self.overview = Page {
            config: page,
            headline: &headline,
            incidents: &self.incidents,
            services: &services,
            names: &names,
            summaries: &self.services,
            periods: &maintenance::periods(&sources.quiet, &services, now),
            bars: &Bars::new(page, &self.months.calendar, &notices, now),
            now,
        }
        .render();

        self.documents.clear();
        self.sign = headline.sign;
        self.names = names;
        self.rendered = now;

        let max_age = MAX_AGE_PER_TARGET * view.len() as u32;
        self.expires = handle.clock().now() + max_age.clamp(MAX_AGE_LIMITS.0, MAX_AGE_LIMITS.1);
        // A maintenance window starts and ends on time.
        if let Some(change) = sources.quiet.next(now) {
            self.expires = self
                .expires
                .min(began + format::between(now, change).min(MAX_AGE_LIMITS.1 * 2));
        }
        self.sources = sources;
    }
}
