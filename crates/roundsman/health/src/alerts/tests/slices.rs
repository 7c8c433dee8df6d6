//! Inputs that arrive between two slices of the work on a mass outage, and the rests between them.

use super::*;

impl Harness {
    /// Lets `count` targets fail, so that their alerts share a message.
    fn fail_together(&mut self, count: usize) {
        self.others_fail = true;
        for number in 0..count {
            self.set_state(&format!("t{number}"), State::Down);
        }
        self.others_fail = false;
    }

    fn turn_after_ms(&mut self, millis: u64) {
        self.now += Duration::from_millis(millis);
        self.turn();
    }

    #[track_caller]
    fn run_until(&mut self, is_done: impl Fn(&Self) -> bool) {
        let limit = self.now + Duration::from_secs(60);
        while !is_done(self) {
            assert!(self.now < limit);
            self.turn_after_ms(1);
        }
    }

    fn received_sizes(&self) -> Vec<usize> {
        Vec::from_iter(self.received.iter().map(|message| message.items.len()))
    }
}

#[test]
fn a_stream_of_silences_does_not_keep_a_mass_outage_from_being_sent() {
    let mut harness = Harness::new();
    harness.fail_together(500);
    for _ in 0..20_000 {
        harness.now += Duration::from_millis(1);
        harness.silence("another", 5, Quieting::Silence);
    }
    assert_eq!(harness.received_sizes(), [500]);
}

#[test]
fn a_response_during_the_sorting_does_not_split_a_retry() {
    let mut harness = Harness::new();
    harness.hangs = |message| &*message.items[0].subject.name == "web";
    harness.set_state("web", State::Down);
    harness.run_until(|harness| harness.attempted.len() == 1);

    harness.answer = Answer::Refused("refused".into());
    harness.fail_together(500);
    harness.run_until(|harness| harness.attempted.len() == 2);
    assert_eq!(harness.attempted[1].items.len(), 500);

    // Stop in the middle of the last of the four passes.
    let halfway = harness.core.sorted() + 3 * 500 + 250;
    harness.run_until(|harness| harness.core.sorted() >= halfway);

    harness.answer = Answer::Delivered;
    let hanging = harness.attempted[0].id;
    harness.handle(Input::Answered(hanging, Answer::Delivered));
    harness.seconds(30);
    assert_eq!(harness.received_sizes(), [500]);
}

#[test]
fn a_large_step_is_followed_by_a_rest_however_long_it_takes() {
    let mut harness = Harness::new();
    harness.fail_together(1_000);
    harness.run_until(|harness| !harness.received.is_empty());
    let stored_before = harness.entries.clone();

    harness.turn_after_ms(50);
    harness.turn_after_ms(9);
    assert!(harness.entries == stored_before);

    harness.turn_after_ms(1);
    assert!(harness.entries != stored_before);
}

#[test]
fn the_writes_of_one_sink_do_not_wait_for_those_of_another() {
    let mut harness = Harness::new();
    harness.plan.sinks.push(Sink::new("chat"));
    harness.boot();

    // The records of one sink fit into a turn, but those of both do not.
    harness.fail_together(20);
    harness.run_until(|harness| !harness.entries.is_empty());
    assert_eq!(harness.entries.len(), 2 * 20);
}
