//! Recognizes a container that keeps restarting, although nearly every check finds it running.
//!
//! The daemon reports only the number of restarts and the last start and end, so the lengths of
//! earlier runs are derived from successive checks.

use std::collections::VecDeque;

use base::{Duration, Wall};
use model::between;

use super::api::{Container, Status};
use super::events::Ending;

/// This many restarts within [`WINDOW`] are a loop. A flapping target has the same numbers.
const RESTARTS: usize = 3;
const WINDOW: Duration = Duration::from_mins(10);
/// The shortest run that ends a loop. The daemon's clock is known only to a second.
const STABLE_MIN: Duration = Duration::from_secs(5);
/// If the events do not say how a replaced container ended, it counts as restarted if it ran for less than
/// this. Deployments are further apart.
const REPLACED_RUN_MAX: Duration = Duration::from_mins(1);

/// A run that ended with a restart.
#[derive(Clone, Copy, Debug)]
struct Run {
    ended: Wall,
    lasted: Duration,
}

/// What the previous check saw.
#[derive(Debug)]
struct Observation {
    id: String,
    count: u32,
    /// The start of the current or last run, or the creation of a container that has not run.
    started: Wall,
    has_run: bool,
    /// The earliest time at which the current or next run can have begun.
    began: Wall,
    at: Wall,
}

/// The last restarts of one container.
#[derive(Debug, Default)]
pub(super) struct Restarts {
    last: Option<Observation>,
    /// At most [`RESTARTS`] runs, oldest first.
    runs: VecDeque<Run>,
    /// When the container was created, or the first of several that replaced each other in a loop.
    created: Wall,
}

impl Restarts {
    /// Records the restarts since the previous check. `ending` is that of the run which this one follows.
    pub(super) fn observe(&mut self, container: &Container, ending: Option<&Ending>) {
        let state = &container.state;
        let started = state.started_at.max(container.created);
        let last = self.last.replace(Observation {
            id: container.id.clone(),
            count: container.restart_count,
            started,
            has_run: state.status != Status::Created,
            began: started.max(state.finished_at),
            at: container.now,
        });
        let Some(last) = last else {
            return self.reset(container);
        };
        let is_replaced = last.id != container.id;
        if !is_replaced && last.count < container.restart_count {
            return self.observe_restarts(container, &last);
        }
        // A restart policy counts its restart before the new run begins.
        let is_by_hand = container.restart_count == 0 && last.has_run && last.started != started;
        if !is_replaced && !is_by_hand {
            return;
        }
        // A systemd unit restarts a container by creating another, or by starting it again.
        let lasted = between(last.started, started);
        let is_restart = match ending {
            Some(ending) => ending.crash.is_some(),
            None => is_replaced && lasted < REPLACED_RUN_MAX,
        };
        if !is_restart {
            return self.reset(container);
        }
        self.push(Run {
            ended: started,
            lasted,
        });
    }

    /// When the grace period of a new container began.
    pub(super) const fn created(&self) -> Wall {
        self.created
    }

    fn reset(&mut self, container: &Container) {
        self.runs.clear();
        self.created = container.created;
    }

    fn push(&mut self, run: Run) {
        if self.runs.len() == RESTARTS {
            self.runs.pop_front();
        }
        self.runs.push_back(run);
    }

    fn observe_restarts(&mut self, container: &Container, last: &Observation) {
        let state = &container.state;
        let count = container.restart_count - last.count;
        // Restarts between two checks are assumed to be evenly spaced.
        let spacing = between(last.at, state.finished_at) / count.max(1);
        for later in (0..count.min(RESTARTS as u32)).rev() {
            let ended = state.finished_at.0 - (spacing * later).as_millis() as i64;
            let ended = Wall(ended);
            let lasted = match later + 1 == count {
                true => between(last.began, ended),
                false => spacing,
            };
            self.push(Run { ended, lasted });
        }
    }

    /// Whether the container is in a loop. `was_looping` continues one that began before this node
    /// restarted, so that the restart sends no recovery.
    pub(super) fn is_looping(&self, container: &Container, was_looping: bool) -> bool {
        let has_begun = match (self.runs.front(), self.runs.back()) {
            (Some(first), Some(last)) if self.runs.len() == RESTARTS => {
                between(first.ended, last.ended) <= WINDOW
            }
            _ => was_looping && (container.restart_count > 0 || !self.runs.is_empty()),
        };
        // The first of three runs ended the stable time, so its length says nothing about the loop.
        let recent = self.runs.iter().rev().take(RESTARTS - 1);
        let longest = recent.map(|run| run.lasted * 2).max();
        let stable = longest.unwrap_or(WINDOW / 2).clamp(STABLE_MIN, WINDOW);
        let is_unstable = match container.state.status {
            Status::Running => container.age() < stable,
            Status::Restarting => true,
            // Podman has no state for the moment before a restart.
            Status::Exited | Status::Created => {
                between(container.state.finished_at, container.now) < STABLE_MIN
            }
            Status::Paused => false,
        };
        has_begun && is_unstable
    }
}
