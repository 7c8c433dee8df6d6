//! A job without a token is named wherever its owner may look, because its heartbeats are refused.

use serde_json::{Value, json};
use testkit::fixtures::TempFile;
use testkit::webhook::Webhook;

use crate::cluster::prepare_pair;
use crate::support::assert_has;
use crate::support::node::Node;
use crate::support::process::{roundsman, roundsman_with};

const REFUSED: &str = "eartbeats without credentials are refused";
const JOBS: &str =
    "targets: [{ name: bare, push: 1d }, { name: keyed, push: { every: 1d, token: s3cret } }]\n";
const LATE_JOBS: &str =
    "defaults: { interval: 300ms, timeout: 300ms, fall: 1, rise: 1, confirm: 0 }
targets:
  - { name: bare, push: { every: 1s, grace: 1s } }
  - { name: keyed, push: { every: 1s, grace: 1s, token: s3cret } }
";

/// The output of `validate --strict`, which must succeed, with this value of `ROUNDSMAN_READ`.
fn validate(config: &str, default: &str) -> String {
    let file = TempFile::new(config);
    let arguments = ["validate", "--strict", file.path()];
    roundsman_with(&arguments, &[("ROUNDSMAN_READ", default)]).success()
}

#[test]
fn validate_names_jobs_without_a_token_unless_reads_are_open() {
    let with_read = |read: &str| format!("api: {{ read: {read} }}\n{JOBS}");
    for output in [validate(JOBS, ""), validate(&with_read("tokens"), "open")] {
        assert_has(&output, &[REFUSED, "no token: bare;", "'push.token'"]);
    }
    for output in [validate(JOBS, "open"), validate(&with_read("open"), "")] {
        assert!(!output.contains(REFUSED), "{output}");
    }

    let many = Vec::from_iter((10..40).map(|n| json!({ "name": format!("j{n}"), "push": "1d" })));
    let output = validate(&json!({ "targets": many }).to_string(), "");
    assert_has(&output, &["j19 and 20 more;"]);
}

#[test]
fn the_api_and_the_start_name_jobs_without_a_token() {
    let mut node = Node::start_private(JOBS);
    let warnings = |name, body| node.put(name, body).json()["warnings"].to_string();
    assert_has(
        &warnings("stored", r#"{"push": "1d"}"#),
        &[REFUSED, "stored"],
    );
    assert!(!warnings("fine", r#"{"push": {"every": "1d", "token": "t"}}"#).contains(REFUSED));

    node.restart();
    node.wait_log("no token: bare, stored;");
}

#[test]
fn a_refused_heartbeat_gets_the_remedy_and_reveals_no_target() {
    let node = Node::start_private(JOBS);
    let [bare, keyed, unknown] = ["bare", "keyed", "other"].map(|name| {
        let response = node.visit(&format!("/v1/push/{name}")).expect("a response");
        assert_eq!(response.status, 401);
        response.text
    });

    assert_has(&bare, &["if the target has no token", "push.token"]);
    assert_eq!([&keyed, &unknown], [&bare, &bare]);
    assert_eq!(node.status("/v1/push/keyed/token=s3cret"), Some(200));
    assert_eq!(node.post("/v1/push/bare"), Some(200));
}

#[test]
fn the_page_of_a_job_without_a_token_offers_one_while_reads_are_closed() {
    let mut node = Node::start_private(JOBS);
    node.create("stored", r#"{"push": "1d"}"#);
    assert_has(&node.text("/targets/bare"), &[REFUSED, "push.token_file"]);
    assert!(!node.text("/targets/keyed").contains(REFUSED));

    let link = "/targets/stored/edit?add=token";
    assert_has(&node.text("/targets/stored"), &[REFUSED, link]);

    node.opens_reads = true;
    node.restart();
    assert!(!node.text("/targets/bare").contains(REFUSED));
    assert!(
        !node
            .put("stored", r#"{"push": "2d"}"#)
            .text
            .contains(REFUSED)
    );
}

/// Waits for the first item about `job`, and returns it with its message.
fn alert(node: &Node, webhook: &Webhook, job: &str) -> (Value, Value) {
    let find = || {
        webhook.messages().into_iter().find_map(|message| {
            let mut items = message["items"].as_array()?.iter();
            let item = items.find(|it| it["name"] == job && it["reason"] == "heartbeat missed")?;
            Some((item.clone(), message.clone()))
        })
    };
    node.wait("the job's alert arrives", || find().is_some());
    find().expect("it has arrived")
}

#[test]
fn the_alert_of_a_job_without_a_token_says_that_heartbeats_are_refused() {
    let [(webhook, hook), (slack, chat), (alertmanager, manager)] =
        [(); 3].map(|()| Webhook::start());
    let config = format!(
        "{LATE_JOBS}alerts:
  - {{ name: hook, webhook: 'http://{hook}/' }}
  - {{ name: chat, slack: 'http://{chat}/' }}
  - {{ name: manager, alertmanager: 'http://{manager}/' }}"
    );
    let mut nodes = prepare_pair(&[], &config);
    nodes.iter_mut().for_each(|node| node.opens_reads = false);
    Node::boot_all(&mut nodes);

    let (item, message) = alert(&nodes[0], &webhook, "bare");
    assert_has(&item["detail"].to_string(), &[REFUSED]);
    assert_has(&message["text"].to_string(), &[REFUSED]);
    for sink in [slack, alertmanager] {
        nodes[0].wait("each kind of sink is notified", || {
            json!(sink.messages()).to_string().contains(REFUSED)
        });
    }

    let (item, _) = alert(&nodes[0], &webhook, "keyed");
    assert!(!item.to_string().contains(REFUSED), "{item}");
}

#[test]
fn open_reads_refuse_no_heartbeat_and_nothing_says_so() {
    let (webhook, hook) = Webhook::start();
    let node = Node::start(&format!(
        "{LATE_JOBS}alerts: [{{ name: hook, webhook: 'http://{hook}/' }}]"
    ));

    let (_, message) = alert(&node, &webhook, "bare");
    assert!(!message.to_string().contains(REFUSED), "{message}");
    assert!(!node.log().contains(REFUSED));
    assert_eq!(node.status("/v1/push/bare"), Some(200));
}

#[test]
fn an_import_names_a_job_without_a_token() {
    let gatus = |token| json!({ "external-endpoints": [{ "name": "job", "token": token }] });
    let kuma = |token| json!({ "monitorList": [{ "id": 1, "name": "job", "type": "push", "pushToken": token }] });

    for token in [None, Some("s3cret")] {
        for (source, config) in [("gatus", gatus(token)), ("kuma", kuma(token))] {
            let file = TempFile::new(config.to_string());
            let report = roundsman(&["import", source, file.path()]).err;
            let report = Vec::from_iter(report.split_whitespace()).join(" ");
            assert_eq!(report.contains(REFUSED), token.is_none(), "{report}");
        }
    }
}
