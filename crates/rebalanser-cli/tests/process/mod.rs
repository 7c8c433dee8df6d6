//! Child processes that end with their test.
#![allow(
    dead_code,
    clippy::allow_attributes,
    reason = "not every test needs all of it"
)]

use std::fs::{self, File};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

/// A child process that is killed when this value is dropped.
pub(crate) struct Process(pub(crate) Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Process {
    pub(crate) fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.0), signal).expect("a living process");
    }

    /// Sends SIGTERM, and returns whether the process exits successfully.
    pub(crate) fn terminate(&mut self) -> bool {
        self.signal(Signal::TERM);
        self.0.wait().expect("an exit").success()
    }
}

pub(crate) fn program() -> Command {
    let mut program = Command::new(testkit::rebalanser!());
    program.stdin(Stdio::null()).env("NO_COLOR", "1");
    program
}

pub(crate) fn log(folder: &Path, name: &str) -> File {
    let file = File::options()
        .create(true)
        .append(true)
        .open(folder.join(format!("{name}.log")));
    file.expect("a log")
}

/// The children of a process, or `None` if it does not exist.
pub(crate) fn children(pid: Pid) -> Option<Vec<Pid>> {
    let tasks = fs::read_dir(format!("/proc/{}/task", pid.as_raw_pid())).ok()?;
    let read = |task: fs::DirEntry| fs::read_to_string(task.path().join("children")).ok();
    let lists: Vec<String> = tasks.flatten().filter_map(read).collect();
    let pids = lists.iter().flat_map(|list| list.split_whitespace());
    pids.map(|pid| Pid::from_raw(pid.parse().ok()?)).collect()
}
