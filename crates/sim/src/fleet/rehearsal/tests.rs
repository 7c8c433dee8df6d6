use super::*;
use crate::fleet::Promise;

const fn at(second: u64) -> Time {
    Time(second * 1_000_000)
}

/// Small and quick: four nodes, eight targets every second, two minutes.
fn small(seed: u64) -> Rehearsal {
    Rehearsal {
        nodes: 4,
        targets: 8,
        span: Duration::from_secs(120),
        seed,
        interval: Duration::from_secs(1),
        timeout: Duration::from_millis(500),
        outages: Some(4),
        ..Rehearsal::default()
    }
}

fn kill(host: u32, from: u64, returns: Option<u64>) -> Kill {
    Kill {
        host: Host(host),
        at: at(from),
        returns: returns.map(at),
    }
}

fn two_against_two(from: u64, until: u64) -> Partition {
    Partition {
        sides: vec![vec![Host(0), Host(1)], vec![Host(2), Host(3)]],
        from: at(from),
        until: at(until),
    }
}

#[test]
fn the_same_rehearsal_gives_the_same_forecast() {
    for seed in 0..3 {
        let mut rehearsal = small(seed);
        rehearsal.kills = vec![kill(1, 30, Some(60))];
        rehearsal.loss = 20;
        assert_eq!(rehearse(&rehearsal), rehearse(&rehearsal), "seed {seed}");
    }
}

#[test]
fn every_outage_is_shown_and_over_within_its_bound_while_nothing_else_goes_wrong() {
    for seed in 0..20 {
        let forecast = rehearse(&small(seed));
        assert_eq!(forecast.broken, [], "seed {seed}");
        assert_eq!(forecast.shown.count, 4, "seed {seed}: {forecast:#?}");
        assert_eq!(forecast.recovered.count, 4, "seed {seed}");
        assert!(forecast.shown.max <= forecast.bounds.outage, "seed {seed}");
        assert!(
            forecast.recovered.max <= forecast.bounds.recovery,
            "seed {seed}"
        );
        assert_eq!(
            (forecast.downs, forecast.false_alarms, forecast.missed),
            (4, 0, 0)
        );
    }
}

#[test]
fn promises_hold_and_targets_are_taken_over_when_nodes_are_killed() {
    for seed in 0..20 {
        let mut rehearsal = small(seed);
        rehearsal.kills = vec![kill(0, 30, None), kill(2, 70, Some(90))];
        let forecast = rehearse(&rehearsal);
        assert_eq!(forecast.broken, [], "seed {seed}");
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
fn no_gap_is_longer_than_detection_and_an_interval_however_long_that_is() {
    for (seed, seconds) in [(1, 1), (2, 5), (3, 10), (4, 10), (5, 30), (6, 60), (7, 60)] {
        let rehearsal = Rehearsal {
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
        let forecast = rehearse(&rehearsal);
        assert_eq!(forecast.broken, [], "seed {seed}, every {seconds} s");
        let gap = forecast.gap.expect("there were checks");
        assert!(gap.span <= forecast.bounds.gap, "seed {seed}: {gap:?}");
    }
}

#[test]
fn promises_hold_over_partitions_and_the_sides_become_one_again() {
    for seed in 0..20 {
        let mut rehearsal = small(seed);
        let alone = (0..4).map(|host| vec![Host(host)]).collect();
        rehearsal.partitions = vec![
            two_against_two(30, 50),
            Partition {
                sides: alone,
                from: at(70),
                until: at(90),
            },
        ];
        let forecast = rehearse(&rehearsal);
        assert_eq!(forecast.broken, [], "seed {seed}");
        for healed in &forecast.partitions {
            assert!(healed.together.is_some(), "seed {seed}: {healed:?}");
            let equal = healed.equal.expect("they are together");
            assert!(equal <= forecast.bounds.equal, "seed {seed}: {healed:?}");
        }
    }
}

#[test]
fn nobody_answers_for_what_happens_while_nobody_runs() {
    let mut rehearsal = small(1);
    rehearsal.kills = (0..4).map(|host| kill(host, 40, None)).collect();
    let forecast = rehearse(&rehearsal);
    assert_eq!(forecast.broken, []);
    assert_eq!(forecast.due_each, 40);
    let gap = forecast.gap.expect("there were checks");
    assert!(gap.span < Duration::from_secs(3), "{gap:?}");
}

#[test]
fn fleets_at_the_edge_are_rehearsed_like_any_other() {
    for (nodes, targets, confirm) in [(1, 8, 2), (2, 8, 2), (3, 0, 2), (3, 1, 0), (20, 3, 5)] {
        let rehearsal = Rehearsal {
            nodes,
            targets,
            confirm,
            outages: None,
            ..small(7)
        };
        let forecast = rehearse(&rehearsal);
        assert_eq!(forecast.broken, [], "{nodes} nodes, {targets} targets");
        assert_eq!(forecast.shown.count, rehearsal.outages() as usize);
        assert_eq!(forecast.shares.len(), nodes as usize);
    }
}

/// Who takes over what is asked rarely asks it at once, and that is no burst.
#[test]
fn a_target_of_ten_minutes_has_an_owner_who_has_seen_it_soon_after_a_death() {
    let rehearsal = Rehearsal {
        nodes: 3,
        targets: 30,
        span: Duration::from_mins(40),
        interval: Duration::from_mins(10),
        outages: Some(0),
        kills: vec![kill(0, 700, None), kill(1, 1_500, Some(1_600))],
        ..small(1)
    };
    assert_eq!(rehearse(&rehearsal).broken, []);
}

/// Of two the one that is left decides alone; while the link between them is cut, both do.
#[test]
fn a_pair_of_which_one_is_gone_shows_every_outage_and_invents_none() {
    for seed in 0..10 {
        let mut rehearsal = Rehearsal {
            nodes: 2,
            ..small(seed)
        };
        rehearsal.kills = vec![kill(1, 15, None)];
        let forecast = rehearse(&rehearsal);
        assert_eq!(forecast.broken, [], "seed {seed}");
        assert_eq!((forecast.downs, forecast.missed), (4, 0), "seed {seed}");
        rehearsal.kills.clear();
        rehearsal.partitions = vec![Partition {
            sides: vec![vec![Host(0)], vec![Host(1)]],
            from: at(20),
            until: at(90),
        }];
        assert_eq!(rehearse(&rehearsal).broken, [], "seed {seed}, cut");
    }
}

/// Seen to panic while giving a target away took its definition from a probe for another node.
#[test]
#[ignore = "over 5 s of CPU time; part of the campaign"]
fn a_probe_for_another_node_outlasts_the_own_duty() {
    for seed in 0..30 {
        let rehearsal = Rehearsal {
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
            partitions: vec![Partition {
                sides: vec![vec![Host(0), Host(2)], vec![Host(1), Host(3), Host(4)]],
                from: at(87),
                until: at(164),
            }],
            ..small(seed)
        };
        assert_eq!(rehearse(&rehearsal).broken, [], "seed {seed}");
    }
}

#[test]
fn a_run_too_short_for_an_outage_has_none() {
    let rehearsal = Rehearsal {
        span: Duration::from_secs(20),
        outages: None,
        ..small(1)
    };
    assert_eq!(rehearsal.outages(), 0);
    assert_eq!(rehearse(&rehearsal).outages, 0);
}

/// The first promise that breaks on some of these seeds when every node breaks a rule.
fn broken_by(defect: Defect, change: impl Fn(&mut Rehearsal)) -> Vec<Promise> {
    let mut promises = Vec::new();
    for seed in 0..20 {
        let mut rehearsal = small(seed);
        change(&mut rehearsal);
        assert_eq!(rehearse(&rehearsal).broken, [], "seed {seed}, unbroken");
        rehearsal.defect = Some(defect);
        let broken = rehearse(&rehearsal).broken;
        promises.extend(broken.iter().map(|breach| breach.promise));
    }
    promises
}

#[test]
fn down_without_asking_in_a_minority_is_a_false_alarm() {
    let promises = broken_by(Defect::VotesIgnored, |rehearsal| {
        rehearsal.partitions = vec![two_against_two(15, 105)];
    });
    assert!(promises.contains(&Promise::NoFalseAlarm), "{promises:?}");
}

#[test]
fn a_mark_over_a_pending_verdict_is_a_dishonest_age() {
    let promises = broken_by(Defect::WatermarkIgnoresPending, |_| {});
    assert!(promises.contains(&Promise::HonestAge), "{promises:?}");
}

#[test]
fn a_takeover_in_a_beat_of_its_own_is_a_burst() {
    let promises = broken_by(Defect::TakeoverWithoutPhase, |rehearsal| {
        rehearsal.kills = vec![kill(0, 30, None)];
    });
    assert!(promises.contains(&Promise::NoBurst), "{promises:?}");
}

#[test]
fn targets_of_the_dead_that_wait_for_their_beat_are_unchecked_for_too_long() {
    let promises = broken_by(Defect::MissedIsMissed, |rehearsal| {
        rehearsal.interval = Duration::from_secs(20);
        rehearsal.targets = 40;
        rehearsal.outages = Some(0);
        rehearsal.kills = vec![kill(0, 70, None)];
    });
    assert!(promises.contains(&Promise::NoneUnchecked), "{promises:?}");
}

#[test]
fn siblings_that_nobody_collapses_are_not_equal_answers() {
    let promises = broken_by(Defect::NoCollapse, |rehearsal| {
        rehearsal.partitions = vec![two_against_two(15, 105)];
    });
    assert!(promises.contains(&Promise::Equal), "{promises:?}");
}

/// The fleet of README.md. Twice the judge was wrong about many targets: while all get their first
/// status some always have siblings, each for a moment; and a node that is back may begin to check a
/// target just after its beat, and make up for that.
fn of_the_readme(seed: u64, minutes: u64) -> Rehearsal {
    Rehearsal {
        targets: 1_000,
        span: Duration::from_mins(minutes),
        seed,
        kills: vec![kill(1, 120, Some(180))],
        ..Rehearsal::default()
    }
}

#[test]
#[ignore = "over 5 s of CPU time; part of the campaign"]
fn a_thousand_targets_keep_their_promises_while_they_begin_and_when_a_node_is_back() {
    for seed in [1, 3] {
        assert_eq!(rehearse(&of_the_readme(seed, 4)).broken, [], "seed {seed}");
    }
}

#[test]
#[ignore = "a minute and more: part of the campaign"]
fn the_rehearsal_of_the_readme_keeps_its_promises_on_other_seeds() {
    for seed in 1..=11 {
        let mut rehearsal = of_the_readme(seed, 10);
        rehearsal.partitions = vec![Partition {
            sides: vec![vec![Host(0), Host(1)], vec![Host(2), Host(3), Host(4)]],
            from: at(300),
            until: at(360),
        }];
        assert_eq!(rehearse(&rehearsal).broken, [], "seed {seed}");
    }
}
