//! Draws the sites, nodes, targets and sinks of a scenario.

use base::Duration;

use super::{Draw, seconds};
use crate::scenario::{Access, Action, DownIf, Names, Node, Sink, Site, Target};

const SITES: [&str; 3] = ["cloud", "office", "home"];

impl Draw {
    /// Adds `count` nodes that share one network.
    pub(super) fn flat(&mut self, count: u64) {
        let node = |nth| Node {
            name: format!("n{nth}"),
            ..Node::default()
        };
        self.scenario.nodes = (1..=count).map(node).collect();
    }

    /// Adds nodes in up to three sites, and one more site that has only targets.
    pub(super) fn sites(&mut self, nodes: u64) {
        let count = self.between(1, nodes.min(3)) as usize;
        for (nth, name) in SITES[..count].iter().chain(&["hosting"]).enumerate() {
            let accesses = [
                Access::Open,
                Access::Open,
                Access::Open,
                Access::Nat,
                Access::NoUdp,
            ];
            let site = Site {
                name: (*name).into(),
                // Keep the first site open, because the nodes of other sites join through it. Keep the last
                // site open too, because it contains only targets.
                access: if nth == 0 || nth == count {
                    Access::Open
                } else {
                    self.pick(&accesses)
                },
                delay: Duration::from_millis(self.pick(&[1, 5, 20, 60])),
                loss: self.pick(&[0, 0, 0, 5]),
                kbits: self.pick(&[0, 0, 5_000, 50_000]),
                resets: false,
                resolver: false,
            };
            self.scenario.sites.push(site);
        }

        self.flat(nodes);
        let naming = self.rng.below(5);
        for nth in 0..nodes as usize {
            let own = SITES[..count].get(nth).copied();
            let site = own.unwrap_or_else(|| self.pick(&SITES[..count]));
            self.scenario.nodes[nth].site = site.into();
            self.scenario.nodes[nth].zone = match naming {
                0 => String::new(),
                // Give each cloud node its own availability zone. These zones share a site, so they fail
                // together.
                1 | 2 if site == SITES[0] => format!("{site}-{}", nth + 1),
                _ => site.into(),
            };
        }
    }

    pub(super) fn zones(&self) -> Vec<String> {
        let mut zones: Vec<String> = self
            .scenario
            .nodes
            .iter()
            .map(|it| it.zone.clone())
            .collect();
        zones.sort();
        zones.dedup();
        zones.retain(|zone| !zone.is_empty());
        zones
    }

    /// Adds up to four groups of up to 12 targets. The targets of a group share a site and their settings.
    pub(super) fn targets(&mut self, intervals_ms: &[u64]) {
        let has_locations = !self.zones().is_empty() && self.rng.chance(55);
        let [has_names, has_jobs, has_warnings, has_dependencies] =
            [25, 25, 20, 15].map(|it| self.rng.chance(it));

        let groups = self.between(1, 4) as usize;
        for name in &["web", "db", "api", "vm"][..groups] {
            let sites: Vec<String> = self
                .scenario
                .sites
                .iter()
                .map(|it| it.name.clone())
                .collect();
            let mut target = Target {
                name: (*name).into(),
                count: self.pick(&[1, 1, 1, 2, 3, 6, 12]),
                site: self.pick(&[&sites[..], &[String::new()]].concat()),
                interval: Duration::from_millis(self.pick(intervals_ms)),
                team: self.pick(&["pay", "web"]).into(),
                by_name: has_names && self.rng.chance(70),
                warn: has_warnings && self.rng.chance(70),
                ..Target::default()
            };
            if has_dependencies && *name != "web" {
                target.depends_on = "web1".into();
            }
            if has_locations && self.rng.chance(60) {
                self.locate(&mut target);
            }
            self.scenario.targets.push(target);
        }

        if has_jobs {
            self.job();
        }
    }

    /// Chooses the zones that check a target: either only the zones of its site, or each zone separately.
    fn locate(&mut self, target: &mut Target) {
        let own = self
            .scenario
            .nodes
            .iter()
            .filter(|it| it.site == target.site);
        let mut own: Vec<String> = own.map(|it| it.zone.clone()).collect();
        own.dedup();
        if !own.is_empty() && self.rng.chance(75) {
            target.from = own.into_iter().collect();
        } else {
            target.each = Some(self.pick(&[DownIf::Any, DownIf::Majority, DownIf::All]));
            target.from = if self.rng.chance(50) {
                Names::default()
            } else {
                self.zones().into_iter().collect()
            };
        }
    }

    fn job(&mut self) {
        let site = self.scenario.nodes[0].site.clone();
        let job = Target {
            name: "job".into(),
            count: self.pick(&[1, 2]),
            site: self.pick(&[site, String::new()]),
            every: seconds(self.pick(&[10, 20, 50])),
            cron: self.rng.chance(30),
            interval: seconds(1),
            fall: 2,
            rise: 1,
            team: "pay".into(),
            ..Target::default()
        };
        self.scenario.targets.push(job);
    }

    /// Returns a target with random settings and a short interval, for scenarios that last a few minutes.
    pub(super) fn small_target(&mut self, name: &str) -> Target {
        let interval = self.pick(&[500, 1_000, 1_000, 2_000]);
        let fall = self.pick(&[1, 2, 2, 3, 3]);
        Target {
            name: name.into(),
            interval: Duration::from_millis(interval),
            timeout: Duration::from_millis(self.pick(&[200, 300, 400])),
            fall,
            of: if self.rng.chance(10) { fall + 2 } else { 0 },
            rise: self.pick(&[1, 2]),
            confirm: self.pick(&[0, 1, 2, 2]),
            team: self.pick(&["pay", "web"]).into(),
            ..Target::default()
        }
    }

    /// Adds between three and `most` targets, each with its own settings.
    pub(super) fn small_targets(&mut self, most: u64) {
        let count = self.between(3, most);
        let dependent = self.pick(&[0, 0, 0, 50, 100]);
        for nth in 1..=count {
            let mut target = self.small_target(&format!("t{nth}"));
            target.local = self.scenario.nodes.len() == 1 && self.rng.chance(20);
            if self.rng.below(100) < dependent {
                target.depends_on = format!("t{}", self.between(1, count)).as_str().into();
            }
            self.scenario.targets.push(target);
        }
        if self.rng.chance(30) {
            self.job();
        }
    }

    /// Adds a webhook. Randomly also adds a team's pager, a site's mail server and a dead man's switch.
    pub(super) fn sinks(&mut self) {
        let named = |name: &str| Sink {
            name: name.into(),
            ..Sink::default()
        };
        let node = self.pick(&self.scenario.nodes.clone());
        let after = seconds(self.pick(&[0, 0, 0, 20]));
        let pager = Sink {
            team: "pay".into(),
            keyed: true,
            after,
            ..named("pager")
        };
        let mail = Sink {
            site: node.site,
            private: true,
            ..named("mail")
        };
        let switch = Sink {
            alive: true,
            ..named("switch")
        };

        self.scenario.sinks.push(named("hook"));
        for (chance, sink) in [(50, pager), (25, mail), (50, switch)] {
            if self.rng.chance(chance) {
                self.scenario.sinks.push(sink);
            }
        }
    }

    /// Randomly adds a target or a short restart that must change no other notification.
    pub(super) fn unrelated_change(&mut self) {
        let zones = self.zones();
        let node = self.node();
        match self.rng.below(8) {
            0 => {
                let from = if zones.is_empty() {
                    Names::default()
                } else {
                    self.pick(&zones).as_str().into()
                };
                let name = "unrelated".into();
                self.scenario.targets.push(Target {
                    name,
                    from,
                    unrelated: true,
                    ..Target::default()
                });
            }
            1 => {
                let at = self.span().0 + seconds(40);
                let action = self.pick(&[Action::Kill, Action::Stop]);
                let until = at + self.millis(100, 10_000);
                self.add((at, until), action, &node).unrelated = true;
            }
            _ => {}
        }
    }
}
