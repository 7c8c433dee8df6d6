//! Keeps new kinds of probe away from members that run an older release.
//!
//! Such a member cannot decode the target and would never check it. The first upgraded member by
//! name yields the target on its behalf. The member removes those entries when it restarts
//! (`restore.rs`).

use std::sync::Arc;

use base::Slot;

use super::Node;
use crate::cluster::WIRE;
use crate::cluster::unable_key;
use crate::definition::probe_wire_version;

/// Targets scanned per second: a million take 20 s, at 10 ms of work a second.
const LOOKED_AT: usize = 50_000;

impl Node {
    /// Once a second: goes on through the targets while an older member lives.
    pub(super) fn speak_for_older(&mut self) {
        let now = self.now;
        // For each wire version, the members below it for which this node is responsible.
        let behind = |wire| match self.cluster.is_first_since(wire) {
            true => self.cluster.older_than(wire),
            false => Vec::new(),
        };
        if self.cluster.older_than(WIRE).is_empty() {
            return;
        }
        let behind: Vec<_> = (0..=WIRE).map(behind).collect();
        if behind.iter().all(Vec::is_empty) {
            return;
        }
        let room = self.rows.room();
        let from = self.spoken_for % room.max(1);
        self.spoken_for = from + LOOKED_AT.min(room);
        for nth in from..self.spoken_for {
            let slot = Slot(u32::try_from(nth % room).expect("slots are numbered in 32 bits"));
            let Some(row) = self.rows.get(slot) else {
                continue;
            };
            let since = probe_wire_version(row.probe_tag());
            let older = since.and_then(|wire| behind.get(usize::from(wire)));
            let Some(older) = older.filter(|older| !older.is_empty()) else {
                continue;
            };
            let is_said = |node: &Arc<str>| self.verdicts.yields().has_yielded(node, row.name());
            let unsaid: Vec<&Arc<str>> = older.iter().filter(|node| !is_said(node)).collect();
            for node in unsaid {
                let key = unable_key(node, row.name());
                self.cluster.write(now, key, Some(Vec::new()));
            }
        }
    }
}
