//! All figures of uptime: reports for a month or a range of dates, and the windows that end now (`uptime.rs`).
//!
//! Start reading at [`generate`]. The figures come from the ledger, and `draft.rs` adds them up.

pub mod coverage;
mod draft;
mod page;
pub mod past;
pub mod request;
pub mod uptime;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::Arc;

use agent::handle::NodeHandle;
use api::Report;
use base::{Duration, Wall};
use config_reader::message;
use health::journal::{Incident, IncidentKind, Selection};
use health::text::thousands;
use health::zone_check_name;
use health::{Row, View};
use history::ledger::{Profile, Span, Status, Timelines};

use crate::access::Principal;
use crate::error::{Error, ErrorKind};
use crate::incidents::exclusions::Exclusions;
use crate::parameters::Parameters;
use crate::state::Service;
use draft::Draft;
use request::{DefaultMonth, Request};

const ROWS_MAX: usize = 10_000;
/// How many months are searched for the latest one with data.
const MONTHS_BACK: usize = 25;
/// How long a report waits for the ones before it.
const WAIT: Duration = Duration::from_secs(30);

/// Computes and renders a report.
///
/// Reports run one at a time and outside the request threads. They therefore occupy at most one core, and one of
/// the permits for searches.
pub async fn generate<T: Send + 'static>(
    service: &Service,
    caller: &Principal,
    query: &Parameters,
    default: DefaultMonth,
    render: impl FnOnce(&Report) -> T + Send + 'static,
) -> Result<T, Error> {
    let handle = Arc::clone(&service.handle);
    let request = Request::read(caller, query, default, &handle)?;
    let is_latest = default == DefaultMonth::Latest && !Request::has_period(query);

    let turn = tokio::time::timeout(WAIT, Arc::clone(&service.reports).acquire_owned()).await;
    let busy = message!("the node is busy with other reports").with_advice("try again later");
    let turn = turn.map_err(|_| Error::unavailable(busy))?;
    let search = Arc::clone(&service.searches).acquire_owned().await;

    let done = tokio::task::spawn_blocking(move || {
        // Held here, because a computation continues after its client has disconnected.
        let _permits = (turn, search);
        let mut report = compute(&handle, &request)?;
        if is_latest && !has_data(&report) {
            report = latest_before(&handle, request).unwrap_or(report);
        }
        Ok::<_, Error>(render(&report))
    });

    let failed = |why: &dyn Display| Error::new(ErrorKind::Internal, why.to_string());
    done.await.map_err(|why| failed(&why))?
}

const fn has_data(report: &Report) -> bool {
    report.total.with_maintenance.observed_ms > 0
}

/// The report of the latest month with data before that of `request`.
fn latest_before(handle: &NodeHandle, mut request: Request) -> Option<Report> {
    let status = handle.history().with_ledger(|it| it.status()).ok()?;
    let months = status.months.iter().map(|it| it.start().0);
    let first = months
        .chain(status.unconverted.iter().map(|it| it.0.from))
        .min()?;
    for _ in 0..MONTHS_BACK {
        if request.range.from <= first {
            break;
        }
        request = request.month_before()?;
        let report = compute(handle, &request).ok()?;
        if has_data(&report) {
            return Some(report);
        }
    }
    None
}

fn compute(handle: &NodeHandle, request: &Request) -> Result<Report, Error> {
    if let Some(page) = &request.page {
        return page::compute(handle, request, page);
    }

    let view = handle.view_owned();
    let now = handle.clock().wall();
    let range = request.range;
    let rows = request.present(&view);

    // A node whose disk has stalled still shows which targets there are, and marks them.
    let status = handle.history().with_ledger(|it| it.status());
    let status = status.unwrap_or_else(|_| Status {
        settled_until: now,
        silent: vec![Arc::clone(&handle.identity().name)],
        ..Status::default()
    });

    let mut timelines = read(handle, request, &status, &rows)?;
    let silent = silent(handle, &status, range);
    if timelines.is_full() {
        return Err(Error::malformed(
            message!(
                "this report needs more than {} records",
                thousands(Timelines::RECORDS_MAX)
            )
            .with_advice("choose a shorter range or fewer targets"),
        ));
    }

    if range.until > now.0 {
        // The ledger lists a new target a moment later.
        for row in &rows {
            timelines.assume_present(row, now);
        }
    }

    let incidents = outages(handle, &view, range);
    let mut draft = Draft::new(request, &incidents, now);
    let mut unseen = request.targets.clone();
    let exclusions = Exclusions::of(&handle.items());
    for measured in timelines.finish(now) {
        let name = Arc::clone(measured.name());
        let excluded = exclusions.of_target(&name);
        let counted = (!excluded.is_empty()).then(|| exclusions.apply(&name, measured.clone()));
        if draft.add(counted.as_ref().unwrap_or(&measured), &measured, excluded)
            || view.get(&name).is_none()
        {
            unseen.remove(&*name);
        }
        if draft.len() > ROWS_MAX {
            return Err(Error::malformed(
                message!("a report has at most {} rows", thousands(ROWS_MAX))
                    .with_advice("use 'by' to add up groups, or a 'group' or 'label' filter"),
            ));
        }
    }

    for name in unseen {
        let row = view.get(&name).ok_or_else(|| Error::no_target(&name))?;
        let profile = Some(Profile::of(row)).filter(|it| request.selects(it));
        profile.iter().for_each(|it| draft.add_unborn(it));
    }

    Ok(draft.finish(&status, &silent))
}

/// The nodes whose records of `range` may be missing. That includes this one until the ledger has all of that time.
fn silent(handle: &NodeHandle, status: &Status, range: Span) -> BTreeSet<Arc<str>> {
    let own = status
        .awaits_conversion(range)
        .then(|| &handle.identity().name);
    status.silent.iter().chain(own).cloned().collect()
}

/// Reads the months of a report. `rows` are the present targets that it selects.
fn read(
    handle: &NodeHandle,
    request: &Request,
    status: &Status,
    rows: &[&Row],
) -> Result<Timelines, Error> {
    let chunks = |month| {
        let mut bytes = Vec::new();
        for piece in handle.history().chunks(vec![month]) {
            bytes.extend(piece.map_err(unreadable)?);
        }
        Ok::<_, Error>(bytes)
    };

    let mut timelines = Timelines::default();
    let months = status.months_of(request.range);
    if request.is_filtered() {
        for month in months {
            timelines.select(&chunks(*month)?, |it| request.selects(it));
        }
        rows.iter().for_each(|row| timelines.include(row.name()));
    }

    rows.iter().for_each(|row| timelines.describe(row));
    for month in months {
        timelines.add_month(*month, &chunks(*month)?, &status.marks);
    }
    Ok(timelines)
}

/// The journal's outages that overlap a span, by the name of the target or of the zone's check, and oldest first.
pub(crate) fn outages(
    handle: &NodeHandle,
    view: &View,
    span: Span,
) -> BTreeMap<Arc<str>, Vec<Incident>> {
    let selection = Selection {
        kind: Some(IncidentKind::Outage),
        since: Some(Wall(span.from)),
        until: Some(Wall(span.until)),
        limit: usize::MAX,
        ..Selection::default()
    };
    let mut by_target: BTreeMap<Arc<str>, Vec<Incident>> = BTreeMap::new();
    let found = handle.journal().incidents(view, &selection).into_iter();
    for incident in found.rev() {
        // An outage of a single zone is no downtime of the target.
        let name = match &incident.zone {
            Some(zone) => zone_check_name(&incident.target, zone),
            None => Arc::clone(&incident.target),
        };
        by_target.entry(name).or_default().push(incident);
    }
    by_target
}

pub(crate) fn unreadable(why: impl Display) -> Error {
    Error::unavailable(why.to_string())
}
