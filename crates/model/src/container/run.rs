//! The last run of a container that a check has seen, and how it has ended.

use base::{Duration, Wall};

use super::{Container, EndedBy, Ending, Exit, Inspection, LONG_RUN, Role};
use crate::alerting::after;
use crate::between;

/// How far back a node looks for the end of a run that it has not seen since its own start.
const DOWNTIME_MAX: Duration = Duration::from_mins(10);
/// A daemon gives its time, and that of its events, in whole seconds.
const RESOLUTION: Duration = Duration::from_secs(1);

/// Measures a grace period on the node's monotonic clock, because a host often corrects its time just after a boot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stopwatch {
    /// The start on the daemon's clock. Only this is stored.
    pub(super) started: Wall,
    /// `None` from the node's start until the daemon's first response.
    pub(super) elapsed: Option<Duration>,
}

impl Stopwatch {
    pub(super) const fn start(now: Wall) -> Self {
        Self {
            started: now,
            elapsed: Some(Duration::ZERO),
        }
    }

    pub(super) fn advance(&mut self, step: Duration) {
        self.elapsed = self.elapsed.map(|elapsed| elapsed + step);
    }

    /// Continues after a restart of the node.
    pub(super) fn resume(&mut self, now: Wall) {
        self.elapsed.get_or_insert(between(self.started, now));
    }

    pub(super) fn is_within(self, period: Duration) -> bool {
        self.elapsed.is_some_and(|elapsed| elapsed < period)
    }
}

/// How a run has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    /// It has done its work.
    Finished,
    /// A command or a shutdown has ended it.
    Stopped,
    Crashed(Exit),
    /// The daemon's events are lost, or a proxy denies them.
    Unknown,
}

/// The events that can tell how a run has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lookup {
    /// The container's name, if a check has seen it.
    pub name: Option<String>,
    /// The earliest time at which the run can have ended.
    pub from: Wall,
    /// The latest such time.
    pub until: Wall,
}

/// A run that a check has seen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Run {
    /// Empty if an older release has seen the run, as is `name`.
    pub(super) id: String,
    pub(super) name: String,
    pub(super) role: Role,
    pub(super) is_extra_replica: bool,
    pub(super) created: Wall,
    pub(super) started: Wall,
    /// The time since it was last seen alive. It changes in every check, so it is stored only once the run has ended.
    pub(super) seen: Option<Stopwatch>,
    /// The end of this run, or of a later one that no check has seen.
    pub(super) end: Option<End>,
    /// The ID of the container whose events have given `end`.
    pub(super) ended_id: String,
}

impl Run {
    pub(super) fn of(container: &Container, now: Wall) -> Self {
        Self {
            id: container.id.clone(),
            name: container.name.clone(),
            role: container.role,
            is_extra_replica: container.is_extra_replica,
            created: container.created,
            started: container.started,
            seen: Some(Stopwatch::start(now)),
            end: None,
            ended_id: String::new(),
        }
    }

    /// A run of which only the target's status is known.
    pub(super) fn unidentified(end: End) -> Self {
        Self {
            id: String::new(),
            name: String::new(),
            role: Role::Other,
            is_extra_replica: false,
            created: Wall(i64::MAX),
            started: Wall::default(),
            seen: None,
            end: Some(end),
            ended_id: String::new(),
        }
    }

    /// Whether this is the current or the last run of `container`.
    pub(super) fn is_of(&self, container: &Container) -> bool {
        self.id.is_empty() || self.id == container.id && self.started == container.started
    }

    pub(super) fn is_over(&self, found: &Inspection) -> bool {
        let container = found.container.as_ref();
        !container.is_some_and(|container| self.is_of(container) && container.phase.is_alive())
    }

    pub(super) fn was_seen_within(&self, period: Duration) -> bool {
        self.seen.is_some_and(|seen| seen.is_within(period))
    }

    pub(super) fn lookup(&self, found: &Inspection) -> Lookup {
        let long_ago = Wall(found.now.0 - DOWNTIME_MAX.as_millis() as i64);
        let seen = self.seen.map_or(long_ago, |seen| seen.started);
        let container = found.container.as_ref();
        let own = container.filter(|container| container.id == self.id);
        let from = own.map_or(seen, |container| container.finished.min(seen));

        // A proxy may omit the daemon's time from its response about a missing container.
        let estimate = self
            .seen
            .and_then(|seen| Some(after(seen.started, seen.elapsed?)));
        let now = estimate.map_or(found.now, |estimate| estimate.max(found.now));

        Lookup {
            name: Some(self.name.clone()).filter(|name| !name.is_empty()),
            from: from.max(self.started),
            until: after(now, RESOLUTION),
        }
    }

    fn end_of(&self, ending: &Ending) -> End {
        match (self.role, ending.by) {
            (Role::Shell, _) => End::Finished,
            (_, EndedBy::Request) => End::Stopped,
            (_, EndedBy::Unknown) => End::Unknown,
            (Role::Other, EndedBy::Itself) if ending.exit.status == 0 => End::Finished,
            (_, EndedBy::Itself) => End::Crashed(ending.exit),
        }
    }

    /// Whether this very run is known to have ended by itself, and so not through a shutdown.
    pub(super) fn has_ended_by_itself(&self, found: &Inspection, endings: &[Ending]) -> bool {
        let is_own = |ending: &&Ending| {
            let latest_start = after(self.started, RESOLUTION);
            ending.started.is_none_or(|start| start <= latest_start)
        };
        let own = endings.first().filter(is_own);
        let container = found.container.as_ref();

        self.end == Some(End::Finished)
            || own.is_some_and(|ending| ending.by == EndedBy::Itself)
            || container.is_some_and(|last| self.is_of(last) && last.exit.lacked_memory())
    }

    /// Notes the latest of `endings`. `is_shutdown` says that the run's end coincides with one of the host.
    pub(super) fn learn(&mut self, endings: &[Ending], is_shutdown: bool) {
        let is_first_report = self.end.is_none();

        // The first report on a container counts, because the daemon drops its oldest events, such as a stop.
        let latest = endings.last().filter(|ending| ending.id != self.ended_id);
        if let Some(ending) = latest {
            self.end = Some(self.end_of(ending));
            self.ended_id.clone_from(&ending.id);
        }

        let end = self.end.get_or_insert(End::Unknown);
        if *end == End::Unknown && is_first_report && is_shutdown {
            *end = End::Stopped;
        }
    }

    /// Whether somebody should hear that the container has been removed. Scaling down removes the extra replicas.
    pub(super) fn is_missed(&self) -> bool {
        let was_service = match self.end {
            Some(End::Stopped) => self.role != Role::Shell,
            Some(End::Unknown) => self.role == Role::Service,
            Some(End::Finished | End::Crashed(_)) | None => false,
        };
        let age = self.seen.map(|seen| between(self.created, seen.started));

        was_service && !self.is_extra_replica && age >= Some(LONG_RUN)
    }
}
