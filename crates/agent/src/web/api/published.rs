//! Reads the labels that put a target on the public page.

use config::status_page::{self, GROUP_LABEL, LABEL};
use health::Row;

/// The public name of a target; `None` if it is not public.
pub(crate) fn public_name(row: &Row) -> Option<&str> {
    let (_, value) = row.labels().find(|(key, _)| *key == LABEL)?;
    status_page::public_name(row.name(), value)
}

/// The group that a target's label specifies for its service.
pub(crate) fn public_group(row: &Row) -> Option<&str> {
    let (_, value) = row.labels().find(|(key, _)| *key == GROUP_LABEL)?;
    status_page::public_group(value)
}
