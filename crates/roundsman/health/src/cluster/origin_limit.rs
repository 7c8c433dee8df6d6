//! The store's limit on origins, and the offline reset that frees them.

use base::{NodeId, Origin};
use store::Store;

use super::{Key, NodeOrigins, Record, gone_key, origins_key};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OriginUsage {
    /// The origins that this node knows. Its own restarts can take this beyond the limit.
    pub count: usize,
    /// The count at which messages with further origins are dropped.
    pub limit: usize,
}

/// Converts the [`Key::Store`] records of a disk to those of a store that has the same values under `origin`,
/// and knows none of the old origins. Like a boot, it skips invalid records.
#[must_use]
pub fn reset_origins(records: Vec<Record>, origin: Origin) -> Vec<Record> {
    let records = records.into_iter().filter_map(|Record { key, value }| {
        let Key::Store(key) = key else {
            return None;
        };
        let content = Some(value);
        Some(store::Record { key, content })
    });
    let valid = records.filter(|record| record.check().is_ok());
    let config = store::Config::lan(NodeId(1), origin, 0);
    let old = Store::new(config, valid.collect()).expect("every record was checked");

    let rewritten = old.rewritten(origin, without_origins).into_iter();
    let rewritten = rewritten.filter_map(|record| {
        let key = Key::Store(record.key);
        record.content.map(|value| Record { key, value })
    });
    rewritten.collect()
}

/// Empties a node's list of origins. Peers would otherwise add these origins to the store again to retire
/// them, and wait for their writes before they accept the node's watermarks.
fn without_origins(key: &[u8], value: &[u8]) -> Vec<u8> {
    let node = key.last_chunk().map(|id| NodeId(u64::from_be_bytes(*id)));
    let is_list = node.is_some_and(|node| key == origins_key(node) || key == gone_key(node));
    if !is_list {
        return value.to_vec();
    }

    let emptied = NodeOrigins {
        origins: Vec::new(),
        found: Vec::new(),
        ..NodeOrigins::decode(value).unwrap_or_default()
    };
    emptied.encode()
}
