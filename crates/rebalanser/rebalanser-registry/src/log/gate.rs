//! Decides when a server must refuse to serve: it was removed, or its log is a second one by accident.
//!
//! A server that loses its disk and starts alone cannot know that it belonged to a log. Its former peers do: they keep
//! connecting to its address, which is called a claim. An empty server rejoins the claimant (see [`super::form`]). One
//! that has formed a log in the meantime may hold clients' writes, so it leaves the decision to the operator.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tracing::warn;

use super::disk::aside;
use super::lock;
use super::node::{Membership, Node, contains, leads, voters};
use super::wire::{Caller, Status, TOO_OLD};

/// The record on disk that this server's address was claimed.
const CLAIMED: &str = "claimed";
/// How long a server whose address was claimed waits for another claim after a restart.
const RECLAIM_WAIT: Duration = Duration::from_secs(10);

pub(super) struct Gate {
    node: Arc<Node>,
    started: Instant,
    /// Whether the data directory was empty at the start, or was claimed before.
    is_suspect: bool,
    was_claimed: bool,
}

impl Node {
    /// Notes if the caller belongs to another log that expects one of its servers at this address.
    pub(super) fn note_claim(&self, caller: &Caller) {
        let mut missing = caller.servers.iter().filter(|it| !it.is_reachable);
        let is_claim = missing.any(|it| it.address == caller.dialed && it.id != self.id);
        let is_same_log = caller.log.is_some() && caller.log == self.log();
        if !is_claim || is_same_log || contains(&self.membership(), caller.id) {
            return;
        }

        let addresses: Vec<_> = caller.servers.iter().map(|it| it.address.clone()).collect();
        // Only a server that is empty or alone can be the result of a lost disk.
        if voters(&self.membership()).len() <= 1 {
            lock(&self.state).claimants = addresses;
        } else if self.may_warn("claim") {
            let address = &caller.dialed;
            warn!(
                event = "log_address_conflict",
                other_log = addresses.join(","),
                "another log lists this server's address {address}, and both logs may \
                     assign the same resources; if this log was formed by servers that lost \
                     their disks, stop all its servers, delete their data directories, and \
                     start them with the other log's servers in --join"
            );
        }
    }
}

impl Gate {
    pub(super) fn new(node: Arc<Node>) -> Self {
        let was_claimed = matches!(node.disk.read(CLAIMED), Ok(Some(true)));
        let gate = Self {
            is_suspect: was_claimed || !node.has_entries(),
            node,
            started: Instant::now(),
            was_claimed,
        };
        let refusal = gate.claim(&gate.node.membership());
        lock(&gate.node.state).refusal = refusal;
        gate
    }

    /// Publishes and returns the reason why this server must not serve, if there is one.
    pub(super) async fn update(&mut self) -> Option<String> {
        let membership = self.node.membership();
        if contains(&membership, self.node.id) && membership.nodes().count() > 1 {
            // Stale claims would stop this server if it ever became the only voter.
            self.is_suspect = false;
            lock(&self.node.state).claimants.clear();
        }
        let claim = self.claim(&membership);
        let is_claimed = claim.is_some();
        let refusal = claim.or_else(|| self.removal(&membership));
        lock(&self.node.state).refusal.clone_from(&refusal);
        let disk = self.node.disk.clone();
        if is_claimed != self.was_claimed
            && aside(move || disk.keep(CLAIMED, &is_claimed)).await.is_ok()
        {
            self.was_claimed = is_claimed;
        }
        refusal
    }

    fn claim(&self, membership: &Membership) -> Option<String> {
        let is_alone = membership.nodes().map(|(id, _)| *id).eq([self.node.id]);
        is_alone.then(|| self.claim_if_alone())?
    }

    /// Call this before forming a log of one server, so that a claimed log is not served even briefly.
    pub(super) fn anticipate(&self) {
        let refusal = self.claim_if_alone();
        lock(&self.node.state).refusal = refusal;
    }

    fn claim_if_alone(&self) -> Option<String> {
        let state = lock(&self.node.state);
        if state.claimants.is_empty() {
            if self.is_suspect && state.has_anonymous_peer {
                return Some(format!(
                    "refusing to serve: this address may belong to the log of a server that {TOO_OLD}"
                ));
            }
            let is_waiting = self.was_claimed && self.started.elapsed() < RECLAIM_WAIT;
            let why = "because another log claimed this address before the restart";
            return is_waiting.then(|| format!("not serving for {RECLAIM_WAIT:?}, {why}"));
        }
        let others = state.claimants.join(",");
        Some(format!(
            "refusing to serve: this server has formed a second log at an address that belongs to another log; \
             stop it, delete its data directory, and start it with --join {others}. If two logs are intended, \
             remove this address from the other log with `rebalanser servers remove`, and restart this server"
        ))
    }

    /// A removed server is not notified, so it compares its membership with that of the leader.
    fn removal(&self, membership: &Membership) -> Option<String> {
        let node = &self.node;
        let views = self.node.links.views();
        let is_ours = |id, log: Option<u128>| {
            contains(membership, id) || (log.is_some() && log == node.log())
        };
        let omits_us = |status: &Status| {
            status.membership >= *membership.log_id()
                && status.servers.iter().all(|it| it.id != node.id)
        };
        let mut contacts = views.contacts().map(|(_, contact)| contact);
        let is_removed = contacts.any(|it| {
            leads(&it.greeting) && is_ours(it.greeting.id, it.log()) && omits_us(it.status())
        });
        let why = "this server was removed from its log and no longer serves requests; stop it, or \
             add it again by starting it with an empty data directory and the log's current \
             servers in --join";
        (is_removed && node.has_entries()).then(|| why.to_owned())
    }
}
