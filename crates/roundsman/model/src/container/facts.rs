//! What a daemon says about a container. All times are on the daemon's clock.

use base::{Duration, Wall};

use crate::Reason;

/// The exit status of a process that has received SIGKILL.
const KILLED: i64 = 137;
/// The other statuses that a stop leaves behind. Docker writes 255 after a power cut.
const STOPPED: [i64; 3] = [0, 143, 255];

/// The daemon's response about one name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Inspection {
    /// The time of the response.
    pub now: Wall,
    /// The container that has the name, if there is one.
    pub container: Option<Container>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Container {
    /// Its ID, which changes when it is replaced.
    pub id: String,
    pub name: String,
    /// What it is for.
    pub role: Role,
    /// Whether it is the second or a later container of a Compose service.
    pub is_extra_replica: bool,
    pub created: Wall,
    /// The start of its current or last run.
    pub started: Wall,
    /// The end of the last run that has ended.
    pub finished: Wall,
    pub phase: Phase,
    /// How its last run ended. The daemon forgets this when the next run begins.
    pub exit: Exit,
    /// The restarts by its policy since it was last started in another way.
    pub restart_count: u32,
    pub health_check: Option<HealthCheck>,
}

impl Container {
    /// When it last started or exited.
    pub(super) fn last_change(&self) -> Wall {
        self.started.max(self.finished)
    }
}

/// What a container is for, as far as its settings show.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// It publishes a port or is always restarted, so it is never done.
    Service,
    /// It may be a job, which is done when it exits with status 0.
    Other,
    /// It is a person's shell, which exits with the status of its last command.
    Shell,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// It has not run yet.
    Created,
    Running,
    /// Its processes are frozen.
    Paused,
    /// It has exited, and waits for its restart.
    Restarting,
    Exited,
}

impl Phase {
    /// Whether the container has a process.
    #[must_use]
    pub const fn is_alive(self) -> bool {
        matches!(self, Self::Running | Self::Paused)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HealthCheck {
    /// The daemon's verdict.
    pub health: Health,
    /// How many of its runs in a row have failed.
    pub failures: u32,
    /// How long it may stay undecided after the container's start: its start period and one interval.
    pub start_delay: Duration,
    /// The longest time between two of its results: its interval and its timeout.
    pub period: Duration,
}

/// The daemon's verdict on a container's health.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Health {
    /// There is no verdict yet.
    Starting,
    Healthy,
    /// The health check fails, or was interrupted by a pause.
    Unhealthy,
}

/// The end of a container's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Exit {
    pub status: i64,
    /// Whether the kernel has killed any of the container's processes for lack of memory.
    pub has_oom_flag: bool,
}

impl Exit {
    /// The daemon also sets its flag if only a child process was killed, perhaps long before an ordinary stop.
    #[must_use]
    pub fn lacked_memory(self) -> bool {
        self.has_oom_flag && !STOPPED.contains(&self.status)
    }

    /// Whether a shutdown of the host leaves such a status behind.
    pub(super) fn is_like_a_shutdown(self) -> bool {
        STOPPED.contains(&self.status) || self.was_killed() && !self.has_oom_flag
    }

    /// Whether the process has received SIGKILL.
    #[must_use]
    pub const fn was_killed(self) -> bool {
        self.status == KILLED
    }

    #[must_use]
    pub fn reason(self) -> Reason {
        if self.lacked_memory() {
            return Reason::ContainerOutOfMemory;
        }

        Reason::ContainerExited(u8::try_from(self.status).unwrap_or(u8::MAX))
    }

    pub(super) fn of_reason(reason: Reason) -> Option<Self> {
        let (status, has_oom_flag) = match reason {
            Reason::ContainerExited(status) => (status.into(), false),
            Reason::ContainerOutOfMemory => (KILLED, true),
            _ => return None,
        };
        Some(Self {
            status,
            has_oom_flag,
        })
    }
}

/// What the daemon's recent events say about one name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Events {
    /// The ends of its runs, oldest first.
    pub endings: Vec<Ending>,
    /// Whether the events reach back exactly to the daemon's start, so that a missing one shows its restart.
    pub are_complete: bool,
}

/// The end of a run, according to the daemon's recent events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ending {
    pub id: String,
    /// The start of the run, if the events still include it.
    pub started: Option<Wall>,
    pub exit: Exit,
    /// What has ended it.
    pub by: EndedBy,
}

/// What has ended a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EndedBy {
    /// Nobody has asked it to end.
    Itself,
    /// A command such as `docker stop` has ended it.
    Request,
    /// It has ended after a signal from `docker kill`, which may only have asked for something like a thread dump.
    Signal,
    /// The events do not say.
    Unknown,
}
