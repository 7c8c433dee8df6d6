//! The config items that were created through the API, as the driver publishes them.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use base::Wall;
use config::replicated::{ALERTS, Resolved, STATUS_PAGE, STATUS_PAGES};
use health::section::MAINTENANCE;
use health::{ApiItem, ItemId};
use serde_json::Value;

/// An item, parsed once when it arrives.
#[derive(Debug)]
pub struct StoredItem {
    /// The item's settings without its name, including its secrets.
    pub settings: Value,
    pub by: Arc<str>,
    pub at: Wall,
    /// The parsed item, or why this release cannot use it. `None` unless config files have the section too.
    pub resolved: Option<Result<Resolved, String>>,
}

/// The items of all sections.
#[derive(Clone, Debug, Default)]
pub struct ApiItems(BTreeMap<Arc<str>, Arc<ByName>>);

type ByName = BTreeMap<Arc<str>, Arc<StoredItem>>;

impl ApiItems {
    /// Returns a copy in which one item is replaced or deleted.
    #[must_use]
    pub fn with(&self, id: ItemId, item: Option<&ApiItem>) -> Self {
        let item = item.map(|item| Arc::new(StoredItem::parse(&id, item)));
        let mut all = self.clone();
        let section = Arc::make_mut(all.0.entry(id.section).or_default());
        match item {
            Some(item) => section.insert(id.name, item),
            None => section.remove(&id.name),
        };
        all
    }

    #[must_use]
    pub fn get(&self, section: &str, name: &str) -> Option<&Arc<StoredItem>> {
        self.0.get(section)?.get(name)
    }

    pub fn section(
        &self,
        section: &str,
    ) -> impl DoubleEndedIterator<Item = (&Arc<str>, &Arc<StoredItem>)> + use<'_> {
        self.0.get(section).into_iter().flat_map(|it| it.iter())
    }

    /// The items of one section whose names begin with `prefix`.
    pub fn with_prefix<'a, 'p>(
        &'a self,
        section: &str,
        prefix: &'p str,
    ) -> impl Iterator<Item = (&'a Arc<str>, &'a Arc<StoredItem>)> + use<'a, 'p> {
        let from = (Bound::Included(prefix), Bound::Unbounded);
        let rest = self.0.get(section).map(|it| it.range::<str, _>(from));
        (rest.into_iter().flatten()).take_while(move |(name, _)| name.starts_with(prefix))
    }
}

impl FromIterator<(ItemId, ApiItem)> for ApiItems {
    fn from_iter<I: IntoIterator<Item = (ItemId, ApiItem)>>(items: I) -> Self {
        let mut all = Self::default();
        for (id, item) in items {
            let item = Arc::new(StoredItem::parse(&id, &item));
            Arc::make_mut(all.0.entry(id.section).or_default()).insert(id.name, item);
        }
        all
    }
}

/// The settings in the stored content of an item. Content that is not JSON becomes null.
fn decode(section: &str, content: &[u8]) -> Value {
    let mut settings: Value = serde_json::from_slice(content).unwrap_or_default();
    // 0.5.0 stores `announce: false` as a newline after the JSON. Without this, a private window would be public.
    if section == MAINTENANCE && content.ends_with(b"\n") && settings.is_object() {
        settings["announce"] = false.into();
    }
    settings
}

impl StoredItem {
    fn parse(id: &ItemId, item: &ApiItem) -> Self {
        let settings: Value = if super::changes::is_log(&id.section) {
            String::from_utf8_lossy(&item.content).into()
        } else {
            decode(&id.section, &item.content)
        };
        let parse = || {
            let node = config::items::node_of(&settings);
            config::items::parse(&id.section, &id.name, node).map_err(|errors| {
                Vec::from_iter(errors.iter().map(|error| &*error.message)).join("; ")
            })
        };
        Self {
            resolved: [ALERTS, MAINTENANCE, STATUS_PAGE, STATUS_PAGES]
                .contains(&&*id.section)
                .then(parse),
            settings,
            by: Arc::clone(&item.by),
            at: item.at,
        }
    }
}
