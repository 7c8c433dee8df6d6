//! Bulk changes, mass outages and overload.

use base::{Duration, Time};
use sim::{Run, State};

use crate::script::{holds, parse, received, simulate};

const SECOND: Duration = Duration::from_secs(1);

/// The longest time between two scheduled checks of any target, counted from `from` to the end.
fn longest_gap(run: &Run, from: Time) -> Duration {
    let of_target = run.record.probes.iter().map(|probes| {
        let checks = probes.iter().filter(|it| !it.is_vote && it.at > from);
        let mut times = Vec::from_iter(checks.map(|it| it.at));
        times.insert(0, from);
        times.push(run.env.end());
        times.windows(2).map(|it| it[1].since(it[0])).max()
    });
    of_target.flatten().max().expect("there are targets")
}

fn deaths(run: &Run) -> Vec<(Time, usize)> {
    let nodes = run.record.nodes.iter();
    nodes.flat_map(|it| it.deaths.clone()).collect()
}

#[test]
fn a_mass_outage_causes_as_many_alerts_as_there_are_failing_targets() {
    let run = holds(
        "end 60s\ndetail api\nnode n count=3\nsink hook\n\
         target web count=1000 interval=4s timeout=1s fall=4\n\
         target bad count=2000 interval=4s timeout=1s fall=4\n20s.. refuse bad*",
    );
    let alerts = received(&run.record, "");
    let states = Vec::from_iter(alerts.map(|it| it.state));
    assert_eq!(states, [State::Down; 2_000]);
}

#[test]
fn an_overloaded_node_checks_every_target_at_least_once_in_two_intervals() {
    // 60 checks are due per second. Each takes 0.5 s and 20 run at once, so the node can complete only 40.
    let run = simulate(
        "end 220s\ndetail api\nnode n1 concurrency=20\nsink hook\n\
             target t count=300 interval=5s timeout=0.5s fall=1 local=true\n\
             target new count=20 interval=5s timeout=0.5s api=true\n\
             0s..120s hang t*\n20s put new*",
    );
    let gap = longest_gap(&run, Time::ZERO + SECOND * 25);
    assert!(gap <= SECOND * 10, "{gap:?}");
    let alerts = received(&run.record, "");
    let warnings = alerts.filter(|it| it.alertname == "NodeOverloaded");
    let ends = Vec::from_iter(warnings.map(|it| it.end));
    assert_eq!(ends, [None, Some("recovered")]);
}

#[test]
fn the_nodes_of_a_new_cluster_share_the_first_checks() {
    let text = "end 40s\nnode n1\nnode n2 slowness=4\nnode n3 slowness=4\n\
         target web count=20000 interval=20s";
    let run = simulate(text);
    let mut first_checks = [0; 3];
    for probes in &run.record.probes {
        first_checks[usize::from(probes[0].node)] += 1;
    }
    let is_fair = |count: &i32| (6_300..7_000).contains(count);
    assert!(first_checks.iter().all(is_fair), "{first_checks:?}");
}

/// Runs a scenario in which n1 needs about `seconds` to load a file that is reloaded at 20 s.
fn slow_reload(seconds: u32) -> Run {
    let slowness = seconds * 1_000 / 15;
    let text = format!(
        "seed 0\nend 70s\ndetail api\nnode n1 slowness={slowness}\nnode n2\nnode n3\n\
         target web count=3\ntarget big count=1000 interval=86400s edition=1\n\
         20s reload n1 targets=web*,big* edition=1"
    );
    simulate(&text)
}

#[test]
fn a_busy_node_is_not_declared_dead_but_a_stuck_one_is() {
    let busy = slow_reload(10);
    assert!(busy.record.nodes[0].longest_turn > SECOND * 8);
    assert_eq!(deaths(&busy), []);
    let stuck = deaths(&slow_reload(45));
    let limits = Time::ZERO + SECOND * 50..Time::ZERO + SECOND * 60;
    assert!(
        matches!(stuck[..], [(at, 0), ..] if limits.contains(&at)),
        "{stuck:?}"
    );
}

#[test]
fn no_event_loop_turn_takes_100_ms_during_a_large_reload() {
    for nodes in [1, 2] {
        let text = format!(
            "end 50s\ndetail minimal\nnode n count={nodes}\ntarget web\n\
             target big count=16000 interval=86400s edition=1\n\
             20s reload n1 targets=web,big* edition=1\n35s reload n1 targets=web edition=1"
        );
        let mut cluster = sim::Cluster::new(&parse(&text));
        for (second, count) in [(19, 1), (34, 16_001), (49, 1)] {
            cluster.run_until(Time::ZERO + SECOND * second);
            assert!(cluster.views().all(|(_, view, _)| view.len() == count));
            let longest = cluster.take_longest_turn(0);
            assert!(
                longest < SECOND / 10,
                "{nodes} nodes, {second} s: {longest:?}"
            );
        }
    }
}

#[test]
fn the_longest_turn_of_a_takeover_less_than_doubles_with_eight_times_as_many_targets() {
    let longest = |count: u32| {
        let text = format!(
            "end 40s\ndetail api\nnode n count=2\ntarget t count={count} interval=86400s\n\
             25s.. kill n2"
        );
        let mut cluster = sim::Cluster::new(&parse(&text));
        cluster.run_until(Time::ZERO + SECOND * 24);
        cluster.take_longest_turn(0);
        cluster.run_until(Time::ZERO + SECOND * 40);
        cluster.take_longest_turn(0)
    };
    let (few, many) = (longest(2_000), longest(16_000));
    assert!(many < few * 2, "{few:?} and {many:?}");
}

#[test]
fn a_node_that_is_still_applying_a_revision_resolves_no_alert_about_the_revisions_targets() {
    let run = holds(
        "seed 1\nend 95s\ndetail api\nnode n1\nnode n2\nnode n3 slowness=60\nsink hook\n\
         target old count=4 interval=10s\ntarget old count=4 interval=10s edition=1\n\
         target new count=20 interval=10s fall=1 edition=1\n\
         target big count=900 interval=86400s edition=1\n\
         target bad count=20 interval=86400s fall=1 edition=1\n\
         10s..70s kill n3\n15s.. refuse new*,bad*\n\
         20s reload n1 targets=old*,new*,big*,bad* edition=1",
    );
    let alerts = received(&run.record, "");
    let ends = alerts
        .filter(|it| it.alertname == "TargetDown")
        .map(|it| it.end);
    assert_eq!(Vec::from_iter(ends), [None; 40]);
}

#[test]
fn a_short_stall_does_not_skip_the_check_of_a_target_with_a_one_minute_interval() {
    let run = holds(
        "end 200s\ndetail api\nnode n\ntarget web count=300 interval=60s\n100s..102s stall n",
    );
    let gap = longest_gap(&run, Time::ZERO + SECOND * 60);
    assert!(gap < SECOND * 90, "{gap:?}");
}

#[test]
fn a_joining_node_causes_no_alert_about_overdue_checks() {
    let text = "end 290s\ndetail minimal\nnode n count=3\nnode new\n\
                target web count=2000 interval=60s\nsink hook\n0s..260s kill new";
    let mut cluster = sim::Cluster::new(&parse(text));
    cluster.run_until(Time::ZERO + SECOND * 290);
    assert_eq!(cluster.record().notifications.len(), 0);
}
