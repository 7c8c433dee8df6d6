//! Keeps the memory of each container's target between its checks, and across restarts of the node.
//!
//! [`Watch`] has the rules. This module stores it, and enters crashes in the target's history.

use base::{Slot, Time};
use model::container::{Report, Watch};
use model::{Reason, State, Status};

use super::Verdicts;
use crate::cluster::Cluster;
use crate::cluster::keys::alerts::Key;
use crate::context::Context;
use crate::targets::{Role, Row};

fn key_of(row: &Row) -> Vec<u8> {
    Key::Container(row.shared_name()).to_bytes()
}

impl Verdicts {
    /// The memory for a check of a container that starts at `now`.
    pub(crate) fn container_watch(&self, row: &Row, cluster: &Cluster, now: Time) -> Watch {
        let status = self.newest_of(row, cluster);
        let stored = || Watch::decode(cluster.store.get(&key_of(row))?).ok();
        let known = self.containers.get(&row.slot).cloned().or_else(stored);

        let mut watch = known.unwrap_or_else(|| Watch::of_status(&status));
        watch.advance(now, status.is_outage());
        watch
    }

    /// Takes the memory back after a check.
    pub(crate) fn store_container_watch(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        report: &Report,
    ) {
        if cx.active[slot.index()].role != Role::Owner {
            return;
        }

        let key = key_of(cx.row(slot));
        let value = report.watch.encode();
        let is_unchanged = match self.containers.insert(slot, report.watch.clone()) {
            // The store does not show a write until it is on disk.
            Some(previous) => previous.encode() == value,
            None => cx.cluster.store.get(&key) == Some(&value),
        };
        if !is_unchanged {
            cx.cluster.write(cx.now, key, Some(value));
        }

        if let Some(cause) = report.crash {
            self.record_crash(cx, slot, cause);
        }
    }

    /// Forgets a target that has been removed. Its stored memory is deleted like its warnings.
    pub(crate) fn forget_container(&mut self, slot: Slot) {
        self.containers.remove(&slot);
    }

    /// Adds a transition from up to up, whose reason is the cause of the crash.
    fn record_crash(&mut self, cx: &mut Context<'_>, slot: Slot, cause: Reason) {
        let newest = self.newest_status(cx, slot);
        if newest.state != State::Up {
            return;
        }

        let changed = newest.changed(State::Up, cx.wall(), cause, None, 0);
        let status = Status {
            transition: changed.transition,
            recent: changed.recent,
            ..newest
        };
        self.write_entry(cx, slot, status, None);
    }
}
