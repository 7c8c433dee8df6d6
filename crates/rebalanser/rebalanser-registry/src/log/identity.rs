//! The identity of a log: a random value under the key that [`Registry::identity`](crate::Registry::identity) uses.
//!
//! Servers write it, store a copy beside their vote, and report it in their greeting.

use std::io;

use crate::identity::KEY;
use crate::{Change, Compare, Op, Reply};

pub(super) fn read() -> Op {
    Op::Read { prefix: KEY.into() }
}

/// The write that gives a log an identity unless it has one.
pub(super) fn create() -> io::Result<Op> {
    let mut random = [0; 16];
    getrandom::fill(&mut random).map_err(|error| io::Error::other(error.to_string()))?;
    Ok(Op::Write {
        compares: vec![Compare::Absent(KEY.into())],
        changes: vec![Change::Put(KEY.into(), random[..].into())],
    })
}

/// The identity in the reply to [`read`].
pub(super) fn parse(reply: &Reply) -> Option<u128> {
    let Reply::Entries { entries, .. } = reply else {
        return None;
    };
    let entry = entries.iter().find(|entry| &*entry.key == KEY)?;
    let bytes = entry.value.iter();
    Some(bytes.fold(0, |sum, byte| sum << 8 | u128::from(*byte)))
}
