//! The census's target counts, which are updated by adding and removing single rows.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::view::overview::{ByFlags, Flags, Group, Overview};
use crate::{Row, View};
use model::Locations;

/// A view, and the name of this node.
type Shown<'a> = (&'a View, &'a str);

#[derive(Debug)]
pub(super) struct Counters {
    targets: ByFlags<usize>,
    all: Group,
    ungrouped: Group,
    groups: BTreeMap<Arc<str>, Group>,
    /// The number of targets per owner, by the owner's index in the list of node names.
    by_owner: BTreeMap<u16, usize>,
    zone_checks: BTreeMap<Arc<str>, usize>,
    unchecked_zones: BTreeMap<Arc<str>, usize>,
}

impl Default for Counters {
    fn default() -> Self {
        Self {
            targets: [0; 256],
            all: Group::default(),
            ungrouped: Group::default(),
            groups: BTreeMap::new(),
            by_owner: BTreeMap::new(),
            zone_checks: BTreeMap::new(),
            unchecked_zones: BTreeMap::new(),
        }
    }
}

impl Counters {
    pub(super) fn add(&mut self, shown: Shown<'_>, row: &Row, flags: Flags) {
        self.count(shown, row, flags, 1);
    }

    pub(super) fn remove(&mut self, shown: Shown<'_>, row: &Row, flags: Flags) {
        self.count(shown, row, flags, -1);
    }

    pub(super) fn replace(&mut self, target: &Row, old: Flags, new: Flags) {
        let group = target.group();
        self.count_state(group, new, 1);
        self.count_state(group, old, -1);
    }

    pub(super) const fn stale(&self) -> usize {
        self.all.stale
    }

    fn count(&mut self, (view, me): Shown<'_>, row: &Row, flags: Flags, step: isize) {
        if flags.has(Flags::TARGET) {
            self.count_state(row.group(), flags, step);
            let owner = view.owned(row.slot).owner_and_standbys[0];
            shift(self.by_owner.entry(owner).or_default(), step);
        } else {
            let owner = match view.cluster_view() {
                Some(_) => view.owners(row.slot).next().map(|name| &**name),
                None => flags.is_checked_here().then_some(me),
            };
            if let Some(owner) = owner {
                count_name(&mut self.zone_checks, owner, step);
            }
        }
        if flags.has_no_live_node() {
            let from = row.locations().filter(|from| from.node().is_none());
            let named = from.as_ref().and_then(Locations::named);
            for zone in named.into_iter().flat_map(|zones| zones.iter()) {
                count_name(&mut self.unchecked_zones, zone, step);
            }
        }
    }

    fn count_state(&mut self, group: Option<&str>, flags: Flags, step: isize) {
        shift(&mut self.targets[usize::from(flags.0)], step);
        count_in(&mut self.all, flags, step);
        let Some(name) = group else {
            return count_in(&mut self.ungrouped, flags, step);
        };
        let group = match self.groups.get_mut(name) {
            Some(group) => group,
            None => self.groups.entry(name.into()).or_default(),
        };
        count_in(group, flags, step);
        if group.counts.total() == 0 {
            self.groups.remove(name);
        }
    }

    /// Returns a snapshot of the counts. Takes O(groups + nodes) time, plus a copy of one byte per slot.
    pub(super) fn overview(&self, view: &Arc<View>, flags: &[Flags]) -> Overview {
        let groups = self.groups.iter().map(|(name, group)| Group {
            name: Some(Arc::clone(name)),
            ..*group
        });
        let ungrouped = (self.ungrouped.counts.total() > 0).then(|| self.ungrouped.clone());
        let mut overview = Overview {
            view: Arc::clone(view),
            counts: self.all.counts,
            stale: self.all.stale,
            unconfirmed: self.all.unconfirmed,
            unowned: 0,
            groups: groups.chain(ungrouped).collect(),
            zone_checks: self.zone_checks.clone(),
            unchecked_zones: self.unchecked_zones.keys().cloned().collect(),
            flags: flags.into(),
            targets: self.targets,
        };

        overview.unowned = match view.cluster_view() {
            None => overview.count(&Flags::has_no_live_node),
            Some(cluster_view) => {
                let is_live = |owner| {
                    cluster_view
                        .name(owner)
                        .is_some_and(|name| cluster_view.is_alive(name))
                };
                let unowned = self.by_owner.iter().filter(|(owner, _)| !is_live(**owner));
                unowned.map(|(_, count)| count).sum()
            }
        };
        overview
    }
}

fn shift(count: &mut usize, step: isize) {
    let shifted = count.checked_add_signed(step);
    *count = shifted.expect("only counted rows are removed");
}

fn count_in(group: &mut Group, flags: Flags, step: isize) {
    shift(group.counts.of_mut(flags.state()), step);
    if flags.is_stale() {
        shift(&mut group.stale, step);
    }
    if flags.has(Flags::UNCONFIRMED) {
        shift(&mut group.unconfirmed, step);
    }
}

fn count_name(counts: &mut BTreeMap<Arc<str>, usize>, name: &str, step: isize) {
    let count = match counts.get_mut(name) {
        Some(count) => count,
        None => counts.entry(name.into()).or_default(),
    };
    shift(count, step);
    if *count == 0 {
        counts.remove(name);
    }
}
