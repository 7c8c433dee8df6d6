//! Measures how fast and at what cost changes spread between stores.
//!
//! Times are simulated, so they do not depend on the machine. `sim_protocols::store::reports`
//! describes the model, and `store_spread.rs` tests the goals.
#![expect(clippy::print_stdout, reason = "the figures are the result")]

use anyhow::{Context, Result, ensure};
use base::Duration;
use clap::Parser;
use sim_protocols::store::reports;

/// Measures replication between stores in simulated time.
#[derive(Debug, Parser)]
struct Arguments {
    /// Number of seeds; the worst result is printed
    #[arg(long, default_value_t = 5)]
    seeds: u64,
}

fn main() -> Result<()> {
    let seeds = Arguments::parse().seeds;
    println!("| Measurement | Worst result |\n|---|---|");
    for (nodes, changes) in [(10, 400), (30, 300), (100, 200)] {
        let mut p99 = Duration::ZERO;
        for seed in 0..seeds {
            let visible = reports::visible(seed, nodes, true, changes);
            ensure!(visible.missing == 0, "seed {seed}: {visible:?}");
            p99 = p99.max(visible.p99);
        }
        println!("| A change is visible on all of {nodes} nodes, p99 | {p99:.0?} |");
    }

    let datagrams = (0..seeds).map(|seed| reports::datagrams_per_change(seed, 25, 100));
    let datagrams = datagrams.fold(0.0, f64::max);
    println!("| Datagrams per change, with 25 nodes and 100 changes per second | {datagrams:.1} |");

    let mut longest = Duration::ZERO;
    for seed in 0..seeds.min(3) {
        let took = reports::flood(seed, 5, 100_000, false);
        longest = longest.max(took.context("100,000 changes took more than a minute")?);
    }
    println!("| 100,000 changes from one node are visible on all of 5 nodes | {longest:.2?} |");
    Ok(())
}
