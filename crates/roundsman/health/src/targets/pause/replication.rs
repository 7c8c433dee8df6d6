//! Stores and expires pauses. A pause only sets a flag in the rows that it selects. The definitions stay
//! unchanged, because config revisions and votes compare their bytes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Slot, Time, Version};
use model::alerting::after;

use super::{Pause, Pauses, Selector};
use crate::cluster::Members;
use crate::cluster::{Answer, Cluster, PendingWrites, Reply};
use crate::targets::Targets;
use crate::targets::row::Row;
use base::Wall;
use store::Store;

#[derive(Debug, Default)]
pub(crate) struct PauseStore {
    pauses: Arc<Pauses>,
    /// When this node first saw each pause that has an expiry.
    received: BTreeMap<Selector, Time>,
    pending: PendingWrites<Selector>,
    /// The selectors of changed pauses. The rows that they select may have an outdated `suspended` flag.
    changed: BTreeSet<Selector>,
}

impl PauseStore {
    pub(crate) fn is_due(&self) -> bool {
        !self.changed.is_empty()
    }

    pub(crate) const fn pauses(&self) -> &Arc<Pauses> {
        &self.pauses
    }

    pub(crate) fn apply(&self, row: Row) -> Row {
        let is_suspended = self.pauses.of(&row).next().is_some();
        row.with_suspended(is_suspended)
    }

    pub(crate) fn is_applied(&self, row: &Row) -> bool {
        row.is_suspended() == self.pauses.of(row).next().is_some()
    }

    /// The targets that may be affected by the pauses that have changed since the last call.
    pub(crate) fn take_affected<'a>(
        &mut self,
        targets: &Targets,
        zone_checks: impl Fn(Slot) -> &'a [Slot],
    ) -> Vec<Slot> {
        let mut slots = Vec::new();
        for selector in std::mem::take(&mut self.changed) {
            let Selector::Name(name) = selector else {
                return targets.slots();
            };
            if let Some(entry) = targets.get(&name) {
                slots.push(entry.slot);
                slots.extend(zone_checks(entry.slot));
            }
        }
        slots
    }

    pub(crate) fn pause(
        &mut self,
        cluster: &mut Cluster,
        now: Time,
        selectors: Vec<Selector>,
        pause: &Pause,
    ) -> Reply {
        let pauses = &self.pauses;
        let new = selectors.iter().filter(|of| !pauses.all.contains_key(of));
        let by_label = new.clone().filter(|of| matches!(of, Selector::Labels(_)));
        let exceeds = |held: usize, added: usize, limit| added > 0 && held + added > limit;
        if exceeds(pauses.all.len(), new.count(), Pauses::MAX)
            || exceeds(
                pauses.by_label().count(),
                by_label.count(),
                Pauses::BY_LABEL_MAX,
            )
        {
            return Reply::Now(Answer::Full);
        }
        let selectors = selectors.into_iter().filter(Selector::is_valid);
        let edits = selectors.map(|of| (of, Some(pause.clone())));
        self.edit_pauses(cluster, now, edits.collect())
    }

    /// Resumes the selected targets. A pause is deleted if `selectors` match all of its targets. A target
    /// that is resumed by name is also added to the exceptions of any pause that selects it by label.
    pub(crate) fn resume(
        &mut self,
        cluster: &mut Cluster,
        now: Time,
        targets: &Targets,
        selectors: &[Selector],
    ) -> Reply {
        let pauses = &self.pauses;
        let row_of = |name: &str| targets.get(name).map(|entry| targets.row(entry.slot));
        let mut edits: BTreeMap<Selector, Option<Pause>> = BTreeMap::new();
        for selector in selectors {
            match selector {
                Selector::Name(name) => {
                    if pauses.all.contains_key(selector) {
                        edits.insert(selector.clone(), None);
                    }
                    for (of, pause) in row_of(name).into_iter().flat_map(|row| pauses.of(row)) {
                        let copy = || Some(Pause::clone(pause));
                        if let Some(pause) = edits.entry(of.clone()).or_insert_with(copy) {
                            pause.except.insert(Arc::clone(name));
                        }
                    }
                }
                Selector::Labels(labels) => {
                    let within = pauses.all.keys().filter(|of| match of {
                        Selector::Name(name) => row_of(name).is_some_and(|it| selector.selects(it)),
                        Selector::Labels(own) => labels.iter().all(|(k, v)| own.get(k) == Some(v)),
                    });
                    edits.extend(within.map(|of| (of.clone(), None)));
                }
            }
        }

        let mut kept = edits.values().flatten();
        if kept.any(|pause| pause.except.len() > Pause::EXCEPTIONS_MAX) {
            return Reply::Now(Answer::Full);
        }
        self.edit_pauses(cluster, now, edits)
    }

    fn edit_pauses(
        &mut self,
        cluster: &mut Cluster,
        now: Time,
        edits: BTreeMap<Selector, Option<Pause>>,
    ) -> Reply {
        let mut last = None;
        for (selector, pause) in edits {
            last = Some(self.write_pause(cluster, now, selector, pause));
        }
        match last {
            Some(version) => Reply::WhenDurable(version, Answer::Replaced(version)),
            None => Reply::Now(Answer::NotFound),
        }
    }

    /// Stores or deletes a pause. Does not wait for the disk, so that pauses expire even if the disk is full.
    fn write_pause(
        &mut self,
        cluster: &mut Cluster,
        now: Time,
        selector: Selector,
        pause: Option<Pause>,
    ) -> Version {
        let value = pause.as_ref().map(Pause::encode);
        let version = cluster.write(now, selector.to_key(), value);
        self.pending.insert(selector.clone(), version);
        self.set_pause(now, selector, pause);
        version
    }

    /// Applies the stored value of a pause, unless a local write of that pause is pending.
    pub(crate) fn pause_stored(&mut self, store: &Store, now: Time, selector: Selector) {
        let held = store.entries(&selector.to_key());
        if self.pending.settle(&selector, &held) {
            let pause = Pause::merge(held.iter().filter_map(|held| held.value));
            self.set_pause(now, selector, pause);
        }
    }

    fn set_pause(&mut self, now: Time, selector: Selector, pause: Option<Pause>) {
        let before = self.pauses.all.get(&selector).map(|it| &**it);
        if before == pause.as_ref() {
            return;
        }
        match &pause {
            Some(new) if before.is_some_and(|old| old.is_version_of(new)) => {}
            Some(new) if new.until.is_some() => {
                self.received.insert(selector.clone(), now);
            }
            Some(_) | None => drop(self.received.remove(&selector)),
        }
        let all = &mut Arc::make_mut(&mut self.pauses).all;
        match pause {
            Some(pause) => all.insert(selector.clone(), Arc::new(pause)),
            None => all.remove(&selector),
        };
        self.changed.insert(selector);
    }

    /// Deletes the pauses that have expired. Runs once a second.
    pub(crate) fn expire(&mut self, cluster: &mut Cluster, (now, wall): (Time, Wall)) {
        let timed = self.received.keys();
        let expired: Vec<Selector> = timed
            .filter(|of| self.has_expired(cluster.members(), (now, wall), of))
            .cloned()
            .collect();
        for selector in expired {
            // Another node may have extended the pause, in a write that is not on this node's disk yet.
            // Reload the pause first, so that the deletion does not override the extension.
            self.pause_stored(&cluster.store, now, selector.clone());
            if self.has_expired(cluster.members(), (now, wall), &selector) {
                self.write_pause(cluster, now, selector, None);
            }
        }
    }

    /// Whether a pause has expired by the monotonic clock or by the wall clock. The monotonic clock always
    /// applies, but restarts the pause's full duration at each boot. One wrong wall clock would end the pause
    /// on all nodes, so the wall clock applies only if this node set the pause or the node that did is gone.
    fn has_expired(
        &self,
        members: &Members,
        (now, wall): (Time, Wall),
        selector: &Selector,
    ) -> bool {
        let Some(received) = self.received.get(selector) else {
            return false;
        };
        let pause = &self.pauses.all[selector];
        let trusts_wall = pause.node == members.name
            || members.is_ready() && members.living(&pause.node).is_none();
        pause.until.is_some_and(|until| {
            until <= after(pause.since, now.since(*received)) || trusts_wall && until <= wall
        })
    }
}
