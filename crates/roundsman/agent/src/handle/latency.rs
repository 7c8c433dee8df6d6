//! The latest latency and results of targets that other nodes check.
//!
//! Latencies change with every check, so they are not replicated. A node requests those of one page
//! from their owners and caches them. The messages travel in the wire's history section, under tags
//! that history skips. No status or notification depends on them.
//!
//! Per-zone checks also report the expiry of their certificate or domain, for the metrics of their target.

use std::collections::{BTreeMap, HashMap};
use std::num::NonZeroU64;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use base::wire::{DecodeError, Reader, Writer};
use base::{Duration, Time, Wall, hash64};
use health::{Expiry, ProbeSpec, Row, State, View, split_zone};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use super::recent::Recent;
use crate::handle::NodeHandle;

/// The recipient's rank in the ownership order, then target names.
const REQUEST: u64 = 0x7e;
/// The rank, then for each name its hash and the latency in microseconds plus one, or 0.
const RESPONSE: u64 = 0x7f;
/// Follows a response. For each per-zone check that saw an expiry, its hash and the time.
const EXPIRIES: u64 = 0x7d;
/// Follows a request, where it is empty, and then also its response, with a [`Recent`] for each name.
const RESULTS: u64 = 0x7c;
/// The size at which a request is split, so that it and its response fit in a datagram each.
const MESSAGE_BYTES: usize = 1_100;
/// The longest entry of a response.
const ENTRY_BYTES: usize = 22;
/// The same with an expiry.
const ZONE_ENTRY_BYTES: usize = 42;

/// The longest time that a reader waits for other nodes.
pub const TIMEOUT: Duration = Duration::from_millis(400);
const RETRY: Duration = Duration::from_millis(150);
/// How long a response is used without a new request.
const MAX_AGE: Duration = Duration::from_secs(1);
/// How long readers do not wait for a node that has timed out, unless it responds again.
const BACKOFF: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(crate) struct Latencies {
    cache: Mutex<Cache>,
    updated: Notify,
}

#[derive(Debug, Default)]
struct Cache {
    /// By the hash of the target's name.
    entries: HashMap<u64, Entry>,
    expiries: HashMap<u64, Wall>,
    timed_out: HashMap<Arc<str>, Time>,
}

#[derive(Debug, Default)]
struct Entry {
    /// The latency in microseconds plus one, as in a response.
    latency: Option<NonZeroU64>,
    recent: Recent,
    /// When the owner's response expires, and that of the first standby.
    expires: [Time; 2],
}

impl Latencies {
    fn lock(&self) -> MutexGuard<'_, Cache> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn key(name: &str) -> u64 {
    hash64(name.as_bytes())
}

fn measured_here(handle: &NodeHandle, row: &Row) -> Option<Duration> {
    Some(handle.statistics().last(row.slot)?.latency)
}

/// The last latency of `row` that this node knows. With `each`, that of the slowest fresh zone.
pub fn last_known(handle: &NodeHandle, row: &Row) -> Option<Duration> {
    if row.is_overall() {
        let view = handle.view();
        let now = handle.clock().now();
        let zones = view.zone_rows(row).map(|(_, row)| row);
        let fresh = zones.filter(|row| !handle.is_stale(row, now));
        return fresh.filter_map(|row| last_known(handle, row)).max();
    }
    if row.has_no_live_node() {
        return None;
    }
    measured_here(handle, row).or_else(|| {
        let latency = handle
            .latencies
            .lock()
            .entries
            .get(&key(row.name()))?
            .latency?;
        Some(Duration::from_micros(latency.get() - 1))
    })
}

/// The last results of `row` that this node knows. With `each`, those of its fresh zones combined.
pub fn recent(handle: &NodeHandle, row: &Row) -> Recent {
    if row.is_overall() {
        let view = handle.view();
        let now = handle.clock().now();
        let zones = view.zone_rows(row).map(|(_, row)| row);
        let fresh = zones.filter(|row| !handle.is_stale(row, now));
        return fresh.fold(Recent::default(), |all, row| all.merge(recent(handle, row)));
    }
    let records = handle.statistics().recent(row.slot);
    if !records.is_empty() {
        return Recent::of(&records);
    }
    let cache = handle.latencies.lock();
    let entry = cache.entries.get(&key(row.name()));
    let entry = entry.filter(|_| !row.has_no_live_node());
    entry.map(|entry| entry.recent).unwrap_or_default()
}

/// The last expiry that this node knows for a per-zone check.
pub fn expiry(handle: &NodeHandle, row: &Row) -> Option<Expiry> {
    // A zone that cannot see a renewal must not keep an alert firing.
    if row.has_no_live_node() {
        return None;
    }
    let cached = || {
        let at = *handle.latencies.lock().expiries.get(&key(row.name()))?;
        Some(match row.probe_tag() {
            tag if ProbeSpec::is_domain_tag(tag) => Expiry::domain(at),
            _ => Expiry::certificate(at),
        })
    };
    handle.statistics().expiry(row.slot).or_else(cached)
}

/// Updates the latencies of `rows` from their owners, waiting for at most `timeout`.
pub async fn refresh(handle: &NodeHandle, view: &View, rows: &[&Row], timeout: Duration) {
    if view.cluster_view().is_none() {
        return;
    }

    let mut probed = Vec::with_capacity(rows.len());
    for &row in rows {
        if row.is_overall() {
            probed.extend(view.zone_rows(row).map(|(_, row)| row));
        } else {
            probed.push(row);
        }
    }

    let deadline = Instant::now() + timeout;
    let mut retry_at = Instant::now();
    let began = handle.clock().now();
    loop {
        let updated = handle.latencies.updated.notified();
        let mut missing = missing(handle, view, &probed, began);
        if Instant::now() >= retry_at {
            retry_at = Instant::now() + RETRY;
            for ((node, rank), names) in &missing {
                for request in requests(*rank, names) {
                    handle.post(Arc::clone(node), request);
                }
            }
        }

        {
            let timed_out = &mut handle.latencies.lock().timed_out;
            timed_out.retain(|_, at| began.since(*at) < BACKOFF);
            missing.retain(|(node, _), _| !timed_out.contains_key(*node));
            if missing.is_empty() || Instant::now() >= deadline {
                if timeout >= TIMEOUT {
                    timed_out.extend(missing.keys().map(|(node, _)| (Arc::clone(node), began)));
                }
                return;
            }
        }

        let _ = timeout_at(retry_at.min(deadline), updated).await;
    }
}

/// The names to request, by node and the node's rank in their ownership order.
fn missing<'a>(
    handle: &NodeHandle,
    view: &'a View,
    rows: &[&'a Row],
    now: Time,
) -> BTreeMap<(&'a Arc<str>, usize), Vec<&'a str>> {
    let mut missing: BTreeMap<_, Vec<_>> = BTreeMap::new();
    let cache = handle.latencies.lock();
    let empty = Entry::default();
    for row in rows {
        if row.state() == State::Paused || measured_here(handle, row).is_some() {
            continue;
        }

        let entry = cache.entries.get(&key(row.name())).unwrap_or(&empty);
        // A new owner has no latency before its first check. The previous owner is usually next in
        // the order.
        let nodes = 1 + usize::from(entry.latency.is_none());
        for (rank, node) in view.owners(row.slot).take(nodes).enumerate() {
            if *node != handle.identity().name && entry.expires[rank] <= now {
                missing.entry((node, rank)).or_default().push(row.name());
            }
        }
    }
    missing
}

fn requests(rank: usize, mut names: &[&str]) -> Vec<Vec<u8>> {
    let mut requests = Vec::new();
    while !names.is_empty() {
        let mut size = 0;
        let fitting = names.iter().take_while(|name| {
            let entry = split_zone(name).1.map_or(ENTRY_BYTES, |_| ZONE_ENTRY_BYTES);
            size += entry.max(name.len() + 2);
            size <= MESSAGE_BYTES
        });
        let (batch, rest) = names.split_at(fitting.count().max(1));
        let mut w = Writer::new();
        w.field(REQUEST, |w| {
            w.number(rank as u64);
            batch.iter().for_each(|name| w.bytes(name.as_bytes()));
        });
        w.field_bytes(RESULTS, &[]);
        requests.push(w.finish());
        names = rest;
    }
    requests
}

/// Handles a message from another node. Returns `false` if it is not about latencies.
pub(crate) fn receive(handle: &NodeHandle, from: &Arc<str>, bytes: &[u8]) -> bool {
    let mut message = Reader::new(bytes);
    let handled = match message.field() {
        Ok(Some((REQUEST, request))) => respond(handle, from, request, message),
        Ok(Some((RESPONSE, response))) => store(handle, from, response, message),
        _ => return false,
    };
    if let Err(error) = handled {
        tracing::debug!(event = "latency_message_malformed", %from, %error, "dropped a malformed latency message");
    }
    true
}

fn respond(
    handle: &NodeHandle,
    to: &Arc<str>,
    mut request: Reader<'_>,
    mut rest: Reader<'_>,
) -> Result<(), DecodeError> {
    let wants_results = matches!(rest.field()?, Some((RESULTS, _)));
    let view = handle.view();
    let mut entries = Writer::new();
    let mut expiries = Writer::new();
    let mut results = Writer::new();
    entries.number(request.number()?);

    while !request.is_empty() && entries.len() + expiries.len() + results.len() <= MESSAGE_BYTES {
        let name = request.text()?;
        let row = view.find(name);
        let reading = row.map(|row| handle.reading(row)).unwrap_or_default();
        if wants_results {
            let row = row.filter(|_| reading.last.is_some());
            results
                .number(row.map_or(0, |row| Recent::of(&handle.statistics().recent(row.slot)).0));
        }

        let latency = reading.last.map(|last| last.latency);
        let expiry = reading.cert_expiry.or(reading.domain_expiry);
        if let Some(expiry) = expiry.filter(|_| split_zone(name).1.is_some()) {
            expiries.number(key(name));
            expiries.signed(expiry.0);
        }

        entries.number(key(name));
        entries.number(latency.map_or(0, |latency| latency.as_micros() as u64 + 1));
    }

    let mut w = Writer::new();
    w.field_bytes(RESPONSE, &entries.finish());
    if !expiries.is_empty() {
        w.field_bytes(EXPIRIES, &expiries.finish());
    }
    if wants_results {
        w.field_bytes(RESULTS, &results.finish());
    }
    handle.post(Arc::clone(to), w.finish());
    Ok(())
}

fn store(
    handle: &NodeHandle,
    from: &str,
    mut response: Reader<'_>,
    mut rest: Reader<'_>,
) -> Result<(), DecodeError> {
    let mut expiries = Reader::new(&[]);
    let mut results = Reader::new(&[]);
    while let Some((tag, field)) = rest.field()? {
        match tag {
            EXPIRIES => expiries = field,
            RESULTS => results = field,
            _ => {}
        }
    }

    let rank = usize::from(response.number()? > 0);
    let expires = handle.clock().now() + MAX_AGE;
    let mut cache = handle.latencies.lock();
    cache.timed_out.remove(from);

    // This bounds the entries of deleted targets.
    let view = handle.view();
    if cache.entries.len() > (view.len() + view.zone_checks(None).len()) * 2 + 1_000 {
        cache.entries.clear();
        cache.expiries.clear();
    }

    while !response.is_empty() {
        let key = response.number()?;
        let latency = NonZeroU64::new(response.number()?);
        let recent = if results.is_empty() {
            0
        } else {
            results.number()?
        };

        if latency.is_some() {
            cache.expiries.remove(&key);
            cache.entries.entry(key).or_default().recent = Recent(recent);
        }
        let entry = cache.entries.entry(key).or_default();
        entry.latency = latency.or(entry.latency);
        // A missing latency is requested again by the next reader: the first check may be running.
        entry.expires[rank] = if entry.latency.is_some() {
            expires
        } else {
            handle.clock().now()
        };
    }

    while !expiries.is_empty() {
        let key = expiries.number()?;
        let expiry = Wall(expiries.signed()?);
        cache.expiries.insert(key, expiry);
    }

    handle.latencies.updated.notify_waiters();
    Ok(())
}
