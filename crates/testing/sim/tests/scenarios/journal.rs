//! The incidents that nodes list. Each checker is also given a record that is wrong.

use base::Time;
use sim::Invariant::{CompleteIncidents, HonestIncidents};
use sim::{Invariant, Run, Series, StoredIncident};

use crate::script::{holds, violated};

/// An outage that outlasts a restart of all nodes, and a later loss of a disk.
fn outage() -> Run {
    holds(
        "detail api\nend 160s\nnode n count=3\ntarget web\nsink hook\nsink pager team=pay
        40s..80s error web\n60s..61s kill *\n120s wipe n1",
    )
}

/// The violated invariants if the first `nodes` nodes list the incidents after `change`.
fn after(run: &Run, nodes: usize, change: fn(&mut Vec<StoredIncident>)) -> Vec<Invariant> {
    violated(run, |record| {
        for node in &mut record.nodes[..nodes] {
            let mut all = node.incidents.last().expect("they were read").clone();
            all.values_mut().for_each(change);
            node.incidents = Series::default();
            node.incidents.set(Time::ZERO, all);
        }
    })
}

#[test]
fn an_outage_is_listed_on_all_nodes_with_its_notifications() {
    for node in &outage().record.nodes {
        let [incident] = &node.incidents.last().unwrap()[&0][..] else {
            panic!("{:?}", node.incidents);
        };
        assert_eq!(incident.ended.unwrap().1, "recovered");
        let notified = incident.notifications.iter().map(|it| (it.1, it.2));
        assert_eq!(Vec::from_iter(notified), [(0, false), (0, true)]);
    }
}

#[test]
fn a_missing_or_inexact_incident_is_detected() {
    let run = outage();
    assert_eq!(after(&run, 3, |_| {}), []);
    assert_eq!(
        after(&run, 1, |all| all[0].notifications.clear()),
        [CompleteIncidents]
    );
    let changes: [fn(&mut Vec<StoredIncident>); 5] = [
        Vec::clear,
        |all| all[0].began -= 2_000,
        |all| all[0].reasons[0].1 += 1,
        |all| all[0].ended = all[0].ended.map(|it| (it.0 + 1, it.1)),
        |all| all[0].ended = all[0].ended.map(|it| (it.0, "unknown")),
    ];
    for (nth, change) in changes.into_iter().enumerate() {
        assert!(after(&run, 3, change).contains(&CompleteIncidents), "{nth}");
    }
}

#[test]
fn an_invented_outage_or_notification_is_detected() {
    let run = outage();
    let changes: [fn(&mut Vec<StoredIncident>); 5] = [
        |all| all[0].ended = None,
        |all| all[0].notifications[0].1 = 1,
        |all| all[0].notifications[1].0 = all[0].notifications[0].0,
        |all| all[0].notifications.extend_from_within(..1),
        |all| {
            all.push(StoredIncident {
                began: all[0].began - 30_000,
                notifications: Vec::new(),
                ..all[0].clone()
            });
        },
    ];
    for (nth, change) in changes.into_iter().enumerate() {
        assert!(after(&run, 3, change).contains(&HonestIncidents), "{nth}");
    }
}

#[test]
fn an_outage_that_both_sides_of_a_partition_declare_is_one_incident() {
    for outage in ["25s..70s", "25s..110s", "25s.."] {
        let run = holds(&format!(
            "detail api\nend 150s\nnode n count=4\ntarget web count=6 confirm=1\nsink hook
            20s..90s partition n1,n2\n{outage} refuse web*"
        ));
        let all = run.record.nodes[0].incidents.last().unwrap();
        assert_eq!(
            Vec::from_iter(all.values().map(Vec::len)),
            [1; 6],
            "{all:?}"
        );
    }
}
