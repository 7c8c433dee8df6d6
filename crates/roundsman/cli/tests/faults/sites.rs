//! One cluster across three sites with NAT, blocked UDP, delay and loss (`internet.rs`).
//!
//! Every step lists the alerts that it must cause, and any other alert fails the test.
//! `ROUNDSMAN_QUIET_SECONDS` shortens the initial period without faults, which is ten minutes.

use std::net::{SocketAddr, UdpSocket};
use std::time::{Duration, Instant};

use serde_json::Value;
use testkit::Wait;
use testkit::webhook::Webhook;

use crate::fleet::node;
use crate::internet::{Internet, LOSS_PERCENT, PUBLIC, ROUND_TRIP, Site, public_address};
use crate::report::Report;
use crate::support::client::list;
use crate::support::node::Node;
use crate::support::process::key_file;
use crate::support::targets::{Mode, Targets};

/// The site of each node. Every site is a minority.
const NODES: [Site; 5] = [Site::Eu, Site::Eu, Site::Us, Site::Office, Site::Office];
/// The first public targets, which every zone checks.
const EACH: [(&str, &str); 3] = [
    ("shop", "{ each: [eu, us, office] }"),
    ("pay", "{ each: [eu, us, office], down_if: any }"),
    ("cdn", "{ each: all }"),
];
/// The number of public targets. Those after [`EACH`] have no `from`.
const PUBLIC_TARGETS: usize = 15;
/// The steps of an outage: how the target responds, and the state and text of its alert.
const OUTAGE: [(Mode, &str, &str); 2] = [
    (Mode::Status503, "down", "down"),
    (Mode::Up, "up", "up again"),
];
/// Only a failing test waits this long.
const TIMEOUT: Duration = Duration::from_secs(90);
/// Longer than any delay of an alert: the grace period for nodes (20 s) and grouping (15 s).
const LATE_ALERTS: Duration = Duration::from_secs(40);

struct Cluster {
    nodes: Vec<Node>,
    internet: Internet,
    public: Targets,
    printers: [Targets; 3],
    webhook: Webhook,
    report: Report,
    started: Instant,
}

#[test]
#[ignore = "takes twenty minutes: `cargo xtask campaign`"]
fn three_sites_on_bad_links_send_exactly_the_expected_alerts() {
    let Some(internet) = Internet::new() else {
        return;
    };
    let quiet = std::env::var("ROUNDSMAN_QUIET_SECONDS");
    let quiet = quiet.map_or(600, |text| text.parse().expect("a number of seconds"));
    let key = key_file();
    let mut cluster = Cluster::start(internet, key.path());
    cluster.links();
    cluster.quiet_period(Duration::from_secs(quiet));
    cluster.private_outage();
    cluster.regional_outage();
    cluster.disconnect(Site::Office);
    cluster.disconnect(Site::Us);
    cluster.end();
}

impl Cluster {
    fn start(internet: Internet, key: &str) -> Self {
        let (webhook, servers) = (Webhook::default(), &internet.servers);
        let public = servers.enter(|| Targets::start_at(PUBLIC));
        let printer = |site: Site| {
            internet
                .site(site)
                .enter(|| Targets::start_at(site.printer()))
        };
        let printers = Site::ALL.map(printer);
        let hook = servers.enter(|| webhook.listen(public_address(PUBLIC_TARGETS)));
        let mut alerts = format!("alerts:\n- {{ name: public, webhook: 'http://{hook}/' }}\n");
        let mut targets = "defaults: { interval: 4s, timeout: 3s }\ntargets:\n".to_owned();
        for site in Site::ALL {
            let (zone, url) = (site.zone(), printers[site as usize].url(0));
            targets += &format!("- {{ name: printer-{zone}, http: '{url}', from: [{zone}] }}\n");
            let hook = internet.site(site).enter(|| webhook.listen(site.sink()));
            alerts += &format!(
                "- {{ name: {zone}, webhook: 'http://{hook}/', match: {{ target: printer-{zone} }} }}\n"
            );
        }
        for nth in 0..PUBLIC_TARGETS {
            let url = public.url(nth);
            targets += &match EACH.get(nth) {
                Some((name, from)) => {
                    format!("- {{ name: {name}, http: '{url}', from: {from} }}\n")
                }
                None => format!("- {{ name: web{nth}, http: '{url}' }}\n"),
            };
        }
        let hub = Site::Eu.host();
        let nodes = NODES.into_iter().zip(0_u16..).map(|(site, nth)| {
            let api = SocketAddr::from(([127, 0, 0, 1], 7700 + nth));
            let config = format!(
                "node: {{ name: n{nth}, zone: {} }}\napi: {{ listen: '{api}' }}\n\
                 cluster: {{ listen: '{}:780{nth}', join: ['{hub}:7800', '{hub}:7801'], key_file: '{key}' }}\n\
                 {targets}{alerts}",
                site.zone(),
                site.host(),
            );
            let mut node = node(nth.into(), api, &config);
            node.spawn_program(internet.site(site).command(testkit::roundsman!()));
            node
        });
        let mut cluster = Self {
            nodes: nodes.collect(),
            internet,
            public,
            printers,
            webhook,
            report: Report::default(),
            started: Instant::now(),
        };
        cluster.part("start");
        cluster.wait_until_all_is_up();
        cluster
    }

    /// Verifies that the network is as bad as intended, and that the nodes show it.
    fn links(&mut self) {
        self.wait("links show transport and delay", |cluster, nth| {
            let members = cluster.items(nth, "/v1/members");
            let is_wrong = |member: &&Value| {
                let peer = cluster
                    .nodes
                    .iter()
                    .position(|it| member["name"] == it.name);
                let (link, peer) = (&member["link"], peer.expect("a known node"));
                let rtt = Duration::from_secs_f64(link["rtt_ms"].as_f64().unwrap_or(0.0) / 1e3);
                if NODES[peer] == NODES[nth] {
                    peer != nth && link["transport"] != "udp"
                } else {
                    link["transport"] != "tcp" || rtt < ROUND_TRIP
                }
            };
            members.iter().find(is_wrong).map(Value::to_string)
        });
    }

    fn quiet_period(&mut self, length: Duration) {
        self.part(&format!("no faults for {length:?}"));
        let before = ["dead", "suspect"].map(|state| self.member_changes(state));
        let (end, mut wrong) = (Instant::now() + length, Vec::new());
        let mut partial = Vec::new();
        while Instant::now() < end {
            for route in ["history", "uptime"] {
                let response = self.get(0, &format!("/v1/targets/printer-office/{route}"));
                partial.push(response["partial"] != false);
            }
            for nth in 0..NODES.len() {
                let not_up = self.target_that(nth, |target| target["state"] != "up");
                wrong.extend(not_up.map(|target| format!("n{nth}: {target}")));
            }
            std::thread::sleep(Duration::from_secs(2));
        }
        self.report.none("targets that were not up", &wrong);
        // A retransmission can exceed the timeout of a query, so some responses are partial.
        let (count, all) = (partial.iter().filter(|it| **it).count(), partial.len());
        let measured = format!("{count} of {all}");
        self.report.line(
            "partial responses about another site",
            "under half",
            &measured,
            count * 2 < all,
        );
        self.expect(&[], Duration::ZERO);
        let dead = self.member_changes("dead") - before[0];
        self.report
            .line("members declared dead", "0", &dead.to_string(), dead == 0);
        let suspected = self.member_changes("suspect") - before[1];
        self.report
            .note(&format!("the nodes logged {suspected} suspicions"));
    }

    /// Two nodes vote in the office, one decides alone in `us`, and all sites vote on `web3`.
    fn private_outage(&mut self) {
        self.part("private and public outages");
        for (mode, state, text) in OUTAGE {
            self.public.set(3, mode);
            let mut expected = vec![format!("public {state}: web3 is {text}")];
            for site in [Site::Office, Site::Us] {
                self.printers[site as usize].set(0, mode);
                let zone = site.zone();
                let alert = |sink| format!("{sink} {state}: printer-{zone} is {text}");
                expected.extend(["public", zone].map(alert));
            }
            self.expect(&expected, Duration::ZERO);
        }
    }

    fn regional_outage(&mut self) {
        self.part("regional outages");
        let blocked = [
            (Site::Office, 0),
            (Site::Us, 1),
            (Site::Eu, 2),
            (Site::Us, 2),
        ];
        self.internet.router().blocked = blocked
            .map(|(site, nth)| (site, public_address(nth)))
            .into();
        let alerts = [
            "public warning: shop is down from office (timeout in connect), up from eu, us",
            "public down: pay is down from us (timeout in connect), up from eu, office",
            "public down: cdn is down from eu (timeout in connect), us (timeout in connect), up from office",
        ];
        self.expect(&alerts.map(str::to_owned), Duration::from_secs(15));
        self.internet.router().blocked.clear();
        let recoveries = [
            "public up: shop is no longer reported down from any zone",
            "public up: pay is up again",
            "public up: cdn is up again",
        ];
        self.expect(&recoveries.map(str::to_owned), Duration::from_secs(15));
        self.wait_until_all_is_up();
    }

    /// The site's printer fails and recovers while no other site can observe it.
    fn disconnect(&mut self, site: Site) {
        let (zone, printer) = (site.zone(), format!("printer-{}", site.zone()));
        self.part(&format!("{zone} is disconnected"));
        let inside = NODES.iter().position(|it| *it == site).expect("a node");
        let earlier = self.outages(inside, &printer).len();
        let deaths = self.member_changes("dead");
        self.internet.router().disconnected = Some(site);
        let alert = format!("public down: zone {zone} is unreachable");
        self.expect(&[alert], Duration::ZERO);
        let dead = self.member_changes("dead") - deaths;
        self.report
            .line("members declared dead", "some", &dead.to_string(), dead > 0);
        self.wait("other sites show the printer as unknown", |cluster, nth| {
            let target = cluster.get(nth, &format!("/v1/targets/{printer}"));
            let is_masked = target["state"] == "unknown" && target["reason"] == "no_live_node";
            (is_masked == (NODES[nth] == site)).then(|| target.to_string())
        });
        let downtime = self.downtime(inside, &printer);
        for (mode, state, text) in OUTAGE {
            self.printers[site as usize].set(0, mode);
            let alert = format!("{zone} {state}: {printer} is {text}");
            self.expect(&[alert], Duration::from_secs(5));
        }
        let outages = self.outages(inside, &printer);
        let (before, downtime) = (downtime, self.downtime(inside, &printer));
        let is_recorded = outages.len() == earlier + 1 && downtime > before;
        let recorded = format!("{} ms", downtime.saturating_sub(before));
        self.report
            .line("the site records the outage", "one", &recorded, is_recorded);

        self.part(&format!("{zone} returns"));
        self.internet.router().disconnected = None;
        self.expect(
            &[format!("public up: zone {zone} is reachable again")],
            LATE_ALERTS,
        );
        self.wait_until_all_is_up();
        self.wait("all nodes show the site's history", |cluster, nth| {
            let found = (
                cluster.outages(nth, &printer),
                cluster.downtime(nth, &printer),
            );
            // Merging the copies of a partition is not exact to the millisecond.
            (found.0 != outages || found.1.abs_diff(downtime) > 1_000)
                .then(|| format!("{found:?} instead of {outages:?} and {downtime} ms"))
        });
        // The site timed out on every public target, but the targets were up all the time.
        self.wait("no downtime of unaffected targets", |cluster, nth| {
            let names = (4..PUBLIC_TARGETS).map(|nth| format!("web{nth}"));
            let mut times = names
                .chain(["shop".to_owned()])
                .map(|it| (cluster.downtime(nth, &it), it));
            times.find(|(ms, _)| *ms > 0).map(|it| format!("{it:?}"))
        });
    }

    fn end(mut self) {
        self.part("the whole run");
        self.expect(&[], Duration::ZERO);
        let leaks = self.internet.router().leaks.clone();
        let leaks: Vec<String> = leaks
            .iter()
            .map(|(from, to)| format!("{from} to {to}"))
            .collect();
        self.report
            .none("private targets contacted from elsewhere", &leaks);
        let socket = self
            .internet
            .site(Site::Eu)
            .enter(|| UdpSocket::bind("0.0.0.0:0"));
        let sent = socket.and_then(|it| it.send_to(b"leak", (Site::Office.printer(), 9)));
        sent.expect("eu has a default route");
        self.wait("the router detects such a contact", |cluster, _| {
            cluster.internet.router().leaks.is_empty().then(String::new)
        });
        let router = self.internet.router();
        let (lost, all) = (router.lost, router.lost + router.forwarded);
        drop(router);
        let is_lossy = (lost * 100 + all / 2) / all == LOSS_PERCENT;
        let (required, measured) = (format!("{LOSS_PERCENT} %"), format!("{lost} of {all}"));
        self.report
            .line("packets lost", &required, &measured, is_lossy);
        let counts = Site::ALL.map(|site| self.internet.retransmissions(site));
        let measured = format!("{counts:?}");
        self.report.line(
            "TCP retransmissions",
            "in every site",
            &measured,
            !counts.contains(&0),
        );
        self.report.end();
    }

    fn part(&mut self, title: &str) {
        let seconds = self.started.elapsed().as_secs();
        self.report.part(&format!("{seconds} s: {title}"));
    }

    /// Waits for one alert with each of these prefixes, and then for `linger`. Any other alert fails.
    fn expect(&mut self, prefixes: &[String], linger: Duration) {
        let (mut missing, mut unexpected) = (prefixes.to_vec(), Vec::new());
        let start = Instant::now();
        let mut receive = || {
            for alert in self.webhook.take() {
                self.report
                    .note(&format!("after {:.1?}: {alert}", start.elapsed()));
                match missing.iter().position(|it| alert.starts_with(it)) {
                    Some(at) => drop(missing.remove(at)),
                    None => unexpected.push(alert),
                }
            }
            missing.is_empty()
        };
        if Wait::new(TIMEOUT).every_ms(100).holds(&mut receive) {
            // Nothing can be missing again, so this receives until the time is up.
            let _ = Wait::new(linger).every_ms(100).holds(|| !receive());
        }
        self.report.none("missing alerts", &missing);
        self.report.none("unexpected alerts", &unexpected);
    }

    /// Waits until `problem` finds nothing on any node.
    fn wait(&mut self, what: &str, problem: impl Fn(&Self, usize) -> Option<String>) {
        let start = Instant::now();
        let on = |nth| Some(format!("n{nth}: {}", problem(self, nth)?));
        let check = || (0..NODES.len()).find_map(on).map_or(Ok(()), Err);
        let found = Wait::new(TIMEOUT).every_ms(1_000).poll(check).err();
        let took = format!("{:.1?}", start.elapsed());
        self.report.line(what, "eventually", &took, found.is_none());
        found.inspect(|problem| self.report.note(problem));
    }

    fn wait_until_all_is_up(&mut self) {
        self.wait("all targets are up and fresh", |cluster, nth| {
            let is_wrong = |it: &Value| it["state"] != "up" || it["stale"] != false;
            cluster.target_that(nth, |target| {
                let zones = target["zones"].as_array();
                is_wrong(target) || zones.is_some_and(|it| it.len() != 3 || it.iter().any(is_wrong))
            })
        });
    }

    /// Describes a target that matches, or an incomplete list of targets.
    fn target_that(&self, nth: usize, matches: impl Fn(&Value) -> bool) -> Option<String> {
        let targets = self.items(nth, "/v1/targets");
        if targets.len() != PUBLIC_TARGETS + Site::ALL.len() {
            return Some(format!("{} targets", targets.len()));
        }
        targets.into_iter().find(matches).map(|it| it.to_string())
    }

    /// The start times of a target's outages.
    fn outages(&self, nth: usize, name: &str) -> Vec<Value> {
        let history = self.get(nth, &format!("/v1/targets/{name}/history"));
        let all = history["transitions"].as_array().into_iter().flatten();
        all.filter(|it| it["to"] == "down")
            .map(|it| it["at"].clone())
            .collect()
    }

    /// A target's downtime in milliseconds.
    fn downtime(&self, nth: usize, name: &str) -> u64 {
        let uptime = self.get(nth, &format!("/v1/targets/{name}/uptime"));
        uptime["down_ms"].as_u64().expect("the node responds")
    }

    /// How often any node has logged that a member entered this state.
    fn member_changes(&self, state: &str) -> usize {
        let events = self.nodes.iter().flat_map(Node::logged_fields);
        let is_it = |it: &Value| it["event"] == "member_state_changed" && it["state"] == state;
        events.filter(is_it).count()
    }

    fn items(&self, nth: usize, path: &str) -> Vec<Value> {
        list(&self.get(nth, path)["items"])
    }

    fn get(&self, nth: usize, path: &str) -> Value {
        let site = self.internet.site(NODES[nth]);
        let client = &self.nodes[nth].client;
        site.enter(|| client.get_or_null(path))
    }
}
