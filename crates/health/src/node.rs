//! One whole node, which routes inputs and effects between its components.
//!
//! Start reading at [`Node::handle`], where each input is one match arm. `turn.rs` has the step that follows
//! every input, and `effects.rs` routes what the components return. A standalone node is a cluster of one.
//! Targets live in arrays indexed by slot, so the work per check does not grow with their number. This module
//! knows nothing of sockets, disks, YAML or HTTP.

mod boot;
#[cfg(test)]
pub(crate) mod cluster_tests;
mod config;
mod effects;
pub(crate) mod input;
mod keys;
pub(crate) mod leftovers;
mod lifecycle;
pub(crate) mod log_limiter;
pub(crate) mod orphans;
pub(crate) mod recorder;
pub(crate) mod saved;
pub(crate) mod snapshot;
mod targets;
mod turn;

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use base::{Slot, Time};
use model::Event;
use model::definition::is_zone_check;
use model::outcome::Probed;

use crate::alerts::incidents::Incidents;
use crate::alerts::{self, Key};
use crate::cluster::{
    Answer, Cluster, Commits, Dropped, Known, Origins, Reply, Request, Responder, Section, origins,
    status_key,
};
use crate::config::{ConfigSync, Items};
use crate::context::Shared;
use crate::explain::{Explanation, OwnerStats, StatsRequests, requests};
use crate::heartbeats::Heartbeats;
use crate::history::EventLog;
use crate::history::journal::JournalWriter;
use crate::schedule::{self, Scheduler, Totals};
use crate::targets::{PauseStore, Role, Row};
use crate::uplink::{self, Contact};
use crate::verdicts::Verdicts;
use crate::view::View;
use crate::view::notice::Ledger;
pub use config::{Config, ConfigError};
use input::{Input, Output};
use leftovers::Leftovers;
use lifecycle::Lifecycle;
use log_limiter::LogLimiter;
use orphans::Orphans;
use snapshot::Snapshot;

/// The state machine of one node, which owns all components.
#[derive(Debug)]
pub struct Node {
    config: Config,
    shared: Shared,

    config_sync: ConfigSync,
    scheduler: Scheduler,
    verdicts: Verdicts,
    incidents: Box<Incidents>,
    heartbeats: Heartbeats,
    pauses: PauseStore,
    notices: Ledger,
    items: Items,
    journal: JournalWriter,
    events: EventLog,
    stats: StatsRequests,
    origins: Origins,
    orphans: Orphans,
    leftovers: Leftovers,
    commits: Commits,
    snapshot: Snapshot,
    log_limiter: LogLimiter,
    lifecycle: Lifecycle,

    outputs: VecDeque<Output>,
}

impl Node {
    /// Creates a node without any state. Its first inputs are [`Input::Restored`] and the wall clock.
    pub fn new(config: Config) -> Result<Self, ConfigError> {
        if config.in_flight_max == 0 {
            return Err(ConfigError::NoCapacity);
        }
        // This `Cluster` is a placeholder. `restore` replaces it once the disk has been read.
        let cluster = Cluster::new(
            &config.cluster,
            Known::nobody(config.cluster.fresh_id),
            Vec::new(),
        )?;
        let me = Arc::clone(&config.cluster.name);
        let incidents = Incidents::new(
            me,
            config.patterns,
            config.probes,
            config.slice,
            config.defect,
        );
        let targets = crate::targets::Targets::new(config.probes);
        Ok(Self {
            shared: Shared::new(cluster, targets, config.cluster.is_alone, config.defect),
            config_sync: ConfigSync::new(config.probes, config.targets_max),
            scheduler: Scheduler::new(config.in_flight_max, config.slice),
            verdicts: Verdicts::default(),
            incidents: Box::new(incidents),
            heartbeats: Heartbeats::new(config.calendar),
            pauses: PauseStore::default(),
            notices: Ledger::default(),
            items: Items::default(),
            journal: JournalWriter::default(),
            events: EventLog::new(config.fresh_origin),
            stats: StatsRequests::default(),
            origins: Origins::default(),
            orphans: Orphans::default(),
            leftovers: Leftovers::default(),
            commits: Commits::default(),
            snapshot: Snapshot::new(config.view_every),
            log_limiter: LogLimiter::default(),
            lifecycle: Lifecycle::default(),
            outputs: VecDeque::new(),
            config,
        })
    }

    /// Handles an input; never fails and never blocks. If `now` goes backwards, the latest time seen is used.
    pub fn handle(&mut self, now: Time, input: Input) {
        self.shared.now = self.shared.now.max(now);
        let size = match input {
            // `size` limits how many targets this input may process. There is no limit during the boot,
            // because no checks run yet and the boot cannot finish without all targets.
            _ if self.shared.is_booting => usize::MAX,
            // Only a tick continues bulk work, such as a reload, so that a check result runs no slice.
            Input::Tick => self.config.slice.max(1),
            _ if self.has_bulk_work() => 0,
            _ => self.config.slice.max(1),
        };
        self.shared.cluster.slice.renew(size);
        let is_tick = matches!(input, Input::Tick);
        // Ignore API requests during a shutdown, because their writes would not reach the disk.
        if !(self.scheduler.is_stopping() && input.is_request()) {
            self.route(input);
        }
        if self.lifecycle.is_restored() {
            self.turn(is_tick);
        }
    }

    fn route(&mut self, input: Input) {
        let cx = &mut self.shared.context();
        let now = cx.now;
        match input {
            Input::Restored(records) => self.restore(records),
            Input::WallClock(wall) => {
                if self.shared.clock.record(now, wall) {
                    self.scheduler.clock_jumped(now, &self.shared.clock);
                    self.heartbeats.clock_jumped(&self.shared.context());
                }
            }
            Input::Load(file) => self.load(file),
            Input::Unusable(items) => self.config_sync(|it, cx| it.set_unusable(cx, items)),
            Input::Put(request, definition) => {
                self.config_sync(|it, cx| it.put(cx, request, &definition))
            }
            Input::Delete(request, name) => {
                // The target's owner does this too, unless it has just died.
                if let Some(entry) = cx.known(&name).filter(|it| !it.in_file) {
                    let row = cx.masked(entry.slot).unwrap_or_else(|| cx.row(entry.slot));
                    self.journal
                        .target_deleted(cx, &name, &row.status(), cx.now);
                }
                self.config_sync(|it, cx| it.delete(cx, request, &name))
            }
            Input::Item(request, id, item) => {
                let reply = self.items.write(cx, &id, item.as_deref());
                self.reply(request, reply);
            }
            Input::Pause(request, selectors, pause) => {
                let reply = self.pauses.pause(cx.cluster, now, selectors, &pause);
                self.reply(request, reply);
            }
            Input::Resume(request, selectors) => {
                let reply = self.pauses.resume(cx.cluster, now, cx.targets, &selectors);
                self.reply(request, reply);
            }
            Input::Probed(mut probed) => {
                // The phases of an outcome saturate at 71 minutes, and a job may run for longer.
                probed.latency = self.heartbeats.run_time(cx, probed.slot).or(probed.latency);
                self.probed(probed);
            }
            Input::Persisted(batch) => {
                self.shared.staging.persisted(batch);
                if let Some(flush) = self.commits.persisted(batch) {
                    self.shared.cluster.persisted(now, flush);
                }
            }
            Input::Received(from, way, bytes) => {
                cx.cluster.received(now, cx.freshness, (from, way), &bytes);
                self.apply_effects();
            }
            Input::Join(addresses) => cx.cluster.join(now, addresses),
            Input::Listed(addresses) => cx.cluster.listed(now, addresses),
            Input::Moved(address) => cx.cluster.move_to(now, address),
            Input::Drain(request) | Input::Forget(request, _) if cx.is_alone => {
                self.reply(request, Reply::Now(Answer::NoCluster))
            }
            Input::Drain(request) => {
                cx.cluster.drain_away(now);
                self.reply(request, Reply::Now(Answer::Accepted));
            }
            Input::Forget(request, name) => self.forget(request, &name),
            Input::Leave(_) if cx.is_alone => self.outputs.push_back(Output::Left),
            Input::Leave(within) => {
                self.lifecycle.leave(cx, within);
                self.alert(alerts::Input::Stopping);
            }
            Input::StatsRequest(request, name) => self
                .outputs
                .extend(self.stats.request(cx, request, name).map(Output::from)),
            Input::RecentResults(query, results) => {
                let slot = query.slot;
                let explanation = self.explain(query.slot);
                let cx = &mut self.shared.context();
                let stats = explanation.map(|explanation| OwnerStats {
                    by: Arc::clone(&cx.members().name),
                    explanation,
                    results: *results,
                    unable: (self.verdicts.yields().nodes(cx.row(slot).name()).cloned()).collect(),
                    heartbeat_age: self.heartbeats.heartbeat_age(cx, cx.row(slot).name()),
                    job: self.heartbeats.report(cx, slot),
                    path: self.verdicts.path_report(cx, slot),
                });
                (self.outputs).extend(requests::complete(cx, query, stats).map(Output::from));
            }
            Input::Post(to, bytes) => {
                if let Some(peer) = cx.members().living(&to) {
                    cx.cluster.send_any_size(peer, &Section::History(bytes));
                }
            }
            Input::ChangeNotice(request, change) => {
                let reply = self
                    .notices
                    .write(cx.cluster, (now, cx.clock.wall(now)), change);
                self.reply(request, reply);
            }
            Input::Alerting(plan) => {
                let servers = plan.sinks.iter().flat_map(|sink| {
                    (sink.servers.iter()).map(|it| (Arc::clone(&sink.name), it.clone()))
                });
                self.verdicts
                    .update_uplink(now, uplink::Input::Sinks(servers.collect()));
                self.incidents.configure(cx, &self.verdicts, plan);
                self.apply_effects();
            }
            Input::Alerted(id, answer) => {
                self.journal.answered(cx, id, &answer);
                if let alerts::Answer::Refused(_) = answer {
                    self.uplink(uplink::Input::Glance);
                }
                self.alert(alerts::Input::Answered(id, answer));
            }
            Input::Uplink(servers) => self.uplink(uplink::Input::Configured(servers)),
            Input::Subnets(subnets) => self.uplink(uplink::Input::Subnets(subnets)),
            Input::Connected(dial, (address, result)) => {
                let server = Contact::Server(dial.server, dial.is_ipv6);
                self.uplink(uplink::Input::Contacted(server, address, result));
            }
            Input::Silence(request, silences) => self.silence(request, &silences),
            Input::Heartbeat(request, target, heartbeat) => {
                let reply = self.heartbeats(|it, cx| it.receive(cx, target, *heartbeat));
                self.reply(request, reply);
            }
            Input::RequestsRefused => self.heartbeats(Heartbeats::requests_refused),
            Input::Fault(fault, text) => {
                self.incidents(|it, cx| it.report_fault(cx, fault, text.as_deref()))
            }
            Input::Expire(before) => self.journal.expire(before),
            Input::Tick => {
                self.scheduler.tick(cx, &self.verdicts);
                self.apply_scheduler_effects();
            }
            Input::Stop => {
                cx.cluster.store.finish_reset();
                self.journal.stop(cx);
                self.scheduler.stop(now);
                self.alert(alerts::Input::Stopping);
            }
        }
    }

    fn probed(&mut self, probed: Probed) {
        let slot = probed.slot;
        let cx = &mut self.shared.context();
        self.scheduler.probe_ended();
        let is_check = !self.verdicts.take_confirmation(cx, &probed);
        if is_check && self.scheduler.accept(cx.active, &probed) {
            self.incidents.update_warnings(cx, &probed);
            if let Some(report) = &probed.container {
                self.verdicts.note_container(cx, slot, report);
            }
            self.journal.probed(cx, &probed);
            cx.active[slot.index()].had_result = true;
            self.verdicts
                .note_onset(cx, &probed, schedule::previous_due);
            self.verdicts.count(cx, probed);
        }
        self.apply_effects();
        let cx = &mut self.shared.context();
        if is_check
            && cx.active[slot.index()].owed
            && let Some(start) = self.scheduler.owed_check(cx, &self.verdicts, slot)
        {
            self.start(start);
        }
    }

    fn silence(&mut self, request: Request, silences: &[alerts::Silence]) {
        let mut reply = Reply::Now(Answer::Accepted);
        for silence in silences {
            if silence.until > silence.updated
                && let Some(scope) = alerts::Scope::of(silence)
                && let Some(topic) = scope.alert.topic()
            {
                self.journal
                    .acknowledged(&mut self.shared.context(), topic, scope.began, silence);
            }
            let key = Key::Silence(Arc::clone(&silence.id));
            let write = self.write_entry(key, Some(silence.encode()));
            reply = Reply::WhenDurable(write, Answer::Accepted);
        }
        self.reply(request, reply);
    }

    fn forget(&mut self, request: Request, name: &str) {
        if self.shared.members().living(name).is_some() {
            return self.reply(request, Reply::Now(Answer::Alive));
        }
        let mut ids = BTreeSet::from_iter(self.shared.cluster.forget(self.shared.now, name));
        ids.extend(self.incidents(|it, cx| it.forget_unseen(cx, name)));
        let is_known = self.incidents(|it, cx| it.end_absence(cx, name)) || !ids.is_empty();
        for id in ids {
            origins::request_retirement(&mut self.shared.cluster, self.shared.now, id);
        }
        self.delete_entries_of(name);
        if !self.shared.members().knows(name) {
            self.incidents(|it, cx| it.delete_faults_of(cx, name));
        }
        let answer = if is_known {
            Answer::Accepted
        } else {
            Answer::NotFound
        };
        self.reply(request, Reply::Now(answer));
    }

    /// The next output. Drain until `None` after every [`Node::handle`].
    pub fn poll(&mut self) -> Option<Output> {
        if self.outputs.is_empty() && self.lifecycle.is_restored() {
            if self.scheduler.is_flush_due(self.shared.now) {
                self.scheduler
                    .flush_streaks(&mut self.shared.context(), &self.verdicts);
                self.apply_scheduler_effects();
                self.send_packets();
            }
            self.seal();
            let Shared {
                staging,
                targets,
                now,
                ..
            } = &mut self.shared;
            if self.snapshot.start_view(*now, staging, targets.rows()) {
                let shown = staging.show(targets.rows());
                let event = |it: Event| match is_zone_check(&it.target) {
                    true => Output::ZoneEvent(it),
                    false => Output::Event(it),
                };
                let outputs = (shown.view.into_iter().map(Output::View))
                    .chain(shown.events.into_iter().map(event))
                    .chain(shown.loaded.into_iter().map(Box::new).map(Output::Loaded))
                    .chain(
                        shown
                            .answers
                            .into_iter()
                            .map(|it| Output::Answer(it.0, it.1)),
                    );
                self.outputs.extend(outputs);
            }
        }
        crate::context::pop(&mut self.outputs)
    }

    /// Closes the current batch of changes, and passes its writes to the disk.
    fn seal(&mut self) {
        let cx = &mut self.shared.context();
        let cluster_view = self
            .snapshot
            .update(cx, &self.config_sync, self.events.version());
        let open = &mut self.shared.staging.open;
        if !open.writes.is_empty() {
            open.writes.extend(self.events.take_counter());
        }
        open.notices = self.notices.take_changed();
        open.cluster_view = cluster_view;
        let version = self.shared.cluster.store.version().unwrap_or_default();
        if let Some((batch, writes)) = self.shared.staging.seal(version) {
            self.commits.sealed(batch);
            self.outputs.push_back(Output::Persist { batch, writes });
        }
    }

    /// When [`Input::Tick`] is due, unless another input comes first.
    #[must_use]
    pub fn deadline(&self) -> Option<Time> {
        if !self.lifecycle.is_restored() {
            return None;
        }
        let Shared {
            now,
            clock,
            staging,
            ..
        } = &self.shared;
        let mut first = self.lifecycle.deadline().min(self.cluster_deadline());
        // This function runs after every input, so it uses a closure, which is faster than an iterator chain.
        let mut or = |due: Option<Time>| first = due.map_or(first, |due| first.min(due));
        or(self.scheduler.deadline(*now, clock));
        or(self.snapshot.deadline());
        or(self.snapshot.view_deadline(staging));
        or(self.verdicts.deadline(*now));
        or(self.config_sync.files().revisions.deadline());
        or(self.config_sync.deadline());
        or(self.stats.deadline());
        or(self.incidents.deadline());
        or((self.pauses.is_due() || self.has_bulk_work()).then_some(*now));
        Some(first)
    }

    /// When the cluster, the relaying of watermarks or a vote round is due.
    fn cluster_deadline(&self) -> Time {
        let or = |first: Time, due: Option<Time>| due.map_or(first, |due| due.min(first));
        let first = or(
            self.shared.cluster.deadline(),
            self.shared.freshness.deadline(),
        );
        or(first, self.verdicts.votes_deadline())
    }

    /// Whether sliced work, such as a reload, is left for a later tick.
    fn has_bulk_work(&self) -> bool {
        self.shared.cluster.ownership.has_moves()
            || self.shared.cluster.revision.is_applying
            || self.config_sync.has_bulk_work()
            || self.scheduler.is_reviewing()
            || self.shared.targets.is_reviewing_zones()
            || self.verdicts.overalls().is_due()
            || self
                .scheduler
                .is_handover_due(self.shared.continuity.last_turn())
    }

    /// The current view.
    #[must_use]
    pub const fn view(&self) -> &Arc<View> {
        self.shared.staging.view()
    }

    /// The alerts that an operator can acknowledge.
    #[must_use]
    pub fn open_alerts(&self, query: &alerts::AlertQuery) -> alerts::OpenAlerts {
        let now = self.shared.now;
        self.incidents
            .alerts()
            .open_alerts(query, now, self.shared.clock.wall(now))
    }

    /// Counters of the node's own work.
    #[must_use]
    pub fn totals(&self) -> Totals {
        Totals {
            unreadable: self.lifecycle.unreadable(),
            ..self.scheduler.totals()
        }
    }

    /// A handle with which another thread can acknowledge pings while this node is busy; `None` if the node
    /// is not a running member.
    #[must_use]
    pub fn responder(&self) -> Option<Responder> {
        self.shared.cluster.responder()
    }

    /// Whether a notification is still waiting for its [`Input::Alerted`]. If the process exits now, the
    /// notification may be repeated, or a recovery may later be sent for an alert that was never delivered.
    #[must_use]
    pub fn is_notifying(&self) -> bool {
        self.incidents.is_sending()
    }

    /// Whether a new data directory is receiving the cluster's data, so that any entry may be missing.
    #[must_use]
    pub fn is_syncing(&self) -> bool {
        self.shared.cluster.is_syncing()
    }

    /// The time in which this node is known to have read what its peers have written. Each turn extends it.
    #[must_use]
    pub fn settled(&self) -> Range<Time> {
        self.shared.continuity.settled()
    }

    /// How much of the store's limit on origins is used.
    #[must_use]
    pub const fn origin_usage(&self) -> crate::OriginUsage {
        let store = &self.shared.cluster.store;
        crate::OriginUsage {
            count: store.origin_count(),
            limit: store.config().origin_limit,
        }
    }

    /// Counters of the messages from other nodes that were dropped.
    #[must_use]
    pub const fn dropped(&self) -> Dropped {
        self.shared.cluster.dropped(&self.shared.freshness)
    }

    /// Returns the targets whose status has siblings: concurrent versions that the owner has not merged yet.
    /// A tombstone counts as a version only on the owner. Other nodes may keep a tombstone that the owner has
    /// already garbage-collected, and that the owner therefore cannot overwrite.
    #[must_use]
    pub fn siblings(&self) -> Vec<Arc<str>> {
        let split = self.shared.targets.rows().iter().filter(|(slot, row)| {
            let held = self.shared.cluster.store.entries(&status_key(row.name()));
            held.iter()
                .filter(|it| self.owns(*slot) || it.value.is_some())
                .count()
                > 1
        });
        split.map(|(_, row)| row.shared_name()).collect()
    }

    /// A target's counters and next due time; `None` if the slot is empty.
    #[must_use]
    pub fn explain(&self, slot: Slot) -> Option<Explanation> {
        let Shared {
            now, clock, active, ..
        } = &self.shared;
        Some(schedule::explain(
            *now,
            clock,
            self.latest_row(slot)?,
            &active[slot.index()],
        ))
    }

    /// The memory that the check of a container needs, and returns in [`Probed::container`]; `None` if the
    /// slot is empty.
    #[must_use]
    pub fn container_watch(&self, slot: Slot) -> Option<model::container::Watch> {
        let Shared { now, cluster, .. } = &self.shared;
        let row = self.latest_row(slot)?;
        Some(self.verdicts.container_watch(row, cluster, *now))
    }

    /// Whether this node owns the slot's target.
    #[must_use]
    pub fn owns(&self, slot: Slot) -> bool {
        self.shared.active[slot.index()].role == Role::Owner
    }

    /// The hash of the config text that defined the cluster's targets; see [`model::Targets::written`].
    #[must_use]
    pub fn targets_written(&self) -> Option<u64> {
        let manifest = self.config_sync.files().revisions.manifest();
        (!self.shared.members().is_sole && manifest.revision > 0).then_some(manifest.written)
    }

    /// How many previously known targets go unchecked because this standalone node started with a config file
    /// without a `targets` key. Their history is kept until a file with that key is loaded.
    #[must_use]
    pub const fn targets_missing(&self) -> usize {
        self.orphans.missing()
    }

    /// The targets of the config file that yield to those of the API, because they lack a secret.
    pub fn targets_set_aside(&self) -> impl Iterator<Item = &model::Definition> {
        let definitions = self.shared.targets.catalogue().set_aside().values();
        definitions.map(Arc::as_ref)
    }

    /// A target's row, including changes that the view does not show yet.
    pub(crate) fn latest_row(&self, slot: Slot) -> Option<&Row> {
        self.shared.targets.rows().get(slot)
    }

    /// Whether some node has yielded this target, and no node is known to have checked it recently.
    pub(crate) fn is_passed_around(&self, row: &Row) -> bool {
        let is_stale = || {
            let owned = self.shared.staging.owned(row.slot);
            match owned.carried.get() {
                Some(at) => self.view().is_stale(row, Some(at.age(self.shared.now))),
                // After a restart, the last check's time is unknown, so wait until every node has tried.
                None => owned.is_fallback,
            }
        };
        self.is_yielded(row) && is_stale()
    }

    /// Whether the target's maintenance is over, but no result has confirmed its failure since. `has_failed`
    /// reports a failure that may still be waiting for a test of the uplink.
    pub(crate) fn is_excused(&self, slot: Slot, has_failed: bool) -> bool {
        let holds = &self.incidents.holds;
        let is_confirmed = || {
            has_failed
                && !self.verdicts.overalls().contains(slot)
                && holds.is_awaited(slot, self.shared.active[slot.index()].last_start)
        };
        holds.is_excused(slot) && !is_confirmed()
    }

    /// Whether this node's checks show the target as up, even if that status is not stored yet.
    pub(crate) fn has_risen(&self, slot: Slot) -> bool {
        self.shared.active[slot.index()].counters.state == model::State::Up
    }

    pub(crate) fn is_yielded(&self, row: &Row) -> bool {
        self.verdicts.yields().nodes(row.name()).next().is_some()
    }
}

#[cfg(test)]
mod tests;
