//! The report of a violated invariant.

use std::fmt;

use base::Time;

use crate::Host;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation<P> {
    pub invariant: P,
    pub at: Time,
    /// The host, or `None` if the violation concerns the whole cluster.
    pub host: Option<Host>,
    pub details: String,
}

impl<P: fmt::Debug> fmt::Display for Violation<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} at {}", self.invariant, self.at)?;
        if let Some(host) = self.host {
            write!(f, " on host {}", host.0)?;
        }
        write!(f, ": {}", self.details)
    }
}
