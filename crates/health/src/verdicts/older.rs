//! Keeps new kinds of probe away from members that run an older release, as in a rolling upgrade.
//!
//! Such a member cannot decode the target. If it became the target's *owner*, the node that checks
//! it, the target would never be checked. A *yield* prevents that: it is an entry in the store that
//! makes all nodes skip one member when they choose the owner of one target.
//!
//! The older member cannot write this yield itself, so one upgraded member, the first by name,
//! writes it on its behalf. The older member deletes these yields when it restarts
//! (`node/boot.rs`).
//!
//! A *wire version* is a version of the protocol between nodes. [`WIRE`] is that of this release,
//! and each kind of probe needs a certain minimum.

use std::sync::Arc;

use base::Slot;
use model::probe_wire_version;

use super::Verdicts;
use crate::cluster::{WIRE, unable_key};
use crate::context::Context;

/// The maximum number of targets examined per second for probes that a member on an older release cannot run.
/// Scanning a million targets takes 20 s, with 10 ms of work in each second.
const SCAN_MAX: usize = 50_000;

/// The members that lack the version `wire`. Only one node writes their yields: the first by name
/// among those that have the version. On every other node, the list is empty.
fn members_to_yield_for(cx: &Context<'_>, wire: u8) -> Vec<Arc<str>> {
    if cx.cluster.is_first_since(wire) {
        cx.members().older_than(wire)
    } else {
        Vec::new()
    }
}

impl Verdicts {
    /// Prevents members on an older release from owning targets whose probes they cannot run, by
    /// giving those targets up (*yielding* them) in the members' names. Call it once a second; each
    /// call scans the next batch of targets.
    pub(crate) fn yield_for_older(&mut self, cx: &mut Context<'_>) {
        let has_older_member = !cx.members().older_than(WIRE).is_empty();
        if !has_older_member {
            return;
        }

        // For each protocol (wire) version, list the older members that this node must yield for.
        let members_lacking_version: Vec<_> = (0..=WIRE)
            .map(|wire| members_to_yield_for(cx, wire))
            .collect();
        let is_left_to_other_nodes = members_lacking_version.iter().all(Vec::is_empty);
        if is_left_to_other_nodes {
            return;
        }

        for slot in self.next_slots_to_scan(cx.targets.rows().capacity()) {
            if let Some(row) = cx.targets.rows().get(slot)
                && let Some(needed_version) = probe_wire_version(row.probe_tag())
                && let Some(members) = members_lacking_version.get(usize::from(needed_version))
            {
                self.write_missing_yields(cx, members, row.name());
            }
        }
    }

    /// Stores that each of `members` cannot check `target`, unless it has yielded it already.
    fn write_missing_yields(&self, cx: &mut Context<'_>, members: &[Arc<str>], target: &str) {
        for node in members {
            if !self.yields.has_yielded(node, target) {
                let yield_key = unable_key(node, target);
                let empty_cause = Vec::new();
                cx.cluster.write(cx.now, yield_key, Some(empty_cause));
            }
        }
    }

    /// Returns up to [`SCAN_MAX`] slots (indices of targets). Continues where the last call
    /// stopped, and wraps around after the last slot.
    fn next_slots_to_scan(&mut self, slot_count: usize) -> impl Iterator<Item = Slot> + use<> {
        let start = self.older_cursor % slot_count.max(1);
        let end = start + SCAN_MAX.min(slot_count);
        self.older_cursor = end;
        (start..end).map(move |nth| {
            Slot(u32::try_from(nth % slot_count).expect("slots are numbered in 32 bits"))
        })
    }

    /// Deletes from the store all yields of a node that was removed from the cluster (forgotten).
    pub(crate) fn delete_yields_of(&self, cx: &mut Context<'_>, node: &str) {
        for target in self.yields.targets(node) {
            cx.cluster.write(cx.now, unable_key(node, target), None);
        }
    }
}
