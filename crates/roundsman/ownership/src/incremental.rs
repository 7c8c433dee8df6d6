//! Maintains the top three owners of many targets incrementally as members join and leave.
//!
//! Start reading at [`Ownership::handle`]; `incremental/ranking.rs` updates the owners.

mod members;
mod ranking;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use base::{Slot, Time};

use crate::score::{KeyHash, Scorer};
use crate::{Member, Standing, Zones};
use ranking::{Pass, Score};

/// How many owners are kept per target: the owner and its two standbys.
pub const TOP: usize = 3;
/// The maximum number of members; further joins are rejected and counted.
pub const MEMBERS_MAX: usize = u16::MAX as usize;
/// The member index that marks an empty place in a [`Owners`].
const NO_MEMBER: u16 = u16::MAX;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// A member joined, or the member with this name changed.
    Joined(Member),
    /// Several members joined or changed. This has the effect of one [`Input::Joined`] per member, but each
    /// target is re-ranked and reported only once.
    AllJoined(Vec<Member>),
    Left(Arc<str>),
    /// A target was added. If the slot held a target with a different hash, that target is replaced
    /// and its [`Input::Unable`] reports are cleared.
    Defined(Slot, KeyHash),
    Undefined(Slot),
    /// Sets whether the named member is unable to probe a target, for lack of a secret or a route. An unable
    /// member owns the target only if all eligible members are unable. The flag is cleared when the member or
    /// the target is removed.
    Unable(Slot, Arc<str>, bool),
    /// Only members of these zones may own the target; `None` lifts the restriction. Send this input before
    /// [`Input::Defined`], so that no other member owns the target even briefly.
    Restricted(Slot, Option<Zones>),
}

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

/// The indexes of a target's owner and standbys, best first.
type Owners = [u16; TOP];

/// The result of ranking the members for one target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Assignment {
    owners: Owners,
    /// See [`Change::is_fallback`].
    is_fallback: bool,
}

impl Assignment {
    const NOBODY: Self = Self::regular([NO_MEMBER; TOP]);

    /// An assignment to members that can probe the target.
    const fn regular(owners: Owners) -> Self {
        Self {
            owners,
            is_fallback: false,
        }
    }
}

/// A [`Change`] whose members are still indexes instead of names.
#[derive(Clone, Copy, Debug)]
struct PendingChange {
    slot: Slot,
    before: Owners,
    after: Assignment,
}

/// What ranking needs to know about a member.
#[derive(Clone, Copy, Debug)]
struct Contender {
    /// `None` if the member has left.
    standing: Option<Standing>,
    scorer: Scorer,
}

#[derive(Clone, Debug)]
struct MemberState {
    member: Member,
    /// The number of targets whose first owner is this member.
    owned: u32,
    /// Whether the member is still present. After it leaves, the entry is kept, because changes that have not
    /// been polled yet need the member's name.
    is_present: bool,
}

#[derive(Clone, Copy, Debug)]
struct Target {
    key: KeyHash,
    owners: Owners,
    is_defined: bool,
    is_fallback: bool,
}

impl Target {
    const fn assignment(&self) -> Assignment {
        Assignment {
            owners: self.owners,
            is_fallback: self.is_fallback,
        }
    }
}

/// All members and the top three owners of every target. Uses 16 bytes per target.
#[derive(Clone, Debug, Default)]
pub struct Ownership {
    /// All members. Other fields refer to them by index.
    members: Vec<MemberState>,
    /// A compact copy of the scoring inputs, indexed like `members`.
    contenders: Vec<Contender>,
    by_name: BTreeMap<Arc<str>, u16>,
    /// The indexes of members that have left. An index is reused only after all changes have been polled.
    departed: Vec<u16>,
    /// The number of joins that were refused because there were already [`MEMBERS_MAX`] members.
    refused: u64,
    targets: Vec<Target>,
    /// The pairs of a target and the index of a member that cannot probe that target.
    unable: BTreeSet<(Slot, u16)>,
    restricted: BTreeMap<Slot, Zones>,
    /// The changes of owners that have not been polled yet, except those caused by a join or leave.
    unpolled_changes: VecDeque<PendingChange>,
    /// The *moves* that have not been polled yet: the changes of owners that a join or leave has caused.
    /// The value is the assignment that was last reported.
    unpolled_moves: BTreeMap<Slot, Assignment>,
    pass: Pass,
    /// Set while targets are re-ranked after a change of members, so that their changes go to
    /// `unpolled_moves`.
    is_applying_member_change: bool,
    zone_sizes: BTreeMap<Arc<str>, usize>,
    /// A scoring buffer, kept to reuse its allocation.
    scratch: Vec<Score>,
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
            Input::Unable(slot, name, is_unable) => self.set_unable(slot, &name, is_unable),
            Input::Restricted(slot, zones) => self.restrict(slot, zones),
        }
    }

    /// Returns the next change of owners. While [`Self::has_moves`] is true, more changes may follow even
    /// after `None`. Several membership changes are merged into at most one change per target. Any other
    /// input causes at most one change.
    pub fn poll(&mut self) -> Option<Output> {
        self.poll_targets().or_else(|| self.poll_moves())
    }

    /// Returns the next change caused by a join or leave. If none is waiting, re-ranks more targets first.
    fn poll_moves(&mut self) -> Option<Output> {
        if self.unpolled_moves.is_empty() {
            self.rank_slice();
        }

        let (slot, reported) = self.unpolled_moves.pop_first()?;
        let change = PendingChange {
            slot,
            before: reported.owners,
            after: self.targets[slot.index()].assignment(),
        };
        Some(self.output_of(change))
    }

    /// Like [`Self::poll`], but skips the changes caused by membership, which may be many.
    pub fn poll_targets(&mut self) -> Option<Output> {
        let Some(change) = self.unpolled_changes.pop_front() else {
            // Release the memory that a bulk load left in the queue.
            self.unpolled_changes.shrink_to(64);
            return None;
        };
        Some(self.output_of(change))
    }

    /// Whether [`Self::poll`] may have more changes from joins or leaves. Until those are polled, a target
    /// may still list its previous owners. Members that have left are never listed.
    #[must_use]
    pub fn has_moves(&self) -> bool {
        !self.unpolled_moves.is_empty() || self.pass.is_running()
    }

    /// Whether the next [`Self::poll`] re-ranks a batch of targets, which takes a few milliseconds.
    #[must_use]
    pub fn is_ranking_next(&self) -> bool {
        self.unpolled_moves.is_empty() && self.pass.is_running()
    }

    fn output_of(&self, change: PendingChange) -> Output {
        Output::Changed(Change {
            slot: change.slot,
            before: self.names(change.before),
            after: self.names(change.after.owners),
            is_fallback: change.after.is_fallback,
        })
    }

    /// Always `None`, because there are no timers.
    #[must_use]
    pub const fn deadline(&self) -> Option<Time> {
        None
    }

    /// The top three owners of a target, best first.
    pub fn owners(&self, slot: Slot) -> impl Iterator<Item = &Member> {
        self.defined_target(slot)
            .map_or([NO_MEMBER; TOP], |target| target.owners)
            .into_iter()
            .filter_map(|member_index| Some(&self.present_member(member_index)?.member))
    }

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

    #[must_use]
    pub fn is_owner(&self, slot: Slot, name: &str) -> bool {
        self.owners(slot)
            .next()
            .is_some_and(|owner| &*owner.name == name)
    }

    #[must_use]
    pub fn owned(&self, name: &str) -> u32 {
        self.member_named(name).map_or(0, |entry| entry.owned)
    }

    /// Which targets a member owns, in the order of their slots. O(n) in all targets.
    pub fn owned_by(&self, name: &str) -> impl Iterator<Item = Slot> {
        let member_index = self.by_name.get(name).copied();
        (0..)
            .map(Slot)
            .zip(&self.targets)
            .filter(move |(_, target)| target.is_defined && Some(target.owners[0]) == member_index)
            .map(|(slot, _)| slot)
    }

    /// All members, in the order of their names.
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.by_name
            .values()
            .filter_map(|&member_index| Some(&self.present_member(member_index)?.member))
    }

    /// The number of joins rejected because there were already [`MEMBERS_MAX`] members.
    #[must_use]
    pub const fn refused(&self) -> u64 {
        self.refused
    }

    /// The member with the index `member_index`, unless it has left.
    fn present_member(&self, member_index: u16) -> Option<&MemberState> {
        self.members
            .get(usize::from(member_index))
            .filter(|entry| entry.is_present)
    }

    fn member_named(&self, name: &str) -> Option<&MemberState> {
        self.present_member(*self.by_name.get(name)?)
    }

    fn defined_target(&self, slot: Slot) -> Option<&Target> {
        self.targets
            .get(slot.index())
            .filter(|target| target.is_defined)
    }

    /// The name of a member, even if it has left.
    fn name(&self, member_index: u16) -> Option<&Arc<str>> {
        let entry = self.members.get(usize::from(member_index))?;
        Some(&entry.member.name)
    }

    fn names(&self, owners: Owners) -> Vec<Arc<str>> {
        owners
            .iter()
            .filter_map(|&member_index| self.name(member_index))
            .cloned()
            .collect()
    }

    /// Adds or replaces the target in `slot`, and ranks the members for it.
    fn define(&mut self, slot: Slot, key: KeyHash) {
        if self.targets.len() <= slot.index() {
            self.grow_to_hold(slot, key);
        }

        let target = &mut self.targets[slot.index()];
        let is_another_target = target.key != key;
        target.key = key;
        target.is_defined = true;
        if is_another_target {
            // The reports of members that cannot probe were about the previous target.
            self.forget_unable(slot);
        }

        self.rank_from_scratch(slot.index());
    }

    /// Appends vacant slots up to and including `slot`. They get `key` as a placeholder.
    fn grow_to_hold(&mut self, slot: Slot, key: KeyHash) {
        let new_len = slot.index() + 1;
        if self.targets.capacity() < new_len {
            // Grow by an eighth instead of doubling, because there may be a million targets.
            let missing = new_len - self.targets.len();
            self.targets.reserve_exact(missing + slot.index() / 8);
        }

        let vacant = Target {
            key,
            owners: [NO_MEMBER; TOP],
            is_defined: false,
            is_fallback: false,
        };
        self.targets.resize(new_len, vacant);
    }

    fn undefine(&mut self, slot: Slot) {
        if self.defined_target(slot).is_none() {
            return;
        }

        self.targets[slot.index()].is_defined = false;
        self.assign(slot.index(), Assignment::NOBODY);
        self.forget_unable(slot);
        self.restricted.remove(&slot);
    }

    fn restrict(&mut self, slot: Slot, zones: Option<Zones>) {
        match zones {
            Some(zones) => self.restricted.insert(slot, zones),
            None => self.restricted.remove(&slot),
        };
        if self.defined_target(slot).is_some() {
            self.rank_from_scratch(slot.index());
        }
    }

    /// The entries of `unable` for one target.
    fn unable_for(&self, slot: Slot) -> impl Iterator<Item = (Slot, u16)> {
        self.unable.range((slot, 0)..=(slot, u16::MAX)).copied()
    }

    fn forget_unable(&mut self, slot: Slot) {
        let entries: Vec<(Slot, u16)> = self.unable_for(slot).collect();
        for entry in entries {
            self.unable.remove(&entry);
        }
    }

    /// Records whether the member `name` is unable to probe a target, and ranks the members for
    /// that target again. An unknown member or target is ignored.
    fn set_unable(&mut self, slot: Slot, name: &str, is_unable: bool) {
        let Some(&member_index) = self.by_name.get(name) else {
            return;
        };
        if self.defined_target(slot).is_none() {
            return;
        }

        if is_unable {
            self.unable.insert((slot, member_index));
        } else {
            self.unable.remove(&(slot, member_index));
        }
        self.rank_from_scratch(slot.index());
    }

    /// Stores the owners of the target at `index`, and queues the change for [`Self::poll`].
    fn assign(&mut self, index: usize, after: Assignment) {
        let target = &mut self.targets[index];
        let before = target.assignment();
        if before == after {
            return;
        }
        target.owners = after.owners;
        target.is_fallback = after.is_fallback;

        // Update how many targets each member owns. `NO_MEMBER` is beyond the end of `members`.
        let [old_owner, ..] = before.owners;
        let [new_owner, ..] = after.owners;
        if let Some(member) = self.members.get_mut(usize::from(old_owner)) {
            member.owned = member.owned.saturating_sub(1);
        }
        if let Some(member) = self.members.get_mut(usize::from(new_owner)) {
            member.owned = member.owned.saturating_add(1);
        }

        self.queue_change(slot_at(index), before, after);
    }

    /// Queues a change of owners for [`Self::poll`].
    ///
    /// If an earlier change from a join or leave is still waiting, the two are merged: A to B and
    /// then B to C is reported as A to C, and A to B and back to A is not reported at all.
    fn queue_change(&mut self, slot: Slot, before: Assignment, after: Assignment) {
        let reported = self.unpolled_moves.remove(&slot).unwrap_or(before);
        if self.is_same_by_name(reported, after) {
            return;
        }

        if self.is_applying_member_change {
            // The new owners are looked up when the change is polled, as they may change again.
            self.unpolled_moves.insert(slot, reported);
        } else {
            self.unpolled_changes.push_back(PendingChange {
                slot,
                before: reported.owners,
                after,
            });
        }
    }

    /// Whether two assignments look the same to the caller. Compares names instead of indexes,
    /// because a member that left and rejoined may have a different index.
    fn is_same_by_name(&self, first: Assignment, second: Assignment) -> bool {
        let names_of = |owners: Owners| owners.map(|member_index| self.name(member_index));
        first.is_fallback == second.is_fallback && names_of(first.owners) == names_of(second.owners)
    }
}
