//! A minimal Raft (Ongaro and Ousterhout 2014), which orders proposals by majority.
//!
//! Lab nodes never restart and run only for minutes, so there is no disk and no compaction. The
//! state machine is pure: call [`Agreement::propose`], and read committed proposals from
//! [`Agreement::next_committed`].

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use base::{Duration, Rng, Time};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::message::Message;

/// The interval between a leader's heartbeats.
const HEARTBEAT: Duration = Duration::from_millis(250);
/// A node starts an election after one to two times this span without a leader.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);

/// A command that a node wants to add to the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Proposal<C> {
    /// The node that waits for it.
    pub by: String,
    /// That node's own number for it.
    pub number: u64,
    /// The operation for the state machine.
    pub command: C,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Entry<C> {
    term: u64,
    /// `None` for a new leader's first entry. Earlier entries commit only with one of its own term.
    proposal: Option<Proposal<C>>,
}

/// A message between nodes.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "lowercase")]
enum Rpc<C> {
    /// Forwards a proposal to the leader.
    Propose { proposal: Proposal<C> },
    /// Requests a vote, with the last term and the length of the candidate's log.
    Vote { term: u64, last: u64, length: usize },
    /// The response to `Vote`.
    Voted { term: u64, granted: bool },
    /// Replicates the entries from index `after` on, and the number of committed entries.
    Append {
        term: u64,
        after: usize,
        after_term: u64,
        entries: Vec<Entry<C>>,
        #[serde(rename = "agreed")]
        committed: usize,
    },
    /// The number of entries that match the leader's. If the new ones did not fit, a lower bound.
    Appended { term: u64, fits: bool, have: usize },
}

#[derive(Debug)]
enum Role {
    Follower,
    /// The nodes that have voted for it.
    Candidate(BTreeSet<String>),
    Leader(BTreeMap<String, Progress>),
}

/// What a leader knows of another node's log.
#[derive(Clone, Copy, Debug)]
struct Progress {
    /// The number of entries that are known to match.
    matched: usize,
    /// Each heartbeat resends the entries from this index on.
    resend_from: usize,
    /// The number of entries that were sent.
    sent: usize,
}

/// One node's Raft state.
#[derive(Debug)]
pub(crate) struct Agreement<C> {
    me: String,
    others: Vec<String>,
    rng: Rng,
    term: u64,
    voted: Option<String>,
    role: Role,
    leader: Option<String>,
    log: Vec<Entry<C>>,
    /// The number of committed entries.
    committed: usize,
    /// The number of committed entries that the caller has read.
    read: usize,
    due: Time,
    /// Proposals that wait for a leader.
    held: Vec<Proposal<C>>,
    out: VecDeque<Message>,
}

/// The maximum number of proposals that wait for a leader.
const HELD: usize = 1_000;

impl<C: Clone + Serialize + for<'a> Deserialize<'a>> Agreement<C> {
    pub(crate) fn new(now: Time, me: &str, names: &[String], mut rng: Rng) -> Self {
        let others = names.iter().filter(|name| *name != me);
        let due = now + election_timeout(&mut rng);
        Self {
            me: me.to_owned(),
            others: others.cloned().collect(),
            rng,
            term: 0,
            voted: None,
            role: Role::Follower,
            leader: None,
            log: Vec::new(),
            committed: 0,
            read: 0,
            due,
            held: Vec::new(),
            out: VecDeque::new(),
        }
    }

    /// Submits a proposal. Returns false, and drops it, if too many already wait for a leader.
    pub(crate) fn propose(&mut self, proposal: Proposal<C>) -> bool {
        if self.held.len() >= HELD {
            return false;
        }
        self.held.push(proposal);
        self.forward();
        true
    }

    /// Forwards the waiting proposals to the leader, if there is one.
    fn forward(&mut self) {
        let Some(leader) = self.leader.clone() else {
            return;
        };
        for proposal in std::mem::take(&mut self.held) {
            if leader == self.me {
                self.add(Some(proposal));
            } else {
                self.send(&leader, &Rpc::Propose { proposal });
            }
        }
    }

    /// The next committed proposal. The order is the same on every node.
    pub(crate) fn next_committed(&mut self) -> Option<Proposal<C>> {
        while self.read < self.committed {
            self.read += 1;
            if let Some(proposal) = &self.log[self.read - 1].proposal {
                return Some(proposal.clone());
            }
        }
        None
    }

    pub(crate) fn poll(&mut self) -> Option<Message> {
        self.out.pop_front()
    }

    pub(crate) const fn deadline(&self) -> Time {
        self.due
    }

    pub(crate) fn tick(&mut self, now: Time) {
        if now < self.due {
            return;
        }
        if matches!(self.role, Role::Leader(_)) {
            self.due = now + HEARTBEAT;
            self.append(true);
            return;
        }
        self.due = now + election_timeout(&mut self.rng);
        self.term += 1;
        self.voted = Some(self.me.clone());
        self.leader = None;
        self.role = Role::Candidate(BTreeSet::new());
        let (term, last, length) = (self.term, self.last_term(), self.log.len());
        for other in self.others.clone() {
            self.send(&other, &Rpc::Vote { term, last, length });
        }
        self.count_votes(now);
    }

    /// Handles another node's message. Returns false if it is not a Raft message from a peer.
    pub(crate) fn received(&mut self, now: Time, message: &Message) -> bool {
        let body = Value::Object(message.body.clone());
        let Ok(rpc) = serde_json::from_value(body) else {
            return false;
        };
        if !self.others.contains(&message.src) {
            return false;
        }

        let from = &message.src;
        match rpc {
            Rpc::Propose { proposal } => {
                // A former leader drops the proposal, and the client's request times out.
                if matches!(self.role, Role::Leader(_)) {
                    self.add(Some(proposal));
                }
            }
            Rpc::Vote { term, last, length } => {
                self.vote_requested(now, from, term, (last, length))
            }
            Rpc::Voted { term, granted } => {
                self.observe_term(term);
                if let Role::Candidate(votes) = &mut self.role
                    && granted
                    && term == self.term
                {
                    votes.insert(from.clone());
                    self.count_votes(now);
                }
            }
            Rpc::Append {
                term,
                after,
                after_term,
                entries,
                committed,
            } => {
                self.observe_term(term);
                let fits = term == self.term && self.follow(now, from, after, after_term);
                let have = if fits {
                    self.take(after, entries, committed)
                } else {
                    // Committed entries match on all nodes, so the leader can resume from there.
                    self.committed
                };
                let term = self.term;
                self.send(from, &Rpc::Appended { term, fits, have });
            }
            Rpc::Appended { term, fits, have } => {
                self.observe_term(term);
                if term == self.term {
                    self.appended(from, fits, have);
                }
            }
        }
        true
    }

    /// Steps down if `term` is newer.
    fn observe_term(&mut self, term: u64) {
        if term > self.term {
            self.term = term;
            self.voted = None;
            self.leader = None;
            self.role = Role::Follower;
        }
    }

    fn vote_requested(&mut self, now: Time, from: &str, term: u64, log: (u64, usize)) {
        self.observe_term(term);
        let free = self.voted.as_deref().is_none_or(|voted| voted == from);
        // A candidate that lacks a committed entry must lose: a majority has the entry, and refuses
        // its vote.
        let granted = term == self.term && free && log >= (self.last_term(), self.log.len());
        if granted {
            self.voted = Some(from.to_owned());
            self.due = now + election_timeout(&mut self.rng);
        }
        let term = self.term;
        self.send(from, &Rpc::Voted { term, granted });
    }

    fn count_votes(&mut self, now: Time) {
        let Role::Candidate(votes) = &self.role else {
            return;
        };
        if !self.is_majority(votes.len()) {
            return;
        }
        let length = self.log.len();
        let progress = Progress {
            matched: 0,
            resend_from: length,
            sent: length,
        };
        let others = self.others.iter().map(|other| (other.clone(), progress));
        self.role = Role::Leader(others.collect());
        self.leader = Some(self.me.clone());
        self.due = now + HEARTBEAT;
        self.add(None);
        self.forward();
    }

    /// Whether this node and `others` other nodes form a majority.
    const fn is_majority(&self, others: usize) -> bool {
        (others + 1) * 2 > self.others.len() + 1
    }

    fn last_term(&self) -> u64 {
        self.log.last().map_or(0, |entry| entry.term)
    }

    /// Accepts a leader, and returns whether its entries continue the local log.
    fn follow(&mut self, now: Time, leader: &str, after: usize, after_term: u64) -> bool {
        self.role = Role::Follower;
        self.leader = Some(leader.to_owned());
        self.forward();
        self.due = now + election_timeout(&mut self.rng);
        let before = after.checked_sub(1).map(|at| self.log.get(at));
        before.is_none_or(|entry| entry.is_some_and(|entry| entry.term == after_term))
    }

    /// Stores a leader's entries from index `after` on. Returns the number of matching entries.
    fn take(&mut self, after: usize, entries: Vec<Entry<C>>, committed: usize) -> usize {
        let have = after + entries.len();
        for (at, entry) in (after..).zip(entries) {
            if self.log.get(at).is_some_and(|own| own.term == entry.term) {
                continue;
            }
            self.log.truncate(at);
            self.log.push(entry);
        }
        self.committed = self.committed.max(committed.min(have));
        have
    }

    /// Appends an entry to the leader's log.
    fn add(&mut self, proposal: Option<Proposal<C>>) {
        let term = self.term;
        self.log.push(Entry { term, proposal });
        self.append(false);
        self.commit();
    }

    /// Sends the followers the new entries, or with `again` all unacknowledged ones.
    fn append(&mut self, again: bool) {
        let Role::Leader(progress) = &mut self.role else {
            return;
        };

        let mut rpcs = Vec::new();
        for (other, progress) in progress {
            let after = if again {
                progress.resend_from
            } else {
                progress.sent
            };
            progress.sent = self.log.len();
            let rpc = Rpc::Append {
                term: self.term,
                after,
                after_term: after.checked_sub(1).map_or(0, |at| self.log[at].term),
                entries: self.log[after..].to_vec(),
                committed: self.committed,
            };
            rpcs.push((other.clone(), rpc));
        }

        for (other, rpc) in rpcs {
            self.send(&other, &rpc);
        }
    }

    fn appended(&mut self, from: &str, fits: bool, have: usize) {
        let Role::Leader(progress) = &mut self.role else {
            return;
        };
        let Some(progress) = progress.get_mut(from) else {
            return;
        };
        if fits {
            progress.matched = progress.matched.max(have);
            progress.resend_from = progress.matched;
            self.commit();
        } else {
            progress.resend_from = have.max(progress.matched);
            // The next heartbeat resends them. Entries proposed until then would not fit either.
        }
    }

    /// Commits up to the last entry of this term that a majority has.
    fn commit(&mut self) {
        let Role::Leader(progress) = &self.role else {
            return;
        };
        let has = |length: usize| progress.values().filter(|p| p.matched >= length).count();
        let mut lengths = (self.committed + 1..=self.log.len()).rev();
        let committed = lengths.find(|&length| {
            self.log[length - 1].term == self.term && self.is_majority(has(length))
        });
        if let Some(committed) = committed {
            self.committed = committed;
            // Followers can respond to their clients only once they know of the commit.
            self.append(false);
        }
    }

    fn send(&mut self, to: &str, rpc: &Rpc<C>) {
        let body = serde_json::to_value(rpc).expect("its keys are texts");
        self.out.push_back(Message::new(&self.me, to, body));
    }
}

fn election_timeout(rng: &mut Rng) -> Duration {
    ELECTION_TIMEOUT + Duration::from_micros(rng.below(1_000_000))
}

#[cfg(test)]
mod tests {
    use super::*;

    type Nodes = Vec<Agreement<u64>>;

    fn names(count: usize) -> Vec<String> {
        (0..count).map(|at| format!("n{at}")).collect()
    }

    fn nodes(count: usize, seed: u64) -> Nodes {
        let names = names(count);
        let rng = |at: usize| Rng::new(seed * 100 + at as u64);
        let node = |at: usize| Agreement::new(Time::ZERO, &names[at], &names, rng(at));
        (0..count).map(node).collect()
    }

    /// All nodes propose while messages are lost, delayed and reordered. Each node's committed
    /// sequence must be a prefix of the longest.
    ///
    /// The test fails with a majority of one, and with votes for shorter logs.
    #[test]
    fn all_nodes_read_the_same_proposals_in_the_same_order() {
        assert_same_order(0..20);
    }

    #[test]
    #[ignore = "bulk seeds; part of the campaign"]
    fn the_order_is_the_same_for_many_more_seeds() {
        assert_same_order(20..200);
    }

    fn assert_same_order(seeds: std::ops::Range<u64>) {
        for seed in seeds {
            let mut rng = Rng::new(seed);
            let mut nodes = nodes(3 + 2 * (seed as usize % 2), seed);
            let mut in_transit: Vec<(Time, Message)> = Vec::new();
            let mut read = vec![Vec::new(); nodes.len()];
            for step in 0..20_000_u64 {
                let now = Time(step * 2_000);
                // One node is cut off for ten seconds, then the next.
                let alone = format!("n{}", step / 5_000 % nodes.len() as u64);
                for (at, node) in nodes.iter_mut().enumerate() {
                    node.tick(now);
                    if rng.below(200) == 0 {
                        let by = format!("n{at}");
                        node.propose(Proposal {
                            by,
                            number: step,
                            command: step,
                        });
                    }
                    while let Some(message) = node.poll() {
                        let cut = message.src == alone || message.dest == alone;
                        if !cut && !rng.chance(5) {
                            in_transit
                                .push((now + Duration::from_micros(rng.below(60_000)), message));
                        }
                    }
                    while let Some(proposal) = node.next_committed() {
                        read[at].push(proposal);
                    }
                }
                let (come, left) = in_transit.into_iter().partition(|(at, _)| *at <= now);
                in_transit = left;
                for (_, message) in come {
                    let at: usize = message.dest[1..].parse().expect("a number");
                    assert!(nodes[at].received(now, &message));
                }
            }
            let longest = read.iter().max_by_key(|read| read.len()).expect("nodes");
            assert!(longest.len() > 100, "seed {seed}: {}", longest.len());
            for (at, read) in read.iter().enumerate() {
                assert!(
                    longest.starts_with(read),
                    "seed {seed}: n{at} read another order"
                );
            }
        }
    }

    #[test]
    fn without_a_majority_nothing_is_committed() {
        let mut nodes = nodes(3, 1);
        for step in 0..10_000 {
            nodes[0].tick(Time(step * 2_000));
            nodes[0].out.clear();
        }
        let by = "n0".to_owned();
        let proposal = Proposal {
            by,
            number: 1,
            command: 1,
        };
        assert!(nodes[0].propose(proposal));
        assert_eq!(nodes[0].next_committed(), None);
    }
}
