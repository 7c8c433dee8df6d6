//! Heartbeats of `push` targets, and when the next one is due.
//!
//! A *job* is the program, such as a cron job, that sends the heartbeats. `record.rs` is its replicated
//! state, `job.rs` decides whether it is late, and `push_targets.rs` connects both to the node. The rules are
//! in docs/reference/heartbeats.md. HTTP, cron syntax and time zones are outside this module.

mod job;
mod record;

use base::Duration;

pub(crate) use job::{Job, Now};
pub(crate) use model::{Calendar, between};
pub(crate) use record::Record;

/// Why a job that has never reported is `unknown`. Statuses store this text as their detail.
pub const FIRST_HEARTBEAT: &str = "waiting for its first heartbeat";

/// The result of one run, as a job reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    /// Whether the run succeeded.
    pub is_well: bool,
    /// How long the run took.
    pub took: Option<Duration>,
    /// The text of the report: a one-line summary and, for a failure, the last lines of the job's output.
    pub words: Box<str>,
}
