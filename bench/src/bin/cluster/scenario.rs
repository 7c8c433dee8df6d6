//! What is run: cluster sizes, phases and presets, and the nodes' config.

use std::fmt::{self, Write};
use std::net::SocketAddr;

use clap::{Args, ValueEnum, value_parser};
use roundsman_bench::wire::{TARGET_PORT, address, is_in_tenths};

use crate::api::TOKEN;

/// The share of the targets that fails in an outage.
pub(crate) const FAILING_TENTHS: u32 = 3;
/// The `fall` of runs with `--retry-interval`. With the usual 1, there would be nothing to retry.
const FALL_WITH_RETRIES: u16 = 3;
/// A target's name is this prefix and its index.
pub(crate) const TARGET_PREFIX: &str = "host-";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Phase {
    /// Start all nodes; always runs first
    #[default]
    Cold,
    /// Change nothing
    Steady,
    /// Request the first page of the web UI and /metrics once
    Reads,
    /// Change one target and reload one node
    Reload,
    /// 30% of the targets respond with 503, and then recover
    Outage,
    #[value(skip)]
    Recovery,
    /// Add a node; skipped for a single node
    Join,
    /// Send SIGKILL to the newest node; skipped for a single node
    Kill,
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Preset {
    /// 100,000 targets on 1, 3 and 6 nodes
    Idle,
    /// 100,000 targets on 3 and 6 nodes while all cores are busy
    Busy,
    /// 10,000 targets from one zone and from three
    Zones,
    /// An outage of 50,000 targets with one sink, and with 20 filtered ones
    Sinks,
    /// 1,000,000 targets on 1 and 3 nodes, checked every 5 minutes
    Million,
}

/// The options that select scenarios.
#[derive(Debug, Args)]
pub(crate) struct Selection {
    /// Predefined runs
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "idle,busy,zones,sinks,million"
    )]
    #[arg(conflicts_with_all = ["targets", "nodes", "interval", "zones", "sinks", "phases", "busy"])]
    preset: Vec<Preset>,
    /// Number of targets; replaces the presets
    #[arg(long, value_parser = value_parser!(u32).range(1..=10_000_000))]
    targets: Option<u32>,
    /// Numbers of nodes, one run each; ratios are relative to the run with one node
    #[arg(long, requires = "targets", value_delimiter = ',', default_value = "1,3", value_parser = value_parser!(u16).range(1..=50))]
    nodes: Vec<u16>,
    /// Check interval
    #[arg(long, requires = "targets", value_name = "SECONDS", default_value_t = 60, value_parser = value_parser!(u32).range(1..=86_400))]
    interval: u32,
    /// Spread the nodes over up to this many zones, and check every target from each
    #[arg(long, requires = "targets", default_value_t = 0)]
    zones: u16,
    /// Numbers of sinks, one run each; several sinks divide the targets by their filters
    #[arg(long, requires = "targets", value_delimiter = ',', default_value = "1", value_parser = value_parser!(u16).range(1..=100))]
    sinks: Vec<u16>,
    /// Phases, in order
    #[arg(long, requires = "targets", value_delimiter = ',', default_values_t = ALL_PHASES)]
    phases: Vec<Phase>,
    /// Keep all cores busy with other threads
    #[arg(long, requires = "targets")]
    busy: bool,
    /// Retry failed checks after this time, with `fall: 3`; the baseline gets only the `fall`
    #[arg(long, value_name = "SECONDS", value_parser = value_parser!(u32).range(1..=86_400))]
    retry_interval: Option<u32>,
}

const ALL_PHASES: [Phase; 6] = [
    Phase::Steady,
    Phase::Reads,
    Phase::Reload,
    Phase::Outage,
    Phase::Join,
    Phase::Kill,
];

impl Selection {
    pub(crate) fn scenarios(&self) -> Vec<Scenario> {
        let mut scenarios = self.scenarios_without_retries();
        if self.retry_interval.is_some() {
            for scenario in &mut scenarios {
                scenario.fall = FALL_WITH_RETRIES;
                scenario.retry_interval_s = self.retry_interval;
            }
        }
        scenarios
    }

    fn scenarios_without_retries(&self) -> Vec<Scenario> {
        let Some(targets) = self.targets else {
            return self.preset.iter().flat_map(Preset::scenarios).collect();
        };
        let scenario = |nodes: u16, sinks: u16| Scenario {
            sinks,
            zones: self.zones.min(nodes),
            is_busy: self.busy,
            ..Scenario::new(targets, nodes, self.interval, &self.phases)
        };
        let with_each_sinks = |&nodes| self.sinks.iter().map(move |&sinks| scenario(nodes, sinks));
        self.nodes.iter().flat_map(with_each_sinks).collect()
    }
}

impl Preset {
    fn scenarios(&self) -> Vec<Scenario> {
        use Phase::{Join, Kill, Outage, Reads, Reload, Steady};
        let idle = |nodes| Scenario::new(100_000, nodes, 60, &ALL_PHASES);
        let busy = |nodes| Scenario {
            is_busy: true,
            ..Scenario::new(100_000, nodes, 60, &[Reload, Outage, Join])
        };
        let zones = |zones| Scenario {
            zones,
            ..Scenario::new(10_000, zones, 60, &[Steady])
        };
        let sinks = |sinks| Scenario {
            sinks,
            ..Scenario::new(50_000, 1, 60, &[Outage])
        };
        let million = |nodes| {
            let phases = [Steady, Reads, Reload, Kill, Join];
            Scenario::new(1_000_000, nodes, 300, &phases)
        };
        match self {
            Self::Idle => [1, 3, 6].map(idle).into(),
            Self::Busy => [3, 6].map(busy).into(),
            Self::Zones => [1, 3].map(zones).into(),
            Self::Sinks => [1, 20].map(sinks).into(),
            Self::Million => [1, 3].map(million).into(),
        }
    }
}

/// One cluster and what happens to it.
#[derive(Clone, Debug)]
pub(crate) struct Scenario {
    pub(crate) targets: u32,
    pub(crate) nodes: u16,
    pub(crate) interval_s: u32,
    pub(crate) retry_interval_s: Option<u32>,
    pub(crate) fall: u16,
    pub(crate) sinks: u16,
    /// Zero if zones are not used.
    pub(crate) zones: u16,
    pub(crate) is_busy: bool,
    /// Whether the nodes run the program of `--baseline`.
    pub(crate) is_baseline: bool,
    pub(crate) phases: Vec<Phase>,
}

impl Scenario {
    pub(crate) fn new(targets: u32, nodes: u16, interval_s: u32, requested: &[Phase]) -> Self {
        let (mut phases, mut running) = (vec![Phase::Cold], nodes);
        for &phase in requested {
            match phase {
                Phase::Cold => continue,
                Phase::Join if nodes == 1 => continue,
                Phase::Kill if running == 1 => continue,
                Phase::Join => running += 1,
                Phase::Kill => running -= 1,
                _ => {}
            }
            phases.push(phase);
            phases.extend((phase == Phase::Outage).then_some(Phase::Recovery));
        }
        Self {
            targets,
            nodes,
            interval_s,
            retry_interval_s: None,
            fall: 1,
            sinks: 1,
            zones: 0,
            is_busy: false,
            is_baseline: false,
            phases,
        }
    }

    /// Whether the nodes open a cluster port. A single node without zones is standalone.
    pub(crate) fn is_clustered(&self) -> bool {
        self.nodes > 1 || self.zones > 0
    }

    /// The number of targets that fail in an outage.
    pub(crate) fn failing(&self) -> u32 {
        let failing = (0..self.targets).filter(|&index| is_in_tenths(index, FAILING_TENTHS));
        failing.count() as u32
    }

    /// The `match` of a sink. Each of the 100 groups goes to one sink.
    fn filter(&self, sink: u16) -> String {
        if self.sinks == 1 {
            return String::new();
        }
        // The last digit decides whether a group fails, so swap the digits to involve every sink.
        let groups = (0..100).filter(|group| (group % 10 * 10 + group / 10) % self.sinks == sink);
        let groups = Vec::from_iter(groups.map(|group| format!("g{group}")));
        format!(", match: {{ group: [{}] }}", groups.join(", "))
    }

    /// The config file of all nodes. Only the first target depends on `revision`.
    pub(crate) fn config(&self, webhook: SocketAddr, revision: u32) -> String {
        let (interval, timeout) = (self.interval_s, self.interval_s.min(5));
        let zones: Vec<String> = (0..self.zones).map(|zone| format!("z{zone}")).collect();
        let from = match self.zones {
            0 => String::new(),
            1 => ", from: [z0]".to_owned(),
            _ => format!(", from: {{ each: [{}] }}", zones.join(", ")),
        };
        let fall = self.fall;
        let retries = match self.retry_interval_s {
            Some(seconds) => format!(", retry_interval: {seconds}s"),
            None => String::new(),
        };
        let mut text = format!(
            "api: {{ token: {TOKEN} }}
defaults: {{ interval: {interval}s, timeout: {timeout}s, fall: {fall}, rise: 1{retries}{from} }}
alerts:
"
        );
        for sink in 0..self.sinks {
            let filter = self.filter(sink);
            let _ = writeln!(
                text,
                "- {{ name: hook{sink}, webhook: 'http://{webhook}/'{filter} }}"
            );
        }
        if self.zones > 0 {
            text += "node: { zone: '${ZONE}' }\n";
        }
        if self.is_clustered() {
            text += "cluster: { key_file: cluster.key }\n";
        }
        text += "targets:\n";
        for index in 0..self.targets {
            let team = match index {
                0 => revision_label(revision),
                _ => format!("t{}", index % 20),
            };
            let (name, host, group) = (target_name(index), address(index), index % 100);
            let _ = writeln!(
                text,
                "- {{ name: {name}, http: 'http://{host}:{TARGET_PORT}/health', group: g{group}, labels: {{ team: {team} }} }}"
            );
        }
        text
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let plural = |count: u16| if count == 1 { "" } else { "s" };
        write!(f, "{} targets every {} s", self.targets, self.interval_s)?;
        write!(f, ", {} node{}", self.nodes, plural(self.nodes))?;
        if self.zones > 0 {
            write!(f, ", {} zone{}", self.zones, plural(self.zones))?;
        }
        if self.sinks > 1 {
            write!(f, ", {} sinks", self.sinks)?;
        }
        if self.fall > 1 {
            write!(f, ", fall {}", self.fall)?;
        }
        if let Some(seconds) = self.retry_interval_s {
            write!(f, ", retries after {seconds} s")?;
        }
        f.write_str(if self.is_busy { ", busy" } else { "" })?;
        f.write_str(if self.is_baseline { ", baseline" } else { "" })
    }
}

pub(crate) fn target_name(index: u32) -> String {
    format!("{TARGET_PREFIX}{index:07}")
}

/// The label value by which the first target shows the config's revision.
pub(crate) fn revision_label(revision: u32) -> String {
    format!("revision-{revision}")
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::Arguments;

    fn scenarios(line: &str) -> Result<Vec<String>, clap::Error> {
        let arguments = Arguments::try_parse_from(line.split(' '))?;
        let scenarios = arguments.selection.scenarios();
        Ok(scenarios.iter().map(Scenario::to_string).collect())
    }

    #[test]
    fn each_node_count_is_a_run_with_at_most_one_zone_per_node() {
        assert_eq!(
            scenarios("cluster --targets 10 --nodes 1,6 --zones 3 --interval 5").unwrap(),
            [
                "10 targets every 5 s, 1 node, 1 zone",
                "10 targets every 5 s, 6 nodes, 3 zones"
            ]
        );
    }

    #[test]
    fn presets_are_the_default_and_reject_options_that_they_would_ignore() {
        assert_eq!(scenarios("cluster").unwrap().len(), 11);
        assert_eq!(scenarios("cluster --preset zones").unwrap().len(), 2);
        assert!(scenarios("cluster --nodes 3").is_err());
        assert!(scenarios("cluster --preset idle --busy").is_err());
        assert!(scenarios("cluster --preset idle --targets 10").is_err());
    }

    #[test]
    fn a_recovery_follows_an_outage_and_the_last_node_is_never_killed() {
        use Phase::{Cold, Join, Kill, Outage, Recovery};
        let phases = |nodes| Scenario::new(10, nodes, 5, &[Outage, Kill, Kill, Cold, Join]).phases;
        assert_eq!(phases(1), [Cold, Outage, Recovery]);
        assert_eq!(phases(2), [Cold, Outage, Recovery, Kill, Join]);
    }

    #[test]
    fn a_revision_changes_one_target() {
        let scenario = Scenario::new(30, 3, 5, &[]);
        let config = |revision| scenario.config(([127, 0, 0, 1], 1).into(), revision);
        let (old, new) = (config(0), config(1));
        let changed = old.lines().zip(new.lines()).filter(|(a, b)| a != b);
        assert_eq!(changed.count(), 1);
    }
}
