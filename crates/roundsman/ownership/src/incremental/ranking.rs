//! Updates the owners of all targets after a change of members, a slice at a time.
//!
//! When a member leaves, only the targets that had it in their top three are re-scored. When a member joins
//! or changes, its score for each target is compared with the third owner's. If it scores better, it is
//! merged into the top three. With several zones, or with members that cannot probe some target, merging is
//! not valid, so the target is re-scored from scratch instead.

use std::cmp::Ordering;
use std::sync::Arc;

use super::{Assignment, Contender, NO_MEMBER, Owners, Ownership, TOP, Target, slot_at};
use crate::Standing;
use crate::score::KeyHash;

/// The maximum number of targets that one [`Ownership::rank_slice`] ranks; this takes a few milliseconds.
const SLICE: usize = if cfg!(test) { 5 } else { 16_384 };

/// A limit on the cost that every member meets.
const ANY_COST: u64 = u64::MAX;

/// The progress of one pass that re-ranks all targets after a change of members. If the members change again
/// meanwhile, the pass continues until it has visited every target once more.
#[derive(Clone, Debug, Default)]
pub(super) struct Pass {
    /// The members that have joined or changed, sorted.
    newcomers: Vec<u16>,
    /// The members that have left or may have dropped in rank, sorted.
    demoted: Vec<u16>,
    next: usize,
    /// The number of slots when the members last changed. The pass skips slots added since then, because each
    /// target is ranked when it is added.
    len: usize,
    /// The number of slots that the pass has yet to visit.
    remaining: usize,
}

fn insert_sorted(list: &mut Vec<u16>, member_index: u16) {
    if let Err(place) = list.binary_search(&member_index) {
        list.insert(place, member_index);
    }
}

impl Pass {
    pub(super) const fn is_running(&self) -> bool {
        self.remaining > 0
    }

    /// Extends the pass so that it visits all `len` slots once more, starting at the current position.
    pub(super) const fn restart(&mut self, len: usize) {
        self.len = len;
        self.remaining = len;
    }

    /// Returns the slot to visit now, and moves on to the next one. The pass must be running.
    const fn advance(&mut self) -> usize {
        let index = self.next;
        self.next = (index + 1) % self.len;
        self.remaining -= 1;
        index
    }

    /// Records a member that has joined or changed.
    pub(super) fn add_newcomer(&mut self, member_index: u16) {
        insert_sorted(&mut self.newcomers, member_index);
    }

    /// Records a member that may rank lower than before.
    pub(super) fn add_demoted(&mut self, member_index: u16) {
        insert_sorted(&mut self.demoted, member_index);
    }

    pub(super) fn add_departed(&mut self, member_index: u16) {
        self.newcomers.retain(|&newcomer| newcomer != member_index);
        self.add_demoted(member_index);
    }
}

/// A member's cost for one target. It comes from a hash of both names, and the lowest is best.
#[derive(Clone, Copy, Debug)]
pub(super) struct Score {
    standing: Standing,
    cost: u64,
    member_index: u16,
}

/// A member that may own one target. The fields are compared in order, and the smaller candidate is better.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Candidate<'a> {
    standing: Standing,
    cost: u64,
    name: &'a str,
    member_index: u16,
}

/// A [`Candidate`] in a cluster with several zones. A member of another zone than the owners chosen so far
/// is better, whatever its cost.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct ZonedCandidate<'a> {
    standing: Standing,
    is_zone_taken: bool,
    cost: u64,
    name: &'a str,
    member_index: u16,
}

/// Which of the eligible members compete for a target.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pool {
    All,
    /// Only the members that can probe the target.
    Able,
}

/// The three best candidates found so far to own one target, best first.
#[derive(Default)]
struct Best<'a> {
    places: [Option<Candidate<'a>>; TOP],
}

impl<'a> Best<'a> {
    /// Inserts `candidate` at its place. Each worse candidate moves down by one, and the last drops out.
    fn put(&mut self, candidate: Candidate<'a>) {
        let mut unplaced = Some(candidate);
        for place in &mut self.places {
            if place.is_none() || unplaced < *place {
                std::mem::swap(place, &mut unplaced);
            }
            if unplaced.is_none() {
                return;
            }
        }
    }

    /// The candidate to beat, once all places are taken.
    const fn third(&self) -> Option<Candidate<'a>> {
        self.places[TOP - 1]
    }

    fn indexes(&self) -> Owners {
        self.places
            .map(|place| place.map_or(NO_MEMBER, |candidate| candidate.member_index))
    }
}

/// Whether two of a target's three owners are in the same zone.
fn has_repeated_zone(zones: [Option<&Arc<str>>; TOP]) -> bool {
    let [first, second, third] = zones;
    first == second || second == third || first == third
}

impl Ownership {
    /// Continues to apply a change of members, by re-ranking up to [`SLICE`] more targets. The pass
    /// over all targets is split into slices, so that no call takes long.
    pub(super) fn rank_slice(&mut self) {
        // Take the pass out of `self`, so that the loop can borrow both.
        let mut pass = std::mem::take(&mut self.pass);
        let count = pass.remaining.min(SLICE);

        self.is_applying_member_change = true;
        for _ in 0..count {
            let index = pass.advance();
            self.rerank(index, &pass);
        }
        self.is_applying_member_change = false;

        // A finished pass is dropped, which clears its lists of members.
        if pass.is_running() {
            self.pass = pass;
        }
    }

    /// Updates the owners of the target at `index` for the changes of members in `pass`, with as
    /// little scoring as possible.
    fn rerank(&mut self, index: usize, pass: &Pass) {
        let target = self.targets[index];
        if !target.is_defined {
            return;
        }
        let has_owner_among = |members: &[u16]| {
            target
                .owners
                .iter()
                .any(|owner| members.binary_search(owner).is_ok())
        };

        // Any member may replace an owner that has left or dropped in rank.
        if has_owner_among(&pass.demoted) {
            self.rank_from_scratch(index);
            return;
        }

        // Otherwise only a newcomer can change the owners.
        let newcomers = &pass.newcomers[..];
        if newcomers.is_empty() {
            return;
        }

        // For a fallback or a target that is restricted to zones, the costs alone do not decide.
        if target.is_fallback || self.restricted.contains_key(&slot_at(index)) {
            self.rank_from_scratch(index);
            return;
        }

        // With one zone and no member that is unable to probe, the best scores win, so it suffices
        // to compare the newcomers with the owners. Otherwise, rank all members again if an owner
        // has changed or a newcomer may become one.
        let is_ranked_by_score_alone = self.zone_sizes.len() <= 1 && self.unable.is_empty();
        if is_ranked_by_score_alone {
            self.merge_newcomers(index, newcomers);
        } else if has_owner_among(newcomers) || self.any_may_qualify(index, newcomers) {
            self.rank_from_scratch(index);
        }
    }

    /// Merges `newcomers` into a target's top three by score. Valid only if there is one zone,
    /// every member can probe the target, and none of the three has dropped in rank.
    fn merge_newcomers(&mut self, index: usize, newcomers: &[u16]) {
        let Target { key, owners, .. } = self.targets[index];

        // A newcomer rarely beats the third owner, so test that first and return early if none does.
        let third = owners[TOP - 1];
        let has_vacancy = third == NO_MEMBER;
        let may_change = has_vacancy || self.any_may_beat(key, newcomers, third);
        if !may_change {
            return;
        }

        let incumbents = owners
            .iter()
            .filter(|&&member_index| member_index != NO_MEMBER);
        let challengers = newcomers
            .iter()
            .filter(|member_index| !owners.contains(member_index));
        let mut best = Best::default();
        for &member_index in incumbents.chain(challengers) {
            self.rank_member(key, member_index, &mut best);
        }
        self.assign(index, Assignment::regular(best.indexes()));
    }

    /// Whether any of `newcomers` may beat `owner` for a target. A usable member beats a draining
    /// one, and otherwise the lower cost wins. A tie counts, because the names then decide.
    fn any_may_beat(&self, key: KeyHash, newcomers: &[u16], owner: u16) -> bool {
        let owner = &self.contenders[usize::from(owner)];
        let owner_standing = owner.standing.expect("a member that left owns no target");
        let owner_cost = owner.scorer.cost(key);

        newcomers.iter().any(|&member_index| {
            let newcomer = &self.contenders[usize::from(member_index)];
            let standing = newcomer.standing.expect("it has just joined");
            match standing.cmp(&owner_standing) {
                // The newcomer is usable, and the owner is draining.
                Ordering::Less => true,
                Ordering::Equal => newcomer.scorer.cost_at_most(key, owner_cost).is_some(),
                Ordering::Greater => false,
            }
        })
    }

    /// Returns the top three of the members for which `competes` is true, ignoring their zones.
    fn rank_in_one_zone(&self, key: KeyHash, competes: impl Fn(u16) -> bool) -> Owners {
        let mut best = Best::default();
        let mut third: Option<Candidate<'_>> = None;
        for (member_index, contender) in (0_u16..).zip(&self.contenders) {
            // Fast path: a cheap estimate shows that most members cannot beat the third best so
            // far, so their exact cost is never computed.
            if let Some(third) = &third
                && contender.standing == Some(third.standing)
                && contender.scorer.is_surely_above(key, third.cost)
            {
                continue;
            }

            if competes(member_index) {
                self.rank_member(key, member_index, &mut best);
                third = best.third();
            }
        }
        best.indexes()
    }

    /// Scores one member for a target and adds it to `best` if it ranks high enough.
    fn rank_member<'a>(&'a self, key: KeyHash, member_index: u16, best: &mut Best<'a>) {
        let Contender { standing, scorer } = &self.contenders[usize::from(member_index)];
        let Some(standing) = *standing else {
            // The member has left.
            return;
        };

        // Find the highest cost with which the member can enter the top three. The cost matters
        // only between equal standings, of which the lower (usable) always beats the higher
        // (draining).
        let max_cost = match best.third() {
            None => ANY_COST,
            Some(third) if standing < third.standing => ANY_COST,
            Some(third) if standing > third.standing => return,
            Some(third) => third.cost,
        };

        if let Some(cost) = scorer.cost_at_most(key, max_cost) {
            let name = &*self.members[usize::from(member_index)].member.name;
            best.put(Candidate {
                standing,
                cost,
                name,
                member_index,
            });
        }
    }

    /// Whether any of `newcomers` may enter a target's top three. This cheap test saves ranking all
    /// members: `false` is certain, while `true` only means that the ranking is needed.
    fn any_may_qualify(&self, index: usize, newcomers: &[u16]) -> bool {
        let Target { key, owners, .. } = self.targets[index];

        // Any newcomer may fill a vacant place, or replace a draining owner.
        let has_three_usable_owners = self
            .present_member(owners[TOP - 1])
            .is_some_and(|third| third.member.standing == Standing::Usable);
        if !has_three_usable_owners {
            return true;
        }

        // Because of the zones, the highest cost is not always the third owner's.
        let cost_to_beat = self.highest_cost(key, owners).unwrap_or(ANY_COST);
        let owner_zones = owners.map(|owner| self.zone_of_member(owner));
        let wants_another_zone = self.zone_sizes.len() > 1 && has_repeated_zone(owner_zones);

        newcomers.iter().any(|&newcomer| {
            let Contender { standing, scorer } = self.contenders[usize::from(newcomer)];
            if standing != Some(Standing::Usable) {
                return false;
            }

            // If the owners are in the zones A, B and A, a newcomer from C qualifies at any cost.
            if wants_another_zone && !owner_zones.contains(&self.zone_of_member(newcomer)) {
                return true;
            }
            scorer.cost_at_most(key, cost_to_beat).is_some()
        })
    }

    fn zone_of_member(&self, member_index: u16) -> Option<&Arc<str>> {
        let state = self.present_member(member_index)?;
        Some(&state.member.zone)
    }

    /// The highest cost that any of `owners` has for a target.
    fn highest_cost(&self, key: KeyHash, owners: Owners) -> Option<u64> {
        owners
            .iter()
            .filter_map(|&member_index| self.contenders.get(usize::from(member_index)))
            .map(|owner| owner.scorer.cost(key))
            .max()
    }

    /// Computes a target's top three owners from scratch. Members that cannot probe it are chosen
    /// only if no other member is eligible.
    pub(super) fn rank_from_scratch(&mut self, index: usize) {
        // Usually every member can probe the target, and then none needs to be looked up in
        // `unable`.
        let are_all_able = self.unable_for(slot_at(index)).next().is_none();
        let assignment = if are_all_able {
            Assignment::regular(self.best_owners(index, Pool::All))
        } else {
            self.assignment_preferring_able(index)
        };
        self.assign(index, assignment);
    }

    /// Chooses a target's owners among the members that can probe it. If there is none, falls back
    /// to the members that cannot.
    fn assignment_preferring_able(&mut self, index: usize) -> Assignment {
        let has_owner = |owners: Owners| owners[0] != NO_MEMBER;

        let able_owners = self.best_owners(index, Pool::Able);
        if has_owner(able_owners) {
            return Assignment::regular(able_owners);
        }

        let owners = self.best_owners(index, Pool::All);
        Assignment {
            owners,
            is_fallback: has_owner(owners),
        }
    }

    /// Returns a target's top three among the members that are in `pool` and in one of the zones to
    /// which the target is restricted, if any.
    fn best_owners(&mut self, index: usize, pool: Pool) -> Owners {
        let key = self.targets[index].key;
        let slot = slot_at(index);
        let zones = self.restricted.get(&slot);
        let competes = |member_index: u16| {
            let member = &self.members[usize::from(member_index)].member;
            if !member.is_eligible(zones) {
                return false;
            }
            match pool {
                Pool::All => true,
                Pool::Able => !self.unable.contains(&(slot, member_index)),
            }
        };
        if self.zone_sizes.len() <= 1 {
            return self.rank_in_one_zone(key, competes);
        }

        // The buffer is taken out of `self` and put back, to reuse its allocation.
        let mut scores = std::mem::take(&mut self.scratch);
        let owners = self.rank_across_zones(key, competes, &mut scores);
        self.scratch = scores;
        owners
    }

    /// Returns the top three of the members for which `competes` is true, from different zones if
    /// possible. Overwrites the buffer `scores`.
    fn rank_across_zones(
        &self,
        key: KeyHash,
        competes: impl Fn(u16) -> bool,
        scores: &mut Vec<Score>,
    ) -> Owners {
        // Score every member, because one with a high cost may still be the best of its zone.
        scores.clear();
        for (member_index, contender) in (0_u16..).zip(&self.contenders) {
            if let Some(standing) = contender.standing
                && competes(member_index)
            {
                let cost = contender.scorer.cost(key);
                scores.push(Score {
                    standing,
                    cost,
                    member_index,
                });
            }
        }

        // Each place depends on the zones of the places before it.
        let mut owners = [NO_MEMBER; TOP];
        for place in 0..TOP {
            owners[place] = self.next_owner(scores, &owners[..place]);
        }
        owners
    }

    /// Returns the best member that is not in `taken`, the owners chosen so far, or [`NO_MEMBER`].
    /// Members are ranked first by whether they are draining, then by whether `taken` already has a
    /// member of their zone, and then by cost.
    fn next_owner(&self, scores: &[Score], taken: &[u16]) -> u16 {
        let mut best: Option<ZonedCandidate<'_>> = None;
        for &Score {
            standing,
            cost,
            member_index,
        } in scores
        {
            if taken.contains(&member_index) {
                continue;
            }

            // Usable and draining members are spread over the zones separately.
            let member = &self
                .present_member(member_index)
                .expect("it was just scored")
                .member;
            let is_zone_taken = taken
                .iter()
                .filter_map(|&owner| self.present_member(owner))
                .any(|owner| owner.member.standing == standing && owner.member.zone == member.zone);

            let candidate = ZonedCandidate {
                standing,
                is_zone_taken,
                cost,
                name: &member.name,
                member_index,
            };
            if best.is_none_or(|best| candidate < best) {
                best = Some(candidate);
            }
        }
        best.map_or(NO_MEMBER, |best| best.member_index)
    }
}
