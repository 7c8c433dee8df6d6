//! The node's identity and the protocol's parameters, with their bounds.

use std::fmt::Debug;
use std::ops::RangeInclusive;

use base::Duration;
use thiserror::Error;

use crate::Member;
use crate::message::{MAX_NAME, MAX_ZONE};

/// Settings that are fixed for the lifetime of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// The member entry that this node advertises to its peers. Derive its initial incarnation number from
    /// the wall time at startup, so that the number is higher than in any earlier run.
    pub me: Member,
    pub seed: u64,
    /// The maximum size of a membership datagram in bytes, from 512 to 65,000. The default is 1,200. The
    /// lower bound ensures that the longest member name fits.
    pub packet_size: usize,
    /// The probe interval (SWIM's protocol period). Default 1 s; 10 ms to 60 s. The protocol's
    /// other intervals and timeouts scale with it.
    pub probe_every: Duration,
    /// How long dead and departed members, and the tombstones of removed ones, are kept. Default one day.
    pub remember_dead: Duration,
    /// The maximum number of retained dead members and tombstones; the oldest are evicted first.
    /// Default 4,096.
    pub max_dead: usize,
    /// The maximum number of live members besides this node; more are rejected and counted. Default
    /// 4,096; up to 65,536.
    pub max_members: usize,
    /// A deliberately injected bug, to verify that the tests detect it.
    #[doc(hidden)]
    pub defect: Defect,
}

/// Deliberately injected bugs; each must violate an invariant of the simulator.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Defect {
    #[default]
    None,
    /// The node never refutes reports that it is suspect or dead.
    NoRefutation,
    /// The suspicion timeout is always its minimum, even without confirmations.
    FixedSuspicion,
    /// A failed indirect probe is not reported with a nack, and a slow node never extends its timeouts.
    NoNacks,
    /// Pings do not notify a suspect of the suspicion.
    NoBuddy,
    /// Timeouts keep running while this process is stalled.
    IgnoresOwnStalls,
    /// A member is accepted although another live member has its name.
    SharedNames,
    /// A leave announcement is ignored if the member is already considered dead.
    IgnoresLateLeave,
}

impl Defect {
    /// Whether this defect is enabled. Always false outside tests and the feature `defects`.
    pub(crate) fn is_in(self, enabled: Self) -> bool {
        cfg!(any(test, feature = "defects")) && enabled == self
    }
}

impl Config {
    /// The defaults for nodes of one local network.
    #[must_use]
    pub const fn lan(me: Member, seed: u64) -> Self {
        Self {
            me,
            seed,
            packet_size: 1_200,
            probe_every: Duration::from_secs(1),
            remember_dead: Duration::from_secs(24 * 60 * 60),
            max_dead: 4_096,
            max_members: 4_096,
            defect: Defect::None,
        }
    }

    /// Validates the settings against their bounds.
    pub(crate) fn checked(self) -> Result<Self, ConfigError> {
        let Member { name, meta, .. } = &self.me;
        check("me.name", name.len(), 1..=MAX_NAME, "1 to 128 bytes")?;
        let zone = meta.zone.len();
        check("me.meta.zone", zone, 0..=MAX_ZONE, "at most 64 bytes")?;
        check("me.meta.weight", meta.weight, 1..=1_000, "1 to 1,000")?;

        let size = self.packet_size;
        check("packet_size", size, 512..=65_000, "512 to 65,000")?;
        check("max_dead", self.max_dead, 1..=65_536, "1 to 65,536")?;
        check("max_members", self.max_members, 1..=65_536, "1 to 65,536")?;
        let probe = Duration::from_millis(10)..=Duration::from_secs(60);
        check("probe_every", self.probe_every, probe, "10 ms to 60 s")?;
        Ok(self)
    }
}

/// Returns an error if `value` is outside `range`. `bounds` describes the range in the error message.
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

#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum ConfigError {
    /// The value is outside its allowed range.
    #[error("{name} is {value}; it must be {bounds}")]
    OutOfBounds {
        name: &'static str,
        value: String,
        bounds: &'static str,
    },
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::member;

    #[test]
    fn a_name_longer_than_128_bytes_is_rejected() {
        let mut config = Config::lan(member(1), 1);
        config.me.name = "x".repeat(129).into();
        let error = config.checked().unwrap_err().to_string();
        assert_eq!(error, "me.name is 129; it must be 1 to 128 bytes");
    }

    #[test]
    fn a_packet_size_below_512_is_rejected() {
        let mut config = Config::lan(member(1), 1);
        config.packet_size = 511;
        assert!(config.checked().is_err());
    }
}
