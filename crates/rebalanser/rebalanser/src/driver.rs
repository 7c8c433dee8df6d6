//! The event loop that connects a member's state machine to a registry, with one write at a time.

use std::sync::Arc;
use std::time::Duration;

use registry::{Error, Notice, Op, Registry, Reply, Watch};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use crate::events::Event;
use crate::lease::Lease;
use crate::logging::{self, WarningLimiter};
use crate::protocol::{Ending, Input, LogEvent, Member, Name, Output, Request, Response, Ticket};
use crate::statistics::{Published, Statistics};
use crate::work::{Preparation, Work};

/// The loop runs at least this often, so that a monitor can distinguish an idle loop from a stuck one.
const IDLE_TURN: Duration = Duration::from_millis(500);
/// How often the registry's warnings are fetched, and how soon after an error.
const WARNINGS_INTERVAL: Duration = Duration::from_secs(60);
const WARNINGS_RETRY: Duration = Duration::from_secs(5);
/// A watch that works only now and then stays reported as stalled for this long, so that alerts do not flap.
const STALL_REPORTED: Duration = Duration::from_secs(8);
const WATCH_STALLED: &str = "the watch on the registry is stalled or refused, so this member polls, and \
    handovers are slower; check that proxies and permissions allow watches";
const NONE_READY: &str =
    "no member is ready, so no resource is served; this one joins once its application has started";

/// An input for the state machine.
#[derive(Debug)]
pub(crate) enum Message {
    Input(Input),
    Request(Request),
}

impl From<Input> for Message {
    fn from(input: Input) -> Self {
        Self::Input(input)
    }
}

impl From<Request> for Message {
    fn from(request: Request) -> Self {
        Self::Request(request)
    }
}

pub(crate) struct Driver {
    core: Member,
    registry: Arc<dyn Registry>,
    lease: Arc<Lease>,
    /// From the user and the user's work: at most a few messages per resource.
    messages: mpsc::UnboundedReceiver<Message>,
    events: mpsc::UnboundedSender<Event>,
    published: watch::Sender<Published>,
    responses: JoinSet<(Ticket, Result<Reply, Error>)>,
    watch: Option<Watch>,
    warnings: WarningLimiter,
    /// When the values for the whole group were last computed.
    counted: Duration,
    stalled_until: Duration,
}

impl Driver {
    pub(crate) fn new(
        core: Member,
        registry: Arc<dyn Registry>,
        lease: Arc<Lease>,
        messages: mpsc::UnboundedReceiver<Message>,
        events: mpsc::UnboundedSender<Event>,
        published: watch::Sender<Published>,
    ) -> Self {
        Self {
            core,
            registry,
            lease,
            messages,
            events,
            published,
            responses: JoinSet::new(),
            watch: None,
            warnings: WarningLimiter::default(),
            counted: Duration::ZERO,
            stalled_until: Duration::ZERO,
        }
    }

    /// Drives the member until it has left its group.
    pub(crate) async fn run(mut self) {
        let mut warnings = JoinSet::new();
        let name = self.core.name().clone();
        let published = self.published.clone();
        warnings.spawn(follow_warnings(self.registry.clone(), name, published));

        loop {
            while let Some(output) = self.core.poll() {
                if let Some(ending) = self.perform_output(output) {
                    return self.end(&ending);
                }
            }
            self.publish();

            let message = self.next().await;
            if let Message::Input(Input::Stopped(resource, token))
            | Message::Request(
                Request::Failed(resource, token)
                | Request::Completed(resource, token)
                | Request::Interrupted(resource, token),
            ) = &message
            {
                logging::has_ended(&self.core, resource, *token);
            }
            match message {
                Message::Input(input) => self.core.handle(self.lease.now(), input),
                Message::Request(request) => self.core.request(self.lease.now(), request),
            }
        }
    }

    async fn next(&mut self) -> Message {
        let now = self.lease.now().long;
        let wait = self.core.deadline().map(|at| at.saturating_sub(now));
        let input = tokio::select! {
            // Responses and timers come first: thousands of ending tasks must not delay the lease's
            // renewal.
            biased;
            Some(response) = self.responses.join_next(), if !self.responses.is_empty() => match response {
                Ok((ticket, response)) => Input::Answered(ticket, self.convert_response(response)),
                // The backend panicked. The core times the request out.
                Err(_) => Input::Tick,
            },
            () = tokio::time::sleep(wait.map_or(IDLE_TURN, |wait| wait.min(IDLE_TURN))) => Input::Tick,
            notice = next_notice(&mut self.watch) => match notice {
                Some(Notice::Events(events)) => Input::Events(events),
                Some(Notice::Gap) | None => {
                    self.watch = None;
                    Input::Gap
                }
            },
            Some(message) = self.messages.recv() => return message,
        };
        input.into()
    }

    fn perform_output(&mut self, output: Output) -> Option<Ending> {
        match output {
            Output::Submit(ticket, op) => self.submit(ticket, op),
            Output::Watch(prefix, after) => self.watch = Some(self.registry.watch(prefix, after)),
            Output::Prepare(resource) => {
                let lease = self.lease.clone();
                self.emit(Event::Prepare(Preparation { resource, lease }));
            }
            Output::Aborted(resource) => self.emit(Event::Aborted(resource)),
            Output::Start { resource, token } => {
                logging::starts(&self.core, &resource, token);
                self.count(|statistics| statistics.starts += 1);
                self.emit(Event::Start(Work::new(resource, token, &self.lease)));
            }
            Output::Stop {
                resource,
                token,
                by,
            } => self.stop(resource, token, by),
            Output::Until(at) => self.lease.renew(at),
            Output::Abandoned { resource, token } => {
                self.count(|statistics| statistics.abandoned += 1);
                self.lease.release(&(resource, token));
            }
            Output::Say(log_event) => {
                match log_event {
                    LogEvent::Silent(_) => {
                        self.count(|statistics| statistics.lease_expirations += 1)
                    }
                    LogEvent::Lost { .. } => self.count(|statistics| statistics.evictions += 1),
                    _ => {}
                }
                logging::log_event(&self.core, &log_event);
            }
            // Work that ended in time may still wait in the queue, behind the timer that caused this.
            Output::Exit if self.lease.is_overdue() => self.lease.exit(),
            Output::Exit => {}
            Output::Ended(ending) => return Some(ending),
        }
        None
    }

    fn submit(&mut self, ticket: Ticket, op: Op) {
        self.count(|statistics| statistics.registry_requests += 1);
        let registry = self.registry.clone();
        self.responses
            .spawn(async move { (ticket, registry.submit(op).await) });
    }

    fn convert_response(&mut self, response: Result<Reply, Error>) -> Response {
        self.count(|statistics| match &response {
            Ok(Reply::Written(_)) => statistics.last_error = None,
            Ok(_) => {}
            Err(error) => {
                statistics.registry_errors += 1;
                statistics.last_error = Some(error.to_string());
            }
        });
        match response {
            Ok(reply) => Response::Reply(reply),
            Err(Error::Refused(why)) => Response::Failed(why.to_string()),
            Err(Error::Unknown(why)) => {
                self.warnings.unknown(&self.core, &why);
                Response::Unknown
            }
        }
    }

    fn emit(&self, event: Event) {
        // Dropped events make the member leave, and the work in an undelivered event ends with it.
        let _ = self.events.send(event);
    }

    fn stop(&self, resource: Name, token: u64, by: Duration) {
        if let Some(by) = self.lease.stop(&(resource.clone(), token), by) {
            logging::must_stop(&self.core, &resource, token);
            self.emit(Event::Stop {
                resource,
                token,
                by,
            });
        }
    }

    /// Updates the statistics without waking tasks that wait for the member to join or end.
    fn count(&self, change: impl FnOnce(&mut Statistics)) {
        self.published.send_if_modified(|published| {
            change(&mut published.statistics);
            false
        });
    }

    fn publish(&mut self) {
        let now = self.lease.now().long;
        if now >= self.counted + IDLE_TURN / 2 {
            self.counted = now;
            self.publish_group();
        }
        self.published.send_if_modified(|published| {
            published.update(&self.core, now);
            let statistics = &mut published.statistics;
            let ready = self.core.may_work();
            std::mem::replace(&mut statistics.ready, ready) != ready
        });
    }

    /// Publishes the values that are too expensive to compute in each turn, and logs new warnings.
    fn publish_group(&mut self) {
        if self.core.is_polling() {
            self.stalled_until = self.counted + STALL_REPORTED;
        }

        let view = self.core.view();
        let is_stalled = self.counted < self.stalled_until;
        let unserved = view.unserved();
        let lost = view.lost().count();
        let mut warnings = view.warnings();
        if self.core.is_overdue_to_start() && view.session_ids().next().is_none() {
            warnings.push(NONE_READY.to_owned());
        }
        let (before, was_stalled) = {
            let published = self.published.borrow();
            (
                published.warnings.clone(),
                published.statistics.watch_stalled,
            )
        };

        let member = self.core.name();
        for warning in warnings.iter().filter(|it| !before.contains(it)) {
            tracing::warn!(event = "group_warning", %member, "{warning}");
        }
        if is_stalled && !was_stalled {
            tracing::warn!(event = "watch_stalled", %member, "{WATCH_STALLED}");
        } else if was_stalled && !is_stalled {
            tracing::info!(event = "watch_restored", %member, "the watch delivers events again");
        }

        warnings.extend(is_stalled.then(|| WATCH_STALLED.to_owned()));
        self.published.send_if_modified(|published| {
            let statistics = &mut published.statistics;
            (statistics.unserved, statistics.lost) = (unserved, lost);
            (statistics.watch_stalled, published.warnings) = (is_stalled, warnings);
            false
        });
    }

    fn end(&self, ending: &Ending) {
        tracing::info!(event = "member_ended", member = %self.core.name(), "{ending}");
        self.count(|statistics| statistics.ended = Some(ending.clone()));
    }
}

impl Drop for Driver {
    /// Also runs when the runtime shuts down or the loop panics.
    fn drop(&mut self) {
        self.lease.close();
        self.published.send_modify(|published| {
            let statistics = &mut published.statistics;
            (statistics.ready, statistics.joined, statistics.coordinator) = (false, false, false);
            statistics.ended.get_or_insert(Ending::Left);
        });
    }
}

/// Publishes the registry's warnings after the member's own, and logs each when it appears and then hourly.
async fn follow_warnings(
    registry: Arc<dyn Registry>,
    member: Name,
    published: watch::Sender<Published>,
) {
    let own = published.borrow().statistics.warnings.clone();
    let mut known = 0;
    for round in 0..u64::MAX {
        let found = loop {
            match registry.warnings().await {
                Ok(found) => break found,
                Err(_) => tokio::time::sleep(WARNINGS_RETRY).await,
            }
        };

        // The texts contain numbers that change, so only their count shows that a warning is new.
        if found.len() > known || round % 60 == 0 {
            for warning in &found {
                tracing::warn!(event = "registry_warning", %member, "{warning}");
            }
        }

        known = found.len();
        published
            .send_modify(|published| published.statistics.warnings = [own.clone(), found].concat());
        tokio::time::sleep(WARNINGS_INTERVAL).await;
    }
}

async fn next_notice(watch: &mut Option<Watch>) -> Option<Notice> {
    match watch {
        Some(watch) => watch.next().await,
        None => std::future::pending().await,
    }
}
