//! Notes the items of a file whose placeholders for secrets are not set.
//!
//! Such an item yields to the API's item of the same name. That is decided on each node that has the file. The
//! replicated form does not change, because nodes with the same file must agree that it is in effect.

use config_reader::Env;
use config_reader::placeholder::has_unset;
use model::section::{Item, MAINTENANCE};

use super::{ALERTS, STATUS_PAGE, STATUS_PAGES, SharedSections};

/// The sections whose items the API can store too.
const SECTIONS: [&str; 4] = [ALERTS, MAINTENANCE, STATUS_PAGE, STATUS_PAGES];

impl SharedSections {
    /// Notes the items with a placeholder that `env` lacks.
    pub(crate) fn mark_missing_secrets(&mut self, env: Env<'_>) {
        let mut lacking = Vec::new();
        for section in SECTIONS {
            let items = self.items(section).iter();
            let items = items.filter(|item| has_unset(&self.written(section, item, true), env));
            lacking.extend(items.map(|item| (section, item.clone())));
        }

        self.lacking_secrets = lacking;
    }

    /// Whether this file has the replicated `item` too, and one of its placeholders is unset.
    #[must_use]
    pub fn lacks_secret(&self, section: &str, item: &Item) -> bool {
        let mut lacking = self.lacking_secrets.iter();
        lacking.any(|(own_section, own)| *own_section == section && own == item)
    }
}
