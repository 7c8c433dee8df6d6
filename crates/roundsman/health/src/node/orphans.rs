//! Deletes the statuses, heartbeats and warnings of removed targets, so that a later target of the
//! same name does not inherit them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Duration, Time};
use model::{Source, Status};

use crate::alerts::Key;
use crate::cluster::{definition_key, status_key};
use crate::context::Context;
use crate::heartbeats::Heartbeats;
use crate::incidents::Incidents;
use crate::timing::LEFTOVERS_KEPT;

/// How long the store entries of an undefined target are kept, in case a peer sends its definition later.
const ORPHAN_TTL: Duration = Duration::from_secs(60);

/// Tracks the *orphans*: store entries that belong to no target. The owner normally deletes them
/// with the target, but may have been stopped then.
///
/// A peer may send a status before its definition, so a name must stay undefined for
/// [`ORPHAN_TTL`]. Only one node then deletes its entries (`may_sweep`). A node that never had
/// peers does so as soon as it has loaded a config file with targets.
#[derive(Debug, Default)]
pub(crate) struct Orphans {
    /// For each status whose target is undefined, the time since which the definition has been missing.
    statuses: BTreeMap<Arc<str>, Time>,
    /// When each target was removed whose status this node has left to the owner, which may have just died.
    left_to_owner: BTreeMap<Arc<str>, Time>,
    /// Since when each target name has had heartbeat or warning entries that no definition needs.
    entries: BTreeMap<Arc<str>, Time>,
    /// The number of targets that have a status, but are missing because the config file has no targets at
    /// all. Their statuses are kept. The number is always 0 on a node that has ever had peers.
    statuses_awaiting_file: usize,
}

impl Orphans {
    pub(crate) const fn missing(&self) -> usize {
        self.statuses_awaiting_file
    }

    /// Whether this node has yet to load a config file with targets, which may define any name.
    const fn awaits_file_with_targets(&self, cx: &Context<'_>) -> bool {
        cx.is_booting || self.statuses_awaiting_file > 0
    }

    /// Ends the boot, and returns the stored statuses that have no definition.
    pub(crate) fn end_boot(cx: &Context<'_>) -> Vec<(Arc<str>, Status)> {
        Self::undefined_names(cx)
            .into_iter()
            .filter_map(|name| stored_status(cx, &name).map(|status| (name, status)))
            .collect()
    }

    fn undefined_names(cx: &Context<'_>) -> BTreeSet<Arc<str>> {
        let names = cx.cluster.names_under(status_key(""));
        names.filter(|name| cx.known(name).is_none()).collect()
    }

    /// Handles a change to the status of an undefined target. Returns whether the status still exists.
    pub(crate) fn status_stored(&mut self, cx: &Context<'_>, name: &Arc<str>) -> bool {
        let exists = stored_status(cx, name).is_some();
        self.left_to_owner.remove(name);
        track(&mut self.statuses, cx.now, name, exists);
        exists
    }

    /// Notes that a target was removed, and that another node should delete its status.
    pub(crate) fn leave_to_owner(&mut self, cx: &Context<'_>, name: &Arc<str>) {
        let exists = cx.cluster.store.get(&status_key(name)).is_some();
        track(&mut self.left_to_owner, cx.now, name, exists);
    }

    /// Cancels the expiry of a status whose definition has now arrived.
    pub(crate) fn defined(&mut self, cx: &Context<'_>, name: &str) {
        if self.statuses.contains_key(name) && cx.known(name).is_some() {
            self.statuses.remove(name);
        }
    }

    /// Deletes and returns the statuses of targets that were removed from the config file while
    /// the node was stopped. This happens once per start, for the first file with a `targets` key.
    ///
    /// Call it after applying a file, and for the first file before ending the boot. The node must
    /// never have had peers, because a peer could still send a definition.
    pub(crate) fn delete_statuses_not_in_file(
        &mut self,
        cx: &mut Context<'_>,
        has_targets_key: bool,
    ) -> Vec<(Arc<str>, Status)> {
        if !self.awaits_file_with_targets(cx) {
            return Vec::new();
        }

        let names = Self::undefined_names(cx);
        if !has_targets_key {
            // The file may have been truncated by accident, so keep the statuses until the next.
            self.statuses_awaiting_file = names.len();
            return Vec::new();
        }

        self.statuses_awaiting_file = 0;
        let mut deleted = Vec::new();
        for name in names {
            let status = stored_status(cx, &name);
            cx.cluster.write(cx.now, status_key(&name), None);
            deleted.extend(status.map(|status| (name, status)));
        }
        deleted
    }

    /// Deletes the expired statuses, and returns each with the time since which its target is
    /// undefined.
    pub(crate) fn sweep_statuses(&mut self, cx: &mut Context<'_>) -> Vec<(Arc<str>, Status, Time)> {
        // Every node tracks the statuses, but only one node of the cluster may delete them.
        self.track_statuses_left_by_owners(cx);
        if self.statuses.is_empty() || !cx.cluster.may_sweep() {
            return Vec::new();
        }

        let now = cx.now;
        let is_expired = |_: &Arc<str>, since: &mut Time| now.since(*since) > ORPHAN_TTL;
        let mut deleted = Vec::new();
        for (name, since) in self.statuses.extract_if(.., is_expired) {
            // Look in the store too, for a definition that only a newer release can read.
            let is_defined = cx.known(&name).is_some() || has_stored_definition(cx, &name);
            if !is_defined {
                let status = stored_status(cx, &name);
                cx.cluster.write(now, status_key(&name), None);
                deleted.extend(status.map(|status| (name, status, since)));
            }
        }
        deleted
    }

    /// Starts the expiry of the statuses that their owners have not deleted within [`LEFTOVERS_KEPT`].
    fn track_statuses_left_by_owners(&mut self, cx: &Context<'_>) {
        let is_overdue = |_: &Arc<str>, since: &mut Time| cx.now.since(*since) > LEFTOVERS_KEPT;
        let overdue = Vec::from_iter(self.left_to_owner.extract_if(.., is_overdue));
        for (name, _) in overdue {
            if cx.known(&name).is_none() {
                self.status_stored(cx, &name);
            }
        }
    }

    /// Records whether a target name has heartbeat, warning or container entries that no definition needs.
    pub(crate) fn track_entries(&mut self, now: Time, name: &Arc<str>, has_any: bool) {
        track(&mut self.entries, now, name, has_any);
    }

    /// Removes and returns the target names whose [`unneeded`] entries this node must now delete. Only one
    /// node of a cluster does that.
    pub(crate) fn take_expired(&mut self, cx: &Context<'_>) -> Vec<Arc<str>> {
        if self.entries.is_empty() || self.awaits_file_with_targets(cx) || !cx.cluster.may_sweep() {
            return Vec::new();
        }

        // A node that never had peers need not wait for a definition to arrive.
        let is_due = |_: &Arc<str>, since: &mut Time| {
            cx.members().is_sole || cx.now.since(*since) > ORPHAN_TTL
        };
        self.entries
            .extract_if(.., is_due)
            .map(|(name, _)| name)
            .collect()
    }
}

fn stored_status(cx: &Context<'_>, name: &str) -> Option<Status> {
    let (entry, _siblings) = cx.cluster.held_status(name);
    entry.map(|entry| entry.status)
}

/// Starts or cancels the timer of `name`. A running timer is not restarted.
fn track(names: &mut BTreeMap<Arc<str>, Time>, now: Time, name: &Arc<str>, is_orphan: bool) {
    if is_orphan {
        names.entry(Arc::clone(name)).or_insert(now);
    } else {
        names.remove(name);
    }
}

/// The keys of the store entries that the target `name` no longer needs.
pub(crate) fn unneeded(
    cx: &Context<'_>,
    heartbeats: &Heartbeats,
    incidents: &Incidents,
    name: &Arc<str>,
) -> Vec<Key> {
    let slot = cx.slot_of(name);
    let mut keys = Vec::new();

    if !slot.is_some_and(|slot| heartbeats.is_push(slot)) {
        keys.extend(heartbeats.keys_of(cx, name));
    }

    let target_exists = slot.is_some();
    if target_exists {
        return keys;
    }
    if incidents.warnings().contains_key(name) {
        keys.push(Key::Warnings(Arc::clone(name)));
    }
    let container = Key::Container(Arc::clone(name));
    if cx.cluster.store.get(&container.to_bytes()).is_some() {
        keys.push(container);
    }
    keys
}

/// Whether the store has a definition for `name`, even one that is not in effect on this node yet or that
/// only a newer release can read.
pub(crate) fn has_stored_definition(cx: &Context<'_>, name: &str) -> bool {
    let is_stored = |source| {
        cx.cluster
            .store
            .get(&definition_key(source, name))
            .is_some()
    };
    is_stored(Source::File) || is_stored(Source::Api)
}

/// Deletes a removed target's status. The owner may have written a status while the target was being removed.
pub(crate) fn delete_status(cx: &mut Context<'_>, name: &str) {
    if !has_stored_definition(cx, name) && cx.cluster.store.get(&status_key(name)).is_some() {
        cx.cluster.write(cx.now, status_key(name), None);
    }
}
