//! Tests of resources whose work keeps failing.

use super::*;

fn join_broken(cluster: &mut Cluster, name: &str) {
    cluster.join(config(name));
    cluster.members.last_mut().unwrap().fails = |_| true;
}

#[test]
fn a_member_whose_work_always_fails_is_given_resources_again_at_growing_intervals() {
    let mut cluster = Cluster::of(60, 2, |config| config);
    join_broken(&mut cluster, "broken");
    cluster.advance(SECOND * 3);
    assert_eq!(cluster.counts(), [30, 30, 0]);
    // Each of the broken member's 20 resources fails three times there, then starts once on another member.
    assert_eq!(cluster.starts(), 20 * 4);
    let mut retries = Vec::new();
    for second in 3..500 {
        let before = cluster.members[2].starts;
        cluster.advance(SECOND);
        if cluster.members[2].starts > before && retries.last().is_none_or(|last| second > last + 5)
        {
            retries.push(second);
        }
    }
    let minutes: Vec<u32> = retries.iter().map(|second| second / 60).collect();
    assert_eq!(minutes, [1, 3, 7]);
    cluster.members[2].fails = |_| false;
    cluster.advance(SECOND * 500);
    assert_eq!(cluster.counts(), [20, 20, 20]);
}

#[test]
fn resources_move_to_the_only_member_on_which_their_work_does_not_fail() {
    let mut cluster = Cluster::of(10, 1, |config| config);
    for name in names("broken", 4) {
        join_broken(&mut cluster, &name);
    }
    cluster.advance(SECOND * 45);
    assert_eq!(cluster.counts(), [10, 0, 0, 0, 0]);
}

#[test]
fn a_resource_that_fails_on_every_member_causes_no_restart_of_other_resources() {
    let mut cluster = Cluster::of(30, 30, |config| config);
    for member in &mut cluster.members {
        member.fails = |name| name == "poison";
    }
    cluster.add(&["poison"]);
    let tokens = cluster.tokens.clone();
    cluster.advance(SECOND * 50);
    let view = cluster.members[0].core.view();
    assert!(!view.is_served("poison") && view.is_served("r0"));
    assert_eq!(view.unserved(), 1);
    assert!((2..=5).contains(&view.failing_on("poison").count()));
    cluster.advance(SECOND * 550);
    cluster.tokens.remove("poison");
    assert_eq!(cluster.tokens, tokens);
    for member in &mut cluster.members {
        member.fails = |_| false;
    }
    cluster.advance(SECOND * 30);
    assert_eq!(cluster.members[0].core.view().unserved(), 0);
}

#[test]
fn a_failing_resource_stays_if_no_other_member_has_capacity_or_the_group_is_paused() {
    for paused in [false, true] {
        let most = if paused { 2 } else { 1 };
        let mut cluster = Cluster::of(2, 2, |config| config.with_max_resources(most));
        let settings =
            format!(r#"{{"version":1,"strategy":"handover","open":true,"paused":{paused}}}"#);
        cluster.put(&RecordId::Settings, settings.as_bytes());
        let (name, token) = cluster.members[1].works.pop_first().unwrap();
        cluster.members[1].fails = |_| true;
        let failed = Request::Failed(name.as_str().into(), token);
        cluster.members[1].core.request(cluster.now, failed);
        cluster.advance(SECOND * 100);
        assert_eq!(cluster.counts(), [1, 0]);
        assert!(!cluster.members[0].core.view().is_served(&name));
        cluster.members[1].fails = |_| false;
        cluster.advance(SECOND * 25);
        assert!(cluster.members[0].core.view().is_served(&name));
    }
}

#[test]
fn work_that_ends_three_times_in_a_row_is_moved_only_if_it_reports_failures() {
    for (fails, run, counts) in [(true, SECOND * 135, [2, 0]), (false, SECOND, [1, 1])] {
        let mut cluster = Cluster::of(2, 2, |config| config);
        for _ in 0..3 {
            cluster.advance(run);
            let (name, token) = cluster.members[1].works.pop_first().unwrap();
            let end = if fails {
                Request::Failed
            } else {
                Request::Completed
            };
            cluster.members[1]
                .core
                .request(cluster.now, end(name.into(), token));
        }
        cluster.advance(SECOND * 2);
        assert_eq!(cluster.counts(), counts);
    }
}

#[test]
fn cannot_move_lists_the_resources_that_no_other_member_can_take() {
    let cluster = Cluster::of(5, 2, |config| config.with_max_resources(3));
    let view = cluster.members[0].core.view();
    assert_eq!(view.cannot_move("m0").len(), 2);
    let cluster = Cluster::of(5, 2, |config| config);
    assert!(cluster.members[0].core.view().cannot_move("m0").is_empty());
}
