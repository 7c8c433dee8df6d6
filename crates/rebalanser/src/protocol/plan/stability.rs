//! Planning again from a plan never changes it, for any members, resources and failures.

use std::ops::Range;

use super::*;
use crate::protocol::divert::{Released, plan_around};

struct Random(u64);

impl Random {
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

/// Whether `plan` assigns only known resources to known members within their limits, and leaves no
/// resource unplaced while a member could take it. A plan that never changes would be stable too,
/// so stability alone proves little.
fn is_sound(
    candidates: &[Candidate],
    weights: &Weights,
    released: &Released<'_>,
    plan: &Assignments,
) -> bool {
    let count = |member: &Candidate| plan.values().filter(|to| **to == member.name).count();
    let capacity = |member: &Candidate| {
        member
            .max_resources()
            .map_or(usize::MAX, |max| max as usize)
    };
    let candidate_named = |name: &Name| candidates.iter().find(|member| member.name == *name);
    let can_take_more = |member: &Candidate| {
        member.eligibility() == Eligibility::Open && count(member) < capacity(member)
    };

    // A resource must leave a member that is `Out`. One whose work has failed somewhere is exempt,
    // because it may have failed on all the members that have room.
    let is_placed = |name: &Name| {
        let owner = plan.get(name).and_then(candidate_named);
        owner.is_some_and(|owner| {
            owner.eligibility() != Eligibility::Out || released.contains_key(name)
        })
    };

    let resources_exist = plan.keys().all(|name| weights.contains_key(name));
    let owners_exist = plan.values().all(|owner| candidate_named(owner).is_some());
    let respects_limits = candidates
        .iter()
        .all(|member| count(member) <= capacity(member));
    let is_complete = weights.keys().all(is_placed) || !candidates.iter().any(can_take_more);
    resources_exist && owners_exist && respects_limits && is_complete
}

fn check(seeds: Range<u64>) {
    for seed in seeds {
        let mut random = Random(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let candidates = random.candidates();
        let weights = random.weights();
        let current = random.assignments(candidates.len(), weights.len());
        let released = random.released(&candidates, &weights);
        for planner in ["plan", "adopt", "plan around", "adopt around"] {
            let after = |current: &Assignments| match planner {
                "plan" => plan(&candidates, &weights, current),
                "adopt" => adopt(&candidates, &weights, current),
                "plan around" => plan_around(plan, &candidates, &weights, current, &released),
                _ => plan_around(adopt, &candidates, &weights, current, &released),
            };
            let first = after(&current);
            assert_eq!(after(&first), first, "{planner}, seed {seed}");
            assert!(
                is_sound(&candidates, &weights, &released, &first),
                "{planner}, seed {seed}"
            );
        }
    }
}

/// Fails if `plan` levels only once, or if `plan_around` takes a single step.
#[test]
fn replanning_an_unchanged_input_does_not_change_the_plan() {
    check(0..3_000);
}

#[test]
#[ignore = "takes two minutes"]
fn replanning_does_not_change_any_of_200_000_plans() {
    check(0..200_000);
}
