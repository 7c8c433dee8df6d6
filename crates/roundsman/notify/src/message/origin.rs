//! The sender of a notification.

use std::sync::Arc;

use base::Wall;

/// The node and time at which a notification is sent.
#[derive(Clone, Debug)]
pub struct Origin {
    /// The name of the sending node.
    pub node: Arc<str>,
    /// The base URL of the web UI, without a trailing slash.
    pub page: Arc<str>,
    /// The time of sending.
    pub now: Wall,
}
