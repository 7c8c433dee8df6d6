//! What a page has to tell its subscribers, in its own words. Everything here is taken from what the page shows.

use std::collections::BTreeMap;
use std::sync::Arc;

use agent::handle::NodeHandle;
use base::{Wall, hash64};
use config::status_page::StatusPage;
use config::status_page::strings::Text;
use health::alerting::Quiet;
use health::alerting::bulletins::{AGE_MAX_MS, News, Planned, Post, Snapshot, Span};
use health::notice::{Progress, Update};
use health::section::MAINTENANCE;
use notify::Bulletin;

use super::maintenance::{self, PERIODS_SHOWN};
use super::notice::{self, printable};
use super::service::{self, Services};
use super::{dates, words};
use crate::api::notices::is_on;
use crate::markdown;
use crate::ui::common::period::Period;

const NAMES_SHOWN: usize = 10;

/// The maintenance with one start and end.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Announcement {
    pub(super) planned: Planned,
    /// The texts and services of its windows, as plain text. Empty if the page only counts the period.
    pub(super) paragraphs: Vec<String>,
}

pub(super) fn announcements(
    handle: &NodeHandle,
    page: &StatusPage,
    (quiet, services): (&Quiet, &Services<'_>),
    now: Wall,
) -> Vec<Announcement> {
    let (items, windows) = (handle.items.load(), handle.applied.windows.load());
    let next = Period::next(quiet, now).filter(Period::is_announced);
    let ids = BTreeMap::from_iter(next.map(|it| ((it.from, it.until, it.text()), &it.window.id)));
    let mut all: BTreeMap<Span, Announcement> = BTreeMap::new();
    for (at, (key, names)) in maintenance::periods(quiet, services, now)
        .into_iter()
        .enumerate()
    {
        let Some(&id) = ids.get(&key) else { continue };
        let (span, is_shown) = ((key.0, key.1), at < PERIODS_SHOWN);
        let is_recurring = (windows.iter()).any(|it| it.name == *id && it.once().is_none());
        let planned = Planned {
            span,
            window: hash64(id.as_bytes()),
            written: items.get(MAINTENANCE, id).map(|it| it.at),
            is_news: is_shown && (!is_recurring || now < span.0),
        };
        let paragraphs = Vec::new();
        let entry = all.entry(span).or_insert(Announcement {
            planned,
            paragraphs,
        });
        if is_shown {
            let names = match names.len() == services.len() && names.len() > 1 {
                true => vec![page.strings.get(Text::AllServices)],
                false => Vec::from_iter(names),
            };
            let affects = printable(&words::affects(page, &names, NAMES_SHOWN));
            entry.paragraphs.extend(key.2.map(printable));
            entry.paragraphs.push(affects);
        }
    }
    all.into_values().collect()
}

/// "START to END".
pub(super) fn period(page: &StatusPage, (from, until): Span) -> String {
    let [start, end] = [from, until].map(|at| dates::text(page, at));
    (page.strings).fill(Text::Period, &[("start", &*start), ("end", &*end)])
}

/// A recent update, with what its message says about the notice.
struct Posted {
    update: Arc<Update>,
    title: String,
    affects: Option<String>,
    link: String,
}

/// A page at one moment.
pub(super) struct PageNews {
    /// The parts that are the same for all sinks.
    pub(super) snapshot: Snapshot,
    page: Arc<StatusPage>,
    /// `None` without a configured address, because the fallback names this node.
    url: Option<String>,
    posted: BTreeMap<u64, Posted>,
    announcements: Vec<Announcement>,
}

impl PageNews {
    pub(super) fn of(handle: &NodeHandle, page: &Arc<StatusPage>) -> Self {
        let (view, items) = (handle.view.load_full(), handle.items.load_full());
        let (now, quiet) = (handle.clock.wall(), Arc::clone(&handle.board.load().quiet));
        let is_recent = |it: &&Arc<Update>| now.0 - it.at.0 <= AGE_MAX_MS;
        let mut own = view
            .notices
            .iter()
            .filter(|it| is_on(&items, page.id(), it));
        let has_posts = own.any(|it| it.updates().iter().any(|it| is_recent(&it)));
        // Finding the services visits all targets.
        let services = match has_posts || !quiet.windows.is_empty() {
            true => service::services(handle, &view, page, now),
            false => Services::new(),
        };
        let renamed = service::renamed(&services).into_iter();
        let renamed =
            BTreeMap::from_iter(renamed.map(|(old, new)| (old.to_owned(), new.to_owned())));
        let (place, is_service) = ((&**page, &*items), |it: &str| services.contains_key(it));
        let mut posted = BTreeMap::new();
        for shown in notice::of_page(&view.notices, place, &renamed, is_service) {
            for update in shown.notice.updates().iter().filter(is_recent) {
                let id = hash64(format!("{} {}", shown.notice.id, update.id).as_bytes());
                let affects = || words::affects(page, &shown.services, NAMES_SHOWN);
                let entry = Posted {
                    update: Arc::clone(update),
                    title: shown.notice.title().to_owned(),
                    affects: (!shown.services.is_empty()).then(affects),
                    link: notice::link(shown.notice),
                };
                posted.insert(id, entry);
            }
        }
        let mut posts = Vec::from_iter(posted.iter().map(|(&id, it)| Post {
            id,
            at: it.update.at,
        }));
        posts.sort_by_key(|it| (posted[&it.id].update.order, posted[&it.id].update.id));
        let announcements = announcements(handle, page, (&*quiet, &services), now);
        let periods = || announcements.iter().map(|it| it.planned).collect();
        let has_address = page.url.is_some()
            || page.host.is_some()
            || handle.status_page.load().url.is_some()
            || handle.url().is_some();
        Self {
            snapshot: Snapshot {
                wall: now,
                posts,
                periods: reads_all_windows(handle).then(periods),
                ..Snapshot::default()
            },
            page: Arc::clone(page),
            url: has_address.then(|| handle.url_of(page)),
            posted,
            announcements,
        }
    }

    /// The message for `news`, which must come from [`Self::snapshot`].
    pub(super) fn bulletin(&self, (id, subscriber): (u64, &str), news: News) -> Bulletin {
        let (page, strings) = (&*self.page, &self.page.strings);
        let (mut link, mut is_resolved) = ("", false);
        let (word, topic, paragraphs) = match news {
            News::Post(post) => {
                let Posted {
                    update,
                    title,
                    affects,
                    link: own,
                } = &self.posted[&post.id];
                (link, is_resolved) = (own.as_str(), update.progress == Progress::Resolved);
                let text = [markdown::plain(&update.text)].into_iter();
                let all = text
                    .chain(affects.clone())
                    .chain([dates::text(page, update.at)]);
                (
                    notice::word(update.progress),
                    title.clone(),
                    Vec::from_iter(all),
                )
            }
            News::Planned(planned, replaced) => {
                let word =
                    replaced.map_or(Text::MaintenanceScheduled, |_| Text::MaintenanceChanged);
                let own = self.announcements.iter().filter(|it| it.planned == planned);
                let (times, rest) = (
                    period(page, planned.span),
                    own.flat_map(|it| it.paragraphs.clone()),
                );
                (
                    word,
                    times.clone(),
                    Vec::from_iter([times].into_iter().chain(rest)),
                )
            }
            News::Withdrawn(span) => {
                let word = match span.0 <= self.snapshot.wall {
                    true => Text::MaintenanceEnded,
                    false => Text::MaintenanceCancelled,
                };
                (word, period(page, span), vec![strings.get(word).to_owned()])
            }
        };
        Bulletin {
            id: hash64(format!("{subscriber} {id}").as_bytes()),
            title: format!("[{}] {}: {topic}", page.title, strings.get(word)),
            text: paragraphs.join("\n\n"),
            url: (self.url.as_ref()).map_or_else(String::new, |url| format!("{url}{link}")),
            is_resolved,
        }
    }
}

/// A window that this node cannot read would look cancelled.
fn reads_all_windows(handle: &NodeHandle) -> bool {
    let (of_files, of_api) = (handle.applied.items.load(), handle.items.load());
    let is_skipped =
        (of_files.iter()).any(|(key, it)| *key.0 == *MAINTENANCE && it.error.is_some());
    !is_skipped && (of_api.section(MAINTENANCE)).all(|it| matches!(it.1.resolved, Some(Ok(_))))
}
