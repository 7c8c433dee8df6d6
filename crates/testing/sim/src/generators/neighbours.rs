//! Draws targets that share subnets and addresses, and failures that may or may not have one cause.

use base::Duration;

use super::{Draw, seconds};
use crate::scenario::{Action, Detail, FOREVER, Node, Scenario, Sink, Site, Target};

const FAILURES: [Action; 5] = [
    Action::Drop,
    Action::Drop,
    Action::Refuse,
    Action::Error,
    Action::Hang,
];
/// The time over which the machines of a rack come back, in milliseconds.
const BOOT_MS: u64 = 90_000;

/// Generates a few machines in shared subnets with mixed intervals. They fail together or by coincidence, and
/// recover in part. Some scenarios last longer than outages may share a ring.
#[must_use]
pub fn neighbours(seed: u64) -> Scenario {
    let mut draw = Draw::new("neighbours", seed, (65, 330), 720);
    draw.scenario.detail = Detail::Api;
    draw.lengths = &[(20_000, 60_000), (100_000, 260_000)];
    if draw.rng.chance(15) {
        draw.scenario.end = seconds(1_900);
    }

    draw.small_sites();
    draw.machines();
    draw.pager();

    for _ in 0..draw.pick(&[1, 1, 2]) {
        match draw.rng.below(10) {
            0..=2 => draw.coincidence(),
            3..=6 => draw.power_cut(),
            7 => draw.rough_deploy(),
            _ => draw.gap(),
        }
    }
    draw.operator();
    draw.sender_faults();

    draw.finish()
}

impl Draw {
    /// Adds up to three nodes, in one site or in two that are each a zone.
    fn small_sites(&mut self) {
        let nodes = self.pick(&[1, 1, 1, 2, 3, 3]);
        let has_two_sites = nodes > 1 && self.rng.chance(35);
        let names = &["home", "office"][..=usize::from(has_two_sites)];

        for &name in names {
            self.scenario.sites.push(Site {
                name: name.into(),
                ..Site::default()
            });
        }

        for (nth, &site) in (1..=nodes).zip(names.iter().cycle()) {
            self.scenario.nodes.push(Node {
                name: format!("n{nth}"),
                site: site.into(),
                zone: if has_two_sites { site } else { "" }.into(),
                ..Node::default()
            });
        }
    }

    /// Adds machines with one to three services each. The first service of a machine stands for its ping.
    fn machines(&mut self) {
        let intervals = self.pick(&[&[10][..], &[30], &[60], &[10, 60], &[5, 10, 30, 60]]);
        let sites = self.scenario.sites.clone();
        let has_dependencies = self.rng.chance(15);

        for name in &["a", "b", "c", "d", "e", "f"][..self.between(2, 6) as usize] {
            let is_public = self.rng.chance(25);
            let site = if is_public {
                String::new()
            } else {
                self.pick(&sites).name
            };
            let from = if sites.len() > 1 { &site } else { "" };
            let is_dependent = has_dependencies && *name != "a" && self.rng.chance(60);

            let machine = Target {
                name: (*name).into(),
                count: self.pick(&[1, 1, 1, 2, 3]),
                subnet: self.pick(&["lan", "lan", "lan", "dmz"]).into(),
                interval: seconds(self.pick(intervals)),
                timeout: seconds(self.pick(&[1, 2, 5])),
                fall: self.pick(&[1, 2, 3, 3, 3]),
                depends_on: if is_dependent { "a1" } else { "" }.into(),
                from: from.into(),
                site,
                ..Target::default()
            };
            self.scenario.targets.push(machine);
        }
    }

    fn pager(&mut self) {
        let after = seconds(self.pick(&[0, 0, 0, 0, 60]));
        self.scenario.sinks.push(Sink {
            name: "pager".into(),
            keyed: true,
            after,
            ..Sink::default()
        });

        // The only sink that is notified of a gap while the uplink is down.
        if self.rng.chance(40) {
            self.scenario.sinks.push(Sink {
                name: "siren".into(),
                site: "home".into(),
                private: true,
                keyed: self.rng.chance(75),
                ..Sink::default()
            });
        }
    }

    fn services(&self) -> Vec<String> {
        let machines = self.scenario.targets.iter();
        machines.flat_map(services_of).collect()
    }

    fn service(&mut self) -> String {
        self.pick(&self.services())
    }

    /// Picks the end of a failure that begins at `from`. Half of them never end.
    fn repair(&mut self, from: Duration) -> Duration {
        if self.rng.chance(50) {
            FOREVER
        } else {
            from + self.millis(60_000, 400_000)
        }
    }

    /// Fails some services one after another, each for its own reason.
    fn coincidence(&mut self) {
        let mut from = self.millis(65_000, 150_000);

        for _ in 0..self.between(2, 4) {
            let service = self.service();
            let failure = self.pick(&FAILURES);
            let until = self.repair(from);
            self.add((from, until), failure, &service);

            let most = self.pick(&[10_000, 60_000, 120_000]);
            from += self.millis(0, most);
        }
    }

    /// Fails most machines at once. Those that come back take a while to boot, and some services stay down.
    fn power_cut(&mut self) {
        let from = self.millis(65_000, 150_000);
        let is_long = self.scenario.end > seconds(1_200) && self.rng.chance(70);
        let power = if is_long {
            from + self.millis(1_150_000, 1_700_000)
        } else {
            from + self.millis(40_000, 280_000)
        };
        let broken_percent = self.pick(&[0, 20, 50]);

        for machine in self.scenario.targets.clone() {
            if self.rng.chance(20) {
                continue;
            }

            let booted = power + self.millis(0, BOOT_MS);
            self.add((from, booted), Action::Drop, &format!("{}*", machine.name));

            for service in services_of(&machine) {
                if self.rng.below(100) < broken_percent {
                    let until = self.repair(booted);
                    self.add((booted, until), Action::Refuse, &service);
                }
            }
        }
    }

    /// Makes the service that is checked most often flap, and then fail for longer.
    fn rough_deploy(&mut self) {
        let machines = self.scenario.targets.iter();
        let machine = machines.min_by_key(|machine| machine.interval);
        let machine = machine.expect("there are at least two").clone();
        let service = format!("{}1", machine.name);
        let shortest = machine.interval * u32::from(machine.fall) + machine.timeout;
        let rest = machine.interval * u32::from(machine.rise + 1);

        let mut from = self.millis(20_000, 65_000);
        for _ in 0..self.between(3, 4) {
            let most = self.pick(&[5_000, 5_000, 150_000]);
            let until = from + shortest + self.millis(0, most);
            self.add((from, until), Action::Error, &service);

            from = until + rest + self.millis(0, 10_000);
        }

        let until = self.repair(from);
        self.add((from, until), Action::Refuse, &service);
    }

    /// Leaves some targets unchecked. When their checks resume, some of them are down.
    fn gap(&mut self) {
        let from = self.millis(65_000, 120_000);
        let until = from + self.millis(100_000, 300_000);
        let site = self.pick(&self.scenario.sites.clone()).name;
        let cause = self.pick(&[Action::Offline, Action::Offline, Action::Blackout]);
        self.add((from, until), cause, &site);

        for _ in 0..self.between(1, 3) {
            let service = self.service();
            let fails = until - self.millis(0, 100_000);
            let repaired = self.repair(until);
            self.add((fails, repaired), Action::Refuse, &service);
        }
    }

    /// Randomly acknowledges or silences a service.
    fn operator(&mut self) {
        if self.rng.chance(20) {
            let at = self.millis(120_000, 450_000);
            let service = self.service();
            self.add((at, at), Action::Acknowledge, &service);
        }

        if self.rng.chance(10) {
            let span = self.span();
            let service = self.service();
            self.add(span, Action::Silence, &service);
        }
    }

    /// Randomly interrupts nodes or the pager, often soon after a target has failed or recovered.
    fn sender_faults(&mut self) {
        let steps = self.scenario.steps.iter();
        let changes = steps.flat_map(|step| [step.at, step.until]);
        let mut changes = Vec::from_iter(changes.filter(|at| *at < self.scenario.end));
        changes.push(self.window.0);

        for _ in 0..self.pick(&[0, 0, 0, 1, 1, 2]) {
            let from = self.pick(&changes) + self.millis(0, 120_000);
            let most = self.pick(&[3_000, 10_000, 90_000]);
            let span = (from, from + self.millis(100, most));
            let node = self.node();

            match self.rng.below(8) {
                0..=2 => self.add(span, Action::Kill, &node),
                3 | 4 => self.add(span, Action::Stop, &node),
                5 => self.add(span, Action::Stall, &node),
                6 => self.add(span, Action::Partition, &node),
                _ => self.add(span, Action::SinkHang, "pager"),
            };
        }
    }
}

fn services_of(machine: &Target) -> impl Iterator<Item = String> + '_ {
    (1..=machine.count).map(|nth| format!("{}{nth}", machine.name))
}
