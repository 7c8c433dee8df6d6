//! The reference model: every write with its causal past, and each host's knowledge of them.
//!
//! The model is built from the requested writes and the nodes' visible state, never from the
//! store's own causal contexts. A dot's past is what its writer held under the key, transitively.
//! A node that has seen a set of dots must hold those that are in the past of no other, except for
//! garbage-collected deletes.

use std::collections::BTreeMap;

use base::{Origin, Version};

use super::invariants::Invariant;
use super::view::{Held, View};
use world::Host;

/// A set of dots, by their numbers in the model.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Bits(Vec<u64>);

impl Bits {
    pub(crate) fn insert(&mut self, n: usize) {
        if self.0.len() <= n / 64 {
            self.0.resize(n / 64 + 1, 0);
        }
        self.0[n / 64] |= 1 << (n % 64);
    }

    pub(crate) fn has(&self, n: usize) -> bool {
        self.0
            .get(n / 64)
            .is_some_and(|word| word >> (n % 64) & 1 == 1)
    }

    pub(crate) fn add(&mut self, other: &Self) {
        if self.0.len() < other.0.len() {
            self.0.resize(other.0.len(), 0);
        }
        for (mine, theirs) in self.0.iter_mut().zip(&other.0) {
            *mine |= theirs;
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = usize> + '_ {
        let words = self.0.iter().enumerate();
        words.flat_map(|(at, &word)| {
            (0..64).filter_map(move |bit| (word >> bit & 1 == 1).then_some(at * 64 + bit))
        })
    }

    /// The first dot that is in this set but not in `other`.
    pub(crate) fn first_beyond(&self, other: &Self) -> Option<usize> {
        for (at, &word) in self.0.iter().enumerate() {
            let left = word & !other.0.get(at).copied().unwrap_or(0);
            if left != 0 {
                return Some(at * 64 + left.trailing_zeros() as usize);
            }
        }
        None
    }

    /// The first dot that is in both sets.
    pub(crate) fn first_shared(&self, other: &Self) -> Option<usize> {
        for (at, (mine, theirs)) in self.0.iter().zip(&other.0).enumerate() {
            if mine & theirs != 0 {
                return Some(at * 64 + (mine & theirs).trailing_zeros() as usize);
            }
        }
        None
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Written {
    pub(crate) dot: Version,
    pub(crate) key: Vec<u8>,
    /// `None` for a delete.
    pub(crate) value: Option<Vec<u8>>,
    /// The writes that it supersedes.
    past: Bits,
    /// The write that it re-issues under a new dot, and how often that write has moved.
    copy_of: Option<(usize, u64)>,
    pub(crate) by: Host,
    pub(crate) is_confirmed: bool,
}

/// A requested write that no node has shown yet.
#[derive(Clone, Debug)]
struct Requested {
    key: Vec<u8>,
    value: Option<Vec<u8>>,
    past: Bits,
}

/// The model of one host's knowledge.
#[derive(Clone, Debug, Default)]
pub(crate) struct HostModel {
    pub(crate) view: View,
    /// The dots that the host claims to have seen.
    pub(crate) seen: Bits,
    /// The dots that those supersede.
    pub(crate) covered: Bits,
    held: Bits,
    /// Requested writes that are not yet visible, from all boots.
    requested: BTreeMap<Version, Requested>,
    /// The dots that the disk has seen or superseded since it was last wiped or replaced.
    pub(crate) durable: Bits,
    /// The dots that any disk of this host has ever seen.
    ever: Bits,
}

const fn first_of_origin(dot: Version) -> Version {
    Version {
        origin: dot.origin,
        seq: 0,
    }
}

/// A violated invariant, with the details.
pub(crate) type Failure = (Invariant, String);

/// All writes and all hosts.
#[derive(Clone, Debug)]
pub(crate) struct Model {
    pub(crate) written: Vec<Written>,
    numbers: BTreeMap<(Origin, u64), usize>,
    deletes: Bits,
    pub(crate) hosts: Vec<HostModel>,
    /// The first host that wrote under each origin.
    owners: BTreeMap<Origin, Host>,
    /// The dots that have ever been on any disk.
    on_disk: Bits,
}

impl Model {
    pub(crate) fn new(hosts: u32) -> Self {
        Self {
            written: Vec::new(),
            numbers: BTreeMap::new(),
            deletes: Bits::default(),
            hosts: vec![HostModel::default(); hosts as usize],
            owners: BTreeMap::new(),
            on_disk: Bits::default(),
        }
    }

    /// Records a requested write. `last` is the node's latest version after the request.
    pub(crate) fn requested(
        &mut self,
        host: Host,
        key: &[u8],
        value: Option<&[u8]>,
        last: Option<Version>,
    ) -> Result<(), Failure> {
        let state = &mut self.hosts[host.index()];
        let Some(dot) = last.filter(|_| state.view.last != last) else {
            return Ok(());
        };

        let mut past = Bits::default();
        for held in state.view.held.iter().filter(|held| held.key == key) {
            if let Some(&n) = self.numbers.get(&(held.dot.origin, held.dot.seq)) {
                past.insert(n);
                past.add(&self.written[n].past);
            }
        }
        for (earlier, requested) in state.requested.range(first_of_origin(dot)..dot) {
            if requested.key == key && earlier.origin == dot.origin {
                past.add(&requested.past);
            }
        }

        let (key, value) = (key.to_vec(), value.map(<[u8]>::to_vec));
        let twin = state.requested.insert(dot, Requested { key, value, past });
        if twin.is_some() || self.numbers.contains_key(&(dot.origin, dot.seq)) {
            let details = format!("{dot} names one more write");
            return Err((Invariant::NoDotUsedTwice, details));
        }
        Ok(())
    }

    /// Records the start of a process with the state that it read from disk.
    pub(crate) fn booted(&mut self, host: Host, view: View) -> Result<(), Failure> {
        let before = std::mem::take(&mut self.hosts[host.index()]);
        self.hosts[host.index()] = HostModel {
            requested: before.requested,
            durable: before.durable,
            ever: before.ever,
            ..HostModel::default()
        };
        self.observe(host, view)
    }

    /// Drops all expectations of a disk that was lost, rolled back or overwritten.
    pub(crate) fn disk_replaced(&mut self, host: Host) {
        self.hosts[host.index()].durable = Bits::default();
    }

    /// Checks the content of a disk, read as a boot would read it.
    pub(crate) fn on_disk(&mut self, host: Host, view: &View) -> Result<(), Failure> {
        let held = self.entries(host, view)?;
        let mut seen = self.seen_by(view);
        let covered = self.covered_by(&seen);
        self.check_claims(&seen, &covered, &held, "the disk")
            .map_err(|(invariant, details)| match invariant {
                Invariant::ClaimsAreHeld => (Invariant::ClaimsAreOnDisk, details),
                other => (other, details),
            })?;
        seen.add(&covered);
        let state = &mut self.hosts[host.index()];
        if let Some(n) = state.durable.first_beyond(&seen) {
            let details = format!("{} was on this disk and is not", self.name(n));
            return Err((Invariant::NoLostWrite, details));
        }
        state.ever.add(&seen);
        self.on_disk.add(&seen);
        state.durable = seen;
        Ok(())
    }

    /// Checks that every dot that a host claims to have seen is on its disk.
    pub(crate) fn claimed(&self, host: Host, claim: &View) -> Result<(), Failure> {
        let state = &self.hosts[host.index()];
        let claimed = self.seen_by(claim);
        match claimed.first_beyond(&state.durable) {
            Some(n) => Err((
                Invariant::ClaimsAreOnDisk,
                format!("{} is claimed and is not on disk", self.name(n)),
            )),
            None => Ok(()),
        }
    }

    /// Checks that a confirmed write is on the writer's disk and on another.
    pub(crate) fn confirmed(
        &mut self,
        host: Host,
        dot: Version,
        is_alone: bool,
    ) -> Result<(), Failure> {
        let Some(&n) = self.numbers.get(&(dot.origin, dot.seq)) else {
            return Ok(());
        };

        let state = &self.hosts[host.index()];
        let here = state.durable.has(n);
        let others = self.hosts.iter().enumerate();
        let elsewhere = others
            .filter(|(at, _)| *at != host.index())
            .any(|(_, state)| state.ever.has(n));
        self.written[n].is_confirmed = true;

        // A node without peers confirms a write after its own disk alone.
        if here && (elsewhere || is_alone) {
            return Ok(());
        }
        let details = format!(
            "{} was confirmed; on the own disk: {here}, on another: {elsewhere}",
            self.name(n)
        );
        Err((Invariant::NoLostWrite, details))
    }

    /// Checks a host's visible state after a step.
    pub(crate) fn observe(&mut self, host: Host, view: View) -> Result<(), Failure> {
        if self.hosts[host.index()].view == view {
            return Ok(());
        }
        if let Some(last) = view.last {
            self.owners.entry(last.origin).or_insert(host);
        }

        let held = self.entries(host, &view)?;
        let state = &self.hosts[host.index()];
        let seen = self.seen_by(&view);
        if let Some(n) = state.seen.first_beyond(&seen) {
            let details = format!("{} was seen and is unseen again", self.name(n));
            return Err((Invariant::ClaimsAreHeld, details));
        }

        let covered = self.covered_by(&seen);
        self.check_claims(&seen, &covered, &held, "the node")?;
        for n in seen.iter().filter(|&n| !state.seen.has(n)) {
            if self.written[n].by != host && !self.on_disk.has(n) {
                let details = format!("{} was replicated but is on no disk", self.name(n));
                return Err((Invariant::ClaimsAreOnDisk, details));
            }
        }

        let state = &mut self.hosts[host.index()];
        (state.view, state.seen, state.covered, state.held) = (view, seen, covered, held);
        Ok(())
    }

    /// Checks every visible entry, and records those that this host has just written.
    fn entries(&mut self, host: Host, view: &View) -> Result<Bits, Failure> {
        let mut held = Bits::default();
        // One step may write several: they were written in the order of their numbers.
        let is_new = |h: &&Held| !self.numbers.contains_key(&(h.dot.origin, h.dot.seq));
        let mut fresh: Vec<&Held> = view.held.iter().filter(is_new).collect();
        fresh.sort_by_key(|entry| entry.dot);
        for entry in fresh {
            self.write(host, entry)?;
        }

        for (at, entry) in view.held.iter().enumerate() {
            let twin =
                |other: &Held| other.key == entry.key && other.dot.origin == entry.dot.origin;
            if at > 0 && twin(&view.held[at - 1]) {
                let details = format!("{:?} and {entry:?}", view.held[at - 1]);
                return Err((Invariant::SiblingsBounded, details));
            }

            let n = self.numbers[&(entry.dot.origin, entry.dot.seq)];
            let written = &self.written[n];
            if written.key != entry.key || written.value != entry.value {
                let details = format!("{entry:?} is also {}", self.name(n));
                return Err((Invariant::NoDotUsedTwice, details));
            }
            held.insert(n);
        }
        Ok(held)
    }

    /// Records a dot that no node has shown before. This host wrote it on request, or re-issued a
    /// write under a new origin. Or its disk was copied from a host that crashed before showing it.
    fn write(&mut self, host: Host, entry: &Held) -> Result<(), Failure> {
        let dot = entry.dot;
        let requested = self.take_requested(host, dot);
        let copy_of = entry.copy_of.and_then(|(dot, times)| {
            let n = *self.numbers.get(&(dot.origin, dot.seq))?;
            let written = &self.written[n];
            let is_same = written.key == entry.key && written.value == entry.value;
            is_same.then_some((n, times))
        });
        let requested_here = requested.as_ref().map(|(_, requested)| requested);
        let past = self.past_of_new(entry, requested_here, copy_of.map(|(n, _)| n))?;

        let owner = *self.owners.get(&dot.origin).unwrap_or(&host);
        let by = requested.as_ref().map_or(owner, |(by, _)| *by);
        self.is_next(by, entry)?;

        let n = self.written.len();
        self.numbers.insert((dot.origin, dot.seq), n);
        if entry.value.is_none() {
            self.deletes.insert(n);
        }
        self.written.push(Written {
            dot,
            key: entry.key.clone(),
            value: entry.value.clone(),
            past,
            copy_of: copy_of.filter(|_| requested.is_none()),
            by,
            is_confirmed: false,
        });
        self.bind_copies(n);
        Ok(())
    }

    /// The past of a new entry: what its writer saw, or the copied write and that write's past.
    fn past_of_new(
        &self,
        entry: &Held,
        requested: Option<&Requested>,
        original: Option<usize>,
    ) -> Result<Bits, Failure> {
        match (requested, original) {
            (Some(requested), _)
                if requested.key == entry.key && requested.value == entry.value =>
            {
                Ok(self.past_of(requested, entry.dot))
            }
            (Some(_), _) => {
                let details = format!("{entry:?} differs from the requested write");
                Err((Invariant::NoDotUsedTwice, details))
            }
            (None, Some(original)) => {
                let mut past = self.written[original].past.clone();
                past.insert(original);
                Ok(past)
            }
            (None, None) => {
                let details = format!("no write was requested for {entry:?}");
                Err((Invariant::NothingInvented, details))
            }
        }
    }

    /// Removes the request for this dot, and returns it with its host. Searches `host` first.
    fn take_requested(&mut self, host: Host, dot: Version) -> Option<(Host, Requested)> {
        let others = (0..).map(Host).take(self.hosts.len());
        let mut hosts = std::iter::once(host).chain(others);
        hosts.find_map(|by| Some((by, self.hosts[by.index()].requested.remove(&dot)?)))
    }

    /// A write supersedes what its writer saw, and all earlier writes of its origin to the same
    /// key.
    fn past_of(&self, requested: &Requested, dot: Version) -> Bits {
        let mut past = requested.past.clone();
        for (_, &n) in self.numbers.range((dot.origin, 0)..(dot.origin, dot.seq)) {
            if self.written[n].key == requested.key {
                past.insert(n);
                past.add(&self.written[n].past);
            }
        }
        past
    }

    /// A write that supersedes another also supersedes its copies. Of two copies, the one that has
    /// moved more often wins.
    fn bind_copies(&mut self, n: usize) {
        for m in 0..n {
            let (new, old) = (&self.written[n], &self.written[m]);
            match (new.copy_of, old.copy_of) {
                (Some((of, times)), Some((also, before))) if of == also => {
                    let new_wins = (times, new.dot) > (before, old.dot);
                    let (winner, loser) = if new_wins { (n, m) } else { (m, n) };
                    self.written[winner].past.insert(loser);
                }
                (Some((of, _)), _) if old.past.has(of) => self.written[m].past.insert(n),
                (_, Some((of, _))) if new.past.has(of) => self.written[n].past.insert(m),
                _ => {}
            }
        }
    }

    /// Checks that no other host has written under the entry's origin.
    fn is_next(&self, host: Host, entry: &Held) -> Result<(), Failure> {
        let origin = entry.dot.origin;
        let all = || self.numbers.range((origin, 0)..=(origin, u64::MAX));
        let mut other_writers = all().filter(|(_, n)| self.written[**n].by != host);
        if let Some((_, &n)) = other_writers.next() {
            let details = format!("{entry:?} was written under the origin of {}", self.name(n));
            return Err((Invariant::FreshOriginAfterRollback, details));
        }
        Ok(())
    }

    /// All dots that a digest names.
    fn seen_by(&self, view: &View) -> Bits {
        let mut seen = Bits::default();
        let mut take = |origin: Origin, first: u64, last: u64| {
            for (_, &n) in self.numbers.range((origin, first)..=(origin, last)) {
                seen.insert(n);
            }
        };
        for (&origin, &last) in view.prefix.iter().chain(&view.retired) {
            take(origin, 0, last);
        }
        for &(origin, first, last) in &view.beyond {
            take(origin, first, last);
        }
        seen
    }

    fn covered_by(&self, seen: &Bits) -> Bits {
        let mut covered = Bits::default();
        for n in seen.iter() {
            covered.add(&self.written[n].past);
        }
        covered
    }

    fn check_claims(
        &self,
        seen: &Bits,
        covered: &Bits,
        held: &Bits,
        subject: &str,
    ) -> Result<(), Failure> {
        if let Some(n) = held.first_shared(covered) {
            let over = seen.iter().find(|&m| self.written[m].past.has(n));
            let over = over.map(|m| self.name(m)).unwrap_or_default();
            let details = format!("{subject} holds {} and has seen {over}", self.name(n));
            return Err((Invariant::NoResurrection, details));
        }
        if let Some(n) = held.first_beyond(seen) {
            let details = format!("{subject} holds {} and has not seen it", self.name(n));
            return Err((Invariant::ClaimsAreHeld, details));
        }

        let mut enough = held.clone();
        enough.add(covered);
        enough.add(&self.deletes);
        match seen.first_beyond(&enough) {
            Some(n) => Err((
                Invariant::ClaimsAreHeld,
                format!(
                    "{subject} has seen {} and holds nothing of it",
                    self.name(n)
                ),
            )),
            None => Ok(()),
        }
    }

    /// Describes a write for an error message.
    pub(crate) fn name(&self, n: usize) -> String {
        let write = &self.written[n];
        let key = String::from_utf8_lossy(&write.key);
        let value = write.value.as_ref();
        let value = value.map_or("nothing".into(), |v| {
            String::from_utf8_lossy(v).into_owned()
        });
        format!("{} ({key} = {value}, by host {})", write.dot, write.by.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALICE: Host = Host(0);
    const BOB: Host = Host(1);
    const A: Origin = Origin(1);
    const B: Origin = Origin(2);

    fn held(origin: Origin, seq: u64, value: &str) -> Held {
        Held {
            key: b"web".to_vec(),
            dot: Version { origin, seq },
            value: (!value.is_empty()).then(|| value.as_bytes().to_vec()),
            context: 0,
            copy_of: None,
        }
    }

    fn view(me: Origin, prefix: &[(Origin, u64)], held: &[Held]) -> View {
        let mine = prefix.iter().find(|(origin, _)| *origin == me);
        View {
            last: mine.map(|&(origin, seq)| Version { origin, seq }),
            held: held.to_vec(),
            prefix: prefix.iter().copied().collect(),
            ..View::default()
        }
    }

    /// Alice has written `up`, then `down` over it; both are on her disk.
    fn alice_wrote_twice() -> Model {
        let mut model = Model::new(2);
        for (seq, value) in [(1, "up"), (2, "down")] {
            let shown = view(A, &[(A, seq)], &[held(A, seq, value)]);
            model
                .requested(ALICE, b"web", Some(value.as_bytes()), shown.last)
                .unwrap();
            model.observe(ALICE, shown.clone()).unwrap();
            model.on_disk(ALICE, &shown).unwrap();
        }
        model
    }

    fn failure(result: Result<(), Failure>) -> Option<Invariant> {
        result.err().map(|(invariant, _)| invariant)
    }

    #[test]
    fn holding_a_superseded_write_is_a_resurrection() {
        let mut model = alice_wrote_twice();
        let old = view(B, &[(A, 2)], &[held(A, 1, "up")]);
        assert_eq!(
            failure(model.observe(BOB, old)),
            Some(Invariant::NoResurrection)
        );
    }

    #[test]
    fn claiming_a_write_without_holding_it_is_a_violation_unless_it_was_deleted() {
        let mut model = alice_wrote_twice();
        let empty = view(B, &[(A, 2)], &[]);
        let violation = failure(model.clone().observe(BOB, empty));
        assert_eq!(violation, Some(Invariant::ClaimsAreHeld));
        let last = Some(Version { origin: A, seq: 3 });
        model.requested(ALICE, b"web", None, last).unwrap();
        let deleted = view(A, &[(A, 3)], &[held(A, 3, "")]);
        model.observe(ALICE, deleted.clone()).unwrap();
        model.on_disk(ALICE, &deleted).unwrap();
        assert_eq!(failure(model.observe(BOB, view(B, &[(A, 3)], &[]))), None);
    }

    #[test]
    fn a_write_that_was_never_requested_is_a_violation() {
        let mut model = alice_wrote_twice();
        let strange = view(A, &[(A, 3)], &[held(A, 3, "sideways")]);
        let violation = failure(model.clone().observe(ALICE, strange));
        assert_eq!(violation, Some(Invariant::NothingInvented));
        let copied = view(B, &[(A, 3)], &[held(A, 3, "down")]);
        assert_eq!(
            failure(model.observe(BOB, copied)),
            Some(Invariant::NothingInvented)
        );
    }

    #[test]
    fn one_version_with_two_values_is_a_violation() {
        let mut model = alice_wrote_twice();
        let other = view(B, &[(A, 2)], &[held(A, 2, "up")]);
        assert_eq!(
            failure(model.observe(BOB, other)),
            Some(Invariant::NoDotUsedTwice)
        );
    }

    #[test]
    fn replicating_a_write_that_is_on_no_disk_is_a_violation() {
        let mut model = alice_wrote_twice();
        let last = Some(Version { origin: A, seq: 3 });
        model.requested(ALICE, b"web", Some(b"up"), last).unwrap();
        let third = view(A, &[(A, 3)], &[held(A, 3, "up")]);
        model.observe(ALICE, third).unwrap();
        let received = view(B, &[(A, 3)], &[held(A, 3, "up")]);
        let violation = failure(model.clone().observe(BOB, received.clone()));
        assert_eq!(violation, Some(Invariant::ClaimsAreOnDisk));
        model
            .on_disk(ALICE, &view(A, &[(A, 3)], &[held(A, 3, "up")]))
            .unwrap();
        assert_eq!(failure(model.observe(BOB, received)), None);
    }

    #[test]
    fn a_disk_that_loses_writes_is_a_violation_unless_it_was_replaced() {
        let mut model = alice_wrote_twice();
        let older = view(A, &[(A, 1)], &[held(A, 1, "up")]);
        let violation = failure(model.clone().on_disk(ALICE, &older));
        assert_eq!(violation, Some(Invariant::NoLostWrite));
        model.disk_replaced(ALICE);
        assert_eq!(failure(model.on_disk(ALICE, &older)), None);
    }

    #[test]
    fn a_rolled_back_counter_is_detected_at_the_next_write() {
        let mut model = alice_wrote_twice();
        model.disk_replaced(ALICE);
        let empty = view(A, &[], &[]);
        model.booted(ALICE, empty).unwrap();
        let last = Some(Version { origin: A, seq: 1 });
        let violation = failure(model.requested(ALICE, b"db", Some(b"up"), last));
        assert_eq!(violation, Some(Invariant::NoDotUsedTwice));
    }

    #[test]
    fn a_confirmed_write_must_be_on_two_disks() {
        let mut model = alice_wrote_twice();
        let dot = Version { origin: A, seq: 2 };
        let violation = failure(model.clone().confirmed(ALICE, dot, false));
        assert_eq!(violation, Some(Invariant::NoLostWrite));
        let copy = view(B, &[(A, 2)], &[held(A, 2, "down")]);
        model.observe(BOB, copy.clone()).unwrap();
        model.on_disk(BOB, &copy).unwrap();
        assert_eq!(failure(model.confirmed(ALICE, dot, false)), None);
    }
}
