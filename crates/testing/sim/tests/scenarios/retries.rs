//! Tests of `retry_interval`, judged by the checks that targets receive and by alerts.

use base::{Duration, Time};
use sim::{Invariant, Probe, Response, Run};

use crate::script::{alerts, holds, received, violated};

const WEB: &str = "target web interval=60s retry=5s timeout=2s";
/// When `web` begins to fail, in seconds.
const FAILS_AT: f64 = 200.0;

fn seconds(at: Time) -> f64 {
    at.since(Time::ZERO).as_secs_f64()
}

/// The checks of the first target, without votes.
fn checks(run: &Run) -> Vec<Probe> {
    let probes = run.record.probes[0].iter();
    probes.filter(|probe| !probe.is_vote).copied().collect()
}

fn failed_checks(run: &Run) -> Vec<Probe> {
    let mut checks = checks(run);
    checks.retain(|check| check.response != Response::Good);
    checks
}

/// The times between consecutive checks, to the nearest second.
fn seconds_between(checks: &[Probe]) -> Vec<u64> {
    let between = checks.windows(2).map(|pair| pair[1].at.since(pair[0].at));
    between
        .map(|span| span.as_secs_f64().round() as u64)
        .collect()
}

/// A scenario in which `web` fails for good in the way that `action` names.
fn outage(nodes: u32, action: &str) -> String {
    format!(
        "end 500s\nnode n count={nodes}\n{WEB}\nsink pager keyed=true\n{FAILS_AT}s.. {action} web\n"
    )
}

/// The second of the only alert about `web`.
#[track_caller]
fn only_alert(run: &Run) -> f64 {
    let [(at, true)] = alerts(run, "web")[..] else {
        panic!("{:?}", alerts(run, "web"));
    };
    at as f64
}

#[test]
fn a_target_is_retried_until_it_is_down_and_again_until_it_is_up() {
    for nodes in [1, 3] {
        let run = holds(&format!(
            "end 600s\nnode n count={nodes}\n{WEB}\nsink hook\n200s..380s refuse web"
        ));
        let mut checks = checks(&run);
        checks.retain(|check| seconds(check.at) >= FAILS_AT);
        assert_eq!(seconds_between(&checks[..9]), [5, 5, 50, 60, 60, 5, 55, 60]);
    }
}

#[test]
fn a_timeout_above_the_retry_interval_delays_the_retry() {
    let run = holds(&outage(3, "hang").replace("timeout=2s", "timeout=12s"));
    assert_eq!(seconds_between(&failed_checks(&run)[..4]), [17, 17, 26]);
}

/// Interrupts the owner `delay` seconds after the start of its `nth` failed check. Asserts that the
/// alert does not wait for the next scheduled check.
#[track_caller]
fn assert_retries_survive_the_owner(scenario: &str, nth: usize, delay: f64) {
    let failed = failed_checks(&holds(scenario));
    let next_scheduled = seconds(failed[0].at) + 60.0;
    let at = seconds(failed[nth].at) + delay;
    let owner = failed[nth].node + 1;

    for interruption in [".. kill", " kill", ".. stop", " stop"] {
        let step = format!("{at}s{interruption} n{owner}");
        let alerted = only_alert(&holds(&format!("{scenario}{step}")));
        assert!(alerted < next_scheduled - 15.0, "{step}: {alerted}");
    }
}

#[test]
fn retries_continue_if_the_owner_exits_between_two_of_them() {
    assert_retries_survive_the_owner(&outage(3, "refuse"), 1, 2.5);
}

#[test]
fn retries_continue_if_the_owner_exits_right_after_the_first_failure() {
    assert_retries_survive_the_owner(&outage(3, "refuse"), 0, 0.1);
}

#[test]
fn the_verdict_does_not_wait_for_the_schedule_if_the_owner_exits_during_the_votes() {
    assert_retries_survive_the_owner(&outage(3, "hang"), 2, 3.5);
}

/// A scenario in which `n2` returns and takes over about half of the targets, shortly before they
/// fail. `n1` is still handing them over then.
fn failure_during_handover(fails_until: &str) -> String {
    format!(
        "end 400s\nnode n count=2\n{WEB} count=20\nsink hook\n\
         100s..190s stop n2\n200s..{fails_until} refuse web*\n"
    )
}

/// The first target that `n2` retries in that scenario, and the second of its first failed check.
fn first_retry_during_handover() -> (usize, f64) {
    let run = holds(&failure_during_handover(""));
    let (target, first_failure) = (0..20)
        .filter_map(|target| Some((target, first_retried_by(&run, target, 1)?)))
        .min_by_key(|(_, at)| *at)
        .expect("n2 has retried a target");

    assert!(seconds(first_failure) < 235.0, "{first_failure:?}");
    (target, seconds(first_failure))
}

/// How many checks of `target` have started between two seconds.
fn checks_between(run: &Run, target: usize, from: f64, until: f64) -> usize {
    let probes = run.record.probes[target].iter();
    probes
        .filter(|probe| !probe.is_vote && (from..until).contains(&seconds(probe.at)))
        .count()
}

#[test]
fn a_former_owner_that_takes_a_target_back_counts_a_failed_retry_of_the_other_node() {
    let (target, failed_at) = first_retry_during_handover();
    let exits_at = failed_at + 7.5;
    let scenario = failure_during_handover("");

    let run = holds(&format!("{scenario}{exits_at}s.. kill n2"));
    assert_eq!(checks_between(&run, target, exits_at, failed_at + 59.0), 1);
}

#[test]
fn a_former_owner_that_takes_a_target_back_does_not_continue_after_a_passed_retry() {
    let (target, failed_at) = first_retry_during_handover();
    let exits_at = failed_at + 7.5;
    let scenario = failure_during_handover(&format!("{}s", failed_at + 2.0));

    let run = holds(&format!("{scenario}{exits_at}s.. kill n2"));
    assert_eq!(checks_between(&run, target, exits_at, failed_at + 59.0), 0);
}

/// When `node` first saw `target` fail, if it has retried that check.
fn first_retried_by(run: &Run, target: usize, node: u16) -> Option<Time> {
    let mut failed = run.record.probes[target]
        .iter()
        .filter(|probe| probe.node == node && !probe.is_vote && probe.response != Response::Good);
    let first = failed.next()?.at;
    let second = failed.next()?.at;
    (second.since(first) < Duration::from_secs(10)).then_some(first)
}

#[test]
fn a_standalone_node_continues_its_retries_after_a_restart() {
    let scenario = outage(1, "refuse");
    let first_failure = seconds(failed_checks(&holds(&scenario))[0].at);
    for action in ["kill", "stop"] {
        let run = holds(&format!("{scenario}{}s {action} n1", first_failure + 7.5));
        assert!(only_alert(&run) < first_failure + 30.0, "{action}");
    }
}

#[test]
fn an_outvoted_owner_retries_only_twice_in_an_interval() {
    let owner = failed_checks(&holds(&outage(3, "refuse")))[0].node + 1;
    let run = holds(&format!(
        "end 800s\nnode n count=3\n{WEB}\nsink hook\n200s.. refuse web by=n{owner}"
    ));
    assert_eq!(alerts(&run, "web"), []);

    let between = seconds_between(&failed_checks(&run));
    assert_eq!(between[..8], [5, 5, 50, 5, 5, 50, 5, 5]);

    // After three lost votes, another node takes the target over.
    assert!(between[8..].iter().all(|gap| *gap >= 50), "{between:?}");
}

#[test]
fn an_uplink_that_is_lost_for_just_over_the_tolerated_failure_causes_no_page() {
    for nodes in [1, 3] {
        for resets in [false, true] {
            for length in [11, 13, 16, 20] {
                let run = holds(&format!(
                    "end 400s
                    site home resets={resets}
                    node n count={nodes} site=home
                    {WEB} count=60
                    sink hook
                    200s..{}s offline home",
                    200 + length
                ));
                assert_eq!(alerts(&run, "web"), [], "{nodes} {resets} {length}");
            }
        }
    }
}

#[test]
fn a_mass_outage_gives_one_alert_per_target_within_an_interval_and_the_retries() {
    let run = holds(&format!(
        "end 330s\ndetail api\nnode n count=3\n{WEB} count=600\nsink hook\n200s.. refuse web*"
    ));
    let alerts = alerts(&run, "web");
    assert_eq!(alerts.len(), 600);
    assert!(alerts.iter().all(|(at, _)| *at < 300), "{alerts:?}");

    for probes in &run.record.probes {
        let mut failed = probes.clone();
        failed.retain(|probe| !probe.is_vote && probe.response != Response::Good);
        assert_eq!(seconds_between(&failed[..4]), [5, 5, 50]);
    }
}

#[test]
fn the_first_failed_check_and_the_downtime_are_right_also_after_a_takeover() {
    let scenario = format!("end 700s\nnode n count=3\n{WEB}\nsink hook\n200s..380s refuse web\n");
    let first = failed_checks(&holds(&scenario))[0];
    let takeover = format!("{}s.. kill n{}", seconds(first.at) + 7.5, first.node + 1);
    let survivor = (usize::from(first.node) + 1) % 3;

    for fault in ["", &takeover] {
        let run = holds(&format!("{scenario}{fault}"));
        let alert = received(&run.record, "web").next().unwrap();
        let reported = seconds(alert.first_failure.unwrap());
        assert!(
            (reported - seconds(first.at)).abs() < 0.5,
            "{fault}: {reported}"
        );

        // The target is down from its third failed check until its second passed one.
        let went_down = failed_checks(&run)[2].at;
        let mut passes = checks(&run);
        passes.retain(|check| check.at > went_down && check.response == Response::Good);
        let expected = passes[1].at.since(went_down);

        let uptime = run.record.nodes[survivor].uptime[&0];
        let error = uptime.down.abs_diff(expected);
        assert!(
            error < Duration::from_secs(2),
            "{fault}: {uptime:?}, not {expected:?}"
        );
        assert!(!uptime.is_partial, "{fault}");
    }
}

#[test]
fn a_node_that_ignores_the_setting_is_late() {
    let scenario = "end 1500s\nnode n\nsink hook\n400s..1150s refuse web\ntarget web interval=120s";
    let ignoring = holds(scenario);
    let retrying = holds(&format!("{scenario} retry=5s"));

    let found = violated(&retrying, |record| *record = ignoring.record);
    for invariant in [Invariant::TimelyState, Invariant::TimelyAlert] {
        assert!(found.contains(&invariant), "{found:?}");
    }
}

#[test]
fn a_needless_an_early_and_an_overlapping_retry_are_violations() {
    let run = holds(&outage(3, "hang").replace("end 500s", "end 700s"));
    let failed = failed_checks(&run);
    let last_pass = *checks(&run)
        .iter()
        .rfind(|check| check.at < failed[0].at)
        .unwrap();

    let cases = [
        ("healthy", last_pass, 5),
        ("down", failed[4], 7),
        ("beyond fall", failed[2], 7),
        ("early", failed[0], 5),
        ("overlapping", failed[0], 1),
    ];
    for (case, previous, delay) in cases {
        let found = violated(&run, |record| {
            let at = previous.at + Duration::from_secs(delay);
            record.probes[0].push(Probe { at, ..previous });
            record.probes[0].sort_by_key(|probe| probe.at);
        });
        assert!(found.contains(&Invariant::NoBurst), "{case}");
    }
}

#[test]
fn a_restart_between_two_retries_does_not_shorten_the_tolerated_failure() {
    for nodes in [1, 3] {
        let cluster = format!(
            "end 500s\nnode n count={nodes}\ntarget web interval=60s retry=20s\nsink pager keyed=true\n"
        );
        let lasting = holds(&format!("{cluster}{FAILS_AT}s.. refuse web"));
        let first = failed_checks(&lasting)[0];
        let began = seconds(first.at);

        // The failure ends just before the third check would take the target down.
        let run = holds(&format!(
            "{cluster}{:.1}s..{:.1}s refuse web\n{:.1}s..{:.1}s stop n{}",
            began - 1.0,
            began + 38.0,
            began + 2.0,
            began + 4.0,
            first.node + 1
        ));
        assert_eq!(failed_checks(&run).len(), 2, "{nodes} nodes");
        assert_eq!(alerts(&run, "web"), [], "{nodes} nodes");
    }
}
