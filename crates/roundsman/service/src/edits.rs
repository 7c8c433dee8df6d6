//! Everything that changes a cluster. Start reading at [`Editor`].
//!
//! Pauses, silences, acknowledgements, notices and changes of membership need no editor, because
//! the node decides each of their writes in one step. Resuming needs one, because it may change
//! definitions.

pub mod acknowledgements;
pub mod changes;
pub mod diff;
pub mod effects;
mod exclusions;
pub mod export;
pub mod filters;
pub mod hosts;
pub mod import;
mod items;
pub mod membership;
mod notes;
pub mod notices;
pub mod pages;
pub mod pauses;
pub mod restore;
pub mod settings;
pub mod silences;
pub mod sinks;
pub mod targets;
pub mod titles;
mod tokens;
pub mod windows;

use std::sync::Arc;

use agent::handle::NodeHandle;
use tokio::sync::OwnedMutexGuard;

use crate::state::Service;
pub use items::SavedItem;

#[derive(Clone, Debug, Default)]
pub struct Author {
    /// The name that is stored and logged with the change.
    pub name: String,
    /// The host at which the author reaches this node. No change may take it away from the web UI.
    pub host: Option<String>,
}

/// Validates, stores and logs a user's changes to targets and items, and creates tokens and notes.
///
/// An editor and its clones hold the node's lock on edits, so a form can compare what it was opened with
/// and then write, without another edit in between. Clones may write different targets concurrently.
#[derive(Clone, Debug)]
pub struct Editor {
    handle: Arc<NodeHandle>,
    author: Arc<Author>,
    _lock: Option<Arc<OwnedMutexGuard<()>>>,
}

impl Editor {
    /// Waits until all other editors have been dropped.
    pub async fn begin(service: &Service, author: Author) -> Self {
        let lock = Arc::clone(&service.editing).lock_owned().await;
        Self {
            _lock: Some(Arc::new(lock)),
            ..Self::without_lock(service, author)
        }
    }

    /// For a write that depends on nothing that another editor could change.
    fn without_lock(service: &Service, author: Author) -> Self {
        Self {
            handle: Arc::clone(&service.handle),
            author: Arc::new(author),
            _lock: None,
        }
    }

    #[must_use]
    pub fn handle(&self) -> &NodeHandle {
        &self.handle
    }

    #[must_use]
    pub fn by(&self) -> &str {
        &self.author.name
    }
}
