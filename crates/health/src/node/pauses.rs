//! Stores, applies and expires the pauses that operators set.
//!
//! A pause only sets a flag in the rows that it selects. The definitions stay unchanged, because
//! config revisions and votes compare their bytes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Slot, Time, Version};

use super::Node;
use crate::alerts::after;
use crate::catalogue::Winner;
use crate::input::{Answer, Request};
use crate::pause::{Pause, Pauses, Selector};
use crate::row::Row;

/// The pauses as this node knows them.
#[derive(Debug, Default)]
pub(super) struct Pausing {
    pauses: Arc<Pauses>,
    /// When this node first saw each pause that has an expiry.
    received: BTreeMap<Selector, Time>,
    /// This node's writes that are not on disk yet. Until then the store returns an older value.
    ahead: BTreeMap<Selector, Version>,
    /// Selectors whose targets must be compared with the pauses again.
    changed: BTreeSet<Selector>,
}

impl Pausing {
    /// Whether rows must be updated.
    pub(super) fn is_due(&self) -> bool {
        !self.changed.is_empty()
    }

    pub(super) fn pauses(&self) -> &Pauses {
        &self.pauses
    }

    pub(super) fn covers(&self, row: &Row) -> bool {
        self.pauses.of(row).next().is_some()
    }
}

impl Node {
    pub(super) fn pause(&mut self, request: Request, selectors: Vec<Selector>, pause: &Pause) {
        let pauses = &self.pausing.pauses;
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
            return self.answer(request, Answer::Full);
        }
        let selectors = selectors.into_iter().filter(Selector::is_valid);
        let edits = selectors.map(|of| (of, Some(pause.clone())));
        self.edit_pauses(request, edits.collect());
    }

    /// Ends the pauses that lie within a selector. A target that is resumed by name also becomes an
    /// exception to the pauses by label that select it.
    pub(super) fn resume(&mut self, request: Request, selectors: &[Selector]) {
        let pauses = &self.pausing.pauses;
        let row_of = |name: &str| self.known(name).map(|entry| self.row(entry.slot));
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
            return self.answer(request, Answer::Full);
        }
        self.edit_pauses(request, edits);
    }

    fn edit_pauses(&mut self, request: Request, edits: BTreeMap<Selector, Option<Pause>>) {
        let mut last = None;
        for (selector, pause) in edits {
            last = Some(self.write_pause(selector, pause));
        }
        match last {
            Some(version) => self.answer_when_safe(version, request, Answer::Replaced(version)),
            None => self.answer(request, Answer::NotFound),
        }
    }

    /// Takes effect locally at once, so that a pause expires even while the disk is full.
    fn write_pause(&mut self, selector: Selector, pause: Option<Pause>) -> Version {
        let value = pause.as_ref().map(Pause::encode);
        let version = self.cluster.write(self.now, selector.to_key(), value);
        self.pausing.ahead.insert(selector.clone(), version);
        self.set_pause(selector, pause);
        version
    }

    /// Reads a pause from the store.
    pub(super) fn pause_stored(&mut self, selector: Selector) {
        let held = self.cluster.store.entries(&selector.to_key());
        let ahead = self.pausing.ahead.get(&selector);
        if ahead.is_some_and(|ahead| held.iter().all(|held| held.version != *ahead)) {
            return;
        }
        let pause = Pause::merge(held.iter().filter_map(|held| held.value));
        self.pausing.ahead.remove(&selector);
        self.set_pause(selector, pause);
    }

    fn set_pause(&mut self, selector: Selector, pause: Option<Pause>) {
        let pausing = &mut self.pausing;
        let before = pausing.pauses.all.get(&selector).map(|it| &**it);
        if before == pause.as_ref() {
            return;
        }
        match &pause {
            Some(new) if before.is_some_and(|old| old.is_version_of(new)) => {}
            Some(new) if new.until.is_some() => {
                pausing.received.insert(selector.clone(), self.now);
            }
            Some(_) | None => drop(pausing.received.remove(&selector)),
        }
        let all = &mut Arc::make_mut(&mut pausing.pauses).all;
        match pause {
            Some(pause) => all.insert(selector.clone(), Arc::new(pause)),
            None => all.remove(&selector),
        };
        pausing.changed.insert(selector);
    }

    /// Deletes the pauses that have expired. Runs once a second.
    pub(super) fn expire_pauses(&mut self) {
        let timed = self.pausing.received.keys();
        let expired: Vec<Selector> = timed.filter(|of| self.has_expired(of)).cloned().collect();
        for selector in expired {
            // The deletion would also override an extension that has not reached this disk yet.
            self.pause_stored(selector.clone());
            if self.has_expired(&selector) {
                self.write_pause(selector, None);
            }
        }
    }

    /// The deletion reaches all nodes, so a wall clock counts only if it is the one that set the
    /// expiry, or if that node is gone. The monotonic clock always counts, but restarts at boot.
    fn has_expired(&self, selector: &Selector) -> bool {
        let Some(received) = self.pausing.received.get(selector) else {
            return false;
        };
        let (pause, cluster) = (&self.pausing.pauses.all[selector], &self.cluster);
        let trusts_wall = pause.node == cluster.name
            || cluster.is_ready() && cluster.living(&pause.node).is_none();
        pause.until.is_some_and(|until| {
            until <= after(pause.since, self.now.since(*received))
                || trusts_wall && until <= self.clock.wall(self.now)
        })
    }

    /// Updates the rows after pauses have changed.
    pub(super) fn apply_pauses(&mut self) {
        if !self.pausing.is_due() {
            return;
        }
        let mut slots = Vec::new();
        for selector in std::mem::take(&mut self.pausing.changed) {
            let Selector::Name(name) = selector else {
                slots = self.live_slots();
                break;
            };
            if let Some(entry) = self.known(&name) {
                slots.push(entry.slot);
                slots.extend(self.verdicts.overalls().zone_checks(entry.slot));
            }
        }
        for slot in slots {
            let row = self.row(slot);
            if row.is_suspended() != self.pausing.covers(row) {
                self.reschedule(slot);
            }
        }
        self.staging.open.pauses = Some(Arc::clone(&self.pausing.pauses));
    }

    fn reschedule(&mut self, slot: Slot) {
        self.unmask(slot);
        let row = self.row(slot);
        let winner = Winner {
            definition: row.definition(),
            source: row.source,
            shadowed: row.shadowed(),
        };
        self.redefine(slot, &winner.clone(), winner);
        self.mask(slot);
    }
}
