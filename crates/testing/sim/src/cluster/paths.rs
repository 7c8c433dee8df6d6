//! The addresses and paths by which a node reaches targets, sinks and the server of `node.uplink`.

use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;

use base::Duration;
use health::{
    CheckResult, Connection, Dial, Distance, Input, Phase, Proxy, Reason, Subnet, Transit,
};
use world::Host;

use super::Cluster;
use super::process::Message;
use super::services::SINK_CONNECT_TIMEOUT;
use crate::environment::{Path, Route};
use crate::scenario::Action;

const ANCHOR: &str = "anchor:443";
/// How often a node may get a new address.
const MOVES_MAX: u8 = 16;
const ROUND_TRIP: Duration = Duration::from_millis(20);
const RETRANSMITTED: Duration = Duration::from_millis(1_020);

fn address(route: Route, name: &str) -> IpAddr {
    route.address(name, name)
}

impl Cluster {
    pub(super) fn subnets(&self, node: usize) -> Vec<Subnet> {
        let subnet = |address, length, distance| Subnet {
            address,
            length,
            distance,
            name_servers: Vec::new(),
        };
        let nodes = 0..self.env.nodes.len();
        let near =
            nodes.filter(|it| self.env.route_to_site(node, self.env.nodes[*it].1) == Route::Link);
        let near = near.flat_map(|it| (0..MOVES_MAX).map(move |nth| Host(it as u32).address(nth)));
        let near = near.map(|it| subnet(it.ip(), 32, Distance::Link));
        let mut link = subnet(address(Route::Link, ""), 16, Distance::Link);
        if self.env.sites[self.env.nodes[node].1].resolver {
            link.name_servers.push(address(Route::Link, "resolver"));
        }
        let far = subnet(Host(0).address(0).ip(), 8, Distance::Public);
        [link].into_iter().chain(near).chain([far]).collect()
    }

    pub(super) fn uplink_servers(&self, node: usize) -> Vec<Arc<str>> {
        Vec::from_iter(self.env.nodes[node].0.uplink.then(|| ANCHOR.into()))
    }

    /// Whether the router of the node's site resets the connection, as some do while their uplink is down.
    pub(super) fn is_reset(&self, node: usize, path: Path) -> bool {
        let site = self.env.nodes[node].1;
        let is_offline = self.env.is(Action::Offline, site, self.now);
        path == Path::SourceOffline && is_offline && self.env.sites[site].resets
    }

    pub(super) fn lacks_proxy(&self, node: usize, target: usize) -> bool {
        self.env.route_to_target(node, target) == Route::Proxy
            && self
                .env
                .is(Action::NoProxy, self.env.nodes[node].1, self.now)
    }

    /// Whether both packets of a handshake arrive without a retransmission.
    fn is_prompt(&mut self, path: Path) -> bool {
        let Path::Open(out, into) = path else {
            return false;
        };
        let loss = out.max(into);
        loss == 0 || (0..2).all(|_| self.rng.below(1_000) >= loss)
    }

    pub(super) fn transit(&mut self, node: usize, target: usize, result: CheckResult) -> Transit {
        let now = self.now;
        let env = Rc::clone(&self.env);
        let it = env.original(target);
        if it.plugin || it.domain {
            return Transit::default();
        }

        let has_connected = !matches!(
            result,
            CheckResult::Failed(Reason::Refused | Reason::Timeout(Phase::Connect))
                | CheckResult::Inconclusive(_)
        );
        let proxy = || Proxy {
            name: "proxy:3128".into(),
            url: "http://proxy:3128".into(),
            is_trusted: true,
        };
        let is_proxied = env.route_to_target(node, target) == Route::Proxy;
        let path = env.path_to_target(node, target, now);

        Transit {
            proxy: is_proxied.then(|| (Arc::new(proxy()), health::host_id(&it.name))),
            is_proxy_unreachable: self.lacks_proxy(node, target),
            handshake: has_connected.then(|| {
                if self.is_prompt(path) {
                    ROUND_TRIP
                } else {
                    RETRANSMITTED
                }
            }),
            is_forwarded: false,
            is_address_stale: it.by_name && !env.has_dns(node, now),
        }
    }

    /// Simulates one connection with which a node tests a path. A sink's address is its name.
    pub(super) fn test_connection(&mut self, node: usize, dial: Box<Dial>) {
        let now = self.now;
        let env = Rc::clone(&self.env);
        let name = Arc::clone(&dial.server.address);
        let site = env.nodes[node].1;
        let sink = env.scenario.sinks.iter().position(|it| *it.name == *name);
        let is_proxied = dial.server.proxy.is_some();
        let is_cut = is_proxied && env.is(Action::NoProxy, site, now)
            || dial.is_ipv6 && env.is(Action::NoIpv6, site, now);

        let (path, route) = match sink {
            Some(sink) => (
                env.path_to_sink(node, sink, now),
                env.route_to_sink(node, sink),
            ),
            None if dial.server.is_name_server && env.is(Action::NoDns, site, now) => {
                (Path::Unreachable, Route::Link)
            }
            None if dial.server.is_name_server => (Path::CLEAR, Route::Link),
            None => (
                if is_cut {
                    Path::Unreachable
                } else {
                    env.path(site, 0, now)
                },
                if dial.is_ipv6 {
                    Route::Ipv6
                } else {
                    Route::Ipv4
                },
            ),
        };

        let is_down =
            sink.is_some_and(|it| env.meets(&[Action::SinkDown], it, node, now).is_some());
        let failed = || Connection::Failed("cannot connect".into());
        let (result, took) = match () {
            () if sink.is_some() && dial.is_ipv6 => (Connection::Untestable, Duration::ZERO),
            () if self.is_reset(node, path) && is_proxied => (failed(), ROUND_TRIP),
            () if self.is_reset(node, path) => (Connection::Refused, ROUND_TRIP),
            () if self.is_prompt(path) => {
                if is_down {
                    (Connection::Refused, ROUND_TRIP)
                } else {
                    (Connection::Prompt, ROUND_TRIP)
                }
            }
            () if self.gets_through(path) => (Connection::Slow, RETRANSMITTED),
            () => (failed(), SINK_CONNECT_TIMEOUT),
        };

        let has_address = !is_proxied && result != Connection::Untestable;
        let address = has_address.then(|| address(route, &name));
        if has_address || is_proxied {
            self.trace(node, None, || format!("tests {name}: {result:?}"));
        }
        let input = Message::Input(Input::Connected(dial, (address, result)));
        self.send_at(now + took, node, input);
    }
}
