//! Rolling deploys with the settings that the manual recommends.

use testkit::Process;

use super::{TestGroup, WORKER};

const RESOURCES: usize = 30;
const NAMES: [&str; 5] = ["ann", "bob", "cat", "dan", "eve"];

/// Replaces five members one by one. `replace` returns the successor and its name.
fn deploy(flags: &[&str], replace: impl Fn(&TestGroup, &str, Process) -> (String, Process)) {
    let group = TestGroup::new();
    let old = NAMES.map(|name| (name, group.member(name, flags, &WORKER)));
    group.wait_for_members(NAMES.len());
    group.add_list(&String::from_iter(
        (0..RESOURCES).map(|at| format!("q{at}\n")),
    ));
    group.wait_for_lines("starts", RESOURCES);
    assert_eq!(group.holds(&NAMES), [6; 5]);
    let new = old.map(|(name, member)| {
        let (name, successor) = replace(&group, name, member);
        group.wait("the successor works", || {
            group.holds(&[&name]) != [0] && group.served().len() == RESOURCES
        });
        (name, successor)
    });
    // Moves that were only postponed count too.
    group.succeeds(&["rebalance"]);
    let names = new.each_ref().map(|(name, _)| name.as_str());
    group.wait("the group is balanced", || {
        group.holds(&names) == [6; 5] && group.served().len() == RESOURCES
    });
    let starts = || group.read("starts").lines().count() - RESOURCES;
    group.wait("every resource has restarted", || starts() >= RESOURCES);
    assert!(starts() <= 36, "{}", group.read("starts"));
    group.assert_no_overlaps();
}

#[test]
fn a_rebalance_delay_limits_the_moves_when_new_members_start_first() {
    let flags = ["--rebalance-delay", "5m", "--ttl", "10s"];
    deploy(&flags, |group, name, mut old| {
        let name = format!("{name}-2");
        let successor = group.member(&name, &flags, &WORKER);
        group.wait_for_members(NAMES.len() + 1);
        // Without the delay, a plan would follow within this time.
        std::thread::sleep(std::time::Duration::from_secs(1));
        assert!(old.terminate());
        (name, successor)
    });
}

#[test]
fn a_grace_period_limits_the_moves_when_members_restart_under_their_names() {
    let flags = ["--grace", "5m", "--ttl", "10s"];
    deploy(&flags, |group, name, mut old| {
        assert!(old.terminate());
        (name.to_owned(), group.member(name, &flags, &WORKER))
    });
}
