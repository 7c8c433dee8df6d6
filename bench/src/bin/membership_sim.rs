//! Measures the simulated time until all members have detected a crash.
//!
//! Links have delays of 0.2 to 2 ms. The results depend only on the seeds, not on the machine.
#![expect(clippy::print_stdout, reason = "the figures are the result")]

use clap::Parser;
use sim_protocols::membership::reports::{Spans, crash_known_to_all};
use world::Link;

/// Measures failure detection in simulated time.
#[derive(Debug, Parser)]
struct Arguments {
    /// Number of crashes among 30 members
    #[arg(long, default_value_t = 400)]
    crashes: u32,
    /// Number of crashes among 1,000 members
    #[arg(long, default_value_t = 100)]
    crashes_1000: u32,
}

/// After this many crashes, a new cluster is created from the next seed.
const CRASHES_PER_SEED: u32 = 20;

fn main() {
    let arguments = Arguments::parse();
    println!("| Members | Packet loss | Crashes | Median | p99 | Maximum |");
    println!("|---|---|---|---|---|---|");
    for (members, crashes) in [(30, arguments.crashes), (1_000, arguments.crashes_1000)] {
        for loss_percent in [0, 10] {
            let mut spans = Spans::default();
            for seed in 0..u64::from(crashes.div_ceil(CRASHES_PER_SEED)) {
                let link = Link::lossy(loss_percent * 10);
                let count = CRASHES_PER_SEED.min(crashes);
                spans.extend(crash_known_to_all(seed, members, link, count));
            }
            println!(
                "| {members} | {loss_percent}% | {} | {:.2?} | {:.2?} | {:.2?} |",
                spans.count(),
                spans.median(),
                spans.percentile(99),
                spans.longest()
            );
        }
    }
}
