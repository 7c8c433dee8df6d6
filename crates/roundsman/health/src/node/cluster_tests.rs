//! Scripted tests of a few nodes in the simulated world: ownership, votes, restarts and partitions.
//!
//! Packets take a millisecond and are lost only where a test cuts a link. The simulator covers
//! random delays and losses.

mod address_changes;
mod confirmation_probes;
mod event_log;
mod events;
mod faults;
mod first_sync;
mod forgotten;
mod growth;
mod handovers;
mod hostile_peers;
mod items;
mod joining;
mod journal;
mod mass;
mod missed_checks;
mod notifications;
mod operations;
mod owner_stats;
mod pair;
mod pauses;
mod pods;
mod random_scenarios;
mod redefined;
mod reloads;
mod resets;
mod revisions;
mod sections;
mod shared_memory;
mod sliced_alerts;
mod slices;
mod started_runs;
mod status_notices;
mod test_cluster;
mod unresponsive_peers;
mod uplink_loss;
mod versions;
mod views;
mod watermarks;
mod yielding;
mod zones;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use base::{Duration, NodeId, Origin, Ticket, Version, Wall, Way};
use membership::State as MemberState;
use model::outcome::Probed;
use model::{Cause, CheckResult, Definition, InconclusiveReason, Phase, Reason, Source, State};

use super::*;
use crate::cluster::{ClusterConfig, Key, LogEvent, WIRE, Write};
use crate::defect::Defect;
use crate::explain::{CheckRecord, Missing, OwnerStats, RecentResults};
use crate::targets::testing::{changed, definition};
use crate::view::Reach;
use operations::{edited, every, located, numbered, numbered_every};
use test_cluster::{TestCluster, address, host, target};

const MS: u64 = 1_000;
const REFUSED: CheckResult = CheckResult::Failed(Reason::Refused);
const TIMEOUT: CheckResult = CheckResult::Failed(Reason::Timeout(Phase::Connect));
const UNABLE: CheckResult = CheckResult::Inconclusive(InconclusiveReason::Unable);

#[test]
fn three_nodes_share_the_targets_and_each_shows_all_of_them_as_fresh() {
    let cluster = TestCluster::new(3, 30).after(12);
    let mut owned = [0; 3];
    for i in 0..30 {
        let name = format!("t{i}");
        let owner = cluster.owner(0, &name);
        owned[cluster.owner_host(&name)] += 1;
        for at in 0..3 {
            assert_eq!(cluster.owner(at, &name), owner);
            assert_eq!(cluster.state(at, &name).0, State::Up, "{name} on n{at}");
            assert!(!cluster.is_stale(at, &name), "{name} on n{at}");
        }
    }
    assert!(owned.iter().all(|n| *n > 2), "{owned:?}");
    // Only the owner checks a target, once a second, so the last 5 s hold exactly five checks.
    let (from, to) = (Time(cluster.now().0 - 5_000 * MS), cluster.now());
    for i in 0..30 {
        assert_eq!(cluster.probes_of(&format!("t{i}"), from, to), 5, "t{i}");
    }
}

#[test]
fn every_node_emits_one_down_event_for_a_confirmed_outage() {
    let mut cluster = TestCluster::settled(3, 6);
    cluster.all_see("t1", REFUSED);
    cluster.run(6);
    for at in 0..3 {
        assert_eq!(cluster.state(at, "t1"), (State::Down, 2));
        let events = cluster.hosts[at]
            .events
            .iter()
            .filter(|e| e.starts_with("t1 "));
        assert_eq!(events.collect::<Vec<_>>(), ["t1 1 up", "t1 2 down"]);
        let row = cluster.row(at, "t1");
        let votes = row.votes().expect("peers have voted");
        assert!(votes.votes.len() == 3 && !votes.contested);
    }
    cluster.all_see("t1", CheckResult::Passed);
    cluster.run(4);
    for at in 0..3 {
        assert_eq!(cluster.state(at, "t1"), (State::Up, 3));
    }
}

#[test]
fn an_owner_that_alone_sees_a_failure_is_outvoted_and_yields_the_target() {
    let mut cluster = TestCluster::settled(3, 6);
    let owner = cluster.owner_host("t2");
    cluster.sees(owner, "t2", REFUSED);
    cluster.run(5);
    assert_eq!(cluster.state(0, "t2"), (State::Up, 1));
    let row = cluster.row(1, "t2");
    assert!(row.votes().is_some_and(|votes| votes.contested));
    cluster.run(15);
    assert_ne!(cluster.owner_host("t2"), owner);
    assert_eq!(cluster.state(1, "t2"), (State::Up, 1));
}

#[test]
fn an_isolated_owner_reports_unconfirmed_while_the_majority_keeps_the_target_up() {
    let mut cluster = TestCluster::settled(3, 9);
    let name = cluster.first_owned_by(0);
    cluster.isolate(0);
    cluster.sees(0, &name, REFUSED);
    cluster.run(20);
    assert_eq!(cluster.state(0, &name).0, State::Unknown);
    let row = cluster.row(0, &name);
    assert_eq!(row.status().reason, Reason::Unconfirmed);
    assert_eq!(cluster.state(1, &name), (State::Up, 1));
    assert_ne!(cluster.owner(1, &name), "n0");
    cluster.heal();
    cluster.sees(0, &name, CheckResult::Passed);
    cluster.run(25);
    for at in 0..3 {
        let (state, _) = cluster.state(at, &name);
        assert_eq!(state, State::Up, "n{at}");
        assert_eq!(cluster.state(at, &name), cluster.state(0, &name));
    }
}

#[test]
fn a_target_keeps_its_check_schedule_when_it_is_taken_over_from_a_dead_node() {
    let mut cluster = TestCluster::settled(3, 20);
    let name = cluster.first_owned_by(2);
    let phase = |cluster: &TestCluster| {
        let last = cluster.probes.iter().rev().find(|(_, _, of)| **of == *name);
        last.expect("it is checked").0.0 / MS % 1_000
    };
    let before = phase(&cluster);
    let died = cluster.now();
    cluster.kill(2);
    cluster.run(15);
    assert_eq!(phase(&cluster).abs_diff(before) % 999, 0);
    let times = [vec![died], cluster.starts(&name, died)].concat();
    let gap = times.windows(2).map(|w| w[1].since(w[0])).max().unwrap();
    assert!(gap < Duration::from_secs(7), "{gap:?}");
    assert_eq!(
        cluster.state(0, &name),
        (State::Up, 1),
        "a takeover causes no transition"
    );
    cluster.boot(2);
    cluster.run(15);
    assert_eq!(cluster.owner(0, &name), "n2");
    assert_eq!(cluster.owner(2, &name), "n2");
    assert_eq!(cluster.state(2, &name), (State::Up, 1));
}

#[test]
fn a_target_created_or_deleted_on_one_node_appears_or_disappears_on_all() {
    let mut cluster = TestCluster::new(3, 3).after(8);
    cluster.handle(0, Input::Put(Request(7), target("new", 2)));
    cluster.run(3);
    let (_, answer) = cluster.hosts[0].replies[0];
    let Answer::Created(version) = answer else {
        panic!("{answer:?}");
    };
    for at in 0..3 {
        assert_eq!(cluster.state(at, "new").0, State::Up);
        let reach = cluster.view(at).reach(version);
        assert_eq!(reach, Reach::Shown, "n{at}");
    }
    cluster.all_see("new", REFUSED);
    cluster.run(6);
    assert_eq!(cluster.state(1, "new").1, 2);
    cluster.handle(2, Input::Delete(Request(8), "new".into()));
    cluster.run(3);
    for at in cluster.running() {
        assert!(!cluster.has_target(at, "new"));
    }
    cluster.handle(1, Input::Put(Request(9), target("new", 2)));
    cluster.run_ms(300);
    assert_eq!(cluster.state(0, "new").1, 0, "the old status is gone too");
}

#[test]
fn statuses_and_the_revision_survive_a_restart_of_all_nodes() {
    let mut cluster = TestCluster::settled(3, 8);
    cluster.all_see("t3", REFUSED);
    cluster.run(6);
    (0..3).for_each(|at| cluster.kill(at));
    cluster.run(2);
    (0..3).for_each(|at| cluster.boot(at));
    cluster.run_ms(20);
    assert_eq!(
        cluster.state(1, "t3"),
        (State::Down, 2),
        "restored from its own disk at once"
    );
    cluster.run(12);
    for at in 0..3 {
        assert_eq!(cluster.state(at, "t3"), (State::Down, 2));
        assert_eq!(cluster.state(at, "t4"), (State::Up, 1));
        let log_events = cluster.hosts[at].log_events.iter();
        let revisions = BTreeSet::from_iter(log_events.filter_map(|it| match it {
            LogEvent::Revision { revision, .. } => Some(*revision),
            _ => None,
        }));
        assert_eq!(
            revisions.len(),
            1,
            "an unchanged file makes no new revision"
        );
    }
}

#[test]
fn a_graceful_leave_misses_no_check() {
    let mut cluster = TestCluster::settled(3, 20);
    let name = cluster.first_owned_by(1);
    let from = cluster.now();
    cluster.handle(1, Input::Leave(Duration::from_secs(10)));
    cluster.run(8);
    assert!(cluster.hosts[1].has_left);
    cluster.kill(1);
    cluster.run(4);
    let times = cluster.starts(&name, Time(from.0 - 1_000 * MS));
    let gap = times.windows(2).map(|w| w[1].since(w[0])).max().unwrap();
    assert!(gap < Duration::from_millis(1_100), "{gap:?}");
    let mut members = cluster.cluster_view(0).members.iter();
    let member = members.find(|it| &*it.name == "n1").unwrap();
    assert_eq!(member.state, MemberState::Left);
}

#[test]
fn a_node_that_restarts_with_the_old_file_does_not_undo_a_new_revision() {
    let mut cluster = TestCluster::new(3, 5).after(8);
    let old = cluster.file.clone();
    let mut new = old.clone();
    new.remove(0);
    new.push(target("added", 0));
    cluster.load_file(1, new);
    cluster.run(3);
    // Restart n2, whose config file still has the old content.
    cluster.kill(2);
    cluster.run(1);
    cluster.boot(2);
    cluster.run(12);
    for at in 0..3 {
        assert!(cluster.has_target(at, "added"), "n{at}");
        assert!(!cluster.has_target(at, "t0"), "n{at}");
    }
    let is_adoption = |it: &LogEvent| matches!(it, LogEvent::File { is_in_effect: false, by, .. } if &**by == "n1");
    let log_events = &cluster.hosts[2].log_events;
    assert!(log_events.iter().any(is_adoption), "{log_events:?}");
    // Roll back by loading the old file on n1, which is the node that loaded the new file.
    cluster.load_file(1, old);
    cluster.run(3);
    assert!(cluster.has_target(2, "t0"));
}

#[test]
fn the_reason_of_a_confirmed_timeout_names_the_phase_that_timed_out() {
    let mut cluster = TestCluster::new(2, 2).after(8);
    cluster.all_see("t0", TIMEOUT);
    cluster.run(8);
    let row = cluster.row(0, "t0");
    assert_eq!(row.status().reason, Reason::Timeout(Phase::Connect));
}

#[test]
fn a_target_that_its_owner_cannot_probe_moves_to_the_next_node() {
    let mut cluster = TestCluster::settled(3, 6);
    let owner = cluster.owner_host("t5");
    cluster.sees(owner, "t5", UNABLE);
    cluster.run(4);
    assert_ne!(cluster.owner_host("t5"), owner);
    assert_eq!(cluster.state(owner, "t5"), (State::Up, 1));
}

#[test]
fn a_definition_that_is_too_large_for_the_store_fails_validation() {
    let mut long = Definition::clone(&target("long", 0));
    long.labels = Box::new([("a".into(), "x".repeat(Definition::BYTES_MAX).into())]);
    let refused = long.check();
    assert!(matches!(refused, Err(model::DefinitionError::Bytes(n)) if n > 60 << 10));
    long.labels = Box::new([("a".into(), "x".repeat(Definition::BYTES_MAX - 500).into())]);
    assert_eq!(long.check(), Ok(()));
    assert!(model::definition::encode(&long).len() < store::VALUE_MAX);
}

#[test]
fn vote_requests_decisions_and_takeovers_are_logged() {
    let mut cluster = TestCluster::settled(3, 6);
    let owner = cluster.owner_host("t1");
    cluster.all_see("t1", REFUSED);
    cluster.run(6);
    let is_request = |n: &LogEvent| matches!(n, LogEvent::VotesRequested { target, of, .. } if &**target == "t1" && of.len() == 2);
    let is_decision = |n: &LogEvent| matches!(n, LogEvent::VotesDecided { target, decision: "down", .. } if &**target == "t1");
    let is_vote =
        |n: &LogEvent| matches!(n, LogEvent::VoteSent { result, .. } if *result == REFUSED);
    for at in 0..3 {
        let times = usize::from(at == owner);
        assert_eq!(cluster.logged(at, is_request).len(), times, "n{at}");
        assert_eq!(cluster.logged(at, is_decision).len(), times, "n{at}");
        assert_eq!(cluster.logged(at, is_vote).len(), 1 - times, "n{at}");
    }
    cluster.kill(owner);
    cluster.run(15);
    let is_takeover = |n: &LogEvent| matches!(n, LogEvent::Moved { is_taken: true, why: "the owner left or failed", first, .. } if first.iter().any(|t| &**t == "t1"));
    let takers = (0..3).filter(|at| cluster.logged(*at, is_takeover).len() == 1);
    assert_eq!(takers.count(), 1);
}
