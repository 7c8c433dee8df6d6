//! `roundsman simulate`: builds a scenario from a user's description, runs it and measures it.
//!
//! This module does not know the command line, or how the results are printed.

mod measure;

use std::sync::Arc;

use base::{Duration, Rng, Time};
use health::{DefinitionError, Rule};
use world::Host;

use crate::checkers::{recovery_time, verdict_time};
use crate::cluster::up_to;
use crate::scenario::{
    Action, Detail, DownIf, FOREVER, Names, Node, Scenario, Sink, Site, Step, Target,
};
pub use measure::{Bounds, Fate, Forecast, Gap, Healed, Share, Spread, Summary};

/// The warm-up time. The first outage begins no earlier than this time plus one interval and one timeout.
const START: Duration = Duration::from_secs(10);
/// How long the run continues after the deadline by which the nodes must show the last recovery.
const MARGIN: Duration = Duration::from_secs(5);

/// A simulated cluster and its faults. Nodes and targets have numbered names, such as `n1` and `t1`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Simulation {
    /// The number of nodes; 1 to [`Self::NODES_MAX`], default 5.
    pub nodes: u32,
    /// The number of targets, which are in every node's config file; default 100.
    pub targets: u32,
    /// The length of the run; default ten minutes.
    pub span: Duration,
    /// The source of all randomness; default 1.
    pub seed: u64,
    /// The packet loss between nodes, in thousandths. With zones, only packets between zones are lost.
    pub loss: u64,
    /// Processes that are killed, earliest first.
    pub kills: Vec<Kill>,
    /// Partitions, earliest first. They do not overlap.
    pub partitions: Vec<Partition>,
    /// The number of targets that have one outage. With `None`, a fifth of the targets have one, provided
    /// that the run is long enough for an outage and its recovery.
    pub outages: Option<u32>,
    /// Every target's interval; default 10 s.
    pub interval: Duration,
    /// Every target's retry interval; by default, targets are not retried.
    pub retry_interval: Option<Duration>,
    /// Every target's timeout; default 2 s.
    pub timeout: Duration,
    /// Every target's `fall` and `rise`.
    pub rule: Rule,
    /// The number of other nodes that vote on a target's failure (the `confirm` setting); default 2.
    pub confirm: u8,
    /// If set, each zone is simulated as a separate network site, and alerts go to one sink.
    pub zones: Option<Zones>,
    /// A bug that is planted in every node.
    pub defect: Option<health::Defect>,
}

/// An event in which a node's process is killed. The node keeps its disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Kill {
    pub host: Host,
    pub at: Time,
    /// The time at which the process is restarted; `None` if it stays stopped.
    pub returns: Option<Time>,
}

/// A network partition. No packets pass between its sides, but every node can reach every target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Partition {
    /// The nodes on each side. There are at least two sides, and every node is on one of them.
    pub sides: Vec<Vec<Host>>,
    pub from: Time,
    pub until: Time,
}

/// The zones of a simulation. Each zone is a separate network site.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Zones {
    pub of_node: Vec<Arc<str>>,
    /// The round-trip time between zones.
    pub rtt: Duration,
    /// The zones that check the targets; empty for all zones.
    pub from: Vec<Arc<str>>,
    /// If set, each zone of `from` checks every target, and this rule decides when a target is down. Half of
    /// the outages then affect only one zone.
    pub each: Option<DownIf>,
    /// Zones that lose their uplink, with the start and the end.
    pub disconnects: Vec<(Arc<str>, Time, Time)>,
}

impl Zones {
    /// The distinct zone names, sorted.
    fn names(&self) -> Vec<Arc<str>> {
        health::Locations::zones(self.of_node.iter().cloned()).to_vec()
    }

    /// The zones that check the targets separately from each other; empty unless `each` is set.
    #[must_use]
    pub fn checking(&self) -> Vec<Arc<str>> {
        let is_listed = |zone: &Arc<str>| {
            self.each.is_some() && (self.from.is_empty() || self.from.contains(zone))
        };
        self.names().into_iter().filter(is_listed).collect()
    }
}

impl Default for Simulation {
    fn default() -> Self {
        Self {
            nodes: 5,
            targets: 100,
            span: Duration::from_mins(10),
            seed: 1,
            loss: 0,
            kills: Vec::new(),
            partitions: Vec::new(),
            outages: None,
            interval: Duration::from_secs(10),
            retry_interval: None,
            timeout: Duration::from_secs(2),
            rule: Rule::default(),
            confirm: 2,
            zones: None,
            defect: None,
        }
    }
}

fn node_name(host: Host) -> String {
    format!("n{}", host.0 + 1)
}

fn span(from: Time, until: Time) -> (Duration, Duration) {
    (from.since(Time::ZERO), until.since(Time::ZERO))
}

impl Simulation {
    pub const NODES_MAX: u32 = 200;
    /// The maximum of `nodes * targets`. The product matters because each node has a row for each target.
    pub const ROWS_MAX: u64 = 1_000_000;

    /// Gives the same result on every machine.
    #[must_use]
    pub fn run(&self) -> Forecast {
        measure::forecast(
            self,
            &crate::run(&self.scenario(), self.defect.map(crate::Defect::Node)),
        )
    }

    /// Checks that the targets' settings would be valid in a config file.
    pub fn check(&self) -> Result<(), DefinitionError> {
        crate::definition(&"t1".into(), &self.target(), 0).check()
    }

    /// The shortest run in which a target can fail and recover.
    #[must_use]
    pub fn least_span_of_outages(&self) -> Duration {
        START
            + self.interval
            + self.timeout
            + self.least_outage()
            + recovery_time(&self.target())
            + MARGIN
    }

    /// How many targets fail during the run.
    #[must_use]
    pub fn outages(&self) -> u32 {
        let is_long_enough = self.span >= self.least_span_of_outages();
        self.outages
            .unwrap_or(self.targets.div_ceil(5) * u32::from(is_long_enough))
    }

    /// The most retries that one target needs for its outage and its recovery.
    fn retries_per_outage(&self) -> u64 {
        let retries = u64::from(self.rule.fall - 1) + u64::from(self.rule.rise - 1);
        self.retry_interval.map_or(0, |_| retries)
    }

    fn least_outage(&self) -> Duration {
        verdict_time(&self.target()) + self.interval + Duration::from_secs(10)
    }

    fn target(&self) -> Target {
        Target {
            name: "t".into(),
            count: self.targets,
            interval: self.interval,
            retry: self.retry_interval,
            timeout: self.timeout,
            fall: self.rule.fall,
            of: self.rule.of,
            rise: self.rule.rise,
            confirm: self.confirm,
            from: self.zones.iter().flat_map(|it| &it.from).collect(),
            each: self.zones.as_ref().and_then(|it| it.each),
            ..Target::default()
        }
    }

    fn scenario(&self) -> Scenario {
        let zones = self.zones.clone().unwrap_or_default();
        let node = |host: Host| {
            let zone = zones
                .of_node
                .get(host.index())
                .map(ToString::to_string)
                .unwrap_or_default();
            Node {
                name: node_name(host),
                site: zone.clone(),
                zone,
                ..Node::default()
            }
        };
        let site = |zone: Arc<str>| Site {
            name: zone.to_string(),
            delay: zones.rtt / 4,
            loss: self.loss.div_ceil(2),
            ..Site::default()
        };
        let disconnects = zones
            .disconnects
            .iter()
            .map(|it| Step::new(span(it.1, it.2), Action::Offline, &it.0));

        Scenario {
            seed: self.seed,
            end: self.span,
            detail: Detail::Api,
            sites: zones.names().into_iter().map(site).collect(),
            nodes: (0..self.nodes).map(Host).map(node).collect(),
            targets: (self.targets > 0)
                .then(|| self.target())
                .into_iter()
                .collect(),
            // Always add a sink, because the nodes test their uplink against it. Without zones, make the sink
            // a dead man's switch (`alive`), which receives no alerts.
            sinks: vec![Sink {
                name: "sink".into(),
                alive: self.zones.is_none(),
                ..Sink::default()
            }],
            steps: self
                .faults()
                .into_iter()
                .chain(disconnects)
                .chain(self.draw_outages(&zones))
                .collect(),
            ..Scenario::default()
        }
    }

    fn faults(&self) -> Vec<Step> {
        let mut steps = Vec::new();
        let always = (Duration::ZERO, FOREVER);
        match self.loss {
            0 => {}
            _ if self.zones.is_some() => {}
            1_000 => steps.extend(
                (0..self.nodes)
                    .map(|it| Step::new(always, Action::Partition, &node_name(Host(it)))),
            ),
            permille => steps.push(Step {
                permille,
                ..Step::new(always, Action::Lose, "*")
            }),
        }

        for kill in &self.kills {
            let span = span(kill.at, kill.returns.unwrap_or(Time::ZERO + FOREVER));
            steps.push(Step::new(span, Action::Kill, &node_name(kill.host)));
        }

        for (partition, side) in self
            .partitions
            .iter()
            .flat_map(|it| it.sides.iter().map(move |side| (it, side)))
        {
            let side: Names = side.iter().copied().map(node_name).collect();
            steps.push(Step::new(
                span(partition.from, partition.until),
                Action::Partition,
                &side.0,
            ));
        }
        steps
    }

    /// Picks random targets and makes each fail once, for long enough that every node must show the outage.
    fn draw_outages(&self, zones: &Zones) -> Vec<Step> {
        let rng = &mut Rng::new(self.seed ^ 0x0f0_7ece);
        let checking = zones.checking();
        let slack = self.span.saturating_sub(self.least_span_of_outages());
        let mut healthy: Vec<u32> = (1..=self.targets).collect();

        let outage = |nth: usize| {
            let target = healthy.swap_remove(rng.below(healthy.len() as u64) as usize);
            let delay = up_to(rng, slack);
            let at = START + self.interval + self.timeout + delay;
            let until =
                at + self.least_outage() + up_to(rng, (self.interval * 2).min(slack - delay));
            let action = [Action::Refuse, Action::Drop, Action::Error][rng.below(3) as usize];

            let zone = checking
                .get(nth / 2 % checking.len().max(1))
                .filter(|_| nth.is_multiple_of(2));
            let nodes = (0..)
                .map(Host)
                .zip(&zones.of_node)
                .filter(|it| Some(it.1) == zone);
            Step {
                by: nodes.map(|it| node_name(it.0)).collect(),
                ..Step::new((at, until), action, &format!("t{target}"))
            }
        };
        (0..self.outages() as usize).map(outage).collect()
    }
}
