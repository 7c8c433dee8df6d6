//! The operations that import and export a setup, and the push URLs of Uptime Kuma.

use serde_json::json;

use crate::openapi::Operation;
use crate::{ImportRequest, ImportResult, KumaResponse};

pub fn import() -> Operation {
    Operation::write("import", "Add many targets, sinks, windows and pages")
        .description("No existing item is changed, except that a target gets the sinks that an earlier import left out. An item that fails does not affect the others. A sink, window or page keeps its 'match' or 'targets'. Without one, or if the User-Agent begins with 'roundsman/', it applies only to the targets that the request adds, if the request has targets.")
        .body::<ImportRequest>()
        .json::<ImportResult>(200, "The outcome for each item.")
.error(409, "A member runs a release whose targets cannot name sinks.")
.error(429, "Another import is running.")
}

pub fn export() -> Operation {
    Operation::read("export", "Export the setup as a config file")
        .description("The comment at the top lists the variables to set, and what is not exported.")
        .query_of(
            "secrets",
            "Write literal secrets instead of variables.",
            json!({ "type": "boolean", "default": false }),
        )
        .text(200, "The config.", "application/yaml")
}

fn kuma_push(id: &str) -> Operation {
    Operation::write(id, "Submit a heartbeat to a push URL of Uptime Kuma")
        .named("The token of a push target.", "")
        .query("status", "Anything but 'up' is a failure. Default: up.")
        .query("msg", "A message to show with the result.")
        .query("ping", "The job's duration in milliseconds.")
        .json::<KumaResponse>(200, "The heartbeat was accepted.")
        .json::<KumaResponse>(404, "No push target, or more than one, has this token.")
}

pub fn kuma_push_by_get() -> Operation {
    kuma_push("kumaPushByGet")
}

pub fn kuma_push_by_post() -> Operation {
    kuma_push("kumaPushByPost")
}

pub fn kuma_push_by_put() -> Operation {
    kuma_push("kumaPushByPut")
}

pub fn kuma_push_by_patch() -> Operation {
    kuma_push("kumaPushByPatch")
}
