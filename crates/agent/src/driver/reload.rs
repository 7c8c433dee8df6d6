//! Reloads the config file while checks continue.
//!
//! A separate thread reads and encodes the file, and returns it in [`Message::Reloaded`]. The node
//! applies it in slices, and the next reload may begin meanwhile. An invalid or empty file changes
//! nothing.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;

use config::Config;
use config_reader::Position;
use config_reader::error::ConfigError;
use config_reader::secret::SecretFiles;
use health::{Cause, Diff, File, Input, View};
use tokio::sync::oneshot;
use transport::Keyring;

use super::changes::Load;
use super::{Driver, LocalFile, Message, guard, renames};
use crate::compat;
use crate::handle::Settings;

/// Loads and validates the config at a path, with the command-line options applied.
pub type Loader = Arc<dyn Fn(&Path) -> Result<Config, Vec<ConfigError>> + Send + Sync>;

/// A config without its targets, and the parts of it that the node needs.
pub(crate) type ReadResult = Result<Box<(Config, File)>, Vec<ConfigError>>;
pub(super) type ReloadReply = oneshot::Sender<Result<Diff, Vec<ConfigError>>>;

/// The result of a load with more targets than this is reported from a separate thread.
const REPORT_INLINE_MAX: usize = 10_000;

/// Encodes the targets, and frees their parsed form.
fn encode(mut config: Config) -> Box<(Config, File)> {
    let file = config.take_file(Cause::default());
    Box::new((config, file))
}

impl Driver {
    /// Reads the config file on a separate thread, so that a large file delays no check.
    pub(super) fn reload(&mut self, cause: Cause) {
        if cause != Cause::Wanted {
            self.handle.supervisor.reloads();
        }
        self.cause = match (self.cause, cause) {
            (Some(Cause::Forced), _) | (_, Cause::Forced) => Some(Cause::Forced),
            (Some(Cause::Requested), _) | (_, Cause::Requested) => Some(Cause::Requested),
            (Some(Cause::Changed), _) | (_, Cause::Changed) => Some(Cause::Changed),
            (_, Cause::Wanted) => Some(Cause::Wanted),
        };
        if std::mem::replace(&mut self.is_reading, true) {
            self.read_again = true;
            return;
        }
        let Some(path) = self.config_path.clone() else {
            let instructions = self.handle.config_source.instructions(true);
            if let Some(instructions) = instructions.filter(|_| cause != Cause::Wanted) {
                tracing::warn!(event = "reload_without_config", "{instructions}");
            }
            let config = self.self_check.config();
            self.reloaded(Some(Ok(encode(config))), SecretFiles::default());
            return;
        };
        let queue = self.queue.clone();
        let loader = Arc::clone(&self.loader);
        let handle = Arc::clone(&self.handle);
        let is_automatic = self.cause == Some(Cause::Changed);
        // A read that applies nothing must not hide a change.
        let is_applied = self.cause != Some(Cause::Wanted);
        let is_forced = self.cause == Some(Cause::Forced);
        let auto_reload = self.auto_reload.clone().filter(|_| is_applied);
        let unread = file_error(&path, "cannot start a thread");
        let reader = std::thread::Builder::new().name("reload".into());
        let read = move || {
            let read = || {
                let config = loader(&path)?;
                if is_applied {
                    handle.report_config_warnings(&config);
                }
                Ok(config)
            };
            // The driver must get a result even after a panic.
            let load = || {
                let loaded = catch_unwind(AssertUnwindSafe(read));
                loaded.unwrap_or_else(|_| Err(vec![file_error(&path, READER_PANICKED)]))
            };
            let mut secret_files = SecretFiles::default();
            let loaded = secret_files.record(|| match auto_reload {
                Some(files) => files.load(is_automatic, load),
                None => Some(load()),
            });
            net::tls::trust::reload();
            let obstacle = |config: &Config| {
                let view = handle.view.load_full();
                let conflict = || renames::conflict(&view, &config.targets).filter(|_| !is_forced);
                compat::require_config(&view, config)
                    .err()
                    .or_else(conflict)
            };
            let accept = |config: Config| match obstacle(&config) {
                Some(error) if is_applied => Err(vec![file_error(&path, &error)]),
                Some(_) | None => Ok(encode(config)),
            };
            let loaded = loaded.map(|loaded| loaded.and_then(accept));
            drop(queue.send(Message::Reloaded(loaded, secret_files)));
        };
        if let Err(error) = reader.spawn(read) {
            tracing::error!(event = "config_reload_failed", %error, "cannot start a thread to reload the config");
            (self.is_reading, self.has_reload_failed) = (false, true);
            self.handle.meters.reload_ok.set(0);
            self.handle.supervisor.has_reloaded();
            self.report_load(&[unread]);
        }
    }

    pub(super) fn reloaded(&mut self, outcome: Option<ReadResult>, secret_files: SecretFiles) {
        self.is_reading = false;
        if std::mem::take(&mut self.read_again) {
            self.reload(Cause::Wanted);
            return;
        }
        let cause = self.cause.take().unwrap_or_default();
        let Some(outcome) = outcome else {
            return self.handle.supervisor.has_reloaded();
        };
        if cause == Cause::Wanted {
            if let Ok(read) = outcome {
                // No reload was requested, so the node applies only content that it has read
                // before.
                self.load(File { cause, ..read.1 }, Vec::new(), None);
            }
            return;
        }
        self.has_reload_failed = outcome.is_err();
        let by = std::mem::take(&mut self.reloaded_by);
        match outcome {
            Ok(read) => {
                let (config, file) = *read;
                let logged = Load::reload(&self.handle, by);
                self.faults.secret_files = secret_files;
                self.report_load(&[]);
                self.warn_about_restart_settings(&config);
                let settings = Settings::of(&config);
                self.load_sections(LocalFile::of(&config));
                self.rekey(config.cluster.keyring);
                if self.config_path.is_some() {
                    self.handle.settings.store(Arc::new(settings));
                    self.guard = guard(&self.handle);
                    self.apply_node_settings();
                }
                self.refresh_outside();
                let clients = std::mem::take(&mut self.reloading);
                self.load(File { cause, ..file }, clients, Some(logged));
                self.apply_sections();
            }
            Err(errors) => {
                // Log first, so that the cause is available when the metric shows the failure.
                for error in &errors {
                    tracing::error!(event = "config_error", "{error}");
                }
                tracing::error!(
                    event = "config_reload_failed",
                    faults = errors.len(),
                    "the config was not reloaded; the previous config stays in effect"
                );
                self.handle.meters.reload_ok.set(0);
                self.handle.supervisor.has_reloaded();
                self.report_load(&errors);
                for reply in self.reloading.drain(..) {
                    let _ = reply.send(Err(errors.clone()));
                }
            }
        }
    }

    /// Passes a file to the node. `clients` get its diff once it is in effect.
    pub(super) fn load(&mut self, file: File, clients: Vec<ReloadReply>, logged: Option<Load>) {
        let count = file.targets.as_ref().map_or(0, health::Targets::count);
        self.handle
            .liveness
            .extend_deadline(self.handle.clock.now(), count);
        self.loads.push_back((clients, logged));
        self.feed(Input::Load(file));
    }

    /// A load continues only as fast as the disk confirms its slices.
    pub(super) fn expedite_load(&self) {
        if !self.loads.is_empty() && self.synced < self.last_batch {
            self.disk.expedite();
        }
    }

    fn warn_about_restart_settings(&self, config: &Config) {
        if self.config_path.is_none() {
            return;
        }
        let keys = self.fixed.pending(&self.handle.identity, config).join(", ");
        let meter = &self.handle.meters.restart_required;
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
        let Some(transport) = self.cluster.as_ref().filter(|_| self.config_path.is_some()) else {
            return;
        };
        if let Err(error) = transport.rekey(keyring) {
            tracing::warn!(event = "cluster_rekey_failed", %error, "cannot apply the new cluster keys; the previous keys stay in use");
        }
    }

    pub(super) fn loaded(&mut self, mut diff: Diff) {
        let (clients, logged) = self.loads.pop_front().unwrap_or_default();
        if let count @ 1.. = self.node.targets_missing() {
            tracing::warn!(
                event = "targets_missing",
                count,
                "the config has no `targets` key, so the previous targets are not checked; restore \
                 them, or set `targets: []` to delete their history"
            );
        }
        // The response to a reload has the warnings.
        self.report_missing_secrets();
        diff.sections = self.sections.changes();
        let meters = &self.handle.meters;
        meters.reload_ok.set(u64::from(!self.has_reload_failed));
        if self.loads.is_empty() {
            self.handle.supervisor.has_reloaded();
        }
        meters
            .reloaded_at
            .set(u64::try_from(self.handle.clock.wall().0 / 1_000).unwrap_or(0));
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
        self.respond(diff, clients, logged);
    }

    /// Finishes a load with the steps whose cost grows with the number of targets.
    fn respond(&self, diff: Diff, clients: Vec<ReloadReply>, logged: Option<Load>) {
        let handle = Arc::clone(&self.handle);
        let sections = self.sections.current();
        let view = Arc::clone(self.node.view());
        let is_large = view.len() + diff.removed.len() > REPORT_INLINE_MAX;
        let zone = self
            .cluster
            .is_none()
            .then(|| Arc::clone(&self.handle.identity.zone));
        let respond = move || {
            if let Some(zone) = zone {
                warn_about_other_zones(&view, &zone);
            }
            if let Some(load) = logged {
                load.log(&handle, &diff, (&view, &sections));
            }
            for client in clients {
                let _ = client.send(Ok(diff.clone()));
            }
        };
        if !is_large {
            return respond();
        }
        // Without a thread the clients get an error, although the load is in effect.
        drop(
            std::thread::Builder::new()
                .name("reload".into())
                .spawn(respond),
        );
    }
}

/// A standalone node cannot leave the targets of other zones to other nodes.
fn warn_about_other_zones(view: &View, zone: &Arc<str>) {
    let mut unchecked = view.rows(None).filter_map(|row| {
        let from = row.locations().filter(|from| from.node().is_none())?;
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

/// An error that concerns the whole file.
fn file_error(path: &Path, message: &str) -> ConfigError {
    ConfigError::new(path.display().to_string(), Position::START, message)
}
