//! Measures whether the visitors of a large status page delay checks. `docs/figures.md` has the results.

use std::thread;
use std::time::{Duration, Instant};

use testkit::account::cpu_seconds;

use crate::support::client::Client;
use crate::support::node::Node;
use crate::support::targets::Targets;

const SERVICES: usize = 200;
const PHASE: Duration = Duration::from_secs(20);
/// Each visitor sends a request every [`SPACING`], which makes 500 a second.
const VISITORS: u32 = 25;
const SPACING: Duration = Duration::from_millis(50);

/// The cumulative buckets of the checks' delays, each with its bound in seconds.
fn lag(node: &Node) -> Vec<(String, f64)> {
    let bucket = |line: &str| {
        let rest = line.strip_prefix("roundsman_check_lag_seconds_bucket{le=\"")?;
        let (bound, count) = rest.split_once("\"} ")?;
        Some((bound.to_owned(), count.parse::<f64>().ok()?))
    };
    node.text("/metrics").lines().filter_map(bucket).collect()
}

/// The response times, counted from when each request was due, so that a slow response does not hide the next.
fn visit(client: &Client, mut due: Instant) -> Vec<Duration> {
    let (end, mut times) = (due + PHASE, Vec::new());
    while due < end && Instant::now() < end {
        thread::sleep(due.saturating_duration_since(Instant::now()));
        client.text("/status");
        times.push(due.elapsed());
        due += SPACING;
    }
    times
}

#[expect(clippy::print_stdout, reason = "the figures are the result")]
fn measure(node: &Node, visitors: u32) {
    let (before, cpu, start) = (lag(node), cpu_seconds(node.pid()), Instant::now());
    let threads = Vec::from_iter((0..visitors).map(|n| {
        let client = Client::at(node.address);
        thread::spawn(move || visit(&client, start + SPACING * n / VISITORS))
    }));
    thread::sleep(PHASE);
    let times = threads
        .into_iter()
        .flat_map(|it| it.join().expect("all responses are pages"));
    let mut times = Vec::from_iter(times);
    times.sort_unstable();
    let (seconds, after) = (start.elapsed().as_secs_f64(), lag(node));
    let counts = Vec::from_iter(after.iter().zip(&before).map(|(a, b)| (&a.0, a.1 - b.1)));
    let checks = counts.last().expect("a histogram").1;
    let bound = |share: f64| {
        counts
            .iter()
            .find(|it| it.1 >= share * checks)
            .expect("the last")
            .0
    };
    println!(
        "{:.0} requests/s, {:.0} checks/s, {:.0} % of a core; checks late by at most {} s (p50), {} s (p99), {} s (all)",
        times.len() as f64 / seconds,
        checks / seconds,
        100.0 * (cpu_seconds(node.pid()) - cpu) / seconds,
        bound(0.5),
        bound(0.99),
        bound(1.0),
    );
    if !times.is_empty() {
        let [median, high] = [50, 99].map(|percent| times[times.len() * percent / 100]);
        let size = node.text("/status").len();
        println!("responses of {size} bytes in {median:.1?} (p50), {high:.1?} (p99)");
    }
}

#[test]
#[ignore = "a measurement of 40 s, for an optimized build"]
fn a_page_of_200_services_is_requested_500_times_a_second() {
    let targets = Targets::start();
    let config = targets.config(SERVICES, "interval: 1s, timeout: 1s");
    let names = Vec::from_iter((0..SERVICES).map(|n| format!("t{n}"))).join(", ");
    let node = Node::start(&format!(
        "{config}status_page: {{ days: 90, targets: [{names}] }}\n"
    ));
    node.wait("all targets are up", || node.count("up") == SERVICES);
    node.wait_shows("/status", "t199");
    measure(&node, 0);
    measure(&node, VISITORS);
}
