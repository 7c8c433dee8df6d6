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

    /// How many members a node sees, and how many it knows of.
    fn seen_of_known(&self, host: u32) -> Option<(usize, usize)> {
        let cluster = self.0.cluster();
        let (_, view, _) = cluster.views().find(|it| it.0 == host as usize)?;
        Some(view.fleet()?.seen_of_known())
    }
}

/// Older than the minute in which a cluster has nothing to keep.
const SETTLED: u64 = 75;

/// A cluster whose nodes all have this file, and had it for a while.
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
fn a_file_that_is_reloaded_on_one_node_takes_effect_on_all_and_an_old_one_does_not_undo_it() {
    let mut fleet = cluster(1, 5, "ab");
    fleet.reload(0, "abc");
    fleet.run(2);
    all_check(&fleet, "abc");
    // A log rotation has the others read their old files again.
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
fn a_file_that_comes_with_restarts_takes_effect_with_the_last_node() {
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
fn a_file_that_comes_with_new_images_takes_effect_with_the_last_node() {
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
fn a_file_that_comes_while_nodes_crash_is_in_effect_once_all_have_it() {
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
                // It dies once more before anybody has heard of it.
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
fn of_two_files_that_are_reloaded_at_once_all_nodes_take_the_same() {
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
fn a_rollback_holds_though_a_node_was_away_meanwhile() {
    let mut fleet = cluster(30, 3, "ab");
    fleet.kill(2);
    fleet.run(5);
    for file in ["abc", "ab"] {
        (0..2).for_each(|host| fleet.reload(host, file));
        fleet.run(5);
    }
    // It gets the file that was taken back: its deployment was late.
    fleet.start(2, "abc");
    fleet.run(20);
    all_check(&fleet, "ab");
}

#[test]
fn a_rollback_holds_though_a_node_died_right_after_it_had_taken_the_bad_file() {
    for seed in 0..5 {
        let mut fleet = cluster(40 + seed, 3, "abc");
        fleet.cut(&[2], 30);
        fleet.run(1);
        // Only this one has ever read it, and nobody has heard of it.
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
fn after_a_cut_with_rollouts_on_both_sides_the_newest_is_in_effect() {
    let mut fleet = cluster(50, 5, "a");
    fleet.cut(&[3, 4], 60);
    fleet.run(20);
    // An old file, read again and again, is no news.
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
fn a_file_that_differs_for_good_changes_nothing_however_often_its_node_restarts() {
    let mut fleet = cluster(60, 3, "abc");
    for _ in 0..3 {
        fleet.stop(2);
        fleet.start(2, "x");
        fleet.run(10);
        all_check(&fleet, "abc");
    }
    // Neither does it when it is the only one that is left for a while.
    fleet.stop(0);
    fleet.stop(1);
    fleet.run(30);
    all_check(&fleet, "abc");
    (0..2).for_each(|host| fleet.start(host, "abc"));
    fleet.run(10);
    all_check(&fleet, "abc");
}

#[test]
fn of_five_that_start_at_once_one_with_an_odd_file_is_outvoted() {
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
fn one_node_that_grows_to_three_keeps_its_targets_whatever_the_new_ones_bring() {
    let mut fleet = Rollout::new(80, 3);
    fleet.start(0, "abcdefgh");
    fleet.run(SETTLED);
    (1..3).for_each(|host| fleet.start(host, "x"));
    fleet.run(20);
    all_check(&fleet, "abcdefgh");
}

#[test]
fn of_two_clusters_that_never_met_the_larger_keeps_its_file() {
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
        // However long it took, they find each other.
        fleet.run(100);
        all_check(&fleet, "lm");
        assert_eq!(fleet.seen_of_known(0), Some((5, 5)));
    }
}

#[test]
fn nodes_that_get_other_names_on_their_disks_are_nobody_more() {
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
fn a_node_that_is_alone_from_now_on_keeps_all_and_brings_it_back() {
    let mut fleet = cluster(110, 3, "ab");
    fleet.0.step("put z by=n2");
    fleet.run(3);
    all_check(&fleet, "abz");
    (0..3).for_each(|host| fleet.stop(host));
    fleet.0.begin("standalone n1");
    fleet.start(0, "ab");
    fleet.run(10);
    assert_eq!(fleet.checked(0), "abz");
    // Its file counts at once now.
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
