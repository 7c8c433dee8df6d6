//! The registry and the members keep nothing about resources and members that are gone.

use super::*;

const SECOND: Duration = Duration::from_secs(1);

fn remove(table: &mut Table, names: &[String]) {
    let keys = Keys::new("g");
    let changes = names.iter().map(|name| Change::Delete(keys.resource(name)));
    table.write(changes.collect());
    table.carry_out();
}

fn come_and_go(table: &mut Table, names: &[String]) {
    for name in names {
        table.put(&Place::Resource(name.as_str().into()), b"{}");
    }
    table.pass(SECOND);
    remove(table, names);
}

#[test]
fn resources_that_come_and_go_leave_nothing_behind() {
    let mut table = Table::of(2, 2, |config| config);
    table.seats[1].fails = |name| name.starts_with("job") && name.ends_with('7');
    let mut fresh = table.keys();
    fresh.push("floor".to_owned());
    fresh.sort();
    for batch in 0..5 {
        come_and_go(&mut table, &names(&format!("job{batch}-"), 100));
    }
    table.pass(TTL * 7);
    assert_eq!(table.keys(), fresh);
    for seat in &table.seats {
        assert_eq!(seat.core.view().locks.len(), 2);
        // The one resource that it works on, and its token.
        assert_eq!((seat.core.work.entries(), seat.core.failures().0), (2, 0));
    }
}

/// `Table` checks at every start that the token is above all earlier ones.
#[test]
fn a_token_rises_after_its_lock_was_deleted_even_if_the_next_clock_is_far_behind() {
    let mut table = Table::of(1, 1, |config| config);
    remove(&mut table, &names("r", 1));
    table.pass(SECOND * 3);
    assert!(!table.keys().contains(&"lock/r0".to_owned()));
    table.seats[0].core.handle(table.now, Input::Leave);
    table.carry_out();
    table.wall_micros = 1;
    table.sit(config("late"));
    table.put(&Place::Resource("r0".into()), b"{}");
    table.pass(SECOND);
    assert_eq!(table.counts(), [0, 1]);
}

#[test]
fn a_lock_is_not_created_from_a_view_that_lacks_the_latest_floor() {
    let mut table = Table::of(0, 1, |config| config);
    table.rejects = |op| format!("{op:?}").contains("/lock/");
    table.put(&Place::Resource("a".into()), b"{}");
    table.pass(SECOND);
    // Unseen by the member, the resource is used elsewhere, removed, collected and added again.
    let keys = Keys::new("g");
    table.tokens.insert("a".to_owned(), 9_000_000_000);
    let floor = Change::Put(
        keys.at(&Place::Floor),
        br#"{"token":9000000000}"#[..].into(),
    );
    let changes = vec![floor, Change::Put(keys.resource("a"), b"{}"[..].into())];
    let compares = Vec::new();
    table.state.apply(&Op::Write { compares, changes });
    table.rejects = |_| false;
    // No event may arrive out of order, so the watch stays silent until the member reads again.
    let ticks = |table: &mut Table| {
        table.now += SECOND;
        table.seats[0].core.handle(table.now, Input::Tick);
        while let Some(output) = table.seats[0].core.poll() {
            match output {
                Output::Submit(ticket, op) => {
                    let answer = Answer::Reply(table.state.apply(&op).0);
                    table.seats[0]
                        .core
                        .handle(table.now, Input::Answered(ticket, answer));
                }
                other => table.do_one(0, other),
            }
        }
    };
    (0..5).for_each(|_| ticks(&mut table));
    assert_eq!(table.counts(), [0]);
    table.seats[0].core.handle(table.now, Input::Gap);
    (0..2).for_each(|_| ticks(&mut table));
    assert_eq!(table.counts(), [1]);
}

#[test]
fn a_lock_stays_while_its_holder_stops_or_a_member_of_the_first_release_is_present() {
    let has_lock = |table: &Table| table.keys().contains(&"lock/r0".to_owned());
    let mut table = Table::of(1, 1, |config| config);
    table.seats[0].stops = false;
    remove(&mut table, &names("r", 1));
    table.pass(SECOND * 5);
    assert!(has_lock(&table));
    let old = Place::Card("old".into());
    table.put(&old, br#"{"life":"ff","share":1}"#);
    table.pass(TTL * 2);
    assert!(has_lock(&table));
    table.write(vec![Change::Delete(Keys::new("g").at(&old))]);
    table.pass(SECOND * 2);
    assert!(!has_lock(&table));
}

#[test]
fn departed_members_leave_nothing_behind_but_the_drain_marks_of_fixed_names() {
    let barrier = |mut config: Config| {
        config.strategy = Strategy::GlobalBarrier;
        config
    };
    let mut table = Table::of(2, 2, barrier);
    let mut unnamed = barrier(config("x"));
    unnamed.name = None;
    table.sit(unnamed);
    table.pass(SECOND);
    for at in [1, 2] {
        let name = table.seats[at].core.name().clone();
        table.put(&Place::Drain(name), b"{}");
        table.connect(at, false);
    }
    table.pass(TTL * 2);
    let of_members = |key: &&String| {
        ["member/", "stopped/", "drain/"]
            .iter()
            .any(|kind| key.starts_with(kind))
    };
    let keys = table.keys();
    let left: Vec<_> = keys.iter().filter(of_members).collect();
    assert_eq!(left, ["drain/m1", "member/m0", "stopped/m0"]);
    for name in names("later", 1_000) {
        table.put(&Place::Drain(name.into()), b"{}");
    }
    table.pass(SECOND * 2);
    let drained = &table.seats[0].core.view().drained;
    assert!(drained.len() == 1_000 && !drained.contains("m1"));
}
