//! Spares the tools of a Python worker at a planned stop, so that they can finish their work.
//!
//! The worker and the processes around it, such as a shell or a web server, get SIGTERM at once. The worker's
//! descendants get it later. No process gets it twice, because a second signal could end its cleanup.
//!
//! A worker of the package listens on an abstract socket that is named after its guard's mark. It never
//! accepts, because a connection only tells the guard which process it is.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, getpgid, getpid, kill_process};

use super::deadline::Deadline;
use super::processes::{MARK_VARIABLE, Process, children_of};

/// The variables that carry `--stop-timeout` and `--stop-budget` to guards and commands.
pub(crate) const STOP_TIMEOUT_VARIABLE: &str = "REBALANSER_STOP_TIMEOUT_MS";
pub(crate) const STOP_BUDGET_VARIABLE: &str = "REBALANSER_STOP_BUDGET_MS";
/// The grace period leaves a quarter of the stop timeout, but at least this, for the processes to exit. The package
/// has the same rule for tasks.
const RESERVE_MIN: Duration = Duration::from_secs(1);
/// A deadline that comes this much earlier than the stop timeout is that of the lease.
const LEASE_MARGIN: Duration = Duration::from_millis(500);

/// When the tools must get SIGTERM, counted from the stop request.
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

/// A worker that has had SIGTERM ahead of its descendants.
#[derive(Debug)]
pub(super) struct Worker {
    pid: Pid,
    /// The process groups of the command and of the worker. A tool in another group is not meant to get their signals.
    groups: [Pid; 2],
    /// The processes that have had SIGTERM. Any children that they start afterwards are part of their cleanup.
    signaled: HashSet<Pid>,
    /// Whether the descendants that the worker had at the end of the grace period have had SIGTERM.
    has_ended_grace: bool,
    stopped_at: Instant,
    grace: Grace,
}

impl Worker {
    /// Sends SIGTERM to the processes of `command`, except those below its worker. Returns `None`, and sends
    /// nothing, if there is no worker or no time to wait for it.
    pub(super) fn stop(command: Pid, until: Deadline) -> Option<Self> {
        let grace = Grace::from_environment()?;
        if grace.is_over(Duration::ZERO, until.left()) {
            return None;
        }

        // Any process of the machine can listen on an abstract address, so the worker must be below the guard.
        let pid = listener(number(MARK_VARIABLE)?)?;
        let around = trees(children_of(getpid()), |parent| parent != pid);
        if !around.contains(&pid) {
            return None;
        }

        let mut worker = Self {
            pid,
            groups: [command, getpgid(Some(pid)).ok()?],
            signaled: HashSet::new(),
            has_ended_grace: false,
            stopped_at: Instant::now(),
            grace,
        };
        worker.signal(around);
        Some(worker)
    }

    /// The process groups whose signals this value sends.
    pub(super) const fn groups(&self) -> [Pid; 2] {
        self.groups
    }

    /// Sends SIGTERM to the worker's descendants once it has exited or the grace period is over.
    pub(super) fn stop_tools_if_due(&mut self, until: Deadline) {
        let has_exited = Process::read(self.pid).is_none_or(|process| process.is_zombie);
        if !has_exited && !self.grace.is_over(self.stopped_at.elapsed(), until.left()) {
            return;
        }

        // The guard adopts what the worker leaves behind.
        let mut roots = children_of(getpid());
        if !std::mem::replace(&mut self.has_ended_grace, true) {
            roots.extend(children_of(self.pid));
        }
        let tools = trees(roots, |parent| !self.signaled.contains(&parent));
        self.signal(tools);
    }

    fn signal(&mut self, processes: Vec<Pid>) {
        for pid in processes {
            let is_in_group = getpgid(Some(pid)).is_ok_and(|group| self.groups.contains(&group));
            if is_in_group && self.signaled.insert(pid) {
                let _ = kill_process(pid, Signal::TERM);
            }
        }
    }
}

/// The `roots` and their descendants, parents first. The children of a process count only if `descends` accepts it.
fn trees(roots: Vec<Pid>, descends: impl Fn(Pid) -> bool) -> Vec<Pid> {
    let mut all = roots;
    let mut next = 0;
    while let Some(&parent) = all.get(next) {
        if descends(parent) {
            all.extend(children_of(parent));
        }
        next += 1;
    }
    all
}

/// The process that listens on the address for `mark`.
#[cfg(target_os = "linux")]
fn listener(mark: u64) -> Option<Pid> {
    use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType, sockopt};

    let name = format!("rebalanser-{mark}");
    let address = SocketAddrUnix::new_abstract_name(name.as_bytes()).ok()?;
    let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
    let socket = rustix::net::socket_with(AddressFamily::UNIX, SocketType::STREAM, flags, None);
    let socket = socket.ok()?;
    rustix::net::connect(&socket, &address).ok()?;

    Some(sockopt::socket_peercred(&socket).ok()?.pid)
}

#[cfg(not(target_os = "linux"))]
const fn listener(_: u64) -> Option<Pid> {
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
