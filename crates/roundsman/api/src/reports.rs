//! Reports for a month or a range of dates, and the text of their figures, which all formats share.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{NoticeImpact, Time};

const MONTHS: &str =
    "January February March April May June July August September October November December";

/// Unlike in other responses, the times have the offset of the report's time zone.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct Report {
    /// The first date.
    pub from: String,
    /// The last date, which is included.
    pub to: String,
    pub time_zone: String,
    /// target, group, label:NAME, or service for a status page.
    pub by: String,
    pub objective_percent: Option<f64>,
    pub generated_at: Time,
    /// In name order.
    pub rows: Vec<ReportRow>,
    pub total: ReportRow,
    /// The description of each code in incomplete_reasons.
    pub reasons: BTreeMap<String, String>,
    /// The 1,000 longest incidents, oldest first.
    pub incidents: Vec<ReportIncident>,
    /// The number of shorter incidents that are counted but not listed.
    pub incidents_omitted: u64,
    /// The largest down_ms of any incident, including those that are not listed. Null if none has downtime.
    pub longest_outage_ms: Option<u64>,
    /// The outages that an administrator has marked as "do not count", oldest first.
    pub exclusions: Vec<ReportExclusion>,
    /// Null unless this is the report of a status page. Its rows and incidents then have the public names of its
    /// services, and incidents have no causes.
    pub page: Option<ReportPage>,
    /// Nodes that did not respond in time. Always empty for a status page.
    pub silent: Vec<String>,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct ReportExclusion {
    pub target: String,
    /// The title that the target had, if that was not its name.
    pub title: Option<String>,
    pub began_at: Time,
    pub ended_at: Time,
    /// Only the part within the report's range.
    pub duration_ms: u64,
    /// Empty for a caller without a token.
    pub reason: String,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct ReportPage {
    pub name: String,
    pub title: String,
    /// The notices that overlap the range, oldest first.
    pub notices: Vec<ReportNotice>,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct ReportNotice {
    pub title: String,
    /// The worst impact that the notice has had.
    pub impact: NoticeImpact,
    pub services: Vec<String>,
    pub started_at: Time,
    /// Null while the notice is open.
    pub ended_at: Option<Time>,
    /// The Markdown of the latest update.
    pub text: String,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct ReportRow {
    /// The target, the group or the label's value. Null for the total, and for the targets without a
    /// group or without the label.
    pub name: Option<String>,
    /// The title that the target had, if the row is one target and that was not its name.
    pub title: Option<String>,
    /// The number of targets whose times are added up. A target that changed its group or label counts in
    /// both rows, each for its time there.
    pub targets: u64,
    /// Maintenance counts as neither up nor down.
    pub without_maintenance: ReportFigures,
    /// Maintenance counts as observed time, and its outages as downtime.
    pub with_maintenance: ReportFigures,
    /// The figures without maintenance, if the excluded outages counted. Null if the row has none.
    pub measured: Option<ReportFigures>,
    /// The observed share of the time in which results were expected. Null if none were.
    pub observed_percent: Option<f64>,
    /// The figures do not cover the whole range, or are estimates.
    pub incomplete: bool,
    /// not_over, beyond_retention, before_first_check, unchecked, silent_replica, missing_incidents,
    /// missing_window, estimated or no_data.
    pub incomplete_reasons: Vec<String>,
    /// The time of the first check. Null unless the row has the reason before_first_check, and that time is known
    /// and in the range.
    pub first_check_at: Option<Time>,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct ReportFigures {
    /// Truncated to four decimals, so that it is 100 only without any downtime. Null without data.
    pub uptime_percent: Option<f64>,
    /// The time up and down.
    pub observed_ms: u64,
    pub down_ms: u64,
    pub incidents: u64,
    /// The downtime that the objective allows in the observed time. Null without an objective or data.
    pub allowed_down_ms: Option<u64>,
    /// Null without an objective or data. Provisional if the row is incomplete.
    pub objective_met: Option<bool>,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
#[serde(default)]
pub struct ReportIncident {
    pub target: String,
    /// The title that the target had, if that was not its name.
    pub title: Option<String>,
    pub began_at: Time,
    /// null while the outage lasts.
    pub ended_at: Option<Time>,
    /// Only the part within the report's range.
    pub duration_ms: u64,
    /// The part of duration_ms that counts as downtime: without maintenance and unobserved time.
    pub down_ms: u64,
    /// It counts only towards the figures with maintenance.
    pub in_maintenance: bool,
    /// The stable code of the first cause. Empty if the cause is no longer stored.
    pub reason: String,
    /// The first line of the first cause, up to 200 characters.
    pub error: String,
}

impl Report {
    /// What the rows are: "target", "group" or the name of a label.
    #[must_use]
    pub fn subject(&self) -> &str {
        self.by.strip_prefix("label:").unwrap_or(&self.by)
    }

    /// The name of one of the rows.
    #[must_use]
    pub fn name_of(&self, row: &ReportRow) -> String {
        let unnamed = || format!("(no {})", self.subject());
        let name = row.title.as_ref().or(row.name.as_ref());
        name.cloned().unwrap_or_else(unnamed)
    }

    /// The year and the month, if the range is exactly one calendar month.
    #[must_use]
    pub fn month(&self) -> Option<(u16, u8)> {
        let text = self.from.strip_suffix("-01")?;
        let (year, month) = text.split_once('-')?;
        let (year, month): (u16, u8) = (year.parse().ok()?, month.parse().ok()?);
        let is_leap = year.is_multiple_of(if year.is_multiple_of(100) { 400 } else { 4 });
        let days = match month {
            2 => 28 + u8::from(is_leap),
            4 | 6 | 9 | 11 => 30,
            _ => 31,
        };
        (self.to == format!("{text}-{days}")).then_some((year, month))
    }

    /// "November 2026", or the dates of another range.
    #[must_use]
    pub fn period(&self) -> String {
        let named = self.month().and_then(|(year, month)| {
            let name = MONTHS.split(' ').nth(month.checked_sub(1)?.into())?;
            Some(format!("{name} {year}"))
        });
        named.unwrap_or_else(|| format!("{} to {}", self.from, self.to))
    }

    /// The rows that missed the objective, worst first. Without an objective, those that had downtime.
    #[must_use]
    pub fn worst(&self) -> Vec<&ReportRow> {
        let mut rows = Vec::from_iter(self.rows.iter().filter(|row| {
            let figures = &row.without_maintenance;
            !figures.objective_met.unwrap_or(figures.down_ms == 0)
        }));
        rows.sort_by(|a, b| a.by_uptime(b));
        rows
    }

    /// "2 of 8 targets missed the objective of 99.9 %", for the rows of [`Self::worst`].
    #[must_use]
    pub fn conclusion(&self) -> String {
        let has_data = |row: &&ReportRow| row.without_maintenance.observed_ms > 0;
        let count = self.worst().len();
        let all = self.rows.iter().filter(has_data).count();
        let noun = if self.by.starts_with("label:") {
            "row"
        } else {
            self.subject()
        };
        let of = format!("of {all} {noun}{}", if all == 1 { "" } else { "s" });
        match (self.objective_percent, count) {
            _ if all == 0 => "No uptime was recorded".to_owned(),
            (Some(it), 0) => format!("{all} {of} met the objective of {it} %"),
            (Some(it), _) => format!("{count} {of} missed the objective of {it} %"),
            (None, _) => format!("{count} {of} had downtime"),
        }
    }

    /// "99.93 %". It is truncated, and has more decimals only if the objective has, so it agrees with the verdict.
    #[must_use]
    pub fn uptime(&self, figures: &ReportFigures) -> String {
        let Some(percent) = figures.uptime_percent.filter(|_| figures.down_ms > 0) else {
            return figures.uptime();
        };
        let objective = self.objective_percent.unwrap_or_default().to_string();
        let decimals = objective
            .split_once('.')
            .map_or(0, |(_, digits)| digits.len());
        let mut text = format!("{percent:.4}");
        text.truncate(text.len() - (4 - decimals.clamp(2, 4)));
        text + " %"
    }

    /// "Uptime report", after the title of a status page.
    #[must_use]
    pub fn title(&self) -> String {
        match &self.page {
            Some(page) => format!("{}: uptime report", page.title),
            None => "Uptime report".to_owned(),
        }
    }

    /// The sentence that introduces the reasons, if there are any.
    #[must_use]
    pub fn warning(&self) -> Option<&'static str> {
        (!self.reasons.is_empty()).then_some(if self.total.incomplete {
            "This report is incomplete."
        } else {
            "Some rows are incomplete."
        })
    }

    /// The sentence that explains the reason `code` of these rows to a reader.
    #[must_use]
    pub fn explanation<'a>(
        &self,
        code: &str,
        rows: impl IntoIterator<Item = &'a ReportRow>,
    ) -> String {
        if code != "before_first_check" {
            return self.reasons.get(code).cloned().unwrap_or_default();
        }

        let undated = "No check is recorded at the start of the range.";
        let began = self.monitoring_began(rows);
        began.unwrap_or_else(|| undated.to_owned())
    }

    fn monitoring_began<'a>(
        &self,
        rows: impl IntoIterator<Item = &'a ReportRow>,
    ) -> Option<String> {
        let times = rows
            .into_iter()
            .filter_map(|row| row.first_check_at.as_ref());
        let dates = Vec::from_iter(times.filter_map(|time| time.get(..10)));
        let first = self.day(dates.iter().min()?)?;
        let last = self.day(dates.iter().max()?)?;

        Some(if first == last {
            format!("Monitoring began on {first}.")
        } else {
            format!("Monitoring began between {first} and {last}.")
        })
    }

    /// "4 January" for "2027-01-04". The year is added if the report covers more than one.
    fn day(&self, date: &str) -> Option<String> {
        let year = date.get(..4)?;
        let month: usize = date.get(5..7)?.parse().ok()?;
        let month = MONTHS.split(' ').nth(month.checked_sub(1)?)?;
        let day = date.get(8..)?.trim_start_matches('0');

        Some(if self.from.get(..4) == self.to.get(..4) {
            format!("{day} {month}")
        } else {
            format!("{day} {month} {year}")
        })
    }

    /// The codes of the reasons that apply to every row, so that no row needs a mark for them.
    #[must_use]
    pub fn shared_reasons(&self) -> Vec<&String> {
        let is_shared = |code: &&String| {
            let mut rows = self.rows.iter();
            rows.all(|row| row.incomplete_reasons.contains(code))
        };
        self.reasons.keys().filter(is_shared).collect()
    }

    /// "2026-11-01 to 2026-11-30 (Europe/Berlin), objective 99.9 %".
    #[must_use]
    pub fn heading(&self) -> String {
        let objective = self.objective_percent;
        let objective = objective.map_or_else(String::new, |it| format!(", objective {it} %"));
        format!(
            "{} to {} ({}){objective}",
            self.from, self.to, self.time_zone
        )
    }

    /// A sentence about the incidents that are not listed, if there are any.
    #[must_use]
    pub fn omission(&self) -> Option<String> {
        let count = self.incidents_omitted;
        (count > 0).then(|| format!("Shorter incidents that are counted but not listed: {count}."))
    }

    /// "2026-11-30 23:58:07", in the report's time zone.
    #[must_use]
    pub fn local(at: &Time) -> String {
        at.get(..19).unwrap_or_default().replace('T', " ")
    }
}

impl ReportIncident {
    /// The target as it was displayed at the time.
    #[must_use]
    pub fn target(&self) -> &str {
        self.title.as_ref().unwrap_or(&self.target)
    }
}

impl ReportExclusion {
    /// The target as it was displayed at the time.
    #[must_use]
    pub fn target(&self) -> &str {
        self.title.as_ref().unwrap_or(&self.target)
    }
}

impl ReportRow {
    /// Orders by the uptime without maintenance, lowest first. Rows without data come last.
    #[must_use]
    pub fn by_uptime(&self, other: &Self) -> Ordering {
        let uptime = |row: &Self| row.without_maintenance.uptime_percent.unwrap_or(f64::MAX);
        uptime(self).total_cmp(&uptime(other))
    }

    /// "99.9312 % with maintenance", if that tells more than the figures without it.
    #[must_use]
    pub fn maintenance(&self, format: impl Fn(&ReportFigures) -> String) -> Option<String> {
        let with = &self.with_maintenance;
        let without = &self.without_maintenance;
        let is_all = without.observed_ms == 0 && with.observed_ms > 0;
        (is_all || with.down_ms > without.down_ms)
            .then(|| format!("{} with maintenance", format(with)))
    }

    /// "99.9312 % as measured", if some outages do not count.
    #[must_use]
    pub fn as_measured(&self, format: impl Fn(&ReportFigures) -> String) -> Option<String> {
        Some(format!("{} as measured", format(self.measured.as_ref()?)))
    }

    /// "97.5 % observed", if some time was not checked.
    #[must_use]
    pub fn observed(&self) -> Option<String> {
        let has_gap = self.incomplete_reasons.iter().any(|it| it == "unchecked");
        let share = self.observed_percent.filter(|_| has_gap)?;
        Some(format!("{share} % observed"))
    }

    /// Whether these figures of the row meet the objective. The text includes the row's mark.
    #[must_use]
    pub const fn verdict(&self, figures: &ReportFigures) -> &'static str {
        match (figures.objective_met, self.incomplete) {
            (None, _) => "",
            (Some(true), false) => "met",
            (Some(true), true) => "met (incomplete)",
            (Some(false), false) => "missed",
            (Some(false), true) => "missed (incomplete)",
        }
    }
}

impl ReportFigures {
    /// "met" or "missed". Empty without an objective or data.
    #[must_use]
    pub const fn verdict(&self) -> &'static str {
        match self.objective_met {
            None => "",
            Some(true) => "met",
            Some(false) => "missed",
        }
    }

    /// "99.9312 %". Fewer decimals could put it on the wrong side of the objective.
    #[must_use]
    pub fn uptime(&self) -> String {
        match self.uptime_percent {
            None => "no data".to_owned(),
            Some(_) if self.down_ms == 0 => "100 %".to_owned(),
            Some(percent) => format!("{percent:.4} %"),
        }
    }
}
