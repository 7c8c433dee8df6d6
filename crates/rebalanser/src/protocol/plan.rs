//! Computes an even assignment of resources to members with the fewest moves.
//!
//! If all resources have the same weight, the plan is optimal: each member gets its share, rounded
//! up or down, and no equally even plan moves fewer resources. Otherwise, unowned resources go to
//! the least loaded member, heaviest first. Single resources then move from the most loaded to the
//! least loaded member, until no member is more than 5 % above its share or no move helps.

use std::collections::{BTreeMap, BTreeSet};

use super::record::Name;

/// A member as an input to the planner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seat {
    /// The member's name.
    pub name: Name,
    /// The member's relative share of the load.
    pub share: u32,
    /// The maximum number of resources for the member.
    pub most: Option<u32>,
    /// Whether the member may gain or lose resources.
    pub door: Door,
}

/// Whether a member may gain or lose resources.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Door {
    /// The member may gain and lose resources.
    Open,
    /// The member is absent, and keeps its resources without gaining any.
    Shut,
    /// The member may only lose resources.
    Out,
}

/// The weight of each resource, by resource name.
pub type Weights = BTreeMap<Name, u32>;
/// The owner of each resource, by resource name.
pub type Shares = BTreeMap<Name, Name>;

/// Computes the plan that follows `current`. A resource that no member can take keeps its owner or
/// stays unassigned.
#[must_use]
pub fn plan(seats: &[Seat], weights: &Weights, current: &Shares) -> Shares {
    let mut table = Table::new(seats, weights, current);
    if table.open.is_empty() {
        return table.shares(seats, current);
    }
    let mut weighed = weights.values();
    let first = weighed.next();
    if weighed.all(|weight| Some(weight) == first) {
        table.even_out();
    } else {
        table.place_by_weight();
        table.level();
    }
    table.shares(seats, current)
}

/// Assigns the resources that have no eligible owner, and moves no others.
#[must_use]
pub fn adopt(seats: &[Seat], weights: &Weights, current: &Shares) -> Shares {
    let mut table = Table::new(seats, weights, current);
    if !table.open.is_empty() {
        table.place_by_weight();
    }
    table.shares(seats, current)
}

struct Item<'a> {
    name: &'a Name,
    weight: u64,
}

/// Members and resources by index, so that planning for 1,000 members and 10,000 resources takes
/// milliseconds.
struct Table<'a> {
    items: Vec<Item<'a>>,
    /// The seats that may gain resources.
    open: Vec<usize>,
    share: Vec<u64>,
    most: Vec<usize>,
    /// The resources of each seat, in order.
    has: Vec<Vec<usize>>,
    load: Vec<u64>,
    orphans: Vec<usize>,
}

impl<'a> Table<'a> {
    fn new(seats: &[Seat], weights: &'a Weights, current: &Shares) -> Self {
        let places: BTreeMap<&str, usize> = seats
            .iter()
            .enumerate()
            .map(|(at, seat)| (&*seat.name, at))
            .collect();
        let open = |(at, seat): (usize, &Seat)| (seat.door == Door::Open).then_some(at);
        let mut table = Self {
            items: Vec::with_capacity(weights.len()),
            open: seats.iter().enumerate().filter_map(open).collect(),
            share: seats.iter().map(|s| u64::from(s.share.max(1))).collect(),
            most: seats
                .iter()
                .map(|s| s.most.map_or(usize::MAX, |most| most as usize))
                .collect(),
            has: vec![Vec::new(); seats.len()],
            load: vec![0; seats.len()],
            orphans: Vec::new(),
        };
        for (at, (name, weight)) in weights.iter().enumerate() {
            let weight = u64::from((*weight).max(1));
            table.items.push(Item { name, weight });
            let owner = current.get(name).and_then(|owner| places.get(&**owner));
            match owner.filter(|&&owner| seats[owner].door != Door::Out) {
                Some(&owner) if table.has[owner].len() < table.most[owner] => table.give(at, owner),
                _ => table.orphans.push(at),
            }
        }
        table
    }

    fn give(&mut self, item: usize, to: usize) {
        self.has[to].push(item);
        self.load[to] += self.items[item].weight;
    }

    /// Moves resources from the seats above their quota to those below it.
    fn even_out(&mut self) {
        let quotas = self.quotas();
        for (&seat, &quota) in self.open.iter().zip(&quotas) {
            let keeps = quota.min(self.has[seat].len());
            self.orphans.extend(self.has[seat].drain(keeps..));
        }
        let mut orphans = std::mem::take(&mut self.orphans).into_iter();
        for (at, &quota) in quotas.iter().enumerate() {
            let seat = self.open[at];
            let wants = quota - self.has[seat].len();
            self.has[seat].extend(orphans.by_ref().take(wants));
        }
        // There are more resources than the total capacity.
        self.orphans = orphans.collect();
    }

    /// The number of resources for each open seat, by share. The remainder goes to the seats that
    /// currently have the most.
    fn quotas(&self) -> Vec<usize> {
        let kept: usize = self.open.iter().map(|&seat| self.has[seat].len()).sum();
        let mut left = kept + self.orphans.len();
        let mut quotas = vec![0; self.open.len()];
        let mut asking: Vec<usize> = (0..self.open.len()).collect();
        // A full seat gets no more, and the other seats share the rest.
        while !asking.is_empty() {
            let shares: u128 = asking.iter().map(|&at| u128::from(self.share_of(at))).sum();
            let part = |at: usize| left as u128 * u128::from(self.share_of(at));
            let full = |&at: &usize| part(at) > self.most_of(at) as u128 * shares;
            let Some(at) = asking.iter().position(full) else {
                self.round(&mut quotas, &asking, left);
                break;
            };
            let seat = asking.remove(at);
            quotas[seat] = self.most_of(seat);
            left -= quotas[seat];
        }
        quotas
    }

    fn round(&self, quotas: &mut [usize], asking: &[usize], left: usize) {
        let shares: u128 = asking.iter().map(|&at| u128::from(self.share_of(at))).sum();
        let mut rest = left;
        let mut by_need = Vec::with_capacity(asking.len());
        for &at in asking {
            let part = left as u128 * u128::from(self.share_of(at));
            let whole = usize::try_from(part / shares).expect("at most all resources");
            quotas[at] = whole;
            rest -= whole;
            by_need.push((part % shares, self.has[self.open[at]].len() > whole, at));
        }
        by_need.sort_by_key(|&(part, has_more, at)| (std::cmp::Reverse((part, has_more)), at));
        for (.., at) in by_need {
            if rest > 0 && quotas[at] < self.most_of(at) {
                quotas[at] += 1;
                rest -= 1;
            }
        }
    }

    fn share_of(&self, at: usize) -> u64 {
        self.share[self.open[at]]
    }

    fn most_of(&self, at: usize) -> usize {
        self.most[self.open[at]]
    }

    /// Load for each unit of share, in millionths.
    fn pressure(&self, seat: usize) -> u64 {
        self.load[seat].saturating_mul(1_000_000) / self.share[seat]
    }

    fn by_pressure(&self) -> BTreeSet<(u64, usize)> {
        let open = self.open.iter();
        open.map(|&seat| (self.pressure(seat), seat)).collect()
    }

    /// Assigns unowned resources to the least loaded seat, heaviest first.
    fn place_by_weight(&mut self) {
        let mut orphans = std::mem::take(&mut self.orphans);
        orphans.sort_by_key(|&item| (std::cmp::Reverse(self.items[item].weight), item));
        let mut seats = self.by_pressure();
        seats.retain(|&(_, seat)| self.has[seat].len() < self.most[seat]);
        for item in orphans {
            let Some((_, seat)) = seats.pop_first() else {
                self.orphans.push(item);
                continue;
            };
            self.give(item, seat);
            if self.has[seat].len() < self.most[seat] {
                seats.insert((self.pressure(seat), seat));
            }
        }
    }

    /// Moves single resources from the most to the least loaded seat while one is clearly
    /// overloaded.
    fn level(&mut self) {
        let mut shares: u64 = self.open.iter().map(|&seat| self.share[seat]).sum();
        let mut load: u64 = self.open.iter().map(|&seat| self.load[seat]).sum();
        let mut seats = self.by_pressure();
        // A seat with one very heavy resource cannot be relieved; the other seats balance the rest.
        let mut stuck = BTreeSet::new();
        for _ in 0..self.items.len() + self.open.len() {
            let enough = load.saturating_mul(1_050_000) / shares.max(1);
            let mut loaded = seats.iter().rev().take_while(|(high, _)| *high > enough);
            let Some(&(high, from)) = loaded.find(|(_, seat)| !stuck.contains(seat)) else {
                return;
            };
            let free = |&&(_, seat): &&(u64, usize)| self.has[seat].len() < self.most[seat];
            let Some(&(low, to)) = seats.iter().find(free).filter(|(_, to)| *to != from) else {
                return;
            };
            let Some(at) = self.best_move(from, to, high) else {
                stuck.insert(from);
                shares -= self.share[from];
                load -= self.load[from];
                continue;
            };
            seats.remove(&(high, from));
            seats.remove(&(low, to));
            let item = self.has[from].remove(at);
            self.load[from] -= self.items[item].weight;
            self.give(item, to);
            seats.insert((self.pressure(from), from));
            seats.insert((self.pressure(to), to));
        }
    }

    /// The heaviest resource of `from` that leaves `to` clearly below the current load of `from`.
    fn best_move(&self, from: usize, to: usize, high: u64) -> Option<usize> {
        let after = |item: usize| {
            let load = self.load[to] + self.items[item].weight;
            load.saturating_mul(1_000_000) / self.share[to]
        };
        let items = self.has[from].iter().enumerate();
        items
            .filter(|(_, item)| after(**item) < high)
            .max_by_key(|(at, item)| {
                let left = self.load[from] - self.items[**item].weight;
                let left = left.saturating_mul(1_000_000) / self.share[from];
                (std::cmp::Reverse(left.max(after(**item))), *at)
            })
            .map(|(at, _)| at)
    }

    /// Converts indices back to names. A resource that no member can take stays with its owner, up
    /// to that member's limit.
    fn shares(&self, seats: &[Seat], current: &Shares) -> Shares {
        let mut shares = Shares::new();
        for (seat, has) in seats.iter().zip(&self.has) {
            let of_seat = has.iter().map(|&item| self.items[item].name.clone());
            shares.extend(of_seat.map(|item| (item, seat.name.clone())));
        }
        let mut counts: Vec<usize> = self.has.iter().map(Vec::len).collect();
        for &item in &self.orphans {
            let name = self.items[item].name;
            let owner = current.get(name);
            let seat = owner.and_then(|owner| seats.iter().position(|s| s.name == *owner));
            if let Some(seat) = seat.filter(|&seat| counts[seat] < self.most[seat]) {
                counts[seat] += 1;
                shares.insert(name.clone(), seats[seat].name.clone());
            }
        }
        shares
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seats(count: usize) -> Vec<Seat> {
        let seat = |at: usize| Seat {
            name: format!("m{at:04}").into(),
            share: 1,
            most: None,
            door: Door::Open,
        };
        (0..count).map(seat).collect()
    }

    fn weights(count: usize, weight: impl Fn(usize) -> u32) -> Weights {
        let named = |at: usize| (format!("r{at:05}").into(), weight(at));
        (0..count).map(named).collect()
    }

    fn moved(before: &Shares, after: &Shares) -> usize {
        after
            .iter()
            .filter(|(name, to)| before.get(*name) != Some(to))
            .count()
    }

    fn counts(seats: &[Seat], shares: &Shares) -> Vec<usize> {
        let has = |seat: &Seat| shares.values().filter(|to| **to == seat.name).count();
        seats.iter().map(has).collect()
    }

    #[test]
    fn a_join_and_a_leave_move_no_more_than_they_must() {
        for (resources, members) in [(6, 3), (60, 10), (200, 30), (1_000, 100), (10_000, 100)] {
            let weights = weights(resources, |_| 1);
            let all = seats(members + 1);
            let before = plan(&all[..members], &weights, &Shares::new());
            let joined = plan(&all, &weights, &before);
            assert_eq!(moved(&before, &joined), resources / (members + 1));
            for leaver in [0, members - 1] {
                let mut left = all[..members].to_vec();
                let gone = left.remove(leaver);
                let held = counts(&[gone], &before)[0];
                let after = plan(&left, &weights, &before);
                assert_eq!(moved(&before, &after), held, "{resources} x {members}");
                let counts = counts(&left, &after);
                let spread = counts.iter().max().unwrap() - counts.iter().min().unwrap();
                assert!(spread <= 1, "{counts:?}");
            }
        }
    }

    #[test]
    fn a_plan_that_is_even_stays() {
        let (seats, weights) = (seats(7), weights(100, |_| 1));
        let first = plan(&seats, &weights, &Shares::new());
        assert_eq!(plan(&seats, &weights, &first), first);
    }

    #[test]
    fn shares_bounds_and_doors_are_kept() {
        let mut seats = seats(4);
        seats[0].share = 3;
        seats[1].most = Some(2);
        let weights = weights(60, |_| 1);
        let first = plan(&seats, &weights, &Shares::new());
        let has = counts(&seats, &first);
        assert_eq!((has[0], has[1]), (35, 2), "{has:?}");
        seats[0].door = Door::Shut;
        seats[3].door = Door::Out;
        let second = plan(&seats, &weights, &first);
        assert_eq!(counts(&seats, &second), [35, 2, 23, 0]);
    }

    #[test]
    fn weighted_loads_are_as_even_as_the_largest_allows() {
        for salt in 1..20 {
            let weights = weights(500, |at| 1 + (at as u32 * 7_919 * salt) % 97);
            let mut members = seats(12);
            let mut shares = plan(&members, &weights, &Shares::new());
            for gone in [3, 7] {
                members.remove(gone);
                shares = plan(&members, &weights, &shares);
            }
            let load = |seat: &Seat| -> u32 {
                let of = shares.iter().filter(|(_, to)| **to == seat.name);
                of.map(|(name, _)| weights[name]).sum()
            };
            let loads: Vec<u32> = members.iter().map(load).collect();
            let mean = loads.iter().sum::<u32>() / 10;
            let most = *loads.iter().max().unwrap();
            assert!(most <= mean * 105 / 100 + 97, "{salt}: {loads:?}");
        }
    }

    #[test]
    fn a_member_with_one_giant_resource_keeps_nobody_from_giving() {
        let (seats, mut weights) = (seats(3), weights(70, |_| 1));
        weights.insert("giant".into(), 1_000);
        let to = |name: &Name| usize::from(**name != *"giant");
        let current = weights
            .keys()
            .map(|name| (name.clone(), seats[to(name)].name.clone()));
        let after = plan(&seats, &weights, &current.collect());
        assert_eq!(counts(&seats, &after), [1, 36, 34], "within a twentieth");
    }

    #[test]
    fn orphans_are_adopted_and_nothing_else_moves() {
        let (seats, weights) = (seats(3), weights(9, |_| 1));
        let first = plan(&seats[..2], &weights, &Shares::new());
        let after = adopt(&seats[1..], &weights, &first);
        let kept = |(name, to): (&Name, &Name)| **to == *"m0001" && after[name] != *to;
        assert_eq!(first.iter().filter(|(n, t)| kept((n, t))).count(), 0);
        assert_eq!(after.len(), 9);
        assert!(after.values().all(|to| **to != *"m0000"));
    }

    #[test]
    fn with_nobody_to_take_it_a_resource_has_no_owner() {
        assert!(plan(&[], &weights(3, |_| 1), &Shares::new()).is_empty());
    }
}
