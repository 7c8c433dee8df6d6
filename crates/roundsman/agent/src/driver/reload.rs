//! Reloads the config file while checks continue.
//!
//! A separate thread reads and encodes the file, and returns it in [`Message::ConfigFileRead`]. The
//! node applies it in slices, and the next reload may begin meanwhile. An invalid or empty file
//! changes nothing.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};

use config::Config;
use config_reader::Position;
use config_reader::error::ConfigError;
use config_reader::secret::SecretFiles;
use health::{Cause, Diff, File, Input, View};
use tokio::sync::oneshot;
use transport::Keyring;

use super::changes::Load;
use super::{AutoReload, Driver, LocalFile, Message, api_target_guard, renames};
use crate::handle::{NodeHandle, Settings};

/// Loads and validates the config at a path, with the command-line options applied.
pub type Loader = Arc<dyn Fn(&Path) -> Result<Config, Vec<ConfigError>> + Send + Sync>;

/// A config without its targets, and the parts of it that the node needs.
pub(crate) type ReadResult = Result<Box<(Config, File)>, Vec<ConfigError>>;
pub(super) type ReloadReply = oneshot::Sender<Result<Diff, Vec<ConfigError>>>;

/// The result of a load with more targets than this is reported from a separate thread.
const REPORT_INLINE_MAX: usize = 10_000;

/// How a read of the config file has ended.
#[derive(Debug)]
pub enum ReadOutcome<T> {
    Finished(T),
    /// The file was still being written. An automatic reload reads the file again later.
    Postponed,
}

/// A load that the node has not reported yet.
#[derive(Default)]
pub(super) struct PendingLoad {
    /// The clients that wait for its diff.
    clients: Vec<ReloadReply>,
    /// What the change log needs to describe it, if it is logged.
    load_to_log: Option<Load>,
}

/// One read of the config file, which runs on its own thread.
struct FileRead {
    path: PathBuf,
    loader: Loader,
    handle: Arc<NodeHandle>,
    auto_reload: Option<AutoReload>,
    cause: Cause,
}

/// Whether a read is a reload, which puts the file into effect. With [`Cause::Wanted`], the node
/// only needs the targets that it has read before, in order to publish them to the cluster.
fn is_reload(cause: Cause) -> bool {
    cause != Cause::Wanted
}

impl FileRead {
    /// Reads, checks and encodes the file, and returns the message for the driver.
    fn run(&self) -> Message {
        let mut secret_files = SecretFiles::default();
        let loaded = secret_files.record(|| match &self.auto_reload {
            Some(auto_reload) => auto_reload.load(self.cause, || self.load()),
            None => ReadOutcome::Finished(self.load()),
        });
        // The trusted certificates are read again too.
        net::tls::trust::reload();

        let outcome = match loaded {
            ReadOutcome::Finished(result) => {
                ReadOutcome::Finished(result.and_then(|config| self.check_and_encode(config)))
            }
            ReadOutcome::Postponed => ReadOutcome::Postponed,
        };
        Message::ConfigFileRead(outcome, secret_files)
    }

    /// Reads and validates the file, and reports its warnings. A panic of the parser becomes an
    /// error.
    fn load(&self) -> Result<Config, Vec<ConfigError>> {
        let read = || {
            let config = (self.loader)(&self.path)?;
            if is_reload(self.cause) {
                self.handle.report_config_warnings(&config);
            }
            Ok(config)
        };

        // The driver must get a result even after a panic.
        catch_unwind(AssertUnwindSafe(read))
            .unwrap_or_else(|_| Err(vec![file_error(&self.path, READER_PANICKED)]))
    }

    fn check_and_encode(&self, config: Config) -> ReadResult {
        match self.reason_to_refuse(&config) {
            Some(error) if is_reload(self.cause) => Err(vec![file_error(&self.path, &error)]),
            Some(_) | None => Ok(encode(config)),
        }
    }

    /// Why a valid config cannot take effect: its names conflict with those in effect.
    fn reason_to_refuse(&self, config: &Config) -> Option<String> {
        if self.cause == Cause::Forced {
            return None;
        }
        renames::find_name_conflict(&self.handle.view_owned(), &config.targets)
    }
}

/// Merges the causes of two requests that share one read. The stronger one wins.
const fn strongest(pending: Option<Cause>, new: Cause) -> Cause {
    match (pending, new) {
        (Some(Cause::Forced), _) | (_, Cause::Forced) => Cause::Forced,
        (Some(Cause::Requested), _) | (_, Cause::Requested) => Cause::Requested,
        (Some(Cause::Changed), _) | (_, Cause::Changed) => Cause::Changed,
        (_, Cause::Wanted) => Cause::Wanted,
    }
}

/// Encodes the targets, and frees their parsed form.
fn encode(mut config: Config) -> Box<(Config, File)> {
    let file = config.take_file(Cause::default());
    Box::new((config, file))
}

impl Driver {
    /// Reads the config file on a separate thread, so that a large file delays no check. If a read
    /// is already running, another read follows.
    ///
    /// Most reads are reloads. The exception is a read that only fetches the file's targets again,
    /// for the node to publish to the cluster.
    pub(super) fn request_file_read(&mut self, cause: Cause) {
        if is_reload(cause) {
            self.tell_supervisor_reload_started();
        }

        // Several requests can share one read. If one is a forced reload, for example, the shared
        // read is forced.
        let merged_cause = strongest(self.reload_cause, cause);
        self.reload_cause = Some(merged_cause);

        if self.is_reading_file {
            self.must_read_again = true;
            return;
        }
        self.is_reading_file = true;

        match self.config_path.clone() {
            Some(path) => self.start_reading(&path, merged_cause),
            None => self.reload_without_file(merged_cause),
        }
    }

    /// Completes a reload at once, with the built-in config in place of a file.
    fn reload_without_file(&mut self, cause: Cause) {
        let is_admin = true;
        if let Some(instructions) = self.handle.config_source().instructions(is_admin)
            && is_reload(cause)
        {
            tracing::warn!(event = "reload_without_config", "{instructions}");
        }

        let config = self.self_check.config();
        let outcome = ReadOutcome::Finished(Ok(encode(config)));
        self.handle_file_read(outcome, SecretFiles::default());
    }

    /// Starts the thread that reads the file and responds with [`Message::ConfigFileRead`].
    fn start_reading(&mut self, path: &Path, cause: Cause) {
        // Only a reload applies the file's changes, so only a reload may tell `auto_reload` that
        // the changes were seen.
        let auto_reload = if is_reload(cause) {
            self.auto_reload.clone()
        } else {
            None
        };
        let file_read = FileRead {
            path: path.to_owned(),
            loader: Arc::clone(&self.loader),
            handle: Arc::clone(&self.handle),
            auto_reload,
            cause,
        };

        let queue = self.queue.clone();
        let read_and_report = move || drop(queue.send(file_read.run()));
        let thread = std::thread::Builder::new().name("reload".into());
        if let Err(error) = thread.spawn(read_and_report) {
            let why = format!(
                "cannot start a thread to read the config: {error}; raise the limit on processes, and reload again"
            );
            let outcome = ReadOutcome::Finished(Err(vec![file_error(path, &why)]));
            self.handle_file_read(outcome, SecretFiles::default());
        }
    }

    /// Tells the service manager that a reload has begun.
    fn tell_supervisor_reload_started(&self) {
        self.handle.supervisor().reloads();
    }

    /// Tells the service manager that the reload is over. It waits for this after every reload,
    /// whether that was applied, rejected or postponed.
    fn tell_supervisor_reload_finished(&self) {
        self.handle.supervisor().has_reloaded();
    }

    /// Starts another read for the cause that is still in `reload_cause`.
    fn read_again(&mut self) {
        // `request_file_read` keeps the stronger of the two causes, and `Wanted` is the weakest.
        self.request_file_read(Cause::Wanted);
    }

    /// Acts on a completed read of the config file. A reload applies or rejects the config, and any
    /// other read only passes the file's targets to the node.
    pub(super) fn handle_file_read(
        &mut self,
        outcome: ReadOutcome<ReadResult>,
        secret_files: SecretFiles,
    ) {
        self.is_reading_file = false;
        if std::mem::take(&mut self.must_read_again) {
            // A request arrived during the read, so `outcome` may already be out of date.
            self.read_again();
            return;
        }

        let cause = self.reload_cause.take().unwrap_or_default();
        let ReadOutcome::Finished(result) = outcome else {
            // The service manager must not wait for a postponed reload.
            self.tell_supervisor_reload_finished();
            return;
        };
        if is_reload(cause) {
            self.apply_or_reject(result, cause, secret_files);
        } else {
            self.pass_wanted_targets_to_node(result);
        }
    }

    /// Gives the node the targets that it wants for publishing to the cluster. The node accepts
    /// only content that it has read before. This is not a reload, so the settings stay as they are
    /// and errors are not reported.
    fn pass_wanted_targets_to_node(&mut self, result: ReadResult) {
        if let Ok(config_and_file) = result {
            let (_config, file) = *config_and_file;
            let cause = Cause::Wanted;
            self.begin_unlogged_load(File { cause, ..file });
        }
    }

    /// Applies the config that a reload has read, or reports its errors.
    fn apply_or_reject(&mut self, result: ReadResult, cause: Cause, secret_files: SecretFiles) {
        self.has_reload_failed = result.is_err();
        let author = std::mem::take(&mut self.reloaded_by);
        match result {
            Ok(config_and_file) => {
                let (config, file) = *config_and_file;
                self.apply_config(config, File { cause, ..file }, secret_files, author);
            }
            Err(errors) => self.reject_config(&errors),
        }
    }

    /// Puts a valid config into effect. `config` has the settings and the resolved sections for the
    /// driver, and `node_input` has the parts for the node, such as the encoded targets.
    fn apply_config(
        &mut self,
        config: Config,
        node_input: File,
        secret_files: SecretFiles,
        author: String,
    ) {
        // Capture the old config, which the change log compares with the new config.
        let load_to_log = Load::capture_before_reload(&self.handle, author);

        self.faults.secret_files = secret_files;
        self.clear_reload_fault();
        self.warn_about_restart_settings(&config);

        self.store_file_sections(LocalFile::of(&config));
        self.apply_settings_and_keys(config);
        self.recompile_for_reload();

        // The node applies the targets in slices, and the clients wait until it has finished.
        let clients = std::mem::take(&mut self.reload_clients);
        self.begin_load(node_input, clients, Some(load_to_log));

        // This comes last, because the node decides during the load which sections are in effect.
        self.apply_sections();
    }

    /// Applies the settings and cluster keys of a reloaded file. Without a config path, `config`
    /// has only built-in values, so nothing changes.
    fn apply_settings_and_keys(&mut self, config: Config) {
        if self.config_path.is_none() {
            return;
        }
        let settings = Settings::of(&config);
        self.rekey(config.cluster.keyring);
        self.handle.publish_settings(Arc::new(settings));
        self.target_guard = api_target_guard(&self.handle);
        self.apply_node_settings();
    }

    /// Ends the fault of an earlier failed reload, if there is one.
    pub(super) fn clear_reload_fault(&mut self) {
        let no_errors = [];
        self.report_load(&no_errors);
    }

    /// Reports why the file was not reloaded.
    fn reject_config(&mut self, errors: &[ConfigError]) {
        // Log first, so that the cause is available when the metric shows the failure.
        for error in errors {
            tracing::error!(event = "config_error", "{error}");
        }
        tracing::error!(
            event = "config_reload_failed",
            faults = errors.len(),
            "the config was not reloaded; the previous config stays in effect"
        );

        self.handle.meters().reload_ok.set(0);
        self.tell_supervisor_reload_finished();
        self.report_load(errors);
        for reply in self.reload_clients.drain(..) {
            let _ = reply.send(Err(errors.to_vec()));
        }
    }

    /// Begins a load for which no client waits, and which the change log omits.
    pub(super) fn begin_unlogged_load(&mut self, file: File) {
        self.begin_load(file, Vec::new(), None);
    }

    /// Has the node start to apply a config file. Once the file is in effect, `clients` are informed
    /// what has changed, and `load_to_log` is added to the change log.
    pub(super) fn begin_load(
        &mut self,
        file: File,
        clients: Vec<ReloadReply>,
        load_to_log: Option<Load>,
    ) {
        // Loading many targets takes long, so allow more time before the node counts as stalled.
        let target_count = file.targets.as_ref().map_or(0, health::Targets::count);
        self.handle
            .liveness_monitor()
            .extend_deadline(self.handle.clock().now(), target_count);

        self.pending_loads.push_back(PendingLoad {
            clients,
            load_to_log,
        });
        self.feed(Input::Load(file));
    }

    /// A load continues only as fast as the disk confirms its slices.
    pub(super) fn expedite_load(&self) {
        if !self.pending_loads.is_empty() && self.synced_batch < self.last_batch {
            self.disk.expedite();
        }
    }

    /// Reports, in the log and as a metric, the changed settings that take effect only after a
    /// restart.
    fn warn_about_restart_settings(&self, config: &Config) {
        // Without a config path, `config` has only built-in values, which nobody has changed.
        if self.config_path.is_none() {
            return;
        }
        let keys = self
            .restart_settings
            .pending(self.handle.identity(), config)
            .join(", ");
        let meter = &self.handle.meters().restart_required;
        meter.set(u64::from(!keys.is_empty()));
        if !keys.is_empty() {
            tracing::warn!(
                event = "restart_required",
                keys,
                "these settings take effect after a restart"
            );
        }
    }

    /// Applies the cluster keys of the reloaded file.
    fn rekey(&self, keyring: Keyring) {
        let Some(transport) = &self.transport else {
            return;
        };
        if let Err(error) = transport.rekey(keyring) {
            tracing::warn!(event = "cluster_rekey_failed", %error, "cannot apply the new cluster keys; the previous keys stay in use");
        }
    }

    /// Completes the oldest pending load, which the node has now applied: updates the warnings and
    /// the metrics, informs the service manager, and reports the diff.
    pub(super) fn handle_loaded(&mut self, mut diff: Diff) {
        let PendingLoad {
            clients,
            load_to_log,
        } = self.pending_loads.pop_front().unwrap_or_default();

        self.warn_about_missing_targets();
        // Update the warnings now, because the response to a reload includes them.
        self.report_missing_secrets();

        // A newer reload may have been rejected during this load. If so, the metric stays at 0.
        let is_latest_reload_ok = !self.has_reload_failed;
        self.handle
            .meters()
            .reload_ok
            .set(u64::from(is_latest_reload_ok));

        // The service manager waits until the last pending load is applied.
        if self.pending_loads.is_empty() {
            self.tell_supervisor_reload_finished();
        }
        self.set_reload_time_metric();

        // The node's diff has only the targets. Add the changes of the other sections.
        diff.sections = self.sections.changes();
        log_diff(&diff);
        self.finish_load(diff, clients, load_to_log);
    }

    /// Warns if the config has no `targets` key, although targets existed before.
    fn warn_about_missing_targets(&self) {
        let count = self.node.targets_missing();
        if count > 0 {
            tracing::warn!(
                event = "targets_missing",
                count,
                "the config has no `targets` key, so the previous targets are not checked; restore \
                 them, or set `targets: []` to delete their history"
            );
        }
    }

    /// Sets the metric for the time of the latest load to now.
    fn set_reload_time_metric(&self) {
        let unix_seconds = self.handle.clock().wall().0 / 1_000;
        let meter = &self.handle.meters().reloaded_at;
        meter.set(u64::try_from(unix_seconds).unwrap_or(0));
    }

    /// Does the last steps of a load: warns about targets that no node checks, adds `load_to_log`
    /// (if any) to the change log, and sends the diff to the waiting `clients`.
    ///
    /// These steps take longer with more targets, so a large load runs them on a separate thread.
    fn finish_load(&self, diff: Diff, clients: Vec<ReloadReply>, load_to_log: Option<Load>) {
        let handle = Arc::clone(&self.handle);
        let sections = self.sections.current();
        let view = Arc::clone(self.node.view());
        let is_large = view.len() + diff.removed.len() > REPORT_INLINE_MAX;
        // A standalone node has no peer that could check the targets of other zones.
        let is_standalone = !self.is_clustered();
        let standalone_zone = is_standalone.then(|| Arc::clone(&self.handle.identity().zone));

        let finish = move || {
            if let Some(zone) = standalone_zone {
                warn_about_unchecked_targets(&view, &zone);
            }
            if let Some(load) = load_to_log {
                load.log(&handle, &diff, &view, &sections);
            }
            for client in clients {
                let _ = client.send(Ok(diff.clone()));
            }
        };

        if is_large {
            run_in_background(finish);
        } else {
            finish();
        }
    }
}

/// Runs `work` on a new thread, or on this one if none can be started.
fn run_in_background<Work: FnOnce() + Send + 'static>(work: Work) {
    // A thread that fails to start drops its closure, so it receives the work afterwards.
    let (sender, receiver) = mpsc::channel::<Work>();
    let thread = std::thread::Builder::new().name("reload".into());
    drop(thread.spawn(move || receiver.into_iter().for_each(|work| work())));
    if let Err(mpsc::SendError(work)) = sender.send(work) {
        work();
    }
}

/// Logs how many targets a load has affected and, at debug level, the names of the first ones.
fn log_diff(diff: &Diff) {
    for (what, names) in [
        ("added", &diff.added),
        ("changed", &diff.changed),
        ("removed", &diff.removed),
    ] {
        for name in names.iter().take(100) {
            tracing::debug!(event = "config_target_changed", %name, "target {what}");
        }
    }

    tracing::info!(
        event = "config_loaded",
        added = diff.added.len(),
        changed = diff.changed.len(),
        removed = diff.removed.len(),
        unchanged = diff.unchanged,
        "config loaded"
    );
}

/// Warns about the targets whose `from` setting excludes this node's `zone`. On a standalone node,
/// nobody checks them.
fn warn_about_unchecked_targets(view: &View, zone: &Arc<str>) {
    let mut unchecked = view.rows(None).filter_map(|row| {
        let from = row.locations()?;
        let is_tied_to_one_node = from.node().is_some();
        if is_tied_to_one_node {
            return None;
        }
        let zones = Arc::clone(from.named()?);
        (!zones.contains(zone)).then_some((row.name(), zones))
    });
    if let Some((first, zones)) = unchecked.next() {
        tracing::warn!(
            event = "targets_in_other_zones",
            count = 1 + unchecked.count(),
            first,
            from = zones.join(", "),
            zone = &**zone,
            "this standalone node does not check targets whose 'from' excludes its zone; set \
             node.zone to one of their zones, remove 'from', or join a node of those zones"
        );
    }
}

const READER_PANICKED: &str = "internal error while reading the config; please report this";

fn file_error(path: &Path, message: &str) -> ConfigError {
    ConfigError::new(path.display().to_string(), Position::START, message)
}
