//! A node's cluster settings, fixed at boot.

use std::net::SocketAddr;
use std::sync::Arc;

use base::{Duration, NodeId, Origin};
use membership::{Incarnation, Member, Meta, Standing, State};
use thiserror::Error;

use super::wire::WIRE_OLDEST;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterConfig {
    /// Unique among live members. 1 to 128 bytes.
    pub name: Arc<str>,
    /// Run as a cluster of one: expect no peers and send nothing.
    pub is_alone: bool,
    /// The advertised address of the cluster port; unused on a standalone node.
    pub address: SocketAddr,
    /// The failure zone, or empty. At most 64 bytes.
    pub zone: Arc<str>,
    /// This node's share of the targets relative to other nodes; 1 to 1,000.
    pub weight: u16,
    /// Addresses of possible peers, retried until they respond.
    pub join: Vec<SocketAddr>,
    /// Expect peers even if `join` is empty. This is for a join list of host names, which are resolved later.
    pub seeks: bool,
    /// Forget a dead member that has been missing from the join list ([`crate::Input::Listed`]) this long.
    pub forget_unlisted_after: Option<Duration>,
    /// Seeds all randomness, including new store origins. Must differ between boots.
    pub seed: u64,
    /// A random id, used if the disk holds none.
    pub fresh_id: NodeId,
    /// The wire version that the node announces: [`super::WIRE`], unless a test imitates another release.
    pub wire: u8,
    /// The wall clock at boot in milliseconds, used as the initial incarnation in the membership protocol.
    pub wall_ms: u64,
    /// The number of origins that the store accepts: [`Self::ORIGINS_MAX`], unless a test lowers it.
    pub origin_limit: usize,
}

#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum ClusterError {
    #[error("{0}")]
    Member(#[from] membership::ConfigError),
    #[error("{0}")]
    Store(#[from] store::ConfigError),
}

impl ClusterConfig {
    /// In bytes, like [`Self::ZONE_MAX`].
    pub const NAME_MAX: usize = membership::message::MAX_NAME;
    pub const ZONE_MAX: usize = membership::message::MAX_ZONE;
    pub const ORIGINS_MAX: usize = store::ORIGINS_MAX;

    #[must_use]
    pub fn alone(seed: u64) -> Self {
        Self {
            name: "this node".into(),
            is_alone: true,
            address: SocketAddr::from(([0; 4], 0)),
            zone: "".into(),
            weight: 1,
            join: Vec::new(),
            seeks: false,
            forget_unlisted_after: None,
            seed,
            fresh_id: NodeId(base::hash64(&seed.to_le_bytes()) | 1),
            wire: super::WIRE,
            wall_ms: 0,
            origin_limit: Self::ORIGINS_MAX,
        }
    }

    /// A node that `joins` peers starts as `Draining`, so that it gets no targets until it has synced.
    pub(super) fn membership(&self, me: NodeId, joins: bool) -> membership::Config {
        let standing = if joins {
            Standing::Draining
        } else {
            Standing::Usable
        };
        let member = Member {
            id: me,
            name: Arc::clone(&self.name),
            address: self.address,
            state: State::Alive,
            incarnation: Incarnation(self.wall_ms),
            meta: Meta {
                zone: Arc::clone(&self.zone),
                weight: self.weight,
                wire: (WIRE_OLDEST, self.wire),
                standing,
            },
        };
        membership::Config::lan(member, self.seed)
    }

    pub(super) fn store(&self, me: NodeId) -> store::Config {
        let origin = Origin(base::hash64(&self.seed.to_le_bytes()));
        store::Config {
            origin_limit: self.origin_limit,
            ..store::Config::lan(me, origin, self.seed ^ 0x5702e)
        }
    }
}

// Config files are validated against the limits in `model`, so those must equal the limits here.
const _: () = assert!(ClusterConfig::NAME_MAX == model::NODE_NAME_MAX);
const _: () = assert!(ClusterConfig::ZONE_MAX == model::ZONE_MAX);
