//! Detects an etcd that is never compacted or is nearly full, without administrator rights.
//!
//! etcd does not report its compaction settings or the age of a revision, so [`History`] infers both.

use std::time::Duration;

use etcd_client as etcd;
use etcd_client::{Client, GetOptions, WatchOptions};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, sleep, timeout};

use super::connection::Connection;
use super::kv::{is, revision_of};
use super::transport;
use crate::Tls;
use crate::pool::Link;

pub(super) const WHEN_FULL: &str =
    "compact and defragment etcd, disarm its alarm, and run it with --auto-compaction-retention=1h";

/// With a retention of one hour, etcd compacts hourly and keeps up to two hours of history.
const MAX_AGE: Duration = Duration::from_secs(3 * 3600);
/// A shorter history takes a few megabytes at most.
const MIN_HISTORY: u64 = 10_000;
/// An etcd that was compacted at some time is suspected without observation only from this length on.
const HUGE_HISTORY: u64 = 1_000_000;
/// How long the first inspection measures the write rate.
const SAMPLE: Duration = Duration::from_secs(2);
const DEFAULT_QUOTA: u64 = 2 << 30;
const MAX_METRICS: u64 = 4 << 20;

/// The findings of the inspections so far.
#[derive(Default)]
pub(super) struct Growth {
    history: Option<History>,
    uncompacted: Option<String>,
    full: Option<String>,
}

/// Where etcd's history begins and ends at one moment.
#[derive(Clone, Copy)]
struct Sample {
    at: Instant,
    compacted: u64,
    revision: u64,
}

struct History {
    /// The first sample since the last compaction.
    first: Sample,
    has_seen_compaction: bool,
}

impl History {
    fn is_uncompacted(&mut self, sample: Sample) -> bool {
        if sample.compacted != self.first.compacted || sample.revision < self.first.revision {
            self.has_seen_compaction = sample.compacted > self.first.compacted;
            self.first = sample;
        }
        let length = sample.length();
        let observed = sample.at - self.first.at;
        if length < MIN_HISTORY || observed >= MAX_AGE {
            return length >= MIN_HISTORY;
        }
        // At the observed write rate, rounded up, this history took too long to write.
        let writes = sample.revision - self.first.revision + 1;
        let is_old =
            u128::from(length) * observed.as_millis() > u128::from(writes) * MAX_AGE.as_millis();
        is_old && !self.has_seen_compaction && (sample.compacted == 0 || length >= HUGE_HISTORY)
    }
}

impl Sample {
    /// `key` is any key that the user may read.
    async fn take(client: &Client, key: &str) -> Result<Self, etcd::Error> {
        let mut kv = client.kv_client();
        let at = |revision| Some(GetOptions::new().with_count_only().with_revision(revision));
        let compacted = match kv.get(key, at(1)).await {
            // The response to a watch from a compacted revision names the last compaction.
            Err(error) if is(&error, "has been compacted") => {
                let options = WatchOptions::new().with_start_revision(1);
                let mut stream = client.watch_client().watch(key, Some(options)).await?;
                loop {
                    match stream.message().await? {
                        Some(it) if it.compact_revision() > 0 => break it.compact_revision(),
                        Some(it) if !it.canceled() => {}
                        _ => return Err(error),
                    }
                }
            }
            other => other.map(|_| 0)?,
        };
        Ok(Self {
            revision: revision_of(kv.get(key, at(0)).await?.header()).0,
            compacted: compacted.unsigned_abs(),
            at: Instant::now(),
        })
    }

    const fn length(&self) -> u64 {
        self.revision.saturating_sub(self.compacted)
    }
}

impl Growth {
    /// Updates the findings. A part that fails leaves its earlier finding in place.
    pub(super) async fn inspect(&mut self, link: &Link<Connection>, tls: Option<&Tls>, key: &str) {
        let Ok(client) = link.connection.client().await else {
            return;
        };
        if let Ok(full) = fullness(link, client, tls).await {
            self.full = full;
        }
        if let Ok(uncompacted) = self.compaction(client, key).await {
            self.uncompacted = uncompacted;
        }
    }

    pub(super) fn warnings(&self) -> impl Iterator<Item = String> {
        self.uncompacted.iter().chain(&self.full).cloned()
    }

    async fn compaction(
        &mut self,
        client: &Client,
        key: &str,
    ) -> Result<Option<String>, etcd::Error> {
        let mut sample = Sample::take(client, key).await?;
        let history = self.history.get_or_insert(History {
            first: sample,
            has_seen_compaction: false,
        });
        if sample.length() >= MIN_HISTORY && sample.at < history.first.at + SAMPLE {
            sleep(SAMPLE).await;
            sample = Sample::take(client, key).await?;
        }
        // The text has no changing numbers, so that callers can tell a new warning from a repeated one.
        Ok(history.is_uncompacted(sample).then(|| {
            format!(
                "etcd is not being compacted: it keeps every revision since revision {}, and all work stops when \
                 it is full; run etcd with --auto-compaction-retention=1h",
                sample.compacted.max(1)
            )
        }))
    }
}

async fn fullness(
    link: &Link<Connection>,
    client: &Client,
    tls: Option<&Tls>,
) -> Result<Option<String>, etcd::Error> {
    let status = client.maintenance_client().status().await?;
    if status
        .errors()
        .iter()
        .any(|error| error.contains("NOSPACE"))
    {
        return Ok(Some(format!(
            "etcd is out of space and rejects writes; {WHEN_FULL}"
        )));
    }

    let metrics = || async {
        let quota = timeout(Duration::from_secs(3), quota_from_metrics(link, tls));
        quota.await.ok().flatten()
    };
    // Only etcd 3.6 and later report the quota in the status.
    let quota = match u64::try_from(status.db_size_quota()) {
        Ok(quota @ 1..) => Some(quota),
        _ => *link.connection.quota.get_or_init(metrics).await,
    };

    let size = status.db_size().unsigned_abs();
    let bytes = quota.unwrap_or(DEFAULT_QUOTA);
    let whose = if quota.is_some() {
        "its"
    } else {
        "the default"
    };
    Ok((size >= bytes / 4 * 3).then(|| {
        format!(
            "the database of etcd at {} has reached 75% of {whose} quota of {bytes} bytes, and all work stops when it \
             is full; run etcd with --auto-compaction-retention=1h and defragment it, or raise --quota-backend-bytes",
            link.target
        )
    }))
}

/// Reads `/metrics`, which etcd serves on its client port without a login.
async fn quota_from_metrics(link: &Link<Connection>, tls: Option<&Tls>) -> Option<u64> {
    let server = &link.target.server;
    let mut stream = transport::dial(server, link.target.address?, tls, "http/1.1")
        .await
        .ok()?;
    let request = format!("GET /metrics HTTP/1.0\r\nHost: {server}\r\n\r\n");
    stream.write_all(request.as_bytes()).await.ok()?;
    let mut page = Vec::new();
    // A TLS connection may end without a closing alert; what has arrived is still valid.
    let _ = stream.take(MAX_METRICS).read_to_end(&mut page).await;
    let page = String::from_utf8_lossy(&page);
    let (_, rest) = page.split_once("\netcd_server_quota_backend_bytes ")?;
    let bytes: f64 = rest.split_once('\n')?.0.parse().ok()?;
    // A negative setting disables the quota.
    Some(if bytes < 0.0 { u64::MAX } else { bytes as u64 }).filter(|bytes| *bytes > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first minute with a warning, for a client that starts at minute `start` of an etcd with `rate` writes
    /// a second, which at each minute is compacted up to the minute that `compacted` returns.
    fn first_warning(rate: u64, start: u64, compacted: impl Fn(u64) -> u64) -> Option<u64> {
        let zero = Instant::now();
        let sample = |second: u64| Sample {
            at: zero + Duration::from_secs(second),
            compacted: compacted(second / 60) * 60 * rate,
            revision: 1 + second * rate,
        };
        let mut history = History {
            first: sample(start * 60),
            has_seen_compaction: false,
        };
        (start..start + 3000).find(|minute| history.is_uncompacted(sample(minute * 60 + 2)))
    }

    #[test]
    fn an_etcd_without_compaction_is_reported_within_about_three_hours() {
        assert_eq!(first_warning(30, 0, |_| 0), Some(180));
        assert_eq!(first_warning(30, 300, |_| 0), Some(300));
        // It was compacted by hand, once.
        assert_eq!(first_warning(30, 100, |_| 90), Some(280));
        assert_eq!(first_warning(30, 2000, |_| 90), Some(2000));
    }

    #[test]
    fn an_etcd_with_periodic_compaction_is_never_reported() {
        for rate in [1, 30, 1000] {
            for start in [0, 59, 119, 1000] {
                let hourly = |minute: u64| (minute / 60 * 60).saturating_sub(60);
                assert_eq!(
                    first_warning(rate, start, hourly),
                    None,
                    "{rate}/s from {start}"
                );
            }
        }
        let daily = |minute: u64| minute / 60 * 60 - 1440;
        assert_eq!(first_warning(3, 2000, daily), None);
    }
}
