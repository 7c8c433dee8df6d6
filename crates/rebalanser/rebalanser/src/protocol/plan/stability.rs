//! Planning again from a plan never changes it, for any members, resources and failures.

use std::ops::Range;

use super::*;
use crate::protocol::divert::{Released, plan_around_failures};

struct Random(u64);

impl Random {
    /// Spreads consecutive seeds over all 64 bits, so that their sequences differ from the start.
    fn from_seed(seed: u64) -> Self {
        Self(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15))
    }

    fn below(&mut self, bound: usize) -> usize {
        // Knuth's MMIX generator; its upper bits are the better ones.
        self.0 = (self.0.wrapping_mul(6_364_136_223_846_793_005)).wrapping_add(1);
        (self.0 >> 33) as usize % bound
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }

    fn candidates(&mut self) -> Vec<Candidate> {
        use Eligibility::{Open, Out, Shut};
        let shares = self.pick(&[1, 1, 4, 10, 3_000_000]);
        let count = 1 + self.below(7);
        let has_limits = self.below(2) == 0;
        let candidate = |at| Candidate {
            name: format!("m{at}").into(),
            share: 1 + self.below(shares) as u32,
            most: (has_limits && self.below(2) == 0).then(|| self.below(8) as u32),
            door: self.pick(&[Open, Open, Open, Open, Shut, Out]),
        };
        (0..count).map(candidate).collect()
    }

    fn weights(&mut self) -> Weights {
        let count = self.below(25);
        let heaviest = self.pick(&[1, 3, 10, 1_000, 1 << 30]);
        let resource = |at| (format!("r{at}").into(), 1 + self.below(heaviest) as u32);
        (0..count).map(resource).collect()
    }

    /// Includes unassigned and removed resources, and members that are gone.
    fn assignments(&mut self, members: usize, resources: usize) -> Assignments {
        let owners = 1 + self.below(members + 1);
        let mut assignments = Assignments::new();
        for at in 0..resources + self.below(2) {
            if self.below(8) > 0 {
                let owner = format!("m{}", self.below(owners));
                assignments.insert(format!("r{at}").into(), owner.into());
            }
        }
        assignments
    }

    fn released<'a>(&mut self, candidates: &'a [Candidate], weights: &'a Weights) -> Released<'a> {
        let rarity = 1 + self.below(8);
        let mut released = Released::new();
        for name in weights.keys() {
            if self.below(rarity) == 0 {
                let first = self.below(candidates.len());
                let count = self.below(candidates.len() + 1);
                let members = candidates.iter().cycle().skip(first).take(count);
                released.insert(name, members.map(|member| &member.name).collect());
            }
        }
        released
    }
}

fn capacity(member: &Candidate) -> usize {
    member
        .max_resources()
        .map_or(usize::MAX, |max| max as usize)
}

fn assigned_count(plan: &Assignments, member: &Candidate) -> usize {
    plan.values().filter(|to| **to == member.name).count()
}

/// Whether `plan` assigns only known resources to known members within their limits, and gives
/// every resource an acceptable owner unless no member can take more. The stability test needs this
/// too, because a planner that does nothing would pass it.
fn is_sound(
    candidates: &[Candidate],
    weights: &Weights,
    released_after_failures: &Released<'_>,
    plan: &Assignments,
) -> bool {
    let candidate_named = |name: &Name| candidates.iter().find(|member| member.name == *name);
    let resources_exist = plan.keys().all(|name| weights.contains_key(name));
    let owners_exist = plan.values().all(|owner| candidate_named(owner).is_some());
    let respects_limits = candidates
        .iter()
        .all(|member| assigned_count(plan, member) <= capacity(member));

    // An owner that is drained or leaving (`Out`) is acceptable only for a resource whose work has
    // failed somewhere, because it may have failed on every member that has room.
    let all_have_acceptable_owner = weights.keys().all(|name| {
        let has_failed = released_after_failures.contains_key(name);
        let owner = plan.get(name).and_then(candidate_named);
        owner.is_some_and(|owner| owner.eligibility() != Eligibility::Out || has_failed)
    });
    let any_can_take_more = candidates.iter().any(|member| {
        member.eligibility() == Eligibility::Open && assigned_count(plan, member) < capacity(member)
    });
    let is_complete = all_have_acceptable_owner || !any_can_take_more;

    resources_exist && owners_exist && respects_limits && is_complete
}

#[derive(Clone, Copy, Debug)]
enum Method {
    Plan,
    Adopt,
    PlanAroundFailures,
    AdoptAroundFailures,
}

/// For the random input of each seed, asserts that every method returns a sound plan, and that
/// planning again from that plan does not change it.
fn assert_plans_are_stable_and_sound(seeds: Range<u64>) {
    use Method::{Adopt, AdoptAroundFailures, Plan, PlanAroundFailures};
    for seed in seeds {
        let mut random = Random::from_seed(seed);
        let candidates = random.candidates();
        let weights = random.weights();
        let current = random.assignments(candidates.len(), weights.len());
        // For some resources, the members on which their work keeps failing.
        let released = random.released(&candidates, &weights);

        for method in [Plan, Adopt, PlanAroundFailures, AdoptAroundFailures] {
            let plan_from = |current: &Assignments| match method {
                Plan => plan(&candidates, &weights, current),
                Adopt => adopt(&candidates, &weights, current),
                PlanAroundFailures => {
                    plan_around_failures(plan, &candidates, &weights, current, &released)
                }
                AdoptAroundFailures => {
                    plan_around_failures(adopt, &candidates, &weights, current, &released)
                }
            };
            let first_plan = plan_from(&current);
            let second_plan = plan_from(&first_plan);
            assert_eq!(second_plan, first_plan, "{method:?}, seed {seed}");
            assert!(
                is_sound(&candidates, &weights, &released, &first_plan),
                "{method:?}, seed {seed}"
            );
        }
    }
}

/// Fails if `plan` levels only once, or if `plan_around_failures` takes a single step.
#[test]
fn replanning_an_unchanged_input_does_not_change_the_plan() {
    assert_plans_are_stable_and_sound(0..3_000);
}

#[test]
#[ignore = "takes two minutes"]
fn replanning_does_not_change_any_of_200_000_plans() {
    assert_plans_are_stable_and_sound(0..200_000);
}
