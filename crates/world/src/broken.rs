//! How a run ends when one of its subject's promises fails.

use std::fmt;

use base::Time;

use crate::Host;

/// A promise that was not kept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broken<P> {
    /// Which.
    pub promise: P,
    /// When.
    pub at: Time,
    /// Where; `None` for what concerns all.
    pub host: Option<Host>,
    /// How.
    pub how: String,
}

impl<P: fmt::Debug> fmt::Display for Broken<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} at {}", self.promise, self.at)?;
        if let Some(host) = self.host {
            write!(f, " on host {}", host.0)?;
        }
        write!(f, ": {}", self.how)
    }
}
