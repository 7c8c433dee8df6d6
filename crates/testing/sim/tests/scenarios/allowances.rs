//! A fault excuses a wrong result only for the nodes and the time that it affects.

use base::{Duration, Time};
use sim::{Invariant, Record};

use crate::script::{holds, violated};

/// The nodes n1 to n3 have good links, and only they check `web`. The link of n4 is congested for a while.
const CONGESTED: &str = "end 300s
    site home
    node n count=3 zone=core
    node n4 site=home zone=edge
    target web from=core
    sink hook
    20s.. refuse web
    150s..250s congest home permille=700";

/// Repeats the first notification at 200 s, as an alert with this `alertname` and name.
fn repeat(record: &mut Record, alertname: &'static str, name: &str) {
    let mut request = record.notifications[0].clone();
    request.at = Time::ZERO + Duration::from_secs(200);
    (request.alerts[0].alertname, request.alerts[0].name) = (alertname, name.into());
    record.notifications.push(request);
    record.notifications.sort_by_key(|it| it.at);
}

#[test]
fn a_congested_link_excuses_no_false_or_repeated_alert_of_other_nodes() {
    let mut run = holds(CONGESTED);
    run.record.notifications.truncate(1);
    run.record.notifications[0].node = 0;
    let found = |alertname, name| violated(&run, |it| repeat(it, alertname, name));
    assert!(!found("NodeDown", "n4").contains(&Invariant::NoFalsePage));
    assert!(found("NodeDown", "n2").contains(&Invariant::NoFalsePage));
    assert!(found("TargetDown", "web").contains(&Invariant::NoDuplicate));
}

#[test]
fn votes_are_still_required_after_a_node_is_forgotten() {
    let run = holds(
        "end 150s
        node n count=4
        target web
        sink hook
        10s.. kill n4
        40s forget n4
        100s.. refuse web",
    );
    let found = violated(&run, |it| it.probes[0].retain(|it| !it.is_vote));
    assert!(found.contains(&Invariant::NoFalseDown), "{found:?}");
}
