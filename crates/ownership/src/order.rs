//! Ranks all members for one target.

use crate::score::{KeyHash, Scorer};
use crate::{Member, Standing};

/// All members in the order in which they own `target`, best first.
///
/// Usable members come before draining ones. Within each group, the best-scoring member of each zone comes
/// first, in score order, and the rest follow in score order. The result does not depend on the order of
/// `members`, and is empty if `members` is empty. The time is O(n²) in the number of zones and O(n log n) in
/// the number of members.
#[must_use]
pub fn order<'a>(target: &str, members: &'a [Member]) -> Vec<&'a Member> {
    let key = KeyHash::of(target);
    let mut by_cost: Vec<(Standing, u64, &Member)> = members
        .iter()
        .map(|m| (m.standing, Scorer::new(&m.name, m.weight).cost(key), m))
        .collect();
    by_cost.sort_unstable_by(|a, b| (a.0, a.1, &a.2.name).cmp(&(b.0, b.1, &b.2.name)));
    let usable = by_cost.partition_point(|one| one.0 == Standing::Usable);
    let (usable, draining) = by_cost.split_at(usable);
    let mut ordered = Vec::with_capacity(members.len());
    for part in [usable, draining] {
        spread(part.iter().map(|one| one.2).collect(), &mut ordered);
    }
    ordered
}

/// Appends `part` to `ordered`: first the best member of each zone, then the rest.
fn spread<'a>(part: Vec<&'a Member>, ordered: &mut Vec<&'a Member>) {
    let mut zones: Vec<&str> = Vec::new();
    let mut rest = Vec::with_capacity(part.len());
    for member in part {
        if zones.contains(&&*member.zone) {
            rest.push(member);
        } else {
            zones.push(&member.zone);
            ordered.push(member);
        }
    }
    ordered.extend(rest);
}
