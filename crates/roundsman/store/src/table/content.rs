//! The bytes of an entry: its key and its value, in one buffer that readers can share.
//!
//! Many values repeat their key, except for its first byte. Such a key is not stored again.

use std::borrow::Cow;
use std::sync::Arc;

/// How many offsets at the start of a value are searched for its key.
const SEARCH_OFFSETS: usize = 16;

/// How a buffer holds a key and a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Layout {
    /// The key alone, which stands for a delete.
    Tombstone,
    /// The key, followed by the value.
    KeyFirst,
    /// The value alone. It has the key at this offset, except for the key's first byte.
    KeyInside { offset: u8 },
}

/// The length of a key and the [`Layout`] of its buffer, in two bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Shape(u16);

impl Shape {
    /// Keys are never empty, so this marks an entry that holds no write.
    pub(super) const FREE: Self = Self(0);
    /// The number of low bits that hold the key's length.
    const LEN_BITS: u32 = 11;

    pub(super) fn new(key_len: usize, layout: Layout) -> Self {
        assert!(key_len <= crate::KEY_MAX, "keys are at most 1,024 bytes");
        let key_len = u16::try_from(key_len).expect("at most 1,024");
        let code = match layout {
            Layout::Tombstone => 0,
            Layout::KeyFirst => 1,
            Layout::KeyInside { offset } => 2 + u16::from(offset),
        };
        Self(code << Self::LEN_BITS | key_len)
    }

    pub(super) fn key_len(self) -> usize {
        usize::from(self.0 % (1 << Self::LEN_BITS))
    }

    pub(super) fn layout(self) -> Layout {
        match u8::try_from(self.0 >> Self::LEN_BITS).expect("five bits") {
            0 => Layout::Tombstone,
            1 => Layout::KeyFirst,
            code => Layout::KeyInside { offset: code - 2 },
        }
    }
}

/// A sequence number and the low seven bits of a key's first byte, in one word.
#[derive(Clone, Copy, Debug)]
pub(super) struct SeqAndInitial(u64);

impl SeqAndInitial {
    /// Sequence numbers from peers and from the disk are at most 2^56, which takes 57 bits.
    const INITIAL_BITS: u32 = 7;

    pub(super) fn new(seq: u64, key: &[u8]) -> Self {
        let initial = u64::from(key[0]) % (1 << Self::INITIAL_BITS);
        Self(seq << Self::INITIAL_BITS | initial)
    }

    pub(super) const fn seq(self) -> u64 {
        self.0 >> Self::INITIAL_BITS
    }

    /// The key's first byte, if that is ASCII.
    pub(super) fn initial(self) -> u8 {
        u8::try_from(self.0 % (1 << Self::INITIAL_BITS)).expect("seven bits")
    }
}

/// A borrowed key, which may be stored in two parts.
#[derive(Clone, Copy, Debug)]
pub(crate) enum KeyRef<'a> {
    Whole(&'a [u8]),
    Split { initial: u8, rest: &'a [u8] },
}

impl<'a> KeyRef<'a> {
    pub(crate) const fn len(self) -> usize {
        match self {
            Self::Whole(key) => key.len(),
            Self::Split { rest, .. } => 1 + rest.len(),
        }
    }

    pub(crate) fn whole(self) -> Cow<'a, [u8]> {
        match self {
            Self::Whole(key) => key.into(),
            Self::Split { initial, rest } => [&[initial], rest].concat().into(),
        }
    }

    pub(super) fn is(self, other: &[u8]) -> bool {
        match self {
            Self::Whole(key) => key == other,
            Self::Split { initial, rest } => other.split_first() == Some((&initial, rest)),
        }
    }
}

/// Builds the buffer for a write. A `value` of `None` is a delete.
pub(super) fn pack(key: &[u8], value: Option<&[u8]>) -> (Arc<[u8]>, Layout) {
    let Some(value) = value else {
        return (key.into(), Layout::Tombstone);
    };
    match offset_of_key(key, value) {
        Some(offset) => (value.into(), Layout::KeyInside { offset }),
        None => (key.iter().chain(value).copied().collect(), Layout::KeyFirst),
    }
}

/// The offset of `key` without its first byte, if that occurs near the start of `value`.
fn offset_of_key(key: &[u8], value: &[u8]) -> Option<u8> {
    let (initial, rest) = key.split_first()?;
    // Only an ASCII byte fits into `SeqAndInitial`.
    if rest.is_empty() || !initial.is_ascii() {
        return None;
    }

    let mut windows = value.windows(rest.len()).take(SEARCH_OFFSETS);
    let offset = windows.position(|window| window == rest)?;
    u8::try_from(offset).ok()
}
