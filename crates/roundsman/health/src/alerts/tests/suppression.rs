//! Tests of what suppresses alerts: dependencies, matchers, silences and flapping.

use std::cell::Cell;

use super::*;

impl Harness {
    fn down_behind(&mut self, name: &str, parent: &str) {
        self.set_state_with(name, State::Down, |s| s.depends_on = [parent.into()].into());
    }

    /// Sets the state of the target `db`, and marks it as flapping with three outages at the current time.
    fn flap(&mut self, state: State) {
        self.set_state_with("db", state, |db| mark_flapping(db, db.since));
    }
}

fn not(name: &str, value: &str) -> Matcher {
    Matcher {
        is_equal: false,
        ..Matcher::equal(name, value)
    }
}

#[test]
fn a_dependency_that_the_sink_is_not_notified_of_suppresses_nothing() {
    let obstacles: [fn(&mut Harness); 6] = [
        |o| o.plan.sinks[0].of = [not("target", "gateway")].into(),
        |o| o.silence("gateway", 60, Quieting::Silence),
        |o| o.silence("gateway", 60, Quieting::Acknowledgement(o.wall())),
        |o| o.answer = Answer::Rejected("400".into()),
        |o| o.answer = Answer::Lost("500".into()),
        |o| {
            o.plan.sinks[0].subscriptions.unknown = false;
            o.set_state_with("gateway", State::Down, |s| s.incidents[0].level = UNCERTAIN);
        },
    ];
    for (n, obstacle) in obstacles.into_iter().enumerate() {
        let mut harness = Harness::new();
        harness.unaffected = |m| &*m.items[0].subject.name != "gateway";
        harness.set_state("gateway", State::Down);
        harness.down_behind("shop", "gateway");
        obstacle(&mut harness);
        harness.boot();
        harness.seconds(10);
        assert_eq!(harness.received(), ["Begins 0 shop"], "obstacle {n}");
    }
}

#[test]
fn a_dependency_whose_alert_is_not_due_yet_suppresses_nothing() {
    let mut harness = Harness::delayed(30);
    harness.down_behind("shop", "gateway");
    harness.run_minutes(20);
    harness.stays("gateway", State::Down, 11);
    assert_eq!(harness.received(), ["Begins 0 shop"]);
}

#[test]
fn an_acknowledged_outage_keeps_suppressing_the_alerts_of_indirect_dependents() {
    let mut harness = Harness::with(Sink {
        of: [not("target", "host")].into(),
        ..Sink::new("oncall")
    });
    harness.set_state("router", State::Down);
    harness.down_behind("host", "router");
    harness.down_behind("shop", "host");
    harness.run_minutes(1);
    harness.silence("router", 60, Quieting::Acknowledgement(harness.wall()));
    harness.boot();
    harness.run_minutes(1);
    for (name, next) in [("router", "host"), ("host", "shop"), ("shop", "")] {
        if !next.is_empty() {
            harness.check_again(next);
        }
        harness.set_state(name, State::Up);
        harness.seconds(3);
    }
    assert_eq!(harness.received(), ["Begins 0 router", "Ends 1 router"]);
}

#[test]
fn the_alert_for_a_dependency_cycle_lists_only_the_targets_in_the_cycle() {
    for length in [1, 2, 3, 500] {
        let mut harness = Harness::new();
        for n in 0..length {
            harness.down_behind(&format!("t{n}"), &format!("t{}", (n + 1) % length));
        }
        harness.down_behind("shop", "t0");
        harness.run_minutes(1);
        assert_eq!(
            (harness.received.len(), harness.received[0].items.len()),
            (1, length)
        );
    }
}

#[test]
fn matchers_work_on_labels_with_reserved_or_unusual_names() {
    let holds = |m: Matcher, s: &Subject| m.holds(s, Kind::Outage, Patterns::default());
    for name in [
        "instance",
        "name",
        "target",
        "group",
        "alertname",
        "node",
        "job",
        "9.a/b",
    ] {
        let mut db = Subject::example("db", State::Down, "");
        assert!(holds(not(name, "x"), &db));
        db.labels = [(name.into(), "x".into())].into();
        assert!(holds(Matcher::equal(name, "x"), &db), "{name}");
        assert!(holds(Matcher::equal(&label_name(name), "x"), &db), "{name}");
        assert!(!holds(not(name, "x"), &db) && !holds(Matcher::equal(name, ""), &db));
        assert!(
            holds(Matcher::equal("target", "db"), &db) && holds(Matcher::equal("other", ""), &db)
        );
        assert_eq!(
            holds(Matcher::equal("instance", "db"), &db),
            name != "instance"
        );
    }
    assert!(holds(
        Matcher::equal("node", "n1"),
        &Subject::lost_node(&"n1".into(), Wall(0), "")
    ));
}

#[test]
fn state_changes_during_a_silence_do_not_count_as_flapping() {
    for (state, expected) in [(State::Up, vec![]), (State::Down, vec![Kind::Outage])] {
        let mut harness = Harness::new();
        harness.silence("db", 1, Quieting::Silence);
        harness.flap(state);
        harness.seconds(65);
        harness.boot();
        harness.seconds(5);
        let kinds: Vec<Kind> = harness.received.iter().map(|m| m.items[0].kind).collect();
        assert_eq!(kinds, expected);
    }
}

#[test]
fn a_flapping_alert_does_not_end_while_the_target_is_down() {
    let mut harness = Harness::new();
    harness.flap(State::Down);
    harness.run_minutes(60);
    assert_eq!(harness.received(), ["Begins 0 db"; 2]);
    harness.stays("db", State::Up, 11);
    assert_eq!(harness.received(), ["Ends 1 db"; 2]);
}

#[test]
fn a_forward_jump_of_the_wall_clock_deletes_no_stored_entry() {
    let mut harness = Harness::new();
    harness.silence("web", 60, Quieting::Silence);
    harness.flap(State::Up);
    harness.stays("shop", State::Down, 1);
    let before = harness.entries.clone();
    harness.now += Duration::from_mins(1);
    harness
        .core
        .turn(harness.now, Wall(100_000 * MINUTE), &|| false);
    harness.run_minutes(1);
    assert_eq!(harness.entries, before);
    harness.now += Duration::from_hours(6 * 24);
    harness.turn();
    assert!(!harness.entries.contains_key(&Key::Silence("s1".into())));
}

#[test]
fn old_silences_are_deleted_in_a_cluster_in_which_no_node_announces_sinks() {
    let mut harness = Harness::new();
    harness.silence("web", 60, Quieting::Silence);
    harness.now += Duration::from_hours(6 * 24);
    harness.handle(Input::Members(Vec::new()));
    harness.turn();
    assert!(!harness.entries.contains_key(&Key::Silence("s1".into())));
}

/// Marks `targets` targets as down while 1,000 regex silences that match nothing are active. Returns the
/// number of regex evaluations, in total and in the busiest turn.
fn matching_work(targets: usize, pattern: fn(usize) -> String) -> (usize, usize) {
    thread_local!(static CALLS: Cell<usize> = const { Cell::new(0) });
    let mut harness = Harness::new();
    harness.plan.sinks.push(Sink::new("chat"));
    harness.patterns = Patterns(|_, _| {
        CALLS.set(CALLS.get() + 1);
        false
    });
    harness.boot();
    harness.silence("other", 60, Quieting::Silence);
    let mut silence = Silence::clone(&harness.core.quiet().silences["s1"]);
    for n in 0..1_000 {
        silence.of = [Matcher {
            is_regex: true,
            ..Matcher::equal("target", &pattern(n))
        }]
        .into();
        harness.handle(Input::Stored(
            Key::Silence(format!("r{n}").into()),
            vec![silence.encode()],
        ));
    }
    (0..targets).for_each(|n| harness.set_state(&format!("web-{}-{n}", n % 1_000), State::Down));
    let (mut total, mut busiest) = (0, 0);
    while harness
        .received
        .iter()
        .map(|m| m.items.len())
        .sum::<usize>()
        < 2 * targets
    {
        harness.now = harness.core.deadline().unwrap();
        assert!(harness.wall() < Wall(MINUTE));
        // Rewrite one silence in every turn. The cached results for the other silences must stay valid.
        harness.silence("other", 60, Quieting::Silence);
        let calls = CALLS.take();
        (total, busiest) = (total + calls, busiest.max(calls));
    }
    (total, busiest)
}

#[test]
fn matching_outages_against_many_silences_takes_a_bounded_number_of_regex_calls() {
    for targets in [200, 2_000] {
        assert_eq!(
            matching_work(targets, |n| format!(".*-{n}-[a-z]+")).0,
            targets
        );
    }
    let (total, busiest) = matching_work(200, |n| format!("a{n}|b{n}"));
    assert_eq!(total, 200 * 1_000);
    assert!(busiest <= silences::BUDGET + 1_000);
}

#[test]
fn a_clock_that_is_behind_does_not_prolong_a_silence() {
    let mut harness = Harness::new();
    harness.silence("web", 60, Quieting::Silence);
    harness.set_state("web", State::Down);
    // A node whose clock is 58 minutes ahead edits the silence, so only 2 of its 60 minutes remain.
    let mut silence = Silence::clone(&harness.core.quiet().silences["s1"]);
    silence.updated.0 += 58 * MINUTE;
    harness.handle(Input::Stored(
        Key::Silence("s1".into()),
        vec![silence.encode()],
    ));
    harness.seconds(119);
    assert!(harness.received().is_empty());
    harness.seconds(2);
    assert_eq!(harness.received(), ["Begins 0 web"]);
}

#[test]
fn a_sink_without_a_filter_of_its_own_gets_only_the_targets_that_name_it() {
    let mut harness = Harness::with(Sink {
        matches_none: true,
        ..Sink::new("oncall")
    });
    harness.set_state("router", State::Down);
    harness.set_state_with("blog", State::Down, |it| it.notify = ["chat".into()].into());
    harness.set_state_with("shop", State::Down, |it| {
        it.notify = ["oncall".into()].into();
        it.depends_on = ["router".into()].into();
    });
    harness.run_minutes(1);
    // The recovery follows its alert, although the target no longer names the sink.
    harness.stays("shop", State::Up, 1);
    assert_eq!(harness.received(), ["Begins 0 shop", "Ends 1 shop"]);
}
