//! Draining, leaving gracefully, and forgetting a member for good.

use base::{Duration, Slot};

use super::Node;
use crate::active_checks::{ActiveCheck, Role};
use crate::alerts;
use crate::input::{Answer, Output, Request};

/// How long a node that leaves waits for anybody who could take its targets.
const HEIR_PATIENCE: Duration = Duration::from_secs(2);
/// How often a leaving node checks whether the handover is complete.
const LOOK_EVERY: Duration = Duration::from_millis(100);

impl Node {
    /// Whether the node is configured to run without peers.
    pub(super) const fn is_alone(&self) -> bool {
        self.config.cluster.is_alone
    }

    pub(super) fn drain_away(&mut self, request: Request) {
        if self.is_alone() {
            return self.answer(request, Answer::NoCluster);
        }
        self.cluster.drain_away(self.now);
        self.answer(request, Answer::Accepted);
    }

    pub(super) fn forget(&mut self, request: Request, name: &str) {
        if self.is_alone() {
            return self.answer(request, Answer::NoCluster);
        }
        let ids = self.cluster.forget(self.now, name);
        let answer = if !self.incidents(|it, cx| it.end_absence(cx, name)) && ids.is_empty() {
            Answer::NotFound
        } else {
            Answer::Accepted
        };
        for id in ids {
            self.request_retirement(id);
        }
        self.delete_yields_of(name);
        self.answer(request, answer);
    }

    pub(super) fn leave(&mut self, within: Duration) {
        if self.is_alone() {
            self.outputs.push_back(Output::Left);
            return;
        }
        let now = self.now;
        self.leaving.get_or_insert((now, now + within));
        self.cluster.drain_away(now);
        self.alert(alerts::Input::Stopping);
        self.housekeeping_at = now + LOOK_EVERY;
    }

    /// Announces the leave once the handover is complete, impossible or out of time.
    pub(super) fn go_when_nothing_is_left(&mut self) {
        let now = self.now;
        let Some((since, until)) = self.leaving else {
            return;
        };
        self.housekeeping_at = now + LOOK_EVERY;
        let is_held = |(_, active): (Slot, &ActiveCheck)| {
            matches!(active.role, Role::Owner | Role::HandingOver)
        };
        let is_alone = self.cluster.membership.living() <= 1;
        // If all nodes stop together, none takes over. Wait briefly for one that is just starting.
        let is_last = now >= since + HEIR_PATIENCE && !self.cluster.is_anybody_usable();
        let is_handed_over = is_last || !self.active.iter().any(is_held);
        if is_alone || now >= until || is_handed_over && self.incidents.is_settled() {
            self.leaving = None;
            self.cluster.leave(now);
        }
    }
}
