//! Pages whose password, host or existence changes while the nodes run.

use super::{Cluster, Node, enter, get, send, store};

const FILES: [&str; 3] = [
    "/status/a",
    "/status/a/feed.atom",
    "/status/a/services/shop/badge.svg",
];

fn config(keys: &str) -> String {
    format!(
        "targets: [{{ name: shop, push: 1h }}]\nstatus_pages: [{{ name: a, targets: [shop], {keys} }}]"
    )
}

fn restart(node: &mut Node, config: &str) {
    node.kill();
    node.write_config(config);
    node.boot();
}

fn wait_status(node: &Node, status: u16) {
    node.wait(&format!("the page responds with {status}"), || {
        FILES
            .iter()
            .all(|path| get(node, path, "").status() == status)
    });
}

fn on_host(node: &Node, host: &str, path: &str) -> u16 {
    send(node.address, (host, &format!("GET {path}")), "", "").status()
}

#[test]
fn a_password_in_the_file_of_one_node_protects_the_page_on_all() {
    let (open, closed) = (config("title: A"), config("title: A, password: s3cret"));
    let mut cluster = Cluster::converged(2, &open);
    let nodes = &mut cluster.nodes;
    wait_status(&nodes[0], 200);
    restart(&mut nodes[1], &closed);
    wait_status(&nodes[1], 401);
    wait_status(&nodes[0], 503);
    restart(&mut nodes[0], &closed);
    wait_status(&nodes[0], 401);

    // A rolling restart removes the password with the last node.
    restart(&mut nodes[1], &open);
    wait_status(&nodes[1], 503);
    restart(&mut nodes[0], &open);
    nodes.iter().for_each(|it| wait_status(it, 200));

    // The cluster has replaced this version before, which must not make it ignore the password.
    restart(&mut nodes[1], &closed);
    wait_status(&nodes[1], 401);
    wait_status(&nodes[0], 503);

    // A node uses a password that it can resolve.
    let file = nodes[1].write("password", "other");
    restart(&mut nodes[1], &config(&format!("password_file: '{file}'")));
    wait_status(&nodes[0], 401);
    assert_eq!(enter(&nodes[0], "a", "other").status(), 303);

    nodes[0].reload(&config("title: B"));
    nodes.iter().for_each(|it| wait_status(it, 200));
}

#[test]
fn a_host_in_the_file_of_one_node_never_leads_to_the_web_ui() {
    let mut cluster = Cluster::converged(2, &config("title: A"));
    let nodes = &mut cluster.nodes;
    wait_status(&nodes[0], 200);
    restart(&mut nodes[1], &config("host: a.example"));
    assert_eq!(on_host(&nodes[1], "a.example", "/v1/targets"), 404);
    nodes[0].wait("the host is reserved", || {
        on_host(&nodes[0], "a.example", "/v1/targets") == 404
    });
    assert_eq!(on_host(&nodes[0], "a.example", "/"), 503);
    assert_eq!(on_host(&nodes[0], "node", "/v1/targets"), 200);
}

#[test]
fn the_default_page_is_protected_by_one_file_and_served_at_its_host() {
    let config = |keys: &str| {
        format!("targets: [{{ name: shop, push: 1h }}]\nstatus_page: {{ targets: [shop], {keys} }}")
    };
    let wait = |node: &Node, status: u16| {
        let files = ["", "/feed.atom", "/badge.svg", "/services/shop/badge.svg"];
        let has_status = |file: &&str| on_host(node, "node", &format!("/status{file}")) == status;
        node.wait(&format!("the page responds with {status}"), || {
            files.iter().all(has_status)
        });
    };
    let mut cluster = Cluster::converged(2, &config("title: A"));
    let nodes = &mut cluster.nodes;
    wait(&nodes[0], 200);
    let closed = config("password: s3cret, host: a.example");
    restart(&mut nodes[1], &closed);
    wait(&nodes[1], 401);
    wait(&nodes[0], 503);
    assert_eq!(on_host(&nodes[0], "a.example", "/v1/targets"), 404);

    restart(&mut nodes[0], &closed);
    nodes[0].wait("the host has the page", || {
        on_host(&nodes[0], "a.example", "/") == 401
    });
    assert_eq!(on_host(&nodes[0], "a.example", "/style.css"), 404);
    for path in ["/v1/status-page", "/v1/config", "/v1/changes", "/page"] {
        assert!(!nodes[1].text(path).contains("s3cret"), "{path}");
    }
    nodes[0].reload(&config("title: B"));
    nodes.iter().for_each(|it| wait(it, 200));
}

#[test]
fn a_stored_host_never_leads_to_the_web_ui_during_a_restart() {
    let mut cluster = Cluster::converged(2, "targets: [{ name: shop, push: 1h }]");
    let nodes = &mut cluster.nodes;
    nodes[0].reload(&config("host: a.example, password: s3cret"));
    wait_status(&nodes[1], 503);
    store(&nodes[0], "b", r#"{ "host": "b.example" }"#);
    nodes[1].wait("the page arrives", || {
        nodes[1].status("/status/b") == Some(200)
    });
    nodes[1].stop();
    nodes[1].spawn();
    let node = &nodes[1];
    node.wait("it is ready", || {
        let status = node.status("/readyz");
        for host in ["a.example", "b.example"]
            .into_iter()
            .filter(|_| status.is_some())
        {
            assert_ne!(on_host(node, host, "/v1/targets"), 200, "{host}");
        }
        status == Some(200)
    });
}

fn post(node: &Node, title: &str, pages: &[&str]) {
    let notice = serde_json::json!({ "title": title, "text": "a", "pages": pages });
    node.wait("the notice is posted", || {
        node.post_json("/v1/notices", &notice)
            .is_some_and(|it| it.status == 201)
    });
}

/// Waits until the page and its feed show the notice `new`, and requires that they lack `old`.
fn assert_replaced(node: &Node, page: &str, (old, new): (&str, &str)) {
    for path in [
        format!("/status/{page}"),
        format!("/status/{page}/feed.atom"),
    ] {
        node.wait_shows(&path, new);
        assert!(!node.text(&path).contains(old), "{path}");
    }
}

#[test]
fn a_new_page_does_not_show_the_notices_of_a_deleted_page_with_its_name() {
    let cluster = Cluster::converged(2, &config("title: A"));
    let (node, path) = (&cluster.nodes[0], "/v1/status-pages/b");
    store(node, "b", "{}");
    post(node, "first-customer", &["a", "b", "default"]);
    assert_eq!(node.send("DELETE", path, "").status, 204);
    assert_eq!(node.send("PUT", path, "{}").status, 201);
    post(node, "second-customer", &["b"]);
    for node in &cluster.nodes {
        assert_replaced(node, "b", ("first-customer", "second-customer"));
        node.wait_shows("/status/a", "first-customer");
    }

    for (config, status) in [
        ("status_pages: []".to_owned(), 404),
        (config("title: B"), 200),
    ] {
        node.reload(&config);
        wait_status(node, status);
    }
    post(node, "third-customer", &["a"]);
    for node in &cluster.nodes {
        assert_replaced(node, "a", ("first-customer", "third-customer"));
        assert!(node.text("/status").contains("first-customer"));
    }
}

#[test]
fn notices_survive_a_restart_unless_it_removes_their_page() {
    let mut node = Node::start(&config("title: A"));
    assert_eq!(node.send("PUT", "/v1/status-pages/b", "{}").status, 201);
    post(&node, "first-customer", &["a", "b"]);
    restart(&mut node, &config("title: B"));
    node.wait_shows("/status/a", "first-customer");
    restart(&mut node, "targets: []");
    // A confirmed write shows that the earlier ones are on disk.
    post(&node, "other", &["default"]);
    restart(&mut node, &config("title: C"));
    post(&node, "second-customer", &["a"]);
    assert_replaced(&node, "a", ("first-customer", "second-customer"));
    assert!(node.text("/status/b").contains("first-customer"));
}
