//! The row of a service: its state, one bar per day, and its uptime.
//!
//! Most days have nothing to report. Such a day is an empty element, and the stylesheet draws its tooltip.

use std::collections::BTreeMap;

use base::Wall;
use config::status_page::StatusPage;
use config::status_page::strings::Text;
use health::notice::{Impact, Notice};
use history::ledger::Figures;
use maud::{Html, html};
use notify::length;
use service::published::notices::Shown;
use service::status_pages::calendar::Calendar;
use service::status_pages::notice::{self, printable};
use service::status_pages::services::Summary;
use service::status_pages::topic::Topic;
use service::status_pages::{dates, words};

use crate::ui::common::format::between;

/// The days that a narrow screen shows. `public.css` hides the others.
const NARROW_DAYS: usize = 30;
/// Limits on the links to notices in tooltips, newest first. The service's own document lists them all.
const LINKS_PER_DAY: usize = 3;
const LINKS_PER_ROW: usize = 15;

pub(super) struct Bars<'a> {
    page: &'a StatusPage,
    calendar: &'a Calendar,
    /// The date of each day, and its markup if it had no downtime.
    labels: Vec<(String, Html)>,
    /// The notices of each service, with the positions of their first and last days.
    notices: BTreeMap<&'a str, Vec<(usize, usize, &'a Notice)>>,
    /// The same for the notices that affect all services.
    general: Vec<(usize, usize, &'a Notice)>,
    now: Wall,
}

/// A day of one service.
struct Story<'a> {
    day: Figures,
    notices: Vec<&'a Notice>,
}

impl Story<'_> {
    fn is_eventful(&self) -> bool {
        self.day.down > 0 || !self.notices.is_empty()
    }

    fn look(&self) -> &'static str {
        let measured = match self.day.down {
            0 => Impact::None,
            1..300_000 => Impact::Degraded,
            300_000..3_600_000 => Impact::PartialOutage,
            _ => Impact::Outage,
        };
        let impacts = self.notices.iter().map(|it| it.worst_impact());
        match impacts.fold(measured, Impact::max) {
            Impact::None if self.day.observed == 0 => "none",
            Impact::None => "noted",
            Impact::Degraded => "brief",
            Impact::PartialOutage => "long",
            Impact::Outage => "severe",
        }
    }
}

impl<'a> Bars<'a> {
    pub(super) fn new(
        page: &'a StatusPage,
        calendar: &'a Calendar,
        shown: &[Shown<'a>],
        now: Wall,
    ) -> Self {
        let labels = calendar.0.iter().map(|it| {
            let date = dates::date(page, it.0);
            let quiet = html! { i data-day=(date) {} };
            (date, quiet)
        });

        let mut notices = BTreeMap::<_, Vec<_>>::new();
        let mut general = Vec::new();
        for it in shown {
            if let Some(last) = calendar.position(it.notice.ended().unwrap_or(now)) {
                let first = calendar.position(it.notice.started()).unwrap_or(0);
                let days = (first.min(last), last, it.notice);
                general.extend(it.affects_all().then_some(days));
                for name in &it.services {
                    notices.entry(*name).or_default().push(days);
                }
            }
        }

        Self {
            page,
            calendar,
            labels: labels.collect(),
            notices,
            general,
            now,
        }
    }

    fn stories(&self, name: &str, service: &Summary) -> Vec<Story<'a>> {
        let mut stories = Vec::from_iter((0..self.labels.len()).map(|at| Story {
            day: service.month.days.get(at).copied().unwrap_or_default(),
            notices: Vec::new(),
        }));
        for (first, last, notice) in self.notices_of(name) {
            for story in &mut stories[*first..=*last] {
                story.notices.push(*notice);
            }
        }
        // The start of an outage takes a moment to reach history, and today must not be green meanwhile.
        if let Some(since) = service.down_since
            && let (Some(today), Some((_, start))) = (stories.last_mut(), self.calendar.0.last())
            && today.day.down == 0
        {
            today.day.down = (self.now.0 - since.max(*start).0).max(1);
            today.day.observed += today.day.down;
        }
        stories
    }

    fn notices_of(&self, name: &str) -> impl Iterator<Item = &(usize, usize, &'a Notice)> {
        let own = self.notices.get(name).into_iter().flatten();
        own.chain(&self.general)
    }

    pub(super) fn row(&self, name: &str, service: &Summary) -> Html {
        let page = self.page;
        let count = self.labels.len();
        let mut notices = self.notices_of(name);
        let open = notices.find(|it| it.2.is_open()).map(|it| it.2);
        let first = self.calendar.0.first().map(|it| it.0.to_string());

        html! {
            li {
                // Scripts read these two elements, so their classes and order stay.
                a.head href=(Topic::Service(name.to_owned()).link()) {
                    span.name { (name) }
                    span class={ "state " (service.sign.look) } {
                        (page.strings.get(service.sign.word))
                        @if let Some(since) = service.down_since {
                            @let duration = dates::duration(page, between(since, self.now));
                            " " small { (page.strings.fill(Text::Lasting, &[("duration", &duration)])) }
                        }
                    }
                }
                @if let Some(open) = open {
                    a.affected href={ "#notice-" (&*open.id) } { (printable(open.title())) }
                }
                div.days.quarter[count > NARROW_DAYS] data-from=[first] { (self.days(name, service)) }
                @if count > NARROW_DAYS {
                    p.scale.wide { (self.scale(service, count)) }
                    p.scale.narrow { (self.scale(service, NARROW_DAYS)) }
                } @else {
                    p.scale { (self.scale(service, count)) }
                }
            }
        }
    }

    fn days(&self, name: &str, service: &Summary) -> Html {
        let stories = self.stories(name, service);
        let mut links = vec![0; stories.len()];
        let mut left = LINKS_PER_ROW;
        for (count, story) in links.iter_mut().zip(&stories).rev() {
            *count = story.notices.len().min(LINKS_PER_DAY).min(left);
            left -= *count;
        }

        html! {
            @for (at, (story, (date, quiet))) in stories.iter().zip(&self.labels).enumerate() {
                // A row is one tab stop, from which the script's arrow keys reach the other days.
                @let is_today = at + 1 == stories.len();
                @if story.is_eventful() || is_today {
                    @let look = (story.is_eventful() || story.day.observed == 0).then(|| story.look());
                    i class=[look] tabindex=(if is_today { "0" } else { "-1" }) {
                        span.tip { b { (date) } (self.account(story, links[at])) }
                    }
                } @else if story.day.observed == 0 {
                    i.none data-day=(date) {}
                } @else {
                    (quiet)
                }
            }
        }
    }

    /// The downtime of a day, and links to the first `links` of its notices.
    fn account(&self, story: &Story<'_>, links: usize) -> Html {
        let strings = &self.page.strings;
        html! {
            span {
                @if story.day.down > 0 {
                    @let duration = dates::duration(self.page, length::rounded(story.day.down_ms()));
                    (strings.fill(Text::Downtime, &[("duration", &duration)]))
                } @else if let Some(word) = story.notices.iter().map(|it| it.worst_impact()).max().and_then(notice::impact_word) {
                    (strings.get(word))
                } @else if story.day.observed > 0 {
                    (strings.get(Text::NoDowntime))
                } @else {
                    (strings.get(Text::NoData))
                }
            }
            @if !story.notices.is_empty() {
                small { (words::counted(self.page, Text::RelatedIncidents, story.notices.len())) }
                @for it in story.notices.iter().take(links) {
                    a dir="auto" href=(notice::link(it)) { (printable(it.title())) }
                }
            }
        }
    }

    fn scale(&self, service: &Summary, count: usize) -> Html {
        let strings = &self.page.strings;
        let mut uptime = match service.month.percent(count) {
            Some(it) => strings.fill(Text::Uptime, &[("percent", &words::percent(self.page, it))]),
            None => strings.get(Text::NoData).to_owned(),
        };
        if service.month.coverage.matters() {
            uptime = strings.fill(Text::Incomplete, &[("uptime", &uptime)]);
        }
        html! {
            span { (words::counted(self.page, Text::DaysAgo, count)) }
            span { (uptime) }
            span { (strings.get(Text::Today)) }
        }
    }

    /// The days with downtime or notices as a list, for keyboards without the script, phones and paper.
    pub(super) fn list(&self, name: &str, service: &Summary) -> Html {
        let stories = self.stories(name, service);
        let days = stories.iter().zip(&self.calendar.0).rev();
        let days = Vec::from_iter(days.filter(|it| it.0.is_eventful()));
        html! {
            @if !days.is_empty() {
                ul.diary {
                    @for (story, (date, _)) in days {
                        li {
                            time data-date=(date.to_string()) { (dates::date(self.page, *date)) }
                            div { (self.account(story, usize::MAX)) }
                        }
                    }
                }
            }
        }
    }
}
