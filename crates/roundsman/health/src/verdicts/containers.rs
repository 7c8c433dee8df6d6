//! Stores each container's [`Watch`] between checks and across restarts, and enters its crashes in
//! the target's history. A check notices a crash and restart only by comparing with earlier checks.

use base::{Slot, Time};
use model::container::{Report, Watch};
use model::{Reason, State, Status};

use super::Verdicts;
use super::status::after_transition;
use crate::cluster::Cluster;
use crate::cluster::keys::alerts::Key;
use crate::context::Context;
use crate::targets::Row;

fn key_of(row: &Row) -> Vec<u8> {
    Key::Container(row.shared_name()).to_bytes()
}

impl Verdicts {
    /// The [`Watch`] to give to a check of a container that starts at `now`. It comes from memory,
    /// or else from the store. If neither has one, it is derived from the status.
    pub(crate) fn container_watch(&self, row: &Row, cluster: &Cluster, now: Time) -> Watch {
        let status = self.newest_of(row, cluster);
        let stored = || Watch::decode(cluster.store.get(&key_of(row))?).ok();
        let remembered = self.containers.get(&row.slot).cloned().or_else(stored);

        let mut watch = remembered.unwrap_or_else(|| Watch::of_status(&status));
        watch.advance(now, status.is_outage());
        watch
    }

    /// Saves a check's [`Watch`] for the next check, and records any crash that it has found.
    pub(crate) fn store_container_watch(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        report: &Report,
    ) {
        if !cx.owns(slot) {
            return;
        }

        // Compare with the copy in memory if there is one, because the store shows a write only once that
        // write is on disk.
        let key = key_of(cx.row(slot));
        let encoded = report.watch.encode();
        let has_changed = match self.containers.insert(slot, report.watch.clone()) {
            Some(previous) => previous.encode() != encoded,
            None => cx.cluster.store.get(&key) != Some(&encoded),
        };
        if has_changed {
            cx.cluster.write(cx.now, key, Some(encoded));
        }

        if let Some(cause) = report.crash {
            self.record_crash(cx, slot, cause);
        }
    }

    /// Forgets a target that has been removed. Its stored memory is deleted like its warnings.
    pub(crate) fn forget_container(&mut self, slot: Slot) {
        self.containers.remove(&slot);
    }

    /// Enters a container's crash in the history of a target that has stayed up, as a transition from up to
    /// up whose reason is `cause`.
    fn record_crash(&mut self, cx: &mut Context<'_>, slot: Slot, cause: Reason) {
        let current = self.newest_status(cx, slot);
        if current.state != State::Up {
            return;
        }

        // Add the crash to the history, but keep the rest of the status, such as "up since".
        let changed = after_transition(&current, State::Up, cx.wall(), cause);
        let status = Status {
            transition: changed.transition,
            recent: changed.recent,
            ..current
        };
        self.write_without_votes(cx, slot, status);
    }
}
