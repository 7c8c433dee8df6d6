//! Warnings about settings that are valid but have no effect.
//!
//! Released versions accept these settings, so they cannot be errors.

use std::collections::BTreeMap;

/// The maximum number of names that a warning lists.
pub const LISTED_MAX: usize = 10;

/// Each message, with the first names that it applies to and their total number.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Warnings(BTreeMap<&'static str, (Vec<String>, usize)>);

impl Warnings {
    /// Records that `message`, which a colon and the names will follow, applies to `name`.
    pub fn add(&mut self, message: &'static str, name: &str) {
        let (names, count) = self.0.entry(message).or_default();
        if names.last().is_some_and(|last| last == name) {
            return;
        }
        *count += 1;
        if names.len() < LISTED_MAX {
            names.push(name.to_owned());
        }
    }

    /// One line per message.
    pub fn lines(&self) -> impl Iterator<Item = String> {
        self.0.iter().map(|(message, (names, count))| {
            let listed = names.join(", ");
            match count - names.len() {
                0 => format!("{message}: {listed}"),
                more => format!("{message}: {listed} and {more} more"),
            }
        })
    }
}
