//! Where alerts go and how they look: one message to one sink. Start reading at [`Way`].
//!
//! Does not know why anything is told, nor when (`driver/dispatcher.rs`).

mod alertmanager;
mod channel;
pub mod config;
mod hook;
mod layout;
mod mail;
pub mod patterns;
mod program;
mod redact;
mod samples;
mod service;
mod template;
#[cfg(test)]
mod tests;
mod windows;
mod words;

use base::{Duration, Wall};
use health::alerting::{Plan, Sink};

pub(crate) use channel::Channel;
pub(crate) use hook::Hook;
pub(crate) use mail::{Encryption, Mail};
pub use patterns::fits;
pub(crate) use program::Program;
pub use samples::{of_every_state, over, sample};
pub(crate) use service::Service;
pub(crate) use template::Template;
pub use windows::Window;
pub use words::{Origin, span};

/// What the config says of alerts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Alerting {
    /// The sinks, each with the way to it.
    pub sinks: Vec<Way>,
    /// The maintenance windows.
    pub windows: Vec<Window>,
}

/// A sink and the way to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Way {
    pub sink: Sink,
    pub channel: Channel,
    /// How often it is called while all is well, if that is its purpose.
    pub every: Option<Duration>,
}

impl Alerting {
    /// What the node needs to know of it, with the windows that are open or come next; `is_new`:
    /// somebody has just changed it.
    pub fn plan(&self, now: Wall, is_new: bool) -> Plan {
        Plan {
            is_new,
            elsewhere: Vec::new(),
            sinks: self.sinks.iter().map(|way| way.sink.clone()).collect(),
            windows: self.windows.iter().flat_map(|w| w.silences(now)).collect(),
        }
    }
}
