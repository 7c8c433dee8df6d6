//! Tests of when a sink rings, judged by the keys that it receives.

use model::{Onset, ProbeKinds};

use super::*;
use crate::targets::testing::definition;

const ADDRESS: [u8; 4] = [10, 0, 0, 5];

fn pager() -> Harness {
    Harness::with(Sink {
        is_keyed: true,
        takes_acknowledgements: true,
        ..Sink::new("pager")
    })
}

impl Harness {
    /// Takes a target down whose last passed and first failed check were at these seconds.
    fn fails(&mut self, name: &str, passed: i64, failed: i64) {
        let onset = Onset {
            passed_at: Wall(passed * 1_000),
            failed_at: Wall(failed * 1_000),
            address: Some(ADDRESS.into()),
        };
        self.set_state_with(name, State::Down, |subject| {
            subject.onset = Some(onset);
            subject.interval = Duration::from_mins(1);
            subject.down_within = Duration::from_mins(4);
        });
    }

    /// Lets time pass, and fails the rechecks that become due, as the holds of a node do.
    fn keeps_failing(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.seconds(1);
            for (id, subject) in self.subjects.clone() {
                let next = self.core.next_recheck(&id, subject.outlasted_end);
                let Some(at) = next.filter(|at| *at <= self.wall()) else {
                    continue;
                };

                let mut subject = Subject::clone(&subject);
                subject.outlasted_end = Some(at);
                let subject = Arc::new(subject);
                self.subjects.insert(Arc::clone(&id), Arc::clone(&subject));
                let wall = self.wall();
                self.core
                    .handle(self.now, wall, Input::Subject(id, Some(subject)));
            }
        }
    }

    /// The targets of each message that had a new key.
    fn rings(&self) -> Vec<String> {
        let mut seen = BTreeSet::new();
        let messages = self.received.iter();
        let rings = messages.filter(|message| seen.insert(message.items[0].group));
        rings.map(|message| names(&message.items)).collect()
    }

    fn assert_each_key_was_closed_once(&self) {
        let mut closings: BTreeMap<u64, usize> = BTreeMap::new();
        for message in &self.received {
            let count = closings.entry(message.items[0].group).or_default();
            assert_eq!(*count, 0, "a closed key is used again: {message:?}");
            *count += usize::from(message.items.iter().any(|item| item.closes_group));
        }
        assert!(closings.values().all(|count| *count == 1), "{closings:?}");
        assert!(
            self.entries
                .keys()
                .all(|key| matches!(key, Key::Silence(_)))
        );
    }

    fn acknowledges(&mut self, name: &str) {
        self.acknowledge(&AlertQuery::Names(vec![name.into()]));
    }

    fn acknowledged_keys(&self) -> usize {
        let messages = self.received.iter();
        messages
            .filter(|message| message.act == Act::Acknowledges)
            .count()
    }
}

fn names(items: &[Item]) -> String {
    let names: Vec<&str> = items.iter().map(|item| &*item.subject.name).collect();
    names.join("+")
}

/// `machine` has rung, and `mail` and `shop` have joined it.
fn shared_ring() -> Harness {
    let mut harness = pager();
    harness.fails("machine", 0, 10);
    harness.run_minutes(2);
    harness.fails("mail", 0, 50);
    harness.fails("shop", 0, 60);
    harness.run_minutes(1);
    assert_eq!(harness.received.len(), 2);
    assert_eq!(harness.rings(), ["machine"]);
    harness
}

#[test]
fn a_target_joins_only_if_neither_passed_after_the_first_failure_of_the_other() {
    for (passed, failed, expected) in [
        (90, 150, 1),
        (110, 170, 1),
        (40, 100, 1),
        (111, 171, 2),
        (39, 99, 2),
    ] {
        let mut harness = pager();
        harness.run_minutes(2);
        harness.fails("first", 100, 110);
        harness.run_minutes(2);
        harness.fails("later", passed, failed);
        harness.run_minutes(1);
        assert_eq!(harness.received.len(), 2);
        assert_eq!(harness.rings().len(), expected, "{passed} to {failed}");
    }
}

#[test]
fn a_target_that_has_joined_brings_in_no_further_one() {
    let mut harness = shared_ring();
    harness.fails("files", 40, 50);
    harness.run_minutes(1);
    assert_eq!(harness.rings(), ["machine", "files"]);
}

#[test]
fn targets_that_outlast_the_first_message_ring_together_after_the_wait_despite_a_restart() {
    let mut harness = shared_ring();
    harness.set_state("machine", State::Up);
    harness.keeps_failing(20);
    harness.boot();
    harness.keeps_failing(24);
    assert_eq!(harness.rings(), ["machine"]);
    harness.keeps_failing(4);
    assert_eq!(harness.rings(), ["machine", "mail+shop"]);

    harness.boot();
    harness.keeps_failing(3_600);
    let recoveries = harness.received.iter().filter(|it| it.act == Act::Ends);
    assert_eq!(
        Vec::from_iter(recoveries.map(|it| names(&it.items))),
        ["machine"]
    );

    harness.set_state("mail", State::Up);
    harness.stays("shop", State::Up, 1);
    assert_eq!(harness.rings().len(), 2);
    harness.assert_each_key_was_closed_once();
}

#[test]
fn targets_that_boot_during_the_wait_do_not_ring() {
    let mut harness = shared_ring();
    for name in ["machine", "mail", "shop"] {
        harness.set_state(name, State::Up);
        harness.keeps_failing(20);
    }
    harness.keeps_failing(60);
    assert_eq!(harness.rings(), ["machine"]);
    harness.assert_each_key_was_closed_once();
}

#[test]
fn a_target_that_goes_down_during_the_wait_rings_with_the_others() {
    let mut harness = shared_ring();
    harness.set_state("machine", State::Up);
    harness.keeps_failing(10);
    harness.fails("wiki", 0, 70);
    harness.keeps_failing(60);
    assert_eq!(harness.rings(), ["machine", "mail+shop+wiki"]);
}

#[test]
fn the_sharing_ends_after_twenty_minutes_although_reminders_are_sent() {
    let mut harness = shared_ring();
    harness.plan.sinks[0].remind = Some(Duration::from_mins(5));
    harness.boot();
    harness.keeps_failing(17 * 60 + 40);
    assert_eq!(harness.rings(), ["machine"]);
    harness.keeps_failing(10);
    assert_eq!(harness.rings(), ["machine", "mail+shop"]);
}

#[test]
fn a_refused_join_is_retried_with_a_new_key_once_the_sharing_is_over() {
    let mut harness = pager();
    harness.fails("machine", 0, 10);
    harness.run_minutes(2);
    harness.answer = Answer::Refused("no".into());
    harness.fails("shop", 0, 60);
    harness.run_minutes(1);
    harness.stays("machine", State::Up, 3);
    harness.answer = Answer::Delivered;
    harness.keeps_failing(120);
    assert_eq!(harness.rings(), ["machine", "shop"]);
}

#[test]
fn an_acknowledged_target_does_not_ring_again() {
    let mut harness = shared_ring();
    harness.acknowledges("mail");
    harness.set_state("machine", State::Up);
    harness.keeps_failing(120);
    assert_eq!(harness.rings(), ["machine", "shop"]);
}

#[test]
fn a_message_lists_the_other_open_alerts_of_its_key() {
    let mut harness = shared_ring();
    harness.set_state("mail", State::Up);
    harness.run_minutes(1);
    let others = harness
        .received
        .iter()
        .map(|it| (names(&it.others), it.other_count));
    let expected = [("", 0), ("machine", 1), ("machine+shop", 2)];
    assert_eq!(
        Vec::from_iter(others),
        expected.map(|(names, count)| (names.to_owned(), count))
    );
}

#[test]
fn a_key_is_acknowledged_once_when_all_its_open_targets_are() {
    let mut harness = shared_ring();
    harness.acknowledges("machine");
    harness.acknowledges("shop");
    harness.silence("mail", 60, Quieting::Silence);
    harness.run_minutes(1);
    assert_eq!(harness.acknowledged_keys(), 0);

    harness.stays("mail", State::Up, 1);
    assert_eq!(harness.acknowledged_keys(), 1);
    harness.boot();
    harness.keeps_failing(3_600);
    assert_eq!(harness.acknowledged_keys(), 1);
}

#[test]
fn a_rejected_acknowledgement_is_not_a_failure_of_the_sink() {
    let mut harness = pager();
    harness.stays("shop", State::Down, 1);
    harness.answer = Answer::Rejected("unknown action".into());
    harness.acknowledges("shop");
    harness.run_minutes(30);
    assert_eq!(harness.attempted.len(), 2);
    assert!(harness.status.is_delivered());
}

#[test]
fn an_outage_after_an_acknowledged_gap_rings_except_at_alertmanager() {
    let alertmanager = Some(Duration::from_mins(1));
    for (repeat, is_upgraded, expected) in
        [(None, false, 2), (None, true, 2), (alertmanager, false, 1)]
    {
        let mut harness = pager();
        harness.plan.sinks[0].repeat = repeat;
        harness.plan.sinks[0].takes_acknowledgements = repeat.is_none();
        harness.boot();
        let subject_of = |status: &Status, wall| {
            Subject::of(
                (&definition("web"), status),
                &[],
                wall,
                ProbeKinds::default(),
            )
        };

        let mut status =
            Status::default().changed(State::Up, harness.wall(), Reason::None, None, 0);
        harness.run_minutes(1);
        let began = harness.wall();
        let gap = subject_of(&status, began).unchecked(
            began,
            status.since,
            LostPath::Uplink.into(),
            None,
            &[],
        );
        harness.seconds(45);
        harness.set_state_with("web", State::Unknown, |subject| *subject = gap);
        harness.run_minutes(1);
        if is_upgraded {
            // A stored record may have only its first field.
            for value in harness.entries.values_mut() {
                let mut reader = base::wire::Reader::new(value);
                reader.field().unwrap();
                let length = value.len() - reader.left();
                value.truncate(length);
            }
            harness.boot();
        }
        harness.acknowledges("web");
        harness.seconds(5);
        assert_eq!(harness.acknowledged_keys(), usize::from(repeat.is_none()));

        for (state, reason) in [(State::Down, Reason::Refused), (State::Up, Reason::None)] {
            assert!(harness.received.iter().all(|it| it.act != Act::Ends));
            status = status.changed(state, harness.wall(), reason, None, 0);
            let next = subject_of(&status, harness.wall()).continuing(Some(began));
            harness.set_state_with("web", state, |subject| *subject = next);
            harness.run_minutes(2);
        }

        assert_eq!(harness.rings().len(), expected);
        let keys: BTreeSet<String> = harness
            .received
            .iter()
            .map(|it| it.items[0].key())
            .collect();
        assert_eq!(keys.len(), expected);
        harness.assert_each_key_was_closed_once();
    }
}

#[test]
fn silent_networks_and_private_subnets_of_two_sites_are_unrelated() {
    for is_gap in [false, true] {
        for (site, expected) in [("home", 1), ("office", 2)] {
            let mut harness = pager();
            for (name, site) in [("first", "home"), ("later", site)] {
                harness.set_state_with(name, State::Down, |subject| {
                    subject.is_unchecked = is_gap;
                    subject.typed_reason = LostPath::Network.into();
                    subject.zones = Some([site.into()].into());
                    subject.onset = Some(Onset {
                        passed_at: Wall(0),
                        failed_at: Wall(1_000),
                        address: Some(ADDRESS.into()),
                    });
                });
                harness.run_minutes(1);
            }
            assert_eq!(harness.rings().len(), expected, "{site}, {is_gap}");
        }
    }
}

#[test]
fn each_key_is_closed_once_in_whichever_order_the_targets_recover() {
    let orders = [
        ["machine", "mail", "shop"],
        ["mail", "machine", "shop"],
        ["mail", "shop", "machine"],
    ];
    for order in orders {
        let mut harness = shared_ring();
        harness.keeps_failing(30 * 60);
        for name in order {
            harness.set_state(name, State::Up);
            harness.seconds(1);
        }
        harness.run_minutes(1);
        assert_eq!(harness.rings().len(), 2);
        harness.assert_each_key_was_closed_once();
    }
}

#[test]
fn a_new_key_that_may_be_lost_is_sent_again_by_a_process_that_has_not_seen_the_recheck() {
    let mut harness = shared_ring();
    harness.stays("machine", State::Up, 0);
    harness.keeps_failing(30);
    harness.answer = Answer::Lost("timed out".into());
    harness.keeps_failing(17);
    assert_eq!(harness.rings(), ["machine"]);

    for subject in harness.subjects.values_mut() {
        Arc::make_mut(subject).outlasted_end = None;
    }
    harness.answer = Answer::Delivered;
    harness.boot();
    harness.keeps_failing(60);
    assert_eq!(harness.rings(), ["machine", "mail+shop"]);
}

#[test]
fn a_gap_that_joins_an_acknowledged_key_does_not_ring() {
    let mut harness = pager();
    let status = Status::default().changed(State::Up, harness.wall(), Reason::None, None, 0);
    harness.run_minutes(1);
    let began = harness.wall();

    for name in ["fast", "slow"] {
        let subject = Subject::of(
            (&definition(name), &status),
            &[],
            began,
            ProbeKinds::default(),
        );
        let mut gap = subject.unchecked(began, status.since, LostPath::Uplink.into(), None, &[]);
        gap.onset = Some(Onset {
            passed_at: status.since,
            failed_at: began,
            address: None,
        });
        harness.set_state_with(name, State::Unknown, |subject| *subject = gap);
        harness.run_minutes(2);
        harness.acknowledges("fast");
        harness.seconds(5);
    }
    assert_eq!((harness.rings().len(), harness.acknowledged_keys()), (1, 1));
}
