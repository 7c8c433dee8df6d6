//! Which config file is in effect after reloads, rollouts and replacements of nodes. The table in
//! `docs/guides/cluster.md` has the same situations.

use crate::script::Script;

/// Nodes, counted from 0, whose config file is a text in which every letter is a target.
struct Rollout(Script);

fn names(letters: &str) -> String {
    letters
        .chars()
        .map(String::from)
        .collect::<Vec<_>>()
        .join(",")
}

impl Rollout {
    /// No node runs at first.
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

    /// The numbers of live and of known members on a node.
    fn seen_of_known(&self, host: u32) -> Option<(usize, usize)> {
        let cluster = self.0.cluster();
        let (_, view, _) = cluster.views().find(|it| it.0 == host as usize)?;
        Some(view.cluster_view()?.seen_of_known())
    }
}

/// Longer than a cluster's first minute, in which its config is still easily replaced.
const SETTLED: u64 = 75;

/// An established cluster whose nodes all have this file.
fn cluster(seed: u64, hosts: u32, file: &str) -> Rollout {
    let mut fleet = Rollout::new(seed, hosts);
    (0..hosts).for_each(|host| fleet.start(host, file));
    fleet.run(SETTLED);
    assert_eq!(fleet.all_check(), Ok(file.to_owned()), "seed {seed}");
    fleet
}

#[track_caller]
fn all_check(fleet: &Rollout, file: &str) {
    assert_eq!(fleet.all_check(), Ok(file.to_owned()));
}

#[test]
fn a_reload_on_one_node_applies_to_all_and_stale_files_do_not_undo_it() {
    let mut fleet = cluster(1, 5, "ab");
    fleet.reload(0, "abc");
    fleet.run(2);
    all_check(&fleet, "abc");
    // A log rotation makes the other nodes reload their old files.
    (1..5).for_each(|host| fleet.reload(host, "ab"));
    fleet.run(15);
    all_check(&fleet, "abc");
    let conflicts = fleet
        .0
        .cluster()
        .record()
        .nodes
        .iter()
        .map(|it| it.file_conflicts.len())
        .collect::<Vec<_>>();
    assert_eq!(conflicts, [0, 1, 1, 1, 1]);
    (1..5).for_each(|host| fleet.reload(host, "abc"));
    fleet.run(5);
    all_check(&fleet, "abc");
}

#[test]
fn a_reload_in_a_clusters_first_minute_is_not_outvoted() {
    let mut fleet = Rollout::new(5, 3);
    (0..3).for_each(|host| fleet.start(host, "ab"));
    fleet.run(10);
    fleet.reload(0, "abc");
    fleet.run(20);
    all_check(&fleet, "abc");
}

#[test]
fn a_file_deployed_by_a_rolling_restart_takes_effect_with_the_last_node() {
    let mut fleet = cluster(2, 5, "abc");
    for file in ["ab", "abc", "abd"] {
        let before = fleet.checked(0);
        for host in 0..5 {
            all_check(&fleet, &before);
            fleet.stop(host);
            fleet.start(host, file);
            fleet.run(6);
        }
        fleet.run(4);
        all_check(&fleet, file);
    }
}

#[test]
fn a_file_deployed_by_replacing_nodes_takes_effect_with_the_last_node() {
    for is_renamed in [false, true] {
        let mut fleet = cluster(3, 5, "ab");
        for host in 0..5 {
            all_check(&fleet, "ab");
            fleet.stop(host);
            fleet.on(host, "wipe", "");
            if is_renamed {
                fleet.on(host, "rename", "");
            }
            fleet.start(host, "abc");
            fleet.run(10);
        }
        fleet.run(4);
        all_check(&fleet, "abc");
    }
}

#[test]
fn a_file_deployed_while_nodes_crash_takes_effect_once_all_have_it() {
    for seed in 0..6 {
        let mut fleet = cluster(10 + seed, 5, "ab");
        let order = (0..5).map(|n| (n * 2 + u32::try_from(seed).unwrap()) % 5);
        for (nth, host) in order.enumerate() {
            fleet.kill(host);
            if nth % 2 == 0 {
                fleet.run(1 + seed * 3);
            }
            fleet.start(host, "abc");
            fleet.run(seed % 3);
            if nth == 2 {
                // It crashes again before any peer learns of its restart.
                fleet.kill(host);
                fleet.run(2);
                fleet.start(host, "abc");
            }
        }
        fleet.run(15);
        all_check(&fleet, "abc");
    }
}

#[test]
fn all_nodes_choose_the_same_of_two_concurrently_reloaded_files() {
    for seed in 0..8 {
        let mut fleet = cluster(20 + seed, 3, "ab");
        fleet.reload(0, "abx");
        fleet.reload(1, "aby");
        fleet.run(15);
        let both = fleet.all_check();
        assert!(
            both == Ok("abx".into()) || both == Ok("aby".into()),
            "{both:?}"
        );
    }
}

#[test]
fn a_config_rollback_survives_the_return_of_an_offline_node() {
    let mut fleet = cluster(30, 3, "ab");
    fleet.kill(2);
    fleet.run(5);
    for file in ["abc", "ab"] {
        (0..2).for_each(|host| fleet.reload(host, file));
        fleet.run(5);
    }
    // Its deployment is late, so it gets the file that was rolled back.
    fleet.start(2, "abc");
    fleet.run(20);
    all_check(&fleet, "ab");
}

#[test]
fn a_config_rollback_survives_a_node_that_crashed_with_the_bad_file() {
    for seed in 0..5 {
        let mut fleet = cluster(40 + seed, 3, "abc");
        fleet.cut(&[2], 30);
        fleet.run(1);
        // Only this node has read the file, and no peer has learned of it.
        fleet.reload(2, "a");
        fleet.run(1);
        fleet.kill(2);
        fleet.run(40);
        fleet.start(2, "abc");
        for _ in 0..25 {
            fleet.run(1);
            assert_eq!(fleet.checked(0), "abc", "not for a moment");
        }
        all_check(&fleet, "abc");
    }
}

#[test]
fn the_newest_file_wins_after_rollouts_on_both_sides_of_a_partition() {
    let mut fleet = cluster(50, 5, "a");
    fleet.cut(&[3, 4], 60);
    fleet.run(20);
    // Reloading an old file does not make it newer.
    for _ in 0..10 {
        fleet.reload(3, "a");
        fleet.run(1);
    }
    fleet.reload(3, "ab");
    fleet.reload(4, "ab");
    fleet.run(5);
    (0..3).for_each(|host| fleet.reload(host, "abc"));
    fleet.run(50);
    all_check(&fleet, "abc");
}

#[test]
fn restarting_a_node_with_a_divergent_file_never_changes_the_config() {
    let mut fleet = cluster(60, 3, "abc");
    for _ in 0..3 {
        fleet.stop(2);
        fleet.start(2, "x");
        fleet.run(10);
        all_check(&fleet, "abc");
    }
    // The file has no effect even while its node is the only one running.
    fleet.stop(0);
    fleet.stop(1);
    fleet.run(30);
    all_check(&fleet, "abc");
    (0..2).for_each(|host| fleet.start(host, "abc"));
    fleet.run(10);
    all_check(&fleet, "abc");
}

#[test]
fn one_divergent_file_among_five_new_nodes_is_outvoted() {
    for odd in 0..5 {
        let mut fleet = Rollout::new(70 + u64::from(odd), 5);
        fleet.start(odd, "x");
        for host in (0..5).filter(|host| *host != odd) {
            fleet.run(u64::from(host) % 2);
            fleet.start(host, "ab");
        }
        fleet.run(20);
        all_check(&fleet, "ab");
    }
}

#[test]
fn a_node_keeps_its_targets_when_two_nodes_with_other_files_join() {
    let mut fleet = Rollout::new(80, 3);
    fleet.start(0, "abcdefgh");
    fleet.run(SETTLED);
    (1..3).for_each(|host| fleet.start(host, "x"));
    fleet.run(20);
    all_check(&fleet, "abcdefgh");
}

#[test]
fn the_larger_cluster_keeps_its_file_when_two_clusters_merge() {
    for (small, large) in [([0, 1], [2, 3, 4]), ([3, 4], [0, 1, 2])] {
        let mut fleet = Rollout::new(90, 5);
        fleet.cut(&small, 200);
        // The smaller one is older, and the last to have read its file.
        small.iter().for_each(|host| fleet.start(*host, "s"));
        fleet.run(20);
        large.iter().for_each(|host| fleet.start(*host, "lm"));
        fleet.run(150);
        small.iter().for_each(|host| fleet.reload(*host, "st"));
        fleet.run(5);
        assert_eq!(fleet.checked(small[0]), "st");
        // The clusters find each other even after a long time.
        fleet.run(100);
        all_check(&fleet, "lm");
        assert_eq!(fleet.seen_of_known(0), Some((5, 5)));
    }
}

#[test]
fn renamed_nodes_do_not_count_as_additional_members() {
    let mut fleet = cluster(100, 3, "ab");
    (0..3).for_each(|host| fleet.kill(host));
    for host in 0..3 {
        fleet.on(host, "rename", "");
        fleet.start(host, "ab");
    }
    fleet.run(15);
    for host in 0..3 {
        assert_eq!(fleet.seen_of_known(host), Some((3, 3)), "on {host}");
    }
    all_check(&fleet, "ab");
}

#[test]
fn a_node_keeps_its_targets_when_it_becomes_standalone_and_when_it_rejoins() {
    let mut fleet = cluster(110, 3, "ab");
    fleet.0.step("put z by=n2");
    fleet.run(3);
    all_check(&fleet, "abz");
    (0..3).for_each(|host| fleet.stop(host));
    fleet.0.begin("standalone n1");
    fleet.start(0, "ab");
    fleet.run(10);
    assert_eq!(fleet.checked(0), "abz");
    // Its file now takes effect immediately.
    fleet.reload(0, "abc");
    fleet.run(3);
    assert_eq!(fleet.checked(0), "abcz");
    fleet.stop(0);
    fleet.start(0, "a");
    fleet.run(5);
    assert_eq!(fleet.checked(0), "az");
    fleet.stop(0);
    fleet.0.end("standalone n1");
    (0..3).for_each(|host| fleet.start(host, "a"));
    fleet.run(20);
    all_check(&fleet, "az");
    assert_eq!(fleet.seen_of_known(0), Some((3, 3)));
}
