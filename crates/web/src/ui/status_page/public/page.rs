//! The markup of the public page. Outages and open incidents come first, for small screens.

use base::Wall;
use config::status_page::StatusPage;
use maud::{DOCTYPE, Markup, html};

use super::maintenance::{self, Periods};
use super::month::Months;
use super::notice::Shown;
use super::service::{Condition, Service, Services, grouped};
use super::{FEED, LOGO, notice};
use crate::ui::common::format::list;
use crate::ui::common::{assets, parts};

/// How many services the headline names.
const NAMES_SHOWN: usize = 3;

pub(super) struct Page<'a> {
    pub(super) config: &'a StatusPage,
    pub(super) notices: &'a [Shown<'a>],
    pub(super) services: &'a Services<'a>,
    pub(super) periods: &'a Periods<'a>,
    pub(super) months: &'a Months,
    pub(super) now: Wall,
}

/// The frame of a page and of its password form.
pub(super) fn document(config: &StatusPage, head: &Markup, content: &Markup) -> Markup {
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                title { (config.title) }
                link rel="icon" href=(assets::ICON.path());
                link rel="stylesheet" href=(assets::STYLE.path());
                (head)
            }
            body.public { (parts::shapes()) main { (content) } }
        }
    }
}

impl Page<'_> {
    pub(super) fn render(&self) -> Markup {
        let (title, logo) = (&*self.config.title, self.config.logo.as_ref());
        let (feed, logo_path) = match self.config.name {
            Some(_) => ("/feed.atom", "/logo"),
            None => (FEED, LOGO),
        };
        let head = html! {
            noscript { meta http-equiv="refresh" content="60"; }
            link rel="alternate" type="application/atom+xml" title=(title) href=(feed);
            script defer src=(assets::CLOCK.path()) {}
            script defer src=(assets::PUBLIC.path()) {}
        };
        let content = html! {
            header {
                @if let Some(logo) = logo { img src={ (logo_path) "?v=" (logo.hash) } alt=""; }
                h1 { (title) }
            }
            (self.content())
            p.quiet {
                "As of " (parts::moment(self.now)) ". "
                @if !self.services.is_empty() { "Each bar represents one of the last " (self.config.days) " days. " }
                a href=(feed) { "Atom feed" }
            }
        };
        document(self.config, &head, &content)
    }

    fn content(&self) -> Markup {
        let open = self.notices.partition_point(|it| it.notice.is_open());
        let (open, resolved) = self.notices.split_at(open);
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
        let degraded = self.named(&[Condition::Degraded]).len();
        let is_maintained = self.periods.keys().any(|(from, ..)| *from <= self.now);
        let look = match (down.len(), open + unknown + degraded, self.services.len()) {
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
                @match degraded {
                    0 => {},
                    1 => "One service is degraded. ",
                    many => { (many) " services are degraded. " },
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

    fn groups(&self, open: &[Shown<'_>]) -> Markup {
        let groups = grouped(self.services, self.config);
        let incident = |name: &str| {
            let found = open.iter().find(|it| it.services.contains(&name));
            found.map(|it| it.notice)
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

fn incidents(heading: &str, notices: &[Shown<'_>]) -> Markup {
    html! {
        @if !notices.is_empty() {
            section { h2 { (heading) } @for one in notices { (notice::article(one, false)) } }
        }
    }
}

fn state(service: &Service<'_>, now: Wall) -> Markup {
    let look = match service.condition {
        Condition::Paused | Condition::Maintenance => "paused",
        Condition::Up => "up",
        Condition::Degraded => "warning",
        Condition::Waiting | Condition::Unknown => "unknown",
        Condition::Stale => "stale",
        Condition::Down => "down",
    };
    html! {
        span class={ "state " (look) } {
            (parts::shape(look)) (service.condition.word())
            @if let Some(since) = service.down_since {
                small { @if service.is_any_up { " in part," } " for " (parts::ago(since, now)) }
            }
        }
    }
}
