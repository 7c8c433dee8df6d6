//! Lists and deletes the groups of a registry.
//!
//! A write cannot require that no member joins, so a deletion is made of writes that are safe in a running
//! group: the token floor is raised before any lock is deleted, and a key is deleted only if it is unchanged.
//! The writes also require an unchanged coordinator record, which a new member writes right after it joins.

use std::collections::BTreeMap;
use std::sync::Arc;

use registry::{Change, Compare, Entry, Error, Key, Op, Registry, Reply};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::conditional::{Step, unchanged};
use crate::operator::{POLL_INTERVAL, TRIES, check_version, conflict, expires_within};
use crate::protocol::record::{Keys, RecordId};
use crate::protocol::{Name, SessionId, View};
use crate::{Group, Silence};

/// The number of groups whose heartbeats [`groups`] polls at the same time.
const POLLED_AT_ONCE: usize = 32;

/// The state of one group, as listed by [`groups`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupSummary {
    /// The group's name.
    pub name: Name,
    /// The number of members, without those that are absent or [silent](Group::silent).
    pub members: usize,
    /// The number of resources.
    pub resources: usize,
    /// The number of resources that no such member [serves](View::is_served).
    pub unserved: usize,
}

/// The result of [`Group::delete`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
#[non_exhaustive]
pub enum Deletion {
    /// The group no longer exists.
    Deleted,
    /// The registry has no group of that name.
    NoSuchGroup,
    /// This member sent a heartbeat, and nothing was deleted.
    Alive(Name),
    /// This member sends no heartbeats but has [`Silence::Wait`], so it may still be working. Nothing was
    /// deleted. Remove it with [`Group::forget`].
    Unresponsive(Name),
    /// This member joined during the deletion, and some resources may already be deleted.
    Interrupted(Name),
}

/// Lists the groups in a registry, sorted by name.
///
/// This waits for a heartbeat in each group that has members; see [`Group::silent`].
pub async fn groups(registry: impl Registry) -> Result<Vec<GroupSummary>, Error> {
    let registry = Arc::new(registry);
    let all = read_groups(&registry, Keys::ALL.into()).await?.into_iter();
    let mut pending = all.filter(|(name, entries)| exists(&Keys::new(name), entries));
    let mut polled = JoinSet::new();
    let mut summaries = Vec::new();
    loop {
        for (name, entries) in pending.by_ref().take(POLLED_AT_ONCE - polled.len()) {
            polled.spawn(summarize(Group::new(registry.clone(), &name), entries));
        }
        let Some(summary) = polled.join_next().await else {
            summaries.sort_by(|a: &GroupSummary, b| a.name.cmp(&b.name));
            return Ok(summaries);
        };
        summaries.push(summary.map_err(|error| Error::Unknown(error.to_string()))??);
    }
}

async fn summarize(group: Group, entries: Vec<Entry>) -> Result<GroupSummary, Error> {
    let view = View::of(&group.keys(), &entries);
    // If all members have crashed, no member evicts them, and their locks remain.
    let silent = if view.session_ids().next().is_some() && check_version(&view).is_ok() {
        group.silent().await?
    } else {
        BTreeMap::new()
    };
    let is_live = |session| {
        view.name_of(session)
            .is_some_and(|it| !silent.contains_key(it))
    };
    let is_served = |name: &Name| {
        let holder = view.locks.get(name).and_then(|lock| lock.value.holder);
        holder.is_some_and(is_live) && view.is_served(name)
    };
    Ok(GroupSummary {
        members: view
            .session_ids()
            .filter(|session| is_live(*session))
            .count(),
        resources: view.resources.len(),
        unserved: view.resources.keys().filter(|it| !is_served(it)).count(),
        name: group.name,
    })
}

/// Reads the entries under `prefix` at one revision, by the name of their group.
pub(crate) async fn read_groups(
    registry: &impl Registry,
    prefix: Key,
) -> Result<BTreeMap<Name, Vec<Entry>>, Error> {
    let Reply::Entries { entries, .. } = registry.submit(Op::Read { prefix }).await? else {
        return Err(Error::Unknown("unexpected response to a read".to_owned()));
    };
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for entry in entries {
        if let Some(name) = Keys::group_of(&entry.key) {
            groups.entry(name).or_default().push(entry);
        }
    }
    Ok(groups)
}

/// Whether a group has more than the token floor, which outlasts its deletion.
pub(crate) fn exists(keys: &Keys, entries: &[Entry]) -> bool {
    let floor = keys.at(&RecordId::Floor);
    entries.iter().any(|entry| entry.key != floor)
}

impl Group {
    /// Deletes the group with its resources and settings, unless a member may be alive.
    ///
    /// If crashed members are still listed, this waits for their TTL. The registry keeps the group's largest
    /// fencing token, so that a new group of the same name starts above it. If the call fails or is cancelled,
    /// call it again to delete the rest.
    pub async fn delete(&self) -> Result<Deletion, Error> {
        let keys = self.keys();
        let mut has_begun = false;
        for _ in 0..TRIES {
            let entries = self.read(keys.root()).await?;
            if !exists(&keys, &entries) {
                return Ok(if has_begun {
                    Deletion::Deleted
                } else {
                    Deletion::NoSuchGroup
                });
            }

            let view = View::of(&keys, &entries);
            check_version(&view)?;
            match self.wait_for_leases(&view).await? {
                Some(Deletion::Alive(member)) if has_begun => {
                    return Ok(Deletion::Interrupted(member));
                }
                Some(refusal) => return Ok(refusal),
                None => has_begun = true,
            }

            self.delete_entries(&view, &entries).await?;
        }
        Err(conflict())
    }

    /// Waits until the leases of all members have expired. Returns the refusal if a member may be working.
    async fn wait_for_leases(&self, view: &View) -> Result<Option<Deletion>, Error> {
        let first = self.heartbeats().await?;
        let begin = Instant::now();
        let mut now = first.clone();

        loop {
            let revision = |session: &SessionId| first.get(session).map(|(at, _)| *at);
            let mut heartbeats = now.iter();
            if let Some((_, (_, heartbeat))) =
                heartbeats.find(|(id, (at, _))| revision(id) != Some(*at))
            {
                return Ok(Some(Deletion::Alive(heartbeat.name.clone())));
            }

            let lease = now
                .iter()
                .map(|(id, (at, heartbeat))| expires_within(view, *id, *at, heartbeat));
            if begin.elapsed() >= lease.max().unwrap_or_default() {
                let mut members = now.iter().filter(|(id, _)| view.has_session(**id));
                let waits = members.find(|(_, (_, heartbeat))| heartbeat.silence == Silence::Wait);
                return Ok(
                    waits.map(|(_, (_, heartbeat))| Deletion::Unresponsive(heartbeat.name.clone()))
                );
            }

            sleep(POLL_INTERVAL).await;
            now = self.heartbeats().await?;
        }
    }

    /// Deletes the entries, whose members have no lease, up to the first phase that meets a conflict.
    async fn delete_entries(&self, view: &View, entries: &[Entry]) -> Result<(), Error> {
        let keys = self.keys();
        let lead = view.lead.as_ref().map(|lead| lead.revision);
        let guard = unchanged(keys.at(&RecordId::Lead), lead);

        let floor = self.floor_step(view, view.largest_token());
        let mut phases = BTreeMap::from([(Phase::Floor, Vec::from_iter(floor))]);
        let delete = |step: Step, entry: &Entry| {
            step.change(Some(entry.revision), Change::Delete(entry.key.clone()))
        };
        let heartbeats = entries
            .iter()
            .filter_map(|it| Some((keys.session_of(&it.key)?, it)));
        let heartbeats = BTreeMap::from_iter(heartbeats);

        for entry in entries {
            let step = delete(Step::default(), entry);
            let (phase, step) = match keys.parse(&entry.key) {
                None => match keys.session_of(&entry.key) {
                    Some(session) if view.has_session(session) => continue,
                    Some(_) => (Phase::Members, step),
                    None => (Phase::Rest, step),
                },
                Some(RecordId::Floor) => continue,
                // Without its heartbeat, a member can write nothing, but it would not be evicted either.
                Some(RecordId::Member(name)) => {
                    let session = view.cards.get(&name).and_then(|record| record.value.life);
                    let heartbeat = session.and_then(|session| heartbeats.get(&session).copied());
                    (Phase::Members, heartbeat.into_iter().fold(step, delete))
                }
                Some(RecordId::Resource(_)) => (Phase::Resources, step),
                // A member learns of the new floor before it sees the resource added again.
                Some(RecordId::Lock(name)) => (
                    Phase::Rest,
                    step.require(Compare::Absent(keys.resource(&name))),
                ),
                Some(RecordId::Lead | RecordId::Round | RecordId::Settings) => {
                    (Phase::Settings, step)
                }
                _ => (Phase::Rest, step),
            };
            phases.entry(phase).or_default().push(step);
        }

        for steps in phases.values() {
            if !self.apply(Some(&guard), steps).await? {
                return Ok(());
            }
        }
        Ok(())
    }
}

/// The order in which a group is deleted. Members can use what is left after any write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    Members,
    Floor,
    Resources,
    Rest,
    Settings,
}
