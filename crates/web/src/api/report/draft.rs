//! A report in progress: adds up the figures of its targets, and lists their incidents.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use agent::handle::NodeHandle;
use agent::storage::history::HistoryResponse;
use api::{Report, ReportFigures, ReportIncident, ReportRow};
use base::Wall;
use health::history::{Replicas, TargetHistory};
use health::journal::{Incident, IncidentKind, Selection};
use health::{Row, View};
use tokio::sync::OwnedSemaphorePermit;

use super::maintenance::Maintenance;
use super::request::MILLION;
use super::tally::SLACK;
use super::{Caveat, Evidence, Figures, Plan, Problem, Request, Span, Tally, tally};
use crate::api::failure::{failure, shown_detail};
use crate::api::strings;

const LISTED_MAX: usize = 1_000;
/// The longest cause, in characters.
const CAUSE_MAX: usize = 200;

#[derive(Debug)]
pub(super) struct Draft {
    pub(super) plan: Plan,
    request: Request,
    handle: Arc<NodeHandle>,
    view: Arc<View>,
    maintenance: Maintenance,
    /// The incidents of the targets that are still to be added.
    incidents: BTreeMap<Arc<str>, Vec<Incident>>,
    listed: Vec<Listed>,
    rows: BTreeMap<Option<String>, Tally>,
    silent: BTreeSet<Arc<str>>,
    /// Held here, because a computation continues after its client has disconnected.
    _turn: Option<OwnedSemaphorePermit>,
}

#[derive(Debug)]
struct Listed {
    incident: Incident,
    /// Its time in the range.
    millis: i64,
    is_excused: bool,
}

impl Draft {
    /// Searches the journal once for all of `rows`.
    pub(super) fn new(
        request: Request,
        (handle, view): (Arc<NodeHandle>, Arc<View>),
        rows: &[Row],
        turn: Option<OwnedSemaphorePermit>,
    ) -> Result<Self, Problem> {
        let now = handle.clock.wall();
        let plan = Plan::new(request.range, now);
        let extent = plan.extent().widened(SLACK);
        let kept = Span {
            from: plan.kept_from,
            until: now.0,
        };
        let windows = handle.applied.windows.load_full();
        let maintenance = Maintenance::new(&windows, extent.within(kept))?;
        let selection = Selection {
            kind: Some(IncidentKind::Outage),
            target: rows
                .first()
                .filter(|_| rows.len() == 1)
                .map(Row::shared_name),
            since: Some(Wall(extent.from)),
            until: Some(Wall(extent.until)),
            limit: usize::MAX,
            ..Selection::default()
        };
        let mut incidents =
            BTreeMap::from_iter(rows.iter().map(|row| (row.shared_name(), Vec::new())));
        let found = handle.journal().incidents(&view, &selection).into_iter();
        // An outage of single zones is no downtime of the target.
        for incident in found.filter(|incident| incident.zone.is_none()) {
            if let Some(of_target) = incidents.get_mut(&incident.target) {
                of_target.push(incident);
            }
        }
        Ok(Self {
            plan,
            request,
            handle,
            view,
            maintenance,
            incidents,
            listed: Vec::new(),
            rows: BTreeMap::new(),
            silent: BTreeSet::new(),
            _turn: turn,
        })
    }

    pub(super) fn add(mut self, rows: &[Row], response: HistoryResponse) -> Result<Self, Problem> {
        let (view, me) = (
            Arc::clone(&self.view),
            Arc::clone(&self.handle.identity.name),
        );
        let (replicas, now) = (Replicas::new(&view), self.handle.clock.wall());
        for (row, history) in rows.iter().zip(&response.histories) {
            let mut sum = self.measure(row, history, now)?;
            let mut queried = replicas.of(row).chain([&me]);
            if queried.any(|node| response.silent.contains(node)) {
                sum.caveats.insert(Caveat::SilentReplica);
            }
            let name = self.request.row_name(row);
            self.rows.entry(name).or_default().add(&sum);
        }
        self.silent.extend(response.silent);
        Ok(self)
    }

    /// Computes a target's figures, and lists its incidents.
    fn measure(&mut self, row: &Row, history: &TargetHistory, now: Wall) -> Result<Tally, Problem> {
        let incidents = self.incidents.remove(row.name()).unwrap_or_default();
        // An incident whose end was not recorded may have no length.
        let spans = Vec::from_iter(incidents.iter().map(|it| Span {
            from: it.began.0,
            until: it.ended.map_or(now, |(at, _)| at).0.max(it.began.0 + 1),
        }));
        let (interval, _) = row.pace();
        let evidence = Evidence {
            history,
            incidents: &spans,
            maintenance: self.maintenance.of(row)?,
            checked_at: row.status().recent.first().map(|it| it.at),
            lag_ms: 2 * interval.as_millis() as i64,
        };
        let (sum, excused) = tally(&self.plan, &evidence, now);
        for ((incident, span), is_excused) in incidents.into_iter().zip(spans).zip(excused) {
            let millis = span.within(self.plan.range).length();
            self.listed.extend((millis > 0).then_some(Listed {
                incident,
                millis,
                is_excused,
            }));
        }
        Ok(sum)
    }

    pub(super) fn finish(&mut self) -> Report {
        let count = self.listed.len();
        self.listed.sort_by_key(|it| Reverse(it.millis));
        self.listed.truncate(LISTED_MAX);
        self.listed.sort_by_key(|it| it.incident.cursor());

        let (request, mut total) = (&self.request, Tally::default());
        self.rows.values().for_each(|sum| total.add(sum));
        let sums = self.rows.values().chain([&total]);
        let reasons = sums.flat_map(caveats).map(Caveat::text);
        let rows = self.rows.iter();
        let rows = rows.map(|(name, sum)| row(name.clone(), sum, request.objective));
        Report {
            from: request.dates.0.to_string(),
            to: request.dates.1.to_string(),
            time_zone: request.zone.iana_name().unwrap_or("UTC").to_owned(),
            by: request.by.clone(),
            objective_percent: request.objective.map(percent),
            generated_at: request.time(self.handle.clock.wall()),
            rows: rows.collect(),
            total: row(None, &total, request.objective),
            reasons: reasons.map(|it| (it.0.into(), it.1.into())).collect(),
            incidents: self.listed.iter().map(|it| it.describe(request)).collect(),
            incidents_omitted: (count - self.listed.len()) as u64,
            silent: strings(&self.silent),
        }
    }
}

impl Listed {
    fn describe(&self, request: &Request) -> ReportIncident {
        let (incident, cause) = (&self.incident, self.incident.cause());
        let detail = shown_detail(cause.reason, cause.detail.as_ref(), request.audience);
        let error = failure(cause.reason, detail);
        let error = error.as_deref().or(detail).unwrap_or_default();
        ReportIncident {
            target: incident.target.to_string(),
            began_at: request.time(incident.began),
            ended_at: incident.ended.map(|(at, _)| request.time(at)),
            duration_ms: self.millis.unsigned_abs(),
            in_maintenance: self.is_excused,
            reason: cause.reason.code(),
            error: error.chars().take(CAUSE_MAX).collect(),
        }
    }
}

/// A paused target is a row without data, but does not make its group incomplete.
fn caveats(sum: &Tally) -> impl Iterator<Item = Caveat> {
    let is_blank = sum.with.observed == 0 && sum.caveats.is_empty();
    let caveats = sum.caveats.iter().copied();
    caveats.chain(is_blank.then_some(Caveat::NoData))
}

fn row(name: Option<String>, sum: &Tally, objective: Option<u32>) -> ReportRow {
    let reasons = Vec::from_iter(caveats(sum).map(|it| it.text().0.to_owned()));
    ReportRow {
        name,
        targets: sum.targets,
        without_maintenance: figures(sum.without, objective),
        with_maintenance: figures(sum.with, objective),
        incomplete: !reasons.is_empty(),
        incomplete_reasons: reasons,
    }
}

/// The uptime and the allowed downtime are both rounded down, so each agrees with the verdict.
fn figures(sum: Figures, objective: Option<u32>) -> ReportFigures {
    let (observed, down) = (sum.observed.unsigned_abs(), sum.down.unsigned_abs());
    let (whole, million) = (u128::from(observed), u128::from(MILLION));
    let uptime = (u128::from(observed.saturating_sub(down)) * million).checked_div(whole);
    let objective = objective.filter(|_| observed > 0);
    let allowed = objective.map(|it| (whole * u128::from(MILLION - it) / million) as u64);
    ReportFigures {
        uptime_percent: uptime.map(|it| percent(it as u32)),
        observed_ms: observed,
        down_ms: down,
        incidents: sum.incidents,
        allowed_down_ms: allowed,
        objective_met: allowed.map(|allowed| down <= allowed),
    }
}

fn percent(millionths: u32) -> f64 {
    f64::from(millionths) / 10_000.0
}
