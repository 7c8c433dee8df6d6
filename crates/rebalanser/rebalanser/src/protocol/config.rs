//! The settings of a member, and their validation.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::record::{NAME, Name, SessionId};

/// How resources move between members. All members of a group must use the same strategy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Strategy {
    /// Resources move individually. Only the moving resources stop, and the next owner can prepare
    /// first.
    #[default]
    Handover,
    /// Every change stops all work. Each member restarts once all of its new resources are free.
    ///
    /// Use this if a member must not work on resources from two plans, such as parts of one ordered
    /// stream.
    ResourceBarrier,
    /// Every change stops all work. No member restarts until all members have stopped.
    GlobalBarrier,
}

/// What happens to the resources of a member that stops sending heartbeats or does not stop its
/// work in time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Silence {
    /// Other members take over after the TTL.
    ///
    /// If the process resumes after a pause longer than its stop budget, two members work on one
    /// resource until the old owner notices. The resource can reject the old owner by its fencing
    /// token.
    #[default]
    Fence,
    /// Other members do not take over. They wait until this member resumes, a successor confirms that it has
    /// ended ([`Config::replaces`]), or an operator declares it gone. A second process with the same name
    /// also waits.
    ///
    /// The resources of a failed machine are not served in the meantime.
    Wait,
    /// Like [`Silence::Fence`], but the process exits if any work is still running at its deadline.
    ///
    /// If the work on one resource hangs while stopping, the exit ends the work on all other resources too.
    Exit,
}

/// The settings of a member. Start from the defaults in [`Config::new`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// The group whose resources are shared.
    pub group: Name,
    /// The member's name, which must be unique in the group. Default: a random name.
    ///
    /// [`Self::grace`] requires a fixed name, and operators use the name to find and drain the
    /// member.
    pub name: Option<Name>,
    /// How long a member may go without a heartbeat before other members take over its resources.
    /// Default: 10 s; [`Group::config`](crate::Group::config) uses 20 s on ZooKeeper.
    ///
    /// For work to continue while the registry elects a leader, the TTL must be at least 7 s on etcd and the
    /// embedded log, and 20 s on ZooKeeper. A shorter TTL causes a warning in the log. A TTL that does not
    /// exceed the registry's failover time is rejected.
    pub ttl: Duration,
    /// The part of the TTL that is reserved for stopping work and for process pauses. Default: a
    /// fifth of the TTL.
    pub stop_budget: Duration,
    /// How long work may take to stop during a handover, while the lease is still being renewed.
    /// Default: the TTL.
    pub stop_timeout: Option<Duration>,
    /// What happens to this member's resources if it stops sending heartbeats.
    pub silence: Silence,
    /// How resources move between members.
    pub strategy: Strategy,
    /// This member's relative share of the load. A member with share 2 gets twice as much load as a member
    /// with share 1. Default: 1.
    pub share: u32,
    /// The maximum number of resources for this member; see [`Self::with_max_resources`].
    #[doc(alias = "max_resources")]
    pub most: Option<u32>,
    /// How long this member's resources stay reserved after it leaves, so that a restart moves
    /// nothing. Default: zero, which reassigns them immediately.
    ///
    /// Requires a fixed [`Self::name`]. The resources are not served in the meantime.
    pub grace: Duration,
    /// An application-defined identifier of this process. Other members can read it from
    /// [`record::MemberRecord::process`](super::record::MemberRecord::process).
    pub process: Option<Name>,
    /// An earlier session with the same [`Self::name`] that is known to have ended. This member
    /// replaces it immediately instead of after the TTL, and no resources move.
    ///
    /// The caller must ensure that all work of that session has stopped.
    pub replaces: Option<SessionId>,
    /// How long the coordinator waits for further members to join before it plans. Default: 200 ms.
    ///
    /// Resources that have lost their owner are reassigned without this delay.
    pub debounce: Duration,
    /// The maximum number of concurrent handovers between live members. Default: 1,000.
    pub moves_at_once: u32,
    /// Whether this member receives [`Event::Prepare`](crate::Event::Prepare) before it gets a
    /// resource. Default: `false`.
    pub prepares: bool,
    /// How long an owner keeps working while the next owner prepares. Default: 30 s.
    pub prepare_budget: Duration,
    /// Whether a group that is new in its registry waits one TTL before work starts. Default:
    /// `true`.
    ///
    /// A wiped registry looks like a new one, but earlier members may still be working. Disable the
    /// delay only where that cannot happen, as in tests. See [`Self::with_startup_delay`].
    #[doc(alias = "startup_delay")]
    pub wary: bool,
    /// A defect to inject in tests.
    #[doc(hidden)]
    pub defect: Option<Defect>,
}

/// Injectable protocol defects, with which tests show that each invariant can fail.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Defect {
    /// The lease is measured from the *response* to the last write, and no time is reserved for
    /// stopping.
    NoMargin,
    /// A member leaves the group before it stops its work.
    LeavesBeforeStopping,
    /// Removing a resource also deletes its lock.
    LockGoesWithResource,
    /// With a barrier strategy, a member's report that it has stopped work also counts for later plans.
    StoppedWithoutRound,
    /// Work that ended by itself is never started again.
    EndedStaysEnded,
    /// No heartbeats are sent while work is stopping.
    StopBlocksHeartbeats,
    /// An acquired resource is started without checking the plan again.
    NoPlanRecheck,
    /// A rejected acquisition ends the session.
    RejectionEndsSession,
    /// After a join with unknown outcome, the member joins again under another name.
    JoinsAgain,
    /// A session joins without first writing a heartbeat, so a delayed join may be applied after it ends.
    JoinsAtOnce,
    /// An eviction does not check that the evicted member's heartbeat is still unchanged.
    EvictsUnseen,
    /// A member evicts others even if its own writes have recently failed, as they do in a registry outage.
    EvictsAfterSilence,
    /// A lock is acquired even if its holder is alive.
    TakesFromLiving,
    /// A lock is acquired without checking that it is unchanged.
    TakesUnseen,
    /// Writes do not check that the member's own heartbeat is unchanged.
    WritesUnguarded,
    /// A member starts work on a resource although it has sent a release whose outcome is unknown.
    StartsAfterUnknownRelease,
    /// A resource is released before its work has stopped.
    ReleasesEarly,
    /// Work is restarted with the same token.
    TokenTwice,
    /// Deleting a lock does not raise the floor (the minimum token), so a new lock may get a lower token.
    FloorStays,
    /// A new process takes the name of an unresponsive member, although that member uses [`Silence::Wait`].
    TakesNameInUse,
    /// A member does not notice that its watch has stalled.
    TrustsWatch,
    /// A resource counts as served before the application has acknowledged the start.
    ServedEarly,
    /// Work that misses its progress deadline is not stopped.
    IgnoresHangs,
    /// A member removes the resources that its list lacks, even if another member declares them.
    EnforcesOwnList,
}

/// The reason why a [`Config`] is invalid.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ConfigError {
    /// The stop budget leaves too little of the TTL for work.
    #[error(
        "stop_budget ({budget:?}) exceeds half of ttl ({ttl:?}); raise ttl or lower \
             stop_budget"
    )]
    NoTimeToWork {
        /// The configured stop budget.
        budget: Duration,
        /// The configured TTL.
        ttl: Duration,
    },
    /// The TTL is below the supported minimum.
    #[error("ttl is too short: {0:?} (minimum: 100 ms)")]
    ShortTtl(Duration),
    /// The TTL is so short that every leader election in the registry would stop all work.
    #[error(
        "ttl ({ttl:?}) must exceed the registry's failover time ({failover:?}), or every \
             failover would stop all work; raise ttl, or call Group::with_failover if your \
             registry is faster"
    )]
    WithinFailover {
        /// The configured TTL.
        ttl: Duration,
        /// How long the registry is unavailable during a leader election.
        failover: Duration,
    },
    /// A name is empty or too long, or [`Config::group`] is not the name of the group that is joined.
    #[error("{}", name_error(what, *bytes))]
    Name {
        /// The setting that holds the name.
        what: &'static str,
        /// The name's length in bytes.
        bytes: usize,
    },
    /// [`Config::grace`] is set without a fixed name, so a returning member could not be
    /// recognized.
    #[error("grace requires a name that stays the same across restarts; set Config::name")]
    GraceWithoutName,
    /// [`Silence::Wait`] is set without a fixed name, so a returning member could not be
    /// recognized.
    #[error("Silence::Wait requires a name that stays the same across restarts; set Config::name")]
    WaitWithoutName,
    /// [`Config::share`] is zero.
    #[error("share must be at least 1")]
    NoShare,
}

/// The value of [`ConfigError::Name::what`] if `Config::group` does not name the group being joined.
pub(crate) const OTHER_GROUP: &str = "config's group";

fn name_error(what: &str, bytes: usize) -> String {
    if what == OTHER_GROUP {
        return "Config::group does not match the group being joined; start from this group's \
             Group::config()"
            .to_owned();
    }
    format!("invalid {what}: its length is {bytes} bytes (allowed: 1 to 1024)")
}

impl Config {
    /// Returns the default settings for a member of `group`.
    #[must_use]
    pub fn new(group: &str) -> Self {
        Self {
            group: group.into(),
            name: None,
            ttl: Duration::from_secs(10),
            stop_budget: Duration::from_secs(2),
            stop_timeout: None,
            silence: Silence::default(),
            strategy: Strategy::default(),
            share: 1,
            most: None,
            grace: Duration::ZERO,
            process: None,
            replaces: None,
            debounce: Duration::from_millis(200),
            moves_at_once: 1_000,
            prepares: false,
            prepare_budget: Duration::from_secs(30),
            wary: true,
            defect: None,
        }
    }

    /// Sets the TTL, and sets the stop budget to a fifth of it.
    #[must_use]
    pub const fn with_ttl(mut self, ttl: Duration) -> Self {
        self.ttl = ttl;
        self.stop_budget = Duration::from_micros(ttl.as_micros() as u64 / 5);
        self
    }

    /// Sets a fixed member name.
    #[must_use]
    pub fn named(mut self, name: &str) -> Self {
        self.name = Some(name.into());
        self
    }

    /// Limits how many resources this member takes. The limit is stored in the field [`Self::most`].
    #[must_use]
    pub const fn with_max_resources(mut self, max: u32) -> Self {
        self.most = Some(max);
        self
    }

    /// Returns the maximum number of resources that this member takes, or `None` if there is no limit.
    #[must_use]
    pub const fn max_resources(&self) -> Option<u32> {
        self.most
    }

    /// Chooses whether a group that is new in its registry waits one TTL before work starts. This sets the
    /// field [`Self::wary`].
    #[must_use]
    pub const fn with_startup_delay(mut self, enabled: bool) -> Self {
        self.wary = enabled;
        self
    }

    /// Returns whether a group that is new in its registry waits one TTL before work starts.
    #[must_use]
    pub const fn startup_delay(&self) -> bool {
        self.wary
    }

    pub(crate) fn stop_timeout(&self) -> Duration {
        self.stop_timeout.unwrap_or(self.ttl)
    }

    /// Returns whether a test has injected `defect`, a deliberate bug. This is always `false` in
    /// production.
    pub(crate) fn has_test_defect(&self, defect: Defect) -> bool {
        self.defect == Some(defect)
    }

    /// Returns the settings if they are valid, and otherwise the first problem.
    pub(crate) fn checked(self) -> Result<Self, ConfigError> {
        check_length("group", &self.group)?;
        if let Some(name) = &self.name {
            check_length("name", name)?;
        }

        if self.ttl < Duration::from_millis(100) {
            return Err(ConfigError::ShortTtl(self.ttl));
        }
        if self.stop_budget > self.ttl / 2 {
            let budget = self.stop_budget;
            let ttl = self.ttl;
            return Err(ConfigError::NoTimeToWork { budget, ttl });
        }

        if self.share == 0 {
            return Err(ConfigError::NoShare);
        }

        // Both of these settings rely on recognizing a member that returns.
        let has_random_name = self.name.is_none();
        if has_random_name && self.grace > Duration::ZERO {
            return Err(ConfigError::GraceWithoutName);
        }
        if has_random_name && self.silence == Silence::Wait {
            return Err(ConfigError::WaitWithoutName);
        }
        Ok(self)
    }
}

fn check_length(what: &'static str, name: &str) -> Result<(), ConfigError> {
    let bytes = name.len();
    if !NAME.contains(&bytes) {
        return Err(ConfigError::Name { what, bytes });
    }
    Ok(())
}
