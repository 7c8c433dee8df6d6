//! The state machine that drives the pipelines of all sinks.

mod inputs;
mod queries;
mod search;
mod status;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Duration, Time, Wall};
use model::alerting::{Kind, Message, Patterns};

use super::acknowledgements::{Acknowledgements, Listing};
use super::agenda::SLICE_EVERY;
use super::context::{Context, Request, ThisNode};
use super::pipeline::Pipeline;
use super::records::RecordsWrite;
use super::silences::Silences;
use crate::cluster::keys::alerts::Key;
use crate::defect::Defect;
pub(crate) use inputs::Input;
pub use search::{AlertQuery, OpenAlerts, Route};
pub use status::{AlertStatus, AwaitedRun, Standing};

/// The most records of removed sinks that are deleted at once.
const DELETIONS_MAX: usize = 1_000;

/// An effect that the node must execute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Output {
    /// Write or delete this key in the replicated store, and confirm the write's number with [`Input::Safe`].
    Write(u64, Key, Option<Vec<u8>>),
    /// Deliver this message to its sink.
    Send(Box<Message>),
    /// The state shown to readers has changed.
    AlertStatus(Arc<AlertStatus>),
}

#[derive(Debug, Default)]
pub(crate) struct Alerts {
    cx: Context,
    /// By the name of the sink.
    pipelines: BTreeMap<Arc<str>, Pipeline>,
    /// See [`AlertStatus::lapsed`].
    lapsed: Arc<BTreeSet<Arc<str>>>,
    status: Arc<AlertStatus>,
}

impl Alerts {
    /// `slice_size` limits how many subjects or alerts one step visits for each sink.
    pub(crate) fn new(
        me: Arc<str>,
        patterns: Patterns,
        slice_size: usize,
        defect: Option<Defect>,
    ) -> Self {
        let cx = Context {
            node: ThisNode {
                name: me,
                ..ThisNode::default()
            },
            silences: Silences::new(patterns),
            slice_size,
            defect,
            ..Context::default()
        };
        Self {
            cx,
            ..Self::default()
        }
    }

    /// The next output; drain until `None`.
    pub(crate) fn poll(&mut self) -> Option<Output> {
        let Some(request) = self.cx.outbox.pop() else {
            self.pipelines
                .values_mut()
                .for_each(Pipeline::renew_write_slice);
            return None;
        };
        Some(match request {
            Request::Write(number, key, value) => Output::Write(number, key, value),
            Request::Send(message) => Output::Send(message),
            Request::Publish => Output::AlertStatus(Arc::clone(&self.status)),
        })
    }

    pub(crate) fn has_outputs(&self) -> bool {
        !self.cx.outbox.is_empty()
    }

    /// When [`Self::turn`] must be called next.
    pub(crate) fn deadline(&self) -> Option<Time> {
        let agenda = &self.cx.agenda;
        let evaluation = agenda.next_evaluation(self.cx.subjects.all().len());
        let work = [evaluation, agenda.next_dispatch(), self.next_writes()];
        agenda.rest_deadline().or(work.into_iter().flatten().min())
    }

    /// When work that did not fit into one turn continues: an evaluation, the silences' backlog, or
    /// the queued writes.
    pub(crate) fn next_slice(&self) -> Option<Time> {
        let agenda = &self.cx.agenda;
        let silences = agenda
            .next_dispatch()
            .filter(|_| self.cx.silences.has_backlog());
        let slices = [agenda.next_slice(), silences, self.next_writes()];
        agenda
            .rest_deadline()
            .or(slices.into_iter().flatten().min())
    }

    /// Begins or continues an evaluation, dispatches each sink's messages, and publishes the status.
    /// Does nothing before the deadline.
    ///
    /// `is_any_target_failing` returns whether any target has failed a check but is not marked as
    /// down yet. New alerts wait briefly for such a target, so that they can share a message.
    pub(crate) fn turn(&mut self, now: Time, wall: Wall, is_any_target_failing: &dyn Fn() -> bool) {
        self.cx.agenda.advance_rest(now);
        if self.deadline().is_none_or(|at| at > now) {
            return;
        }
        self.cx.now = now;
        self.cx.wall = wall;
        self.cx.agenda.clear_dispatch();
        self.cx.silences.renew_budget();

        // A new evaluation discards the silences' backlog, so work on that only if none begins.
        let tracked = self.cx.subjects.all().len();
        if self.cx.agenda.begin_evaluation_if_due(now, tracked) {
            self.begin_evaluation();
        } else if self.cx.silences.has_backlog() {
            self.cx.silences.match_backlog(&self.cx.subjects);
            // The last evaluation has left out the alerts of those incidents.
            self.cx.agenda.evaluate_soon();
        }
        if self.cx.agenda.take_due_slice(now) {
            self.continue_evaluation(is_any_target_failing);
        }
        if self.cx.silences.has_backlog() {
            self.cx.agenda.dispatch_at(now + SLICE_EVERY);
        }

        self.for_each_sink(Pipeline::dispatch);
        self.continue_writes(now);
        self.publish_status();
    }

    fn for_each_sink(&mut self, mut visit: impl FnMut(&mut Pipeline, &mut Context)) {
        for pipeline in self.pipelines.values_mut() {
            visit(pipeline, &mut self.cx);
        }
    }

    /// Flapping, silences and acknowledgements are brought up to date first, because they decide
    /// what is due.
    fn begin_evaluation(&mut self) {
        self.expire_flapping();
        self.delete_old_silences();
        self.review_acknowledgements();
        self.cx.refresh_silences();
        self.for_each_sink(Pipeline::begin_evaluation);

        if let Some(next_change) = self.cx.silences.quiet().next(self.cx.wall) {
            self.cx.evaluate_at_wall(next_change);
        }
    }

    /// Runs one slice of each sink's evaluation. Once all have finished, drops one slice of the
    /// subjects that are no longer needed.
    fn continue_evaluation(&mut self, is_any_target_failing: &dyn Fn() -> bool) {
        self.for_each_sink(|pipeline, cx| pipeline.continue_evaluation(cx, is_any_target_failing));
        if self.cx.agenda.next_slice().is_some() {
            return;
        }

        for id in self.cx.subjects.sweep(self.cx.slice_size) {
            if !self.has_records(&id) {
                self.forget_subject(&id);
            }
        }
        if self.cx.subjects.is_sweeping() {
            // Continue at the next tick, because the next evaluation waits for this.
            self.cx.agenda.continue_at(self.cx.now);
        }
    }

    fn forget_subject(&mut self, id: &str) {
        if self.cx.subjects.forget(id).is_some() {
            self.for_each_sink(|pipeline, _| pipeline.forget_subject(id));
        }
        self.cx.silences.forget(id);
    }

    /// Tells each sink that the tracked subject `id` has changed.
    fn announce_change(&mut self, id: &Arc<str>) {
        let (id, subject) = match self.cx.subjects.all().get_key_value(id) {
            Some((shared_id, subject)) => (shared_id, Some(&**subject)),
            None => (id, None),
        };
        for pipeline in self.pipelines.values_mut() {
            pipeline.subject_changed(&self.cx, id, subject);
        }
    }

    /// Applies the time limits of flapping targets, and schedules an evaluation for the next. No input
    /// arrives when a target merely stays in its state.
    fn expire_flapping(&mut self) {
        for id in self.cx.subjects.expire_instability(self.cx.now) {
            self.announce_change(&id);
        }
        if let Some(at) = self.cx.subjects.next_stable_at() {
            self.cx.agenda.evaluate_at(at);
        }

        while let Some((at, id)) = self.cx.subjects.next_flapping_timeout() {
            if at > self.cx.wall {
                return self.cx.evaluate_at_wall(at);
            }
            if self.cx.subjects.apply_flapping_timeouts(&id, self.cx.wall) {
                // An acknowledgement of the earlier outages no longer covers the current one.
                self.cx.silences.forget(&id);
            }
            self.announce_change(&id);
        }
    }

    /// Only one node of the cluster deletes silences.
    fn delete_old_silences(&mut self) {
        let cx = &self.cx;
        let old = cx.silences.old(cx.now, cx.wall, cx.defect);
        if old.is_empty() {
            return;
        }
        // The order is empty in a cluster that has never had a sink.
        let order = cx.node.rank_nodes("silences", |_| true);
        if order.first().is_none_or(|first| *first == cx.node.name) {
            old.into_iter().for_each(|id| self.store_silence(id, None));
        }
    }

    /// Updates which acknowledgements suppress an alert, and ends those whose incident is over.
    fn review_acknowledgements(&mut self) {
        let listing = self.listing(self.cx.wall);
        let acknowledgements = Acknowledgements::new(&listing, self.cx.now);
        let review = acknowledgements.review(|id, kind| self.must_end_acknowledgement(id, kind));

        self.cx.silences.set_acknowledged(review.acknowledged);
        // A new `Arc` publishes a new status.
        if *self.lapsed != review.lapsed {
            self.lapsed = Arc::new(review.lapsed);
        }
        for silence in review.ended {
            self.store_silence(Arc::clone(&silence.id), Some(silence.encode()));
        }
    }

    /// Whether an incident is over, but a sink still has its record. The node that sends that sink's
    /// recovery then ends the acknowledgement. If the sink was removed from the config, any node does.
    fn must_end_acknowledgement(&self, id: &str, kind: Kind) -> bool {
        // A missing incident is over only if this node knows the subject and is up to date.
        let subject = self.cx.subjects.get(id);
        let is_over = subject.is_some_and(|subject| subject.incident(kind).is_none());
        let owes_recovery = |pipeline: &Pipeline| {
            let records = pipeline.records();
            let is_due_here =
                pipeline.senders().is_this_node(&self.cx) && !records.awaits_incident(id);
            records.of(id).iter().any(|record| record.kind == kind)
                && (is_due_here || !pipeline.is_configured())
        };
        is_over && self.cx.knows_all_incidents() && self.pipelines.values().any(owes_recovery)
    }

    /// Changes this node's copy too, so that the evaluation need not wait for the store.
    fn store_silence(&mut self, id: Arc<str>, value: Option<Vec<u8>>) {
        self.apply_silence(Arc::clone(&id), value.as_slice());
        self.cx.outbox.write(Key::Silence(id), value);
    }

    fn listing(&self, wall: Wall) -> Listing<'_> {
        let pipelines = self.pipelines.values();
        let configured = pipelines.clone().filter(|it| it.is_configured());
        let served_by_peers = pipelines
            .filter(|it| !it.senders().order().is_empty() && !it.senders().is_this_node(&self.cx));
        Listing {
            cx: &self.cx,
            wall,
            configured: configured.map(Pipeline::records).collect(),
            served_by_peers: served_by_peers.map(Pipeline::records).collect(),
        }
    }

    /// When the next slice of the queued writes is due; `None` if there are none.
    pub(crate) fn next_writes(&self) -> Option<Time> {
        let mut pipelines = self.pipelines.values();
        let has_writes = pipelines.any(|it| it.records().has_queued_writes());
        has_writes.then_some(self.cx.agenda.writes_paused_until())
    }

    /// Issues the next slice of the queued writes, if it is due.
    pub(crate) fn continue_writes(&mut self, now: Time) {
        self.cx.now = now;
        self.cx.agenda.advance_rest(now);
        let is_due = self.next_writes().is_some_and(|due| due <= now);
        if is_due && self.cx.agenda.rest_deadline().is_none() {
            self.issue_queued_writes();
        }
    }

    fn issue_queued_writes(&mut self) {
        self.cx.agenda.pause_writes(self.cx.now);
        self.for_each_sink(Pipeline::issue_queued_writes);
    }

    /// Takes the write of `key` out of its queue, if it is there. The caller must execute it.
    pub(crate) fn take_queued_write(&mut self, key: &Key, now: Time) -> Option<RecordsWrite> {
        let Key::Delivery(sink, id) = key else {
            return None;
        };
        self.cx.now = now;
        self.pipelines
            .get_mut(sink)?
            .take_queued_write(&mut self.cx, id)
    }

    /// Returns the store keys to delete for the sinks that no node has used for `retention`, at
    /// most [`DELETIONS_MAX`] in one call. Forgets such a sink once it has no keys left.
    ///
    /// `is_announced` returns whether any node can use a sink. Pass `None` as `retention` while
    /// this node's knowledge may be incomplete, so that nothing expires.
    pub(crate) fn expire_sinks(
        &mut self,
        now: Time,
        retention: Option<Duration>,
        is_announced: impl Fn(&str) -> bool,
    ) -> Vec<Key> {
        let mut to_delete = Vec::new();
        self.pipelines.retain(|name, pipeline| {
            let removed_for = pipeline.track_removal(now, is_announced(name));
            if retention.is_none() || removed_for < retention {
                return true;
            }
            // Keep the sink until the deletions of all its keys have been applied.
            to_delete.extend(pipeline.keys().take(DELETIONS_MAX - to_delete.len()));
            pipeline.keys().next().is_some()
        });
        to_delete
    }
}
