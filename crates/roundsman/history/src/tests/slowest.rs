//! The slowest check of each hour.

use super::*;
use block::Key;
use model::Phase;

const HOUR: u64 = 3_600_000;

/// Checks targets, whose servers respond after `millis`, and then lets `seconds` pass.
fn respond(node: &mut Keeper, targets: std::ops::Range<u32>, millis: u32, seconds: u64) {
    let phases = Phases([0, 0, 0, u64::from(millis) * 1_000, 0]);
    let seen = Seen {
        at: node.wall,
        passed: Some(phases.total()),
        phases,
        ..PASSED
    };
    let notes = targets.flat_map(|target| [terms(target), Note::Seen(Slot(target), seen)]);
    node.handle(Input::Notes(notes.collect()));
    node.advance(seconds * 1_000);
}

/// A node whose target 0 responded after `millis` at second 840, and is fast again a minute later.
fn after_a_slow_check(millis: u32) -> Keeper {
    let mut node = Keeper::new();
    respond(&mut node, 0..1, 20, 840);
    respond(&mut node, 0..1, millis, 60);
    respond(&mut node, 0..1, 30, 60);
    node
}

/// The second since `BEGIN` of a check, and the time that its server took, in tenths of a second.
fn summary(check: SlowestCheck) -> (i64, u128) {
    let waited = check.phases.unwrap().get(Phase::Processing);
    (
        (check.at.0 - BEGIN) / 1_000,
        (waited.as_millis() + 50) / 100,
    )
}

/// The [`summary`] of a target's slowest check in the last `hours`.
fn slowest(node: &mut Keeper, name: u64, hours: u64) -> Option<(i64, u128)> {
    let (resolution, first) = Resolution::for_the_last(Duration::from_hours(hours), node.wall);
    let history = node.read_history(name, &[resolution]);
    SlowestCheck::within(
        &history,
        (resolution, first, resolution.period_at(node.wall)),
    )
    .map(summary)
}

/// The offsets of the blocks with slowest checks.
fn slowest_blocks(node: &Keeper) -> Vec<usize> {
    let index = node.history.cell_store.pager.index.iter();
    let blocks = index.filter(|(key, _)| matches!(key, Key::Slowest(..)));
    Vec::from_iter(blocks.map(|(_, position)| block::offset(*position) as usize))
}

/// Checks targets as a release without slowest checks would, and then lets `seconds` pass.
fn respond_as_older(node: &mut Keeper, targets: std::ops::Range<u32>, millis: u32, seconds: u64) {
    respond(node, targets, millis, 0);
    node.history.unsaved_slowest.fill(Slowest::NONE);
    node.advance(seconds * 1_000);
}

#[test]
fn the_slowest_check_is_known_during_its_hour_and_after_it() {
    let mut node = after_a_slow_check(900);
    assert_eq!(slowest(&mut node, 0, 1), Some((840, 9)));
    assert_eq!(slowest(&mut node, 0, 24), Some((840, 9)));

    node.advance(HOUR);
    respond(&mut node, 0..1, 400, 60);
    assert_eq!(slowest(&mut node, 0, 1), Some((4_560, 4)));
    assert_eq!(slowest(&mut node, 0, 24), Some((840, 9)));
    assert_eq!(slowest(&mut node.restarted(0), 0, 24), Some((840, 9)));
    assert_eq!(slowest(&mut node, 0, 30 * 24), None);
}

#[test]
fn checks_without_a_response_time_are_never_the_slowest() {
    let slow = Seen {
        passed: Some(Duration::from_secs(9)),
        ..PASSED
    };
    let in_maintenance = Seen {
        counts: false,
        is_excused: true,
        ..slow
    };
    let while_down = Seen {
        state: State::Down,
        ..slow
    };

    let mut node = after_a_slow_check(900);
    node.run_checks(1, in_maintenance);
    node.run_checks(1, while_down);
    assert_eq!(slowest(&mut node, 0, 24), Some((840, 9)));
}

#[test]
fn a_shutdown_keeps_any_slowest_check_and_a_crash_keeps_a_very_slow_one() {
    let mut stopped = after_a_slow_check(900);
    stopped.handle(Input::Checkpoint);
    let mut restarted = stopped.restarted(5_000);
    respond(&mut restarted, 0..1, 40, 3_600);
    assert_eq!(slowest(&mut restarted, 0, 24), Some((840, 9)));

    let mut crashed = after_a_slow_check(3_000).restarted(5_000);
    assert_eq!(slowest(&mut crashed, 0, 24), Some((840, 30)));
}

#[test]
fn a_check_is_not_named_if_its_cell_has_seen_a_slower_one() {
    let mut node = after_a_slow_check(900);
    node.handle(Input::Checkpoint);
    respond_as_older(&mut node, 0..1, 1_500, 3_600);
    respond(&mut node, 0..1, 400, 60);

    assert_eq!(slowest(&mut node, 0, 24), None);
}

#[test]
fn a_clock_jump_leaves_the_slowest_check_in_its_hour() {
    let mut node = after_a_slow_check(900);
    node.wall.0 += 5 * HOUR.cast_signed();
    node.advance(3_000);
    respond(&mut node, 0..1, 400, 60);

    assert_eq!(slowest(&mut node, 0, 24), Some((840, 9)));
}

#[test]
fn a_check_is_kept_for_a_week_and_the_file_is_never_more_than_half_larger() {
    let mut node = after_a_slow_check(900);
    let mut older = Keeper::new();
    respond_as_older(&mut older, 0..1, 20, 960);

    for hour in 1..=240 {
        respond(&mut node, 0..1, 100, 3_600);
        respond_as_older(&mut older, 0..1, 100, 3_600);

        assert!(node.file.size() * 2 <= older.file.size() * 3, "hour {hour}");
        let (_, tenths) = slowest(&mut node, 0, 168).unwrap();
        assert_eq!(tenths, if hour <= 168 { 9 } else { 1 }, "hour {hour}");
    }
    assert_eq!(slowest_blocks(&node).len(), 88);
    assert!(slowest_blocks(&older).is_empty());
}

#[test]
fn an_idle_node_writes_its_slowest_checks_only_when_it_writes_the_cells_of_their_hour() {
    let mut node = Keeper::new();
    let mut older = Keeper::new();
    let take_pages = |node: &Keeper| std::mem::take(&mut node.file.content().dirty_pages).len();
    let mut pages = 0;
    let mut older_pages = 0;

    for minute in 1..=24 * 60 {
        // Every check is the slowest of its hour so far.
        let millis = 20 + (minute - 1) % 60 * 10;
        let blocks_before = slowest_bytes(&node);
        respond(&mut node, 0..50, millis, 60);
        respond_as_older(&mut older, 0..50, millis, 60);
        assert_eq!(slowest_bytes(&node) != blocks_before, minute % 60 == 0);

        // Writes are deferred for five minutes.
        if minute % 5 == 0 {
            pages += take_pages(&node);
            older_pages += take_pages(&older);
        }
    }

    assert!(node.file.content().committed.is_empty());
    assert!(pages <= older_pages + 24, "{pages} and {older_pages} pages");
}

fn slowest_bytes(node: &Keeper) -> Vec<u8> {
    let content = node.file.content();
    let blocks = slowest_blocks(node).into_iter();
    Vec::from_iter(blocks.flat_map(|at| content.bytes[at..at + BLOCK].to_vec()))
}

#[test]
fn a_damaged_block_loses_only_the_slowest_checks() {
    let mut node = after_a_slow_check(900);
    node.handle(Input::Checkpoint);
    let at = slowest_blocks(&node)[0];
    node.file.content().bytes[at + 500] ^= 1;

    let mut node = node.restarted(0);
    let totals = node.history.totals();
    assert!(totals.damaged == 1 && !totals.has_gap);
    assert_eq!(node.sum(0, Resolution::Hours), (960, 0, false));
    assert_eq!(slowest(&mut node, 0, 24), None);
}

#[test]
fn a_target_does_not_inherit_the_checks_of_a_deleted_one() {
    let mut node = after_a_slow_check(900);
    node.handle(Input::Checkpoint);
    let pager = &mut node.history.cell_store.pager;
    for key in Vec::from_iter(pager.index.keys().copied()) {
        if !matches!(key, Key::Slowest(..)) {
            *pager.edit(key).unwrap() = block::EMPTY;
        }
    }
    pager.flush();

    let mut node = node.restarted(0);
    respond(&mut node, 1..2, 400, 60);
    assert_eq!(slowest(&mut node, 1, 24), Some((960, 4)));
}

#[test]
fn a_standby_receives_the_check_when_the_hour_ends_even_if_the_target_is_paused() {
    for state in [State::Up, State::Paused] {
        let mut owner = after_a_slow_check(900);
        let mut standby = Keeper::open(File::default(), owner.wall);
        owner.check(0..1, state, 0);
        for seconds in [0, 2_400, 300] {
            owner.advance(seconds * 1_000);
            standby.advance(seconds * 1_000);
            exchange(&mut owner, &mut standby, 1);
        }

        assert_eq!(slowest(&mut standby.restarted(0), 0, 24), Some((840, 9)));
    }
}

#[test]
fn after_a_takeover_both_owners_name_the_slower_of_their_checks() {
    for (millis, expected) in [(400, (840, 9)), (1_500, (962, 15))] {
        let mut former = after_a_slow_check(900);
        let mut next = Keeper::open(File::default(), former.wall);
        former.handle(Input::Notes(vec![Note::Left(Slot(0))]));
        exchange(&mut former, &mut next, 1);

        respond(&mut next, 0..1, millis, 3_000);
        former.advance(3_000_000);
        exchange(&mut former, &mut next, 1);

        assert_eq!(slowest(&mut next, 0, 24), Some(expected));
        assert_eq!(slowest(&mut former, 0, 24), Some(expected));
    }
}

#[test]
fn a_new_replica_receives_the_checks_of_past_hours() {
    let mut owner = after_a_slow_check(900);
    owner.advance(14 * HOUR);
    let mut replica = Keeper::open(File::default(), owner.wall);
    exchange(&mut owner, &mut replica, 1);

    assert_eq!(slowest(&mut replica, 0, 24), Some((840, 9)));
}

#[test]
fn a_query_on_another_node_gets_the_check_that_the_owner_has_in_memory() {
    let mut owner = after_a_slow_check(900);
    let mut reader = Keeper::open(File::default(), owner.wall);
    let hour = Resolution::Hours.period_at(owner.wall);
    let slice = (Resolution::Hours, hour, hour);

    reader.handle(Input::Request(Question {
        number: 1,
        targets: vec![(0, vec!["owner".into()])],
        slices: vec![slice],
    }));
    owner.handle(Input::Received("reader".into(), reader.sent().unwrap()));
    reader.handle(Input::Received("owner".into(), owner.sent().unwrap()));

    let Some(Output::Response(_, histories, _)) = reader.history.poll() else {
        panic!("no result");
    };
    let check = SlowestCheck::within(&histories[0], slice);
    assert_eq!(check.map(summary), Some((840, 9)));
}

#[test]
fn a_restored_backup_has_the_checks_of_local_and_of_appended_targets() {
    let mut node = after_a_slow_check(900);
    node.handle(Input::Checkpoint);

    let mut export = Export::START;
    let mut backup = File::default();
    while let Some((at, bytes)) = node.history.export(&mut export) {
        backup.write(at, &bytes).unwrap();
    }
    let remote = (7, node.read_history(0, &Resolution::ALL));
    let (at, bytes) = export.append([remote].into_iter());
    backup.write(at, &bytes).unwrap();

    let new = File::default();
    merge(
        Box::new(new.clone()),
        Box::new(backup),
        Vec::new(),
        node.wall,
    )
    .unwrap();
    let mut restored = Keeper::open(new, node.wall);
    assert_eq!(slowest(&mut restored, 0, 24), Some((840, 9)));
    assert_eq!(slowest(&mut restored, 7, 24), Some((840, 9)));
}

#[test]
fn a_run_of_up_to_a_day_keeps_its_duration_at_every_resolution_after_a_restart() {
    for seconds in [119, 125, 180, 3_600, 7_200, 86_400] {
        let mut node = Keeper::new();
        respond(&mut node, 0..1, seconds * 1_000, 60);
        node.advance(HOUR);
        node.handle(Input::Checkpoint);
        let mut node = node.restarted(1_000);
        let error = |found: f64| (found / f64::from(seconds) - 1.0).abs();

        for resolution in Resolution::ALL {
            let sum = Sum::of(node.read_history(0, &[resolution]).into_values());
            let median = sum.latency(50).unwrap() as f64 / 1e6;
            assert!(
                error(median) < 0.03,
                "{seconds} s, {resolution:?}: {median}"
            );
        }
        let (_, tenths) = slowest(&mut node, 0, 24).unwrap();
        assert!(error(tenths as f64 / 10.0) < 0.005, "{seconds} s: {tenths}");
    }
}
