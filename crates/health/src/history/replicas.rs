//! Chooses the nodes that keep a target's history.
//!
//! They are its owner and standbys. A target with `from` also has a replica outside its zones, so
//! that its history survives the loss of a site and stays readable while the site is disconnected.

use std::sync::Arc;

use ownership::{Member, Standing, TOP, order};

use crate::{Locations, Row, View};

/// The replicas of the targets in one view.
#[derive(Debug)]
pub struct Replicas<'a> {
    view: &'a View,
    /// The live members that can decode a target with `from`.
    members: Vec<Member>,
}

impl<'a> Replicas<'a> {
    /// O(n) in members.
    #[must_use]
    pub fn new(view: &'a View) -> Self {
        let seats = view
            .fleet()
            .into_iter()
            .flat_map(|fleet| fleet.members.iter());
        let live = seats.filter(|seat| matches!(seat.state, "alive" | "suspect"));
        let members = live
            .filter(|seat| seat.wire >= Locations::WIRE)
            .map(|seat| Member {
                name: Arc::clone(&seat.name),
                zone: Arc::clone(&seat.zone),
                weight: u32::from(seat.weight),
                supports_zones: true,
                standing: if seat.is_draining {
                    Standing::Draining
                } else {
                    Standing::Usable
                },
            });
        Self {
            view,
            members: members.collect(),
        }
    }

    /// Up to three nodes; none on a lone node.
    pub fn of(&self, row: &Row) -> impl Iterator<Item = &Arc<str>> + use<'_, 'a> {
        let mut owners = self.view.owners(row.slot);
        let first = [owners.next(), owners.next()];
        let mut outside = Vec::new();
        if let Some(zones) = row.locations().as_ref().and_then(Locations::named) {
            outside = order(row.name(), &self.members);
            outside.retain(|member| !member.is_eligible(Some(zones)));
        }
        let outside = outside.into_iter().map(|member| &member.name);
        first
            .into_iter()
            .flatten()
            .chain(outside)
            .chain(owners)
            .take(TOP)
    }
}
