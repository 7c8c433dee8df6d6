//! Applies registry entries and deletions to a view.
//!
//! Entries arrive from reads, watch events and responses to the member's own writes, in any order. For each
//! key, the later revision wins. A response is ignored if the watch has already reached its revision, because
//! applying the response could restore a deleted entry.

use std::collections::{BTreeMap, BTreeSet};

use registry::{Entry, Event, Key, Revision};
use serde::de::DeserializeOwned;

use super::{Records, ReplanTrigger, Versioned, View, is_started};
use crate::protocol::record::{
    GroupSettings, Keys, Lock, MemberRecord, Name, RecordId, StoredLock, StoredMemberRecord,
    Target, Traits, read,
};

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

        // While the read was in flight, responses and events may have delivered later writes.
        for (name, deleted_at) in old.deleted_locks {
            if deleted_at > revision {
                self.remove(&RecordId::Lock(name), deleted_at);
            }
        }
        for (name, lock) in newer_than(old.locks, revision) {
            let started = is_started(&old.unstarted, &name, &lock.value);
            self.put_lock(name, lock, started);
        }
        for (name, target) in newer_than(old.targets, revision) {
            self.put_target(name, target);
        }
        for (name, record) in newer_than(old.cards, revision) {
            let session = record
                .value
                .life
                .and_then(|session| old.sessions.get(&session));
            let traits = session.map_or_else(Traits::default, |(_, traits)| *traits);
            self.put_member(name, record, traits);
        }
        if let Some(round) = old.round.filter(|round| round.revision > revision) {
            replace_if_newer(&mut self.round, round, ReplanTrigger::Nothing);
        }
    }

    /// Forgets the locks that were deleted up to `revision`. The deletions are kept to reject late responses,
    /// so no pending response may be older than `revision`.
    pub(crate) fn forget_deletions(&mut self, revision: Revision) {
        self.deleted_locks.retain(|_, at| *at > revision);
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
            RecordId::Member(name) => {
                with_record(entry, |stored: Versioned<StoredMemberRecord>| {
                    let value = stored.value.record;
                    let revision = stored.revision;
                    self.put_member(name, Versioned { value, revision }, stored.value.traits)
                })
            }
            RecordId::Target(name) => with_record(entry, |record| self.put_target(name, record)),
            RecordId::Lock(name) => with_record(entry, |stored: Versioned<StoredLock>| {
                let value = stored.value.lock;
                let revision = stored.revision;
                self.put_lock(name, Versioned { value, revision }, stored.value.started)
            }),
            RecordId::Lost(name) => with_record(entry, |record| {
                insert_if_newer(&mut self.lost, name, record);
                ReplanTrigger::Lock
            }),
            RecordId::Resource(name) => with_record(entry, |record| {
                insert_if_newer(&mut self.resources, name, record);
                ReplanTrigger::Gain
            }),
            RecordId::Ready(name) => with_record(entry, |record| {
                insert_if_newer(&mut self.ready, name, record);
                ReplanTrigger::Nothing
            }),
            RecordId::Stopped(name) => with_record(entry, |record| {
                insert_if_newer(&mut self.stopped, name, record);
                ReplanTrigger::Nothing
            }),
            RecordId::Drain(name) => {
                self.drained_at.insert(name.clone(), entry.revision);
                self.drained.insert(name);
                ReplanTrigger::Loss
            }
            RecordId::Failing(session, name) => with_record(entry, |record| {
                self.failing
                    .entry(name)
                    .or_default()
                    .insert(session, record);
                ReplanTrigger::Gain
            }),
            RecordId::Silent(session) => with_record(entry, |record| {
                self.silent.insert(session, record);
                ReplanTrigger::Loss
            }),
            RecordId::Floor => with_record(entry, |record| {
                replace_if_newer(&mut self.floor, record, ReplanTrigger::Nothing)
            }),
            RecordId::Lead => with_record(entry, |record| {
                replace_if_newer(&mut self.lead, record, ReplanTrigger::Nothing)
            }),
            RecordId::Round => with_record(entry, |record| {
                replace_if_newer(&mut self.round, record, ReplanTrigger::Nothing)
            }),
            RecordId::Settings => {
                let value = GroupSettings::read(&entry.value);
                let revision = entry.revision;
                replace_if_newer(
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

        let old_session = old.and_then(|old| old.value.life);
        let new_session = record.value.life;
        if let Some(session) = old_session {
            self.sessions.remove(&session);
        }
        if let Some(session) = new_session {
            self.sessions.insert(session, (name.clone(), traits));
        }

        let session_ended = old_session.is_some() && old_session != new_session;
        let trigger = if record.value.leaving || session_ended {
            ReplanTrigger::Loss
        } else {
            ReplanTrigger::Gain
        };
        self.cards.insert(name, record);
        trigger
    }

    fn put_target(&mut self, name: Name, record: Versioned<Target>) -> ReplanTrigger {
        let owner = record.value.to.clone();
        if let Insertion::Stored { replaced } =
            insert_if_newer(&mut self.targets, name.clone(), record)
        {
            if let Some(old) = replaced {
                remove_from_index(&mut self.shares, &old.to, &name);
            }
            self.shares.entry(owner).or_default().insert(name);
        }
        ReplanTrigger::Nothing
    }

    fn put_lock(&mut self, name: Name, record: Versioned<Lock>, started: bool) -> ReplanTrigger {
        let deleted_at = self.deleted_locks.get(&name);
        if deleted_at.is_some_and(|deleted_at| *deleted_at >= record.revision) {
            return ReplanTrigger::Nothing;
        }

        let holder = record.value.holder;
        if let Insertion::Stored { replaced } =
            insert_if_newer(&mut self.locks, name.clone(), record)
        {
            if let Some(old) = replaced {
                self.forget_holder(&name, &old);
            }
            if let Some(session) = holder {
                if !started {
                    self.unstarted
                        .entry(session)
                        .or_default()
                        .insert(name.clone());
                }
                self.held.entry(session).or_default().insert(name);
            }
        }
        ReplanTrigger::Lock
    }

    /// Removes a replaced or deleted lock from the indexes of its holder.
    fn forget_holder(&mut self, name: &Name, lock: &Lock) {
        if let Some(session) = lock.holder {
            remove_from_index(&mut self.held, &session, name);
            remove_from_index(&mut self.unstarted, &session, name);
        }
    }

    /// Applies the deletion of a key at `revision`.
    fn remove(&mut self, id: &RecordId, revision: Revision) -> ReplanTrigger {
        match id {
            RecordId::Member(name) => {
                let removed = remove_unless_newer(&mut self.cards, name, revision);
                if let Some(session) = removed.and_then(|record| record.life) {
                    self.sessions.remove(&session);
                }
                return ReplanTrigger::Loss;
            }
            RecordId::Resource(name) => {
                remove_unless_newer(&mut self.resources, name, revision);
                return ReplanTrigger::Gain;
            }
            RecordId::Target(name) => {
                if let Some(target) = remove_unless_newer(&mut self.targets, name, revision) {
                    remove_from_index(&mut self.shares, &target.to, name);
                }
                return ReplanTrigger::Loss;
            }
            RecordId::Lock(name) => {
                let deleted_at = self.deleted_locks.entry(name.clone()).or_default();
                *deleted_at = revision.max(*deleted_at);
                if let Some(lock) = remove_unless_newer(&mut self.locks, name, revision) {
                    self.forget_holder(name, &lock);
                }
            }
            RecordId::Lost(name) => drop(remove_unless_newer(&mut self.lost, name, revision)),
            RecordId::Ready(name) => drop(remove_unless_newer(&mut self.ready, name, revision)),
            RecordId::Stopped(name) => drop(remove_unless_newer(&mut self.stopped, name, revision)),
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

/// Decodes an entry and passes the record to `put`. Skips an unreadable entry.
fn with_record<T: DeserializeOwned>(
    entry: &Entry,
    put: impl FnOnce(Versioned<T>) -> ReplanTrigger,
) -> ReplanTrigger {
    let revision = entry.revision;
    read(&entry.value).map_or(ReplanTrigger::Nothing, |value| {
        put(Versioned { value, revision })
    })
}

/// The result of [`insert_if_newer`].
enum Insertion<T> {
    /// The stored record is at least as new, and stays.
    Outdated,
    Stored {
        replaced: Option<T>,
    },
}

/// Inserts the record unless the stored one is at least as new.
fn insert_if_newer<T>(records: &mut Records<T>, name: Name, record: Versioned<T>) -> Insertion<T> {
    let known = records.get(&name).map(|known| known.revision);
    if known.is_some_and(|known| known >= record.revision) {
        return Insertion::Outdated;
    }
    let replaced = records.insert(name, record).map(|old| old.value);
    Insertion::Stored { replaced }
}

fn newer_than<T>(
    records: Records<T>,
    revision: Revision,
) -> impl Iterator<Item = (Name, Versioned<T>)> {
    records
        .into_iter()
        .filter(move |(_, record)| record.revision > revision)
}

/// Stores the record and returns `trigger`, unless the stored one is at least as new.
fn replace_if_newer<T>(
    slot: &mut Option<Versioned<T>>,
    record: Versioned<T>,
    trigger: ReplanTrigger,
) -> ReplanTrigger {
    if let Some(old) = slot
        && old.revision >= record.revision
    {
        return ReplanTrigger::Nothing;
    }
    *slot = Some(record);
    trigger
}

/// Removes a record that was deleted at `revision`, unless it was written again later.
fn remove_unless_newer<T>(records: &mut Records<T>, name: &Name, revision: Revision) -> Option<T> {
    if records.get(name)?.revision > revision {
        return None;
    }
    records.remove(name).map(|record| record.value)
}

fn remove_from_index<K: Ord>(index: &mut BTreeMap<K, BTreeSet<Name>>, key: &K, name: &Name) {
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
    use crate::protocol::SessionId;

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
