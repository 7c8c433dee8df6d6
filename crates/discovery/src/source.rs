//! The sources of target lists.

pub mod dns;
pub mod file;
pub mod http;

use std::collections::BTreeSet;

use crate::config::Found;

pub fn env(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

/// What a list has now.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listing {
    pub found: BTreeSet<Found>,
    /// Not all of it could be read, and what the rest had is not known: nothing may be taken away.
    pub is_partial: bool,
}

/// What came of looking at a list.
#[derive(Debug)]
pub struct Look {
    /// `None`: as before.
    pub listing: Option<Listing>,
    /// What is wrong with it.
    pub trouble: Option<String>,
}
