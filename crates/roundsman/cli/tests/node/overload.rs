//! Problems on the checking node must not cause false alarms.

use std::time::{Duration, Instant};

use testkit::Wait;

use crate::support::node::Node;
use crate::support::targets::{Mode, Targets};

const N: usize = 2_000;

fn config(targets: &Targets) -> String {
    targets.config(N, "interval: 2s, timeout: 1s, fall: 2, rise: 1")
}

/// The most requests within any second since `from`.
fn busiest_second(targets: &Targets, from: Instant) -> usize {
    let requests = (0..N).flat_map(|nth| targets.requests(nth));
    let mut times: Vec<Instant> = requests.map(|it| it.0).filter(|at| *at >= from).collect();
    times.sort();
    let second_from = |first: usize| {
        times[first..].partition_point(|at| *at - times[first] <= Duration::from_secs(1))
    };
    (0..times.len()).map(second_from).max().unwrap_or(0)
}

/// Asserts that exactly `count` targets are reported as down during `span`.
fn assert_down_stays(node: &Node, count: usize, span: Duration) {
    let other = || Some(node.count("down")).filter(|it| *it != count).ok_or(());
    let found = Wait::new(span).every_ms(100).poll(other).ok();
    assert_eq!(found, None, "{count} targets must be down");
}

#[test]
fn few_descriptors_make_no_target_down() {
    let targets = Targets::start();
    (0..100).for_each(|i| targets.set(i * 20, Mode::Silent));
    let node = Node::start_under(
        &["sh", "-c", "ulimit -n 256; exec \"$@\"", "sh"],
        &config(&targets),
    );
    node.wait("all healthy ones up", || node.count("up") == N - 100);
    node.wait("the silent ones down", || node.count("down") == 100);
    assert_down_stays(&node, 100, Duration::from_secs(4));
    assert!(node.metric("roundsman_check_lag_seconds_count") > N as f64);
}

#[test]
fn a_resumed_process_causes_no_false_alarm_and_no_burst_of_checks() {
    let targets = Targets::start();
    // A worker thread that waits for a CPU sends its checks together, which would look like a burst.
    let node = Node::start_under(&["nice", "-n", "-15"], &config(&targets));
    node.wait("all up", || node.count("up") == N);
    let steady_from = Instant::now();
    std::thread::sleep(Duration::from_secs(5));
    let steady = busiest_second(&targets, steady_from);
    node.signal("STOP");
    std::thread::sleep(Duration::from_secs(30));
    node.signal("CONT");
    let from = Instant::now();
    assert_down_stays(&node, 0, Duration::from_secs(6));
    let after = busiest_second(&targets, from);
    assert!(
        after * 10 <= steady * 12,
        "{after} checks in a second, {steady} in the busiest before"
    );
    assert!((0..N).all(|nth| targets.is_checked_since(nth, from)));
    assert!(
        node.metric("roundsman_checks_total{result=\"skipped\"}") > 0.0,
        "skipped checks are visible"
    );
}

#[test]
fn a_busy_neighbour_makes_no_target_down() {
    let targets = Targets::start();
    let node = Node::start(&config(&targets));
    node.wait("all up", || node.count("up") == N);
    let end = Instant::now() + Duration::from_secs(8);
    let cores = std::thread::available_parallelism().map_or(2, std::num::NonZero::get);
    std::thread::scope(|scope| {
        for _ in 0..cores {
            scope.spawn(|| {
                while Instant::now() < end {
                    std::hint::spin_loop();
                }
            });
        }
        assert_down_stays(&node, 0, Duration::from_secs(8));
    });
}
