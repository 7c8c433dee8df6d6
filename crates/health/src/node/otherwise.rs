//! Reports when a target that is down starts to fail for a different kind of reason, for example an
//! expired certificate followed by a refused connection.
//!
//! Does not know who is notified.

use std::sync::Arc;

use base::{Duration, Slot, Time};

use super::Node;
use super::active_checks::Role;
use crate::fleet::Vote;
use crate::outcome::Reason;
use crate::status::State;

/// Nearly every peer is heard from within this time, whatever the size of the cluster.
const HEARD: Duration = Duration::from_mins(1);

impl Node {
    /// Whether a target that is down has now failed in another way as often as it takes to go down.
    pub(super) fn fails_otherwise(&mut self, slot: Slot, reason: Reason) -> bool {
        let active = &self.active[slot.index()];
        if active.counters.state != State::Down || active.role != Role::Owner {
            return false;
        }
        let status = self.row(slot).status();
        let is_told = !reason.is_other_kind(status.reason);
        if is_told || status.state != State::Down {
            self.otherwise.remove(&slot);
            return false;
        }
        let fall = active.rule.fall;
        let (other, count) = self.otherwise.entry(slot).or_default();
        *count = match other.is_other_kind(reason) {
            true => 1,
            false => count.saturating_add(1),
        };
        *other = reason;
        *count >= fall && self.hears_most(slot)
    }

    /// Whether a quorum was heard recently. A node in a minority must not raise the transition
    /// number, or its status would win over the majority's.
    fn hears_most(&self, slot: Slot) -> bool {
        let since = Time(self.now.0.saturating_sub(crate::clock::micros(HEARD)));
        self.quorum_of(slot).is_met(since, 0)
    }

    /// Writes a transition from `down` to `down` with the new reason.
    pub(super) fn tell_otherwise(&mut self, slot: Slot, reason: Reason, detail: Option<Arc<str>>) {
        self.otherwise.remove(&slot);
        let mut votes = self.row(slot).votes().map(|votes| (*votes).clone());
        if let Some(votes) = &mut votes {
            // The writer's vote comes first, and the owner may have changed since the outage began.
            let node = Arc::clone(&self.cluster.name);
            votes.votes.retain(|vote| vote.node != node);
            let passed = Some(false);
            votes.votes.insert(0, Vote { node, passed });
        }
        self.declare_with(slot, State::Down, (reason, detail), votes);
        self.rest(slot);
    }
}
