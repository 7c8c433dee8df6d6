//! The parameters and responses of each route. The table in `web` gives its method, path and role.

#![expect(
    clippy::must_use_candidate,
    reason = "they are only used as function pointers"
)]

mod changes;
mod import;
mod items;
mod notices;
mod reports;
mod tokens;

use serde_json::{Map, Value, json};

use crate::openapi::Operation;
use crate::*;

pub use changes::*;
pub use import::*;
pub use items::*;
pub use notices::*;
pub use reports::*;
pub use tokens::*;

const TEXT: &str = "text/plain";
const NO_CLUSTER: &str = "The node is not part of a cluster.";
const FROM_FILE: &str = "The target is defined in the config file.";
const FULL: &str = "The node has reached its target limit.";
const INVALID: &str = "The definition or config file is invalid.";
const RUNNING: &str = "The node is loading or running.";
const STALLED: &str = "The node's event loop has stalled.";

fn one_of(values: &[&str]) -> Value {
    json!({ "type": "string", "enum": values })
}

fn flag() -> Value {
    one_of(&["true", "false", "1", "0"])
}

fn repeated() -> Value {
    json!({ "type": "array", "items": { "type": "string" } })
}

/// The parameters and responses that several operations share.
impl Operation {
    fn of_target(self) -> Self {
        self.named(
            "The target's name, percent-encoded; '/' as %2F.",
            "There is no such target.",
        )
    }

    fn of_zone(self) -> Self {
        self.of_target()
            .query(
                "zone",
                "Only the checks from this zone, for a target with from.each.",
            )
            .error(
                404,
                "There is no such target, or it is not checked from this zone.",
            )
    }

    fn of_silence(self) -> Self {
        self.named("The silence's id.", "No silence has this id.")
    }

    fn paged(self) -> Self {
        let limit = json!({ "type": "integer", "minimum": 1, "maximum": 1000, "default": 100 });
        self.query("state", "A comma-separated list of states.")
            .query_of("stale", "Only stale targets, or only fresh ones.", flag())
            .query_of("warning", "Only targets with a warning, or only those without.", flag())
            .query("group", "Only this group.")
            .query_of(
                "label",
                "key=value. May be repeated; all labels must match.",
                repeated(),
            )
            .query(
                "q",
                "Terms that must all occur in the name, address, labels, group or error, in any case. \
                 Supports quotes, kind:, state: and group:.",
            )
            .query_of("limit", "The maximum number of items.", limit)
            .query("cursor", "The 'next' value of the previous page.")
    }

    fn versioned(self) -> Self {
        let text = "Wait until this node has applied this version, taken unchanged from an earlier \
            response. Returns 504 on timeout, and 400 if no node can have issued the version.";
        self.query_of(
            "min_version",
            text,
            json!({ "type": "string", "maxLength": 42 }),
        )
        .query(
            "within",
            "The maximum wait, such as 50ms or 2s. Default: 5s; limit: 60s.",
        )
        .error(
            504,
            "The version did not arrive in time; 'missing' has the details.",
        )
    }

    fn windowed(self) -> Self {
        self.query(
            "over",
            "The window, which ends now: 5m to 365d, such as 24h or 30d. Default: 24h.",
        )
    }

    fn heartbeat(self) -> Self {
        let exit = "The job's exit status; anything but 0 is a failure.";
        let unstored = "The node is stopping or not ready, or the heartbeat counts but could not be \
            stored. Try again.";
        self.of_target()
            .query_of(
                "status",
                "The job's status. Default: up.",
                one_of(&["up", "down"]),
            )
            .query_of("exit", exit, json!({ "type": "integer" }))
            .query("msg", "A message to show with the result.")
            .query_of(
                "ping",
                "The job's duration in milliseconds.",
                json!({ "type": "number" }),
            )
            .query(
                "token",
                "The target's token, for clients that cannot send a header.",
            )
.query("rid", "An ID that pairs the start of a run with its result.")
.query("suffix", "start, fail, log or an exit status. It is usually appended to the path, as in \
                /v1/push/NAME/start or /v1/push/NAME/token=TOKEN/start. The response is then the text OK.")
            .json::<HeartbeatAccepted>(
                200,
                "The heartbeat was accepted and stored on another node too.",
            )
            .unauthorized("The target's token is missing or wrong.")
            .error(409, "The target is not a push target.")
            .error(503, unstored)
    }

    fn selection(self) -> Self {
        self.json::<PauseResult>(200, "The change is stored.")
            .error(404, "No target matches.")
    }

    fn membership(self) -> Self {
        self.json::<Accepted>(202, "The request was accepted.")
            .error(409, NO_CLUSTER)
    }

    fn exporter(self) -> Self {
        self.query("target", "The target to probe.")
            .required()
            .query(
                "module",
                "A module from the file in 'probe_modules'. Default: http_2xx.",
            )
            .query(
                "hostname",
                "The host name to send instead of the target's own.",
            )
            .query(
                "debug",
                "If true, return the probe's log, metrics and module as text.",
            )
            .text(200, "Metrics, whether the probe passed or not.", TEXT)
            .text(400, "The target is missing or the module is unknown.", TEXT)
            .error(404, "'probe_modules' is not configured.")
            .text(
                500,
                "The Prometheus scrape timeout header is not a number.",
                TEXT,
            )
            .text(503, "Too many probes are running.", TEXT)
    }
}

pub fn list_targets() -> Operation {
    Operation::read(
        "listTargets",
        "List targets in name order, with filters and pagination",
    )
    .paged()
    .versioned()
    .json::<TargetList>(200, "One page of targets.")
}

pub fn get_target() -> Operation {
    Operation::read("getTarget", "Get a target")
        .of_target()
        .versioned()
        .json::<Target>(200, "The target.")
}

pub fn put_target() -> Operation {
    let body = "A target definition with the same keys as in the config file: {\"http\": \
        \"https://shop.example/\", \"interval\": \"5s\"}. The key from takes a zone, a list of zones, \
        or {\"each\": [zones] or \"all\", \"down_if\": \"any\", \"majority\" or \"all\"}. \
        Without the key title, the target keeps its title.";
    Operation::write("putTarget", "Create or replace a target")
        .of_target()
        .body::<Map<String, Value>>()
        .with_body("description", body)
        .json::<Written>(200, "The target was replaced.")
        .header("Location", "The path of the target.")
        .json::<Written>(201, "The target was created.")
        .header("Location", "The path of the target.")
        .error(409, FROM_FILE)
        .error(413, "The body is longer than 64 KiB.")
        .error(422, INVALID)
        .error(507, FULL)
}

pub fn delete_target() -> Operation {
    Operation::write(
        "deleteTarget",
        "Delete a target that was created through the API",
    )
    .of_target()
    .empty(204, "The target was deleted.")
    .header(
        "Roundsman-Version",
        "The deletion's version, for min_version.",
    )
    .error(409, FROM_FILE)
    .error(507, FULL)
}

pub fn history() -> Operation {
    let time = json!({ "type": "string", "format": "date-time" });
    Operation::read(
        "getHistory",
        "Get a target's state changes and recent results",
    )
    .of_zone()
    .query_of("since", "Only entries at or after this time.", time)
    .json::<History>(200, "The history.")
}

pub fn explain() -> Operation {
    Operation::write("explainTarget", "Explain a target's state")
        .of_target()
        .json::<Explanation>(200, "The explanation.")
}

pub fn push() -> Operation {
    let body = "The job's output, of any size and type, or the parameters as JSON or a form. The \
        first line is kept, and for a failure also the last lines.";
    Operation::write("push", "Submit a heartbeat")
        .heartbeat()
        .body_as::<String>(TEXT, json!({ "required": false, "description": body }))
}

pub fn push_by_get() -> Operation {
    Operation::write("pushByGet", "Submit a heartbeat with GET").heartbeat()
}

pub fn get_uptime() -> Operation {
    let text = "The target's uptime and response times. Any node can be queried.";
    Operation::read("getUptime", "Get a target's uptime and response times")
        .of_zone()
        .windowed()
        .query_of(
            "periods",
            "Include the individual periods, as in the web UI's chart.",
            flag(),
        )
        .json::<UptimeOfOne>(200, text)
}

pub fn list_uptime() -> Operation {
    let summary = "List the uptime of targets in name order, with filters and pagination";
    Operation::read("listUptime", summary)
        .windowed()
        .paged()
        .json::<UptimeList>(200, "One page of targets with their uptime.")
}

pub fn badge() -> Operation {
    let show = one_of(&["state", "uptime", "latency"]);
    Operation::read(
        "getBadge",
        "Get a badge with a target's state, uptime or response time",
    )
    .description(
        "If the default status page shows the target and has no password, the badge is public even \
         if reads require credentials.",
    )
    .of_target()
    .query_of("show", "The value to show. Default: state.", show)
    .windowed()
    .query("label", "The text on the left. Default: the target's name.")
    .text(200, "The badge.", "image/svg+xml")
}

pub fn list_pauses() -> Operation {
    Operation::read("pauses", "List the pauses that operators have set")
        .json::<Pauses>(200, "The pauses.")
}

pub fn pause() -> Operation {
    Operation::write("pause", "Pause targets on all nodes")
        .body::<PauseRequest>()
        .selection()
        .error(409, "A member runs a release that does not support pauses.")
        .error(507, "There are too many pauses.")
}

pub fn resume() -> Operation {
    Operation::write("resume", "Resume targets on all nodes")
        .body::<Selection>()
        .selection()
        .error(409, "No pause applies, or a pause has too many exceptions.")
}

pub fn summary() -> Operation {
    Operation::read("getSummary", "Count targets by state and group")
        .json::<Summary>(200, "The counts.")
}

pub fn members() -> Operation {
    Operation::read("listMembers", "List the cluster members").json::<Members>(200, "The members.")
}

pub fn forget() -> Operation {
    let text = "The cluster no longer waits for the member. If the node returns, it becomes a member again.";
    Operation::write("forgetMember", "Remove a dead member")
        .description(text)
        .named("The member's name.", "No dead member has this name.")
        .membership()
}

pub fn drain() -> Operation {
    Operation::write("drain", "Hand over all targets to other nodes")
        .description("The node remains a member and takes targets only if no other node can.")
        .membership()
}

pub fn leave() -> Operation {
    Operation::write("leave", "Hand over all targets, leave the cluster and exit")
        .description("The process exits once other nodes check its targets, or after 10 s at most.")
        .membership()
}

pub fn config() -> Operation {
    let summary =
        "List the sinks, windows and discovery sources in effect, and the nodes that can use each";
    Operation::read("config", summary).json::<ConfigItems>(200, "The items, by section and name.")
}

pub fn diff() -> Operation {
    let text = "Nothing is changed. The node does not substitute secret variables or return the \
        content of files.";
    Operation::read("diffConfig", "Compare a config with the running one")
        .description(text)
        .body::<DiffRequest>()
        .json::<ConfigDiff>(
            200,
            "The result of the comparison, also for an invalid config.",
        )
}

pub fn reload() -> Operation {
    let text = "If the new config has any error, the previous one stays in effect. In a cluster, the \
        file's targets take effect on all nodes if they have changed since this node last read the file.";
    let force = json!({ "type": "boolean", "default": false });
    Operation::write("reload", "Reload the config file")
        .description(text)
        .query_of(
            "force",
            "Apply the file to all nodes even if it has not changed.",
            force,
        )
        .json::<Reloaded>(202, "The config was applied.")
        .error(422, INVALID)
}

pub fn alerts() -> Operation {
    Operation::read("alerts", "List sinks, maintenance windows and silences")
        .json::<Alerts>(200, "The alerting status.")
}

pub fn test_alert() -> Operation {
    Operation::write("testAlert", "Send a test notification")
        .named("The sink's name in the config.", "No sink has this name.")
        .json::<Accepted>(200, "The sink accepted the notification.")
        .error(502, "Delivery to the sink failed.")
}

pub fn acknowledge() -> Operation {
    Operation::write("acknowledge", "Acknowledge the alerts of a target")
        .of_target()
        .body::<Acknowledgement>()
        .with_body("required", false)
        .json::<SilenceId>(
            200,
            "No further notifications are sent until the target recovers.",
        )
        .error(409, "The target has no open alert.")
}

pub fn acknowledge_alerts() -> Operation {
    Operation::write("acknowledgeAlerts", "Acknowledge alerts by name or by key")
        .body::<AcknowledgementRequest>()
        .json::<Acknowledged>(200, "The acknowledged alerts.")
        .error(404, "A name is unknown, or no open alert has the key.")
        .error(409, "None of the names has an open alert.")
}

pub fn list_incidents() -> Operation {
    let time = || json!({ "type": "string", "format": "date-time" });
    let limit = json!({ "type": "integer", "minimum": 1, "maximum": 1000, "default": 100 });
    Operation::read(
        "listIncidents",
        "List outages, gaps, lost nodes and zones, and uplink losses, newest first",
    )
    .query(
        "target",
        "Only the outages and gaps of this target, which may have been deleted.",
    )
    .query_of(
        "kind",
        "Only incidents of this kind.",
        json!({ "type": "string", "enum": ["outage", "gap", "node", "zone", "uplink"] }),
    )
    .query_of(
        "since",
        "Only incidents that had not ended before this time.",
        time(),
    )
    .query_of(
        "until",
        "Only incidents that began no later than this time.",
        time(),
    )
    .query("after", "The value of 'next' in the previous page.")
    .query_of("limit", "The maximum number of items.", limit)
    .json::<Incidents>(200, "One page of incidents.")
}

pub fn put_incident_note() -> Operation {
    Operation::write("putIncidentNote", "Set the internal note of an incident")
        .named("The ID of the incident.", "No incident has this ID.")
        .body::<IncidentNoteDraft>()
        .empty(204, "The note is stored.")
        .error(422, "The text is too long.")
}

pub fn put_incident_exclusion() -> Operation {
    Operation::write(
        "putIncidentExclusion",
        "Leave an outage out of all figures of uptime",
    )
    .named("The ID of the incident.", "No incident has this ID.")
    .body::<IncidentExclusionDraft>()
    .empty(204, "The outage no longer counts.")
    .error(409, "The incident is no outage or has not ended.")
    .error(422, "The reason is empty or too long.")
    .error(507, "Too many outages are excluded.")
}

pub fn delete_incident_exclusion() -> Operation {
    Operation::write("deleteIncidentExclusion", "Count an excluded outage again")
        .named("The ID of the incident.", "No incident has this ID.")
        .empty(204, "The outage counts.")
}

pub fn list_silences() -> Operation {
    Operation::read("silences", "List silences (Alertmanager API)")
        .query_of(
            "filter",
            "name=\"value\"; may be given more than once.",
            repeated(),
        )
        .json::<Silences>(
            200,
            "Current silences and those that expired in the last few days.",
        )
}

pub fn post_silence() -> Operation {
    Operation::write("silence", "Create or update a silence")
        .body::<PostedSilence>()
        .json::<SilenceId>(200, "The silence was stored and applies to all nodes.")
        .error(404, "No silence has this id.")
}

pub fn get_silence() -> Operation {
    Operation::read("oneSilence", "Get a silence")
        .of_silence()
        .json::<Silence>(200, "The silence.")
}

pub fn end_silence() -> Operation {
    Operation::write("endSilence", "Expire a silence")
        .of_silence()
        .empty(200, "The silence has expired.")
}

pub fn backup() -> Operation {
    let text = "A consistent snapshot taken after the request arrived. It ends with a checksum, so \
        `roundsman restore` rejects an incomplete download.";
    Operation::read("backup", "Download a backup for `roundsman restore`")
        .description(text)
        .binary(200, "The backup.")
        .error(
            503,
            "The node is busy, stopping or not ready, or its disk is not writable; try again.",
        )
}

pub fn events() -> Operation {
    let text = "By default, the stream starts with new events. With Last-Event-ID or 'after', it \
        resumes after that event. With follow=false and neither of them, it returns all retained \
        events. An id is valid on the node that issued it, even after a restart; a stream also \
        receives an id before its first event. A gap event means that earlier changes are no longer \
        retained. Deleting a target during an outage ends the outage with a change to \
        paused and the reason deleted. A comment every 15 s keeps the connection alive.";
    let header = "The same as 'after'; takes precedence over it.";
    let events = "Events named transition (EventTransition) and gap (EventGap).";
    Operation::read("streamEvents", "Stream state changes as server-sent events")
        .description(text)
        .query(
            "after",
            "The id of the last event that the client received.",
        )
        .query_of(
            "follow",
            "If false, the stream ends after the retained events.",
            flag(),
        )
        .parameter(
            "header",
            "Last-Event-ID",
            header,
            json!({ "type": "string" }),
        )
        .text(200, events, "text/event-stream")
        .error(
            503,
            "Too many streams are open, or the node is not ready; try again.",
        )
}

pub fn metrics() -> Operation {
    Operation::basic("getMetrics", "Get metrics in the Prometheus text format")
        .text(200, "Metrics.", TEXT)
        .error(503, "The node is not ready; try again.")
}

pub fn get_probe() -> Operation {
    let summary = "Probe a target on demand, like the Prometheus blackbox_exporter";
    Operation::basic("getProbe", summary).exporter()
}

pub fn post_probe() -> Operation {
    Operation::basic("postProbe", "The same as GET").exporter()
}

pub fn liveness() -> Operation {
    Operation::basic("getHealth", "Liveness check")
        .text(200, RUNNING, TEXT)
        .error(503, STALLED)
}

pub fn exporter_liveness() -> Operation {
    Operation::basic(
        "getExporterHealth",
        "Liveness check at blackbox_exporter's path",
    )
    .text(200, RUNNING, TEXT)
    .error(503, STALLED)
}

pub fn readiness() -> Operation {
    let summary = "Readiness check: checks have started and the uptime history has been copied";
    Operation::basic("getReadiness", summary)
        .text(200, "The node is ready.", TEXT)
        .error(503, "The node is busy, stopping or not ready; try again.")
}

pub fn openapi() -> Operation {
    Operation::basic("getDescription", "This document")
        .json::<Map<String, Value>>(200, "OpenAPI 3.1.")
}
