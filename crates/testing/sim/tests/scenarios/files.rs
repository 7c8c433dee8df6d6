//! Which config file is in effect after reloads, rollouts and replacements of nodes. The table in
//! `docs/reference/cluster-config.md` has the same situations.

use crate::script::Script;

/// Builds a scenario that rolls out config files. Nodes are numbered from 0. A config file is written as a
/// string with one letter per target, so "ab" defines the targets `a` and `b`.
struct Rollout(Script);

fn names(letters: &str) -> String {
    letters
        .chars()
        .map(String::from)
        .collect::<Vec<_>>()
        .join(",")
}

impl Rollout {
    /// Creates a scenario with `hosts` nodes, all of which are stopped at first.
    fn new(seed: u64, hosts: u32) -> Self {
        let targets = ('a'..='z').map(|it| format!("target {it} interval=1s api={}\n", it == 'z'));
        let mut script = Script::new(&format!(
            "seed {seed}\nnode n count={hosts}\n{}",
            targets.collect::<String>()
        ));
        (1..=hosts).for_each(|node| script.begin(&format!("kill n{node}")));
        Self(script)
    }

    fn on(&mut self, host: u32, action: &str, fields: &str) {
        self.0.step(&format!("{action} n{} {fields}", host + 1));
    }

    fn start(&mut self, host: u32, file: &str) {
        self.on(host, "deploy", &format!("targets={}", names(file)));
        self.0.end(&format!("kill n{}", host + 1));
        self.0.end(&format!("stop n{}", host + 1));
    }

    fn reload(&mut self, host: u32, file: &str) {
        self.on(host, "reload", &format!("targets={}", names(file)));
    }

    fn kill(&mut self, host: u32) {
        self.0.begin(&format!("kill n{}", host + 1));
    }

    fn stop(&mut self, host: u32) {
        self.0.begin(&format!("stop n{}", host + 1));
        self.run(4);
        self.kill(host);
    }

    fn cut(&mut self, hosts: &[u32], seconds: u64) {
        let names: Vec<String> = hosts.iter().map(|host| format!("n{}", host + 1)).collect();
        self.0
            .during(seconds, &format!("partition {}", names.join(",")));
    }

    const fn run(&mut self, seconds: u64) {
        self.0.wait(seconds);
    }

    /// The targets that each running node lists.
    fn lists(&self) -> Vec<(usize, String)> {
        let cluster = self.0.cluster();
        let list = |view: &health::View| view.rows(None).map(|row| row.name()).collect();
        cluster
            .views()
            .map(|(node, view, _)| (node, list(view)))
            .collect()
    }

    fn checked(&self, host: u32) -> String {
        self.lists()
            .into_iter()
            .find(|it| it.0 == host as usize)
            .unwrap_or_default()
            .1
    }

    /// The targets that all running nodes list, if they agree.
    fn all_check(&self) -> Result<String, Vec<(usize, String)>> {
        let lists = self.lists();
        let first = lists.first().map(|it| it.1.clone());
        first
            .filter(|first| lists.iter().all(|it| it.1 == *first))
            .ok_or(lists)
    }

    /// Returns (live members, known members), as the node `host` counts them.
    fn seen_of_known(&self, host: u32) -> Option<(usize, usize)> {
        let cluster = self.0.cluster();
        let (_, view, _) = cluster.views().find(|it| it.0 == host as usize)?;
        Some(view.cluster_view()?.seen_of_known())
    }
}

/// The seconds after which a new cluster has settled. In its first minute, the majority's config file wins.
const SETTLED: u64 = 75;

/// Starts `hosts` nodes with the config `file`, and runs them for `SETTLED` seconds.
fn cluster(seed: u64, hosts: u32, file: &str) -> Rollout {
    let mut rollout = Rollout::new(seed, hosts);
    (0..hosts).for_each(|host| rollout.start(host, file));
    rollout.run(SETTLED);
    assert_eq!(rollout.all_check(), Ok(file.to_owned()), "seed {seed}");
    rollout
}

#[track_caller]
fn all_check(rollout: &Rollout, file: &str) {
    assert_eq!(rollout.all_check(), Ok(file.to_owned()));
}

/// Runs for `seconds`, and asserts that all running nodes then list the targets of `file`.
#[track_caller]
fn all_check_after(rollout: &mut Rollout, seconds: u64, file: &str) {
    rollout.run(seconds);
    all_check(rollout, file);
}

#[test]
fn a_reload_on_one_node_stays_in_effect_when_the_others_reload_their_old_files() {
    let mut rollout = cluster(1, 5, "ab");
    rollout.reload(0, "abc");
    all_check_after(&mut rollout, 2, "abc");
    // The other nodes reload their old files, as they might during a log rotation.
    (1..5).for_each(|host| rollout.reload(host, "ab"));
    all_check_after(&mut rollout, 15, "abc");
    let cluster = rollout.0.cluster();
    let nodes = cluster.record().nodes.iter();
    let conflicts = Vec::from_iter(nodes.map(|it| it.file_conflicts.len()));
    assert_eq!(conflicts, [0, 1, 1, 1, 1]);
    (1..5).for_each(|host| rollout.reload(host, "abc"));
    all_check_after(&mut rollout, 5, "abc");
}

#[test]
fn a_reload_in_a_clusters_first_minute_wins_over_the_files_of_the_other_nodes() {
    let mut rollout = Rollout::new(5, 3);
    (0..3).for_each(|host| rollout.start(host, "ab"));
    rollout.run(10);
    rollout.reload(0, "abc");
    all_check_after(&mut rollout, 20, "abc");
}

#[test]
fn a_file_deployed_by_a_rolling_restart_takes_effect_with_the_last_node() {
    let mut rollout = cluster(2, 5, "abc");
    for file in ["ab", "abc", "abd"] {
        let before = rollout.checked(0);
        for host in 0..5 {
            all_check(&rollout, &before);
            rollout.stop(host);
            rollout.start(host, file);
            rollout.run(6);
        }
        all_check_after(&mut rollout, 4, file);
    }
}

#[test]
fn a_file_deployed_by_replacing_nodes_takes_effect_with_the_last_node() {
    for is_renamed in [false, true] {
        let mut rollout = cluster(3, 5, "ab");
        for host in 0..5 {
            all_check(&rollout, "ab");
            rollout.stop(host);
            rollout.on(host, "wipe", "");
            if is_renamed {
                rollout.on(host, "rename", "");
            }
            rollout.start(host, "abc");
            rollout.run(10);
        }
        all_check_after(&mut rollout, 4, "abc");
    }
}

#[test]
fn a_file_deployed_while_nodes_crash_takes_effect_once_all_have_it() {
    for seed in 0..6 {
        let mut rollout = cluster(10 + seed, 5, "ab");
        let order = (0..5).map(|n| (n * 2 + u32::try_from(seed).unwrap()) % 5);
        for (nth, host) in order.enumerate() {
            rollout.kill(host);
            if nth % 2 == 0 {
                rollout.run(1 + seed * 3);
            }
            rollout.start(host, "abc");
            rollout.run(seed % 3);
            if nth == 2 {
                // The third node crashes a second time, within 2 s of its restart.
                rollout.kill(host);
                rollout.run(2);
                rollout.start(host, "abc");
            }
        }
        all_check_after(&mut rollout, 15, "abc");
    }
}

#[test]
fn all_nodes_choose_the_same_of_two_concurrently_reloaded_files() {
    for seed in 0..8 {
        let mut rollout = cluster(20 + seed, 3, "ab");
        rollout.reload(0, "abx");
        rollout.reload(1, "aby");
        rollout.run(15);
        let both = rollout.all_check();
        assert!(
            both == Ok("abx".into()) || both == Ok("aby".into()),
            "{both:?}"
        );
    }
}

#[test]
fn a_config_rollback_survives_the_return_of_an_offline_node() {
    let mut rollout = cluster(30, 3, "ab");
    rollout.kill(2);
    rollout.run(5);
    for file in ["abc", "ab"] {
        (0..2).for_each(|host| rollout.reload(host, file));
        rollout.run(5);
    }
    // A delayed deployment now gives node 2 the file that the other nodes have already rolled back.
    rollout.start(2, "abc");
    all_check_after(&mut rollout, 20, "ab");
}

#[test]
fn a_config_rollback_survives_a_node_that_crashed_with_the_bad_file() {
    for seed in 0..5 {
        let mut rollout = cluster(40 + seed, 3, "abc");
        rollout.cut(&[2], 30);
        rollout.run(1);
        // Node 2 loads a bad file while it is cut off, and crashes before any peer learns of the file.
        rollout.reload(2, "a");
        rollout.run(1);
        rollout.kill(2);
        rollout.run(40);
        rollout.start(2, "abc");
        for _ in 0..25 {
            rollout.run(1);
            assert_eq!(rollout.checked(0), "abc", "not for a moment");
        }
        all_check(&rollout, "abc");
    }
}

#[test]
fn the_newest_file_wins_after_rollouts_on_both_sides_of_a_partition() {
    let mut rollout = cluster(50, 5, "a");
    rollout.cut(&[3, 4], 60);
    rollout.run(20);
    // Reloading an unchanged file must not make node 3's config count as newer, however often it is reloaded.
    for _ in 0..10 {
        rollout.reload(3, "a");
        rollout.run(1);
    }
    rollout.reload(3, "ab");
    rollout.reload(4, "ab");
    rollout.run(5);
    (0..3).for_each(|host| rollout.reload(host, "abc"));
    all_check_after(&mut rollout, 50, "abc");
}

#[test]
fn restarting_a_node_with_a_divergent_file_never_changes_the_config() {
    let mut rollout = cluster(60, 3, "abc");
    for _ in 0..3 {
        rollout.stop(2);
        rollout.start(2, "x");
        all_check_after(&mut rollout, 10, "abc");
    }
    // Node 2's divergent file has no effect even while node 2 is the only one running.
    rollout.stop(0);
    rollout.stop(1);
    all_check_after(&mut rollout, 30, "abc");
    (0..2).for_each(|host| rollout.start(host, "abc"));
    all_check_after(&mut rollout, 10, "abc");
}

#[test]
fn five_new_nodes_use_the_config_file_of_the_majority_if_one_has_a_different_file() {
    for odd in 0..5 {
        let mut rollout = Rollout::new(70 + u64::from(odd), 5);
        rollout.start(odd, "x");
        for host in (0..5).filter(|host| *host != odd) {
            rollout.run(u64::from(host) % 2);
            rollout.start(host, "ab");
        }
        all_check_after(&mut rollout, 20, "ab");
    }
}

#[test]
fn a_restart_in_a_clusters_first_minute_does_not_change_the_config() {
    for host in 0..2 {
        let files = ["ab", "x"];
        let mut rollout = Rollout::new(78, 2);
        (0..2).for_each(|host| rollout.start(host, files[host as usize]));
        rollout.run(10);
        let chosen = rollout.all_check().unwrap();
        rollout.stop(host);
        all_check_after(&mut rollout, 15, &chosen);
        rollout.start(host, files[host as usize]);
        all_check_after(&mut rollout, SETTLED, &chosen);
    }
}

#[test]
fn a_node_keeps_its_targets_when_two_nodes_with_other_files_join() {
    let mut rollout = Rollout::new(80, 3);
    rollout.start(0, "abcdefgh");
    rollout.run(SETTLED);
    (1..3).for_each(|host| rollout.start(host, "x"));
    all_check_after(&mut rollout, 20, "abcdefgh");
}

#[test]
fn the_larger_cluster_keeps_its_file_when_two_clusters_merge() {
    for (small, large) in [([0, 1], [2, 3, 4]), ([3, 4], [0, 1, 2])] {
        let mut rollout = Rollout::new(90, 5);
        rollout.cut(&small, 200);
        // The smaller cluster is older and has the newest file, but the larger cluster's file must win.
        small.iter().for_each(|host| rollout.start(*host, "s"));
        rollout.run(20);
        large.iter().for_each(|host| rollout.start(*host, "lm"));
        rollout.run(150);
        small.iter().for_each(|host| rollout.reload(*host, "st"));
        rollout.run(5);
        assert_eq!(rollout.checked(small[0]), "st");
        // The 200 s partition ends during this wait. The two clusters must then find each other and merge.
        all_check_after(&mut rollout, 100, "lm");
        assert_eq!(rollout.seen_of_known(0), Some((5, 5)));
    }
}

#[test]
fn renamed_nodes_do_not_count_as_additional_members() {
    let mut rollout = cluster(100, 3, "ab");
    (0..3).for_each(|host| rollout.kill(host));
    for host in 0..3 {
        rollout.on(host, "rename", "");
        rollout.start(host, "ab");
    }
    rollout.run(15);
    for host in 0..3 {
        assert_eq!(rollout.seen_of_known(host), Some((3, 3)), "on {host}");
    }
    all_check(&rollout, "ab");
}

#[test]
fn a_node_keeps_its_targets_when_it_becomes_standalone_and_when_it_rejoins() {
    let mut rollout = cluster(110, 3, "ab");
    rollout.0.step("put z by=n2");
    all_check_after(&mut rollout, 3, "abz");
    (0..3).for_each(|host| rollout.stop(host));
    rollout.0.begin("standalone n1");
    rollout.start(0, "ab");
    rollout.run(10);
    assert_eq!(rollout.checked(0), "abz");
    // On a standalone node, a new file takes effect immediately.
    rollout.reload(0, "abc");
    rollout.run(3);
    assert_eq!(rollout.checked(0), "abcz");
    rollout.stop(0);
    rollout.start(0, "a");
    rollout.run(5);
    assert_eq!(rollout.checked(0), "az");
    rollout.stop(0);
    rollout.0.end("standalone n1");
    (0..3).for_each(|host| rollout.start(host, "a"));
    all_check_after(&mut rollout, 20, "az");
    assert_eq!(rollout.seen_of_known(0), Some((3, 3)));
}
