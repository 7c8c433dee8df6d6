//! The readers' copy of the journal, which records what happened during each outage.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use health::journal::{Journal, RecordId};

use super::NodeHandle;

/// The journal that the driver writes and that readers copy.
#[derive(Debug, Default)]
pub(super) struct SharedJournal(Mutex<Journal>);

impl SharedJournal {
    fn lock(&self) -> MutexGuard<'_, Journal> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl NodeHandle {
    /// Adds a record to the journal, or deletes it.
    pub(crate) fn set_journal(&self, id: RecordId, record: Option<(Arc<[u8]>, usize)>) {
        self.journal.lock().set(id, record);
    }

    /// Returns a copy of the journal, so that a search does not block the driver.
    pub fn journal(&self) -> Journal {
        self.journal.lock().clone()
    }
}
