//! Updates the owners of all targets after a change of members, a slice at a time.
//!
//! When a member leaves, only the targets that had it in their top three are re-scored. When a member joins
//! or changes, its score for each target is compared with the third owner's. If it scores better, it is
//! merged into the top three. With several zones, or with members that cannot probe some target, merging is
//! not valid, so the target is re-scored from scratch instead.

use super::{NO_MEMBER, Ownership, TOP, Target, TopThree, slot_at};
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
    worse: Vec<u16>,
    next: usize,
    /// The number of slots when the members last changed. The pass skips slots added since then, because each
    /// target is ranked when it is added.
    len: usize,
    remaining: usize,
}

fn insert_sorted(list: &mut Vec<u16>, at: u16) {
    if let Err(place) = list.binary_search(&at) {
        list.insert(place, at);
    }
}

impl Pass {
    pub(super) const fn is_running(&self) -> bool {
        self.remaining > 0
    }

    /// Extends the pass so that it visits all `len` slots once more, starting at the current position.
    pub(super) const fn restart(&mut self, len: usize) {
        (self.len, self.remaining) = (len, len);
    }

    pub(super) fn add(&mut self, at: u16, is_worse: bool) {
        insert_sorted(&mut self.newcomers, at);
        if is_worse {
            insert_sorted(&mut self.worse, at);
        }
    }

    pub(super) fn remove(&mut self, at: u16) {
        self.newcomers.retain(|it| *it != at);
        insert_sorted(&mut self.worse, at);
    }
}

/// The three best candidates found so far to own one target, best first. Each is (standing, cost, name,
/// index), and a smaller tuple is better.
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

impl Ownership {
    /// Re-ranks the next [`SLICE`] targets, if a change of members is still being applied.
    pub(super) fn rank_slice(&mut self) {
        let mut pass = std::mem::take(&mut self.pass);
        let count = pass.remaining.min(SLICE);
        self.is_moving = true;
        for _ in 0..count {
            self.update(pass.next, &pass);
            pass.next = (pass.next + 1) % pass.len;
        }
        self.is_moving = false;
        pass.remaining -= count;
        if pass.is_running() {
            self.pass = pass;
        }
    }

    fn update(&mut self, index: usize, pass: &Pass) {
        let target = self.targets[index];
        let newcomers = &pass.newcomers[..];
        let has_any = |of: &[u16]| target.three.iter().any(|at| of.binary_search(at).is_ok());
        let has_worse = has_any(&pass.worse);
        if !target.is_live || newcomers.is_empty() && !has_worse {
            return;
        }
        if has_worse || target.is_fallback || self.restricted.contains_key(&slot_at(index)) {
            self.score(index);
        } else if self.zones.len() <= 1 && self.unable.is_empty() {
            self.merge_newcomers(index, newcomers);
        } else if has_any(newcomers) || self.any_may_qualify(index, newcomers) {
            self.score(index);
        }
    }

    /// Merges `newcomers` into a target's top three by score. Valid only if there is one zone,
    /// every member can probe the target, and none of the three has dropped in rank.
    fn merge_newcomers(&mut self, index: usize, newcomers: &[u16]) {
        let Target { key, three, .. } = self.targets[index];
        let mut best = Best::default();
        let held = three.iter().filter(|&&at| at != NO_MEMBER);
        if let Some(&last) = three.last().filter(|&&at| at != NO_MEMBER) {
            // A newcomer rarely beats the third owner, so test that first and return early if none does.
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
            // Fast path: almost every member can be ruled out without computing its exact cost.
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
        // Owners are chosen from distinct zones if possible. If two of the top three share a zone, a newcomer
        // from another zone therefore qualifies with any score. Any other newcomer must beat the worst of the
        // three scores, which is not always the third owner's score.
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

    /// Computes a target's top three owners from scratch. Members that cannot probe it are chosen
    /// only if no other member is eligible.
    pub(super) fn score(&mut self, index: usize) {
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

    /// Returns the best member that is not in `taken`. Members are ranked first by whether they are draining,
    /// then by whether `taken` already has a member of their zone, and then by cost.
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
}
