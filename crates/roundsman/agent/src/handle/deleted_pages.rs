//! Keeps the notices of a deleted status page off a later page with the same name.
//!
//! The pages of a notice are fixed, and it may have others, so it is neither edited nor deleted. Instead, an item
//! with the name of the deleted page lists the IDs of its notices.

use std::collections::BTreeSet;
use std::sync::Arc;

use health::notice::Notice;
use health::{ApiItem, ItemId};
use serde_json::Value;

use super::NodeHandle;
use super::items::ApiItems;

/// The section of those items.
pub const SECTION: &str = "deleted_status_pages";

/// Whether `notice` was posted on an earlier page with this name.
pub fn is_withdrawn(items: &ApiItems, page: &str, notice: &Notice) -> bool {
    let ids = items
        .get(SECTION, page)
        .and_then(|it| it.settings.as_array());
    ids.is_some_and(|ids| ids.iter().any(|id| id.as_str() == Some(&*notice.id)))
}

/// The writes that withdraw the notices of deleted pages, and remove the items whose notices are gone.
pub(crate) fn writes(
    handle: &NodeHandle,
    is_deleted: impl Fn(&str) -> bool,
) -> Vec<(ItemId, Option<Arc<ApiItem>>)> {
    let view = handle.view();
    let items = handle.items();
    let mut deleted = BTreeSet::new();
    for notice in view.notices.iter() {
        let pages = notice.pages().iter().filter(|page| is_deleted(page));
        deleted.extend(pages.filter(|page| !is_withdrawn(&items, page, notice)));
    }
    if deleted.is_empty() {
        return Vec::new();
    }

    let write = |page: &Arc<str>| {
        let own = view.notices.iter().filter(|it| it.pages().contains(page));
        let ids = Vec::from_iter(own.map(|it| Value::from(&*it.id)));
        let item = (!ids.is_empty()).then(|| ApiItem {
            content: Value::from(ids).to_string().into_bytes().into(),
            by: Arc::clone(&handle.identity().name),
            at: handle.clock().wall(),
        });
        let section = SECTION.into();
        let name = Arc::clone(page);
        (ItemId { section, name }, item.map(Arc::new))
    };

    let is_unused = |page: &&Arc<str>| !view.notices.iter().any(|it| it.pages().contains(page));
    let unused = items
        .section(SECTION)
        .map(|(page, _)| page)
        .filter(is_unused);
    unused.chain(deleted).map(write).collect()
}
