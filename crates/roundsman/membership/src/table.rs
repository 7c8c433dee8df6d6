//! The member table, the tombstones of forgotten members, and digests of both.
//!
//! A digest is a sum of per-entry hashes, so it is independent of order and each change costs O(1).
//! Does not know why anything changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{NodeId, Rng, Time, hash64};

use crate::message::{BUCKETS, Claim, FORGOTTEN, Rank};
use crate::rtt::Rtt;
use crate::suspicion::Suspicion;
use crate::{Incarnation, Member, State};

#[derive(Clone, Debug)]
pub(crate) struct Record {
    pub(crate) member: Member,
    /// The member's incarnation when its process started.
    pub(crate) born: Incarnation,
    pub(crate) rtt: Rtt,
    pub(crate) suspicion: Option<Suspicion>,
    /// When the record of a dead or departed member expires.
    pub(crate) expires_at: Option<Time>,
    /// The member's index in [`Table::living`] or [`Table::dead`].
    index: usize,
}

impl Record {
    pub(crate) fn new(member: Member, born: Incarnation) -> Self {
        Self {
            member,
            born,
            rtt: Rtt::default(),
            suspicion: None,
            expires_at: None,
            index: 0,
        }
    }

    /// A new record of the same member at the same incarnation, but in `state`.
    pub(crate) fn with_state(&self, state: State) -> Self {
        let mut record = Self::new(self.member.clone(), self.born);
        record.member.state = state;
        record
    }

    pub(crate) fn rank(&self) -> Rank {
        (self.member.incarnation, self.member.state as u8)
    }

    pub(crate) fn is_living(&self) -> bool {
        self.member.state <= State::Suspect
    }

    /// This record as an update for peers. `age_s` is the time since a dead or departed member went away.
    pub(crate) fn claim(&self, age_s: u64) -> Claim {
        let accusers = self
            .suspicion
            .as_ref()
            .map_or(Vec::new(), |suspicion| suspicion.accusers().to_vec());
        Claim::About {
            member: self.member.clone(),
            born: self.born,
            accusers,
            age_s,
        }
    }
}

/// Marks a member that was removed from the table, so that stale gossip cannot restore it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Tombstone {
    pub(crate) incarnation: Incarnation,
    pub(crate) expires_at: Time,
}

/// All member records and tombstones, with indexes and digests.
#[derive(Debug)]
pub(crate) struct Table {
    me: NodeId,
    records: BTreeMap<NodeId, Record>,
    tombstones: BTreeMap<NodeId, Tombstone>,
    names: BTreeSet<(Arc<str>, NodeId)>,
    /// Alive and suspect members, excluding this node.
    living: Vec<NodeId>,
    /// The dead members, which this node keeps pinging. Members that left are not included.
    dead: Vec<NodeId>,
    /// Dead members, departed members and tombstones, ordered by expiry.
    expiries: BTreeSet<(Time, NodeId)>,
    digest: u64,
    buckets: Box<[u64; BUCKETS]>,
}

impl Table {
    /// Creates a table that holds only this node.
    pub(crate) fn new(me: Member) -> Self {
        let mut table = Self {
            me: me.id,
            records: BTreeMap::new(),
            tombstones: BTreeMap::new(),
            names: BTreeSet::new(),
            living: Vec::new(),
            dead: Vec::new(),
            expiries: BTreeSet::new(),
            digest: 0,
            buckets: Box::new([0; BUCKETS]),
        };

        let born = me.incarnation;
        table.put(Record::new(me, born));
        table
    }

    pub(crate) fn get(&self, id: NodeId) -> Option<&Record> {
        self.records.get(&id)
    }

    pub(crate) fn state(&self, id: NodeId) -> Option<State> {
        self.get(id).map(|record| record.member.state)
    }

    /// Whether `id` is an alive or suspect member.
    pub(crate) fn is_living(&self, id: NodeId) -> bool {
        self.get(id).is_some_and(Record::is_living)
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = &Record> {
        self.records.values()
    }

    pub(crate) fn tombstone(&self, id: NodeId) -> Option<Tombstone> {
        self.tombstones.get(&id).copied()
    }

    pub(crate) fn tombstones(&self) -> impl Iterator<Item = (NodeId, Tombstone)> {
        self.tombstones
            .iter()
            .map(|(&id, &tombstone)| (id, tombstone))
    }

    pub(crate) fn living(&self) -> &[NodeId] {
        &self.living
    }

    pub(crate) fn dead(&self) -> &[NodeId] {
        &self.dead
    }

    /// The suspected members. O(n).
    pub(crate) fn suspects(&self) -> Vec<NodeId> {
        let living = self.living.iter().copied();
        living.filter(|id| self.is_suspect(*id)).collect()
    }

    /// The number of live members, this node included.
    pub(crate) fn living_count(&self) -> usize {
        self.living.len() + 1
    }

    /// The number of records, this node included.
    pub(crate) fn record_count(&self) -> usize {
        self.records.len()
    }

    /// Inserts or replaces the record of a member, and updates the indexes and digests.
    pub(crate) fn put(&mut self, mut record: Record) {
        let id = record.member.id;
        if let Some(old) = self.remove(id) {
            // Keep the round-trip estimate, which is measured locally and is not part of any update.
            record.rtt = old.rtt;
        }

        self.names.insert((Arc::clone(&record.member.name), id));
        self.add_to_digests(id, record.rank());
        if let Some(list) = self.list_for(id, record.member.state) {
            record.index = list.len();
            list.push(id);
        }
        if let Some(expires_at) = record.expires_at {
            self.expiries.insert((expires_at, id));
        }

        self.records.insert(id, record);
    }

    pub(crate) fn rtt_mut(&mut self, id: NodeId) -> Option<&mut Rtt> {
        self.records.get_mut(&id).map(|record| &mut record.rtt)
    }

    pub(crate) fn suspicion_mut(&mut self, id: NodeId) -> Option<&mut Suspicion> {
        self.records.get_mut(&id)?.suspicion.as_mut()
    }

    /// Makes the record or tombstone of `id` expire no later than `latest`.
    pub(crate) fn expire_sooner(&mut self, id: NodeId, latest: Time) {
        // A live member has no expiry.
        let expires_at = match self.records.get_mut(&id) {
            Some(record) => record.expires_at.as_mut(),
            None => self
                .tombstones
                .get_mut(&id)
                .map(|tombstone| &mut tombstone.expires_at),
        };

        if let Some(expires_at) = expires_at
            && latest < *expires_at
        {
            self.expiries.remove(&(*expires_at, id));
            *expires_at = latest;
            self.expiries.insert((latest, id));
        }
    }

    /// Removes a member's record from the table, its indexes and its digests, and returns it.
    /// Leaves no tombstone.
    pub(crate) fn remove(&mut self, id: NodeId) -> Option<Record> {
        let record = self.records.remove(&id)?;

        self.remove_from_digests(id, record.rank());
        self.names.remove(&(Arc::clone(&record.member.name), id));
        if let Some(expires_at) = record.expires_at {
            self.expiries.remove(&(expires_at, id));
        }

        if let Some(list) = self.list_for(id, record.member.state) {
            // The last member of the list fills the gap, so its record needs the new index.
            list.swap_remove(record.index);
            if let Some(&moved_id) = list.get(record.index) {
                let moved = self
                    .records
                    .get_mut(&moved_id)
                    .expect("every listed member has a record");
                moved.index = record.index;
            }
        }
        Some(record)
    }

    pub(crate) fn put_tombstone(&mut self, id: NodeId, tombstone: Tombstone) {
        self.remove_tombstone(id);
        self.add_to_digests(id, (tombstone.incarnation, FORGOTTEN));
        self.expiries.insert((tombstone.expires_at, id));
        self.tombstones.insert(id, tombstone);
    }

    pub(crate) fn remove_tombstone(&mut self, id: NodeId) {
        if let Some(tombstone) = self.tombstones.remove(&id) {
            self.remove_from_digests(id, (tombstone.incarnation, FORGOTTEN));
            self.expiries.remove(&(tombstone.expires_at, id));
        }
    }

    /// The dead, departed or removed member whose entry expires first, and when.
    pub(crate) fn first_expiry(&self) -> Option<(Time, NodeId)> {
        self.expiries.first().copied()
    }

    /// The number of dead, departed and removed members whose entries have not expired yet.
    pub(crate) fn expiring_count(&self) -> usize {
        self.expiries.len()
    }

    /// All members named `name`, in any state.
    pub(crate) fn named(&self, name: &Arc<str>) -> Vec<NodeId> {
        let from = (Arc::clone(name), NodeId(0));
        self.names
            .range(from..)
            .take_while(|(other_name, _)| other_name == name)
            .map(|&(_, id)| id)
            .collect()
    }

    /// Picks up to `count` distinct live peers other than `except`, preferring those not suspected.
    pub(crate) fn random_peers(&self, rng: &mut Rng, count: usize, except: NodeId) -> Vec<NodeId> {
        let mut chosen: Vec<NodeId> = Vec::with_capacity(count);
        let total = self.living.len();
        if total <= count {
            chosen.extend(self.living.iter().filter(|&&id| id != except));
            return chosen;
        }

        // Draw with replacement. The attempts are bounded, so fewer than `count` may be chosen.
        let max_attempts = count * 8;
        for attempt in 0..max_attempts {
            let index = usize::try_from(rng.below(total as u64)).expect("below a length");
            let id = self.living[index];
            if id == except || chosen.contains(&id) {
                continue;
            }
            // Skip suspects in the first half of the attempts, so that unsuspected members are preferred.
            let avoids_suspects = attempt < max_attempts / 2;
            if avoids_suspects && self.is_suspect(id) {
                continue;
            }

            chosen.push(id);
            if chosen.len() == count {
                break;
            }
        }
        chosen
    }

    fn is_suspect(&self, id: NodeId) -> bool {
        self.get(id)
            .is_some_and(|record| record.suspicion.is_some())
    }

    pub(crate) const fn digest(&self) -> u64 {
        self.digest
    }

    pub(crate) fn buckets(&self) -> Box<[u32; BUCKETS]> {
        let mut hashes = Box::new([0; BUCKETS]);
        for (hash, &whole) in hashes.iter_mut().zip(self.buckets.iter()) {
            *hash = u32::try_from(whole >> 32).expect("the upper half of 64 bits");
        }
        hashes
    }

    /// The list that holds a peer in `state`. This node and the members that left are in no list.
    fn list_for(&mut self, id: NodeId, state: State) -> Option<&mut Vec<NodeId>> {
        match state {
            _ if id == self.me => None,
            State::Alive | State::Suspect => Some(&mut self.living),
            State::Dead => Some(&mut self.dead),
            State::Left => None,
        }
    }

    fn add_to_digests(&mut self, id: NodeId, rank: Rank) {
        let hash = entry_hash(id, rank);
        let bucket = &mut self.buckets[bucket(id)];
        *bucket = bucket.wrapping_add(hash);
        self.digest = self.digest.wrapping_add(hash);
    }

    fn remove_from_digests(&mut self, id: NodeId, rank: Rank) {
        let hash = entry_hash(id, rank);
        let bucket = &mut self.buckets[bucket(id)];
        *bucket = bucket.wrapping_sub(hash);
        self.digest = self.digest.wrapping_sub(hash);
    }
}

/// The hash that a record or tombstone contributes to the digests.
fn entry_hash(id: NodeId, rank: Rank) -> u64 {
    let (Incarnation(incarnation), state) = rank;
    let mut bytes = [0; 17];
    bytes[..8].copy_from_slice(&id.0.to_le_bytes());
    bytes[8..16].copy_from_slice(&incarnation.to_le_bytes());
    bytes[16] = state;
    hash64(&bytes)
}

/// The hash bucket of `id`. The table is split into buckets so that a sync can send only those that differ.
pub(crate) fn bucket(id: NodeId) -> usize {
    usize::try_from(hash64(&id.0.to_le_bytes()) >> 58).expect("below 64")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::member;

    fn record(id: u64, state: State) -> Record {
        let mut member = member(id);
        member.state = state;
        let born = member.incarnation;
        Record::new(member, born)
    }

    #[test]
    fn the_digest_does_not_depend_on_the_order_of_updates() {
        let mut a = Table::new(member(1));
        let mut b = Table::new(member(1));
        let empty = a.digest();
        for id in 2..200 {
            a.put(record(id, State::Alive));
        }
        for id in (2..200).rev() {
            b.put(record(id, State::Dead));
            assert_ne!(a.digest(), b.digest());
            b.put(record(id, State::Alive));
        }
        assert_eq!((a.digest(), a.buckets()), (b.digest(), b.buckets()));
        for id in 2..200 {
            a.remove(NodeId(id));
        }
        assert_eq!((a.digest(), a.living_count()), (empty, 1));
    }

    #[test]
    fn updating_a_member_changes_the_digest_of_only_one_bucket() {
        let mut table = Table::new(member(1));
        let before = table.buckets();
        table.put(record(2, State::Alive));
        let after = table.buckets();
        let changed: Vec<usize> = (0..BUCKETS).filter(|&i| before[i] != after[i]).collect();
        assert_eq!(changed, [bucket(NodeId(2))]);
    }

    #[test]
    fn random_members_are_distinct_and_omit_the_excluded_one() {
        let mut table = Table::new(member(1));
        for id in 2..12 {
            table.put(record(id, State::Alive));
        }
        let mut rng = Rng::new(1);
        for _ in 0..100 {
            let chosen = table.random_peers(&mut rng, 3, NodeId(5));
            let set: BTreeSet<NodeId> = chosen.iter().copied().collect();
            assert_eq!((set.len(), set.contains(&NodeId(5))), (3, false));
        }
        assert_eq!(table.random_peers(&mut rng, 20, NodeId(5)).len(), 9);
    }

    #[test]
    fn the_live_and_dead_counts_match_the_records_after_random_updates() {
        let mut table = Table::new(member(1));
        let mut rng = Rng::new(2);
        let states = [State::Alive, State::Suspect, State::Dead, State::Left];
        for _ in 0..5_000 {
            let id = 2 + rng.below(20);
            if rng.chance(20) {
                table.remove(NodeId(id));
            } else {
                let state = usize::try_from(rng.below(4)).expect("below four");
                table.put(record(id, states[state]));
            }
            let count = |of: fn(State) -> bool| {
                let others = table.records().filter(|r| r.member.id != NodeId(1));
                others.filter(|r| of(r.member.state)).count()
            };
            assert_eq!(table.living().len(), count(|s| s <= State::Suspect));
            assert_eq!(table.dead().len(), count(|s| s == State::Dead));
        }
    }
}
