//! Turns the descriptions of a container into check results. It has no clock and no socket.

use std::time::Instant;

use base::{Duration, Wall};
use config_reader::duration_text;
use model::{CheckResult, InconclusiveReason, Reason, between};
use net::ProbeError;

use super::api::{Container, Exit, Health, Status};
use super::container_name;
use super::events::{Disappearance, Ending};
use super::restarts::Restarts;

/// The exit status of a process that the kernel has killed.
const KILLED: i64 = 137;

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
    /// The last container, if a crash would remove it.
    removable: Option<Removable>,
    /// How the last container ended, if it was removed and no other has run since.
    ending: Option<Ending>,
}

/// A container with `--rm`.
#[derive(Debug)]
struct Removable {
    id: String,
    name: String,
    /// The daemon's time at [`Judge::seen_running`].
    seen: Wall,
}

impl Removable {
    fn of(container: &Container) -> Option<Self> {
        let name = container_name(&container.name).ok()?;
        container.may_vanish().then(|| Self {
            id: container.id.clone(),
            name: name.to_owned(),
            seen: container.now,
        })
    }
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
            removable: None,
            ending: None,
        }
    }

    /// The container whose ending must be looked up, given what now has its name. Pass the ending to
    /// [`Self::learn`].
    pub(super) fn disappearance(
        &self,
        found: Option<&Container>,
        now: Instant,
    ) -> Option<Disappearance> {
        let last = self.removable.as_ref()?;
        let elapsed = now.duration_since(self.seen_running?);
        // The daemon's clock is known only to a second.
        let missed = Wall(last.seen.0 + elapsed.as_millis() as i64 + 1_000);
        let is_gone = found.is_none_or(|it| it.id != last.id && it.state.status == Status::Running);
        is_gone.then(|| Disappearance {
            name: last.name.clone(),
            seen: last.seen,
            missed,
        })
    }

    /// The first report on a container counts, because the daemon drops its oldest events, such as a stop.
    pub(super) fn learn(&mut self, ending: Ending) {
        if self.ending.as_ref().is_none_or(|it| it.id != ending.id) {
            self.ending = Some(ending);
        }
    }

    fn crash(&self) -> Option<Exit> {
        self.ending.as_ref()?.crash
    }

    /// The result while no container has the name.
    pub(super) fn judge_absence(&mut self, now: Instant) -> ProbeError {
        // Tools such as Watchtower remove several containers before they create the first new one.
        let may_return = self
            .seen_running
            .is_some_and(|at| now.duration_since(at) < self.grace);
        // Until then, a broken replacement may come and go between two checks.
        if !may_return {
            self.removable = None;
        }
        if let Some(crash) = self.crash() {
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
        self.restarts.observe(container, self.crash().is_some());
        if container.state.status == Status::Running {
            self.seen_running = Some(now);
            self.ending = None;
            self.removable = Removable::of(container);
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
            Status::Exited | Status::Restarting => Err(exited(container.exit())),
        }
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

fn exited(exit: Exit) -> ProbeError {
    // The flag is also set if only a child process was killed, perhaps long ago.
    if exit.is_out_of_memory && exit.status != 0 {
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

fn restarting(container: &Container) -> ProbeError {
    let state = &container.state;
    let count = container.restart_count;
    // A running container no longer has the result of its previous run.
    let cause = match state.status {
        Status::Running => String::new(),
        _ if state.is_out_of_memory => ", last exit: out of memory".to_owned(),
        _ => format!(", last exit status {}", state.exit_code),
    };
    let detail = match count {
        0 => "it keeps being recreated".to_owned(),
        1 => format!("1 restart{cause}"),
        _ => format!("{count} restarts{cause}"),
    };
    ProbeError::new(Reason::ContainerRestarting, detail)
}
