//! The store keys of the alerting state. All begin with `n`.
//!
//! | key after `n` | value |
//! |---|---|
//! | `t`, sink, 0, subject | the sink's delivery records for the subject |
//! | `o`, sink, 0, group | the last recovery sent for a group of incidents that is still open |
//! | `u`, sink, 0, node | the named node's failure to reach the sink |
//! | `s`, id | a silence or an acknowledgement |
//! | `w`, target | the warnings that the target's owner found |
//! | `h`, target | the target's last heartbeat |
//! | `r`, place, 0, target | a run in the log of the target's job |
//! | `c`, target | what the target remembers about its container |
//! | `b`, node | the named node is isolated: it reaches no target |
//! | `d`, node | the named node is dead, and membership has dropped it |
//! | `k`, node | the sinks that the named node can send to |
//! | `f`, node | the faults of the named node |
//! | `g`, node | for each cause of gaps, when the named node first saw it |

use std::sync::Arc;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Key {
    Delivery(Arc<str>, Arc<str>),
    OpenGroup(Arc<str>, u64),
    Failure(Arc<str>, Arc<str>),
    Silence(Arc<str>),
    Warnings(Arc<str>),
    Heartbeat(Arc<str>),
    Run(Arc<str>, u8),
    Container(Arc<str>),
    Isolation(Arc<str>),
    Dropped(Arc<str>),
    UsableSinks(Arc<str>),
    Faults(Arc<str>),
    Gaps(Arc<str>),
}

impl Key {
    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        let pair = |a: &str, b: &str| [a.as_bytes(), &[0], b.as_bytes()].concat();
        let (kind, rest) = match self {
            Self::Delivery(sink, subject) => (b't', pair(sink, subject)),
            Self::OpenGroup(sink, group) => (b'o', pair(sink, &group.to_string())),
            Self::Failure(sink, node) => (b'u', pair(sink, node)),
            Self::Silence(id) => (b's', id.as_bytes().to_vec()),
            Self::Warnings(target) => (b'w', target.as_bytes().to_vec()),
            Self::Heartbeat(target) => (b'h', target.as_bytes().to_vec()),
            Self::Run(target, place) => (b'r', pair(&place.to_string(), target)),
            Self::Container(target) => (b'c', target.as_bytes().to_vec()),
            Self::Isolation(node) => (b'b', node.as_bytes().to_vec()),
            Self::Dropped(node) => (b'd', node.as_bytes().to_vec()),
            Self::UsableSinks(node) => (b'k', node.as_bytes().to_vec()),
            Self::Gaps(node) => (b'g', node.as_bytes().to_vec()),
            Self::Faults(node) => (b'f', node.as_bytes().to_vec()),
        };
        [&[b'n', kind], &rest[..]].concat()
    }

    /// Decodes a key; `None` if it belongs to another module or to a newer release.
    pub(crate) fn of(bytes: &[u8]) -> Option<Self> {
        let (kind, rest) = bytes.strip_prefix(b"n")?.split_first()?;
        let text = std::str::from_utf8(rest).ok()?;
        let pair = || -> Option<(Arc<str>, Arc<str>)> {
            let (a, b) = text.split_once('\0')?;
            Some((a.into(), b.into()))
        };
        match kind {
            b't' => pair().map(|(sink, subject)| Self::Delivery(sink, subject)),
            b'o' => pair().and_then(|(sink, it)| Some(Self::OpenGroup(sink, it.parse().ok()?))),
            b'u' => pair().map(|(sink, node)| Self::Failure(sink, node)),
            b's' => Some(Self::Silence(text.into())),
            b'w' => Some(Self::Warnings(text.into())),
            b'h' => Some(Self::Heartbeat(text.into())),
            b'r' => pair().and_then(|(it, target)| Some(Self::Run(target, it.parse().ok()?))),
            b'c' => Some(Self::Container(text.into())),
            b'b' => Some(Self::Isolation(text.into())),
            b'd' => Some(Self::Dropped(text.into())),
            b'k' => Some(Self::UsableSinks(text.into())),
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
    fn every_key_round_trips() {
        let a = || Arc::from("a b");
        let b = || Arc::from("\u{1}ü");
        let keys = [
            Key::Delivery(a(), b()),
            Key::OpenGroup(a(), u64::MAX),
            Key::Failure(a(), b()),
            Key::Silence(a()),
            Key::Warnings(b()),
            Key::Heartbeat(a()),
            Key::Run(b(), 23),
            Key::Container(a()),
            Key::Isolation(a()),
            Key::Dropped(a()),
            Key::UsableSinks(b()),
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
