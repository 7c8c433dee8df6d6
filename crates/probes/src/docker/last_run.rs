//! Remembers the last run of a container, so that its end can be looked up after the daemon has removed
//! the container or started it again.

use std::time::Instant;

use base::{Duration, Wall};

use super::api::{Container, Exit};
use super::container_name;
use super::events::{Disappearance, Ending};

/// How far back a node looks for the end of a container that it has not seen since its own start.
const DOWNTIME_MAX: Duration = Duration::from_mins(10);

/// The last run that a check has seen, and its end.
#[derive(Debug, Default)]
pub(super) struct LastRun {
    run: Option<Run>,
    /// The end of that run or of a later one.
    ending: Option<Ending>,
}

#[derive(Debug)]
struct Run {
    id: String,
    name: String,
    started: Wall,
    is_service: bool,
    /// The daemon's time at `at`.
    seen: Wall,
    at: Instant,
    /// How long before `seen` the run may already have ended.
    uncertainty: Duration,
}

impl LastRun {
    /// The run of a container that is running at `now`. Nobody is alerted about the end of a shell.
    pub(super) fn of(container: &Container, now: Instant) -> Self {
        let name = container_name(&container.name).ok();
        let run = name.filter(|_| !container.is_shell()).map(|name| Run {
            id: container.id.clone(),
            name: name.to_owned(),
            started: container.state.started_at,
            is_service: container.is_service(),
            seen: container.now,
            at: now,
            uncertainty: Duration::ZERO,
        });
        Self { run, ending: None }
    }

    /// A run that was seen only before the node restarted.
    pub(super) fn before_restart(name: &str, now: Instant, wall: Wall) -> Self {
        let run = Run {
            id: String::new(),
            name: name.to_owned(),
            started: Wall::default(),
            is_service: false,
            seen: wall,
            at: now,
            uncertainty: DOWNTIME_MAX,
        };
        Self {
            run: Some(run),
            ending: None,
        }
    }

    /// A run whose crash was found before the node restarted.
    pub(super) const fn crashed(exit: Exit) -> Self {
        let ending = Ending {
            id: String::new(),
            crash: Some(exit),
        };
        Self {
            run: None,
            ending: Some(ending),
        }
    }

    /// The run to look up, unless `found`, which now has its name, still describes it.
    pub(super) fn disappearance(
        &self,
        found: Option<&Container>,
        now: Instant,
    ) -> Option<Disappearance> {
        let run = self.run.as_ref()?;
        if found.is_some_and(|it| it.id == run.id && it.state.started_at == run.started) {
            return None;
        }
        // The daemon's clock is known only to a second.
        let elapsed = now.duration_since(run.at) + Duration::from_secs(1);
        Some(Disappearance {
            name: run.name.clone(),
            is_service: run.is_service,
            seen: Wall(run.seen.0 - run.uncertainty.as_millis() as i64),
            missed: Wall(run.seen.0 + elapsed.as_millis() as i64),
        })
    }

    /// The first report on a container counts, because the daemon drops its oldest events, such as a stop.
    pub(super) fn learn(&mut self, ending: Ending) {
        if self.ending.as_ref().is_none_or(|it| it.id != ending.id) {
            self.ending = Some(ending);
        }
    }

    /// Keeps the ending, and looks for no other.
    pub(super) fn settle(&mut self) {
        self.run = None;
    }

    pub(super) const fn ending(&self) -> Option<&Ending> {
        self.ending.as_ref()
    }
}
