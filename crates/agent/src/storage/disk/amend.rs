//! Lets the caller of a restore change the backup's items, with a view of the store that they replace.

use std::collections::{BTreeMap, BTreeSet};

use base::Origin;
use health::{ApiItem, ItemId, ItemsAtRest, Record};

use crate::handle::items::ApiItems;

/// The items that a restore writes over those of the backup. `None` deletes one.
pub type Amendments = BTreeMap<ItemId, Option<ApiItem>>;

/// The items on both sides of a restore.
#[derive(Debug)]
pub struct RestoredItems {
    /// The items of the backup.
    pub backup: ApiItems,
    /// The items of the store that the backup replaces. It may be empty, older than the backup, or unrelated.
    pub replaced: ApiItems,
    /// The items of the backup that the replaced store has never received.
    unknown: BTreeSet<ItemId>,
}

impl RestoredItems {
    /// Whether the replaced store has the backup's version of an item, or has changed or deleted it since.
    #[must_use]
    pub fn is_replaced_current(&self, section: &str, name: &str) -> bool {
        !self.unknown.contains(&ItemId {
            section: section.into(),
            name: name.into(),
        })
    }
}

/// The disk records that apply the result of `amend` to the backup, as writes of the new `origin`.
pub(super) fn records(
    backup: &ItemsAtRest,
    replaced: &ItemsAtRest,
    amend: fn(&RestoredItems) -> Amendments,
    origin: Origin,
) -> Vec<Record> {
    let in_backup = backup.items();
    let ids = in_backup.iter().map(|(id, _)| id);
    let unknown = ids.filter(|id| !replaced.has_received(backup, id));
    let items = RestoredItems {
        unknown: unknown.cloned().collect(),
        backup: in_backup.into_iter().collect(),
        replaced: replaced.items().into_iter().collect(),
    };
    backup.write(origin, &amend(&items))
}
