//! The overview of a page: the headline, open incidents, maintenance, services and past incidents.

use std::collections::BTreeMap;

use base::Wall;
use config::status_page::StatusPage;
use config::status_page::strings::Text;
use health::notice::Impact;
use maud::{Html, html};
use service::published::names::Names;
use service::published::notices::Shown;
use service::status_pages::maintenance::{PERIODS_SHOWN, Periods};
use service::status_pages::notice::printable;
use service::status_pages::services::{Condition, Services, Sign, Summary, grouped};
use service::status_pages::words;

use super::bars::Bars;
use super::markup;

/// How many services the headline names.
const NAMES_IN_HEADLINE: usize = 5;
const NAMES_IN_PERIOD: usize = 10;

/// The state of a whole page.
#[derive(Debug)]
pub(super) struct Headline<'a> {
    /// What the badge shows.
    pub(super) sign: Sign,
    text: Text,
    /// The services that cause it. They keep their places in the list, which may be far below.
    names: Vec<&'a str>,
}

impl<'a> Headline<'a> {
    pub(super) fn of(services: &Services<'a>, notices: &[Shown<'_>]) -> Self {
        let open = notices.iter().filter(|it| it.notice.is_open());
        let has_open_notice = open.clone().next().is_some();
        // Notices have changed the states of their services, but a page may have none.
        let general = open.filter(|it| it.affects_all());
        let impact = general
            .map(|it| it.notice.impact())
            .max()
            .unwrap_or_default();

        let named = |condition: Condition| {
            let all = services.iter();
            let matching = all.filter(|(_, service)| service.condition == condition);
            Vec::from_iter(matching.map(|(name, _)| *name))
        };

        let mut checked = services
            .values()
            .filter(|it| it.condition != Condition::Paused);
        let has_outage = services.values().any(|it| it.condition == Condition::Down);
        let outage = if impact == Impact::Outage
            || has_outage && checked.all(|it| it.sign() == Sign::OUTAGE)
        {
            (Sign::OUTAGE, Text::HeadlineOutage)
        } else {
            (Sign::PARTIAL_OUTAGE, Text::HeadlinePartialOutage)
        };

        let cause = |(sign, text): (Sign, Text), condition: Condition| {
            let names = named(condition);
            let is_noticed = match condition {
                Condition::Down => impact >= Impact::PartialOutage,
                Condition::Degraded => impact == Impact::Degraded,
                _ => false,
            };
            (is_noticed || !names.is_empty()).then_some(Self { sign, text, names })
        };
        let plain = |sign: Sign, text: Text| Self {
            sign,
            text,
            names: Vec::new(),
        };

        cause(outage, Condition::Down)
            .or_else(|| {
                cause(
                    (Sign::DEGRADED, Text::HeadlineDegraded),
                    Condition::Degraded,
                )
            })
            .or_else(|| has_open_notice.then(|| plain(Sign::INCIDENT, Text::HeadlineIncident)))
            .or_else(|| cause((Sign::NO_DATA, Text::HeadlineUnknown), Condition::Unknown))
            .or_else(|| {
                cause(
                    (Sign::MAINTENANCE, Text::HeadlineMaintenance),
                    Condition::Maintenance,
                )
            })
            .unwrap_or_else(|| match services.values().map(|it| it.condition).max() {
                None => plain(Sign::NOT_MONITORED, Text::HeadlineEmpty),
                Some(Condition::Paused) => plain(Sign::NOT_MONITORED, Text::HeadlinePaused),
                Some(_) => plain(Sign::OPERATIONAL, Text::HeadlineOperational),
            })
    }
}

pub(super) struct Page<'a> {
    pub(super) config: &'a StatusPage,
    pub(super) headline: &'a Headline<'a>,
    /// The sections of the open and the past incidents.
    pub(super) incidents: &'a [Html; 2],
    pub(super) services: &'a Services<'a>,
    pub(super) names: &'a Names,
    pub(super) summaries: &'a BTreeMap<String, Summary>,
    pub(super) periods: &'a Periods<'a>,
    pub(super) bars: &'a Bars<'a>,
    pub(super) now: Wall,
}

impl Page<'_> {
    pub(super) fn render(&self) -> Html {
        let headline = self.headline;
        let [open, past] = self.incidents;
        html! {
            div class={ "why " (headline.sign.look) } {
                p { (self.config.strings.get(headline.text)) }
                @if !headline.names.is_empty() {
                    p.names { (words::affects(self.config, &headline.names, NAMES_IN_HEADLINE)) }
                }
            }
            (open)
            (self.maintenance())
            (self.groups())
            (past)
        }
    }

    fn groups(&self) -> Html {
        let groups = grouped(self.services, self.config, self.names);
        let strings = &self.config.strings;
        html! {
            @for (group, services) in &groups {
                section.group {
                    @if let Some(group) = group { h2 { (group) } }
                    @else if groups.len() > 1 { h2 { (strings.get(Text::OtherServices)) } }
                    @else { h2.unseen { (strings.get(Text::Services)) } }
                    ul.services {
                        @for (name, _) in services { (self.bars.row(name, &self.summaries[*name])) }
                    }
                }
            }
        }
    }

    fn maintenance(&self) -> Html {
        let page = self.config;
        let strings = &self.config.strings;
        let total = self.services.len();
        let hidden = self.periods.len().saturating_sub(PERIODS_SHOWN);

        html! {
            @if !self.periods.is_empty() {
                section.periods {
                    h2 { (strings.get(Text::Maintenance)) }
                    ul {
                        @for ((from, until, text), names) in self.periods.iter().take(PERIODS_SHOWN) {
                            @let times = [("start", markup::time(page, *from)), ("end", markup::time(page, *until))];
                            @let state = if *from <= self.now { Text::InProgress } else { Text::Scheduled };
                            li {
                                p { b { (strings.get(state)) } " " span { (markup::with_markup(page, Text::Period, &times)) } }
                                @if let Some(text) = text {
                                    @let (title, rest) = text.split_once('\n').unwrap_or((text, ""));
                                    h3 dir="auto" { (printable(title.trim())) }
                                    @if !rest.trim().is_empty() { p.announcement dir="auto" { (printable(rest.trim())) } }
                                }
                                p.quiet {
                                    @if names.len() == total && total > 1 {
                                        (words::affects(page, &[strings.get(Text::AllServices)], 1))
                                    } @else {
                                        (words::affects(page, &Vec::from_iter(names.iter().copied()), NAMES_IN_PERIOD))
                                    }
                                }
                            }
                        }
                        @if hidden > 0 { li.quiet { (words::counted(page, Text::NotShown, hidden)) } }
                    }
                }
            }
        }
    }
}
