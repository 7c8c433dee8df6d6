//! The last 30 or 90 days of each public service, read from the ledger and cached.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use agent::handle::NodeHandle;
use base::{Duration, Time, hash64};
use health::View;
use history::ledger::{Course, Figures, Span, Spans};

use super::calendar::Calendar;
use super::services::{Service, Services};
use crate::incidents::exclusions::Exclusions;
use crate::published::names::Names;
use crate::reports::coverage::Coverage;
use crate::reports::past::Past;

/// The cache lifetime per public target, which limits visitors to 200 reads of a target a second.
const MAX_AGE_PER_TARGET: Duration = Duration::from_millis(5);
/// The ledger has a change of state this soon after the view.
const LAG: Duration = Duration::from_secs(2);

/// The cached histories of a page's services.
#[derive(Debug, Default)]
pub struct Months {
    /// The days that the histories cover.
    pub calendar: Calendar,
    services: HashMap<Arc<str>, Cached>,
}

#[derive(Debug)]
struct Cached {
    fingerprint: u64,
    expires: Time,
    month: Month,
}

/// The history of a service.
#[derive(Clone, Debug)]
pub struct Month {
    /// The time up and down on each day of the calendar; empty if the history could not be read.
    pub days: Arc<[Figures]>,
    /// How much of the days is known.
    pub coverage: Coverage,
}

impl Month {
    /// The uptime of the last `count` days.
    pub fn percent(&self, count: usize) -> Option<f64> {
        let mut sum = Figures::default();
        self.days
            .iter()
            .rev()
            .take(count)
            .for_each(|day| sum.add(*day));
        sum.percent()
    }

    fn read(
        past: &Past,
        name: &str,
        targets: &BTreeMap<Arc<str>, Spans>,
        calendar: &Calendar,
        range: Span,
    ) -> Self {
        let members = past.members(targets);

        // The service's outages are those of all its targets, so the least observed one counts.
        let parts = members
            .iter()
            .flat_map(|(course, times)| times.within(range).map(|part| course.tally(part)));
        let known = if past.silent.is_empty() {
            Coverage::default()
        } else {
            Coverage::UNKNOWN
        };
        let coverage = parts
            .map(|tally| Coverage::of(&tally))
            .fold(known, Coverage::worse);

        let course = Course::of_service(name, &members);
        let days = calendar
            .spans()
            .map(|day| course.tally(day).without)
            .collect();
        Self { days, coverage }
    }
}

/// Changes with a service's targets, their transitions and their exclusions, so that the cache hides no outage.
fn fingerprint(
    service: &Service<'_>,
    targets: &BTreeMap<Arc<str>, Spans>,
    exclusions: &Exclusions,
) -> u64 {
    let present = service
        .rows
        .iter()
        .map(|row| hash64(row.name().as_bytes()).wrapping_mul(u64::from(row.transition()) * 2 + 1));
    let excluded = targets
        .keys()
        .flat_map(|name| exclusions.of_target(name))
        .map(|it| hash64(&it.from.to_le_bytes()));
    present
        .chain(excluded)
        .fold(targets.len() as u64, u64::wrapping_add)
}

impl Months {
    /// Reads the history of the services that are not cached.
    pub async fn refresh(
        &mut self,
        handle: &Arc<NodeHandle>,
        view: &Arc<View>,
        services: &Services<'_>,
        names: &Names,
        calendar: Calendar,
    ) {
        if self.calendar != calendar {
            *self = Self {
                calendar,
                ..Self::default()
            };
        }

        let now = handle.clock().now();
        let from = self.calendar.0.first().map_or(0, |(_, start)| start.0);
        let range = Span {
            from,
            ..Span::ALWAYS
        };
        let members = names.members(range);
        let max_age =
            MAX_AGE_PER_TARGET * members.values().map(BTreeMap::len).sum::<usize>() as u32;
        let exclusions = Exclusions::of(&handle.items());

        let mut old = std::mem::take(&mut self.services);
        let mut due = Vec::new();
        for (name, targets) in members {
            let Some(service) = services.get(&*name) else {
                continue;
            };
            let fingerprint = fingerprint(service, &targets, &exclusions);
            match old.remove(&name) {
                Some(cached) if cached.fingerprint == fingerprint && now < cached.expires => {
                    self.services.insert(name, cached);
                }
                Some(cached) if cached.fingerprint != fingerprint => {
                    due.push((name, targets, fingerprint, max_age.min(LAG)))
                }
                _ => due.push((name, targets, fingerprint, max_age)),
            }
        }

        if due.is_empty() {
            return;
        }

        let handle = Arc::clone(handle);
        let view = Arc::clone(view);
        let calendar = self.calendar.clone();
        let read = tokio::task::spawn_blocking(move || {
            let targets = Vec::from_iter(
                due.iter()
                    .flat_map(|(_, targets, ..)| targets.keys().cloned()),
            );
            let until = handle.clock().wall().0;
            let past = Past::read_blocking(&handle, &view, &targets, Span { from, until });
            Vec::from_iter(
                due.into_iter()
                    .map(|(name, targets, fingerprint, max_age)| {
                        let month = Month::read(&past, &name, &targets, &calendar, range);
                        (
                            name,
                            Cached {
                                fingerprint,
                                expires: now + max_age,
                                month,
                            },
                        )
                    }),
            )
        });
        self.services.extend(read.await.unwrap_or_default());
    }

    /// The cached history of the service with this name.
    pub fn of(&self, name: &str) -> Month {
        let unread = || Month {
            days: Arc::default(),
            coverage: Coverage::UNKNOWN,
        };
        self.services
            .get(name)
            .map_or_else(unread, |it| it.month.clone())
    }
}
