//! Chooses which resources move, so that similar ones are spread over the members.
//!
//! Names that differ only in their digits are of one kind, such as `orders-1` and `orders-12`. Their load is
//! often alike, and unlike that of other kinds. The planner has already decided how many resources of each
//! weight go from one member to another, and that does not change here.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher};

use super::{Assignments, Name, Weights};

/// Only the largest kinds are distinguished, because each move compares all kinds.
const KINDS_MAX: usize = 64;

/// A hash of a name without its digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Kind(u64);

impl Kind {
    const OTHER: Self = Self(0);

    pub(super) fn of(name: &str) -> Self {
        Self(hash(
            name.split(|character: char| character.is_ascii_digit()),
        ))
    }
}

fn hash<'a>(parts: impl IntoIterator<Item = &'a str>) -> u64 {
    let mut hasher = DefaultHasher::new();
    for part in parts {
        hasher.write(part.as_bytes());
    }
    hasher.finish()
}

/// The resources of one weight that a member, or nobody, has before the moves.
#[derive(Default)]
struct Stock<'a> {
    by_kind: BTreeMap<Kind, Vec<&'a Name>>,
    /// For each resource that must move, the member that receives it.
    receiver_per_move: Vec<&'a Name>,
}

/// The counts by which a receiver's need for each kind is judged, for one member and weight.
#[derive(Default)]
struct Mix {
    /// How many of each kind the member has before the moves, plus those received so far.
    held_by_kind: BTreeMap<Kind, usize>,
    /// The number of resources after all moves.
    planned_size: usize,
}

impl<'a> Stock<'a> {
    /// Removes a resource from this stock to give to `receiver`, or returns `None` if the stock is
    /// empty. Chooses the kind that the receiver lacks most, compared with this stock.
    fn take_for(&mut self, receiver: &mut Mix) -> Option<&'a Name> {
        let size: usize = self.by_kind.values().map(Vec::len).sum();
        let available = self
            .by_kind
            .iter_mut()
            .filter(|(_, names)| !names.is_empty());
        let (kind, names) = available.max_by_key(|(kind, names)| {
            let held = receiver.held_by_kind.get(*kind).copied().unwrap_or(0);
            // This is the kind's fraction of the stock minus its fraction of the receiver's resources, multiplied
            // by both totals to avoid a division.
            names.len() as i128 * receiver.planned_size as i128 - held as i128 * size as i128
        })?;

        *receiver.held_by_kind.entry(*kind).or_default() += 1;
        names.pop()
    }
}

/// Returns a plan with the same loads and as many moves as `planned`, but exchanges resources of
/// equal weight so that each member gets a mix of kinds. Names that differ only in their digits,
/// such as `orders-1` and `orders-12`, are of one kind.
pub(super) fn spread(
    weights: &Weights,
    current: &Assignments,
    planned: Assignments,
) -> Assignments {
    if planned == *current {
        return planned;
    }
    let Inventory { stocks, mut mixes } = Inventory::of_moves(weights, current, &planned);

    let mut next = Assignments::new();
    for ((owner, weight), mut stock) in stocks {
        // Make the planned moves, but choose for each the resource that suits its receiver.
        let mut receivers = std::mem::take(&mut stock.receiver_per_move);
        receivers.sort_unstable();
        for receiver in receivers {
            let mix = mixes.entry((receiver, weight)).or_default();
            let name = stock.take_for(mix).expect("a resource for each receiver");
            next.insert(name.clone(), receiver.clone());
        }

        // The owner keeps the rest.
        if let Some(owner) = owner {
            let kept = stock.by_kind.into_values().flatten();
            next.extend(kept.map(|name| (name.clone(), owner.clone())));
        }
    }
    next
}

/// What each member has and must give to whom, separately for each weight.
#[derive(Default)]
struct Inventory<'a> {
    /// By current owner and weight. The owner is `None` for unassigned resources.
    stocks: BTreeMap<(Option<&'a Name>, u32), Stock<'a>>,
    /// By member and weight.
    mixes: BTreeMap<(&'a Name, u32), Mix>,
}

impl<'a> Inventory<'a> {
    /// Takes stock of the moves from `current` to `planned`. A member's *stock* lists the resources
    /// that it could give away, and its *mix* counts how many of each kind it has. Both are kept
    /// separately for each weight.
    fn of_moves(weights: &Weights, current: &'a Assignments, planned: &'a Assignments) -> Self {
        let mut inventory = Self::default();
        for (name, kind) in shuffled_with_kinds(planned) {
            let weight = weights[name];
            let current_owner = current.get(name);
            let planned_owner = &planned[name];

            // Any resource in the current owner's stock may be chosen to move. For a planned move,
            // note only who receives one, because which resource goes is decided later.
            let stock = inventory.stocks.entry((current_owner, weight)).or_default();
            stock.by_kind.entry(kind).or_default().push(name);
            if current_owner != Some(planned_owner) {
                stock.receiver_per_move.push(planned_owner);
            }

            // The resource counts toward the size that its planned owner will have.
            let planned_owners_mix = inventory.mixes.entry((planned_owner, weight)).or_default();
            planned_owners_mix.planned_size += 1;

            // The resource's kind counts toward the mix of its current owner.
            if let Some(owner) = current_owner {
                let current_owners_mix = inventory.mixes.entry((owner, weight)).or_default();
                *current_owners_mix.held_by_kind.entry(kind).or_default() += 1;
            }
        }
        inventory
    }
}

/// Lists the resources with their kinds, in a pseudo-random but repeatable order. All but the
/// [`KINDS_MAX`] largest kinds count as [`Kind::OTHER`].
///
/// The order decides which resources of a kind move. In order of name, neighbors such as `orders-1`
/// and `orders-10` would move together.
fn shuffled_with_kinds(planned: &Assignments) -> Vec<(&Name, Kind)> {
    let mut by_kind: BTreeMap<Kind, Vec<&Name>> = BTreeMap::new();
    for name in planned.keys() {
        by_kind.entry(Kind::of(name)).or_default().push(name);
    }
    let mut largest_first = Vec::from_iter(by_kind);
    largest_first.sort_by_key(|(_, names)| Reverse(names.len()));

    let mut resources = Vec::with_capacity(planned.len());
    for (rank, (kind, names)) in largest_first.into_iter().enumerate() {
        let kind = if rank < KINDS_MAX { kind } else { Kind::OTHER };
        resources.extend(names.into_iter().map(|name| (name, kind)));
    }

    resources.sort_by_cached_key(|(name, _)| hash([name.as_ref()]));
    resources
}

#[cfg(test)]
mod tests {
    use super::super::plan;
    use super::super::tests::{candidates, moved};
    use super::*;

    fn queues(name: impl Fn(&str, u8) -> String) -> Weights {
        let pairs = (0..40).flat_map(|nth| [name("orders", nth), name("audit", nth)]);
        pairs.map(|name| (name.into(), 1)).collect()
    }

    fn numbered() -> Weights {
        queues(|kind, nth| format!("{kind}-{nth}"))
    }

    /// The greatest difference between a member's numbers of orders and audits.
    fn skew(assignments: &Assignments) -> i32 {
        let mut by_member: BTreeMap<&Name, i32> = BTreeMap::new();
        for (name, member) in assignments {
            *by_member.entry(member).or_default() +=
                i32::from(name.contains("orders")) - i32::from(name.contains("audit"));
        }
        by_member.into_values().map(i32::abs).max().unwrap_or(0)
    }

    #[test]
    fn each_member_has_both_kinds_while_a_group_grows_and_shrinks() {
        let mut weighted = numbered();
        weighted.insert("reports".into(), 3);
        let by_tenant = queues(|kind, nth| format!("tenant{nth}.{kind}"));
        for weights in [numbered(), by_tenant, weighted] {
            let mut current = Assignments::new();
            for members in (1..=12).chain((2..12).rev()) {
                let members = candidates(members);
                current = plan(&members, &weights, &current);
                assert!(skew(&current) <= 3, "{current:?}");
                assert!(skew(&plan(&members, &weights, &Assignments::new())) <= 2);
            }
        }
    }

    #[test]
    fn resources_that_are_added_in_turn_are_spread() {
        for (members, at_once) in [(2, 1), (2, 2), (4, 1), (4, 2)] {
            let mut weights = Weights::new();
            let mut current = Assignments::new();
            for nth in 1..=80 {
                let kind = ["orders", "audit"][nth % 2];
                weights.insert(format!("{kind}-{nth}").into(), 1);
                if nth % at_once == 0 {
                    let next = plan(&candidates(members), &weights, &current);
                    assert_eq!(moved(&current, &next), at_once);
                    current = next;
                }
            }
            assert!(skew(&current) <= 2, "{members}, {at_once}: {current:?}");
        }
    }

    #[test]
    fn moves_that_are_made_one_at_a_time_are_spread() {
        let weights = numbered();
        let mut current = plan(&candidates(1), &weights, &Assignments::new());
        for _ in 0..40 {
            let next = plan(&candidates(2), &weights, &current);
            let first = next.into_iter().find(|(name, to)| current[name] != *to);
            current.extend(first);
        }
        assert_eq!(plan(&candidates(2), &weights, &current), current);
        assert_eq!(skew(&current), 0);
    }

    #[test]
    fn names_without_numbers_are_mixed() {
        let tenant = |nth: u8| char::from(b'A' + nth);
        let prefixed = queues(|kind, nth| format!("{kind}.{}", tenant(nth)));
        let suffixed = queues(|kind, nth| format!("{}.{kind}", tenant(nth)));
        for weights in [prefixed, suffixed] {
            let first = plan(&candidates(2), &weights, &Assignments::new());
            assert!(skew(&first) <= 20, "less than a quarter of one kind");
        }
    }

    #[test]
    fn an_even_plan_that_separates_the_kinds_is_kept() {
        let members = candidates(2);
        let owner = |name: &Name| members[usize::from(name.contains("orders"))].name.clone();
        let weights = numbered();
        let current = weights.keys().map(|it| (it.clone(), owner(it))).collect();
        assert_eq!(plan(&members, &weights, &current), current);
    }
}
