//! A job's page: its heartbeat URL, and the list of its runs.

use crate::support::assert_has;
use crate::support::client::request;
use crate::support::node::Node;

const JOBS: &str = "defaults: { interval: 300ms, timeout: 300ms, fall: 1, rise: 1 }\ntargets:\n\
                    - { name: nightly backup, push: { every: 1d, token: s3cret } }\n\
                    - { name: sync, push: { every: 1s, grace: 1s } }\n";
const BACKUP: &str = "/targets/nightly%20backup";

fn between<'a>(text: &'a str, start: &str, end: &str) -> &'a str {
    let (_, rest) = text.split_once(start).expect("the page has the start");
    let (part, _) = rest.split_once(end).expect("the page has the end");
    part
}

/// The rows of the list of runs, newest first.
fn runs(page: &str) -> Vec<String> {
    let card = between(page, "id=\"runs\"", "</section>");
    let rows = card.split("<th scope=\"row\">").skip(1);
    rows.map(str::to_owned).collect()
}

#[test]
fn the_url_on_the_page_reports_successes_and_failures_which_the_page_lists() {
    let node = Node::start(JOBS);
    let page = node.text(BACKUP);
    let url = between(between(&page, "id=\"heartbeat\"", "</pre>"), "<code>", "<");
    let path = url.replace(&node.url(""), "").replace("TOKEN", "s3cret");

    let calls = [
        (format!("{path}?msg=12%20files&ping=1500"), "up"),
        (format!("{path}/fail?msg=disk%20%3Cfull%3E"), "down"),
        // The URLs that earlier releases have shown.
        ("/api/push/s3cret".to_owned(), "up"),
        (
            "/v1/push/nightly%20backup/token=s3cret/3".to_owned(),
            "down",
        ),
    ];
    for (count, (path, state)) in (1..).zip(calls) {
        assert_eq!(node.status(&path), Some(200), "{path}");
        node.wait("the run is listed", || {
            runs(&node.text(BACKUP)).len() == count
        });
        node.wait_shows(BACKUP, &format!("<h1><span class=\"state {state}\""));
    }

    let page = node.text(BACKUP);
    let listed = runs(&page);
    assert_has(&listed[0], &["Failed", "exit status 3"]);
    assert_has(&listed[1], &["Succeeded"]);
    assert_has(&listed[2], &["Failed", "disk &lt;full&gt;"]);
    assert_has(&listed[3], &["Succeeded", "1.50 s", "12 files"]);
    assert!(!page.contains("data-chart"));

    let for_visitors = node.visit(BACKUP).expect("a response").text;
    assert_eq!(runs(&for_visitors).len(), 4);
    assert!(!for_visitors.contains("disk &lt;full") && !for_visitors.contains("12 files"));
}

#[test]
fn a_run_keeps_its_row_from_its_start_to_its_error() {
    let node = Node::start(JOBS);
    let call = |suffix: &str, body| {
        let url = node.url(&format!("/v1/push/nightly%20backup/token=s3cret/{suffix}"));
        assert_eq!(request("POST", &url, &[], body).text, "OK");
    };
    call("start?rid=1", "");
    node.wait_shows(BACKUP, ">Running</b>");
    node.wait_shows("/v1/targets/nightly%20backup/explain", "started_at");

    call("3?rid=1", "connecting\ncopying\ndisk full\n");
    node.wait_shows(BACKUP, "<summary>disk full (exit status 3)</summary>");
    let listed = runs(&node.text(BACKUP));
    assert_eq!(listed.len(), 1);
    assert_has(&listed[0], &["Failed", "copying"]);

    for path in [BACKUP, "/v1/targets/nightly%20backup/explain"] {
        assert!(node.text(path).contains("copying"));
        let for_visitors = node.visit(path).expect("a response").text;
        assert!(!for_visitors.contains("copying") && !for_visitors.contains("disk full"));
    }
}

#[test]
fn a_missed_run_is_listed() {
    let node = Node::start(JOBS);
    node.wait("the missed run is listed", || {
        let listed = runs(&node.text("/targets/sync"));
        listed.first().is_some_and(|run| run.contains("Missed"))
    });
}
