//! A member's local copy of the keys that all members watch.
//!
//! Entries arrive from reads, watch events and responses to the member's own writes, in any order. For each
//! key, the later revision wins. A response is ignored if the watch has already reached its revision, because
//! applying the response could restore a deleted entry.

use std::collections::{BTreeMap, BTreeSet};

use registry::{Entry, Event, Key, Revision};
use serde::de::DeserializeOwned;

use super::record::{
    Failing, Floor, GroupSettings, Keys, Lead, Lock, MemberRecord, Name, Ready, RecordId, Resource,
    Round, SessionId, Silent, StoredLock, StoredMemberRecord, Target, Traits, read,
};

/// A record with the revision of its last write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Versioned<T> {
    /// The record.
    pub value: T,
    /// The revision of its last write.
    pub revision: Revision,
}

type Records<T> = BTreeMap<Name, Versioned<T>>;

/// Whether a change requires the coordinator to plan again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ReplanTrigger {
    #[default]
    Nothing,
    /// A lock, or another record that may become unused, changed. A new plan is needed only if some resources are waiting for others to move first.
    Lock,
    /// The group has changed, but no resource has lost its owner. For example, a member has joined.
    Gain,
    /// A resource may have lost its owner.
    Loss,
}

/// A snapshot of a group's state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct View {
    /// The group's settings.
    pub charter: Option<Versioned<GroupSettings>>,
    /// The coordinator.
    pub lead: Option<Versioned<Lead>>,
    /// The number of the latest plan. Only the strategies that stop all work at each new plan use this
    /// number.
    pub round: Option<Versioned<Round>>,
    /// The member records, by member name.
    pub cards: Records<MemberRecord>,
    /// The resources, by name.
    pub resources: Records<Resource>,
    /// The planned owner of each resource.
    pub targets: Records<Target>,
    /// The lock of each resource, which names its current holder.
    pub locks: Records<Lock>,
    /// For each resource that is about to move, the next owner's report that it is ready to take over.
    pub(crate) ready: Records<Ready>,
    /// The names of the drained members.
    pub drained: BTreeSet<Name>,
    /// The revision at which each member in `drained` was drained.
    pub(crate) drained_at: BTreeMap<Name, Revision>,
    /// For each member, the latest plan number (see `round`) for which it has reported its work as stopped.
    pub(crate) stopped: Records<Round>,
    pub(crate) floor: Option<Versioned<Floor>>,
    pub(crate) silent: BTreeMap<SessionId, Versioned<Silent>>,
    /// For each resource, the sessions in which the resource's work keeps failing.
    pub(crate) failing: BTreeMap<Name, BTreeMap<SessionId, Versioned<Failing>>>,
    /// The resources that members have recorded as lost. Some may have been added again.
    pub(crate) lost: Records<Resource>,
    /// The resources whose locks each session holds without having acknowledged the start.
    unstarted: BTreeMap<SessionId, BTreeSet<Name>>,
    /// The revision at which each lock was deleted. Without this entry, a late response could restore an
    /// older version of the lock, which might name this member as the holder.
    deleted_locks: BTreeMap<Name, Revision>,
    sessions: BTreeMap<SessionId, (Name, Traits)>,
    /// The resources that the plan assigns to each member.
    shares: BTreeMap<Name, BTreeSet<Name>>,
    /// The resources whose locks each session holds.
    held: BTreeMap<SessionId, BTreeSet<Name>>,
    /// The view is complete up to this revision.
    synced_revision: Revision,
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

    /// Replaces the view with a snapshot taken at `revision`, but keeps the writes made after that revision.
    pub(crate) fn apply_snapshot(&mut self, snapshot: Self, revision: Revision) {
        let old = std::mem::replace(self, snapshot);
        self.synced_revision = revision;
        let newer = |at: &Revision| *at > revision;
        for (name, at) in old.deleted_locks.into_iter().filter(|(_, at)| newer(at)) {
            self.remove(&RecordId::Lock(name), at);
        }
        for (name, record) in old.locks.into_iter().filter(|(_, s)| newer(&s.revision)) {
            let started = is_started(&old.unstarted, &name, &record.value);
            self.put_lock(name, record, started);
        }
        for (name, record) in old.targets.into_iter().filter(|(_, s)| newer(&s.revision)) {
            self.put_target(name, record);
        }
        for (name, record) in old.cards.into_iter().filter(|(_, s)| newer(&s.revision)) {
            let session = record.value.life.and_then(|it| old.sessions.get(&it));
            self.put_member(
                name,
                record,
                session.map_or_else(Traits::default, |it| it.1),
            );
        }
        if let Some(round) = old.round.filter(|record| newer(&record.revision)) {
            replace(&mut self.round, round, ReplanTrigger::Nothing);
        }
    }

    /// Forgets the locks that were deleted up to `revision`. The deletions are kept to reject late responses,
    /// so no pending response may be older than `revision`.
    pub(crate) fn forget_deletions(&mut self, revision: Revision) {
        self.deleted_locks.retain(|_, at| *at > revision);
    }

    /// Returns the largest fencing token of any deleted lock. New locks get a token above this floor.
    pub(crate) fn floor(&self) -> u64 {
        self.floor.as_ref().map_or(0, |floor| floor.value.token)
    }

    /// Returns the largest fencing token that the group has issued.
    pub(crate) fn largest_token(&self) -> u64 {
        let tokens = self.locks.values().map(|lock| lock.value.token);
        tokens.fold(self.floor(), u64::max)
    }

    pub(crate) fn reads_floor(&self, session: SessionId) -> bool {
        self.traits(session).reads_floor
    }

    /// The hash of the list of resources that a session declares.
    pub(crate) fn declaration(&self, session: SessionId) -> Option<u64> {
        self.traits(session).declares
    }

    pub(crate) fn traits(&self, session: SessionId) -> Traits {
        (self.sessions.get(&session)).map_or_else(Traits::default, |it| it.1)
    }

    /// Whether the holder of the resource's lock has acknowledged the start.
    pub(crate) fn is_started(&self, resource: &str) -> bool {
        let lock = self.locks.get(resource);
        lock.is_none_or(|seen| is_started(&self.unstarted, resource, &seen.value))
    }

    /// Returns whether every member gives new locks a token above [`Self::floor()`]. Members that run version
    /// 0.1.0 ignore the floor.
    pub(crate) fn all_read_floor(&self) -> bool {
        self.sessions.values().all(|(_, it)| it.reads_floor)
    }

    /// The latest revision that a full read or a watch event has delivered.
    pub(crate) const fn synced_revision(&self) -> Revision {
        self.synced_revision
    }

    /// Returns whether a session is in the group.
    #[must_use]
    pub fn has_session(&self, session: SessionId) -> bool {
        self.sessions.contains_key(&session)
    }

    /// Returns the member name of a session.
    #[must_use]
    pub fn name_of(&self, session: SessionId) -> Option<&Name> {
        self.sessions.get(&session).map(|(name, _)| name)
    }

    /// Returns the sessions of the live members, sorted by id so that every member ranks them the same way.
    pub(crate) fn ranks(&self) -> impl Iterator<Item = SessionId> {
        self.sessions.keys().copied()
    }

    /// Returns the resources that the plan assigns to a member.
    pub fn share_of(&self, name: &str) -> impl Iterator<Item = &Name> {
        self.shares.get(name).into_iter().flatten()
    }

    pub(crate) fn share_size(&self, name: &str) -> usize {
        self.shares.get(name).map_or(0, BTreeSet::len)
    }

    /// The number of resources that are not [served](Self::is_served), computed without visiting each
    /// resource. A removed resource whose work is still stopping makes the result too low by one.
    pub(crate) fn unserved(&self) -> usize {
        let held = self
            .sessions
            .keys()
            .filter(|session| !self.silent.contains_key(session))
            .filter_map(|session| self.held.get(session));
        let held: usize = held.map(BTreeSet::len).sum();
        let fails = |name: &&Name| self.holder(name).is_some() && !self.is_served(name);
        let unstarted = (self.unstarted.iter()).filter(|(it, _)| self.traits(**it).acknowledges);
        let unstarted = unstarted.flat_map(|(_, names)| names);
        let suspects = BTreeSet::from_iter(unstarted.chain(self.failing.keys()));
        let failing = suspects.into_iter().filter(fails).count();
        self.resources.len().saturating_sub(held - failing)
    }

    /// Returns the resources whose locks a session holds.
    pub fn held_by(&self, session: SessionId) -> impl Iterator<Item = &Name> {
        self.held.get(&session).into_iter().flatten()
    }

    pub(crate) fn apply_event(&mut self, keys: &Keys, event: &Event) -> ReplanTrigger {
        self.synced_revision = self.synced_revision.max(event.revision());
        match event {
            Event::Put(entry) => self.put(keys, entry),
            Event::Deleted { key, revision } => match keys.parse(key) {
                Some(id) => self.remove(&id, *revision),
                None => ReplanTrigger::Nothing,
            },
        }
    }

    /// Applies the state of a key at `revision`, taken from the response to a write.
    pub(crate) fn apply_response(
        &mut self,
        keys: &Keys,
        key: &Key,
        entry: Option<&Entry>,
        revision: Revision,
    ) -> ReplanTrigger {
        if revision <= self.synced_revision {
            return ReplanTrigger::Nothing;
        }
        match (entry, keys.parse(key)) {
            (Some(entry), _) => self.put(keys, entry),
            (None, Some(id)) => self.remove(&id, revision),
            (None, None) => ReplanTrigger::Nothing,
        }
    }

    /// Stores one registry entry in the view. Skips an unreadable record, unless it is the group's settings.
    fn put(&mut self, keys: &Keys, entry: &Entry) -> ReplanTrigger {
        let Some(id) = keys.parse(&entry.key) else {
            return ReplanTrigger::Nothing;
        };
        match id {
            RecordId::Member(name) => with(entry, |stored: Versioned<StoredMemberRecord>| {
                let value = stored.value.record;
                let revision = stored.revision;
                self.put_member(name, Versioned { value, revision }, stored.value.traits)
            }),
            RecordId::Target(name) => with(entry, |record| self.put_target(name, record)),
            RecordId::Lock(name) => with(entry, |stored: Versioned<StoredLock>| {
                let value = stored.value.lock;
                let revision = stored.revision;
                self.put_lock(name, Versioned { value, revision }, stored.value.started)
            }),
            RecordId::Lost(name) => with(entry, |record| {
                insert(&mut self.lost, name, record);
                ReplanTrigger::Lock
            }),
            RecordId::Resource(name) => with(entry, |record| {
                insert(&mut self.resources, name, record);
                ReplanTrigger::Gain
            }),
            RecordId::Ready(name) => with(entry, |record| {
                insert(&mut self.ready, name, record);
                ReplanTrigger::Nothing
            }),
            RecordId::Stopped(name) => with(entry, |record| {
                insert(&mut self.stopped, name, record);
                ReplanTrigger::Nothing
            }),
            RecordId::Drain(name) => {
                self.drained_at.insert(name.clone(), entry.revision);
                self.drained.insert(name);
                ReplanTrigger::Loss
            }
            RecordId::Failing(session, name) => with(entry, |record| {
                self.failing
                    .entry(name)
                    .or_default()
                    .insert(session, record);
                ReplanTrigger::Gain
            }),
            RecordId::Silent(session) => with(entry, |record| {
                self.silent.insert(session, record);
                ReplanTrigger::Loss
            }),
            RecordId::Floor => with(entry, |record| {
                replace(&mut self.floor, record, ReplanTrigger::Nothing)
            }),
            RecordId::Lead => with(entry, |record| {
                replace(&mut self.lead, record, ReplanTrigger::Nothing)
            }),
            RecordId::Round => with(entry, |record| {
                replace(&mut self.round, record, ReplanTrigger::Nothing)
            }),
            RecordId::Settings => {
                let value = GroupSettings::read(&entry.value);
                let revision = entry.revision;
                replace(
                    &mut self.charter,
                    Versioned { value, revision },
                    ReplanTrigger::Gain,
                )
            }
        }
    }

    fn put_member(
        &mut self,
        name: Name,
        record: Versioned<MemberRecord>,
        traits: Traits,
    ) -> ReplanTrigger {
        let old = self.cards.get(&name);
        if old.is_some_and(|old| old.revision >= record.revision) {
            return ReplanTrigger::Nothing;
        }
        let was = old.and_then(|old| old.value.life);
        let is = record.value.life;
        if let Some(session) = was {
            self.sessions.remove(&session);
        }
        if let Some(session) = is {
            self.sessions.insert(session, (name.clone(), traits));
        }
        let lost = record.value.leaving || (was.is_some() && was != is);
        self.cards.insert(name, record);
        if lost {
            ReplanTrigger::Loss
        } else {
            ReplanTrigger::Gain
        }
    }

    fn put_target(&mut self, name: Name, record: Versioned<Target>) -> ReplanTrigger {
        let to = record.value.to.clone();
        let (newer, old) = insert(&mut self.targets, name.clone(), record);
        if newer {
            if let Some(old) = old {
                forget(&mut self.shares, &old.value.to, &name);
            }
            self.shares.entry(to).or_default().insert(name);
        }
        ReplanTrigger::Nothing
    }

    fn put_lock(&mut self, name: Name, record: Versioned<Lock>, started: bool) -> ReplanTrigger {
        if self.deleted_locks.get(&name) >= Some(&record.revision) {
            return ReplanTrigger::Nothing;
        }
        let holder = record.value.holder;
        let (newer, old) = insert(&mut self.locks, name.clone(), record);
        if newer {
            if let Some(session) = old.and_then(|old| old.value.holder) {
                forget(&mut self.held, &session, &name);
                forget(&mut self.unstarted, &session, &name);
            }
            if let Some(session) = holder {
                if !started {
                    (self.unstarted.entry(session).or_default()).insert(name.clone());
                }
                self.held.entry(session).or_default().insert(name);
            }
        }
        ReplanTrigger::Lock
    }

    fn remove(&mut self, id: &RecordId, revision: Revision) -> ReplanTrigger {
        match id {
            RecordId::Member(name) => {
                if let Some(session) = take(&mut self.cards, name, revision).and_then(|c| c.life) {
                    self.sessions.remove(&session);
                }
                return ReplanTrigger::Loss;
            }
            RecordId::Resource(name) => {
                take(&mut self.resources, name, revision);
                return ReplanTrigger::Gain;
            }
            RecordId::Target(name) => {
                if let Some(target) = take(&mut self.targets, name, revision) {
                    forget(&mut self.shares, &target.to, name);
                }
                return ReplanTrigger::Loss;
            }
            RecordId::Lock(name) => {
                let at = self.deleted_locks.entry(name.clone()).or_default();
                *at = revision.max(*at);
                if let Some(session) = take(&mut self.locks, name, revision).and_then(|l| l.holder)
                {
                    forget(&mut self.held, &session, name);
                    forget(&mut self.unstarted, &session, name);
                }
            }
            RecordId::Lost(name) => drop(take(&mut self.lost, name, revision)),
            RecordId::Ready(name) => drop(take(&mut self.ready, name, revision)),
            RecordId::Stopped(name) => drop(take(&mut self.stopped, name, revision)),
            RecordId::Drain(name) => {
                self.drained.remove(name);
                self.drained_at.remove(name);
                return ReplanTrigger::Gain;
            }
            RecordId::Failing(session, name) => {
                let marks = self.failing.entry(name.clone()).or_default();
                marks.remove(session);
                if marks.is_empty() {
                    self.failing.remove(name);
                }
                return ReplanTrigger::Gain;
            }
            RecordId::Silent(session) => {
                self.silent.remove(session);
                return ReplanTrigger::Gain;
            }
            RecordId::Floor => drop(self.floor.take_if(|floor| floor.revision <= revision)),
            RecordId::Lead => self.lead = None,
            RecordId::Round => self.round = None,
            RecordId::Settings => self.charter = None,
        }
        ReplanTrigger::Nothing
    }
}

fn is_started(unstarted: &BTreeMap<SessionId, BTreeSet<Name>>, name: &str, lock: &Lock) -> bool {
    let of_holder = lock.holder.and_then(|session| unstarted.get(&session));
    of_holder.is_none_or(|names| !names.contains(name))
}

fn with<T: DeserializeOwned>(
    entry: &Entry,
    put: impl FnOnce(Versioned<T>) -> ReplanTrigger,
) -> ReplanTrigger {
    let revision = entry.revision;
    read(&entry.value).map_or(ReplanTrigger::Nothing, |value| {
        put(Versioned { value, revision })
    })
}

/// Inserts the record unless the stored one is at least as new. Returns (was inserted, replaced record).
fn insert<T>(
    records: &mut Records<T>,
    name: Name,
    record: Versioned<T>,
) -> (bool, Option<Versioned<T>>) {
    let known = records.get(&name).map(|known| known.revision);
    if known.is_some_and(|known| known >= record.revision) {
        return (false, None);
    }
    (true, records.insert(name, record))
}

fn replace<T>(
    at: &mut Option<Versioned<T>>,
    record: Versioned<T>,
    trigger: ReplanTrigger,
) -> ReplanTrigger {
    if at
        .as_ref()
        .is_some_and(|old| old.revision >= record.revision)
    {
        return ReplanTrigger::Nothing;
    }
    *at = Some(record);
    trigger
}

fn take<T>(records: &mut Records<T>, name: &Name, revision: Revision) -> Option<T> {
    if records.get(name)?.revision > revision {
        return None;
    }
    records.remove(name).map(|record| record.value)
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
    fn a_late_watch_event_or_snapshot_does_not_restore_a_deleted_lock() {
        let keys = Keys::new("g");
        let held = Entry {
            key: keys.lock("a"),
            value: br#"{"holder":"00000000000000aa","token":1}"#[..].into(),
            revision: Revision(3),
        };
        let mut view = View::default();
        view.apply_response(&keys, &held.key, None, Revision(8));
        view.apply_event(&keys, &Event::Put(held.clone()));
        assert_eq!(view.held_by(SessionId(0xaa)).count(), 0);
        view.apply_snapshot(View::of(&keys, &[held]), Revision(5));
        assert_eq!(view.held_by(SessionId(0xaa)).count(), 0);
    }

    #[test]
    fn a_late_response_does_not_restore_a_deleted_record() {
        let keys = Keys::new("g");
        let key = keys.at(&RecordId::Member("ann".into()));
        let ann = Entry {
            key: key.clone(),
            value: br#"{"life":"00000000000000aa","share":1}"#[..].into(),
            revision: Revision(3),
        };
        let mut view = View::of(&keys, std::slice::from_ref(&ann));
        let revision = Revision(8);
        let key = key.clone();
        view.apply_event(&keys, &Event::Deleted { key, revision });
        view.apply_response(&keys, &ann.key, Some(&ann), Revision(7));
        assert!(!view.has_session(SessionId(0xaa)));
        view.apply_response(&keys, &ann.key, Some(&ann), Revision(9));
        assert!(
            view.has_session(SessionId(0xaa)),
            "a later revision restores the record"
        );
    }
}
