//! Decides which targets are public, for the status page, its notices and the badges.

use std::sync::Arc;

use config::shared::{Resolved, STATUS_PAGE};
use config::status_page::{self, GROUP_LABEL, LABEL, StatusPage};
use health::Row;

use super::Problem;
use super::items::{PAGE, store};
use crate::handle::NodeHandle;

/// The public name of a target; `None` if it is not public.
pub(crate) fn public_name<'a>(page: &'a StatusPage, row: &'a Row) -> Option<&'a str> {
    page.public_name(row.name(), label(row, LABEL))
}

/// The group that a target's label specifies for its service.
pub(crate) fn public_group(row: &Row) -> Option<&str> {
    status_page::public_group(label(row, GROUP_LABEL)?)
}

fn label<'a>(row: &'a Row, name: &str) -> Option<&'a str> {
    row.labels()
        .find_map(|(key, value)| (key == name).then_some(value))
}

/// The page's settings from the API, if they list `target`.
pub(crate) fn listing(handle: &NodeHandle, target: &str) -> Option<Arc<StatusPage>> {
    match &handle.items.load().get(STATUS_PAGE, PAGE)?.resolved {
        Some(Ok(Resolved::Page(page))) if page.targets.contains_key(target) => {
            Some(Arc::clone(page))
        }
        _ => None,
    }
}

/// Moves the entry of `old` to the name `new`, or drops it. It would otherwise publish a later target of that
/// name. If there is an entry, the caller must hold [`super::AppState::editing`].
pub(crate) async fn move_entry(
    handle: &NodeHandle,
    old: &str,
    new: Option<&str>,
    by: &str,
) -> Result<(), Problem> {
    let Some(mut page) = listing(handle, old).map(Arc::unwrap_or_clone) else {
        return Ok(());
    };
    let name = page.targets.remove(old).flatten();
    if let Some(new) = new {
        // Groups list public names, so a service in one keeps its name.
        let mut grouped = page.groups.iter().flat_map(|it| &it.1);
        let name = name.or_else(|| grouped.find(|it| ***it == *old).cloned());
        page.targets.insert(new.into(), name);
    }
    store(handle, STATUS_PAGE, PAGE, Some((&page.to_json(), by))).await?;
    tracing::info!(
        event = "item_defined",
        section = STATUS_PAGE,
        name = PAGE,
        by,
        "status page updated for a deleted or renamed target"
    );
    Ok(())
}
