//! The right to use a resource, and the signal to stop.

use std::fmt;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::time::Duration;

use tokio::time::Instant;

use crate::driver::Message;
use crate::lease::{Lease, Stop};
use crate::protocol::{Input, Name, Request};

/// The exclusive right to use one resource.
///
/// **Keep this value exactly as long as you use the resource.** After a stop request, the resource
/// moves to another member as soon as the last clone is dropped. If the last clone is dropped
/// before a stop request, the work is restarted with a new token.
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
    outcome: OnceLock<Outcome>,
    is_started: AtomicBool,
    /// The earliest time for the next progress report, in microseconds on the member's clock.
    next_report: AtomicU64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Completed,
    Failed,
    Interrupted,
}

impl Drop for Held {
    fn drop(&mut self) {
        let resource = self.resource.clone();
        let token = self.token;
        self.lease.release(&(resource.clone(), token));
        self.lease.notify(match self.outcome.get() {
            Some(Outcome::Completed) => Request::Completed(resource, token).into(),
            Some(Outcome::Failed) => Request::Failed(resource, token).into(),
            Some(Outcome::Interrupted) => Request::Interrupted(resource, token).into(),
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
                outcome: OnceLock::new(),
                is_started: AtomicBool::new(false),
                next_report: AtomicU64::new(0),
            }),
        }
    }

    /// Returns the resource's name.
    #[must_use]
    pub fn resource(&self) -> &str {
        &self.held.resource
    }

    /// Returns the fencing token, which is larger than any earlier token for this resource on any
    /// member.
    ///
    /// Send it with each write to the resource, and have the resource reject tokens below the
    /// largest it has seen. This blocks the writes of a process that resumes after another member
    /// has taken over.
    #[must_use]
    pub const fn token(&self) -> u64 {
        self.token
    }

    /// Returns the deadline by which the work must have ended. It advances with each lease renewal.
    #[must_use]
    pub fn ends_by(&self) -> Instant {
        let lease = self.held.lease.check();
        self.stop.by.get().map_or(lease, |by| lease.min(*by))
    }

    /// Returns whether the work must stop. Once true, it stays true.
    ///
    /// This reads the clock, so it is correct even if the member's runtime is blocked.
    #[must_use]
    pub fn is_stopped(&self) -> bool {
        self.held.lease.check();
        self.stop.by.get().is_some()
    }

    /// Acknowledges the start, after which the resource counts as served. This is needed only after
    /// [`Events::defer_acknowledgements`](crate::Events::defer_acknowledgements).
    pub fn mark_started(&self) {
        if !self.held.is_started.swap(true, Ordering::Relaxed) {
            let request = Request::Started(self.held.resource.clone(), self.token);
            self.held.lease.notify(request.into());
        }
    }

    /// Reports that the work is not hanging; see
    /// [`Group::with_progress_deadline`](crate::Group::with_progress_deadline). Call it for each message, and
    /// also while the work is idle. It is cheap, and does nothing without a deadline.
    pub fn report_progress(&self) {
        let held = &self.held;
        let order = Ordering::Relaxed;
        let Some(interval) = held.lease.progress_interval else {
            return;
        };
        let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        let now = held.lease.now().short;
        if held.next_report.load(order) <= micros(now) {
            held.next_report.store(micros(now + interval), order);
            let request = Request::Progress(held.resource.clone(), self.token);
            held.lease.notify(request.into());
        }
    }

    /// Records that the work is about to end with an error. After three failures in a row the resource moves to another
    /// member. A panic counts as a failure, and so does work that ends within ten seconds without a recorded result.
    pub fn mark_failed(&self) {
        let _ = self.held.outcome.set(Outcome::Failed);
    }

    /// Reports that the work has failed, but must hold the resource for some time yet. The resource does not count
    /// as served until its next start.
    pub fn mark_unserved(&self) {
        let request = Request::Unserved(self.held.resource.clone(), self.token);
        self.held.lease.notify(request.into());
    }

    /// Records that the work is about to end successfully, as a periodic job does. It is started again on this member.
    pub fn mark_completed(&self) {
        let _ = self.held.outcome.set(Outcome::Completed);
    }

    /// Records that the work is about to end through no fault of its own. It is started again without a pause.
    pub fn mark_interrupted(&self) {
        let _ = self.held.outcome.set(Outcome::Interrupted);
    }

    /// Ends the work like dropping it, but keeps the resource, which something that it has left behind may still use.
    /// The work has failed unless it is [marked as completed](Self::mark_completed).
    ///
    /// Keep this value until the resource's next [`Event::Start`](crate::Event::Start), whose `Work` takes its place.
    /// If the resource must leave before that, this one is stopped.
    pub fn retry(&self) {
        let request = Request::Retry {
            resource: self.held.resource.clone(),
            token: self.token,
            has_failed: self.held.outcome.get() != Some(&Outcome::Completed),
        };
        self.held.lease.notify(request.into());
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
        let mut alarm = pin!(async {
            self.stopped().await;
            // A renewal of the lease may extend the deadline meanwhile.
            while Instant::now() < self.ends_by() {
                tokio::time::sleep_until(self.ends_by()).await;
            }
        });
        // After a stall, the task may be polled before the watchdog or the timer has woken it.
        poll_fn(|context| {
            if self.is_stopped() && self.ends_by() <= Instant::now() {
                return Poll::Ready(());
            }
            alarm.as_mut().poll(context)
        })
        .await;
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

/// Advance notice that a resource will move to this member.
///
/// The current owner keeps working until [`Preparation::ready`] is called, or until
/// [`Config::prepare_budget`](crate::Config::prepare_budget) has passed.
#[derive(Debug)]
pub struct Preparation {
    pub(crate) resource: Name,
    pub(crate) lease: Arc<Lease>,
}

impl Preparation {
    /// Returns the resource's name.
    #[must_use]
    pub fn resource(&self) -> &str {
        &self.resource
    }

    /// Reports that this member is ready to start work on the resource.
    pub fn ready(self) {
        self.lease.notify(Input::Prepared(self.resource).into());
    }
}
