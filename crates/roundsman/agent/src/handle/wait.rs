//! Waits until the published state shows a write.
//!
//! A waiter polls, so that publishing costs the driver nothing beyond replacing a pointer.

use base::Duration;

use super::NodeHandle;

/// The limits of [`NodeHandle::wait_until`].
#[derive(Clone, Copy, Debug)]
pub struct Wait {
    /// The time after which the wait gives up.
    pub at_most: Duration,
    /// The time between two tests of the condition.
    pub poll_every: Duration,
}

impl NodeHandle {
    /// Waits until `is_done` returns `true`, and returns whether that happened in time.
    ///
    /// The condition is tested at once, and for the last time at the deadline. It must load the
    /// state that it tests on each call, because a loaded value never changes.
    pub async fn wait_until(&self, wait: Wait, is_done: impl Fn() -> bool) -> bool {
        let deadline = self.clock.now() + wait.at_most;
        while !is_done() {
            let remaining = deadline.since(self.clock.now());
            if remaining.is_zero() {
                return false;
            }
            tokio::time::sleep(remaining.min(wait.poll_every)).await;
        }
        true
    }
}
