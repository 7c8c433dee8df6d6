//! Tests of how warnings are collected.

use super::*;

const SLOW: Kind = Kind::Condition(Condition::Slow);

impl Harness {
    /// Gives a target that is checked every `minutes` a warning of this level, or none.
    fn warns(&mut self, name: &str, minutes: u64, level: Option<u8>) {
        let warning = |level| Incident {
            level,
            ..Incident::warning(SLOW, Wall(0))
        };
        self.set_state_with(name, State::Up, |subject| {
            subject.falls_in = Duration::from_mins(minutes);
            subject.incidents = level.map(warning).into_iter().collect();
        });
    }
}

#[test]
fn warnings_within_an_interval_begin_worsen_and_end_in_one_message_each() {
    let mut harness = Harness::new();
    for (level, expected) in [
        (Some(1), "Begins 0 a+b+c"),
        (Some(2), "Begins 1 a+b+c"),
        (None, "Ends 2 a+b+c"),
    ] {
        for name in ["a", "b", "c"] {
            harness.warns(name, 1, level);
            harness.seconds(25);
        }
        assert_eq!(harness.received(), [expected]);
    }
}

#[test]
fn a_warning_waits_at_most_five_minutes_and_delays_no_outage() {
    let mut harness = Harness::new();
    harness.warns("daily", 24 * 60, Some(1));
    harness.set_state("db", State::Down);
    harness.seconds(1);
    assert_eq!(harness.received(), ["Begins 0 db"]);
    harness.run_minutes(5);
    assert_eq!(harness.received(), ["Begins 0 daily"]);

    harness.warns("daily", 24 * 60, None);
    harness.seconds(1);
    assert_eq!(harness.received(), ["Ends 1 daily"]);
}

#[test]
fn a_warning_does_not_wait_for_the_longer_interval_of_another() {
    let mut harness = Harness::new();
    harness.warns("hourly", 60, Some(1));
    harness.warns("quick", 1, Some(1));
    harness.seconds(61);
    assert_eq!(harness.received(), ["Begins 0 hourly+quick"]);
}

#[test]
fn the_reminders_of_one_warning_do_not_postpone_another() {
    let mut harness = Harness::with(Sink {
        remind: Some(Duration::from_mins(2)),
        ..Sink::new("chat")
    });
    harness.warns("old", 5, Some(1));
    harness.seconds(330);
    harness.warns("new", 5, Some(1));
    harness.seconds(301);
    assert_eq!(harness.received().last().unwrap(), "Begins 0 new");
}
