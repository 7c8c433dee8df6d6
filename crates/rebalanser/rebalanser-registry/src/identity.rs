//! The identity that distinguishes one registry from another.

use std::fmt;

use crate::{Change, Compare, Error, Op, Registry, Reply};

/// The random id of a registry. It changes only if the registry loses its data.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Identity(pub u128);

/// The key that stores the identity.
pub(crate) const KEY: &str = "rebalanser/identity";

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Identity({self})")
    }
}

/// Reads the identity, and creates it if it is missing.
pub(crate) async fn stored<R: Registry + ?Sized>(registry: &R) -> Result<Identity, Error> {
    let mut random = [0; 16];
    getrandom::fill(&mut random).map_err(|error| {
        Error::Unknown(format!(
            "cannot get random bytes from the operating system: {error}"
        ))
    })?;

    let write = Op::Write {
        compares: vec![Compare::Absent(KEY.into())],
        changes: vec![Change::Put(KEY.into(), random[..].into())],
    };
    // Two clients may race, and a response may be lost, so the next read decides.
    let read = Op::Read { prefix: KEY.into() };
    for op in [read.clone(), write, read] {
        if let Reply::Entries { entries, .. } = registry.submit(op).await?
            && let Some(entry) = entries.iter().find(|entry| &*entry.key == KEY)
        {
            let bytes = <[u8; 16]>::try_from(&*entry.value).map_err(|_| {
                Error::Unknown(format!(
                    "the key {KEY} does not contain a valid identity; check whether \
                         another program writes to it"
                ))
            })?;
            return Ok(Identity(u128::from_be_bytes(bytes)));
        }
    }

    Err(Error::Unknown(format!(
        "the key {KEY} was deleted immediately after it was written"
    )))
}
