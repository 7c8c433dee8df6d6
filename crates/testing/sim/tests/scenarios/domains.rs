//! Tests `domain` targets in a cluster while their registry or registrar fails.

use base::{Duration, Time};
use sim::{Invariant, Run, State};

use crate::script::{received, simulate};

/// The other targets share their owners' watermarks with the domains.
const CLUSTER: &str = "detail api\nnode n count=3\nsink hook\n\
    target shop count=6 domain=true interval=10s\ntarget web count=6 interval=10s";

/// These invariants assume that a target which does not fail gives every check a result.
const NEED_RESULTS: [Invariant; 6] = [
    Invariant::NoneUnchecked,
    Invariant::NoBurst,
    Invariant::TimelyState,
    Invariant::NoFalseStale,
    Invariant::HonestAge,
    Invariant::NoInventedTransition,
];

/// Runs a scenario, and asserts that every invariant holds, except for [`NEED_RESULTS`] for domains.
#[track_caller]
fn holds(text: &str) -> Run {
    let run = simulate(text);
    let is_domain = |target: usize| run.env.targets[target].name.starts_with("shop");
    let violations = (run.violations.iter())
        .filter(|it| !NEED_RESULTS.contains(&it.invariant) || !it.target.is_some_and(is_domain));
    let violations = Vec::from_iter(violations);
    assert!(violations.is_empty(), "{text}\n{violations:?}");
    run
}

/// Whether each running node shows the targets with this prefix as up, by target.
fn shown_up(run: &Run, prefix: &str, second: u64) -> Vec<Vec<bool>> {
    let at = Time::ZERO + Duration::from_secs(second);
    let shown = |target| {
        let nodes = run.record.nodes.iter().filter(|it| it.boot(at).is_some());
        let statuses = nodes.filter_map(|it| it.status(target, at));
        Vec::from_iter(statuses.map(|it| it.state == State::Up && !it.is_stale))
    };
    let targets = run.env.targets.iter().enumerate();
    let targets = targets.filter(|(_, it)| it.name.starts_with(prefix));
    targets.map(|(target, _)| shown(target)).collect()
}

#[track_caller]
fn assert_all(run: &Run, prefix: &str, mut seconds: impl Iterator<Item = u64>, is_up: bool) {
    let differs = |second: &u64| shown_up(run, prefix, *second).concat().contains(&!is_up);
    let first = seconds.find(differs);
    let found = first.map(|second| (second, shown_up(run, prefix, second)));
    assert_eq!(found, None, "{prefix}");
}

#[test]
fn no_node_shows_a_domain_as_up_while_its_restarted_owner_has_no_record() {
    for fault in ["registry-down", "registry-busy"] {
        let run = holds(&format!(
            "end 360s\n{CLUSTER}\n50s..300s {fault} shop*\n60s..61s kill *"
        ));
        assert_all(&run, "shop", 30..60, true);
        assert_all(&run, "shop", 95..300, false);
        assert_all(&run, "shop", 340..360, true);
        assert_all(&run, "web", 95..360, true);
        assert_eq!(received(&run.record, "").count(), 0, "{fault}");
    }
}

#[test]
fn all_nodes_agree_after_one_of_them_restarts_during_an_outage_of_the_registry() {
    let run = holds(&format!(
        "end 120s\n{CLUSTER}\n50s.. registry-down shop*\n60s..61s kill n1"
    ));
    let shown = shown_up(&run, "shop", 100);
    assert!(shown.contains(&vec![false; 3]), "{shown:?}");
    assert!(shown.contains(&vec![true; 3]), "{shown:?}");
    assert!(shown.iter().all(|it| it[..] == [it[0]; 3]), "{shown:?}");
}

#[test]
fn a_short_queue_after_a_restart_changes_no_status() {
    let run = holds(&format!(
        "end 120s\n{CLUSTER}\n50s..68s registry-busy shop*\n60s..61s kill n1"
    ));
    assert_all(&run, "shop", 70..120, true);
    let mut events = run.record.nodes.iter().flat_map(|it| &it.events);
    assert!(events.all(|it| it.to == Some(State::Up)));
}

#[test]
fn a_node_without_an_uplink_does_not_overwrite_the_status_of_the_domains_of_others() {
    let run = holds(&format!(
        "end 200s\nsite home\nnode laptop site=home\n{CLUSTER}\n60s..140s offline home"
    ));
    let mut events = run.record.nodes.iter().flat_map(|it| &it.events);
    assert!(events.all(|it| it.to == Some(State::Up)));
}

#[test]
fn outages_restarts_and_a_takeover_leave_one_warning_and_one_recovery_on_renewal() {
    for seed in 0..3 {
        let run = holds(&format!(
            "end 560s\nseed {seed}\n{CLUSTER}\n0s..480s expiring shop*\n\
             60s..360s registry-down shop*\n80s..82s kill n1\n200s..400s kill n2\n\
             360s..500s registrar-down shop*\n440s..442s kill n3"
        ));
        for target in run
            .env
            .targets
            .iter()
            .filter(|it| it.name.starts_with("shop"))
        {
            let alerts = received(&run.record, &target.name).map(|it| (it.alertname, it.end));
            let expected = [None, Some("recovered")].map(|end| ("DomainEndsSoon", end));
            assert_eq!(Vec::from_iter(alerts), expected, "seed {seed}");
        }
        let renewed = Time::ZERO + Duration::from_secs(500);
        let early = run.record.notifications.iter().filter(|it| it.at < renewed);
        let mut early = early.flat_map(|it| &it.alerts);
        assert!(early.all(|it| it.end.is_none() || !it.name.starts_with("shop")));
        let mut events = run.record.nodes.iter().flat_map(|it| &it.events);
        assert!(!events.any(|it| it.to.is_some_and(State::is_outage)));
        assert_eq!(received(&run.record, "web").count(), 0, "seed {seed}");
        assert_all(&run, "shop", 540..560, true);
    }
}
