//! Counts the restarts of a container, and recognizes a loop, although nearly every check finds it running.
//!
//! The daemon reports only the number of restarts and the last start and end, so the lengths of
//! earlier runs are derived from successive checks.

use std::collections::VecDeque;

use base::{Duration, Wall};

use super::run::End;
use super::{CRASH_WINDOW, Container, Phase};
use crate::between;

/// This many restarts within [`CRASH_WINDOW`] are a loop. A flapping target has the same numbers.
pub(super) const RESTARTS: usize = 3;
/// The shortest run that ends a loop. The daemon's clock is known only to a second.
const STABLE_MIN: Duration = Duration::from_secs(5);
/// If the events do not say how a replaced container ended, it counts as restarted if it ran for less than
/// this. Deployments are further apart.
const REPLACED_RUN_MAX: Duration = Duration::from_mins(1);

/// A run that ended with a restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Restart {
    pub(super) ended: Wall,
    pub(super) lasted: Duration,
}

/// What has started a container again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Restarter {
    Policy,
    /// Something outside the daemon, such as systemd.
    Supervisor,
}

/// What the previous check saw.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Sighting {
    pub(super) id: String,
    pub(super) count: u32,
    /// The start of the current or last run, or the creation of a container that has not run.
    pub(super) started: Wall,
    pub(super) has_run: bool,
    /// The earliest time at which the current or next run can have begun.
    pub(super) began: Wall,
    /// The time of the check. It is not stored, and `began` takes its place after a restart of the node.
    pub(super) at: Wall,
}

impl Sighting {
    fn of(container: &Container, now: Wall) -> Self {
        let started = container.started.max(container.created);
        Self {
            id: container.id.clone(),
            count: container.restart_count,
            started,
            has_run: container.phase != Phase::Created,
            began: started.max(container.finished),
            at: now,
        }
    }
}

/// The last restarts of the containers that have one name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Restarts {
    pub(super) last: Option<Sighting>,
    /// At most [`RESTARTS`], oldest first.
    pub(super) recent: VecDeque<Restart>,
    /// When the container was created, or the first of several that replaced each other in a loop.
    pub(super) created: Wall,
    pub(super) is_looping: bool,
}

impl Restarts {
    /// Ignores the next start, which follows a reboot. A loop continues across it.
    pub(super) fn rebooted(&mut self) {
        self.last = None;
        if !self.is_looping {
            self.recent.clear();
        }
    }

    /// Forgets the restarts that the container needed to get going, once it runs steadily.
    pub(super) fn forgive(&mut self, container: &Container, now: Wall) {
        if container.phase == Phase::Running && !self.is_unstable(container, now) {
            self.recent.clear();
        }
    }

    /// Records the restarts since the previous check. `end` is that of the run which this one follows.
    pub(super) fn observe(
        &mut self,
        container: &Container,
        end: Option<End>,
        now: Wall,
    ) -> Option<Restarter> {
        let restarter = self.count(container, end, now);
        self.is_looping = self.has_loop_begun() && self.is_unstable(container, now);
        restarter
    }

    fn count(&mut self, container: &Container, end: Option<End>, now: Wall) -> Option<Restarter> {
        let sighting = Sighting::of(container, now);
        let started = sighting.started;
        let Some(last) = self.last.replace(sighting) else {
            self.created = container.created;
            return None;
        };

        let is_replaced = last.id != container.id;
        if !is_replaced && last.count < container.restart_count {
            self.count_by_policy(container, &last);
            return Some(Restarter::Policy);
        }

        // A restart policy counts its restart before the new run begins.
        let has_started = container.restart_count == 0 && last.has_run && last.started != started;
        if !is_replaced && !has_started {
            return None;
        }

        // A systemd unit restarts a container by creating another, or by starting it again.
        let lasted = between(last.started, started);
        let is_restart = match end {
            Some(End::Crashed(_)) => true,
            Some(End::Finished | End::Stopped | End::AtReboot) => false,
            Some(End::Unknown) | None => is_replaced && lasted < REPLACED_RUN_MAX,
        };
        if !is_restart {
            self.recent.clear();
            self.created = container.created;
            self.is_looping = false;
            return None;
        }

        let ended = started;
        self.push(Restart { ended, lasted });
        Some(Restarter::Supervisor)
    }

    /// Restarts between two checks are assumed to be evenly spaced.
    fn count_by_policy(&mut self, container: &Container, last: &Sighting) {
        let count = container.restart_count - last.count;
        let spacing = between(last.at, container.finished) / count;

        for later in (0..count.min(RESTARTS as u32)).rev() {
            let ended = Wall(container.finished.0 - (spacing * later).as_millis() as i64);
            let is_first = later + 1 == count;
            let lasted = if is_first {
                between(last.began, ended)
            } else {
                spacing
            };
            self.push(Restart { ended, lasted });
        }
    }

    fn push(&mut self, restart: Restart) {
        if self.recent.len() == RESTARTS {
            self.recent.pop_front();
        }
        self.recent.push_back(restart);
    }

    fn has_loop_begun(&self) -> bool {
        let is_dense = match (self.recent.front(), self.recent.get(RESTARTS - 1)) {
            (Some(first), Some(last)) => between(first.ended, last.ended) <= CRASH_WINDOW,
            _ => false,
        };
        self.is_looping || is_dense
    }

    fn is_unstable(&self, container: &Container, now: Wall) -> bool {
        // The first of three runs ended the stable time, so its length says nothing about the loop.
        let latest = self.recent.iter().rev().take(RESTARTS - 1);
        let longest = latest.map(|restart| restart.lasted * 2).max();
        let stable = longest.unwrap_or(CRASH_WINDOW / 2);

        match container.phase {
            Phase::Running => {
                between(container.started, now) < stable.clamp(STABLE_MIN, CRASH_WINDOW)
            }
            Phase::Restarting => true,
            // Podman has no state for the moment before a restart.
            Phase::Exited | Phase::Created => between(container.finished, now) < STABLE_MIN,
            Phase::Paused => false,
        }
    }
}
