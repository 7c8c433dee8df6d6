//! A scenario: a deployment and everything that happens to it, as plain data.
//!
//! `text.rs` reads and writes scenarios as text. This module does not know how they are run or checked.

mod action;
mod text;

use base::Duration;
use serde::{Deserialize, Serialize};

pub use action::{Action, ItemKind, Subject};
pub use text::{ParseError, parse_all};

/// The end time (`Step::until`) of a step that never ends.
pub const FOREVER: Duration = Duration::from_hours(10 * 365 * 24);

/// The description of one simulation run. The same scenario always gives the same [`crate::Record`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scenario {
    /// The name that identifies the scenario in a list.
    pub name: String,
    /// The seed for random delays, packet losses and node ids.
    pub seed: u64,
    pub end: Duration,
    /// How much is simulated and recorded.
    pub detail: Detail,
    /// The sites. Nodes, targets and sinks that name no site are in an additional unnamed site, which never
    /// fails.
    pub sites: Vec<Site>,
    /// The nodes. If there is only one, it runs without a `cluster` section.
    pub nodes: Vec<Node>,
    /// The targets. Entries with the same name are successive versions (editions) of one target's definition.
    pub targets: Vec<Target>,
    /// The sinks in every node's config, and those that steps create through the API.
    pub sinks: Vec<Sink>,
    /// Faults, outages and operators' actions.
    pub steps: Vec<Step>,
}

/// How much of a run is simulated and recorded. Large runs use less detail to save time and memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Detail {
    /// Disks keep nothing and the API is not polled, so no invariant can be checked.
    Minimal,
    /// The API is polled, and everything except the uptime history is recorded.
    Api,
    #[default]
    Full,
}

/// Comma-separated names. A name that ends in `*` selects every name with that prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Names(pub String);

impl Names {
    /// The names or patterns.
    pub fn iter(&self) -> impl Iterator<Item = &str> {
        self.0.split(',').filter(|name| !name.is_empty())
    }

    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    #[must_use]
    pub fn selects(&self, name: &str) -> bool {
        self.iter().any(|it| match it.strip_suffix('*') {
            Some(prefix) => name.starts_with(prefix),
            None => it == name,
        })
    }
}

impl From<&str> for Names {
    fn from(text: &str) -> Self {
        Self(text.to_owned())
    }
}

impl<T: AsRef<str>> FromIterator<T> for Names {
    fn from_iter<I: IntoIterator<Item = T>>(names: I) -> Self {
        let names: Vec<String> = names.into_iter().map(|it| it.as_ref().into()).collect();
        Self(names.join(","))
    }
}

/// A local network with one power supply and one uplink to the internet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Site {
    pub name: String,
    /// Which traffic between nodes the site's router lets through.
    pub access: Access,
    /// The one-way delay of the site's uplink.
    pub delay: Duration,
    /// The uplink's loss rate for packets between nodes, in thousandths.
    pub loss: u64,
    /// The uplink's bandwidth in each direction, in kbit/s. If 0, the uplink is as fast as the local network.
    pub kbits: u64,
    /// Whether the router resets connections to targets and sinks while the site is offline.
    pub resets: bool,
    /// Whether the site's nodes use a name server on their link, instead of a stub resolver on loopback.
    pub resolver: bool,
}

/// Which traffic between nodes a site's router lets through.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Access {
    /// The router lets all traffic through.
    #[default]
    Open,
    /// The router drops all datagrams.
    NoUdp,
    /// The router drops incoming datagrams.
    NoUdpIn,
    /// The router drops outgoing datagrams.
    NoUdpOut,
    /// The router drops datagrams above 1,000 bytes.
    SmallMtu,
    /// The router blocks all incoming traffic except responses.
    Firewall,
    /// The router blocks all incoming traffic except responses, and rewrites source addresses.
    Nat,
}

impl Access {
    /// Whether other sites can open connections to this one.
    #[must_use]
    pub const fn is_dialable(self) -> bool {
        !matches!(self, Self::Firewall | Self::Nat)
    }
}

/// A machine that runs roundsman under a supervisor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Node {
    pub name: String,
    /// If above 0, this entry declares that many nodes. The name `n` then becomes `n1`, `n2` and so on.
    pub count: u32,
    /// The name of the node's site.
    pub site: String,
    /// The node's `node.zone` setting.
    pub zone: String,
    /// Whether `node.uplink` names a public server with both address families that never fails.
    pub uplink: bool,
    /// The targets that the node's config file defines at the start of the run.
    pub file: Names,
    /// The node's `cluster.join` setting: the nodes that it contacts to join the cluster.
    pub join: Names,
    /// The mean time that the node's disk takes for a commit.
    pub disk: Duration,
    /// How many times slower the node's CPU is than the real machine on which CPU costs were measured.
    pub slowness: u32,
    /// The maximum number of checks that the node runs at once.
    pub concurrency: u32,
    /// If set, this node has the same address as the named node, which is in another private network.
    pub address_of: String,
    /// If set, this node uses the named node's address as a second address. The named node is in another
    /// site. Packets sent to that address from within this node's site reach this node instead.
    pub alias_of: String,
}

impl Node {
    pub(crate) fn shortest_commit(&self) -> Duration {
        self.disk / 4
    }

    /// Latencies are spread evenly around the mean.
    pub(crate) fn longest_commit(&self) -> Duration {
        self.shortest_commit() + self.disk * 3 / 2
    }
}

impl Default for Node {
    fn default() -> Self {
        Self {
            name: String::new(),
            count: 0,
            site: String::new(),
            zone: String::new(),
            uplink: false,
            file: "*".into(),
            join: "*".into(),
            disk: Duration::from_millis(4),
            slowness: 1,
            concurrency: 4_096,
            address_of: String::new(),
            alias_of: String::new(),
        }
    }
}

/// A server or a job, and the settings with which it is checked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Target {
    pub name: String,
    /// If above 0, this entry declares that many targets. The name `t` then becomes `t1`, `t2` and so on.
    pub count: u32,
    /// The version of the target's definition that this entry describes. A step that deploys or writes
    /// edition N uses the target's latest entry with an edition of at most N.
    pub edition: u32,
    /// If true, the target is created through the API or by discovery, and is in no config file.
    pub api: bool,
    /// The name of the target's site.
    pub site: String,
    /// The targets that name the same subnet have addresses in one /24.
    pub subnet: String,
    /// If true, the target runs on the machine of whichever node checks it, like `localhost`.
    pub local: bool,
    /// Whether the target's address is a host name instead of an IP address.
    pub by_name: bool,
    /// If true, the target has a private address, which other sites reach through their uplinks.
    pub vpn: bool,
    /// If true, the target has only an IPv6 address.
    pub ipv6: bool,
    /// If true, nodes of other sites reach the target through their own site's proxy.
    pub proxy: bool,
    /// The target's `ignore_uplink` setting.
    pub ignore_uplink: bool,
    /// Whether an external program checks the target. If so, the node sees only an exit status for each
    /// failure, and does not learn the target's address.
    pub plugin: bool,
    /// Whether the target is a domain's registration, whose record each process caches.
    pub domain: bool,
    /// The length of the path in the target's URL.
    pub path: u32,
    /// If above zero, the target is a job that must send a heartbeat this often.
    pub every: Duration,
    /// If true, the job's period (`every`) is configured as a cron schedule.
    pub cron: bool,
    /// If true, the job sends a heartbeat only when a step of the scenario says so, and not periodically.
    pub manual: bool,
    /// The time between two checks.
    pub interval: Duration,
    /// The target's `retry_interval`, if it has one.
    pub retry: Option<Duration>,
    pub timeout: Duration,
    /// The number of failed checks after which the target is down.
    pub fall: u16,
    /// If this is above `fall`, the target goes down when `fall` of its last `of` checks have failed.
    pub of: u16,
    /// The number of passed checks after which the target is up again.
    pub rise: u16,
    /// The number of other nodes that are asked to confirm a failure before the target goes down.
    pub confirm: u8,
    pub paused: bool,
    /// The zones that check the target; empty for all zones.
    pub from: Names,
    /// If set, each zone checks the target separately, and the value says how many zones must see a failure.
    pub each: Option<DownIf>,
    /// The value of the target's `team` label.
    pub team: String,
    /// The targets whose outages suppress this target's alerts.
    pub depends_on: Names,
    /// The sinks that receive the target's alerts, whatever their filters.
    pub notify: Names,
    /// Whether the target has thresholds for warnings about latency and certificate expiry.
    pub warn: bool,
    /// If true, this target must be unrelated to all other targets. To verify that, the simulator repeats the
    /// run without this target, and requires the same notifications about everything else.
    pub unrelated: bool,
}

impl Target {
    /// The grace period of every job.
    pub const GRACE: Duration = Duration::from_secs(6);

    /// Whether the target's checks depend on zones, that is, whether `from` or `each` is set.
    pub(crate) const fn is_restricted(&self) -> bool {
        self.each.is_some() || !self.from.is_empty()
    }

    /// Whether the target sends heartbeats instead of being probed.
    #[must_use]
    pub const fn is_job(&self) -> bool {
        !self.every.is_zero()
    }
}

impl Default for Target {
    fn default() -> Self {
        Self {
            name: String::new(),
            count: 0,
            edition: 0,
            api: false,
            site: String::new(),
            subnet: String::new(),
            local: false,
            by_name: false,
            vpn: false,
            ipv6: false,
            proxy: false,
            ignore_uplink: false,
            plugin: false,
            domain: false,
            path: 0,
            every: Duration::ZERO,
            cron: false,
            manual: false,
            interval: Duration::from_secs(2),
            retry: None,
            timeout: Duration::from_secs(1),
            fall: 3,
            of: 0,
            rise: 2,
            confirm: 2,
            paused: false,
            from: Names::default(),
            each: None,
            team: String::new(),
            depends_on: Names::default(),
            notify: Names::default(),
            warn: false,
            unrelated: false,
        }
    }
}

/// The number of zones in which a target's checks must fail for the target to count as down.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DownIf {
    /// The checks must fail in at least one zone.
    Any,
    /// The checks must fail in more than half of the zones.
    Majority,
    /// The checks must fail in all zones.
    All,
}

/// A receiver of notifications.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Sink {
    pub name: String,
    /// If true, the sink is in no config file, and exists only after [`Action::PutSink`].
    pub api: bool,
    /// The name of the sink's site.
    pub site: String,
    /// Whether only the nodes of the sink's site can reach the sink.
    pub private: bool,
    /// If set, the sink receives alerts only about targets whose label `team` has this value.
    pub team: String,
    /// The name of a target about which the sink receives no alerts.
    pub except: String,
    /// How long a problem must last before the sink is notified.
    pub after: Duration,
    /// Whether the sink tracks incidents by group key, as PagerDuty does.
    pub keyed: bool,
    /// Whether the sink is a dead man's switch, which nodes call periodically to show that alerting is alive.
    pub alive: bool,
}

/// An event in a scenario, either instant or lasting. The docs of each [`Action`] name the fields it uses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Step {
    pub at: Duration,
    /// When the step ends. Equal to `at` for an instant step, and [`FOREVER`] for one that never ends.
    pub until: Duration,
    pub action: Action,
    /// The sites, nodes, targets, sinks or items that the step acts on; see [`Action::subject`].
    pub on: Names,
    /// The nodes involved besides `on`, such as those that a target refuses. Empty means all nodes.
    pub by: Names,
    /// The targets that the action refers to, for example those in a deployed config file.
    pub targets: Names,
    /// The version of the targets' definitions to deploy or write (see [`Target::edition`]).
    pub edition: u32,
    /// The delay that the step adds. For a step that sets a clock wrong, this is the clock's offset.
    pub delay: Duration,
    /// The share of packets that the step affects, in thousandths.
    pub permille: u64,
    /// For [`Action::Filter`], what the site's router lets through during the step.
    pub access: Access,
    /// If true, the simulator verifies that this step has no side effects. It repeats the run without the
    /// step, and requires the same notifications about everything that the step does not act on.
    pub unrelated: bool,
}

impl Step {
    /// A step with default values in all other fields.
    #[must_use]
    pub fn new((at, until): (Duration, Duration), action: Action, on: &str) -> Self {
        Self {
            at,
            until,
            action,
            on: on.into(),
            ..Self::default()
        }
    }
}
