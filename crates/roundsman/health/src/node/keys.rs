//! Parses the store's keys, whose layout `cluster/keys.rs` lists, so that each change reaches its component.

use std::sync::Arc;

use base::NodeId;
use model::Source;
use model::file::TARGETS;

use crate::cluster::TARGETS_KEY;
use crate::cluster::keys::alerts;
use crate::config::ItemId;
use crate::incidents::journal::RecordId;
use crate::targets::Selector;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Definition(Source, Arc<str>),
    Status(Arc<str>),
    /// The manifest of this part of the config file.
    Manifest(Arc<str>),
    /// A piece of an encoded config section: the hash of the whole section, and the piece's index.
    Chunk(u64, u16),
    /// An update of a status page notice: (notice id, update id).
    NoticeUpdate(Arc<str>, u64),
    /// The checksums of the given node's config file, as it last read the file.
    FileChecksums(NodeId),
    Pause(Selector),
    /// (node name, target name).
    Yield(Arc<str>, Arc<str>),
    /// The origins under which the given node has written to the store.
    Origins(NodeId),
    /// The request to retire the origins of a forgotten node.
    Retirement(NodeId),
    Alerts(alerts::Key),
    Item(ItemId),
    Journal(RecordId),
}

/// Parses a store key, whose first byte gives its kind. Returns `None` for a key that this release does not
/// know, such as one from a newer release.
pub(crate) fn kind_of(key: &[u8]) -> Option<Kind> {
    let (kind, rest) = key.split_first()?;
    let name = || std::str::from_utf8(rest).ok().map(Arc::from);
    match kind {
        b'f' => Some(Kind::Definition(Source::File, name()?)),
        b'a' => Some(Kind::Definition(Source::Api, name()?)),
        b's' => Some(Kind::Status(name()?)),
        b'p' => Some(Kind::Pause(Selector::from_key(key)?)),
        b'o' => Some(Kind::Origins(node_of(rest)?)),
        b'x' => Some(Kind::Retirement(node_of(rest)?)),
        b'c' => Some(Kind::FileChecksums(node_of(rest)?)),
        b'i' | b'I' => parse_notice_update(rest),
        b'd' => parse_chunk(rest),
        // The manifest of the `targets` part keeps the key that the first release gave it.
        b'm' if rest == TARGETS_KEY.as_bytes() => Some(Kind::Manifest(TARGETS.into())),
        b'm' => Some(Kind::Manifest(name()?)),
        b'n' => Some(Kind::Alerts(alerts::Key::of(key)?)),
        b'j' => Some(Kind::Journal(RecordId::from_bytes(rest)?)),
        b'e' => parse_item(rest),
        b'u' => parse_yield(rest),
        _ => None,
    }
}

/// Parses the update's ID, and then the notice's. The stored key begins with `I` instead of `i` if the
/// notice is for named status pages.
fn parse_notice_update(rest: &[u8]) -> Option<Kind> {
    let (update_id, notice_id) = rest.split_first_chunk()?;
    let notice_id = std::str::from_utf8(notice_id).ok()?;
    Some(Kind::NoticeUpdate(
        notice_id.into(),
        u64::from_be_bytes(*update_id),
    ))
}

/// Parses the section's hash, and then the piece's index.
fn parse_chunk(rest: &[u8]) -> Option<Kind> {
    let (section_hash, index) = rest.split_first_chunk()?;
    let index = u16::from_be_bytes(index.try_into().ok()?);
    Some(Kind::Chunk(u64::from_be_bytes(*section_hash), index))
}

/// Parses `section\0name`.
fn parse_item(rest: &[u8]) -> Option<Kind> {
    let (section, name) = std::str::from_utf8(rest).ok()?.split_once('\0')?;
    let section = section.into();
    let name = name.into();
    Some(Kind::Item(ItemId { section, name }))
}

/// Parses `node\0target`.
fn parse_yield(rest: &[u8]) -> Option<Kind> {
    let (node, target) = std::str::from_utf8(rest).ok()?.split_once('\0')?;
    Some(Kind::Yield(node.into(), target.into()))
}

fn node_of(bytes: &[u8]) -> Option<NodeId> {
    Some(NodeId(u64::from_be_bytes(bytes.try_into().ok()?)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::keys::*;

    #[test]
    fn every_key_round_trips() {
        let table = [
            (
                definition_key(Source::File, "a b"),
                Kind::Definition(Source::File, "a b".into()),
            ),
            (
                definition_key(Source::Api, "x"),
                Kind::Definition(Source::Api, "x".into()),
            ),
            (status_key("é"), Kind::Status("é".into())),
            (manifest_key("targets"), Kind::Manifest("targets".into())),
            (manifest_key("alerts"), Kind::Manifest("alerts".into())),
            (
                unable_key("n1", "web"),
                Kind::Yield("n1".into(), "web".into()),
            ),
        ];
        let node = NodeId(0x0102_0304_0506_0708);
        assert_eq!(kind_of(&origins_key(node)), Some(Kind::Origins(node)));
        assert_eq!(kind_of(&gone_key(node)), Some(Kind::Retirement(node)));
        assert_eq!(kind_of(&reading_key(node)), Some(Kind::FileChecksums(node)));
        assert_eq!(kind_of(b"oshort"), None);
        for (key, kind) in table {
            assert_eq!(kind_of(&key), Some(kind));
        }
        assert_eq!(kind_of(b"zfuture"), None);
        assert_eq!(kind_of(b""), None);
    }
}
