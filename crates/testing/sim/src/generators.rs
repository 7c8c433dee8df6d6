//! Generates random scenarios from seeds. A generator only describes a scenario, and does not run it.
//!
//! Each scenario uses a random subset of the features and faults (swarm testing: Groce et al. 2012). Some
//! scenarios therefore mix everything. Others have a single fault, which makes a failure easy to explain.

mod deployment;
mod faults;
mod items;
mod neighbours;
mod paths;
mod retries;

use base::{Duration, Rng};

use crate::scenario::{Action, Detail, Node, Scenario, Sink, Site, Step, Target};
use faults::{Family, OF_LINKS, OF_NODES, OF_OPERATORS, OF_SITES};
pub use neighbours::neighbours;
pub use retries::retries;

pub type Generator = fn(u64) -> Scenario;

/// Every generator, by name.
pub const ALL: [(&str, Generator); 8] = [
    ("mixed", mixed),
    ("disaster", disaster),
    ("slow", slow),
    ("churn", churn),
    ("lone", lone),
    ("bulk", bulk),
    ("neighbours", neighbours),
    ("retries", retries),
];

/// A scenario under construction.
struct Draw {
    rng: Rng,
    scenario: Scenario,
    /// The earliest start and the latest end of a fault.
    window: (Duration, Duration),
    /// The ranges from which a fault's duration is drawn, each as a minimum and a maximum in milliseconds.
    lengths: &'static [(u64, u64)],
    edition: u32,
}

const fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

impl Draw {
    fn new(name: &str, seed: u64, window: (u64, u64), end: u64) -> Self {
        Self {
            rng: Rng::new(seed ^ base::hash64(name.as_bytes())),
            scenario: Scenario {
                name: format!("{name}-{seed}"),
                seed,
                end: seconds(end),
                ..Scenario::default()
            },
            window: (seconds(window.0), seconds(window.1)),
            lengths: &[(200, 3_000), (1_000, 12_000), (5_000, 25_000)],
            edition: 0,
        }
    }

    fn pick<T: Clone>(&mut self, all: &[T]) -> T {
        all[self.rng.below(all.len() as u64) as usize].clone()
    }

    /// Picks a random number from `least` to `most`, inclusive.
    fn between(&mut self, least: u64, most: u64) -> u64 {
        least + self.rng.below(most - least + 1)
    }

    fn millis(&mut self, least: u64, most: u64) -> Duration {
        Duration::from_millis(self.between(least, most))
    }

    /// Picks a random start and end for a fault.
    fn span(&mut self) -> (Duration, Duration) {
        let (first, last) = self.window;
        let (least, most) = self.pick(self.lengths);
        let length = self.millis(least, most).min(last - first);
        let at = first + self.millis(0, (last - first - length).as_millis() as u64);
        (at, at + length)
    }

    fn add(&mut self, span: (Duration, Duration), action: Action, on: &str) -> &mut Step {
        // Round to microseconds, the resolution of the simulated clock and of scenario files.
        let span = [span.0, span.1].map(|it| Duration::from_micros(it.as_micros() as u64));
        self.scenario.steps.push(Step::new(span.into(), action, on));
        self.scenario.steps.last_mut().expect("it was just added")
    }

    fn finish(mut self) -> Scenario {
        self.items();
        self.paths();
        self.scenario.steps.sort_by_key(|step| step.at);
        self.scenario
    }
}

/// Generates one to five nodes in up to three sites, with every feature and a few faults that last minutes.
#[must_use]
pub fn mixed(seed: u64) -> Scenario {
    let mut draw = Draw::new("mixed", seed, (30, 260), 400);
    draw.lengths = &[
        (3_000, 20_000),
        (30_000, 60_000),
        (100_000, 200_000),
        (100_000, 200_000),
    ];
    let nodes = draw.pick(&[1, 2, 2, 3, 3, 3, 4, 5]);
    draw.sites(nodes);
    draw.targets(&[2_000, 5_000, 5_000, 10_000]);
    draw.sinks();
    let count = draw.pick(&[1, 1, 2, 2, 3, 6]);
    draw.faults(&[OF_SITES, OF_SITES, OF_NODES, OF_OPERATORS], count);
    let count = draw.between(0, 4);
    draw.outages(count);
    draw.unrelated_change();
    draw.own_fault();
    draw.finish()
}

/// Generates a cluster as [`mixed`] does, in which a site or a node fails for longer than any time limit.
#[must_use]
pub fn disaster(seed: u64) -> Scenario {
    let mut draw = Draw::new("disaster", seed, (20, 150), 170);
    draw.lengths = &[(100_000, 130_000)];
    let nodes = draw.pick(&[1, 2, 3, 3, 4]);
    draw.sites(nodes);
    draw.targets(&[2_000]);
    draw.sinks();
    draw.faults(&[&[Family::Blackout, Family::Uplink]], 1);
    if draw.rng.chance(30) {
        (draw.window.0, draw.lengths) = (seconds(80), &[(100, 8_000)]);
        draw.faults(&[&[Family::Restart, Family::Crash]], 1);
    }
    draw.finish()
}

/// Generates a scenario like [`disaster`], with more nodes and check intervals of 30 or 60 s. The interval
/// then dominates the checkers' time limits, instead of the fixed margins in those limits.
#[must_use]
pub fn slow(seed: u64) -> Scenario {
    let mut draw = Draw::new("slow", seed, (70, 600), 780);
    draw.lengths = &[(20_000, 60_000), (260_000, 330_000), (440_000, 500_000)];
    let nodes = draw.pick(&[1, 2, 3, 3, 5, 7]);
    draw.sites(nodes);
    draw.targets(&[30_000, 60_000]);
    draw.sinks();
    let count = draw.pick(&[1, 1, 2]);
    draw.faults(&[OF_SITES], count);
    let count = draw.between(0, 2);
    draw.outages(count);
    draw.finish()
}

/// Generates two to seven nodes on one network, with short check intervals and many short faults.
#[must_use]
pub fn churn(seed: u64) -> Scenario {
    let mut draw = Draw::new("churn", seed, (10, 100), 190);
    draw.scenario.detail = Detail::Api;
    let nodes = draw.pick(&[2, 3, 3, 3, 4, 5, 5, 7]);
    draw.flat(nodes);
    draw.small_targets(9);
    draw.sinks();
    let count = draw.between(0, 14);
    draw.faults(&[OF_NODES, OF_LINKS, OF_OPERATORS], count);
    let count = draw.between(4, 30);
    draw.outages(count);
    draw.finish()
}

/// Generates a single node that is suspended, starved of CPU, restarted and cut off from the network.
#[must_use]
pub fn lone(seed: u64) -> Scenario {
    let mut draw = Draw::new("lone", seed, (5, 90), 180);
    draw.sites(1);
    draw.small_targets(30);
    draw.sinks();
    let count = draw.between(0, 9);
    let network = &[Family::Uplink, Family::Sleep];
    draw.faults(&[OF_NODES, network, OF_OPERATORS], count);
    let count = draw.between(4, 40);
    draw.outages(count);
    draw.finish()
}

/// Generates a cluster that gets thousands of targets at once, over slow links or on slow machines. Later, a
/// node joins with a config file that has only an example target.
#[must_use]
pub fn bulk(seed: u64) -> Scenario {
    let mut draw = Draw::new("bulk", seed, (65, 70), 110);
    let nodes = draw.between(2, 3);
    let is_discovered = draw.rng.chance(50);
    let kbits = draw.pick(&[0, 0, 1_000, 3_000, 20_000]);
    let has_slow_machines = draw.rng.chance(40);

    let hourly = Target {
        interval: seconds(3_600),
        ..Target::default()
    };
    let (count, path) = draw.pick(&[(500, 1_000), (1_000, 1_000), (2_000, 400), (4_000, 100)]);
    draw.scenario.detail = Detail::Api;
    draw.scenario.targets = vec![
        Target {
            name: "host".into(),
            count,
            path,
            api: is_discovered,
            ..hourly.clone()
        },
        Target {
            name: "web".into(),
            count: 5,
            ..hourly.clone()
        },
        Target {
            name: "sample".into(),
            ..hourly
        },
    ];

    for nth in 1..=nodes + 1 {
        let site = Site {
            name: format!("site{nth}"),
            kbits,
            delay: draw.millis(1, 40),
            ..Site::default()
        };
        let node = Node {
            name: format!("n{nth}"),
            site: site.name.clone(),
            file: if nth > nodes { "sample" } else { "host*,web*" }.into(),
            join: "n1,n2".into(),
            disk: Duration::from_millis(if has_slow_machines {
                draw.pick(&[4, 30, 200, 1_000])
            } else {
                4
            }),
            slowness: if has_slow_machines {
                draw.pick(&[1, 1, 4, 10])
            } else {
                1
            },
            ..Node::default()
        };
        draw.scenario.sites.push(site);
        draw.scenario.nodes.push(node);
    }

    if is_discovered {
        draw.add((seconds(15), seconds(15)), Action::Put, "host*")
            .by = "n1".into();
    }

    let joins_at = draw.millis(65_000, 70_000);
    draw.add(
        (Duration::ZERO, joins_at),
        Action::Kill,
        &format!("n{}", nodes + 1),
    );

    draw.scenario.sinks.push(Sink {
        name: "hook".into(),
        ..Sink::default()
    });
    draw.finish()
}
