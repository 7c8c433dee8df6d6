//! The explicit form: what happens to a member's resources, one event after the other.

use std::sync::Arc;

use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::lease::Lease;
use crate::protocol::{Input, Name};
use crate::{Preparation, Work};

/// What a member's user is told.
#[derive(Debug)]
pub enum Event {
    /// A resource comes here soon; only told if [`crate::Config::prepares`].
    Prepare(Preparation),
    /// It comes not after all.
    Aborted(Name),
    /// Work on a resource may begin. It is held until every clone of [`Work`] is dropped.
    ///
    /// Events wait in a queue, so check [`Work::is_stopped`] before the first use.
    Start(Work),
    /// Work on a resource must end: drop its [`Work`] once nothing touches the resource any more.
    Stop {
        /// Which.
        resource: Name,
        /// The token of the [`Work`].
        token: u64,
        /// When others may take over.
        by: Instant,
    },
}

/// The events of one member.
///
/// Dropping them makes the member leave its group, as dropping the [`Member`](crate::Member) does: each [`Work`] is
/// stopped, and its resource is handed over once it is dropped.
#[derive(Debug)]
pub struct Events {
    pub(crate) queue: mpsc::UnboundedReceiver<Event>,
    pub(crate) lease: Arc<Lease>,
}

impl Events {
    /// Waits for the next event; `None` once the member is out of its group.
    pub async fn next(&mut self) -> Option<Event> {
        self.queue.recv().await
    }
}

impl Drop for Events {
    fn drop(&mut self) {
        self.lease.notify(Input::Leave.into());
    }
}
