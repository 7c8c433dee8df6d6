//! The program as a process that ends with its test.
#![allow(
    dead_code,
    clippy::allow_attributes,
    reason = "not every test needs all of it"
)]

use std::fs::File;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

/// Ended with the test, in whatever way it ends.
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
