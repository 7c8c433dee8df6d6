//! A command and its guard, as `run` controls them. The guard's side is in [`super::guard`].

use std::ffi::OsString;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::{
    Pid, Signal, WaitStatus, kill_process, kill_process_group, test_kill_process_group,
};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{Instant, sleep};
use tracing::warn;

use super::deadline::Deadline;
use super::processes::{self, MARK_VARIABLE, Mark, Process};
use super::reaper;

/// A command is killed this long before other members may take over, so that it is gone by then.
pub(crate) const KILL_MARGIN: Duration = Duration::from_millis(100);
/// How often the renewed lease is passed on to a guard.
pub(crate) const RENEW_INTERVAL: Duration = Duration::from_millis(200);
/// The exit code of a process that SIGKILL ended.
pub(crate) const KILLED: u8 = 137;
/// The line that requests a planned stop from a guard. Any other word requests SIGTERM for the whole process group.
pub(crate) const PLANNED_STOP: &str = "planned stop";
const PROGRESS_VARIABLE: &str = "REBALANSER_PROGRESS_FILE";

/// How `run` starts its command.
#[derive(Debug)]
pub(crate) struct Template {
    pub(crate) command: Vec<OsString>,
    /// Variables that are set in addition to the inherited ones.
    pub(crate) environment: Vec<(OsString, OsString)>,
    /// The command's limit of open files.
    pub(crate) files: Option<u64>,
}

/// An event returned by [`Guarded::next`].
#[derive(Clone, Copy, Debug)]
pub(crate) enum Report {
    /// The command runs with this process id.
    Started(i32),
    /// The command has read this many bytes of its standard input in total.
    Read(u64),
    /// The guard has exited, with the command's exit code. `None` if the guard was killed.
    Exited(Option<u8>),
}

/// A running guard. Dropping it stops the command, as the death of `run` does.
#[derive(Debug)]
pub(crate) struct Guarded {
    guard: Pid,
    mark: Mark,
    status: oneshot::Receiver<WaitStatus>,
    reports: Lines<BufReader<OwnedReadHalf>>,
    control: OwnedWriteHalf,
    command: Option<Pid>,
    deadline: Option<Instant>,
}

impl Template {
    /// Starts a guard for one resource. The command starts when the guard gets its first deadline.
    pub(crate) async fn start(
        &self,
        resource: &str,
        token: u64,
        progress_file: Option<&Path>,
    ) -> io::Result<Guarded> {
        let mut guard = self.guard()?;
        let arguments = self.command.iter().map(|part| substitute(part, resource));
        guard.arg("--").args(arguments);
        guard.env("REBALANSER_RESOURCE", resource);
        guard.env("REBALANSER_TOKEN", token.to_string());
        guard.envs(progress_file.map(|file| (PROGRESS_VARIABLE, file)));
        Guarded::spawn(guard).await
    }

    /// Starts a guard for a command whose standard input and output are connected to the returned stream.
    pub(crate) async fn start_piped(&self) -> io::Result<(Guarded, UnixStream)> {
        let (ours, theirs) = socket_pair()?;
        let mut guard = self.guard()?;
        guard.args(["--piped", "--"]).args(&self.command);
        guard.env_remove("REBALANSER_RESOURCE");
        guard.env_remove("REBALANSER_TOKEN");
        guard.stdout(theirs);
        Ok((Guarded::spawn(guard).await?, ours))
    }

    fn guard(&self) -> io::Result<Command> {
        let mut guard = Command::new(own_program()?);
        guard
            .arg0("rebalanser")
            .arg("guard")
            .args(self.files.map(|files| format!("--files={files}")))
            .envs(self.environment.iter().cloned())
            .env_remove(PROGRESS_VARIABLE)
            // Ctrl-C is for `run` alone.
            .process_group(0);
        Ok(guard)
    }
}

impl Guarded {
    async fn spawn(mut guard: Command) -> io::Result<Self> {
        let (ours, theirs) = socket_pair()?;
        let mark = Mark::next();
        guard.stdin(theirs).env(MARK_VARIABLE, mark.0.to_string());
        let (guard, status) = reaper::spawn(guard).await?;
        let (reports, control) = ours.into_split();
        Ok(Self {
            guard,
            mark,
            status,
            reports: BufReader::new(reports).lines(),
            control,
            command: None,
            deadline: None,
        })
    }

    /// The time left until the guard kills the command.
    pub(crate) fn time_left(&self) -> Duration {
        self.deadline.map_or(Duration::ZERO, time_left)
    }

    /// Makes the guard end the command by `deadline`, whatever happens to this process from now on.
    pub(crate) async fn set_deadline(&mut self, deadline: Instant) {
        if self.deadline.is_some_and(|old| time_left(old).is_zero()) {
            // A deadline that has passed is final, but a guard that SIGSTOP has suspended cannot enforce it.
            let _ = kill_process(self.guard, Signal::CONT);
        } else if self.deadline.replace(deadline) != Some(deadline) {
            let deadline = Deadline::at(deadline.into_std(), KILL_MARGIN);
            self.send(&format!("{deadline}\n")).await;
        }
    }

    /// As [`Self::set_deadline`], if that is earlier than the current deadline.
    pub(crate) async fn limit_deadline(&mut self, deadline: Instant) {
        if self.deadline.is_none_or(|old| deadline < old) {
            self.set_deadline(deadline).await;
        }
    }

    /// Makes the guard send SIGTERM.
    pub(crate) async fn terminate(&mut self) {
        self.send("stop\n").await;
    }

    /// The same, but the tools of a Python worker get the signal later.
    pub(crate) async fn stop_as_planned(&mut self) {
        self.send(&format!("{PLANNED_STOP}\n")).await;
    }

    async fn send(&mut self, line: &str) {
        let guard = self.guard;
        let mut write = std::pin::pin!(self.control.write_all(line.as_bytes()));
        // A write fails if the guard has exited, which `next` reports. It blocks if the guard is suspended.
        while tokio::time::timeout(KILL_MARGIN, &mut write).await.is_err() {
            let _ = kill_process(guard, Signal::CONT);
        }
    }

    /// Cancel safe. After [`Report::Exited`], call only [`Self::finish`].
    pub(crate) async fn next(&mut self) -> Report {
        loop {
            tokio::select! {
                biased;
                Ok(Some(line)) = self.reports.next_line() => {
                    if self.command.is_some() {
                        return Report::Read(line.parse().unwrap_or(0));
                    }
                    self.command = line.parse().ok().and_then(Pid::from_raw);
                    if let Some(pid) = self.command {
                        return Report::Started(pid.as_raw_pid());
                    }
                }
                status = &mut self.status => {
                    let code = status.ok().and_then(WaitStatus::exit_status);
                    let code = code.and_then(|code| u8::try_from(code).ok());
                    return Report::Exited(code);
                }
            }
        }
    }

    /// Returns once no process of the command is alive, given the code of [`Report::Exited`].
    pub(crate) async fn finish(self, code: Option<u8>) {
        // Every guard may be killed at once, and each sweep reads all of /proc.
        static SWEEPS: Semaphore = Semaphore::const_new(2);
        // A guard that exits by itself has outlived all its descendants.
        if code.is_some() {
            return;
        }

        let pid = self.guard.as_raw_pid();
        warn!(
            event = "guard_died",
            pid, "the process that supervises a command exited unexpectedly; killing the command"
        );

        let mark = self.mark;
        let group = self.command;
        if let Some(group) = group {
            let _ = kill_process_group(group, Signal::KILL);
        }

        loop {
            let turn = SWEEPS.acquire().await;
            let swept = tokio::task::spawn_blocking(move || sweep(mark, group)).await;
            if swept.unwrap_or(false) {
                return;
            }
            drop(turn);
            sleep(Duration::from_millis(20)).await;
        }
    }
}

/// Kills the processes of a command that has lost its guard. Returns whether there were none.
fn sweep(mark: Mark, group: Option<Pid>) -> bool {
    if !processes::are_visible() {
        return group.is_none_or(|group| test_kill_process_group(group).is_err());
    }
    let alive = processes::find(|process: &Process| {
        group.is_some_and(|group| group.as_raw_pid() == process.group)
            || process.marks().any(|own| own == mark)
    });
    for process in &alive {
        let _ = kill_process(process.pid, Signal::KILL);
    }
    alive.is_empty()
}

/// The time until a command that must have ended by `deadline` is killed.
pub(crate) fn time_left(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now() + KILL_MARGIN)
}

fn socket_pair() -> io::Result<(UnixStream, Stdio)> {
    let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
    ours.set_nonblocking(true)?;
    Ok((UnixStream::from_std(ours)?, OwnedFd::from(theirs).into()))
}

/// This program, even after an upgrade has replaced its file.
pub(crate) fn own_program() -> io::Result<PathBuf> {
    if cfg!(target_os = "linux") {
        return Ok("/proc/self/exe".into());
    }
    std::env::current_exe()
}

fn substitute(argument: &OsString, resource: &str) -> OsString {
    match argument.to_str() {
        Some(text) => text.replace("{resource}", resource).into(),
        None => argument.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resource_name_is_substituted_and_never_split() {
        let arguments = ["--from={resource}.log", "{resource}", "{other}"]
            .map(|argument| substitute(&argument.into(), "a b;$(c)"));
        assert_eq!(arguments, ["--from=a b;$(c).log", "a b;$(c)", "{other}"]);
    }
}
