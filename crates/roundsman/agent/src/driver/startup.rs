//! Builds the driver, and loads the stored records and the config into its node.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::SyncSender;

use base::Time;
use config_reader::secret::SecretFiles;
use health::{Batch, Dropped, File, Input, Node, Request};
use probes::{Shared, Workers};
use transport::Transport;

use super::by_slot::BySlot;
use super::closed_reads::ClosedReads;
use super::faults::Faults;
use super::history::HistoryBuffer;
use super::job_tokens::JobTokens;
use super::prepare::Preparer;
use super::sections::Sections;
use super::self_check::SelfCheck;
use super::shortage::Shortage;
use super::{
    AutoReload, Capacity, Dispatcher, Driver, Loader, LocalFile, Message, Urgent, api_target_guard,
    changes, origins,
};
use crate::handle::NodeHandle;
use crate::handle::running::RestartSettings;
use crate::storage::disk::Disk;

pub struct Parts {
    /// The pure core.
    pub node: Node,
    /// Where the driver publishes its state.
    pub handle: Arc<NodeHandle>,
    /// The sending end of the driver's own queue.
    pub queue: SyncSender<Message>,
    pub workers: Workers,
    pub shared: Arc<Shared>,
    pub disk: Disk,
    /// The cluster port. A standalone node has none.
    pub cluster: Option<Transport>,
    /// The packets that bypass the queue.
    pub urgent: Arc<Urgent>,
    pub dispatcher: Dispatcher,
    /// The sections of this node's config file.
    pub local: LocalFile,
    /// The files that the config's secrets were read from.
    pub secret_files: SecretFiles,
    pub config_path: Option<PathBuf>,
    /// Reads the config file for a reload.
    pub loader: Loader,
    /// Watches the config's files, with `--auto-reload`.
    pub auto_reload: Option<AutoReload>,
    pub fixed: RestartSettings,
    pub capacity: Capacity,
}

impl Driver {
    /// Creates the driver and loads the stored records and the config into its node.
    #[must_use]
    pub fn new(mut parts: Parts, records: Vec<health::Record>, file: File) -> Self {
        let self_check = SelfCheck::new(&file, parts.config_path.as_deref());
        let local = std::mem::take(&mut parts.local);
        let mut driver = Self::from_parts(parts, self_check);

        driver.restore_closed_reads(&records);
        driver.restore(records);
        // Restoring and loading may each take long, so let failure detection catch up between them.
        driver.handle_urgent_packets();
        driver.load_initial_config(local, file);
        driver
    }

    /// Builds a driver whose node has no records and no config yet.
    fn from_parts(parts: Parts, self_check: SelfCheck) -> Self {
        let target_guard = api_target_guard(&parts.handle);
        let mut faults = Faults::default();
        faults.secret_files = parts.secret_files;

        Self {
            target_guard,
            node: parts.node,
            handle: parts.handle,
            queue: parts.queue,
            workers: parts.workers,
            probe_state: parts.shared,
            disk: parts.disk,
            transport: parts.cluster,
            urgent: parts.urgent,
            responder: None,
            exit_reason: None,
            defined: BySlot::default(),
            held_checks: HashMap::new(),
            preparer: Preparer::default(),
            is_leaving: false,
            unsubmitted_jobs: Vec::new(),
            completed_locally: Vec::new(),
            current_result: None,
            waiting_clients: BTreeMap::new(),
            last_request: Request(0),
            config_path: parts.config_path,
            loader: parts.loader,
            auto_reload: parts.auto_reload,
            dispatcher: parts.dispatcher,
            sections: Sections::default(),
            next_plan_at: None,
            restart_settings: parts.fixed,
            shortage: Shortage::new(parts.capacity),
            dropped_at_limit: origins::DroppedMessages::default(),
            reload_clients: Vec::new(),
            reloaded_by: String::new(),
            pending_loads: VecDeque::new(),
            is_reading_file: false,
            has_reload_failed: false,
            reload_cause: None,
            must_read_again: false,
            self_check,
            next_periodic_tasks_at: Time::ZERO,
            last_batch: Batch(0),
            initial_load_batch: Batch(0),
            synced_batch: Batch(0),
            unconfirmed: VecDeque::new(),
            unsynced_since: None,
            disk_checked_at: Time::ZERO,
            counted_drops: Dropped::default(),
            api_refused: 0,
            history: HistoryBuffer::default(),
            faults,
            closed_reads: ClosedReads::default(),
            job_tokens: JobTokens::default(),
            next_subnets_at: Time::ZERO,
        }
    }

    /// Gives the node its settings and the wall clock, and then the records from the disk.
    fn restore(&mut self, records: Vec<health::Record>) {
        self.apply_node_settings();
        self.update_wall_clock();
        self.feed(Input::Restored(records));
        self.report_unreadable_records();
    }

    /// Puts the config that the process was started with into effect.
    fn load_initial_config(&mut self, local: LocalFile, mut file: File) {
        self.store_file_sections(local);

        // Without a config file, `file` has only a built-in target that checks this node. Leave out
        // that target if the restored targets have made it unnecessary.
        if let Some(empty_file) = self.self_check.retire(&self.handle) {
            file = empty_file;
        }
        let no_clients = Vec::new();
        self.begin_load(file, no_clients, Some(changes::Load::Start));
        // Startup is complete once the writes up to here are on disk.
        self.initial_load_batch = self.last_batch;

        self.apply_sections();
        // The config is valid, so end any warning about a reload that failed before the restart.
        self.clear_reload_fault();
    }

    fn report_unreadable_records(&self) {
        let unreadable = self.node.totals().unreadable;
        self.handle.meters().store_unreadable.set(unreadable);
        if unreadable > 0 {
            tracing::warn!(
                event = "store_records_skipped",
                records = unreadable,
                "skipping records in the store file that this version cannot read"
            );
        }
    }
}
