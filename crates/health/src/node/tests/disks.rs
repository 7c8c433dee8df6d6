//! What a node alone finds on its disk: its own, one of an earlier release, one that was cut short.

use base::Origin;

use super::*;
use crate::definition::encode;
use crate::record::{encode_status, with_version};
use crate::status::Status;
use crate::verdict::Counters;

/// Down since the second of two changes, which are numbered so among the events.
fn down(events: [u64; 2]) -> Status {
    let up = Status::new(Wall(5)).changed(State::Up, Wall(7), Reason::None, None, events[0]);
    up.changed(State::Down, Wall(9), Reason::Refused, None, events[1])
}

/// A disk as releases before this one wrote it.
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
fn the_disk_of_an_earlier_release_is_taken_over_whole_and_once() {
    let mut disk = earlier();
    for life in 0..3 {
        let mut harness = Harness::new(Config::default(), disk);
        harness.load(&[every_second("web")]);
        let web = harness.node.view().get("web").expect("it is in the file");
        let status = web.status();
        assert_eq!(
            (status.state, status.since, status.transition),
            (State::Down, Wall(9), 2)
        );
        let explanation = harness.node.explain(web.slot).expect("it is checked");
        assert_eq!(explanation.successes, 1, "life {life}");
        assert!(harness.node.view().get("made").is_some());
        // Readers go on where they were, and hear once that an outage ended with its target.
        let closed: &[&str] = if life == 0 {
            &["gone 3 down>paused"]
        } else {
            &[]
        };
        assert_eq!(harness.heard, closed);
        assert_eq!(harness.past.0, Origin(77));
        assert!(
            harness.past.1.starts_with(&[1, 2, 4, 8]),
            "{:?}",
            harness.past
        );
        disk = harness.disk;
        let is_earlier = |key: &Key| matches!(key, Key::Definition(_) | Key::Alert(_));
        assert!(!disk.keys().any(is_earlier));
        assert!(!disk.contains_key(&Key::Status("gone".into())));
    }
}

/// Broken once: a status was on disk, its event was not, and no reader ever heard of it.
#[test]
fn what_a_life_wrote_and_did_not_tell_the_next_one_tells() {
    let mut harness = Harness::fresh();
    harness.load(&[every_second("web")]);
    harness.disk_works = false;
    harness.run_for(3 * SECOND);
    assert_eq!(harness.heard, [""; 0]);
    let mut again = Harness::new(Config::default(), harness.disk);
    again.load(&[every_second("web")]);
    assert_eq!(again.heard, ["web 1 unknown>up"]);
    let mut third = Harness::new(Config::default(), again.disk);
    third.load(&[every_second("web")]);
    assert_eq!(third.heard, [""; 0]);
}

/// Broken by: origins that are closed leave a record for ever, though nobody else can know of them.
#[test]
fn a_disk_does_not_grow_with_the_number_of_its_lives() {
    let mut disk = BTreeMap::new();
    let mut sizes = Vec::new();
    for life in 0..60 {
        let mut harness = Harness::new(Config::default(), disk);
        harness.load(&[every_second("web")]);
        harness.give(Input::Put(Request(life), every_second("made")));
        harness.run_for(4 * SECOND);
        let is_store = |key: &&Key| matches!(key, Key::Store(_));
        sizes.push(harness.disk.keys().filter(is_store).count());
        disk = harness.disk;
    }
    assert!(sizes[59] <= sizes[29] + 2, "{sizes:?}");
}
