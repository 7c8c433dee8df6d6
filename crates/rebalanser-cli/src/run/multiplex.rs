//! `run --multiplex`: one child handles all resources, and exchanges JSON lines with this process.
//!
//! A resource is released when the child reports `stopped` with its token, or when the child and all its descendants
//! are dead. The child's guard always has the earliest deadline of all resources, and it gets a resource's deadline
//! before the child gets the resource. Start reading at [`supervise`].

mod ledger;
mod protocol;
mod suspects;

use std::sync::Arc;
use std::time::Duration;

use rebalanser::Events;
use serde_json::Value;
use tokio::io::AsyncWriteExt;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::time::{Instant, interval, sleep, sleep_until};
use tracing::{error, info, warn};

use super::guarded::{Guarded, KILLED, RENEW_INTERVAL, Report, Template};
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
    counters: Arc<Counters>,
    timeouts: Timeouts,
) {
    let mut supervisor = Supervisor {
        events: Some(events),
        ledger: Ledger::new(timeouts.progress),
        counters,
        timeouts,
        logged: (0, Instant::now()),
    };

    let mut backoff = MIN_BACKOFF;
    while supervisor.events.is_some() {
        let started = Instant::now();
        let crashed = match template.start_piped().await {
            Ok((guarded, stream)) => supervisor.run(Child::new(guarded, stream)).await,
            Err(error) => {
                error!(target: "rebalanser::multiplex", event = "command_start_failed", %error, "cannot start the command");
                Instant::now()
            }
        };
        // The member restarts these resources under new tokens, or moves them if they keep failing.
        supervisor.ledger.release_after_crash(crashed);

        if started.elapsed() > STABLE {
            backoff = MIN_BACKOFF;
        }
        supervisor.wait(backoff).await;
        backoff = (backoff * 2).min(MAX_BACKOFF);
    }
}

struct Supervisor {
    /// `None` once the member has ended.
    events: Option<Events>,
    ledger: Ledger,
    counters: Arc<Counters>,
    timeouts: Timeouts,
    /// How many invalid lines were logged, and since when.
    logged: (u32, Instant),
}

/// One start of the command.
struct Child {
    guarded: Guarded,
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
}

impl Child {
    fn new(guarded: Guarded, stream: tokio::net::UnixStream) -> Self {
        let (output, input) = stream.into_split();
        Self {
            guarded,
            input: Some(input),
            output: Some(Responses::new(output)),
            unwritten: Vec::new(),
            progress: Instant::now(),
            closed: None,
            is_terminated: false,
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
                _ = ticks.tick() => self.ledger.extend_waiting(),
                event = events.next() => match event {
                    Some(event) => drop(self.ledger.apply(event)),
                    None => self.events = None,
                },
            }
        }
    }

    /// Returns when the child and all its descendants are dead, with the time at which it stopped working.
    async fn run(&mut self, mut child: Child) -> Instant {
        let mut next_tick = self.tick(&mut child).await;
        let code = loop {
            // A child that is being killed gets nothing new.
            let is_open = child.input.is_some() && !child.guarded.time_left().is_zero();
            if child.unwritten.is_empty() && is_open {
                child.unwritten = self.ledger.next_batch();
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
                        info!(target: "rebalanser::multiplex", event = "command_started", pid, "started");
                    }
                    Report::Read(bytes) => self.ledger.record_read(bytes),
                    Report::Exited(code) => break code,
                },
            }
        };

        self.log_exit(code, child.guarded.time_left().is_zero());
        let ended = child.closed.map_or_else(Instant::now, |(closed, _)| closed);
        child.guarded.finish(code).await;
        ended
    }

    /// Renews the deadline and ends a child that cannot be used. Returns when to do so again.
    async fn tick(&mut self, child: &mut Child) -> Instant {
        let now = Instant::now();
        if !child.unwritten.is_empty() && now > child.progress + self.timeouts.ttl {
            child.close("the command has not read its standard input for a whole TTL");
        }

        self.ledger.admit_suspects(now);
        self.ledger.extend_waiting();

        // A child without resources also needs a deadline, in case this process is killed.
        let most_urgent = self.ledger.most_urgent();
        let mut deadline = most_urgent.map_or(now + self.timeouts.ttl, |work| work.ends_by());
        if let Some((closed, reason)) = child.closed {
            deadline = deadline.min(closed + EXIT_GRACE + self.timeouts.stop);
            if now >= closed + EXIT_GRACE && !std::mem::replace(&mut child.is_terminated, true) {
                warn!(
                    target: "rebalanser::multiplex", event = "command_terminating",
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

    async fn handle_event(&mut self, child: &mut Child, event: Option<rebalanser::Event>) {
        let Some(event) = event else {
            self.events = None;
            return child.close(
                "the member has left the group, but the command did not exit after its standard input was closed",
            );
        };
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
            })) => self.release(&resource, token, error, completed == true),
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

    fn release(&mut self, resource: &str, token: u64, error: Option<Value>, completed: bool) {
        let Some(work) = self.ledger.take(resource, token) else {
            let reason = format!("the command does not hold {resource:.1024} under token {token}");
            return self.ignore(&reason);
        };

        let error = error.map(|error| format!("{:.1024}", error.to_string()));
        if work.is_stopped() {
            info!(
                target: "rebalanser::multiplex", event = "resource_stopped",
                resource, token, error, "stopped"
            );
        } else if completed {
            // The end of a short job can be noticed before its start.
            work.mark_started();
            work.mark_completed();
            info!(
                target: "rebalanser::multiplex", event = "resource_completed",
                resource, token, error, "the work completed and will be restarted"
            );
        } else {
            work.mark_failed();
            warn!(
                target: "rebalanser::multiplex", event = "resource_failed",
                resource, token, error, "the work failed and will be restarted"
            );
        }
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
                target: "rebalanser::multiplex", event = "command_line_ignored",
                reason,
                "ignored a line from the command; it may write only `stopped` and `progress` \
                     messages to standard output"
            );
        }
    }

    fn log_exit(&self, code: Option<u8>, is_overdue: bool) {
        let resources = self.ledger.len();
        if code == Some(KILLED) && is_overdue {
            self.counters.killed();
            let overdue = self.ledger.most_urgent().filter(|work| work.is_stopped());
            let overdue = overdue.map(|work| work.resource());
            warn!(
                target: "rebalanser::multiplex", event = "command_killed",
                overdue, resources, "the command missed a deadline and was killed"
            );
        } else if self.events.is_some() {
            warn!(
                target: "rebalanser::multiplex", event = "command_failed",
                code, resources, "the command exited and will be restarted"
            );
        } else {
            info!(target: "rebalanser::multiplex", event = "command_exited", code, "the command exited");
        }
    }
}
