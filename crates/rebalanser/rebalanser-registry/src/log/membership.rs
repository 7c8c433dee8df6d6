//! The leader's side of adding, replacing and removing servers.
//!
//! A new server is added as a learner and becomes a voter when it has caught up. A server that lost its disk has a
//! new id, so its lost vote and entries are never counted: it replaces its former id by joint consensus.
//! [`next_change`] derives each step from the current membership, so a new leader completes interrupted changes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::rt::WatchReceiver;
use openraft::{BasicNode, ChangeMembers, ReadPolicy};
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use super::node::{Membership, Node, contains, voters};
use super::transport::Dialer;
use super::wire::{Response, differ};
use super::{identity, lock};

const INTERVAL: Duration = Duration::from_millis(100);
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
/// A learner may be this many entries behind when it is promoted.
const MAX_LAG: u64 = 500;
/// How long a voter must have been unreachable before a join list can replace it.
const REPLACE_AFTER: Duration = Duration::from_secs(5);
/// How long a learner whose address belongs to another server now may stay away.
const FORGET_AFTER: Duration = Duration::from_secs(600);
/// How long a server must have been unreachable before that is logged.
const WARN_AFTER: Duration = Duration::from_secs(3);

type Members = ChangeMembers<u64, BasicNode>;

struct Change {
    members: Members,
    /// Whether former voters remain as learners.
    retain: bool,
    description: String,
}

/// Gives the log its identity, reports unreachable servers, and on the leader advances the membership.
pub(super) async fn maintain(node: Arc<Node>) {
    loop {
        if node.log().is_none()
            && node.is_ready()
            && let Ok(op) = identity::create()
        {
            node.submit(op, true).await;
        }
        if node.leads() {
            let _changing = node.changing.lock().await;
            if let Some(change) = next_change(&node, &node.membership())
                && let Err(error) = node.change(change).await
                && node.may_warn("membership")
            {
                warn!(
                    event = "log_membership_change_failed",
                    error, "a membership change failed and will be retried"
                );
            }
        }
        report_unreachable(&node);
        sleep(INTERVAL).await;
    }
}

fn report_unreachable(node: &Node) {
    let down = down_for(node, WARN_AFTER);
    if down.is_empty() || lock(&node.state).refusal.is_some() || !node.may_warn("unreachable") {
        return;
    }
    let membership = node.membership();
    let views = node.links.views();
    for address in down.iter().map(|id| address(&membership, *id)) {
        let error = match views.at(&address).next() {
            Some(view) if view.contact().is_none() => view.error(),
            _ => "a different server now uses this address".to_owned(),
        };
        warn!(
            event = "log_server_unreachable",
            address, error, "a server of the log is unreachable"
        );
    }
}

fn down_for(node: &Node, duration: Duration) -> Vec<u64> {
    let state = lock(&node.state);
    let down = state.unreachable.iter();
    let down = down.filter(|(_, since)| since.elapsed() >= duration);
    down.map(|(id, _)| *id).collect()
}

fn address(membership: &Membership, id: u64) -> String {
    let node = membership.membership().get_node(&id);
    node.map(|node| node.addr.clone()).unwrap_or_default()
}

fn next_change(node: &Node, membership: &Membership) -> Option<Change> {
    let change = |members, retain, description| {
        Some(Change {
            members,
            retain,
            description,
        })
    };

    if membership.membership().get_joint_config().len() > 1 {
        let description = "completed an interrupted membership change".to_owned();
        return change(Members::AddVoterIds(BTreeSet::new()), true, description);
    }

    let mut voters = voters(membership);
    let mut learners = membership.membership().non_write_voter_ids();
    if let Some(learner) = learners.find(|id| has_caught_up(node, membership, *id)) {
        let at = address(membership, learner);
        voters.retain(|voter| address(membership, *voter) != at || node.is_reachable(*voter));
        voters.insert(learner);
        return change(voters.into(), false, format!("{at} is now a voter"));
    }

    // A voter has moved to the address of a server that is down. That server may still return at another address.
    let superseded = |after| {
        let is_taken = |old: &u64| {
            let mut reachable = voters.iter().filter(|id| node.is_reachable(**id));
            reachable.any(|id| id != old && address(membership, *id) == address(membership, *old))
        };
        down_for(node, after)
            .into_iter()
            .filter(is_taken)
            .collect::<Vec<_>>()
    };

    if let Some(old) = superseded(REPLACE_AFTER)
        .into_iter()
        .find(|id| voters.contains(id))
    {
        let description = format!(
            "the previous server at {} no longer votes",
            address(membership, old)
        );
        return change(Members::RemoveVoters([old].into()), true, description);
    }

    if let Some(old) = superseded(FORGET_AFTER)
        .pop()
        .filter(|id| contains(membership, *id))
    {
        let description = format!(
            "removed the previous server at {}",
            address(membership, old)
        );
        return change(Members::RemoveNodes([old].into()), false, description);
    }

    let replaced = replaced_voter(node, &voters)?;
    let description = format!(
        "{0} is unreachable and missing from a complete join list, so it no longer votes; \
             it votes again if it returns, or run `rebalanser servers remove {0}` to remove \
             it permanently",
        address(membership, replaced)
    );
    change(Members::RemoveVoters([replaced].into()), true, description)
}

fn has_caught_up(node: &Node, membership: &Membership, id: u64) -> bool {
    let metrics = node.raft.metrics().borrow_watched().clone();
    let matched = metrics.replication.and_then(|all| all.get(&id).copied()?);
    let is_close = matched.is_some_and(|it| Some(it.index + MAX_LAG) >= metrics.last_log_index);
    is_close && matched >= *membership.log_id() && node.is_reachable(id)
}

/// The unreachable voter that is the only one missing from some voter's join list.
///
/// This applies to even sizes only. Every quorum of 2k voters contains a quorum of the remaining 2k - 1, so the log
/// is never less available afterwards, even if the missing server was only rebooting.
fn replaced_voter(node: &Node, voters: &BTreeSet<u64>) -> Option<u64> {
    if voters.len() < 4 || voters.len() % 2 == 1 {
        return None;
    }
    let down = down_for(node, REPLACE_AFTER);
    let missing = down.into_iter().find(|id| voters.contains(id))?;
    let others: Vec<u64> = voters.iter().copied().filter(|id| *id != missing).collect();
    let names_others = |id: &u64| {
        let contact = node.links.find(*id);
        contact.is_some_and(|it| it.status().named == others)
    };
    (!node.is_reachable(missing) && others.iter().any(names_others)).then_some(missing)
}

impl Node {
    async fn change(&self, change: Change) -> Result<(), String> {
        let changed = async {
            // The engine refuses a change until a new leader's first entry is committed.
            let _ = self.raft.ensure_linearizable(ReadPolicy::ReadIndex).await;
            self.raft
                .change_membership(change.members, change.retain)
                .await
        };
        match timeout(CHANGE_TIMEOUT, changed).await {
            Ok(Ok(_)) => info!(
                event = "log_membership_changed",
                change = change.description,
                "the log's membership changed"
            ),
            Ok(Err(error)) => return Err(error.to_string()),
            Err(_) => {
                return Err(format!(
                    "no quorum committed the change within {CHANGE_TIMEOUT:?}"
                ));
            }
        }
        Ok(())
    }

    /// Adds a server as a learner, or records its new address.
    pub(super) async fn admit(&self, id: u64, address: String) -> Response {
        if !self.leads() {
            return self.elsewhere();
        }

        let dialer = Dialer {
            server: address.clone(),
            address: None,
            tls: self.tls.clone(),
        };
        let greeting = match dialer.dial(None).await {
            Ok((_, greeting)) if greeting.id == id => greeting,
            Ok(_) => {
                return Response::Failed(format!(
                    "the leader found a different server at {address}"
                ));
            }
            Err(error) => {
                return Response::Failed(format!("the leader cannot reach {address}: {error}"));
            }
        };

        let _changing = self.changing.lock().await;
        let membership = self.membership();
        let is_foreign = differ(greeting.status.log, self.log());
        if is_foreign || (greeting.formed && !contains(&membership, id)) {
            return Response::Failed(format!(
                "{address} was removed from this log or has the data of another log; \
                 to add it, start it with an empty data directory and this log's servers in --join"
            ));
        }
        if self::address(&membership, id) == address {
            return Response::Joined;
        }

        let change = Change {
            description: format!("a server joined at {address}"),
            // Safe although it may change an address: requests only go to a server that reports the expected id.
            members: Members::SetNodes([(id, BasicNode::new(address))].into()),
            retain: true,
        };
        let changed = self.change(change).await;
        changed.map_or_else(Response::Failed, |()| Response::Joined)
    }

    /// Removes the server at `address`, unless the log would lose its quorum.
    pub(super) async fn remove(&self, address: &str) -> Response {
        let _changing = self.changing.lock().await;
        let membership = self.membership();
        let ids = match self.removable(&membership, address) {
            Ok(ids) => ids,
            Err(why) => return Response::Rejected(why),
        };

        let (voting, learning): (BTreeSet<u64>, _) =
            ids.iter().partition(|id| voters(&membership).contains(id));
        let steps = [
            (!learning.is_empty()).then_some(Members::RemoveNodes(learning)),
            (!voting.is_empty()).then_some(Members::RemoveVoters(voting)),
        ];
        for members in steps.into_iter().flatten() {
            let change = Change {
                members,
                retain: false,
                description: format!("removed {address}"),
            };
            if let Err(why) = self.change(change).await {
                return Response::Failed(why);
            }
        }

        Response::Removed
    }

    fn removable(&self, membership: &Membership, address: &str) -> Result<Vec<u64>, String> {
        let all = || {
            membership
                .nodes()
                .map(|(id, node)| (*id, node.addr.as_str()))
        };
        let ids: Vec<u64> = all().filter(|it| it.1 == address).map(|it| it.0).collect();
        if ids.is_empty() {
            let mut known: Vec<&str> = all().map(|it| it.1).collect();
            known.sort_unstable();
            let known = known.join(", ");
            return Err(format!(
                "{address} is not a server of this log; its servers are {known}"
            ));
        }

        let mut remaining = voters(membership);
        remaining.retain(|id| !ids.contains(id));
        if remaining.is_empty() {
            return Err(format!(
                "{address} is the log's only voter; add another server first"
            ));
        }

        let is_down = |it: &(u64, &str)| remaining.contains(&it.0) && !self.is_reachable(it.0);
        let down: Vec<&str> = all().filter(is_down).map(|it| it.1).collect();
        if 2 * down.len() >= remaining.len() {
            return Err(format!(
                "removing {address} would lose the quorum: only {} of the remaining {} voters would be reachable; \
                 start or remove {} first",
                remaining.len() - down.len(),
                remaining.len(),
                down.join(", ")
            ));
        }
        Ok(ids)
    }
}
