//! Decides which targets are public, for the status page, its notices and the badges.

use std::sync::Arc;

use agent::handle::NodeHandle;
use base::Wall;
use config::shared::{Resolved, STATUS_PAGE, STATUS_PAGES};
use config::status_page::{self, GROUP_LABEL, LABEL, StatusPage};
use health::Row;
use health::alerting::{FLAPS, Warning, flaps};
use serde_json::{Value, json};

use super::Problem;
use super::items::store;

/// The public name of a target; `None` if `page` does not show it.
pub(crate) fn public_name<'a>(page: &'a StatusPage, row: &'a Row) -> Option<&'a str> {
    let names = (row.name(), row.title());
    let has = |text: &str| {
        names.0 == text
            || names.1 == text
            || row.group() == Some(text)
            || row.labels().any(|it| it.1 == text)
    };
    page.public_name(names, label(row, LABEL)).or_else(|| {
        let selection = page.selection.as_ref()?;
        (selection.may_select(has) && selection.selects(&row.definition())).then_some(names.1)
    })
}

/// The name of a target that `page` shows under its title. Groups, notices and badges may still use it.
pub(crate) fn former_name<'a>(page: &StatusPage, row: &'a Row) -> Option<&'a str> {
    (Some(row.own_title()?) == public_name(page, row)).then(|| row.name())
}

/// Whether a target that is up is slow, flapping, or down from some zones. An expiry that lies ahead does
/// not affect visitors.
pub(crate) fn is_degraded(handle: &NodeHandle, row: &Row, now: Wall) -> bool {
    let is_noticeable = |it: &Warning| matches!(it, Warning::Slow(..) | Warning::Partial(_));
    let has_warning = |row: &Row| handle.warnings(row.name()).iter().any(is_noticeable);
    has_warning(row)
        || handle
            .view
            .load()
            .zone_rows(row)
            .any(|it| has_warning(it.1))
        || row.transition() as usize >= FLAPS && flaps(&row.status().recent, now).is_some()
}

/// The group that a target's label specifies for its service.
pub(crate) fn public_group(row: &Row) -> Option<&str> {
    status_page::public_group(label(row, GROUP_LABEL)?)
}

fn label<'a>(row: &'a Row, name: &str) -> Option<&'a str> {
    row.labels()
        .find_map(|(key, value)| (key == name).then_some(value))
}

/// A page from the API that lists a target.
pub(crate) struct Listing {
    section: &'static str,
    name: Arc<str>,
    page: Arc<StatusPage>,
    settings: Value,
}

/// The pages from the API that list `target`, if there are any.
pub(crate) fn listing(handle: &NodeHandle, target: &str) -> Option<Vec<Listing>> {
    let (items, mut all) = (handle.items.load(), Vec::new());
    for section in [STATUS_PAGE, STATUS_PAGES] {
        for (name, item) in items.section(section) {
            if let Some(Ok(Resolved::Page(page))) = &item.resolved
                && page.targets.contains_key(target)
            {
                all.push(Listing {
                    section,
                    name: Arc::clone(name),
                    page: Arc::clone(page),
                    settings: item.settings.clone(),
                });
            }
        }
    }
    (!all.is_empty()).then_some(all)
}

/// Drops the entries of a deleted target. They would otherwise publish a later target of that name. If there
/// is an entry, the caller must hold [`super::AppState::editing`].
pub(crate) async fn drop_entries(
    handle: &NodeHandle,
    target: &str,
    by: &str,
) -> Result<(), Problem> {
    for mut it in listing(handle, target).unwrap_or_default() {
        let mut page = Arc::unwrap_or_clone(it.page);
        page.targets.remove(target);
        it.settings["targets"] = page.to_json().get("targets").cloned().unwrap_or(json!([]));
        store(handle, it.section, &it.name, Some((&it.settings, by))).await?;
        tracing::info!(
            target: "roundsman_agent::web::api::published", event = "item_defined",
            section = it.section,
            name = &*it.name,
            by,
            "status page updated for a deleted target"
        );
    }
    Ok(())
}
