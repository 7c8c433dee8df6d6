//! Measures the time to assign targets to members, and to reassign them when the members change.
#![expect(clippy::print_stdout, reason = "the figures are the result")]

use std::hint::black_box;
use std::time::{Duration, Instant};

use base::{Slot, Time};
use clap::Parser;
use ownership::{Input, KeyHash, Member, Ownership, order};

/// Measures the time to assign targets.
#[derive(Debug, Parser)]
struct Arguments {
    /// Number of targets
    #[arg(long, default_value_t = 1_000_000)]
    targets: u32,
    /// Number of members
    #[arg(long, default_value_t = 10)]
    members: u32,
    /// Number of repetitions; the best result is printed
    #[arg(long, default_value_t = 3)]
    rounds: u32,
}

const OPERATIONS: [&str; 4] = [
    "First assignment",
    "A member fails",
    "A member joins",
    "For comparison: assigning all targets again",
];

fn main() {
    let arguments = Arguments::parse();
    let mut best = [Duration::MAX; OPERATIONS.len()];
    for _ in 0..arguments.rounds.max(1) {
        for (best, took) in best.iter_mut().zip(measure(&arguments)) {
            *best = took.min(*best);
        }
    }
    println!("| Operation | Time |\n|---|---|");
    for (operation, took) in OPERATIONS.iter().zip(best) {
        println!("| {operation} | {} ms |", took.as_millis());
    }
}

/// Returns the time of each of the [`OPERATIONS`].
fn measure(arguments: &Arguments) -> [Duration; OPERATIONS.len()] {
    let members: Vec<Member> = (0..arguments.members)
        .map(|n| Member::new(&format!("node-{n}")))
        .collect();
    let names: Vec<String> = (0..arguments.targets)
        .map(|n| format!("target-{n}"))
        .collect();
    let mut ownership = Ownership::new();
    apply(&mut ownership, Input::AllJoined(members.clone()));
    let first = time(|| {
        for (n, name) in (0..).zip(&names) {
            apply(&mut ownership, Input::Defined(Slot(n), KeyHash::of(name)));
        }
    });
    let fails = time(|| apply(&mut ownership, Input::Left("node-3".into())));
    let joins = time(|| apply(&mut ownership, Input::Joined(Member::new("node-3"))));
    let recomputed = time(|| {
        for name in &names {
            black_box(order(name, &members));
        }
    });
    [first, fails, joins, recomputed]
}

/// Handles an input, and takes all the changes that it causes.
fn apply(ownership: &mut Ownership, input: Input) {
    ownership.handle(Time::ZERO, input);
    while ownership.poll().is_some() || ownership.has_moves() {}
}

fn time(work: impl FnOnce()) -> Duration {
    let begin = Instant::now();
    work();
    begin.elapsed()
}
