//! Executes the node's outputs.

use std::sync::Arc;

use base::{Duration, Slot};
use health::{
    ApiItem, Batch, Cause, CheckResult, Definition, Event, Input, ItemId, Output, Source, View,
    Write,
};

use super::writes::UnconfirmedBatch;
use super::{Driver, ExitReason, Reply};
use crate::handle::{latency, links};
use crate::telemetry::node_log;

impl Driver {
    pub(super) fn execute_outputs(&mut self) {
        // While a new node receives the cluster's data, readers must know that it is incomplete.
        // The flag is therefore set before the outputs are published, and cleared only afterwards.
        if self.node.is_syncing() {
            self.handle.set_syncing(true);
        }
        while let Some(output) = self.node.poll() {
            self.execute(output);
        }
        self.handle.set_syncing(self.node.is_syncing());
        self.handle.set_settled(self.node.settled());
    }

    /// Performs the action that one output of the node requests. [`Output`] describes each.
    fn execute(&mut self, output: Output) {
        match output {
            Output::Probe(check) => self.start_check(check),
            Output::Judged(slot, result) => self.record_judged_result(slot, result),
            Output::Persist { batch, writes } => self.persist(batch, writes),
            Output::View(view) => self.publish_view(view),
            Output::Send(to, way, bytes) => {
                // The transport is already closed during shutdown.
                if let Some(transport) = &self.transport {
                    transport.sender().send(to, way, bytes);
                }
            }
            Output::Log(log_event) => node_log::log(&log_event),
            Output::Alert(message) => self.send_alert(message),
            Output::Connect(dial) => self.test_connection(*dial),
            Output::Paths(paths) => self.handle.publish_paths(Arc::new(paths)),
            // The node checks a `push` target itself, so no worker is needed.
            Output::Heartbeat(check, outcome) => {
                self.complete_locally(check, *outcome, Duration::ZERO)
            }
            Output::Warned(target, warnings) => self.handle.set_warnings(target, warnings),
            Output::AlertStatus(alert_status) => self.handle.publish_alert_status(alert_status),
            Output::Refused { name, at } => {
                self.exit_reason
                    .get_or_insert(ExitReason::Refused { name, at });
            }
            Output::Left => {
                self.exit_reason.get_or_insert(ExitReason::Left);
            }
            Output::Event(event) => self.publish_event(event),
            Output::ZoneEvent(event) => {
                node_log::transition(&event, &self.handle.view());
                self.history.recorder.transition(&event);
            }
            // This is the combined result of a target that is checked from each zone. It has no
            // duration.
            Output::Overall(slot, result) => {
                self.record_check(
                    slot,
                    self.handle.clock().wall(),
                    result,
                    health::Phases::default(),
                );
            }
            Output::RestoredEvents(version, events) => {
                self.handle
                    .events()
                    .restore(version.origin, version.seq, events)
            }
            Output::Define(slot, definition, source) => self.add_target(slot, &definition, source),
            Output::Undefine(slot) => self.remove_target(slot),
            Output::Answer(request, answer) => self.answer_client(request, answer),
            Output::RecentResultsWanted(query, slot) => {
                let results = self.handle.statistics().results(slot);
                self.feed(Input::RecentResults(query, Box::new(results)));
            }
            Output::StatsResponse(request, result) => {
                if let Some(Reply::OwnerStats(reply)) = self.waiting_clients.remove(&request) {
                    let _ = reply.send(result);
                }
            }
            Output::Posted(from, bytes) => self.route_post(from, bytes),
            Output::Loaded(diff) => {
                // A clustered node is ready only once it has also caught up with its peers.
                let is_standalone = !self.is_clustered();
                if is_standalone && !self.is_leaving {
                    self.handle.set_ready(true);
                }
                self.handle_loaded(*diff);
            }
            Output::ReadFile => self.request_file_read(Cause::Wanted),
            Output::Section(name, section) => self.sections.set(name, section),
            Output::Item(id, item) => self.publish_item(id, item.as_deref()),
            Output::Journal(id, record) => self.handle.set_journal(id, record),
        }
    }

    /// Publishes a view to readers. In a cluster, the view also says whether this node is ready.
    fn publish_view(&self, view: Arc<View>) {
        if !self.is_leaving
            && let Some(cluster_view) = view.cluster_view()
        {
            self.handle.set_ready(cluster_view.is_ready);
        }
        self.handle.publish_view(view);
    }

    /// Prepares to check a target and to record its history.
    fn add_target(&mut self, slot: Slot, definition: &Definition, source: Source) {
        // The built-in target is needed only until the user has added one.
        if source == Source::Api {
            self.self_check.supersede();
        }
        let is_clustered = self.is_clustered();
        self.history.recorder.define(slot, definition, is_clustered);
        self.define(slot, definition, source);
    }

    /// Drops all state of a target that this node no longer checks.
    fn remove_target(&mut self, slot: Slot) {
        self.history.recorder.undefine(slot);
        self.undefine(slot);
        self.handle.statistics().forget(slot);
        self.workers.forget(slot);
    }

    /// Passes a message from another node to the part of the agent that it is meant for.
    fn route_post(&self, from: Arc<str>, bytes: Vec<u8>) {
        // Each `receive` handles the message and returns `true` if it is of its own kind.
        let is_handled = latency::receive(&self.handle, &from, &bytes)
            || links::receive(&self.handle, &from, &bytes);
        if !is_handled {
            self.handle.history().receive(from, bytes);
        }
    }

    /// Passes a batch of writes to the disk thread, and tracks the batch until it is confirmed.
    fn persist(&mut self, batch: Batch, writes: Vec<Write>) {
        self.last_batch = batch;
        self.unconfirmed.push_back(UnconfirmedBatch {
            batch,
            writes: writes.len(),
        });
        // Start the timer that detects a hung disk, unless the timer is already running.
        self.unsynced_since
            .get_or_insert_with(|| self.handle.clock().now());

        self.disk.write(batch, writes);
        // Commit at once if a client may be waiting for this write.
        if !self.waiting_clients.is_empty() {
            self.disk.expedite();
        }
    }

    /// Counts, logs, records and publishes a target's change of state.
    fn publish_event(&mut self, event: Event) {
        self.handle
            .meters()
            .transitions_to(event.transition.to)
            .add(1);
        node_log::transition(&event, &self.handle.view());
        self.history.recorder.transition(&event);
        self.handle.events().push(event);
    }

    /// Publishes a change to an item from the API. `None` means that it was deleted.
    fn publish_item(&mut self, id: ItemId, item: Option<&ApiItem>) {
        // Records of bulletins and the change log are stored as items, but are not configuration.
        let is_record = *id.section == *crate::handle::bulletins::SECTION
            || crate::handle::changes::is_log(&id.section);
        if !is_record {
            self.sections.invalidate();
        }

        let items = self.handle.items().with(id, item);
        self.handle.publish_items(items.into());
    }

    /// Records the check that has just finished in the statistics and the history. The timings come
    /// from the probe, and the result is the node's judgement of the probe (`judged`).
    fn record_judged_result(&mut self, slot: Slot, judged: CheckResult) {
        self.handle.meters().judged(judged);
        let probe = self
            .current_result
            .as_ref()
            .expect("the node judges a check only after its result");

        let outcome = &probe.outcome;
        let reported_at = probe.finished;
        let reported_at_wall = self.handle.clock().wall_at(reported_at);

        // A stall of this process can delay the report, so cap the check's time at its timeout.
        let timeout_at = probe.started + probe.timeout;
        let checked_at = reported_at.min(timeout_at);
        self.handle
            .statistics()
            .record(slot, checked_at, reported_at_wall, judged, outcome);

        self.record_check(slot, reported_at_wall, judged, outcome.phases);
    }
}
