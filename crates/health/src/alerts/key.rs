//! Under which keys the store holds what is said of targets beside their status; all begin with `n`.
//!
//! | key after `n` | value |
//! |---|---|
//! | `t`, sink, 0, subject | what the sink may have heard of it |
//! | `u`, sink, 0, node | this node could not reach the sink |
//! | `s`, id | a silence or an acknowledgement |
//! | `w`, target | the warnings that its owner found |
//! | `h`, target | the last heartbeat that it sent |
//! | `b`, node | this node reaches no target |
//! | `d`, node | this node is dead, and membership has dropped it |
//! | `k`, node | the sinks that this node knows |
//! | `f`, node | the faults of this node |
//! | `g`, node | since when this node has seen gaps, by cause |

use std::sync::Arc;

/// What a key stands for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Key {
    Delivery(Arc<str>, Arc<str>),
    Failure(Arc<str>, Arc<str>),
    Silence(Arc<str>),
    Warnings(Arc<str>),
    Heartbeat(Arc<str>),
    Isolation(Arc<str>),
    Dropped(Arc<str>),
    Able(Arc<str>),
    Faults(Arc<str>),
    Gaps(Arc<str>),
}

impl Key {
    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        let pair = |a: &str, b: &str| [a.as_bytes(), &[0], b.as_bytes()].concat();
        let (kind, rest) = match self {
            Self::Delivery(sink, subject) => (b't', pair(sink, subject)),
            Self::Failure(sink, node) => (b'u', pair(sink, node)),
            Self::Silence(id) => (b's', id.as_bytes().to_vec()),
            Self::Warnings(target) => (b'w', target.as_bytes().to_vec()),
            Self::Heartbeat(target) => (b'h', target.as_bytes().to_vec()),
            Self::Isolation(node) => (b'b', node.as_bytes().to_vec()),
            Self::Dropped(node) => (b'd', node.as_bytes().to_vec()),
            Self::Able(node) => (b'k', node.as_bytes().to_vec()),
            Self::Gaps(node) => (b'g', node.as_bytes().to_vec()),
            Self::Faults(node) => (b'f', node.as_bytes().to_vec()),
        };
        [&[b'n', kind], &rest[..]].concat()
    }

    /// The key of these bytes; `None` for one of others, or of a newer version.
    pub(crate) fn of(bytes: &[u8]) -> Option<Self> {
        let (kind, rest) = bytes.strip_prefix(b"n")?.split_first()?;
        let text = std::str::from_utf8(rest).ok()?;
        let pair = || {
            let (a, b) = text.split_once('\0')?;
            Some((a.into(), b.into()))
        };
        match kind {
            b't' => pair().map(|(sink, subject)| Self::Delivery(sink, subject)),
            b'u' => pair().map(|(sink, node)| Self::Failure(sink, node)),
            b's' => Some(Self::Silence(text.into())),
            b'w' => Some(Self::Warnings(text.into())),
            b'h' => Some(Self::Heartbeat(text.into())),
            b'b' => Some(Self::Isolation(text.into())),
            b'd' => Some(Self::Dropped(text.into())),
            b'k' => Some(Self::Able(text.into())),
            b'g' => Some(Self::Gaps(text.into())),
            b'f' => Some(Self::Faults(text.into())),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_key_is_read_as_it_was_made() {
        let (a, b) = (|| Arc::from("a b"), || Arc::from("\u{1}ü"));
        let keys = [
            Key::Delivery(a(), b()),
            Key::Failure(a(), b()),
            Key::Silence(a()),
            Key::Warnings(b()),
            Key::Heartbeat(a()),
            Key::Isolation(a()),
            Key::Dropped(a()),
            Key::Able(b()),
            Key::Faults(a()),
            Key::Gaps(a()),
        ];
        for key in keys {
            assert_eq!(Key::of(&key.to_bytes()), Some(key));
        }
        assert_eq!(Key::of(b"nz"), None);
        assert_eq!(Key::of(b"sweb"), None);
    }
}
