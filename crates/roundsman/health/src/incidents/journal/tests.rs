//! The assembly of incidents from entries, the search, and the bounds.

use std::sync::Arc;

use base::{Rng, Wall, hash64};
use model::{CheckResult, Reason, State, zone_check_name};

use super::retention::Retention;
use super::sighting::{SightingEntry, SightingFact};
use super::*;
use crate::view::View;

fn entry(name: &str, outage: i64, at: i64, fact: Fact) -> Entry {
    Entry {
        name: name.into(),
        outage: Wall(outage),
        // Unless a test sets it, each outage has numbers of its own, which grow with time.
        number: (outage * 2) as u32 + u32::from(matches!(fact, Fact::Ended(..))),
        at: Wall(at),
        fact,
    }
}

fn failing(name: &str, outage: i64, at: i64, detail: &str) -> Entry {
    let seen = Observation {
        reason: Reason::Status(503),
        summary: None,
        detail: Some(detail.into()),
        excerpt: Some("pool exhausted".into()),
        node: "n1".into(),
        votes: vec![crate::Vote::of(
            "n2".into(),
            Some(CheckResult::Failed(Reason::Refused)),
        )],
    };
    entry(name, outage, at, Fact::Failing(seen))
}

fn recovered(name: &str, outage: i64, at: i64) -> Entry {
    entry(name, outage, at, Fact::Ended(State::Up, Reason::None))
}

fn notified(name: &str, outage: i64, at: i64) -> Entry {
    let (sink, is_recovery) = ("chat".into(), false);
    entry(
        name,
        outage,
        at,
        Fact::Notified(Notification {
            sink,
            is_recovery,
            group: None,
        }),
    )
}

fn id(at: i64, name: &str, content: u64) -> RecordId {
    RecordId {
        at: Wall(at),
        target: RecordId::hash_of(name),
        content,
    }
}

fn journal(entries: &[Entry]) -> Journal {
    let mut journal = Journal::default();
    for (index, entry) in (0..).zip(entries) {
        journal.set(id(index, &entry.name, 0), Some((entry.encode().into(), 0)));
    }
    journal
}

fn all(journal: &Journal) -> Vec<Incident> {
    let selection = Selection {
        limit: 1_000,
        ..Selection::default()
    };
    journal.incidents(&View::empty(), &selection)
}

fn spans(entries: &[Entry]) -> Vec<(i64, i64, Ending)> {
    let span = |it: Incident| it.ended.map(|(at, how)| (it.began.0, at.0, how));
    all(&journal(entries))
        .into_iter()
        .filter_map(span)
        .collect()
}

#[test]
fn the_order_in_which_entries_were_written_does_not_matter() {
    let mut entries = vec![
        failing("a", 100, 100, "first"),
        failing("a", 100, 150, "second"),
        // The sender's clock is behind the owner's.
        notified("a", 100, 20),
        recovered("a", 100, 200),
        failing("a", 300, 300, "third"),
        recovered("a", 300, 400),
    ];
    let expected = all(&journal(&entries));
    let [newer, older] = &expected[..] else {
        panic!("{expected:?}")
    };
    assert_eq!(
        (older.began, older.ended),
        (Wall(100), Some((Wall(200), Ending::Recovered)))
    );
    assert_eq!(Fact::Failing(older.cause().clone()), entries[0].fact);
    assert_eq!(
        (older.observations.len(), older.notifications.len()),
        (2, 1)
    );
    assert_eq!(
        (newer.observations.len(), newer.notifications.len()),
        (1, 0)
    );
    for _ in 0..entries.len() {
        entries.rotate_left(1);
        entries.swap(0, 2);
        assert_eq!(all(&journal(&entries)), expected);
    }
}

fn numbered(number: u32, entry: Entry) -> Entry {
    Entry { number, ..entry }
}

#[test]
fn an_outage_that_both_sides_of_a_partition_recorded_is_one_incident() {
    let mut entries = vec![
        numbered(2, failing("a", 100, 100, "left")),
        numbered(2, failing("a", 110, 110, "right")),
        numbered(3, recovered("a", 110, 205)),
    ];
    assert_eq!(spans(&entries), [(100, 205, Ending::Recovered)]);
    entries.push(numbered(3, recovered("a", 100, 200)));
    assert_eq!(spans(&entries), [(100, 205, Ending::Recovered)]);
}

#[test]
fn a_recovery_that_a_returning_node_records_again_does_not_extend_the_incident() {
    let entries = [
        numbered(2, failing("a", 100, 100, "x")),
        numbered(3, recovered("a", 100, 900)),
        numbered(3, recovered("a", 100, 200)),
    ];
    assert_eq!(spans(&entries), [(100, 200, Ending::Recovered)]);
}

#[test]
fn an_end_from_a_wrong_clock_ends_its_own_incident_and_no_other() {
    for (end, shown) in [(50, 100), (9_000, 9_000)] {
        let entries = [
            numbered(2, failing("a", 100, 100, "x")),
            numbered(3, recovered("a", 100, end)),
            numbered(4, failing("a", 300, 300, "y")),
            numbered(5, recovered("a", 300, 400)),
        ];
        assert_eq!(
            spans(&entries),
            [
                (300, 400, Ending::Recovered),
                (100, shown, Ending::Recovered)
            ]
        );
    }
}

#[test]
fn a_notification_that_arrives_during_the_next_outage_belongs_to_its_own() {
    let entries = [
        failing("a", 100, 100, "x"),
        recovered("a", 100, 200),
        failing("a", 300, 300, "y"),
        recovered("a", 300, 400),
        notified("a", 100, 350),
    ];
    let counts = all(&journal(&entries))
        .into_iter()
        .map(|it| it.notifications.len());
    assert_eq!(Vec::from_iter(counts), [0, 1]);
}

#[test]
fn an_outage_whose_start_an_older_release_declared_is_listed_from_its_end() {
    assert_eq!(
        spans(&[recovered("a", 100, 200)]),
        [(100, 200, Ending::Recovered)]
    );
}

#[test]
fn the_cause_of_an_outage_that_was_confirmed_late_is_its_error() {
    let unconfirmed = Observation {
        reason: Reason::Unconfirmed,
        ..Observation::default()
    };
    let entries = [
        entry("a", 100, 100, Fact::Failing(unconfirmed)),
        failing("a", 100, 120, "x"),
    ];
    assert_eq!(
        all(&journal(&entries))[0].cause().reason,
        Reason::Status(503)
    );
}

#[test]
fn an_outage_without_a_recorded_end_does_not_absorb_the_next() {
    let entries = [
        failing("a", 100, 100, "x"),
        failing("a", 900, 900, "y"),
        recovered("a", 900, 950),
    ];
    assert_eq!(
        spans(&entries),
        [(900, 950, Ending::Recovered), (100, 100, Ending::Unknown)]
    );
}

#[test]
fn the_outage_of_a_zone_is_listed_separately_only_if_the_target_stayed_up() {
    let (eu, us) = (zone_check_name("a", "eu"), zone_check_name("a", "us"));
    let found = all(&journal(&[
        failing(&eu, 90, 90, "eu"),
        failing("a", 100, 100, "all"),
        recovered(&eu, 90, 190),
        recovered("a", 100, 200),
        failing(&us, 500, 500, "us"),
        recovered(&us, 500, 600),
    ]));
    let zones = |it: &Incident| {
        (
            it.zone.clone(),
            Vec::from_iter(it.zones.iter().map(|z| z.zone.clone())),
        )
    };
    let expected = [(Some("us".into()), vec![]), (None, vec![Some("eu".into())])];
    assert_eq!(Vec::from_iter(found.iter().map(zones)), expected);
}

#[test]
fn pages_of_any_size_list_each_selected_incident_once() {
    let (mut rng, mut entries) = (Rng::new(7), Vec::new());
    for target in 0..12 {
        let (name, mut at) = (format!("t{target}"), 0);
        let zone = zone_check_name(&name, "eu");
        for _ in 0..6 {
            let began = at + 10 * (1 + rng.below(3) as i64);
            at = began + 10 * (1 + rng.below(3) as i64);
            if rng.chance(70) {
                entries.extend([
                    failing(&name, began, began, "x"),
                    recovered(&name, began, at),
                ]);
            }
            if rng.chance(50) {
                entries.extend([
                    failing(&zone, began - 1, began - 1, "x"),
                    recovered(&zone, began - 1, at),
                ]);
            }
        }
    }
    let journal = journal(&entries);
    let mut expected = all(&journal);
    expected.retain(|it| it.began <= Wall(200) && it.until() >= Wall(60));
    assert!(expected.len() > 20);
    for limit in [1, 2, 7] {
        let mut selection = Selection {
            since: Some(Wall(60)),
            until: Some(Wall(200)),
            limit,
            ..Selection::default()
        };
        let mut listed = Vec::new();
        while let page @ [.., last] = &journal.incidents(&View::empty(), &selection)[..] {
            selection.after = Some(last.cursor());
            listed.extend_from_slice(page);
        }
        assert_eq!(listed, expected, "limit {limit}");
    }
}

#[test]
fn a_damaged_record_or_a_fact_of_a_newer_release_hides_no_other_entry() {
    let mut newer = failing("a", 100, 120, "newer").encode();
    newer[0] = 9;
    let record = [
        failing("a", 100, 100, "x").encode(),
        newer,
        recovered("a", 100, 200).encode(),
    ]
    .concat();
    let damaged = failing("a", 300, 300, "cut").encode();
    for length in 0..damaged.len() {
        let mut journal = Journal::default();
        journal.set(id(1, "a", 0), Some((record.clone().into(), 0)));
        journal.set(id(2, "a", 0), Some((damaged[..length].into(), 0)));
        let found = all(&journal);
        assert_eq!((found.len(), found[0].until()), (1, Wall(200)));
    }
}

#[test]
fn the_largest_entry_leaves_room_for_a_record_of_collected_entries() {
    let long: Arc<str> = "é".repeat(40_000).into();
    let seen = Observation {
        detail: Some(Arc::clone(&long).into()),
        excerpt: Some(long.into()),
        votes: vec![crate::Vote::of("n".repeat(crate::NODE_NAME_MAX).into(), None); 256],
        ..Observation::default()
    };
    let record = entry(&"t".repeat(store::KEY_MAX), 1, 1, Fact::Failing(seen)).encode();
    assert!(record.len() < store::VALUE_MAX / 2);
}

/// Adds a record as the writer does, and returns the records that it displaces.
fn add(retention: &mut Retention, id: RecordId, record: &[u8]) -> Vec<RecordId> {
    retention.set(id, Some(record));
    let delete = || {
        let (old, _) = retention.next_excess(id)?;
        retention.set(old, None);
        Some(old)
    };
    std::iter::from_fn(delete).collect()
}

const SMALL: &[u8] = &[0; 100];
const LARGE: &[u8] = &[0; 32 << 10];

#[test]
fn a_flapping_target_displaces_only_its_own_records() {
    let mut retention = Retention::default();
    assert_eq!(add(&mut retention, id(0, "calm", 0), SMALL), []);
    let flap = |at| add(&mut retention, id(at, "flapping", 0), SMALL);
    let deleted = Vec::from_iter((1..=200_000).flat_map(flap));
    let expected = (1..=200_000 - RECORDS_PER_TARGET as i64).map(|at| id(at, "flapping", 0));
    assert!(deleted.into_iter().eq(expected));
    let verbose = (0..2_000).flat_map(|at| add(&mut retention, id(at, "verbose", 0), LARGE));
    assert!(verbose.count() > 1_930);
}

#[test]
fn a_full_journal_deletes_the_oldest_records_of_those_that_use_the_most() {
    let mut retention = Retention::default();
    let calm = Vec::from_iter((0..80).map(|at| id(at, "calm", 0)));
    assert!(
        calm.iter()
            .all(|id| add(&mut retention, *id, SMALL).is_empty())
    );
    let mixed = |at: i64| RecordId {
        target: RecordId::MIXED,
        ..id(at, "", hash64(&at.to_be_bytes()))
    };
    let deleted = Vec::from_iter((100..3_100).flat_map(|at| add(&mut retention, mixed(at), LARGE)));
    let kept = (3_000 - deleted.len()) * LARGE.len();
    assert!((BYTES_MAX * 9 / 10..=BYTES_MAX).contains(&kept));
    assert!(
        deleted
            .iter()
            .copied()
            .eq((100..).map(mixed).take(deleted.len()))
    );

    let flap = |at| add(&mut retention, id(at, &format!("t{}", at % 200), 0), SMALL);
    assert!((4_000..204_000).flat_map(flap).count() > 100_000);
    assert!(calm.iter().all(|id| retention.contains(*id)));
}

#[test]
fn a_flood_of_gaps_or_uplink_losses_displaces_only_its_own_kind() {
    let mut retention = Retention::default();
    let record = |at, target| RecordId {
        target,
        ..id(at, "calm", 0)
    };
    let kept = [id(0, "calm", 0), record(0, RecordId::ABSENCES)];
    assert!(
        kept.iter()
            .all(|id| add(&mut retention, *id, SMALL).is_empty())
    );
    for pool in [RecordId::GAPS, RecordId::UPLINKS] {
        let deleted = (1..=2_000).flat_map(|at| add(&mut retention, record(at, pool), LARGE));
        let deleted = Vec::from_iter(deleted);
        assert!(deleted.len() > 1_850 && deleted.iter().all(|id| id.target == pool));
    }
}

/// A record with the start or the end of a gap of each of these targets.
pub(crate) fn gap_record(names: &[&str], began: i64, end: Option<i64>) -> (RecordId, Vec<u8>) {
    let at = Wall(end.unwrap_or(began));
    let entry = |name: &&str| SightingEntry {
        id: (Topic::new(IncidentKind::Gap, &(*name).into()), Wall(began)),
        at,
        fact: match end {
            Some(_) => SightingFact::Ended(Ending::Recovered),
            None => SightingFact::Seen("n0".into(), Cause::new(&"x".repeat(500).into())),
        },
    };
    let record = Vec::from_iter(names.iter().flat_map(|name| entry(name).encode()));
    let (target, content) = (RecordId::GAPS, hash64(&record));
    (
        RecordId {
            at,
            target,
            content,
        },
        record,
    )
}
