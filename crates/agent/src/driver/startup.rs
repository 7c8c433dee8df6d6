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
use super::faults::Faults;
use super::history::HistoryBuffer;
use super::prepare::Preparer;
use super::sections::Sections;
use super::self_check::SelfCheck;
use super::shortage::Shortage;
use super::{
    AutoReload, Capacity, Dispatcher, Driver, LOG_TARGET, Loader, LocalFile, Message, Urgent,
    changes, guard, origins,
};
use crate::handle::NodeHandle;
use crate::handle::running::RestartSettings;
use crate::storage::disk::Disk;

/// What a [`Driver`] is built from.
pub struct Parts {
    /// The pure core.
    pub node: Node,
    /// Where the driver publishes its state.
    pub handle: Arc<NodeHandle>,
    /// The sending end of the driver's own queue.
    pub queue: SyncSender<Message>,
    /// The probe threads.
    pub workers: Workers,
    /// The state that all probes share.
    pub shared: Arc<Shared>,
    /// The store's file.
    pub disk: Disk,
    /// The cluster port. A standalone node has none.
    pub cluster: Option<Transport>,
    /// The packets that bypass the queue.
    pub urgent: Arc<Urgent>,
    /// Sends notifications.
    pub dispatcher: Dispatcher,
    /// The sections of this node's config file.
    pub local: LocalFile,
    /// The files that the config's secrets were read from.
    pub secret_files: SecretFiles,
    /// The config file, if there is one.
    pub config_path: Option<PathBuf>,
    /// Reads the config file for a reload.
    pub loader: Loader,
    /// Watches the config's files, with `--auto-reload`.
    pub auto_reload: Option<AutoReload>,
    /// The settings that the node started with.
    pub fixed: RestartSettings,
    /// The limits on concurrent checks.
    pub capacity: Capacity,
}

impl Driver {
    /// Creates the driver and loads the stored records and the config into its node.
    #[must_use]
    pub fn new(parts: Parts, records: Vec<health::Record>, file: File) -> Self {
        let self_check = SelfCheck::new(&file, parts.config_path.as_deref());
        let target_guard = guard(&parts.handle);
        let mut driver = Self {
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
            next_too_new_log_at: Time::ZERO,
            last_batch: Batch(0),
            initial_load_batch: Batch(0),
            synced_batch: Batch(0),
            unconfirmed: VecDeque::new(),
            unsynced_since: None,
            disk_checked_at: Time::ZERO,
            counted_drops: Dropped::default(),
            api_refused: 0,
            history: HistoryBuffer::default(),
            faults: Faults::default(),
            next_subnets_at: Time::ZERO,
        };
        driver.faults.secret_files = parts.secret_files;

        // Give the node its environment, and then the records from the disk.
        driver.apply_node_settings();
        driver.update_wall_clock();
        driver.feed(Input::Restored(records));
        driver.report_unreadable_records();

        // Restoring and loading may each take long, so let failure detection catch up between them.
        driver.handle_urgent_packets();

        // Load the config.
        driver.load_sections(parts.local);
        // Without a config file, `file` may have a built-in target with which the node checks
        // itself. If the restored records have made that target unnecessary, an empty file removes
        // it.
        let empty_file_if_retired = driver.self_check.retire(&driver.handle);
        let file = empty_file_if_retired.unwrap_or(file);
        let no_clients = Vec::new();
        driver.begin_load(file, no_clients, Some(changes::Load::Start));
        driver.initial_load_batch = driver.last_batch;
        driver.apply_sections();
        // The config has loaded without errors, which ends any such fault of the previous process.
        driver.report_load(&[]);
        driver
    }

    fn report_unreadable_records(&self) {
        let unreadable = self.node.totals().unreadable;
        self.handle.meters().store_unreadable.set(unreadable);
        if unreadable > 0 {
            tracing::warn!(
                target: LOG_TARGET,
                event = "store_records_skipped",
                records = unreadable,
                "skipping records in the store file that this version cannot read"
            );
        }
    }
}
