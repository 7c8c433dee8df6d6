//! What a member is told when it starts.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::record::{Life, NAME, Name};

/// How resources change hands. All members of a group must have the same.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Strategy {
    /// Each resource by itself: only what moves stops, and its next owner prepares before that.
    #[default]
    Handover,
    /// Every change stops all work; each member starts again once all that it shall have is free.
    ///
    /// For resources that must not be spread over two plans, such as parts of one ordered stream.
    ResourceBarrier,
    /// Every change stops all work; nobody starts again before everybody has stopped.
    GlobalBarrier,
}

/// What becomes of the resources of a member that falls silent, or doesn't stop in time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Silence {
    /// Others take over after the time to live.
    ///
    /// Price: if the process stood still for longer than its margin and then goes on, two work on one resource until the
    /// older one notices. The fencing token lets the resource refuse it.
    #[default]
    Fence,
    /// Nobody takes over until the member continues, a successor vouches for its end ([`Config::replaces`]) or an
    /// operator declares it gone. A second process with the same name waits too.
    ///
    /// Price: the resources of a dead machine stay unserved for as long as that takes.
    Wait,
    /// As [`Silence::Fence`], and the member's process ends rather than work past its time.
    ///
    /// Price: one stop that hangs ends the work on all resources of the process.
    Exit,
}

/// Settings of a member. Start from [`Config::new`] and change what you need.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// The group whose resources are shared.
    pub group: Name,
    /// What the member is called. Unique in the group. Without a name it takes a random one.
    ///
    /// A fixed name lets [`Self::grace`] work, and is what operators drain and look for.
    pub name: Option<Name>,
    /// How long a member may be silent before its resources go to others. Default 10 s; [`Group::config`](crate::Group::config) gives 20 s on ZooKeeper.
    ///
    /// For work to continue while the registry elects a leader it must be at least 7 s on etcd and the embedded log, and
    /// 20 s on ZooKeeper. A shorter one is logged as a warning; one within the failover time itself is refused.
    pub ttl: Duration,
    /// What of that is kept for work to stop in, and for pauses of the process. Default: a fifth of the time to live.
    pub stop_budget: Duration,
    /// How long work may take to stop when its resource moves and the registry answers. Default: the time to live.
    pub stop_timeout: Option<Duration>,
    /// What becomes of the resources when this member falls silent.
    pub silence: Silence,
    /// How resources change hands.
    pub strategy: Strategy,
    /// This member's share of the load, beside others' shares. Default 1; with 2 it gets twice as much as one with 1.
    pub share: u32,
    /// The most resources that this member takes; see [`Self::with_max_resources`].
    #[doc(alias = "max_resources")]
    pub most: Option<u32>,
    /// How long its resources wait for it when it goes, so that a restart moves nothing. Default zero: they are given away.
    ///
    /// Wants a fixed [`Self::name`]. Nobody serves the resources meanwhile.
    pub grace: Duration,
    /// The process that this member is, in words of its own. Others find it in [`record::Card::process`](super::record::Card::process).
    pub process: Option<Name>,
    /// A life under the same [`Self::name`] that is certainly over, though others don't know yet. This member takes its place
    /// at once instead of after the time to live, and nothing moves.
    ///
    /// The caller vouches that nothing of that life works any more.
    pub replaces: Option<Life>,
    /// How long the coordinator waits for more newcomers before it plans. Default 200 ms.
    ///
    /// Resources that have lost their owner don't wait.
    pub debounce: Duration,
    /// At most so many resources are on their way from one living member to another. Default 1,000.
    pub moves_at_once: u32,
    /// Whether this member is told of resources before it gets them, and says when it is ready. Default no.
    pub prepares: bool,
    /// How long an owner goes on working while the next one prepares. Default 30 s.
    pub prepare_budget: Duration,
    /// Whether a group that nobody has seen before stays closed for a time to live. Default yes.
    ///
    /// A registry that was wiped looks like a new one, while members of before may still work. Say no where that can't
    /// be, as in tests. See [`Self::with_startup_delay`].
    #[doc(alias = "startup_delay")]
    pub wary: bool,
    /// A rule that is broken on purpose.
    #[doc(hidden)]
    pub defect: Option<Defect>,
}

/// Defects of the protocol, so that tests can show which promise each would break.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Defect {
    /// Work may go on until a time to live after the *answer* to the last write; nothing is kept for stopping.
    NoMargin,
    /// Who leaves says farewell first and stops then.
    FarewellFirst,
    /// A resource's lock goes with the resource.
    LockGoesWithResource,
    /// "I have stopped" carries no round.
    StoppedWithoutRound,
    /// Work that ended by itself is never started again.
    EndedStaysEnded,
    /// No beats while something stops.
    StopHoldsBeats,
    /// What was taken is started, whatever the plan says by then.
    NoSecondLook,
    /// A take that is refused ends the whole life.
    RefusalEndsLife,
    /// Who doesn't know whether it has joined joins once more, under another name.
    JoinsAgain,
    /// The first beat joins, too, so that a join may pass that was given up a life ago.
    JoinsAtOnce,
    /// Evicts whatever the beat says by then.
    EvictsUnseen,
    /// Evicts also after a time in which its own writes were not acknowledged.
    EvictsAfterSilence,
    /// Takes a lock whether its holder lives or not.
    TakesFromLiving,
    /// Takes a lock as it was once read, whoever has it now.
    TakesUnseen,
    /// Own writes do not compare the own beat.
    WritesUnguarded,
    /// Starts what it holds, as far as it knows, though it may have given it away.
    StartsInDoubt,
    /// Gives a resource away before work on it has stopped.
    ReleasesEarly,
    /// Starts again under the same token.
    TokenTwice,
    /// Locks are deleted without raising the token floor.
    FloorStays,
    /// A new process takes the name of a silent member that is waited for.
    NamesakeTakesOver,
}

/// A [`Config`] that can't work.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ConfigError {
    /// Nothing would be left to work in.
    #[error(
        "stop_budget is {budget:?}, more than half of the time to live of {ttl:?}: raise ttl, or stop faster"
    )]
    NoTimeToWork {
        /// As given.
        budget: Duration,
        /// As given.
        ttl: Duration,
    },
    /// The registry is not that fast.
    #[error("ttl is {0:?}; below 100 ms every hiccup of the registry would stop all work")]
    ShortTtl(Duration),
    /// Every failure of one of the registry's servers would stop all work.
    #[error(
        "ttl is {ttl:?}, but this registry may take {failover:?} to replace a failed server, and every member would stop its work: raise ttl, or say with Group::with_failover that yours is faster"
    )]
    WithinFailover {
        /// As given.
        ttl: Duration,
        /// The registry's.
        failover: Duration,
    },
    /// A name is empty or too long, or [`Config::group`] is not the name of the group that is joined.
    #[error("{}", name_error(what, *bytes))]
    Name {
        /// Which name.
        what: &'static str,
        /// Its length.
        bytes: usize,
    },
    /// Nobody would know who has come back.
    #[error("grace needs a name that stays the same across restarts: set Config::name")]
    GraceWithoutName,
    /// Nobody could tell whether it has come back.
    #[error("Silence::Wait needs a name that stays the same across restarts: set Config::name")]
    WaitWithoutName,
    /// It would get nothing.
    #[error("share is 0; to get nothing, don't join")]
    NoShare,
}

/// [`ConfigError::Name::what`] for a config that belongs to another group.
pub(crate) const OTHER_GROUP: &str = "config's group";

fn name_error(what: &str, bytes: usize) -> String {
    if what == OTHER_GROUP {
        return "Config::group names another group than the one that is joined; start from this group's Group::config()".to_owned();
    }
    format!("the {what} has {bytes} bytes; it takes 1 to 1024")
}

impl Config {
    /// The defaults for a group.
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

    /// The same with another time to live, of which a fifth is kept for stopping.
    #[must_use]
    pub const fn with_ttl(mut self, ttl: Duration) -> Self {
        self.ttl = ttl;
        self.stop_budget = Duration::from_micros(ttl.as_micros() as u64 / 5);
        self
    }

    /// The same under a fixed name.
    #[must_use]
    pub fn named(mut self, name: &str) -> Self {
        self.name = Some(name.into());
        self
    }

    /// Limits how many resources this member takes. Sets [`Self::most`].
    #[must_use]
    pub const fn with_max_resources(mut self, max: u32) -> Self {
        self.most = Some(max);
        self
    }

    /// Returns [`Self::most`].
    #[must_use]
    pub const fn max_resources(&self) -> Option<u32> {
        self.most
    }

    /// Chooses whether a group that is new on its registry waits one TTL before work starts. Sets [`Self::wary`].
    #[must_use]
    pub const fn with_startup_delay(mut self, enabled: bool) -> Self {
        self.wary = enabled;
        self
    }

    /// Returns [`Self::wary`].
    #[must_use]
    pub const fn startup_delay(&self) -> bool {
        self.wary
    }

    pub(crate) fn stop_timeout(&self) -> Duration {
        self.stop_timeout.unwrap_or(self.ttl)
    }

    pub(crate) fn checked(self) -> Result<Self, ConfigError> {
        let name = self.name.as_deref();
        for (what, text) in [("group", Some(&*self.group)), ("name", name)] {
            let bytes = text.map_or(1, str::len);
            if !NAME.contains(&bytes) {
                return Err(ConfigError::Name { what, bytes });
            }
        }
        if self.ttl < Duration::from_millis(100) {
            return Err(ConfigError::ShortTtl(self.ttl));
        }
        if self.stop_budget > self.ttl / 2 {
            let (budget, ttl) = (self.stop_budget, self.ttl);
            return Err(ConfigError::NoTimeToWork { budget, ttl });
        }
        if self.share == 0 {
            return Err(ConfigError::NoShare);
        }
        if self.name.is_none() && !self.grace.is_zero() {
            return Err(ConfigError::GraceWithoutName);
        }
        if self.name.is_none() && self.silence == Silence::Wait {
            return Err(ConfigError::WaitWithoutName);
        }
        Ok(self)
    }
}
