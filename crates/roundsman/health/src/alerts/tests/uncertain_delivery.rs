//! Messages that may have reached only some of their recipients.

use super::*;

fn doubtful() -> Harness {
    let mut harness = Harness::new();
    harness.answer = Answer::Doubtful(Vec::new(), "status 424".into());
    harness.set_state("web", State::Down);
    harness
}

fn is_failing(harness: &Harness) -> bool {
    harness.status.sinks[0].failure.is_some()
}

#[test]
fn a_doubtful_alert_is_repeated_slowly_while_it_lasts_despite_restarts() {
    let mut harness = doubtful();
    for (seconds, attempts) in [(80, 3), (200, 5), (30, 6), (3_290, 11), (36_000, 51)] {
        harness.seconds(seconds);
        assert_eq!(harness.attempted.len(), attempts, "after {seconds} s more");
        assert!(is_failing(&harness));
        harness.boot();
    }
    harness.answer = Answer::Delivered;
    harness.run_minutes(60);
    assert_eq!(harness.received(), ["Begins 0 web"]);
    assert!(!is_failing(&harness));
}

#[test]
fn a_doubtful_alert_has_a_recovery_at_once_which_is_sent_eight_times_at_most() {
    let mut harness = doubtful();
    harness.run_minutes(30);
    harness.attempted.clear();
    harness.set_state("web", State::Up);
    harness.seconds(2);
    assert_eq!(harness.attempted.len(), 1);
    harness.run_minutes(60);
    let acts = Vec::from_iter(harness.attempted.iter().map(|it| it.act));
    assert_eq!(acts, [Act::Ends; 8]);
    assert!(harness.entries.is_empty() && !is_failing(&harness));
}

#[test]
fn a_doubtful_recovery_is_not_repeated_during_the_next_outage() {
    let mut harness = doubtful();
    for state in [State::Up, State::Down] {
        harness.seconds(5);
        harness.set_state("web", state);
    }
    harness.run_minutes(5);
    let acts = Vec::from_iter(harness.attempted.iter().map(|it| it.act));
    assert_eq!(acts[..2], [Act::Begins, Act::Ends]);
    assert!(acts.len() > 2 && !acts[2..].contains(&Act::Ends));
}

#[test]
fn a_doubtful_alert_neither_delays_nor_suppresses_others() {
    let mut harness = doubtful();
    harness.run_minutes(30);
    harness.answer = Answer::Delivered;
    harness.set_state_with("shop", State::Down, |it| {
        it.depends_on = ["web".into()].into()
    });
    harness.seconds(2);
    assert_eq!(harness.received(), ["Begins 0 shop"]);
    assert!(is_failing(&harness));
}
