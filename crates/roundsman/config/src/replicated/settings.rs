//! The settings of a replicated item as JSON, with or without its secrets.

use std::collections::BTreeMap;

use model::section::Item;
use serde_json::Value;

use super::SharedSections;
use crate::section_names::STATUS_PAGE;
use crate::status_page::{StatusPage, replication};
use crate::tree::{Tree, to_json};

/// The settings of an item of a config file, without its name. Values that may be secrets are hidden.
#[must_use]
pub fn settings_of(section: &str, item: &Item) -> Value {
    if replication::is_binary(section, item) {
        return StatusPage::decode(&item.content)
            .unwrap_or_default()
            .to_json();
    }
    let mut fields: BTreeMap<String, Tree> =
        serde_json::from_slice(&item.content).unwrap_or_default();
    fields.remove("name");
    replication::remove_contents(&mut fields);
    Tree::Map(fields).into_json()
}

impl SharedSections {
    /// The keys of a replicated item, except for its name. A literal secret is `***` unless it is `revealed`
    /// and this file has it. The result must not be displayed or logged.
    #[must_use]
    pub fn written(&self, section: &str, item: &Item, revealed: bool) -> Value {
        if replication::is_binary(section, item) {
            return settings_of(STATUS_PAGE, item);
        }
        let mut fields: BTreeMap<String, Tree> =
            serde_json::from_slice(&item.content).unwrap_or_default();
        fields.remove("name");
        replication::remove_contents(&mut fields);
        // A discovery source carries the `defaults` of its file.
        if let Some(Tree::Map(defaults)) = fields.remove("defaults") {
            for (key, value) in defaults {
                fields.entry(key).or_insert(value);
            }
        }
        let secret = |fingerprint| self.secret(&item.name, fingerprint).filter(|_| revealed);
        to_json(&Tree::Map(fields), &secret)
    }
}
