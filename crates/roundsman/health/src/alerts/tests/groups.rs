//! Tests of the causes that the simulator's targets cannot share. `sim/tests/scenarios/pages.rs` has the others.

use model::Onset;

use super::*;

impl Harness {
    fn has_one_key(&self) -> bool {
        assert_eq!(self.received.len(), 2);
        self.received[0].items[0].group == self.received[1].items[0].group
    }
}

#[test]
fn targets_without_an_ip_address_share_a_key_only_for_one_host_or_one_failing_domain() {
    for (addresses, reason, is_one_cause) in [
        (
            ["shop.example:80", "www.shop.example:80"],
            Reason::NameNotFound,
            true,
        ),
        (
            ["shop.example:80", "www.shop.example:80"],
            Reason::Status(503),
            false,
        ),
        (
            ["shop.co.uk:80", "bank.co.uk:80"],
            Reason::NameNotFound,
            false,
        ),
        (
            ["http://shop/cart", "http://shop/"],
            Reason::Status(503),
            true,
        ),
        (["check_nrpe", "check_nrpe"], Reason::Exit(2), false),
    ] {
        let mut harness = Harness::new();
        let onset = Onset {
            passed_at: harness.wall(),
            failed_at: harness.wall(),
            address: None,
        };
        for (name, address) in ["first", "second"].into_iter().zip(addresses) {
            harness.set_state_with(name, State::Down, |it| {
                it.address = address.into();
                it.typed_reason = AlertReason::Status(reason);
                it.onset = Some(onset);
            });
            harness.run_minutes(1);
        }
        assert_eq!(harness.has_one_key(), is_one_cause, "{addresses:?}");
    }
}

#[test]
fn a_shared_dependency_is_a_cause_only_while_it_is_down() {
    for (router, is_one_cause) in [(State::Up, false), (State::Down, true)] {
        let mut harness = Harness::with(Sink {
            of: [Matcher::equal("group", "sites")].into(),
            ..Sink::new("oncall")
        });
        let onset = Onset {
            passed_at: harness.wall(),
            failed_at: harness.wall(),
            address: None,
        };
        harness.set_state("router", router);
        for name in ["blog", "shop"] {
            harness.set_state_with(name, State::Down, |it| {
                it.address = format!("{name}:80").into();
                it.group = Some("sites".into());
                it.depends_on = ["router".into()].into();
                it.onset = Some(onset);
            });
            harness.run_minutes(1);
        }
        assert_eq!(harness.has_one_key(), is_one_cause, "{router:?}");
    }
}

#[test]
fn the_ends_of_gaps_in_a_large_group_are_sent_together_and_keep_their_times() {
    let names = ["a", "b", "c", "d", "e"];
    let mut harness = Harness::new();
    let up_since = harness.wall();
    harness.run_minutes(1);
    for name in names {
        harness.set_state_with(name, State::Down, |it| {
            it.is_unchecked = true;
            it.incidents[0].level = UNCERTAIN;
            it.onset = Some(Onset {
                passed_at: up_since,
                failed_at: it.since,
                address: None,
            });
        });
    }
    harness.run_minutes(3);
    harness.received.clear();

    let first_ended = harness.wall();
    for name in names {
        harness.set_state_with(name, State::Up, |it| it.since = up_since);
        harness.seconds(20);
    }
    harness.run_minutes(2);
    assert_eq!(harness.received.len(), 1);
    let items = &harness.received[0].items;
    assert_eq!(items.len(), 5);
    let earliest = items.iter().filter_map(|it| Some(it.ended?.0)).min();
    assert!(earliest.unwrap().0 - first_ended.0 < 20_000, "{earliest:?}");
}
