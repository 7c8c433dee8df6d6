//! Parses the parameters of a report, and selects its targets.

use std::collections::BTreeSet;
use std::sync::Arc;

use agent::handle::NodeHandle;
use base::Wall;
use config::status_page::{Access, StatusPage};
use config_reader::{one_of, quote};
use health::{Audience, Row, View};
use history::ledger::{Profile, Span};
use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::TimeZone;

use crate::access::Principal;
use crate::error::Error;
use crate::parameters::Parameters;
use crate::published::readable::{self, Labels};
use crate::targets::filter::Filter;

/// 100 % in the unit of objectives and uptimes, which therefore have four decimals.
pub(super) const MILLION: u32 = 1_000_000;

/// The month of a report whose query names no period.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DefaultMonth {
    Previous,
    /// The latest with data, or else the present one.
    Latest,
}

/// The period and the targets of a report.
#[derive(Debug)]
pub struct Request {
    /// The first and the last date.
    pub dates: (Date, Date),
    pub zone: TimeZone,
    /// The time that the dates cover.
    pub range: Span,
    /// "target", "group", "label:NAME", or "service" for a status page.
    pub by: String,
    /// In millionths.
    pub(crate) objective: Option<u32>,
    /// The names of the requested targets; empty for all.
    pub targets: BTreeSet<String>,
    filter: Filter,
    labels: Labels,
    /// Has the present titles, so that a search also finds the time before a rename.
    view: Arc<View>,
    /// The status page whose services are the rows.
    pub page: Option<Arc<StatusPage>>,
    pub audience: Audience,
    /// Whether that reader gets the reasons of exclusions.
    pub(crate) reads_internal_notes: bool,
}

impl Request {
    /// The parameters that may be given once.
    pub const ONCE: [&'static str; 9] = [
        "page",
        "month",
        "from",
        "to",
        "time_zone",
        "by",
        "group",
        "q",
        "objective",
    ];
    /// The parameters that may be repeated.
    pub const REPEATED: [&'static str; 2] = ["target", "label"];

    /// Whether the parameters name a month or dates.
    pub fn has_period(query: &Parameters) -> bool {
        let keys = ["month", "from", "to"];
        keys.into_iter().any(|key| query.get(key).is_some())
    }

    pub fn read(
        caller: &Principal,
        query: &Parameters,
        default: DefaultMonth,
        handle: &NodeHandle,
    ) -> Result<Self, Error> {
        let view = handle.view_owned();
        let now = handle.clock().wall();
        let page = page(query, handle, caller.audience())?;

        let expected = "a time zone such as Europe/Berlin";
        let zone = query.parse("time_zone", expected, |name| TimeZone::get(name).ok())?;
        let zone = zone
            .or_else(|| Some(page.as_ref()?.timezone.clone()))
            .unwrap_or(TimeZone::UTC);
        let (first, last) = dates(query, default, zone.to_datetime(timestamp(now)).date())?;
        let range = range_of((first, last), &zone)?;

        let by = query.parse("by", "target, group or label:NAME", |text| {
            let is_label = text.strip_prefix("label:").is_some_and(|it| !it.is_empty());
            (is_label || matches!(text, "target" | "group")).then(|| text.to_owned())
        })?;
        let expected =
            "a percentage above 0 and up to 100 with at most four decimals, such as 99.9";

        let filter = Filter::read(query)?;
        if filter.search.as_ref().is_some_and(|it| !it.fits_profiles()) {
            return Err(Error::malformed(
                "a report cannot search by 'kind:' or 'state:'; search for names, groups or labels",
            ));
        }

        Ok(Self {
            dates: (first, last),
            zone,
            range,
            by: by.unwrap_or_else(|| page.as_ref().map_or("target", |_| "service").to_owned()),
            objective: query.parse("objective", expected, objective)?,
            targets: BTreeSet::from_iter(query.all("target").map(|it| view.name_of(it).to_owned())),
            filter,
            labels: Labels::of(handle, caller.audience()),
            view,
            page,
            audience: caller.audience(),
            reads_internal_notes: caller.reads_internal_notes(),
        })
    }

    /// The same request for the month that ends before this one's first date.
    pub(crate) fn month_before(mut self) -> Option<Self> {
        let last = self.dates.0.yesterday().ok()?;
        self.dates = (last.first_of_month(), last);
        self.range = range_of(self.dates, &self.zone).ok()?;
        Some(self)
    }

    pub(crate) fn is_filtered(&self) -> bool {
        !self.targets.is_empty() || !self.filter.is_by_state_only()
    }

    /// Whether the time in which a target had this profile belongs to the report.
    pub fn selects(&self, profile: &Profile) -> bool {
        let labels = profile.labels.iter().map(|(key, value)| (&**key, &**value));
        let labels = labels.filter(|(key, _)| self.labels.shows(key));
        (self.targets.is_empty() || self.targets.contains(&*profile.name))
            && self.filter.selects(profile.group.as_deref(), &labels)
            && self.is_found(profile)
    }

    fn is_found(&self, profile: &Profile) -> bool {
        let search = self.filter.search.as_ref();
        search.is_none_or(|it| {
            it.matches_profile(profile, self.view.title_of(&profile.name), self.labels)
        })
    }

    /// The targets that exist now, and match the request now.
    pub(crate) fn present<'a>(&self, view: &'a View) -> Vec<&'a Row> {
        let mut rows = if self.targets.is_empty() {
            Vec::from_iter(self.filter.candidates(view, None))
        } else {
            Vec::from_iter(self.targets.iter().filter_map(|name| view.get(name)))
        };
        rows.retain(|row| {
            let labels = Vec::from_iter(row.labels().filter(|(key, _)| self.labels.shows(key)));
            self.filter.selects(row.group(), &labels.into_iter())
                && (!self.filter.has_search() || self.is_found(&Profile::of(row)))
        });
        rows
    }

    /// The name of the row to which a target with this profile belongs.
    pub(crate) fn row_name(&self, profile: &Profile) -> Option<Arc<str>> {
        let name = match self.by.strip_prefix("label:") {
            Some(label) => profile
                .labels
                .iter()
                .find(|it| *it.0 == *label && self.labels.shows(label))
                .map(|it| &it.1),
            None if self.by == "group" => profile.group.as_ref(),
            None => Some(&profile.name),
        };
        name.cloned()
    }

    /// Formats a time with the offset of the report's zone.
    pub fn time(&self, at: Wall) -> api::Time {
        let at = timestamp(at);
        format!("{:.3}", at.display_with_offset(self.zone.to_offset(at))).into()
    }
}

/// The page that the parameter `page` names. Its report has all its services, and nothing else.
fn page(
    query: &Parameters,
    handle: &NodeHandle,
    audience: Audience,
) -> Result<Option<Arc<StatusPage>>, Error> {
    let Some(name) = query.get("page") else {
        return Ok(None);
    };
    if let Some(key) = ["by", "group", "label", "q", "target"]
        .into_iter()
        .find(|key| query.get(key).is_some())
    {
        return Err(Error::malformed(format!(
            "'{key}' does not apply to the report of a status page; remove it"
        )));
    }

    let pages = readable::pages(handle, audience);
    let Some(page) = pages.iter().find(|page| page.id() == name) else {
        let known = Vec::from_iter(pages.iter().map(|page| page.id()));
        let missing = format!("there is no status page {}", quote(name));
        return Err(Error::not_found(match known[..] {
            [] => missing,
            _ => format!("{missing}; use {}", one_of(&known)),
        }));
    };
    if page.access == Access::Unavailable {
        return Err(Error::conflict(format!(
            "this node cannot read the settings of the status page '{name}'; ask another node"
        )));
    }
    Ok(Some(Arc::clone(page)))
}

fn timestamp(at: Wall) -> Timestamp {
    Timestamp::from_millisecond(at.0).unwrap_or_default()
}

fn range_of((first, last): (Date, Date), zone: &TimeZone) -> Result<Span, Error> {
    let midnight = |date: Date| match date.to_zoned_datetime(zone.clone()) {
        Ok(at) => Ok(at.timestamp().as_millisecond()),
        Err(why) => Err(Error::malformed(why.to_string())),
    };
    Ok(Span {
        from: midnight(first)?,
        until: midnight(last.tomorrow().unwrap_or(last))?,
    })
}

fn dates(query: &Parameters, default: DefaultMonth, today: Date) -> Result<(Date, Date), Error> {
    let month = query.parse("month", "a month such as 2026-11", |text| {
        date(&format!("{text}-01"))
    })?;
    let day = |key| query.parse(key, "a date such as 2026-11-30", date);
    let refuse = |text: &str| Err(Error::malformed(text));
    let (first, last) = match (month, day("from")?, day("to")?) {
        (None, Some(from), to) => (from, to.unwrap_or(today)),
        (None, None, Some(_)) => return refuse("'to' requires 'from'; add the first date"),
        (month, None, None) => {
            let month = month.unwrap_or_else(|| match default {
                DefaultMonth::Previous => today.first_of_month().yesterday().unwrap_or(today),
                DefaultMonth::Latest => today,
            });
            (month.first_of_month(), month.last_of_month())
        }
        (Some(_), ..) => return refuse("'month' conflicts with 'from' and 'to'; remove one"),
    };

    if first > today {
        return refuse(&format!(
            "the range begins on {first}, which is in the future; choose {today} or earlier"
        ));
    }
    if last < first {
        return refuse(&format!(
            "'to' ({last}) is before 'from' ({first}); swap them"
        ));
    }
    Ok((first, last))
}

fn date(text: &str) -> Option<Date> {
    // The parser would also accept a time of day, and ignore it.
    let date: Date = text.parse().ok().filter(|_| text.len() == 10)?;
    (1970..9999).contains(&date.year()).then_some(date)
}

/// Parses "99.9" or "99.9 %" exactly, because floating-point error could change a verdict.
fn objective(text: &str) -> Option<u32> {
    let text = text.strip_suffix('%').unwrap_or(text).trim();
    let (whole, decimals) = text.split_once('.').unwrap_or((text, ""));
    let millionths: u32 = format!("{whole}{decimals:0<4}").parse().ok()?;
    (decimals.len() <= 4 && (1..=MILLION).contains(&millionths)).then_some(millionths)
}
