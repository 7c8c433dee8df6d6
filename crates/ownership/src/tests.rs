//! The promises, over random members and random courses.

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
            supports_zones: true,
            standing: if drains {
                Standing::Draining
            } else {
                Standing::Usable
            },
        },
    )
}

/// One to twelve members with names of their own.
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
    /// Broken once: drawing by a member's place in the list instead of its name.
    #[test]
    fn the_order_does_not_depend_on_the_order_of_the_members(all in members(), seed: u64) {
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
    fn everybody_is_in_the_order_once(all in members()) {
        for target in targets() {
            let named: BTreeSet<Arc<str>> = names(&order(&target, &all)).into_iter().collect();
            prop_assert_eq!(named.len(), all.len());
        }
    }

    /// Broken once: with the number of members mixed into the hash, everything moved.
    #[test]
    fn a_leave_moves_only_what_the_leaver_owned(all in members(), at: prop::sample::Index) {
        let leaver = Arc::clone(&all[at.index(all.len())].name);
        let rest: Vec<Member> = all.iter().filter(|m| m.name != leaver).cloned().collect();
        for target in targets() {
            let before = owner(&target, &all);
            if before.as_ref() != Some(&leaver) {
                // A drained member owns only while nobody is usable; then a leave can't add one.
                prop_assert_eq!(before, owner(&target, &rest));
            }
        }
    }

    /// Broken once: the same way as a leave.
    #[test]
    fn a_join_moves_targets_only_to_the_newcomer(all in members(), at: prop::sample::Index) {
        let newcomer = Arc::clone(&all[at.index(all.len())].name);
        let old: Vec<Member> = all.iter().filter(|m| m.name != newcomer).cloned().collect();
        for target in targets() {
            let after = owner(&target, &all);
            if after.as_ref() != Some(&newcomer) {
                prop_assert_eq!(owner(&target, &old), after);
            }
        }
    }

    /// Broken once: taking the second draw whatever its zone.
    #[test]
    fn the_first_two_stand_in_different_zones_whenever_there_are_two(all in members()) {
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

    /// Broken once: sorting by the draw alone.
    #[test]
    fn who_drains_comes_after_everybody_who_does_not(all in members()) {
        for target in targets() {
            let standings: Vec<Standing> =
                order(&target, &all).iter().map(|m| m.standing).collect();
            prop_assert!(standings.is_sorted());
        }
    }

    /// Broken once, in each of these ways: a newcomer compared with the best of the three instead
    /// of the worst; a new zone not let in; a leave that re-scored only what the leaver owned; who
    /// drains kept among the usable; the unable asked all the same; owned targets never given up;
    /// in one zone, who is worse than before kept its place, and the unable were let in.
    #[test]
    fn what_is_kept_equals_what_is_computed_from_nothing(
        steps in prop::collection::vec(step(), 1..60),
        is_one_zone: bool,
    ) {
        let mut kept = Ownership::new();
        let mut plain = Plain::default();
        for mut step in steps {
            if is_one_zone {
                stand_together(&mut step);
            }
            plain.take(&step);
            kept.handle(Time::ZERO, step);
            while kept.poll().is_some() {}
            plain.compare(&kept)?;
        }
    }

    /// Broken once: a change that was not said when only the standbys changed places.
    /// And: the place of one who left was given away before the changes that name it were drained.
    #[test]
    fn every_change_of_a_target_is_said_with_the_names_it_had(
        steps in prop::collection::vec((step(), any::<bool>()), 1..60),
    ) {
        let mut kept = Ownership::new();
        let mut heard: BTreeMap<Slot, Vec<Arc<str>>> = BTreeMap::new();
        let mut fallbacks = BTreeMap::new();
        for (step, drains) in steps {
            kept.handle(Time::ZERO, step);
            while let Some(Output::Changed(change)) = drains.then(|| kept.poll()).flatten() {
                let before = heard.insert(change.slot, change.after.clone());
                prop_assert_eq!(&before.unwrap_or_default(), &change.before);
                let was_fallback = fallbacks.insert(change.slot, change.is_fallback) == Some(true);
                prop_assert_ne!((change.before, was_fallback), (change.after, change.is_fallback));
            }
        }
        while let Some(Output::Changed(change)) = kept.poll() {
            heard.insert(change.slot, change.after);
        }
        for slot in (0..40).map(Slot) {
            let now: Vec<Arc<str>> = kept.owners(slot).map(|m| Arc::clone(&m.name)).collect();
            prop_assert_eq!(now, heard.remove(&slot).unwrap_or_default());
        }
    }

    /// Broken once: a leave that scored every target and said each of them.
    #[test]
    fn a_member_that_comes_or_goes_touches_only_targets_it_is_among_the_three_of(all in members()) {
        let mut kept = Ownership::new();
        for n in 0..200 {
            kept.handle(Time::ZERO, Input::Defined(Slot(n), KeyHash::of(&format!("t{n}"))));
        }
        for member in &all {
            kept.handle(Time::ZERO, Input::Joined(member.clone()));
            while let Some(Output::Changed(change)) = kept.poll() {
                prop_assert!(change.after.contains(&member.name), "{:?}", change);
            }
        }
        for member in &all {
            kept.handle(Time::ZERO, Input::Left(Arc::clone(&member.name)));
            while let Some(Output::Changed(change)) = kept.poll() {
                prop_assert!(change.before.contains(&member.name), "{:?}", change);
            }
        }
    }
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
    // Now and then another target takes a slot that is in use.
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

/// Most clusters stand in one zone: then less has to be compared.
fn stand_together(step: &mut Input) {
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

/// The same without any memory of scores.
#[derive(Default)]
struct Plain {
    members: BTreeMap<Arc<str>, Member>,
    targets: BTreeMap<Slot, KeyHash>,
    unable: BTreeSet<(Slot, Arc<str>)>,
    restricted: BTreeMap<Slot, crate::Zones>,
}

impl Plain {
    fn take(&mut self, input: &Input) {
        match input.clone() {
            Input::Joined(member) => drop(self.members.insert(Arc::clone(&member.name), member)),
            Input::AllJoined(members) => {
                let named = members.into_iter().map(|m| (Arc::clone(&m.name), m));
                self.members.extend(named);
            }
            Input::Left(name) => {
                self.members.remove(&name);
                self.unable.retain(|(_, who)| *who != name);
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

    fn compare(&self, kept: &Ownership) -> Result<(), TestCaseError> {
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
            let got: Vec<Arc<str>> = kept.owners(slot).map(|m| Arc::clone(&m.name)).collect();
            prop_assert_eq!(&got, &expected, "{:?}", slot);
            if let Some(first) = got.first() {
                *owned.entry(Arc::clone(first)).or_default() += 1;
            }
        }
        for name in self.members.keys() {
            let count = owned.get(name).copied().unwrap_or(0);
            prop_assert_eq!(kept.owned(name), count);
            let listed = u32::try_from(kept.owned_by(name).count()).expect("few");
            prop_assert_eq!(listed, count);
        }
        Ok(())
    }
}

/// Broken once: dividing the hash by the weight before taking the logarithm.
#[test]
fn shares_follow_the_weights() {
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
        let owner = owner(&format!("t{n}"), &all).expect("somebody");
        *owned.entry(owner).or_default() += 1.0;
    }
    for member in &all {
        let expected = 40_000.0 * f64::from(member.weight) / 12.0;
        let share = owned[&member.name] / expected;
        assert!((0.93..1.07).contains(&share), "{}: {share}", member.name);
    }
}

#[test]
fn a_fifth_node_takes_a_fifth_and_nothing_else_moves() {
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
fn a_target_that_no_member_can_probe_keeps_an_owner_until_an_able_one_joins() {
    let mut kept = Ownership::new();
    let inputs = [
        Input::Joined(Member::new("a")),
        Input::Defined(Slot(0), KeyHash::of("web")),
        Input::Unable(Slot(0), "a".into(), true),
        Input::Joined(Member::new("b")),
        Input::Left("b".into()),
        Input::Unable(Slot(0), "a".into(), false),
    ];
    let changes = inputs.into_iter().filter_map(|input| {
        kept.handle(Time::ZERO, input);
        kept.poll()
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
fn a_target_that_takes_the_place_of_another_is_scored_anew() {
    let mut kept = Ownership::new();
    for n in 0..9 {
        kept.handle(Time::ZERO, Input::Joined(Member::new(&format!("n{n}"))));
    }
    let all: Vec<Member> = kept.members().cloned().collect();
    for name in ["a", "b", "c", "d"] {
        kept.handle(Time::ZERO, Input::Defined(Slot(3), KeyHash::of(name)));
        let first = kept.owners(Slot(3)).next().expect("somebody");
        assert_eq!(*first.name, *order(name, &all)[0].name);
    }
}

/// Broken once: what was said of the old target held for the new one.
#[test]
fn who_could_not_probe_a_target_can_have_another_that_takes_its_slot() {
    let mut kept = Ownership::new();
    kept.handle(Time::ZERO, Input::Joined(Member::new("alice")));
    kept.handle(Time::ZERO, Input::Defined(Slot(0), KeyHash::of("web")));
    kept.handle(Time::ZERO, Input::Unable(Slot(0), "alice".into(), true));
    let bob = Member {
        standing: Standing::Draining,
        ..Member::new("bob")
    };
    kept.handle(Time::ZERO, Input::Joined(bob));
    kept.handle(Time::ZERO, Input::Defined(Slot(0), KeyHash::of("web")));
    assert!(!kept.is_owner(Slot(0), "alice"), "the same target again");
    kept.handle(Time::ZERO, Input::Defined(Slot(0), KeyHash::of("db")));
    assert!(kept.is_owner(Slot(0), "alice"));
}

#[test]
fn a_change_names_the_one_who_left_even_when_another_came_since() {
    let mut kept = Ownership::new();
    kept.handle(Time::ZERO, Input::Joined(Member::new("alice")));
    kept.handle(Time::ZERO, Input::Defined(Slot(0), KeyHash::of("web")));
    kept.handle(Time::ZERO, Input::Left("alice".into()));
    kept.handle(Time::ZERO, Input::Joined(Member::new("bob")));
    let said: Vec<String> = std::iter::from_fn(|| kept.poll())
        .map(|Output::Changed(change)| format!("{:?} {:?}", change.before, change.after))
        .collect();
    let expected = [r#"[] ["alice"]"#, r#"["alice"] ["bob"]"#];
    assert_eq!(said, expected);
}

#[test]
fn who_comes_when_all_places_are_taken_is_counted_and_left_out_until_somebody_leaves() {
    let mut kept = Ownership::new();
    let mut tell = |input| {
        kept.handle(Time::ZERO, input);
        kept.refused()
    };
    for n in 0..MEMBERS_MAX {
        assert_eq!(tell(Input::Joined(Member::new(&format!("n{n}")))), 0);
    }
    assert_eq!(tell(Input::Joined(Member::new("late"))), 1);
    assert_eq!(tell(Input::Left("n7".into())), 1);
    assert_eq!(tell(Input::Joined(Member::new("late"))), 1);
    assert!(kept.members().any(|m| &*m.name == "late"));
    assert_eq!(kept.members().count(), MEMBERS_MAX);
}
