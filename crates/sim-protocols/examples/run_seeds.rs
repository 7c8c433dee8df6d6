//! Runs a range of seeds on all cores, and prints the scenarios that violate an invariant.
//!
//! Usage: `cargo run --release -p roundsman-sim-protocols --example run_seeds -- ARGS`, with
//! arguments such as `store any 0 1000` or `groups LongPauses 0 1000`. Progress is printed every thousand
//! seeds. With `sum` as the last argument it also prints a checksum of all traces, at half the
//! speed. Two builds with the same checksum behaved identically.
#![expect(clippy::print_stdout, reason = "the example prints its results")]

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use sim_protocols::{groups, store};

/// The violation, if any, and the checksum of the trace.
type Ran = (Option<String>, u64);
/// Runs the scenario for one seed.
type Run = Box<dyn Fn(u64) -> Ran + Sync>;

fn kinds(of: &str, name: &str, keep: usize) -> Vec<(String, Run)> {
    let mut all: Vec<(String, Run)> = Vec::new();
    if of == "store" {
        for kind in store::Kind::ALL {
            let run = move |seed| {
                let report = store::run(&store::Scenario::generate(kind, seed), |_| {}, keep);
                let violation = report.violation.map(|b| b.to_string());
                (violation, report.trace.sum().1)
            };
            all.push((format!("{kind:?}"), Box::new(run)));
        }
    } else if of == "groups" {
        for kind in groups::Kind::ALL {
            let run = move |seed| {
                let report = groups::run(&groups::Scenario::of(kind, seed), keep);
                let violation = report.violation.map(|b| b.to_string());
                (violation, report.trace.sum().1)
            };
            all.push((format!("{kind:?}"), Box::new(run)));
        }
    }
    all.retain(|(kind, _)| name == "any" || kind == name);
    assert!(!all.is_empty(), "no kind of scenario is called {name}");
    all
}

fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [of, kind, from, until, rest @ ..] = arguments.as_slice() else {
        println!("run_seeds store|groups any|KIND FROM UNTIL [sum]");
        return;
    };
    let number = |text: &str| text.parse::<u64>().expect("a seed is a number");
    let (from, until) = (number(from), number(until));
    let kinds = kinds(of, kind, rest.len());
    let (next, sum) = (AtomicU64::new(from), AtomicU64::new(0));
    let (count, failed) = (AtomicU64::new(0), AtomicU64::new(0));
    let one = |seed: u64| {
        for (kind, run) in &kinds {
            let ran = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| run(seed)));
            let panicked = || (Some("panicked".to_owned()), 0);
            let (violation, trace) = ran.unwrap_or_else(|_| panicked());
            count.fetch_add(1, Relaxed);
            sum.fetch_add(trace, Relaxed);
            if let Some(violation) = violation {
                failed.fetch_add(1, Relaxed);
                println!("{kind}, seed {seed}: {violation}");
            }
        }
        if seed % 1_000 == 999 {
            println!("at {seed}: {} scenarios", count.load(Relaxed));
        }
    };
    std::thread::scope(|scope| {
        let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        for _ in 0..cores {
            scope.spawn(|| {
                while let Some(seed) = Some(next.fetch_add(1, Relaxed)).filter(|s| *s < until) {
                    one(seed);
                }
            });
        }
    });
    let (count, failed) = (count.into_inner(), failed.into_inner());
    let sum = sum.into_inner();
    println!("{count} scenarios, {failed} failed");
    if !rest.is_empty() {
        println!("sum of all traces {sum:016x}");
    }
}
