//! Prints statistics for each kind of store scenario, and how many seeds violate each invariant.
//!
//! Usage: `cargo run -p roundsman-sim-protocols --example store_census -- 500 [first seed]`. With
//! `show Deletes 17` it minimizes one failing scenario and prints its trace.
#![expect(clippy::print_stdout, reason = "the example prints its results")]

use std::collections::BTreeMap;

use sim_protocols::store::{Kind, Scenario, minimize, run};

fn main() {
    let mut arguments = std::env::args().skip(1).peekable();
    if arguments.next_if(|first| first == "show").is_some() {
        let name = arguments.next().unwrap_or_default();
        let kind = Kind::ALL
            .into_iter()
            .find(|kind| format!("{kind:?}") == name)
            .expect("a kind of scenario");
        let seed = arguments.next().and_then(|seed| seed.parse().ok());
        return show(&Scenario::generate(kind, seed.expect("a seed")));
    }
    let mut number = |default| match arguments.next() {
        Some(text) => text.parse().expect("a number"),
        None => default,
    };
    let (count, first): (u64, u64) = (number(200), number(0));
    for kind in Kind::ALL {
        let mut sums = [0_u64; 5];
        let mut violation = BTreeMap::new();
        for seed in first..first + count {
            let report = run(&Scenario::generate(kind, seed), |_| {}, 0);
            let numbers = [
                report.steps,
                report.writes,
                report.confirmed,
                report.renamed,
                report.retired,
            ];
            for (sum, number) in sums.iter_mut().zip(numbers) {
                *sum += number;
            }
            if let Some(this) = report.violation {
                let entry = violation.entry(this.invariant).or_insert((0, seed, this));
                entry.0 += 1;
            }
        }
        let [steps, writes, confirmed, renamed, retired] = sums.map(|sum| sum / count);
        println!(
            "{kind:?}: by seed {steps} steps, {writes} writes, {confirmed} confirmed, {renamed} renamed, {retired} retired"
        );
        for (count, seed, first) in violation.values() {
            let text: String = first.to_string().chars().take(400).collect();
            println!("  {count} seeds, first {seed}: {text}");
        }
    }
}

fn show(scenario: &Scenario) {
    let Some(violation) = run(scenario, |_| {}, 0).violation else {
        println!("no violation");
        return;
    };
    let minimal = minimize(scenario, |_| {}, violation.invariant);
    let again = run(&minimal, |_| {}, 1_000_000);
    for (at, fault) in &minimal.plan.faults {
        println!("{at} {fault:?}");
    }
    println!("retention {:?}, push {}", minimal.retention, minimal.push);
    let trace = again.trace.to_string();
    let is_relevant = |line: &&str| !line.ends_with("Ticked") && !line.ends_with("Datagram, 22)");
    for line in trace.lines().filter(is_relevant) {
        println!("{line}");
    }
    for (host, view) in again.views.iter().enumerate() {
        println!("host {host}: {view:?}");
    }
    if let Some(violation) = again.violation {
        println!("{violation}");
    }
}
