//! Moves resources away from members on which their work keeps failing.
//!
//! When the plan is balanced, a moved resource counts as load of the member on which it first
//! failed. Without this rule, a broken member would look idle. It would be given one healthy
//! resource after another, and would interrupt the work on each. The member whose load a resource
//! counts as is its *nominal owner*.
//!
//! In this file, a member has *released* a resource if it has asked to move it because its work
//! kept failing.

use std::collections::BTreeMap;

use super::plan::{Assignments, Candidate, Eligibility, Weights};
use super::record::Name;

/// For each resource, the members that have released it because its work kept failing, earliest first.
pub(crate) type Released<'a> = BTreeMap<&'a Name, Vec<&'a Name>>;

/// [`plan`](super::plan::plan) or [`adopt`](super::plan::adopt).
pub(crate) type BalanceFn = fn(&[Candidate], &Weights, &Assignments) -> Assignments;

/// Computes the next plan as `balance` does. However, a resource is not given to a member on which
/// its work kept failing, unless no other member can take the resource. `released` lists those
/// members for each resource.
pub(crate) fn plan_around_failures(
    balance: BalanceFn,
    candidates: &[Candidate],
    weights: &Weights,
    current: &Assignments,
    released: &Released<'_>,
) -> Assignments {
    // The draft holds the members' limits and the failures. It rates each plan, and each proposal
    // starts from a copy of it.
    let empty_draft = DraftPlan::new(candidates, weights, released);
    let mut best = current.clone();
    let mut best_flaws = empty_draft.flaws_of(current);

    // Failures or limits may forbid some moves of a proposal, so a further proposal may improve on
    // it. Repeating until nothing improves makes the result stable: planning again keeps it.
    loop {
        let proposal = propose_plan(empty_draft.clone(), balance, candidates, &best);
        let flaws = empty_draft.flaws_of(&proposal);
        let is_improvement = flaws < best_flaws;
        if !is_improvement {
            return best;
        }
        best = proposal;
        best_flaws = flaws;
    }
}

/// What is wrong with a plan. Plans are compared field by field, the most important first.
#[derive(Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Flaws {
    /// Assignments of unknown resources, to unknown members, or beyond a member's limit.
    invalid: usize,
    unassigned: usize,
    /// Resources on members that are [`Eligibility::Out`]: drained, or leaving for good.
    on_out_members: usize,
    /// Resources on members that have released them.
    on_failing: usize,
    /// The sum of the squared nominal loads, each divided by its member's share.
    imbalance: u128,
}

/// Proposes the next plan after `current`, as balanced as failures and resource limits allow.
/// `draft` must have no assignments yet.
fn propose_plan(
    mut draft: DraftPlan<'_>,
    balance: BalanceFn,
    candidates: &[Candidate],
    current: &Assignments,
) -> Assignments {
    // Balance as if no resource had moved away because of failures.
    let balanced = balance(candidates, draft.weights, &draft.nominal_owners(current));

    // Members may reach their resource limits, so first reserve room for the resources that stay in
    // place.
    draft.keep_already_diverted(current);
    draft.keep_unmoved(current, &balanced);

    // Assign the other resources tier by tier, so that those with an owner get the remaining room
    // before new ones.
    for tier in draft.resources_by_priority(current) {
        // Make the balanced moves first, so that the other resources cannot take their room.
        draft.assign_as_balanced(&tier, &balanced);
        for name in tier {
            draft.find_owner_if_unassigned(name, current.get(name));
        }
    }
    draft.assignments
}

/// What a member has in a draft, and what it may still take.
#[derive(Clone, Copy, Debug)]
struct Load {
    eligibility: Eligibility,
    weight: u64,
    share: u64,
    resource_count: u64,
    max_resources: u64,
}

impl Load {
    const fn has_room(&self) -> bool {
        self.resource_count < self.max_resources
    }
}

/// A plan under construction. The first assignment of a resource is final.
#[derive(Clone)]
struct DraftPlan<'a> {
    weights: &'a Weights,
    released: &'a Released<'a>,
    loads: BTreeMap<&'a Name, Load>,
    /// The members that may receive resources. Full ones are removed before the list is used.
    takers: Vec<&'a Name>,
    assignments: Assignments,
}

impl<'a> DraftPlan<'a> {
    /// Starts a plan in which no resource is assigned yet.
    fn new(candidates: &'a [Candidate], weights: &'a Weights, released: &'a Released<'a>) -> Self {
        let load = |candidate: &Candidate| Load {
            eligibility: candidate.eligibility(),
            weight: 0,
            share: u64::from(candidate.share.max(1)),
            resource_count: 0,
            max_resources: candidate.max_resources().map_or(u64::MAX, u64::from),
        };
        let mut loads: BTreeMap<_, _> = candidates
            .iter()
            .map(|candidate| (&candidate.name, load(candidate)))
            .collect();

        // A resource that failed on a member adds twice its weight to that member's load, so that members
        // with few failures are tried first.
        for (name, members) in released {
            for member in members {
                let penalty = 2 * u64::from(weights[*name].max(1));
                loads
                    .entry(member)
                    .and_modify(|load| load.weight += penalty);
            }
        }

        let open = candidates
            .iter()
            .filter(|candidate| candidate.eligibility() == Eligibility::Open);
        Self {
            weights,
            released,
            loads,
            takers: open.map(|candidate| &candidate.name).collect(),
            assignments: Assignments::new(),
        }
    }

    fn eligibility(&self, member: &Name) -> Eligibility {
        self.loads
            .get(member)
            .map_or(Eligibility::Out, |load| load.eligibility)
    }

    /// The member whose load the resource counts as, wherever it runs.
    fn first_to_release(&self, name: &Name) -> Option<&'a Name> {
        let mut members = self.released.get(name)?.iter().copied();
        members.find(|member| self.eligibility(member) == Eligibility::Open)
    }

    /// The `current` plan, but with each released resource on the member whose load it counts as.
    fn nominal_owners(&self, current: &Assignments) -> Assignments {
        let mut nominal = current.clone();
        for &name in self.released.keys() {
            if let Some(first) = self.first_to_release(name) {
                nominal.insert(name.clone(), first.clone());
            }
        }
        nominal
    }

    /// Lets resources that have already moved off a failing member keep their new owner.
    fn keep_already_diverted(&mut self, current: &Assignments) {
        for &name in self.released.keys() {
            if let Some(owner) = current.get(name)
                && self.eligibility(owner) != Eligibility::Out
            {
                self.place_unless_released(name, owner);
            }
        }
    }

    /// Lets resources that the `balanced` plan does not move keep their current owner.
    fn keep_unmoved(&mut self, current: &Assignments, balanced: &Assignments) {
        for (name, owner) in current {
            let exists = self.weights.contains_key(name);
            let stays = balanced.get(name).is_none_or(|to| to == owner);
            if exists && stays && self.eligibility(owner) != Eligibility::Out {
                self.place_unless_released(name, owner);
            }
        }
    }

    /// Divides the resources into tiers, in the order in which they must be assigned.
    ///
    /// Resources that have an owner come before new ones. If an owned resource were left out of the plan, its
    /// work would keep running, and its owner could exceed its resource limit. Resources of open members come
    /// first, because only their places can be given to other resources.
    fn resources_by_priority(&self, current: &Assignments) -> [Vec<&'a Name>; 3] {
        let mut of_open_members = Vec::new();
        let mut of_other_members = Vec::new();
        let mut unowned = Vec::new();
        for name in self.weights.keys() {
            match current.get(name).map(|owner| self.eligibility(owner)) {
                Some(Eligibility::Open) => of_open_members.push(name),
                Some(_) => of_other_members.push(name),
                None => unowned.push(name),
            }
        }
        [of_open_members, of_other_members, unowned]
    }

    /// Offers each of these resources to its owner in the `balanced` plan, if that member may gain resources.
    fn assign_as_balanced(&mut self, names: &[&Name], balanced: &Assignments) {
        for &name in names {
            if let Some(owner) = balanced.get(name)
                && self.eligibility(owner) == Eligibility::Open
            {
                self.place_unless_released(name, owner);
            }
        }
    }

    /// Rates any `plan` for these members and resources. The draft's own assignments play no part.
    fn flaws_of(&self, plan: &Assignments) -> Flaws {
        let mut flaws = Flaws {
            unassigned: self.weights.len(),
            ..Flaws::default()
        };
        let mut counts: BTreeMap<&Name, u64> = BTreeMap::new();
        let mut nominal_loads: BTreeMap<&Name, u128> = BTreeMap::new();

        for (name, owner) in plan {
            let (Some(&weight), Some(load)) = (self.weights.get(name), self.loads.get(owner))
            else {
                // The resource or its owner no longer exists.
                flaws.invalid += 1;
                continue;
            };
            flaws.unassigned -= 1;

            let count = counts.entry(owner).or_default();
            *count += 1;
            let exceeds_limit = *count > load.max_resources;
            if exceeds_limit {
                flaws.invalid += 1;
            }
            if load.eligibility == Eligibility::Out {
                flaws.on_out_members += 1;
            }
            if self.has_released(name, owner) {
                flaws.on_failing += 1;
            }

            // A resource that has moved away after failures still counts toward the load of a
            // member that gave it up.
            let nominal_owner = self.first_to_release(name).unwrap_or(owner);
            *nominal_loads.entry(nominal_owner).or_default() += u128::from(weight.max(1));
        }

        flaws.imbalance = self.imbalance(nominal_loads);
        flaws
    }

    /// Sums the squared loads, each divided by its member's share. The sum is smallest if the loads
    /// are proportional to the shares.
    fn imbalance(&self, loads: BTreeMap<&Name, u128>) -> u128 {
        let mut sum: u128 = 0;
        for (member, load) in loads {
            // The scale keeps the quotient from rounding to zero for large shares.
            let square = (load * load).saturating_mul(1 << u32::BITS);
            sum = sum.saturating_add(square / u128::from(self.loads[member].share));
        }
        sum
    }

    fn has_released(&self, name: &Name, member: &Name) -> bool {
        let members = self.released.get(name);
        members.is_some_and(|members| members.contains(&member))
    }

    /// Like [`Self::place`], but does nothing if `member` has released the resource.
    fn place_unless_released(&mut self, name: &Name, member: &Name) {
        if !self.has_released(name, member) {
            self.place(name, member);
        }
    }

    /// Assigns a resource to `member`, unless it is already assigned or the member is full.
    fn place(&mut self, name: &Name, member: &Name) {
        if let Some(load) = self.loads.get_mut(member)
            && load.has_room()
            && !self.assignments.contains_key(name)
        {
            load.weight += u64::from(self.weights[name].max(1));
            load.resource_count += 1;
            self.assignments.insert(name.clone(), member.clone());
        }
    }

    /// Assigns a resource that is still unassigned, if any member can take it. Its current owner
    /// keeps it, unless that member is `Out`, is full or has released it.
    fn find_owner_if_unassigned(&mut self, name: &Name, current_owner: Option<&Name>) {
        if let Some(owner) = current_owner
            && self.eligibility(owner) != Eligibility::Out
        {
            self.place_unless_released(name, owner);
        }
        if !self.assignments.contains_key(name) {
            self.place_on_fallback(name, current_owner);
        }
    }

    /// Finds a place for a resource that cannot follow the balanced plan. The first choice is the
    /// least loaded member that has not given the resource up after failures. The other choices are
    /// the current owner and any member with room.
    fn place_on_fallback(&mut self, name: &Name, current_owner: Option<&Name>) {
        self.takers.retain(|member| self.loads[member].has_room());
        let untried = self.least_loaded_untried(name);
        let any_taker = self.takers.first().copied();

        // If the work fails everywhere, the resource normally stays. The exception is an owner that
        // is drained or leaving, and on which the work fails too.
        let is_owner_last_resort = current_owner.is_some_and(|owner| {
            self.eligibility(owner) == Eligibility::Out && self.has_released(name, owner)
        });
        let best_first = if is_owner_last_resort {
            [untried, any_taker, current_owner]
        } else {
            [untried, current_owner, any_taker]
        };

        let has_room = |member: &&Name| self.loads.get(*member).is_some_and(Load::has_room);
        if let Some(member) = best_first.into_iter().flatten().find(has_room) {
            self.place(name, member);
        }
    }

    /// The least loaded of the `takers` that has not released the resource.
    fn least_loaded_untried(&self, name: &Name) -> Option<&'a Name> {
        self.takers
            .iter()
            .copied()
            .filter(|member| !self.has_released(name, member))
            .min_by_key(|member| {
                let load = self.loads[*member];
                load.weight.saturating_mul(1_000_000) / load.share
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::plan::{adopt, plan};

    #[test]
    fn without_balancing_only_the_failing_resource_moves_to_a_new_member() {
        let candidates = ["ann", "ben"].map(|name| Candidate {
            name: name.into(),
            share: 1,
            most: None,
            door: Eligibility::Open,
        });
        let weights: Weights = (0..6).map(|at| (format!("r{at}").into(), 1)).collect();
        let mut current = plan(&candidates[..1], &weights, &Assignments::new());
        let failing = Name::from("r0");
        let released = Released::from([(&failing, vec![&candidates[0].name])]);
        let next = plan_around_failures(adopt, &candidates, &weights, &current, &released);
        current.insert(failing, "ben".into());
        assert_eq!(next, current);
    }

    /// Checks 2,000 random combinations of resources, resource limits and failures.
    #[test]
    fn plans_around_failing_members_assign_as_many_resources_as_the_limits_allow() {
        let mut state = 1_u64;
        let mut below = |bound: usize| {
            state = state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1);
            (state >> 33) as usize % bound
        };
        for case in 0..2_000 {
            let candidate = |at: usize| Candidate {
                name: format!("m{at}").into(),
                share: 1,
                most: Some(1 + below(3) as u32),
                door: Eligibility::Open,
            };
            let candidates: Vec<Candidate> = (0..4).map(candidate).collect();
            let weights: Weights = (0..below(12))
                .map(|at| (format!("r{at}").into(), 1))
                .collect();
            let current = plan(&candidates[..3], &weights, &Assignments::new());
            let mut released = Released::new();
            for name in weights.keys() {
                released.extend(
                    candidates
                        .get(below(8))
                        .map(|candidate| (name, vec![&candidate.name])),
                );
            }
            let next = plan_around_failures(plan, &candidates, &weights, &current, &released);
            let most = |candidate: &Candidate| candidate.most.unwrap() as usize;
            let count =
                |candidate: &Candidate| next.values().filter(|to| **to == candidate.name).count();
            assert!(
                candidates
                    .iter()
                    .all(|candidate| count(candidate) <= most(candidate)),
                "case {case}"
            );
            assert_eq!(
                next.len(),
                weights.len().min(candidates.iter().map(most).sum()),
                "case {case}"
            );
            assert!(
                current.keys().all(|name| next.contains_key(name)),
                "case {case}"
            );
            for (&name, by) in &released {
                let runs = current.get(name).filter(|owner| !by.contains(owner));
                assert!(runs.is_none() || next.get(name) == runs, "case {case}");
            }
        }
    }
}
