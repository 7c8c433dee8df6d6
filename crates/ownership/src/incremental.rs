//! Maintains the top three owners of many targets incrementally as members join and leave.
//!
//! Start reading at [`Ownership::handle`]; `incremental/ranking.rs` updates the owners.

mod ranking;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use base::{Slot, Time};

use crate::score::{KeyHash, Scorer};
use crate::{Member, Standing, Zones};
use ranking::Pass;

/// How many owners are kept per target: the owner and its two standbys.
pub const TOP: usize = 3;
/// The maximum number of members; further joins are rejected and counted.
pub const MEMBERS_MAX: usize = u16::MAX as usize;
const NO_MEMBER: u16 = u16::MAX;

/// An event for [`Ownership::handle`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// A member joined, or the member with this name changed.
    Joined(Member),
    /// Several members joined or changed. This has the effect of one [`Input::Joined`] per member, but each
    /// target is re-ranked and reported only once.
    AllJoined(Vec<Member>),
    /// The member with this name left.
    Left(Arc<str>),
    /// A target was added. If the slot held a target with a different hash, that target is replaced
    /// and its [`Input::Unable`] reports are cleared.
    Defined(Slot, KeyHash),
    /// A target was removed.
    Undefined(Slot),
    /// Sets whether the named member is unable to probe a target, for lack of a secret or a route. An unable
    /// member owns the target only if all eligible members are unable. The flag is cleared when the member or
    /// the target is removed.
    Unable(Slot, Arc<str>, bool),
    /// Only members of these zones may own the target; `None` lifts the restriction. Send this input before
    /// [`Input::Defined`], so that no other member owns the target even briefly.
    Restricted(Slot, Option<Zones>),
}

/// A notification from [`Ownership::poll`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// A target's top three owners, their order or [`Change::is_fallback`] have changed.
    Changed(Change),
}

/// A target's top three owners before and after a change; fewer if there are fewer members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The target.
    pub slot: Slot,
    /// The previous owners. If a new target has replaced another in this slot, they are the old target's.
    pub before: Vec<Arc<str>>,
    /// The new owners; empty if the target was removed or no member is eligible.
    pub after: Vec<Arc<str>>,
    /// Whether no eligible member can probe the target. If so, `after` falls back to members that cannot.
    pub is_fallback: bool,
}

type TopThree = [u16; TOP];

#[derive(Clone, Debug)]
struct Entry {
    member: Member,
    owned: u32,
    /// Whether the member is still present. After it leaves, the entry is kept, because changes that have not
    /// been polled yet need the member's name.
    is_present: bool,
}

#[derive(Clone, Copy, Debug)]
struct Target {
    key: KeyHash,
    three: TopThree,
    is_live: bool,
    is_fallback: bool,
}

/// All members and the top three owners of every target. Uses 16 bytes per target.
#[derive(Clone, Debug, Default)]
pub struct Ownership {
    /// All members. Other fields refer to them by index.
    members: Vec<Entry>,
    /// A compact copy of the scoring inputs, indexed like `members`. A member that left has no `Standing`.
    scorers: Vec<(Option<Standing>, Scorer)>,
    by_name: BTreeMap<Arc<str>, u16>,
    /// The indexes of members that have left. An index is reused only after all changes have been polled.
    departed: Vec<u16>,
    /// The number of joins that were refused because there were already [`MEMBERS_MAX`] members.
    refused: u64,
    targets: Vec<Target>,
    /// The pairs of a target and the index of a member that cannot probe that target.
    unable: BTreeMap<(Slot, u16), ()>,
    restricted: BTreeMap<Slot, Zones>,
    /// The changes of owners that have not been polled yet, except those caused by a join or leave. Each is
    /// (slot, old owners, new owners, `is_fallback`).
    changed: VecDeque<(Slot, TopThree, TopThree, bool)>,
    /// The targets whose owners changed because of a join or leave, and whose change has not been polled yet.
    /// The value holds the owners and the `is_fallback` flag that were last reported.
    moved: BTreeMap<Slot, (TopThree, bool)>,
    pass: Pass,
    /// Set while targets are re-ranked after a change of members, so that their changes go to `moved`.
    is_moving: bool,
    /// The number of members in each zone.
    zones: BTreeMap<Arc<str>, usize>,
    /// A scoring buffer, kept to reuse its allocation.
    scratch: Vec<(Standing, u64, u16)>,
}

fn slot_at(index: usize) -> Slot {
    Slot(u32::try_from(index).expect("a slot is an index"))
}

impl Ownership {
    /// Creates an instance without members or targets.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Processes an input. The time is unused; it is accepted to match the other state machines.
    pub fn handle(&mut self, _now: Time, input: Input) {
        match input {
            Input::Joined(member) => self.join(vec![member]),
            Input::AllJoined(members) => self.join(members),
            Input::Left(name) => self.leave(&name),
            Input::Defined(slot, key) => self.define(slot, key),
            Input::Undefined(slot) => self.undefine(slot),
            Input::Unable(slot, name, is_unable) => self.unable(slot, &name, is_unable),
            Input::Restricted(slot, zones) => self.restrict(slot, zones),
        }
    }

    /// Returns the next change of owners. While [`Self::has_moves`] is true, more changes may follow even
    /// after `None`. Several membership changes are merged into at most one change per target. Any other
    /// input causes at most one change.
    pub fn poll(&mut self) -> Option<Output> {
        self.poll_targets().or_else(|| {
            if self.moved.is_empty() {
                self.rank_slice();
            }
            let (slot, (before, _)) = self.moved.pop_first()?;
            let target = self.targets[slot.index()];
            Some(self.change((slot, before, target.three, target.is_fallback)))
        })
    }

    /// Like [`Self::poll`], but skips the changes caused by membership, which may be many.
    pub fn poll_targets(&mut self) -> Option<Output> {
        let Some(change) = self.changed.pop_front() else {
            // Release the memory that a bulk load left in the queue.
            self.changed.shrink_to(64);
            return None;
        };
        Some(self.change(change))
    }

    /// Whether [`Self::poll`] may have more changes from joins or leaves. Until those are polled, a target
    /// may still list its previous owners. Members that have left are never listed.
    #[must_use]
    pub fn has_moves(&self) -> bool {
        !self.moved.is_empty() || self.pass.is_running()
    }

    /// Whether the next [`Self::poll`] re-ranks a batch of targets, which takes a few milliseconds.
    #[must_use]
    pub fn is_ranking_next(&self) -> bool {
        self.moved.is_empty() && self.pass.is_running()
    }

    fn change(
        &self,
        (slot, before, after, is_fallback): (Slot, TopThree, TopThree, bool),
    ) -> Output {
        Output::Changed(Change {
            slot,
            before: self.names(before),
            after: self.names(after),
            is_fallback,
        })
    }

    /// Always `None`, because there are no timers.
    #[must_use]
    pub const fn deadline(&self) -> Option<Time> {
        None
    }

    /// The top three owners of a target, best first.
    pub fn owners(&self, slot: Slot) -> impl Iterator<Item = &Member> {
        let target = self.targets.get(slot.index()).filter(|t| t.is_live);
        target
            .map_or([NO_MEMBER; TOP], |target| target.three)
            .into_iter()
            .filter_map(|at| Some(&self.entry(at)?.member))
    }

    /// The zones that a target is restricted to.
    #[must_use]
    pub fn zones_of(&self, slot: Slot) -> Option<&Zones> {
        self.restricted.get(&slot)
    }

    /// All targets that are restricted to certain zones.
    pub fn restricted(&self) -> impl Iterator<Item = Slot> {
        self.restricted_from(Slot(0))
    }

    /// Like [`Self::restricted`], starting at the slot `first`.
    pub fn restricted_from(&self, first: Slot) -> impl Iterator<Item = Slot> {
        self.restricted.range(first..).map(|(slot, _)| *slot)
    }

    /// Whether the member of this name is a target's owner.
    #[must_use]
    pub fn is_owner(&self, slot: Slot, name: &str) -> bool {
        self.owners(slot).next().is_some_and(|m| &*m.name == name)
    }

    /// How many targets a member owns.
    #[must_use]
    pub fn owned(&self, name: &str) -> u32 {
        let at = self.by_name.get(name).copied().unwrap_or(NO_MEMBER);
        self.entry(at).map_or(0, |entry| entry.owned)
    }

    /// Which targets a member owns, in the order of their slots. O(n) in all targets.
    pub fn owned_by(&self, name: &str) -> impl Iterator<Item = Slot> {
        let at = self.by_name.get(name).copied();
        (0..)
            .map(Slot)
            .zip(&self.targets)
            .filter(move |(_, t)| t.is_live && Some(t.three[0]) == at)
            .map(|(slot, _)| slot)
    }

    /// All members, in the order of their names.
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        let at = self.by_name.values();
        at.filter_map(|&at| Some(&self.entry(at)?.member))
    }

    /// The number of joins rejected because there were already [`MEMBERS_MAX`] members.
    #[must_use]
    pub const fn refused(&self) -> u64 {
        self.refused
    }

    fn entry(&self, at: u16) -> Option<&Entry> {
        self.members.get(usize::from(at)).filter(|e| e.is_present)
    }

    fn names(&self, three: TopThree) -> Vec<Arc<str>> {
        let entries = three
            .iter()
            .filter_map(|&at| self.members.get(usize::from(at)));
        entries
            .map(|entry| Arc::clone(&entry.member.name))
            .collect()
    }

    fn join(&mut self, members: Vec<Member>) {
        let mut has_changed = false;
        for member in members {
            if self.is_unchanged(&member) {
                continue;
            }
            let is_worse = self.is_worse_than_before(&member);
            let Some(at) = self.insert_member(member) else {
                self.refused += 1;
                continue;
            };
            self.pass.add(at, is_worse);
            has_changed = true;
        }
        if has_changed {
            self.pass.restart(self.targets.len());
            self.rank_slice();
        }
    }

    /// Whether an update may lower an existing member's rank. Always false for a new member.
    fn is_worse_than_before(&self, member: &Member) -> bool {
        let at = self.by_name.get(&member.name);
        let before = at.and_then(|&at| self.entry(at)).map(|e| &e.member);
        before.is_some_and(|before| {
            let is_same = before.weight == member.weight && before.zone == member.zone;
            !is_same || before.standing < member.standing
        })
    }

    fn is_unchanged(&self, member: &Member) -> bool {
        let at = self.by_name.get(&member.name);
        at.and_then(|&at| self.entry(at))
            .is_some_and(|entry| entry.member == *member)
    }

    /// Stores a member and returns its index. A new member reuses a free index if there is one.
    fn insert_member(&mut self, member: Member) -> Option<u16> {
        let scorer = Scorer::new(&member.name, member.weight);
        let scorer = (Some(member.standing), scorer);
        let mut entry = Entry {
            member,
            owned: 0,
            is_present: true,
        };
        if let Some(&at) = self.by_name.get(&entry.member.name) {
            let old = &mut self.members[usize::from(at)];
            entry.owned = old.owned;
            let zone = Arc::clone(&entry.member.zone);
            let left = std::mem::replace(old, entry).member.zone;
            self.count_zone(zone, left);
            self.scorers[usize::from(at)] = scorer;
            return Some(at);
        }
        // Reuse a departed member's index only after all changes are polled, because they may refer to it.
        let is_drained = self.changed.is_empty() && !self.has_moves();
        let free = self.departed.pop_if(|_| is_drained);
        if free.is_none() && self.members.len() == MEMBERS_MAX {
            return None;
        }
        let at = free
            .unwrap_or_else(|| u16::try_from(self.members.len()).expect("fewer than MEMBERS_MAX"));
        self.by_name.insert(Arc::clone(&entry.member.name), at);
        *self
            .zones
            .entry(Arc::clone(&entry.member.zone))
            .or_default() += 1;
        match free {
            Some(at) => {
                self.members[usize::from(at)] = entry;
                self.scorers[usize::from(at)] = scorer;
            }
            None => {
                self.members.push(entry);
                self.scorers.push(scorer);
            }
        }
        Some(at)
    }

    fn leave(&mut self, name: &str) {
        let Some(at) = self.by_name.remove(name) else {
            return;
        };
        let departed = &mut self.members[usize::from(at)];
        departed.is_present = false;
        self.scorers[usize::from(at)].0 = None;
        let zone = Arc::clone(&departed.member.zone);
        self.leave_zone(&zone);
        self.departed.push(at);
        self.unable.retain(|(_, member), ()| *member != at);
        self.pass.remove(at);
        self.pass.restart(self.targets.len());
        self.rank_slice();
    }

    fn count_zone(&mut self, entered: Arc<str>, left: Arc<str>) {
        *self.zones.entry(entered).or_default() += 1;
        self.leave_zone(&left);
    }

    fn leave_zone(&mut self, zone: &Arc<str>) {
        let count = self.zones.get_mut(zone).expect("it was counted");
        *count -= 1;
        if *count == 0 {
            self.zones.remove(zone);
        }
    }

    fn define(&mut self, slot: Slot, key: KeyHash) {
        let vacant = Target {
            key,
            three: [NO_MEMBER; TOP],
            is_live: false,
            is_fallback: false,
        };
        if self.targets.len() <= slot.index() {
            if self.targets.capacity() <= slot.index() {
                // Grow by an eighth instead of doubling, because there may be a million targets.
                let missing = slot.index() + 1 - self.targets.len();
                self.targets.reserve_exact(missing + slot.index() / 8);
            }
            self.targets.resize(slot.index() + 1, vacant);
        }
        let target = &mut self.targets[slot.index()];
        let is_another = target.key != key;
        (target.key, target.is_live) = (key, true);
        if is_another {
            self.forget_unable(slot);
        }
        self.score(slot.index());
    }

    fn undefine(&mut self, slot: Slot) {
        let Some(target) = self.targets.get_mut(slot.index()).filter(|t| t.is_live) else {
            return;
        };
        target.is_live = false;
        self.set(slot.index(), [NO_MEMBER; TOP], false);
        self.forget_unable(slot);
        self.restricted.remove(&slot);
    }

    fn restrict(&mut self, slot: Slot, zones: Option<Zones>) {
        match zones {
            Some(zones) => self.restricted.insert(slot, zones),
            None => self.restricted.remove(&slot),
        };
        if self.targets.get(slot.index()).is_some_and(|t| t.is_live) {
            self.score(slot.index());
        }
    }

    fn forget_unable(&mut self, slot: Slot) {
        let of_slot: Vec<(Slot, u16)> = self
            .unable
            .range((slot, 0)..=(slot, u16::MAX))
            .map(|(key, ())| *key)
            .collect();
        for key in of_slot {
            self.unable.remove(&key);
        }
    }

    fn unable(&mut self, slot: Slot, name: &str, is_unable: bool) {
        let Some(&at) = self.by_name.get(name) else {
            return;
        };
        if !self.targets.get(slot.index()).is_some_and(|t| t.is_live) {
            return;
        }
        if is_unable {
            self.unable.insert((slot, at), ());
        } else {
            self.unable.remove(&(slot, at));
        }
        self.score(slot.index());
    }

    fn set(&mut self, index: usize, after: TopThree, is_fallback: bool) {
        let target = &mut self.targets[index];
        let before = std::mem::replace(&mut target.three, after);
        let was_fallback = std::mem::replace(&mut target.is_fallback, is_fallback);
        if (before, was_fallback) == (after, is_fallback) {
            return;
        }
        for (at, by) in [(before[0], -1), (after[0], 1)] {
            let entry = self.members.get_mut(usize::from(at));
            if let Some(entry) = entry {
                entry.owned = entry.owned.saturating_add_signed(by);
            }
        }
        let slot = slot_at(index);
        let reported = self.moved.remove(&slot).unwrap_or((before, was_fallback));
        // If the new owners equal the last reported owners, there is no change to report. Compare names
        // instead of indexes, because a member that left and rejoined has a different index.
        let name = |at: u16| self.members.get(usize::from(at)).map(|it| &it.member.name);
        let is_undone = reported.1 == is_fallback && reported.0.map(name) == after.map(name);
        match self.is_moving {
            _ if is_undone => {}
            true => drop(self.moved.insert(slot, reported)),
            false => self
                .changed
                .push_back((slot, reported.0, after, is_fallback)),
        }
    }
}
