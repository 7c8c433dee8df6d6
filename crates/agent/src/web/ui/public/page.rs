//! The markup of the public page. Outages and open incidents come first, for small screens.

use base::Wall;
use config::status_page::StatusPage;
use health::notice::Notice;
use maud::{DOCTYPE, Markup, html};

use super::maintenance::{self, Periods};
use super::month::Months;
use super::service::{Condition, Service, Services, grouped};
use super::{FEED, LOGO, list, notice};
use crate::web::ui::{assets, parts};

/// How many services the headline names.
const NAMES_SHOWN: usize = 3;

pub(super) struct Page<'a> {
    pub(super) config: &'a StatusPage,
    pub(super) notices: &'a [Notice],
    pub(super) services: &'a Services<'a>,
    pub(super) periods: &'a Periods<'a>,
    pub(super) months: &'a Months,
    pub(super) now: Wall,
}

impl Page<'_> {
    pub(super) fn render(&self) -> Markup {
        let title = &*self.config.title;
        let logo = self.config.logo.as_ref();
        html! {
            (DOCTYPE)
            html lang="en" {
                head {
                    meta charset="utf-8";
                    meta name="viewport" content="width=device-width, initial-scale=1";
                    meta name="color-scheme" content="light dark";
                    noscript { meta http-equiv="refresh" content="60"; }
                    title { (title) }
                    link rel="icon" href=(assets::ICON.path());
                    link rel="stylesheet" href=(assets::STYLE.path());
                    link rel="alternate" type="application/atom+xml" title=(title) href=(FEED);
                    script defer src=(assets::CLOCK.path()) {}
                    script defer src=(assets::PUBLIC.path()) {}
                }
                body.public {
                    (parts::shapes())
                    main {
                        header {
                            @if let Some(logo) = logo { img src={ (LOGO) "?v=" (logo.hash) } alt=""; }
                            h1 { (title) }
                        }
                        (self.content())
                        p.quiet {
                            "As of " (parts::moment(self.now)) " " span data-zone { "UTC" } ". "
                            @if !self.services.is_empty() { "Each bar represents one of the last 30 days. " }
                            a href=(FEED) { "Atom feed" }
                        }
                    }
                }
            }
        }
    }

    fn content(&self) -> Markup {
        let notices = notice::published(self.notices);
        let (open, resolved) = notices.split_at(notices.partition_point(Notice::is_open));
        let down = self.named(&[Condition::Down]);
        let maintenance = maintenance::section(self.periods, self.services.len(), self.now);
        html! {
            (self.headline(&down, open.len()))
            (incidents("Open incidents", open))
            @if down.is_empty() { (maintenance) }
            (self.groups(open))
            @if !down.is_empty() { (maintenance) }
            (incidents("Past incidents", resolved))
        }
    }

    fn named(&self, conditions: &[Condition]) -> Vec<&str> {
        let all = self.services.iter();
        let matching = all.filter(|(_, service)| conditions.contains(&service.condition));
        matching.map(|(name, _)| *name).collect()
    }

    fn headline(&self, down: &[&str], open: usize) -> Markup {
        let unknown = self
            .named(&[Condition::Stale, Condition::Unknown, Condition::Waiting])
            .len();
        let is_maintained = self.periods.keys().any(|(from, ..)| *from <= self.now);
        let look = match (down.len(), open + unknown, self.services.len()) {
            (1.., ..) => "down",
            (_, 1.., _) => "unknown",
            (.., 0) => "paused",
            _ => "up",
        };
        html! {
            p class={ "why " (look) } {
                @match down.len() {
                    0 if look == "up" => "No known outages. ",
                    0 if look == "paused" => "No services are listed on this page. ",
                    0 => {},
                    1 => "One service is down. ",
                    many => { (many) " services are down. " },
                }
                @match open {
                    0 => {},
                    1 => "One incident is open. ",
                    many => { (many) " incidents are open. " },
                }
                @match unknown {
                    0 => {},
                    1 => "There is no recent result for one service. ",
                    many => { "There is no recent result for " (many) " services. " },
                }
                @if is_maintained { "Maintenance is in progress. " }
                // The list of services names them too, but an open incident displaces it.
                @if !down.is_empty() && open > 0 {
                    span.names { "Down: " (list(down.iter().copied(), NAMES_SHOWN)) }
                }
            }
        }
    }

    fn groups(&self, open: &[Notice]) -> Markup {
        let groups = grouped(self.services, self.config);
        let incident = |name: &str| {
            open.iter()
                .find(|n| n.services().iter().any(|s| **s == *name))
        };
        html! {
            @for (group, services) in &groups {
                section {
                    @if let Some(group) = group { h2 { (group) } }
                    @else if groups.len() > 1 { h2 { "Other services" } }
                    @else { h2 { "Services" } }
                    ul.services {
                        @for (name, service) in services {
                            li {
                                span.name { (name) } (state(service, self.now))
                                (self.months.show(service, self.now))
                                @if let Some(notice) = incident(name) {
                                    a.affected href={ "#notice-" (&*notice.id) } { (notice::printable(notice.title())) }
                                }
                            }
                        }
                    }
                }
            }
        }
    }
}

fn incidents(heading: &str, notices: &[Notice]) -> Markup {
    html! {
        @if !notices.is_empty() {
            section { h2 { (heading) } @for one in notices { (notice::article(one, false)) } }
        }
    }
}

fn state(service: &Service<'_>, now: Wall) -> Markup {
    let (look, word) = match service.condition {
        Condition::Paused => ("paused", "not checked"),
        Condition::Up => ("up", "up"),
        Condition::Maintenance => ("paused", "in maintenance"),
        Condition::Waiting => ("unknown", health::FIRST_HEARTBEAT),
        Condition::Unknown => ("unknown", "unknown"),
        Condition::Stale => ("stale", "no recent result"),
        Condition::Down => ("down", "down"),
    };
    html! {
        span class={ "state " (look) } {
            (parts::shape(look)) (word)
            @if let Some(since) = service.down_since {
                small { @if service.is_any_up { " in part," } " for " (parts::ago(since, now)) }
            }
        }
    }
}
