//! Finds out how a container ended that its daemon has already removed.
//!
//! A container with `--rm`, as in most systemd units, is removed as soon as it exits. Only the
//! daemon's recent events then tell a crash from a stop.

use serde::Deserialize;
use serde::de::IgnoredAny;

use super::api::Exit;

/// The statuses after SIGKILL and SIGTERM. Podman has no event for a stop, so these are its only sign.
const STOPPED: [i64; 2] = [137, 143];

/// An item of `GET /events`. Of its attributes, which include the container's labels, only the exit status is read.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Event {
    action: Action,
    actor: Actor,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Action {
    /// The container's process has ended.
    Die,
    /// The kernel has killed one of its processes for lack of memory.
    Oom,
    /// Somebody has stopped it, or sent it a signal.
    #[serde(alias = "kill")]
    Stop,
    #[default]
    #[serde(other)]
    Other,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Actor {
    attributes: Attributes,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Attributes {
    exit_code: String,
    /// Only Podman has it.
    container_exit_code: Option<IgnoredAny>,
}

/// The crash in the events of one container: an exit with a failure that nobody asked for.
pub(super) fn crash_in(body: &[u8]) -> Option<Exit> {
    let events = serde_json::Deserializer::from_slice(body).into_iter();
    let events: Vec<Event> = events.map_while(Result::ok).collect();
    let find = |action: Action| events.iter().find(|event| event.action == action);
    if find(Action::Stop).is_some() {
        return None;
    }
    let attributes = &find(Action::Die)?.actor.attributes;
    let exit = Exit {
        status: attributes.exit_code.parse().ok()?,
        is_out_of_memory: find(Action::Oom).is_some(),
    };
    let is_podman = attributes.container_exit_code.is_some();
    let was_stopped = is_podman && STOPPED.contains(&exit.status) && !exit.is_out_of_memory;
    (exit.status != 0 && !was_stopped).then_some(exit)
}
