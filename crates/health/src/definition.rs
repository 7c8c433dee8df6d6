//! What to check: one target's definition, a type here and bytes to the store.
//!
//! Text that may hold a secret (`${…}`, file names) stays unexpanded: it is expanded on the node
//! that probes, so that secrets never travel. Patterns and URLs are text too; `probes` compiles
//! them. The codec is in `definition/codec.rs`.
//! Does not know YAML, JSON or how a probe is made.

mod alerting;
pub mod codec;
mod probe;
mod push;
pub mod secret;

use std::sync::Arc;

use base::Duration;
use thiserror::Error;

pub use alerting::Alerting;
pub use codec::{decode, encode};
pub(crate) use codec::{group_in, is_paused_in, labels_in, name_in, pace_in, probe_tag_in};
pub use probe::{ProbeKinds, ProbeSpec, probe_wire_version};
pub use push::{Push, Schedule};
pub use secret::{SecretSource, get_source, put_source};

/// One target: a unique name, a probe, an interval and what its outcomes add up to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Definition {
    /// Unique; 1 to 200 characters, no control characters.
    pub name: Arc<str>,
    /// How the target is asked.
    pub probe: ProbeSpec,
    /// Time between two checks. Default 10 s; at least [`Definition::INTERVAL_MIN`].
    pub interval: Duration,
    /// Time for one probe. Default 2 s, or the interval if that is shorter; at most the interval.
    pub timeout: Duration,
    /// When outcomes become a status.
    pub rule: Rule,
    /// How many other nodes are asked before `down`. Default 2; a node alone decides alone.
    pub confirm: u8,
    /// Not checked at all, and shown as paused.
    pub paused: bool,
    /// For filters; sorted by key, no key twice, at most [`Definition::LABELS_MAX`].
    pub labels: Box<[(Arc<str>, Arc<str>)]>,
    /// The group on the page and in the summary.
    pub group: Option<Arc<str>>,
    /// When people are warned, and whose outage explains this one; `None` for the defaults.
    pub alerting: Option<Box<Alerting>>,
    /// The only networks that the probe may connect to, in CIDR notation and separated by spaces.
    /// It comes from a discovery source and is stored here so that every node enforces it.
    pub networks: Option<Arc<str>>,
}

impl Definition {
    /// The shortest interval: 100 ms.
    pub const INTERVAL_MIN: Duration = Duration::from_millis(100);
    /// The longest interval: one day.
    pub const INTERVAL_MAX: Duration = Duration::from_hours(24);
    /// The longest name, in characters.
    pub const NAME_MAX: usize = 200;
    /// The most labels of one target.
    pub const LABELS_MAX: usize = 64;
    /// The most bytes of one definition as it is stored: 60 KiB, so that the cluster's store, which
    /// takes 64 KiB, refuses none.
    pub const BYTES_MAX: usize = 60 << 10;

    /// Checks what holds for every definition, wherever it comes from.
    pub fn check(&self) -> Result<(), DefinitionError> {
        check_name(&self.name)?;
        if self.interval < Self::INTERVAL_MIN || self.interval > Self::INTERVAL_MAX {
            return Err(DefinitionError::Interval(self.interval));
        }
        if self.timeout.is_zero() {
            return Err(DefinitionError::NoTimeout);
        }
        if self.timeout > self.interval {
            return Err(DefinitionError::TimeoutOverInterval {
                timeout: self.timeout,
                interval: self.interval,
            });
        }
        if self.labels.len() > Self::LABELS_MAX {
            return Err(DefinitionError::Labels(self.labels.len()));
        }
        let bytes = encode(self).len();
        if bytes > Self::BYTES_MAX {
            return Err(DefinitionError::Bytes(bytes));
        }
        self.rule.check()
    }
}

/// Where a definition comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Source {
    /// The config file.
    File,
    /// A write through the API.
    Api,
}

impl Source {
    /// The source's name in the API.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::File => "file",
            Self::Api => "api",
        }
    }
}

/// Checks a target's name: 1 to 200 characters, none of them a control character.
pub fn check_name(name: &str) -> Result<(), DefinitionError> {
    let characters = name.chars().count();
    if characters == 0 || characters > Definition::NAME_MAX {
        return Err(DefinitionError::NameLength(characters));
    }
    if name.chars().any(char::is_control) {
        return Err(DefinitionError::NameControl);
    }
    Ok(())
}

/// When outcomes become a status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rule {
    /// How many failures make a target down. Default 3.
    pub fall: u16,
    /// Among the last how many outcomes they must lie; equal to `fall` means "in a row".
    /// At most [`Rule::WINDOW_MAX`].
    pub of: u16,
    /// How many successes in a row bring it back. Default 2.
    pub rise: u16,
}

impl Rule {
    /// The longest window: as many outcomes as fit the bits of a word.
    pub const WINDOW_MAX: u16 = 64;

    fn check(self) -> Result<(), DefinitionError> {
        if self.fall == 0 || self.rise == 0 {
            return Err(DefinitionError::ZeroCount);
        }
        if self.of < self.fall || (self.of > self.fall && self.of > Self::WINDOW_MAX) {
            return Err(DefinitionError::Window {
                fall: self.fall,
                of: self.of,
            });
        }
        Ok(())
    }
}

impl Default for Rule {
    fn default() -> Self {
        Self {
            fall: 3,
            of: 3,
            rise: 2,
        }
    }
}

/// A definition that no node accepts. Nothing was changed.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum DefinitionError {
    /// The name is empty or too long.
    #[error("a name has 1 to 200 characters, this one has {0}")]
    NameLength(usize),
    /// The name holds a control character.
    #[error("a name has no control characters")]
    NameControl,
    /// The interval is out of bounds.
    #[error("interval {0:?} is not between 100ms and 24h")]
    Interval(Duration),
    /// The timeout is zero.
    #[error("timeout must be longer than zero")]
    NoTimeout,
    /// The probe could still run when the next is due.
    #[error(
        "timeout {timeout:?} is longer than interval {interval:?}; shorten the timeout or lengthen the interval"
    )]
    TimeoutOverInterval {
        /// Time for one probe.
        timeout: Duration,
        /// Time between two.
        interval: Duration,
    },
    /// Too many labels.
    #[error("{0} labels, at most 64")]
    Labels(usize),
    /// The definition is too long for the cluster's store.
    #[error("the definition has {0} bytes, at most 61440; shorten its body, headers or labels")]
    Bytes(usize),
    /// Fall or rise is zero.
    #[error("fall and rise must be at least 1")]
    ZeroCount,
    /// The window can't hold the failures, or is too long.
    #[error("fall {fall} of {of}: the window must be at least {fall} and at most 64")]
    Window {
        /// Failures.
        fall: u16,
        /// Outcomes.
        of: u16,
    },
}
