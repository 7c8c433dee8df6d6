//! The wording of a failed check, wherever a target's page shows one.

use health::Reason;

use crate::ui::common::failure::{describe, reword};

/// Describes a failure, with as much of its detail as the reader may see. `None` if there is no reason.
pub(super) fn text(reason: Reason, detail: Option<&str>) -> Option<String> {
    describe(reason, detail)
}

/// Like [`text`], for a reason and a detail that are already joined, as in an incident.
pub(super) fn joined(error: &str) -> String {
    reword(error.lines().next().unwrap_or_default())
}
