//! Finds out how a run of a container ended, when its daemon no longer describes it.
//!
//! A systemd unit removes its container or starts it again as soon as it exits, and so does `--rm`. Only
//! the daemon's recent events then tell a crash from a stop.

use base::Wall;
use serde::Deserialize;

use super::api::{Engine, Exit};

/// The statuses after a clean shutdown, SIGINT, SIGKILL and SIGTERM. They say nothing on Podman, which often
/// omits the event of a stop under `--rm`.
const STOPPED: [i64; 4] = [0, 130, 137, 143];
/// How long a container may still run after the signal that stops it.
const STOP_SECONDS_MAX: i64 = 300;
/// SIGHUP, SIGUSR1, SIGUSR2 and SIGWINCH, which ask a program to do something other than end.
const RELOAD_SIGNALS: [&str; 4] = ["1", "10", "12", "28"];

/// A run that is over. The times are on the daemon's clock.
#[derive(Debug)]
pub(super) struct Disappearance {
    pub(super) name: String,
    /// Whether an exit with status 0 is a failure too.
    pub(super) is_service: bool,
    /// When it was last seen running.
    pub(super) seen: Wall,
    pub(super) missed: Wall,
}

impl Disappearance {
    /// The first and the last second of the events that say how it ended.
    pub(super) const fn period(&self) -> (i64, i64) {
        (
            self.seen.0 / 1_000 - STOP_SECONDS_MAX,
            self.missed.0 / 1_000,
        )
    }
}

/// How a run has ended.
#[derive(Debug)]
pub(super) struct Ending {
    pub(super) id: String,
    /// `None` if it has done its work, or somebody has stopped it.
    pub(super) crash: Option<Exit>,
}

/// An item of `GET /events`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Event {
    action: Action,
    actor: Actor,
    /// In seconds since the epoch.
    #[serde(rename = "time")]
    time: i64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Action {
    /// A run has begun.
    Start,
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

/// How the last run under the name of `gone` has ended; `None` if the events do not say.
pub(super) fn last_ending(body: &[u8], gone: &Disappearance, engine: Engine) -> Option<Ending> {
    let events = serde_json::Deserializer::from_slice(body).into_iter();
    let mut events: Vec<Event> = events.map_while(Result::ok).collect();
    // Docker's filter also selects the names that begin with this one.
    events.retain(|event| event.actor.attributes.name == gone.name);
    let is_death =
        |event: &&Event| event.action == Action::Die && event.time >= gone.seen.0 / 1_000;
    let death = events.iter().rfind(is_death)?;
    let own = Vec::from_iter(events.iter().filter(|it| it.actor.id == death.actor.id));
    // The event of a stop follows that of the death, so a run extends to the next start.
    let mut runs = own.rsplit(|event| event.action == Action::Start);
    let run = runs.find(|run| run.iter().any(is_death))?;

    let exit = Exit {
        status: death.actor.attributes.exit_code.parse().ok()?,
        is_out_of_memory: run.iter().any(|event| event.action == Action::Oom),
    };
    let is_finished = exit.status == 0 && !gone.is_service;
    let is_intended = is_finished || run.iter().any(|event| event.is_stop());
    if !is_intended && engine == Engine::Podman && STOPPED.contains(&exit.status) {
        return None;
    }
    Some(Ending {
        id: death.actor.id.clone(),
        crash: (!is_intended).then_some(exit),
    })
}
