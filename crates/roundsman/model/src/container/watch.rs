//! The memory of a container's target, and the result of each check.

use base::{Duration, Time, Wall, hash64};

use super::health::HealthRecord;
use super::restarts::{Restarter, Restarts};
use super::run::{End, Lookup, Reboot, Run, Stopwatch};
use super::{Container, EndedBy, Ending, Events, Exit, Inspection, Phase, Role};
use crate::{Reason, State, Status, between};

/// The settings of a target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rules {
    /// How long a new container, or a host that boots, may take.
    pub grace: Duration,
    pub presence: Presence,
}

/// Whether a container must exist and run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    /// It must.
    Required,
    /// Its user has said that it may end or be removed.
    Optional,
    /// Nobody has said, so it may end by itself, and its removal is a warning.
    Discovered,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Finding {
    /// The container runs and is healthy, or has done its work.
    Passed,
    /// It still has time, and the target keeps its state.
    Waiting(Wait),
    /// It need not exist, so this is no failure, but it has not returned in time.
    Gone,
    /// No container has the name.
    NotFound,
    /// It has never run.
    NotStarted,
    /// It is paused.
    Paused,
    Restarting,
    Exited(Exit),
    /// Its health check fails.
    Unhealthy,
    /// Its health check has given no verdict within this time.
    Undecided(Duration),
}

/// What a target is waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    /// The host or the daemon has just started.
    Boot,
    /// A new container has not started yet.
    Start,
    /// A new container is restarting.
    Restart,
    /// The health check has no verdict.
    Health,
    /// The container has been removed.
    Return,
}

/// What a check returns to the node besides its result.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// The memory for the next check.
    pub watch: Watch,
    /// The cause of a crash from which the container has recovered without an outage.
    pub crash: Option<Reason>,
}

/// What a target remembers about the containers that have had its name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Watch {
    /// The hash of the daemon's and the container's name; 0 before the first check.
    pub(super) subject: u64,
    pub(super) run: Option<Run>,
    pub(super) restarts: Restarts,
    pub(super) health: HealthRecord,
    /// The time since the daemon's first response after a reboot.
    pub(super) booted: Option<Stopwatch>,
    /// No check has passed since that boot, so another one does not renew the grace period.
    pub(super) awaits_return: bool,
    /// A crash is reported once the container is well again, because it may be the start of an outage.
    pub(super) unreported_crash: Option<Reason>,
    pub(super) is_gone: bool,
    /// The node has restarted, or the daemon has not responded, since the previous result.
    pub(super) is_interrupted: bool,
    /// The last values from [`Self::advance`], which are not stored.
    pub(super) now: Option<Time>,
    pub(super) is_down: bool,
}

impl Watch {
    /// Continues from the status of a target that has no stored watch.
    #[must_use]
    pub fn of_status(status: &Status) -> Self {
        let end = match status.state {
            State::Up => Some(End::Unknown),
            State::Down => Exit::of_reason(status.reason).map(End::Crashed),
            State::Unknown | State::Paused => None,
        };
        let restarts = Restarts {
            is_looping: status.reason == Reason::ContainerRestarting,
            ..Restarts::default()
        };

        Self {
            run: end.map(Run::unidentified),
            restarts,
            is_interrupted: true,
            ..Self::default()
        }
    }

    /// Prepares the watch for a check at `now`. `is_down` is the target's state.
    pub fn advance(&mut self, now: Time, is_down: bool) {
        let step = self.now.map_or(Duration::ZERO, |last| now.since(last));
        for stopwatch in self.stopwatches() {
            stopwatch.advance(step);
        }

        self.now = Some(now);
        self.is_down = is_down;
    }

    /// Forgets the past if the target was edited to check another container.
    pub fn follow(&mut self, daemon: &str, container: &str) {
        let subject = hash64(format!("{daemon}/{container}").as_bytes());
        if ![0, subject].contains(&self.subject) {
            *self = Self::default();
        }
        self.subject = subject;
    }

    /// Notes that the daemon does not respond, so it or its host may be restarting.
    pub const fn interrupt(&mut self) {
        self.is_interrupted = true;
    }

    /// Whether a long-running service was removed, or has exited with status 0 at a reboot, and has not returned.
    #[must_use]
    pub const fn is_gone(&self) -> bool {
        self.is_gone
    }

    /// The events that [`Self::judge`] needs besides `found`, if any.
    #[must_use]
    pub fn lookup(&self, rules: Rules, found: &Inspection) -> Option<Lookup> {
        let run = self.run.as_ref().filter(|run| run.is_over(found))?;

        // During the grace period, a broken replacement may come and go between two checks.
        let container = found.container.as_ref();
        let is_replaced = !container.is_some_and(|container| run.is_of(container));
        let may_have_news = is_replaced && run.was_seen_within(rules.grace);

        let is_needed = run.end.is_none() || self.is_interrupted || may_have_news;
        is_needed.then(|| run.lookup(found))
    }

    /// The result of a check. `events` are those of [`Self::lookup`].
    pub fn judge(&mut self, rules: Rules, found: &Inspection, events: &Events) -> Finding {
        self.resume(found.now);
        self.note_end(found, events);

        let finding = match &found.container {
            Some(container) => {
                self.note_start(rules, container, found.now, events.endings.last());
                self.judge_container(rules, container, found.now)
            }
            None => self.judge_absence(rules),
        };

        match finding {
            Finding::Passed => {
                self.awaits_return = false;
                // A service that has not run again looks like a finished job.
                if self.is_gone { Finding::Gone } else { finding }
            }
            Finding::Waiting(_) | Finding::Gone => finding,
            _ if self.is_booting(rules) => Finding::Waiting(Wait::Boot),
            _ => finding,
        }
    }

    /// The crash to report after a check that has passed. An outage has reported its own cause.
    pub fn take_crash(&mut self, finding: Finding) -> Option<Reason> {
        let is_over = finding == Finding::Passed || self.is_down;
        let crash = self.unreported_crash.take_if(|_| is_over);
        crash.filter(|_| !self.is_down)
    }

    fn stopwatches(&mut self) -> impl Iterator<Item = &mut Stopwatch> {
        let seen = self.run.as_mut().and_then(|run| run.seen.as_mut());
        seen.into_iter().chain(&mut self.booted)
    }

    fn resume(&mut self, now: Wall) {
        if let Some(run) = &mut self.run {
            run.seen.get_or_insert(Stopwatch::start(now));
        }
        for stopwatch in self.stopwatches() {
            stopwatch.resume(now);
        }
    }

    fn is_booting(&self, rules: Rules) -> bool {
        self.booted
            .is_some_and(|booted| booted.is_within(rules.grace))
    }

    /// Whether the container last started or exited within the grace period of the last boot.
    fn has_changed_at_boot(&self, rules: Rules, container: &Container) -> bool {
        let changed = container.last_change();
        self.booted
            .is_some_and(|booted| between(booted.started, changed) < rules.grace)
    }

    /// Notes how the known run has ended, and begins the grace period if that was through a reboot.
    fn note_end(&mut self, found: &Inspection, events: &Events) {
        let was_interrupted = std::mem::take(&mut self.is_interrupted);
        let Some(run) = self.run.as_mut().filter(|run| run.is_over(found)) else {
            return;
        };

        let reboot = run.reboot(found, events, was_interrupted);
        run.learn(found, events, reboot);
        if reboot == Reboot::No {
            return;
        }

        self.restarts.rebooted();
        if !self.is_down && !self.awaits_return {
            self.booted = Some(Stopwatch::start(found.now));
            self.awaits_return = true;
        }
    }

    /// Counts the restarts, notes the crash that has led to the last, and remembers the current run.
    fn note_start(
        &mut self,
        rules: Rules,
        container: &Container,
        now: Wall,
        ending: Option<&Ending>,
    ) {
        let end = self.run.as_ref().and_then(|run| run.end);
        let crash = match self.restarts.observe(container, end, now) {
            Some(Restarter::Policy) => crash_under_policy(container, ending),
            Some(Restarter::Supervisor) if let Some(End::Crashed(exit)) = end => crash_of(exit),
            Some(Restarter::Supervisor) | None => None,
        };

        let is_in_grace = self.is_booting(rules)
            || self.has_changed_at_boot(rules, container)
            || self.is_new(rules, container.last_change());
        if is_in_grace {
            self.restarts.forgive(container, now);
        } else {
            self.unreported_crash = crash.or(self.unreported_crash);
        }

        if container.phase.is_alive() {
            self.is_gone = false;
            self.run = Some(Run::of(container, self.run.as_ref(), now));
        } else if let Some(run) = &mut self.run
            && matches!(run.end, Some(End::Crashed(_)))
            && !run.was_seen_within(rules.grace)
        {
            // Whoever removes or starts the container after this time knows of its crash.
            run.end = Some(End::Stopped);
        }
    }

    fn is_new(&self, rules: Rules, at: Wall) -> bool {
        between(self.restarts.created, at) < rules.grace
    }

    fn judge_container(&mut self, rules: Rules, container: &Container, now: Wall) -> Finding {
        let is_new = self.is_new(rules, now);
        let is_restarting = self.restarts.is_looping || container.phase == Phase::Restarting;

        match container.phase {
            _ if is_restarting && is_new => Finding::Waiting(Wait::Restart),
            // Only a restart after the grace period shows that the boot has failed.
            Phase::Running if is_restarting && self.has_changed_at_boot(rules, container) => {
                Finding::Waiting(Wait::Boot)
            }
            _ if is_restarting => Finding::Restarting,
            Phase::Running => self.health.judge(container, now, rules.grace),
            Phase::Paused => {
                self.health.paused();
                Finding::Paused
            }
            Phase::Created if is_new => Finding::Waiting(Wait::Start),
            Phase::Created => Finding::NotStarted,
            Phase::Exited => self.judge_exit(rules, container),
            Phase::Restarting => Finding::Exited(container.exit),
        }
    }

    /// Decides whether an exited container has done its work. Many servers also exit with status 0 when they are stopped.
    fn judge_exit(&mut self, rules: Rules, container: &Container) -> Finding {
        let failure = Finding::Exited(container.exit);
        let own_run = self.run.as_ref().filter(|run| run.is_of(container));

        match (rules.presence, container.role) {
            (Presence::Required, _) | (_, Role::Service) => failure,
            (_, Role::Shell) => Finding::Passed,
            (_, Role::Other) if container.exit.status != 0 => failure,
            (Presence::Optional, Role::Other) => Finding::Passed,
            (Presence::Discovered, Role::Other) => match own_run.and_then(|run| run.end) {
                Some(End::Stopped) => failure,
                Some(End::AtReboot) if self.is_booting(rules) => Finding::Waiting(Wait::Boot),
                Some(End::AtReboot) => {
                    self.is_gone = true;
                    Finding::Passed
                }
                _ => Finding::Passed,
            },
        }
    }

    fn judge_absence(&mut self, rules: Rules) -> Finding {
        let run = self.run.as_ref();
        if let Some(End::Crashed(exit)) = run.and_then(|run| run.end) {
            return Finding::Exited(exit);
        }

        // Tools such as Watchtower remove several containers before they create the first new one.
        let may_return = run.is_some_and(|run| run.was_seen_within(rules.grace));
        if may_return || self.is_booting(rules) {
            return Finding::Waiting(Wait::Return);
        }

        match rules.presence {
            Presence::Required => return Finding::NotFound,
            Presence::Optional => {}
            Presence::Discovered => {
                self.is_gone |= !self.is_down && run.is_some_and(Run::is_missed);
            }
        }
        Finding::Gone
    }
}

/// The cause of a restart by the container's policy, unless its run has ended normally.
fn crash_under_policy(container: &Container, ending: Option<&Ending>) -> Option<Reason> {
    match ending {
        Some(ending) if matches!(ending.by, EndedBy::Request | EndedBy::Signal) => None,
        Some(ending) => crash_of(ending.exit),
        None if container.phase.is_alive() => Some(Reason::ContainerRestarting),
        None => crash_of(container.exit),
    }
}

/// Some containers do their work, exit with status 0, and rely on their restart for the next round.
fn crash_of(exit: Exit) -> Option<Reason> {
    (exit.status != 0).then(|| exit.reason())
}
