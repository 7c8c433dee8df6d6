//! Marks the items of a file whose placeholders for secrets are not set.
//!
//! Such an item yields to the API's item of the same name. A placeholder is withheld like any literal
//! secret, so the other nodes learn of it only from the mark. The mark is white space after the JSON,
//! which releases that do not know it ignore.

use std::sync::Arc;

use config_reader::Env;
use config_reader::placeholder::has_unset;
use model::section::{Item, MAINTENANCE};

use super::{ALERTS, STATUS_PAGE, STATUS_PAGES, SharedSections};
use crate::status_page::StatusPage;

/// The sections whose items the API can store too.
const SECTIONS: [&str; 4] = [ALERTS, MAINTENANCE, STATUS_PAGE, STATUS_PAGES];
const MARK: u8 = b'\n';

/// The content of `item` without the mark.
pub(crate) fn unmarked(item: &Item) -> &[u8] {
    let mut content = &*item.content;
    // The binary form of the default page has no secrets, and may end in any byte.
    while let [b'{', .., MARK] = content {
        content = &content[..content.len() - 1];
    }
    content
}

fn is_marked(item: &Item) -> bool {
    unmarked(item).len() < item.content.len()
}

fn marked(item: &Item) -> Item {
    let mut content = item.content.to_vec();
    content.push(MARK);
    // An older release would serve a page that passes for the binary form without its password.
    if StatusPage::decode(&content).is_ok() {
        content.push(MARK);
    }
    Item {
        name: Arc::clone(&item.name),
        content: content.into(),
    }
}

impl SharedSections {
    /// Marks the items with a placeholder that `env` lacks. Their content must not change afterwards.
    pub(crate) fn mark_missing_secrets(&mut self, env: Env<'_>) {
        for section in SECTIONS {
            let mark = |item: &Item| {
                if has_unset(&self.written(section, item, true), env) {
                    marked(item)
                } else {
                    item.clone()
                }
            };
            let items = Vec::from_iter(self.items(section).iter().map(mark));
            if let Some(known) = self.sections.get_mut(section) {
                *known = items;
            }
        }
    }

    /// Whether a placeholder of the replicated `item` is unset on the node that has published it, or on
    /// this node, if its file has the same item.
    pub fn lacks_secret(&self, section: &str, item: &Item) -> bool {
        let mut own = self.items(section).iter();
        is_marked(item) || own.any(|own| is_marked(own) && *unmarked(own) == *item.content)
    }
}
