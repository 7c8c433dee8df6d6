//! The metrics of targets with `each`, and of zones.
//!
//! Every node exports the per-zone series, because Prometheus may not reach the nodes of a remote
//! site. They have families of their own, so that other queries count each target once.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use agent::handle::{NodeHandle, latency};
use agent::storage::history::name_of;
use base::{Duration, Time};
use health::{MemberState, Overview, Row, View, split_zone};
use service::reports::uptime::{self, ResponseTimes};
use tokio::sync::Mutex;

use super::writer::Writer;

/// Per-zone checks per request to other nodes or to the ledger.
const BATCH: usize = 1_000;
/// A scrape starts no further wait for other nodes after this time, and uses cached values.
const TIMEOUT: Duration = Duration::from_secs(1);
const WINDOW: Duration = Duration::from_hours(24);
/// The lifetime of a cached uptime per check, which limits scrapes to 200 history reads a second.
const MAX_AGE_PER_CHECK: Duration = Duration::from_millis(5);

/// Uptime in percent with the time when it was read, by the hash of the check's name.
pub(super) type Uptimes = HashMap<u64, (Time, Option<f64>)>;

#[derive(Debug, Default)]
pub(crate) struct UptimeCache(Mutex<Uptimes>);

/// A family with at most one series per target and zone.
pub(super) struct ZoneFamily {
    pub(super) name: &'static str,
    pub(super) help: &'static str,
    has_state: bool,
    value: fn(&Row, &NodeHandle, &Uptimes) -> Option<f64>,
}

pub(super) const PER_ZONE: &[ZoneFamily] = &[
    ZoneFamily {
        name: "roundsman_zone_target_state",
        help: "1 for the target's current state from the zone.",
        has_state: true,
        value: |_, _, _| Some(1.0),
    },
    ZoneFamily {
        name: "roundsman_zone_target_stale",
        help: "Whether the next conclusive check from the zone is overdue.",
        has_state: false,
        value: |row, handle, _| Some(u8::from(handle.is_stale(row, handle.clock().now())).into()),
    },
    ZoneFamily {
        name: "roundsman_zone_target_duration_seconds",
        help: "Duration of the last check from the zone. Absent while the zone's data is stale.",
        has_state: false,
        value: |row, handle, _| {
            let is_fresh = !handle.is_stale(row, handle.clock().now());
            let latency = latency::last_known(handle, row).filter(|_| is_fresh)?;
            Some(latency.as_secs_f64())
        },
    },
    ZoneFamily {
        name: "roundsman_zone_target_uptime_ratio",
        help: "Share of the observed time in the last 24 hours that the target was up from the zone.",
        has_state: false,
        value: |row, _, uptimes| Some(uptimes.get(&name_of(row.name()))?.1? / 100.0),
    },
];

impl ZoneFamily {
    pub(super) fn write(
        &self,
        row: &Row,
        handle: &NodeHandle,
        uptimes: &Uptimes,
        out: &mut Writer,
    ) {
        if let Some(value) = (self.value)(row, handle, uptimes) {
            let (target, zone) = split_zone(row.name());
            let labels = [
                ("target", target),
                ("zone", zone.unwrap_or_default()),
                ("state", handle.state(row, handle.clock().now()).name()),
            ];
            out.sample(self.name, &labels[..2 + usize::from(self.has_state)], value);
        }
    }
}

/// Fetches the latencies and uptimes of all per-zone checks, as far as the timeout allows.
pub(super) async fn fetch(
    handle: &Arc<NodeHandle>,
    view: &Arc<View>,
    cache: &UptimeCache,
) -> Uptimes {
    let rows: Vec<&Row> = view.zone_checks(None).collect();
    let began = handle.clock().now();
    let is_late = || handle.clock().now().since(began) > TIMEOUT;

    let latencies = async {
        for rows in rows.chunks(BATCH) {
            // Late responses still reach the cache, for the next scrape.
            let timeout = if is_late() {
                Duration::ZERO
            } else {
                latency::TIMEOUT
            };
            latency::refresh(handle, view, rows, timeout).await;
        }
    };

    let uptimes = async {
        let mut cached = cache.0.lock().await;
        let keys = rows.iter().map(|row| name_of(row.name()));
        *cached = keys
            .filter_map(|key| Some((key, *cached.get(&key)?)))
            .collect();

        let read_at = |row: &Row| cached.get(&name_of(row.name())).map(|(at, _)| *at);
        let max_age = MAX_AGE_PER_CHECK * rows.len() as u32;
        let mut due = rows.clone();
        due.retain(|row| read_at(row).is_none_or(|at| began.since(at) >= max_age));
        due.sort_by_cached_key(|row| read_at(row));

        for rows in due.chunks(BATCH) {
            if is_late() {
                break;
            }
            let read = uptime::read(handle, view, rows, &[WINDOW], ResponseTimes::Omitted);
            let (histories, _) = read.await;
            let wall = handle.clock().wall();
            for (row, history) in rows.iter().zip(&histories) {
                let percent = history.own.uptime(WINDOW, wall).percent();
                cached.insert(name_of(row.name()), (began, percent));
            }
        }
        cached.clone()
    };

    tokio::join!(latencies, uptimes).1
}

/// Writes the live nodes of each zone that has members or leaves a target unchecked.
pub(super) fn live_nodes(handle: &NodeHandle, overview: &Overview, out: &mut Writer) {
    let mut zones = BTreeMap::new();
    match overview.view.cluster_view() {
        None => drop(zones.insert(handle.identity().zone.clone(), 1)),
        Some(cluster_view) => {
            for member_view in cluster_view
                .members
                .iter()
                .filter(|member_view| member_view.state != MemberState::Left)
            {
                let is_live =
                    matches!(member_view.state, MemberState::Alive | MemberState::Suspect);
                *zones.entry(member_view.zone.clone()).or_default() += usize::from(is_live);
            }
        }
    }
    for zone in &overview.unchecked_zones {
        zones.entry(zone.clone()).or_default();
    }
    let name = "roundsman_zone_live_nodes";
    let help = "Alive or suspect members, by zone.";
    zones.remove("");
    out.labelled(name, "gauge", help, "zone", zones);
}
