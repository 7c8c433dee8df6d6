//! Lets a worker of the Python package finish its work before the other processes of its command get SIGTERM.
//!
//! Such a worker listens on an abstract socket that is named after its guard's [`Mark`]. It never accepts: the
//! connection only tells the guard which process it is, and breaks when that process exits.

use std::io::{ErrorKind, Read};
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process, kill_process_group};

use super::deadline::Deadline;
use super::processes::{self, MARK_VARIABLE, Mark};

/// The variables that carry `--stop-timeout` and `--stop-budget` to guards and commands.
pub(crate) const STOP_TIMEOUT_VARIABLE: &str = "REBALANSER_STOP_TIMEOUT_MS";
pub(crate) const STOP_BUDGET_VARIABLE: &str = "REBALANSER_STOP_BUDGET_MS";
/// The grace period leaves a quarter of the stop timeout, but at least this, for the processes to exit. The package
/// has the same rule for tasks.
const RESERVE_MIN: Duration = Duration::from_secs(1);
/// A deadline that comes this much earlier than the stop timeout is that of the lease.
const LEASE_MARGIN: Duration = Duration::from_millis(500);

/// When the rest of a command must get SIGTERM, counted from the stop request.
#[derive(Clone, Copy, Debug)]
struct Grace {
    stop_timeout: Duration,
    stop_budget: Duration,
}

impl Grace {
    fn from_environment() -> Option<Self> {
        Some(Self {
            stop_timeout: Duration::from_millis(number(STOP_TIMEOUT_VARIABLE)?),
            stop_budget: Duration::from_millis(number(STOP_BUDGET_VARIABLE)?),
        })
    }

    /// `until_kill` is the time until the guard kills the command.
    fn is_over(self, elapsed: Duration, until_kill: Duration) -> bool {
        let timeout_left = self.stop_timeout.saturating_sub(elapsed);
        let reserve = (self.stop_timeout / 4).max(RESERVE_MIN);
        let is_lease_ending =
            until_kill <= self.stop_budget && until_kill + LEASE_MARGIN < timeout_left;

        timeout_left <= reserve || is_lease_ending
    }
}

fn number(variable: &str) -> Option<u64> {
    std::env::var(variable).ok()?.parse().ok()
}

/// A worker that has had SIGTERM ahead of the command's process group.
#[derive(Debug)]
pub(super) struct Worker {
    pid: Pid,
    connection: UnixStream,
    stopped_at: Instant,
    grace: Grace,
}

impl Worker {
    /// Sends SIGTERM to the command's worker. Returns `None` if there is none, or no time to wait for it.
    pub(super) fn stop(until: Deadline) -> Option<Self> {
        let grace = Grace::from_environment()?;
        if grace.is_over(Duration::ZERO, until.left()) {
            return None;
        }

        let (pid, connection) = connect(Mark(number(MARK_VARIABLE)?))?;
        kill_process(pid, Signal::TERM).ok()?;
        Some(Self {
            pid,
            connection,
            stopped_at: Instant::now(),
            grace,
        })
    }

    /// Sends SIGTERM to the rest of `group` if that is due. Returns whether it was.
    pub(super) fn stop_group_if_due(&mut self, group: Pid, until: Deadline) -> bool {
        if self.has_exited() {
            let _ = kill_process_group(group, Signal::TERM);
            return true;
        }
        if !self.grace.is_over(self.stopped_at.elapsed(), until.left()) {
            return false;
        }

        // A second signal could end the worker in the middle of its cleanup.
        let others = processes::find(|process| {
            process.group == group.as_raw_pid() && process.pid != self.pid
        });
        for process in others {
            let _ = kill_process(process.pid, Signal::TERM);
        }
        true
    }

    fn has_exited(&mut self) -> bool {
        let read = self.connection.read(&mut [0]);
        !read.is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
    }
}

/// Finds the worker among the processes that have `mark`.
#[cfg(target_os = "linux")]
fn connect(mark: Mark) -> Option<(Pid, UnixStream)> {
    use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType, sockopt};

    let name = format!("rebalanser-{}", mark.0);
    let address = SocketAddrUnix::new_abstract_name(name.as_bytes()).ok()?;
    let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
    let socket = rustix::net::socket_with(AddressFamily::UNIX, SocketType::STREAM, flags, None);
    let socket = socket.ok()?;
    rustix::net::connect(&socket, &address).ok()?;

    // Any process of the machine can listen on an abstract address.
    let pid = sockopt::socket_peercred(&socket).ok()?.pid;
    let process = processes::Process::read(pid).filter(|_| processes::are_visible())?;
    let is_ours = process.marks().any(|own| own == mark);
    is_ours.then(|| (pid, socket.into()))
}

#[cfg(not(target_os = "linux"))]
const fn connect(_: Mark) -> Option<(Pid, UnixStream)> {
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_grace_period_ends_before_the_stop_timeout_or_when_the_lease_runs_out() {
        for (stop_timeout, elapsed, until_kill, is_over) in [
            (10_000, 0, 7_000, false),
            (10_000, 7_400, 2_500, false),
            (10_000, 7_500, 2_400, true),
            // The stop timeout alone is within the stop budget.
            (5_000, 3_500, 1_400, false),
            (2_000, 0, 1_900, false),
            (2_000, 1_000, 900, true),
            // The lease is running out, from the start or later.
            (10_000, 0, 1_900, true),
            (60_000, 20_000, 1_900, true),
        ] {
            let grace = Grace {
                stop_timeout: Duration::from_millis(stop_timeout),
                stop_budget: Duration::from_secs(2),
            };
            let times = [elapsed, until_kill].map(Duration::from_millis);

            assert_eq!(
                grace.is_over(times[0], times[1]),
                is_over,
                "{grace:?}, {times:?}"
            );
        }
    }
}
