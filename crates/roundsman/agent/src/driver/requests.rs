//! Passes requests from the [`crate::handle`] to the node, and returns its responses.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::SyncSender;

use health::{Answer, Definition, Input, Request};
use tokio::sync::oneshot::Sender;

use super::{Driver, Message};
use crate::handle::{
    DeleteOutcome, NodeRequest, OwnerStatsResult, PutOutcome, RequestQueue, found_by,
};

/// Passes a handle's requests to the driver.
#[derive(Clone, Debug)]
pub struct Queue(pub SyncSender<Message>);

impl RequestQueue for Queue {
    fn try_send(&self, request: NodeRequest) -> bool {
        self.0.try_send(Message::Request(request)).is_ok()
    }
}

/// The channel on which a client waits for the node's answer.
#[derive(Debug)]
pub(super) enum Reply {
    Put(Sender<PutOutcome>),
    Delete(Sender<DeleteOutcome>),
    Other(Sender<Answer>),
    OwnerStats(Sender<OwnerStatsResult>),
}

impl Driver {
    /// Passes a request to the node, or to the part of the driver that can answer it. The node's
    /// answer arrives later, as an output.
    pub(super) fn handle_request(&mut self, request: NodeRequest) {
        // While the disk fails, writes are refused by dropping the reply channel.
        if self.disk.state().is_failing.load(Relaxed) && self.needs_disk(&request) {
            return;
        }

        match request {
            NodeRequest::Put(definition, reply) => self.put(definition, reply),
            NodeRequest::Delete(name, reply) => {
                let request = self.register_client(Reply::Delete(reply));
                self.feed(Input::Delete(request, name));
            }
            NodeRequest::Item(id, item, reply) => {
                self.submit(reply, |request| Input::Item(request, id, item))
            }
            NodeRequest::Pause(selectors, pause, reply) => {
                self.submit(reply, |request| Input::Pause(request, selectors, pause));
            }
            NodeRequest::Resume(selectors, reply) => {
                self.submit(reply, |request| Input::Resume(request, selectors));
            }
            NodeRequest::Drain(reply) => self.submit(reply, Input::Drain),
            NodeRequest::Forget(name, reply) => {
                self.submit(reply, |request| Input::Forget(request, name))
            }
            NodeRequest::Leave(reply) => self.leave_on_request(reply),
            NodeRequest::OwnerStats(name, reply) => {
                let request = self.register_client(Reply::OwnerStats(reply));
                self.feed(Input::StatsRequest(request, name));
            }
            NodeRequest::Silence(silences, reply) => {
                self.submit(reply, |request| Input::Silence(request, silences))
            }
            NodeRequest::OpenAlerts(query, reply) => {
                drop(reply.send(self.node.open_alerts(&query)))
            }
            // The heartbeats wait in the handle's inbox, and this request only wakes the driver.
            NodeRequest::Heartbeats(_) => self.feed_heartbeats(),
            NodeRequest::ChangeNotice(change, reply) => {
                self.submit(reply, |request| Input::ChangeNotice(request, change))
            }
            NodeRequest::Test(sink, reply) => self.test_sink(&sink, reply),
            NodeRequest::Backup(reply) => self.disk.snapshot(reply),
            NodeRequest::Post(to, bytes) => self.feed(Input::Post(to, bytes)),
            NodeRequest::Reload(cause, by, reply) => {
                self.reloaded_by = by;
                self.reload_clients.push(reply);
                self.request_file_read(cause);
            }
        }
    }

    /// Whether a request is a write that a restart must not lose.
    ///
    /// A write to a discovered target may be lost, because discovery repeats it after a restart.
    fn needs_disk(&self, request: &NodeRequest) -> bool {
        match request {
            NodeRequest::Put(definition, _) => {
                let is_discovered = found_by(definition).is_some();
                !is_discovered
            }
            NodeRequest::Delete(name, _) => {
                let row = self.node.view().get(name);
                let is_discovered = row.is_some_and(|row| found_by(&row.definition()).is_some());
                !is_discovered
            }
            NodeRequest::Pause(..)
            | NodeRequest::Item(..)
            | NodeRequest::Resume(..)
            | NodeRequest::ChangeNotice(..)
            | NodeRequest::Silence(..) => true,
            _ => false,
        }
    }

    fn leave_on_request(&mut self, reply: Sender<Answer>) {
        if self.is_clustered() {
            let _ = reply.send(Answer::Accepted);
            self.drain_and_leave();
        } else {
            let _ = reply.send(Answer::NoCluster);
        }
    }

    /// Stores a target from the API or from discovery. Refuses an API target that does not compile
    /// into a probe.
    fn put(&mut self, definition: Arc<Definition>, reply: Sender<PutOutcome>) {
        let is_from_api = found_by(&definition).is_none();
        if is_from_api && let Err(why) = self.compile_from_api(&definition) {
            let _ = reply.send(PutOutcome::Refused(why.to_string()));
            return;
        }

        let request = self.register_client(Reply::Put(reply));
        self.feed(Input::Put(request, definition));
    }

    /// Feeds the node an input whose [`Answer`] goes to `reply`.
    pub(super) fn submit(&mut self, reply: Sender<Answer>, input: impl FnOnce(Request) -> Input) {
        let request = self.register_client(Reply::Other(reply));
        self.feed(input(request));
    }

    /// Keeps `reply` until the node answers the returned request.
    fn register_client(&mut self, reply: Reply) -> Request {
        self.last_request.0 += 1;
        self.waiting_clients.insert(self.last_request, reply);
        self.last_request
    }

    /// Sends the node's answer to the client that waits for this request, if there is one.
    ///
    /// While the disk fails, the client gets no answer, whatever it has requested.
    pub(super) fn answer_client(&mut self, request: Request, answer: Answer) {
        // Update the metric first, so that it shows a disk failure before the client sees one.
        let is_failing = self.disk.state().is_failing.load(Relaxed);
        self.handle
            .meters()
            .store_failing
            .set(u64::from(is_failing));
        if is_failing {
            // A write may not have reached the disk. Dropping the reply channel tells the client
            // that the request is unconfirmed.
            self.waiting_clients.remove(&request);
            return;
        }

        match self.waiting_clients.remove(&request) {
            Some(Reply::Put(reply)) => send_outcome(reply, PutOutcome::of(answer)),
            Some(Reply::Delete(reply)) => send_outcome(reply, DeleteOutcome::of(answer)),
            Some(Reply::Other(reply)) => drop(reply.send(answer)),
            // A request for statistics never gets here: the node responds with another output.
            Some(Reply::OwnerStats(_)) | None => {}
        }
    }
}

/// Sends the outcome of a write. An answer without an outcome is a bug in the node, which fails
/// only this request in a release build, because a panic would stop all checks.
fn send_outcome<T>(reply: Sender<T>, outcome: Option<T>) {
    debug_assert!(
        outcome.is_some(),
        "the answer belongs to another kind of request"
    );
    if let Some(outcome) = outcome {
        let _ = reply.send(outcome);
    }
}
