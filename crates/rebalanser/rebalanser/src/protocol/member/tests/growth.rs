//! Tests that the registry and the members keep no state about removed resources and departed members.

use super::*;

fn remove(cluster: &mut Cluster, names: &[String]) {
    let keys = Keys::new("g");
    let changes = names.iter().map(|name| Change::Delete(keys.resource(name)));
    cluster.write(changes.collect());
    cluster.perform_all();
}

#[test]
fn removed_resources_leave_no_keys_or_state_behind() {
    let mut cluster = Cluster::of(2, 2, |config| config);
    cluster.members[1].fails = |name| name.starts_with("job") && name.ends_with('7');
    let mut fresh = cluster.keys();
    fresh.push("floor".to_owned());
    fresh.sort();
    for batch in 0..5 {
        let jobs = names(&format!("job{batch}-"), 100);
        cluster.add(&jobs);
        cluster.advance(SECOND);
        remove(&mut cluster, &jobs);
    }
    cluster.advance(TTL * 7);
    assert_eq!(cluster.keys(), fresh);
    for member in &cluster.members {
        assert_eq!(member.core.view().locks.len(), 2);
        // Each member keeps the run state, the token and the acknowledgement of its one remaining resource.
        let entries = member.core.work.entries() + member.core.serving.entries();
        assert_eq!((entries, member.core.failures().0), (3, 0));
    }
}

/// The tokens are checked in `Cluster::perform`, which asserts that each start of work has a higher token.
#[test]
fn a_recreated_lock_has_a_higher_token_even_if_the_clock_of_its_holder_is_far_behind() {
    let mut cluster = Cluster::of(1, 1, |config| config);
    remove(&mut cluster, &names("r", 1));
    cluster.advance(SECOND * 3);
    assert!(!cluster.keys().contains(&"lock/r0".to_owned()));
    cluster.leave(0);
    cluster.wall_micros = 1;
    cluster.join(config("late"));
    cluster.add(&["r0"]);
    cluster.advance(SECOND);
    assert_eq!(cluster.counts(), [0, 1]);
}

#[test]
fn a_lock_is_not_created_until_the_member_knows_the_largest_token_of_deleted_locks() {
    let mut cluster = Cluster::of(0, 1, |config| config);
    cluster.rejects = |op| format!("{op:?}").contains("/lock/");
    cluster.add(&["a"]);
    cluster.advance(SECOND);
    // Simulate three changes that the member misses: another member uses the resource with a high token, the
    // resource and its lock are deleted, and the resource is added again.
    let keys = Keys::new("g");
    cluster.tokens.insert("a".to_owned(), 9_000_000_000);
    let floor = Change::Put(
        keys.at(&RecordId::Floor),
        br#"{"token":9000000000}"#[..].into(),
    );
    let changes = vec![floor, Change::Put(keys.resource("a"), b"{}"[..].into())];
    let compares = Vec::new();
    cluster.state.apply(&Op::Write { compares, changes });
    cluster.rejects = |_| false;
    // `Cluster::advance` would deliver later watch events although the member has missed the write above.
    // This closure advances time without any events, so the member sees that write only on its next read.
    let ticks = |cluster: &mut Cluster| {
        cluster.now += SECOND;
        cluster.members[0].core.handle(cluster.now, Input::Tick);
        while let Some(output) = cluster.members[0].core.poll() {
            match output {
                Output::Submit(ticket, op) => {
                    let response = Response::Reply(cluster.state.apply(&op).0);
                    cluster.members[0]
                        .core
                        .handle(cluster.now, Input::Answered(ticket, response));
                }
                other => cluster.perform(0, other),
            }
        }
    };
    // The member starts to poll. `Cluster::perform` checks the token of the start.
    (0..7).for_each(|_| ticks(&mut cluster));
    assert_eq!(cluster.counts(), [1]);
}

#[test]
fn a_lock_is_kept_while_its_work_is_stopping() {
    let has_lock = |cluster: &Cluster| cluster.keys().contains(&"lock/r0".to_owned());
    let mut cluster = Cluster::of(1, 1, |config| config);
    cluster.members[0].stops = false;
    remove(&mut cluster, &names("r", 1));
    cluster.advance(SECOND * 5);
    assert!(has_lock(&cluster));
    cluster.advance(TTL * 2);
    assert!(!has_lock(&cluster));
}

#[test]
fn the_only_key_that_outlives_a_member_is_the_drain_record_of_a_fixed_name() {
    let mut cluster = Cluster::of(2, 2, barrier);
    let mut unnamed = barrier(config("x"));
    unnamed.name = None;
    cluster.join(unnamed);
    cluster.advance(SECOND);
    for at in [1, 2] {
        let name = cluster.members[at].core.name().clone();
        cluster.put(&RecordId::Drain(name), b"{}");
        cluster.connect(at, false);
    }
    cluster.advance(TTL * 2);
    let of_members = |key: &&String| {
        ["member/", "stopped/", "drain/"]
            .iter()
            .any(|kind| key.starts_with(kind))
    };
    let keys = cluster.keys();
    let left: Vec<_> = keys.iter().filter(of_members).collect();
    assert_eq!(left, ["drain/m1", "member/m0", "stopped/m0"]);
    for name in names("later", 1_000) {
        cluster.put(&RecordId::Drain(name.into()), b"{}");
    }
    cluster.advance(SECOND * 2);
    let drained = &cluster.members[0].core.view().drained;
    assert!(drained.len() == 1_000 && !drained.contains("m1"));
}
