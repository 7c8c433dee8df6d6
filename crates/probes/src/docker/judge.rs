//! Turns the descriptions of a container into check results. It has no clock and no socket.

use std::time::Instant;

use base::{Duration, Wall};
use config_reader::duration_text;
use model::{CheckResult, InconclusiveReason, Reason, between};
use net::ProbeError;

use super::api::{Container, Exit, Health, Status};
use super::events::{Disappearance, Ending};
use super::last_run::LastRun;
use super::restarts::Restarts;

/// The exit status of a process that the kernel has killed.
const KILLED: i64 = 137;
/// The statuses that a shutdown of the machine leaves behind. Docker writes 255 after a power cut.
const SHUT_DOWN: [i64; 4] = [0, KILLED, 143, 255];

/// Judges the containers that have one name, one after another.
#[derive(Debug)]
pub(super) struct Judge {
    grace: Duration,
    is_optional: bool,
    restarts: Restarts,
    /// The start of the last run that was seen healthy. Such a run has no grace period left.
    healthy_run: Option<Wall>,
    /// Since when no container has been healthy. A restart or a replacement does not renew the grace
    /// period, because tools such as autoheal and systemd repeat them endlessly.
    unhealthy_since: Option<Wall>,
    /// When a container was last seen running.
    seen_running: Option<Instant>,
    last_run: LastRun,
    phase: Phase,
}

/// How much a [`Judge`] has seen since the node started or reloaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The daemon has not responded yet.
    New,
    /// The target was up, and its container has not run since. The machine may be booting.
    Returning,
    Watching,
}

/// What the target's stored status says. Unlike a [`Judge`], it outlasts a restart of the node.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stored {
    pub(super) is_up: bool,
    /// The reason of the current outage.
    pub(super) down_with: Reason,
}

impl Judge {
    pub(super) fn new(grace: Duration, is_optional: bool) -> Self {
        Self {
            grace,
            is_optional,
            restarts: Restarts::default(),
            healthy_run: None,
            unhealthy_since: None,
            seen_running: None,
            last_run: LastRun::default(),
            phase: Phase::New,
        }
    }

    /// At the first response, continues from the stored status. `missing` is the name if no container has it.
    pub(super) fn resume(
        &mut self,
        stored: Stored,
        missing: Option<&str>,
        now: Instant,
        wall: Wall,
    ) {
        if self.phase != Phase::New {
            return;
        }
        self.phase = Phase::Watching;
        if stored.is_up {
            self.phase = Phase::Returning;
            self.seen_running = Some(now);
        }
        let Some(name) = missing else {
            return;
        };
        if stored.is_up {
            self.last_run = LastRun::before_restart(name, now, wall);
        } else if let Some(exit) = exit_of(stored.down_with) {
            self.last_run = LastRun::crashed(exit);
        }
    }

    /// The run whose end must be looked up, given what now has its name. Pass that end to [`Self::learn`].
    pub(super) fn disappearance(
        &self,
        found: Option<&Container>,
        now: Instant,
    ) -> Option<Disappearance> {
        self.last_run.disappearance(found, now)
    }

    pub(super) fn learn(&mut self, ending: Ending) {
        self.last_run.learn(ending);
    }

    /// Whether a container has run less than `grace` ago.
    fn has_just_run(&self, now: Instant) -> bool {
        self.seen_running
            .is_some_and(|at| now.duration_since(at) < self.grace)
    }

    /// The result while no container has the name.
    pub(super) fn judge_absence(&mut self, now: Instant) -> ProbeError {
        // Tools such as Watchtower remove several containers before they create the first new one.
        let may_return = self.has_just_run(now);
        // Until then, a broken replacement may come and go between two checks.
        if !may_return {
            self.last_run.settle();
        }
        if let Some(crash) = self.last_run.ending().and_then(|it| it.crash) {
            return exited(crash);
        }
        if self.is_optional || may_return {
            return waiting("the container has been removed");
        }
        failure(Reason::ContainerNotFound)
    }

    /// The result for a container. `down_with` is the reason of the current outage.
    pub(super) fn judge(
        &mut self,
        container: &Container,
        down_with: Reason,
        now: Instant,
    ) -> Result<(), ProbeError> {
        self.restarts.observe(container, self.last_run.ending());
        if container.state.status == Status::Running {
            self.phase = Phase::Watching;
            self.seen_running = Some(now);
            self.last_run = LastRun::of(container, now);
        } else if !self.has_just_run(now) {
            // Whoever removes the container after this time knows of its crash.
            self.last_run = LastRun::default();
        }
        let is_new = between(self.restarts.created(), container.now) < self.grace;
        let was_looping = down_with == Reason::ContainerRestarting;
        let status = container.state.status;
        if status == Status::Restarting || self.restarts.is_looping(container, was_looping) {
            if is_new {
                return Err(waiting("the new container is restarting"));
            }
            return Err(restarting(container));
        }
        match status {
            Status::Running => self.judge_health(container),
            Status::Created if is_new => Err(waiting("the new container has not started yet")),
            Status::Created => Err(failure(Reason::ContainerNotStarted)),
            Status::Paused => Err(failure(Reason::ContainerPaused)),
            _ if self.is_optional && container.has_ended_normally() => Ok(()),
            Status::Exited if self.is_booting(container.exit(), now) => {
                Err(waiting("the container has not started again yet"))
            }
            Status::Exited | Status::Restarting => Err(exited(container.exit())),
        }
    }

    /// After a reboot, systemd may start a container some time after this node.
    fn is_booting(&self, exit: Exit, now: Instant) -> bool {
        let was_shut_down = SHUT_DOWN.contains(&exit.status) && !lacked_memory(exit);
        self.phase == Phase::Returning && self.has_just_run(now) && was_shut_down
    }

    fn judge_health(&mut self, container: &Container) -> Result<(), ProbeError> {
        let started = container.state.started_at;
        let health = container.state.health.status;
        if matches!(health, Health::None | Health::Healthy) {
            self.healthy_run = Some(started);
            self.unhealthy_since = None;
            return Ok(());
        }
        let was_healthy = self.healthy_run == Some(started);
        let first = if was_healthy { container.now } else { started };
        let since = self.unhealthy_since.get_or_insert(first);
        let limit = self.grace + container.health_delay();
        if !was_healthy && between(*since, container.now) < limit {
            return Err(waiting("the container is not healthy yet"));
        }
        if health == Health::Unhealthy {
            return Err(failure(Reason::ContainerUnhealthy));
        }
        let detail = format!(
            "its health check has not passed within {}",
            duration_text(limit)
        );
        Err(ProbeError::new(Reason::ContainerUnhealthy, detail))
    }
}

/// A result that leaves the target's state as it is.
fn waiting(detail: &str) -> ProbeError {
    ProbeError::local(InconclusiveReason::Starting, detail)
}

const fn failure(reason: Reason) -> ProbeError {
    ProbeError {
        result: CheckResult::Failed(reason),
        detail: None,
    }
}

/// The daemon also sets the flag if only a child process was killed, perhaps long before an ordinary stop.
fn lacked_memory(exit: Exit) -> bool {
    let was_stopped = exit.status != KILLED && SHUT_DOWN.contains(&exit.status);
    exit.is_out_of_memory && !was_stopped
}

fn exited(exit: Exit) -> ProbeError {
    if lacked_memory(exit) {
        let detail = format!("exited with status {}", exit.status);
        return ProbeError::new(Reason::ContainerOutOfMemory, detail);
    }
    let status = u8::try_from(exit.status).unwrap_or(u8::MAX);
    let reason = Reason::ContainerExited(status);
    match exit.status {
        KILLED => ProbeError::new(reason, "killed by SIGKILL"),
        _ => failure(reason),
    }
}

/// The inverse of [`exited`].
fn exit_of(reason: Reason) -> Option<Exit> {
    let (status, is_out_of_memory) = match reason {
        Reason::ContainerExited(status) => (status.into(), false),
        Reason::ContainerOutOfMemory => (KILLED, true),
        _ => return None,
    };
    Some(Exit {
        status,
        is_out_of_memory,
    })
}

fn restarting(container: &Container) -> ProbeError {
    let state = &container.state;
    let count = container.restart_count;
    // A running container no longer has the result of its previous run.
    let cause = match state.status {
        Status::Running => String::new(),
        _ if lacked_memory(container.exit()) => ", last exit: out of memory".to_owned(),
        _ => format!(", last exit status {}", state.exit_code),
    };
    let detail = match count {
        0 => "it keeps being started again".to_owned(),
        1 => format!("1 restart{cause}"),
        _ => format!("{count} restarts{cause}"),
    };
    ProbeError::new(Reason::ContainerRestarting, detail)
}
