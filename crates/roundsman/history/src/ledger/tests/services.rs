//! The past of a status page's services, as every node reports it.

use std::sync::Arc;

use base::Duration;
use model::State;

use super::fleet::{Fleet, Node};
use crate::ledger::{Course, Lineup, Spans, Timelines};

const PAGE: &str = "default";
const MINUTE: i64 = 60_000;

impl Fleet {
    /// Publishes each target in a service.
    fn publish(&mut self, services: &[(&str, &str)]) {
        let mut lineup = Lineup::new();
        for (target, service) in services {
            let targets = lineup.entry(Arc::from(*service)).or_default();
            targets.insert(Arc::from(*target));
        }
        let now = self.wall;
        assert!(self.ledger(0).list_services(PAGE, &lineup, now));
        self.settle();
    }

    fn fail(&mut self, slot: usize, minutes: u64) {
        for (state, minutes) in [(State::Down, minutes), (State::Up, 10)] {
            self.targets[slot].as_mut().unwrap().state = state;
            self.check();
            self.pass(Duration::from_mins(minutes));
        }
    }

    /// The minutes of downtime of each service on one node.
    fn downtimes(&mut self, at: usize) -> Vec<(String, i64)> {
        let now = self.wall;
        let range = self.so_far();
        let mut timelines = Timelines::default();
        self.ledger(at).read(range, &mut timelines);
        let roster = self.ledger(at).archive().rosters().of(PAGE);
        let mut downtimes = Vec::new();
        for (service, targets) in roster.services(now) {
            let members: Vec<(Course, &Spans)> = targets
                .iter()
                .map(|(target, times)| (timelines.course_of(target, now), times))
                .collect();
            let tally = Course::of_service(&service, &members).tally(range);
            downtimes.push((service.to_string(), tally.without.down / MINUTE));
        }
        downtimes
    }

    #[track_caller]
    fn assert_downtimes(&mut self, expected: &[(&str, i64)]) {
        let expected = Vec::from_iter(
            expected
                .iter()
                .map(|(name, down)| ((*name).to_owned(), *down)),
        );
        self.settle();
        for at in self.live() {
            assert_eq!(self.downtimes(at), expected, "node {at}");
        }
    }
}

#[test]
fn a_service_has_the_outages_of_the_targets_that_it_had_then() {
    let mut fleet = Fleet::start(1, 3, 2);
    fleet.fail(0, 1);
    fleet.fail(1, 2);
    // The first record also covers earlier time.
    fleet.publish(&[("shop-0", "Shop")]);
    fleet.fail(0, 4);
    fleet.publish(&[("shop-1", "Shop")]);
    fleet.fail(0, 8);
    fleet.fail(1, 16);
    fleet.targets[0] = None;
    fleet.check();
    fleet.assert_downtimes(&[("Shop", 1 + 4 + 16)]);

    (0..3).for_each(|at| fleet.kill(at));
    (0..3).for_each(|at| fleet.boot(at));
    fleet.assert_downtimes(&[("Shop", 1 + 4 + 16)]);
}

#[test]
fn services_keep_their_past_through_renames_and_a_swap_of_names() {
    let mut fleet = Fleet::start(1, 2, 3);
    fleet.publish(&[("shop-0", "A"), ("shop-1", "B")]);
    fleet.fail(0, 1);
    fleet.publish(&[("shop-2", "A"), ("shop-1", "B")]);
    fleet.fail(1, 2);
    fleet.publish(&[("shop-2", "B"), ("shop-1", "A")]);
    fleet.assert_downtimes(&[("A", 2), ("B", 1)]);
    fleet.publish(&[("shop-2", "C"), ("shop-1", "A")]);
    fleet.assert_downtimes(&[("A", 2), ("C", 1)]);
}

#[test]
fn a_service_is_renamed_one_target_at_a_time() {
    let mut fleet = Fleet::start(1, 1, 2);
    fleet.publish(&[("shop-0", "Old"), ("shop-1", "Old")]);
    fleet.fail(0, 1);
    fleet.fail(1, 2);
    fleet.publish(&[("shop-0", "New"), ("shop-1", "Old")]);
    fleet.assert_downtimes(&[("New", 0), ("Old", 3)]);
    fleet.publish(&[("shop-0", "New"), ("shop-1", "New")]);
    fleet.assert_downtimes(&[("New", 3)]);
    let now = fleet.wall;
    let roster = fleet.ledger(0).archive().rosters().of(PAGE);
    assert_eq!(&*roster.former_names(now)["Old"], "New");
}

#[test]
fn a_page_inherits_nothing_from_a_deleted_one_with_its_name() {
    let mut fleet = Fleet::start(1, 2, 3);
    fleet.publish(&[("shop-0", "API"), ("shop-2", "CDN")]);
    fleet.fail(0, 1);
    fleet.fail(1, 2);
    let now = fleet.wall;
    fleet.ledger(0).delete_page(PAGE, now);
    fleet.publish(&[("shop-1", "API"), ("shop-2", "CDN")]);
    fleet.assert_downtimes(&[("API", 2), ("CDN", 0)]);
}

#[test]
fn a_page_whose_deletion_is_undone_keeps_the_outages_of_replaced_targets() {
    let mut fleet = Fleet::start(1, 2, 3);
    fleet.publish(&[("shop-0", "API")]);
    fleet.fail(0, 1);
    fleet.fail(1, 2);
    fleet.publish(&[("shop-1", "API")]);
    let now = fleet.wall;
    fleet.ledger(0).delete_page(PAGE, now);
    fleet.fail(1, 4);
    fleet.publish(&[("shop-1", "API")]);
    fleet.assert_downtimes(&[("API", 1 + 4)]);

    fleet.publish(&[("shop-2", "API")]);
    (0..2).for_each(|at| fleet.kill(at));
    (0..2).for_each(|at| fleet.boot(at));
    fleet.assert_downtimes(&[("API", 1 + 4)]);
}

#[test]
fn a_node_that_ran_by_itself_does_not_change_the_past_of_a_service() {
    let mut fleet = Fleet::start(1, 2, 2);
    fleet.publish(&[("shop-0", "Shop")]);
    fleet.fail(0, 1);
    fleet.fail(1, 2);
    fleet.publish(&[("shop-1", "Shop")]);
    fleet.nodes.push(Node::default());
    fleet.nodes[2].side = 1;
    fleet.nodes[2].is_trial = true;
    fleet.boot(2);
    fleet.settle();
    let lineup = Lineup::from([("Shop".into(), ["shop-1".into()].into())]);
    let now = fleet.wall;
    assert!(fleet.ledger(2).list_services(PAGE, &lineup, now));
    fleet.nodes[2].is_trial = false;
    fleet.heal();
    fleet.assert_downtimes(&[("Shop", 1)]);
}

#[test]
fn overlapping_outages_of_a_service_count_once() {
    let mut fleet = Fleet::start(1, 1, 2);
    fleet.publish(&[("shop-0", "Shop"), ("shop-1", "Shop")]);
    fleet.stay(State::Down, Duration::from_mins(3));
    fleet.fail(1, 2);
    fleet.stay(State::Up, Duration::from_mins(1));
    fleet.assert_downtimes(&[("Shop", 3 + 2 + 10)]);
}

#[test]
fn an_unchanged_page_adds_no_records() {
    let mut sizes = [0, 50].into_iter().map(|repeats| {
        let mut fleet = Fleet::start(1, 1, 1);
        fleet.publish(&[("shop-0", "Shop")]);
        for round in 0..50 {
            if round < repeats {
                fleet.publish(&[("shop-0", "Shop")]);
            } else {
                fleet.settle();
            }
        }
        fleet.nodes[0].disk.size()
    });
    assert_eq!(sizes.next(), sizes.next());
}
