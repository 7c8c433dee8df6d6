//! Stops a process and all its descendants.

use std::fs;

use rustix::process::{Pid, Signal, kill_process};

/// The processes stay stopped until this is dropped.
pub(crate) struct Frozen(Vec<Pid>);

impl Frozen {
    pub(crate) fn all_of(pid: u32) -> Self {
        let mut frozen = Self(Vec::new());
        let mut next = vec![pid];
        while let Some(pid) = next.pop() {
            let Some(process) = i32::try_from(pid).ok().and_then(Pid::from_raw) else {
                continue;
            };
            // Stop the parent first, so that it cannot start more children.
            if kill_process(process, Signal::STOP).is_ok() {
                frozen.0.push(process);
            }
            let tasks = fs::read_dir(format!("/proc/{pid}/task"))
                .into_iter()
                .flatten()
                .flatten();
            for task in tasks {
                let children = fs::read_to_string(task.path().join("children")).unwrap_or_default();
                next.extend(
                    children
                        .split_whitespace()
                        .filter_map(|pid| pid.parse::<u32>().ok()),
                );
            }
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
