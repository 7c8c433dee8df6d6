//! Decides which targets are public, for the status page, its notices and the badges.

pub mod names;
pub mod notices;
pub mod readable;

use std::sync::Arc;

use agent::handle::NodeHandle;
use agent::handle::deleted_pages::is_withdrawn;
use agent::handle::items::ApiItems;
use base::Wall;
use config::replicated::{Resolved, STATUS_PAGE, STATUS_PAGES};
use config::status_page::{self, DEFAULT, GROUP_LABEL, LABEL, StatusPage};
use health::Row;
use health::alerting::{FLAPS, Warning, flaps};
use health::notice::Notice;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The public name of a target; `None` if `page` does not show it.
pub fn public_name<'a>(page: &'a StatusPage, row: &'a Row) -> Option<&'a str> {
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
pub fn former_name<'a>(page: &StatusPage, row: &'a Row) -> Option<&'a str> {
    (Some(row.own_title()?) == public_name(page, row)).then(|| row.name())
}

/// Whether a target that is up is slow, flapping, or down from some zones. An expiry that lies ahead does
/// not affect visitors.
pub fn is_degraded(handle: &NodeHandle, row: &Row, now: Wall) -> bool {
    let is_noticeable = |it: &Warning| matches!(it, Warning::Slow(..) | Warning::Partial(_));
    let has_warning = |row: &Row| handle.warnings(row.name()).iter().any(is_noticeable);
    has_warning(row)
        || handle.view().zone_rows(row).any(|it| has_warning(it.1))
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
pub struct Listing {
    pub(crate) section: &'static str,
    pub(crate) name: Arc<str>,
    pub(crate) page: Arc<StatusPage>,
    pub(crate) settings: Value,
}

/// The pages from the API that list `target`, if there are any.
pub fn listing(handle: &NodeHandle, target: &str) -> Option<Vec<Listing>> {
    let items = handle.items();
    let mut all = Vec::new();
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
    pub(crate) section: String,
    pub(crate) page: String,
    pub(crate) target: String,
    /// The name under which the page shows it, unless that is its title.
    pub(crate) name: Option<String>,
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

/// The sorted names of the pages that show a notice.
pub fn pages_of(notice: &Notice) -> Vec<&str> {
    match notice.pages() {
        [] => vec![DEFAULT],
        names => names.iter().map(|it| &**it).collect(),
    }
}

/// Whether the current page with this name shows a notice.
pub fn is_on(items: &ApiItems, page: &str, notice: &Notice) -> bool {
    pages_of(notice).contains(&page) && !is_withdrawn(items, page, notice)
}
