//! Starts from a spreadsheet, in Chromium and on the command line.

use serde_json::json;
use testkit::browser::{Browser, artifacts};
use testkit::http::{Server, empty};

use crate::sign_in;
use crate::support::client::TOKEN;
use crate::support::node::Node;
use crate::support::process::roundsman;

const DEFAULTS: &str = "defaults: { interval: 1s, timeout: 1s }\n";

/// As a spreadsheet program saves it.
fn spreadsheet(server: &Server) -> String {
    let at = server.address;
    format!(
        "Our servers;;;\r\n;;;\r\nNAME;Address;Group;Team\r\n<b>Shop</b>;http://{at}/;web;${{HOME}}\r\n;;;\r\n;{at};;\r\n"
    )
}

fn assert_checks_the_spreadsheet(node: &Node) {
    node.wait("both targets are up", || node.count("up") == 2);
    let targets = node.targets();
    let shop = targets.iter().find(|it| it["name"] == "<b>Shop</b>");
    let shop = shop.expect("the named target");
    assert_eq!(shop["group"], "web");
    assert_eq!(shop["labels"], json!({ "team": "${HOME}" }));
    assert_eq!(targets.len(), 2);
    assert_eq!(shop["interval_ms"], 1_000, "from the defaults");
}

#[test]
fn a_node_checks_the_targets_of_an_imported_spreadsheet() {
    let server = Server::start(|_| empty(200));
    let mut node = Node::prepare(&[], &[], "");
    let file = node.write("servers.csv", spreadsheet(&server));
    let imported = roundsman(&["import", "list", &file]).success();
    node.write_config(&format!("{DEFAULTS}{imported}"));
    node.boot();
    assert_checks_the_spreadsheet(&node);
}

#[test]
fn a_pasted_spreadsheet_is_added_whole_or_not_at_all() {
    let Some(mut browser) = Browser::installed() else {
        return;
    };
    let server = Server::start(|_| empty(200));
    let api = format!("token: {TOKEN}, allow_targets: [127.0.0.1/32]");
    let node = Node::start_with_api(&api, &format!("{DEFAULTS}targets: []\n"));
    browser.set_screen(1280, 900, "light");
    sign_in(&mut browser, &node);
    browser.follow("#add");
    browser.follow("#paste");
    let paste = |browser: &mut Browser, text: &str, button: &str| {
        browser.eval("document.querySelector('#list').value = ''");
        browser.fill("#list", text);
        browser.follow(button);
    };
    // Cells that are copied from a spreadsheet are separated by tabs.
    let copied = spreadsheet(&server).replace(';', "\t");

    for invalid in ["ftp://localhost", "127.0.0.2:1"] {
        paste(&mut browser, &format!("{copied}files\t{invalid}"), "#save");
        browser.until_text("#list-notes", "Line 7");
    }
    paste(&mut browser, &copied, "#test");
    browser.until_text("#preview", "2 targets will be added");
    browser.until_text("#preview", "<b>Shop</b>");
    browser.screenshot(&artifacts().join("list-preview.png"));
    assert!(!node.shows("/v1/targets", "Shop"), "nothing is saved yet");

    browser.follow("#save");
    browser.until_text("#preview", "2 targets added");
    assert_checks_the_spreadsheet(&node);

    browser.open(&node.url("/new-targets"));
    paste(&mut browser, &copied, "#save");
    browser.until_text("#preview", "Skipped 2");
    assert_checks_the_spreadsheet(&node);
}
