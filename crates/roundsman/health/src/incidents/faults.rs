//! Stores and applies the warnings about the checker itself: faults and long pauses.

use std::sync::Arc;

use super::FaultDelivery;
use super::Incidents;
use crate::alerts::{self, Fault, Key, Kind, fault_id};
use crate::cluster::uplink::Uplink;
use crate::context::Context;
use crate::targets::Pauses;

impl Incidents {
    pub(crate) fn report_fault(&mut self, cx: &mut Context<'_>, fault: Fault, text: Option<&str>) {
        self.faults.report(cx.now, fault, text);
    }

    pub(crate) fn fault_delivery(&self, me: &str, fault: Fault) -> FaultDelivery {
        let is_delivered = |node: &str| {
            !self
                .alerts
                .owes_warning(&fault_id(node, fault), Kind::Fault(fault))
        };
        let publishers = || self.faults.publishers(fault);

        match publishers().any(|node| **node == *me) {
            true if is_delivered(me) => FaultDelivery::Own,
            false if publishers().any(|node| is_delivered(node)) => FaultDelivery::Peer,
            _ => FaultDelivery::Pending,
        }
    }

    /// Called once a second.
    pub(crate) fn update_own_warnings(
        &mut self,
        cx: &mut Context<'_>,
        uplink: &Uplink,
        pauses: &Pauses,
    ) {
        self.update_long_pauses(cx, pauses);

        // Target discovery is expected to fail while this node has no network, so postpone the
        // warning about that.
        if uplink.is_lost() {
            self.faults.disconnected(cx.now);
        }

        // After a restart, only a peer may have this node's earlier faults. Writing before the sync
        // would lose those faults and their start times.
        let has_synced_with_peers = cx.members().is_ready();
        if has_synced_with_peers {
            self.write_faults(cx);
        }
    }

    /// If the list of long pauses has changed, has the *suspended* targets examined again. Those
    /// are paused by an operator. A pause in a target's definition causes no warning.
    fn update_long_pauses(&mut self, cx: &Context<'_>, pauses: &Pauses) {
        if self.has_sinks && self.long_pauses.refresh(pauses, cx.wall()) {
            let rows = cx.targets.rows().iter();
            let suspended = rows.filter(|(_, row)| row.is_suspended());
            self.to_examine.extend(suspended.map(|(slot, _)| slot));
        }
    }

    /// Stores this node's changed faults, and deletes the faults and gaps of former members.
    fn write_faults(&mut self, cx: &mut Context<'_>) {
        let former_members = self.former_members_to_clean_up(cx);

        let me = Arc::clone(&cx.members().name);
        if let Some(entry) = self.faults.changed_entry(&me, cx.now, cx.wall()) {
            self.write_entry(cx, Key::Faults(me), Some(entry));
        }

        for name in former_members {
            self.delete_faults_of(cx, &name);
            self.delete_gaps_of(cx, &name);
        }
    }

    /// The nodes that have not been members for a while, for example after a rename. Every node
    /// tracks them, but only the live member whose name sorts first cleans up.
    fn former_members_to_clean_up(&mut self, cx: &Context<'_>) -> Vec<Arc<str>> {
        let members = cx.members();
        let is_member = |name: &str| *name == *members.name || members.knows(name);
        let former_members = self.faults.track_orphans(cx.now, is_member);

        if cx.cluster.is_first() {
            former_members
        } else {
            Vec::new()
        }
    }

    pub(crate) fn delete_faults_of(&mut self, cx: &mut Context<'_>, name: &str) {
        if self.faults.has_entry(name) {
            self.write_entry(cx, Key::Faults(name.into()), None);
        }
    }

    pub(crate) fn delete_gaps_of(&mut self, cx: &mut Context<'_>, name: &str) {
        let gaps = Key::Gaps(name.into());
        if cx.cluster.store.get(&gaps.to_bytes()).is_some() {
            self.write_entry(cx, gaps, None);
        }
    }

    pub(super) fn apply_faults(
        &mut self,
        cx: &mut Context<'_>,
        node: &Arc<str>,
        values: &[Vec<u8>],
    ) {
        let wall = cx.wall();
        for (id, subject) in self.faults.apply_stored(node, values, wall) {
            self.handle(cx, alerts::Input::Subject(id, subject));
        }
    }
}
