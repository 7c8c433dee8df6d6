//! Notes the items of a file whose placeholders for secrets are not set.
//!
//! Such an item yields to the API's item of the same name. The replicated form does not change, because nodes
//! with the same file must agree that it is in effect. The other nodes are told the ids of these items instead.

use std::collections::BTreeSet;

use config_reader::Env;
use config_reader::placeholder::has_unset;
use model::section::{Item, MAINTENANCE};

use super::SharedSections;
use crate::section_names::{ALERTS, STATUS_PAGE, STATUS_PAGES};

/// The sections whose items the API can store too.
const SECTIONS: [&str; 4] = [ALERTS, MAINTENANCE, STATUS_PAGE, STATUS_PAGES];

impl SharedSections {
    /// Notes the items with a placeholder that `env` lacks.
    pub(crate) fn mark_missing_secrets(&mut self, env: Env<'_>) {
        let mut lacking = BTreeSet::new();
        for section in SECTIONS {
            let items = self.items(section).iter();
            let items = items.filter(|item| has_unset(&self.written(section, item, true), env));
            lacking.extend(items.map(Item::id));
        }

        self.lacking_secrets = lacking;
    }

    /// The ids of this file's items that have an unset placeholder.
    #[must_use]
    pub const fn lacking_secrets(&self) -> &BTreeSet<u64> {
        &self.lacking_secrets
    }
}
