//! Refuses the edits that a member with an older release would ignore. `agent::compat` has the features.

use agent::compat::{self, Feature};
use agent::handle::NodeHandle;
use config::status_page::StatusPage;
use serde_json::Value;

use crate::error::Error;
use crate::items::{ItemKind, Section};

/// Fails if a member lacks `feature`. `subject` names its use, such as `this token`.
pub(crate) fn require(handle: &NodeHandle, feature: Feature, subject: &str) -> Result<(), Error> {
    compat::require(&handle.view(), feature, subject).map_err(Error::conflict)
}

/// Fails if a member would ignore the item, or cannot read one of its keys.
pub(crate) fn require_item(
    handle: &NodeHandle,
    section: Section,
    name: &str,
    settings: &Value,
) -> Result<(), Error> {
    require(handle, Feature::Items, &format!("this {}", section.noun))?;
    if section.kind == ItemKind::Sink {
        compat::require_sink(&handle.view(), name, settings).map_err(Error::conflict)?;
    }
    Ok(())
}

/// Fails if a member cannot read a key of a status page.
pub(crate) fn require_page(handle: &NodeHandle, page: &StatusPage) -> Result<(), Error> {
    compat::require_page(&handle.view(), page).map_err(Error::conflict)
}
