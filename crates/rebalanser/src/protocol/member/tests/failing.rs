//! Resources whose work keeps failing.

use super::*;

const SECOND: Duration = Duration::from_secs(1);

fn join_broken(table: &mut Table, name: &str) {
    table.sit(config(name));
    table.seats.last_mut().unwrap().fails = |_| true;
}

fn starts(table: &Table) -> usize {
    table.seats.iter().map(|seat| seat.starts).sum()
}

#[test]
fn a_broken_member_interrupts_only_its_share_is_retried_with_backoff_and_recovers() {
    let mut table = Table::of(60, 2, |config| config);
    join_broken(&mut table, "broken");
    table.pass(SECOND * 3);
    assert_eq!(table.counts(), [30, 30, 0]);
    // Three attempts at each of its 20 resources, and one start where each returns.
    assert_eq!(starts(&table), 20 * 4);
    let mut retries = Vec::new();
    for second in 3..500 {
        let before = table.seats[2].starts;
        table.pass(SECOND);
        if table.seats[2].starts > before && retries.last().is_none_or(|last| second > last + 5) {
            retries.push(second);
        }
    }
    let minutes: Vec<u32> = retries.iter().map(|second| second / 60).collect();
    assert_eq!(minutes, [1, 3, 7]);
    table.seats[2].fails = |_| false;
    table.pass(SECOND * 500);
    assert_eq!(table.counts(), [20, 20, 20]);
}

#[test]
fn resources_find_the_one_healthy_member_among_broken_ones() {
    let mut table = Table::of(10, 1, |config| config);
    for name in names("broken", 4) {
        join_broken(&mut table, &name);
    }
    table.pass(SECOND * 45);
    assert_eq!(table.counts(), [10, 0, 0, 0, 0]);
}

#[test]
fn a_resource_that_fails_everywhere_is_not_served_moves_slowly_and_disturbs_no_other() {
    let mut table = Table::of(30, 30, |config| config);
    for seat in &mut table.seats {
        seat.fails = |name| name == "poison";
    }
    table.put(&Place::Resource("poison".into()), b"{}");
    let tokens = table.tokens.clone();
    table.pass(SECOND * 50);
    let view = table.seats[0].core.view();
    assert!(!view.is_served("poison") && view.is_served("r0"));
    assert_eq!(view.unserved(), 1);
    assert!((2..=5).contains(&view.failing_on("poison").count()));
    table.pass(SECOND * 550);
    table.tokens.remove("poison");
    assert_eq!(table.tokens, tokens);
    for seat in &mut table.seats {
        seat.fails = |_| false;
    }
    table.pass(SECOND * 30);
    assert_eq!(table.seats[0].core.view().unserved(), 0);
}

#[test]
fn a_failing_resource_stays_if_no_other_member_has_capacity_or_the_group_is_paused() {
    for paused in [false, true] {
        let most = if paused { 2 } else { 1 };
        let mut table = Table::of(2, 2, |config| config.with_max_resources(most));
        let charter =
            format!(r#"{{"version":1,"strategy":"handover","open":true,"paused":{paused}}}"#);
        table.put(&Place::Charter, charter.as_bytes());
        let (name, token) = table.seats[1].works.pop_first().unwrap();
        table.seats[1].fails = |_| true;
        let failed = Request::Failed(name.as_str().into(), token);
        table.seats[1].core.request(table.now, failed);
        table.pass(SECOND * 100);
        assert_eq!(table.counts(), [1, 0]);
        assert!(!table.seats[0].core.view().is_served(&name));
        table.seats[1].fails = |_| false;
        table.pass(SECOND * 25);
        assert!(table.seats[0].core.view().is_served(&name));
    }
}

#[test]
fn slow_failures_move_a_resource_and_quick_successes_do_not() {
    for (fails, run, counts) in [(true, SECOND * 135, [2, 0]), (false, SECOND, [1, 1])] {
        let mut table = Table::of(2, 2, |config| config);
        for _ in 0..3 {
            table.pass(run);
            let (name, token) = table.seats[1].works.pop_first().unwrap();
            let end = if fails {
                Request::Failed
            } else {
                Request::Completed
            };
            table.seats[1]
                .core
                .request(table.now, end(name.into(), token));
        }
        table.pass(SECOND * 2);
        assert_eq!(table.counts(), counts);
    }
}

#[test]
fn a_drain_names_the_resources_that_no_other_member_can_take() {
    let table = Table::of(5, 2, |config| config.with_max_resources(3));
    let view = table.seats[0].core.view();
    assert_eq!(view.cannot_move("m0").len(), 2);
    let table = Table::of(5, 2, |config| config);
    assert!(table.seats[0].core.view().cannot_move("m0").is_empty());
}
