//! Tests that the node treats a probe as opaque, and interprets it only through [`ProbeKinds`].

use super::*;
use model::{ProbeKinds, ProbeSpec};

/// A config that supports only probes with tag 2, and ignores all but their first byte.
fn config() -> Config {
    let canonical = |probe: &ProbeSpec| {
        let first = probe.bytes().get(..1).filter(|_| probe.tag() == 2)?;
        Some(ProbeSpec::new(2, |w| w.raw(first)))
    };
    let probes = ProbeKinds {
        canonical,
        ..ProbeKinds::default()
    };
    Config {
        probes,
        ..Config::default()
    }
}

fn web(tag: u64, bytes: &[u8]) -> Arc<Definition> {
    changed(every_second("web"), |it| {
        it.probe = ProbeSpec::new(tag, |w| w.raw(bytes))
    })
}

#[test]
fn a_stored_probe_that_is_unknown_or_malformed_is_counted_and_never_run() {
    for (tag, bytes, is_valid) in [(2, &b"a"[..], true), (2, b"", false), (400, b"a", false)] {
        let mut writer = Harness::fresh();
        writer.handle(Input::Put(Request(1), web(tag, bytes)));
        writer.run_for(2 * SECOND);
        let mut reader = Harness::new(config(), writer.disk);
        reader.load(&[]);
        reader.run_for(2 * SECOND);
        assert_eq!(reader.node.totals().unreadable == 0, is_valid, "tag {tag}");
        assert_eq!(!reader.starts.is_empty(), is_valid, "tag {tag}");
    }
}

#[test]
fn a_target_keeps_its_failure_count_if_only_the_encoding_of_its_probe_changes() {
    for (edited, checks_until_down) in [(b"a2", 3), (b"b1", 5)] {
        let mut harness = Harness::new(config(), BTreeMap::new());
        harness.set("web", REFUSED);
        harness.load(&[web(2, b"a1")]);
        while harness.starts.len() < 2 {
            harness.run_for(SECOND / 10);
        }
        harness.load(&[web(2, edited)]);
        while harness.state("web") != State::Down {
            harness.run_for(SECOND / 10);
        }
        assert_eq!(harness.starts.len(), checks_until_down);
    }
}

#[test]
fn a_failing_registry_is_notified_only_after_six_hours() {
    for interval in [10 * SECOND, Duration::from_mins(30)] {
        let domain = Definition {
            interval,
            ..Definition::new("domain", ProbeSpec::new(ProbeSpec::DOMAIN_TAG, |_| {}))
        };
        let mut harness = Harness::with(&[Arc::new(domain)]);
        let plan = alerts::Plan {
            sinks: vec![alerts::Sink::new("oncall")],
            ..alerts::Plan::default()
        };
        harness.handle(Input::Alerting(Arc::new(plan)));
        harness.run_for(Duration::from_hours(1));
        assert_eq!(harness.state("domain"), State::Up);

        let unavailable = model::InconclusiveReason::RegistryUnavailable;
        harness.set("domain", CheckResult::Inconclusive(unavailable));
        harness.run_for(Duration::from_hours(6));
        assert_eq!(harness.alerts.len(), 0, "{:?}", harness.alerts);
        harness.run_for(interval + Duration::from_mins(5));
        assert!(!harness.alerts.is_empty());
        assert_ne!(harness.state("domain"), State::Down);
    }
}

const DENIED: CheckResult = CheckResult::Inconclusive(model::InconclusiveReason::Denied);

/// Gives a target each result for two minutes. Returns the messages, as the act and the reason.
fn notified(steps: &[(CheckResult, State)]) -> Vec<String> {
    let mut harness = Harness::fresh();
    let plan = alerts::Plan {
        sinks: vec![alerts::Sink::new("oncall")],
        ..alerts::Plan::default()
    };
    harness.handle(Input::Alerting(Arc::new(plan)));
    let mut messages = Vec::new();
    for &(result, state) in steps {
        harness.set("web", result);
        harness.load(&[every_second("web")]);
        for _ in 0..120 {
            harness.run_for(SECOND);
            for message in std::mem::take(&mut harness.alerts) {
                messages.push(format!(
                    "{:?} {}",
                    message.act, message.items[0].subject.reason
                ));
                harness.handle(Input::Alerted(message.id, alerts::Answer::Delivered));
            }
        }
        assert_eq!(harness.state("web"), state);
    }
    messages
}

#[test]
fn a_denied_target_is_unknown_and_notified_as_a_gap() {
    let (denied, up) = ((DENIED, State::Unknown), (CheckResult::Passed, State::Up));
    let expected = ["Begins address denied", "Ends "].repeat(2);
    assert_eq!(notified(&[denied, up, denied, up]), expected);
}

#[test]
fn a_denial_during_an_outage_sends_no_recovery() {
    let (denied, down) = ((DENIED, State::Unknown), (REFUSED, State::Down));
    let up = (CheckResult::Passed, State::Up);
    let messages = notified(&[up, down, denied, down, denied, down, up]);
    let outage = Vec::from_iter(messages.iter().filter(|it| it.starts_with("Ends")));
    assert_eq!(outage, ["Ends "], "{messages:?}");
}

const GONE: CheckResult = CheckResult::Inconclusive(model::InconclusiveReason::Gone);

#[test]
fn a_container_that_is_gone_is_unknown_without_an_alert() {
    let (gone, up) = ((GONE, State::Unknown), (CheckResult::Passed, State::Up));
    assert_eq!(notified(&[gone, up, gone, gone, up]), [""; 0]);
}

#[test]
fn a_container_that_is_gone_ends_the_gap_of_its_daemon_but_not_an_outage() {
    let unable = CheckResult::Inconclusive(model::InconclusiveReason::Unable);
    let (gone, up) = ((GONE, State::Unknown), (CheckResult::Passed, State::Up));
    for before in [up, gone] {
        let messages = notified(&[up, before, (unable, before.1), gone]);
        assert_eq!(messages, ["Begins unable to probe", "Ends "]);
    }

    let messages = notified(&[up, (REFUSED, State::Down), (GONE, State::Down)]);
    assert_eq!(messages, ["Begins refused"]);
}
