//! Delivery to sinks that fail for some messages or for some time.

use super::*;

fn keyed() -> Office {
    Office::with(Sink {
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

impl Office {
    fn all(&mut self, count: usize, state: State) {
        self.core.looked = self.now;
        (0..count).for_each(|n| self.is(&format!("t{n}"), state));
    }

    fn delivered(&self, act: Act) -> usize {
        self.heard
            .iter()
            .filter(|m| m.act == act)
            .map(|m| m.items.len())
            .sum()
    }

    fn standing(&self) -> (bool, bool) {
        let sink = &self.core.board.sinks[0];
        (sink.failure.is_some(), sink.rejected.is_some())
    }
}

#[test]
fn an_undeliverable_alert_does_not_block_its_group() {
    for error in errors() {
        let mut office = keyed();
        office.answer = error.clone();
        office.respond = |m, error| {
            Some(if mentions(m, "t0") {
                error
            } else {
                Answer::Delivered
            })
        };
        office.all(40, State::Down);
        office.pass(if matches!(error, Answer::Refused(_)) {
            5
        } else {
            1
        });
        assert_eq!(office.delivered(Act::Begins), 39, "{error:?}");
        (1..40).for_each(|n| office.is(&format!("t{n}"), State::Up));
        office.pass(1);
        assert_eq!(office.delivered(Act::Ends), 39, "{error:?}");
        let last = &office.heard.last().unwrap().items[0];
        assert!(last.closes_group);
        assert!(
            office
                .attempted
                .iter()
                .all(|m| m.items[0].group == last.group)
        );
    }
}

#[test]
fn a_request_that_hangs_is_overtaken() {
    let mut office = keyed();
    office.respond = |m, answer| (!mentions(m, "bad")).then_some(answer);
    office.is("bad", State::Down);
    office.seconds(1);
    for _ in 0..20 {
        for state in [State::Down, State::Up] {
            office.is("web", state);
            office.seconds(3);
            assert_eq!(office.heard().len(), 1);
        }
    }
    assert_eq!(office.standing(), (false, true));
}

#[test]
fn a_rejected_recovery_is_reported_retried_slowly_and_abandoned() {
    let mut office = keyed();
    office.is("web", State::Down);
    office.pass(1);
    office.answer = rejected();
    office.is("web", State::Up);
    office.pass(60);
    assert_eq!(office.standing(), (false, true));
    assert!(office.attempted.len() < 20);
    office.pass(25 * 60);
    assert_eq!(office.standing(), (false, false));
    assert!(office.entries.is_empty());
}

#[test]
fn a_repaired_sink_gets_open_outages_in_two_messages() {
    for error in errors() {
        let mut office = keyed();
        office.answer = error.clone();
        office.all(40, State::Down);
        office.pass(30);
        assert!(office.standing().0, "{error:?}");
        office.answer = Answer::Delivered;
        office.pass(5);
        assert_eq!(office.delivered(Act::Begins), 40, "{error:?}");
        assert!(office.heard.len() <= 2, "{error:?}");
        assert_eq!(office.standing(), (false, false));
    }
}

#[test]
fn a_message_that_is_too_large_is_split() {
    let mut office = Office::new();
    office.respond = |m, answer| {
        Some(if m.items.len() > 10 {
            rejected()
        } else {
            answer
        })
    };
    office.all(500, State::Down);
    office.seconds(20);
    assert_eq!(office.delivered(Act::Begins), 500);
}

#[test]
fn recoveries_resume_after_a_takeover_behind_new_outages() {
    let mut office = keyed();
    for n in 0..30 {
        office.is(&format!("t{n}"), State::Down);
        office.seconds(1);
    }
    office.all(30, State::Up);
    while office.delivered(Act::Ends) < 10 {
        office.now += Duration::from_millis(100);
        office.turn();
    }
    office.is("shop", State::Down);
    let before = office.heard.len();
    office.boot();
    office.pass(1);
    assert!(mentions(&office.heard[before], "shop"));
    assert_eq!((office.delivered(Act::Ends), office.heard.len()), (30, 61));
}

#[test]
fn an_undeliverable_outage_does_not_starve_a_failed_recovery() {
    let mut office = keyed();
    office.is("web", State::Down);
    office.pass(1);
    office.answer = Answer::Lost("500".into());
    office.is("bad", State::Down);
    office.is("web", State::Up);
    office.pass(10);
    office.respond = |m, error| {
        Some(if mentions(m, "bad") {
            error
        } else {
            Answer::Delivered
        })
    };
    office.pass(1);
    assert_eq!(office.delivered(Act::Ends), 1);
}

#[test]
fn a_retry_that_may_have_arrived_gets_its_recovery() {
    for error in errors() {
        let mut office = keyed();
        office.is("web", State::Down);
        for answer in [error.clone(), Answer::Lost("timeout".into()), error] {
            office.answer = answer;
            office.pass(2);
        }
        office.answer = Answer::Delivered;
        office.is("web", State::Up);
        office.pass(1);
        assert_eq!(office.heard(), ["Ends 0 web"]);
    }
}

#[test]
fn both_groups_of_concurrent_senders_are_closed() {
    let mut office = keyed();
    let incident = &Subject::example("web", State::Down, "").incidents[0];
    let sibling = |group| {
        DeliveryRecord::encode_all(&[DeliveryRecord {
            group,
            ..DeliveryRecord::new(incident, Wall(0))
        }])
    };
    office.give(Input::Stored(
        Key::Delivery("oncall".into(), "web".into()),
        vec![sibling(1), sibling(2)],
    ));
    office.pass(1);
    let closed = office
        .heard
        .iter()
        .map(|m| (m.items[0].group, m.items[0].closes_group));
    assert_eq!(closed.collect::<Vec<_>>(), [(1, true), (2, true)]);
}

#[test]
fn warnings_and_outages_have_separate_messages_and_keys() {
    let mut office = Office::new();
    let warning = Warning::Certificate(Wall(1_000 * MINUTE), 0).incident();
    office.becomes("a", State::Up, |a| a.incidents = [warning].into());
    office.is("db", State::Down);
    office.pass(1);
    assert_ne!(
        office.heard[0].items[0].group,
        office.heard[1].items[0].group
    );
    assert_eq!(office.heard(), ["Begins 0 db", "Begins 0 a"]);
}

#[test]
fn the_failure_state_clears_when_nothing_is_pending() {
    let later = Answer::Later(Duration::from_hours(1), "429".into());
    for error in [rejected(), Answer::Refused("refused".into()), later] {
        let mut office = keyed();
        office.answer = error;
        office.is("web", State::Down);
        office.pass(1);
        assert!(office.standing().0);
        office.is("web", State::Up);
        office.seconds(1);
        assert_eq!(office.standing(), (false, false));
    }
}

#[test]
fn progress_among_recipients_survives_a_restart() {
    let mut office = Office::new();
    office.answer = Answer::Partial(vec![7], "mailbox full".into());
    for state in [State::Down, State::Up] {
        office.is("web", state);
        office.pass(2);
        office.boot();
        office.pass(2);
        let attempted = std::mem::take(&mut office.attempted);
        assert!(attempted.len() > 2 && attempted[0].reached.is_empty());
        assert!(attempted[1..].iter().all(|m| m.reached == [7]));
        assert_eq!(office.standing(), (false, true));
    }
    office.answer = Answer::Delivered;
    office.pass(5);
    assert!(office.entries.is_empty());
}

#[test]
fn repeats_cover_more_alerts_than_fit_in_one_message() {
    let mut office = Office::with(Sink {
        repeat: Some(Duration::from_mins(1)),
        ..Sink::new("alertmanager")
    });
    office.all(10_001, State::Down);
    office.seconds(90);
    assert_eq!(office.delivered(Act::Repeats), 10_001);
}

#[test]
fn an_alert_is_sent_although_no_disk_confirms_its_record() {
    let mut office = Office::new();
    office.is("web", State::Down);
    for _ in 0..2 {
        office.now += Duration::from_secs(1);
        office.core.turn(office.now, office.wall(), &|| false);
    }
    assert!(
        office
            .core
            .outputs
            .iter()
            .any(|output| matches!(output, Output::Send(_)))
    );
}

#[test]
fn a_sink_that_no_node_can_serve_is_failing() {
    let mut office = Office::new();
    office.plan.elsewhere = vec!["chat".into()];
    office.boot();
    assert_eq!(office.standing(), (true, false));
    office.give(Input::Members(vec![(
        Member::new("b"),
        Able::new(0, ["chat"].into_iter()),
    )]));
    office.seconds(1);
    assert_eq!(office.standing(), (false, false));
}

#[test]
fn other_nodes_see_that_a_sink_is_throttled() {
    let fails_elsewhere = |sender: &Office| {
        let mut peer = Office::new();
        peer.entries = sender.entries.clone();
        peer.boot();
        let sender = (Member::new("b"), Able::new(0, ["oncall"].into_iter()));
        peer.give(Input::Members(vec![sender]));
        peer.seconds(1);
        peer.standing().0
    };
    let mut office = Office::new();
    office.answer = Answer::Later(Duration::from_secs(30), "429".into());
    office.is("web", State::Down);
    office.pass(30);
    assert!(fails_elsewhere(&office));
    office.answer = Answer::Delivered;
    office.pass(1);
    assert!(!fails_elsewhere(&office));
}

#[test]
fn a_recovery_is_not_retried_after_the_receiver_has_expired_the_alert() {
    let mut office = Office::with(Sink {
        repeat: Some(Duration::from_mins(1)),
        ..Sink::new("alertmanager")
    });
    office.is("web", State::Down);
    office.seconds(10);
    office.answer = Answer::Partial(vec![7], "503".into());
    office.is("web", State::Up);
    office.pass(3);
    assert_eq!(office.standing(), (false, true));
    office.pass(2);
    assert!(office.entries.is_empty());
}

#[test]
fn a_switch_waits_after_a_disconnection_but_not_after_a_single_failed_test() {
    for (seconds, waits) in [(5, false), (60, true)] {
        let mut office = Office::with(Sink {
            servers: vec!["switch:443".into()],
            ..Sink::new("switch")
        });
        office.give(Input::Avoid(Avoided {
            unreachable: [("switch:443".into(), "timed out".into())].into(),
            ..Avoided::default()
        }));
        office.seconds(seconds);
        assert!(office.core.board.sinks[0].is_avoided);
        office.give(Input::Avoid(Avoided::default()));
        office.seconds(1);
        assert_eq!(office.core.board.sinks[0].is_avoided, waits);
        office.seconds(30);
        assert!(!office.core.board.sinks[0].is_avoided);
    }
}

#[test]
fn a_delivery_record_that_precedes_its_outage_ends_nothing_beside_a_warning() {
    let mut office = Office::new();
    let incident = |kind, began| Incident {
        kind,
        began,
        level: subject::CERTAIN,
        floor: began,
    };
    let slow = incident(Kind::Slow, office.wall());
    office.becomes("web", State::Up, |it| it.incidents = [slow.clone()].into());
    office.pass(1);
    assert_eq!(office.heard(), ["Begins 0 web"]);

    // Another node has notified an outage, of which the record arrives first.
    let outage = incident(Kind::Outage, office.wall());
    let key = Key::Delivery("oncall".into(), "web".into());
    let mut records = DeliveryRecord::decode_all([office.entries[&key].as_slice()]);
    records.push(DeliveryRecord {
        is_delivered: true,
        times: 1,
        ..DeliveryRecord::new(&outage, office.wall())
    });
    let entries = vec![DeliveryRecord::encode_all(&records)];
    office.give(Input::Stored(key, entries));
    office.seconds(1);
    office.becomes("web", State::Down, |it| {
        it.incidents = [outage, slow].into();
    });
    office.pass(1);
    assert_eq!(office.heard(), [""; 0]);
}
