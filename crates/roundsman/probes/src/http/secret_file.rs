//! Secret files that are read again while the node runs, so that rotation needs no reload.
//!
//! Reading by path follows Kubernetes' symbolic link swap. All targets that name a file share it,
//! and only a check that needs the value reads it.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use config_reader::secret::read_file;
use model::SecretSource;
use net::lock;

use crate::{Preparer, Run};

/// How long a value is used without reading the file again.
pub(crate) const FRESH_FOR: Duration = Duration::from_secs(1);

pub(crate) struct SecretFile {
    path: Arc<str>,
    /// Held during a read, so that concurrent checks share it.
    reading: tokio::sync::Mutex<()>,
    state: Mutex<State>,
}

#[derive(Clone)]
struct State {
    /// The last valid content.
    value: Arc<str>,
    read_at: Instant,
    /// Why the last read failed.
    error: Option<Arc<str>>,
}

impl Preparer<'_> {
    pub(crate) fn secret_file(&mut self, path: &str) -> Option<Arc<SecretFile>> {
        let state = State {
            value: self.secret(&SecretSource::File(path.into()))?.into(),
            read_at: Instant::now(),
            error: None,
        };
        let path = self.expanded(path)?;
        if has_control(&state.value) {
            return self.fail(control_error(&path));
        }
        let file = self.shared.secret_files.get(path.clone(), || SecretFile {
            path: path.into(),
            reading: tokio::sync::Mutex::default(),
            state: Mutex::new(state.clone()),
        });
        *lock(&file.state) = state;
        Some(file)
    }
}

impl SecretFile {
    pub(crate) fn path(&self) -> &str {
        &self.path
    }

    /// The last valid content.
    pub(crate) fn value(&self) -> Arc<str> {
        Arc::clone(&lock(&self.state).value)
    }

    /// Reads the file unless the last read is at most `max_age` old. An error keeps the previous
    /// value, because a file that is being replaced may be empty or missing for a moment.
    pub(crate) async fn refresh(&self, run: &Run<'_>, max_age: Duration) {
        let now = Instant::now();
        let is_stale = || lock(&self.state).read_at + max_age < now;
        if is_stale() {
            let read = async {
                let _reading = self.reading.lock().await;
                if is_stale() {
                    self.read().await;
                }
            };
            run.trace.untimed(read).await;
        }
    }

    /// Adds the error of the last read, if any, to the outcome.
    pub(crate) fn report(&self, run: &Run<'_>) {
        if let Some(error) = &lock(&self.state).error {
            run.trace
                .note(&format!("{error}; using its previous content"));
        }
    }

    async fn read(&self) {
        let path = Arc::clone(&self.path);
        // A network file system can hang. `read_file` gives up after two seconds.
        let read = tokio::task::spawn_blocking(move || read_file(&path)).await;
        let mut state = lock(&self.state);
        state.read_at = Instant::now();
        state.error = match read {
            Ok(Ok(secret)) if has_control(secret.expose()) => {
                Some(control_error(&self.path).into())
            }
            Ok(Ok(secret)) => {
                state.value = secret.expose().into();
                None
            }
            Ok(Err(error)) => Some(error.to_string().into()),
            Err(_) => Some(format!("cannot read file '{}'", self.path).into()),
        };
    }
}

fn has_control(secret: &str) -> bool {
    secret.contains(|c: char| c.is_ascii_control())
}

fn control_error(path: &str) -> String {
    format!("file '{path}' contains line breaks or other control characters")
}
