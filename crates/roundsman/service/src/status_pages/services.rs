//! Which targets are public, and the state of those that share a public name.

use std::collections::BTreeMap;

use agent::handle::NodeHandle;
use base::Wall;
use config::status_page::StatusPage;
use config::status_page::strings::Text;
use health::notice::Impact;
use health::{Row, State, View};

use super::month::Month;
use crate::published::names::Names;
use crate::published::notices::Shown;
use crate::published::{is_degraded, public_group, public_name};

/// The public state of a target. A service has the greatest of its targets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Condition {
    /// Not checked.
    #[default]
    Paused,
    /// Working.
    Up,
    Maintenance,
    /// Up, but slow, flapping or down from some zones.
    Degraded,
    /// Without a recent result.
    Unknown,
    Down,
}

/// A state as visitors see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sign {
    /// The string that names the state.
    pub word: Text,
    /// The class in `public.css`.
    pub look: &'static str,
}

impl Sign {
    pub const OPERATIONAL: Self = Self::new(Text::Operational, "up");
    /// The service works, but has a warning that affects visitors.
    pub const DEGRADED: Self = Self::new(Text::Degraded, "warning");
    /// A notice is open.
    pub const INCIDENT: Self = Self::new(Text::Incident, "warning");
    /// Some of the service's targets are down.
    pub const PARTIAL_OUTAGE: Self = Self::new(Text::PartialOutage, "partial");
    pub const OUTAGE: Self = Self::new(Text::Outage, "down");
    pub const MAINTENANCE: Self = Self::new(Text::Maintenance, "maintenance");
    /// The service is paused.
    pub const NOT_MONITORED: Self = Self::new(Text::NotMonitored, "paused");
    /// The service has no recent result.
    pub const NO_DATA: Self = Self::new(Text::NoData, "unknown");

    const fn new(word: Text, look: &'static str) -> Self {
        Self { word, look }
    }
}

impl Default for Sign {
    fn default() -> Self {
        Self::NO_DATA
    }
}

/// What the row and the badge of a service show.
#[derive(Debug)]
pub struct Summary {
    pub sign: Sign,
    /// The start of the oldest current outage.
    pub down_since: Option<Wall>,
    /// The history.
    pub month: Month,
}

/// The targets with one public name.
#[derive(Debug, Default)]
pub struct Service<'a> {
    pub rows: Vec<&'a Row>,
    /// The group that the first of its targets with such a label specifies.
    group: Option<&'a str>,
    /// The worst condition of the targets, and of the open notices once they are applied.
    pub condition: Condition,
    is_any_up: bool,
    /// The start of the oldest current outage.
    pub down_since: Option<Wall>,
}

impl Service<'_> {
    /// Makes the state at least as bad as an open notice says.
    fn worsen(&mut self, impact: Impact) {
        let is_down = self.condition == Condition::Down;
        match impact {
            Impact::Degraded if !is_down => self.condition = Condition::Degraded,
            Impact::PartialOutage if !is_down => {
                self.condition = Condition::Down;
                self.is_any_up = true;
            }
            Impact::Outage => {
                self.condition = Condition::Down;
                self.is_any_up = false;
            }
            _ => {}
        }
    }

    /// The state that visitors see.
    pub const fn sign(&self) -> Sign {
        match self.condition {
            Condition::Paused => Sign::NOT_MONITORED,
            Condition::Up => Sign::OPERATIONAL,
            Condition::Maintenance => Sign::MAINTENANCE,
            Condition::Degraded => Sign::DEGRADED,
            Condition::Unknown => Sign::NO_DATA,
            Condition::Down if self.is_any_up => Sign::PARTIAL_OUTAGE,
            Condition::Down => Sign::OUTAGE,
        }
    }
}

/// The services of a page, by public name.
pub type Services<'a> = BTreeMap<&'a str, Service<'a>>;

pub fn services<'a>(
    handle: &NodeHandle,
    view: &'a View,
    page: &'a StatusPage,
    wall: Wall,
) -> Services<'a> {
    let now = handle.clock().now();
    let mut services = Services::new();
    for row in view.rows(None) {
        let Some(name) = public_name(page, row) else {
            continue;
        };
        let condition = match handle.state(row, now) {
            State::Paused => Condition::Paused,
            // The state follows a moment later, and is unknown until then.
            _ if row.is_paused() => Condition::Paused,
            _ if handle.is_maintained(row, wall) => Condition::Maintenance,
            _ if row.is_outage() => Condition::Down,
            _ if row.awaits_first_heartbeat() => Condition::Unknown,
            State::Up if is_degraded(handle, row, wall) => Condition::Degraded,
            State::Up => Condition::Up,
            State::Unknown | State::Down => Condition::Unknown,
        };

        let service = services.entry(name).or_default();
        service.rows.push(row);
        service.group = service.group.or_else(|| public_group(row));
        service.condition = service.condition.max(condition);
        service.is_any_up |= matches!(condition, Condition::Up | Condition::Degraded);
        if condition == Condition::Down {
            let since = row.since();
            service.down_since = Some(service.down_since.map_or(since, |other| other.min(since)));
        }
    }

    services
}

/// The present and former names of `services`.
pub fn names(handle: &NodeHandle, page: &StatusPage, services: &Services<'_>) -> Names {
    let listed = services
        .iter()
        .flat_map(|(name, service)| service.rows.iter().map(|row| (*name, *row)));
    Names::new(handle, page, &Vec::from_iter(listed))
}

/// Gives each service the worse of its own state and the impact of its open notices.
pub fn apply_notices(services: &mut Services<'_>, notices: &[Shown<'_>]) {
    let mut impacts = BTreeMap::<&str, Impact>::new();
    let mut general = Impact::None;
    for shown in notices.iter().filter(|it| it.notice.is_open()) {
        if shown.affects_all() {
            general = shown.notice.impact().max(general);
        }
        for name in &shown.services {
            let worst = impacts.entry(name).or_default();
            *worst = shown.notice.impact().max(*worst);
        }
    }
    for (name, service) in services {
        service.worsen(impacts.get(name).map_or(general, |own| general.max(*own)));
    }
}

/// A group's name, unless its services have no group, and its services with their names.
pub type Group<'a> = (Option<&'a str>, Vec<(&'a str, &'a Service<'a>)>);

/// Sorts the services into groups. The config's order applies, then names, whatever their states.
pub fn grouped<'a>(
    services: &'a Services<'a>,
    config: &'a StatusPage,
    names: &'a Names,
) -> Vec<Group<'a>> {
    let mut ranks = BTreeMap::new();
    let mut listed = BTreeMap::new();
    let mut rank = 0;
    for (group, members) in &config.groups {
        ranks.insert(&**group, ranks.len());
        for name in members {
            let present = names.of(name).unwrap_or(name);
            rank += 1;
            // An entry with the present name overrules one with a former name.
            if present == &**name || !listed.contains_key(present) {
                listed.insert(present, (rank, &**group));
            }
        }
    }

    let mut groups: BTreeMap<Option<&str>, Vec<(&str, &Service<'_>)>> = BTreeMap::new();
    for (name, service) in services {
        let group = listed.get(name).map(|(_, group)| *group);
        // The entry without a name only orders the services that have no group.
        let group = group.filter(|it| !it.is_empty()).or(service.group);
        groups.entry(group).or_default().push((*name, service));
    }

    let mut groups = Vec::from_iter(groups);
    for (_, members) in &mut groups {
        members.sort_by_cached_key(|(name, _)| {
            let rank = listed.get(name).map_or(usize::MAX, |(rank, _)| *rank);
            (rank, name.to_lowercase())
        });
    }
    groups.sort_by_cached_key(|(group, _)| {
        let rank = group.and_then(|group| ranks.get(group).copied());
        (
            group.is_none(),
            rank.unwrap_or(usize::MAX),
            group.map(str::to_lowercase),
        )
    });

    groups
}
