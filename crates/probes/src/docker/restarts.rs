//! Recognizes a container that keeps restarting, although nearly every check finds it running.
//!
//! The daemon reports only the number of restarts and the last start and end, so the lengths of
//! earlier runs are derived from successive checks.

use std::collections::VecDeque;

use base::{Duration, Wall};
use model::between;

use super::api::{Container, Status};

/// This many restarts within [`WINDOW`] are a loop. A flapping target has the same numbers.
const RESTARTS: usize = 3;
const WINDOW: Duration = Duration::from_mins(10);
/// The shortest run that ends a loop. The daemon's clock is known only to a second.
const STABLE_MIN: Duration = Duration::from_secs(5);
/// A replaced container counts as restarted if it crashed, or ran for less than this. Deployments are further apart.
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
    /// Records the restarts since the previous check. `follows_crash` says that the previous container
    /// with this name was removed after a crash.
    pub(super) fn observe(&mut self, container: &Container, follows_crash: bool) {
        let state = &container.state;
        let last = self.last.replace(Observation {
            id: container.id.clone(),
            count: container.restart_count,
            began: state
                .started_at
                .max(state.finished_at)
                .max(container.created),
            at: container.now,
        });
        match last {
            Some(last) if last.id != container.id => {
                self.observe_replacement(container, &last, follows_crash);
            }
            Some(last) if last.count <= container.restart_count => {
                self.observe_restarts(container, &last)
            }
            Some(_) | None => self.reset(container),
        }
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

    /// A systemd unit restarts a container by creating another.
    fn observe_replacement(&mut self, container: &Container, last: &Observation, is_crash: bool) {
        let ended = container.created;
        match between(last.began, ended) {
            lasted if is_crash || lasted < REPLACED_RUN_MAX => self.push(Run { ended, lasted }),
            _ => self.reset(container),
        }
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
