//! A user of Uptime Kuma moves to three nodes in Chromium, without a shell.

use std::net::SocketAddr;

use serde_json::json;
use testkit::browser::{Browser, artifacts};
use testkit::free_address;
use testkit::http::{Server, empty};

use crate::support::client::TOKEN;
use crate::support::node::Node;

fn cluster() -> [Node; 3] {
    let peers = [(); 3].map(|()| free_address());
    let mut nodes = [0, 1, 2].map(|at| {
        let node = Node::prepare(&[], &[], "");
        let (own, join) = (peers[at], json!(peers));
        node.write_api_config(
            &format!("token: {TOKEN}, tokens: [{{ name: ann, role: admin, token: correct-horse }}], allow_targets: [127.0.0.1/32]"),
            &format!("node: {{ name: n{at} }}\ncluster: {{ listen: '{own}', join: {join} }}\ntargets: []\n"),
        );
        node
    });
    Node::boot_all(&mut nodes);
    // A node saves sinks and pages only once it knows the release of each member.
    nodes[0].wait("the nodes know each other", || {
        let members = nodes[0].members();
        let is_known = |version: Option<&str>| version.is_some_and(|it| it.contains('('));
        members.len() == 3 && members.iter().all(|it| is_known(it["version"].as_str()))
    });
    nodes
}

/// Writes a database whose monitors and notification use `server`.
fn write_database(path: &str, server: SocketAddr) {
    let tables = format!(
        r#"
        PRAGMA journal_mode = WAL;
        CREATE TABLE monitor (id, name, type, url, interval, push_token);
        INSERT INTO monitor VALUES
            (1, 'Shop', 'http', 'http://{server}/', 20, NULL),
            (2, 'Nightly backup', 'push', NULL, 3600, 'k7Token'),
            (3, 'Container', 'radius', NULL, 60, NULL),
            (4, 'Local admin', 'http', 'http://127.0.0.2:9/', 60, NULL);
        CREATE TABLE notification (id, name, config);
        INSERT INTO notification VALUES (1, 'Team', '{{"type":"slack","slackwebhookURL":"http://{server}/hook"}}');
        CREATE TABLE monitor_notification (monitor_id, notification_id);
        INSERT INTO monitor_notification VALUES (1, 1);
        CREATE TABLE maintenance (id);
        CREATE TABLE status_page (id, slug, title);
        INSERT INTO status_page VALUES (1, 'default', 'Acme');
        CREATE TABLE "group" (id, name, public, status_page_id);
        INSERT INTO "group" VALUES (1, 'Services', 1, 1);
        CREATE TABLE monitor_group (monitor_id, group_id);
        INSERT INTO monitor_group VALUES (1, 1);
        "#
    );
    let database = rusqlite::Connection::open(path).expect("a new database");
    database.execute_batch(&tables).expect("valid statements");
}

fn choose_file(browser: &mut Browser, selector: &str, path: &str) {
    let expression = format!("document.querySelector('{selector}')");
    let input = browser.call("Runtime.evaluate", json!({ "expression": expression }));
    let choice = json!({ "objectId": input["result"]["objectId"], "files": [path] });
    browser.call("DOM.setFileInputFiles", choice);
}

/// Checks the current page with axe-core, because a preview has no address that could be opened.
fn assert_accessible(browser: &mut Browser, name: &str) {
    let axe = testkit::program("ROUNDSMAN_TEST_AXE", "axe-core");
    let axe = axe.map(|path| std::fs::read_to_string(path).expect("a script"));
    for (width, scheme) in [(375, "dark"), (1280, "light")] {
        browser.set_screen(width, 900, scheme);
        browser.screenshot(&artifacts().join(format!("import-{name}-{width}.png")));
        assert_eq!(
            browser.eval("document.documentElement.scrollWidth <= innerWidth"),
            true
        );
        if let Some(axe) = &axe {
            browser.eval(axe);
            let run =
                "axe.run().then(it => it.violations.map(it => `${it.id}: ${it.nodes[0].html}`))";
            assert_eq!(browser.eval(run), json!([]));
        }
    }
}

#[test]
fn an_imported_target_is_renamed_deleted_and_restored_on_another_node() {
    let Some(mut browser) = Browser::installed() else {
        return;
    };
    let server = Server::start(|_| empty(200));
    let [first, second, third] = cluster();
    let database = first.path("kuma.db");
    write_database(&database, server.address);
    browser.set_screen(1280, 900, "light");
    browser.open(&first.url("/sign-in"));
    browser.fill("#token", "correct-horse");
    browser.follow("#use-token");

    browser.follow("#add");
    browser.follow("#paste");
    choose_file(&mut browser, "#file", &database);
    // The preview replaces the form, whose last state is kept here.
    browser.eval("void (window.upload = document.querySelector('#upload-progress'))");
    browser.click("#upload");
    browser.until_text("#summary", "4 items will be added");
    assert_eq!(
        browser.eval("!upload.hidden && upload.textContent.trim()"),
        "Reading the file…"
    );
    browser.until_text("#not-imported", "Container is skipped");
    browser.until_text("#not-imported", "allow_targets");
    assert_accessible(&mut browser, "preview");
    assert!(first.targets().is_empty(), "nothing is saved yet");
    browser.follow("#save");
    browser.until_text("#summary", "4 items added");

    second.wait_shows("/v1/targets", "Shop");
    browser.open(&second.url("/targets/Shop"));
    browser.follow("#edit");
    browser.fill("#name", "Web shop");
    browser.fill("#interval", "45s");
    browser.follow("#save");
    browser.until_text("h1", "Web shop");

    third.wait_shows("/status", "Web shop");
    browser.click("#more summary");
    browser.follow("#delete");
    browser.follow("main button.danger");

    third.wait("the deletion and its log entry arrive", || {
        third.status("/v1/targets/Shop") == Some(404)
            && third.shows("/v1/changes?search=Shop", "\"removed\"")
            && third.get("/v1/status-page")["settings"]["targets"] == json!([])
    });
    browser.open(&third.url("/"));
    browser.until_text(".banner.undo", "You deleted the target Web shop");
    browser.follow("#undo");
    browser.until_text("h1", "Web shop");
    browser.go_to("/-/changes");
    browser.until_text(".changes", "ann deleted the target Web shop");

    first.wait("the target is back with its changes", || {
        first.get_or_null("/v1/targets/Shop")["interval_ms"] == 45_000
    });
    first.wait_shows("/status", "Web shop");
    third.wait("the push URL works", || {
        let pushed = third.visit("/api/push/k7Token?status=up&msg=OK&ping=");
        pushed.is_some_and(|it| it.status == 200)
    });
    assert_eq!(browser.script_errors(), [""; 0]);
}
