//! The loop that drives a member on a real registry: one core, one queue, one write at a time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use registry::{Error, Key, Notice, Op, Registry, Reply, Revision, Watch};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::clock::Clock;
use crate::events::Event;
use crate::journal::{self, Journal};
use crate::protocol::{Answer, Ending, Input, Member, Name, Output, Ticket};
use crate::work::{Order, Preparation, Work};

/// What a member shows of itself.
#[derive(Clone, Debug, Default)]
pub(crate) struct Shown {
    pub(crate) may_work: bool,
    pub(crate) ended: Option<Ending>,
}

pub(crate) struct Driver {
    pub(crate) core: Member,
    pub(crate) clock: Clock,
    pub(crate) registry: Arc<dyn Registry>,
    /// What the user and the user's work say: at most a few words for each resource.
    pub(crate) inputs: mpsc::UnboundedReceiver<Input>,
    pub(crate) to_self: mpsc::UnboundedSender<Input>,
    pub(crate) events: mpsc::UnboundedSender<Event>,
    pub(crate) shown: watch::Sender<Shown>,
    pub(crate) works: BTreeMap<(Name, u64), watch::Sender<Order>>,
    pub(crate) lease: watch::Sender<Instant>,
    pub(crate) answers: JoinSet<(Ticket, Result<Reply, Error>)>,
    pub(crate) journal: Journal,
    pub(crate) watch: Option<Watch>,
}

impl Driver {
    /// Drives the member until it is out of its group.
    pub(crate) async fn run(mut self) -> Ending {
        loop {
            while let Some(output) = self.core.poll() {
                if let Some(ending) = self.carry_out(output) {
                    return self.end(ending);
                }
            }
            self.show();
            let input = self.next().await;
            if let Input::Stopped(resource, token) = &input {
                journal::has_ended(&self.core, resource, *token);
                // Work that ends by itself was never told to stop.
                self.works.remove(&(resource.clone(), *token));
            }
            let now = self.clock.now();
            self.core.handle(now, input);
        }
    }

    async fn next(&mut self) -> Input {
        let now = self.clock.now().long;
        let wait = self.core.deadline().map(|at| at.saturating_sub(now));
        tokio::select! {
            // Beats and answers first: work that ends by the thousand must not keep the member from renewing its lease.
            biased;
            Some(answer) = self.answers.join_next(), if !self.answers.is_empty() => match answer {
                Ok((ticket, answer)) => Input::Answered(ticket, self.answer(answer)),
                // A backend that panicked; the core gives up the answer in time.
                Err(_) => Input::Tick,
            },
            () = tokio::time::sleep(wait.unwrap_or(Duration::MAX)), if wait.is_some() => Input::Tick,
            notice = next_notice(&mut self.watch) => match notice {
                Some(Notice::Events(events)) => Input::Events(events),
                Some(Notice::Gap) | None => {
                    self.watch = None;
                    Input::Gap
                }
            },
            Some(input) = self.inputs.recv() => input,
        }
    }

    fn carry_out(&mut self, output: Output) -> Option<Ending> {
        match output {
            Output::Submit(ticket, op) => self.submit(ticket, op),
            Output::Watch(prefix, after) => self.follow(prefix, after),
            Output::Prepare(resource) => {
                let member = self.to_self.clone();
                self.tell(Event::Prepare(Preparation { resource, member }));
            }
            Output::Aborted(resource) => self.tell(Event::Aborted(resource)),
            Output::Start { resource, token } => self.start(resource, token),
            Output::Stop {
                resource,
                token,
                by,
            } => self.stop(&resource, token, by),
            Output::Until(at) => {
                let at = self.instant(at);
                self.lease.send_replace(at);
            }
            Output::Abandoned { resource, token } => {
                self.works.remove(&(resource, token));
            }
            Output::Say(said) => journal::said(&self.core, &said),
            Output::Exit => {
                tracing::error!(member = %self.core.name(), "work goes on past its time, and others take over: the process ends");
                #[expect(
                    clippy::disallowed_methods,
                    reason = "another thread may write the log"
                )]
                std::thread::sleep(Duration::from_millis(1));
                std::process::exit(EXIT);
            }
            Output::Ended(ending) => return Some(ending),
        }
        None
    }

    fn submit(&mut self, ticket: Ticket, op: Op) {
        let registry = self.registry.clone();
        self.answers
            .spawn(async move { (ticket, registry.submit(op).await) });
    }

    fn answer(&mut self, answer: Result<Reply, Error>) -> Answer {
        match answer {
            Ok(reply) => Answer::Reply(reply),
            Err(Error::Refused(why)) => Answer::Failed(why.to_string()),
            Err(Error::Unknown(why)) => {
                self.journal.unknown(&self.core, &why);
                Answer::Unknown
            }
        }
    }

    fn follow(&mut self, prefix: Key, after: Revision) {
        self.watch = Some(self.registry.watch(prefix, after));
    }

    fn tell(&self, event: Event) {
        // Who doesn't listen gets no work: what a dropped event held is dropped with it.
        let _ = self.events.send(event);
    }

    fn start(&mut self, resource: Name, token: u64) {
        journal::starts(&self.core, &resource, token);
        let (order, orders) = watch::channel(Order::Work);
        self.works.insert((resource.clone(), token), order);
        let work = Work::new(
            resource,
            token,
            orders,
            self.lease.subscribe(),
            self.to_self.clone(),
        );
        self.tell(Event::Start(work));
    }

    fn stop(&mut self, resource: &Name, token: u64, by: Duration) {
        let by = self.instant(by);
        if let Some(order) = self.works.remove(&(resource.clone(), token)) {
            order.send_replace(Order::Stop(by));
            journal::must_stop(&self.core, resource, token);
            let resource = resource.clone();
            self.tell(Event::Stop {
                resource,
                token,
                by,
            });
        }
    }

    /// A moment of the core as one of the runtime's.
    fn instant(&mut self, at: Duration) -> Instant {
        Instant::now() + at.saturating_sub(self.clock.now().long)
    }

    fn show(&self) {
        let may_work = self.core.may_work();
        self.shown.send_if_modified(|shown| {
            let before = std::mem::replace(&mut shown.may_work, may_work);
            before != may_work
        });
    }

    fn end(&self, ending: Ending) -> Ending {
        tracing::info!(member = %self.core.name(), "{ending}");
        self.shown.send_modify(|shown| {
            shown.may_work = false;
            shown.ended = Some(ending.clone());
        });
        ending
    }
}

impl Drop for Driver {
    /// Also when a runtime ends or something panicked: nobody renews the lease any more.
    fn drop(&mut self) {
        for order in self.works.values() {
            order.send_replace(Order::Stop(Instant::now()));
        }
    }
}

/// What a process ends with that works past its time: "temporary failure" of `sysexits.h`.
const EXIT: i32 = 75;

async fn next_notice(watch: &mut Option<Watch>) -> Option<Notice> {
    match watch {
        Some(watch) => watch.next().await,
        None => std::future::pending().await,
    }
}
