//! What a config file says of the whole cluster: its parts, each compared by itself.
//!
//! `defaults` and `targets` are one part, every other section that concerns all nodes is one more,
//! by its name. What a part says stays as it was written, variables unexpanded, so that two nodes
//! with one file agree whatever their environment. Does not know YAML, or which file counts.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::hash64;

use crate::definition::{self, Definition};
use crate::section::Item;

/// The name of the part that `defaults` and `targets` are.
pub(crate) const TARGETS: &str = "targets";

/// A config file, as it was read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct File {
    /// What to check; `None` if there is no `targets`: then the file says nothing of it, while an
    /// empty list takes every target away.
    pub targets: Option<Targets>,
    /// Other sections that concern all nodes, by name.
    pub sections: BTreeMap<Arc<str>, Vec<Item>>,
    /// Why it was read.
    pub cause: Cause,
}

/// The part of a file that says what to check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Targets {
    /// Names are unique.
    pub definitions: Vec<Arc<Definition>>,
    /// The hash of the text as written, variables unexpanded; spaces, comments and the order of
    /// targets make no difference.
    pub written: u64,
}

/// Why a file was read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Cause {
    /// The process starts, or somebody wants changes to take effect.
    #[default]
    Asked,
    /// Somebody wants this file to take effect, changed or not.
    Forced,
    /// The file changed on disk. Like [`Self::Asked`], unless this node's previous file was not in
    /// effect: the node may then be receiving versions that the cluster has already replaced.
    Changed,
    /// The node wanted to see it again: [`crate::Output::ReadFile`].
    Wanted,
}

impl From<Vec<Arc<Definition>>> for File {
    /// A file with these targets alone, written as they are defined.
    fn from(definitions: Vec<Arc<Definition>>) -> Self {
        let hashes = definitions.iter().map(|d| hash64(&definition::encode(d)));
        let written = hashes.fold(1, u64::wrapping_add);
        Self {
            targets: Some(Targets {
                definitions,
                written,
            }),
            ..Self::default()
        }
    }
}
