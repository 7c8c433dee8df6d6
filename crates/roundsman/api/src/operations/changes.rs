//! The operations of the change log.

use serde_json::json;

use crate::openapi::Operation;
use crate::{ChangeLog, Restored};

pub fn list_changes() -> Operation {
    let limit = json!({ "type": "integer", "minimum": 1, "maximum": 1000, "default": 100 });
    Operation::read("listChanges", "List who changed what, newest first")
        .query(
            "search",
            "Only changes whose author, or the name or title of whose item, contains this text.",
        )
        .query("after", "The value of 'next' in the previous page.")
        .query_of("limit", "The maximum number of items.", limit)
        .json::<ChangeLog>(200, "One page of changes.")
}

pub fn restore_change() -> Operation {
    Operation::write(
        "restoreChange",
        "Restore an item as it was before a change or its deletion",
    )
    .named("The ID of the change.", "No change has this ID.")
    .json::<Restored>(200, "The item is restored.")
    .error(409, "The version is not stored, or the name is in use.")
    .error(422, "The version is no longer valid.")
}
