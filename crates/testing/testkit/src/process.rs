//! Child processes that end with their test or benchmark.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::ops::{Deref, DerefMut};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process, kill_process_group};

use crate::Wait;

/// A child process that is killed when dropped.
#[derive(Debug)]
pub struct Process(pub Child);

impl Process {
    #[track_caller]
    pub fn spawn(command: &mut Command) -> Self {
        Self(command.spawn().expect("the program starts"))
    }

    /// Starts a program and discards its output.
    pub fn start(command: &mut Command) -> Self {
        Self::spawn(command.stdout(Stdio::null()).stderr(Stdio::null()))
    }

    #[must_use]
    pub fn pid(&self) -> Pid {
        Pid::from_child(&self.0)
    }

    /// The process must not have been waited for.
    pub fn signal(&self, signal: Signal) {
        kill_process(self.pid(), signal).expect("a living process");
    }

    /// Sends SIGTERM, and returns whether the process exits successfully.
    pub fn terminate(&mut self) -> bool {
        self.signal(Signal::TERM);
        self.0.wait().expect("an exit").success()
    }

    /// For programs that must clean up. PostgreSQL, for example, ends its children after SIGQUIT.
    #[must_use]
    pub const fn ending_with(self, signal: Signal) -> Graceful {
        Graceful {
            process: self,
            signal,
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A [`Process`] that receives a signal when dropped, and is killed only ten seconds later.
#[derive(Debug)]
pub struct Graceful {
    process: Process,
    signal: Signal,
}

impl Deref for Graceful {
    type Target = Process;

    fn deref(&self) -> &Process {
        &self.process
    }
}

impl DerefMut for Graceful {
    fn deref_mut(&mut self) -> &mut Process {
        &mut self.process
    }
}

impl Drop for Graceful {
    fn drop(&mut self) {
        let child = &mut self.process.0;
        drop(child.stdin.take());
        if matches!(child.try_wait(), Ok(None)) {
            let _ = kill_process(Pid::from_child(child), self.signal);
            let _ = Wait::secs(10).holds(|| !matches!(child.try_wait(), Ok(None)));
        }
    }
}

/// A process and its descendants, which are killed when dropped.
#[derive(Debug)]
pub struct ProcessGroup(Process);

impl ProcessGroup {
    /// Starts a program as the leader of a new group.
    pub fn spawn(command: &mut Command) -> Self {
        Self(Process::spawn(command.process_group(0)))
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        let _ = kill_process_group(self.0.pid(), Signal::KILL);
    }
}

/// Runs a command that must succeed, and returns its standard output.
#[track_caller]
pub fn run(command: &mut Command) -> String {
    let output = command.output().expect("the program starts");
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).expect("the output is text")
}

pub fn succeeds(command: &mut Command) -> bool {
    command.output().is_ok_and(|output| output.status.success())
}

/// A command that runs `program` without input and without colours.
pub fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command.stdin(Stdio::null()).env("NO_COLOR", "1");
    command
}

/// Opens `NAME.log` in `folder` for appending.
#[must_use]
pub fn log(folder: &Path, name: &str) -> File {
    let path = folder.join(format!("{name}.log"));
    let file = File::options().create(true).append(true).open(path);
    file.expect("a log")
}

/// The children of a process, or `None` if it does not exist.
#[must_use]
pub fn children(pid: Pid) -> Option<Vec<Pid>> {
    let tasks = fs::read_dir(format!("/proc/{}/task", pid.as_raw_pid())).ok()?;
    let read = |task: fs::DirEntry| fs::read_to_string(task.path().join("children")).ok();
    let lists: Vec<String> = tasks.flatten().filter_map(read).collect();
    let pids = lists.iter().flat_map(|list| list.split_whitespace());
    pids.map(|pid| Pid::from_raw(pid.parse().ok()?)).collect()
}
