//! Keeps the stores from before and after a reset of the origins apart.
//!
//! If they met, the old origins would return, and with them everything that was deleted since the reset. Each
//! reset therefore has a tag, with which `cluster.label` must end. The transport drops the packets of a node
//! that has the old label, and [`admit`] refuses a node that has the new label and the old store.

use std::fmt;
use std::path::PathBuf;

use base::Origin;
use health::{Key, Record};
use thiserror::Error;

use super::file::Store;
use super::restore::insert;
use crate::storage::backup::Pair;

const PREFIX: &str = "reset-";
const DIGITS: usize = 8;

/// Identifies one reset, as in `reset-1f2e3d4c`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResetTag(String);

impl ResetTag {
    pub(super) fn new(origin: Origin) -> Self {
        Self(format!("{PREFIX}{:0DIGITS$x}", origin.0 >> 32))
    }

    fn ending(text: &str) -> Option<Self> {
        let (_, digits) = text.rsplit_once(PREFIX)?;
        let is_hex = digits.bytes().all(|digit| digit.is_ascii_hexdigit());
        (is_hex && digits.len() == DIGITS).then(|| Self(format!("{PREFIX}{digits}")))
    }

    fn stored_in(records: &[Record]) -> Option<Self> {
        let record = records.iter().find(|record| record.key == Key::Reset)?;
        Self::ending(str::from_utf8(&record.value).ok()?)
    }

    pub(super) fn record(&self) -> Pair {
        (Key::Reset.to_bytes(), self.0.clone().into_bytes())
    }
}

impl fmt::Display for ResetTag {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

/// Why a store may not be used under a cluster label. The store is unchanged.
#[derive(Debug, Error)]
pub enum AdmissionError {
    /// The label has a tag, and the store has another or none.
    #[error(
        "cluster.label ends with '{tag}', but {path} does not come from that reset of the origins, \
         and would bring back old origins and deleted entries; start this node with an empty data \
         directory, or, if no other node has the data, restore a backup with --reset-origins and \
         use the label that it prints"
    )]
    OldStore {
        path: PathBuf,
        /// The label's tag.
        tag: ResetTag,
    },
    /// The store has a tag, and the label has none.
    #[error(
        "{path} comes from a reset of the origins, but cluster.label is '{label}'; set \
         cluster.label to '{tag}' on every node, so that no node with the old data can join"
    )]
    OldLabel {
        path: PathBuf,
        label: String,
        /// The store's tag.
        tag: ResetTag,
    },
    /// The tag cannot be saved in a new store.
    #[error("cannot write {0}: {1}; free up space or repair the disk")]
    Unwritable(PathBuf, String),
}

/// Checks that a member with this `cluster.label` may use `store`, which holds `records`. An empty store takes
/// the label's tag.
///
/// # Errors
/// If the store and the label belong to different resets.
pub fn admit(store: &Store, records: &[Record], label: &str) -> Result<(), AdmissionError> {
    let path = store.path.clone();
    match (ResetTag::ending(label), ResetTag::stored_in(records)) {
        (None, None) => Ok(()),
        (Some(wanted), Some(stored)) if wanted == stored => Ok(()),
        (Some(tag), _) if records.is_empty() => {
            save(store, &tag).map_err(|error| AdmissionError::Unwritable(path, error.to_string()))
        }
        (Some(tag), _) => Err(AdmissionError::OldStore { path, tag }),
        (None, Some(tag)) => {
            let label = label.to_owned();
            Err(AdmissionError::OldLabel { path, label, tag })
        }
    }
}

fn save(store: &Store, tag: &ResetTag) -> Result<(), redb::Error> {
    let mut pairs = vec![tag.record()];
    match &store.database {
        Some(database) => insert(database, &mut pairs),
        None => insert(&store.reopen()?, &mut pairs),
    }
}
