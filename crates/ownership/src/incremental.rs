//! Maintains the top three owners of many targets incrementally as members join and leave.
//!
//! A leave re-scores only the targets that had the member in their top three. A member that joins
//! or changes is compared once per target with the third owner, and merged into the top three if it
//! scores better. With zones, or members that cannot probe every target, such a target is re-scored
//! from scratch. Start reading at [`Ownership::handle`].

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use base::{Slot, Time};

use crate::moves::Moves;
use crate::score::{KeyHash, Scorer};
use crate::{Member, Standing, Zones};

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
    /// Several [`Input::Joined`] in order. Each target is visited once and reported once.
    AllJoined(Vec<Member>),
    /// The member with this name left.
    Left(Arc<str>),
    /// A target was added. A different hash in an occupied slot replaces the target, and clears the
    /// old target's [`Input::Unable`] reports.
    Defined(Slot, KeyHash),
    /// A target was removed.
    Undefined(Slot),
    /// A member reports whether it is unable to probe a target (`true`), for lack of a secret or a
    /// route. It is skipped unless no eligible member is able. Cleared when either is removed.
    Unable(Slot, Arc<str>, bool),
    /// Only members of these zones may own the target; `None` lifts the restriction. Give it
    /// before [`Input::Defined`], so that no other member owns the target even briefly.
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
    /// The previous owners. For a new target, those of the slot's former target, if there was one.
    pub before: Vec<Arc<str>>,
    /// The new owners; empty if the target was removed or no member is eligible.
    pub after: Vec<Arc<str>>,
    /// Every eligible member is unable to probe the target, so `after` consists of such members.
    pub is_fallback: bool,
}

type TopThree = [u16; TOP];

#[derive(Clone, Debug)]
struct Entry {
    member: Member,
    owned: u32,
    /// `false` after the member has left. Undrained changes may still need its name.
    is_present: bool,
}

#[derive(Clone, Copy, Debug)]
struct Target {
    key: KeyHash,
    three: TopThree,
    is_live: bool,
    is_fallback: bool,
}

/// The best scores so far, best first.
#[derive(Default)]
struct Best<'a>([Option<(Standing, u64, &'a str, u16)>; TOP]);

impl<'a> Best<'a> {
    fn put(&mut self, one: (Standing, u64, &'a str, u16)) {
        let mut next = Some(one);
        for place in &mut self.0 {
            if place.is_none() || next < *place {
                std::mem::swap(place, &mut next);
            }
            if next.is_none() {
                return;
            }
        }
    }

    fn three(&self) -> TopThree {
        self.0.map(|place| place.map_or(NO_MEMBER, |place| place.3))
    }
}

/// All members and the top three owners of every target. Uses 16 bytes per target.
#[derive(Clone, Debug, Default)]
pub struct Ownership {
    /// All members. Other fields refer to them by index.
    members: Vec<Entry>,
    /// A compact copy of the scoring inputs, indexed like `members`; `None` if the member left.
    scorers: Vec<(Option<Standing>, Scorer)>,
    by_name: BTreeMap<Arc<str>, u16>,
    /// Indexes of members that left; reused once no pending change refers to them.
    departed: Vec<u16>,
    /// The number of joins rejected at [`MEMBERS_MAX`].
    refused: u64,
    targets: Vec<Target>,
    /// Members that can't probe a target.
    unable: BTreeMap<(Slot, u16), ()>,
    restricted: BTreeMap<Slot, Zones>,
    /// The changes from inputs about one target.
    changed: VecDeque<(Slot, TopThree, TopThree, bool)>,
    /// Targets affected by membership changes, each with its last reported owners.
    moved: Moves<(TopThree, bool)>,
    /// The current input is about members.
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
        self.is_moving = matches!(
            input,
            Input::Joined(_) | Input::AllJoined(_) | Input::Left(_)
        );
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

    /// Returns the next change; drain until `None`. Membership changes are coalesced into at most
    /// one change per target; every other input yields at most one.
    pub fn poll(&mut self) -> Option<Output> {
        self.poll_targets().or_else(|| {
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

    /// Whether changes caused by membership are waiting for [`Self::poll`].
    #[must_use]
    pub fn has_moves(&self) -> bool {
        !self.moved.is_empty()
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

    /// All restricted targets.
    pub fn restricted(&self) -> impl Iterator<Item = Slot> {
        self.restricted.keys().copied()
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
        let (mut newcomers, mut worse) = (Vec::new(), Vec::new());
        for member in members {
            if self.is_unchanged(&member) {
                continue;
            }
            let is_worse = self.is_worse_than_before(&member);
            let Some(at) = self.insert_member(member) else {
                self.refused += 1;
                continue;
            };
            newcomers.push(at);
            if is_worse {
                worse.push(at);
            }
        }
        if newcomers.is_empty() {
            return;
        }
        newcomers.sort_unstable();
        newcomers.dedup();
        let is_simple = self.zones.len() <= 1 && self.unable.is_empty();
        for index in 0..self.targets.len() {
            let target = self.targets[index];
            if !target.is_live {
                continue;
            }
            if target.is_fallback || self.restricted.contains_key(&slot_at(index)) {
                self.score(index);
                continue;
            }
            let has_worse = !worse.is_empty() && target.three.iter().any(|at| worse.contains(at));
            if is_simple && !has_worse {
                self.merge_newcomers(index, &newcomers);
                continue;
            }
            let is_new = |at: &u16| newcomers.binary_search(at).is_ok();
            if target.three.iter().any(is_new) || self.any_may_qualify(index, &newcomers) {
                self.score(index);
            }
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

    /// Stores a member at its existing index, else at a free one, else at a new one.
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
        // An undrained change may still refer to the index of a member that left.
        let free = self
            .departed
            .pop_if(|_| self.changed.is_empty() && self.moved.is_empty());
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
        for index in 0..self.targets.len() {
            let target = self.targets[index];
            if target.is_live && target.three.contains(&at) {
                self.score(index);
            }
        }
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

    /// Merges `newcomers` into a target's top three by score. Valid only if there is one zone,
    /// every member can probe the target, and none of the three has dropped in rank.
    fn merge_newcomers(&mut self, index: usize, newcomers: &[u16]) {
        let Target { key, three, .. } = self.targets[index];
        let mut best = Best::default();
        let held = three.iter().filter(|&&at| at != NO_MEMBER);
        if let Some(&last) = three.last().filter(|&&at| at != NO_MEMBER) {
            // Fast path: a newcomer rarely beats the third owner, so compare with that one first.
            let (standing, scorer) = self.scorers[usize::from(last)];
            let standing = standing.expect("a member that left owns no target");
            let max_cost = scorer.cost(key);
            let qualifies = |at: &u16| {
                let (theirs, scorer) = self.scorers[usize::from(*at)];
                let theirs = theirs.expect("it has just joined");
                theirs < standing
                    || theirs == standing && scorer.cost_below(key, max_cost).is_some()
            };
            if !newcomers.iter().any(qualifies) {
                return;
            }
        }
        for &at in held.chain(newcomers.iter().filter(|at| !three.contains(at))) {
            self.rank_member(key, at, &mut best);
        }
        self.set(index, best.three(), false);
    }

    /// Scores all members for a target and returns the top three.
    fn rank_all(&self, key: KeyHash, is_able: impl Fn(u16) -> bool) -> TopThree {
        let mut best = Best::default();
        let mut last = None;
        for (at, (standing, scorer)) in (0_u16..).zip(&self.scorers) {
            // Fast path that rejects almost every member.
            if let Some((worst, max_cost)) = last
                && *standing == Some(worst)
                && scorer.is_surely_above(key, max_cost)
            {
                continue;
            }
            if is_able(at) {
                self.rank_member(key, at, &mut best);
                last = best.0[TOP - 1].map(|(standing, cost, ..)| (standing, cost));
            }
        }
        best.three()
    }

    /// Scores one member for a target and adds it to `best` if it ranks high enough.
    fn rank_member<'a>(&'a self, key: KeyHash, at: u16, best: &mut Best<'a>) {
        let (standing, scorer) = &self.scorers[usize::from(at)];
        let Some(standing) = *standing else {
            return;
        };
        let max_cost = match best.0[TOP - 1] {
            None => u64::MAX,
            Some((worst, ..)) if standing < worst => u64::MAX,
            Some((worst, ..)) if standing > worst => return,
            Some((_, cost, ..)) => cost,
        };
        if let Some(cost) = scorer.cost_below(key, max_cost) {
            let name = &*self.members[usize::from(at)].member.name;
            best.put((standing, cost, name, at));
        }
    }

    /// Whether any of `newcomers` may enter a target's top three. May return false positives.
    fn any_may_qualify(&self, index: usize, newcomers: &[u16]) -> bool {
        let Target { key, three, .. } = self.targets[index];
        let Some(third) = self.entry(three[TOP - 1]) else {
            return true;
        };
        if third.member.standing == Standing::Draining {
            return true;
        }
        let zones = three.map(|place| self.entry(place).map(|e| &e.member.zone));
        let is_spread = zones[0] != zones[1] && zones[1] != zones[2] && zones[0] != zones[2];
        let cost = |at: &u16| Some(self.scorers.get(usize::from(*at))?.1.cost(key));
        let worst = three.iter().filter_map(cost).max();
        // If the three do not have distinct zones, a better score from one of their zones can
        // displace any of them, and a member of a new zone enters with any score.
        let may_bring_a_zone = !is_spread && self.zones.len() > 1;
        newcomers.iter().any(|&at| {
            let (standing, scorer) = self.scorers[usize::from(at)];
            if standing != Some(Standing::Usable) {
                return false;
            }
            let zone = || Some(&self.members[usize::from(at)].member.zone);
            (may_bring_a_zone && !zones.contains(&zone()))
                || worst.is_none_or(|worst| scorer.cost_below(key, worst).is_some())
        })
    }

    /// Computes a target's top three from scratch. Unable members count only if no other is
    /// eligible.
    fn score(&mut self, index: usize) {
        let slot = slot_at(index);
        let mut unable = self.unable.range((slot, 0)..=(slot, u16::MAX));
        let is_any_unable = unable.next().is_some();
        let able = self.best_three(index, is_any_unable);
        if is_any_unable && able[0] == NO_MEMBER {
            let unable = self.best_three(index, false);
            self.set(index, unable, unable[0] != NO_MEMBER);
        } else {
            self.set(index, able, false);
        }
    }

    fn best_three(&mut self, index: usize, skips_unable: bool) -> TopThree {
        let key = self.targets[index].key;
        let slot = slot_at(index);
        let zones = self.restricted.get(&slot);
        let is_able = |at: u16| {
            self.members[usize::from(at)].member.is_eligible(zones)
                && (!skips_unable || !self.unable.contains_key(&(slot, at)))
        };
        if self.zones.len() <= 1 {
            return self.rank_all(key, is_able);
        }
        let mut scores = std::mem::take(&mut self.scratch);
        scores.clear();
        for (at, (standing, scorer)) in (0_u16..).zip(&self.scorers) {
            if let Some(standing) = standing.filter(|_| is_able(at)) {
                scores.push((standing, scorer.cost(key), at));
            }
        }
        let mut three = [NO_MEMBER; TOP];
        for place in 0..TOP {
            three[place] = self.next(&scores, &three[..place]);
        }
        self.scratch = scores;
        three
    }

    /// The next owner after `taken`. Prefers usable members, and among those an unrepresented zone.
    fn next(&self, scores: &[(Standing, u64, u16)], taken: &[u16]) -> u16 {
        let standing_of = |at: u16| self.entry(at).map(|e| e.member.standing);
        let mut best: Option<(Standing, bool, u64, &str, u16)> = None;
        for &(standing, cost, at) in scores {
            if taken.contains(&at) {
                continue;
            }
            let member = &self.entry(at).expect("it was just scored").member;
            let is_zone_taken = taken.iter().any(|&t| {
                standing_of(t) == Some(standing)
                    && self.entry(t).is_some_and(|e| e.member.zone == member.zone)
            });
            let rank = (standing, is_zone_taken, cost, &*member.name, at);
            if best.is_none_or(|best| rank < best) {
                best = Some(rank);
            }
        }
        best.map_or(NO_MEMBER, |best| best.4)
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
        let reported = self.moved.remove(slot).unwrap_or((before, was_fallback));
        // Compare names, because a member that left and rejoined has a different index.
        let name = |at: u16| self.members.get(usize::from(at)).map(|it| &it.member.name);
        let is_undone = reported.1 == is_fallback && reported.0.map(name) == after.map(name);
        match self.is_moving {
            _ if is_undone => {}
            true => self.moved.insert(slot, reported),
            false => self
                .changed
                .push_back((slot, reported.0, after, is_fallback)),
        }
    }
}
