//! How a standalone node starts from its own disk, from the disk of an earlier release, and after a crash.

use super::*;
use crate::targets::{Counters, encode_status, with_version};
use model::Status;
use model::definition::encode;

/// A status that went up and then down, with these event sequence numbers.
fn down(events: [u64; 2]) -> Status {
    let up = Status::new(Wall(5)).changed(State::Up, Wall(7), Reason::None, None, events[0]);
    up.changed(State::Down, Wall(9), Reason::Refused, None, events[1])
}

/// A disk in the format of earlier releases.
fn earlier() -> BTreeMap<Key, Vec<u8>> {
    let counters = Counters {
        successes: 1,
        ..Counters::new(State::Down)
    };
    let version = Version {
        origin: Origin(77),
        seq: 9,
    };
    BTreeMap::from([
        (Key::Origin, with_version(version, false)),
        (
            Key::Status("web".into()),
            encode_status(&down([1, 4]), &counters),
        ),
        (
            Key::Status("gone".into()),
            encode_status(&down([2, 8]), &Counters::new(State::Down)),
        ),
        (
            Key::Definition("made".into()),
            encode(&every_second("made")),
        ),
    ])
}

#[test]
fn the_disk_of_an_earlier_release_is_migrated_completely_and_once() {
    let mut disk = earlier();
    for boot in 0..3 {
        let records = disk
            .clone()
            .into_iter()
            .map(|(key, value)| Record { key, value });
        let writes =
            crate::convert_standalone_records(&Vec::from_iter(records), &"a".into(), Origin(5));
        assert_eq!(writes.is_empty(), boot > 0);
        for write in writes {
            match write {
                Write::Set(key, value) => disk.insert(key, value),
                Write::Remove(key) => disk.remove(&key),
            };
        }

        let harness = Harness::on(disk, &[every_second("web")]);
        let status = harness.row("web").status();
        assert_eq!(
            (status.state, status.since, status.transition),
            (State::Down, Wall(9), 2)
        );
        assert_eq!(harness.explain("web").successes, 1, "boot {boot}");
        assert!(harness.node.view().get("made").is_some());
        // The down target `gone` is no longer in the file. Only the first boot emits the end of its outage.
        let closed: &[&str] = if boot == 0 {
            &["gone 3 down>paused"]
        } else {
            &[]
        };
        assert_eq!(harness.events, closed);
        assert_eq!(harness.restored.0, Origin(77));
        assert!(
            harness.restored.1.starts_with(&[1, 2, 4, 8]),
            "{:?}",
            harness.restored
        );
        disk = harness.disk;
        let is_earlier = |key: &Key| matches!(key, Key::Definition(_) | Key::Alert(_));
        assert!(!disk.keys().any(is_earlier));
        assert!(!disk.contains_key(&Key::Status("gone".into())));
    }
}

/// Regression: a status was on disk but its event was not, so the event was never emitted.
#[test]
fn an_event_that_was_not_emitted_before_a_crash_is_emitted_after_the_restart() {
    let mut harness = Harness::with(&[every_second("web")]);
    harness.disk_works = false;
    harness.run_for(3 * SECOND);
    assert_eq!(harness.events, [""; 0]);
    let restarted = harness.restart(&[every_second("web")]);
    assert_eq!(restarted.events, ["web 1 unknown>up"]);
    let third = restarted.restart(&[every_second("web")]);
    assert_eq!(third.events, [""; 0]);
}

#[test]
fn a_full_event_log_regains_only_the_events_that_a_crash_lost() {
    let mut targets = many(8_300);
    let mut harness = Harness::with(&targets);
    harness.hang = true;
    // Checks complete in batches, so the dropped events have the same time as the oldest remaining one.
    for _ in 0..5 {
        harness.run_for(SECOND / 4);
        for check in std::mem::take(&mut harness.hung) {
            harness.handle(probed(check, CheckResult::Passed));
        }
    }
    harness.run_for(SECOND / 2);
    assert_eq!(harness.events.len(), targets.len());

    harness.disk_works = false;
    targets.push(paused(every_second("new")));
    harness.load(&targets);
    harness.run_for(SECOND / 2);
    assert_eq!(harness.restart(&targets).events, ["new 1 unknown>paused"]);
}

/// Each restart gives the node a new origin in the store. A node without peers needs no record of its old
/// origins, so such records must not pile up on disk.
#[test]
fn the_disk_does_not_grow_with_the_number_of_restarts() {
    let mut disk = BTreeMap::new();
    let mut sizes = Vec::new();
    for boot in 0..60 {
        let mut harness = Harness::on(disk, &[every_second("web")]);
        harness.handle(Input::Put(Request(boot), every_second("made")));
        harness.run_for(4 * SECOND);
        let is_store = |key: &&Key| matches!(key, Key::Store(_));
        sizes.push(harness.disk.keys().filter(is_store).count());
        disk = harness.disk;
    }
    assert!(sizes[59] <= sizes[29] + 2, "{sizes:?}");
}
