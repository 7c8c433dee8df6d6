//! Moves resources away from members on which their work keeps failing.
//!
//! A diverted resource still counts toward the share of the member where it first failed. Otherwise balancing would
//! give a broken machine one healthy resource after the other, and interrupt them all.

use std::collections::BTreeMap;

use super::plan::{Door, Seat, Shares, Weights, plan};
use super::record::Name;

/// For each resource, the members that have released it, in the order in which they did.
pub(crate) type Released<'a> = BTreeMap<&'a Name, Vec<&'a Name>>;

#[derive(Clone, Copy, Debug)]
struct Load {
    weight: u64,
    share: u64,
    /// How many more resources the member may take.
    free: u64,
}

/// Like [`plan`], but gives no resource to a member that has released it, as long as another member can take it.
pub(crate) fn plan_around(
    seats: &[Seat],
    weights: &Weights,
    current: &Shares,
    released: &Released<'_>,
) -> Shares {
    let open = seats.iter().filter(|seat| seat.door == Door::Open);
    let mut loads: BTreeMap<&Name, Load> = open.map(|seat| (&seat.name, Load::of(seat))).collect();
    let mut nominal = current.clone();
    for (&name, members) in released {
        if let Some(&first) = members.iter().find(|member| loads.contains_key(**member)) {
            nominal.insert(name.clone(), first.clone());
        }
    }
    let mut next = plan(seats, weights, &nominal);
    let weight = |name: &Name| u64::from(weights.get(name).map_or(1, |weight| (*weight).max(1)));
    let mut homeless = Vec::new();
    for (name, owner) in &next {
        let Some(load) = loads.get_mut(owner) else {
            continue;
        };
        match released.get(name).filter(|by| by.contains(&owner)) {
            Some(by) => homeless.push((name.clone(), by)),
            None => load.take(weight(name)),
        }
    }
    // A failure counts double, so that members on which little has failed are tried first.
    for (name, members) in released {
        for member in members {
            loads
                .entry(member)
                .and_modify(|load| load.weight += 2 * weight(name));
        }
    }
    // Resources that already run elsewhere come first, and stay there.
    homeless.sort_by_key(|(name, by)| current.get(name).is_none_or(|owner| by.contains(&owner)));
    for (name, by) in homeless {
        let fits = |member: &&Name| loads.get(*member).is_some_and(|load| load.free > 0);
        let stays = current.get(&name).filter(fits);
        let others = loads
            .iter()
            .filter(|(to, load)| load.free > 0 && !by.contains(to));
        let least_loaded = || {
            others
                .min_by_key(|(_, load)| load.pressure())
                .map(|(to, _)| *to)
        };
        let to = stays.filter(|owner| !by.contains(owner));
        let to = to.or_else(least_loaded).or(stays);
        let Some(to) = to.or_else(|| by.iter().copied().find(fits)) else {
            next.remove(&name);
            continue;
        };
        loads.entry(to).and_modify(|load| load.take(weight(&name)));
        next.insert(name, to.clone());
    }
    next
}

impl Load {
    fn of(seat: &Seat) -> Self {
        Self {
            weight: 0,
            share: u64::from(seat.share.max(1)),
            free: seat.most.map_or(u64::MAX, u64::from),
        }
    }

    const fn take(&mut self, weight: u64) {
        self.weight += weight;
        self.free = self.free.saturating_sub(1);
    }

    const fn pressure(&self) -> u64 {
        self.weight.saturating_mul(1_000_000) / self.share
    }
}
