//! Computes an even assignment of resources to members with the fewest moves.
//!
//! If all resources have the same weight, the plan is optimal: each member gets its share, rounded
//! up or down, and no equally even plan moves fewer resources. Otherwise, unowned resources go to
//! the least loaded member, heaviest first. Single resources then move from the most loaded to the
//! least loaded member, until no member is more than 5 % above its share or no move helps.
//!
//! Among resources of equal weight, those move that spread similar names best. Planning again from a plan
//! never changes it.

mod spread;
#[cfg(test)]
mod stability;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::record::Name;
use spread::{Kind, spread};

/// A member is overloaded if its load per share exceeds this percentage of the average.
const TOLERATED_PERCENT: u64 = 105;

/// A member as an input to the planner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// The member's name.
    pub name: Name,
    /// The member's relative share of the load.
    pub share: u32,
    /// The maximum number of resources for the member.
    pub most: Option<u32>,
    /// Whether the member may gain or lose resources.
    pub door: Eligibility,
}

impl Candidate {
    /// Returns whether the member may gain or lose resources.
    pub(crate) const fn eligibility(&self) -> Eligibility {
        self.door
    }

    /// Returns the maximum number of resources for the member, or `None` if there is no limit.
    pub(crate) const fn max_resources(&self) -> Option<u32> {
        self.most
    }
}

/// Whether a member may gain or lose resources.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Eligibility {
    /// The member may gain and lose resources.
    Open,
    /// The member keeps its resources but gains none, because it is absent, silent or expected to restart.
    Shut,
    /// The member is drained or is leaving for good, so it may only lose resources.
    Out,
}

/// The weight of each resource, by resource name.
pub type Weights = BTreeMap<Name, u32>;
/// The owner of each resource, by resource name.
pub type Assignments = BTreeMap<Name, Name>;

/// Computes the plan that follows `current`. A resource that no member can take keeps its owner or
/// stays unassigned.
#[must_use]
pub fn plan(candidates: &[Candidate], weights: &Weights, current: &Assignments) -> Assignments {
    let mut planner = Planner::new(candidates, weights, current);
    if planner.open.is_empty() {
        // No member may gain resources, so nothing can move.
        return planner.assignments(candidates, current);
    }

    let first_weight = weights.values().next();
    let has_equal_weights = weights.values().all(|weight| Some(weight) == first_weight);
    if has_equal_weights {
        planner.even_out();
    } else {
        planner.place_by_weight();
        loop {
            // A move can help a member that the pass has already given up on, so repeat until a
            // pass moves nothing.
            let has_moved = planner.level_loads();
            if !has_moved {
                break;
            }
        }
    }

    // The planner has decided how many resources move. `spread` chooses which ones.
    spread(weights, current, planner.assignments(candidates, current))
}

/// Assigns the resources that have no eligible owner, and moves no others.
#[must_use]
pub fn adopt(candidates: &[Candidate], weights: &Weights, current: &Assignments) -> Assignments {
    let mut planner = Planner::new(candidates, weights, current);
    if !planner.open.is_empty() {
        planner.place_by_weight();
    }
    spread(weights, current, planner.assignments(candidates, current))
}

/// Returns the *pressure* on a member: its load divided by its share, as a fixed-point number. The
/// scale exceeds every share, so any change of the load changes the result.
fn pressure(load: u64, share: u64) -> u128 {
    (u128::from(load) << u32::BITS) / u128::from(share.max(1))
}

/// A resource.
struct Item<'a> {
    name: &'a Name,
    weight: u64,
}

/// The working state of one plan. It refers to members and resources by index instead of by name, so that a
/// plan for 1,000 members and 10,000 resources takes milliseconds.
struct Planner<'a> {
    items: Vec<Item<'a>>,
    /// The candidates that may gain resources.
    open: Vec<usize>,
    /// For each candidate, its relative share of the load.
    share: Vec<u64>,
    /// For each candidate, its maximum number of resources.
    limit: Vec<usize>,
    /// For each candidate, its resources as indices into `items`.
    items_of: Vec<Vec<usize>>,
    /// For each candidate, the total weight of its resources.
    load: Vec<u64>,
    /// The resources that need an owner, as indices into `items`.
    orphans: Vec<usize>,
}

/// A candidate's claim to one of the resources that are left when all quotas are rounded down.
struct Claim {
    /// The candidate's position in [`Planner::open`].
    slot: usize,
    /// The numerator of the fraction that was rounded off.
    remainder: u128,
    /// Whether the candidate already has more resources than its rounded quota.
    has_extra: bool,
}

/// The combined load and share of the candidates that are being balanced.
struct Totals {
    load: u64,
    share: u64,
}

impl Totals {
    /// Returns the pressure above which a candidate counts as overloaded: [`TOLERATED_PERCENT`] of
    /// the average pressure.
    fn tolerated_pressure(&self) -> u128 {
        pressure(
            self.load.saturating_mul(TOLERATED_PERCENT),
            self.share.max(1) * 100,
        )
    }
}

impl<'a> Planner<'a> {
    /// Starts from the `current` plan. A resource without an owner that can keep it becomes an
    /// *orphan*, which the planner must then place.
    fn new(candidates: &[Candidate], weights: &'a Weights, current: &Assignments) -> Self {
        let is_open = |index: &usize| candidates[*index].eligibility() == Eligibility::Open;
        let share = |candidate: &Candidate| u64::from(candidate.share.max(1));
        let limit = |candidate: &Candidate| {
            candidate
                .max_resources()
                .map_or(usize::MAX, |max| max as usize)
        };
        let mut planner = Self {
            items: Vec::with_capacity(weights.len()),
            open: (0..candidates.len()).filter(is_open).collect(),
            share: candidates.iter().map(share).collect(),
            limit: candidates.iter().map(limit).collect(),
            items_of: vec![Vec::new(); candidates.len()],
            load: vec![0; candidates.len()],
            orphans: Vec::new(),
        };

        let index_by_name: BTreeMap<&str, usize> = candidates
            .iter()
            .enumerate()
            .map(|(index, candidate)| (&*candidate.name, index))
            .collect();

        for (item, (name, weight)) in weights.iter().enumerate() {
            let weight = u64::from((*weight).max(1));
            planner.items.push(Item { name, weight });

            // The current owner keeps the resource, unless that owner is gone, must give everything
            // up, or is full.
            if let Some(owner_name) = current.get(name)
                && let Some(&owner) = index_by_name.get(&**owner_name)
                && candidates[owner].eligibility() != Eligibility::Out
                && planner.has_room(owner)
            {
                planner.give(item, owner);
            } else {
                planner.orphans.push(item);
            }
        }
        planner
    }

    fn has_room(&self, candidate: usize) -> bool {
        self.items_of[candidate].len() < self.limit[candidate]
    }

    fn give(&mut self, item: usize, to: usize) {
        self.items_of[to].push(item);
        self.load[to] += self.items[item].weight;
    }

    /// Gives each open candidate exactly its quota of resources, for a plan in which all weights
    /// are equal.
    fn even_out(&mut self) {
        let quotas = self.quotas();

        // Candidates above their quota give up the surplus.
        for (&candidate, &quota) in self.open.iter().zip(&quotas) {
            let keeps = quota.min(self.items_of[candidate].len());
            self.orphans.extend(self.items_of[candidate].drain(keeps..));
        }

        // Candidates below their quota are filled up with the surplus and the other unowned
        // resources.
        let mut orphans = std::mem::take(&mut self.orphans).into_iter();
        for (&candidate, &quota) in self.open.iter().zip(&quotas) {
            let missing = quota - self.items_of[candidate].len();
            self.items_of[candidate].extend(orphans.by_ref().take(missing));
        }

        // Any resources that are left over exceed the total capacity of the candidates.
        self.orphans = orphans.collect();
    }

    /// How many resources each candidate in `open` should have, in proportion to its share. Ties in rounding
    /// favor candidates that already hold the extra resource.
    fn quotas(&self) -> Vec<usize> {
        let owned_count: usize = self
            .open
            .iter()
            .map(|&candidate| self.items_of[candidate].len())
            .sum();
        let mut resources_left = owned_count + self.orphans.len();

        // A slot is a position in `open`, and in `quotas`.
        let mut quotas = vec![0; self.open.len()];
        let mut undecided_slots: Vec<usize> = (0..self.open.len()).collect();

        // A candidate whose part would exceed its limit gets only its limit. That leaves more
        // resources for the undecided candidates, so check them again.
        while let Some(slot) = self.take_slot_over_limit(&mut undecided_slots, resources_left) {
            quotas[slot] = self.limit_of(slot);
            resources_left -= quotas[slot];
        }

        // Divide the rest in proportion to the shares.
        if !undecided_slots.is_empty() {
            let share_sum = self.share_sum(&undecided_slots);
            self.round_quotas(&mut quotas, &undecided_slots, resources_left, share_sum);
        }
        quotas
    }

    /// Removes and returns the first of `slots` whose proportional part of `resources` would exceed
    /// its limit.
    fn take_slot_over_limit(&self, slots: &mut Vec<usize>, resources: usize) -> Option<usize> {
        let share_sum = self.share_sum(slots);
        let position = slots.iter().position(|&slot| {
            let share = u128::from(self.share_of(slot));
            let limit = self.limit_of(slot) as u128;
            // This is `resources * share / share_sum > limit`, without the rounding of a division.
            resources as u128 * share > limit * share_sum
        })?;
        Some(slots.remove(position))
    }

    fn share_sum(&self, slots: &[usize]) -> u128 {
        slots
            .iter()
            .map(|&slot| u128::from(self.share_of(slot)))
            .sum()
    }

    /// Divides `remaining` resources among the `undecided_slots` in proportion to their shares, and
    /// rounds the results to whole `quotas`. A slot is a candidate's position in `open` and in
    /// `quotas`. `share_sum` is the sum of the shares of these slots.
    fn round_quotas(
        &self,
        quotas: &mut [usize],
        undecided_slots: &[usize],
        remaining: usize,
        share_sum: u128,
    ) {
        // Round every quota down.
        let mut spare = remaining;
        let mut claims = Vec::with_capacity(undecided_slots.len());
        for &slot in undecided_slots {
            let numerator = remaining as u128 * u128::from(self.share_of(slot));
            let quota = usize::try_from(numerator / share_sum).expect("at most all resources");
            quotas[slot] = quota;
            spare -= quota;
            claims.push(Claim {
                slot,
                remainder: numerator % share_sum,
                has_extra: self.items_in(slot).len() > quota,
            });
        }

        // Give the spare resources to the largest remainders. In a tie, first avoid a move, and
        // then prefer the candidate with the fewest similar resources.
        claims.sort_by_cached_key(|claim| {
            let similar = self.count_like_first_orphan(claim.slot);
            (
                Reverse(claim.remainder),
                Reverse(claim.has_extra),
                similar,
                claim.slot,
            )
        });
        for Claim { slot, .. } in claims {
            if spare > 0 && quotas[slot] < self.limit_of(slot) {
                quotas[slot] += 1;
                spare -= 1;
            }
        }
    }

    /// Counts the resources of a candidate that are of the same [`Kind`] as the first unowned
    /// resource. Without this tie-breaker, kinds that are added in turn would give each member only
    /// one kind.
    fn count_like_first_orphan(&self, slot: usize) -> usize {
        let kind_of = |item: &usize| Kind::of(self.items[*item].name);
        let Some(kind) = self.orphans.first().map(kind_of) else {
            return 0;
        };
        let held = self.items_in(slot).iter();
        held.filter(|item| kind_of(item) == kind).count()
    }

    fn items_in(&self, slot: usize) -> &[usize] {
        &self.items_of[self.open[slot]]
    }

    fn share_of(&self, slot: usize) -> u64 {
        self.share[self.open[slot]]
    }

    fn limit_of(&self, slot: usize) -> usize {
        self.limit[self.open[slot]]
    }

    fn pressure(&self, candidate: usize) -> u128 {
        pressure(self.load[candidate], self.share[candidate])
    }

    /// Returns the open candidates as `(pressure, candidate)`, so that the least loaded comes
    /// first.
    fn by_pressure(&self) -> BTreeSet<(u128, usize)> {
        let open = self.open.iter();
        open.map(|&candidate| (self.pressure(candidate), candidate))
            .collect()
    }

    /// Assigns unowned resources to the least loaded candidate, heaviest first.
    fn place_by_weight(&mut self) {
        let mut orphans = std::mem::take(&mut self.orphans);
        orphans.sort_by_key(|&item| (Reverse(self.items[item].weight), item));

        let mut candidates = self.by_pressure();
        candidates.retain(|&(_, candidate)| self.has_room(candidate));

        for item in orphans {
            let Some((_, candidate)) = candidates.pop_first() else {
                // All candidates are full.
                self.orphans.push(item);
                continue;
            };
            self.give(item, candidate);
            if self.has_room(candidate) {
                candidates.insert((self.pressure(candidate), candidate));
            }
        }
    }

    /// Moves single resources from the most to the least loaded candidate, as long as some
    /// candidate is overloaded. Returns whether any resource moved. Only the `open` candidates,
    /// which may gain resources, take part.
    ///
    /// Candidates are compared by *pressure*, which is load divided by share. Each move leaves both
    /// candidates below the higher of their earlier pressures, so moves cannot cycle.
    fn level_loads(&mut self) -> bool {
        let mut totals = self.open_totals();
        let mut open_by_pressure = self.by_pressure();
        // The overloaded candidates that no move can help, such as one with a single very heavy
        // resource.
        let mut stuck = BTreeSet::new();
        let mut has_moved = false;

        loop {
            let tolerated = totals.tolerated_pressure();
            let most_loaded = open_by_pressure
                .iter()
                .rev()
                .take_while(|(pressure, _)| *pressure > tolerated)
                .find(|(_, candidate)| !stuck.contains(candidate));
            let Some(&(from_pressure, from)) = most_loaded else {
                return has_moved;
            };

            let least_loaded = open_by_pressure
                .iter()
                .find(|(_, candidate)| self.has_room(*candidate));
            let Some(&(to_pressure, to)) = least_loaded.filter(|(_, to)| *to != from) else {
                return has_moved;
            };

            let Some(position) = self.best_move(from, to, from_pressure) else {
                // No move helps `from`, so balance the other candidates without it.
                stuck.insert(from);
                totals.share -= self.share[from];
                totals.load = totals.load.saturating_sub(self.load[from]);
                continue;
            };

            // The move changes both pressures, so both candidates must be sorted in again.
            open_by_pressure.remove(&(from_pressure, from));
            open_by_pressure.remove(&(to_pressure, to));
            self.transfer(from, position, to);
            open_by_pressure.insert((self.pressure(from), from));
            open_by_pressure.insert((self.pressure(to), to));
            has_moved = true;
        }
    }

    /// Adds up the loads and the shares of the candidates that may gain resources.
    fn open_totals(&self) -> Totals {
        let mut totals = Totals { load: 0, share: 0 };
        for &candidate in &self.open {
            totals.load += self.load[candidate];
            totals.share += self.share[candidate];
        }
        totals
    }

    /// Moves the resource at `position` in `items_of[from]` to the candidate `to`.
    fn transfer(&mut self, from: usize, position: usize, to: usize) {
        let item = self.items_of[from].remove(position);
        self.load[from] -= self.items[item].weight;
        self.give(item, to);
    }

    /// Picks the resource to move from `from` to `to`, as an index into `items_of[from]`. The best
    /// move leaves the two candidates most evenly loaded. Returns `None` if every move would raise
    /// the pressure of `to` to `pressure_limit` or more.
    fn best_move(&self, from: usize, to: usize, pressure_limit: u128) -> Option<usize> {
        let giver_after =
            |item: usize| pressure(self.load[from] - self.items[item].weight, self.share[from]);
        let taker_after =
            |item: usize| pressure(self.load[to] + self.items[item].weight, self.share[to]);

        self.items_of[from]
            .iter()
            .copied()
            .enumerate()
            .filter(|&(_, item)| taker_after(item) < pressure_limit)
            .min_by_key(|&(position, item)| {
                let higher_pressure = giver_after(item).max(taker_after(item));
                // Of equally good moves, the last one wins.
                (higher_pressure, Reverse(position))
            })
            .map(|(position, _)| position)
    }

    /// Returns the finished plan, with names instead of indices. A resource that no member can take stays
    /// with its current owner, up to that owner's limit.
    fn assignments(&self, candidates: &[Candidate], current: &Assignments) -> Assignments {
        let mut assignments = Assignments::new();
        for (candidate, items) in candidates.iter().zip(&self.items_of) {
            for &item in items {
                assignments.insert(self.items[item].name.clone(), candidate.name.clone());
            }
        }

        // Orphans are the resources that found no new owner. Leave each where it is, if possible.
        let mut counts: Vec<usize> = self.items_of.iter().map(Vec::len).collect();
        for &item in &self.orphans {
            let name = self.items[item].name;
            if let Some(owner_name) = current.get(name)
                && let Some(owner) = candidates
                    .iter()
                    .position(|candidate| candidate.name == *owner_name)
                && counts[owner] < self.limit[owner]
            {
                counts[owner] += 1;
                assignments.insert(name.clone(), candidates[owner].name.clone());
            }
        }
        assignments
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn candidates(count: usize) -> Vec<Candidate> {
        let candidate = |at: usize| Candidate {
            name: format!("m{at:04}").into(),
            share: 1,
            most: None,
            door: Eligibility::Open,
        };
        (0..count).map(candidate).collect()
    }

    fn weights(count: usize, weight: impl Fn(usize) -> u32) -> Weights {
        let named = |at: usize| (format!("r{at:05}").into(), weight(at));
        (0..count).map(named).collect()
    }

    pub(super) fn moved(before: &Assignments, after: &Assignments) -> usize {
        after
            .iter()
            .filter(|(name, to)| before.get(*name) != Some(to))
            .count()
    }

    fn counts(candidates: &[Candidate], shares: &Assignments) -> Vec<usize> {
        let has =
            |candidate: &Candidate| shares.values().filter(|to| **to == candidate.name).count();
        candidates.iter().map(has).collect()
    }

    #[test]
    fn a_join_and_a_leave_move_the_minimum_number_of_resources() {
        for (resources, members) in [(6, 3), (60, 10), (200, 30), (1_000, 100), (10_000, 100)] {
            let weights = weights(resources, |_| 1);
            let all = candidates(members + 1);
            let before = plan(&all[..members], &weights, &Assignments::new());
            let joined = plan(&all, &weights, &before);
            assert_eq!(moved(&before, &joined), resources / (members + 1));
            for leaver in [0, members - 1] {
                let mut left = all[..members].to_vec();
                let gone = left.remove(leaver);
                let held = counts(&[gone], &before)[0];
                let after = plan(&left, &weights, &before);
                assert_eq!(moved(&before, &after), held, "{resources} x {members}");
                let counts = counts(&left, &after);
                let spread = counts.iter().max().unwrap() - counts.iter().min().unwrap();
                assert!(spread <= 1, "{counts:?}");
            }
        }
    }

    #[test]
    fn an_even_plan_does_not_change() {
        let candidates = candidates(7);
        let weights = weights(100, |_| 1);
        let first = plan(&candidates, &weights, &Assignments::new());
        assert_eq!(plan(&candidates, &weights, &first), first);
    }

    #[test]
    fn a_plan_respects_shares_limits_and_eligibility() {
        let mut candidates = candidates(4);
        candidates[0].share = 3;
        candidates[1].most = Some(2);
        let weights = weights(60, |_| 1);
        let first = plan(&candidates, &weights, &Assignments::new());
        let has = counts(&candidates, &first);
        assert_eq!((has[0], has[1]), (35, 2), "{has:?}");
        candidates[0].door = Eligibility::Shut;
        candidates[3].door = Eligibility::Out;
        let second = plan(&candidates, &weights, &first);
        assert_eq!(counts(&candidates, &second), [35, 2, 23, 0]);
    }

    #[test]
    fn no_load_exceeds_the_mean_by_more_than_five_percent_plus_the_heaviest_resource() {
        for salt in 1..20 {
            let weights = weights(500, |at| 1 + (at as u32 * 7_919 * salt) % 97);
            let mut members = candidates(12);
            let mut shares = plan(&members, &weights, &Assignments::new());
            for gone in [3, 7] {
                members.remove(gone);
                shares = plan(&members, &weights, &shares);
            }
            let load = |candidate: &Candidate| -> u32 {
                let of = shares.iter().filter(|(_, to)| **to == candidate.name);
                of.map(|(name, _)| weights[name]).sum()
            };
            let loads: Vec<u32> = members.iter().map(load).collect();
            let mean = loads.iter().sum::<u32>() / 10;
            let most = *loads.iter().max().unwrap();
            assert!(most <= mean * 105 / 100 + 97, "{salt}: {loads:?}");
        }
    }

    #[test]
    fn one_giant_resource_does_not_prevent_balancing_the_other_members() {
        let candidates = candidates(3);
        let mut weights = weights(70, |_| 1);
        weights.insert("giant".into(), 1_000);
        let to = |name: &Name| usize::from(**name != *"giant");
        let current = weights
            .keys()
            .map(|name| (name.clone(), candidates[to(name)].name.clone()));
        let after = plan(&candidates, &weights, &current.collect());
        assert_eq!(counts(&candidates, &after), [1, 36, 34], "within 5 %");
    }

    #[test]
    fn adopt_assigns_unowned_resources_and_moves_no_others() {
        let candidates = candidates(3);
        let weights = weights(9, |_| 1);
        let first = plan(&candidates[..2], &weights, &Assignments::new());
        let after = adopt(&candidates[1..], &weights, &first);
        let kept = |(name, to): (&Name, &Name)| **to == *"m0001" && after[name] != *to;
        assert_eq!(first.iter().filter(|(n, t)| kept((n, t))).count(), 0);
        assert_eq!(after.len(), 9);
        assert!(after.values().all(|to| **to != *"m0000"));
    }

    #[test]
    fn resources_stay_unassigned_without_members() {
        assert!(plan(&[], &weights(3, |_| 1), &Assignments::new()).is_empty());
    }
}
