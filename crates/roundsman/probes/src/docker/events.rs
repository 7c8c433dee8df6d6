//! Finds out how the runs of a container have ended.
//!
//! A restart policy, a systemd unit or `--rm` starts a container again or removes it as soon as it exits. Only
//! the daemon's recent events then give its exit status, and only they tell a crash from a stop.

use std::collections::BTreeMap;

use base::Wall;
use model::container::{EndedBy, Ending, Exit, Lookup};
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::api::Engine;

/// The statuses after a clean shutdown, SIGINT, SIGKILL and SIGTERM. They say nothing on Podman, which often
/// omits the event of a stop under `--rm`.
const STOPPED: [i64; 4] = [0, 130, 137, 143];
/// Docker keeps its last 256 events. The newest of them may be later than a request's period.
const FULL_BUFFER: usize = 200;
/// How long a container may still run after the signal that stops it.
const STOP_SECONDS_MAX: i64 = 300;
/// SIGHUP, SIGUSR1, SIGUSR2 and SIGWINCH, which ask a program to do something other than end.
const RELOAD_SIGNALS: [&str; 4] = ["1", "10", "12", "28"];

/// The first and the last second of the events that `lookup` needs.
pub(super) const fn period(lookup: &Lookup) -> (i64, i64) {
    let since = lookup.from.0 / 1_000 - STOP_SECONDS_MAX;
    (since, lookup.until.0 / 1_000)
}

/// Whether Docker may have dropped older events, given all that it has.
pub(super) fn fill_the_buffer(body: &[u8]) -> bool {
    let events = serde_json::Deserializer::from_slice(body).into_iter::<IgnoredAny>();
    events.map_while(Result::ok).count() >= FULL_BUFFER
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
    Start,
    Die,
    /// The kernel has killed one of its processes for lack of memory.
    Oom,
    /// Somebody has sent it a signal.
    Kill,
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
    fn is_reload(&self) -> bool {
        RELOAD_SIGNALS.contains(&&*self.actor.attributes.signal)
    }
}

/// The events of one run. The event of a stop follows that of the death, so a run extends to the next start.
#[derive(Default)]
struct Run<'a> {
    started: Option<i64>,
    /// The event of its death, and the position of that event.
    death: Option<(usize, &'a Event)>,
    has_oom_flag: bool,
    was_stopped: bool,
    was_signalled: bool,
}

impl Run<'_> {
    fn ending(&self, engine: Engine) -> Option<Ending> {
        let (_, death) = self.death?;
        let exit = Exit {
            status: death.actor.attributes.exit_code.parse().ok()?,
            has_oom_flag: self.has_oom_flag,
        };
        let by = match engine {
            _ if self.was_stopped => EndedBy::Request,
            _ if self.was_signalled => EndedBy::Signal,
            Engine::Podman if STOPPED.contains(&exit.status) => EndedBy::Unknown,
            Engine::Docker | Engine::Podman => EndedBy::Itself,
        };

        Some(Ending {
            id: death.actor.id.clone(),
            started: self
                .started
                .map(|seconds| Wall(seconds.saturating_mul(1_000))),
            exit,
            by,
        })
    }
}

fn runs_in(events: &[Event]) -> Vec<Run<'_>> {
    let mut earlier = Vec::new();
    let mut current: BTreeMap<&str, Run<'_>> = BTreeMap::new();
    for (position, event) in events.iter().enumerate() {
        let run = current.entry(&event.actor.id).or_default();
        match event.action {
            Action::Start => {
                earlier.push(std::mem::take(run));
                run.started = Some(event.time);
            }
            Action::Die => run.death = Some((position, event)),
            Action::Oom => run.has_oom_flag = true,
            Action::Kill => run.was_signalled |= !event.is_reload(),
            Action::Stop => run.was_stopped = true,
            Action::Other => {}
        }
    }

    earlier.extend(current.into_values());
    earlier
}

/// How the runs under `name` have ended since `from`, oldest first.
pub(super) fn endings(body: &[u8], name: &str, from: Wall, engine: Engine) -> Vec<Ending> {
    let events = serde_json::Deserializer::from_slice(body).into_iter();
    let mut events: Vec<Event> = events.map_while(Result::ok).collect();
    // Docker's filter also selects the names that begin with this one.
    events.retain(|event| event.actor.attributes.name == name);

    let mut runs = runs_in(&events);
    runs.retain(|run| {
        run.death
            .is_some_and(|(_, death)| death.time >= from.0 / 1_000)
    });
    runs.sort_by_key(|run| run.death.map(|(position, _)| position));
    runs.iter().filter_map(|run| run.ending(engine)).collect()
}
