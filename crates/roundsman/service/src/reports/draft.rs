//! A report in progress: adds up the figures of its targets, and lists their incidents.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::{Report, ReportExclusion, ReportFigures, ReportIncident, ReportRow};
use base::Wall;
use health::journal::Incident;
use history::ledger::{Caveat, Caveats, Course, Figures, Outage, Profile, Span, Status, Tally};

use super::request::{MILLION, Request};
use crate::format::strings;
use crate::items::records::Exclusion;
use crate::targets::failure::{failure, shown_detail};

const LISTED_MAX: usize = 1_000;
/// The longest cause, in characters.
const CAUSE_MAX: usize = 200;
/// The ledger records a change at most this many milliseconds after the status.
const RECORDING_LAG: u64 = 1_000;
const DAY_MS: i64 = 86_400_000;
const NO_CAUSE: &str = "the cause is no longer stored";

/// The figures of a row.
#[derive(Debug, Default)]
struct Sum {
    tally: Tally,
    /// The figures without maintenance, if excluded outages counted.
    measured: Figures,
    /// The title, if the row is one target.
    title: Option<Arc<str>>,
    /// The earliest time in the range for which any of its targets has a record.
    first_record: Option<Wall>,
}

impl Sum {
    const fn add(&mut self, tally: &Tally, measured: Figures) {
        self.tally.add(tally);
        self.measured.add(measured);
    }

    fn add_record(&mut self, at: Option<Wall>) {
        self.first_record = self.first_record.into_iter().chain(at).min();
    }

    /// When monitoring began, if that was in the range.
    fn first_check(&self, status: &Status) -> Option<Wall> {
        let is_young = self.tally.caveats.contains(Caveat::BeforeFirstCheck);
        // A record at the start of the months that are kept may continue older ones, which were deleted.
        let is_first = |at: &Wall| at.0 > status.kept_from.0 + DAY_MS;
        self.first_record.filter(|at| is_young && is_first(at))
    }
}

#[derive(Debug)]
pub(super) struct Draft<'a> {
    request: &'a Request,
    now: Wall,
    /// The journal's outages by target, which add the causes to those of the ledger.
    incidents: &'a BTreeMap<Arc<str>, Vec<Incident>>,
    listed: Vec<Listed<'a>>,
    /// The most downtime that one outage has in the range, in milliseconds.
    longest: Option<u64>,
    rows: BTreeMap<Option<Arc<str>>, Sum>,
    total: Sum,
    exclusions: Vec<(i64, ReportExclusion)>,
}

#[derive(Debug)]
struct Listed<'a> {
    outage: Outage,
    incident: Option<&'a Incident>,
    /// Its time in the range.
    millis: i64,
    /// The part of that time that counts as downtime.
    down_ms: u64,
}

impl<'a> Draft<'a> {
    pub(crate) fn new(
        request: &'a Request,
        incidents: &'a BTreeMap<Arc<str>, Vec<Incident>>,
        now: Wall,
    ) -> Self {
        Self {
            request,
            now,
            incidents,
            listed: Vec::new(),
            longest: None,
            rows: BTreeMap::new(),
            total: Sum::default(),
            exclusions: Vec::new(),
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    /// Adds a target or a service, and returns whether it belongs to any row. `counted` is `measured` without the
    /// `excluded` outages.
    pub(crate) fn add(
        &mut self,
        counted: &Course,
        measured: &Course,
        excluded: &[Exclusion],
    ) -> bool {
        let request = self.request;
        let row_of = |it: &Profile| request.selects(it).then(|| request.row_name(it));
        let account = counted.account(request.range, row_of);
        let Some((.., latest)) = account.rows.last() else {
            return false;
        };

        let other = (!excluded.is_empty()).then(|| measured.account(request.range, row_of));
        let measured = other.as_ref().unwrap_or(&account);
        let first_record = counted.first_record(request.range);
        // An exclusion changes no profile, so both accounts have the same rows.
        for ((name, tally, profile), (_, measured, _)) in account.rows.iter().zip(&measured.rows) {
            let sum = self.add_to_row(name.clone(), tally, measured.without, profile);
            sum.add_record(first_record);
        }
        self.total.add_record(first_record);
        self.total.add(&account.total, measured.total.without);
        if measured.total.with != account.total.with {
            self.list_exclusions(excluded, latest);
        }

        let incidents = self.incidents.get(counted.name());
        let incidents = incidents.map_or(&[][..], Vec::as_slice);
        let overlapping = |span: Span| {
            let is_over = |it: &Incident| it.ended.is_some_and(|(at, _)| at.0 <= span.from);
            let rest = incidents[incidents.partition_point(is_over)..].iter();
            rest.take_while(move |it| it.began.0 < span.until)
        };

        // An outage that begins in a fold and outlasts it is found in both.
        let mut matched = BTreeSet::new();
        let fold_ends = BTreeSet::from_iter(account.folds.iter().map(|(span, _)| span.until));
        for mut outage in account.outages {
            let incident = overlapping(self.span_of(&outage)).next();
            // The journal knows the ends that lie beyond the months that were read.
            if let Some(incident) = incident {
                matched.insert(incident.began);
                if outage.began.0 <= request.range.from || fold_ends.contains(&outage.began.0) {
                    outage.began = outage.began.min(incident.began);
                }
                let end = incident.ended.map(|(at, _)| at);
                outage.ended = outage
                    .ended
                    .or(end.filter(|at| at.0 >= request.range.until));
            }

            let span = self.span_of(&outage).within(request.range);
            // A filter may select only a part of the target's time.
            let down = counted
                .tally(span)
                .without
                .down
                .min(account.total.without.down);
            if let Some(incident) = incident {
                adopt_times(&mut outage, incident);
            }

            // An outage that counts in full has one length.
            let length = self.span_of(&outage).within(request.range).length();
            let down = if down == span.length() { length } else { down };
            self.list(outage, incident, down);
        }

        for (span, profile) in account.folds {
            let is_unlisted = |it: &&Incident| {
                let is_excluded = excluded
                    .iter()
                    .any(|other| (other.from..other.until).contains(&it.began.0));
                it.began.0 >= span.from && !matched.contains(&it.began) && !is_excluded
            };
            for incident in overlapping(span).filter(is_unlisted) {
                let outage = Outage {
                    began: incident.began,
                    ended: incident.ended.map(|(at, _)| at),
                    is_excused: false,
                    profile: Arc::clone(&profile),
                };

                // A fold has only totals, so the outage counts as far as there was downtime around it.
                let own = self.span_of(&outage).within(request.range);
                let around = Span {
                    from: span.from,
                    until: span.until.max(own.until),
                };
                let down = counted.tally(around).without.down.min(own.length());
                self.list(outage, Some(incident), down);
            }
        }

        true
    }

    /// Adds a target that was requested by name, but did not exist yet.
    pub(crate) fn add_unborn(&mut self, profile: &Profile) {
        let mut tally = Tally {
            targets: 1,
            ..Tally::default()
        };
        tally.caveats.mark(Caveat::BeforeFirstCheck, true);
        self.add_to_row(
            self.request.row_name(profile),
            &tally,
            tally.without,
            profile,
        );
        self.total.add(&tally, tally.without);
    }

    fn add_to_row(
        &mut self,
        name: Option<Arc<str>>,
        tally: &Tally,
        measured: Figures,
        profile: &Profile,
    ) -> &mut Sum {
        let sum = self.rows.entry(name).or_default();
        sum.add(tally, measured);
        sum.title = profile
            .title
            .clone()
            .filter(|_| self.request.by == "target");
        sum
    }

    fn list_exclusions(&mut self, excluded: &[Exclusion], profile: &Profile) {
        for exclusion in excluded {
            let inside = exclusion.span().within(self.request.range);
            let described = ReportExclusion {
                target: profile.name.to_string(),
                title: profile.title.as_deref().map(str::to_owned),
                began_at: self.request.time(Wall(exclusion.from)),
                ended_at: self.request.time(Wall(exclusion.until)),
                duration_ms: inside.length().unsigned_abs(),
                reason: if self.request.reads_internal_notes {
                    exclusion.reason.clone()
                } else {
                    String::new()
                },
            };
            self.exclusions
                .extend((!inside.is_empty()).then_some((exclusion.from, described)));
        }
    }

    fn span_of(&self, outage: &Outage) -> Span {
        Span {
            from: outage.began.0,
            until: outage.ended.unwrap_or(self.now).0,
        }
    }

    fn list(&mut self, outage: Outage, incident: Option<&'a Incident>, down_ms: i64) {
        // A status page shows such an outage only as maintenance.
        if outage.is_excused && self.request.page.is_some() {
            return;
        }
        let millis = self.span_of(&outage).within(self.request.range).length();
        let down_ms = down_ms.min(millis).unsigned_abs();
        self.longest = self.longest.max((down_ms > 0).then_some(down_ms));
        self.listed.push(Listed {
            outage,
            incident,
            millis,
            down_ms,
        });
        if self.listed.len() > 4 * LISTED_MAX {
            self.keep_longest();
        }
    }

    fn keep_longest(&mut self) {
        self.listed
            .sort_by_key(|it| (Reverse(it.millis), it.order()));
        self.listed.truncate(LISTED_MAX);
    }

    /// `silent` are the nodes whose records may be missing.
    pub(crate) fn finish(mut self, status: &Status, silent: &BTreeSet<Arc<str>>) -> Report {
        let range = self.request.range;
        let mut common = Caveats::default();
        common.mark(
            Caveat::NotOver,
            range.until > status.settled_until.min(self.now).0,
        );
        common.mark(Caveat::BeyondRetention, range.from < status.kept_from.0);
        common.mark(Caveat::SilentReplica, !silent.is_empty());

        self.exclusions
            .sort_by(|a, b| (a.0, &a.1.target).cmp(&(b.0, &b.1.target)));
        self.keep_longest();
        self.listed.sort_by_key(Listed::order);

        let request = self.request;
        let mut reasons = BTreeMap::new();
        let mut row = |name: Option<Arc<str>>, whole: Sum| {
            let first_check = whole.first_check(status);
            let Sum {
                tally: mut sum,
                measured,
                title,
                ..
            } = whole;

            common.iter().for_each(|it| sum.caveats.mark(it, true));
            // A paused target is a row without data, but does not make its group incomplete.
            let is_blank = sum.with.observed == 0 && sum.caveats == Caveats::default();
            sum.caveats.mark(Caveat::NoData, is_blank);
            let texts = Vec::from_iter(sum.caveats.iter().map(text));
            reasons.extend(texts.iter().copied());
            ReportRow {
                name: name.as_deref().map(str::to_owned),
                title: title.as_deref().map(str::to_owned),
                targets: sum.targets,
                without_maintenance: figures(sum.without, request.objective),
                with_maintenance: figures(sum.with, request.objective),
                measured: (measured != sum.without).then(|| figures(measured, request.objective)),
                observed_percent: share(sum.with.observed, sum.with.observed + sum.unobserved),
                incomplete: !texts.is_empty(),
                incomplete_reasons: texts.iter().map(|it| it.0.to_owned()).collect(),
                first_check_at: first_check.map(|at| request.time(at)),
            }
        };

        let rows = self.rows.into_iter().map(|(name, sum)| row(name, sum));
        let rows = rows.collect();
        let count = self.total.tally.with.incidents;
        let total = row(None, self.total);

        Report {
            from: request.dates.0.to_string(),
            to: request.dates.1.to_string(),
            time_zone: request.zone.iana_name().unwrap_or("UTC").to_owned(),
            by: request.by.clone(),
            objective_percent: request.objective.map(percent),
            generated_at: request.time(self.now),
            rows,
            total,
            reasons: BTreeMap::from_iter(reasons.into_iter().map(|it| (it.0.into(), it.1.into()))),
            incidents: self.listed.iter().map(|it| it.describe(request)).collect(),
            incidents_omitted: count.saturating_sub(self.listed.len() as u64),
            longest_outage_ms: self.longest,
            exclusions: self.exclusions.into_iter().map(|(_, it)| it).collect(),
            page: None,
            silent: strings(silent),
        }
    }
}

impl Listed<'_> {
    fn order(&self) -> (Wall, Arc<str>) {
        (self.outage.began, Arc::clone(&self.outage.profile.name))
    }

    fn describe(&self, request: &Request) -> ReportIncident {
        let outage = &self.outage;
        let cause = self.incident.map(Incident::cause);
        let error = cause.map_or_else(
            // Customers do not learn the causes.
            || request.page.as_ref().map_or(NO_CAUSE, |_| "").to_owned(),
            |cause| {
                let detail = shown_detail(cause.reason, cause.detail.as_ref(), request.audience);
                let error = failure(cause.reason, detail);
                let error = error.as_deref().or(detail).unwrap_or_default();
                error.chars().take(CAUSE_MAX).collect()
            },
        );

        ReportIncident {
            target: outage.profile.name.to_string(),
            title: outage.profile.title.as_deref().map(str::to_owned),
            began_at: request.time(outage.began),
            ended_at: outage.ended.map(|at| request.time(at)),
            duration_ms: self.millis.unsigned_abs(),
            down_ms: self.down_ms,
            in_maintenance: outage.is_excused,
            reason: cause.map(|it| it.reason.code()).unwrap_or_default(),
            error,
        }
    }
}

/// Gives an outage the start and the end that its incident and its messages have.
fn adopt_times(outage: &mut Outage, incident: &Incident) {
    let is_same = |recorded: Wall, stated: Wall| recorded.0.abs_diff(stated.0) <= RECORDING_LAG;

    if is_same(outage.began, incident.began) {
        outage.began = incident.began;
    }

    if let (Some(recorded), Some((stated, _))) = (outage.ended, incident.ended)
        && is_same(recorded, stated)
    {
        outage.ended = Some(stated);
    }
}

/// The stable code and the description.
const fn text(caveat: Caveat) -> (&'static str, &'static str) {
    match caveat {
        Caveat::NotOver => ("not_over", "The range is not over yet."),
        Caveat::BeyondRetention => (
            "beyond_retention",
            "Part of the range is older than the months that are kept.",
        ),
        Caveat::BeforeFirstCheck => (
            "before_first_check",
            "The range begins before a target's first recorded check.",
        ),
        Caveat::Unchecked => (
            "unchecked",
            "A target was not checked for some time, or its results for that time are missing.",
        ),
        Caveat::SilentReplica => (
            "silent_replica",
            "This node has not received the records of another node. Try again.",
        ),
        Caveat::MissingIncidents => (
            "missing_incidents",
            "Some incidents from before an upgrade were no longer stored, so their number and the downtime with maintenance may be too low.",
        ),
        Caveat::MissingWindow => (
            "missing_window",
            "An outage before an upgrade fell in a maintenance window that had been changed or deleted, so the uptime with maintenance may be too low, and the number of incidents without it too high.",
        ),
        Caveat::Estimated => (
            "estimated",
            "Some downtime is uncertain: its exact time is not known, or nodes that could not reach each other disagree about it.",
        ),
        Caveat::NoData => (
            "no_data",
            "No time was observed, as with a target that is paused.",
        ),
    }
}

/// The uptime and the allowed downtime are both rounded down, so each agrees with the verdict.
fn figures(sum: Figures, objective: Option<u32>) -> ReportFigures {
    let observed = sum.observed.unsigned_abs();
    let down = sum.down.unsigned_abs();
    let whole = u128::from(observed);
    let million = u128::from(MILLION);
    let objective = objective.filter(|_| observed > 0);
    let allowed = objective.map(|it| (whole * u128::from(MILLION - it) / million) as u64);
    ReportFigures {
        uptime_percent: sum.percent(),
        observed_ms: observed,
        down_ms: down,
        incidents: sum.incidents,
        allowed_down_ms: allowed,
        objective_met: allowed.map(|allowed| down <= allowed),
    }
}

/// A percentage, truncated to four decimals.
fn share(part: i64, whole: i64) -> Option<f64> {
    let millionths = (i128::from(part) * i128::from(MILLION)).checked_div(whole.into());
    millionths.map(|it| percent(it as u32))
}

fn percent(millionths: u32) -> f64 {
    f64::from(millionths) / 10_000.0
}
