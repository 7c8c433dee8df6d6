//! Whether this node has joined the peers in `cluster.join`.

use std::fmt;
use std::net::SocketAddr;

use transport::{Address, JoinCause};

/// The result of joining, for the API, the UI and metrics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Joining {
    /// The join list names other nodes, but this node has no live peer.
    pub is_alone: bool,
    /// The join addresses that lead to no member.
    pub failures: Vec<JoinFailure>,
}

/// A join address that does not lead to a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinFailure {
    /// The entry of `cluster.join`.
    pub entry: Address,
    /// `None` if the entry does not resolve.
    pub resolved: Option<SocketAddr>,
    pub cause: JoinCause,
}

impl JoinFailure {
    /// The resolved address, or else the entry. Unique among the failures.
    pub fn address(&self) -> String {
        let resolved = self.resolved.map(|address| address.to_string());
        resolved.unwrap_or_else(|| self.entry.to_string())
    }
}

impl fmt::Display for JoinFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.entry)?;
        if let (Some(resolved), None) = (self.resolved, self.entry.literal()) {
            write!(f, " ({resolved})")?;
        }
        write!(f, ": {}", self.cause.description())
    }
}
