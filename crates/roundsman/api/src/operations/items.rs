//! The operations on sinks, maintenance windows and the status page settings.

use crate::openapi::Operation;
use crate::{Item, ItemSettings, Items, Settings, SinkTested};

const READ_ONLY: &str = "The item is defined in a config file.";

fn list(id: &str, summary: &str) -> Operation {
    Operation::read(id, summary).json::<Items>(200, "The items from config files and from the API.")
}

fn get(id: &str, summary: &str) -> Operation {
    Operation::read(id, summary).json::<Item>(200, "The item, without its secrets.")
}

fn put(id: &str, summary: &str) -> Operation {
    Operation::write(id, summary)
        .body::<ItemSettings>()
        .json::<Item>(200, "The item was replaced, and applies to all nodes.")
        .json::<Item>(201, "The item was created, and applies to all nodes.")
        .error(409, READ_ONLY)
        .error(422, "The settings are invalid.")
        .error(507, "There are too many items.")
}

fn delete(id: &str, summary: &str) -> Operation {
    Operation::write(id, summary)
        .empty(204, "The item is deleted.")
        .error(409, READ_ONLY)
}

fn named(operation: Operation) -> Operation {
    operation.named(
        "The item's name, percent-encoded.",
        "There is no such item.",
    )
}

pub fn list_sinks() -> Operation {
    list("listSinks", "List the sinks")
}

pub fn get_sink() -> Operation {
    named(get("getSink", "Get a sink"))
}

pub fn put_sink() -> Operation {
    named(put("putSink", "Create or replace a sink"))
}

pub fn test_sink() -> Operation {
    let operation = Operation::write(
        "testSink",
        "Send a test notification without saving the sink",
    )
    .body::<ItemSettings>()
    .json::<SinkTested>(200, "The service accepted the notification.")
    .error(422, "The settings are invalid.")
    .error(429, "Too many tests are running.")
    .error(502, "Delivery failed.");
    named(operation)
}

pub fn delete_sink() -> Operation {
    named(delete("deleteSink", "Delete a sink"))
}

pub fn list_windows() -> Operation {
    list("listWindows", "List the maintenance windows")
}

pub fn get_window() -> Operation {
    named(get("getWindow", "Get a maintenance window"))
}

pub fn put_window() -> Operation {
    named(put("putWindow", "Create or replace a maintenance window"))
}

pub fn delete_window() -> Operation {
    named(delete("deleteWindow", "Delete a maintenance window"))
}

pub fn list_named_pages() -> Operation {
    list("listNamedPages", "List the named status pages")
}

pub fn get_named_page() -> Operation {
    named(get("getNamedPage", "Get a named status page"))
}

pub fn put_named_page() -> Operation {
    named(put("putNamedPage", "Create or replace a named status page"))
}

pub fn delete_named_page() -> Operation {
    named(delete("deleteNamedPage", "Delete a named status page"))
}

pub fn get_status_page() -> Operation {
    get("getStatusPage", "Get the settings of the status page").error(404, "The defaults apply.")
}

pub fn put_status_page() -> Operation {
    put("putStatusPage", "Replace the settings of the status page")
}

pub fn delete_status_page() -> Operation {
    delete("deleteStatusPage", "Reset the settings of the status page")
        .error(404, "The defaults apply.")
}

pub fn get_settings() -> Operation {
    Operation::read("getSettings", "Get who may read, and the public address")
        .json::<Settings>(200, "The settings in effect on this node.")
}

pub fn put_settings() -> Operation {
    Operation::write("putSettings", "Replace the settings 'read' and 'url'")
        .body::<ItemSettings>()
        .json::<Settings>(200, "The settings apply to all nodes.")
        .error(409, READ_ONLY)
        .error(422, "The settings are invalid.")
}

pub fn delete_settings() -> Operation {
    Operation::write("deleteSettings", "Open reads and clear the public address")
        .empty(
            204,
            "The defaults apply, except for the keys of a config file.",
        )
        .error(404, "Nothing was set through the API.")
}
