//! Decides what to send to each sink, when, and from which node. Start reading at [`Alerts::turn`].
//!
//! Each sink is notified at least once of an outage, unless the outage ends before the alert can be
//! sent. A sink that may have received the alert is also notified of the recovery. Messages are not
//! stored. They follow from comparing the incidents with each sink's [`DeliveryRecord`]s.
//!
//! Each sink has its own pipeline of four stages, each with private state. A module imports only
//! from those below it, which `cargo xtask layers` checks.
//!
//! ```text
//! alerts/src
//! |  machine           The inputs, the turn, and what readers see
//! |  pipeline          Moves the alerts of one sink through the stages
//! 4  deliver           Sends messages, and applies their results
//! 3  queue             Lets alerts wait for each other, and sorts them into messages
//! 2  group             Lets related outages share a key, so that a pager rings once
//! 1  route             Decides whether an incident is due at a sink, waits, or is muted
//! |  acknowledgements  The open alerts, and which of them are acknowledged
//! |  senders           Which node sends to a sink, and whether the sink works
//! |  retries           When failed alerts are sent again
//! |  records           What a sink has received
//! |  context           What all sinks share
//! |  silences          Silences and maintenance windows
//! |  subjects          The targets and nodes that have an incident or a record
//! |  agenda            When the next step is due
//! v  alert             The values that pass between the stages
//! ```

mod acknowledgements;
mod agenda;
mod alert;
mod context;
mod deliver;
mod group;
mod machine;
mod pipeline;
mod queue;
mod records;
mod retries;
mod route;
mod senders;
mod silences;
mod subjects;
#[cfg(test)]
mod tests;

pub(crate) use crate::cluster::keys::alerts::Key;
pub use acknowledgements::{AlertId, AlertKind, OpenAlert, Scope};
pub(crate) use agenda::SLICE_EVERY;
pub(crate) use alert::DeliveryRecord;
pub(crate) use context::UsableSinks;
pub use machine::{AlertQuery, AlertStatus, AwaitedRun, OpenAlerts, Route, Standing};
pub(crate) use machine::{Alerts, Input, Output};
pub(crate) use model::alerting::*;
pub(crate) use records::RecordsWrite;
pub use route::{Decision, Mute, Occasion, Wait};
pub use senders::Failure;
