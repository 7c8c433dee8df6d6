//! Assembles the incidents of one target from its entries, in whatever order they arrived.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::Wall;

use super::{Acknowledgement, Entry, Fact, Notification, Observation};
use crate::definition::split_zone;
use crate::outcome::Reason;
use crate::status::{State, Status};

/// The sender of a recovery dates the deletion of a target itself, so its time may be this much later.
const DELETION_SLACK_MS: i64 = 10_000;

/// One outage of a target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Incident {
    /// The target's name.
    pub target: Arc<str>,
    /// Set if only the checks from this zone failed, and the target as a whole stayed up.
    pub zone: Option<Arc<str>>,
    /// When the outage was declared.
    pub began: Wall,
    /// When and how it ended; `None` while it lasts.
    pub ended: Option<(Wall, Ending)>,
    /// The first cause, and each later change of it. There is at least one.
    pub observations: Vec<(Wall, Observation)>,
    /// For a target that is checked from each zone: the outages of single zones during this one.
    pub zones: Vec<Self>,
    /// The delivered notifications, oldest first.
    pub notifications: Vec<(Wall, Notification)>,
    /// The acknowledgements, oldest first.
    pub acknowledgements: Vec<(Wall, Acknowledgement)>,
}

/// How an incident ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// The target passed its checks again.
    Recovered,
    /// The target was paused.
    Paused,
    /// The target was deleted.
    Deleted,
    /// The target's state became unknown, or the end was not recorded.
    Unknown,
}

impl Ending {
    /// The name in the API.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Recovered => "recovered",
            Self::Paused => "paused",
            Self::Deleted => "deleted",
            Self::Unknown => "unknown",
        }
    }

    const fn of(state: State, reason: Reason) -> Self {
        match (state, reason) {
            (_, Reason::Deleted) => Self::Deleted,
            (State::Up, _) => Self::Recovered,
            (State::Paused, _) => Self::Paused,
            (State::Unknown | State::Down, _) => Self::Unknown,
        }
    }
}

impl Incident {
    /// The observation that began the incident.
    #[must_use]
    pub fn cause(&self) -> &Observation {
        &self.observations[0].1
    }

    /// The first excerpt of a failing response, from any zone.
    #[must_use]
    pub fn excerpt(&self) -> Option<&str> {
        let mut own = self.observations.iter();
        let own = own.find_map(|(_, seen)| seen.excerpt.as_deref());
        own.or_else(|| self.zones.iter().find_map(Self::excerpt))
    }

    pub(super) fn until(&self) -> Wall {
        self.ended.map_or(Wall(i64::MAX), |(at, _)| at)
    }

    /// The time of the latest fact that is known.
    fn last(&self) -> Wall {
        let observed = self.observations.last().map_or(self.began, |(at, _)| *at);
        self.ended.map_or(observed, |(at, _)| at)
    }

    fn observe(&mut self, at: Wall, new: Observation) {
        // An amendment or a status repeats the time of its transition. Keep the most complete values.
        let Some((_, old)) = self.observations.last_mut().filter(|it| it.0 == at) else {
            return self.observations.push((at, new));
        };
        let cast = |seen: &Observation| seen.votes.iter().filter(|it| it.passed.is_some()).count();
        if cast(&new) > cast(old) {
            old.votes = new.votes;
        }
        if old.node.is_empty() {
            old.node = new.node;
        }
        old.detail = old.detail.take().or(new.detail);
        old.excerpt = old.excerpt.take().or(new.excerpt);
    }
}

/// The incidents of one target, oldest first. `statuses` has the current status of the target and of each of
/// its per-zone checks, which shows what is ongoing and supplies entries that the journal lacks.
pub(super) fn assemble(entries: Vec<Entry>, statuses: &[(Arc<str>, Status)]) -> Vec<Incident> {
    let mut by_name: BTreeMap<Arc<str>, Vec<Entry>> = BTreeMap::new();
    let implied = statuses.iter();
    let implied = implied.flat_map(|(name, status)| Entry::of_status(name, status));
    for entry in entries.into_iter().chain(implied) {
        let of_name = by_name.entry(Arc::clone(&entry.name)).or_default();
        of_name.push(entry);
    }
    let mut all: Vec<Incident> = Vec::new();
    // The target's own name sorts before those of its per-zone checks.
    for (name, entries) in by_name {
        let status = statuses.iter().find(|it| it.0 == name).map(|it| &it.1);
        let current = status.filter(|it| it.is_outage()).map(|it| it.since);
        for incident in of_one_check(&name, entries, current) {
            let is_around = |whole: &&mut Incident| {
                let overlaps = whole.began <= incident.until() && incident.began <= whole.until();
                incident.zone.is_some() && whole.zone.is_none() && overlaps
            };
            let mut is_part = false;
            for whole in all.iter_mut().filter(is_around) {
                whole.zones.push(incident.clone());
                is_part = true;
            }
            all.extend((!is_part).then_some(incident));
        }
    }
    all.sort_by_key(|incident| incident.began);
    all
}

/// `current` is a time within the ongoing outage, if there is one.
fn of_one_check(name: &str, mut entries: Vec<Entry>, current: Option<Wall>) -> Vec<Incident> {
    let (target, zone) = split_zone(name);
    entries.sort_by_key(|it| (it.outage, it.at, matches!(it.fact, Fact::Ended(..))));
    let (changes, mut others): (Vec<_>, Vec<_>) = entries
        .into_iter()
        .partition(|it| matches!(it.fact, Fact::Failing(_) | Fact::Ended(..)));
    let mut all: Vec<Incident> = Vec::new();
    for Entry {
        outage, at, fact, ..
    } in changes
    {
        // Writers may disagree about the start: across a partition, or once a status has dropped it.
        let open = all.last_mut().filter(|it| {
            outage == it.began || outage < it.last() || outage == it.last() && it.ended.is_none()
        });
        match (fact, open) {
            (Fact::Failing(seen), Some(open)) => {
                open.ended.take_if(|(end, _)| *end < at);
                let later = open.observations.partition_point(|it| it.0 <= at);
                let later = open.observations.split_off(later);
                open.observe(at, seen);
                open.observations.extend(later);
            }
            (Fact::Failing(seen), None) => all.push(Incident {
                target: target.into(),
                zone: zone.map(Arc::from),
                began: outage,
                ended: None,
                observations: vec![(at, seen)],
                zones: Vec::new(),
                notifications: Vec::new(),
                acknowledgements: Vec::new(),
            }),
            // A new owner's clock may be behind, so the end may seem to precede the last observation.
            (Fact::Ended(state, reason), Some(open)) => {
                open.ended = Some((at.max(open.last()), Ending::of(state, reason)));
            }
            _ => {}
        }
    }
    let ongoing = current.and_then(|since| all.iter().rposition(|it| it.began <= since));
    for (index, incident) in all.iter_mut().enumerate() {
        let unrecorded = (incident.last(), Ending::Unknown);
        incident.ended = (Some(index) != ongoing).then(|| incident.ended.unwrap_or(unrecorded));
    }
    others.sort_by_key(|entry| entry.at);
    others.into_iter().for_each(|entry| attach(&mut all, entry));
    all
}

/// Adds a notification or an acknowledgement to its incident. One about a gap in the checks has none.
fn attach(all: &mut [Incident], entry: Entry) {
    let before = all.partition_point(|it| it.began <= entry.outage);
    let Some(incident) = all[..before].last_mut() else {
        return;
    };
    if entry.outage.0 > incident.until().0.saturating_add(DELETION_SLACK_MS) {
        return;
    }
    match entry.fact {
        Fact::Notified(it) => incident.notifications.push((entry.at, it)),
        Fact::Acknowledged(it) => incident.acknowledgements.push((entry.at, it)),
        Fact::Failing(_) | Fact::Ended(..) => {}
    }
}
