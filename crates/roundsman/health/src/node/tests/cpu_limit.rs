//! A node whose alerts take many slices, as when it is short of CPU time in a mass outage.

use super::*;

/// A node with the smallest slices, whose 60 targets have had this result for a while.
fn sliced(result: CheckResult) -> Harness {
    let config = Config {
        slice: 1,
        ..Config::default()
    };
    let mut harness = Harness::new(config, BTreeMap::new());
    harness.load(&many(60));
    (0..60).for_each(|i| harness.set(&format!("t{i}"), result));
    harness.run_for(5 * SECOND);
    harness
}

fn add_sink(harness: &mut Harness) {
    let plan = alerts::Plan {
        sinks: vec![alerts::Sink::new("oncall")],
        ..alerts::Plan::default()
    };
    harness.handle(Input::Alerting(Arc::new(plan)));
}

/// Otherwise, a batch of check results takes seconds, during which the node starts no probe and its peers
/// declare it dead.
#[test]
fn only_ticks_continue_the_alerts_of_a_mass_outage() {
    let alerted_after = |input: fn() -> Input| {
        let mut harness = sliced(REFUSED);
        add_sink(&mut harness);
        for _ in 0..400 {
            harness.now += Duration::from_millis(20);
            harness.handle(input());
        }
        let sizes = harness.alerts.iter().map(|it| it.items.len());
        sizes.sum::<usize>()
    };
    assert_eq!(alerted_after(|| Input::Tick), 60);
    assert_eq!(alerted_after(|| Input::Subnets(Vec::new())), 0);
}

#[test]
fn an_alert_that_is_delivered_during_a_backlog_is_not_repeated_after_a_restart() {
    let mut harness = sliced(CheckResult::Passed);
    add_sink(&mut harness);
    harness.set("t0", REFUSED);
    harness.run_for(5 * SECOND);
    let message = harness.alerts.pop().expect("t0 is down");
    harness
        .node
        .incidents
        .queue_all_for_examination((0..60).map(Slot));
    harness.handle(Input::Alerted(message.id, alerts::Answer::Delivered));
    harness.handle(Input::Stop);

    let mut harness = harness.restart(&many(60));
    add_sink(&mut harness);
    harness.set("t0", REFUSED);
    harness.run_for(300 * SECOND);
    assert_eq!(harness.alerts.len(), 0, "{:?}", harness.alerts);
}
