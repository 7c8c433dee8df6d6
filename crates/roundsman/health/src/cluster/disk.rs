//! The records on a node's disk, as keys and opaque values.

use std::sync::Arc;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Key {
    /// The ID of the node's event log, and the log's last sequence number.
    Origin,
    /// A target's streak, with the status that the target had when the streak began.
    Status(Arc<str>),
    /// A target created through the API. The migrations move it to the replicated store.
    Definition(Arc<str>),
    Members,
    Store(Vec<u8>),
    /// A published event, by its position in the ring buffer of the event log.
    Event(u64),
    /// A record of the journal that a restore has kept, or [`Self::RESTORED`]. The boot removes them.
    Alert(Vec<u8>),
    /// The tag of the reset of origins from which the store descends, if any. Only the agent uses it.
    Reset,
    /// Whether reads were open when the node last ran. Only the agent uses it.
    Reads,
}

const READS: &[u8] = b"\xffreads";

impl Key {
    /// Shows that the disk was restored from a backup. Every release, old or new, deletes it at startup.
    pub const RESTORED: Self = Self::Alert(Vec::new());

    /// The key's bytes on disk: a letter for the kind, then the name. This encoding must never change.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        let number;
        let (kind, rest) = match self {
            Self::Origin => (b'o', &[][..]),
            Self::Status(name) => (b's', name.as_bytes()),
            Self::Definition(name) => (b'd', name.as_bytes()),
            Self::Members => (b'm', &[][..]),
            Self::Store(key) => (b'r', &key[..]),
            Self::Event(place) => {
                number = place.to_be_bytes();
                (b'e', &number[..])
            }
            Self::Alert(key) => (b'n', &key[..]),
            Self::Reset => (b'z', &[][..]),
            Self::Reads => (b'n', READS),
        };
        [&[kind], rest].concat()
    }

    /// Decodes a key; `None` if its kind comes from a newer release.
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (kind, rest) = bytes.split_first()?;
        let name = || std::str::from_utf8(rest).ok().map(Arc::from);
        match kind {
            b'o' => Some(Self::Origin),
            b's' => name().map(Self::Status),
            b'd' => name().map(Self::Definition),
            b'm' => Some(Self::Members),
            b'r' => Some(Self::Store(rest.to_vec())),
            b'e' => Some(Self::Event(u64::from_be_bytes(rest.try_into().ok()?))),
            b'n' if rest == READS => Some(Self::Reads),
            b'n' => Some(Self::Alert(rest.to_vec())),
            b'z' => Some(Self::Reset),
            _ => None,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub key: Key,
    pub value: Vec<u8>,
}

impl Record {
    #[must_use]
    pub fn from_bytes((key, value): (Vec<u8>, Vec<u8>)) -> Option<Self> {
        Key::from_bytes(&key).map(|key| Self { key, value })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Write {
    Set(Key, Vec<u8>),
    Remove(Key),
}

impl Write {
    #[must_use]
    pub fn into_bytes(self) -> (Vec<u8>, Option<Vec<u8>>) {
        match self {
            Self::Set(key, value) => (key.to_bytes(), Some(value)),
            Self::Remove(key) => (key.to_bytes(), None),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_round_trip_through_their_disk_encoding() {
        let keys = [
            Key::Origin,
            Key::Status("a".into()),
            Key::Definition("é".into()),
            Key::Members,
            Key::Store(vec![0, 255]),
            Key::Event(8_191),
            Key::Reset,
            Key::Reads,
            Key::RESTORED,
        ];
        for key in keys {
            assert_eq!(Key::from_bytes(&key.to_bytes()), Some(key));
        }
        assert_eq!(Key::from_bytes(b"x"), None);
    }
}
