//! What a page has to tell its subscribers, in its own words. Everything here is taken from what the page shows.

use std::collections::BTreeMap;
use std::sync::Arc;

use agent::handle::NodeHandle;
use base::{Wall, hash64};
use config::status_page::StatusPage;
use config::status_page::strings::Text;
use health::alerting::Quiet;
use health::bulletins::{AGE_MAX_MS, News, Planned, Post, Snapshot, Span};
use health::notice::{Progress, Update};
use health::section::MAINTENANCE;
use notify::{Bulletin, MaintenanceWindow};

use super::maintenance::{self, PERIODS_SHOWN};
use super::notice::{self, Times, printable};
use super::period::Period;
use super::services::{self, Services};
use super::{dates, markdown, words};
use crate::published::is_on;
use crate::published::names::Names;
use crate::published::notices::of_page;

const NAMES_SHOWN: usize = 10;
const HOUR_MS: i64 = 3_600_000;

/// The maintenance with one start and end.
#[derive(Debug, PartialEq, Eq)]
pub struct Announcement {
    /// The period, and whether it is news.
    pub planned: Planned,
    /// The texts and services of its windows, as plain text. Empty if the page only counts the period.
    pub paragraphs: Vec<String>,
}

/// The maintenance that `page` announces at `now`.
pub fn announcements(
    handle: &NodeHandle,
    page: &StatusPage,
    (quiet, services): (&Quiet, &Services<'_>),
    now: Wall,
) -> Vec<Announcement> {
    let items = handle.items();
    let windows = handle.applied().windows();
    let next = Period::next(quiet, now).filter(Period::is_announced);
    let next = Vec::from_iter(next);

    let is_public = |period: &&Period<'_>| {
        let mut rows = services.values().flat_map(|it| &it.rows);
        rows.any(|row| period.covers(&row.definition()))
    };
    let written = |period: &Period<'_>| items.get(MAINTENANCE, &period.window.id).map(|it| it.at);
    let is_news = |period: &Period<'_>| {
        let window = windows.iter().find(|it| it.name == period.window.id);
        let recurring = window.filter(|it| it.once().is_none());
        recurring.is_none_or(|it| now < period.from && is_first(it, period.from, written(period)))
    };

    let mut all: BTreeMap<Span, Announcement> = BTreeMap::new();
    for (at, (key, names)) in maintenance::periods(quiet, services, now)
        .into_iter()
        .enumerate()
    {
        let span = (key.0, key.1);
        let is_shown = at < PERIODS_SHOWN;
        let own = next.iter().filter(|it| (it.from, it.until) == span);
        let own = Vec::from_iter(own.filter(is_public).copied());
        let Some(first) = own.first() else { continue };

        let planned = Planned {
            span,
            window: hash64(first.window.id.as_bytes()),
            parts: own.len() as u32,
            written: own.iter().filter_map(written).max(),
            is_news: is_shown && own.iter().any(is_news),
        };
        let paragraphs = Vec::new();
        let entry = all.entry(span).or_insert(Announcement {
            planned,
            paragraphs,
        });

        if is_shown {
            let names = if names.len() == services.len() && names.len() > 1 {
                vec![page.strings.get(Text::AllServices)]
            } else {
                Vec::from_iter(names)
            };
            let affects = printable(&words::affects(page, &names, NAMES_SHOWN));
            entry.paragraphs.extend(key.2.map(printable));
            entry.paragraphs.push(affects);
        }
    }

    all.into_values().collect()
}

/// Whether the occurrence at `start` is the first for a day, of its week, or since the window was written. Otherwise
/// a nightly window would send the same message every day.
fn is_first(window: &MaintenanceWindow, start: Wall, written: Option<Wall>) -> bool {
    // Time began on a Thursday, and a change of the clocks makes a day last 25 hours.
    let monday = start.0 - (start.0 + 3 * 24 * HOUR_MS).rem_euclid(7 * 24 * HOUR_MS);
    let since = monday.max(start.0 - 25 * HOUR_MS);
    let since = since.max(written.unwrap_or_default().0);
    // The occurrences that end later than this are those that start at `since` or later.
    let end = Wall(since + window.duration.as_millis() as i64 - 1);
    let earliest = window.next(end, 1);
    earliest.iter().all(|it| it.0.as_millisecond() >= start.0)
}

/// "START to END".
pub fn period(page: &StatusPage, (from, until): Span) -> String {
    let [start, end] = [from, until].map(|at| dates::text(page, at));
    (page.strings).fill(Text::Period, &[("start", &*start), ("end", &*end)])
}

/// A recent update, with what its message says about the notice.
struct Posted {
    update: Arc<Update>,
    title: String,
    affects: Option<String>,
    times: Times,
    link: String,
}

impl Posted {
    fn paragraphs(&self, page: &StatusPage) -> Vec<String> {
        let mut paragraphs = vec![markdown::plain(&self.update.text)];
        paragraphs.extend(self.affects.clone());

        // The time of the update is left out if it would only repeat the start or the end.
        let times = self.times.lines(page).join("\n");
        let posted = dates::text(page, self.update.at);
        let is_repeated = times.contains(&posted);
        paragraphs.extend((!times.is_empty()).then_some(times));
        paragraphs.extend((!is_repeated).then_some(posted));

        paragraphs
    }
}

/// A page at one moment.
pub(super) struct PageNews {
    /// The parts that are the same for all sinks.
    pub(crate) snapshot: Snapshot,
    page: Arc<StatusPage>,
    /// `None` without a public address.
    url: Option<String>,
    posted: BTreeMap<u64, Posted>,
    announcements: Vec<Announcement>,
}

impl PageNews {
    pub(crate) fn of(handle: &NodeHandle, page: &Arc<StatusPage>) -> Self {
        let view = handle.view_owned();
        let items = handle.items_owned();
        let now = handle.clock().wall();
        let quiet = Arc::clone(&handle.alert_status().quiet);

        let is_recent = |it: &&Arc<Update>| now.0 - it.at.0 <= AGE_MAX_MS;
        let mut own = view
            .notices
            .iter()
            .filter(|it| is_on(&items, page.id(), it));
        let has_posts = own.any(|it| it.updates().iter().any(|it| is_recent(&it)));

        // Finding the services visits all targets.
        let services = if has_posts || !quiet.windows.is_empty() {
            services::services(handle, &view, page, now)
        } else {
            Services::new()
        };
        let names = if has_posts {
            services::names(handle, page, &services)
        } else {
            Names::default()
        };

        let mut posted = BTreeMap::new();
        for shown in of_page(&view.notices, page, &items, &names) {
            for update in shown.notice.updates().iter().filter(is_recent) {
                let id = hash64(format!("{} {}", shown.notice.id, update.id).as_bytes());
                let affects = || words::affects(page, &shown.services, NAMES_SHOWN);
                let mut times = Times::of(shown.notice);
                // An update may be delivered after the one that has resolved its notice.
                times
                    .ended
                    .take_if(|_| update.progress != Progress::Resolved);
                let entry = Posted {
                    update: Arc::clone(update),
                    title: shown.notice.title().to_owned(),
                    affects: (!shown.services.is_empty()).then(affects),
                    times,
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
        Self {
            snapshot: Snapshot {
                wall: now,
                posts,
                periods: reads_all_windows(handle).then(periods),
                ..Snapshot::default()
            },
            page: Arc::clone(page),
            url: handle.public_url(page),
            posted,
            announcements,
        }
    }

    /// The message for `news`, which must come from [`Self::snapshot`].
    pub(crate) fn bulletin(&self, (id, subscriber): (u64, &str), news: News) -> Bulletin {
        let page = &*self.page;
        let strings = &self.page.strings;
        let mut link = "";
        let mut is_resolved = false;
        let (word, topic, paragraphs) = match news {
            News::Post(post) => {
                let posted = &self.posted[&post.id];
                let progress = posted.update.progress;
                link = posted.link.as_str();
                is_resolved = progress == Progress::Resolved;
                (
                    notice::word(progress),
                    posted.title.clone(),
                    posted.paragraphs(page),
                )
            }
            News::Planned(planned, replaced) => {
                let word =
                    replaced.map_or(Text::MaintenanceScheduled, |_| Text::MaintenanceChanged);
                let own = self.announcements.iter().filter(|it| it.planned == planned);
                let times = period(page, planned.span);
                let rest = own.flat_map(|it| it.paragraphs.clone());
                (
                    word,
                    times.clone(),
                    Vec::from_iter([times].into_iter().chain(rest)),
                )
            }
            News::Withdrawn(span) => {
                let word = if span.0 <= self.snapshot.wall {
                    Text::MaintenanceEnded
                } else {
                    Text::MaintenanceCancelled
                };
                let times = period(page, span);
                (
                    word,
                    times.clone(),
                    vec![strings.get(word).to_owned(), times],
                )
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
    let of_files = handle.applied().items();
    let of_api = handle.items();
    let is_skipped =
        (of_files.iter()).any(|(key, it)| *key.0 == *MAINTENANCE && it.error.is_some());
    !is_skipped && (of_api.section(MAINTENANCE)).all(|it| matches!(it.1.resolved, Some(Ok(_))))
}

#[cfg(test)]
mod tests {
    use config::items::{node_of, parse};
    use config::replicated::Resolved;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_daily_window_is_news_when_it_is_saved_and_then_once_a_week() {
        // Monday, 2027-01-04, 03:00 UTC.
        let start = |day: i64| Wall(1_799_031_600_000 + day * 24 * HOUR_MS);
        for (cron, days, written, expected) in [
            ("0 3 * * *", Vec::from_iter(0..15), None, vec![0, 7, 14]),
            (
                "0 3 * * *",
                Vec::from_iter(2..9),
                Some(Wall(start(2).0 - HOUR_MS)),
                vec![2, 7],
            ),
            ("0 3 * * tue,fri", vec![1, 4, 8], None, vec![1, 4, 8]),
        ] {
            let settings = json!({ "cron": cron, "for": "1h" });
            let Ok(Resolved::Window(window)) = parse(MAINTENANCE, "w", node_of(&settings)) else {
                panic!("{cron}")
            };
            let is_sent = |day: &i64| is_first(&window, start(*day), written);
            assert_eq!(Vec::from_iter(days.into_iter().filter(is_sent)), expected);
        }
    }
}
