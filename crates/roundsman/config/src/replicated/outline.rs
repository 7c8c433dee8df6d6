//! The parts of a config that a later version is compared with, as they were written.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use config_reader::{Kind, Node};
use serde_json::Value;

use crate::section_names::{ALERTS, DISCOVER};
use crate::tree::{Tree, to_json};

/// The unexpanded sections that are not lists, and the variables that are not secret.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Outline {
    pub(crate) sections: BTreeMap<&'static str, Tree>,
    /// Sections and the names of their public variables.
    variables: BTreeSet<(&'static str, String)>,
}

impl fmt::Debug for Outline {
    /// The sections may contain literal secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.sections.keys()).finish()
    }
}

impl Outline {
    pub(crate) fn add_section(&mut self, section: &'static str, node: &Node<'_>) {
        if !matches!(&node.kind, Kind::Map(keys) if keys.is_empty()) {
            self.sections.insert(section, Tree::of(node));
        }
    }

    /// Keeps those of a section's variables whose values the API, a backup or the log reveals.
    pub(crate) fn add_variables(&mut self, section: &'static str, all: BTreeSet<(String, String)>) {
        let is_public = |key: &str| match section {
            "targets" | "defaults" | "maintenance" => true,
            "node" | "cluster" | "metrics" | "probe_modules" | "status_page" => true,
            // A password is never expanded in this way.
            "status_pages" => true,
            "api" => key == "listen",
            ALERTS | DISCOVER => key == "name",
            _ => false,
        };
        let public = all.into_iter().filter(|(key, _)| is_public(key));
        self.variables
            .extend(public.map(|(_, name)| (section, name)));
    }

    /// A section as it is written, with its secrets; null if the file lacks it.
    #[must_use]
    pub fn section(&self, name: &str) -> Value {
        let tree = self.sections.get(name);
        tree.map_or(Value::Null, |tree| to_json(tree, &|_| None))
    }

    /// Whether the config uses a variable for a value that is not secret, such as a label.
    #[must_use]
    pub fn is_public(&self, variable: &str) -> bool {
        self.variables.iter().any(|(_, name)| name == variable)
    }

    pub fn variables<'a>(&'a self, sections: &'a [&str]) -> impl Iterator<Item = &'a str> {
        let found = self.variables.iter().filter(|it| sections.contains(&it.0));
        found.map(|(_, name)| &**name)
    }
}
