//! The store's keys, and the values that no other module encodes.
//!
//! | key | value |
//! |---|---|
//! | `f`, name | a definition from the config file |
//! | `a`, name | a definition made through the API |
//! | `s`, name | a status and its writer |
//! | `mfile` | the manifest of the config file's targets |
//! | `m`, section | the manifest of another section of the config file |
//! | `d`, hash, index | a chunk of a section's content |
//! | `i`, update id, notice id | an update of a status page notice |
//! | `I`, update id, notice id | the same for a notice with named pages |
//! | `c`, node id | the checksums of that node's config file, as it last read it |
//! | `u`, node, 0, name | empty: that node cannot probe this target |
//! | `o`, node id | that node's unretired origins, and its last status write under each earlier origin |
//! | `x`, node id | like `o`, but for a forgotten node; all nodes then retire its origins |
//! | `p`, selector | a pause that an operator has set (`targets/pause.rs`) |
//! | `e`, section, 0, name | a config item that was created through the API (`config/items.rs`) |
//! | `j`, time, hashes | a record of the journal (`incidents/journal/entry.rs`) |
//! | `n` … | alert state (`keys/alerts.rs`) |
//!
//! A target's status and definition have separate keys, so writing a status cannot restore a deleted target.

pub(crate) mod alerts;

use std::sync::Arc;

use base::wire::{DecodeError, Reader, Writer};
use base::{NodeId, Origin, Version};
use model::Source;
use model::file::TARGETS;

pub(crate) fn definition_key(source: Source, name: &str) -> Vec<u8> {
    let kind = match source {
        Source::File => b'f',
        Source::Api => b'a',
    };
    [&[kind], name.as_bytes()].concat()
}

pub(crate) fn status_key(name: &str) -> Vec<u8> {
    [b"s", name.as_bytes()].concat()
}

/// The key of the targets' manifest is `m` followed by this name.
pub(crate) const TARGETS_KEY: &str = "file";

pub(crate) fn manifest_key(part: &str) -> Vec<u8> {
    let name = if part == TARGETS { TARGETS_KEY } else { part };
    [b"m", name.as_bytes()].concat()
}

pub(crate) fn chunk_key(sum: u64, index: u16) -> Vec<u8> {
    [&b"d"[..], &sum.to_be_bytes(), &index.to_be_bytes()].concat()
}

pub(crate) fn reading_key(node: NodeId) -> Vec<u8> {
    [&b"c"[..], &node.0.to_be_bytes()].concat()
}

pub(crate) fn unable_key(node: &str, target: &str) -> Vec<u8> {
    [b"u", node.as_bytes(), &[0], target.as_bytes()].concat()
}

pub(crate) fn origins_key(node: NodeId) -> Vec<u8> {
    [&b"o"[..], &node.0.to_be_bytes()].concat()
}

pub(crate) fn gone_key(node: NodeId) -> Vec<u8> {
    [&b"x"[..], &node.0.to_be_bytes()].concat()
}

/// What a node publishes about itself: its origins, former node ids and release.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct NodeOrigins {
    /// The current origin, and the earlier origins that have not been retired yet.
    pub(crate) origins: Vec<Origin>,
    /// The version of the node's last write of a target status under each of its earlier origins.
    pub(crate) found: Vec<Version>,
    /// The node ids that the node's data directory had before.
    pub(crate) former: Vec<NodeId>,
    /// The node's release; empty if the stored entry has none. Each process rewrites the entry.
    pub(crate) release: Arc<str>,
}

const ORIGINS_MAX: usize = 64;

impl NodeOrigins {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut w = Writer::new();
        for origin in self.origins.iter().take(ORIGINS_MAX) {
            w.field(1, |w| w.raw(&origin.0.to_be_bytes()));
        }
        for found in self.found.iter().take(ORIGINS_MAX) {
            w.field(2, |w| {
                w.raw(&found.origin.0.to_be_bytes());
                w.number(found.seq);
            });
        }
        for former in self.former.iter().take(ORIGINS_MAX) {
            w.field(3, |w| w.raw(&former.0.to_be_bytes()));
        }
        if !self.release.is_empty() {
            w.field(4, |w| w.raw(self.release.as_bytes()));
        }
        w.finish()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut r = Reader::new(bytes);
        let mut node_origins = Self::default();
        while let Some((tag, mut field)) = r.field()? {
            if tag == 4 {
                node_origins.release = field.rest_text()?.into();
            }
            if !matches!(tag, 1..=3) {
                continue;
            }

            let number = field.raw(8)?.try_into().expect("eight bytes");
            let number = u64::from_be_bytes(number);
            let origin = Origin(number);
            if tag == 3 && node_origins.former.len() < ORIGINS_MAX {
                node_origins.former.push(NodeId(number));
            }
            if tag == 1 && node_origins.origins.len() < ORIGINS_MAX {
                node_origins.origins.push(origin);
            }
            if tag == 2 && node_origins.found.len() < ORIGINS_MAX {
                let seq = field.number()?;
                node_origins.found.push(Version { origin, seq });
            }
        }

        Ok(node_origins)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoding_node_origins_drops_the_origins_beyond_the_limit() {
        let origins: Vec<Origin> = (1..=100).map(Origin).collect();
        let version = |origin: &Origin| Version {
            origin: *origin,
            seq: origin.0 * 1_000,
        };
        let found: Vec<Version> = origins.iter().map(version).collect();
        let former = vec![NodeId(1 << 63), NodeId(2)];
        let node_origins = NodeOrigins {
            release: "0.6.0".into(),
            origins,
            found,
            former,
        };
        let read = NodeOrigins::decode(&node_origins.encode()).unwrap();
        assert_eq!(read.origins, node_origins.origins[..ORIGINS_MAX]);
        assert_eq!(read.found, node_origins.found[..ORIGINS_MAX]);
        assert_eq!(read.former, node_origins.former);
        assert!(NodeOrigins::decode(&[1, 3, 0, 0, 0]).is_err());
        let of_a_later_release = [NodeOrigins::default().encode(), vec![9, 1, 7]].concat();
        assert_eq!(
            NodeOrigins::decode(&of_a_later_release),
            Ok(NodeOrigins::default())
        );
    }
}
