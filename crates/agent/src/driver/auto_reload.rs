//! Requests a reload when the config's files change (`--auto-reload`).

use std::sync::mpsc::SyncSender;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use base::Duration;
use config::Config;
use config_reader::error::ConfigError;
use config_reader::watch::{Inputs, Watch};

use super::Message;

/// The polling interval, and therefore the time for which files must be unchanged.
const POLL_EVERY: Duration = Duration::from_secs(1);

/// The watched files. The driver thread never locks them, because a file system may hang.
#[derive(Clone, Debug)]
pub struct AutoReload(Arc<Mutex<Watch>>);

impl AutoReload {
    /// Starts the polling thread, which runs until the process exits.
    pub fn start(inputs: Inputs, queue: SyncSender<Message>) -> std::io::Result<Self> {
        let files = Self(Arc::new(Mutex::new(Watch::new(inputs))));
        let polled = files.clone();
        let poll = move || {
            loop {
                std::thread::sleep(POLL_EVERY);
                let is_due = polled.watch().poll();
                if is_due && queue.send(Message::FilesChanged).is_err() {
                    return;
                }
            }
        };

        let thread = std::thread::Builder::new().name("auto-reload".into());
        thread.spawn(poll)?;
        Ok(files)
    }

    /// Calls `load` and watches the files that it opens. Returns `None` if an automatic reload is
    /// postponed because the files are still changing.
    pub(super) fn load(
        &self,
        is_automatic: bool,
        load: impl FnOnce() -> Result<Config, Vec<ConfigError>>,
    ) -> Option<Result<Config, Vec<ConfigError>>> {
        let mut inputs = Inputs::default();
        let loaded = inputs.record(load);

        let mut watch = self.watch();
        if !watch.follow(&inputs, is_automatic) && is_automatic {
            return None;
        }

        if loaded.is_ok() {
            let errors = watch.truncated(&inputs);
            if is_automatic && !errors.is_empty() {
                return Some(Err(errors));
            }
            watch.accept(inputs);
        }
        Some(loaded)
    }

    fn watch(&self) -> MutexGuard<'_, Watch> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
