//! Assembles the incidents of one target from its entries, in whatever order they arrived.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::Wall;
use model::{Private, Reason, State, Status, split_zone};

use super::{Acknowledgement, Entry, Fact, IncidentKind, Notification, Observation};
use crate::targets::is_outage;

/// One outage of a target, or an incident of another [`IncidentKind`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Incident {
    pub kind: IncidentKind,
    /// The name of the target, node or zone.
    pub target: Arc<str>,
    /// Set if only the checks from this zone failed, and the target as a whole stayed up.
    pub zone: Option<Arc<str>>,
    /// When the outage was declared, or an incident of another kind began.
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
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Ending {
    /// The target passed its checks again, or the node, zone or path returned.
    Recovered,
    Paused,
    /// The target was deleted, the node was removed, or no target needs the zone any more.
    Deleted,
    /// A gap ended with the start of an outage.
    Down,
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
            Self::Down => "down",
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
    /// The detail of an outage of which only the end is known.
    pub const NO_CAUSE: &'static str = "the cause was not recorded";

    /// The first observation that names a cause. One that only lacks confirmation does not.
    #[must_use]
    pub fn cause(&self) -> &Observation {
        let mut all = self.observations.iter().map(|(_, seen)| seen);
        let confirmed = all.find(|seen| seen.reason != Reason::Unconfirmed);
        confirmed.unwrap_or(&self.observations[0].1)
    }

    /// The first excerpt of a failing response, from any zone.
    #[must_use]
    pub fn excerpt(&self) -> Option<&Private> {
        let mut own = self.observations.iter();
        let own = own.find_map(|(_, seen)| seen.excerpt.as_ref());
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
        let index = self.observations.partition_point(|it| it.0 <= at);
        // An amendment or a status repeats the time of its transition. Keep the most complete values. A failure
        // may also be confirmed at the time at which it became unconfirmed, which is another transition.
        let is_unconfirmed = |seen: &Observation| seen.reason == Reason::Unconfirmed;
        let earlier = self.observations[..index].iter_mut().rev();
        let mut repeated = earlier.take_while(|it| it.0 == at);
        let Some((_, old)) = repeated.find(|it| is_unconfirmed(&it.1) == is_unconfirmed(&new))
        else {
            return self.observations.insert(index, (at, new));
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
    // A status can only guess the start of an outage whose first transition it has dropped.
    let is_misdated = |guess: &Entry| {
        let is_same =
            |it: &&Entry| (&it.name, it.number, it.at) == (&guess.name, guess.number, guess.at);
        let stored = entries.iter().find(is_same);
        stored.is_some_and(|it| it.outage != guess.outage)
    };
    let implied = Vec::from_iter(implied.filter(|it| !is_misdated(it)));

    for entry in entries.into_iter().chain(implied) {
        let of_name = by_name.entry(Arc::clone(&entry.name)).or_default();
        of_name.push(entry);
    }

    let mut all: Vec<Incident> = Vec::new();
    // The target's own name sorts before those of its per-zone checks.
    for (name, entries) in by_name {
        let status = statuses.iter().find(|it| it.0 == name).map(|it| &it.1);
        let last = status.and_then(|it| it.recent.last());
        let current = last.filter(|it| is_outage(it)).map(|it| it.number);
        for incident in of_one_check(entries, current) {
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

/// An incident, with the numbers of its first and last transition.
struct Run {
    incident: Incident,
    numbers: (u32, u32),
    /// The start according to the latest entry. All entries with that start belong to the same incident.
    outage: Wall,
    /// The start and the number of the latest entry, if that is an end.
    end: Option<(Wall, u32)>,
}

impl Run {
    fn new(entry: &Entry) -> Self {
        let (target, zone) = split_zone(&entry.name);
        let incident = Incident {
            kind: IncidentKind::Outage,
            target: target.into(),
            zone: zone.map(Arc::from),
            began: entry.outage,
            ended: None,
            observations: Vec::new(),
            zones: Vec::new(),
            notifications: Vec::new(),
            acknowledgements: Vec::new(),
        };
        let numbers = (entry.number, entry.number);
        Self {
            incident,
            numbers,
            outage: entry.outage,
            end: None,
        }
    }

    /// Writers may disagree about an outage's start: across a partition, or once a status has dropped it.
    /// Numbers alone do not suffice either, because a target that is created again restarts them.
    fn includes(&self, entry: &Entry) -> bool {
        let (first, last) = self.numbers;
        entry.outage == self.outage
            || match self.incident.ended {
                None => (first..=last.saturating_add(1)).contains(&entry.number),
                Some((end, _)) => (first..=last).contains(&entry.number) && entry.outage <= end,
            }
    }

    fn add(&mut self, entry: Entry) {
        let incident = &mut self.incident;
        let is_last = entry.number >= self.numbers.1;
        // A node that was cut off may record the same end long after another node has. The first one counts.
        let end = matches!(entry.fact, Fact::Ended(..)).then_some((entry.outage, entry.number));
        let is_repeated = std::mem::replace(&mut self.end, end) == end;
        (self.numbers.1, self.outage) = (self.numbers.1.max(entry.number), entry.outage);

        match entry.fact {
            Fact::Failing(seen) => {
                incident.ended.take_if(|_| is_last);
                incident.observe(entry.at, seen);
            }
            Fact::Ended(state, reason) if is_last && !is_repeated => {
                if incident.observations.is_empty() {
                    let detail = Some(Incident::NO_CAUSE.into());
                    incident.observe(
                        incident.began,
                        Observation {
                            detail,
                            ..Observation::default()
                        },
                    );
                }
                // A new owner's clock may be behind, so the end may seem to precede the last observation.
                incident.ended = Some((entry.at.max(incident.last()), Ending::of(state, reason)));
            }
            Fact::Ended(..) | Fact::Notified(_) | Fact::Acknowledged(_) => {}
        }
    }
}

/// `current` is the number of the status's last transition, if the target is in an outage.
fn of_one_check(mut entries: Vec<Entry>, current: Option<u32>) -> Vec<Incident> {
    entries.sort_by_key(|it| {
        (
            it.outage,
            matches!(it.fact, Fact::Ended(..)),
            it.number,
            it.at,
        )
    });
    let (changes, mut others): (Vec<_>, Vec<_>) = entries
        .into_iter()
        .partition(|it| matches!(it.fact, Fact::Failing(_) | Fact::Ended(..)));

    let mut runs: Vec<Run> = Vec::new();
    for entry in changes {
        let mut run = runs
            .pop_if(|it| it.includes(&entry))
            .unwrap_or_else(|| Run::new(&entry));
        run.add(entry);
        runs.push(run);
    }

    let is_ongoing = |it: &Run| it.incident.ended.is_none() && Some(it.numbers.1) >= current;
    let ongoing = current.and_then(|_| runs.iter().rposition(is_ongoing));
    let mut all = Vec::from_iter(runs.into_iter().map(|run| run.incident));
    for (index, incident) in all.iter_mut().enumerate() {
        if Some(index) != ongoing && incident.ended.is_none() {
            incident.ended = Some((incident.last(), Ending::Unknown));
        }
    }

    others.sort_by_key(|entry| entry.at);
    others.into_iter().for_each(|entry| attach(&mut all, entry));
    all
}

/// Adds a notification or an acknowledgement to its incident. Stored entries may also have the recovery
/// of a gap like that of an outage, and then there is none.
fn attach(all: &mut [Incident], entry: Entry) {
    // An alert continues the gap that preceded its outage, so it may have begun before its incident.
    let overlaps =
        |it: &Incident| entry.outage <= it.until() && it.began <= entry.at.max(entry.outage);
    let exact = all.iter().position(|it| it.began == entry.outage);
    let Some(index) = exact.or_else(|| all.iter().position(overlaps)) else {
        return;
    };
    match entry.fact {
        Fact::Notified(it) => all[index].notifications.push((entry.at, it)),
        Fact::Acknowledged(it) => all[index].acknowledgements.push((entry.at, it)),
        Fact::Failing(_) | Fact::Ended(..) => {}
    }
}
