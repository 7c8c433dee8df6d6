//! Requests a reload when the config's files change (`--auto-reload`).

use std::sync::mpsc::SyncSender;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use base::Duration;
use config::Config;
use config_reader::error::ConfigError;
use config_reader::watch::{Inputs, Watch};
use health::Cause;

use super::Message;

/// The polling interval, and therefore the time for which files must be unchanged.
const POLL_EVERY: Duration = Duration::from_secs(1);

/// The watched files. The driver thread never locks them, because a file system may hang.
#[derive(Clone, Debug)]
pub struct AutoReload(Arc<Mutex<Watch>>);

impl AutoReload {
    /// Starts the polling thread, which runs until the process exits.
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

    /// Calls `load` and watches the files that it opens from now on.
    ///
    /// A reload that a change has caused may have seen a partial write. It is postponed, with the
    /// result `None`, if the files are still changing, and it fails if a file has lost its end.
    pub(super) fn load(
        &self,
        cause: Cause,
        load: impl FnOnce() -> Result<Config, Vec<ConfigError>>,
    ) -> Option<Result<Config, Vec<ConfigError>>> {
        let is_automatic = cause == Cause::Changed;
        let mut inputs = Inputs::default();
        let loaded = inputs.record(load);

        let mut watch = self.watch();
        // Watch the files of this read, and learn whether they have stopped changing. If they have
        // not, and this reload is automatic, the watch also schedules another attempt.
        let are_files_settled = watch.follow(&inputs, is_automatic);
        if is_automatic && !are_files_settled {
            return None;
        }

        if loaded.is_ok() {
            let truncations = watch.truncated(&inputs);
            if is_automatic && !truncations.is_empty() {
                return Some(Err(truncations));
            }
            // Later reads are compared with this one to detect truncation.
            watch.accept(inputs);
        }
        Some(loaded)
    }

    fn watch(&self) -> MutexGuard<'_, Watch> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
