//! The simulation and the statistics of `roundsman simulate`.

use base::{Duration, Time};
use health::{Defect, Rule};
use sim::Invariant;
use sim::forecast::{Kill, Partition, Simulation, Spread};
use world::Host;

const fn at(second: u64) -> Time {
    Time(second * 1_000_000)
}

/// A quick simulation: four nodes check eight targets once per second for two minutes.
fn small(seed: u64) -> Simulation {
    Simulation {
        nodes: 4,
        targets: 8,
        span: Duration::from_secs(120),
        seed,
        interval: Duration::from_secs(1),
        timeout: Duration::from_millis(500),
        outages: Some(4),
        ..Simulation::default()
    }
}

fn kill(host: u32, from: u64, returns: Option<u64>) -> Kill {
    Kill {
        host: Host(host),
        at: at(from),
        returns: returns.map(at),
    }
}

fn partition(sides: &[&[u32]], from: u64, until: u64) -> Partition {
    let hosts = |side: &&[u32]| side.iter().copied().map(Host).collect();
    Partition {
        sides: sides.iter().map(hosts).collect(),
        from: at(from),
        until: at(until),
    }
}

fn two_against_two(from: u64, until: u64) -> Partition {
    partition(&[&[0, 1], &[2, 3]], from, until)
}

#[test]
fn the_bounds_account_for_retries_and_their_timeouts() {
    let simulation = Simulation {
        span: Duration::from_mins(10),
        interval: Duration::from_secs(60),
        retry_interval: Some(Duration::from_secs(5)),
        timeout: Duration::from_secs(2),
        ..small(1)
    };
    let forecast = simulation.run();
    assert_eq!(forecast.violations, []);
    assert_eq!(forecast.bounds.outage, Duration::from_secs(60 + 2 * 7 + 6));
    assert_eq!(forecast.bounds.retries, 3);
    assert_eq!(forecast.shown[0].count, 4);
    assert!(forecast.shown[0].max <= forecast.bounds.outage);
    assert!(forecast.recovered[0].max <= forecast.bounds.recovery);
}

#[test]
fn the_same_simulation_gives_the_same_forecast() {
    for seed in 0..3 {
        let mut simulation = small(seed);
        simulation.kills = vec![kill(1, 30, Some(60))];
        simulation.loss = 20;
        assert_eq!(simulation.run(), simulation.run(), "seed {seed}");
    }
}

#[test]
fn in_a_run_without_faults_outages_and_recoveries_are_shown_within_the_predicted_time() {
    for seed in 0..20 {
        let forecast = small(seed).run();
        assert_eq!(forecast.violations, [], "seed {seed}");
        assert_eq!(forecast.shown[0].count, 4, "seed {seed}: {forecast:#?}");
        assert_eq!(forecast.recovered[0].count, 4, "seed {seed}");
        assert!(
            forecast.shown[0].max <= forecast.bounds.outage,
            "seed {seed}"
        );
        assert!(
            forecast.recovered[0].max <= forecast.bounds.recovery,
            "seed {seed}"
        );
        assert_eq!(
            (forecast.downs, forecast.false_alarms, forecast.missed),
            (4, 0, 0)
        );
    }
}

#[test]
fn the_targets_of_a_killed_node_are_taken_over_within_the_predicted_time() {
    for seed in 0..20 {
        let mut simulation = small(seed);
        simulation.kills = vec![kill(0, 30, None), kill(2, 70, Some(90))];
        let forecast = simulation.run();
        assert_eq!(forecast.violations, [], "seed {seed}");
        for fate in &forecast.kills {
            assert!(fate.dead.is_some(), "seed {seed}: {fate:?}");
            assert_eq!(fate.taken_over.count, fate.targets, "seed {seed}");
            assert!(fate.taken_over.max <= forecast.bounds.gap, "seed {seed}");
        }
        assert_eq!(forecast.shares[0].ran, Duration::from_secs(30));
        assert_eq!(forecast.shares[2].ran, Duration::from_secs(100));
    }
}

#[test]
fn check_gaps_never_exceed_the_detection_time_plus_one_interval() {
    for (seed, seconds) in [(1, 1), (2, 5), (3, 10), (4, 10), (5, 30), (6, 60), (7, 60)] {
        let simulation = Simulation {
            nodes: 5,
            targets: 60,
            span: Duration::from_secs(60 + 6 * seconds),
            interval: Duration::from_secs(seconds),
            outages: Some(0),
            kills: vec![
                kill(1, 20 + 2 * seconds, None),
                kill(3, 30 + 4 * seconds, Some(34 + 4 * seconds)),
            ],
            ..small(seed)
        };
        let forecast = simulation.run();
        assert_eq!(forecast.violations, [], "seed {seed}, every {seconds} s");
        let gap = forecast.gap.expect("there were checks");
        assert!(gap.span <= forecast.bounds.gap, "seed {seed}: {gap:?}");
    }
}

#[test]
fn the_cluster_reconverges_within_the_predicted_time_after_each_partition() {
    for seed in 0..20 {
        let mut simulation = small(seed);
        let all_alone = partition(&[&[0], &[1], &[2], &[3]], 70, 90);
        simulation.partitions = vec![two_against_two(30, 50), all_alone];
        let forecast = simulation.run();
        assert_eq!(forecast.violations, [], "seed {seed}");
        for healed in &forecast.partitions {
            assert!(healed.together.is_some(), "seed {seed}: {healed:?}");
            let equal = healed.equal.expect("they are together");
            assert!(equal <= forecast.bounds.equal, "seed {seed}: {healed:?}");
        }
    }
}

#[test]
fn no_check_is_due_while_no_node_runs() {
    let mut simulation = small(1);
    simulation.kills = (0..4).map(|host| kill(host, 40, None)).collect();
    let forecast = simulation.run();
    assert_eq!(forecast.violations, []);
    assert_eq!(forecast.due.1, 40);
    let gap = forecast.gap.expect("there were checks");
    assert!(gap.span < Duration::from_secs(3), "{gap:?}");
}

#[test]
fn clusters_with_extreme_settings_can_be_simulated() {
    for (nodes, targets, confirm) in [(1, 8, 2), (2, 8, 2), (3, 0, 2), (3, 1, 0), (20, 3, 5)] {
        let simulation = Simulation {
            nodes,
            targets,
            confirm,
            outages: None,
            ..small(7)
        };
        let forecast = simulation.run();
        assert_eq!(forecast.violations, [], "{nodes} nodes, {targets} targets");
        assert_eq!(forecast.shown[0].count, simulation.outages() as usize);
        assert_eq!(forecast.shares.len(), nodes as usize);
    }
}

/// After a takeover, the new owner checks the target without waiting for its long interval. The `NoBurst`
/// invariant, which requires checks to keep their schedule, must allow this early check.
#[test]
fn the_takeover_of_targets_with_a_ten_minute_interval_violates_no_invariant() {
    let simulation = Simulation {
        nodes: 3,
        targets: 30,
        span: Duration::from_mins(40),
        interval: Duration::from_mins(10),
        outages: Some(0),
        kills: vec![kill(0, 700, None), kill(1, 1_500, Some(1_600))],
        ..small(1)
    };
    assert_eq!(simulation.run().violations, []);
}

/// In a cluster of two, a node decides without votes if its peer is dead or the link between them is cut.
#[test]
fn the_survivor_of_two_nodes_shows_every_outage_and_no_false_one() {
    for seed in 0..10 {
        let mut simulation = Simulation {
            nodes: 2,
            ..small(seed)
        };
        simulation.kills = vec![kill(1, 15, None)];
        let forecast = simulation.run();
        assert_eq!(forecast.violations, [], "seed {seed}");
        assert_eq!((forecast.downs, forecast.missed), (4, 0), "seed {seed}");
        simulation.kills.clear();
        simulation.partitions = vec![partition(&[&[0], &[1]], 20, 90)];
        assert_eq!(simulation.run().violations, [], "seed {seed}, cut");
    }
}

/// If a target changes owner during a vote, the old owner must keep its definition until the vote ends.
#[test]
fn handing_over_a_target_during_a_vote_violates_no_invariant() {
    for seed in 0..30 {
        let simulation = Simulation {
            nodes: 5,
            targets: 20,
            span: Duration::from_mins(6),
            interval: Duration::from_secs(20),
            timeout: Duration::from_secs(20),
            confirm: 3,
            rule: Rule {
                fall: 1,
                of: 1,
                rise: 1,
            },
            outages: Some(20),
            partitions: vec![partition(&[&[0, 2], &[1, 3, 4]], 87, 164)],
            ..small(seed)
        };
        assert_eq!(simulation.run().violations, [], "seed {seed}");
    }
}

#[test]
fn a_cluster_large_enough_to_relay_watermarks_violates_no_invariant() {
    let simulation = Simulation {
        nodes: 14,
        span: Duration::from_secs(120),
        ..Simulation::default()
    };
    assert_eq!(simulation.run().violations, []);
}

#[test]
fn no_outage_is_simulated_if_the_run_is_too_short_for_one() {
    let simulation = Simulation {
        span: Duration::from_secs(20),
        outages: None,
        ..small(1)
    };
    assert_eq!(simulation.outages(), 0);
    assert_eq!(simulation.run().downs, 0);
}

/// Tests that a [`Simulation`] can inject a bug and report the violation. `defects.rs` covers all such bugs.
#[test]
fn an_injected_bug_that_ignores_votes_causes_a_false_alarm_in_the_forecast() {
    let mut invariants = Vec::new();
    for seed in 0..8 {
        let mut simulation = small(seed);
        simulation.partitions = vec![two_against_two(15, 105)];
        assert_eq!(simulation.run().violations, [], "seed {seed}");
        simulation.defect = Some(Defect::VotesIgnored);
        let violations = simulation.run().violations;
        invariants.extend(violations.iter().map(|it| it.invariant));
    }
    assert!(
        invariants.contains(&Invariant::NoFalseDown),
        "{invariants:?}"
    );
}

/// Returns the simulation that the README uses as its example.
fn of_the_readme(seed: u64, minutes: u64) -> Simulation {
    Simulation {
        targets: 1_000,
        span: Duration::from_mins(minutes),
        seed,
        kills: vec![kill(1, 120, Some(180))],
        ..Simulation::default()
    }
}

#[test]
fn a_thousand_targets_violate_no_invariant_at_startup_or_after_a_restart() {
    for seed in [1, 3] {
        assert_eq!(of_the_readme(seed, 4).run().violations, [], "seed {seed}");
    }
}

#[test]
#[ignore = "a minute and more: part of the campaign"]
fn the_simulation_of_the_readme_violates_no_invariant_on_other_seeds() {
    for seed in 1..=11 {
        let mut simulation = of_the_readme(seed, 10);
        simulation.partitions = vec![partition(&[&[0, 1], &[2, 3, 4]], 300, 360)];
        assert_eq!(simulation.run().violations, [], "seed {seed}");
    }
}

#[test]
fn durations_are_summarized_by_their_median_99th_percentile_and_maximum() {
    let seconds = Duration::from_secs;
    let spread = Spread::of((1..=200).rev().map(seconds).collect());
    assert_eq!((spread.count, spread.median), (200, seconds(100)));
    assert_eq!((spread.p99, spread.max), (seconds(198), seconds(200)));
    assert_eq!(Spread::of(Vec::new()), Spread::default());
}

#[test]
fn takeovers_with_long_intervals_violate_no_invariant() {
    for seed in 0..8 {
        assert_eq!(small(seed).run().violations, [], "seed {seed}");
        for (interval, span, targets, killed) in [(60, 260, 8, 220), (20, 120, 40, 70)] {
            let simulation = Simulation {
                interval: Duration::from_secs(interval),
                span: Duration::from_secs(span),
                targets,
                outages: Some(0),
                kills: vec![kill(0, killed, None)],
                ..small(seed)
            };
            assert_eq!(simulation.run().violations, [], "seed {seed}, {interval} s");
        }
    }
}
