//! A member's local copy of the keys that all members watch.
//!
//! This file has the state and simple lookups. `view/update.rs` keeps it up to date, and
//! `queries.rs` derives plans from it.

mod update;

use std::collections::{BTreeMap, BTreeSet};

use registry::Revision;

use super::record::{
    Failing, Floor, GroupSettings, Lead, Lock, MemberRecord, Name, Ready, Resource, Round,
    SessionId, Silent, Target, Traits,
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

/// Whether a change requires the coordinator to plan again, from the least to the most urgent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ReplanTrigger {
    /// The change does not affect the plan.
    #[default]
    Nothing,
    /// A lock, or another record that may become unused, changed. A new plan is needed only if some
    /// resources are waiting for others to move first.
    Minor,
    /// The group has changed, but no resource has lost its owner. For example, a member has joined.
    Debounced,
    /// A resource may have lost its owner.
    AtOnce,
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
    /// The largest fencing token of any deleted lock.
    pub(crate) floor: Option<Versioned<Floor>>,
    /// The sessions that have stopped their heartbeats, but keep their locks because of
    /// `Silence::Wait`.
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
    /// The member name and the protocol features of each session in the group.
    sessions: BTreeMap<SessionId, (Name, Traits)>,
    /// The resources that the plan assigns to each member.
    shares: BTreeMap<Name, BTreeSet<Name>>,
    /// The resources whose locks each session holds.
    held: BTreeMap<SessionId, BTreeSet<Name>>,
    /// The view is complete up to this revision.
    synced_revision: Revision,
}

impl View {
    /// Returns the group's settings, or `None` if the group has not been created.
    pub(crate) fn settings(&self) -> Option<&GroupSettings> {
        self.charter.as_ref().map(|stored| &stored.value)
    }

    /// Returns the group's settings with their revision.
    pub(crate) const fn stored_settings(&self) -> Option<&Versioned<GroupSettings>> {
        self.charter.as_ref()
    }

    /// Returns the session that the coordinator record names. That session may have ended.
    pub(crate) fn coordinator(&self) -> Option<SessionId> {
        self.lead.as_ref().map(|stored| stored.value.life)
    }

    /// Returns the name and record of every member, including absent members in their grace period.
    pub(crate) fn members(&self) -> impl ExactSizeIterator<Item = (&Name, &MemberRecord)> {
        self.cards
            .iter()
            .map(|(name, stored)| (name, &stored.value))
    }

    /// Returns a member's record.
    pub(crate) fn member(&self, name: &str) -> Option<&Versioned<MemberRecord>> {
        self.cards.get(name)
    }

    /// Returns the session of a member, or `None` if the member is unknown or absent.
    pub(crate) fn session_of(&self, member: &str) -> Option<SessionId> {
        self.member(member)?.value.session()
    }

    /// Returns the member to which the plan assigns a resource.
    pub(crate) fn assignee(&self, resource: &str) -> Option<&Name> {
        self.targets.get(resource).map(|stored| &stored.value.to)
    }

    /// Returns the revision at which a resource was last assigned.
    pub(crate) fn assignment_revision(&self, resource: &str) -> Option<Revision> {
        self.targets.get(resource).map(|stored| stored.revision)
    }

    /// Returns the session that a resource's lock names. That session may have ended.
    pub(crate) fn lock_holder(&self, resource: &str) -> Option<SessionId> {
        self.locks.get(resource)?.value.holder
    }

    /// Returns whether a session holds at least one lock.
    pub(crate) fn holds_any_lock(&self, session: SessionId) -> bool {
        self.held_by(session).next().is_some()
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

    /// The hash of the list of resources that a session declares.
    pub(crate) fn declared_digest(&self, session: SessionId) -> Option<u64> {
        self.sessions.get(&session)?.1.list_digest
    }

    /// The sessions of members that are too old to share a group with this one, with their names.
    pub(crate) fn outdated_sessions(&self) -> impl Iterator<Item = (SessionId, &Name)> {
        let outdated = self
            .sessions
            .iter()
            .filter(|(_, (_, traits))| !traits.acknowledges);
        outdated.map(|(session, (name, _))| (*session, name))
    }

    /// Whether the holder of the resource's lock has acknowledged the start.
    pub(crate) fn is_started(&self, resource: &str) -> bool {
        let lock = self.locks.get(resource);
        lock.is_none_or(|stored| is_started(&self.unstarted, resource, &stored.value))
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
    pub(crate) fn session_ids(&self) -> impl Iterator<Item = SessionId> {
        self.sessions.keys().copied()
    }

    /// Returns the resources that the plan assigns to a member.
    pub fn share_of(&self, name: &str) -> impl Iterator<Item = &Name> {
        self.shares.get(name).into_iter().flatten()
    }

    pub(crate) fn share_size(&self, name: &str) -> usize {
        self.shares.get(name).map_or(0, BTreeSet::len)
    }

    /// Counts the resources that are not [served](Self::is_served), without visiting each resource.
    /// A removed resource whose work is still stopping makes the result too low by one.
    pub(crate) fn unserved(&self) -> usize {
        let served = self.count_held() - self.count_held_but_unserved();
        self.resources.len().saturating_sub(served)
    }

    /// Counts the locks whose holders are in the group and not silent.
    fn count_held(&self) -> usize {
        self.session_ids()
            .filter(|session| !self.silent.contains_key(session))
            .map(|session| self.held.get(&session).map_or(0, BTreeSet::len))
            .sum()
    }

    /// Counts those locks of [`Self::count_held`] whose work has not started or keeps failing.
    fn count_held_but_unserved(&self) -> usize {
        let unstarted = self.unstarted.values().flatten();
        let unstarted_or_failing = BTreeSet::from_iter(unstarted.chain(self.failing.keys()));

        unstarted_or_failing
            .into_iter()
            .filter(|name| self.responsive_holder(name).is_some() && !self.is_served(name))
            .count()
    }

    /// Returns the resources whose locks a session holds.
    pub fn held_by(&self, session: SessionId) -> impl Iterator<Item = &Name> {
        self.held.get(&session).into_iter().flatten()
    }
}

fn is_started(unstarted: &BTreeMap<SessionId, BTreeSet<Name>>, name: &str, lock: &Lock) -> bool {
    let of_holder = lock.holder.and_then(|session| unstarted.get(&session));
    of_holder.is_none_or(|names| !names.contains(name))
}
