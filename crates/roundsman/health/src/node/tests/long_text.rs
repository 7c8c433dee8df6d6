//! Text of any length, and writes that the store refuses.

use model::alerting::{Act, Fault, Kind};

use super::*;

fn with_sink() -> Harness {
    let mut harness = Harness::with_web_up();
    let plan = alerts::Plan {
        sinks: vec![alerts::Sink::new("oncall")],
        ..alerts::Plan::default()
    };
    harness.handle(Input::Alerting(Arc::new(plan)));
    harness
}

/// Runs for a minute, in which every check has this result and a huge text, and the sink gives `answer`.
/// Returns what the sink was sent.
fn run(harness: &mut Harness, result: CheckResult, answer: &alerts::Answer) -> Vec<(Act, Kind)> {
    let mut sent = Vec::new();
    harness.hang = true;
    for _ in 0..120 {
        harness.run_for(SECOND / 2);
        for check in std::mem::take(&mut harness.hung) {
            let mut probed = outcome(check.slot, check.ticket, result);
            probed.detail = (result != CheckResult::Passed).then(huge);
            probed.excerpt = probed.detail.clone();
            harness.handle(Input::Probed(probed));
        }
        for message in std::mem::take(&mut harness.alerts) {
            sent.push((message.act, message.items[0].kind));
            harness.handle(Input::Alerted(message.id, answer.clone()));
        }
    }
    sent
}

fn huge() -> Arc<str> {
    "€".repeat(store::VALUE_MAX).into()
}

#[test]
fn no_detail_fault_or_error_of_a_sink_keeps_an_outage_from_being_stored_and_sent() {
    let mut harness = with_sink();
    for fault in [Fault::Disk, Fault::Secret, Fault::Reload] {
        harness.handle(Input::Fault(fault, Some(huge())));
    }

    run(&mut harness, REFUSED, &alerts::Answer::Refused(huge()));
    let sent = [(); 3].map(|()| run(&mut harness, REFUSED, &alerts::Answer::Delivered));

    assert_eq!(harness.events, ["web 1 unknown>up", "web 2 up>down"]);
    for kind in [Kind::Outage, Kind::Fault(Fault::Disk)] {
        assert!(sent.concat().contains(&(Act::Begins, kind)), "{sent:?}");
    }
    let restarted = harness.restart(&[every_second("web")]);
    assert_eq!(restarted.state("web"), State::Down);
}

#[test]
fn a_refused_write_is_logged_once_and_is_a_fault_until_its_key_is_written() {
    let mut harness = with_sink();
    let mut sent_after_writing = |bytes: usize| {
        let cluster = &mut harness.node.shared.cluster;
        cluster.write(harness.now, b"zkey".to_vec(), Some(vec![0; bytes]));
        run(
            &mut harness,
            CheckResult::Passed,
            &alerts::Answer::Delivered,
        )
    };
    let fault = Kind::Fault(Fault::Write);

    assert_eq!(
        sent_after_writing(store::VALUE_MAX + 1),
        [(Act::Begins, fault)]
    );
    assert_eq!(sent_after_writing(store::VALUE_MAX + 1), []);
    let later = [(); 3].map(|()| sent_after_writing(store::VALUE_MAX));
    assert_eq!(later.concat(), [(Act::Ends, fault)]);
    assert_eq!(harness.events, ["web 1 unknown>up", "write refused"]);
}
