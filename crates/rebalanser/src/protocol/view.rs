//! A member's local copy of the keys that all members watch.
//!
//! Entries arrive from reads, watch events and responses to the member's own writes, in any order.
//! The later revision wins. A response that is older than the watch is ignored, because it could
//! restore a deleted entry.

use std::collections::{BTreeMap, BTreeSet};

use registry::{Entry, Event, Key, Revision};
use serde::de::DeserializeOwned;

use super::record::{
    Card, Charter, Failing, Floor, Keys, Lead, Life, Lock, Name, Place, Ready, Resource, Round,
    Silent, StoredCard, Target, read,
};

/// A record with the revision of its last write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seen<T> {
    /// The record.
    pub value: T,
    /// The revision of its last write.
    pub revision: Revision,
}

type Book<T> = BTreeMap<Name, Seen<T>>;

/// Whether a change requires the coordinator to plan again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Touched {
    /// It does not.
    #[default]
    Nothing,
    /// Only if moves are waiting for other moves to finish.
    Lock,
    /// There are new resources or members.
    Gain,
    /// A resource may have lost its owner.
    Loss,
}

/// A snapshot of a group's state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct View {
    /// The group's settings.
    pub charter: Option<Seen<Charter>>,
    /// The coordinator.
    pub lead: Option<Seen<Lead>>,
    /// The number of the latest plan, for the barrier strategies.
    pub round: Option<Seen<Round>>,
    /// The members, by name.
    pub cards: Book<Card>,
    /// The resources, by name.
    pub resources: Book<Resource>,
    /// The planned owner of each resource.
    pub targets: Book<Target>,
    /// The lock of each resource, which names its current holder.
    pub locks: Book<Lock>,
    /// The member that has prepared for each resource.
    pub(crate) ready: Book<Ready>,
    /// The names of the drained members.
    pub drained: BTreeSet<Name>,
    /// When each of those was drained.
    pub(crate) drained_at: BTreeMap<Name, Revision>,
    /// The last round for which each member has stopped.
    pub(crate) stopped: Book<Round>,
    pub(crate) floor: Option<Seen<Floor>>,
    pub(crate) silent: BTreeMap<Life, Seen<Silent>>,
    /// The sessions on which each resource keeps failing.
    pub(crate) failing: BTreeMap<Name, BTreeMap<Life, Seen<Failing>>>,
    /// When locks were deleted, for as long as an older version of one may still arrive. Such a version could name
    /// this member as the holder.
    deleted_locks: BTreeMap<Name, Revision>,
    floor_readers: BTreeSet<Life>,
    lives: BTreeMap<Life, Name>,
    /// Targets by member, and locks by holder.
    shares: BTreeMap<Name, BTreeSet<Name>>,
    held: BTreeMap<Life, BTreeSet<Name>>,
    /// The view is complete up to this revision.
    told: Revision,
}

impl View {
    /// Builds a view from the entries of a registry read.
    #[must_use]
    pub fn of(keys: &Keys, entries: &[Entry]) -> Self {
        let mut view = Self::default();
        for entry in entries {
            view.put(keys, entry);
        }
        view
    }

    /// Applies a snapshot taken at `revision`, and keeps later writes.
    pub(crate) fn renew(&mut self, keys: &Keys, entries: &[Entry], revision: Revision) {
        let old = std::mem::replace(self, Self::of(keys, entries));
        self.told = revision;
        let newer = |at: &Revision| *at > revision;
        for (name, at) in old.deleted_locks.into_iter().filter(|(_, at)| newer(at)) {
            self.remove(&Place::Lock(name), at);
        }
        for (name, seen) in old.locks.into_iter().filter(|(_, s)| newer(&s.revision)) {
            self.put_lock(name, seen);
        }
        for (name, seen) in old.targets.into_iter().filter(|(_, s)| newer(&s.revision)) {
            self.put_target(name, seen);
        }
        for (name, seen) in old.cards.into_iter().filter(|(_, s)| newer(&s.revision)) {
            self.put_card(name, seen);
        }
        if let Some(round) = old.round.filter(|seen| newer(&seen.revision)) {
            replace(&mut self.round, round, Touched::Nothing);
        }
    }

    /// Forgets deletions that no response can undo any more, because all responses show `revision` or later.
    pub(crate) fn forget_deletions(&mut self, revision: Revision) {
        self.deleted_locks.retain(|_, at| *at > revision);
    }

    /// The largest token of any deleted lock.
    pub(crate) fn floor(&self) -> u64 {
        self.floor.as_ref().map_or(0, |floor| floor.value.token)
    }

    pub(crate) fn reads_floor(&self, life: Life) -> bool {
        self.floor_readers.contains(&life)
    }

    /// Whether every member respects the token floor.
    pub(crate) fn all_read_floor(&self) -> bool {
        self.floor_readers.len() == self.lives.len()
    }

    /// The latest revision that reading or the watch has shown.
    pub(crate) const fn told(&self) -> Revision {
        self.told
    }

    /// Returns whether a session is in the group.
    #[must_use]
    pub fn lives(&self, life: Life) -> bool {
        self.lives.contains_key(&life)
    }

    /// Returns the member name of a session.
    #[must_use]
    pub fn name_of(&self, life: Life) -> Option<&Name> {
        self.lives.get(&life)
    }

    /// The sessions of the live members, in the same order on every member.
    pub(crate) fn ranks(&self) -> impl Iterator<Item = Life> {
        self.lives.keys().copied()
    }

    /// Returns the resources that the plan assigns to a member.
    pub fn share_of(&self, name: &str) -> impl Iterator<Item = &Name> {
        self.shares.get(name).into_iter().flatten()
    }

    pub(crate) fn share_size(&self, name: &str) -> usize {
        self.shares.get(name).map_or(0, BTreeSet::len)
    }

    /// How many resources are not [served](Self::is_served), without visiting each. A removed resource that is still
    /// stopping hides an unserved one for that long.
    pub(crate) fn unserved(&self) -> usize {
        let held = self
            .lives
            .keys()
            .filter(|life| !self.silent.contains_key(life))
            .filter_map(|life| self.held.get(life));
        let held: usize = held.map(BTreeSet::len).sum();
        let fails = |name: &&Name| self.holder(name).is_some() && !self.is_served(name);
        let failing = self.failing.keys().filter(fails).count();
        self.resources.len().saturating_sub(held - failing)
    }

    /// Returns the resources whose locks a session holds.
    pub fn held_by(&self, life: Life) -> impl Iterator<Item = &Name> {
        self.held.get(&life).into_iter().flatten()
    }

    /// Applies a watch event.
    pub(crate) fn note(&mut self, keys: &Keys, event: &Event) -> Touched {
        self.told = self.told.max(event.revision());
        match event {
            Event::Put(entry) => self.put(keys, entry),
            Event::Deleted { key, revision } => match keys.place(key) {
                Some(place) => self.remove(&place, *revision),
                None => Touched::Nothing,
            },
        }
    }

    /// Applies the state of a key at `revision`, taken from the response to a write.
    pub(crate) fn learn(
        &mut self,
        keys: &Keys,
        key: &Key,
        entry: Option<&Entry>,
        revision: Revision,
    ) -> Touched {
        if revision <= self.told {
            return Touched::Nothing;
        }
        match (entry, keys.place(key)) {
            (Some(entry), _) => self.put(keys, entry),
            (None, Some(place)) => self.remove(&place, revision),
            (None, None) => Touched::Nothing,
        }
    }

    /// Applies one entry. An unreadable entry counts as absent, unless it is the charter.
    fn put(&mut self, keys: &Keys, entry: &Entry) -> Touched {
        let Some(place) = keys.place(&entry.key) else {
            return Touched::Nothing;
        };
        match place {
            Place::Card(name) => with(entry, |stored: Seen<StoredCard>| {
                let (value, revision) = (stored.value.card, stored.revision);
                let reader = value.life.filter(|_| stored.value.reads_floor);
                let touched = self.put_card(name, Seen { value, revision });
                let reader = reader.filter(|life| self.lives.contains_key(life));
                self.floor_readers.extend(reader);
                touched
            }),
            Place::Target(name) => with(entry, |seen| self.put_target(name, seen)),
            Place::Lock(name) => with(entry, |seen| self.put_lock(name, seen)),
            Place::Resource(name) => with(entry, |seen| {
                insert(&mut self.resources, name, seen);
                Touched::Gain
            }),
            Place::Ready(name) => with(entry, |seen| {
                insert(&mut self.ready, name, seen);
                Touched::Nothing
            }),
            Place::Stopped(name) => with(entry, |seen| {
                insert(&mut self.stopped, name, seen);
                Touched::Nothing
            }),
            Place::Drain(name) => {
                self.drained_at.insert(name.clone(), entry.revision);
                self.drained.insert(name);
                Touched::Loss
            }
            Place::Failing(life, name) => with(entry, |seen| {
                self.failing.entry(name).or_default().insert(life, seen);
                Touched::Gain
            }),
            Place::Silent(life) => with(entry, |seen| {
                self.silent.insert(life, seen);
                Touched::Loss
            }),
            Place::Floor => with(entry, |seen| {
                replace(&mut self.floor, seen, Touched::Nothing)
            }),
            Place::Lead => with(entry, |seen| {
                replace(&mut self.lead, seen, Touched::Nothing)
            }),
            Place::Round => with(entry, |seen| {
                replace(&mut self.round, seen, Touched::Nothing)
            }),
            Place::Charter => {
                let (value, revision) = (Charter::read(&entry.value), entry.revision);
                replace(&mut self.charter, Seen { value, revision }, Touched::Gain)
            }
        }
    }

    fn put_card(&mut self, name: Name, seen: Seen<Card>) -> Touched {
        let old = self.cards.get(&name);
        if old.is_some_and(|old| old.revision >= seen.revision) {
            return Touched::Nothing;
        }
        let was = old.and_then(|old| old.value.life);
        let is = seen.value.life;
        if let Some(life) = was {
            self.lives.remove(&life);
            self.floor_readers.remove(&life);
        }
        if let Some(life) = is {
            self.lives.insert(life, name.clone());
        }
        let lost = seen.value.leaving || (was.is_some() && was != is);
        self.cards.insert(name, seen);
        if lost { Touched::Loss } else { Touched::Gain }
    }

    fn put_target(&mut self, name: Name, seen: Seen<Target>) -> Touched {
        let to = seen.value.to.clone();
        let (newer, old) = insert(&mut self.targets, name.clone(), seen);
        if newer {
            if let Some(old) = old {
                forget(&mut self.shares, &old.value.to, &name);
            }
            self.shares.entry(to).or_default().insert(name);
        }
        Touched::Nothing
    }

    fn put_lock(&mut self, name: Name, seen: Seen<Lock>) -> Touched {
        if self.deleted_locks.get(&name) >= Some(&seen.revision) {
            return Touched::Nothing;
        }
        let holder = seen.value.holder;
        let (newer, old) = insert(&mut self.locks, name.clone(), seen);
        if newer {
            if let Some(life) = old.and_then(|old| old.value.holder) {
                forget(&mut self.held, &life, &name);
            }
            if let Some(life) = holder {
                self.held.entry(life).or_default().insert(name);
            }
        }
        Touched::Lock
    }

    fn remove(&mut self, place: &Place, revision: Revision) -> Touched {
        match place {
            Place::Card(name) => {
                if let Some(life) = take(&mut self.cards, name, revision).and_then(|c| c.life) {
                    self.lives.remove(&life);
                    self.floor_readers.remove(&life);
                }
                return Touched::Loss;
            }
            Place::Resource(name) => {
                take(&mut self.resources, name, revision);
                return Touched::Gain;
            }
            Place::Target(name) => {
                if let Some(target) = take(&mut self.targets, name, revision) {
                    forget(&mut self.shares, &target.to, name);
                }
                return Touched::Loss;
            }
            Place::Lock(name) => {
                let at = self.deleted_locks.entry(name.clone()).or_default();
                *at = revision.max(*at);
                if let Some(life) = take(&mut self.locks, name, revision).and_then(|l| l.holder) {
                    forget(&mut self.held, &life, name);
                }
            }
            Place::Ready(name) => drop(take(&mut self.ready, name, revision)),
            Place::Stopped(name) => drop(take(&mut self.stopped, name, revision)),
            Place::Drain(name) => {
                self.drained.remove(name);
                self.drained_at.remove(name);
                return Touched::Gain;
            }
            Place::Failing(life, name) => {
                let marks = self.failing.entry(name.clone()).or_default();
                marks.remove(life);
                if marks.is_empty() {
                    self.failing.remove(name);
                }
                return Touched::Gain;
            }
            Place::Silent(life) => {
                self.silent.remove(life);
                return Touched::Gain;
            }
            Place::Floor => drop(self.floor.take_if(|floor| floor.revision <= revision)),
            Place::Lead => self.lead = None,
            Place::Round => self.round = None,
            Place::Charter => self.charter = None,
        }
        Touched::Nothing
    }
}

fn with<T: DeserializeOwned>(entry: &Entry, put: impl FnOnce(Seen<T>) -> Touched) -> Touched {
    let revision = entry.revision;
    read(&entry.value).map_or(Touched::Nothing, |value| put(Seen { value, revision }))
}

/// Inserts the record if it is newer. Returns whether it was, and the previous record.
fn insert<T>(book: &mut Book<T>, name: Name, seen: Seen<T>) -> (bool, Option<Seen<T>>) {
    let known = book.get(&name).map(|known| known.revision);
    if known.is_some_and(|known| known >= seen.revision) {
        return (false, None);
    }
    (true, book.insert(name, seen))
}

fn replace<T>(at: &mut Option<Seen<T>>, seen: Seen<T>, touched: Touched) -> Touched {
    if at.as_ref().is_some_and(|old| old.revision >= seen.revision) {
        return Touched::Nothing;
    }
    *at = Some(seen);
    touched
}

fn take<T>(book: &mut Book<T>, name: &Name, revision: Revision) -> Option<T> {
    if book.get(name)?.revision > revision {
        return None;
    }
    book.remove(name).map(|seen| seen.value)
}

fn forget<K: Ord>(index: &mut BTreeMap<K, BTreeSet<Name>>, key: &K, name: &Name) {
    if let Some(names) = index.get_mut(key) {
        names.remove(name);
        if names.is_empty() {
            index.remove(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_read_or_watch_does_not_restore_a_deleted_lock() {
        let keys = Keys::new("g");
        let held = Entry {
            key: keys.lock("a"),
            value: br#"{"holder":"00000000000000aa","token":1}"#[..].into(),
            revision: Revision(3),
        };
        let mut view = View::default();
        view.learn(&keys, &held.key, None, Revision(8));
        view.note(&keys, &Event::Put(held.clone()));
        assert_eq!(view.held_by(Life(0xaa)).count(), 0);
        view.renew(&keys, &[held], Revision(5));
        assert_eq!(view.held_by(Life(0xaa)).count(), 0);
    }

    #[test]
    fn a_late_answer_brings_nothing_back_that_was_deleted_since() {
        let keys = Keys::new("g");
        let key = keys.at(&Place::Card("ann".into()));
        let ann = Entry {
            key: key.clone(),
            value: br#"{"life":"00000000000000aa","share":1}"#[..].into(),
            revision: Revision(3),
        };
        let mut view = View::of(&keys, std::slice::from_ref(&ann));
        let revision = Revision(8);
        let key = key.clone();
        view.note(&keys, &Event::Deleted { key, revision });
        view.learn(&keys, &ann.key, Some(&ann), Revision(7));
        assert!(!view.lives(Life(0xaa)));
        view.learn(&keys, &ann.key, Some(&ann), Revision(9));
        assert!(view.lives(Life(0xaa)), "she is there at a later revision");
    }
}
