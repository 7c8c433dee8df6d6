//! Measures how fast the pure core handles check results, with 1,000 to 1,000,000 targets.
//!
//! Time is simulated: every probe passes after a millisecond, and every batch is on disk at once.
#![expect(clippy::print_stdout, reason = "the figures are the result")]

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use anyhow::{Result, bail};
use base::{Duration, Time, Wall};
use clap::Parser;
use health::{Check, CheckResult, Config, Definition, Input, Node, Output, ProbeSpec, Probed};

/// Measures the time per check result in the pure core.
#[derive(Debug, Parser)]
struct Arguments {
    /// Numbers of targets, one run each
    #[arg(long, value_delimiter = ',', default_values_t = [1_000, 10_000, 100_000, 1_000_000])]
    targets: Vec<u32>,
    /// Minimum number of check results in a run
    #[arg(long, default_value_t = 2_000_000)]
    results: u64,
    /// Number of repetitions; the best result is printed
    #[arg(long, default_value_t = 3)]
    rounds: u32,
}

const INTERVAL: Duration = Duration::from_secs(10);
const LATENCY: Duration = Duration::from_millis(1);

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    println!("| Targets | Time per check result |\n|---|---|");
    for &targets in &arguments.targets {
        let mut best = f64::INFINITY;
        for _ in 0..arguments.rounds.max(1) {
            let mut harness = Harness::new(targets)?;
            // After two intervals, every target is up and no array grows any more.
            harness.run(u64::from(targets) * 2)?;
            let skipped = harness.node.totals().skipped;
            let begin = Instant::now();
            let results = harness.run(arguments.results.max(u64::from(targets)))?;
            let nanos = begin.elapsed().as_nanos() as f64;
            best = best.min(nanos / results as f64);
            harness.check(skipped)?;
        }
        println!("| {targets} | {best:.0} ns |");
    }
    Ok(())
}

/// A node whose targets are all up. It is driven directly: in the simulated world the event queue
/// would be timed along with the core.
struct Harness {
    node: Node,
    now: Time,
    /// Running probes and their end times, in order, because all take equally long.
    probes: VecDeque<(Time, Check)>,
    wall_at: Time,
    results: u64,
}

impl Harness {
    fn new(targets: u32) -> Result<Self> {
        let config = Config {
            targets_max: targets,
            ..Config::default()
        };
        let mut harness = Self {
            node: Node::new(config)?,
            now: Time::ZERO,
            probes: VecDeque::new(),
            wall_at: Time::ZERO,
            results: 0,
        };
        harness.handle(Input::Restored(Vec::new()));
        harness.set_wall_clock();
        let definitions: Vec<_> = (0..targets).map(definition).collect();
        harness.handle(Input::Load(definitions.into()));
        Ok(harness)
    }

    /// Runs until at least `wanted` more results were handled, and returns their number.
    fn run(&mut self, wanted: u64) -> Result<u64> {
        let before = self.results;
        while self.results - before < wanted {
            let probe = self.probes.front().map(|(at, _)| *at);
            let next = [probe, self.node.deadline(), Some(self.wall_at)];
            let next = next.into_iter().flatten().min().expect("the clock is due");
            self.now = self.now.max(next);
            if probe == Some(next) {
                let (_, check) = self.probes.pop_front().expect("checked above");
                self.results += 1;
                self.handle(Input::Probed(passed(check)));
            } else if self.wall_at <= self.now {
                self.set_wall_clock();
            } else {
                self.handle(Input::Tick);
            }
            if self.now > Time::ZERO + Duration::from_hours(24 * 365) {
                bail!("a year has passed and the node checks nothing");
            }
        }
        Ok(self.results - before)
    }

    fn handle(&mut self, input: Input) {
        self.node.handle(self.now, input);
        while let Some(output) = self.node.poll() {
            match output {
                Output::Probe(check) => self.probes.push_back((self.now + LATENCY, check)),
                Output::Persist { batch, .. } => {
                    self.node.handle(self.now, Input::Persisted(batch));
                }
                _ => {}
            }
        }
    }

    fn set_wall_clock(&mut self) {
        let millis = i64::try_from(self.now.0 / 1_000).expect("a year at most");
        self.wall_at = self.now + Duration::from_secs(1);
        self.handle(Input::WallClock(Wall(1_700_000_000_000 + millis)));
    }

    /// Fails unless the normal path was measured: all targets are up, and no check was skipped.
    fn check(&self, skipped: u64) -> Result<()> {
        let counts = self.node.view().counts();
        let totals = self.node.totals();
        if counts.down + counts.unknown > 0 || totals.skipped > skipped {
            bail!("not every target is up and checked on schedule: {counts:?}, {totals:?}");
        }
        Ok(())
    }
}

fn passed(check: Check) -> Probed {
    Probed {
        slot: check.slot,
        ticket: check.ticket,
        result: CheckResult::Passed,
        late: Duration::ZERO,
        timeout: Duration::from_secs(2),
        local: false,
        address: None,
        transit: health::Transit::default(),
        latency: None,
        expiry: None,
        cert_lifetime: None,
        asset_name: None,
        excerpt: None,
        container: None,
        detail: None,
    }
}

fn definition(index: u32) -> Arc<Definition> {
    let url = format!("http://{}/health", roundsman_bench::wire::address(index));
    Arc::new(Definition {
        interval: INTERVAL,
        confirm: 0,
        ..Definition::new(&format!("t{index}"), ProbeSpec::http_get(&url))
    })
}
