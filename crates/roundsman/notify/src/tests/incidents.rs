//! Messages about a part of an incident.

use model::alerting::Item;

use super::services::{SERVICES, sent};
use super::*;

const RUNBOOK: &str = "https://wiki.example.org/zz-db";

fn down(name: &str, reason: &str, runbook: &str) -> Item {
    let mut subject = Subject::example(name, State::Down, reason);
    subject.labels = [("runbook".into(), runbook.into())].into();
    samples::item(subject, Kind::Outage, None)
}

/// Fourteen services with runbooks of their own join the outage of `db`.
fn join() -> Message {
    let service = |number| Item {
        joins_group: true,
        shares_ring: true,
        ..down(
            &format!("app{number}"),
            "status 503",
            &format!("https://wiki.example.org/{number}"),
        )
    };
    let mut message = samples::message("s", Act::Begins, (0..14).map(service).collect());
    message.others = vec![Item {
        times: 1,
        ..down("db", "refused", RUNBOOK)
    }];
    message.other_count = 1;
    message
}

#[test]
fn a_later_trigger_keeps_the_cause_and_its_runbook() {
    let event = sent(("pagerduty", ", key: k"), &join());
    let summary = event["payload"]["summary"].as_str().unwrap();
    assert!(
        summary.starts_with("db is down; 15 in all, also app0, "),
        "{summary}"
    );
    assert_eq!(event["payload"]["source"], "db");
    assert_eq!(event["links"][1]["href"], RUNBOOK);

    let text = event["payload"]["custom_details"]["text"].as_str().unwrap();
    for part in ["db is down: refused", RUNBOOK, "status 503, 14 affected"] {
        assert!(text.contains(part), "{text}");
    }
}

#[test]
fn a_webhook_receives_only_the_change_with_a_summary_of_the_rest() {
    let body = sent(("webhook", ""), &join());
    assert_eq!(body["count"], 14);
    assert!(
        body["title"].as_str().unwrap().ends_with("; 15 in all"),
        "{body}"
    );
    assert!(
        body["text"].as_str().unwrap().ends_with("Still down: db"),
        "{body}"
    );
}

#[test]
fn a_recovery_names_what_is_still_down_at_every_service() {
    let recovered = Subject::example("wiki", State::Up, "");
    let mut item = samples::item(recovered, Kind::Outage, Some((Wall(90_000), End::Well)));
    item.closes_group = false;
    let mut message = samples::message("s", Act::Ends, vec![item]);
    message.others = vec![down("mail", "refused", RUNBOOK)];
    message.other_count = 1;

    let services = SERVICES.into_iter();
    for service in services.filter(|(name, _)| !["pagerduty", "alertmanager"].contains(name)) {
        let body = sent(service, &message).to_string();
        assert!(body.contains("1 still down"), "{body}");
        assert!(body.contains("Still down: mail"), "{body}");
    }
}

#[test]
fn an_outage_says_how_many_targets_depend_on_it() {
    let mut message = outage();
    message.dependents = 12;
    let body = sent(("webhook", ""), &message);
    assert!(
        body["text"]
            .as_str()
            .unwrap()
            .ends_with("12 other targets depend on it."),
        "{body}"
    );
}

#[test]
fn an_acknowledgement_has_the_key_of_the_trigger() {
    let mut message = outage();
    let trigger = sent(("pagerduty", ", key: k"), &message);
    message.act = Act::Acknowledges;
    let expected = json!({
        "routing_key": "k",
        "event_action": "acknowledge",
        "dedup_key": trigger["dedup_key"],
        "payload": { "summary": "Acknowledged in roundsman", "source": "roundsman", "severity": "info" },
    });
    assert_eq!(sent(("pagerduty", ", key: k"), &message), expected);
}
