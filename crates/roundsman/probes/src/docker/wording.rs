//! Gives the finding of a check its reason and its detail.

use config_reader::duration_text;
use model::container::{Exit, Finding, Wait};
use model::{CheckResult, InconclusiveReason, Reason};
use net::ProbeError;

use super::api::{Container, Status};

/// The most bytes of the daemon's error that a detail quotes.
const ERROR_BYTES_MAX: usize = 500;

pub(super) fn result(finding: Finding, container: Option<&Container>) -> Result<(), ProbeError> {
    let error = container.and_then(daemon_error);
    let (reason, detail) = match finding {
        Finding::Passed => return Ok(()),
        Finding::Waiting(wait) => {
            let detail = waiting(wait);
            return Err(ProbeError::local(InconclusiveReason::Starting, detail));
        }
        Finding::Gone => {
            let detail = match container {
                Some(_) => "the container is not running",
                None => "no container has this name",
            };
            return Err(ProbeError::local(InconclusiveReason::Gone, detail));
        }
        Finding::NotFound => (Reason::ContainerNotFound, None),
        Finding::NotStarted => (Reason::ContainerNotStarted, error),
        Finding::Paused => (Reason::ContainerPaused, None),
        Finding::Restarting => {
            let detail = error.or_else(|| container.map(restarts));
            (Reason::ContainerRestarting, detail)
        }
        Finding::Exited(exit) => (exit.reason(), error.or_else(|| exit_detail(exit))),
        Finding::Unhealthy => (Reason::ContainerUnhealthy, None),
        Finding::Undecided(limit) => {
            let limit = duration_text(limit);
            let detail = format!("its health check has not passed within {limit}");
            (Reason::ContainerUnhealthy, Some(detail))
        }
    };

    Err(ProbeError {
        result: CheckResult::Failed(reason),
        detail: detail.map(Into::into),
    })
}

const fn waiting(wait: Wait) -> &'static str {
    match wait {
        Wait::Boot => "the container has not started again yet",
        Wait::Start => "the new container has not started yet",
        Wait::Restart => "the new container is restarting",
        Wait::Health => "the container is not healthy yet",
        Wait::Return => "the container has been removed",
    }
}

/// Why the daemon could not start the container, on one line.
fn daemon_error(container: &Container) -> Option<String> {
    let state = &container.state;
    if state.error.is_empty() || state.status == Status::Running {
        return None;
    }

    let words = state
        .error
        .split(|c: char| c.is_whitespace() || c.is_control());
    let words = Vec::from_iter(words.filter(|word| !word.is_empty()));
    let mut line = words.join(" ");
    line.truncate(line.floor_char_boundary(ERROR_BYTES_MAX));
    Some(line)
}

fn exit_detail(exit: Exit) -> Option<String> {
    if exit.lacked_memory() {
        return Some(format!("exited with status {}", exit.status));
    }

    exit.was_killed().then(|| "killed by SIGKILL".to_owned())
}

fn restarts(container: &Container) -> String {
    let exit = container.exit();
    // A running container no longer has the result of its previous run.
    let cause = match container.state.status {
        Status::Running => String::new(),
        _ if exit.lacked_memory() => ", last exit: out of memory".to_owned(),
        _ => format!(", last exit status {}", exit.status),
    };

    match container.restart_count {
        0 => "it keeps being started again".to_owned(),
        1 => format!("1 restart{cause}"),
        count => format!("{count} restarts{cause}"),
    }
}
