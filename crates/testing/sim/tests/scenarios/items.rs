//! Sinks, maintenance windows and other items from the API. Each checker is also given a record that is wrong.

use base::Time;
use sim::scenario::Action;
use sim::{Invariant, Record, Series, generators};

use crate::script::{holds, violated};

const CLUSTER: &str = "detail api\nnode n count=3\ntarget web count=2\nsink hook\n";

const fn at(seconds: u64) -> Time {
    Time(seconds * 1_000_000)
}

/// The alerts that a sink received, as the name of the target and whether it has recovered.
fn alerts(record: &Record, sink: usize) -> Vec<(&str, bool)> {
    let requests = record.notifications.iter().filter(|it| it.sink == sink);
    let alerts = requests.flat_map(|it| &it.alerts);
    alerts.map(|it| (&*it.name, it.end.is_some())).collect()
}

/// Makes a node show `version` of the first item from `from` on.
fn show(record: &mut Record, node: usize, from: Time, version: Option<usize>) {
    let mut series = Series::default();
    let before = record.nodes[node].items[0].changes().iter();
    before
        .filter(|it| it.0 < from)
        .for_each(|it| series.set(it.0, it.1));
    series.set(from, version);
    record.nodes[node].items[0] = series;
}

#[test]
fn items_survive_their_node_and_a_restart_and_a_deletion_is_final() {
    let run = holds(&format!(
        "{CLUSTER}end 220s
        5s put-item token by=n1
        20s..25s wipe n1
        60s put-item token by=n2
        70s..72s kill *
        110s..130s partition n3
        115s delete-item token by=n1"
    ));
    for node in &run.record.nodes {
        let shown = [50, 100, 200].map(|it| node.items[0].at(at(it)).copied().flatten());
        assert_eq!(shown, [Some(0), Some(2), None]);
    }
    let on_all = |from, version| {
        violated(&run, |record| {
            (0..3).for_each(|node| show(record, node, at(from), version))
        })
    };
    // Lost, replaced by an older version, and back after its deletion.
    for (from, version) in [(100, None), (100, Some(0)), (200, Some(2))] {
        assert_eq!(on_all(from, version), [Invariant::OperatorOwnsItems]);
    }
}

#[test]
fn concurrent_writes_of_an_item_converge() {
    let steps = "10s..30s partition n3\n15s put-item token by=n1\n16s put-item token by=n3";
    let run = holds(&format!("{CLUSTER}end 80s\n{steps}"));
    let winner = run.record.nodes[0].items[0].last().copied().flatten();
    let loser = winner.map(|it| 3 - it);
    let found = violated(&run, |record| show(record, 2, at(31), loser));
    assert_eq!(found, [Invariant::Convergence]);
}

#[test]
fn a_sink_from_the_api_is_notified_until_it_is_replaced_or_deleted() {
    let run = holds(&format!(
        "{CLUSTER}end 300s\nsink chat api=true
        5s put-sink chat
        20s..130s refuse web1
        40s..42s kill *
        160s put-sink chat targets=web2
        170s..190s refuse web2
        210s delete-sink chat
        220s..240s refuse web1"
    ));
    assert_eq!(alerts(&run.record, 1), [("web1", false), ("web1", true)]);
    assert_eq!(alerts(&run.record, 0).len(), 6);
    let silent = violated(&run, |record| {
        record.notifications.retain(|it| it.sink == 0)
    });
    assert!(silent.contains(&Invariant::NoSilence), "{silent:?}");
    for (from, until) in [(170, 210), (220, 300)] {
        let found = violated(&run, |record| {
            let requests = record.notifications.iter_mut();
            requests
                .filter(|it| (at(from)..at(until)).contains(&it.at))
                .for_each(|it| it.sink = 1);
        });
        assert!(found.contains(&Invariant::AlertsAreRouted), "{found:?}");
    }
}

#[test]
fn a_window_from_the_api_suppresses_alerts_until_it_closes_or_is_deleted() {
    for (steps, closes) in [
        ("5s..120s put-window work targets=web1 delay=10s", 120),
        (
            "5s..999s put-window work targets=web1\n110s delete-window work",
            110,
        ),
        (
            "5s..999s put-window work targets=web1\n110s..999s put-window work targets=web2",
            110,
        ),
    ] {
        let faults = "20s.. refuse web1\n40s..42s kill *";
        let run = holds(&format!("{CLUSTER}end 220s\n{faults}\n{steps}"));
        assert_eq!(alerts(&run.record, 0), [("web1", false)]);
        assert!(run.record.notifications[0].at > at(closes - 1));
        let early = violated(&run, |record| record.notifications[0].at = at(90));
        assert!(early.contains(&Invariant::AlertsAreRouted), "{early:?}");
        let silent = violated(&run, |record| record.notifications.clear());
        assert!(silent.contains(&Invariant::NoSilence), "{silent:?}");
    }
}

#[test]
fn every_generator_writes_and_deletes_every_kind_of_item() {
    use Action::{DeleteItem, DeleteSink, DeleteWindow, PutItem, PutSink, PutWindow};
    for (name, generator) in generators::ALL {
        let steps = Vec::from_iter((0..100).flat_map(|seed| generator(seed).steps));
        for action in [
            PutSink,
            PutWindow,
            PutItem,
            DeleteSink,
            DeleteWindow,
            DeleteItem,
        ] {
            assert!(
                steps.iter().any(|it| it.action == action),
                "{name}: {action:?}"
            );
        }
    }
}
