//! The readers' copy of the journal, which records what happened during each outage.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use health::journal::{Journal, RecordId};

use super::NodeHandle;

/// The journal that the driver writes and that readers copy.
#[derive(Debug, Default)]
pub(super) struct SharedJournal(Mutex<Versioned>);

#[derive(Debug, Default)]
struct Versioned {
    journal: Journal,
    /// The number of changes so far.
    version: u64,
}

impl SharedJournal {
    fn lock(&self) -> MutexGuard<'_, Versioned> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl NodeHandle {
    /// Adds a record to the journal, or deletes it.
    pub(crate) fn set_journal(&self, id: RecordId, record: Option<(Arc<[u8]>, usize)>) {
        let mut shared = self.journal.lock();
        shared.journal.set(id, record);
        shared.version += 1;
    }

    /// Returns a number that changes with the journal.
    pub fn journal_version(&self) -> u64 {
        self.journal.lock().version
    }

    /// Returns a copy of the journal, so that a search does not block the driver.
    pub fn journal(&self) -> Journal {
        self.journal.lock().journal.clone()
    }
}
