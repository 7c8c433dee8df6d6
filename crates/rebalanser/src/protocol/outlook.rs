//! What follows from a view: the plan that holds, and the one that should.

use super::View;
use super::plan::{Door, Seat, Shares, Weights, adopt, plan};
use super::record::{Card, Name};
use super::view::Seen;

impl View {
    /// Who shall have what.
    #[must_use]
    pub fn plan(&self) -> Shares {
        let owner = |(name, seen): (&Name, &Seen<_>)| {
            let target: &super::record::Target = &seen.value;
            (name.clone(), target.to.clone())
        };
        self.targets.iter().map(owner).collect()
    }

    /// What a coordinator would plan now.
    #[must_use]
    pub fn next_plan(&self) -> Shares {
        let resources = self.resources.iter();
        let weights: Weights = resources
            .map(|(name, seen)| (name.clone(), seen.value.weight))
            .collect();
        let paused = self.charter.as_ref().is_some_and(|c| c.value.paused);
        let next = if paused { adopt } else { plan };
        next(&self.seats(), &weights, &self.plan())
    }

    fn seats(&self) -> Vec<Seat> {
        let seat = |(name, seen): (&Name, &Seen<Card>)| {
            let card = &seen.value;
            // A member with a grace is expected back from the moment it begins to leave.
            let for_good = card.leaving && card.grace_ms == 0;
            let door = if for_good || self.drained.contains(name) {
                Door::Out
            } else if card.leaving || card.life.is_none() {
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
