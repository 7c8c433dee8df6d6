//! Prints how many resources move when a member joins or leaves, and how long planning takes. It
//! compares the moves with the minimum and with round-robin assignment, which Rebalanser for .NET
//! and kazoo's `SetPartitioner` use; those also stop all other resources. Run it with `cargo run -p
//! rebalanser --example moves`.
#![expect(clippy::print_stdout, reason = "it prints a table")]

use rebalanser::protocol::plan::{Assignments, Candidate, Eligibility, Weights, plan};
use tokio::time::Instant;

fn candidates(members: impl Iterator<Item = usize>) -> Vec<Candidate> {
    let candidate = |at| Candidate {
        name: format!("m{at:04}").into(),
        share: 1,
        most: None,
        door: Eligibility::Open,
    };
    members.map(candidate).collect()
}

/// Assigns the resources in turn, in the order of their names.
fn round_robin(candidates: &[Candidate], weights: &Weights) -> Assignments {
    let dealt = weights.keys().zip(candidates.iter().cycle());
    dealt
        .map(|(name, candidate)| (name.clone(), candidate.name.clone()))
        .collect()
}

fn moved(before: &Assignments, after: &Assignments) -> usize {
    let moves = |(name, to): &(_, _)| before.get(*name) != Some(*to);
    after.iter().filter(moves).count()
}

/// Prints how long planning takes when a member joins, and how even the plan is.
fn planning(resources: u32, members: usize, heaviest: u32) {
    let weights: Weights = (0..resources)
        .map(|at| (format!("r{at:06}").into(), 1 + at * 7_919 % heaviest))
        .collect();
    let more = candidates(0..=members);
    let begin = Instant::now();
    let first = plan(&more[..members], &weights, &Assignments::new());
    let first_plan = begin.elapsed();
    let next = plan(&more, &weights, &first);
    let joined = begin.elapsed() - first_plan;
    let mut loads = Weights::new();
    for (name, member) in next {
        *loads.entry(member).or_default() += weights[&name];
    }
    let mean = f64::from(weights.values().sum::<u32>()) / more.len() as f64;
    let most = f64::from(loads.into_values().max().unwrap_or(0)) / mean;
    let bound = 1.05 + f64::from(heaviest) / mean;
    println!(
        "{resources:>9} x {members:<7} {heaviest:>15} {first_plan:>12.1?} {joined:>11.1?} {most:>10.3} ({bound:.3})"
    );
}

fn main() {
    println!(
        "resources x members   one joins: fewest  ours  robin   first leaves: fewest  ours  robin"
    );
    for (resources, members) in [(6, 3), (60, 10), (200, 30), (1_000, 100), (10_000, 100)] {
        let weights: Weights = (0..resources)
            .map(|at| (format!("r{at:05}").into(), 1))
            .collect();
        let (now, more) = (candidates(0..members), candidates(0..=members));
        let fewer = candidates(1..members);
        let (ours, dealt) = (
            plan(&now, &weights, &Assignments::new()),
            round_robin(&now, &weights),
        );
        let held = ours.values().filter(|to| **to == now[0].name).count();
        println!(
            "{resources:>9} x {members:<7} {:>19} {:>5} {:>6} {:>23} {:>5} {:>6}",
            resources / (members + 1),
            moved(&ours, &plan(&more, &weights, &ours)),
            moved(&dealt, &round_robin(&more, &weights)),
            held,
            moved(&ours, &plan(&fewer, &weights, &ours)),
            moved(&dealt, &round_robin(&fewer, &weights)),
        );
    }

    println!("\nresources x members   weights up to   first plan   one joins   max/mean (bound)");
    for (resources, heaviest) in [(10_000, 1), (10_000, 100), (100_000, 1), (100_000, 100)] {
        planning(resources, 1_000, heaviest);
    }
}
