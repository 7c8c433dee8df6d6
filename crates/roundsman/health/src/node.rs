//! One whole node, which routes inputs and effects between its components. Start reading at
//! [`Node::handle`].
//!
//! Readers must not see a change that a crash could undo. So changes are collected in the open
//! batch (`staging.open`), which is then sealed and handed to the disk. Once the disk has confirmed
//! it, its changes are published in a [`View`].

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
pub(crate) mod migrations;
pub(crate) mod orphans;
pub(crate) mod saved;
pub(crate) mod snapshot;
mod targets;
mod turn;

use std::collections::{BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;

use base::{NodeId, Slot, Time, Wall, Way};
use model::definition::is_zone_check;
use model::outcome::Probed;

use crate::alerts::{self, Key};
use crate::cluster::uplink::{self, Contact};
use crate::cluster::{
    Answer, Cluster, Commits, Dropped, Known, Origins, Reply, Request, Responder, Section, origins,
    status_key,
};
use crate::config::{ConfigSync, Items};
use crate::context::Shared;
use crate::explain::{Explanation, OwnerStats, RecentResults, StatsQuery, StatsRequests, requests};
use crate::heartbeats::Heartbeats;
use crate::incidents::Incidents;
use crate::incidents::journal::{EventLog, IncidentKind, JournalWriter, Topic};
use crate::schedule::{self, Scheduler, Totals};
use crate::targets::{PauseStore, Role, Row};
use crate::verdicts::Verdicts;
use crate::view::View;
use crate::view::notice::Notices;
pub use config::{Config, ConfigError};
use input::{Input, Output};
use leftovers::Leftovers;
use lifecycle::Lifecycle;
use log_limiter::LogLimiter;
use orphans::Orphans;
use snapshot::Snapshot;

/// The state machine of one node, which owns all components. A standalone node is a cluster of one.
///
/// It knows nothing of sockets, disks, YAML or HTTP. The *agent*, the program around it, runs its
/// probes and does its I/O.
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
    notices: Notices,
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

        // Begin with an empty cluster, because the saved members and store have not been read yet.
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
            notices: Notices::default(),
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
    pub fn handle(&mut self, now: Time, mut input: Input) {
        self.shared.now = self.shared.now.max(now);
        input.bound_text();

        // Limit the work of this input, so that a reload, for example, does not delay the checks.
        let is_tick = matches!(input, Input::Tick);
        let slice_size = self.slice_size(is_tick);
        self.shared.cluster.slice.renew(slice_size);

        // Ignore API requests during a shutdown, because their writes would not reach the disk.
        let is_ignored = self.scheduler.is_stopping() && input.is_request();
        if !is_ignored {
            self.route(input);
        }

        if self.lifecycle.is_restored() {
            self.turn(is_tick);
        }
    }

    fn slice_size(&self, is_tick: bool) -> usize {
        if self.shared.is_booting {
            // No checks run yet, and the boot cannot finish without all targets.
            usize::MAX
        } else if !is_tick && self.has_bulk_work() {
            // Bulk work is in progress, and only ticks continue it. Otherwise every check result
            // and every packet would have to wait for a slice.
            0
        } else {
            self.config.slice.max(1)
        }
    }

    fn route(&mut self, input: Input) {
        let cx = &mut self.shared.context();
        let now = cx.now;
        match input {
            Input::Restored(records) => self.restore(records),
            Input::WallClock(wall) => self.record_wall_clock(wall),
            Input::Load(file) => self.load(file),
            Input::Unusable(items) => {
                self.with_config_sync(|sync, cx| sync.set_unusable(cx, items))
            }
            Input::Put(request, definition) => {
                self.with_config_sync(|sync, cx| sync.put(cx, request, &definition))
            }
            Input::Delete(request, name) => self.delete_target(request, &name),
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
            Input::Probed(probed) => self.probe_finished(probed),
            Input::Persisted(batch) => {
                self.shared.staging.persisted(batch);
                if let Some(flush) = self.commits.persisted(batch) {
                    self.shared.cluster.persisted(self.shared.now, flush);
                }
            }
            Input::Received(from, way, bytes) => self.packet_received(from, way, &bytes),
            Input::Join(addresses) => cx.cluster.join(now, addresses),
            Input::Listed(resolved_peers) => cx.cluster.listed(now, resolved_peers),
            Input::Moved(address) => cx.cluster.move_to(now, address),
            Input::Drain(request) | Input::Forget(request, _) if cx.is_alone => {
                self.reply(request, Reply::Now(Answer::NoCluster))
            }
            Input::Drain(request) => {
                self.request_drain();
                self.reply(request, Reply::Now(Answer::Accepted));
            }
            Input::Forget(request, name) => self.forget_member(request, &name),
            Input::Leave(_) if cx.is_alone => self.outputs.push_back(Output::Left),
            Input::Leave(within) => {
                self.lifecycle.leave(now, within);
                self.tell_alerts(alerts::Input::Stopping);
                self.request_drain();
            }
            Input::StopAlerts => self.tell_alerts(alerts::Input::Stopping),
            Input::StatsRequest(request, name) => {
                let effects = self.stats.request(cx, request, name);
                self.outputs.extend(effects.map(Output::from));
            }
            Input::RecentResults(query, results) => self.complete_stats(query, *results),
            Input::Post(to, message) => {
                if let Some(peer) = cx.members().living(&to) {
                    cx.cluster.send_any_size(peer, &Section::History(message));
                }
            }
            Input::ChangeNotice(request, change) => {
                let wall = cx.wall();
                let reply = self.notices.write(cx.cluster, (now, wall), change);
                self.reply(request, reply);
            }
            Input::Alerting(plan) => self.configure_alerting(plan),
            Input::Alerted(id, answer) => self.sink_answered(id, answer),
            Input::Uplink(servers) => self.tell_uplink(uplink::Input::Configured(servers)),
            Input::Subnets(subnets) => self.tell_uplink(uplink::Input::Subnets(subnets)),
            Input::Connected(dial, (address, result)) => {
                let server = Contact::Server(dial.server, dial.is_ipv6);
                self.tell_uplink(uplink::Input::Contacted(server, address, result));
            }
            Input::Silence(request, silences) => self.store_silences(request, &silences),
            Input::Heartbeat(request, target, heartbeat) => {
                let reply = self
                    .with_heartbeats(|heartbeats, cx| heartbeats.receive(cx, target, *heartbeat));
                self.reply(request, reply);
            }
            Input::RequestsRefused => self.with_heartbeats(Heartbeats::requests_refused),
            Input::Fault(fault, text) => self
                .with_incidents(|incidents, cx| incidents.report_fault(cx, fault, text.as_deref())),
            Input::Expire(before) => self.journal.expire(before),
            Input::Tick => {
                self.scheduler.tick(cx, &self.verdicts);
                self.apply_scheduler_effects();
            }
            Input::Stop => self.prepare_for_exit(),
        }
    }

    fn packet_received(&mut self, from: SocketAddr, way: Way, bytes: &[u8]) {
        let cx = &mut self.shared.context();
        cx.cluster
            .received(cx.now, cx.freshness, (from, way), bytes);

        // `verdicts` and `incidents` may have effects left from earlier calls. Apply those now, so
        // that they precede the effects of this packet.
        self.apply_effects();
    }

    fn sink_answered(&mut self, id: u64, answer: alerts::Answer) {
        let cx = &mut self.shared.context();
        self.journal.answered(cx, id, &answer);
        self.record_deliveries();

        // A failed notification may be the first sign of a lost uplink.
        if let alerts::Answer::Refused(_) = answer {
            self.tell_uplink(uplink::Input::Glance);
        }
        self.tell_alerts(alerts::Input::Answered(id, answer));
    }

    /// Adds a slice of the delivered notifications to the journal, or all of them in a shutdown.
    fn record_deliveries(&mut self) {
        let limit = if self.scheduler.is_stopping() {
            usize::MAX
        } else {
            self.config.slice.max(1)
        };
        self.journal
            .record_delivered(&mut self.shared.context(), limit);
    }

    /// Drains this node as soon as its peers can take over its sinks without repeating a message.
    fn request_drain(&mut self) {
        self.lifecycle.request_drain(self.shared.now);
        self.tell_alerts(alerts::Input::HandingOver(true));
        self.drain_if_due();
    }

    fn drain_if_due(&mut self) {
        let now = self.shared.now;
        let are_alerts_settled = self.incidents.is_settled(&self.shared.context());
        if self.lifecycle.take_due_drain(now, are_alerts_settled) {
            self.shared.cluster.drain_away(now);
            self.apply_cluster_effects();

            // A drained node still sends to the sinks that no other node can use.
            self.tell_alerts(alerts::Input::HandingOver(false));
        }
    }

    /// Starts no more checks and flushes the pending writes, because the process is about to end.
    fn prepare_for_exit(&mut self) {
        let cx = &mut self.shared.context();
        // During a reset, the store holds its writes back. They must reach the disk before the
        // exit.
        cx.cluster.store.finish_reset();
        self.journal.stop(cx);
        self.scheduler.stop(cx.now);
        self.tell_alerts(alerts::Input::Stopping);
    }

    /// Handles the result of a probe, which is either a regular check or an *extra probe*. An extra
    /// probe lets this node vote on a failure that a peer has seen, or tests the uplink.
    fn probe_finished(&mut self, mut probed: Probed) {
        let slot = probed.slot;
        let cx = &mut self.shared.context();

        // For a job that sends heartbeats, use the run time as the latency.
        probed.latency = self.heartbeats.run_time(cx, slot).or(probed.latency);

        self.scheduler.probe_ended();

        // An extra probe does not count as a check, so only `verdicts` gets its result.
        let was_extra_probe = self.verdicts.handle_extra_probe_result(cx, &probed);
        if was_extra_probe {
            return self.apply_effects();
        }

        // The result is dropped if its target has been removed or redefined since the check started.
        let is_current = self.scheduler.accept_result(cx.active, &probed);
        if is_current {
            self.record_check_result(probed);
        }
        self.apply_effects();

        self.scheduler
            .set_extra_check_timer(&self.shared.context(), slot);
        self.start_owed_check(slot);
    }

    /// Starts a check that became due while the previous one ran, since checks never overlap.
    fn start_owed_check(&mut self, slot: Slot) {
        let cx = &mut self.shared.context();
        if cx.active[slot.index()].is_check_owed
            && let Some(start) = self.scheduler.start_owed_check(cx, &self.verdicts, slot)
        {
            self.run_check(start);
        }
    }

    fn record_check_result(&mut self, probed: Probed) {
        let slot = probed.slot;
        let cx = &mut self.shared.context();
        self.incidents.update_warnings(cx, &probed);
        if let Some(report) = &probed.container {
            self.verdicts.store_container_watch(cx, slot, report);
        }
        self.journal.probed(cx, &probed);

        // This flag lets `update_warnings` tell a target's first result from the later ones.
        cx.active[slot.index()].had_result = true;

        self.verdicts
            .update_onset(cx, &probed, schedule::previous_due);

        self.verdicts.count(cx, probed);
    }

    fn record_wall_clock(&mut self, wall: Wall) {
        let now = self.shared.now;
        let has_jumped = self.shared.clock.record(now, wall);
        if has_jumped {
            self.scheduler.clock_jumped(now, &self.shared.clock);
            self.heartbeats.clock_jumped(&self.shared.context());
        }
    }

    /// Deletes the definition that the API has for a target.
    fn delete_target(&mut self, request: Request, name: &Arc<str>) {
        // Unless the config file defines it too, the target disappears, so end any outage of it in
        // the journal. The target's owner does the same, but if it has just died, the outage would
        // stay open.
        let cx = &mut self.shared.context();
        if let Some(entry) = cx.known(name)
            && !entry.in_file
        {
            let row = cx.real_row(entry.slot);
            self.journal.target_deleted(cx, name, &row.status(), cx.now);
        }

        self.with_config_sync(|sync, cx| sync.delete(cx, request, name));
    }

    fn complete_stats(&mut self, query: StatsQuery, results: RecentResults) {
        let slot = query.slot;

        // The explanation is `None` if the target has been deleted since the query.
        let explanation = self.explain(slot);
        let cx = &mut self.shared.context();
        let stats = explanation.map(|explanation| {
            let name = cx.row(slot).name();
            OwnerStats {
                by: Arc::clone(&cx.members().name),
                explanation,
                results,
                unable: self.verdicts.yields().nodes(name).cloned().collect(),
                heartbeat_age: self.heartbeats.heartbeat_age(cx, name),
                job: self.heartbeats.report(cx, slot),
                path: self.verdicts.path_report(cx, slot),
            }
        });

        let effects = requests::complete(cx, query, stats);
        self.outputs.extend(effects.map(Output::from));
    }

    /// The uplink tests learn the sinks' servers, because a response from one proves that the
    /// network works.
    fn configure_alerting(&mut self, plan: Arc<alerts::Plan>) {
        let servers = plan.sinks.iter().flat_map(|sink| {
            sink.servers
                .iter()
                .map(|server| (Arc::clone(&sink.name), server.clone()))
        });
        self.tell_uplink(uplink::Input::Sinks(servers.collect()));

        let cx = &mut self.shared.context();
        self.incidents.configure(cx, &self.verdicts, plan);
        self.apply_effects();
    }

    /// Stores new or changed silences, and responds to the request once the last of them is durable.
    fn store_silences(&mut self, request: Request, silences: &[alerts::Silence]) {
        let mut reply = Reply::Now(Answer::Accepted);
        for silence in silences {
            self.record_if_acknowledgement(silence);

            let key = Key::Silence(Arc::clone(&silence.id));
            let write = self.write_entry(key, Some(silence.encode()));
            reply = Reply::WhenDurable(write, Answer::Accepted);
        }
        self.reply(request, reply);
    }

    fn record_if_acknowledgement(&mut self, silence: &alerts::Silence) {
        // An update that ends a silence sets its end to the time of the update, or earlier.
        let is_in_effect = silence.until > silence.updated;
        if is_in_effect
            && let Some(scope) = alerts::Scope::of(silence)
            // The journal has no warnings.
            && let Some(kind) = IncidentKind::from_name(scope.alert.kind.name())
        {
            let topic = Topic::new(kind, &scope.alert.name);
            let cx = &mut self.shared.context();
            self.journal.acknowledged(cx, topic, scope.began, silence);
        }
    }

    /// Removes a dead member for good: ends its alerts, and deletes its entries in the store.
    fn forget_member(&mut self, request: Request, name: &str) {
        if self.shared.members().living(name).is_some() {
            return self.reply(request, Reply::Now(Answer::Alive));
        }

        let ids = self.forget_node_ids_of(name);
        let had_incident = self.with_incidents(|incidents, cx| incidents.end_absence(cx, name));

        // A member that died long ago may be known only from the incident about its absence.
        let was_known = had_incident || !ids.is_empty();

        // The store has room for only a limited number of origins, so free the member's.
        for id in ids {
            origins::request_retirement(&mut self.shared.cluster, self.shared.now, id);
        }
        self.delete_yields_and_gaps_of(name);

        // Fault warnings are stored by name, so they stay if a current member has the same one.
        if !self.shared.members().knows(name) {
            self.with_incidents(|incidents, cx| incidents.delete_faults_of(cx, name));
        }

        let answer = if was_known {
            Answer::Accepted
        } else {
            Answer::NotFound
        };
        self.reply(request, Reply::Now(answer));
    }

    /// Returns the forgotten IDs. A member has several if, for example, its disk was replaced.
    fn forget_node_ids_of(&mut self, name: &str) -> BTreeSet<NodeId> {
        let ids_known_here = self.shared.cluster.forget(self.shared.now, name);
        let ids_known_to_peers = self
            .with_incidents(|incidents, cx| incidents.forget_member_remembered_by_peers(cx, name));
        ids_known_here
            .into_iter()
            .chain(ids_known_to_peers)
            .collect()
    }

    /// The next output. Drain until `None` after every [`Node::handle`].
    pub fn poll(&mut self) -> Option<Output> {
        if self.outputs.is_empty() && self.lifecycle.is_restored() {
            self.flush_streaks_if_due();
            self.seal_batch();
            self.publish_view_if_due();
        }
        crate::context::pop(&mut self.outputs)
    }

    fn flush_streaks_if_due(&mut self) {
        if self.scheduler.is_flush_due(self.shared.now) {
            self.scheduler
                .flush_streaks(&mut self.shared.context(), &self.verdicts);
            self.apply_scheduler_effects();
            self.send_packets();
        }
    }

    /// Publishes the changes that have reached the disk, and what has waited for them.
    fn publish_view_if_due(&mut self) {
        let now = self.shared.now;
        let staging = &mut self.shared.staging;
        if !self.snapshot.is_view_due(now, staging) {
            return;
        }
        let rows = self.shared.targets.rows();
        self.snapshot.restart_view_timer(now, rows);

        let publishable = staging.show(rows);

        // The view goes first, so that a client that gets an event or a response can already read
        // the change.
        self.outputs.extend(publishable.view.map(Output::View));
        for event in publishable.events {
            let output = if is_zone_check(&event.target) {
                Output::ZoneEvent(event)
            } else {
                Output::Event(event)
            };
            self.outputs.push_back(output);
        }
        for diff in publishable.loaded {
            self.outputs.push_back(Output::Loaded(Box::new(diff)));
        }
        for (request, answer) in publishable.answers {
            self.outputs.push_back(Output::Answer(request, answer));
        }
    }

    fn seal_batch(&mut self) {
        self.complete_open_batch();

        let store_version = self.shared.cluster.store.version().unwrap_or_default();
        if let Some((batch, writes)) = self.shared.staging.seal(store_version) {
            self.commits.sealed(batch);
            self.outputs.push_back(Output::Persist { batch, writes });
        }
    }

    /// Adds what is needed only once per batch.
    fn complete_open_batch(&mut self) {
        let cx = &mut self.shared.context();
        let cluster_view =
            self.snapshot
                .rebuild_if_due(cx, &self.config_sync, self.events.version());
        let open_batch = &mut self.shared.staging.open;
        open_batch.cluster_view = cluster_view;
        open_batch.notices = self.notices.take_changed();

        // Save the counter together with the writes, so that no event number is reused after a
        // crash.
        if !open_batch.writes.is_empty() {
            open_batch.writes.extend(self.events.take_counter());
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

        // This runs after every input, and a closure is faster here than an iterator chain.
        let mut earliest = self.lifecycle.deadline().min(self.cluster_deadline());
        let mut consider = |due: Option<Time>| earliest = earlier(earliest, due);
        consider(self.scheduler.deadline(*now, clock));
        consider(self.snapshot.deadline());
        consider(self.snapshot.view_deadline(staging));
        consider(self.verdicts.deadline(*now));
        consider(self.config_sync.files().revisions.deadline());
        consider(self.config_sync.deadline());
        consider(self.stats.deadline());
        consider(self.incidents.deadline());

        let has_work_now = self.pauses.is_due()
            || self.has_bulk_work()
            || self.journal.has_unrecorded_deliveries();
        consider(has_work_now.then_some(*now));
        Some(earliest)
    }

    /// When the cluster, the relaying of watermarks or a vote round is due.
    fn cluster_deadline(&self) -> Time {
        let first = self.shared.cluster.deadline();
        let first = earlier(first, self.shared.freshness.deadline());
        earlier(first, self.verdicts.votes_deadline())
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

    /// How far the warning about `fault` has got.
    #[must_use]
    pub fn fault_delivery(&self, fault: alerts::Fault) -> crate::incidents::FaultDelivery {
        self.incidents
            .fault_delivery(&self.shared.members().name, fault)
    }

    /// Counters of the messages from other nodes that were dropped.
    #[must_use]
    pub const fn dropped(&self) -> Dropped {
        self.shared.cluster.dropped(&self.shared.freshness)
    }

    /// The targets whose status has concurrent versions that the owner has not merged yet.
    ///
    /// A tombstone counts only on the owner. Other nodes may keep one that the owner has already
    /// garbage-collected, and therefore cannot overwrite.
    #[must_use]
    pub fn siblings(&self) -> Vec<Arc<str>> {
        let has_siblings = |slot: Slot, row: &Row| {
            let versions = self.shared.cluster.store.entries(&status_key(row.name()));
            let counted = versions
                .iter()
                .filter(|version| self.owns(slot) || version.value.is_some());
            counted.count() > 1
        };

        let rows = self.shared.targets.rows().iter();
        rows.filter(|(slot, row)| has_siblings(*slot, row))
            .map(|(_, row)| row.shared_name())
            .collect()
    }

    /// A target's counters and next due time; `None` if the slot is empty.
    #[must_use]
    pub fn explain(&self, slot: Slot) -> Option<Explanation> {
        let Shared {
            now, clock, active, ..
        } = &self.shared;
        let row = self.latest_row(slot)?;
        Some(
            self.scheduler
                .explain(*now, clock, row, &active[slot.index()]),
        )
    }

    /// The memory that the check of a container needs, and returns in [`Probed::container`]; `None` if the
    /// slot is empty.
    #[must_use]
    pub fn container_watch(&self, slot: Slot) -> Option<model::container::Watch> {
        let Shared { now, cluster, .. } = &self.shared;
        let row = self.latest_row(slot)?;
        Some(self.verdicts.container_watch(row, cluster, *now))
    }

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

    /// The targets of the config file that lack a secret, and so give way to those of the API.
    pub fn targets_set_aside(&self) -> impl Iterator<Item = &model::Definition> {
        let definitions = self.shared.targets.catalogue().set_aside().values();
        definitions.map(Arc::as_ref)
    }

    /// A target's row, including changes that the view does not show yet.
    pub fn latest_row(&self, slot: Slot) -> Option<&Row> {
        self.shared.targets.rows().get(slot)
    }

    /// The node's own buffer with the definition in `slot`, if that definition is `encoded`. A
    /// caller can keep this buffer instead of a copy.
    #[must_use]
    pub fn shared_definition(&self, slot: Slot, encoded: &[u8]) -> Option<Arc<[u8]>> {
        let stored = self.latest_row(slot)?.shared_definition();
        model::definition::is_stored_as(encoded, stored).then(|| Arc::clone(stored))
    }

    /// Whether the target's maintenance window is over, but no result has confirmed its failure
    /// since. That time does not count as downtime. `has_failed` is whether the caller has a failed
    /// result, which may still be waiting for a test of the uplink and so has not ended the wait
    /// yet.
    pub fn is_held_after_maintenance(&self, slot: Slot, has_failed: bool) -> bool {
        let holds = &self.incidents.holds;
        let is_confirmed = || {
            has_failed
                && !self.verdicts.overalls().contains(slot)
                && holds.is_awaited(slot, self.shared.active[slot.index()].last_start)
        };
        holds.is_excluded_from_downtime(slot) && !is_confirmed()
    }

    /// Whether this node's checks show the target as up, even if that status is not stored yet.
    pub fn is_up_by_own_checks(&self, slot: Slot) -> bool {
        self.shared.active[slot.index()].counters.state == model::State::Up
    }
}

fn earlier(first: Time, other: Option<Time>) -> Time {
    other.map_or(first, |other| first.min(other))
}

#[cfg(test)]
mod tests;
