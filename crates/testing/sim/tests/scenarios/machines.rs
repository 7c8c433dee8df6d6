//! Tests a standalone node under clock jumps, stalls, crashes and overload, with the manual's target counts.

use sim::{Run, State};

use crate::script::{holds, simulate};

fn scenario(targets: &str, end: u64, steps: &str) -> String {
    let timing = if targets.contains("timeout") {
        ""
    } else {
        "interval=1s timeout=0.5s"
    };
    format!(
        "end {end}s\ndetail api\nsite home\nnode n1 site=home\ntarget t {timing} {targets}\n{steps}"
    )
}

fn downs(run: &Run) -> usize {
    let events = run.record.nodes[0].events.iter();
    events.filter(|it| it.to == Some(State::Down)).count()
}

/// Runs a [`scenario`] in which no invariant may be violated, and counts the transitions to `down`.
#[track_caller]
fn downs_in(targets: &str, end: u64, steps: &str) -> usize {
    downs(&holds(&scenario(targets, end, steps)))
}

#[test]
fn wall_clock_jumps_of_an_hour_neither_interrupt_checks_nor_mark_targets_down() {
    let run = holds(&scenario("count=500", 30, "8s..16s ahead n1 delay=3600s"));
    assert_eq!(downs(&run), 0);
    assert!(run.record.probes.iter().all(|it| it.len() >= 27));
}

#[test]
fn a_stall_of_thirty_seconds_causes_no_outage_and_no_burst() {
    assert_eq!(downs_in("count=1999", 45, "5s..35s stall n1"), 0);
}

#[test]
fn only_unresponsive_targets_go_down_with_a_limit_of_fifty_concurrent_checks() {
    let text = scenario(
        "count=1899",
        40,
        "target silent count=100 interval=1s timeout=0.5s\n5s.. drop silent*",
    );
    let run = simulate(&text.replace("node n1", "node n1 concurrency=50"));
    let events = run.record.nodes[0].events.iter();
    let mut went_down = events.filter(|it| it.to == Some(State::Down));
    assert!(went_down.all(|it| it.target >= 1_899));
    assert!((90..=100).contains(&downs(&run)), "{}", downs(&run));
}

#[test]
fn all_local_targets_are_marked_down_when_they_fail_at_once() {
    for outage in ["refuse", "drop", "error"] {
        let steps = format!("5s..13s {outage} t*");
        assert_eq!(downs_in("count=200 local=true", 20, &steps), 200);
    }
}

#[test]
fn a_lost_uplink_marks_none_of_many_targets_down() {
    let losses = "5s..25s offline home\n35s..35.3s offline home\n40s..50s offline home";
    // The node needs a witness: a sink or a second host. If the witness also stops responding, the node knows
    // that its uplink has failed, and not just one server.
    for witness in ["sink hook", "target other interval=1s timeout=0.5s"] {
        let steps = format!("{witness}\n{losses}");
        assert_eq!(downs_in("count=200", 60, &steps), 0);
        let rare = format!("{witness}\ntarget rare count=270 interval=60s\n65s..85s offline home");
        assert_eq!(downs_in("count=30", 90, &rare), 0);
    }
}

#[test]
fn an_unresponsive_target_goes_down_even_if_its_timeout_equals_its_interval() {
    let outages: String = (1..10)
        .map(|nth| format!("{}s..{}s drop t{nth}\n", 4 + nth, 14 + nth))
        .collect();
    let targets = "count=100 interval=1s timeout=1s";
    assert_eq!(downs_in(targets, 30, &outages), 9);
}

#[test]
fn a_starved_process_causes_no_outage() {
    assert_eq!(downs_in("count=300", 30, "5s..20s starve n1"), 0);
}

#[test]
fn a_hundred_crashes_lose_no_published_transition_and_no_acknowledged_write() {
    let mut rng = base::Rng::new(42);
    let mut steps = "target api count=5 api=true\n".to_owned();
    for nth in 1..=100 {
        let at = (2_000 * nth + rng.below(1_900)) as f64 / 1e3;
        let (before, target) = (at - rng.below(30) as f64 / 1e3, 1 + rng.below(5));
        let write = if nth % 3 == 0 { "delete" } else { "put" };
        steps += &format!(
            "{before}s {write} api{target} edition={nth}\n{at}s kill n1\n{at}s..{}s refuse t{target}\n",
            at + 5.0
        );
    }
    let run = holds(&scenario("count=10 fall=1", 240, &steps));
    assert_eq!(run.record.nodes[0].boots.len(), 101);
    assert!(downs(&run) > 20);
}
