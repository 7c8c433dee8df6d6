//! Runs named steps to the end, and reports the duration and result of each.

use std::time::Instant;

use anyhow::{Result, bail};

/// The steps that have run so far.
#[derive(Debug, Default)]
pub(crate) struct Steps {
    durations: Vec<String>,
    failed: Vec<&'static str>,
}

impl Steps {
    /// Runs one step. A failure does not stop later steps, so one run reports every error.
    pub(crate) fn run(&mut self, name: &'static str, step: impl FnOnce() -> Result<()>) -> bool {
        let started = Instant::now();
        let result = step();
        self.durations
            .push(format!("{name} {} s", started.elapsed().as_secs()));
        if let Err(error) = &result {
            eprintln!("{name}: {error:#}");
            self.failed.push(name);
        }
        result.is_ok()
    }

    /// Adds the steps that another thread has run.
    pub(crate) fn add(&mut self, other: Self) {
        self.durations.extend(other.durations);
        self.failed.extend(other.failed);
    }

    /// Prints the durations, and fails if any step failed.
    pub(crate) fn finish(self) -> Result<()> {
        println!("time: {}", self.durations.join(", "));
        if !self.failed.is_empty() {
            bail!("failed: {}", self.failed.join(", "));
        }
        Ok(())
    }
}
