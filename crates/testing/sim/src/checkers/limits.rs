//! The situations in which no observer could know a target's state. The manual lists them.

use std::collections::{BTreeMap, BTreeSet};

use base::{Duration, Time};

use super::alerts::TARGET_DOWN;
use super::truth::{SECOND, Truth, verdict_time};
use crate::environment::Route;
use crate::record::{Probe, Response};
use crate::scenario::{Action, Subject};
use crate::spans::{NEVER, Spans};

/// The longest time that a restart may take. If the nodes that saw an outage are absent, the other nodes keep
/// the outage open for this long.
pub(super) const RESTART_MAX: Duration = Duration::from_mins(2);

impl Truth<'_> {
    /// Returns the times when a sink and a target both refuse connections. To a node, this looks as if its
    /// own router had lost the uplink and were resetting all connections.
    pub(super) fn looks_reset(&self) -> Spans {
        let refusals = self.during(|it| it == Action::Refuse).recently(SECOND * 6);
        (self.during(|it| it == Action::SinkDown) & &refusals).recently(SECOND * 8)
    }

    /// The sinks, peers and the server of `node.uplink` on a route of `node`, each with the times when it
    /// is reachable from a working network. A sink from the API may not exist, so it is never relied on.
    fn servers_on(&self, node: usize, route: Route) -> Vec<Spans> {
        let env = self.env;
        let has_power = |site| self.is_dark(node, site).complement();
        let sinks = (0..env.sink_sites.len()).filter(|it| env.route_to_sink(node, *it) == route);
        let sinks = sinks.map(|it| {
            if env.scenario.sinks[it].api || route == Route::Vpn {
                Spans::default()
            } else {
                has_power(env.sink_sites[it]) - &self.spans(Action::SinkDown, it)
            }
        });
        let peers = (0..env.nodes.len()).filter(|it| *it != node);
        let peers = peers.filter(|it| env.route_to_site(node, env.nodes[*it].1) == route);
        let cuts = self.during(|it| matches!(it, Action::Partition | Action::Cut | Action::Lose));
        let peers = peers.map(|it| (has_power(env.nodes[it].1) & &self.runs[it]) - &cuts);
        let is_outward = !matches!(route, Route::Link | Route::Vpn);
        let anchor = (env.nodes[node].0.uplink && is_outward).then(|| Spans::since(Time::ZERO));
        sinks.chain(peers).chain(anchor).collect()
    }

    /// The times when the hosts of `site` do not respond to `node`, through no fault of its own network.
    fn is_dark(&self, node: usize, site: usize) -> Spans {
        let dark = self.spans(Action::Blackout, site);
        if site == self.env.nodes[node].1 {
            dark
        } else {
            dark | &self.spans(Action::Offline, site) | &self.spans(Action::Congest, site)
        }
    }

    /// The targets of each host that `node` probes on a route, other than the host of `target`.
    fn other_hosts(&self, node: usize, route: Route, target: usize) -> Vec<Vec<usize>> {
        let env = self.env;
        let mut hosts: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
        for other in (0..env.targets.len()).filter(|it| env.route_to_target(node, *it) == route) {
            let it = env.original(other);
            let has_address = !it.is_job() && !it.plugin && !it.domain && !it.local;
            if has_address && it.name != env.original(target).name {
                hosts.entry(&it.name).or_default().push(other);
            }
        }
        hosts.into_values().collect()
    }

    /// For each target on another host of a route, the times when it responds to `node` on a working network.
    fn targets_on(&self, node: usize, route: Route, target: usize) -> Vec<Spans> {
        let faults = [Action::Drop, Action::Refuse, Action::Hang];
        let responds = |other: usize| {
            let works = self.when(Some((Subject::Target, other)), |_, at| {
                self.env.meets(&faults, other, node, at).is_none()
            });
            works - &self.is_dark(node, self.env.targets[other].site)
        };
        let hosts = self.other_hosts(node, route, target);
        hosts.into_iter().flatten().map(responds).collect()
    }

    /// The times when some host on a route that `node` must know is reachable from a working network.
    fn has_witness(&self, node: usize, route: Route, target: usize) -> Spans {
        let mut known = self.servers_on(node, route);
        // In a cluster, the targets that respond may all belong to other nodes.
        if self.env.nodes.len() == 1 {
            known.extend(self.targets_on(node, route, target));
        }
        known.into_iter().collect()
    }

    /// The times when the site's name server or a public host proves the link of `node`.
    fn has_proven_link(&self, node: usize, target: usize) -> Spans {
        let (_, site) = self.env.nodes[node];
        let impaired = self.spans(Action::Offline, site) | &self.spans(Action::Congest, site);
        let beyond = self.has_witness(node, Route::Ipv4, target) - &impaired;
        if self.env.sites[site].resolver {
            beyond | &self.spans(Action::NoDns, site).complement()
        } else {
            beyond
        }
    }

    /// Returns the times when a node that checks `target` may take its failure for the loss of a path:
    /// another host on the path is silent too, and none that the node must know proves the path.
    pub(super) fn looks_offline(&self, target: usize) -> Spans {
        let env = self.env;
        let original = env.original(target);
        let looks_lost = |node: usize, route: Route| {
            let targets = self.targets_on(node, route, target);
            let servers = self.servers_on(node, route);
            let silent: Spans = targets
                .iter()
                .chain(&servers)
                .map(Spans::complement)
                .collect();
            let mut proven = self.has_witness(node, route, target);
            if route == Route::Link {
                proven = proven | &self.has_proven_link(node, target);
            }
            silent.recently(self.bound(target)) - &proven.held(SECOND * 5)
        };

        let of = |node: usize| {
            let route = if original.plugin || original.is_job() {
                Route::Ipv4
            } else {
                env.route_to_target(node, target)
            };
            let is_alone = self.other_hosts(node, route, target).is_empty()
                && self.servers_on(node, route).is_empty();
            if route == Route::Link || !is_alone {
                return looks_lost(node, route);
            }

            // According to the manual, the uplink decides for the only host on a path.
            let outward = [Route::Ipv4, Route::Ipv6, Route::Proxy];
            let lost = Spans::from_iter(outward.map(|it| looks_lost(node, it)));
            let proven = Spans::from_iter(outward.map(|it| self.has_witness(node, it, target)));
            lost - &proven.held(SECOND * 5)
        };

        let nodes = (0..env.nodes.len()).filter(|_| !original.local && !original.ignore_uplink);
        nodes.map(of).collect()
    }

    /// Whether `node` takes the loss of its path to `target`, which is in effect at `at`, for an outage,
    /// because it knows no second host that would fall silent.
    pub(crate) fn lacks_witness(&self, target: usize, node: usize, at: Time) -> bool {
        let env = self.env;
        let site = self.env.nodes[node].1;
        let original = env.original(target);
        let route = env.route_to_target(node, target);

        let offline = self.spans(Action::Offline, site);
        let cut = route
            .fault()
            .map(|it| self.spans(it, site))
            .unwrap_or_default();
        let lost = offline.clone() | &cut | &self.spans(Action::Congest, site);
        let began = lost.around(at).map_or(at, |it| it.0);

        let servers = |route| {
            let all = self.servers_on(node, route).into_iter();
            all.filter(|it| {
                it.held(SECOND * 5).contains(began) || it.contains(Time::ZERO) && it.contains(began)
            })
            .count()
        };

        let has_anchor = env.nodes[node].0.uplink;
        if original.ignore_uplink {
            true
        } else if route == Route::Proxy && cut.contains(at) {
            false
        } else if original.plugin || original.is_job() {
            // A sink that has never responded may be blocked by a firewall, and one that refuses may be down.
            let wipes = self.spans(Action::Wipe, node);
            let wiped = wipes.iter().filter(|it| it.0 <= at).last();
            let since = wiped.map_or(Time::ZERO, |it| it.1);
            let is_new = began <= since || !self.runs[node].meets(since, began);
            let is_known = |other: &usize| {
                let recent = began - env.original(*other).interval - SECOND;
                let mut probes = self.probes_in(*other, (recent, began));
                probes.any(|it| usize::from(it.node) == node && it.response == Response::Good)
            };
            let hosts = self.other_hosts(node, Route::Ipv4, target).into_iter();
            let known = hosts.filter(|it| original.is_job() && it.iter().any(is_known));
            let known = known.count();
            let resets = env.sites[site].resets && offline.contains(at);
            match servers(Route::Ipv4) {
                0 => known < 2 || resets,
                _ => is_new && original.plugin || known == 0 && resets,
            }
        } else {
            let is_uplink_known = !cut.contains(at) && (has_anchor || servers(Route::Ipv4) > 1);
            servers(route) == 0 && !is_uplink_known
        }
    }

    /// Whether the heartbeat that `job` sent at `at` was lost with the uplink of a node that cannot notice it.
    pub(super) fn is_lost_unnoticed(&self, job: usize, at: Time) -> bool {
        let is_blind = |node: usize| {
            self.env.is(Action::Offline, self.env.nodes[node].1, at)
                && self.lacks_witness(job, node, at)
        };
        self.record.probes[job].iter().all(|it| it.at != at) && self.members(at).any(is_blind)
    }

    /// Returns the times when the sink has a recovery from the other side of a partition, where the target
    /// still passes. The outage began before the partition, and `node` cannot know that its alert has ended.
    pub(super) fn recovered_elsewhere(&self, node: usize, sink: usize, target: usize) -> Spans {
        let recoveries = self.alerts().filter(|(request, it)| {
            request.sink == sink
                && (it.alertname, it.end.is_some()) == (TARGET_DOWN, true)
                && *it.name == *self.name(target)
                && self.moment(it.began).connects(node, request.node)
                && !self.moment(request.at).connects(node, request.node)
        });
        let lasts = recoveries.filter_map(|(it, _)| {
            let apart = self.sees_pass(it.node, target) - &self.connected(node, it.node);
            Some((it.at, apart.around(it.at)?.1))
        });
        lasts.collect()
    }

    /// Returns the times when every target is silent for `node` because of its own routes, while some respond
    /// to another node. The node then suspects its uplink, and rightly shows no outage.
    pub(super) fn looks_isolated(&self, node: usize) -> Spans {
        let env = self.env;
        let probed = || (0..env.targets.len()).filter(|it| !env.original(*it).is_job());
        let responds = |node: usize| -> Spans {
            let each = probed().map(|target| {
                self.when(Some((Subject::Target, target)), |_, at| {
                    env.meets(&[Action::Drop], target, node, at).is_none()
                })
            });
            each.collect()
        };
        let silent = responds(node).complement();
        if silent.first().is_none() {
            return silent;
        }
        silent & &(0..env.nodes.len()).map(responds).collect()
    }

    /// The nodes that started a check of the target within `period` and saw it fail.
    pub(super) fn saw_failure(&self, target: usize, period: (Time, Time)) -> BTreeSet<usize> {
        let failed = self.probes_in(target, period);
        let failed = failed.filter(|it| it.response != Response::Good);
        failed.map(|it| usize::from(it.node)).collect()
    }

    fn probes_in(&self, target: usize, period: (Time, Time)) -> impl Iterator<Item = &Probe> {
        let probes = self.record.probes[target].iter();
        probes.filter(move |it| (period.0..period.1).contains(&it.at))
    }

    /// Returns the times when `node` shows an outage, but is connected with no observer (a node that saw the
    /// target fail). Only a passed check on an observer ends the outage, so `node` must wait for one. The wait
    /// is at most [`RESTART_MAX`], or unlimited if other nodes saw the target pass during the outage.
    pub(super) fn lacks_observer(&self, node: usize, target: usize) -> Spans {
        let shown = self.record.nodes[node].shows(target, |it| it.state.is_outage());
        if self.runs.len() == 1 || shown.first().is_none() || self.env.original(target).is_job() {
            return Spans::default();
        }

        let original = self.env.original(target);
        let anywhere = self.any_shows(target, |it| it.state.is_outage());
        let mut periods = Vec::from_iter(self.failing(target).iter());
        // A fault that no node saw does not replace the observers of an earlier one.
        periods.retain(|it| {
            !self
                .saw_failure(target, (it.0 - original.timeout, it.1))
                .is_empty()
        });

        let ends = periods.iter().skip(1).map(|it| it.0).chain([NEVER]);
        let of = |(&(from, until), next): (&(Time, Time), Time)| {
            // A failure from long before the outage was declared had no part in it.
            let declared = (anywhere.clone() & &Spans::from_iter([(from, until)])).first();
            let recent = declared.map_or(Time::ZERO, |at| at - self.longest(target, verdict_time));
            let mut observers =
                self.saw_failure(target, (recent.max(from - original.timeout), until));

            let failures = self.probes_in(target, (from - original.timeout, until));
            let last = failures.filter(|it| it.response != Response::Good).last();
            let has_votes = original.confirm > 0;
            if let Some(last) = last.filter(|_| !has_votes) {
                // With `confirm: 0`, no other node votes. The stored status then names only the target's last
                // owner as having seen the failure. During a handover, that may be either of two nodes.
                let owners = self.saw_failure(target, (last.at - original.interval / 2, until));
                observers.retain(|node| owners.contains(node));
            }

            let is_alone = self.when(None, |moment, _| {
                let present = moment.side(node).filter(|it| observers.contains(it));
                let needed = if has_votes { 1 } else { observers.len() };
                !observers.is_empty() && present.count() < needed
            });
            let waits = is_alone & &Spans::from_iter([(from, next)]) & &self.runs[node];
            let mut probes = self.probes_in(target, (from, until));
            if probes.any(|it| it.response == Response::Good) {
                waits
            } else {
                waits.clone() - &waits.held(RESTART_MAX)
            }
        };

        periods.iter().zip(ends).map(of).collect::<Spans>() & &shown
    }
}
