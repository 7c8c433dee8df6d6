//! The definition of a target.
//!
//! Variables and file names stay unexpanded until they reach the probing node, so that secrets are
//! never replicated. Patterns and URLs are stored as text, which the `probes` crate compiles.

mod alerting;
pub mod codec;
mod locations;
mod phase;
mod probe;
mod push;
pub mod secret;

use std::collections::BTreeSet;
use std::sync::Arc;

use base::Duration;
use thiserror::Error;

pub use alerting::Alerting;
pub use codec::{date_in, decode, encode, encode_dated, is_stored_as};
pub use codec::{group_in, is_paused_in, labels_in, name_in, pace_in, probe_tag_in, title_in};
pub use codec::{is_overall_in, locations_in};
pub use locations::is_zone_check;
pub use locations::{DownIf, Locations, Zones, split_zone, zone_check_name};
pub use phase::phase;
pub use probe::{ProbeKinds, ProbeSpec};
pub use push::{Push, Schedule};
pub use secret::{SecretSource, get_source, put_source};

/// The label that names the `discover` item which a target came from.
pub const FOUND_BY: &str = "discovered_by";

/// A target: its name, probe, schedule and thresholds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Definition {
    /// The target's unique and permanent name. It has 1 to 200 characters and no control characters.
    pub name: Arc<str>,
    /// What the target is shown as, if that differs from its name. It has the form of a name.
    pub title: Option<Arc<str>>,
    pub probe: ProbeSpec,
    /// Time between two checks. Default 10 s; at least [`Definition::INTERVAL_MIN`].
    pub interval: Duration,
    /// The time from a result that contradicts the target's state to the next check, at most the
    /// interval. With `None`, the next check is the scheduled one.
    pub retry_interval: Option<Duration>,
    /// The timeout of one probe, at most the interval. Default 2 s, or the interval if that is shorter.
    pub timeout: Duration,
    /// How many failed or passed checks change the status.
    pub rule: Rule,
    /// How many other nodes must confirm that the target is down. Default 2; a cluster of one needs none.
    pub confirm: u8,
    /// Whether the target is paused. A paused target is not checked.
    pub paused: bool,
    /// Whether every failure counts, even if the node's own network may have caused it.
    pub ignore_uplink: bool,
    /// Up to [`Definition::LABELS_MAX`] labels for filtering. They are sorted by key, and keys are unique.
    pub labels: Box<[(Arc<str>, Arc<str>)]>,
    /// The group in the web UI and in the summary.
    pub group: Option<Arc<str>>,
    /// Warning thresholds, dependencies and sinks; `None` for the defaults.
    pub alerting: Option<Box<Alerting>>,
    /// The only networks that the probe may connect to, in CIDR notation and separated by spaces. The list
    /// comes from a discovery source and is stored here so that every node enforces it.
    pub networks: Option<Arc<str>>,
    /// The zones that check the target; `None` if any node may.
    pub from: Option<Locations>,
}

impl Rule {
    /// The longest time from the last passed check until this rule marks a failing target as `down`, if
    /// checks run every `interval`.
    pub fn verdict_time(self, interval: Duration) -> Duration {
        interval * u32::from(self.of.max(self.fall))
    }
}

impl Definition {
    #[must_use]
    pub fn new(name: &str, probe: ProbeSpec) -> Self {
        Self {
            name: name.into(),
            title: None,
            probe,
            interval: Duration::from_secs(10),
            retry_interval: None,
            timeout: Duration::from_secs(2),
            rule: Rule::default(),
            confirm: 2,
            paused: false,
            ignore_uplink: false,
            labels: Box::default(),
            group: None,
            alerting: None,
            networks: None,
            from: None,
        }
    }

    /// What the target is shown as: its title, or its name if it has none.
    #[must_use]
    pub fn title(&self) -> &str {
        self.title.as_deref().unwrap_or(&self.name)
    }

    /// This target, shown as `title`. Its own name removes the title.
    #[must_use]
    pub fn with_title(self, title: &str) -> Self {
        let title = (*title != *self.name).then(|| title.into());
        Self { title, ..self }
    }

    #[must_use]
    pub fn notify(&self) -> &[Arc<str>] {
        self.alerting.as_ref().map_or(&[], |it| &it.notify)
    }

    /// This target, naming exactly these sinks.
    #[must_use]
    pub fn with_notify(self, sinks: impl IntoIterator<Item = Arc<str>>) -> Self {
        let mut alerting = self.alerting.unwrap_or_default();
        alerting.notify = BTreeSet::from_iter(sinks).into_iter().collect();
        let alerting = (*alerting != Alerting::default()).then_some(alerting);
        Self { alerting, ..self }
    }

    /// Replaces each dependency for which `replacement` returns another name.
    pub fn replace_dependencies(&mut self, replacement: impl Fn(&str) -> Option<Arc<str>>) {
        for parent in self.alerting.iter_mut().flat_map(|it| &mut it.depends_on) {
            if let Some(name) = replacement(parent) {
                *parent = name;
            }
        }
    }

    /// The longest time from the last passed check until the rule marks a failing target as `down`.
    pub fn verdict_time(&self) -> Duration {
        self.rule.verdict_time(self.interval)
    }

    /// The least time between two checks of a streak.
    #[must_use]
    pub fn streak_interval(&self) -> Duration {
        self.retry_interval.unwrap_or(self.interval)
    }

    /// The longest time from the start of a lasting failure until the check that marks the target as
    /// `down` starts. Unlike [`Self::verdict_time`], it counts on retries.
    #[must_use]
    pub fn detection_time(&self) -> Duration {
        let step = (self.streak_interval() + self.timeout).min(self.interval);
        let further_checks = self.rule.of.max(self.rule.fall).saturating_sub(1);
        self.interval + step * u32::from(further_checks)
    }

    /// The least time from the first failed check until the rule marks the target as `down`. A
    /// shorter failure is ignored.
    #[must_use]
    pub fn tolerated_failure(&self) -> Duration {
        self.streak_interval() * u32::from(self.rule.fall.saturating_sub(1))
    }

    /// The shortest interval: 100 ms.
    pub const INTERVAL_MIN: Duration = Duration::from_millis(100);
    /// The longest interval: one day.
    pub const INTERVAL_MAX: Duration = Duration::from_hours(24);
    /// The longest name, in characters.
    pub const NAME_MAX: usize = 200;
    /// The maximum number of labels.
    pub const LABELS_MAX: usize = 64;
    /// The maximum encoded size: 60 KiB, which fits the store's limit of 64 KiB.
    pub const BYTES_MAX: usize = 60 << 10;

    /// Validates the limits that apply to every definition, regardless of its source.
    pub fn check(&self) -> Result<(), DefinitionError> {
        check_name(&self.name)?;
        self.title.as_deref().map_or(Ok(()), check_name)?;

        if self.interval < Self::INTERVAL_MIN || self.interval > Self::INTERVAL_MAX {
            return Err(DefinitionError::Interval(self.interval));
        }
        self.check_retry_interval()?;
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

        if let Some(from) = &self.from {
            if self.probe.is_push() {
                return Err(DefinitionError::PushFrom);
            }
            from.check()?;
        }
        self.rule.check()
    }

    fn check_retry_interval(&self) -> Result<(), DefinitionError> {
        let Some(retry_interval) = self.retry_interval else {
            return Ok(());
        };
        if self.probe.is_push() {
            return Err(DefinitionError::PushRetry);
        }
        if retry_interval < Self::INTERVAL_MIN || retry_interval > self.interval {
            return Err(DefinitionError::RetryInterval {
                retry_interval,
                interval: self.interval,
            });
        }
        Ok(())
    }

    /// The only node that checks the target, if `from` names one.
    #[must_use]
    pub fn node(&self) -> Option<&str> {
        self.from.as_ref()?.node()
    }

    /// Whether the target's status is derived from separate checks in several zones. Such a target runs no
    /// probe itself; only its per-zone checks do.
    #[must_use]
    pub const fn is_overall(&self) -> bool {
        matches!(self.from, Some(Locations::Each(..)))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Source {
    File,
    Api,
}

impl Source {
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

/// How many failed or passed checks change a target's status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rule {
    /// The number of failures that mark a target as down. Default 3.
    pub fall: u16,
    /// The number of recent outcomes in which failures are counted, at most [`Rule::WINDOW_MAX`]. If `of`
    /// equals `fall`, the failures must be consecutive.
    pub of: u16,
    /// The number of consecutive successes that mark a target as up again. Default 2.
    pub rise: u16,
}

impl Rule {
    /// The largest window ([`Self::of`]). The limit exists because each recent outcome is one bit in a `u64`.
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

#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum DefinitionError {
    /// The name is empty or too long.
    #[error("a target name must have 1 to 200 characters, not {0}")]
    NameLength(usize),
    #[error("a target name must not contain control characters")]
    NameControl,
    #[error("'interval' must be from 100ms to 24h, not {0:?}")]
    Interval(Duration),
    #[error(
        "'retry_interval' must be from 100ms to the interval of {interval:?}, not {retry_interval:?}"
    )]
    RetryInterval {
        /// Time until a retry.
        retry_interval: Duration,
        /// Time between two checks.
        interval: Duration,
    },
    #[error("'retry_interval' does not apply to a 'push' target, because it is not probed")]
    PushRetry,
    #[error("timeout must be longer than zero")]
    NoTimeout,
    /// The timeout exceeds the interval, so a probe could still be running when the next one is due.
    #[error(
        "timeout {timeout:?} is longer than interval {interval:?}; shorten the timeout or lengthen the interval"
    )]
    TimeoutOverInterval {
        /// Time for one probe.
        timeout: Duration,
        /// Time between two checks.
        interval: Duration,
    },
    #[error("'labels' has {0} entries (limit: 64)")]
    Labels(usize),
    /// The definition is too long for the cluster's store.
    #[error("the definition has {0} bytes (limit: 61440); shorten its body, headers or labels")]
    Bytes(usize),
    /// The list of zones is empty or too long, or a name in it is invalid.
    #[error("'from' must list 1 to 64 different zones of 1 to 64 bytes each")]
    Zones,
    #[error("'from' does not apply to a 'push' target, because any node accepts its heartbeats")]
    PushFrom,
    #[error("fall and rise must be at least 1")]
    ZeroCount,
    /// `of` is smaller than `fall`, or larger than [`Rule::WINDOW_MAX`].
    #[error("invalid 'fall: {fall} of {of}'; the second number must be from {fall} to 64")]
    Window {
        /// The number of failures that mark the target as down.
        fall: u16,
        /// The number of recent outcomes in which failures are counted.
        of: u16,
    },
}
