//! Queries on a view: the current plan, the next plan, and the state of each resource.

use std::collections::BTreeSet;

use super::View;
use super::divert::{Released, plan_around};
use super::plan::{Door, Seat, Shares, Weights, adopt, plan};
use super::record::{Card, Life, Name};
use super::view::Seen;

impl View {
    /// Returns the current plan: the planned owner of each resource.
    #[must_use]
    pub fn plan(&self) -> Shares {
        let owner = |(name, seen): (&Name, &Seen<_>)| {
            let target: &super::record::Target = &seen.value;
            (name.clone(), target.to.clone())
        };
        self.targets.iter().map(owner).collect()
    }

    /// Returns the plan that a coordinator would compute now.
    #[must_use]
    pub fn next_plan(&self) -> Shares {
        self.plan_for(&self.seats())
    }

    /// Returns the resources of `member` that no other member could take if `member` were drained.
    #[must_use]
    pub fn cannot_move(&self, member: &str) -> Vec<Name> {
        let mut seats = self.seats();
        for seat in seats.iter_mut().filter(|seat| *seat.name == *member) {
            seat.door = Door::Out;
        }
        let next = self.plan_for(&seats);
        let life = self.cards.get(member).and_then(|card| card.value.life);
        let held = life.into_iter().flat_map(|life| self.held_by(life));
        let own: BTreeSet<&Name> = held.chain(self.share_of(member)).collect();
        let stays = |name: &&Name| next.get(*name).is_none_or(|to| **to == *member);
        let own = own
            .into_iter()
            .filter(|name| self.resources.contains_key(*name));
        own.filter(stays).cloned().collect()
    }

    /// Returns whether a member holds the resource and its work does not keep failing there.
    ///
    /// A crashed member counts until the others have seen it silent for its TTL; see
    /// [`Group::silent`](crate::Group::silent).
    #[must_use]
    pub fn is_served(&self, resource: &str) -> bool {
        let holder = self.holder(resource);
        let marks = self.failing.get(resource);
        holder.is_some_and(|life| marks.is_none_or(|marks| !marks.contains_key(&life)))
    }

    /// Returns the members on which work on the resource keeps failing, or did until it was moved
    /// away.
    pub fn failing_on(&self, resource: &str) -> impl Iterator<Item = &Name> {
        let marks = self.failing.get(resource).into_iter().flatten();
        marks.filter_map(|(life, _)| self.name_of(*life))
    }

    /// The members that want the resource to run elsewhere, the earliest first.
    pub(crate) fn released_by(&self, resource: &str) -> Vec<&Name> {
        let marks = self.failing.get(resource).into_iter().flatten();
        let mut marks: Vec<_> = marks.filter(|(_, mark)| mark.value.release).collect();
        marks.sort_by_key(|(_, mark)| mark.revision);
        let lives = marks.into_iter().map(|(life, _)| *life);
        lives.filter_map(|life| self.name_of(life)).collect()
    }

    pub(super) fn holder(&self, resource: &str) -> Option<Life> {
        let holder = self.locks.get(resource)?.value.holder;
        holder.filter(|life| self.lives(*life) && !self.silent.contains_key(life))
    }

    fn plan_for(&self, seats: &[Seat]) -> Shares {
        let resources = self.resources.iter();
        let weights: Weights = resources
            .map(|(name, seen)| (name.clone(), seen.value.weight))
            .collect();
        let mut current = self.plan();
        // Resources that a silent member has not acquired yet can go to other members.
        for (life, member) in self
            .silent
            .keys()
            .filter_map(|life| Some((life, self.name_of(*life)?)))
        {
            let holds = |name: &Name| {
                self.locks
                    .get(name)
                    .is_some_and(|lock| lock.value.holder == Some(*life))
            };
            for name in self.share_of(member).filter(|name| !holds(name)) {
                current.remove(name);
            }
        }
        if self.charter.as_ref().is_some_and(|c| c.value.paused) {
            return adopt(seats, &weights, &current);
        }
        let failing = self
            .failing
            .keys()
            .filter(|name| weights.contains_key(*name));
        let released: Released<'_> = failing.map(|name| (name, self.released_by(name))).collect();
        if released.is_empty() {
            return plan(seats, &weights, &current);
        }
        plan_around(seats, &weights, &current, &released)
    }

    fn seats(&self) -> Vec<Seat> {
        let seat = |(name, seen): (&Name, &Seen<Card>)| {
            let card = &seen.value;
            // A member with a grace period is expected back from the moment it begins to leave.
            let for_good = card.leaving && card.grace_ms == 0;
            let door = if for_good || self.drained.contains(name) {
                Door::Out
            } else if card.leaving || card.life.is_none_or(|life| self.silent.contains_key(&life)) {
                Door::Shut
            } else {
                Door::Open
            };
            Seat {
                name: name.clone(),
                share: card.share,
                most: card.most,
                door,
            }
        };
        self.cards.iter().map(seat).collect()
    }
}
