//! Updates the owners of all targets after a change of members, a slice at a time.
//!
//! When a member leaves, only the targets that had it in their top three are re-scored. When a member joins
//! or changes, its score for each target is compared with the third owner's. If it scores better, it is
//! merged into the top three. With several zones, or with members that cannot probe some target, merging is
//! not valid, so the target is re-scored from scratch instead.

use super::{Assignment, Contender, NO_MEMBER, Owners, Ownership, TOP, Target, slot_at};
use crate::Standing;
use crate::score::KeyHash;

/// The maximum number of targets that one [`Ownership::rank_slice`] ranks; this takes a few milliseconds.
const SLICE: usize = if cfg!(test) { 5 } else { 16_384 };

/// The progress of one pass that re-ranks all targets after a change of members. If the members change again
/// meanwhile, the pass continues until it has visited every target once more.
#[derive(Clone, Debug, Default)]
pub(super) struct Pass {
    /// The members that have joined or changed, sorted.
    newcomers: Vec<u16>,
    /// The members that have left or may have dropped in rank, sorted.
    demoted: Vec<u16>,
    /// The slot that the pass visits next.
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

    pub(super) fn add(&mut self, member_index: u16, is_demoted: bool) {
        insert_sorted(&mut self.newcomers, member_index);
        if is_demoted {
            insert_sorted(&mut self.demoted, member_index);
        }
    }

    pub(super) fn remove(&mut self, member_index: u16) {
        self.newcomers.retain(|&newcomer| newcomer != member_index);
        insert_sorted(&mut self.demoted, member_index);
    }
}

/// A member's cost for one target.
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

impl Ownership {
    /// Re-ranks the next [`SLICE`] targets, if a change of members is still being applied.
    pub(super) fn rank_slice(&mut self) {
        let mut pass = std::mem::take(&mut self.pass);
        let count = pass.remaining.min(SLICE);

        self.is_in_pass = true;
        for _ in 0..count {
            self.rerank(pass.next, &pass);
            pass.next = (pass.next + 1) % pass.len;
        }
        self.is_in_pass = false;

        // A finished pass is dropped, which clears its lists of members.
        pass.remaining -= count;
        if pass.is_running() {
            self.pass = pass;
        }
    }

    /// Applies the changes of members in `pass` to one target, with as little scoring as possible.
    fn rerank(&mut self, index: usize, pass: &Pass) {
        let target = self.targets[index];
        let newcomers = &pass.newcomers[..];
        let lists_any_of = |members: &[u16]| {
            target
                .owners
                .iter()
                .any(|member_index| members.binary_search(member_index).is_ok())
        };

        let has_demoted_owner = lists_any_of(&pass.demoted);
        let is_affected = has_demoted_owner || !newcomers.is_empty();
        if !target.is_defined || !is_affected {
            return;
        }

        // Any member may replace an owner that has left or dropped in rank. For a fallback or a restricted
        // target, the scores alone do not decide. The shortcuts below cover none of these cases.
        if has_demoted_owner || target.is_fallback || self.restricted.contains_key(&slot_at(index))
        {
            self.rank_from_scratch(index);
            return;
        }

        let is_ranked_by_score_alone = self.zone_sizes.len() <= 1 && self.unable.is_empty();
        if is_ranked_by_score_alone {
            self.merge_newcomers(index, newcomers);
        } else if lists_any_of(newcomers) || self.any_may_qualify(index, newcomers) {
            self.rank_from_scratch(index);
        }
    }

    /// Merges `newcomers` into a target's top three by score. Valid only if there is one zone,
    /// every member can probe the target, and none of the three has dropped in rank.
    fn merge_newcomers(&mut self, index: usize, newcomers: &[u16]) {
        let Target { key, owners, .. } = self.targets[index];

        // A newcomer rarely beats the third owner, so test that first and return early if none does.
        let third = owners[TOP - 1];
        if third != NO_MEMBER && !self.any_may_beat(key, newcomers, third) {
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

    /// Whether any of `newcomers` is at least as good as `owner` for a target, by standing and then by cost.
    fn any_may_beat(&self, key: KeyHash, newcomers: &[u16], owner: u16) -> bool {
        let owner = &self.contenders[usize::from(owner)];
        let owner_standing = owner.standing.expect("a member that left owns no target");
        let owner_cost = owner.scorer.cost(key);

        newcomers.iter().any(|&member_index| {
            let newcomer = &self.contenders[usize::from(member_index)];
            let standing = newcomer.standing.expect("it has just joined");
            if standing == owner_standing {
                newcomer.scorer.cost_below(key, owner_cost).is_some()
            } else {
                standing < owner_standing
            }
        })
    }

    /// Returns the top three of the members for which `competes` is true, ignoring their zones.
    fn rank_in_one_zone(&self, key: KeyHash, competes: impl Fn(u16) -> bool) -> Owners {
        let mut best = Best::default();
        let mut to_beat = None;
        for (member_index, contender) in (0_u16..).zip(&self.contenders) {
            // Fast path: almost every member can be ruled out without computing its exact cost.
            if let Some((third_standing, third_cost)) = to_beat
                && contender.standing == Some(third_standing)
                && contender.scorer.is_surely_above(key, third_cost)
            {
                continue;
            }

            if competes(member_index) {
                self.rank_member(key, member_index, &mut best);
                to_beat = best.third().map(|third| (third.standing, third.cost));
            }
        }
        best.indexes()
    }

    /// Scores one member for a target and adds it to `best` if it ranks high enough.
    fn rank_member<'a>(&'a self, key: KeyHash, member_index: u16, best: &mut Best<'a>) {
        let Contender { standing, scorer } = &self.contenders[usize::from(member_index)];
        let Some(standing) = *standing else {
            return;
        };

        // The cost matters only between equal standings. A usable member always beats a draining one.
        let max_cost = match best.third() {
            None => u64::MAX,
            Some(third) if standing < third.standing => u64::MAX,
            Some(third) if standing > third.standing => return,
            Some(third) => third.cost,
        };

        if let Some(cost) = scorer.cost_below(key, max_cost) {
            let name = &*self.members[usize::from(member_index)].member.name;
            best.put(Candidate {
                standing,
                cost,
                name,
                member_index,
            });
        }
    }

    /// Whether any of `newcomers` may enter a target's top three. May return false positives.
    fn any_may_qualify(&self, index: usize, newcomers: &[u16]) -> bool {
        let Target { key, owners, .. } = self.targets[index];
        let has_three_usable_owners = self
            .present_member(owners[TOP - 1])
            .is_some_and(|third| third.member.standing == Standing::Usable);
        if !has_three_usable_owners {
            return true;
        }

        // Owners are chosen from distinct zones if possible. If two of the top three share a zone, a newcomer
        // from another zone therefore qualifies with any score.
        let zones = owners.map(|member_index| {
            self.present_member(member_index)
                .map(|entry| &entry.member.zone)
        });
        let is_spread = zones[0] != zones[1] && zones[1] != zones[2] && zones[0] != zones[2];
        let wants_another_zone = !is_spread && self.zone_sizes.len() > 1;
        let is_from_another_zone = |member_index: u16| {
            let zone = &self.members[usize::from(member_index)].member.zone;
            !zones.contains(&Some(zone))
        };

        // Any other newcomer must beat the worst of the three scores, which is not always the third owner's.
        let worst_cost = self.highest_cost(key, owners);

        newcomers.iter().any(|&member_index| {
            let Contender { standing, scorer } = self.contenders[usize::from(member_index)];
            if standing != Some(Standing::Usable) {
                return false;
            }
            if wants_another_zone && is_from_another_zone(member_index) {
                return true;
            }
            worst_cost.is_none_or(|worst_cost| scorer.cost_below(key, worst_cost).is_some())
        })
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
        // Usually every member can probe the target, and then no member needs to be looked up in `unable`.
        let is_any_unable = self.unable_for(slot_at(index)).next().is_some();
        let pool = if is_any_unable { Pool::Able } else { Pool::All };
        let able = self.best_owners(index, pool);

        let assignment = if is_any_unable && able[0] == NO_MEMBER {
            let owners = self.best_owners(index, Pool::All);
            let is_fallback = owners[0] != NO_MEMBER;
            Assignment {
                owners,
                is_fallback,
            }
        } else {
            Assignment::regular(able)
        };
        self.assign(index, assignment);
    }

    /// Returns a target's top three among the members in `pool`.
    fn best_owners(&mut self, index: usize, pool: Pool) -> Owners {
        let key = self.targets[index].key;
        let slot = slot_at(index);
        let zones = self.restricted.get(&slot);
        let competes = |member_index: u16| {
            let member = &self.members[usize::from(member_index)].member;
            member.is_eligible(zones)
                && (pool == Pool::All || !self.unable.contains(&(slot, member_index)))
        };
        if self.zone_sizes.len() <= 1 {
            return self.rank_in_one_zone(key, competes);
        }

        // With several zones, a member with a high cost may still be a standby, so score every member.
        let mut scores = std::mem::take(&mut self.scratch);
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
            owners[place] = self.next_owner(&scores, &owners[..place]);
        }
        self.scratch = scores;
        owners
    }

    /// Returns the best member that is not in `taken`. Members are ranked first by whether they are draining,
    /// then by whether `taken` already has a member of their zone, and then by cost.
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
