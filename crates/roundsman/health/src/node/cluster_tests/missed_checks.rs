//! Checks that are missed between an owner's death and the takeover. The new owner makes up for
//! those, and for no others.

use super::*;

/// How long a node's death may delay a check, beyond one interval.
const DETECTION: Duration = Duration::from_secs(8);

impl TestCluster {
    /// The longest time that any target went unchecked since `from`, and that target's name.
    fn longest_gap(&self, from: Time) -> (Duration, Arc<str>) {
        let names = self.file.iter().map(|target| Arc::clone(&target.name));
        let gaps = names.map(|name| {
            let mut starts = self.starts(&name, from);
            starts.push(self.now());
            let gaps = starts.windows(2).map(|pair| pair[1].since(pair[0]));
            (gaps.max().unwrap_or_default(), name)
        });
        gaps.max().expect("there are targets")
    }
}

#[test]
fn a_nodes_death_delays_a_check_by_at_most_the_detection_time() {
    for (interval, dies_after) in [(1, 0), (2, 700), (10, 0), (10, 3_300), (10, 7_900), (60, 0)] {
        for dies in 0..3 {
            let mut cluster =
                TestCluster::with_file(3, numbered_every(60, interval)).after(10 + 2 * interval);
            let before = cluster.now();
            cluster.run_ms(interval * 1_000 + dies_after);
            cluster.kill(dies);
            cluster.run(3 * interval + 10);
            let (gap, name) = cluster.longest_gap(before);
            let most = DETECTION + Duration::from_secs(interval);
            let case = format!("every {interval} s, n{dies} dies {dies_after} ms later");
            assert!(gap <= most, "{case}: {name} unchecked for {gap:?}");
        }
    }
}

#[test]
fn a_nodes_death_causes_at_most_one_extra_check_per_target() {
    for interval in [1, 2, 10, 60] {
        let mut cluster =
            TestCluster::with_file(3, numbered_every(60, interval)).after(10 + 2 * interval);
        let from = cluster.now();
        cluster.kill(0);
        cluster.run(3 * interval + 20);
        let due = cluster.now().since(from).as_secs().div_ceil(interval);
        for target in cluster.file.clone() {
            let starts = cluster.starts(&target.name, from);
            let name = &target.name;
            let most = usize::try_from(due).unwrap() + 1;
            assert!(starts.len() <= most, "{name}: {starts:?}");
            let last: Vec<_> = starts.iter().rev().take(2).collect();
            let span = last[0].since(*last[1]);
            let is_on_schedule =
                span.abs_diff(Duration::from_secs(interval)) < Duration::from_millis(5);
            assert!(is_on_schedule, "{name} every {interval} s: {starts:?}");
        }
    }
}

#[test]
fn a_node_that_restarts_before_its_death_is_detected_makes_up_for_missed_checks() {
    for away_ms in [200, 1_000, 2_500] {
        let mut cluster = TestCluster::with_file(3, numbered_every(60, 60)).after(130);
        let before = cluster.now();
        cluster.run(60);
        cluster.kill(1);
        cluster.run_ms(away_ms);
        cluster.boot(1);
        cluster.run(150);
        let (gap, name) = cluster.longest_gap(before);
        let most = DETECTION + Duration::from_secs(60);
        assert!(
            gap <= most,
            "{name} unchecked for {gap:?}, away {away_ms} ms"
        );
    }
}

#[test]
fn a_graceful_restart_misses_no_check_and_adds_few_duplicates() {
    let mut cluster = TestCluster::with_file(3, numbered_every(60, 10)).after(35);
    let from = cluster.now();
    cluster.handle(1, Input::Leave(Duration::from_secs(30)));
    cluster.run(15);
    assert!(cluster.hosts[1].has_left);
    cluster.kill(1);
    cluster.run(2);
    cluster.boot(1);
    cluster.run(33);
    let (gap, name) = cluster.longest_gap(from);
    assert!(gap < Duration::from_millis(10_100), "{name}: {gap:?}");
    // Five checks are due. The limit is higher because after each change of owner, the old and the new owner
    // both check for one interval plus a second.
    for target in cluster.file.clone() {
        let starts = cluster.starts(&target.name, from).len();
        assert!(starts <= 5 + 2 + 3, "{}: {starts}", target.name);
    }
}

#[test]
fn catching_up_on_many_missed_checks_raises_the_check_rate_by_less_than_half() {
    let mut cluster = TestCluster::with_file(3, numbered_every(900, 10)).after(35);
    let before = cluster.now();
    cluster.run(10);
    cluster.kill(2);
    let died = cluster.now();
    cluster.run(25);
    let (gap, name) = cluster.longest_gap(before);
    let most = DETECTION + Duration::from_secs(10);
    assert!(gap <= most, "{name} unchecked for {gap:?}");
    for second in 0..20 {
        let from = died + Duration::from_secs(second);
        let until = from + Duration::from_secs(1);
        let within = |probe: &&(Time, usize, Arc<str>)| probe.0 >= from && probe.0 < until;
        let starts = cluster.probes.iter().filter(within).count();
        // 900 targets with an interval of 10 s need 90 checks per second.
        assert!(starts < 90 * 3 / 2, "{starts} in second {second}");
    }
}
