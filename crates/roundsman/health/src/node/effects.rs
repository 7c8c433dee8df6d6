//! Calls the components, and routes their effects.
//!
//! Components do not call each other. A call such as `self.with_verdicts(...)` runs a closure on
//! the component, and then turns its queued effects into outputs or into calls of other components.
//! `self.apply_effects()` applies those of `verdicts` and `incidents` after a direct call.

use std::sync::Arc;

use base::{Slot, Version};
use model::{Check, Reason, State};

use super::Node;
use super::input::Output;
use crate::alerts::{self, Key};
use crate::cluster::uplink;
use crate::cluster::{LogEvent, Reply, Request};
use crate::config::{self, ConfigSync};
use crate::context::Context;
use crate::defect::Defect;
use crate::explain::requests;
use crate::heartbeats::{self, Heartbeats};
use crate::incidents::journal::{EventLog, event_log};
use crate::incidents::{self, Incidents};
use crate::schedule::{self, Scheduler};
use crate::verdicts::{self, Verdicts};

/// Defines a method that calls a component with a context, and then applies the pending effects.
macro_rules! component {
    ($method:ident, $field:ident: $type:ty, $apply:ident) => {
        pub(super) fn $method<T>(
            &mut self,
            call: impl FnOnce(&mut $type, &mut Context<'_>) -> T,
        ) -> T {
            let result = call(&mut self.$field, &mut self.shared.context());
            self.$apply();
            result
        }
    };
}

impl Node {
    component!(with_config_sync, config_sync: ConfigSync, apply_config_effects);
    component!(with_scheduler, scheduler: Scheduler, apply_scheduler_effects);
    component!(with_verdicts, verdicts: Verdicts, apply_effects);
    component!(with_incidents, incidents: Incidents, apply_effects);
    component!(with_heartbeats, heartbeats: Heartbeats, apply_heartbeat_effects);
    component!(with_events, events: EventLog, apply_event_effects);

    /// Applies the pending effects of `verdicts` and `incidents` together, since each can trigger the other.
    pub(super) fn apply_effects(&mut self) {
        while let Some(effect) = self.verdicts.poll() {
            self.apply_verdict_effect(effect);
        }
        while let Some(effect) = self.incidents.poll() {
            self.apply_incident_effect(effect);
        }
    }

    fn apply_verdict_effect(&mut self, effect: verdicts::Effect) {
        use verdicts::Effect;
        match effect {
            Effect::Define(slot, definition, source) => self
                .outputs
                .push_back(Output::Define(slot, definition, source)),
            Effect::Undefine(slot) => self.outputs.push_back(Output::Undefine(slot)),
            Effect::Connect(dial) => self.outputs.push_back(Output::Connect(dial)),
            Effect::Judged(slot, result) => self.outputs.push_back(Output::Judged(slot, result)),
            Effect::Overall(slot, result) => self.outputs.push_back(Output::Overall(slot, result)),
            Effect::Paths(paths) => self.outputs.push_back(Output::Paths(paths)),
            Effect::PathChanged(at, path, is_lost) => {
                self.journal.path_changed(at, Arc::clone(&path), is_lost);
                let event = Box::new(LogEvent::Uplink { path, is_lost });
                self.outputs.push_back(Output::Log(event));
            }
            Effect::Event(event) => self.log_limited(event),
            Effect::RareEvent(event) => self.log(event),
            // No probe starts during a shutdown.
            Effect::Probe(_) if self.scheduler.is_stopping() => {}
            // An extra probe, to confirm a failure that a peer has seen or to test the uplink.
            Effect::Probe(check) => {
                self.scheduler.confirmation_started();
                self.start_probe(check);
            }
            Effect::ProbeDelayed => self.scheduler.confirmation_delayed(),
            Effect::CheckSoon(slot) => self.scheduler.check_soon(&mut self.shared.active, slot),
            Effect::CheckFailing => self.scheduler.check_failing(&mut self.shared.active),
            Effect::CountersReset(slot) => {
                self.with_scheduler(|scheduler, cx| scheduler.streak_reset(cx, slot))
            }
            Effect::CountersChanged(slot) => self.with_scheduler(|scheduler, cx| {
                scheduler.streak_changed(cx, slot);
                scheduler.retry_after_result(cx, slot);
            }),
            Effect::RoleChanged(slot) => self.update_role(slot, None),
            // An alert may be waiting for a new failure, for example after a maintenance window.
            Effect::StillFailing(slot) => {
                let cx = &self.shared.context();
                self.incidents.holds.check_failed(cx, slot);
            }
            Effect::GapChanged(slot) => self.incidents.queue_for_examination(slot),
            Effect::AllGapsChanged => {
                let rows = self.shared.targets.rows().iter();
                self.incidents
                    .queue_all_for_examination(rows.map(|(slot, _)| slot));
            }
            Effect::Warnings(slot, warnings) => {
                self.with_incidents(|incidents, cx| incidents.store_warnings(cx, slot, &warnings));
            }
            Effect::Outage(slot, entry) => {
                self.journal
                    .status_written(&mut self.shared.context(), slot, *entry);
            }
            Effect::Avoid(servers) => self.tell_alerts(alerts::Input::Avoid(servers)),
        }
    }

    fn apply_incident_effect(&mut self, effect: incidents::Effect) {
        use incidents::Effect;
        match effect {
            Effect::Send(mut message) => {
                self.journal.date_gaps(&self.shared.context(), &mut message);
                // The journal keeps the message until the sink responds.
                self.journal.sending(&message);
                self.outputs.push_back(Output::Alert(message));
            }
            Effect::Status(status) => self.outputs.push_back(Output::AlertStatus(status)),
            Effect::CheckSoon(slot) => self.scheduler.check_soon(&mut self.shared.active, slot),
            Effect::Notified(subject) => self.heartbeats.notified(&subject),
            Effect::Warned(target, warnings) => {
                self.outputs
                    .push_back(Output::Warned(Arc::clone(&target), warnings));

                // If `target` is one zone's check of a parent target, update the parent's warnings.
                if let Some(entry) = self.shared.targets.get(&target) {
                    self.with_verdicts(|verdicts, cx| {
                        verdicts.queue_overall_update_of(cx, entry.slot)
                    });
                }

                // If `target` has been deleted, let its warnings expire.
                self.track_orphans(&target);
            }
        }
    }

    /// `reviews_all_holds` is set once a second, to examine the existing holds too.
    pub(super) fn update_holds(&mut self, reviews_all_holds: bool) {
        use incidents::holds::Effect;
        let cx = &self.shared.context();
        self.incidents
            .update_holds(cx, &self.verdicts, &self.heartbeats, reviews_all_holds);

        while let Some(effect) = self.incidents.holds.poll() {
            match effect {
                Effect::Changed(slot) => self.incidents.queue_for_examination(slot),
                Effect::CheckSoon(slot) => self.scheduler.check_soon(&mut self.shared.active, slot),
                Effect::SetResumed(slot, end) => self.set_resumed_if_owner(slot, end),
                Effect::DiscountJobFailure(slot, end) => {
                    self.with_heartbeats(|heartbeats, cx| heartbeats.discount_failure(cx, slot));
                    self.with_verdicts(|verdicts, cx| verdicts.discount_job_failure(cx, slot, end));
                }
            }
        }
    }

    /// Does nothing if the target has meanwhile been deleted or handed over.
    fn set_resumed_if_owner(&mut self, slot: Slot, end: model::Resumed) {
        if self.owns(slot) {
            self.with_verdicts(|verdicts, cx| verdicts.set_resumed(cx, slot, end));
        }
    }

    fn apply_config_effects(&mut self) {
        use config::Effect;

        self.shared.cluster.revision = self.config_sync.files().state();

        // Apply the other components' effects now, while their slots are valid. The loop below may
        // remove targets and reuse their slots.
        self.apply_effects();

        // Take all effects at once, because defining a target calls `config_sync` again.
        for effect in self.config_sync.take_effects() {
            match effect {
                Effect::ReadFile => self.outputs.push_back(Output::ReadFile),
                Effect::Section(name, section) => {
                    self.outputs.push_back(Output::Section(name, section))
                }
                Effect::Event(event) => self.log(event),
                Effect::Define(name, source, definition) => {
                    self.set_or_remove_definition(&name, source, definition);
                    self.orphans.defined(&self.shared.context(), &name);
                }
                Effect::Unreadable(name) => {
                    self.lifecycle.count_unreadable(1);
                    self.log_limited(LogEvent::Unread(name));
                }
                Effect::Reply(request, reply) => self.reply(request, reply),
                Effect::FilesChanged => self.snapshot.invalidate_members(),
                Effect::Reloaded => self.with_verdicts(Verdicts::try_all_again),
                Effect::Applied { has_targets } => self.file_applied(has_targets),
                Effect::Loaded(diff) => self.shared.staging.open.loaded.push(diff),
            }
        }
    }

    /// Finishes the load of a config file on a node that never had peers, and ends the boot.
    /// `has_targets` is whether the file has a `targets` key.
    fn file_applied(&mut self, has_targets: bool) {
        let cx = &mut self.shared.context();
        let deleted = self.orphans.delete_statuses_not_in_file(cx, has_targets);
        for (name, status) in deleted {
            self.with_events(|events, cx| events.close_outage(cx, &name, &status));
            let cx = &mut self.shared.context();
            self.journal.target_deleted(cx, &name, &status, cx.now);
        }
        self.end_boot();
    }

    pub(super) fn apply_scheduler_effects(&mut self) {
        use schedule::Effect;
        while let Some(effect) = self.scheduler.poll() {
            match effect {
                Effect::Define(slot, definition, source) => self
                    .outputs
                    .push_back(Output::Define(slot, definition, source)),
                Effect::Write(write) => self.shared.staging.open.writes.push(write),
                Effect::Owners(slot, owned) => self.shared.staging.own(slot, owned),
                Effect::Retry(slot, at) => self.verdicts.retry_at(at, slot),
                Effect::Acquired(slot) => self.take_over_target(slot),
                Effect::Disowned(slot) => self.verdicts.disown(slot),
                Effect::Stopped(slot) => self.stopped_checking(slot),
            }
        }
    }

    fn stopped_checking(&mut self, slot: Slot) {
        self.verdicts.drop_vote_round(slot);
        self.verdicts.stop_checking(slot);
        self.journal.forget(slot);

        // A probe that is running for another node's vote is dropped when that run ends.
        if !self.verdicts.has_extra_probe(slot) {
            self.outputs.push_back(Output::Undefine(slot));
        }
    }

    /// The previous owner may have left work undone.
    fn take_over_target(&mut self, slot: Slot) {
        self.sync_status_with_pause(slot);

        // Merge any statuses that two nodes wrote concurrently, for example during a partition.
        self.with_verdicts(|verdicts, cx| verdicts.merge_concurrent_statuses(cx, slot));

        self.verdicts.queue_overall_update(slot);

        self.inject_takeover_defects(slot);
    }

    fn inject_takeover_defects(&mut self, slot: Slot) {
        let active = &self.shared.active[slot.index()];
        let defect = self.shared.defect;
        if Defect::TakeoverResetsState.is_in(defect) && active.was_checked {
            self.declare_without_reason(slot, State::Unknown);
        } else if Defect::StreakInventsDown.is_in(defect) && active.counters.failures > 0 {
            self.declare(slot, State::Down, Reason::Refused, None);
        }
    }

    fn apply_heartbeat_effects(&mut self) {
        use heartbeats::Effect;
        while let Some(effect) = self.heartbeats.poll() {
            match effect {
                Effect::CheckNow(slot) => {
                    if self.owns(slot) {
                        self.scheduler.catch_up(&mut self.shared.active, slot);
                    }
                }
                Effect::Retry(slot, at) => self.verdicts.retry_at(at, slot),
                Effect::TestUplink(input) => self.tell_uplink(input),
                Effect::Unknown(slot, detail) => {
                    self.declare(slot, State::Unknown, Reason::None, detail)
                }
                Effect::Amend(slot, status) => {
                    self.with_verdicts(|verdicts, cx| verdicts.write_entry(cx, slot, status, None))
                }
                Effect::RecordChanged(target) => self.track_orphans(&target),
            }
        }
    }

    fn apply_event_effects(&mut self) {
        use event_log::Effect;
        while let Some(effect) = self.events.poll() {
            match effect {
                Effect::Restored(after, events) => self
                    .outputs
                    .push_back(Output::RestoredEvents(after, events)),
                Effect::Write(write) => self.shared.staging.open.writes.push(write),
                Effect::Publish(event) => self.shared.staging.open.events.push(event),
            }
        }
    }

    /// A `push` target has no probe: the node evaluates its heartbeats, and passes the outcome on.
    pub(super) fn start_probe(&mut self, check: Check) {
        let cx = &mut self.shared.context();
        let has_sinks = self.incidents.has_sinks();
        let push_outcome = self
            .heartbeats
            .check(cx, &self.verdicts, has_sinks, check.slot);
        let Some(outcome) = push_outcome else {
            return self.outputs.push_back(Output::Probe(check));
        };

        self.apply_heartbeat_effects();
        self.outputs
            .push_back(Output::Heartbeat(check, Box::new(outcome)));
    }

    /// Writes a new state for a target, without a check or a vote.
    pub(super) fn declare(
        &mut self,
        slot: Slot,
        to: State,
        reason: Reason,
        detail: Option<Arc<str>>,
    ) {
        self.with_verdicts(|verdicts, cx| verdicts.declare(cx, slot, to, reason, detail));
    }

    pub(super) fn declare_without_reason(&mut self, slot: Slot, to: State) {
        self.declare(slot, to, Reason::None, None);
    }

    pub(super) fn tell_uplink(&mut self, input: uplink::Input) {
        self.verdicts.update_uplink(self.shared.now, input);
    }

    pub(super) fn tell_alerts(&mut self, input: alerts::Input) {
        self.with_incidents(|incidents, cx| incidents.handle(cx, input));
    }

    /// Writes a store entry through the component that owns it, or deletes it if `value` is `None`.
    pub(super) fn write_entry(&mut self, key: Key, value: Option<Vec<u8>>) -> Version {
        match key {
            Key::Heartbeat(target) => {
                self.with_heartbeats(|heartbeats, cx| heartbeats.write(cx, &target, value))
            }
            Key::Run(target, place) => self
                .with_heartbeats(|heartbeats, cx| heartbeats.write_run(cx, &target, place, value)),
            key => self.with_incidents(|incidents, cx| incidents.write_entry(cx, key, value)),
        }
    }

    pub(super) fn reply(&mut self, request: Request, reply: Reply) {
        match reply {
            Reply::Now(answer) => self.shared.staging.open.answers.push((request, answer)),
            Reply::WhenDurable(write, answer) => {
                self.commits.hold(self.shared.now, write, request, answer)
            }
        }
    }

    /// Logs an event. A standalone node leaves out those about the cluster.
    pub(super) fn log(&mut self, event: LogEvent) {
        if !self.shared.is_alone || matches!(event, LogEvent::WriteRefused { .. }) {
            self.outputs.push_back(Output::Log(Box::new(event)));
        }
    }

    /// Logs an event subject to the rate limit, for events that come in bursts.
    fn log_limited(&mut self, event: LogEvent) {
        if self.log_limiter.admit() {
            self.outputs.push_back(Output::Log(Box::new(event)));
        }
    }
}

impl From<requests::Effect> for Output {
    fn from(effect: requests::Effect) -> Self {
        match effect {
            requests::Effect::Wanted(query) => Self::RecentResultsWanted(query, query.slot),
            requests::Effect::Response(request, stats) => Self::StatsResponse(request, stats),
        }
    }
}
