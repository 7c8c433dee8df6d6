//! The path through a proxy, which is the one path that a node on loopback can lose.

use std::sync::{Arc, Mutex};

use testkit::free_address;
use testkit::http::{self, Server};

use crate::support::node::Node;

const FAST: &str = "defaults: { interval: 300ms, timeout: 300ms }";

/// A proxy that answers in the name of every host, and sends an error page for the hosts in the list.
fn proxy() -> (Server, Arc<Mutex<Vec<&'static str>>>) {
    let failing = Arc::<Mutex<Vec<&str>>>::default();
    let shared = Arc::clone(&failing);
    let server = Server::start(move |request| {
        let failing = shared.lock().expect("no panic");
        let fails = failing.iter().any(|host| request.line.contains(host));
        http::empty(if fails { 503 } else { 200 })
    });
    (server, failing)
}

fn target(name: &str, proxy: &str, keys: &str) -> String {
    format!(
        "- {{ name: {name}, http: {{ url: 'http://{name}.test/', proxy: '{proxy}' }}, {keys} }}\n"
    )
}

#[test]
fn a_failure_behind_a_proxy_counts_while_another_host_responds_through_it() {
    let (proxy, failing) = proxy();
    let url = &proxy.url;
    let node = Node::start(&format!(
        "{FAST}\nalerts: [{{ name: chat, webhook: 'http://chat.test/', proxy: '{url}' }}]\ntargets:\n{}{}{}",
        target("shop", url, ""),
        target("blog", url, ""),
        target("line", url, "ignore_uplink: true"),
    ));
    let metric = format!(
        "roundsman_uplink_path_up{{path=\"proxy {}\"}}",
        proxy.address
    );
    node.wait("all targets are up", || node.count("up") == 3);
    node.wait_shows("/metrics", &format!("{metric} 1"));

    *failing.lock().expect("no panic") = vec![".test"];
    node.wait_shows("/metrics", &format!("{metric} 0"));
    node.wait_state("line", "down");
    let explained = node.cli(&["explain", "shop"]).success();
    let path = format!("proxy {}: lost", proxy.address);
    assert!(
        explained.contains(&path) && explained.contains("sink chat: silent"),
        "{explained}"
    );
    assert!(node.shows("/targets/shop", "sink chat: silent"));
    assert_eq!(node.count("down"), 1);

    *failing.lock().expect("no panic") = vec!["shop", "chat", "line"];
    node.wait_state("shop", "down");
    assert!(node.shows("/metrics", &format!("{metric} 1")));
    let explained = node.cli(&["explain", "shop"]).success();
    assert!(explained.contains("target blog: responded"), "{explained}");
}

#[test]
fn a_proxy_that_cannot_be_reached_is_named_and_is_no_outage_of_its_targets() {
    let address = free_address();
    let url = format!("http://{address}");
    let targets = target("shop", &url, "") + &target("line", &url, "ignore_uplink: true");
    let node = Node::start(&format!("{FAST}\ntargets:\n{targets}"));
    node.wait_state("line", "down");
    let cause = format!("cannot connect to the proxy {address}");
    assert!(node.shows("/v1/targets/line", &cause));
    node.wait_shows("/v1/targets/shop/explain", &cause);
    assert!(node.shows("/v1/targets/shop", "unable to probe"));
    assert_eq!(node.state("shop"), "unknown");
}
