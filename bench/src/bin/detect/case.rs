//! What is measured: the settings of all checkers, and the cases that are compared.

use std::fmt;
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::{Args, value_parser};

/// The options that all trials share.
#[derive(Debug, Args)]
pub(crate) struct Settings {
    /// Check interval
    #[arg(long, value_name = "SECONDS", default_value_t = 60, value_parser = value_parser!(u64).range(1..=3_600))]
    interval: u64,
    /// Time from a failed check to the next one, in the cases with retries
    #[arg(long, value_name = "SECONDS", default_value_t = 5, value_parser = value_parser!(u64).range(1..))]
    retry_interval: u64,
    /// Failed checks after which a target is down
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..=100))]
    pub(crate) fall: u32,
    /// Trials per row of the table; all run at the same time
    #[arg(long, default_value_t = 4, value_parser = value_parser!(u32).range(1..=10))]
    pub(crate) trials: u32,
}

impl Settings {
    pub(crate) fn check(&self) -> Result<()> {
        ensure!(
            self.retry_interval < self.interval,
            "--retry-interval is {}; it must be less than --interval, which is {}",
            self.retry_interval,
            self.interval
        );
        Ok(())
    }

    pub(crate) const fn interval(&self) -> Duration {
        Duration::from_secs(self.interval)
    }

    pub(crate) fn timeout(&self) -> Duration {
        self.interval().min(Duration::from_secs(5))
    }

    pub(crate) fn retry_interval(&self, case: Case) -> Option<Duration> {
        let retry_interval = Duration::from_secs(self.retry_interval);
        case.has_retries.then_some(retry_interval)
    }

    /// The mean time to the notification if checks and messages took no time.
    pub(crate) fn allowed_mean(&self, case: Case) -> Duration {
        let between_failures = self.retry_interval(case).unwrap_or(self.interval());
        self.interval() / 2 + between_failures * (self.fall - 1)
    }

    /// How long after a check the target of a trial fails. The offsets of a case are spread evenly
    /// over the interval, so their mean is exactly half of it.
    pub(crate) fn failure_offset(&self, index: u32) -> Duration {
        self.interval() * (2 * index + 1) / (2 * self.trials)
    }
}

impl fmt::Display for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "Interval {} s, retries after {} s, fall {}, {} trials per row",
            self.interval, self.retry_interval, self.fall, self.trials
        )
    }
}

/// What checks the target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Program {
    OneNode,
    ThreeNodes,
    Haproxy,
}

/// How the target fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    Refused,
    Status503,
}

/// One row of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Case {
    pub(crate) program: Program,
    pub(crate) failure: Failure,
    pub(crate) has_retries: bool,
}

impl Case {
    pub(crate) fn all() -> Vec<Self> {
        let mut cases = Vec::new();
        for has_retries in [true, false] {
            for failure in [Failure::Refused, Failure::Status503] {
                for program in [Program::OneNode, Program::ThreeNodes, Program::Haproxy] {
                    cases.push(Self {
                        program,
                        failure,
                        has_retries,
                    });
                }
            }
        }
        cases
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let program = match self.program {
            Program::OneNode => "1 node",
            Program::ThreeNodes => "3 nodes",
            Program::Haproxy => "HAProxy",
        };
        let failure = match self.failure {
            Failure::Refused => "refused",
            Failure::Status503 => "503",
        };
        let retries = if self.has_retries { "with" } else { "no" };
        write!(f, "{program}, {failure}, {retries} retries")
    }
}
