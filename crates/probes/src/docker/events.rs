//! Finds out how a container ended that its daemon has already removed.
//!
//! A container with `--rm`, as in most systemd units, is removed as soon as it exits. Only the
//! daemon's recent events then tell a crash from a stop.

use serde::Deserialize;

use super::api::{Engine, Exit};

/// The statuses after SIGINT, SIGKILL and SIGTERM. Podman often omits the event of a stop under `--rm`.
const STOPPED: [i64; 3] = [130, 137, 143];
/// SIGHUP, SIGUSR1, SIGUSR2 and SIGWINCH, which ask a program to do something other than end.
const RELOAD_SIGNALS: [&str; 4] = ["1", "10", "12", "28"];

/// How a removed container has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    /// It has exited with status 0, or somebody has stopped it.
    Intended,
    Crash(Exit),
}

/// An item of `GET /events`.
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
    /// Somebody has sent it a signal.
    Kill,
    /// Somebody has stopped it.
    Stop,
    #[default]
    #[serde(other)]
    Other,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Actor {
    #[serde(rename = "ID")]
    id: String,
    attributes: Attributes,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Attributes {
    name: String,
    exit_code: String,
    signal: String,
}

impl Event {
    fn is_stop(&self) -> bool {
        let is_reload = RELOAD_SIGNALS.contains(&&*self.actor.attributes.signal);
        self.action == Action::Stop || self.action == Action::Kill && !is_reload
    }
}

/// How the last container called `name` has ended; `None` if the events do not say.
pub(super) fn last_ending(body: &[u8], name: &str, engine: Engine) -> Option<Ending> {
    let events = serde_json::Deserializer::from_slice(body).into_iter();
    let mut events: Vec<Event> = events.map_while(Result::ok).collect();
    // Docker's filter also selects the names that begin with this one.
    events.retain(|event| event.actor.attributes.name == name);
    let death = events.iter().rfind(|event| event.action == Action::Die)?;
    let own = || events.iter().filter(|it| it.actor.id == death.actor.id);
    let exit = Exit {
        status: death.actor.attributes.exit_code.parse().ok()?,
        is_out_of_memory: own().any(|event| event.action == Action::Oom),
    };
    let looks_stopped = engine == Engine::Podman && STOPPED.contains(&exit.status);
    if exit.status == 0 || looks_stopped || own().any(Event::is_stop) {
        return Some(Ending::Intended);
    }
    Some(Ending::Crash(exit))
}
