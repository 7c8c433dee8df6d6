//! Keeps new kinds of probe away from members that run an older release.
//!
//! Such a member cannot decode the target and would never check it. One upgraded member, the first by name,
//! therefore writes a yield to the store on its behalf. The older member deletes these yields when it
//! restarts (`node/boot.rs`).

use std::sync::Arc;

use base::Slot;
use model::probe_wire_version;

use super::Verdicts;
use crate::cluster::{WIRE, unable_key};
use crate::context::Context;

/// The maximum number of targets examined per second for probes that a member on an older release cannot run.
/// Scanning a million targets takes 20 s, with 10 ms of work in each second.
const SCAN_MAX: usize = 50_000;

/// The members that lack the protocol version `wire`, if this node is the one that yields on their behalf.
fn members_to_yield_for(cx: &Context<'_>, wire: u8) -> Vec<Arc<str>> {
    if cx.cluster.is_first_since(wire) {
        cx.members().older_than(wire)
    } else {
        Vec::new()
    }
}

impl Verdicts {
    /// Yields targets on behalf of members whose release cannot run their probes. Call it once a second; each
    /// call continues the scan of the targets.
    pub(crate) fn yield_for_older(&mut self, cx: &mut Context<'_>) {
        // `WIRE` is this release's protocol version.
        if cx.members().older_than(WIRE).is_empty() {
            return;
        }
        let lacking_by_version: Vec<_> = (0..=WIRE)
            .map(|wire| members_to_yield_for(cx, wire))
            .collect();
        if lacking_by_version.iter().all(Vec::is_empty) {
            return;
        }

        // Continue where the last call stopped, and wrap around after the last slot.
        let slots = cx.targets.rows().capacity();
        let from = self.older_cursor % slots.max(1);
        self.older_cursor = from + SCAN_MAX.min(slots);
        for nth in from..self.older_cursor {
            let slot = Slot(u32::try_from(nth % slots).expect("slots are numbered in 32 bits"));
            let Some(row) = cx.targets.rows().get(slot) else {
                continue;
            };
            let Some(needed_version) = probe_wire_version(row.probe_tag()) else {
                continue;
            };
            let Some(older_members) = lacking_by_version.get(usize::from(needed_version)) else {
                continue;
            };

            // A yield is an entry in the store. Its value, the cause, may be empty.
            for node in older_members {
                if !self.yields.has_yielded(node, row.name()) {
                    let key = unable_key(node, row.name());
                    cx.cluster.write(cx.now, key, Some(Vec::new()));
                }
            }
        }
    }

    /// Deletes from the store all yields of a node that was removed from the cluster (forgotten).
    pub(crate) fn delete_yields_of(&self, cx: &mut Context<'_>, node: &str) {
        for target in self.yields.targets(node) {
            cx.cluster.write(cx.now, unable_key(node, target), None);
        }
    }
}
