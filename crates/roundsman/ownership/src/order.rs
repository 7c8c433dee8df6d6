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
    // A member's cost is a weighted hash of its name and the target's. The lowest cost is the best
    // score.
    let key = KeyHash::of(target);
    let mut by_cost: Vec<(u64, &Member)> = members
        .iter()
        .map(|member| (Scorer::new(&member.name, member.weight).cost(key), member))
        .collect();
    // Names break ties, so that the order of `members` does not matter.
    by_cost.sort_unstable_by_key(|&(cost, member)| (member.standing, cost, &member.name));

    let (usable, draining) = by_cost
        .into_iter()
        .map(|(_, member)| member)
        .partition(|member| member.standing == Standing::Usable);

    let mut ordered = Vec::with_capacity(members.len());
    spread(usable, &mut ordered);
    spread(draining, &mut ordered);
    ordered
}

/// Appends `part`, which is sorted by cost, to `ordered`: first the best member of each zone, then the rest.
fn spread<'a>(part: Vec<&'a Member>, ordered: &mut Vec<&'a Member>) {
    let mut seen_zones: Vec<&str> = Vec::new();
    let mut rest = Vec::with_capacity(part.len());
    for member in part {
        if seen_zones.contains(&&*member.zone) {
            rest.push(member);
        } else {
            seen_zones.push(&member.zone);
            ordered.push(member);
        }
    }
    ordered.extend(rest);
}
