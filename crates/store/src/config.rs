//! The writer's identity and the protocol's parameters, with their bounds.

use std::fmt::Debug;
use std::ops::RangeInclusive;

use base::{Duration, NodeId, Origin};
use thiserror::Error;

/// Settings that are fixed for the lifetime of a store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// This node.
    pub me: NodeId,
    /// A random origin for this node's writes on a new disk. A store that finds an earlier origin
    /// of its own on disk derives a fresh one from [`Self::seed`].
    pub origin: Origin,
    /// The seed for all randomness, including fresh origins. Must differ between boots.
    pub seed: u64,
    /// The store has never had a peer, so closed origins need not be remembered. Default false.
    pub is_sole: bool,
    /// The maximum size of a store datagram in bytes. Default 1,200; 200 to 65,000.
    pub packet_size: usize,
    /// The anti-entropy interval; each pull goes to one peer. Default 1 s; 50 ms to 1 h.
    pub pull_every: Duration,
    /// Whether new entries are pushed; otherwise only anti-entropy spreads them. Default true.
    pub push: bool,
    /// The number of peers that each push round reaches. Default 3; 1 to 1,000.
    pub fan_out: usize,
    /// The minimum time between push rounds. Default 100 ms; 5 ms to 10 s.
    pub round: Duration,
    /// The maximum transmissions of an entry per node; 0 means 7 + ⌈log10(n + 1)⌉. Default 0.
    pub transmissions: usize,
    /// A deliberately injected bug, to verify that the tests detect it.
    #[doc(hidden)]
    pub defect: Option<Defect>,
}

impl Config {
    /// The defaults for a local network.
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
            transmissions: 0,
            defect: None,
        }
    }

    pub(crate) fn checked(self) -> Result<Self, ConfigError> {
        let size = self.packet_size;
        check("packet_size", size, 200..=65_000, "200 to 65,000 bytes")?;
        let pull = Duration::from_millis(50)..=Duration::from_hours(1);
        check("pull_every", self.pull_every, pull, "50 ms to 1 h")?;
        let round = Duration::from_millis(5)..=Duration::from_secs(10);
        check("round", self.round, round, "5 ms to 10 s")?;
        check("fan_out", self.fan_out, 1..=1_000, "1 to 1,000")?;
        Ok(self)
    }
}

/// Requires that a setting is within `range`, which `bounds` describes.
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
    /// An exchange is truncated and the vector advances to the last entry sent (Scuttlebutt's
    /// rule).
    TruncateAndAdvance,
    /// Causal contexts are ignored, so siblings never collapse.
    NoCollapse,
    /// A peer that missed garbage-collected writes is not reset.
    FloorIgnored,
    /// Contexts are cleared at once.
    ContextClearedEarly,
    /// A restarted store reuses the origin and the counter on its disk.
    CounterRolledBack,
    /// A delete removes the local entry without writing a tombstone.
    DeletesWithoutDots,
    /// Digests include writes that are not on disk yet.
    ClaimsBeforeDisk,
    /// An origin is closed while a peer may still lack its writes, and never reopens.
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
        /// The name of the setting.
        name: &'static str,
        /// The rejected value.
        value: String,
        /// The allowed range.
        bounds: &'static str,
    },
    /// A record of the store file cannot be decoded.
    #[error(
        "cannot read the record with key {key:02x?}: {why}; restore the store file from a \
             backup or start with an empty one"
    )]
    Record {
        /// The record's key.
        key: Vec<u8>,
        /// The reason.
        why: String,
    },
}
