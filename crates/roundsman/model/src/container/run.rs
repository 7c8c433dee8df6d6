//! The last run of a container that a check has seen, and how it has ended.

use base::{Duration, Wall};

use super::{Container, EndedBy, Ending, Events, Exit, Inspection, LONG_RUN, Role};
use crate::alerting::after;
use crate::between;

/// How far back a node looks for the end of a run, which may have come while the node was stopped.
const DOWNTIME_MAX: Duration = Duration::from_mins(10);
/// How long after the start of a run a busy daemon may write the event of that start.
const START_EVENT_DELAY_MAX: Duration = Duration::from_secs(30);
/// A run of this length is taken for that of a service, because even a large backup takes only hours.
const SERVICE_RUN_MIN: Duration = Duration::from_hours(24);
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

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    /// It has done its work.
    Finished,
    /// A command or a shutdown has ended it.
    Stopped,
    /// A long run has ended with a reboot. It was probably a service, but a job may have finished just before.
    AtReboot,
    Crashed(Exit),
    /// The daemon's events are lost, or a proxy denies them.
    Unknown,
}

/// Whether a restart of the host or the daemon has ended a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reboot {
    No,
    /// The run has ended unobserved, and in the way that a shutdown ends it.
    Possible,
    /// The daemon has forgotten the end of the run.
    Certain,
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
    /// Empty if the run was taken from a status, as is `name`.
    pub(super) id: String,
    pub(super) name: String,
    pub(super) role: Role,
    pub(super) is_extra_replica: bool,
    /// When the first known container of this name was created.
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
    pub(super) fn of(container: &Container, previous: Option<&Self>, now: Wall) -> Self {
        let created = previous.map_or(container.created, |run| run.created);
        Self {
            id: container.id.clone(),
            name: container.name.clone(),
            role: container.role,
            is_extra_replica: container.is_extra_replica,
            created: created.min(container.created),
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
        let seen = self.seen.map_or(found.now, |seen| seen.started);
        let long_ago = Wall(seen.0 - DOWNTIME_MAX.as_millis() as i64);
        let container = found.container.as_ref();
        let own = container.filter(|container| container.id == self.id);
        let from = own.map_or(long_ago, |container| container.finished.min(long_ago));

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
            (Role::Other, EndedBy::Itself | EndedBy::Signal) if ending.exit.status == 0 => {
                End::Finished
            }
            (_, EndedBy::Request | EndedBy::Signal) => End::Stopped,
            (_, EndedBy::Unknown) => End::Unknown,
            (_, EndedBy::Itself) => End::Crashed(ending.exit),
        }
    }

    /// The end of this very run, as opposed to a later one.
    fn own_ending<'a>(&self, events: &'a Events) -> Option<&'a Ending> {
        let latest_start = after(self.started, START_EVENT_DELAY_MAX);
        let is_own = |ending: &&Ending| {
            let has_same_start = ending.started.is_none_or(|start| start <= latest_start);
            self.id.is_empty() || ending.id == self.id && has_same_start
        };
        events.endings.iter().rfind(is_own)
    }

    /// Whether a reboot has ended this run. `was_interrupted` says that the node could not watch all the time.
    pub(super) fn reboot(
        &self,
        found: &Inspection,
        events: &Events,
        was_interrupted: bool,
    ) -> Reboot {
        let container = found.container.as_ref();
        let exit = container
            .filter(|last| self.is_of(last))
            .map(|last| last.exit);
        let own = self.own_ending(events);

        let has_ended_by_itself = self.end == Some(End::Finished)
            || own.is_some_and(|ending| ending.by == EndedBy::Itself)
            || exit.is_some_and(Exit::lacked_memory);
        if has_ended_by_itself {
            return Reboot::No;
        }
        if events.are_complete && own.is_none() {
            return Reboot::Certain;
        }

        // A daemon that remembers the stop has not restarted, but whoever stopped the node and the container
        // together may be starting them one after the other.
        let is_awaited = matches!(self.end, None | Some(End::Unknown))
            && !container.is_some_and(|next| next.phase.is_alive());
        let is_plausible =
            exit.is_none_or(Exit::is_like_a_shutdown) && (is_awaited || !events.are_complete);
        if was_interrupted && is_plausible {
            return Reboot::Possible;
        }
        Reboot::No
    }

    /// Notes the latest of the `events`.
    pub(super) fn learn(&mut self, found: &Inspection, events: &Events, reboot: Reboot) {
        let is_first_report = self.end.is_none();

        // A replacement that exists is judged by its own state.
        let successor = found.container.as_ref().filter(|next| next.id != self.id);
        let mut endings = events.endings.iter();
        let latest = endings.rfind(|ending| successor.is_none_or(|next| next.id != ending.id));

        // The first report on a container counts, because the daemon drops its oldest events, such as a stop.
        if let Some(ending) = latest.filter(|ending| ending.id != self.ended_id) {
            self.end = Some(self.end_of(ending));
            self.ended_id.clone_from(&ending.id);
        }

        // A reboot erases the events, so a job that finished just before it looks like a service that it stopped.
        // The length of the run is only a hint, so it can lead to a warning but not to an outage.
        let is_long = self.length(found) >= SERVICE_RUN_MIN;
        let end = self.end.get_or_insert(End::Unknown);
        if *end == End::Unknown && is_first_report && reboot == Reboot::Certain && is_long {
            *end = End::AtReboot;
        }
    }

    /// How long this run has lasted. If the daemon no longer describes it, the result is an estimate.
    fn length(&self, found: &Inspection) -> Duration {
        let own = found.container.as_ref().filter(|last| self.is_of(last));
        let seen = self.seen.map_or(found.now, |seen| seen.started);
        let ended = own.map_or(seen, |container| container.finished);
        between(self.started, ended)
    }

    /// Whether somebody should hear that the container has been removed. Scaling down removes the extra replicas.
    pub(super) fn is_missed(&self) -> bool {
        let was_service = match self.end {
            Some(End::Stopped | End::AtReboot) => self.role != Role::Shell,
            Some(End::Unknown) => self.role == Role::Service,
            Some(End::Finished | End::Crashed(_)) | None => false,
        };
        let age = self.seen.map(|seen| between(self.created, seen.started));

        was_service && !self.is_extra_replica && age >= Some(LONG_RUN)
    }
}
