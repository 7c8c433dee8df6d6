//! Records and reads the [`Roster`] of each status page.
//!
//! A record names its service as it was called at the time, and readers follow the later renames. Each record is
//! complete by itself, so that the months before it can expire.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::Wall;
use base::wire::{DecodeError, Reader, Writer};

use super::record::time;
use super::{Month, Record, Span, Spans};
use crate::clock::TOLERANCE;

/// Renames never expire. After this many on one page, a service with another name is a new one.
const RENAMES_MAX: usize = 10_000;

/// The names of the targets that each service of a page has now.
pub type Lineup = BTreeMap<Arc<str>, BTreeSet<Arc<str>>>;

/// A target's time in a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Membership {
    page: Arc<str>,
    key: Key,
    /// The service began with this target, so the membership also covers all earlier time.
    is_founder: bool,
    until: Option<Wall>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    target: Arc<str>,
    since: Wall,
    /// The service's name at the time `since`.
    service: Arc<str>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rename {
    page: Arc<str>,
    at: Wall,
    from: Arc<str>,
    to: Arc<str>,
}

/// What has happened to a page as a whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PageEvent {
    /// The page was deleted. Its roster is kept, because the deletion may be undone.
    Deleted = 0,
    /// The same page is back.
    Restored = 1,
    /// Another page has taken the name, and inherits nothing.
    Replaced = 2,
}

impl PageEvent {
    pub(super) fn get(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(match r.number()? {
            0 => Self::Deleted,
            1 => Self::Restored,
            _ => Self::Replaced,
        })
    }
}

impl Membership {
    pub(super) fn put(&self, w: &mut Writer) {
        for text in [&self.page, &self.key.target, &self.key.service] {
            w.bytes(text.as_bytes());
        }
        w.signed(self.key.since.0);
        w.number(self.is_founder.into());
        w.signed(self.until.unwrap_or_default().0);
    }

    pub(super) fn get(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            page: r.text()?.into(),
            key: Key {
                target: r.text()?.into(),
                service: r.text()?.into(),
                since: time(r, Wall(0))?,
            },
            is_founder: r.number()? != 0,
            until: Some(time(r, Wall(0))?).filter(|at| at.0 > 0),
        })
    }
}

impl Rename {
    pub(super) fn put(&self, w: &mut Writer) {
        for text in [&self.page, &self.from, &self.to] {
            w.bytes(text.as_bytes());
        }
        w.signed(self.at.0);
    }

    pub(super) fn get(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            page: r.text()?.into(),
            from: r.text()?.into(),
            to: r.text()?.into(),
            at: time(r, Wall(0))?,
        })
    }
}

#[derive(Clone, Debug, Default)]
pub struct Rosters(BTreeMap<Arc<str>, Arc<Roster>>);

impl Rosters {
    /// The roster of the status page with this name.
    #[must_use]
    pub fn of(&self, page: &str) -> Arc<Roster> {
        self.0.get(page).cloned().unwrap_or_default()
    }

    /// Adds a record of the file of `month`. The order of the records does not matter.
    pub(super) fn add(&mut self, month: Month, record: &Record) {
        let page = match record {
            Record::Membership(it) => &it.page,
            Record::Rename(it) => &it.page,
            Record::Page(_, page, _) => page,
            _ => return,
        };
        Arc::make_mut(self.0.entry(Arc::clone(page)).or_default()).add(month, record);
    }

    /// Forgets the memberships whose records are all in months before `first`.
    pub(super) fn expire(&mut self, first: Month) {
        for roster in self.0.values_mut() {
            Arc::make_mut(roster)
                .members
                .retain(|_, (_, month)| *month >= first);
        }
    }
}

/// Which targets each service of one status page had at which time, and how services were renamed.
#[derive(Clone, Debug, Default)]
pub struct Roster {
    /// Each with the latest month that has a record of it.
    members: BTreeMap<Key, (Membership, Month)>,
    /// The new name by the old name and the time.
    renames: BTreeMap<(Arc<str>, Wall), Arc<str>>,
    /// The records until this time belong to an earlier page with the same name.
    replaced_at: Wall,
    /// The time of the latest [`PageEvent`].
    event_at: Wall,
    /// Whether that was a deletion.
    is_deleted: bool,
}

impl Roster {
    fn add(&mut self, month: Month, record: &Record) {
        match record {
            Record::Membership(new) if new.key.since > self.replaced_at => {
                let (known, latest) = self
                    .members
                    .entry(new.key.clone())
                    .or_insert_with(|| ((**new).clone(), month));
                known.until = known.until.into_iter().chain(new.until).min();
                known.is_founder |= new.is_founder;
                *latest = month.max(*latest);
            }
            Record::Page(at, _, event) => self.add_event(*at, *event),
            Record::Rename(it) if it.at > self.replaced_at => {
                let to = self
                    .renames
                    .entry((Arc::clone(&it.from), it.at))
                    .or_insert_with(|| Arc::clone(&it.to));
                *to = Arc::clone(to).max(Arc::clone(&it.to));
            }
            _ => {}
        }
    }

    fn add_event(&mut self, at: Wall, event: PageEvent) {
        let is_deleted = event == PageEvent::Deleted;
        if (at, is_deleted) > (self.event_at, self.is_deleted) {
            self.event_at = at;
            self.is_deleted = is_deleted;
        }
        if event == PageEvent::Replaced {
            self.replaced_at = self.replaced_at.max(at);
            self.members.retain(|key, _| key.since > at);
            self.renames.retain(|(_, renamed), _| *renamed > at);
        }
    }

    /// What the service that had `name` at the time `then` is called at `now`.
    #[must_use]
    pub fn name_now(&self, name: &str, mut then: Wall, now: Wall) -> Arc<str> {
        let mut name = Arc::<str>::from(name);
        // A rename that a wrong clock has dated in the future must not affect what is recorded meanwhile.
        let horizon = Wall(now.0 + TOLERANCE.cast_signed());
        while then < horizon
            && let Some(((_, at), next)) = self
                .renames
                .range((Arc::clone(&name), Wall(then.0 + 1))..=(Arc::clone(&name), horizon))
                .next()
        {
            then = *at;
            name = Arc::clone(next);
        }
        name
    }

    /// Each name that a service has given up, with the present name of the last service that did so.
    pub fn former_names(&self, now: Wall) -> BTreeMap<Arc<str>, Arc<str>> {
        let renames = self.renames.iter();
        renames
            .map(|((from, at), to)| (Arc::clone(from), self.name_now(to, *at, now)))
            .collect()
    }

    /// The targets of each service by its present name, with the times in which they belonged to it.
    #[must_use]
    pub fn services(&self, now: Wall) -> BTreeMap<Arc<str>, BTreeMap<Arc<str>, Spans>> {
        let mut members = Vec::from_iter(self.members.values().map(|(member, _)| member));
        members.sort_by_key(|it| it.key.since);
        let mut services: BTreeMap<Arc<str>, BTreeMap<Arc<str>, Spans>> = BTreeMap::new();
        let mut began = BTreeMap::new();
        for member in members {
            let key = &member.key;
            let service = self.name_now(&key.service, key.since, now);
            // A node that ran by itself has taken every service for a new one, so only the first founders count.
            let first = *began.entry(Arc::clone(&service)).or_insert(key.since);
            let span = Span {
                from: if member.is_founder && key.since == first {
                    Span::ALWAYS.from
                } else {
                    key.since.0
                },
                until: member.until.map_or(Span::ALWAYS.until, |at| at.0),
            };
            let targets = services.entry(service).or_default();
            let times = targets.entry(Arc::clone(&key.target)).or_default();
            *times = times.parts().chain([span]).collect();
        }
        services
    }

    /// The present names of the services that the page had at the time `then`.
    #[must_use]
    pub fn services_at(&self, then: Wall, now: Wall) -> BTreeSet<Arc<str>> {
        let members = self.members.values().map(|(member, _)| member);
        members
            .filter(|it| it.key.since <= then && it.until.is_none_or(|until| then < until))
            .map(|it| self.name_now(&it.key.service, it.key.since, now))
            .collect()
    }

    /// The time for a new record. It must come after those that it follows, although their writer's clock may be ahead.
    fn next_time(&self, now: Wall) -> Wall {
        let joined = self.members.keys().map(|key| key.since);
        let renamed = self.renames.keys().map(|(_, at)| *at);
        let times = joined
            .chain(renamed)
            .filter(|it| it.0 < now.0 + TOLERANCE.cast_signed());
        let latest = times.fold(self.event_at, Wall::max);
        now.max(Wall(latest.0 + 1))
    }

    pub(super) fn deletion(&self, page: &str, now: Wall) -> Record {
        Record::Page(self.next_time(now), page.into(), PageEvent::Deleted)
    }

    /// The roster as it will be once `lineup` has been recorded.
    #[must_use]
    pub fn with(self: Arc<Self>, lineup: &Lineup, now: Wall) -> Arc<Self> {
        let changes = self.changes(&Arc::default(), lineup, now);
        let mut roster = self;
        for record in changes {
            Arc::make_mut(&mut roster).add(Month::of(now), &record);
        }
        roster
    }

    /// The records that make `lineup` the present state.
    pub(super) fn changes(&self, page: &Arc<str>, lineup: &Lineup, now: Wall) -> Vec<Record> {
        if !self.is_deleted {
            return self.service_changes(page, lineup, now);
        }
        let event = if self.is_continued_by(lineup, now) {
            PageEvent::Restored
        } else {
            PageEvent::Replaced
        };
        let at = self.next_time(now);
        let mut roster = self.clone();
        roster.add_event(at, event);

        let mut records = vec![Record::Page(at, Arc::clone(page), event)];
        records.extend(roster.service_changes(page, lineup, now));
        records
    }

    /// Whether `lineup` has some service of this roster, and each such service has one of its former targets.
    fn is_continued_by(&self, lineup: &Lineup, now: Wall) -> bool {
        let services = self.services(now);
        let shared = lineup
            .iter()
            .filter_map(|(name, targets)| Some((services.get(name)?, targets)));
        let mut shared = shared.peekable();
        shared.peek().is_some()
            && shared.all(|(former, targets)| targets.iter().any(|it| former.contains_key(it)))
    }

    fn service_changes(&self, page: &Arc<str>, lineup: &Lineup, now: Wall) -> Vec<Record> {
        let at = self.next_time(now);
        let name_of = |key: &Key| self.name_now(&key.service, key.since, now);
        let open = self
            .members
            .values()
            .map(|(member, _)| member)
            .filter(|it| it.until.is_none());

        let mut recorded = Lineup::new();
        for member in open.clone() {
            recorded
                .entry(name_of(&member.key))
                .or_default()
                .insert(Arc::clone(&member.key.target));
        }
        if recorded == *lineup {
            return Vec::new();
        }

        // A service that has taken all its targets from another one may be the first step of a rename.
        let is_offshoot = |new: &Arc<str>, old: &Arc<str>| {
            recorded[new]
                .iter()
                .all(|target| self.has_left(target, old, now))
        };
        let mut renames = renames(&recorded, lineup, is_offshoot);
        renames.retain(|_, _| self.renames.len() < RENAMES_MAX);

        let new_name_of = |key: &Key| {
            let name = name_of(key);
            renames
                .get(&name)
                .filter(|_| key.since < at)
                .cloned()
                .unwrap_or(name)
        };

        let mut records = Vec::from_iter(renames.iter().map(|(from, to)| {
            let rename = Rename {
                page: Arc::clone(page),
                at,
                from: Arc::clone(from),
                to: Arc::clone(to),
            };
            Record::Rename(Box::new(rename))
        }));

        let mut staying = BTreeSet::new();
        for member in open {
            let service = new_name_of(&member.key);
            if lineup
                .get(&service)
                .is_some_and(|it| it.contains(&member.key.target))
            {
                staying.insert(&member.key.target);
            } else {
                records.push(Record::Membership(Box::new(Membership {
                    until: Some(at),
                    ..member.clone()
                })));
            }
        }

        let known = BTreeSet::from_iter(self.members.keys().map(new_name_of));
        let public = BTreeSet::from_iter(recorded.values().flatten());
        for (service, targets) in lineup {
            for target in targets.iter().filter(|it| !staying.contains(it)) {
                records.push(Record::Membership(Box::new(Membership {
                    page: Arc::clone(page),
                    key: Key {
                        target: Arc::clone(target),
                        since: at,
                        service: Arc::clone(service),
                    },
                    // The past of a target that was public stays with the service that it had then.
                    is_founder: !known.contains(service) && !public.contains(target),
                    until: None,
                })));
            }
        }

        records
    }

    /// Whether a target once belonged to the service with this present name.
    fn has_left(&self, target: &Arc<str>, service: &Arc<str>, now: Wall) -> bool {
        let first = Key {
            target: Arc::clone(target),
            since: Wall(i64::MIN),
            service: Arc::default(),
        };
        let keys = self.members.range(first..).map(|(key, _)| key);
        let mut own = keys.take_while(|key| key.target == *target);
        own.any(|key| self.name_now(&key.service, key.since, now) == *service)
    }

    /// The present memberships whose latest record is in `month` or earlier.
    pub(super) fn recorded_by(&self, month: Month) -> impl Iterator<Item = Record> {
        let old = self
            .members
            .values()
            .filter(move |(it, latest)| it.until.is_none() && *latest <= month);
        old.map(|(member, _)| Record::Membership(Box::new(member.clone())))
    }
}

/// The new name of each service whose targets have all moved to one other name. If the old name has stayed with
/// other targets, or the new one was in use for other targets, only the targets have moved, unless these services
/// are renamed too.
fn renames(
    before: &Lineup,
    after: &Lineup,
    is_offshoot: impl Fn(&Arc<str>, &Arc<str>) -> bool,
) -> BTreeMap<Arc<str>, Arc<str>> {
    let services = after
        .iter()
        .flat_map(|(service, targets)| targets.iter().map(move |it| (it, service)));
    let services = BTreeMap::from_iter(services);

    let mut moves = BTreeMap::new();
    for (old, targets) in before {
        let mut names = targets.iter().filter_map(|target| services.get(target));
        if let Some(new) = names.next().filter(|new| **new != old)
            && names.all(|other| other == new)
        {
            moves.insert(Arc::clone(old), Arc::clone(new));
        }
    }

    loop {
        let earlier = moves.clone();
        let taken = BTreeSet::from_iter(earlier.values());
        moves.retain(|old, new| {
            let is_given_up = !after.contains_key(old) || taken.contains(old);
            let is_free =
                !before.contains_key(new) || earlier.contains_key(new) || is_offshoot(new, old);
            is_given_up && is_free
        });
        if moves.len() == earlier.len() {
            return moves;
        }
    }
}
