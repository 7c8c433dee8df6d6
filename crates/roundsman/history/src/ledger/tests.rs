//! The ledger's guarantees, judged by the reports of whole nodes.

mod fleet;
mod services;
mod years;

use base::{Duration, Wall};
use model::{DownIf, Locations, State};

use super::{Caveat, Month, Span, Tally};
use crate::{Input, Note, name_of};
use fleet::{Fleet, INTERVAL, Node, month};

const HOUR: i64 = 3_600_000;

impl Fleet {
    /// Has the first target in a state for some time.
    fn stay(&mut self, state: State, span: Duration) {
        self.targets[0].as_mut().unwrap().state = state;
        self.check();
        self.pass(span);
    }

    fn run_until(&mut self, end: i64) {
        while self.wall.0 < end {
            self.stay(State::Up, INTERVAL);
        }
    }

    fn so_far(&self) -> Span {
        Span {
            from: month("2025-12").from,
            until: self.wall.0,
        }
    }
}

#[test]
fn a_healthy_target_costs_under_2_kb_in_25_months_with_monthly_restarts() {
    let size = |targets| {
        let mut fleet = Fleet::start(1, 1, targets);
        for _ in 0..26 {
            // The clock jumps between the restarts, which saves checking the targets for a month.
            fleet.jump(Month::of(fleet.wall).end().0);
            fleet.stay(State::Up, INTERVAL);
            fleet.kill(0);
            fleet.boot(0);
            fleet.stay(State::Up, INTERVAL);
        }
        fleet.nodes[0].disk.size()
    };
    let each = (size(201) - size(1)) / 200;
    assert!((500..2_000).contains(&each), "{each} bytes");
}

#[test]
fn a_flapping_target_is_bounded_and_still_exact_in_every_time_zone() {
    let mut fleet = Fleet::start(1, 1, 1);
    let day = fleet.wall.0 / (24 * HOUR) * 24 * HOUR + 24 * HOUR;
    fleet.run_until(day - 6 * HOUR);
    fleet.stay(
        State::Up,
        Duration::from_millis((day - fleet.wall.0) as u64),
    );
    let before = fleet.nodes[0].disk.size();
    for _ in 0..24 * 360 {
        fleet.stay(State::Down, Duration::from_secs(3));
        fleet.stay(State::Up, Duration::from_secs(7));
    }
    fleet.settle();
    let bytes = fleet.nodes[0].disk.size() - before;
    assert!(bytes < 25_000, "{bytes} bytes in a day");
    for (from, hours) in [(day, 24), (day + 23 * HOUR / 4, 12), (day + HOUR / 4, 1)] {
        let until = from + hours * HOUR;
        let total = fleet.total(0, Span { from, until });
        let (figures, outages) = (total.without, hours * 360);
        assert_eq!(
            (figures.observed, figures.down),
            (hours * HOUR, outages * 3_000)
        );
        assert_eq!(
            (figures.incidents, total.caveats.iter().count()),
            (outages as u64, 0)
        );
    }
}

#[test]
fn a_short_lived_target_costs_under_300_bytes() {
    let mut fleet = Fleet::start(1, 1, 1);
    fleet.settle();
    let before = fleet.nodes[0].disk.size();
    for n in 0..500 {
        fleet.targets[0] = Some(fleet::Target::new(&format!("pod-7d9f8b6c54-{n:05}")));
        fleet.stay(State::Up, Duration::from_secs(10));
    }
    let each = (fleet.nodes[0].disk.size() - before) / 500;
    assert!(each < 300, "{each} bytes");
    assert_eq!(fleet.total(0, fleet.so_far()).targets, 501);
}

#[test]
fn a_year_is_kept_with_any_retention_and_a_wrong_clock_expires_at_most_one_month() {
    let mut fleet = Fleet::start(1, 1, 1);
    fleet.ledger(0).set_retention(3);
    fleet.run_until(month("2027-03").from);
    fleet.settle();
    let oldest = |fleet: &mut Fleet| fleet.ledger(0).status().months[0].to_string();
    assert_eq!(oldest(&mut fleet), "2026-02");
    let (april, now) = (fleet.total(0, month("2026-04")), fleet.wall.0);
    for wrong in [month("2099-01").from, 0, now] {
        fleet.jump(wrong);
        fleet.check();
        fleet.settle();
    }
    assert_eq!(oldest(&mut fleet), "2026-03");
    assert_eq!(fleet.total(0, month("2026-04")), april);
}

#[test]
fn damage_loses_only_its_chunk_is_marked_and_is_repaired_by_a_peer() {
    let mut fleet = Fleet::start(1, 2, 1);
    let december = Month::of(fleet.wall);
    let file = fleet.nodes[0].disk.files.lock().unwrap()[&december].clone();
    let mut offsets = Vec::new();
    for _ in 0..3 {
        fleet.stay(State::Up, Duration::from_mins(1));
        offsets.push(file.bytes.lock().unwrap().len());
        fleet.stay(State::Down, Duration::from_mins(1));
    }
    fleet.stay(State::Up, Duration::from_mins(1));
    let range = fleet.so_far();
    fleet.settle();
    let whole = fleet.total(0, range);
    assert_eq!((whole.without.down, whole.without.incidents), (180_000, 3));
    fleet.nodes[0].side = 1;
    fleet.kill(0);
    file.bytes.lock().unwrap()[offsets[1] + 20] ^= 1;
    fleet.boot(0);
    let damaged = fleet.total(0, range);
    assert_eq!(damaged.without.down, 120_000);
    assert!(damaged.caveats.contains(Caveat::Unchecked));
    assert!(fleet.ledger(0).archive().damaged().eq([december]));
    fleet.nodes[0].side = 0;
    fleet.connect();
    fleet.settle();
    assert_eq!(fleet.total(0, range), whole);
}

#[test]
fn the_outdated_list_of_a_node_that_was_cut_off_is_overruled() {
    let mut fleet = Fleet::start(1, 2, 2);
    fleet.nodes[1].side = 1;
    fleet.connect();
    let regroup = |fleet: &mut Fleet, slot: usize, group: &str| {
        fleet.targets[slot].as_mut().unwrap().group = group.to_owned();
        fleet.pass(Duration::from_secs(1));
    };
    fleet.jump(month("2026-01").from);
    // Each side shows the targets only to its own first node.
    let show = |fleet: &mut Fleet, at: usize| fleet.feed(at, Input::Targets(fleet.view()));
    regroup(&mut fleet, 0, "new");
    show(&mut fleet, 0);
    regroup(&mut fleet, 0, "web");
    show(&mut fleet, 1);
    regroup(&mut fleet, 0, "new");
    regroup(&mut fleet, 1, "new");
    show(&mut fleet, 0);
    fleet.nodes[1].side = 0;
    fleet.connect();
    fleet.settle();
    fleet.check();
    let from = fleet.wall.0;
    fleet.settle();
    let until = fleet.wall.0;
    let groups = fleet.report(1, Span { from, until }).into_keys();
    assert_eq!(Vec::from_iter(groups.map(|it| it.0)), ["new", "new"]);
}

#[test]
fn an_open_outage_survives_a_crash_of_all_nodes_that_destroys_its_owners_disk() {
    let mut fleet = Fleet::start(1, 3, 1);
    fleet.stay(State::Down, Duration::ZERO);
    (0..20).for_each(|_| fleet.settle());
    let range = fleet.so_far();
    fleet.nodes.iter_mut().for_each(|it| it.history = None);
    fleet.nodes[0] = Node::default();
    (0..3).for_each(|at| fleet.boot(at));
    fleet.settle();
    for at in 0..3 {
        let lost = 20 * 60_000 - fleet.total(at, range).without.down;
        assert!((0..=7_000).contains(&lost), "{lost} ms");
    }
}

/// Takes three targets down while `node` is cut off and does not know that one is in maintenance, one is paused and
/// one is deleted. Returns the figures of the other side before and after the partition ends.
fn unannounced_maintenance(nodes: usize, node: usize) -> [Tally; 2] {
    let mut fleet = Fleet::start(1, nodes, 3);
    fleet.cut_off(node);
    fleet.check();
    fleet.settle();
    let all = fleet
        .targets
        .iter_mut()
        .chain(fleet.nodes[node].outdated.iter_mut().flatten());
    all.flatten().for_each(|it| it.state = State::Down);
    fleet.targets[0].as_mut().unwrap().is_maintained = true;
    fleet.targets[1].as_mut().unwrap().state = State::Paused;
    fleet.targets[2] = None;
    fleet.check();
    fleet.settle();
    let (range, other) = (fleet.so_far(), (node + 1) % nodes);
    fleet.settle();
    let before = fleet.total(other, range);
    fleet.heal();
    fleet.settle();
    [before, fleet.total(other, range)]
}

#[test]
fn the_windows_pauses_and_deletions_of_the_majority_count_after_a_partition() {
    for node in 0..3 {
        let [before, after] = unannounced_maintenance(3, node);
        assert_eq!((after.without.down, after.with.down), (0, 60_000));
        assert_eq!(before, after);
    }
}

#[test]
fn downtime_that_equal_sides_of_a_partition_dispute_counts_and_is_marked() {
    let [_, after] = unannounced_maintenance(2, 1);
    assert_eq!(after.without.down, 3 * 60_000);
    assert!(after.caveats.contains(Caveat::Estimated));
}

/// Cuts off the last of three nodes, which then sees the target down for a minute. Returns the figures afterwards.
fn outage_of_the_minority(mut fleet: Fleet, majority_sees: State) -> Tally {
    fleet.cut_off(2);
    let outdated = fleet.nodes[2].outdated.as_mut().unwrap();
    outdated[0].as_mut().unwrap().state = State::Down;
    fleet.targets[0].as_mut().unwrap().state = majority_sees;
    fleet.check();
    fleet.settle();
    let range = fleet.so_far();
    fleet.heal();
    fleet.settle();
    let total = fleet.total(0, range);
    assert_eq!(fleet.total(2, range), total);
    total
}

#[test]
fn an_outage_of_the_minority_counts_only_if_the_majority_did_not_observe_the_target() {
    let overruled = outage_of_the_minority(Fleet::start(1, 3, 1), State::Up);
    assert_eq!(overruled.without.down, 0);
    assert!(!overruled.caveats.contains(Caveat::Estimated));
    let unobserved = outage_of_the_minority(Fleet::start(1, 3, 1), State::Unknown);
    assert_eq!(unobserved.without.down, 60_000);
}

#[test]
fn the_end_of_a_partition_adds_none_of_the_minoritys_downtime() {
    let mut fleet = Fleet::start(1, 3, 1);
    fleet.cut_off(2);
    let outdated = fleet.nodes[2].outdated.as_mut().unwrap();
    outdated[0].as_mut().unwrap().state = State::Down;
    fleet.check();
    let failed = fleet.wall;
    fleet.settle();
    // The owner suspects its peer for a moment, and adopts the status of the node that returns.
    fleet.nodes[0].side = 2;
    fleet.connect();
    fleet.pass(Duration::from_millis(5));
    fleet.heal();
    let adopted = Note::StateChanged(name_of("shop-0"), failed, State::Down);
    fleet.feed(0, Input::Notes(vec![adopted]));
    fleet.pass(Duration::from_secs(1));
    fleet.check();
    fleet.settle();
    assert_eq!(fleet.total(1, fleet.so_far()).without.down, 0);
}

#[test]
fn the_outage_of_a_site_that_is_cut_off_stays_if_one_zone_takes_the_target_down() {
    for (zone, down_if, expected) in [
        ("branch", DownIf::Any, 60_000),
        ("branch", DownIf::Majority, 0),
        // The majority has observed the target from the same zone.
        ("main", DownIf::Any, 0),
    ] {
        let mut fleet = Fleet::start(1, 3, 1);
        for (node, zone) in fleet.nodes.iter_mut().zip(["main", "main", zone]) {
            node.zone = zone;
        }
        fleet.targets[0].as_mut().unwrap().from = Some(Locations::Each(None, down_if));
        fleet.connect();
        fleet.check();
        fleet.settle();
        let total = outage_of_the_minority(fleet, State::Up);
        assert_eq!(total.without.down, expected, "{zone}, {down_if:?}");
    }
}

#[test]
fn the_list_of_a_node_that_ran_by_itself_applies_only_while_it_ran() {
    let mut fleet = Fleet::start(1, 2, 2);
    fleet.stay(State::Up, Duration::from_mins(10));
    fleet.nodes.push(Node::default());
    fleet.nodes[2].side = 1;
    fleet.nodes[2].is_trial = true;
    fleet.nodes[2].outdated = Some(vec![Some(fleet::Target::new("trial"))]);
    fleet.boot(2);
    for _ in 0..3 {
        fleet.settle();
        fleet.check();
    }
    fleet.kill(2);
    fleet.settle();
    let from = fleet.wall.0;
    fleet.stay(State::Down, Duration::from_mins(10));
    let until = fleet.wall.0;
    let before = fleet.report(0, Span { from, until });
    assert_eq!(before.len(), 2);

    fleet.nodes[2].is_trial = false;
    fleet.heal();
    fleet.boot(2);
    fleet.settle();
    fleet.check();
    fleet.settle();
    for at in 0..3 {
        assert_eq!(fleet.report(at, Span { from, until }), before, "node {at}");
        assert_eq!(fleet.total(at, fleet.so_far()).targets, 3);
    }
}

#[test]
fn a_wrong_clock_or_a_full_disk_converts_nothing_that_the_ledger_covers() {
    for (is_full, shift) in [(true, 0), (false, 40 * 24 * HOUR), (false, -40 * 24 * HOUR)] {
        let mut fleet = Fleet::start(1, 1, 1);
        fleet.stay(State::Down, Duration::ZERO);
        fleet.settle();
        *fleet.nodes[0].disk.is_full.lock().unwrap() = is_full;
        for _ in 0..20 {
            fleet.stay(State::Up, Duration::ZERO);
            fleet.settle();
        }
        for shift in [shift, -shift] {
            fleet.feed(0, Input::Checkpoint);
            fleet.kill(0);
            *fleet.nodes[0].disk.is_full.lock().unwrap() = false;
            fleet.jump(fleet.wall.0 + shift);
            fleet.boot(0);
            fleet.check();
            fleet.settle();
            let older = fleet.ledger(0).status().unconverted;
            assert!(older.is_empty(), "{is_full}, {shift}: {older:?}");
        }
    }
}

#[test]
fn a_first_run_that_never_reported_that_it_runs_is_not_taken_for_an_older_release() {
    for is_older in [false, true] {
        let mut fleet = Fleet::start(1, 0, 1);
        fleet.nodes.push(Node::default());
        fleet.nodes[0].is_older = is_older;
        fleet.boot(0);
        fleet.check();

        fleet.wall.0 += 500;
        fleet.feed(0, Input::Checkpoint);
        fleet.nodes[0].history = None;

        fleet.wall.0 += 24 * HOUR;
        fleet.nodes[0].is_older = false;
        fleet.boot(0);

        let older = fleet.ledger(0).status().unconverted;
        assert_eq!(!older.is_empty(), is_older, "{older:?}");
    }
}

#[test]
fn a_silent_peer_does_not_delay_a_start_while_the_others_are_busy() {
    let mut fleet = Fleet::start(1, 1, 1);
    fleet.is_one_silent = true;
    fleet.add_node();
    for second in 0..20 {
        fleet.stay([State::Down, State::Up][second % 2], Duration::from_secs(1));
    }
    assert!(fleet.ledger(1).is_ready());
}

#[test]
fn a_month_that_begins_in_a_partition_has_the_changes_of_both_sides() {
    for (nodes, node) in [(2, 0), (2, 1), (3, 0), (3, 2)] {
        let mut fleet = Fleet::start(1, nodes, 2);
        fleet.settle();
        fleet.cut_off(node);
        fleet.settle();
        fleet.targets[0].as_mut().unwrap().group = "new".to_owned();
        fleet.stay(State::Up, INTERVAL);
        let regroup =
            |all: &mut [Option<fleet::Target>]| all[1].as_mut().unwrap().group = "other".to_owned();
        regroup(fleet.nodes[node].outdated.as_mut().unwrap());
        fleet.run_until(month("2026-01").from + 24 * HOUR);
        fleet.heal();
        regroup(&mut fleet.targets);
        fleet.check();
        fleet.settle();
        fleet.run_until(month("2026-02").from + 24 * HOUR);
        for name in ["2026-01", "2026-02"] {
            let groups = fleet.report(node, month(name)).into_keys();
            let groups = Vec::from_iter(groups.map(|it| it.0));
            assert_eq!(groups, ["new", "other"], "{name} on {node}");
        }
    }
}

#[test]
fn a_period_is_not_settled_while_a_fold_in_it_is_open() {
    let mut fleet = Fleet::start(1, 1, 1);
    let (from, mut answers) = (fleet.wall.0, Vec::new());
    for second in 0..400 {
        fleet.stay([State::Down, State::Up][second % 2], Duration::from_secs(1));
        // Every time zone's days end at a quarter of an hour, and so do folds.
        let until = fleet.ledger(0).status().settled_until.0 / (HOUR / 4) * (HOUR / 4);
        answers.push((Span { from, until }, fleet.total(0, Span { from, until })));
        if second == 200 {
            let rest = HOUR / 4 - fleet.wall.0 % (HOUR / 4) - 100_000;
            fleet.pass(Duration::from_millis(rest as u64));
        }
    }
    assert!(answers.iter().any(|it| it.1.without.down > 0));
    for (range, answer) in answers {
        assert_eq!(fleet.total(0, range).without, answer.without);
    }
}

#[test]
fn a_full_disk_loses_nothing_once_it_has_space() {
    let mut fleet = Fleet::start(1, 1, 1);
    *fleet.nodes[0].disk.is_full.lock().unwrap() = true;
    fleet.stay(State::Down, Duration::from_mins(5));
    fleet.stay(State::Up, Duration::from_mins(5));
    let range = fleet.so_far();
    let whole = fleet.total(0, range);
    assert_eq!(whole.without.down, 300_000);
    *fleet.nodes[0].disk.is_full.lock().unwrap() = false;
    fleet.settle();
    fleet.kill(0);
    fleet.boot(0);
    assert_eq!(fleet.total(0, range), whole);
}

#[test]
fn a_new_node_is_ready_and_a_leaving_one_is_done_only_once_the_ledger_is_copied() {
    let mut fleet = Fleet::start(1, 1, 3_000);
    for _ in 0..8 {
        fleet.jump(Month::of(fleet.wall).end().0);
        fleet.stay(State::Down, Duration::from_mins(1));
    }
    let (range, totals) = (fleet.so_far(), |fleet: &Fleet, at: usize| {
        fleet.nodes[at].history.as_ref().unwrap().totals()
    });
    let whole = fleet.total(0, range);
    fleet.loss = 10;
    fleet.add_node();
    fleet.feed(0, Input::Checkpoint);
    while totals(&fleet, 0).backlog > 0 && !totals(&fleet, 1).is_ready {
        assert!(fleet.wall.0 < range.until + HOUR);
        fleet.pass(Duration::from_millis(200));
    }
    assert_eq!(fleet.total(1, range), whole);
}

#[test]
fn the_time_without_a_ledger_is_known_and_ends_with_the_next_start() {
    let mut fleet = Fleet::start(1, 1, 1);
    let older = |fleet: &mut Fleet| {
        let older = fleet.ledger(0).status().unconverted.into_iter();
        Vec::from_iter(older.map(|(span, _)| (span.from, span.until)))
    };
    let restart = |fleet: &mut Fleet, is_older| {
        fleet.feed(0, Input::Checkpoint);
        fleet.kill(0);
        fleet.nodes[0].is_older = is_older;
        fleet.boot(0);
        let Wall(at) = fleet.wall;
        fleet.stay(State::Up, Duration::from_hours(2));
        at
    };
    restart(&mut fleet, false);
    assert_eq!(older(&mut fleet), []);
    let rollback = (restart(&mut fleet, true), restart(&mut fleet, false));
    assert_eq!(older(&mut fleet), [rollback]);

    let range = |from, until| Span { from, until };
    let status = fleet.ledger(0).status();
    assert!(status.awaits_conversion(range(0, rollback.1)));
    assert!(!status.awaits_conversion(range(rollback.1, i64::MAX / 2)));

    // A peer without a ledger has left a record without an end.
    let open = crate::ledger::Record::Older(fleet.wall, None);
    fleet
        .ledger(0)
        .add_converted([(Month::UNDATED, vec![open])].into());
    let restarted = restart(&mut fleet, false);
    assert_eq!(older(&mut fleet)[1].1, restarted);
}
