//! A renamed target keeps its identity, whether a file, the browser or the API renames it.

use std::net::SocketAddr;

use serde_json::{Value, json};
use testkit::webhook::Webhook;
use ureq::http::Request;

use crate::cluster::Cluster;
use crate::support::client::{TOKEN, column, list};
use crate::support::node::Node;

const JOB: &str = r#"{"push": {"every": "1d", "token": "k3v9x2m7q1w8"}, "fall": 1, "rise": 1}"#;

/// A target of a file, with the keys of [`JOB`].
fn job(keys: &str) -> String {
    format!("{{ {keys}, {}", &JOB[1..])
}

/// Sends a heartbeat, and waits for its verdict.
fn report(node: &Node, name: &str, exit: u8) {
    let path = format!("/v1/push/{name}?token=k3v9x2m7q1w8&exit={exit}");
    node.wait("the heartbeat is accepted", || {
        node.post(&path) == Some(200)
    });
    node.wait_state(name, if exit == 0 { "up" } else { "down" });
}

/// A config that refers to the targets `shop` and `batch` by these names, and defines `more` targets.
fn config(hook: SocketAddr, [shop, batch]: [&str; 2], more: &[String]) -> String {
    let child = job(&format!("name: child, depends_on: {shop}"));
    format!(
        "alerts: [{{ name: hook, webhook: 'http://{hook}/', match: {{ target: [{shop}, {batch}, child, last] }} }}]\n\
         maintenance: [{{ name: work, cron: '* * * * *', for: 1h, match: {{ target: {batch} }} }}]\n\
         status_page: {{ targets: [{shop}], groups: [{{ name: Sales, services: [{shop}] }}] }}\n\
         targets: [{}]\n",
        [&[child, job("name: last")], more].concat().join(", ")
    )
}

/// What a rename must not change.
fn past(node: &Node) -> Value {
    let target = node.get("/v1/targets/shop");
    let incidents = list(&node.get("/v1/incidents?target=shop")["items"]);
    let transitions = &node.get("/v1/targets/shop/history")["transitions"];
    json!([target["since"], transitions, column(&incidents, "began_at")])
}

/// Renames `shop` to `Store` and `batch` to `Nightly` while both are down.
fn assert_identity_is_kept(node: &Node, webhook: &Webhook, rename: impl FnOnce()) {
    for name in ["shop", "batch", "child"] {
        report(node, name, 1);
    }
    node.wait("the outage is notified", || {
        webhook.outages("shop") == (1, 0)
    });
    let notice = json!({ "title": "Trouble", "text": "Soon", "services": ["shop"] });
    assert_eq!(
        node.send("POST", "/v1/notices", &notice.to_string()).status,
        201
    );
    let before = past(node);

    rename();
    node.wait_shows("/status", "Affects Store");
    assert_eq!(past(node), before);
    let target = node.get("/v1/targets/Store");
    assert_eq!([&target["name"], &target["title"]], ["shop", "Store"]);
    assert_eq!(
        node.get("/v1/incidents?target=Store")["items"][0]["title"],
        "Store"
    );
    assert_eq!(node.get("/v1/targets/Nightly")["quiet"]["kind"], "window");
    let quiet = &node.get("/v1/targets/child")["quiet"];
    assert_eq!(quiet["text"], "depends on Store, which is down");
    let page = node.text("/status");
    assert!(
        page.contains("<h2>Sales") && !page.contains("shop"),
        "{page}"
    );
    for path in [
        "/",
        "/?q=store",
        "/incidents",
        "/targets/shop",
        "/v1/targets/shop/badge.svg",
        "/status/services/shop/badge.svg",
    ] {
        node.wait_shows(path, "Store");
    }
    assert!(node.text("/metrics").contains("target=\"shop\""));
    for command in [
        &["status"][..],
        &["explain", "Store"],
        &["uptime", "Store"],
        &["incidents"],
    ] {
        assert!(node.cli(command).text().contains("Store"), "{command:?}");
    }

    // Whatever the rename had caused would arrive before the alert about a later outage.
    report(node, "last", 1);
    node.wait("a later outage is notified", || {
        webhook.outages("last").0 > 0
    });
    assert_eq!(
        Vec::from_iter(webhook.incidents().into_values()),
        [(1, 0); 2]
    );
    report(node, "child", 0);
    report(node, "shop", 0);
    node.wait("the same alert ends", || webhook.outages("shop") == (1, 1));
    let recovery = &webhook.messages()[2];
    assert!(
        recovery["title"]
            .as_str()
            .is_some_and(|it| it.starts_with("Store is up"))
    );
    assert_eq!(recovery["items"][0]["name"], "shop");
}

#[test]
fn a_rename_in_the_file_detaches_nothing_and_notifies_nobody() {
    let (webhook, hook) = Webhook::start();
    let node = Node::start(&config(
        hook,
        ["shop", "batch"],
        &[job("name: shop"), job("name: batch")],
    ));
    assert_identity_is_kept(&node, &webhook, || {
        let renamed = [
            job("name: Store, previous_name: shop"),
            job("name: batch, title: Nightly"),
        ];
        node.write_config(&config(hook, ["Store", "Nightly"], &renamed));
        // The sink and the window select the same targets as before.
        let changes = node.cli(&["reload"]).success();
        assert!(
            !changes.contains("alerts:") && !changes.contains("maintenance:"),
            "{changes}"
        );
    });
}

/// Signs in, opens a target's editor, and saves it with another name. Returns the status of the response.
fn rename_in_browser(node: &Node, old: &str, new: &str) -> u16 {
    let config = ureq::Agent::config_builder().http_status_as_error(false);
    let agent: ureq::Agent = config.max_redirects(0).proxy(None).build().into();
    let send = |method: &str, path: &str, cookie: &str, body: String| {
        let request = Request::builder().method(method).uri(node.url(path));
        let request = request.header("cookie", cookie).body(body);
        agent.run(request.expect("a request")).expect("a response")
    };
    let session = send("POST", "/sign-in", "", format!("token={TOKEN}"));
    let cookie = session.headers()["set-cookie"].to_str().expect("text");
    let (cookie, path) = (between(cookie, "", ";"), format!("/targets/{old}/edit"));
    let page = send("GET", &path, cookie, String::new())
        .body_mut()
        .read_to_string();
    let page = page.expect("a page");
    let mut body = format!("kind=push&name={new}");
    for tag in between(&page, "<main", "</main>").split("<input ").skip(1) {
        let tag = between(tag, "", ">");
        let (name, value) = (
            between(tag, "name=\"", "\""),
            between(tag, "value=\"", "\""),
        );
        if name != "name" && !tag.contains("checkbox") {
            body += &format!("&{name}={value}");
        }
    }
    // The stored token appears in the YAML field, as a placeholder.
    body += &format!(
        "&settings={}",
        between(between(&page, "name=\"settings\"", "/textarea>"), ">", "<")
            .replace("&quot;", "\"")
    );
    send("POST", &path, cookie, body).status().as_u16()
}

fn between<'a>(text: &'a str, start: &str, end: &str) -> &'a str {
    let found = text.split_once(start).and_then(|it| it.1.split_once(end));
    found.unwrap_or_default().0
}

#[test]
fn a_rename_in_the_browser_detaches_nothing_and_notifies_nobody() {
    let (webhook, hook) = Webhook::start();
    let node = Node::start(&config(hook, ["shop", "batch"], &[]));
    node.create("shop", JOB);
    node.create("batch", JOB);
    assert_identity_is_kept(&node, &webhook, || {
        for (old, new, status) in [
            ("shop", "Outlet", 303),
            ("Outlet", "Store", 303),
            ("batch", "Store", 409),
            ("batch", "shop", 409),
            ("batch", "Nightly", 303),
        ] {
            assert_eq!(rename_in_browser(&node, old, new), status, "{old} to {new}");
        }
    });
}

/// [`JOB`] with one more key.
fn with(key: &str, value: &str) -> String {
    format!("{{\"{key}\": \"{value}\", {}", &JOB[1..])
}

#[test]
fn every_node_takes_a_title_for_the_name_and_references_survive_the_next_rename() {
    let cluster = Cluster::converged(2, "");
    let (one, other) = (&cluster.nodes[0], &cluster.nodes[1]);
    one.create("shop", &with("title", "Store"));
    other.wait_shows("/v1/targets/Store", "shop");
    // Neither write knows about titles.
    for body in [JOB, &with("name", "Store")] {
        let written = other.put("Store", body);
        assert_eq!(written.status, 200, "{}", written.text);
        assert_eq!(written.json()["target"]["title"], "Store");
    }
    for taken in ["Store", "shop"] {
        assert_eq!(other.put("blog", &with("title", taken)).status, 409);
    }
    other.create("child", &with("depends_on", "Store"));
    other
        .cli(&["silence", "Store", "a-b", "--for", "1h"])
        .success();
    report(other, "Store", 1);
    report(other, "child", 1);

    assert_eq!(other.put("Store", &with("title", "Outlet")).status, 200);
    one.wait_shows("/v1/targets/Outlet", "\"silence\"");
    one.wait_shows("/v1/targets/child", "depends on Outlet");
    one.cli(&["pause", "Outlet"]).success();
    one.wait_state("shop", "paused");
    // The title is free again.
    one.create("Store", JOB);
    assert_eq!(column(&one.targets(), "name"), ["Store", "child", "shop"]);
    let restored = one.put("Outlet", &with("title", "shop")).json();
    assert_eq!(restored["target"].get("title"), None);
    assert_eq!(one.put("shop", &with("title", "Market")).status, 200);
    assert_eq!(one.delete("Market"), Some(204));
    assert_eq!(one.status("/v1/targets/shop"), Some(404));
}

#[test]
fn a_reload_refuses_to_detach_a_renamed_target_or_to_take_the_title_of_another() {
    let file = |keys: &str| format!("targets: [{}]", job(keys));
    let node = Node::start(&file("name: b, previous_name: a"));
    node.create("api", &with("title", "Site"));
    for (keys, error) in [
        ("name: b", "set 'previous_name' to 'a'"),
        ("name: c, previous_name: b", "set 'previous_name' to 'a'"),
        ("name: Site", "already refers to the target 'api'"),
        ("name: a, title: Site", "already refers to the target 'api'"),
        ("name: a, title: api", "already refers to the target 'api'"),
    ] {
        node.write_config(&file(keys));
        let output = node.cli(&["reload"]).text();
        assert!(output.contains(error), "{keys}: {output}");
        assert_eq!(node.get("/v1/targets/b")["name"], "a");
    }
    node.write_config(&file("name: c, previous_name: a"));
    node.cli(&["reload"]).success();
    assert_eq!(node.get("/v1/targets/c")["name"], "a");
    node.write_config(&file("name: c"));
    node.cli(&["reload", "--force"]).success();
    assert_eq!(node.get("/v1/targets/c")["name"], "c");
}
