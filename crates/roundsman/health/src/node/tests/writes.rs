//! Tests of how often a standalone node commits to disk, and of which streaks survive a restart.

use super::*;

fn start(disk: BTreeMap<Key, Vec<u8>>, result: CheckResult) -> Harness {
    let mut harness = Harness::new(Config::default(), disk);
    harness.set("web", result);
    harness.load(&[definition("web")]);
    harness
}

/// The budget for disk writes is 50 MB per day. Other tests limit a commit to 40 kB, so 800 commits write at
/// most 32 MB, which leaves 18 MB for history.
#[test]
fn fifty_targets_with_two_percent_failing_checks_commit_under_800_times_a_day() {
    let targets: Vec<_> = (0..50).map(|n| definition(&format!("t{n}"))).collect();
    let (mut harness, mut rng) = (Harness::fresh(), base::Rng::new(1));
    harness.load(&targets);
    harness.run_for(60 * SECOND);
    harness.commits = 0;
    for _ in 0..3 * 360 {
        let failing = targets.iter().filter(|_| rng.chance(2));
        harness.answers = failing.map(|t| (Arc::clone(&t.name), REFUSED)).collect();
        harness.run_for(10 * SECOND);
    }
    assert!(harness.commits * 8 < 800, "{} in 3 h", harness.commits);
}

#[test]
fn a_streak_of_one_result_is_saved_to_disk_only_at_shutdown() {
    let is_saved = |harness: &Harness| harness.disk.contains_key(&Key::Status("web".into()));
    let mut harness = start(BTreeMap::new(), CheckResult::Passed);
    harness.run_for(60 * SECOND);
    for (result, saved) in [
        (REFUSED, false),
        (REFUSED, true),
        (CheckResult::Passed, false),
        (REFUSED, false),
    ] {
        harness.set("web", result);
        harness.starts.clear();
        while harness.starts.is_empty() {
            harness.run_for(SECOND);
        }
        harness.run_for(2 * SECOND);
        assert_eq!(is_saved(&harness), saved);
    }
    harness.handle(Input::Stop);
    assert!(is_saved(&harness));
}

#[test]
fn a_node_that_crashes_after_every_check_still_reaches_a_verdict() {
    let mut harness = start(BTreeMap::new(), CheckResult::Passed);
    harness.run_for(60 * SECOND);
    for _ in 0..3 {
        harness = start(harness.disk, REFUSED);
        harness.run_for(3 * SECOND);
    }
    assert_eq!(harness.node.view().counts().down, 1);
}
