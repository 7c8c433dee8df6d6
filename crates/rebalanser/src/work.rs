//! The right to use a resource, and the signal to stop.

use std::fmt;
use std::sync::{Arc, OnceLock};

use tokio::time::Instant;

use crate::driver::Message;
use crate::lease::{Lease, Stop};
use crate::protocol::{Input, Name, Request};

/// The right to use one resource, until it is stopped.
///
/// **The resource goes to others once the last clone of this is dropped** after it was stopped. If it is dropped earlier,
/// the work is started again under a new token. So keep it exactly as long as you use the resource.
#[derive(Clone)]
pub struct Work {
    token: u64,
    stop: Arc<Stop>,
    held: Arc<Held>,
}

/// Notifies the member when the last clone is gone, also after a panic.
struct Held {
    resource: Name,
    token: u64,
    lease: Arc<Lease>,
    succeeded: OnceLock<bool>,
}

impl Drop for Held {
    fn drop(&mut self) {
        let (resource, token) = (self.resource.clone(), self.token);
        self.lease.release(&(resource.clone(), token));
        self.lease.notify(match self.succeeded.get() {
            Some(true) => Request::Completed(resource, token).into(),
            Some(false) => Request::Failed(resource, token).into(),
            None => Message::from(Input::Stopped(resource, token)),
        });
    }
}

impl Work {
    pub(crate) fn new(resource: Name, token: u64, lease: &Arc<Lease>) -> Self {
        Self {
            token,
            stop: lease.start((resource.clone(), token)),
            held: Arc::new(Held {
                resource,
                token,
                lease: lease.clone(),
                succeeded: OnceLock::new(),
            }),
        }
    }

    /// Which resource.
    #[must_use]
    pub fn resource(&self) -> &str {
        &self.held.resource
    }

    /// The fencing token: larger than that of every earlier start of work on this resource, by any member.
    ///
    /// Send it along with each write to the resource, and let the resource refuse tokens below the largest it has seen. Then
    /// nothing harmful comes from a process that stood still for so long that others took over.
    #[must_use]
    pub const fn token(&self) -> u64 {
        self.token
    }

    /// The moment by which work must have ended. It moves on while the registry answers.
    #[must_use]
    pub fn ends_by(&self) -> Instant {
        let lease = self.held.lease.check();
        self.stop.by.get().map_or(lease, |by| lease.min(*by))
    }

    /// Whether the work must stop. Once true, it stays true.
    ///
    /// This reads the clock, so it is right even if the member's runtime is blocked.
    #[must_use]
    pub fn is_stopped(&self) -> bool {
        self.held.lease.check();
        self.stop.by.get().is_some()
    }

    /// Records that the work is about to end with an error. After three failures in a row the resource moves to another
    /// member. A panic counts as a failure, and so does work that ends within ten seconds without a recorded result.
    pub fn mark_failed(&self) {
        let _ = self.held.succeeded.set(false);
    }

    /// Records that the work is about to end successfully, as a periodic job does. It is started again on this member.
    pub fn mark_completed(&self) {
        let _ = self.held.succeeded.set(true);
    }

    /// Waits until the work must stop. Any executor can poll this, even while the member's runtime is blocked.
    pub async fn stopped(&self) {
        // Created first, so that it cannot miss a notification.
        let notified = self.stop.notify.notified();
        if !self.is_stopped() {
            notified.await;
        }
    }

    /// Waits until the work must have ended.
    pub(crate) async fn overdue(&self) {
        self.stopped().await;
        // A renewal of the lease may extend the deadline meanwhile.
        while Instant::now() < self.ends_by() {
            tokio::time::sleep_until(self.ends_by()).await;
        }
    }
}

impl fmt::Debug for Work {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Work")
            .field("resource", &self.resource())
            .field("token", &self.token)
            .field("stopped", &self.is_stopped())
            .finish_non_exhaustive()
    }
}

/// A resource that comes here soon. Its owner goes on working until [`Preparation::ready`] is called, for a while.
#[derive(Debug)]
pub struct Preparation {
    pub(crate) resource: Name,
    pub(crate) lease: Arc<Lease>,
}

impl Preparation {
    /// Which resource.
    #[must_use]
    pub fn resource(&self) -> &str {
        &self.resource
    }

    /// Work on it could begin at once.
    pub fn ready(self) {
        self.lease.notify(Input::Prepared(self.resource).into());
    }
}
