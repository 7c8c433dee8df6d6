//! What readers of events hear over restarts, and of targets that go while they are down.

use super::*;

type Told = crate::input::Event;

/// Where a reader stands who has read all that a host told at its last start.
fn past(scene: &Scene, at: usize) -> (Origin, &[Told]) {
    let (origin, events) = scene.hosts[at].past.last().expect("it has begun");
    (*origin, events)
}

fn in_words(events: &[Told], name: &str) -> Vec<(u64, String)> {
    let of_name = events.iter().filter(|event| &*event.target == name);
    let words = |event: &Told| {
        let t = &event.transition;
        (t.seq, format!("{} {}", t.number, t.to.name()))
    };
    of_name.map(words).collect()
}

/// Numbers must not begin anew: a reader would take what it has seen for new, or miss what is.
#[test]
fn events_keep_their_numbers_over_restarts_and_new_ones_follow_them() {
    let mut scene = Scene::new(3, 3);
    scene.run(10);
    for round in 0..3 {
        scene.everybody_sees("t1", [REFUSED, Finding::Passed][round % 2]);
        scene.run(6);
        scene.kill(0);
        scene.boot(0);
        scene.run(8);
    }
    scene.kill(0);
    scene.boot(0);
    let lives: Vec<_> = scene.hosts[0].past.iter().collect();
    assert!(lives.iter().all(|(origin, _)| *origin == lives[0].0));
    for two in lives.windows(2) {
        let (before, after) = (in_words(&two[0].1, "t1"), in_words(&two[1].1, "t1"));
        assert_eq!(before[..], after[..before.len()]);
    }
    let (_, events) = past(&scene, 0);
    let words = in_words(events, "t1");
    let states: Vec<&str> = words.iter().map(|(_, words)| &**words).collect();
    assert_eq!(states, ["1 up", "2 down", "3 up", "4 down"]);
    let numbers: Vec<u64> = events.iter().map(|event| event.transition.seq).collect();
    assert!(numbers.is_sorted_by(|a, b| a < b), "{numbers:?}");
}

/// What happened while it was down has not been told: it comes after the restart, as news.
#[test]
fn what_others_wrote_meanwhile_is_news_after_the_restart() {
    let mut scene = Scene::new(3, 3);
    scene.run(10);
    scene.kill(0);
    scene.everybody_sees("t1", REFUSED);
    scene.run(15);
    scene.hosts[0].events.clear();
    scene.boot(0);
    assert_eq!(in_words(past(&scene, 0).1, "t1").len(), 1);
    scene.run(10);
    assert_eq!(scene.hosts[0].events, ["t1 2 down"]);
}

/// A node of an early release has a number on its disk that says nothing of
/// what was told among others.
#[test]
fn a_life_whose_events_are_not_on_disk_is_not_gone_on_with() {
    let mut scene = Scene::new(2, 3);
    scene.run(10);
    scene.kill(0);
    let disk = scene.disk(0).content_mut();
    disk.retain(|key, _| !matches!(Key::from_bytes(key), Some(Key::Event(_))));
    let old = Version {
        origin: Origin(42),
        seq: 100,
    };
    disk.insert(
        Key::Origin.to_bytes(),
        crate::record::with_version(old, false),
    );
    scene.boot(0);
    let (origin, events) = past(&scene, 0);
    assert_ne!(origin, Origin(42));
    assert_eq!(in_words(events, "t1").len(), 1, "the statuses know of it");
}

#[test]
fn a_target_that_is_deleted_or_renamed_while_it_is_down_closes_its_outage_on_every_node() {
    let mut scene = Scene::new(3, 4);
    scene.run(8);
    scene.give(0, Input::Put(Request(7), target("new", 2)));
    scene.run(3);
    scene.everybody_sees("new", REFUSED);
    scene.everybody_sees("t1", REFUSED);
    scene.run(6);
    scene.give(1, Input::Delete(Request(8), "new".into()));
    let mut file = scene.file.clone();
    file[1] = target("renamed", 2);
    // One that was up closes nothing.
    file.remove(3);
    scene.give(2, Input::Load(file.into()));
    scene.run(5);
    for at in 0..3 {
        let last = |name: &str| {
            let mut events = scene.hosts[at].events.iter();
            events.rfind(|event| event.starts_with(name)).cloned()
        };
        assert_eq!(last("new ").as_deref(), Some("new 3 paused"), "n{at}");
        assert_eq!(last("t1 ").as_deref(), Some("t1 3 paused"), "n{at}");
        assert_eq!(last("t3 ").as_deref(), Some("t3 1 up"), "n{at}");
        let closed = scene.hosts[at].events.iter();
        let closed = closed.filter(|event| event.ends_with("paused"));
        assert_eq!(closed.count(), 2, "n{at}");
    }
}

#[test]
fn a_wrong_clock_on_one_node_deletes_no_event() {
    for (nodes, days) in [(1, 3_650), (1, -400), (3, 3_650), (3, -400)] {
        let mut scene = Scene::new(nodes, 3);
        scene.run(10);
        for (skew_ms, finding) in [(days * 86_400_000, REFUSED), (0, Finding::Passed)] {
            scene.hosts[0].skew_ms = skew_ms;
            scene.run(5);
            scene.kill(0);
            scene.boot(0);
            scene.everybody_sees("t1", finding);
            scene.run(20);
        }
        for at in 0..nodes {
            scene.kill(at);
            scene.boot(at);
            let events = in_words(past(&scene, at).1, "t1");
            let states: Vec<&str> = events.iter().map(|(_, state)| &**state).collect();
            assert_eq!(
                states,
                ["1 up", "2 down", "3 up"],
                "node {at} of {nodes}, {days} days"
            );
        }
    }
}
