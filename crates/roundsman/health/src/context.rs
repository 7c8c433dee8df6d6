//! The state that the components of a node share, and how they borrow it for one call.

use std::borrow::Cow;

use base::{Slot, Time, Wall};
use model::Zones;

use crate::cluster::{Cluster, Continuity, FreshnessTracker, Members, Owned, Quorum};
use crate::defect::Defect;
use crate::targets::{ActiveChecks, Entry, Role, Row, Targets};
use crate::timing::NodeClock;
use crate::view::{Staging, View};

/// Owns the state that a [`Context`] borrows. Only `Node` accesses it directly.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) now: Time,
    pub(crate) continuity: Continuity,
    pub(crate) clock: NodeClock,
    pub(crate) cluster: Cluster,
    pub(crate) freshness: FreshnessTracker,
    pub(crate) active: ActiveChecks,
    pub(crate) targets: Targets,
    pub(crate) staging: Staging,
    pub(crate) is_alone: bool,
    pub(crate) is_booting: bool,
    pub(crate) defect: Option<Defect>,
}

impl Shared {
    pub(crate) fn new(
        cluster: Cluster,
        targets: Targets,
        is_alone: bool,
        defect: Option<Defect>,
    ) -> Self {
        Self {
            now: Time::ZERO,
            continuity: Continuity::default(),
            clock: NodeClock::default(),
            cluster,
            freshness: FreshnessTracker::default(),
            active: ActiveChecks::default(),
            targets,
            staging: Staging::default(),
            is_alone,
            is_booting: false,
            defect,
        }
    }

    pub(crate) const fn members(&self) -> &Members {
        self.cluster.members()
    }

    pub(crate) const fn context(&mut self) -> Context<'_> {
        Context {
            now: self.now,
            continuity: &self.continuity,
            clock: &self.clock,
            cluster: &mut self.cluster,
            freshness: &mut self.freshness,
            active: &mut self.active,
            targets: &self.targets,
            staging: &self.staging,
            is_alone: self.is_alone,
            is_booting: self.is_booting,
            defect: self.defect,
        }
    }
}

/// The shared state that a component borrows for one call. The component may write to the store, send
/// packets and change `freshness` and `active`. It returns every other change as an effect.
pub(crate) struct Context<'a> {
    pub(crate) now: Time,
    pub(crate) continuity: &'a Continuity,
    pub(crate) clock: &'a NodeClock,
    pub(crate) cluster: &'a mut Cluster,
    pub(crate) freshness: &'a mut FreshnessTracker,
    pub(crate) active: &'a mut ActiveChecks,
    pub(crate) targets: &'a Targets,
    pub(crate) staging: &'a Staging,
    pub(crate) is_alone: bool,
    /// Whether the config file has yet to be loaded, and so may still override targets from the API.
    pub(crate) is_booting: bool,
    pub(crate) defect: Option<Defect>,
}

impl<'a> Context<'a> {
    pub(crate) fn wall(&self) -> Wall {
        self.clock.wall(self.now)
    }

    pub(crate) const fn members(&self) -> &Members {
        self.cluster.members()
    }

    pub(crate) fn row(&self, slot: Slot) -> &'a Row {
        self.targets.row(slot)
    }

    pub(crate) fn is_live(&self, slot: Slot) -> bool {
        self.targets.is_live(slot)
    }

    pub(crate) fn known(&self, name: &str) -> Option<Entry> {
        self.targets.get(name)
    }

    pub(crate) fn slot_of(&self, name: &str) -> Option<Slot> {
        self.targets.get(name).map(|entry| entry.slot)
    }

    /// The stored row of a target, if it [is overridden](Self::is_overridden_as_unknown).
    pub(crate) fn real_row_if_overridden(&self, slot: Slot) -> Option<&'a Row> {
        self.targets.overridden_rows().get(&slot)
    }

    /// Whether a target is shown as `unknown` because none of its zones has a live node.
    pub(crate) fn is_overridden_as_unknown(&self, slot: Slot) -> bool {
        self.real_row_if_overridden(slot).is_some()
    }

    /// A target's row with its stored status, even while the target is overridden.
    pub(crate) fn real_row(&self, slot: Slot) -> &'a Row {
        self.real_row_if_overridden(slot)
            .unwrap_or_else(|| self.row(slot))
    }

    pub(crate) fn view(&self) -> &'a View {
        self.staging.view()
    }

    pub(crate) fn owned(&self, slot: Slot) -> Owned {
        self.staging.owned(slot)
    }

    pub(crate) fn owns(&self, slot: Slot) -> bool {
        self.active[slot.index()].role == Role::Owner
    }

    pub(crate) fn is_yielded_by_all(&self, slot: Slot) -> bool {
        self.owned(slot).is_yielded_by_all
    }

    /// Whether this node checks a target on its schedule, in any role.
    pub(crate) fn is_checked_here(&self, slot: Slot) -> bool {
        self.active[slot.index()].role != Role::None
    }

    pub(crate) fn has_live_peer(&self) -> bool {
        self.cluster.living_in(None) > 1
    }

    pub(crate) fn zones_of(&self, slot: Slot) -> Option<&Zones> {
        self.cluster.ownership.zones_of(slot)
    }

    pub(crate) fn quorum_of(&self, slot: Slot) -> Cow<'_, Quorum> {
        self.cluster.members().quorum_in(self.zones_of(slot))
    }

    /// Whether this node may probe a target that it does not own.
    pub(crate) fn may_probe(&self, slot: Slot) -> bool {
        let row = self.row(slot);
        let is_eligible = self.cluster.members().is_eligible(self.zones_of(slot))
            || Defect::OtherZonesVote.is_in(self.defect);
        is_eligible && !row.is_paused() && !row.is_overall()
    }
}

/// Pops the front of a queue. If the queue is empty, frees the excess capacity from an earlier burst.
pub(crate) fn pop<T>(queue: &mut std::collections::VecDeque<T>) -> Option<T> {
    const KEPT: usize = 128;
    let first = queue.pop_front();
    if first.is_none() && queue.capacity() > KEPT {
        queue.shrink_to(KEPT);
    }
    first
}
