//! Tests of the alerts about a target that goes down repeatedly.

use model::ProbeKinds;

use super::*;
use crate::targets::testing::definition;

impl Harness {
    /// Changes the `status` of the target `web`, and leaves it for `minutes`.
    fn turns(&mut self, status: &mut Status, state: State, minutes: i64) {
        *status = status.changed(state, self.wall(), Reason::None, None, 0);
        let subject = Subject::of(
            (&definition("web"), status),
            &[],
            self.wall(),
            ProbeKinds::default(),
        );
        self.set_state_with("web", state, |it| *it = subject);
        self.run_minutes(minutes);
    }

    fn crashes(&mut self, status: &mut Status, times: usize) {
        for _ in 0..times {
            self.turns(status, State::Down, 1);
            self.turns(status, State::Up, 1);
        }
    }

    fn received_kinds(&mut self) -> Vec<(Act, Kind)> {
        let messages = self.received.drain(..);
        messages.map(|it| (it.act, it.items[0].kind)).collect()
    }
}

#[test]
fn a_flapping_target_causes_one_alert_one_warning_and_their_recoveries() {
    let mut harness = Harness::new();
    let mut status = Status::default();
    harness.crashes(&mut status, 2);
    assert_eq!(harness.received().len(), 4);

    harness.crashes(&mut status, 30);
    harness.run_minutes(8);
    let kinds = [Kind::Outage, Kind::Flapping];
    assert_eq!(harness.received_kinds(), kinds.map(|it| (Act::Begins, it)));
    harness.run_minutes(2);
    assert_eq!(harness.received_kinds(), kinds.map(|it| (Act::Ends, it)));
    assert!(harness.entries.is_empty());
}

#[test]
fn an_acknowledgement_suppresses_further_short_outages_but_not_a_lasting_one() {
    let mut sink = Sink::new("pager");
    sink.subscriptions.warning = false;
    sink.remind = Some(Duration::from_mins(3));
    let mut harness = Harness::with(sink);
    let mut status = Status::default();
    harness.crashes(&mut status, 2);
    harness.turns(&mut status, State::Down, 1);
    harness.silence("web", 10_000, Quieting::Acknowledgement(status.since));
    harness.turns(&mut status, State::Up, 1);
    harness.received.clear();

    harness.crashes(&mut status, 10);
    harness.turns(&mut status, State::Down, 1);
    assert!(harness.received.is_empty());
    harness.run_minutes(2);
    assert_eq!(harness.received(), ["Begins 0 web"]);
}

#[test]
fn a_pause_ends_the_alert_about_a_flapping_target() {
    let mut harness = Harness::new();
    let mut status = Status::default();
    harness.crashes(&mut status, 4);
    harness.turns(&mut status, State::Paused, 1);
    assert!(
        harness
            .received_kinds()
            .ends_with(&[(Act::Ends, Kind::Outage), (Act::Ends, Kind::Flapping)])
    );
}

#[test]
fn flapping_does_not_resume_after_the_target_has_been_stable() {
    let mut harness = Harness::delayed(5);
    let mut status = Status::default();
    harness.crashes(&mut status, 8);
    harness.run_minutes(20);
    harness.received.clear();

    harness.turns(&mut status, State::Unknown, 1);
    harness.crashes(&mut status, 1);
    assert!(harness.received.is_empty());
}

#[test]
fn a_lasting_outage_rings_after_two_minutes_however_long_the_earlier_ones_were() {
    let mut sink = Sink::new("pager");
    sink.subscriptions.warning = false;
    let mut harness = Harness::with(sink);
    let mut status = Status::default();
    harness.turns(&mut status, State::Down, 4);
    harness.turns(&mut status, State::Up, 1);
    harness.crashes(&mut status, 2);
    let flapping = harness.received.pop().unwrap();
    harness.received.clear();

    harness.turns(&mut status, State::Down, 0);
    harness.seconds(119);
    assert!(harness.received.is_empty());
    harness.seconds(2);
    assert_ne!(harness.received[0].items[0].group, flapping.items[0].group);
    assert_eq!(harness.received(), ["Begins 0 web"]);
}
