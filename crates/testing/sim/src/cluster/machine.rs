//! A machine: its clocks, its disk, and the supervisor that starts and ends its process.

use std::sync::Arc;

use base::{Duration, NodeId, Origin, Rng, Time, Version, Wall, hash64};
use health::{Batch, ClusterConfig, Config, Input, Node};
use history::ledger::Ledger;
use links::Router;
use world::{Disk, EPOCH_MS, Host};

use super::history::{HistoryFile, LedgerFolder, Uptimes};
use super::process::{Message, Process};
use super::{Cluster, Event, config, cost, items};
use crate::record::{Boot, Exit};
use crate::scenario::{Action, Detail, Scenario};
use crate::spans::NEVER;

/// The agent treats a disk that confirms nothing for this long as failing.
const DISK_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum time that a process gets to hand its targets over after SIGTERM.
const DRAIN: Duration = Duration::from_secs(6);

#[derive(Debug)]
pub(super) struct Machine {
    pub(super) process: Option<Process>,
    pub(super) disk: Disk,
    /// The time at which the disk will have written all the records that it has been given.
    disk_idle_at: Time,
    pub(super) history_file: HistoryFile,
    pub(super) history_backup: HistoryFile,
    pub(super) ledger: LedgerFolder,
    pub(super) ledger_backup: LedgerFolder,
    /// How much faster than true time the monotonic clock runs, in parts per million.
    drift: i64,
    /// The error of the wall clock that remains despite NTP, in milliseconds.
    skew_ms: i64,
    pub(super) renames: usize,
    /// The address that the machine gets at its next start. `None` keeps the current address, `Some(None)`
    /// takes an unused address, and `Some(Some(node))` takes the address of `node`.
    pub(super) moves_to: Option<Option<usize>>,
    /// The API reads that wait for a write to become visible on this node: the write's index in
    /// `Record::writes`, and its version.
    pub(super) awaited: Vec<(usize, Version)>,
}

impl Machine {
    pub(super) fn new(rng: &mut Rng, scenario: &Scenario) -> Self {
        let mut disk = Disk::default();
        disk.forgets = scenario.detail == Detail::Minimal;
        Self {
            process: None,
            disk,
            disk_idle_at: Time::ZERO,
            history_file: HistoryFile::default(),
            history_backup: HistoryFile::default(),
            ledger: LedgerFolder::default(),
            ledger_backup: LedgerFolder::default(),
            drift: rng.below(400).cast_signed() - 200,
            skew_ms: rng.below(40).cast_signed() - 20,
            renames: 0,
            moves_to: None,
            awaited: Vec::new(),
        }
    }
}

/// A process's monotonic clock, which starts at zero.
#[derive(Clone, Copy, Debug)]
pub(super) struct Clock {
    started: Time,
    /// How many microseconds this clock advances in one second of true (simulation) time.
    rate: u128,
}

impl Clock {
    pub(super) fn local(self, at: Time) -> Time {
        Time((at.since(self.started).as_micros() * self.rate / 1_000_000) as u64)
    }

    /// The first true time at which the clock has reached `local`.
    pub(super) fn true_time(self, local: Time) -> Time {
        let elapsed = (u128::from(local.0) * 1_000_000).div_ceil(self.rate);
        self.started + Duration::from_micros(u64::try_from(elapsed).unwrap_or(u64::MAX))
    }
}

/// Tracks the writes that a process has submitted, but that are not on its disk yet.
#[derive(Debug, Default)]
pub(super) struct Commits {
    last: Batch,
    synced: Batch,
    unsynced_since: Option<Time>,
    /// Whether a [`Message::CheckDisk`] is scheduled to detect a hanging disk.
    is_watched: bool,
    /// The writes that a full disk has refused. The agent retries them with the next batch.
    pub(super) refused: Vec<world::Write>,
    /// Whether the disk has confirmed nothing for `DISK_TIMEOUT`. The API then rejects writes.
    pub(super) is_hung: bool,
}

impl Cluster {
    pub(super) fn wall(&self, node: usize) -> Wall {
        let offset = |action| {
            let steps = self.env.active(action, node, self.now);
            steps
                .map(|it| it.step.delay.as_millis() as i64)
                .sum::<i64>()
        };
        let error = self.machines[node].skew_ms + offset(Action::Ahead) - offset(Action::Behind);
        Wall((EPOCH_MS + self.now.0 / 1_000).cast_signed() + error)
    }

    pub(super) fn supervise(&mut self, node: usize) {
        if self.machines[node].process.is_some() || self.env.is_stopped(node, self.now) {
            return;
        }
        if let Some(other) = self.machines[node].moves_to.take() {
            let is_free = |it: &usize| *it != node && self.machines[*it].process.is_none();
            self.network.relocate(node, other.filter(is_free));
        }

        let config = self.node_config(node);
        let is_standalone = config.cluster.is_alone;
        let seed = config.cluster.seed;

        self.record.nodes[node].reroutes.clear();
        self.record.nodes[node].boots.push(Boot {
            from: self.now,
            until: NEVER,
            exit: Exit::Killed,
            is_standalone,
            cursor: (0, 0),
        });

        let clock = Clock {
            started: self.now,
            rate: (1_000_000 + self.machines[node].drift) as u128,
        };
        let name = Arc::clone(&config.cluster.name);
        let address = config.cluster.address;
        let mut process = Process::new(Node::new(config).expect("a valid config"), name, clock);
        process.router = (!is_standalone).then(|| Router::new(address, seed));
        let file = &self.machines[node].history_file;
        let has_history = self.env.scenario.detail == Detail::Full;
        process.uptimes = has_history.then(|| {
            let folder = Box::new(self.machines[node].ledger.clone());
            let ledger = Ledger::new(Arc::clone(&process.name), folder);
            Uptimes::open(file, ledger, self.wall(node), seed)
        });
        self.machines[node].process = Some(process);

        if !is_standalone {
            self.network.listen(node, seed);
        }
        let stalls = self.env.active(Action::Stall, node, self.now);
        if let Some(until) = stalls.map(|it| it.until).max() {
            self.stall(node, until);
        }

        self.log(Some(node), None, || format!("starts at {address}"));
        self.load(node);
    }

    fn node_config(&mut self, node: usize) -> Config {
        let seed = self.rng.word();
        let env = &self.env;
        let now = self.now;
        let settings = &env.nodes[node].0;
        let peers = env.nodes_named(&settings.join).into_iter();
        let peers = peers.filter(|&peer| peer != node);
        let is_alone = env.nodes.len() == 1 || env.is(Action::Standalone, node, now);

        Config {
            cluster: ClusterConfig {
                is_alone,
                name: (settings.name.clone() + &"+".repeat(self.machines[node].renames)).into(),
                address: self.network.address(node),
                zone: settings.zone.as_str().into(),
                // Use each peer's original address, because config files are not updated when a node moves.
                join: peers.map(|peer| Host(peer as u32).address(0)).collect(),
                fresh_id: NodeId(hash64(&seed.to_le_bytes()) | 1),
                wall_ms: self.wall(node).0.unsigned_abs(),
                ..ClusterConfig::alone(seed)
            },
            in_flight_max: settings.concurrency,
            // A node processes a reload in slices of this many targets. Use small slices for odd seeds, so
            // that reloads and similar work take several ticks even with few targets.
            slice: match env.scenario.seed % 2 {
                0 => Config::default().slice,
                _ => Config::default().slice.min(env.targets.len() / 4),
            },
            fresh_origin: Origin(seed | 1),
            calendar: config::CALENDAR,
            defect: self.defect.and_then(super::Defect::of_node),
            ..Config::default()
        }
    }

    /// Gives a new process its first inputs, in the same order as the real agent does.
    fn load(&mut self, node: usize) {
        let stored = self.machines[node].disk.read().into_iter();
        let inputs = [
            Input::WallClock(self.wall(node)),
            Input::Restored(stored.filter_map(health::Record::from_bytes).collect()),
            Input::Load(self.read_file(node)),
            Input::Subnets(self.subnets(node)),
            Input::Uplink(self.uplink_servers(node)),
            items::replan(),
        ];
        inputs
            .into_iter()
            .for_each(|input| self.submit(node, input));
        let second = self.now + Duration::from_secs(1);
        self.send_at(second, node, Message::Second);
        self.schedule_wake(node);
    }

    /// Handles SIGTERM. A member keeps running until its deliveries are recorded and its targets are handed over.
    pub(super) fn terminate(&mut self, node: usize) {
        match self.process(node).node.view().cluster_view() {
            Some(_) => self.submit(node, Input::Leave(DRAIN)),
            None => self.send_at(self.now, node, Message::Exit(Exit::Stopped)),
        }
    }

    /// Ends a process. Unless the process is killed, it flushes its writes first.
    pub(super) fn exit(&mut self, node: usize, exit: Exit) {
        if self.machines[node].process.is_none() {
            return;
        }
        if exit != Exit::Killed {
            self.shut_down(node);
        }

        let machine = &mut self.machines[node];
        (machine.process, machine.disk_idle_at) = (None, self.now);
        machine.disk.crash(&mut self.rng);
        self.network.close(self.now, node);
        self.deliver_packets();

        let record = &mut self.record.nodes[node];
        let boot = record.boots.last_mut().expect("it was running");
        (boot.until, boot.exit) = (self.now, exit);
        record
            .statuses
            .iter_mut()
            .for_each(|it| it.set(self.now, None));
        record
            .items
            .iter_mut()
            .for_each(|it| it.set(self.now, None));
        self.log(Some(node), None, || format!("exits: {exit:?}"));

        let delay = match exit {
            Exit::Killed | Exit::Stopped => Duration::from_millis(50),
            Exit::NameTaken => Duration::from_secs(3),
            // Do not restart the node. Its peers would reject it again until an operator fixes its address.
            Exit::AddressTaken => return,
        };
        self.agenda.push(self.now + delay, Event::Supervise(node));
    }

    pub(super) fn stall(&mut self, node: usize, until: Time) {
        if let Some(process) = &mut self.machines[node].process {
            process.stalled_until = process.stalled_until.max(until);
        }
    }

    pub(super) fn starve(&mut self, node: usize) {
        if self.env.is(Action::Starve, node, self.now) {
            let until = self.now + self.up_to(Duration::from_millis(80));
            self.stall(node, until);
            let again = until + Duration::from_millis(1);
            self.agenda.push(again, Event::Starve(node));
        }
    }

    /// Submits a batch of writes to the disk. The disk writes the records of one batch at a time. Each batch
    /// then waits for its commit, and these waits may overlap.
    pub(super) fn commit(&mut self, node: usize, batch: Batch, writes: Vec<health::Write>) {
        let now = self.now;
        let declared = &self.env.nodes[node].0;
        let shortest = declared.shortest_commit();
        let longest = declared.longest_commit();
        let slow = self.env.active(Action::SlowDisk, node, now);
        let slowness: Duration = slow.map(|it| it.step.delay).sum();
        let commit = shortest + self.up_to(longest - shortest) + slowness;

        let is_full = self.env.is(Action::FullDisk, node, now);
        let commits = &mut self.process(node).commits;
        commits.last = batch;
        let is_watched = std::mem::replace(&mut commits.is_watched, true);
        commits.unsynced_since.get_or_insert(now);
        commits
            .refused
            .extend(writes.into_iter().map(health::Write::into_bytes));
        let writes = if is_full {
            Vec::new()
        } else {
            std::mem::take(&mut commits.refused)
        };

        let machine = &mut self.machines[node];
        machine.disk_idle_at = machine.disk_idle_at.max(now) + cost::of_records(writes.len());
        machine.disk.latency = Some(machine.disk_idle_at.since(now) + commit);
        let due = machine.disk.write(now, &mut self.rng, batch.0, writes);
        self.send_at(due, node, Message::Committed);

        if !is_watched {
            self.send_at(now + DISK_TIMEOUT, node, Message::CheckDisk);
        }
    }

    pub(super) fn committed(&mut self, node: usize) {
        if let Some(batch) = self.machines[node].disk.settle(self.now) {
            self.process(node).commits.is_hung = false;
            self.confirm(node, Batch(batch));
        }
    }

    /// If the disk has confirmed nothing for `DISK_TIMEOUT`, marks it as hung and reports the pending writes
    /// to the node as done. The agent does the same.
    pub(super) fn check_disk(&mut self, node: usize) {
        let now = self.now;
        let commits = &mut self.process(node).commits;
        match commits.unsynced_since.map(|since| since + DISK_TIMEOUT) {
            Some(due) if due <= now => {
                (commits.is_hung, commits.is_watched) = (true, false);
                let last = commits.last;
                self.confirm(node, last);
            }
            Some(due) => self.send_at(due, node, Message::CheckDisk),
            None => commits.is_watched = false,
        }
    }

    fn confirm(&mut self, node: usize, batch: Batch) {
        let now = self.now;
        let commits = &mut self.process(node).commits;
        commits.synced = commits.synced.max(batch);
        commits.unsynced_since = (commits.synced < commits.last).then_some(now);
        self.submit(node, Input::Persisted(batch));
    }
}
