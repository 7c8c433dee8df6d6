//! What the components of a node borrow while they handle one input.

use std::borrow::Cow;
use std::collections::BTreeMap;

use base::{Slot, Time, Wall};

use crate::active_checks::{ActiveChecks, Role};
use crate::catalogue::{Catalogue, Entry};
use crate::clock::NodeClock;
use crate::cluster::{Cluster, Quorum};
use crate::defect::Defect;
use crate::definition::Zones;
use crate::fleet::Owned;
use crate::row::Row;
use crate::rows::Rows;
use crate::staging::Staging;
use crate::view::View;

/// The targets, which components only read.
#[derive(Clone, Copy)]
pub(crate) struct Targets<'a> {
    pub(crate) rows: &'a Rows,
    pub(crate) catalogue: &'a Catalogue,
    pub(crate) staging: &'a Staging,
    /// The real rows of the targets whose zones have no live node.
    pub(crate) masked: &'a BTreeMap<Slot, Row>,
    /// Some target has `from`.
    pub(crate) has_zones: bool,
}

/// A component may write to the cluster and to the counters of checks. It returns every other change
/// as an effect.
pub(crate) struct Context<'a> {
    pub(crate) now: Time,
    pub(crate) clock: &'a NodeClock,
    pub(crate) cluster: &'a mut Cluster,
    pub(crate) active: &'a mut ActiveChecks,
    pub(crate) targets: Targets<'a>,
    /// The node is configured to run without peers.
    pub(crate) is_alone: bool,
    /// The config file has not been loaded yet.
    pub(crate) is_booting: bool,
    pub(crate) defect: Option<Defect>,
}

impl<'a> Context<'a> {
    pub(crate) fn wall(&self) -> Wall {
        self.clock.wall(self.now)
    }

    pub(crate) fn row(&self, slot: Slot) -> &'a Row {
        self.targets.rows.get(slot).expect("a live slot has a row")
    }

    pub(crate) fn is_live(&self, slot: Slot) -> bool {
        self.targets.rows.get(slot).is_some()
    }

    pub(crate) fn known(&self, name: &str) -> Option<Entry> {
        self.targets.catalogue.get(name, self.targets.rows)
    }

    pub(crate) fn masked(&self, slot: Slot) -> Option<&'a Row> {
        self.targets.masked.get(&slot)
    }

    pub(crate) fn view(&self) -> &'a View {
        self.targets.staging.view()
    }

    pub(crate) fn owned(&self, slot: Slot) -> Owned {
        self.targets.staging.owned(slot)
    }

    pub(crate) fn owns(&self, slot: Slot) -> bool {
        self.active[slot.index()].role == Role::Owner
    }

    /// The zones that a target is restricted to.
    pub(crate) fn zones_of(&self, slot: Slot) -> Option<&Zones> {
        self.cluster.ownership.zones_of(slot)
    }

    pub(crate) fn quorum_of(&self, slot: Slot) -> Cow<'_, Quorum> {
        self.cluster.quorum_in(self.zones_of(slot))
    }

    /// Whether this node may probe a target that it does not own.
    pub(crate) fn may_probe(&self, slot: Slot) -> bool {
        let row = self.row(slot);
        let is_eligible = self.cluster.is_eligible(self.zones_of(slot))
            || Defect::OtherZonesVote.is_in(self.defect);
        is_eligible && !row.is_paused() && !row.is_overall()
    }
}
