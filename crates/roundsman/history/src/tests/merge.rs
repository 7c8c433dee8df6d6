//! The merge of a backup with existing files.

use super::*;

fn copy(file: &File) -> File {
    File::of(file.content().bytes.clone())
}

/// Records `seconds` of a state of these targets, and saves them.
fn record(node: &mut Keeper, targets: std::ops::Range<u32>, state: State, seconds: u64) {
    node.check(targets, state, seconds);
    let (until, was_current) = (node.wall, true);
    let run = LastRun { until, was_current };
    last_run::write_own(&mut node.history.cell_store, run, [0; 5]);
    node.handle(Input::Checkpoint);
}

/// A backup with six minutes of downtime, and the node ten days later, with two more minutes and a new target.
fn backup_and_node() -> (File, Keeper) {
    let mut node = Keeper::new();
    record(&mut node, 0..100, State::Down, 360);
    let backup = copy(&node.file);
    let mut node = node.restarted(10 * DAY);
    record(&mut node, 0..101, State::Down, 120);
    (backup, node)
}

fn merged(backup: &File, existing: &[&File], now: Wall) -> (Merged, Keeper) {
    let (new, pages) = (File::default(), |it: &File| -> Box<dyn Pages> {
        Box::new(copy(it))
    });
    let existing = existing.iter().map(|it| pages(it)).collect();
    let result = merge(Box::new(new.clone()), pages(backup), existing, now);
    (result.unwrap(), Keeper::open(new, now))
}

#[test]
fn newer_history_is_kept_and_nothing_counts_twice() {
    let (backup, node) = backup_and_node();
    for (backup, existing) in [(&backup, &node.file), (&node.file, &backup)] {
        let (result, mut after) = merged(backup, &[existing, existing], node.wall);
        assert_eq!((result.lost, result.damaged), (None, vec![Some(0); 2]));
        for resolution in [Resolution::Days, Resolution::Weeks] {
            assert_eq!(after.sum(99, resolution), (0, 480, false));
            assert_eq!(after.sum(100, resolution), (0, 120, false));
        }
        let (until, was_current) = (node.wall, false);
        let last_run = after.history.totals().last_run;
        assert_eq!(last_run, Some(LastRun { until, was_current }));
    }
}

#[test]
fn any_damaged_block_loses_nothing_of_the_backup_and_no_time_before_it() {
    let (backup, node) = backup_and_node();
    let length = node.file.content().bytes.len();
    for at in (4_096..length).step_by(1_024) {
        for byte in [0, 500] {
            let damaged = copy(&node.file);
            damaged.content().bytes[at + byte] ^= 1;
            let (result, mut after) = merged(&backup, &[&damaged], node.wall);
            assert_eq!(result.damaged, [Some(1)]);
            assert!(result.lost.is_none_or(|it| it.0.0 >= BEGIN + 360_000));
            let (_, down, is_partial) = after.sum(0, Resolution::Weeks);
            assert_eq!((down, is_partial), (480, result.lost.is_some()));
        }
    }
}

#[test]
fn lost_time_shrinks_to_what_the_other_side_does_not_cover() {
    let (backup, node) = backup_and_node();
    let after_backup = Some((Wall(BEGIN + 360_000), node.wall));
    let truncated = File::of(node.file.content().bytes[..4_096].to_vec());
    for lost in [truncated, File::default(), File::of(vec![7; 9_000])] {
        let (result, mut after) = merged(&backup, &[&lost], node.wall);
        assert_eq!(result.lost, after_backup);
        assert_eq!(after.sum(0, Resolution::Weeks), (0, 360, true));
    }

    // The file was lost before the backup of another replica was made.
    let mut emptied = Keeper::new();
    emptied.history.lost_file();
    record(&mut emptied, 0..1, State::Up, 0);
    assert_eq!(merged(&backup, &[&emptied.file], node.wall).0.lost, None);
    let (result, _) = merged(&emptied.file, &[&emptied.file], node.wall);
    assert_eq!(result.lost, Some((Wall(0), Wall(BEGIN))));
}

#[test]
fn a_merge_fails_if_the_new_file_does_not_fit() {
    let (backup, node) = backup_and_node();
    let new = File::default();
    new.content().limit = Some(8_192);
    let existing: Box<dyn Pages> = Box::new(node.file);
    let result = merge(Box::new(new), Box::new(backup), vec![existing], node.wall);
    assert_eq!(result, Err(Broken));
}

#[test]
fn the_time_between_a_backup_and_a_file_that_began_later_counts_as_downtime_of_the_node() {
    let (backup, _) = backup_and_node();
    let mut fresh = Keeper::new().restarted(DAY);
    record(&mut fresh, 0..1, State::Up, 60);
    let (_, mut after) = merged(&backup, &[&fresh.file], fresh.wall);
    assert_eq!(after.sum(0, Resolution::Days), (60, 360, false));
    let last_run = after.history.totals().last_run;
    assert_eq!(last_run.map(|it| it.until), Some(Wall(BEGIN + 360_000)));
}
