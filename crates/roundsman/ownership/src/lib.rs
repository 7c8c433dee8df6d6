//! Assigns targets to members: computes each target's owners in priority order.
//!
//! The crate uses weighted rendezvous hashing (Thaler and Ravishankar 1998; weights after Schindelhauer and
//! Schomaker 2005). Every member has a score for every target, and the member with the best score owns the
//! target. There is no election and no stored assignment, because the member list determines the owners.
//! [`order()`] ranks all members for one target; [`Ownership`] maintains the top three of many targets
//! incrementally. The crate uses no clocks, sockets or floats. It does not know what a target is or how a
//! member was found.

mod incremental;
mod order;
mod score;
#[cfg(test)]
mod tests;

pub use incremental::{Change, Input, MEMBERS_MAX, Output, Ownership, TOP};
pub use order::order;
pub use score::{KeyHash, WEIGHT_MAX};

use std::sync::Arc;

/// Whether a member accepts work.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Standing {
    /// Accepts work.
    #[default]
    Usable,
    /// Accepts work only if no other member can.
    Draining,
}

/// A node that can own targets.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Member {
    /// The member's unique name. Scores depend on the name, not on an address or id, so a member that rejoins
    /// under the same name gets its targets back.
    pub name: Arc<str>,
    /// The member's failure zone. The empty string is an ordinary zone.
    pub zone: Arc<str>,
    /// The member's relative share of the targets. It is clamped to between 1 and [`WEIGHT_MAX`].
    pub weight: u32,
    pub standing: Standing,
}

/// The names of zones, sorted and without duplicates.
pub type Zones = Arc<[Arc<str>]>;

impl Member {
    /// A member that accepts work, with weight 1 and no zone.
    #[must_use]
    pub fn new(name: &str) -> Self {
        Self {
            name: name.into(),
            zone: "".into(),
            weight: 1,
            standing: Standing::Usable,
        }
    }

    /// Whether the member may own or vote on a target that is restricted to `zones`. `None` means any zone.
    #[must_use]
    pub fn is_eligible(&self, zones: Option<&Zones>) -> bool {
        let is_listed = |zones: &Zones| match base::zone::sole_node(zones) {
            Some(node) => *self.name == *node,
            None => zones.binary_search(&self.zone).is_ok(),
        };
        zones.is_none_or(is_listed)
    }
}
