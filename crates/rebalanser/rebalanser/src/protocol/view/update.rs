//! Applies registry entries and deletions to a view.
//!
//! Entries arrive from reads, watch events and responses to the member's own writes, in any order.
//! For each key, the later revision wins. A response is ignored if the watch has already reached
//! its revision, because applying the response could restore a deleted entry.

use std::collections::{BTreeMap, BTreeSet};

use registry::{Entry, Event, Key, Revision};
use serde::de::DeserializeOwned;

use super::{Records, ReplanTrigger, Versioned, View, is_started};
use crate::protocol::record::{
    GroupSettings, Keys, Lock, MemberRecord, Name, RecordId, SessionId, StoredLock,
    StoredMemberRecord, Target, Traits, read,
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

    /// Replaces the view with a snapshot taken at `revision`.
    ///
    /// While the snapshot was being read, the old view may have received later writes. Those that
    /// decide who owns a resource are kept, so that ownership never goes back in time. The rest are
    /// dropped, and the next watch delivers them again.
    pub(crate) fn apply_snapshot(&mut self, snapshot: Self, revision: Revision) {
        let old = std::mem::replace(self, snapshot);
        self.synced_revision = revision;

        for (name, deleted_at) in old.deleted_locks {
            if deleted_at > revision {
                self.remove_lock(&name, deleted_at);
            }
        }
        for (name, lock) in newer_than(old.locks, revision) {
            // The view keeps a lock's `started` flag in a separate index, so carry it over too.
            let started = is_started(&old.unstarted, &name, &lock.value);
            self.put_lock(name, lock, started);
        }
        for (name, assignment) in newer_than(old.targets, revision) {
            self.put_target(name, assignment);
        }
        for (name, member_record) in newer_than(old.cards, revision) {
            let traits = traits_of(&old.sessions, &member_record.value);
            self.put_member(name, member_record, traits);
        }
        if let Some(round) = old.round.filter(|round| round.revision > revision) {
            insert_single_if_newer(&mut self.round, round);
        }
    }

    /// Forgets the locks that were deleted up to `revision`. The deletions are kept to reject late
    /// responses, so no pending response may be older than `revision`.
    pub(crate) fn forget_deletions_up_to(&mut self, revision: Revision) {
        self.deleted_locks.retain(|_, at| *at > revision);
    }

    /// Applies one event of the watch, and returns how urgently it calls for a new plan.
    pub(crate) fn apply_event(&mut self, keys: &Keys, event: &Event) -> ReplanTrigger {
        self.synced_revision = self.synced_revision.max(event.revision());
        match event {
            Event::Put(entry) => self.put(keys, entry),
            Event::Deleted { key, revision } => self.remove_key(keys, key, *revision),
        }
    }

    /// Applies the state of a key at `revision`, taken from the response to a write. `entry` is
    /// `None` if the key was absent. Returns how urgently the change calls for a new plan.
    pub(crate) fn apply_response(
        &mut self,
        keys: &Keys,
        key: &Key,
        entry: Option<&Entry>,
        revision: Revision,
    ) -> ReplanTrigger {
        // The watch has already delivered this state or a later one.
        if revision <= self.synced_revision {
            return ReplanTrigger::Nothing;
        }

        match entry {
            Some(entry) => self.put(keys, entry),
            None => self.remove_key(keys, key, revision),
        }
    }

    /// Stores one registry entry in the view, and returns how urgently it calls for a new plan.
    /// An unreadable record is skipped, except for the settings: see [`GroupSettings::read`].
    ///
    /// `Drain`, `Failing` and `Silent` records are stored without comparing revisions. If a
    /// response has brought such a record ahead of the watch, an older version may overwrite it.
    /// That is temporary, because the watch still delivers the newer version.
    ///
    /// An outdated entry may still return a trigger, which at worst causes a needless plan.
    fn put(&mut self, keys: &Keys, entry: &Entry) -> ReplanTrigger {
        let Some(id) = keys.parse(&entry.key) else {
            return ReplanTrigger::Nothing;
        };

        match id {
            RecordId::Member(name) => {
                with_record(entry, |stored| self.put_stored_member(name, stored))
            }
            RecordId::Target(name) => with_record(entry, |record| self.put_target(name, record)),
            RecordId::Lock(name) => with_record(entry, |stored| self.put_stored_lock(name, stored)),
            RecordId::Lost(name) => with_record(entry, |record| {
                insert_if_newer(&mut self.lost, name, record);
                // The plan is not affected, but the coordinator must delete an obsolete record.
                ReplanTrigger::Minor
            }),
            RecordId::Resource(name) => with_record(entry, |record| {
                insert_if_newer(&mut self.resources, name, record);
                ReplanTrigger::Debounced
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
                ReplanTrigger::AtOnce
            }
            RecordId::Failing(session, name) => with_record(entry, |record| {
                self.failing
                    .entry(name)
                    .or_default()
                    .insert(session, record);
                // The resource may have to move, but it still has an owner.
                ReplanTrigger::Debounced
            }),
            RecordId::Silent(session) => with_record(entry, |record| {
                self.silent.insert(session, record);
                ReplanTrigger::AtOnce
            }),
            RecordId::Floor => with_record(entry, |record| {
                insert_single_if_newer(&mut self.floor, record);
                ReplanTrigger::Nothing
            }),
            RecordId::Lead => with_record(entry, |record| {
                insert_single_if_newer(&mut self.lead, record);
                ReplanTrigger::Nothing
            }),
            RecordId::Round => with_record(entry, |record| {
                insert_single_if_newer(&mut self.round, record);
                ReplanTrigger::Nothing
            }),
            RecordId::Settings => self.put_settings(entry),
        }
    }

    /// Stores the group's settings unless the view has newer ones.
    fn put_settings(&mut self, entry: &Entry) -> ReplanTrigger {
        let value = GroupSettings::read(&entry.value);
        let revision = entry.revision;
        match insert_single_if_newer(&mut self.charter, Versioned { value, revision }) {
            // An operator rewrites the settings to pause, resume or request rebalancing.
            Insertion::Stored { .. } => ReplanTrigger::Debounced,
            Insertion::Outdated => ReplanTrigger::Nothing,
        }
    }

    fn put_stored_member(
        &mut self,
        name: Name,
        stored: Versioned<StoredMemberRecord>,
    ) -> ReplanTrigger {
        let value = stored.value.record;
        let revision = stored.revision;
        self.put_member(name, Versioned { value, revision }, stored.value.traits)
    }

    fn put_stored_lock(&mut self, name: Name, stored: Versioned<StoredLock>) -> ReplanTrigger {
        let value = stored.value.lock;
        let revision = stored.revision;
        self.put_lock(name, Versioned { value, revision }, stored.value.started)
    }

    /// Stores a member's record unless the view has a newer one, and updates the index of sessions.
    fn put_member(
        &mut self,
        name: Name,
        record: Versioned<MemberRecord>,
        traits: Traits,
    ) -> ReplanTrigger {
        let new_session = record.value.session();
        let is_leaving = record.value.leaving;
        let Insertion::Stored { replaced } = insert_if_newer(&mut self.cards, name.clone(), record)
        else {
            return ReplanTrigger::Nothing;
        };

        let old_session = replaced.and_then(|old| old.session());
        if let Some(session) = old_session {
            self.sessions.remove(&session);
        }
        if let Some(session) = new_session {
            self.sessions.insert(session, (name, traits));
        }

        // The resources of a session that has ended or is leaving need a new owner.
        let has_session_ended = old_session.is_some() && old_session != new_session;
        if is_leaving || has_session_ended {
            ReplanTrigger::AtOnce
        } else {
            ReplanTrigger::Debounced
        }
    }

    /// Stores a resource's assignment unless the view has a newer one, and updates the index of
    /// shares.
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

    /// Stores a resource's lock unless the view has a newer one or knows of a later deletion, and
    /// updates the indexes of the old and the new holder. `is_started` says whether the holder has
    /// acknowledged the start.
    ///
    /// Returns [`ReplanTrigger::Minor`], or `Nothing` if the lock has been deleted since this
    /// version.
    fn put_lock(&mut self, name: Name, record: Versioned<Lock>, is_started: bool) -> ReplanTrigger {
        let deleted_at = self.deleted_locks.get(&name);
        if deleted_at.is_some_and(|deleted_at| *deleted_at >= record.revision) {
            return ReplanTrigger::Nothing;
        }

        let holder = record.value.holder;
        let Insertion::Stored { replaced } = insert_if_newer(&mut self.locks, name.clone(), record)
        else {
            // The view already has this version or a newer one. A needless trigger is harmless.
            return ReplanTrigger::Minor;
        };

        if let Some(old) = replaced {
            self.forget_holder(&name, &old);
        }
        if let Some(session) = holder {
            self.remember_holder(name, session, is_started);
        }
        ReplanTrigger::Minor
    }

    /// Adds a lock to the indexes of its holder.
    fn remember_holder(&mut self, name: Name, holder: SessionId, is_started: bool) {
        if !is_started {
            self.unstarted
                .entry(holder)
                .or_default()
                .insert(name.clone());
        }
        self.held.entry(holder).or_default().insert(name);
    }

    /// Removes a replaced or deleted lock from the indexes of its holder.
    fn forget_holder(&mut self, name: &Name, lock: &Lock) {
        if let Some(session) = lock.holder {
            remove_from_index(&mut self.held, &session, name);
            remove_from_index(&mut self.unstarted, &session, name);
        }
    }

    /// Applies the deletion of a key at `revision`, and returns how urgently it calls for a new
    /// plan.
    fn remove_key(&mut self, keys: &Keys, key: &Key, revision: Revision) -> ReplanTrigger {
        let Some(id) = keys.parse(key) else {
            return ReplanTrigger::Nothing;
        };
        self.remove(&id, revision);
        ReplanTrigger::of_deletion(&id)
    }

    /// Removes a record that the registry deleted at `revision`, together with its entries in the
    /// indexes.
    ///
    /// The view may already have a version that was written after the deletion, because the
    /// response to a write can overtake the watch. For most kinds of record, that version is kept.
    fn remove(&mut self, id: &RecordId, revision: Revision) {
        match id {
            RecordId::Member(name) => self.remove_member(name, revision),
            RecordId::Target(name) => self.remove_target(name, revision),
            RecordId::Lock(name) => self.remove_lock(name, revision),
            RecordId::Resource(name) => {
                remove_unless_newer(&mut self.resources, name, revision);
            }
            RecordId::Lost(name) => {
                remove_unless_newer(&mut self.lost, name, revision);
            }
            RecordId::Ready(name) => {
                remove_unless_newer(&mut self.ready, name, revision);
            }
            RecordId::Stopped(name) => {
                remove_unless_newer(&mut self.stopped, name, revision);
            }
            RecordId::Floor => {
                self.floor.take_if(|floor| floor.revision <= revision);
            }

            // These kinds are removed whatever their revision. If a later version exists, the watch
            // delivers it afterwards.
            RecordId::Failing(session, name) => self.remove_failing(*session, name),
            RecordId::Drain(name) => {
                self.drained.remove(name);
                self.drained_at.remove(name);
            }
            RecordId::Silent(session) => {
                self.silent.remove(session);
            }
            RecordId::Lead => self.lead = None,
            RecordId::Round => self.round = None,
            // `charter` holds the settings.
            RecordId::Settings => self.charter = None,
        }
    }

    fn remove_member(&mut self, name: &Name, revision: Revision) {
        let removed = remove_unless_newer(&mut self.cards, name, revision);
        if let Some(session) = removed.and_then(|record| record.session()) {
            self.sessions.remove(&session);
        }
    }

    fn remove_target(&mut self, name: &Name, revision: Revision) {
        if let Some(target) = remove_unless_newer(&mut self.targets, name, revision) {
            remove_from_index(&mut self.shares, &target.to, name);
        }
    }

    fn remove_lock(&mut self, name: &Name, revision: Revision) {
        // Remember the deletion, so that `put_lock` can reject an older version that arrives late.
        let deleted_at = self.deleted_locks.entry(name.clone()).or_default();
        *deleted_at = revision.max(*deleted_at);

        if let Some(lock) = remove_unless_newer(&mut self.locks, name, revision) {
            self.forget_holder(name, &lock);
        }
    }

    fn remove_failing(&mut self, session: SessionId, name: &Name) {
        let marks = self.failing.entry(name.clone()).or_default();
        marks.remove(&session);
        if marks.is_empty() {
            self.failing.remove(name);
        }
    }
}

impl ReplanTrigger {
    /// Returns how urgently the deletion of a record calls for a new plan.
    const fn of_deletion(id: &RecordId) -> Self {
        match id {
            // A resource may have lost its planned owner: the member or the assignment is gone.
            RecordId::Member(_) | RecordId::Target(_) => Self::AtOnce,
            // The load may have become uneven, or a member may take resources again.
            RecordId::Resource(_)
            | RecordId::Drain(_)
            | RecordId::Failing(..)
            | RecordId::Silent(_) => Self::Debounced,
            // These deletions leave no resource without a planned owner, and change no load. In
            // particular, the coordinator deletes a lock only after its resource was removed.
            RecordId::Lock(_)
            | RecordId::Lost(_)
            | RecordId::Ready(_)
            | RecordId::Stopped(_)
            | RecordId::Floor
            | RecordId::Lead
            | RecordId::Round
            | RecordId::Settings => Self::Nothing,
        }
    }
}

/// Returns the protocol features of a member, which are kept in the index of `sessions`.
fn traits_of(sessions: &BTreeMap<SessionId, (Name, Traits)>, record: &MemberRecord) -> Traits {
    let indexed = record.session().and_then(|session| sessions.get(&session));
    indexed.map_or_else(Traits::default, |(_, traits)| *traits)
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
    let stored_revision = records.get(&name).map(|stored| stored.revision);
    if stored_revision.is_some_and(|revision| revision >= record.revision) {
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

/// Like [`insert_if_newer`], but for a record that exists once per group.
fn insert_single_if_newer<T>(
    stored: &mut Option<Versioned<T>>,
    record: Versioned<T>,
) -> Insertion<T> {
    if let Some(old) = stored
        && old.revision >= record.revision
    {
        return Insertion::Outdated;
    }
    let replaced = stored.replace(record).map(|old| old.value);
    Insertion::Stored { replaced }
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
