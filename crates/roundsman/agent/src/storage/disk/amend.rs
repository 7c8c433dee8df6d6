//! Lets the caller of a restore change the backup's items, with a view of the store that they replace.

use std::collections::{BTreeMap, BTreeSet};

use base::Origin;
use health::{ApiItem, ItemId, ItemsAtRest, Record};

/// The items that a restore writes over those of the backup. `None` deletes one.
pub type Amendments = BTreeMap<ItemId, Option<ApiItem>>;

/// The items on both sides of a restore.
#[derive(Debug)]
pub struct RestoredItems {
    pub backup: Vec<(ItemId, ApiItem)>,
    /// The items of the store that the backup replaces. It may be empty, older than the backup, or unrelated.
    pub replaced: Vec<(ItemId, ApiItem)>,
    /// The items of the backup that the replaced store has never received.
    pub unknown: BTreeSet<ItemId>,
}

/// The disk records that apply the result of `amend` to the backup, as writes of the new `origin`.
pub(super) fn records(
    backup: &ItemsAtRest,
    replaced: &ItemsAtRest,
    amend: fn(RestoredItems) -> Amendments,
    origin: Origin,
) -> Vec<Record> {
    let in_backup = backup.items();
    let ids = in_backup.iter().map(|(id, _)| id);
    let unknown = ids.filter(|id| !replaced.has_received(backup, id));
    let items = RestoredItems {
        unknown: unknown.cloned().collect(),
        backup: in_backup,
        replaced: replaced.items(),
    };
    backup.write(origin, &amend(items))
}
