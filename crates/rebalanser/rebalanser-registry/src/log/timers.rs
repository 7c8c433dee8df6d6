//! Heartbeats, elections, and the status that a server reports.
//!
//! openraft uses its heartbeat interval as the timeout of every append, and would send heartbeats from a leader whose
//! disk has stalled. Its own timers are therefore off, and this task triggers heartbeats and elections. Timing only
//! affects availability: reads are confirmed by a quorum.

use std::sync::Arc;
use std::time::Duration;

use openraft::rt::WatchReceiver;
use openraft::{Config, SnapshotPolicy};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::node::{Membership, Node, contains, count, is_quorum, voters};
use super::wire::{Caller, DiskStatus, Greeting, Listed, Status, differ};
use super::{LogId, identity, lock};

const TICK: Duration = Duration::from_millis(50);
const HEARTBEAT: Duration = Duration::from_millis(150);
/// openraft refuses votes for this long after a heartbeat. It is also the timeout of a vote request, and a leader
/// proposes writes only for this long after it has sent a request that a quorum has acknowledged.
const LEASE_MS: u64 = 700;
/// After this long without a heartbeat, a follower no longer opposes an election.
const SUSPICION: Duration = Duration::from_millis(800);
/// After this long without a heartbeat, a follower starts an election. Simultaneous candidates do not split the
/// vote, because openraft lets the higher id win within a term.
const ELECTION: Duration = Duration::from_millis(1200);
/// A leader refuses requests if no quorum has acknowledged a heartbeat that is younger than this.
const CONFIRMATION: Duration = Duration::from_millis(1500);

/// Deliberately not validated: `validate` takes `heartbeat_interval` for an interval, but here it is only a timeout.
pub(super) fn config() -> Config {
    Config {
        cluster_name: "rebalanser".to_owned(),
        enable_heartbeat: false,
        enable_elect: false,
        heartbeat_interval: 5000,
        election_timeout_min: LEASE_MS - 1,
        election_timeout_max: LEASE_MS,
        install_snapshot_timeout: 30_000,
        max_payload_entries: 2048,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(5000),
        max_in_snapshot_log_to_keep: 1000,
        ..Config::default()
    }
}

pub(super) struct Timers {
    node: Arc<Node>,
    started: Instant,
    /// Each yields the time at which it was sent, if a quorum acknowledged it.
    heartbeats: JoinSet<Option<Instant>>,
    next_heartbeat: Instant,
    confirmed: Option<Instant>,
    next_election: Instant,
    last_leader: Option<u64>,
}

impl Timers {
    pub(super) fn new(node: Arc<Node>) -> Self {
        let now = Instant::now();
        Self {
            node,
            started: now,
            heartbeats: JoinSet::new(),
            next_heartbeat: now,
            confirmed: None,
            next_election: now,
            last_leader: None,
        }
    }

    pub(super) async fn run(mut self) {
        loop {
            let mut roles = self.node.raft.server_metrics();
            let before = roles.borrow_watched().clone();
            // These metrics also change with every request from the leader.
            let changed = roles.wait_until(|it| {
                it.vote != before.vote || it.membership_config != before.membership_config
            });
            self.tick().await;
            tokio::select! {
                () = sleep(TICK) => {}
                Ok(_) = changed => {}
                Some(Ok(sent)) = self.heartbeats.join_next() => self.confirmed = self.confirmed.max(sent),
            }
        }
    }

    pub(super) async fn tick(&mut self) {
        let node = self.node.clone();
        if node.log().is_none()
            && let Some(log) = identity::parse(&node.replica.apply(&identity::read()))
        {
            node.adopt(log).await;
        }
        let membership = node.membership();
        let leader = node.leader();
        if leader.is_some() && std::mem::replace(&mut self.last_leader, leader) != leader {
            count(&node.counters.leader_changes);
        }
        let mut addresses = [&node.join[..], &lock(&node.state).claimants].concat();
        addresses.extend(membership.nodes().map(|(_, it)| it.addr.clone()));
        node.links.maintain(&addresses);
        let status = self.status(&membership, leader);
        if leader == Some(node.id) {
            self.heartbeat(&membership);
        } else {
            self.confirmed = None;
            self.campaign(&membership, status.last_entry).await;
        }
        self.publish(status);
    }

    fn heartbeat(&mut self, membership: &Membership) {
        let node = &self.node;
        let now = Instant::now();
        // A leader that was removed or has no quorum stays silent, so that its followers may vote for another.
        let may_lead =
            contains(membership, node.id) && is_quorum(membership, |id| node.is_reachable(id));
        let is_yielding = self.should_yield(membership);
        lock(&node.state).is_yielding = is_yielding;
        if may_lead && !is_yielding && now >= self.next_heartbeat {
            self.next_heartbeat = now + HEARTBEAT;
            let node = node.clone();
            // Unlike a triggered heartbeat, this one reports the result.
            let heartbeat = async move { node.confirm(CONFIRMATION).await.map(|_| now) };
            self.heartbeats.spawn(heartbeat);
        }
    }

    /// Whether this leader's disk has stalled while a quorum of other servers could work without it.
    ///
    /// Heartbeats do not wait for the disk, so a leader whose disk hangs would otherwise never be replaced.
    fn should_yield(&self, membership: &Membership) -> bool {
        let node = &self.node;
        let is_stalled = node.disk.fsyncs().is_stalled();
        let is_healthy = |id| {
            let contact = node.links.find(id).filter(|_| id != node.id);
            contact.is_some_and(|it| !it.status().disk.was_stalled)
        };
        is_stalled && is_quorum(membership, is_healthy)
    }

    /// Starts an election only if a quorum would grant its vote (pre-vote), so that a server that was partitioned or
    /// removed cannot depose a working leader.
    async fn campaign(&mut self, membership: &Membership, last_entry: Option<LogId>) {
        let node = &self.node;
        let now = Instant::now();
        if now < self.next_election || !voters(membership).contains(&node.id) {
            return;
        }

        let silence = {
            let state = lock(&node.state);
            now - state
                .leader_contact
                .max(state.voted)
                .unwrap_or(self.started)
        };

        let would_win = is_quorum(membership, |id| {
            let contact = node
                .links
                .find(id)
                .filter(|it| it.received + SUSPICION > now);
            let agrees = |it: &Status| !it.has_live_leader && it.last_entry <= last_entry;
            id == node.id || contact.is_some_and(|it| agrees(it.status()))
        });

        let is_alone = is_quorum(membership, |id| id == node.id);
        if !is_alone && (silence < ELECTION || !would_win) {
            return;
        }

        self.next_election = now + ELECTION;
        // An error means that the engine has stopped, which `Member::failed` reports.
        let _ = node.raft.trigger().elect(false).await;
    }

    fn status(&self, membership: &Membership, leader: Option<u64>) -> Status {
        let node = &self.node;
        let within = |at: Option<Instant>, limit| at.is_some_and(|at| at.elapsed() < limit);
        let (contact, refusal, waiting, warnings) = {
            let state = lock(&node.state);
            (
                state.leader_contact,
                state.refusal.clone(),
                state.waiting.clone(),
                state.disk_warnings.clone(),
            )
        };

        let (has_live_leader, has_quorum) = if leader == Some(node.id) {
            let is_alone = is_quorum(membership, |id| id == node.id);
            let is_confirmed = is_alone || within(self.confirmed, CONFIRMATION);
            (is_confirmed, is_confirmed)
        } else {
            let leader = leader.and_then(|id| node.links.find(id));
            let is_connected = within(contact, ELECTION) && leader.is_some_and(|it| it.is_ready());
            // A follower whose disk has stalled applies nothing, so its watches would fall behind.
            let is_current = !node.disk.fsyncs().is_stalled();
            (within(contact, SUSPICION), is_connected && is_current)
        };

        let is_running =
            node.raft.metrics().borrow_watched().running_state.is_ok() && !node.store.has_failed();
        let may_serve = is_running && refusal.is_none() && contains(membership, node.id);
        let last_entry = if has_live_leader {
            None
        } else {
            node.raft.data_metrics().borrow_watched().last_log
        };
        let was_stalled = node.disk.fsyncs().was_stalled();

        Status {
            // Clients would otherwise refuse to work with the remaining servers.
            log: node.log().filter(|_| refusal.is_none()),
            leader,
            is_ready: may_serve && has_quorum,
            has_live_leader: has_live_leader && may_serve,
            last_entry,
            membership: *membership.log_id(),
            servers: self.servers(membership),
            named: self.named(),
            problem: refusal.or(waiting),
            disk: Box::new(DiskStatus {
                was_stalled,
                warnings,
            }),
        }
    }

    fn servers(&self, membership: &Membership) -> Vec<Listed> {
        let voters = voters(membership);
        let listed = membership.nodes().map(|(id, it)| Listed {
            id: *id,
            address: it.addr.clone(),
            is_voter: voters.contains(id),
            is_reachable: self.node.is_reachable(*id),
        });
        listed.collect()
    }

    /// Empty unless every address of the join list responds.
    fn named(&self) -> Vec<u64> {
        let node = &self.node;
        let views = self.node.links.views();
        let id = |address: &String| {
            let contact = views.at(address).find_map(|view| view.contact())?;
            (!differ(contact.log(), node.log())).then_some(contact.greeting.id)
        };
        let named: Option<Vec<u64>> = node.join.iter().map(id).collect();
        let mut named = named.unwrap_or_default();
        named.sort_unstable();
        named.dedup();
        named
    }

    fn publish(&self, status: Status) {
        let node = &self.node;
        let (wanted, is_refusing) = {
            let mut state = lock(&node.state);
            let down = status.servers.iter().filter(|it| !it.is_reachable);
            let since = |id| {
                state
                    .unreachable
                    .get(&id)
                    .copied()
                    .unwrap_or_else(Instant::now)
            };
            state.unreachable = down.map(|it| (it.id, since(it.id))).collect();
            (state.wanted.clone(), state.refusal.is_some())
        };

        node.links.introduce(Caller {
            id: node.id,
            log: node.log(),
            dialed: String::new(),
            // A server that is out of service must not claim addresses for its log.
            servers: if is_refusing {
                Vec::new()
            } else {
                status.servers.clone()
            },
        });

        let greeting = Greeting {
            id: node.id,
            formed: node.has_entries(),
            wanted,
            status,
        };
        node.greeting
            .send_if_modified(|old| std::mem::replace(old, greeting) != *old);
    }
}
