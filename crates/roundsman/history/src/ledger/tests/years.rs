//! A scenario of up to 26 months, in which every closed month is requested every month.

use std::collections::{BTreeMap, BTreeSet};

use base::Duration;
use model::State;

use super::fleet::{Fleet, Target, month};
use crate::ledger::{Caveat, Figures, Month, Span};

/// The offsets of UTC, Nepal, Kiribati and California, in minutes.
const ZONES: [i64; 4] = [0, 345, 840, -480];

/// From when the targets were in which states, and whether any node was running.
type Truth = Vec<(i64, Vec<Option<Target>>, bool)>;

/// Adds up the truth like a report by group and title: the figures without and with maintenance.
fn expected(truth: &Truth, range: Span) -> BTreeMap<(String, String), [Figures; 2]> {
    let (mut rows, mut outages) = (BTreeMap::<_, [Figures; 2]>::new(), BTreeSet::new());
    // The position in `truth` at which each target's outage began.
    let mut began = BTreeMap::new();
    for (index, pair) in truth.windows(2).enumerate() {
        let ((from, targets, is_running), until) = (&pair[0], pair[1].0);
        let millis = Span { from: *from, until }.within(range).length();
        for (slot, target) in targets.iter().enumerate() {
            let is_down = target.as_ref().is_some_and(|it| it.state == State::Down);
            let outage = *began.entry(slot).or_insert(index);
            if !is_down {
                began.remove(&slot);
            }
            let Some(target) = target.as_ref().filter(|_| millis > 0) else {
                continue;
            };
            let title = target.title.as_ref().unwrap_or(&target.name);
            let key = (target.group.clone(), title.clone());
            let row = rows.entry(key.clone()).or_default();
            let observed = millis * i64::from(*is_running && target.state != State::Paused);
            for (with, figures) in row.iter_mut().enumerate().skip(target.is_maintained.into()) {
                figures.observed += observed;
                figures.down += observed * i64::from(is_down);
                let is_new = is_down && outages.insert((key.clone(), slot, outage, with));
                figures.incidents += u64::from(is_new);
            }
        }
    }
    rows
}

fn change_a_target(fleet: &mut Fleet) {
    let (count, draw) = (fleet.targets.len(), fleet.rng.below(100));
    let (slot, word) = (fleet.rng.below(count as u64) as usize, fleet.rng.below(3));
    let Some(target) = &mut fleet.targets[slot] else {
        // A deleted target's name may return.
        let name = format!("shop-{slot}-{word}");
        fleet.targets[slot] = (draw < 10).then(|| Target::new(&name));
        return;
    };
    match draw {
        0..10 => target.state = State::Down,
        10..13 => target.state = State::Paused,
        13..17 => target.group = format!("group-{word}"),
        17..20 => target.title = Some(format!("Shop {slot}.{word}")),
        20..22 => fleet.targets[slot] = None,
        22..32 => target.is_maintained = true,
        32..60 => target.is_maintained = false,
        _ => target.state = State::Up,
    }
}

/// A node that is cut off misses changes of the config, but still reaches the targets.
fn show_the_real_states(fleet: &mut Fleet) {
    for outdated in fleet.nodes.iter_mut().filter_map(|it| it.outdated.as_mut()) {
        for (known, real) in outdated.iter_mut().zip(&fleet.targets) {
            if let (Some(known), Some(real)) = (known, real)
                && known.name == real.name
                && ![known.state, real.state].contains(&State::Paused)
            {
                known.state = real.state;
            }
        }
    }
}

fn change_the_nodes(fleet: &mut Fleet, truth: &mut Truth) {
    let live = fleet.live();
    let node = live[fleet.rng.below(live.len() as u64) as usize];
    let is_whole = live.iter().all(|it| fleet.nodes[*it].side == 0);
    match fleet.rng.below(3) {
        _ if !is_whole => fleet.heal(),
        0 => fleet.cut_off(node),
        1 => {
            fleet.add_node();
            fleet.settle();
            // The node never returns, so only its peers can record how long it ran.
            fleet.check_without(node);
            fleet.settle();
            fleet.kill(node);
        }
        _ => {
            // The power fails for all, some time after their last chunks.
            fleet.settle();
            live.iter().for_each(|it| fleet.kill(*it));
            truth.push((fleet.wall.0, fleet.targets.clone(), false));
            let hours = 7 + fleet.rng.below(90);
            fleet.pass(Duration::from_hours(hours));
            live.iter().for_each(|it| fleet.boot(*it));
            truth.push((fleet.wall.0, fleet.targets.clone(), true));
        }
    }
    fleet.connect();
    fleet.check();
    fleet.settle();
}

/// Runs the scenario from January 2026 on, and returns the nodes in their final state.
fn verify_every_closed_month(months: u32) -> Fleet {
    let mut fleet = Fleet::start(66, 3, 6);
    fleet.loss = 5;
    let mut truth = vec![(fleet.wall.0, fleet.targets.clone(), true)];
    let (first, mut answers) = (Month::parse("2026-01").unwrap(), BTreeMap::new());
    let mut gaps = 0;
    for last in first.0..first.0 + months {
        while fleet.wall.0 < Month(last).end().0 + 86_400_000 {
            let pause = 60_000 + fleet.rng.below(5 * 3_600_000);
            fleet.pass(Duration::from_millis(pause));
            change_a_target(&mut fleet);
            show_the_real_states(&mut fleet);
            fleet.check();
            truth.push((fleet.wall.0, fleet.targets.clone(), true));
            if fleet.rng.below(50) == 0 {
                change_the_nodes(&mut fleet, &mut truth);
            }
        }
        fleet.heal();
        fleet.check();
        fleet.settle();
        truth.push((fleet.wall.0, fleet.targets.clone(), true));
        let current = Month::of(fleet.wall).0;
        let closed = (first.0.max(current - 25)..=last).map(Month);
        for (closed, zone) in closed.flat_map(|it| ZONES.map(|zone| (it, zone))) {
            let range = month(&closed.to_string());
            let (from, until) = (range.from - zone * 60_000, range.until - zone * 60_000);
            let range = Span { from, until };
            let answer = answers.entry((closed, zone)).or_insert_with(|| {
                let answer = fleet.report(fleet.live()[0], range);
                let figures = answer
                    .iter()
                    .map(|(key, it)| (key.clone(), [it.without, it.with]));
                assert_eq!(
                    BTreeMap::from_iter(figures),
                    expected(&truth, range),
                    "{closed} {zone}"
                );
                gaps += answer
                    .values()
                    .filter(|it| it.caveats.contains(Caveat::Unchecked))
                    .count();
                answer
            });
            for node in fleet.live() {
                assert_eq!(
                    fleet.report(node, range),
                    *answer,
                    "{closed} {zone} on {node}"
                );
                assert!(fleet.ledger(node).status().kept_from.0 <= range.from);
            }
        }
    }
    assert!(gaps > 0, "the scenario includes a power failure");
    fleet
}

#[test]
fn every_closed_month_equals_the_truth_and_its_first_answer_for_4_months() {
    let fleet = verify_every_closed_month(4);
    assert!(fleet.nodes.len() > 3, "the scenario replaces a node");
}

#[test]
#[ignore = "several minutes; part of `cargo xtask simulations`"]
fn every_closed_month_equals_the_truth_and_its_first_answer_for_26_months() {
    let mut fleet = verify_every_closed_month(26);
    assert!(fleet.live()[0] > 3, "the scenario replaces every node");
    let oldest = fleet.ledger(fleet.live()[0]).status().months[0];
    assert_eq!(oldest.to_string(), "2026-01", "December 2025 has expired");
}
