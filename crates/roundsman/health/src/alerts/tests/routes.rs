//! Tests of the decision that readers see for each sink, and of the work that it takes.

use std::cell::Cell;

use super::*;

impl Harness {
    fn decision(&self, name: &str) -> Decision {
        let query = AlertQuery::Explained(vec![name.into()]);
        let mut routes = self.core.open_alerts(&query, self.now, self.wall()).routes;
        let id = AlertId::parse(&format!("outage/{name}")).unwrap();
        routes.remove(&id).unwrap().remove(0).decision
    }
}

#[test]
fn the_decision_follows_an_outage_from_its_delay_to_its_reminder() {
    let mut harness = Harness::with(Sink {
        after: Duration::from_mins(5),
        remind: Some(Duration::from_hours(1)),
        ..Sink::new("pager")
    });
    let began = harness.wall();
    harness.silence("web", 10, Quieting::Silence);
    harness.stays("web", State::Down, 1);
    let delay_ends_at = Wall(began.0 + 5 * MINUTE);
    assert_eq!(
        harness.decision("web"),
        Decision::Wait(Wait::After(delay_ends_at))
    );

    harness.run_minutes(5);
    let silence = Arc::clone(&harness.core.quiet().silences["s1"]);
    assert_eq!(
        harness.decision("web"),
        Decision::Muted(Mute::Silence(silence))
    );

    harness.answer = Answer::Refused("refused".into());
    harness.run_minutes(5);
    assert_eq!(harness.decision("web"), Decision::Due(Occasion::First));

    harness.answer = Answer::Delivered;
    harness.run_minutes(2);
    assert_eq!(harness.received(), ["Begins 0 web"]);
    let Decision::Wait(Wait::Reminder(at)) = harness.decision("web") else {
        panic!("{:?}", harness.decision("web"));
    };
    harness.seconds(at.0.abs_diff(harness.wall().0) / 1_000 - 1);
    assert!(harness.received().is_empty());
    harness.seconds(3);
    assert_eq!(harness.received(), ["Begins 1 web"]);
}

#[test]
fn a_muted_dependent_names_the_outage_that_was_sent() {
    let mut harness = Harness::new();
    harness.set_state("db", State::Down);
    harness.set_state_with("api", State::Down, |it| {
        it.depends_on = ["db".into()].into()
    });
    harness.set_state_with("web", State::Down, |it| {
        it.depends_on = ["api".into()].into()
    });
    harness.run_minutes(1);

    assert_eq!(harness.received(), ["Begins 0 db"]);
    assert_eq!(harness.decision("db"), Decision::Sent);
    assert_eq!(
        harness.decision("web"),
        Decision::Muted(Mute::Dependency("db".into()))
    );
}

#[test]
fn an_open_outage_is_sent_once_a_changed_filter_selects_it() {
    let with_filter = |name| Sink {
        of: [Matcher::equal("target", name)].into(),
        ..Sink::new("pager")
    };
    let mut harness = Harness::with(with_filter("db"));
    harness.stays("web", State::Down, 1);
    assert_eq!(harness.decision("web"), Decision::Muted(Mute::NotRouted));

    harness.plan.sinks = vec![with_filter("web")];
    harness.handle(Input::Plan(Arc::new(harness.plan.clone())));
    harness.run_minutes(1);
    assert_eq!(harness.received(), ["Begins 0 web"]);
}

#[test]
fn the_cost_of_a_change_does_not_grow_with_the_outages_that_were_sent() {
    thread_local!(static MATCHES: Cell<usize> = const { Cell::new(0) });
    let matches_for_one_change = |outages: usize| {
        let mut harness = Harness::new();
        harness.patterns = Patterns(|pattern, name| {
            MATCHES.set(MATCHES.get() + 1);
            name.ends_with(pattern)
        });
        let sink = |digit: u8| Sink {
            of: [Matcher {
                is_regex: true,
                ..Matcher::equal("target", &digit.to_string())
            }]
            .into(),
            ..Sink::new(&format!("team{digit}"))
        };
        harness.plan.sinks = (0..10).map(sink).collect();
        harness.boot();
        (0..outages).for_each(|n| harness.set_state(&format!("t{n}"), State::Down));
        harness.run_minutes(1);
        harness.received.clear();

        MATCHES.take();
        harness.stays("web1", State::Down, 1);
        assert_eq!(harness.received(), ["Begins 0 web1"]);
        MATCHES.take()
    };
    assert_eq!(matches_for_one_change(1_000), matches_for_one_change(10));
}

#[test]
fn outages_that_were_sent_are_not_matched_against_the_silences_after_a_restart() {
    thread_local!(static MATCHES: Cell<usize> = const { Cell::new(0) });
    let mut harness = Harness::new();
    harness.patterns = Patterns(|_, _| {
        MATCHES.set(MATCHES.get() + 1);
        false
    });
    (0..200).for_each(|n| harness.set_state(&format!("t{n}"), State::Down));
    harness.run_minutes(1);
    harness.received.clear();

    harness.silence("other", 60, Quieting::Silence);
    let mut silence = Silence::clone(&harness.core.quiet().silences["s1"]);
    silence.of[0].is_regex = true;
    harness
        .entries
        .insert(Key::Silence("s1".into()), silence.encode());
    harness.boot();
    harness.stays("web", State::Down, 1);

    assert_eq!(harness.received(), ["Begins 0 web"]);
    assert_eq!(MATCHES.take(), 1);
}

#[test]
fn a_revision_that_is_pending_for_one_slice_does_not_lose_a_recovery() {
    let mut harness = Harness::new();
    (0..SLICE + 50).for_each(|n| harness.set_state(&format!("t{n:03}"), State::Down));
    harness.run_minutes(1);
    harness.received.clear();
    harness.subjects.remove("t149");
    harness.answer = Answer::Refused("refused".into());
    harness.boot();
    harness.run_minutes(10);

    harness.now += Duration::from_secs(1);
    harness.handle(Input::Complete);
    harness.core.set_revision_pending(true);
    harness.now += SLICE_EVERY;
    harness.turn();
    harness.core.set_revision_pending(false);

    harness.answer = Answer::Delivered;
    harness.run_minutes(60);
    assert_eq!(harness.received(), ["Ends 1 t149"]);
}
