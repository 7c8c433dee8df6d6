//! Decides which targets are public, for the status page, its notices and the badges.

use std::collections::BTreeSet;
use std::sync::Arc;

use agent::handle::NodeHandle;
use base::Wall;
use config::shared::{Resolved, STATUS_PAGE, STATUS_PAGES};
use config::status_page::{self, GROUP_LABEL, LABEL, StatusPage};
use health::Row;
use health::alerting::{FLAPS, Warning, flaps};
use serde::{Deserialize, Serialize};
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

/// A target's entry on a page from the API.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct Place {
    section: String,
    page: String,
    target: String,
    /// The name under which the page shows it, unless that is its title.
    name: Option<String>,
}

pub(crate) fn places(handle: &NodeHandle, target: &str) -> Vec<Place> {
    let listings = listing(handle, target).into_iter().flatten();
    let place = |it: Listing| Place {
        section: it.section.to_owned(),
        page: it.name.to_string(),
        target: target.to_owned(),
        name: it.page.targets[target].as_deref().map(String::from),
    };
    listings.map(place).collect()
}

/// Puts restored targets back on their pages, and returns a warning for each page where that failed. The caller
/// must hold [`super::AppState::editing`].
pub(crate) async fn restore_places(
    handle: &NodeHandle,
    places: &[&Place],
    by: &str,
) -> Vec<String> {
    let mut warnings = Vec::new();
    for key @ (section, name) in
        BTreeSet::from_iter(places.iter().map(|it| (&it.section, &it.page)))
    {
        let item = handle.items.load().get(section, name).cloned();
        let Some((item, Some(Ok(Resolved::Page(page))))) =
            item.as_ref().map(|it| (it, &it.resolved))
        else {
            warnings.push(format!("the status page '{name}' no longer exists"));
            continue;
        };
        let (mut page, mut settings) = (StatusPage::clone(page), item.settings.clone());
        let own = places.iter().filter(|it| (&it.section, &it.page) == key);
        page.targets
            .extend(own.map(|it| (it.target.as_str().into(), it.name.as_deref().map(Arc::from))));
        settings["targets"] = page.to_json()["targets"].take();
        let parsed = config::items::parse(section, name, config::items::node_of(&settings));
        let error = match parsed {
            Ok(_) => store(handle, section, name, Some((&settings, by)))
                .await
                .err()
                .map(|it| it.detail().to_owned()),
            Err(errors) => errors.into_iter().next().map(|it| it.message),
        };
        warnings
            .extend(error.map(|why| format!("the status page '{name}' was not updated: {why}")));
    }
    warnings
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
