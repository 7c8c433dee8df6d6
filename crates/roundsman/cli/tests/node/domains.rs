//! `domain` targets on real nodes, with a local registry and a webhook.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use serde_json::json;
use testkit::http::{self, Server};
use testkit::webhook::Webhook;

use crate::alerts::HEARD;
use crate::support::node::Node;
use crate::support::process::roundsman;

const METRIC: &str = "roundsman_domain_expiry_timestamp_seconds{target=\"shop\"}";

/// An RDAP server with its bootstrap file. All of its domains expire at the same time.
struct Registry {
    server: Server,
    bootstrap: Server,
    /// `None` while the registry is down.
    expiry: Arc<Mutex<Option<SystemTime>>>,
    /// The server to which the records link.
    registrar: Arc<Mutex<Option<String>>>,
}

impl Registry {
    fn start() -> Self {
        let expiry = Arc::<Mutex<Option<SystemTime>>>::default();
        let registrar = Arc::<Mutex<Option<String>>>::default();
        let (shared, related) = (Arc::clone(&expiry), Arc::clone(&registrar));
        let server = Server::start(move |request| {
            let Some(at) = *shared.lock().expect("no panic") else {
                return http::empty(503);
            };
            let date = testkit::rfc3339::format(at);
            let name = request.line.rsplit('/').next().expect("a name");
            let link = related.lock().expect("no panic").clone().map(|url| {
                let href = format!("{url}/domain/{name}");
                json!({ "rel": "related", "type": "application/rdap+json", "href": href })
            });
            let object = json!({
                "objectClassName": "domain", "ldhName": name, "links": Vec::from_iter(link),
                "events": [{ "eventAction": "expiration", "eventDate": date }],
            });
            http::response(200, "application/rdap+json", object)
        });
        let services = json!([[["example"], [format!("{}/", server.url)]]]);
        let file = json!({ "version": "1.0", "services": services });
        Self {
            server,
            bootstrap: Server::start(move |_| http::json(&file)),
            expiry,
            registrar,
        }
    }

    /// Returns the expiry in seconds since the epoch.
    fn expire_in(&self, hours: i64) -> u64 {
        let now = UNIX_EPOCH.elapsed().expect("a time").as_secs();
        let seconds = now.saturating_add_signed(hours * 3_600);
        *self.expiry.lock().expect("no panic") = Some(UNIX_EPOCH + Duration::from_secs(seconds));
        seconds
    }

    fn fail(&self) {
        *self.expiry.lock().expect("no panic") = None;
    }

    fn target(&self, name: &str, keys: &str) -> String {
        let url = &self.bootstrap.url;
        let domain = format!("{{ name: www.{name}.example, bootstrap: '{url}/dns.json' }}");
        format!("  - {{ name: {name}, domain: {domain}, {keys} }}\n")
    }
}

fn wait_message(node: &Node, webhook: &Webhook, count: usize) -> String {
    node.wait("a message arrives", || webhook.messages().len() >= count);
    // A node that stops before it has recorded the response sends the message again.
    node.wait_metric_above(HEARD, 0.0);
    let item = &webhook.messages()[count - 1]["items"][0];
    format!("{} {} {}", item["kind"], item["state"], item["text"]).replace('"', "")
}

/// Restarts empty the cache.
#[test]
fn a_warning_survives_a_failure_of_the_registry_and_ends_with_the_renewal() {
    let (registry, (webhook, hook)) = (Registry::start(), Webhook::start());
    let expiry = registry.expire_in(40 * 24 + 12);
    let target = registry.target("shop", "interval: 100ms, warn: { domain_valid_for: 45d }");
    let alerts = format!("alerts: [{{ name: hook, webhook: 'http://{hook}/' }}]");
    let mut node = Node::start(&format!("{alerts}\ntargets:\n{target}"));
    let warning = wait_message(&node, &webhook, 1);
    let text = "domain warning the domain registration for shop expires in 40d";
    assert!(warning.starts_with(text), "{warning}");
    assert!(warning.contains("(shop.example)"), "{warning}");
    // A status is visible only once it is on disk, which can be after the warning has arrived.
    node.wait_state("shop", "up");
    assert!(node.shows("/targets/shop", " shop.example is registered"));
    assert!(node.shows("/v1/targets/shop/explain", "\"shop.example is registered"));
    assert_eq!(node.metric(METRIC), expiry as f64);
    assert!(!node.shows("/metrics", "probe_ssl_earliest_cert_expiry{"));
    assert!(node.shows("/targets/shop", "<dt>Domain</dt>"));
    assert!(node.shows("/", "domain registration expires in 40"));
    let explained = node.cli(&["explain", "shop"]).success();
    assert!(explained.contains("registration expires 2"), "{explained}");
    assert!(!explained.contains("certificate"), "{explained}");
    assert_eq!(registry.server.requests().len(), 1);

    registry.fail();
    node.restart();
    node.wait_shows("/targets/shop", "status 503");
    assert!(node.shows("/v1/targets/shop", "registry unavailable"));
    assert_ne!(node.state("shop"), "down");
    assert_eq!(registry.server.requests().len(), 2);

    let expiry = registry.expire_in(400 * 24);
    node.restart();
    let renewal = wait_message(&node, &webhook, 2);
    let text = "domain up the domain registration for shop was renewed";
    assert!(renewal.starts_with(text), "{renewal}");
    assert_eq!(node.metric(METRIC), expiry as f64);
    assert_eq!(webhook.messages().len(), 2);
}

#[test]
fn many_domains_take_turns_and_none_fails_while_it_waits() {
    let (registry, began) = (Registry::start(), Instant::now());
    registry.expire_in(400 * 24);
    let targets = (0..500).map(|nth| registry.target(&format!("d{nth}"), "interval: 1s"));
    let node = Node::start(&format!("targets:\n{}", String::from_iter(targets)));
    node.wait("some domains are up", || node.count("up") >= 3);
    assert_eq!(node.count("down"), 0);
    let requests = registry.server.requests().len() as u64;
    assert!(requests <= began.elapsed().as_secs() + 1, "{requests}");
    assert_eq!(registry.bootstrap.requests().len(), 1);
}

#[test]
fn check_reports_an_expired_domain() {
    let registry = Registry::start();
    registry.expire_in(-24);
    let config = format!("targets:\n{}", registry.target("shop", "fall: 1"));
    let node = Node::prepare(&[], &[], &config);
    let exit = roundsman(&["check", &node.config(), "shop"]);
    let text = exit.text();
    assert_eq!(exit.code, 1, "{text}");
    let lines = Vec::from_iter(text.trim().lines());
    assert_eq!(lines.len(), 2, "{text}");
    let is_result = lines[0].starts_with("shop failed: domain expired") && lines[0].ends_with(')');
    assert!(is_result && lines[1].ends_with(" ago"), "{text}");
}

#[test]
fn an_unpaid_renewal_keeps_the_warning_until_the_registrar_confirms_it() {
    let (registry, registrar) = (Registry::start(), Registry::start());
    let (webhook, hook) = Webhook::start();
    *registry.registrar.lock().expect("no panic") = Some(registrar.server.url.clone());
    let expiry = registry.expire_in(2);
    let target = registry.target("shop", "interval: 100ms");
    let alerts = format!("alerts: [{{ name: hook, webhook: 'http://{hook}/' }}]");
    let mut node = Node::start(&format!("{alerts}\ntargets:\n{target}"));
    assert!(wait_message(&node, &webhook, 1).starts_with("domain warning"));

    registry.expire_in(365 * 24);
    node.restart();
    node.wait_shows("/v1/targets/shop/explain", "may be unpaid");
    assert!(node.shows("/targets/shop", "may be unpaid"));
    assert_eq!(node.state("shop"), "up");
    assert!(node.shows("/", "domain registration expires in"));

    // The registrar's date for the same term differs by some hours.
    assert!(registrar.expire_in(9) > expiry);
    node.restart();
    node.wait_shows(
        "/v1/targets/shop/explain",
        "the expiry date is the registrar",
    );
    assert!(node.shows("/", "domain registration expires in 1h"));

    registrar.expire_in(365 * 24);
    node.restart();
    assert!(wait_message(&node, &webhook, 2).contains("was renewed"));
    assert_eq!(webhook.messages().len(), 2);
}

#[test]
fn an_expired_domain_sends_each_sink_one_alert_and_one_recovery() {
    let ((all, first), (warnings, second)) = (Webhook::start(), Webhook::start());
    let node = Node::start(&format!(
        "alerts:\n- {{ name: a, webhook: 'http://{first}/' }}\n\
         - {{ name: w, webhook: 'http://{second}/', states: [warning, up] }}"
    ));
    for (date, state, count) in [
        ("2098-01-01", "up", 0),
        ("2020-01-01", "down", 1),
        ("2099-01-01", "up", 2),
    ] {
        let domain = json!({ "name": "shop.example", "expires": date });
        let target = json!({ "domain": domain, "interval": "100ms" });
        assert!(node.put("shop", &target.to_string()).status < 300);
        node.wait_state("shop", state);
        node.wait("both are notified", || {
            all.messages().len().min(warnings.messages().len()) >= count
        });
    }
    for (webhook, kind) in [(all, "outage"), (warnings, "domain")] {
        let messages = webhook.messages();
        let items = messages
            .iter()
            .flat_map(|it| it["items"].as_array().expect("items"));
        assert_eq!(Vec::from_iter(items.map(|it| &it["kind"])), [kind; 2]);
    }
}

#[test]
fn a_domain_without_an_rdap_server_shows_the_remedy_and_never_becomes_stale() {
    let registry = Registry::start();
    let target = registry.target("shop", "interval: 100ms");
    let node = Node::start(&format!("targets:\n{}", target.replace(".example", ".de")));
    node.wait_shows("/v1/targets/shop", "for shop.de; set 'expires'");
    // A status counts as a recent result for two intervals, the timeout and 5 s.
    std::thread::sleep(Duration::from_millis(5_500));
    let target = node.get("/v1/targets/shop");
    assert!(
        target["state"] == "unknown" && target["stale"] == false,
        "{target}"
    );
}
