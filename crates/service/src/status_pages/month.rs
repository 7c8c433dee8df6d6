//! The last 30 or 90 days of each public service, read from history in batches and cached.

use std::collections::HashMap;
use std::sync::Arc;

use agent::handle::NodeHandle;
use agent::storage::history::Coverage;
use base::{Duration, Time, Wall, hash64};
use health::journal::{IncidentKind, Selection};
use health::{Row, View};

use super::calendar::{Calendar, Day};
use super::services::{Condition, Service, Services};

/// Targets per history query.
const BATCH: usize = 500;
/// A refresh starts no query after this time. The next one continues with the remaining services.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The cache lifetime per public target, which limits visitors to 200 history reads a second.
const MAX_AGE_PER_TARGET: Duration = Duration::from_millis(5);
/// How long a search of the journal is reused. Recent days have hours, and hardly depend on it.
const OUTAGES_MAX_AGE: Duration = Duration::from_mins(1);

/// The starts and ends of outages, by target.
type Outages = HashMap<Arc<str>, Vec<(Wall, Wall)>>;

/// The cached histories of a page's services.
#[derive(Debug, Default)]
pub struct Months {
    /// The days that the histories cover.
    pub calendar: Calendar,
    /// Each history with the time when it was read, by [`fingerprint`].
    rows: HashMap<u64, (Time, Month)>,
    outages: Outages,
    outages_expire: Time,
}

/// The history of a service.
#[derive(Clone, Debug)]
pub struct Month {
    /// One for each day of the calendar, or none if history has not been read yet.
    pub days: Arc<[Day]>,
    /// Whether all nodes contributed to the days.
    pub coverage: Coverage,
}

impl Month {
    /// The uptime of the last `count` days. It is truncated, so that it is 100 only without downtime.
    pub fn percent(&self, count: usize) -> Option<f64> {
        let days = self.days.iter().rev().take(count);
        let (up, down) = days.fold((0_u64, 0_u64), |sum, it| {
            (sum.0 + it.up_ms, sum.1 + it.down_ms)
        });
        Some((up * 1_000_000).checked_div(up + down)? as f64 / 10_000.0)
    }
}

/// Changes with a service's targets and their transitions, so that the cache hides no outage.
fn fingerprint(service: &Service<'_>) -> u64 {
    let terms = service
        .rows
        .iter()
        .map(|row| hash64(row.name().as_bytes()).wrapping_mul(u64::from(row.transition()) * 2 + 1));
    terms.fold(0, u64::wrapping_add)
}

impl Months {
    /// Reads the history of the services that are not cached.
    pub async fn refresh(
        &mut self,
        handle: &NodeHandle,
        view: &Arc<View>,
        services: &Services<'_>,
        (calendar, wall): (Calendar, Wall),
    ) {
        if self.calendar != calendar {
            *self = Self {
                calendar,
                ..Self::default()
            };
        }
        if !self.calendar.is_utc() && self.outages_expire <= handle.clock.now() {
            self.outages = outages(handle, view, &self.calendar).await;
            self.outages_expire = handle.clock.now() + OUTAGES_MAX_AGE;
        }
        let now = handle.clock.now();
        let targets: usize = services.values().map(|service| service.rows.len()).sum();
        let is_current =
            |(at, _): &(Time, Month)| now.since(*at) < MAX_AGE_PER_TARGET * targets as u32;
        let mut old = std::mem::take(&mut self.rows);
        let mut due = Vec::new();
        for service in services.values() {
            let key = fingerprint(service);
            match old.remove(&key).filter(is_current) {
                Some(cached) => drop(self.rows.insert(key, cached)),
                None => due.extend(service.rows.iter().map(|row| (service, *row))),
            }
        }
        // A service can span several batches.
        let mut merged = Vec::new();
        let mut count = 0;
        let slices = self.calendar.slices(wall);
        let mut coverage = Coverage::default();
        for batch in due.chunks(BATCH) {
            if handle.clock.now().since(now) > TIMEOUT {
                return;
            }
            let rows: Vec<&Row> = batch.iter().map(|(_, row)| *row).collect();
            let history = handle.recall_uptime((&**view, &rows), slices.clone()).await;
            for ((service, row), periods) in batch.iter().zip(&history.histories) {
                let outages = self.outages.get(row.name()).map_or(&[][..], Vec::as_slice);
                merge(&mut merged, &self.calendar.days(periods, outages, wall));
                // The service's outages are those of all its targets, so the least observed one counts.
                coverage = coverage.worse(Coverage::of(Some(row), periods, slices[0], wall));
                count += 1;
                if count == service.rows.len() {
                    // The start of an outage takes a moment to reach history.
                    let is_behind = service.condition == Condition::Down
                        && merged.iter().all(|day| day.down_ms == 0);
                    let is_empty = merged.iter().all(|day| *day == Day::default());
                    if is_behind || is_empty && !history.silent.is_empty() {
                        coverage = Coverage::UNKNOWN;
                    }
                    let days = std::mem::take(&mut merged).into();
                    self.rows
                        .insert(fingerprint(service), (now, Month { days, coverage }));
                    (count, coverage) = Default::default();
                }
            }
        }
    }

    /// The cached history of a service.
    pub fn of(&self, service: &Service<'_>) -> Month {
        let unread = || Month {
            days: Arc::default(),
            coverage: Coverage::UNKNOWN,
        };
        let cached = self.rows.get(&fingerprint(service));
        cached.map_or_else(unread, |it| it.1.clone())
    }
}

/// Keeps the longest downtime of each day. History does not record whether outages overlapped.
fn merge(merged: &mut Vec<Day>, days: &[Day]) {
    merged.resize(days.len(), Day::default());
    for (worst, day) in merged.iter_mut().zip(days) {
        let seen = (worst.up_ms + worst.down_ms).max(day.up_ms + day.down_ms);
        worst.down_ms = worst.down_ms.max(day.down_ms);
        worst.up_ms = seen - worst.down_ms;
    }
}

async fn outages(handle: &NodeHandle, view: &Arc<View>, calendar: &Calendar) -> Outages {
    let journal = handle.journal();
    let view = Arc::clone(view);
    let now = handle.clock.wall();
    let selection = Selection {
        kind: Some(IncidentKind::Outage),
        // The first UTC day begins up to a day before the calendar.
        since: calendar.0.first().map(|it| Wall(it.1.0 - 86_400_000)),
        limit: usize::MAX,
        ..Selection::default()
    };
    let search = tokio::task::spawn_blocking(move || {
        let mut outages = Outages::new();
        let found = journal.incidents(&view, &selection).into_iter();
        for it in found.filter(|it| it.zone.is_none()) {
            let span = (it.began, it.ended.map_or(now, |(at, _)| at));
            outages.entry(it.target).or_default().push(span);
        }
        outages
    });
    search.await.unwrap_or_default()
}
