//! The world outside the nodes: what a scenario's power, uplinks, targets and sinks do at any time.
//!
//! The cluster uses the environment to decide what happens to a packet or a probe, and the checkers use it to
//! know what really happened. Sites, nodes, targets and sinks are identified by their indexes. This module
//! does not depend on the product's code.

mod addresses;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use base::{Duration, Time};

use crate::scenario::{
    Access, Action, ItemKind, Names, Node, Scenario, Site, Step, Subject, Target,
};

/// A scenario in which the names of sites, nodes, targets and sinks are resolved to indexes.
#[derive(Debug)]
pub struct Environment {
    pub scenario: Scenario,
    /// The default site, for everything that names no site, followed by the sites of the scenario.
    pub sites: Vec<Site>,
    /// Every node, with its site.
    pub nodes: Vec<(Node, usize)>,
    pub targets: Vec<Server>,
    pub sink_sites: Vec<usize>,
    /// The kind and the name of every config item that a step writes through the API, sorted.
    pub items: Vec<(ItemKind, String)>,
    /// The steps, in the order in which they begin.
    pub effects: Vec<Effect>,
    by_name: BTreeMap<Arc<str>, usize>,
    /// The steps that affect each site, node, target or sink, as indexes in `effects`. Indexed first by the
    /// kind of [`Subject`], and then by the index of the site, node, target or sink.
    effects_on: [Vec<Vec<usize>>; 5],
}

/// The server or job behind a target's name, which stays the same when the target's definition changes.
#[derive(Debug)]
pub struct Server {
    pub name: Arc<str>,
    /// The index of the server's site.
    pub site: usize,
    /// The indexes in [`Scenario::targets`] of the versions of this target's definition.
    entries: Vec<usize>,
}

/// A [`Step`] in which all names are resolved to indexes.
#[derive(Debug)]
pub struct Effect {
    pub step: Step,
    pub from: Time,
    pub until: Time,
    /// The sorted indexes of the sites, nodes, targets or sinks that the step affects.
    pub on: Vec<usize>,
    /// The sorted indexes of the nodes that the step is limited to, from [`Step::by`].
    pub by: Vec<usize>,
}

impl Effect {
    /// Whether the step applies to this node. It does if [`Step::by`] is empty or includes the node.
    #[must_use]
    pub fn applies_to(&self, node: usize) -> bool {
        self.step.by.is_empty() || self.by.binary_search(&node).is_ok()
    }
}

/// The state of the network path from one site to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Path {
    /// The path works. The values are the losses per thousand packets on the source's and on the
    /// destination's uplink.
    Open(u64, u64),
    SourceOffline,
    /// The destination has no power or no uplink.
    Unreachable,
}

impl Path {
    pub const CLEAR: Self = Self::Open(0, 0);
}

/// A kind of path. Everything in a node's own site is on its link. The default site stands for the internet,
/// so its hosts are public even to each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// The node's own subnet.
    Link,
    /// Private addresses behind the uplink.
    Vpn,
    /// Public IPv4 addresses.
    Ipv4,
    /// Public IPv6 addresses.
    Ipv6,
    /// The proxy of the node's site.
    Proxy,
}

impl Route {
    /// The fault of a site that cuts only this kind of path.
    #[must_use]
    pub const fn fault(self) -> Option<Action> {
        match self {
            Self::Link | Self::Ipv4 => None,
            Self::Vpn => Some(Action::NoVpn),
            Self::Ipv6 => Some(Action::NoIpv6),
            Self::Proxy => Some(Action::NoProxy),
        }
    }
}

fn numbered(name: &str, count: u32) -> Vec<String> {
    match count {
        0 => vec![name.to_owned()],
        _ => (1..=count).map(|nth| format!("{name}{nth}")).collect(),
    }
}

fn positions<'a>(selected: &Names, names: impl Iterator<Item = &'a String>) -> Vec<usize> {
    let found = names.enumerate().filter(|(_, name)| selected.selects(name));
    found.map(|(index, _)| index).collect()
}

/// A sink must be declared, because it has settings. Other items need only a step.
fn items(scenario: &Scenario) -> Vec<(ItemKind, String)> {
    let sinks = scenario.sinks.iter().filter(|it| it.api);
    let mut all = BTreeSet::from_iter(sinks.map(|it| (ItemKind::Sink, it.name.clone())));
    for step in &scenario.steps {
        if let Some(kind @ (ItemKind::Window | ItemKind::Opaque)) = step.action.item_kind() {
            let names = step.on.iter().filter(|name| !name.ends_with('*'));
            all.extend(names.map(|name| (kind, name.to_owned())));
        }
    }
    all.into_iter().collect()
}

impl Environment {
    /// Resolves a scenario. A step may name something that does not exist, and then does nothing.
    ///
    /// # Panics
    /// If a node, target or sink is in a site that is not declared.
    #[must_use]
    pub fn new(scenario: &Scenario) -> Self {
        let sites = [&[Site::default()][..], &scenario.sites].concat();
        let site = |name: &str| {
            let site = sites.iter().position(|site| site.name == name);
            site.unwrap_or_else(|| panic!("unknown site '{name}'; declare it in the scenario"))
        };

        let nodes = scenario.nodes.iter().flat_map(|node| {
            let names = numbered(&node.name, node.count).into_iter();
            names.map(|name| {
                (
                    Node {
                        name,
                        ..node.clone()
                    },
                    site(&node.site),
                )
            })
        });

        let mut targets = Vec::<Server>::new();
        let mut by_name = BTreeMap::new();
        for (entry, target) in scenario.targets.iter().enumerate() {
            for name in numbered(&target.name, target.count) {
                let name: Arc<str> = name.into();
                let index = *by_name.entry(Arc::clone(&name)).or_insert(targets.len());
                if index == targets.len() {
                    let site = site(&target.site);
                    let entries = Vec::new();
                    targets.push(Server {
                        name,
                        site,
                        entries,
                    });
                }
                targets[index].entries.push(entry);
            }
        }

        let mut environment = Self {
            scenario: scenario.clone(),
            nodes: nodes.collect(),
            sink_sites: scenario.sinks.iter().map(|it| site(&it.site)).collect(),
            items: items(scenario),
            sites,
            targets,
            by_name,
            effects: Vec::new(),
            effects_on: Default::default(),
        };
        environment.resolve_steps();
        environment
    }

    fn resolve_steps(&mut self) {
        let sites = self.sites.len();
        let sinks = self.sink_sites.len();
        let counts = [
            sites,
            self.nodes.len(),
            self.targets.len(),
            sinks,
            self.items.len(),
        ];
        self.effects_on = counts.map(|count| vec![Vec::new(); count]);

        let mut steps = self.scenario.steps.clone();
        steps.sort_by_key(|step| step.at);
        for step in steps {
            let subject = step.action.subject();
            let on = &step.on;
            let on = match subject {
                Subject::Site => positions(on, self.sites.iter().map(|it| &it.name)),
                Subject::Node => self.nodes_named(on),
                Subject::Target => self.targets_named(on),
                Subject::Sink => positions(on, self.scenario.sinks.iter().map(|it| &it.name)),
                Subject::Item => {
                    let mut named = positions(on, self.items.iter().map(|it| &it.1));
                    named.retain(|&item| Some(self.items[item].0) == step.action.item_kind());
                    named
                }
            };

            for &index in &on {
                self.effects_on[subject as usize][index].push(self.effects.len());
            }
            self.effects.push(Effect {
                from: Time::ZERO + step.at,
                until: Time::ZERO + step.until,
                by: self.nodes_named(&step.by),
                on,
                step,
            });
        }
    }

    #[must_use]
    pub fn end(&self) -> Time {
        Time::ZERO + self.scenario.end
    }

    /// Returns the time between two reads of a node's API. The time grows with the number of targets.
    #[must_use]
    pub const fn poll_period(&self) -> Duration {
        Duration::from_secs(1 + self.targets.len() as u64 / 2_000)
    }

    #[must_use]
    pub fn nodes_named(&self, names: &Names) -> Vec<usize> {
        positions(names, self.nodes.iter().map(|(node, _)| &node.name))
    }

    #[must_use]
    pub fn targets_named(&self, names: &Names) -> Vec<usize> {
        let mut found = Vec::new();
        for name in names.iter() {
            let Some(prefix) = name.strip_suffix('*') else {
                found.extend(self.target(name));
                continue;
            };
            let later = (Bound::Included(prefix), Bound::Unbounded);
            let later = self.by_name.range::<str, _>(later);
            let matching = later.take_while(|(name, _)| name.starts_with(prefix));
            found.extend(matching.map(|(_, index)| index));
        }
        found.sort_unstable();
        found.dedup();
        found
    }

    #[must_use]
    pub fn target(&self, name: &str) -> Option<usize> {
        self.by_name.get(name).copied()
    }

    /// Returns the node with this name. Ignores trailing `+` signs, which [`Action::Rename`] appends.
    #[must_use]
    pub fn node(&self, name: &str) -> Option<usize> {
        let name = name.trim_end_matches('+');
        self.nodes.iter().position(|(node, _)| node.name == name)
    }

    /// The item that defines a sink; `None` if the sink is in the config file.
    #[must_use]
    pub fn item_of(&self, sink: usize) -> Option<usize> {
        let name = &self.scenario.sinks[sink].name;
        let mut items = self.items.iter();
        items.position(|it| it.0 == ItemKind::Sink && it.1 == *name)
    }

    /// Every edition of a target, that is, every version of its definition.
    pub fn editions(&self, target: usize) -> impl Iterator<Item = &Target> + Clone {
        let entries = self.targets[target].entries.iter();
        entries.map(|&entry| &self.scenario.targets[entry])
    }

    /// Returns the first version of a target's definition. Use this method for the settings that all versions
    /// share: the kind of target and its location.
    #[must_use]
    pub fn original(&self, target: usize) -> &Target {
        &self.scenario.targets[self.targets[target].entries[0]]
    }

    /// Returns the latest version of a target's definition whose number is at most `edition`.
    #[must_use]
    pub fn edition(&self, target: usize, edition: u32) -> Option<&Target> {
        let older = self.editions(target).filter(|it| it.edition <= edition);
        older.max_by_key(|it| it.edition)
    }

    /// Returns the config file on a node's disk at `at`, as its target names and version
    /// ([`Target::edition`]).
    #[must_use]
    pub fn file(&self, node: usize, at: Time) -> (&Names, u32) {
        let is_written = |it: &&Effect| matches!(it.step.action, Action::Deploy | Action::Reload);
        let written = self.effects_on(Subject::Node, node).filter(is_written);
        let last = written.filter(|it| it.from <= at).last();
        let original = (&self.nodes[node].0.file, 0);
        last.map_or(original, |it| (&it.step.targets, it.step.edition))
    }

    /// Returns the targets of a config file, each with the version of its definition.
    #[must_use]
    pub fn contents(&self, (names, edition): (&Names, u32)) -> Vec<(usize, u32)> {
        let entry = |target| Some((target, self.edition(target, edition)?));
        let entries = self.targets_named(names).into_iter().filter_map(entry);
        let in_file = entries.filter(|(_, it)| !it.api);
        in_file.map(|(target, it)| (target, it.edition)).collect()
    }

    /// All steps of these kinds, in the order in which they begin.
    pub(crate) fn effects_of(
        &self,
        actions: &[Action],
    ) -> impl DoubleEndedIterator<Item = &Effect> + Clone {
        let effects = self.effects.iter();
        effects.filter(move |it| actions.contains(&it.step.action))
    }

    /// All steps that happen to the given site, node, target or sink.
    pub fn effects_on(&self, subject: Subject, index: usize) -> impl Iterator<Item = &Effect> {
        let effects = self.effects_on[subject as usize][index].iter();
        effects.map(|&effect| &self.effects[effect])
    }

    /// The steps of this kind that are in effect at `at` for the site, node, target or sink with this index.
    pub fn active(&self, action: Action, index: usize, at: Time) -> impl Iterator<Item = &Effect> {
        let effects = self.effects_on(action.subject(), index);
        effects.filter(move |it| it.step.action == action && (it.from..it.until).contains(&at))
    }

    /// Whether a step of this kind is in effect at `at` for the site, node, target or sink with this index.
    #[must_use]
    pub fn is(&self, action: Action, index: usize, at: Time) -> bool {
        self.active(action, index, at).next().is_some()
    }

    /// Returns the first of `actions` that affects `node` when it contacts the target, sink or node `index`
    /// at time `at`.
    #[must_use]
    pub fn meets(&self, actions: &[Action], index: usize, node: usize, at: Time) -> Option<Action> {
        let applies = |it: &Action| self.active(*it, index, at).any(|it| it.applies_to(node));
        actions.iter().copied().find(applies)
    }

    /// Returns the kinds of traffic that a site's router lets through at `at`.
    #[must_use]
    pub fn access(&self, site: usize, at: Time) -> Access {
        let filter = self.active(Action::Filter, site, at).last();
        filter.map_or(self.sites[site].access, |it| it.step.access)
    }

    /// The network path from one site to another.
    #[must_use]
    pub fn path(&self, from: usize, to: usize, at: Time) -> Path {
        let loss = |site| {
            let congestion = self.active(Action::Congest, site, at);
            congestion.map(|it| it.step.permille).max().unwrap_or(0)
        };
        match () {
            () if from != to && self.is(Action::Offline, from, at) => Path::SourceOffline,
            () if self.is(Action::Blackout, to, at) => Path::Unreachable,
            () if from == to => Path::CLEAR,
            () if self.is(Action::Offline, to, at) => Path::Unreachable,
            () => Path::Open(loss(from), loss(to)),
        }
    }

    #[must_use]
    pub fn path_to_target(&self, node: usize, target: usize, at: Time) -> Path {
        let from = self.nodes[node].1;
        let to = self.targets[target].site;
        let fault = self.route_to_target(node, target).fault();
        if self.original(target).local {
            Path::CLEAR
        } else if fault.is_some_and(|it| self.is(it, from, at)) {
            Path::SourceOffline
        } else {
            self.path(from, to, at)
        }
    }

    /// The kind of path on which a node reaches hosts of this site that have no special address.
    #[must_use]
    pub fn route_to_site(&self, node: usize, site: usize) -> Route {
        if site != 0 && site == self.nodes[node].1 {
            Route::Link
        } else {
            Route::Ipv4
        }
    }

    /// The kind of path on which a node reaches a target.
    #[must_use]
    pub fn route_to_target(&self, node: usize, target: usize) -> Route {
        let it = self.original(target);
        match self.route_to_site(node, self.targets[target].site) {
            Route::Link => Route::Link,
            _ if it.proxy => Route::Proxy,
            _ if it.vpn => Route::Vpn,
            _ if it.ipv6 => Route::Ipv6,
            route => route,
        }
    }

    /// The kind of path on which a node reaches a sink, or would if the sink were not private.
    #[must_use]
    pub fn route_to_sink(&self, node: usize, sink: usize) -> Route {
        let site = self.sink_sites[sink];
        match (
            self.scenario.sinks[sink].private,
            site == self.nodes[node].1,
        ) {
            (true, true) => Route::Link,
            (true, false) => Route::Vpn,
            (false, _) => self.route_to_site(node, site),
        }
    }

    #[must_use]
    pub fn path_to_sink(&self, node: usize, sink: usize, at: Time) -> Path {
        let from = self.nodes[node].1;
        let to = self.sink_sites[sink];
        if self.scenario.sinks[sink].private && from != to {
            Path::Unreachable
        } else {
            self.path(from, to, at)
        }
    }

    /// Returns whether a node can resolve names. That needs both the site's name server and its uplink.
    #[must_use]
    pub fn has_dns(&self, node: usize, at: Time) -> bool {
        let site = self.nodes[node].1;
        !self.is(Action::NoDns, site, at) && !self.is(Action::Offline, site, at)
    }

    /// Whether packets from one node can reach another. Ignores NAT, firewalls and other filters in routers.
    #[must_use]
    pub fn is_open(&self, from: usize, to: usize, at: Time) -> bool {
        let separates = |node, other| {
            let mut partitions = self.active(Action::Partition, node, at);
            partitions.any(|it| it.on.binary_search(&other).is_err())
        };
        let path = self.path(self.nodes[from].1, self.nodes[to].1, at);
        matches!(path, Path::Open(..))
            && !separates(from, to)
            && !separates(to, from)
            && self.meets(&[Action::Cut], from, to, at).is_none()
    }

    #[must_use]
    pub fn is_stopped(&self, node: usize, at: Time) -> bool {
        let stops =
            |it: &Effect| it.step.action.stops_process() && (it.from..it.until).contains(&at);
        self.effects_on(Subject::Node, node).any(stops)
            || self.is(Action::Blackout, self.nodes[node].1, at)
    }
}
