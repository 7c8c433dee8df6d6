//! One order of proposals that a majority agrees on: Raft (Ongaro and Ousterhout 2014), as small as a lab allows.
//!
//! Nodes of a lab never restart and live for minutes, so there is no disk, and the log lies in memory whole. Pure: propose
//! with [`Agreement::propose`], read what was agreed on with [`Agreement::agreed`]. Does not know what is proposed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use base::{Duration, Rng, Time};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::message::Message;

/// A leader says so often that it is there.
const BEAT: Duration = Duration::from_millis(250);
/// Who hears no leader for one to two of these asks to become it.
const PATIENCE: Duration = Duration::from_secs(1);

/// What somebody wants to have a place in the order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Proposal<C> {
    /// The node that waits for it.
    pub by: String,
    /// That node's own number for it.
    pub number: u64,
    /// What is to be done.
    pub command: C,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Entry<C> {
    term: u64,
    /// None where a leader began: what it found is agreed on only together with something of its own.
    proposal: Option<Proposal<C>>,
}

/// What nodes say to each other.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "lowercase")]
enum Word<C> {
    /// To the leader: put this into the log.
    Propose { proposal: Proposal<C> },
    /// Let me lead; my log ends so.
    Vote { term: u64, last: u64, length: usize },
    /// You may, or not.
    Voted { term: u64, granted: bool },
    /// After so many entries, the last of that term, come these; so many are agreed on.
    Append {
        term: u64,
        after: usize,
        after_term: u64,
        entries: Vec<Entry<C>>,
        agreed: usize,
    },
    /// So many entries are here as the leader has them; or they do not fit, and only so many surely do.
    Appended { term: u64, fits: bool, have: usize },
}

#[derive(Debug)]
enum Role {
    Follower,
    /// Who has voted for it.
    Candidate(BTreeSet<String>),
    Leader(BTreeMap<String, Progress>),
}

/// What a leader knows of another node's log.
#[derive(Clone, Copy, Debug)]
struct Progress {
    /// So many entries are surely there.
    matched: usize,
    /// What comes after so many is sent again with each beat.
    again_from: usize,
    /// So many were sent.
    sent: usize,
}

/// One node's part in the order.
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
    /// So many entries stay for ever.
    agreed: usize,
    /// So many of them were read.
    read: usize,
    due: Time,
    /// Proposals that wait for a leader.
    held: Vec<Proposal<C>>,
    out: VecDeque<Message>,
}

/// So many proposals wait for a leader at most.
const HELD: usize = 1_000;

impl<C: Clone + Serialize + for<'a> Deserialize<'a>> Agreement<C> {
    pub(crate) fn new(now: Time, me: &str, names: &[String], mut rng: Rng) -> Self {
        let others = names.iter().filter(|name| *name != me);
        let due = now + patience(&mut rng);
        Self {
            me: me.to_owned(),
            others: others.cloned().collect(),
            rng,
            term: 0,
            voted: None,
            role: Role::Follower,
            leader: None,
            log: Vec::new(),
            agreed: 0,
            read: 0,
            due,
            held: Vec::new(),
            out: VecDeque::new(),
        }
    }

    /// Wants a place for this; false if too many wait for a leader already, and then it will surely get none.
    pub(crate) fn propose(&mut self, proposal: Proposal<C>) -> bool {
        if self.held.len() >= HELD {
            return false;
        }
        self.held.push(proposal);
        self.pass_on();
        true
    }

    /// Gives what waits to the leader, if there is one.
    fn pass_on(&mut self) {
        let Some(leader) = self.leader.clone() else {
            return;
        };
        for proposal in std::mem::take(&mut self.held) {
            if leader == self.me {
                self.add(Some(proposal));
            } else {
                self.say(&leader, &Word::Propose { proposal });
            }
        }
    }

    /// The next proposal in the order, the same on every node.
    pub(crate) fn agreed(&mut self) -> Option<Proposal<C>> {
        while self.read < self.agreed {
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
            self.due = now + BEAT;
            self.append(true);
            return;
        }
        self.due = now + patience(&mut self.rng);
        self.term += 1;
        self.voted = Some(self.me.clone());
        self.leader = None;
        self.role = Role::Candidate(BTreeSet::new());
        let (term, last, length) = (self.term, self.last_term(), self.log.len());
        for other in self.others.clone() {
            self.say(&other, &Word::Vote { term, last, length });
        }
        self.count_votes(now);
    }

    /// Takes in another node's message; false if it is none.
    pub(crate) fn received(&mut self, now: Time, message: &Message) -> bool {
        let body = Value::Object(message.body.clone());
        let Ok(word) = serde_json::from_value(body) else {
            return false;
        };
        if !self.others.contains(&message.src) {
            return false;
        }
        let from = &message.src;
        match word {
            Word::Propose { proposal } => {
                // Who leads no more drops it: its sender's client will not hear of it.
                if matches!(self.role, Role::Leader(_)) {
                    self.add(Some(proposal));
                }
            }
            Word::Vote { term, last, length } => {
                self.asked_for_vote(now, from, term, (last, length))
            }
            Word::Voted { term, granted } => {
                self.heed(term);
                if let Role::Candidate(votes) = &mut self.role
                    && granted
                    && term == self.term
                {
                    votes.insert(from.clone());
                    self.count_votes(now);
                }
            }
            Word::Append {
                term,
                after,
                after_term,
                entries,
                agreed,
            } => {
                self.heed(term);
                let fits = term == self.term && self.follow(now, from, after, after_term);
                let have = if fits {
                    self.take(after, entries, agreed)
                } else {
                    // What is agreed on is the same everywhere, so the leader can go on from there.
                    self.agreed
                };
                let term = self.term;
                self.say(from, &Word::Appended { term, fits, have });
            }
            Word::Appended { term, fits, have } => {
                self.heed(term);
                if term == self.term {
                    self.appended(from, fits, have);
                }
            }
        }
        true
    }

    /// A later term ends every role of an earlier one.
    fn heed(&mut self, term: u64) {
        if term > self.term {
            self.term = term;
            self.voted = None;
            self.leader = None;
            self.role = Role::Follower;
        }
    }

    fn asked_for_vote(&mut self, now: Time, from: &str, term: u64, log: (u64, usize)) {
        self.heed(term);
        let free = self.voted.as_deref().is_none_or(|voted| voted == from);
        // Who lacks something that is agreed on must not lead: a majority has it, and doesn't vote.
        let granted = term == self.term && free && log >= (self.last_term(), self.log.len());
        if granted {
            self.voted = Some(from.to_owned());
            self.due = now + patience(&mut self.rng);
        }
        let term = self.term;
        self.say(from, &Word::Voted { term, granted });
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
            again_from: length,
            sent: length,
        };
        let others = self.others.iter().map(|other| (other.clone(), progress));
        self.role = Role::Leader(others.collect());
        self.leader = Some(self.me.clone());
        self.due = now + BEAT;
        self.add(None);
        self.pass_on();
    }

    /// Whether so many others and this node are more than half.
    const fn is_majority(&self, others: usize) -> bool {
        (others + 1) * 2 > self.others.len() + 1
    }

    fn last_term(&self) -> u64 {
        self.log.last().map_or(0, |entry| entry.term)
    }

    /// Accepts a leader, and says whether its entries fit behind the own ones.
    fn follow(&mut self, now: Time, leader: &str, after: usize, after_term: u64) -> bool {
        self.role = Role::Follower;
        self.leader = Some(leader.to_owned());
        self.pass_on();
        self.due = now + patience(&mut self.rng);
        let before = after.checked_sub(1).map(|at| self.log.get(at));
        before.is_none_or(|entry| entry.is_some_and(|entry| entry.term == after_term))
    }

    /// Puts a leader's entries behind the first `after`; how many are then as the leader has them.
    fn take(&mut self, after: usize, entries: Vec<Entry<C>>, agreed: usize) -> usize {
        let have = after + entries.len();
        for (at, entry) in (after..).zip(entries) {
            if self.log.get(at).is_some_and(|own| own.term == entry.term) {
                continue;
            }
            self.log.truncate(at);
            self.log.push(entry);
        }
        self.agreed = self.agreed.max(agreed.min(have));
        have
    }

    /// The leader's log grows.
    fn add(&mut self, proposal: Option<Proposal<C>>) {
        let term = self.term;
        self.log.push(Entry { term, proposal });
        self.append(false);
        self.agree();
    }

    /// Sends the others what is new, or `again` what they have not confirmed.
    fn append(&mut self, again: bool) {
        let Role::Leader(progress) = &mut self.role else {
            return;
        };
        let mut words = Vec::new();
        for (other, progress) in progress {
            let after = if again {
                progress.again_from
            } else {
                progress.sent
            };
            progress.sent = self.log.len();
            let word = Word::Append {
                term: self.term,
                after,
                after_term: after.checked_sub(1).map_or(0, |at| self.log[at].term),
                entries: self.log[after..].to_vec(),
                agreed: self.agreed,
            };
            words.push((other.clone(), word));
        }
        for (other, word) in words {
            self.say(&other, &word);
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
            progress.again_from = progress.matched;
            self.agree();
        } else {
            progress.again_from = have.max(progress.matched);
            // The next beat sends it; what is proposed until then would not fit either.
        }
    }

    /// What a majority has, up to an entry of this term, is agreed on.
    fn agree(&mut self) {
        let Role::Leader(progress) = &self.role else {
            return;
        };
        let has = |length: usize| progress.values().filter(|p| p.matched >= length).count();
        let mut lengths = (self.agreed + 1..=self.log.len()).rev();
        let agreed = lengths.find(|&length| {
            self.log[length - 1].term == self.term && self.is_majority(has(length))
        });
        if let Some(agreed) = agreed {
            self.agreed = agreed;
            // The others answer their clients as soon as they know.
            self.append(false);
        }
    }

    fn say(&mut self, to: &str, word: &Word<C>) {
        let body = serde_json::to_value(word).expect("its keys are texts");
        self.out.push_back(Message::new(&self.me, to, body));
    }
}

fn patience(rng: &mut Rng) -> Duration {
    PATIENCE + Duration::from_micros(rng.below(1_000_000))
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

    /// Messages are lost, late and out of order; everybody proposes. What each node reads is a beginning of what
    /// the others do.
    ///
    /// Broken once: with a majority of one, and with votes for shorter logs, two nodes read different things.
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
            let mut under_way: Vec<(Time, Message)> = Vec::new();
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
                            under_way
                                .push((now + Duration::from_micros(rng.below(60_000)), message));
                        }
                    }
                    while let Some(proposal) = node.agreed() {
                        read[at].push(proposal);
                    }
                }
                let (come, left) = under_way.into_iter().partition(|(at, _)| *at <= now);
                under_way = left;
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
    fn without_a_majority_nothing_is_agreed_on() {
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
        assert_eq!(nodes[0].agreed(), None);
    }
}
