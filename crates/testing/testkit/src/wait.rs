//! Waits for a condition by polling it.

use std::future::ready;
use std::time::{Duration, Instant};

/// How long and how often a condition is polled. It is always polled at least once.
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct Wait {
    timeout: Duration,
    interval: Duration,
}

impl Wait {
    /// Polls every 20 ms until `timeout` has passed.
    pub const fn new(timeout: Duration) -> Self {
        let interval = Duration::from_millis(20);
        Self { timeout, interval }
    }

    /// Like [`Self::new`], in seconds.
    pub const fn secs(timeout: u64) -> Self {
        Self::new(Duration::from_secs(timeout))
    }

    /// Changes the pause between two polls.
    pub const fn every_ms(mut self, interval: u64) -> Self {
        self.interval = Duration::from_millis(interval);
        self
    }

    /// Returns the first success, or the last error after the timeout.
    pub fn poll<T, E>(self, mut attempt: impl FnMut() -> Result<T, E>) -> Result<T, E> {
        let end = Instant::now() + self.timeout;
        loop {
            match attempt() {
                Err(_) if Instant::now() < end => std::thread::sleep(self.interval),
                result => return result,
            }
        }
    }

    /// Like [`Self::poll`], without blocking the runtime.
    pub async fn poll_async<T, E, F>(self, mut attempt: impl FnMut() -> F) -> Result<T, E>
    where
        F: Future<Output = Result<T, E>>,
    {
        let end = Instant::now() + self.timeout;
        loop {
            match attempt().await {
                Err(_) if Instant::now() < end => {}
                result => return result,
            }
            tokio::time::sleep(self.interval).await;
        }
    }

    /// Returns whether `condition` comes to hold in time.
    #[must_use]
    pub fn holds(self, mut condition: impl FnMut() -> bool) -> bool {
        self.poll(|| condition().then_some(()).ok_or(())).is_ok()
    }

    /// Like [`Self::holds`], without blocking the runtime.
    #[must_use]
    pub async fn holds_async(self, mut condition: impl FnMut() -> bool) -> bool {
        let attempt = || ready(condition().then_some(()).ok_or(()));
        self.poll_async(attempt).await.is_ok()
    }

    /// Waits for a condition, which `what` describes.
    ///
    /// # Panics
    /// After the timeout, with the text of `details`, such as a log.
    #[track_caller]
    pub fn until(self, what: &str, condition: impl FnMut() -> bool, details: impl Fn() -> String) {
        let timeout = self.timeout;
        assert!(
            self.holds(condition),
            "not within {timeout:?}: {what}\n{}",
            details()
        );
    }
}

/// Waits up to a minute for a condition, which `what` describes.
#[track_caller]
pub fn wait_until(what: &str, condition: impl FnMut() -> bool) {
    Wait::secs(60)
        .every_ms(1)
        .until(what, condition, String::new);
}

/// Like [`wait_until`], without blocking the runtime.
pub async fn until(what: &str, condition: impl FnMut() -> bool) {
    let is_in_time = Wait::secs(60).every_ms(5).holds_async(condition).await;
    assert!(is_in_time, "not within 60s: {what}");
}
