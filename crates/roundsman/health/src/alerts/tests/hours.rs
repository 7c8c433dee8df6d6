//! Sinks with notification hours.

use super::*;

/// Its sink is open during the first hour of every two.
fn with_hours(change: impl FnOnce(&mut Sink)) -> Harness {
    let mut sink = Sink::new("office");
    sink.hours = Some(Hours::new("even hours", |at| at.0 / MINUTE % 120 < 60));
    change(&mut sink);
    Harness::with(sink)
}

#[test]
fn only_outages_that_are_still_open_are_sent_when_the_hours_begin() {
    let mut harness = with_hours(|_| {});
    harness.run_minutes(365 * 24 * 60 + 60);
    harness.stays("db", State::Down, 10);
    harness.stays("web", State::Down, 10);
    harness.boot();
    harness.stays("db", State::Up, 39);
    assert!(harness.attempted.is_empty() && harness.status.is_delivered());
    harness.run_minutes(1);
    assert_eq!(harness.received(), ["Begins 0 web"]);
}

#[test]
fn reminders_wait_for_the_hours_and_recoveries_do_not() {
    let mut harness = with_hours(|it| it.remind = Some(Duration::from_mins(70)));
    harness.stays("web", State::Down, 119);
    assert_eq!(harness.received(), ["Begins 0 web"]);
    harness.run_minutes(90);
    assert_eq!(harness.received(), ["Begins 1 web"]);
    harness.stays("web", State::Up, 1);
    assert_eq!(harness.received(), ["Ends 2 web"]);
}

#[test]
fn repeats_continue_outside_the_hours() {
    let mut harness = with_hours(|it| it.repeat = Some(Duration::from_mins(1)));
    harness.stays("web", State::Down, 70);
    harness.seconds(30);
    harness.received();
    harness.stays("db", State::Down, 3);
    assert_eq!(harness.received(), ["Repeats 1 web"; 3]);
}

#[test]
fn an_alert_that_failed_inside_the_hours_is_retried_outside_them_after_a_restart() {
    let later = |why| Answer::Later(Duration::from_mins(1), why);
    for answer in [Answer::Refused, Answer::Rejected, Answer::Lost, later] {
        let mut harness = with_hours(|_| {});
        harness.answer = answer("no".into());
        harness.stays("web", State::Down, 65);
        harness.stays("db", State::Down, 25);
        harness.answer = Answer::Delivered;
        harness.boot();
        harness.run_minutes(10);
        assert_eq!(harness.received(), ["Begins 0 web"]);
        assert!(harness.status.is_delivered());
    }
}

#[test]
fn a_delay_or_silence_that_ends_outside_the_hours_sends_nothing_until_they_are_removed() {
    let mut harness = with_hours(|it| it.after = Duration::from_mins(30));
    harness.silence("db", 70, Quieting::Silence);
    harness.stays("db", State::Down, 40);
    harness.stays("web", State::Down, 60);
    assert!(harness.attempted.is_empty());
    harness.plan.sinks[0].hours = None;
    harness.handle(Input::Plan(Arc::new(harness.plan.clone())));
    harness.run_minutes(1);
    assert_eq!(harness.received(), ["Begins 0 db+web"]);
}

#[test]
fn a_step_of_the_clock_into_the_hours_is_noticed() {
    for minutes in [-30, 1_000 * 120 + 60] {
        let mut harness = with_hours(|_| {});
        harness.run_minutes(60);
        harness.stays("web", State::Down, 1);
        let wall = Wall(harness.wall().0 + minutes * MINUTE);
        harness
            .core
            .turn(harness.now + Duration::from_secs(15), wall, &|| false);
        assert!(harness.core.is_sending());
    }
}
