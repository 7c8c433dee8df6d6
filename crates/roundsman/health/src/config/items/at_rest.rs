//! Reads and writes the items on the disk of a stopped node, or in a backup.

use std::collections::BTreeSet;

use base::{NodeId, Origin};
use store::Store;

use super::{ApiItem, ItemId, in_effect, item_id, item_key};
use crate::cluster::{Key, Record};

/// The items of a store that is not running, and the writes that it has seen.
#[derive(Debug)]
pub struct ItemsAtRest(Store);

impl ItemsAtRest {
    /// The part of a disk record that [`Self::new`] needs, if any. Like a boot, it skips an invalid record.
    #[must_use]
    pub fn select(record: &Record) -> Option<ItemRecord> {
        let Key::Store(key) = &record.key else {
            return None;
        };
        let record = store::Record {
            key: key.clone(),
            content: Some(record.value.clone()),
        };
        let is_needed = match record.entry() {
            Some((key, _)) => item_id(&key).is_some(),
            None => record.check().is_ok(),
        };
        is_needed.then_some(ItemRecord(record))
    }

    #[must_use]
    pub fn new(records: impl IntoIterator<Item = ItemRecord>) -> Self {
        let records = records.into_iter().map(|it| it.0).collect();
        let config = store::Config::lan(NodeId(1), Origin(1), 0);
        Self(Store::new(config, records).expect("every record was checked"))
    }

    #[must_use]
    pub fn items(&self) -> Vec<(ItemId, ApiItem)> {
        let ids = BTreeSet::from_iter(self.0.iter().filter_map(|(key, _)| item_id(&key)));
        let with_item = |id| in_effect(&self.0, &id).map(|item| (id, item));
        ids.into_iter().filter_map(with_item).collect()
    }

    /// Whether this store has received the item `id` as `other` holds it. If so, whatever it holds instead is a
    /// later change or deletion.
    #[must_use]
    pub fn has_received(&self, other: &Self, id: &ItemId) -> bool {
        let has_seen = |version| self.0.is_satisfied(version);
        let held = other.0.entries(&item_key(id));
        let mut values = held.iter().filter(|it| it.value.is_some());
        values.all(|it| {
            has_seen(it.version) || it.copy_of.is_some_and(|(original, _)| has_seen(original))
        })
    }

    /// The disk records to add, so that the new `origin` has written these items. `None` deletes one.
    #[must_use]
    pub fn write<'a>(
        &self,
        origin: Origin,
        items: impl IntoIterator<Item = (&'a ItemId, &'a Option<ApiItem>)>,
    ) -> Vec<Record> {
        let writes = items
            .into_iter()
            .map(|(id, item)| (item_key(id), item.as_ref().map(ApiItem::encode)));
        let records = self.0.appended(origin, &Vec::from_iter(writes));
        let on_disk = |record: store::Record| {
            let key = Key::Store(record.key);
            record.content.map(|value| Record { key, value })
        };
        records.into_iter().filter_map(on_disk).collect()
    }
}

/// A valid disk record that holds an item, or the state of an origin.
#[derive(Debug)]
pub struct ItemRecord(store::Record);
