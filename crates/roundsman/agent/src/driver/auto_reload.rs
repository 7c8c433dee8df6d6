//! Requests a reload when the config's files change (`--auto-reload`).

use std::sync::mpsc::SyncSender;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use base::Duration;
use config::Config;
use config_reader::error::ConfigError;
use config_reader::watch::{Inputs, Watch};
use health::Cause;

use super::Message;
use super::reload::ReadOutcome;

/// The polling interval, and therefore the time for which files must be unchanged.
const POLL_EVERY: Duration = Duration::from_secs(1);

/// A valid config, or the errors in its files.
type ConfigResult = Result<Config, Vec<ConfigError>>;

/// The watched files. The driver thread never locks them, because a file system may hang.
#[derive(Clone, Debug)]
pub struct AutoReload(Arc<Mutex<Watch>>);

impl AutoReload {
    /// Starts a thread that polls the config's files (`inputs`), and asks the driver to reload
    /// after a file has changed.
    pub fn start(inputs: Inputs, queue: SyncSender<Message>) -> std::io::Result<Self> {
        let auto_reload = Self(Arc::new(Mutex::new(Watch::new(inputs))));
        let polled = auto_reload.clone();
        let poll = move || {
            loop {
                std::thread::sleep(POLL_EVERY);
                let has_changed = polled.watch().poll();
                // Sending fails only once the driver has stopped.
                if has_changed && queue.send(Message::FilesChanged).is_err() {
                    return;
                }
            }
        };

        let thread = std::thread::Builder::new().name("auto-reload".into());
        thread.spawn(poll)?;
        Ok(auto_reload)
    }

    /// Reads the config with `read_config`, and from then on watches the files that were read.
    pub(super) fn load(
        &self,
        cause: Cause,
        read_config: impl FnOnce() -> ConfigResult,
    ) -> ReadOutcome<ConfigResult> {
        let mut files = Inputs::default();
        let result = files.record(read_config);

        // An automatic reload may have read a half-written file. A user who requests a reload is
        // trusted to have finished writing.
        let is_automatic = cause == Cause::Changed;
        if is_automatic {
            self.watch_and_check_for_partial_write(files, result)
        } else {
            self.watch_after_requested_reload(files, &result);
            ReadOutcome::Finished(result)
        }
    }

    /// Watches the `files` that an automatic reload has read, and passes on the reload's `result`.
    /// Postpones the reload if a file is still changing, and fails it if a file was cut short.
    fn watch_and_check_for_partial_write(
        &self,
        files: Inputs,
        result: ConfigResult,
    ) -> ReadOutcome<ConfigResult> {
        let mut watch = self.watch();
        match watch_and_schedule_retry_if_changing(&mut watch, &files) {
            FileState::Changing => return ReadOutcome::Postponed,
            FileState::Settled => {}
        }

        // A file that was cut short can still be a valid config, so compare the files with the last
        // accepted ones.
        if result.is_ok() {
            let truncation_errors = watch.truncated(&files);
            if !truncation_errors.is_empty() {
                return ReadOutcome::Finished(Err(truncation_errors));
            }
            watch.accept(files);
        }
        ReadOutcome::Finished(result)
    }

    /// Watches the `files` that a reload has read at a user's request.
    fn watch_after_requested_reload(&self, files: Inputs, result: &ConfigResult) {
        let mut watch = self.watch();
        let is_automatic = false;
        watch.follow(&files, is_automatic);

        // Remember valid files, so that an automatic reload can tell if one is later cut short.
        if result.is_ok() {
            watch.accept(files);
        }
    }

    fn watch(&self) -> MutexGuard<'_, Watch> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether the config's files are still being written.
enum FileState {
    Changing,
    Settled,
}

/// Watches `files` from now on. If a file has changed since the last poll, schedules another
/// automatic reload and returns [`FileState::Changing`].
fn watch_and_schedule_retry_if_changing(watch: &mut Watch, files: &Inputs) -> FileState {
    let is_automatic = true;
    let are_files_settled = watch.follow(files, is_automatic);
    if are_files_settled {
        FileState::Settled
    } else {
        FileState::Changing
    }
}
