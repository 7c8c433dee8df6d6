//! `run --multiplex`: one child handles all resources, and exchanges JSON lines with this process.
//!
//! A resource is released when the child reports `stopped` with its token, or when the child and all its descendants
//! are dead. The child's guard always has the earliest deadline of all resources, and it gets a resource's deadline
//! before the child gets the resource. The member joins once a child has read its first line. Start reading at [`supervise`].

mod ledger;
mod protocol;
mod suspects;

use std::sync::Arc;
use std::time::Duration;

use rebalanser::{Event, Events, Monitor, Work};
use serde_json::Value;
use tokio::io::AsyncWriteExt;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::time::{Instant, interval, sleep, sleep_until, timeout};
use tracing::{error, info, warn};

use super::guarded::{Guarded, KILL_MARGIN, KILLED, RENEW_INTERVAL, Report, Template};
use super::observe::Counters;
use ledger::Ledger;
use protocol::{Response, Responses};

/// The delay before a restart doubles from the minimum to the maximum.
const MIN_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(5);
/// A child that has run this long resets the backoff.
const STABLE: Duration = Duration::from_secs(30);
/// The time between closing the child's standard input and SIGTERM.
const EXIT_GRACE: Duration = Duration::from_secs(1);
/// The plan of a group with more resources than this may take several writes.
const ONE_WRITE: usize = 50;
/// After a planned restart in such a group, the next child gets its resources once none has been stopped for the
/// first time, so that one plan causes one restart. It waits at most for the second.
const PLAN_SETTLES: [Duration; 2] = [Duration::from_millis(500), Duration::from_secs(5)];
/// At most this many invalid lines are logged per interval. All of them are counted.
const LOGGED_LINES: (u32, Duration) = (10, Duration::from_secs(60));

/// The timeouts of the member.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timeouts {
    pub(crate) ttl: Duration,
    pub(crate) stop: Duration,
    pub(crate) progress: Option<Duration>,
}

/// Keeps one child running. Returns when the member has ended and the child is gone.
pub(crate) async fn supervise(
    template: Template,
    events: Events,
    monitor: Monitor,
    counters: Arc<Counters>,
    timeouts: Timeouts,
) {
    let mut supervisor = Supervisor {
        events: Some(events),
        ledger: Ledger::new(timeouts.progress),
        counters,
        timeouts,
        logged: (0, Instant::now()),
        settling: None,
        longest_start: Duration::ZERO,
    };

    let mut backoff = MIN_BACKOFF;
    while supervisor.events.is_some() {
        let started = Instant::now();
        let exit = match template.start_piped().await {
            Ok((guarded, stream)) => supervisor.run(Child::new(guarded, stream)).await,
            Err(error) => {
                error!(event = "command_start_failed", %error, "cannot start the command");
                Exit::Crashed(Instant::now())
            }
        };
        if started.elapsed() > STABLE {
            backoff = MIN_BACKOFF;
        }

        // The member restarts these resources under new tokens, or moves them if they keep failing.
        let is_planned = matches!(exit, Exit::Announced) && supervisor.ledger.has_stops();
        match exit {
            Exit::Announced => supervisor.ledger.release_after_restart(),
            Exit::Crashed(at) => supervisor.ledger.release_after_crash(at),
        }

        let statistics = monitor.statistics();
        if statistics.leaving {
            supervisor.wait(Duration::MAX).await;
        } else if !is_planned {
            supervisor.wait(backoff).await;
            backoff = (backoff * 2).min(MAX_BACKOFF);
        } else if statistics.resources > ONE_WRITE {
            supervisor.settling = Some(PLAN_SETTLES.map(|wait| Instant::now() + wait));
        }
    }
}

/// How a child has ended.
#[derive(Clone, Copy)]
enum Exit {
    /// It has written `restart`.
    Announced,
    /// It has stopped working at this time.
    Crashed(Instant),
}

struct Supervisor {
    /// `None` once the member has ended.
    events: Option<Events>,
    ledger: Ledger,
    counters: Arc<Counters>,
    timeouts: Timeouts,
    /// How many invalid lines were logged, and since when.
    logged: (u32, Instant),
    /// The two times of [`PLAN_SETTLES`].
    settling: Option<[Instant; 2]>,
    /// The longest that a child has taken to read its first line.
    longest_start: Duration,
}

/// One start of the command.
struct Child {
    guarded: Guarded,
    started: Instant,
    /// `None` once it is closed, which requests the child to exit.
    input: Option<OwnedWriteHalf>,
    /// `None` once the child has closed it.
    output: Option<Responses<OwnedReadHalf>>,
    unwritten: Vec<u8>,
    /// The last time that `unwritten` was empty or became shorter.
    progress: Instant,
    /// When and why the input was closed.
    closed: Option<(Instant, &'static str)>,
    is_terminated: bool,
    /// When it wrote `restart`.
    restarting: Option<Instant>,
}

impl Child {
    fn new(guarded: Guarded, stream: tokio::net::UnixStream) -> Self {
        let (output, input) = stream.into_split();
        Self {
            guarded,
            started: Instant::now(),
            input: Some(input),
            output: Some(Responses::new(output)),
            unwritten: Vec::new(),
            progress: Instant::now(),
            closed: None,
            is_terminated: false,
            restarting: None,
        }
    }

    /// Begins to end the child. It can still report `stopped` until it exits.
    fn close(&mut self, reason: &'static str) {
        self.input = None;
        self.closed.get_or_insert((Instant::now(), reason));
    }
}

/// Awaits an operation on something that may be absent; then it never completes.
async fn if_present<T>(operation: Option<impl Future<Output = T>>) -> T {
    match operation {
        Some(operation) => operation.await,
        None => std::future::pending().await,
    }
}

impl Supervisor {
    /// Collects events while there is no child.
    async fn wait(&mut self, time: Duration) {
        let mut timer = std::pin::pin!(sleep(time));
        let mut ticks = interval(RENEW_INTERVAL);
        while let Some(events) = &mut self.events {
            tokio::select! {
                () = &mut timer => return,
                _ = ticks.tick() => self.ledger.extend_waiting(false),
                event = events.next() => match event {
                    Some(event) => drop(self.ledger.apply(event)),
                    None => self.events = None,
                },
            }
        }
    }

    /// Returns when the child and all its descendants are dead.
    async fn run(&mut self, mut child: Child) -> Exit {
        let mut next_tick = self.tick(&mut child).await;
        let code = loop {
            // A child that is being killed gets nothing new.
            let is_open = child.input.is_some() && !child.guarded.time_left().is_zero();
            if child.unwritten.is_empty() && is_open {
                self.settling
                    .take_if(|[quiet, latest]| *quiet.min(latest) <= Instant::now());
                child.unwritten = self.ledger.next_batch(self.settling.is_none());
                child.progress = Instant::now();
            }

            let input = child.input.as_mut().filter(|_| !child.unwritten.is_empty());
            tokio::select! {
                () = sleep_until(next_tick) => next_tick = self.tick(&mut child).await,
                event = if_present(self.events.as_mut().map(Events::next)) => {
                    self.handle_event(&mut child, event).await;
                }
                written = if_present(input.map(|input| input.write(&child.unwritten))) => match written {
                    Ok(count) => {
                        child.unwritten.drain(..count);
                        child.progress = Instant::now();
                    }
                    Err(_) => child.close("the command closed its standard input"),
                },
                line = if_present(child.output.as_mut().map(Responses::next)) => {
                    self.handle_line(&mut child, line);
                }
                report = child.guarded.next() => match report {
                    Report::Started(pid) => {
                        self.counters.started();
                        info!(event = "command_started", pid, "started");
                    }
                    Report::Read(bytes) => self.record_read(&child, bytes),
                    Report::Exited(code) => break code,
                },
            }
        };

        let is_overdue = child.guarded.time_left().is_zero();
        let ended = child.closed.map_or_else(Instant::now, |(closed, _)| closed);
        // The exit may be noticed before the last lines.
        while let Some(output) = &mut child.output
            && let Ok(line) = timeout(KILL_MARGIN, output.next()).await
        {
            self.handle_line(&mut child, line);
        }

        let exit = child
            .restarting
            .map_or(Exit::Crashed(ended), |_| Exit::Announced);
        self.log_exit(code, is_overdue, exit);
        child.guarded.finish(code).await;
        exit
    }

    fn record_read(&mut self, child: &Child, bytes: u64) {
        let had_greeted = self.ledger.has_greeted();
        self.ledger.record_read(bytes);
        if let Some(events) = &self.events
            && self.ledger.has_greeted() != had_greeted
        {
            events.mark_ready();
            self.longest_start = self.longest_start.max(child.started.elapsed());
        }
    }

    /// Renews the deadline and ends a child that cannot be used. Returns when to do so again.
    async fn tick(&mut self, child: &mut Child) -> Instant {
        let now = Instant::now();
        if !child.unwritten.is_empty() && now > child.progress + self.timeouts.ttl {
            child.close("the command has not read its standard input for a whole TTL");
        }

        self.ledger.admit_suspects(now);
        self.ledger
            .extend_waiting(now > child.started + self.longest_start * 2);

        // A child without resources also needs a deadline, in case this process is killed.
        let most_urgent = self.ledger.most_urgent();
        let mut deadline = most_urgent.map_or(now + self.timeouts.ttl, |work| work.ends_by());
        if let Some(announced) = child.restarting {
            deadline = deadline.min(announced + self.timeouts.stop);
        }
        if let Some((closed, reason)) = child.closed {
            deadline = deadline.min(closed + EXIT_GRACE + self.timeouts.stop);
            if now >= closed + EXIT_GRACE && !std::mem::replace(&mut child.is_terminated, true) {
                warn!(
                    event = "command_terminating",
                    reason, "sending SIGTERM to the command"
                );
                child.guarded.terminate().await;
            }
        }
        child.guarded.set_deadline(deadline).await;

        // Shortly before a deadline, a `stopped` must lift it in time.
        let delay = match child.guarded.time_left() {
            Duration::ZERO => RENEW_INTERVAL,
            left => (left / 4).clamp(Duration::from_millis(5), RENEW_INTERVAL),
        };
        Instant::now() + delay
    }

    async fn handle_event(&mut self, child: &mut Child, event: Option<Event>) {
        let Some(event) = event else {
            self.events = None;
            return child.close(
                "the member has left the group, but the command did not exit after its standard input was closed",
            );
        };
        if let (Event::Stop { .. }, Some([quiet, _])) = (&event, &mut self.settling) {
            *quiet = Instant::now() + PLAN_SETTLES[0];
        }
        if let Some(deadline) = self.ledger.apply(event) {
            child.guarded.limit_deadline(deadline).await;
        }
    }

    fn handle_line(&mut self, child: &mut Child, line: Option<Result<Response, String>>) {
        match line {
            Some(Ok(Response::Progress {
                resource,
                token,
                failed,
            })) => {
                let key = (resource, token);
                self.ledger.record_progress(&key);
                if failed == true {
                    self.ledger.record_unserved(&key);
                }
            }
            Some(Ok(Response::Stopped {
                resource,
                token,
                error,
                completed,
            })) => match self.ledger.take(&resource, token) {
                Some(work) => record_end(&work, error, completed == true),
                None => self.ignore_unheld(&resource, token),
            },
            Some(Ok(Response::Ended {
                resource,
                token,
                error,
                completed,
            })) => match self.ledger.retain(&resource, token) {
                Some(work) if work.is_stopped() => {}
                Some(work) => {
                    record_end(work, error, completed == true);
                    work.retry();
                }
                None => self.ignore_unheld(&resource, token),
            },
            Some(Ok(Response::Hello)) => {}
            Some(Ok(Response::Restart)) => {
                self.ledger.record_restart();
                child.restarting.get_or_insert_with(Instant::now);
            }
            // Its subprocesses may still use the resources, and only the end of the whole command proves otherwise.
            Some(Ok(Response::Died)) => {
                self.ledger.record_died();
                child.close("the process that took the work has died");
            }
            Some(Err(reason)) => self.ignore(&reason),
            None => {
                child.output = None;
                child.close("the command closed its standard output");
            }
        }
    }

    fn ignore_unheld(&mut self, resource: &str, token: u64) {
        self.ignore(&format!(
            "the command does not hold {resource:.1024} under token {token}"
        ));
    }

    fn ignore(&mut self, reason: &str) {
        self.counters.invalid_line();
        let (limit, interval) = LOGGED_LINES;
        if self.logged.1.elapsed() > interval {
            self.logged = (0, Instant::now());
        }
        if self.logged.0 < limit {
            self.logged.0 += 1;
            warn!(
                event = "command_line_ignored",
                reason,
                "ignored a line from the command; it may write only the protocol's messages to standard output"
            );
        }
    }

    fn log_exit(&self, code: Option<u8>, is_overdue: bool, exit: Exit) {
        let resources = self.ledger.len();
        if code == Some(KILLED) && is_overdue {
            self.counters.killed();
            let overdue = self.ledger.most_urgent().filter(|work| work.is_stopped());
            let overdue = overdue.map(|work| work.resource());
            warn!(
                event = "command_killed",
                overdue, resources, "the command missed a deadline and was killed"
            );
        } else if matches!(exit, Exit::Announced) {
            info!(
                event = "command_restarting",
                code, resources, "the command exited to release its resources"
            );
        } else if self.events.is_some() {
            warn!(
                event = "command_failed",
                code, resources, "the command exited and will be restarted"
            );
        } else {
            info!(event = "command_exited", code, "the command exited");
        }
    }
}

/// Records and logs how the child's work has ended.
fn record_end(work: &Work, error: Option<Value>, completed: bool) {
    let resource = work.resource();
    let token = work.token();
    let error = error.map(|error| format!("{:.1024}", error.to_string()));
    if work.is_stopped() {
        info!(
            event = "resource_stopped",
            resource, token, error, "stopped"
        );
    } else if completed {
        // The end of a short job can be noticed before its start.
        work.mark_started();
        work.mark_completed();
        info!(
            event = "resource_completed",
            resource, token, error, "the work completed and will be restarted"
        );
    } else {
        work.mark_failed();
        warn!(
            event = "resource_failed",
            resource, token, error, "the work failed and will be restarted"
        );
    }
}
