//! Connects the warnings about the checker itself (`alerts/faults.rs` and `alerts/long_pauses.rs`)
//! to the store and the rows.

use std::sync::Arc;

use super::Node;
use crate::alerts::{self, Fault, Key};

impl Node {
    pub(in crate::node) fn report_fault(&mut self, fault: Fault, text: Option<&str>) {
        self.alerting.faults.report(self.now, fault, text);
    }

    /// Once a second: publishes this node's faults and finds pauses that have become too old.
    pub(in crate::node) fn update_own_warnings(&mut self) {
        let (now, wall) = (self.now, self.clock.wall(self.now));
        if self.is_offline() || self.cluster.is_minority() {
            self.alerting.faults.disconnected(now);
        }
        let alerting = &mut self.alerting;
        if alerting.is_watching && alerting.long_pauses.refresh(self.pausing.pauses(), wall) {
            let paused = self.rows.iter().filter(|(_, row)| row.is_suspended());
            alerting.touched.extend(paused.map(|(slot, _)| slot));
        }
        // Peers may hold an entry that the previous process could not write to its disk.
        if !self.cluster.is_ready() {
            return;
        }
        let (cluster, me) = (&self.cluster, Arc::clone(&self.cluster.name));
        let is_member = |name: &str| *name == *me || cluster.knows(name);
        let mut orphans = alerting.faults.orphans(now, is_member);
        orphans.retain(|_| cluster.is_first());
        if let Some(entry) = alerting.faults.update(&me, now, wall) {
            self.keep_entry(Key::Faults(me), Some(entry));
        }
        for name in orphans {
            self.delete_faults_of(&name);
        }
    }

    /// Ends the warnings of a node that is no longer a member.
    pub(in crate::node) fn delete_faults_of(&mut self, name: &str) {
        if self.alerting.faults.has_entry(name) {
            self.keep_entry(Key::Faults(name.into()), None);
        }
    }

    pub(super) fn hear_faults(&mut self, node: &Arc<str>, values: &[Vec<u8>]) {
        let wall = self.clock.wall(self.now);
        for (id, subject) in self.alerting.faults.stored(node, values, wall) {
            self.tell_alerts(alerts::Input::Subject(id, subject));
        }
    }
}
