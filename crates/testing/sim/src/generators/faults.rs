//! Draws faults, outages and operators' actions. Faults that occur together in practice are drawn together.

use base::Duration;

use super::{Draw, seconds};
use crate::scenario::{Action, FOREVER, Names, Subject, Target};

/// A kind of event, such as a power cut, which may consist of several scenario steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Family {
    Blackout,
    Uplink,
    Sleep,
    /// After a power cut, the nodes of a site start before the site's name server does.
    PowerReturns,
    Congestion,
    NatFlush,
    Crash,
    Restart,
    LostDisk,
    Stall,
    Resources,
    Clock,
    Partition,
    OneWay,
    BadLinks,
    Move,
    Join,
    Retire,
    RollingRestart,
    Reload,
    Rollout,
    Write,
    Pause,
    Silence,
    Sink,
}

pub(super) const OF_SITES: &[Family] = &[
    Family::Blackout,
    Family::Blackout,
    Family::Uplink,
    Family::Uplink,
    Family::Sleep,
    Family::PowerReturns,
    Family::Congestion,
    Family::NatFlush,
    Family::Partition,
];
pub(super) const OF_NODES: &[Family] = &[
    Family::Crash,
    Family::Crash,
    Family::Restart,
    Family::LostDisk,
    Family::Stall,
    Family::Resources,
    Family::Clock,
    Family::Sink,
];
pub(super) const OF_LINKS: &[Family] = &[
    Family::Partition,
    Family::Partition,
    Family::OneWay,
    Family::BadLinks,
    Family::Move,
];
pub(super) const OF_OPERATORS: &[Family] = &[
    Family::Join,
    Family::Retire,
    Family::RollingRestart,
    Family::Reload,
    Family::Rollout,
    Family::Write,
    Family::Pause,
    Family::Silence,
];

impl Draw {
    pub(super) fn node(&mut self) -> String {
        format!("n{}", self.between(1, self.scenario.nodes.len() as u64))
    }

    /// Picks a random set of nodes. The set is never empty, and in a cluster it never contains all nodes.
    fn nodes(&mut self) -> Names {
        let count = self.scenario.nodes.len();
        let chosen: Vec<String> = (1..=count)
            .filter(|_| self.rng.chance(40))
            .map(|nth| format!("n{nth}"))
            .collect();
        if chosen.is_empty() || chosen.len() == count {
            self.node().as_str().into()
        } else {
            chosen.into_iter().collect()
        }
    }

    /// Picks a random site. Sites with nodes are more likely to be picked.
    fn site(&mut self) -> String {
        let of_nodes = self.scenario.nodes.iter().map(|it| &it.site);
        let sites: Vec<String> = of_nodes
            .chain(self.scenario.sites.iter().map(|it| &it.name))
            .cloned()
            .collect();
        self.pick(&sites)
    }

    /// Picks a target entry of the config file. Also returns a name that selects one or all of its targets.
    pub(super) fn target(&mut self) -> (Target, String) {
        let entries = self
            .scenario
            .targets
            .iter()
            .filter(|it| !it.api && it.edition == 0);
        let entry = self.pick(&entries.cloned().collect::<Vec<_>>());
        let name = match entry.count {
            0 => entry.name.clone(),
            count if count > 1 && self.rng.chance(50) => format!("{}*", entry.name),
            count => format!("{}{}", entry.name, self.between(1, count.into())),
        };
        (entry, name)
    }

    /// Adds `count` random events. Most scenarios use only one to three kinds of event from `families`.
    pub(super) fn faults(&mut self, families: &[&[Family]], count: u64) {
        let families = families.concat();
        let kinds = self.pick(&[1, 2, 3, 30]);
        let chosen: Vec<Family> = (0..kinds).map(|_| self.pick(&families)).collect();
        for _ in 0..count {
            let family = self.pick(&chosen);
            let span = self.span();
            self.infrastructure(family, span);
            self.operation(family, span);
        }
        self.scenario
            .steps
            .retain(|it| it.action.subject() != Subject::Site || !it.on.is_empty());
    }

    fn infrastructure(&mut self, family: Family, span @ (at, until): (Duration, Duration)) {
        let node = self.node();
        let site = self.site();
        let others = self.nodes();
        let is_cluster = self.scenario.nodes.len() > 1;
        let instant = (at, at);

        match family {
            Family::Blackout => _ = self.add(span, Action::Blackout, &site),
            Family::Uplink => _ = self.add(span, Action::Offline, &site),
            Family::NatFlush => _ = self.add(instant, Action::Flush, &site),
            Family::Congestion => self.add(span, Action::Congest, &site).permille = 700,
            Family::Sleep => {
                // When a laptop wakes up, its processes resume a few seconds before its network does.
                let laptop = self.pick(&self.scenario.nodes.clone());
                let is_alone = self
                    .scenario
                    .nodes
                    .iter()
                    .filter(|it| it.site == laptop.site)
                    .count()
                    == 1;
                let online_at = until + self.millis(1_000, 8_000);
                self.add(span, Action::Stall, &laptop.name);
                if is_alone {
                    self.add((at, online_at), Action::Offline, &laptop.site);
                } else {
                    self.add((at, online_at), Action::Partition, &laptop.name);
                }
            }
            Family::PowerReturns => {
                let returns_at = at + self.millis(3_000, 20_000);
                let delay = self.millis(5_000, 30_000);
                self.add((at, returns_at), Action::Blackout, &site);
                self.add((at, returns_at + delay), Action::NoDns, &site);
            }
            Family::Crash if self.rng.chance(15) => {
                _ = self.add((at, until.min(at + seconds(10))), Action::Kill, "*")
            }
            Family::Crash => _ = self.add(span, Action::Kill, &node),
            Family::Restart => _ = self.add((at, until.min(at + seconds(8))), Action::Stop, &node),
            Family::LostDisk if self.rng.chance(70) => _ = self.add(span, Action::Wipe, &node),
            Family::LostDisk => {
                self.add((at / 2, at / 2), Action::Backup, &node);
                self.add(span, Action::Restore, &node);
            }
            Family::Stall => _ = self.add(span, Action::Stall, &node),
            Family::Resources => {
                let kinds = [
                    Action::Starve,
                    Action::SlowDisk,
                    Action::FullDisk,
                    Action::NoDescriptors,
                    Action::Overload,
                ];
                let action = self.pick(&kinds);
                let delay = self.millis(50, 3_000);
                self.add(span, action, &node).delay = delay * u32::from(action == Action::SlowDisk);
            }
            Family::Clock => {
                let action = self.pick(&[Action::Ahead, Action::Behind]);
                let offset = self.pick(&[350, 1_500, 3_600_000, 2_592_000_000]);
                self.add(span, action, &node).delay = Duration::from_millis(offset);
            }
            Family::Partition if is_cluster => _ = self.add(span, Action::Partition, &others.0),
            Family::OneWay => self.add(span, Action::Cut, &node).by = others,
            Family::BadLinks => {
                let action = self.pick(&[Action::Lose, Action::Delay, Action::Duplicate]);
                let permille = self.between(1, 200);
                let on = self.pick(&["*", &node]).to_owned();
                let delay = self.millis(10, 1_000);
                let step = self.add(span, action, &on);
                (step.permille, step.delay) =
                    (permille, delay * u32::from(action == Action::Delay));
            }
            // Never give the first node (`n1`) a new address. A node that has moved and lost its disk can
            // rejoin only through `n1`.
            Family::Move if node != "n1" => {
                self.add(span, Action::Kill, &node);
                self.add(instant, Action::Move, &node);
            }
            Family::Sink => self.sink_fault(span, others),
            _ => {}
        }
    }

    /// Randomly adds a lasting fault of a node's disk, discovery list, secret file or config file.
    pub(super) fn own_fault(&mut self) {
        use Action::{BadList, BadReload, FullDisk, LostSecret};
        if self.rng.chance(20) {
            let span = self.span();
            let node = self.node();
            let action = self.pick(&[FullDisk, BadList, LostSecret, BadReload]);
            let on = self.pick(&[&node, &node, "*"]);
            self.add(span, action, on);
        }
    }

    fn sink_fault(&mut self, span: (Duration, Duration), nodes: Names) {
        use Action::{
            LoseResponses, RejectProblems, RejectRecoveries, RespondLate, SinkDown, SinkHang,
            Throttle,
        };
        let action = self.pick(&[
            SinkDown,
            SinkDown,
            SinkHang,
            LoseResponses,
            RespondLate,
            Throttle,
            RejectProblems,
            RejectRecoveries,
        ]);
        let sink = self.pick(&["hook", "pager", "*"]);
        let target = self.target().1;
        let is_firewall = self.rng.chance(50);
        let delay = Duration::from_millis(self.pick(&[0, 50, 10_000]));

        let step = self.add(span, action, sink);
        match action {
            SinkDown if is_firewall => (step.by, step.until) = (nodes, FOREVER),
            RejectProblems | RejectRecoveries => {
                (step.targets, step.delay, step.until) = (Names(target), delay, FOREVER)
            }
            _ => {}
        }
    }

    fn operation(&mut self, family: Family, span @ (at, until): (Duration, Duration)) {
        let node = self.node();
        let (_, target) = self.target();
        let count = self.scenario.nodes.len() as u32;
        let has = |draw: &Self, action| draw.scenario.steps.iter().any(|it| it.action == action);

        match family {
            Family::Pause => _ = self.add(span, Action::Pause, &target),
            Family::Silence => _ = self.add(span, Action::Silence, &target),
            Family::Join if node != "n1" => _ = self.add((Duration::ZERO, at), Action::Kill, &node),
            Family::Retire if node != "n1" && !has(self, Action::Forget) => {
                self.add((at, FOREVER), Action::Kill, &node);
                self.add(
                    (until + seconds(15), until + seconds(15)),
                    Action::Forget,
                    &node,
                );
            }
            Family::RollingRestart => {
                for nth in 1..=count {
                    let at = at + (until - at) * nth / count;
                    self.add((at, at), Action::Stop, &format!("n{nth}"));
                }
            }
            Family::Reload => {
                let (targets, edition) = self.edit();
                let everywhere = self.rng.chance(50);
                let step = self.add(
                    (at, at),
                    Action::Reload,
                    if everywhere { "*" } else { &node },
                );
                (step.targets, step.edition) = (targets, edition);
            }
            Family::Rollout => {
                let (targets, edition) = self.edit();
                for nth in 1..=count {
                    let at = at + (until - at) * nth / count;
                    let node = format!("n{nth}");
                    let step = self.add((at, at), Action::Deploy, &node);
                    (step.targets, step.edition) = (targets.clone(), edition);
                    self.add((at, at), Action::Stop, &node);
                }
            }
            Family::Write => (0..self.between(1, 12)).for_each(|_| self.write()),
            _ => {}
        }
    }

    /// Draws a new version of the config file: one entry changes, and perhaps another is removed or added.
    fn edit(&mut self) -> (Names, u32) {
        self.edition += 1;
        let mut changed = self.target().0;
        let edition = self.edition;
        (changed.edition, changed.rise) = (edition, 1 + edition as u16 % 2);
        if !changed.is_job() {
            changed.interval *= self.pick(&[1, 2]);
        }

        let added = Target {
            edition,
            ..self.small_target(&format!("added{edition}"))
        };
        let removed = self.target().0.name;
        let removed = self.rng.chance(40).then_some(removed);
        let is_added = self.rng.chance(40);
        self.scenario
            .targets
            .extend([changed].into_iter().chain(is_added.then_some(added)));

        let kept = self
            .scenario
            .targets
            .iter()
            .filter(|it| !it.api && Some(&it.name) != removed.as_ref());
        let mut names: Vec<String> = kept
            .map(|it| it.name.clone() + if it.count > 0 { "*" } else { "" })
            .collect();
        names.sort();
        names.dedup();
        (names.into_iter().collect(), edition)
    }

    /// Creates, replaces or deletes one of three targets through the API.
    fn write(&mut self) {
        let at = self.span().0;
        let name = format!("api-{}", self.between(1, 3));
        if self.scenario.targets.iter().all(|it| it.name != name) {
            let target = Target {
                api: true,
                ..self.small_target(&name)
            };
            self.scenario.targets.push(target);
        }
        self.edition += 1;
        let edition = self.edition;
        let is_put = self.rng.chance(70);
        let action = if is_put { Action::Put } else { Action::Delete };
        self.add((at, at), action, &name).edition = edition * u32::from(is_put);
    }

    /// Adds `count` outages of targets. An outage may be visible to only some nodes, and may never end.
    pub(super) fn outages(&mut self, count: u64) {
        let is_regional = self.scenario.nodes.len() > 1 && self.rng.chance(50);
        for _ in 0..count {
            let (entry, name) = self.target();
            let (at, until) = self.span();
            let until = if self.rng.chance(8) { FOREVER } else { until };

            let action = match () {
                () if entry.is_job() => self.pick(&[Action::Drop, Action::Error]),
                () if entry.warn && self.rng.chance(60) => {
                    self.pick(&[Action::Slow, Action::Expiring])
                }
                () => self.pick(&[
                    Action::Refuse,
                    Action::Refuse,
                    Action::Drop,
                    Action::Drop,
                    Action::Hang,
                    Action::Error,
                ]),
            };

            let zone = self.pick(&self.scenario.nodes.clone()).zone;
            let in_zone = self
                .scenario
                .nodes
                .iter()
                .filter(|it| it.zone == zone)
                .map(|it| &it.name)
                .collect();
            let by = match () {
                () if entry.is_job()
                    || action >= Action::Slow
                    || !is_regional
                    || self.rng.chance(60) =>
                {
                    Names::default()
                }
                () if entry.each.is_some() => in_zone,
                () => self.node().as_str().into(),
            };

            self.add((at, until), action, &name).by = by;
        }
    }
}
