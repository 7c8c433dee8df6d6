//! The event API, an alternative to passing a function to [`crate::Group::join`].

use std::sync::Arc;

use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::lease::Lease;
use crate::protocol::{Input, Name, Request};
use crate::{Preparation, Work};

/// A change in the resources that are assigned to a member.
#[derive(Debug)]
pub enum Event {
    /// A resource will soon move to this member. Sent only if [`crate::Config::prepares`] is set.
    Prepare(Preparation),
    /// A resource announced by [`Event::Prepare`] will not move to this member.
    Aborted(Name),
    /// Work on a resource may start. The member holds the resource until every clone of the
    /// [`Work`] is dropped.
    ///
    /// Events wait in a queue, so check [`Work::is_stopped`] before the first use.
    Start(Work),
    /// Work on a resource must stop. Drop its [`Work`] once the resource is no longer in use.
    Stop {
        /// The resource's name.
        resource: Name,
        /// The token of the [`Work`].
        token: u64,
        /// The time at which other members may take over.
        by: Instant,
    },
}

/// The event stream of one member.
///
/// Dropping it makes the member leave its group, as dropping the [`Member`](crate::Member) does:
/// each [`Work`] is stopped, and its resource is handed over once it is dropped.
#[derive(Debug)]
pub struct Events {
    pub(crate) queue: mpsc::UnboundedReceiver<Event>,
    pub(crate) lease: Arc<Lease>,
    pub(crate) acknowledges: bool,
}

impl Events {
    /// Waits for the next event. Returns `None` once the member has left its group.
    pub async fn next(&mut self) -> Option<Event> {
        let event = self.queue.recv().await?;
        if let (Event::Start(work), true) = (&event, self.acknowledges) {
            work.mark_started();
        }
        Some(event)
    }

    /// Makes each resource count as served only once [`Work::mark_started`] is called. By default, it does
    /// as soon as [`Self::next`] returns its [`Event::Start`].
    pub const fn defer_acknowledgements(&mut self) {
        self.acknowledges = false;
    }

    /// Lets a member join that [waits for its application](crate::Group::with_deferred_join).
    pub fn mark_ready(&self) {
        self.lease.notify(Request::Ready.into());
    }
}

impl Drop for Events {
    fn drop(&mut self) {
        self.lease.notify(Input::Leave.into());
    }
}
