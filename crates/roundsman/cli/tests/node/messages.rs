//! The text that a chat receives from real nodes.

use std::time::{Duration, Instant};

use testkit::webhook::Webhook;

use crate::cluster::{Cluster, config};
use crate::support::node::Node;
use crate::support::targets::{Mode, Targets};

#[test]
fn a_recovery_has_the_whole_duration_after_a_takeover_and_a_restart() {
    let (targets, (chat, hook)) = (Targets::start(), Webhook::start());
    let sink = format!(
        "alerts:\n- name: chat\n  slack: 'http://{hook}/'\n  zone: Asia/Tokyo\n  message:\n    \
         title: \"{{{{ items[0].seconds if event == 'recovery' }}}}\"\n"
    );
    let mut cluster = Cluster::converged(2, &(sink + &config(&targets, 1)));
    let wait_for = |cluster: &Cluster, at: usize, part: &str| {
        let find = || {
            let texts = chat.messages().into_iter().map(|it| it["text"].clone());
            let mut texts = texts.map(|it| it.as_str().expect("text").to_owned());
            texts.find(|it| it.contains(part))
        };
        cluster.nodes[at].wait(part, || find().is_some());
        find().expect("it was found")
    };
    targets.set(0, Mode::Status503);
    // The title is empty for an outage, so this is the default message.
    let outage = wait_for(&cluster, 0, "t0 is down");
    let notified = Instant::now();
    let alerts = cluster.nodes[0].get("/v1/alerts");
    let sender = usize::from(alerts["sinks"][0]["sender"] == "n1");
    assert!(cluster.nodes[sender].log().contains("the result is empty"));

    cluster.nodes[sender].stop();
    cluster.nodes[1 - sender].stop();
    std::thread::sleep(Duration::from_secs(2));
    let at_least = notified.elapsed().as_secs();
    cluster.nodes[1 - sender].boot();
    targets.set(0, Mode::Up);
    let recovery = wait_for(&cluster, 1 - sender, "t0 is up again after ");
    let (seconds, _) = recovery.split_once('\n').expect("a title");
    assert!(seconds.parse::<u64>().expect("a number") >= at_least);
    let (_, since) = outage.split_once(", since ").expect("a time");
    let since = since.lines().next().expect("a line");
    assert!(since.ends_with(" JST"), "{outage}");
    assert!(
        recovery.contains(&format!("began at {since}")),
        "{recovery}"
    );
}

#[test]
fn pagerduty_learns_of_the_dependents_of_an_outage_and_of_its_acknowledgement() {
    let targets = Targets::start();
    let (pagerduty, address) = Webhook::start();
    let dependent = |name: &str, dependency: &str| {
        format!("  - {{ name: {name}, push: 1d, depends_on: [{dependency}] }}\n")
    };
    let sink =
        format!("alerts: [{{ name: pd, pagerduty: {{ key: k, url: 'http://{address}/' }} }}]\n");
    let dependents = dependent("backup", "t0") + &dependent("report", "backup");
    let node = Node::start(&(sink + &config(&targets, 1) + &dependents));
    let event = |number: usize| {
        node.wait("an event", || pagerduty.messages().len() > number);
        pagerduty.messages().swap_remove(number)
    };

    targets.set(0, Mode::Status503);
    let trigger = event(0);
    let text = trigger["payload"]["custom_details"]["text"].to_string();
    assert!(text.contains("2 other targets depend on it"), "{text}");

    node.cli(&["ack", "t0"]).success();
    assert_eq!(event(1)["event_action"], "acknowledge");
    assert!(event(1)["payload"]["summary"].is_string());
    targets.set(0, Mode::Up);
    assert_eq!(event(2)["event_action"], "resolve");
    assert!(
        pagerduty
            .messages()
            .iter()
            .all(|event| event["dedup_key"] == trigger["dedup_key"])
    );
}
