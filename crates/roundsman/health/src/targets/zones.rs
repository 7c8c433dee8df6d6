//! Tracks the zones that targets need, and which of them have a live node (docs/internals/zones.md).
//!
//! A target whose zones have none is *overridden*: shown as `unknown`, but not stored so. The zone may only
//! be disconnected, and the real status that its nodes write must win when they return.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::zone::{node_of_zone, own_zone, sole_node};
use base::{Slot, Wall};
use model::{Definition, Detail, Locations, Reason, State, Status, Zones, zone_check_name};

use super::Targets;
use super::row::Row;
use crate::cluster::Cluster;
use crate::cluster::Members;
use crate::timing::Slice;

const NAMED_MAX: usize = 5;

#[derive(Debug, Default)]
pub(super) struct ZoneIndex {
    /// For each list of zones, how many targets use it. Those targets share the list's allocation.
    named: BTreeMap<Zones, usize>,
    /// The targets that are checked from every zone (`each: all`). `all` caches the list of those zones.
    everywhere: BTreeSet<Slot>,
    all: Option<Zones>,
    /// The zones with a live node, including each node's own; `None` until this node has caught up with the cluster.
    live: Option<BTreeSet<Arc<str>>>,
    are_members_old: bool,
    /// The next target in `everywhere` whose per-zone checks must be updated because `all` has changed.
    next_to_define: Option<Slot>,
    /// The next target that may have to be shown as `unknown`, or restored, because `live` has changed.
    next_to_override: Option<Slot>,
    /// The real rows of the overridden targets.
    overridden_rows: BTreeMap<Slot, Row>,
}

/// The definition of the check that a target with `each` has in one zone.
pub(crate) fn zone_check(target: &Definition, zone: &Arc<str>) -> Definition {
    Definition {
        name: zone_check_name(&target.name, zone),
        title: None,
        from: Some(Locations::Only([Arc::clone(zone)].into())),
        ..target.clone()
    }
}

/// Returns `next` and moves the cursor past it, unless the slice is used up.
fn advance(cursor: &mut Option<Slot>, next: Option<Slot>, slice: &mut Slice) -> Option<Slot> {
    if next.is_some() && !slice.take() {
        return None;
    }
    *cursor = next.map(|slot| Slot(slot.0 + 1));
    next
}

impl Targets {
    pub(crate) fn live_zones(&self) -> BTreeSet<Arc<str>> {
        self.zones.live.clone().unwrap_or_default()
    }

    pub(crate) const fn overridden_rows(&self) -> &BTreeMap<Slot, Row> {
        &self.zones.overridden_rows
    }

    pub(crate) const fn members_changed(&mut self) {
        self.zones.are_members_old = true;
    }

    pub(crate) const fn are_zones_old(&self) -> bool {
        self.zones.are_members_old
    }

    /// Records a change of the zones that a target is checked from, and returns the new zones.
    pub(crate) fn change_zones(
        &mut self,
        members: &Members,
        slot: Slot,
        old: Option<&Locations>,
        new: Option<&Locations>,
    ) -> Option<Zones> {
        let applies = |from: &&Locations| from.node().is_none() || !members.is_alone();
        let old = old.filter(applies);
        let new = new.filter(applies);

        let index = &mut self.zones;
        index.everywhere.remove(&slot);
        if let Some(zones) = old.and_then(Locations::named) {
            let count = index.named.get_mut(zones).expect("it was counted");
            *count -= 1;
            if *count == 0 {
                index.named.remove(zones);
            }
        }

        let Some(zones) = new?.named() else {
            index.everywhere.insert(slot);
            return Some(self.all_zones(members));
        };
        let entry = index.named.entry(Arc::clone(zones));
        let shared = Arc::clone(entry.key());
        *entry.or_default() += 1;
        Some(shared)
    }

    /// The zones that `each: all` stands for. Nodes without a zone count as one unnamed zone, but only if no
    /// node in the cluster has a zone.
    pub(crate) fn all_zones(&mut self, members: &Members) -> Zones {
        let all = self.zones.all.get_or_insert_with(|| {
            let counts = |zone: &&Arc<str>| !zone.is_empty() || members.zones.len() == 1;
            members.zones.keys().filter(counts).cloned().collect()
        });
        Arc::clone(all)
    }

    /// Updates the zones after a change of members, and begins a review of the affected targets.
    pub(crate) fn update_zones(&mut self, cluster: &Cluster) {
        self.zones.are_members_old = false;
        let before = self.zones.all.take();
        if before != Some(self.all_zones(cluster.members())) {
            self.zones.next_to_define = Some(Slot(0));
        }
        let members = cluster.ownership.members();
        let live = members.flat_map(|it| [Arc::clone(&it.zone), own_zone(&it.name)]);
        let live = Some(live.collect());
        if cluster.members().is_ready() && self.zones.live != live {
            (self.zones.live, self.zones.next_to_override) = (live, Some(Slot(0)));
        }
    }

    pub(crate) const fn is_reviewing_zones(&self) -> bool {
        self.zones.next_to_define.is_some() || self.zones.next_to_override.is_some()
    }

    /// The next target with `each: all` whose per-zone checks must be updated, if this turn allows another.
    pub(crate) fn next_to_define(&mut self, slice: &mut Slice) -> Option<Slot> {
        let index = &mut self.zones;
        let next = index.everywhere.range(index.next_to_define?..).next();
        advance(&mut index.next_to_define, next.copied(), slice)
    }

    /// The next target whose zones may have lost or regained their live nodes, if this turn allows another.
    pub(crate) fn next_to_override(&mut self, cluster: &mut Cluster) -> Option<Slot> {
        let cursor = &mut self.zones.next_to_override;
        let next = cluster.ownership.restricted_from((*cursor)?).next();
        advance(cursor, next, &mut cluster.slice)
    }

    /// A target's zones, if none of them has a live node.
    pub(crate) fn lost_zones_of(&self, cluster: &Cluster, slot: Slot) -> Option<Zones> {
        let zones = cluster.ownership.zones_of(slot)?;
        let live = self.zones.live.as_ref()?;
        let has_owner = cluster.ownership.owners(slot).next().is_some();
        (!has_owner && !zones.iter().any(|zone| live.contains(zone))).then(|| Arc::clone(zones))
    }

    /// Saves a target's row, and returns the row to show instead; `None` if the target is already overridden.
    pub(crate) fn override_as_unknown(
        &mut self,
        slot: Slot,
        zones: &Zones,
        since: Wall,
    ) -> Option<Row> {
        if self.zones.overridden_rows.contains_key(&slot) {
            return None;
        }

        let row = self.row(slot).clone();
        // Keep the real transitions, so that the substitute row does not end or repeat an outage's alert.
        let mut status = Status {
            state: State::Paused,
            since,
            reason: Reason::None,
            detail: None,
            ..row.status()
        };
        if !row.is_paused() {
            (status.state, status.reason) = (State::Unknown, Reason::NoLiveNode);
            let detail = match sole_node(zones) {
                Some(node) => format!("node {node} is stopped or unreachable"),
                None => Detail::NoLiveNode(&zones.join(" or ")).to_string(),
            };
            status.detail = Some(detail.into());
        }

        let shown = row.with_status(&status, &None);
        self.zones.overridden_rows.insert(slot, row);
        Some(shown)
    }

    pub(crate) fn overridden_row_mut(&mut self, slot: Slot) -> Option<&mut Row> {
        self.zones.overridden_rows.get_mut(&slot)
    }

    pub(crate) fn restore_real_row(&mut self, slot: Slot) -> Option<Row> {
        self.zones.overridden_rows.remove(&slot)
    }

    /// The zones that targets need and that have no live node, each with the cause.
    pub(crate) fn lost_zones(&self, cluster: &Cluster) -> Vec<(Arc<str>, String)> {
        let Some(live) = &self.zones.live else {
            return Vec::new();
        };
        let named = self.zones.named.keys().flat_map(|zones| zones.iter());
        // A lost node has an alert of its own.
        let named = named.filter(|zone| node_of_zone(zone).is_none());
        let lost: BTreeSet<&Arc<str>> = named.filter(|zone| !live.contains(*zone)).collect();
        let needed = lost
            .into_iter()
            .filter(|zone| self.is_needed(cluster, zone));
        needed
            .map(|zone| (Arc::clone(zone), cause(cluster.members(), zone)))
            .collect()
    }

    /// Whether any target needs `zone`. Targets with `each: all` do not need a zone that all nodes have left.
    fn is_needed(&self, cluster: &Cluster, zone: &str) -> bool {
        let index = &self.zones;
        let is_in = |zones: &Zones| zones.iter().any(|named| **named == *zone);
        let named = index.named.iter().filter(|(zones, _)| is_in(zones));
        let named: usize = named.map(|(_, count)| count).sum();
        // `named` includes the per-zone checks of targets with `each: all`, which `derived` counts. A target
        // names this zone explicitly only if `named` exceeds `derived`.
        let derived = usize::from(index.all.as_ref().is_some_and(is_in)) * index.everywhere.len();
        named > derived
            || derived > 0
                && cluster
                    .members()
                    .zones
                    .get(zone)
                    .is_some_and(|it| !it.is_empty())
    }
}

fn cause(members: &Members, zone: &str) -> String {
    let listed = members.zones.get(zone).into_iter().flatten();
    let mut names: Vec<Arc<str>> = listed.map(|id| members.name_of(*id)).collect();
    names.sort_unstable();
    if names.is_empty() {
        return "all its nodes were stopped, or no node has this 'node.zone'".to_owned();
    }
    if names.len() > NAMED_MAX {
        let more = names.split_off(NAMED_MAX).len();
        names.push(format!("{more} more").into());
    }
    format!("no node of the zone responds ({})", names.join(", "))
}
