//! Measures the latency and the free space of a server's disk, and warns about both.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tracing::warn;

use super::disk::aside;
use super::lock;
use super::node::Node;
use super::statistics::Histogram;

const INTERVAL: Duration = Duration::from_secs(1);
/// At this average, a write takes most of the time that a member with the default TTL waits for it.
const SLOW: Duration = Duration::from_millis(250);
/// A disk counts as stalled if an fsync takes this long.
const STALLED: Duration = Duration::from_secs(1);
/// On a large file system, this much free space is enough even if it is less than a tenth.
const AMPLE_BYTES: u64 = 1 << 30;

/// The durations of a disk's transactions, each of which ends with an fsync.
#[derive(Debug, Default)]
pub(super) struct Fsyncs {
    pub(super) histogram: Histogram,
    /// When the transaction in progress began.
    began: Option<Instant>,
    last: Duration,
    /// An exponential moving average.
    average: Duration,
}

impl Fsyncs {
    pub(super) fn begin(&mut self) -> Instant {
        *self.began.insert(Instant::now())
    }

    pub(super) fn end(&mut self, began: Instant) {
        // The next transaction may have begun already.
        self.began.take_if(|it| *it == began);
        self.last = began.elapsed();
        self.average = (self.average * 7 + self.last) / 8;
        self.histogram.record(self.last);
    }

    fn current(&self) -> Duration {
        self.began.map_or(Duration::ZERO, |it| it.elapsed())
    }

    pub(super) fn is_stalled(&self) -> bool {
        self.current() >= STALLED
    }

    /// Whether the current or the previous fsync has stalled.
    pub(super) fn was_stalled(&self) -> bool {
        self.current().max(self.last) >= STALLED
    }

    fn warning(&self) -> Option<String> {
        let finding = if self.is_stalled() {
            format!("an fsync has not finished after {:.1?}", self.current())
        } else if self.average >= SLOW {
            let average = self.average.as_millis();
            format!("an fsync takes {average} ms on average (limit: {SLOW:?})")
        } else {
            return None;
        };
        Some(format!(
            "the log server's disk is slow: {finding}; move its data directory to a faster or less busy disk"
        ))
    }
}

/// Keeps the node's free space and warnings current. `file` is the data file.
pub(super) async fn monitor(node: Arc<Node>, file: PathBuf) {
    loop {
        let path = file.clone();
        let space = aside(move || Ok(space(&path)?)).await.ok();
        let low = space.filter(|(free, needed)| free < needed);
        let low = low.map(|(free, needed)| {
            let [free, needed] = [free, needed].map(|bytes| bytes as f64 / f64::from(1 << 20));
            format!(
                "the log server's disk is almost full: {free:.1} MiB are free for {}; \
                 free at least {needed:.1} MiB, because the server stops when the disk is full",
                file.display()
            )
        });

        let slow = node.disk.fsyncs().warning();
        if let Some(warning) = low.as_ref().filter(|_| node.may_warn("space")) {
            warn!(event = "log_disk_almost_full", "{warning}");
        }
        if let Some(warning) = slow.as_ref().filter(|_| node.may_warn("fsync")) {
            warn!(event = "log_disk_slow", "{warning}");
        }

        {
            let mut state = lock(&node.state);
            state.free_bytes = space.map(|(free, _)| free);
            state.disk_warnings = low.into_iter().chain(slow).collect();
        }

        tokio::time::sleep(INTERVAL).await;
    }
}

/// The free bytes on the file system of `file`, and how many should be free.
#[cfg(unix)]
fn space(file: &Path) -> std::io::Result<(u64, u64)> {
    let system = rustix::fs::statvfs(file)?;
    let bytes = |blocks: u64| blocks.saturating_mul(system.f_frsize);
    let reserve = (bytes(system.f_blocks) / 10).min(AMPLE_BYTES);
    // The file grows by doubling.
    let needed = reserve.max(file.metadata()?.len());
    Ok((bytes(system.f_bavail), needed))
}

#[cfg(not(unix))]
fn space(_: &Path) -> std::io::Result<(u64, u64)> {
    Err(std::io::ErrorKind::Unsupported.into())
}
