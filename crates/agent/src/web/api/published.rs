//! Decides which targets are public, for the status page, its notices and the badges.

use config::status_page::{self, GROUP_LABEL, LABEL, StatusPage};
use health::Row;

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
