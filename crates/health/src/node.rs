//! One whole node: the only place where scheduling, verdicts, the cluster and the view meet.
//!
//! Drive it with [`Node::handle`] and [`Node::poll`]; start reading at [`Node::handle`], where each
//! input is one line. A lone node is a cluster of one; it only keeps its streaks on disk, for lack
//! of standbys, and applies its file without a revision.
//!
//! Targets live in dense
//! arrays indexed by slot, so the work per check does not grow
//! with their number. Does not know sockets, disks, YAML or HTTP.

mod announcements;
mod components;
mod config;
mod effects;
mod heartbeats;
mod inquire;
mod leaving;
mod leftovers;
mod notices;
mod older;
mod origins;
mod pauses;
mod readers;
mod restore;
mod scheduling;
mod statuses;
mod targets;
mod told;
mod zones;

use std::collections::VecDeque;
use std::sync::Arc;

use base::{Duration, Origin, Slot, Time, Version};
use thiserror::Error;

use crate::account::Explanation;
use crate::active_checks::{ActiveChecks, Role};
use crate::alerts::Patterns;
use crate::announcement::Ledger;
use crate::catalogue::Catalogue;
use crate::clock::NodeClock;
use crate::cluster::{Cluster, ClusterConfig, ClusterError, Dropped, Known, Responder};
use crate::config_sync::ConfigSync;
use crate::defect::Defect;
use crate::definition::ProbeKinds;
use crate::heartbeat::Calendar;
use crate::incidents::Incidents;
use crate::input::{Answer, Input, Output, Request};
use crate::row::Row;
use crate::rows::Rows;
use crate::scheduler::{self, Scheduler};
use crate::staging::Staging;
use crate::status::State;
use crate::uplink::{self, Witness};
use crate::verdicts::Verdicts;
use crate::view::{Counts, View};
use effects::Flushes;
use heartbeats::Heartbeats;
use inquire::Inquiries;
use leftovers::Leftovers;
use notices::Untold;
use origins::Origins;
use pauses::Pausing;
use readers::Readers;
use statuses::Orphans;
use zones::Zoning;

/// Settings that are fixed for the lifetime of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// The most checks under way at once. At least 1; the agent derives it from the limit on
    /// file descriptors.
    pub in_flight_max: u32,
    /// The most targets, from all sources together. Default 1,000,000.
    pub targets_max: u32,
    /// The origin to take if the disk holds none; random.
    pub fresh_origin: Origin,
    /// How often readers may see a new view while nobody waits for one. Default 50 ms.
    pub view_every: Duration,
    /// The most targets that one input's share of a revision or a change of members handles. At
    /// least 1. Default 1,000.
    pub slice: usize,
    /// Name, address and peers. Default: a lone node.
    pub cluster: ClusterConfig,
    /// How silences match regular expressions. Default: not at all.
    pub patterns: Patterns,
    /// Evaluates the cron schedules of `push` targets. Default: no schedule has any run.
    pub calendar: Calendar,
    /// Validates and describes probes. Default: every probe is valid.
    pub probes: ProbeKinds,
    /// A planted defect, to prove that the tests catch it.
    #[doc(hidden)]
    pub defect: Option<Defect>,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            in_flight_max: 4_096,
            targets_max: 1_000_000,
            fresh_origin: Origin(1),
            view_every: Duration::from_millis(50),
            slice: 1_000,
            cluster: ClusterConfig::alone(1),
            patterns: Patterns::default(),
            calendar: Calendar::default(),
            probes: ProbeKinds::default(),
            defect: None,
        }
    }
}

/// A config that no node can work with. Nothing was made.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum ConfigError {
    /// No check could ever start.
    #[error("in_flight_max is 0; raise the process's file descriptor limit")]
    NoRoom,
    /// The cluster settings are invalid.
    #[error("{0}")]
    Cluster(#[from] ClusterError),
}

/// What a node counts of its own work.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// Checks started.
    pub started: u64,
    /// Checks skipped: missed in a stall, or the target's last check was still queued or running.
    pub skipped: u64,
    /// Checks under way.
    pub in_flight: u32,
    /// Checks that are due but held back by the rate or concurrency limit.
    pub waiting: usize,
    /// Outcomes of checks whose target is gone or was defined anew meanwhile.
    pub dropped: u64,
    /// Records at boot that could not be read; their targets start anew.
    pub unreadable: u64,
    /// Probes made because another node asked.
    pub opinions: u64,
}

/// Capacity that the output queue keeps once it is drained.
const OUTPUTS_KEPT: usize = 64;
/// A view copies a pointer per chunk of rows, so very large ones are made less often.
const VIEW_PER_ROW: Duration = Duration::from_nanos(200);

/// One node.
#[derive(Debug)]
pub struct Node {
    config: Config,
    now: Time,
    clock: NodeClock,
    version: Version,
    written: Version,

    // Targets and their statuses.
    catalogue: Catalogue,
    rows: Rows,
    counts: Counts,
    staging: Staging,
    view_at: Time,

    // The checks made here.
    scheduler: Scheduler,
    active: ActiveChecks,

    // Cluster state; a lone node has it too.
    cluster: Cluster,
    verdicts: Verdicts,
    orphans: Orphans,
    /// How far the targets were searched for those that older members cannot probe.
    spoken_for: usize,
    zoning: Zoning,
    pausing: Pausing,
    config_sync: ConfigSync,
    /// The store origins that this node has published as its own.
    origins: Origins,
    /// Pending requests to other owners for a target's recent outcomes.
    inquiries: Inquiries,
    incidents: Box<Incidents>,
    announcements: Ledger,
    heartbeats: Heartbeats,
    leftovers: Leftovers,
    flushes: Flushes,
    readers: Readers,
    /// Rate limiting and batching of notices.
    untold: Untold,
    /// Start and deadline of a graceful leave.
    leaving: Option<(Time, Time)>,
    /// When the once-a-second housekeeping runs next.
    housekeeping_at: Time,
    last_turn: Time,

    /// [`Input::Restored`] has arrived. Until then the node is idle.
    is_restored: bool,
    /// True between the restore and the first load of the config file, which may still shadow API
    /// definitions.
    is_booting: bool,
    is_stopping: bool,
    /// Records at boot that could not be read.
    unreadable: u64,
    outputs: VecDeque<Output>,
}

impl Node {
    /// A node that knows nothing yet; give it [`Input::Restored`] first, then the wall clock.
    pub fn new(config: Config) -> Result<Self, ConfigError> {
        if config.in_flight_max == 0 {
            return Err(ConfigError::NoRoom);
        }
        // A placeholder: `restore` replaces this cluster once the disk has been read.
        let nobody = Known::nobody(config.cluster.fresh_id);
        let cluster = Cluster::new(&config.cluster, nobody, Vec::new())?;
        let version = Version {
            origin: config.fresh_origin,
            seq: 0,
        };
        let me = Arc::clone(&config.cluster.name);
        let incidents = Incidents::new(
            me,
            config.patterns,
            config.probes,
            config.slice,
            config.defect,
        );
        Ok(Self {
            now: Time::ZERO,
            clock: NodeClock::default(),
            version,
            written: Version::default(),
            catalogue: Catalogue::default(),
            rows: Rows::default(),
            counts: Counts::default(),
            staging: Staging::new(),
            view_at: Time::ZERO,
            scheduler: Scheduler::new(config.in_flight_max, config.slice),
            active: ActiveChecks::default(),
            cluster,
            verdicts: Verdicts::default(),
            orphans: Orphans::default(),
            spoken_for: 0,
            zoning: Zoning::default(),
            pausing: Pausing::default(),
            config_sync: ConfigSync::new(config.probes, config.targets_max),
            origins: Origins::default(),
            inquiries: Inquiries::default(),
            incidents: Box::new(incidents),
            announcements: Ledger::default(),
            heartbeats: Heartbeats::default(),
            leftovers: Leftovers::default(),
            flushes: Flushes::default(),
            readers: Readers::default(),
            untold: Untold::default(),
            leaving: None,
            housekeeping_at: Time::ZERO,
            last_turn: Time::ZERO,
            is_restored: false,
            is_booting: false,
            is_stopping: false,
            unreadable: 0,
            outputs: VecDeque::new(),
            config,
        })
    }

    /// Takes in what happened; never fails, never waits. `now` never goes back.
    pub fn handle(&mut self, now: Time, input: Input) {
        self.now = self.now.max(now);
        let size = match input {
            // No check runs yet, and the end of the boot needs all targets.
            _ if self.is_booting => usize::MAX,
            // Ticks alone continue bulk work, or a batch of results would do a slice for each.
            Input::Tick => self.config.slice.max(1),
            _ if self.has_bulk_work() => 0,
            _ => self.config.slice.max(1),
        };
        self.cluster.slice.renew(size);
        match input {
            // Requests get no answer during shutdown: their writes would not reach the disk.
            Input::Load(..)
            | Input::Put(..)
            | Input::Delete(..)
            | Input::Pause(..)
            | Input::Resume(..)
            | Input::Drain(..)
            | Input::Forget(..)
            | Input::Inquire(..)
            | Input::Announce(..)
            | Input::Silence(..)
            | Input::Heartbeat(..)
                if self.is_stopping => {}
            Input::Restored(records) => self.restore(records),
            Input::WallClock(wall) => {
                if self.clock.hear(self.now, wall) {
                    self.scheduler.clock_jumped(self.now, &self.clock);
                    self.redate_jobs();
                }
            }
            Input::Load(file) => self.load(file),
            Input::Unusable(items) => self.config_sync(|it, cx| it.set_unusable(cx, items)),
            Input::Put(request, definition) => {
                self.config_sync(|it, cx| it.put(cx, request, &definition))
            }
            Input::Delete(request, name) => {
                self.config_sync(|it, cx| it.delete(cx, request, &name))
            }
            Input::Pause(request, selectors, pause) => self.pause(request, selectors, &pause),
            Input::Resume(request, selectors) => self.resume(request, &selectors),
            Input::Probed(probed) => self.probed(probed),
            Input::Persisted(batch) => self.persisted(batch),
            Input::Received(from, way, bytes) => self.received(from, way, &bytes),
            Input::Join(addresses) => self.join(addresses),
            Input::Listed(addresses) => self.cluster.listed(self.now, addresses),
            Input::Moved(address) => self.cluster.move_to(self.now, address),
            Input::Drain(request) => self.drain_away(request),
            Input::Leave(within) => self.leave(within),
            Input::Forget(request, name) => self.forget(request, &name),
            Input::Inquire(request, name) => self.inquire(request, &name),
            Input::Tell(inquiry, findings) => self.tell(inquiry, *findings),
            Input::Post(to, bytes) => self.post(&to, bytes),
            Input::Announce(request, change) => self.announce(request, change),
            Input::Alerting(plan) => self.plan_alerts(plan),
            Input::Alerted(id, answer) => self.alerted(id, answer),
            Input::Uplink(servers) => self
                .verdicts
                .update_uplink(self.now, uplink::Input::Configured(servers)),
            Input::Connected(server, connection) => {
                let input = uplink::Input::Tested(Witness::Server(server), connection);
                self.verdicts.update_uplink(self.now, input);
            }
            Input::Silence(request, silence) => self.silence(request, &silence),
            Input::Heartbeat(request, target, heartbeat) => {
                self.take_heartbeat(request, target, *heartbeat);
            }
            Input::RequestsRefused => self.heartbeats_refused(),
            Input::Fault(fault, text) => {
                self.incidents(|it, cx| it.report_fault(cx, fault, text.as_deref()))
            }
            Input::Tick => self.tick_scheduler(),
            Input::Stop => self.stop(),
        }
        if !self.is_restored {
            return;
        }
        self.turn();
        // Last, because `turn` may have changed ownership.
        self.start_checks();
    }

    /// What shall be done next; drain until `None` after every [`Node::handle`].
    pub fn poll(&mut self) -> Option<Output> {
        if self.outputs.is_empty() && self.is_restored {
            self.flush_streaks();
            self.seal();
            // Views are rate-limited, except when an answer waits for one.
            if self.staging.is_ready() && (self.now >= self.view_at || self.staging.is_awaited()) {
                self.staging.show(&self.rows, &mut self.outputs);
                let rows = u32::try_from(self.rows.room()).unwrap_or(u32::MAX);
                self.view_at = self.now + self.config.view_every.max(VIEW_PER_ROW * rows);
            }
        }
        let first = self.outputs.pop_front();
        if first.is_none() && self.outputs.capacity() > OUTPUTS_KEPT {
            // Release the memory that a bulk load left in the queue.
            self.outputs.shrink_to(OUTPUTS_KEPT);
        }
        first
    }

    /// When to give [`Input::Tick`], if nothing happens before.
    #[must_use]
    pub fn deadline(&self) -> Option<Time> {
        if !self.is_restored {
            return None;
        }
        let mut first = None;
        // No iterator chain: this runs after every input.
        let mut or = |due: Option<Time>| {
            if let Some(due) = due {
                first = Some(first.map_or(due, |first: Time| first.min(due)));
            }
        };
        or(self.scheduler.deadline(self.now, &self.clock));
        or(self.staging.is_ready().then_some(self.view_at));
        or(Some(self.cluster.deadline()));
        or(Some(self.housekeeping_at));
        or(self.readers.deadline());
        or(self.verdicts.deadline(self.now));
        or(self.cluster.revisions.deadline());
        or(self.config_sync.deadline());
        or(self.inquiries.deadline());
        or(self.incidents.deadline());
        or((self.pausing.is_due() || self.has_bulk_work()).then_some(self.now));
        first
    }

    /// What readers see.
    #[must_use]
    pub const fn view(&self) -> &Arc<View> {
        self.staging.view()
    }

    /// What the node counts of its own work.
    #[must_use]
    pub fn tally(&self) -> Tally {
        Tally {
            unreadable: self.unreadable,
            ..self.scheduler.tally()
        }
    }

    /// What another thread needs to acknowledge pings while this node is busy; `None` if it is not
    /// a running member.
    #[must_use]
    pub fn responder(&self) -> Option<Responder> {
        self.cluster.responder()
    }

    /// Whether an [`Input::Alerted`] is outstanding. An exit before it arrives can repeat the
    /// notification, or cause the recovery of an alert that was never sent.
    #[must_use]
    pub fn is_notifying(&self) -> bool {
        self.incidents.is_sending()
    }

    /// What was dropped of what other nodes sent.
    #[must_use]
    pub const fn dropped(&self) -> Dropped {
        self.cluster.dropped()
    }

    /// Targets with concurrent status writes that their owner has not yet collapsed into one. A
    /// tombstone counts only on the owner: each node collects it in its own time, and the owner
    /// cannot supersede one that it has collected.
    #[must_use]
    pub fn siblings(&self) -> Vec<Arc<str>> {
        let key = |row: &Row| crate::cluster::status_key(row.name());
        let store = &self.cluster.store;
        let rows = self.rows.iter().map(|(_, row)| row);
        let split = rows.filter(|row| {
            let is_owner = self.active[row.slot.index()].role == Role::Owner;
            let held = store.entries(&key(row)).into_iter();
            held.filter(|it| is_owner || it.value.is_some()).count() > 1
        });
        split.map(Row::title).collect()
    }

    /// A target's counters and next due time; `None` if the slot is empty.
    #[must_use]
    pub fn explain(&self, slot: Slot) -> Option<Explanation> {
        let row = self.rows.get(slot)?;
        let active = &self.active[slot.index()];
        if !active.is_live {
            return Some(Explanation {
                state: row.state(),
                ..Explanation::default()
            });
        }
        let phase = scheduler::phase(row.name(), active.interval);
        let next = scheduler::next_due(self.clock.node(self.now), active.interval, phase);
        Some(Explanation {
            state: active.counters.state,
            failures: active.counters.failures,
            successes: active.counters.successes,
            window: active.counters.window,
            in_flight: active.in_flight,
            next_due: (active.counters.state != State::Paused && active.role != Role::None)
                .then(|| self.clock.time(next)),
        })
    }

    /// Whether work is left that did not fit a slice.
    fn has_bulk_work(&self) -> bool {
        self.cluster.ownership.has_moves()
            || self.cluster.revisions.is_applying()
            || self.config_sync.has_bulk_work()
            || self.scheduler.is_reviewing()
            || self.scheduler.is_handover_due(self.last_turn)
    }

    fn stop(&mut self) {
        self.is_stopping = true;
        self.scheduler.stop(self.now);
        self.alert(crate::alerts::Input::Stopping);
    }

    fn row(&self, slot: Slot) -> &Row {
        self.rows.get(slot).expect("a live slot has a row")
    }

    fn answer(&mut self, request: Request, answer: Answer) {
        self.staging.open.answers.push((request, answer));
    }
}

#[cfg(test)]
mod tests;
#[cfg(test)]
mod together;
