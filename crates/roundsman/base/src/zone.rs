//! Every node is the only member of a zone of its own, which ties a target to one machine.
//!
//! Names of nodes and zones cannot contain `@`, so such a zone never equals a configured one.

use std::sync::Arc;

const PREFIX: char = '@';

/// The zone that consists of this node.
#[must_use]
pub fn own_zone(node: &str) -> Arc<str> {
    format!("{PREFIX}{node}").into()
}

/// The inverse of [`own_zone`]; `None` for a configured zone.
#[must_use]
pub fn node_of_zone(zone: &str) -> Option<&str> {
    zone.strip_prefix(PREFIX)
}

/// The node to which a list of zones restricts a target, if the list is one node's own zone.
#[must_use]
pub fn sole_node(zones: &[Arc<str>]) -> Option<&str> {
    match zones {
        [zone] => node_of_zone(zone),
        _ => None,
    }
}
