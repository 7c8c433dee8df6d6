//! The writer's identity and the protocol's parameters, with their bounds.

use std::fmt::Debug;
use std::ops::RangeInclusive;

use base::{Duration, NodeId, Origin};
use thiserror::Error;

use crate::ORIGINS_MAX;

/// The value of [`Config::transmissions`] that derives the limit from the cluster's size.
pub(crate) const AUTOMATIC_TRANSMISSIONS: usize = 0;

/// Settings that are fixed for the lifetime of a store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// This node.
    pub me: NodeId,
    /// A random origin under which this node writes if its disk is new. If the disk holds an earlier origin
    /// of this node, the store derives a fresh origin from [`Self::seed`] instead.
    pub origin: Origin,
    /// The seed for all randomness, including fresh origins. Must differ between boots.
    pub seed: u64,
    /// Whether this store is the sole replica, and has never had a peer. Such a store deletes the records of
    /// old origins without entries, because no peer can resend their writes. Default false.
    pub is_sole: bool,
    /// The maximum size of a store datagram in bytes. Default 1,200; 200 to 65,000.
    pub packet_size: usize,
    /// The interval at which the store compares its state with one peer's. Default 1 s; 50 ms to 1 h.
    pub pull_every: Duration,
    /// Whether new entries are pushed to peers. If false, only anti-entropy spreads them. Default true.
    pub push: bool,
    /// The number of peers that each push round reaches. Default 3; 1 to 1,000.
    pub fan_out: usize,
    /// The minimum time between push rounds. Default 100 ms; 5 ms to 10 s.
    pub round: Duration,
    /// The maximum number of times that a node pushes each entry. The default, 0, means 7 + ⌈log10(n + 1)⌉
    /// for n nodes.
    pub transmissions: usize,
    /// The number of origins at which messages with further origins are dropped. Only tests lower the
    /// default, [`ORIGINS_MAX`], which is also the maximum.
    pub origin_limit: usize,
    /// A deliberately injected bug, to verify that the tests detect it.
    #[doc(hidden)]
    pub defect: Option<Defect>,
}

impl Config {
    #[must_use]
    pub const fn lan(me: NodeId, origin: Origin, seed: u64) -> Self {
        Self {
            me,
            origin,
            seed,
            is_sole: false,
            packet_size: 1_200,
            pull_every: Duration::from_secs(1),
            push: true,
            fan_out: 3,
            round: Duration::from_millis(100),
            transmissions: AUTOMATIC_TRANSMISSIONS,
            origin_limit: ORIGINS_MAX,
            defect: None,
        }
    }

    /// Validates the settings against their bounds.
    pub(crate) fn checked(self) -> Result<Self, ConfigError> {
        let size = self.packet_size;
        check("packet_size", size, 200..=65_000, "200 to 65,000 bytes")?;
        let pull = Duration::from_millis(50)..=Duration::from_hours(1);
        check("pull_every", self.pull_every, pull, "50 ms to 1 h")?;
        let round = Duration::from_millis(5)..=Duration::from_secs(10);
        check("round", self.round, round, "5 ms to 10 s")?;
        check("fan_out", self.fan_out, 1..=1_000, "1 to 1,000")?;
        let limit = self.origin_limit;
        check("origin_limit", limit, 1..=ORIGINS_MAX, "1 to 65,000")?;
        Ok(self)
    }
}

/// Returns an error if `value` is outside `range`. `bounds` is the range as text for the error message.
fn check<T: Debug + PartialOrd>(
    name: &'static str,
    value: T,
    range: RangeInclusive<T>,
    bounds: &'static str,
) -> Result<(), ConfigError> {
    if range.contains(&value) {
        return Ok(());
    }
    let value = format!("{value:?}");
    Err(ConfigError::OutOfBounds {
        name,
        value,
        bounds,
    })
}

/// Deliberately injected bugs, which the tests must detect.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Defect {
    /// A sync stops early, and the receiver advances its version vector to the last entry sent. The
    /// Scuttlebutt protocol does this, but here it loses writes.
    TruncateAndAdvance,
    /// Causal contexts are ignored, so a write never replaces an entry that another origin wrote to the key.
    NoCollapse,
    /// The floor (the progress of garbage collection) is ignored, so an outdated peer gets no full resync.
    FloorIgnored,
    /// An entry's causal context is dropped at once, before every peer has the entry.
    ContextClearedEarly,
    /// A restarted store reuses its old origin and write counter, even from a disk that was rolled back.
    CounterRolledBack,
    /// A delete removes the local entry without writing a tombstone.
    DeletesWithoutDots,
    /// The node tells peers that it has writes which are not on its disk yet.
    ClaimsBeforeDisk,
    /// A node retires an origin (marks it as finished) before all peers agree on the origin's writes. The
    /// node then ignores any further writes of that origin.
    RetireEarly,
}

impl Defect {
    /// Whether this defect is enabled. Always false outside tests and the feature `defects`.
    pub(crate) fn is_in(self, enabled: Option<Self>) -> bool {
        cfg!(any(test, feature = "defects")) && enabled == Some(self)
    }
}

/// An invalid setting or an unreadable record.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum ConfigError {
    /// The value is outside its allowed range.
    #[error("{name} is {value}; it must be {bounds}")]
    OutOfBounds {
        name: &'static str,
        value: String,
        bounds: &'static str,
    },
    /// A record of the store file cannot be decoded.
    #[error(
        "cannot read the record with key {key:02x?}: {why}; restore the store file from a \
             backup or start with an empty one"
    )]
    Record { key: Vec<u8>, why: String },
}
