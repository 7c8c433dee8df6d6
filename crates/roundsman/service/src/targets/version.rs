//! Formats the version of a write, with which a client reads that write on any node.

use agent::handle::NodeHandle;
use base::{Version, hash64};

/// Formats a version for clients.
pub fn token(handle: &NodeHandle, version: Version) -> String {
    match fingerprint(handle) {
        None => version.to_string(),
        Some(fingerprint) => format!("{version}-{fingerprint}"),
    }
}

/// Four hex digits derived from the cluster's label, if it has one.
pub fn fingerprint(handle: &NodeHandle) -> Option<String> {
    let label = &handle.identity().label;
    (!label.is_empty()).then(|| format!("{:04x}", hash64(label.as_bytes()) & 0xffff))
}
