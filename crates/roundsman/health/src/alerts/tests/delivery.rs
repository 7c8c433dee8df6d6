//! Delivery to sinks that fail for some messages or for some time.

use ownership::Member;

use super::*;
use crate::cluster::uplink::Avoided;

fn keyed() -> Harness {
    Harness::with(Sink {
        is_keyed: true,
        ..Sink::new("oncall")
    })
}

fn mentions(message: &Message, name: &str) -> bool {
    message.items.iter().any(|item| *item.subject.name == *name)
}

fn rejected() -> Answer {
    Answer::Rejected("404".into())
}

fn errors() -> [Answer; 4] {
    let later = Answer::Later(Duration::from_secs(1), "429".into());
    [
        rejected(),
        Answer::Lost("500".into()),
        Answer::Refused("403".into()),
        later,
    ]
}

impl Harness {
    fn all(&mut self, count: usize, state: State) {
        // Evaluate now, so that the next evaluation sees all of the changes.
        self.handle(Input::Complete);
        (0..count).for_each(|n| self.set_state(&format!("t{n}"), state));
    }

    fn delivered(&self, act: Act) -> usize {
        self.received
            .iter()
            .filter(|m| m.act == act)
            .map(|m| m.items.len())
            .sum()
    }

    /// Whether the first sink is failing, and whether it has rejected a message.
    fn failure_flags(&self) -> (bool, bool) {
        let sink = &self.status.sinks[0];
        (sink.failure.is_some(), sink.rejected.is_some())
    }
}

#[test]
fn an_undeliverable_alert_does_not_block_the_alerts_batched_with_it() {
    for error in errors() {
        let mut harness = keyed();
        harness.answer = error.clone();
        harness.unaffected = |m| !mentions(m, "t0");
        harness.all(40, State::Down);
        harness.run_minutes(if matches!(error, Answer::Refused(_)) {
            5
        } else {
            1
        });
        assert_eq!(harness.delivered(Act::Begins), 39, "{error:?}");
        (1..40).for_each(|n| harness.set_state(&format!("t{n}"), State::Up));
        harness.run_minutes(1);
        assert_eq!(harness.delivered(Act::Ends), 39, "{error:?}");
        let last = &harness.received.last().unwrap().items[0];
        assert!(last.closes_group);
        assert!(
            harness
                .attempted
                .iter()
                .all(|m| m.items[0].group == last.group)
        );
    }
}

#[test]
fn a_request_that_hangs_does_not_block_later_messages() {
    let mut harness = keyed();
    harness.hangs = |m| mentions(m, "bad");
    harness.set_state("bad", State::Down);
    harness.seconds(1);
    for _ in 0..20 {
        for state in [State::Down, State::Up] {
            harness.set_state("web", state);
            harness.seconds(3);
            assert_eq!(harness.received().len(), 1);
        }
    }
    assert_eq!(harness.failure_flags(), (false, true));
}

#[test]
fn a_recovery_that_the_sink_keeps_rejecting_is_eventually_abandoned() {
    let mut harness = keyed();
    harness.stays("web", State::Down, 1);
    harness.answer = rejected();
    harness.stays("web", State::Up, 60);
    assert_eq!(harness.failure_flags(), (false, true));
    assert!(harness.attempted.len() < 20);
    harness.run_minutes(25 * 60);
    assert_eq!(harness.failure_flags(), (false, false));
    assert!(harness.entries.is_empty());
}

#[test]
fn a_repaired_sink_gets_all_open_outages_in_at_most_two_messages() {
    for error in errors() {
        let mut harness = keyed();
        harness.answer = error.clone();
        harness.all(40, State::Down);
        harness.run_minutes(30);
        assert!(harness.failure_flags().0, "{error:?}");
        harness.answer = Answer::Delivered;
        harness.run_minutes(5);
        assert_eq!(harness.delivered(Act::Begins), 40, "{error:?}");
        assert!(harness.received.len() <= 2, "{error:?}");
        assert_eq!(harness.failure_flags(), (false, false));
    }
}

#[test]
fn a_message_that_is_too_large_is_split() {
    let mut harness = Harness::new();
    harness.answer = rejected();
    harness.unaffected = |m| m.items.len() <= 10;
    harness.all(500, State::Down);
    harness.seconds(20);
    assert_eq!(harness.delivered(Act::Begins), 500);
}

#[test]
fn after_a_restart_new_outages_are_sent_before_pending_recoveries() {
    let mut harness = keyed();
    for n in 0..30 {
        harness.set_state(&format!("t{n}"), State::Down);
        harness.seconds(1);
    }
    harness.all(30, State::Up);
    while harness.delivered(Act::Ends) < 10 {
        harness.now += Duration::from_millis(100);
        harness.turn();
    }
    harness.set_state("shop", State::Down);
    let before = harness.received.len();
    harness.boot();
    harness.run_minutes(1);
    assert!(mentions(&harness.received[before], "shop"));
    assert_eq!(
        (harness.delivered(Act::Ends), harness.received.len()),
        (30, 61)
    );
}

#[test]
fn an_undeliverable_outage_alert_does_not_block_the_retry_of_a_recovery() {
    let mut harness = keyed();
    harness.stays("web", State::Down, 1);
    harness.answer = Answer::Lost("500".into());
    harness.set_state("bad", State::Down);
    harness.stays("web", State::Up, 10);
    harness.unaffected = |m| !mentions(m, "bad");
    harness.run_minutes(1);
    assert_eq!(harness.delivered(Act::Ends), 1);
}

#[test]
fn the_recovery_is_sent_if_any_attempt_of_the_alert_may_have_arrived() {
    for error in errors() {
        let mut harness = keyed();
        harness.set_state("web", State::Down);
        for answer in [error.clone(), Answer::Lost("timeout".into()), error] {
            harness.answer = answer;
            harness.run_minutes(2);
        }
        harness.answer = Answer::Delivered;
        harness.stays("web", State::Up, 1);
        assert_eq!(harness.received(), ["Ends 0 web"]);
    }
}

#[test]
fn an_outage_that_was_sent_in_two_messages_gets_one_recovery_per_message() {
    let mut harness = keyed();
    let incident = &Subject::example("web", State::Down, "").incidents[0];
    let sibling = |group| {
        DeliveryRecord::encode_all(&[DeliveryRecord {
            group,
            ..DeliveryRecord::new(incident, Wall(0))
        }])
    };
    harness.handle(Input::Stored(
        Key::Delivery("oncall".into(), "web".into()),
        vec![sibling(1), sibling(2)],
    ));
    harness.run_minutes(1);
    let closed = harness
        .received
        .iter()
        .map(|m| (m.items[0].group, m.items[0].closes_group));
    assert_eq!(closed.collect::<Vec<_>>(), [(1, true), (2, true)]);
}

#[test]
fn warnings_and_outages_are_sent_in_separate_messages_with_different_group_ids() {
    let mut harness = Harness::new();
    let warning =
        Warning::Expiry(model::Expiry::certificate(Wall(1_000 * MINUTE)), 0, None).incident();
    harness.set_state_with("a", State::Up, |a| a.incidents = [warning].into());
    harness.stays("db", State::Down, 1);
    assert_ne!(
        harness.received[0].items[0].group,
        harness.received[1].items[0].group
    );
    assert_eq!(harness.received(), ["Begins 0 db", "Begins 0 a"]);
}

#[test]
fn a_sink_stops_counting_as_failing_when_nothing_is_left_to_send() {
    let later = Answer::Later(Duration::from_hours(1), "429".into());
    for error in [rejected(), Answer::Refused("refused".into()), later] {
        let mut harness = keyed();
        harness.answer = error;
        harness.stays("web", State::Down, 1);
        assert!(harness.failure_flags().0);
        harness.set_state("web", State::Up);
        harness.seconds(1);
        assert_eq!(harness.failure_flags(), (false, false));
    }
}

#[test]
fn retries_skip_the_recipients_that_were_already_reached_even_after_a_restart() {
    let mut harness = Harness::new();
    harness.answer = Answer::Partial(vec![7], "mailbox full".into());
    for state in [State::Down, State::Up] {
        harness.stays("web", state, 2);
        harness.boot();
        harness.run_minutes(2);
        let attempted = std::mem::take(&mut harness.attempted);
        assert!(attempted.len() > 2 && attempted[0].reached.is_empty());
        assert!(attempted[1..].iter().all(|m| m.reached == [7]));
        assert_eq!(harness.failure_flags(), (false, true));
    }
    harness.answer = Answer::Delivered;
    harness.run_minutes(5);
    assert!(harness.entries.is_empty());
}

#[test]
fn all_open_alerts_are_repeated_even_if_they_do_not_fit_in_one_message() {
    let mut harness = Harness::with(Sink {
        repeat: Some(Duration::from_mins(1)),
        ..Sink::new("alertmanager")
    });
    harness.all(10_001, State::Down);
    harness.seconds(90);
    assert_eq!(harness.delivered(Act::Repeats), 10_001);
}

#[test]
fn an_alert_is_sent_even_if_writing_its_delivery_record_never_completes() {
    let mut harness = Harness::new();
    harness.set_state("web", State::Down);
    for _ in 0..2 {
        harness.now += Duration::from_secs(1);
        harness.core.turn(harness.now, harness.wall(), &|| false);
    }
    let mut outputs = std::iter::from_fn(|| harness.core.poll());
    assert!(outputs.any(|output| matches!(output, Output::Send(_))));
}

#[test]
fn a_sink_that_no_node_can_send_to_is_reported_as_failing() {
    let mut harness = Harness::new();
    harness.plan.elsewhere = vec!["chat".into()];
    harness.boot();
    assert_eq!(harness.failure_flags(), (true, false));
    harness.handle(Input::Members(vec![(
        Member::new("b"),
        UsableSinks::new(0, ["chat"].into_iter()),
    )]));
    harness.seconds(1);
    assert_eq!(harness.failure_flags(), (false, false));
}

#[test]
fn other_nodes_see_that_a_sink_is_throttled() {
    let fails_elsewhere = |sender: &Harness| {
        let mut peer = Harness::new();
        peer.entries = sender.entries.clone();
        peer.boot();
        let sender = (
            Member::new("b"),
            UsableSinks::new(0, ["oncall"].into_iter()),
        );
        peer.handle(Input::Members(vec![sender]));
        peer.seconds(1);
        peer.failure_flags().0
    };
    let mut harness = Harness::new();
    harness.answer = Answer::Later(Duration::from_secs(30), "429".into());
    harness.stays("web", State::Down, 30);
    assert!(fails_elsewhere(&harness));
    harness.answer = Answer::Delivered;
    harness.run_minutes(1);
    assert!(!fails_elsewhere(&harness));
}

#[test]
fn a_failed_recovery_is_abandoned_within_five_minutes_if_the_sink_expires_alerts_itself() {
    let mut harness = Harness::with(Sink {
        repeat: Some(Duration::from_mins(1)),
        ..Sink::new("alertmanager")
    });
    harness.set_state("web", State::Down);
    harness.seconds(10);
    harness.answer = Answer::Partial(vec![7], "503".into());
    harness.stays("web", State::Up, 3);
    assert_eq!(harness.failure_flags(), (false, true));
    harness.run_minutes(2);
    assert!(harness.entries.is_empty());
}

#[test]
fn a_sink_stays_avoided_after_a_reconnection_only_if_the_disconnection_was_long() {
    for (seconds, waits) in [(5, false), (60, true)] {
        let mut harness = Harness::with(Sink {
            servers: vec!["switch:443".into()],
            ..Sink::new("switch")
        });
        harness.handle(Input::Avoid(Avoided {
            unreachable: [("switch:443".into(), "timed out".into())].into(),
            ..Avoided::default()
        }));
        harness.seconds(seconds);
        assert!(harness.status.sinks[0].is_avoided);
        harness.handle(Input::Avoid(Avoided::default()));
        harness.seconds(1);
        assert_eq!(harness.status.sinks[0].is_avoided, waits);
        harness.seconds(30);
        assert!(!harness.status.sinks[0].is_avoided);
    }
}

#[test]
fn an_outage_record_that_arrives_before_the_down_status_causes_no_false_recovery() {
    let mut harness = Harness::new();
    let slow = incident(Kind::Condition(Condition::Slow), harness.wall());
    harness.set_state_with("web", State::Up, |it| it.incidents = [slow.clone()].into());
    harness.run_minutes(1);
    assert_eq!(harness.received(), ["Begins 0 web"]);

    // Another node has sent an outage alert. Its delivery record arrives before the target's `Down` status.
    let outage = incident(Kind::Outage, harness.wall());
    let key = Key::Delivery("oncall".into(), "web".into());
    let mut records = DeliveryRecord::decode_all([harness.entries[&key].as_slice()]);
    records.push(DeliveryRecord {
        is_delivered: true,
        delivery_count: 1,
        ..DeliveryRecord::new(&outage, harness.wall())
    });
    let entries = vec![DeliveryRecord::encode_all(&records)];
    harness.handle(Input::Stored(key, entries));
    harness.seconds(1);
    harness.set_state_with("web", State::Down, |it| {
        it.incidents = [outage, slow].into();
    });
    harness.run_minutes(1);
    assert_eq!(harness.received(), [""; 0]);
}
