//! Property tests over random members and random input sequences.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Rng, Slot, Time};
use proptest::prelude::*;

use crate::{Input, KeyHash, MEMBERS_MAX, Member, Output, Ownership, Standing, order};

fn member() -> impl Strategy<Value = Member> + Clone {
    (0..60_u32, 0..4_u32, 1..5_u32, prop::bool::weighted(0.2)).prop_map(
        |(name, zone, weight, drains)| Member {
            name: format!("n{name}").into(),
            zone: format!("z{zone}").into(),
            weight,
            standing: if drains {
                Standing::Draining
            } else {
                Standing::Usable
            },
        },
    )
}

/// Up to eleven members with distinct names.
fn members() -> impl Strategy<Value = Vec<Member>> {
    prop::collection::vec(member(), 1..12).prop_map(|mut all| {
        all.sort_by(|a, b| a.name.cmp(&b.name));
        all.dedup_by(|a, b| a.name == b.name);
        all
    })
}

fn names(order: &[&Member]) -> Vec<Arc<str>> {
    order.iter().map(|m| Arc::clone(&m.name)).collect()
}

fn owner(target: &str, members: &[Member]) -> Option<Arc<str>> {
    order(target, members).first().map(|m| Arc::clone(&m.name))
}

fn targets() -> impl Iterator<Item = String> {
    (0..200).map(|n| format!("target-{n}"))
}

proptest! {
    #[test]
    fn the_ranking_does_not_depend_on_the_order_of_the_member_list(all in members(), seed: u64) {
        let mut shuffled = all.clone();
        let mut rng = Rng::new(seed);
        for i in (1..shuffled.len()).rev() {
            let j = usize::try_from(rng.below(i as u64 + 1)).expect("an index");
            shuffled.swap(i, j);
        }
        for target in targets() {
            prop_assert_eq!(names(&order(&target, &all)), names(&order(&target, &shuffled)));
        }
    }

    #[test]
    fn the_ranking_contains_every_member_once(all in members()) {
        for target in targets() {
            let named: BTreeSet<Arc<str>> = names(&order(&target, &all)).into_iter().collect();
            prop_assert_eq!(named.len(), all.len());
        }
    }

    /// This test fails if scores depend on the number of members. It also covers joins, because a join is the
    /// reverse of a leave.
    #[test]
    fn a_leave_moves_only_the_targets_of_the_member_that_left(all in members(), at: prop::sample::Index) {
        let leaver = Arc::clone(&all[at.index(all.len())].name);
        let rest: Vec<Member> = all.iter().filter(|m| m.name != leaver).cloned().collect();
        for target in targets() {
            let before = owner(&target, &all);
            if before.as_ref() != Some(&leaver) {
                // The leaver was not the owner, so the owner must not change. A draining owner stays too: it
                // owns the target only if all members are draining, which a leave does not change.
                prop_assert_eq!(before, owner(&target, &rest));
            }
        }
    }

    #[test]
    fn the_top_three_span_as_many_zones_as_possible(all in members()) {
        let usable: Vec<Member> = all
            .into_iter()
            .filter(|m| m.standing == Standing::Usable)
            .collect();
        let zones: BTreeSet<&str> = usable.iter().map(|m| &*m.zone).collect();
        for target in targets() {
            let ordered = order(&target, &usable);
            let first: BTreeSet<&str> = ordered.iter().take(3).map(|m| &*m.zone).collect();
            prop_assert_eq!(first.len(), zones.len().min(3));
        }
    }

    #[test]
    fn draining_members_rank_after_all_others(all in members()) {
        for target in targets() {
            let standings: Vec<Standing> =
                order(&target, &all).iter().map(|m| m.standing).collect();
            prop_assert!(standings.is_sorted());
        }
    }

    /// This test is known to catch these bugs:
    /// - A new member is compared with the best of the top three instead of the worst.
    /// - A member of a new zone does not enter the top three.
    /// - A leave re-scores only the targets that the member owned.
    /// - Draining members are not ranked last, or members that cannot probe the target are chosen.
    /// - The count of owned targets never decreases.
    /// - With one zone, the top three keep a member whose rank dropped, or admit one that cannot probe.
    #[test]
    fn incremental_results_equal_a_full_recomputation(
        steps in prop::collection::vec((step(), any::<bool>()), 1..60),
        is_one_zone: bool,
    ) {
        let mut ownership = Ownership::new();
        let mut model = Model::default();
        for (mut step, drains) in steps {
            if is_one_zone {
                use_one_zone(&mut step);
            }
            model.take(&step);
            ownership.handle(Time::ZERO, step);
            // Sometimes skip polling, so that the next input arrives while targets are being re-ranked.
            if drains {
                while next_change(&mut ownership).is_some() {}
                model.compare(&ownership)?;
            }
        }
    }

    /// This test fails if no change is reported when the two standbys swap places, or if a departed member's
    /// index is reused before the changes that refer to it are polled.
    #[test]
    fn every_owner_change_is_reported_with_the_previous_owners(
        steps in prop::collection::vec((step(), any::<bool>()), 1..60),
    ) {
        let mut ownership = Ownership::new();
        let mut reported: BTreeMap<Slot, Vec<Arc<str>>> = BTreeMap::new();
        let mut fallbacks = BTreeMap::new();
        for (step, drains) in steps {
            ownership.handle(Time::ZERO, step);
            while let Some(Output::Changed(change)) = drains.then(|| ownership.poll()).flatten() {
                let before = reported.insert(change.slot, change.after.clone());
                prop_assert_eq!(&before.unwrap_or_default(), &change.before);
                let was_fallback = fallbacks.insert(change.slot, change.is_fallback) == Some(true);
                prop_assert_ne!((change.before, was_fallback), (change.after, change.is_fallback));
            }
        }
        while let Some(change) = next_change(&mut ownership) {
            reported.insert(change.slot, change.after);
        }
        for slot in (0..40).map(Slot) {
            let now: Vec<Arc<str>> = ownership.owners(slot).map(|m| Arc::clone(&m.name)).collect();
            prop_assert_eq!(now, reported.remove(&slot).unwrap_or_default());
        }
    }

    #[test]
    fn a_join_or_leave_changes_only_targets_with_that_member_in_the_top_three(all in members()) {
        let mut ownership = Ownership::new();
        for n in 0..200 {
            ownership.handle(Time::ZERO, Input::Defined(Slot(n), KeyHash::of(&format!("t{n}"))));
        }
        for member in &all {
            ownership.handle(Time::ZERO, Input::Joined(member.clone()));
            while let Some(change) = next_change(&mut ownership) {
                prop_assert!(change.after.contains(&member.name), "{:?}", change);
            }
        }
        for member in &all {
            ownership.handle(Time::ZERO, Input::Left(Arc::clone(&member.name)));
            while let Some(change) = next_change(&mut ownership) {
                prop_assert!(change.before.contains(&member.name), "{:?}", change);
            }
        }
    }
}

fn next_change(ownership: &mut Ownership) -> Option<crate::Change> {
    loop {
        match ownership.poll() {
            Some(Output::Changed(change)) => return Some(change),
            None if ownership.has_moves() => {}
            None => return None,
        }
    }
}

#[test]
fn after_a_join_each_call_reassigns_only_a_limited_number_of_targets() {
    let mut ownership = Ownership::new();
    for n in 0..1_000 {
        let key = KeyHash::of(&format!("t{n}"));
        ownership.handle(Time::ZERO, Input::Defined(Slot(n), key));
    }
    ownership.handle(Time::ZERO, Input::Joined(Member::new("a")));
    ownership.poll();
    assert!(ownership.owned("a") <= 10, "{}", ownership.owned("a"));
    while next_change(&mut ownership).is_some() {}
    assert_eq!(ownership.owned("a"), 1_000);
}

fn step() -> impl Strategy<Value = Input> {
    let name = (0..12_u32).prop_map(|n| Arc::from(format!("n{n}").as_str()));
    let slot = (0..40_u32).prop_map(Slot);
    let joined = (member(), 0..12_u32).prop_map(|(mut member, n)| {
        member.name = format!("n{n}").into();
        member
    });
    let all = prop::collection::vec(joined.clone(), 0..6).prop_map(Input::AllJoined);
    let joined = joined.prop_map(Input::Joined);
    // Occasionally a different target reuses an occupied slot.
    let key = (slot.clone(), prop::bool::weighted(0.2)).prop_map(|(s, is_other)| {
        let name = if is_other { "other" } else { "t" };
        Input::Defined(s, KeyHash::of(&format!("{name}{}", s.0)))
    });
    prop_oneof![
        4 => joined,
        2 => all,
        2 => name.clone().prop_map(Input::Left),
        6 => key,
        1 => slot.clone().prop_map(Input::Undefined),
        2 => (slot.clone(), prop::option::of(prop::collection::btree_set(0..4_u32, 1..3))).prop_map(|(s, zones)| {
            let name = |n| Arc::from(format!("z{n}").as_str());
            Input::Restricted(s, zones.map(|zones| zones.into_iter().map(name).collect()))
        }),
        3 => (slot, name, any::<bool>()).prop_map(|(s, n, is)| Input::Unable(s, n, is)),
    ]
}

/// Moves all members to one zone, which is the common case and has a fast path.
fn use_one_zone(step: &mut Input) {
    match step {
        Input::Joined(member) => member.zone = "z0".into(),
        Input::AllJoined(members) => members.iter_mut().for_each(|m| m.zone = "z0".into()),
        Input::Left(_)
        | Input::Defined(..)
        | Input::Undefined(_)
        | Input::Unable(..)
        | Input::Restricted(..) => {}
    }
}

/// A reference model that recomputes every ranking from scratch.
#[derive(Default)]
struct Model {
    members: BTreeMap<Arc<str>, Member>,
    targets: BTreeMap<Slot, KeyHash>,
    unable: BTreeSet<(Slot, Arc<str>)>,
    restricted: BTreeMap<Slot, crate::Zones>,
}

impl Model {
    fn take(&mut self, input: &Input) {
        match input.clone() {
            Input::Joined(member) => drop(self.members.insert(Arc::clone(&member.name), member)),
            Input::AllJoined(members) => {
                let named = members.into_iter().map(|m| (Arc::clone(&m.name), m));
                self.members.extend(named);
            }
            Input::Left(name) => {
                self.members.remove(&name);
                self.unable.retain(|(_, member)| *member != name);
            }
            Input::Defined(slot, key) => {
                if self.targets.insert(slot, key) != Some(key) {
                    self.unable.retain(|(of, _)| *of != slot);
                }
            }
            Input::Undefined(slot) => {
                if self.targets.remove(&slot).is_some() {
                    self.restricted.remove(&slot);
                }
                self.unable.retain(|(of, _)| *of != slot);
            }
            Input::Restricted(slot, Some(zones)) => drop(self.restricted.insert(slot, zones)),
            Input::Restricted(slot, None) => drop(self.restricted.remove(&slot)),
            Input::Unable(slot, name, true) => {
                if self.targets.contains_key(&slot) && self.members.contains_key(&name) {
                    self.unable.insert((slot, name));
                }
            }
            Input::Unable(slot, name, false) => drop(self.unable.remove(&(slot, name))),
        }
    }

    fn compare(&self, ownership: &Ownership) -> Result<(), TestCaseError> {
        let mut owned: BTreeMap<Arc<str>, u32> = BTreeMap::new();
        for slot in (0..40).map(Slot) {
            let zones = self.restricted.get(&slot);
            let members = self.members.values().cloned();
            let (unable, able): (Vec<Member>, Vec<Member>) = members
                .filter(|m| zones.is_none_or(|zones| zones.contains(&m.zone)))
                .partition(|m| self.unable.contains(&(slot, Arc::clone(&m.name))));
            let able = if able.is_empty() { unable } else { able };
            let mut expected = Vec::new();
            if let Some(key) = self.targets.get(&slot) {
                let [t, other] = ["t", "other"].map(|name| format!("{name}{}", slot.0));
                let is_other = *key == KeyHash::of(&other);
                expected = names(&order(if is_other { &other } else { &t }, &able));
                expected.truncate(crate::TOP);
            }
            let got: Vec<Arc<str>> = ownership
                .owners(slot)
                .map(|m| Arc::clone(&m.name))
                .collect();
            prop_assert_eq!(&got, &expected, "{:?}", slot);
            if let Some(first) = got.first() {
                *owned.entry(Arc::clone(first)).or_default() += 1;
            }
        }
        for name in self.members.keys() {
            let count = owned.get(name).copied().unwrap_or(0);
            prop_assert_eq!(ownership.owned(name), count);
            let listed = u32::try_from(ownership.owned_by(name).count()).expect("few");
            prop_assert_eq!(listed, count);
        }
        Ok(())
    }
}

/// This test fails if the cost is computed as −log(hash / weight) instead of −log(hash) / weight.
#[test]
fn members_own_targets_in_proportion_to_their_weights() {
    let weights = [1, 1, 2, 3, 5];
    let all: Vec<Member> = (0..)
        .zip(weights)
        .map(|(n, weight)| Member {
            weight,
            ..Member::new(&format!("n{n}"))
        })
        .collect();
    let mut owned: BTreeMap<Arc<str>, f64> = BTreeMap::new();
    for n in 0..40_000 {
        let owner = owner(&format!("t{n}"), &all).expect("an owner");
        *owned.entry(owner).or_default() += 1.0;
    }
    for member in &all {
        let expected = 40_000.0 * f64::from(member.weight) / 12.0;
        let share = owned[&member.name] / expected;
        assert!((0.93..1.07).contains(&share), "{}: {share}", member.name);
    }
}

#[test]
fn a_fifth_node_takes_a_fifth_of_the_targets_and_no_other_target_moves() {
    let all: Vec<Member> = (0..5).map(|n| Member::new(&format!("n{n}"))).collect();
    let mut moved = 0;
    for n in 0..10_000 {
        let target = format!("t{n}");
        let (before, after) = (owner(&target, &all[..4]), owner(&target, &all));
        if before != after {
            moved += 1;
            assert_eq!(after.as_deref(), Some("n4"), "{target}");
        }
    }
    assert!((1_800..=2_200).contains(&moved), "{moved}");
}

#[test]
fn a_member_that_cannot_probe_a_target_owns_it_only_while_no_other_member_can_probe_it() {
    let mut ownership = Ownership::new();
    let inputs = [
        Input::Joined(Member::new("a")),
        Input::Defined(Slot(0), KeyHash::of("web")),
        Input::Unable(Slot(0), "a".into(), true),
        Input::Joined(Member::new("b")),
        Input::Left("b".into()),
        Input::Unable(Slot(0), "a".into(), false),
    ];
    let changes = inputs.into_iter().filter_map(|input| {
        ownership.handle(Time::ZERO, input);
        ownership.poll()
    });
    let changes = changes.map(|Output::Changed(it)| (it.after.join(" "), it.is_fallback));
    let expected = [
        ("a", false),
        ("a", true),
        ("b", false),
        ("a", true),
        ("a", false),
    ];
    assert!(changes.eq(expected.map(|(name, is_fallback)| (name.to_owned(), is_fallback))));
}

#[test]
fn a_target_that_reuses_a_slot_is_rescored() {
    let mut ownership = Ownership::new();
    for n in 0..9 {
        ownership.handle(Time::ZERO, Input::Joined(Member::new(&format!("n{n}"))));
    }
    let all: Vec<Member> = ownership.members().cloned().collect();
    for name in ["a", "b", "c", "d"] {
        ownership.handle(Time::ZERO, Input::Defined(Slot(3), KeyHash::of(name)));
        let first = ownership.owners(Slot(3)).next().expect("an owner");
        assert_eq!(*first.name, *order(name, &all)[0].name);
    }
}

#[test]
fn a_members_inability_to_probe_a_target_is_forgotten_when_another_target_reuses_the_slot() {
    let mut ownership = Ownership::new();
    ownership.handle(Time::ZERO, Input::Joined(Member::new("alice")));
    ownership.handle(Time::ZERO, Input::Defined(Slot(0), KeyHash::of("web")));
    ownership.handle(Time::ZERO, Input::Unable(Slot(0), "alice".into(), true));
    let bob = Member {
        standing: Standing::Draining,
        ..Member::new("bob")
    };
    ownership.handle(Time::ZERO, Input::Joined(bob));
    ownership.handle(Time::ZERO, Input::Defined(Slot(0), KeyHash::of("web")));
    assert!(
        !ownership.is_owner(Slot(0), "alice"),
        "the same target again"
    );
    ownership.handle(Time::ZERO, Input::Defined(Slot(0), KeyHash::of("db")));
    assert!(ownership.is_owner(Slot(0), "alice"));
}

#[test]
fn a_change_names_the_departed_owner_even_after_another_member_joined() {
    let mut ownership = Ownership::new();
    ownership.handle(Time::ZERO, Input::Joined(Member::new("alice")));
    ownership.handle(Time::ZERO, Input::Defined(Slot(0), KeyHash::of("web")));
    ownership.handle(Time::ZERO, Input::Left("alice".into()));
    ownership.handle(Time::ZERO, Input::Joined(Member::new("bob")));
    let changes: Vec<String> = std::iter::from_fn(|| ownership.poll())
        .map(|Output::Changed(change)| format!("{:?} {:?}", change.before, change.after))
        .collect();
    let expected = [r#"[] ["alice"]"#, r#"["alice"] ["bob"]"#];
    assert_eq!(changes, expected);
}

#[test]
fn joins_beyond_the_member_limit_are_rejected_until_a_member_leaves() {
    let mut ownership = Ownership::new();
    let mut handle = |input| {
        ownership.handle(Time::ZERO, input);
        ownership.refused()
    };
    for n in 0..MEMBERS_MAX {
        assert_eq!(handle(Input::Joined(Member::new(&format!("n{n}")))), 0);
    }
    assert_eq!(handle(Input::Joined(Member::new("late"))), 1);
    assert_eq!(handle(Input::Left("n7".into())), 1);
    assert_eq!(handle(Input::Joined(Member::new("late"))), 1);
    assert!(ownership.members().any(|m| &*m.name == "late"));
    assert_eq!(ownership.members().count(), MEMBERS_MAX);
}
