//! What a real node sends to its sinks.

use testkit::http::{Server, empty};
use testkit::webhook::Webhook;

use crate::cluster::config;
use crate::support::assert_has;
use crate::support::client::TOKEN;
use crate::support::node::Node;
use crate::support::targets::{Mode, Targets};

#[test]
fn a_failed_job_reaches_a_repaired_sink_and_the_dead_mans_switch_resumes() {
    let server = Server::start(|_| empty(204));
    let (switch, calls) = (server.address, || server.requests().len());
    // The program fails until its directory exists.
    let parent = tempfile::tempdir().unwrap();
    let directory = parent.path().join("out");
    let file = directory.join("text");
    let node = Node::start(&format!(
        "defaults: {{ interval: 300ms, timeout: 300ms, fall: 1, rise: 1 }}
alerts:
  - {{ name: file, exec: 'printenv ROUNDSMAN_TEXT > {}' }}
  - {{ name: switch, alive: {{ url: 'http://{switch}/', every: 1s }} }}
targets: [{{ name: backup, push: 1d, labels: {{ runbook: 'https://wiki.example/b' }} }}]
",
        file.display()
    ));
    node.wait("the switch is called", || calls() > 0);
    let output = "copied a file\n".repeat(500) + "disk full\n";
    let pushed = node.send("POST", "/v1/push/backup?exit=3", &output);
    assert_eq!(pushed.status, 200, "{pushed:?}");
    let failing = || node.metric("roundsman_alert_sink_failing{sink=\"file\"}") > 0.0;
    node.wait("the sink fails", failing);
    std::fs::create_dir(directory).unwrap();
    let text = || std::fs::read_to_string(&file).unwrap_or_default();
    node.wait("the sink works", || !failing() && !text().is_empty());
    let parts = [
        "backup is down",
        "exit status 3",
        "disk full",
        "https://wiki.example/b",
    ];
    assert_has(&text(), &parts);
    let before = calls();
    node.wait("the switch is called again", || calls() > before);
}

#[test]
fn a_sink_outside_its_hours_gets_only_tests_and_recoveries_and_delays_no_other() {
    let [(office, to_office), (pager, to_pager)] = [(); 2].map(|()| Webhook::start());
    let switch = Server::start(|_| empty(204));
    let targets = Targets::start();
    let hour = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs() / 3_600;
    let [open, closed] = [23, 11].map(|ahead| {
        // Tokyo is nine hours ahead of UTC all year.
        let [from, until] = [0, 3].map(|it| (hour + 9 + ahead + it) % 24);
        format!(
            "alerts:
  - {{ name: office, webhook: 'http://{to_office}/', zone: Asia/Tokyo, hours: '{from}:00-{until}:00' }}
  - {{ name: pager, webhook: 'http://{to_pager}/' }}
  - {{ name: switch, alive: {{ url: '{}', every: 1s }} }}
{}",
 switch.url, config(&targets, 1)
        )
    });
    let node = Node::start(&closed);
    targets.set(0, Mode::Status503);
    node.wait("the other sink is notified", || pager.outages("t0").0 > 0);
    let calls = switch.requests().len();
    node.wait("the switch is called", || switch.requests().len() > calls);
    assert!(node.get("/v1/alerts")["sinks"][0]["closed_until"].is_string());
    assert_has(
        &node.cli(&["explain", "t0"]).out,
        &["sink office is outside its hours until"],
    );
    assert_eq!(node.post("/v1/alerts/office/test"), Some(200));
    assert_eq!(office.outages("t0"), (0, 0));

    node.reload(&open);
    node.wait("the outage is sent", || office.outages("t0").0 > 0);
    node.reload(&closed);
    targets.set(0, Mode::Up);
    node.wait("the recovery is sent", || office.outages("t0") == (1, 1));
}

#[test]
fn syntax_in_an_expression_is_named_by_validate_and_for_a_saved_sink_by_a_fault() {
    let server = Server::accepting();
    let sink = |name: &str, body: &str| {
        let headers = "{ Content-Type: application/x-www-form-urlencoded }";
        let webhook = format!("url: '{}', headers: {headers}, body: {body:?}", server.url);
        format!("  - {{ name: {name}, webhook: {{ {webhook} }} }}\n")
    };
    let quoted = "{{ ['a=1', 'b=2'] | join('&') }}";
    let sinks = sink("kept", "a={{ sink }}&b={{ text }}") + &sink("quoted", quoted);
    let config = format!("alerts:\n{sinks}targets: []\n");
    let node = Node::start_with_api(
        &format!("token: {TOKEN}, allow_targets: [127.0.0.1/32]"),
        &config,
    );

    let report = crate::support::process::roundsman(&["validate", &node.config()]).success();
    assert!(!report.contains("kept"), "{report}");
    assert_has(&report, &["quoted", "add '| safe'"]);

    let headers = serde_json::json!({ "Content-Type": "application/x-www-form-urlencoded" });
    let webhook = serde_json::json!({ "url": server.url, "headers": headers, "body": quoted });
    let settings = serde_json::json!({ "webhook": webhook }).to_string();
    let saved = node.send("PUT", "/v1/sinks/saved", &settings);
    assert_eq!(saved.status, 201, "{saved:?}");
    node.wait("the fault is sent", || {
        let requests = server.requests();
        requests.iter().any(|it| it.body.contains("%27saved%27"))
    });
}

#[test]
fn a_failed_test_does_not_announce_a_retry() {
    let server = Server::start(|_| empty(403));
    let node = Node::start(&format!(
        "alerts: [{{ name: s, slack: '{}' }}]\ntargets: []\n",
        server.url
    ));
    assert_eq!(node.post("/v1/alerts/s/test"), Some(502));
    node.wait_log("test notification not delivered");
    assert!(!node.log().contains("will retry"));
}

#[test]
fn an_outage_reaches_exactly_the_sinks_that_its_target_names_or_whose_filter_matches() {
    let (phone, to_phone) = Webhook::start();
    let (chat, to_chat) = Webhook::start();
    let node = Node::start(&format!(
        "defaults: {{ notify: chat, fall: 1 }}
alerts:
  - {{ name: phone, webhook: 'http://{to_phone}/', match: none, default: true }}
  - {{ name: chat, webhook: 'http://{to_chat}/', match: {{ group: db }} }}
targets:
  - {{ name: inherits, push: 1d }}
  - {{ name: quiet, push: 1d, notify: [] }}
  - {{ name: both, push: 1d, notify: phone, group: db }}
"
    ));
    for (name, body, status) in [
        ("added", r#"{"fall": 1, "push": "1d"}"#, 201),
        (
            "declined",
            r#"{"fall": 1, "push": "1d", "notify": []}"#,
            201,
        ),
        (
            "edited",
            r#"{"fall": 1, "push": "1d", "notify": "chat"}"#,
            201,
        ),
        ("edited", r#"{"fall": 1, "push": "2d"}"#, 200),
        ("mistyped", r#"{"push": "1d", "notify": "chta"}"#, 422),
    ] {
        let response = node.send("PUT", &format!("/v1/targets/{name}"), body);
        assert_eq!(response.status, status, "{response:?}");
    }

    // The quiet targets fail first, so a wrong alert about them would arrive before the others.
    let names = ["quiet", "declined", "inherits", "edited", "added", "both"];
    for name in names {
        node.send("POST", &format!("/v1/push/{name}?exit=1"), "");
        node.wait_state(name, "down");
    }
    let alerted =
        |hook: &Webhook| Vec::from_iter(names.into_iter().filter(|it| hook.outages(it).0 > 0));
    node.wait("the alerts arrive", || {
        alerted(&phone).len() >= 2 && alerted(&chat).len() >= 4
    });
    assert_eq!(alerted(&phone), ["added", "both"]);
    assert_eq!(alerted(&chat), ["inherits", "edited", "added", "both"]);

    node.write_config(&format!(
        "alerts: [{{ name: mobile, webhook: 'http://{to_phone}/' }}]"
    ));
    let reloaded = node.send("POST", "/-/reload", "");
    assert_has(
        &reloaded.text,
        &["sink 'phone' is no longer in this config", "'added'"],
    );
}
