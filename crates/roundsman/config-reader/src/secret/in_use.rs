//! Tracks which secret files a config or a probe has read, to notice when one of them vanishes.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;

use super::{SecretError, read_bounded};

thread_local! {
    static RECORDING: RefCell<Option<SecretFiles>> = const { RefCell::new(None) };
}

/// The paths of secret files that were read successfully.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SecretFiles(BTreeSet<Arc<str>>);

impl SecretFiles {
    /// Calls `read`, and adds the secret files that it reads on this thread.
    pub fn record<T>(&mut self, read: impl FnOnce() -> T) -> T {
        RECORDING.set(Some(std::mem::take(self)));
        let result = read();
        *self = RECORDING.take().unwrap_or_default();
        result
    }

    pub fn add(&mut self, other: &Self) {
        self.0.extend(other.0.iter().cloned());
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// An error for each file that is now missing, unreadable or empty. Each may block for 2 s.
    pub fn errors(&self) -> impl Iterator<Item = SecretError> {
        // With a limit of zero, a file with any content is too long.
        self.0
            .iter()
            .filter_map(|path| match read_bounded(path, 0) {
                Err(SecretError::TooLong(_)) => None,
                Err(error) => Some(error),
                Ok(_) => Some(SecretError::Empty(path.to_string())),
            })
    }
}

/// Reports that the secret file at `path` was read. [`super::read_file`] does so itself.
pub fn has_read(path: &str) {
    RECORDING.with_borrow_mut(|files| {
        if let Some(files) = files {
            files.0.insert(path.into());
        }
    });
}
