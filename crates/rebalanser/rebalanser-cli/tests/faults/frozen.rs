//! Stops a process and all its descendants.

use rustix::process::{Pid, Signal, kill_process};
use testkit::{Process, children};

/// The processes stay stopped until this is dropped.
pub(crate) struct Frozen(Vec<Pid>);

impl Frozen {
    pub(crate) fn all_of(process: &Process) -> Self {
        let mut frozen = Self(Vec::new());
        let mut next = vec![process.pid()];
        while let Some(pid) = next.pop() {
            // Stop the parent first, so that it cannot start more children.
            if kill_process(pid, Signal::STOP).is_ok() {
                frozen.0.push(pid);
            }
            next.extend(children(pid).unwrap_or_default());
        }
        frozen
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        for process in &self.0 {
            let _ = kill_process(*process, Signal::CONT);
        }
    }
}
