//! `report`: prints uptime, downtime and incidents for a month or a range of dates.

use std::io::{self, IsTerminal};

use api::{ReportFigures, ReportIncident, ReportNotice, ReportRow};
use clap::{Args, ValueEnum};
use notify::length;
use serde_json::Value;

use crate::client::{Client, RequestError, query};
use crate::failure::Failure;
use crate::options::label;
use crate::out;
use crate::table::{plain, rows};

/// The number of rows that the summary names.
const NAMED_MAX: usize = 10;

/// Arguments of `report`.
#[derive(Debug, Args)]
pub(crate) struct Report {
    /// Target names [default: all targets]
    targets: Vec<String>,

    /// Calendar month, such as 2026-11 [default: the previous month]
    #[arg(long, conflicts_with_all = ["from", "to"])]
    month: Option<String>,

    /// First date, such as 2026-11-01
    #[arg(long, value_name = "DATE")]
    from: Option<String>,

    /// Last date, which is included [default: today]
    #[arg(long, value_name = "DATE", requires = "from")]
    to: Option<String>,

    /// Time zone of the dates and times, such as Europe/Berlin [default: UTC, or that of the page]
    #[arg(long, value_name = "ZONE")]
    time_zone: Option<String>,

    /// Print one row per target, group or label:NAME [default: target]
    #[arg(long, value_name = "ROWS")]
    by: Option<String>,

    /// Include only targets in this group
    #[arg(long, conflicts_with = "targets")]
    group: Option<String>,

    /// Include only targets with this label (can be repeated)
    #[arg(long, value_name = "KEY=VALUE", value_parser = label, conflicts_with = "targets")]
    label: Vec<String>,

    /// Report on the services of this status page, for its customers; the page at /status is `default`
    #[arg(long, value_name = "NAME", conflicts_with_all = ["targets", "by", "group", "label"])]
    page: Option<String>,

    /// Required uptime, such as 99.9
    #[arg(long, value_name = "PERCENT")]
    objective: Option<String>,

    /// Output format
    #[arg(long, value_enum, default_value_t = Format::Table)]
    format: Format,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Format {
    /// The figures and the incidents as text
    Table,
    /// A text to send: the total, the missed objectives, one table and the incidents
    Summary,
    /// The figures and the incidents as JSON
    Json,
    /// The figures as CSV
    Csv,
    /// The incidents as CSV
    IncidentsCsv,
}

pub(crate) fn report(node: &Client, arguments: &Report) -> Result<(), Failure> {
    let text = node.get_text(&path(arguments)).map_err(|why| match why {
        RequestError::Problem { status: 400, .. } => Failure::Input(why.to_string()),
        other => other.into(),
    })?;
    match arguments.format {
        Format::Table => print_tables(&node.parse(&text)?),
        Format::Summary => print_summary(&node.parse(&text)?),
        Format::Json => out::json(&node.parse::<Value>(&text)?),
        _ if io::stdout().is_terminal() => text.lines().map(plain).for_each(out::print_line),
        Format::Csv | Format::IncidentsCsv => out::bytes(text.as_bytes()),
    }
    Ok(())
}

fn path(arguments: &Report) -> String {
    let format = match arguments.format {
        Format::Table | Format::Summary | Format::Json => "json",
        Format::Csv => "csv",
        Format::IncidentsCsv => "incidents-csv",
    };
    let mut pairs = vec![("format", format)];
    for (key, values) in [
        ("page", arguments.page.as_slice()),
        ("month", arguments.month.as_slice()),
        ("from", arguments.from.as_slice()),
        ("to", arguments.to.as_slice()),
        ("time_zone", arguments.time_zone.as_slice()),
        ("by", arguments.by.as_slice()),
        ("target", arguments.targets.as_slice()),
        ("group", arguments.group.as_slice()),
        ("label", arguments.label.as_slice()),
        ("objective", arguments.objective.as_slice()),
    ] {
        pairs.extend(values.iter().map(|value| (key, value.as_str())));
    }
    format!("/v1/report{}", query(&pairs))
}

/// Scripts read this layout, so it must not change.
fn print_tables(report: &api::Report) {
    if let Some(page) = &report.page {
        out::print_line(plain(&page.title));
    }
    out::print_line(plain(&format!("Uptime from {}", report.heading())));
    out::print_line("\nWithout maintenance");
    print_table(report, |row| &row.without_maintenance);
    out::print_line("\nWith maintenance");
    print_table(report, |row| &row.with_maintenance);
    if !report.reasons.is_empty() {
        out::print_line("");
    }
    print_details(report);
}

fn print_table(report: &api::Report, of: fn(&ReportRow) -> &ReportFigures) {
    let remarks = |row: &ReportRow| (row.verdict(of(row)), completeness(row));
    print_figures(report, of, "DATA", remarks);
}

/// "complete", or the reasons why the row is not. A gap is described by the share that was observed.
fn completeness(row: &ReportRow) -> String {
    if !row.incomplete {
        return "complete".to_owned();
    }
    let describe = |code: &String| match row.observed() {
        Some(share) if code == "unchecked" => format!("{code} ({share})"),
        _ => code.clone(),
    };
    let reasons = Vec::from_iter(row.incomplete_reasons.iter().map(describe));
    format!("incomplete: {}", reasons.join(", "))
}

/// The manual's recipe takes the subject of its mail from the first line.
fn print_summary(report: &api::Report) {
    let total = report.total.without_maintenance.uptime();
    out::print_line(plain(&format!("{}, {}", report.title(), report.period())));
    out::print_line(plain(&report.heading()));
    out::print_line(format!("\nTotal uptime: {total}\n{}.", report.conclusion()));

    let worst = report.worst();
    for row in worst.iter().take(NAMED_MAX) {
        let name = report.name_of(row);
        let uptime = row.without_maintenance.uptime();
        out::print_line(format!("  {}: {uptime}", plain(&name)));
    }
    if worst.len() > NAMED_MAX {
        out::print_line(format!("  and {} more", worst.len() - NAMED_MAX));
    }

    out::print_line("");
    let shared = report.shared_reasons();
    let remarks = |row: &ReportRow| {
        let own = row.incomplete_reasons.iter();
        let own = own.filter(|code| !shared.contains(code)).cloned();
        let notes = Vec::from_iter(
            own.chain(row.observed())
                .chain(row.maintenance(ReportFigures::uptime))
                .chain(row.as_measured(ReportFigures::uptime)),
        );
        (row.without_maintenance.verdict(), notes.join(", "))
    };
    print_figures(report, |row| &row.without_maintenance, "NOTES", remarks);

    if let Some(warning) = report.warning() {
        out::print_line(format!("\n{warning}"));
    }
    print_details(report);
}

fn print_details(report: &api::Report) {
    for code in report.reasons.keys() {
        let text = report.explanation(code, &report.rows);
        out::print_line(plain(&format!("{code}: {text}")));
    }

    if !report.incidents.is_empty() {
        out::print_line("\nIncidents");
        let cells = Vec::from_iter(report.incidents.iter().map(incident));
        let cause = report.page.as_ref().map_or("CAUSE", |_| "");
        let headings = [subject(report), "BEGAN", "ENDED", "IN RANGE", cause];
        let lines = rows(headings, &cells, out::columns()).into_iter();
        lines.chain(report.omission()).for_each(out::print_line);
    }

    print_exclusions(report);

    let notices = Vec::from_iter(
        report
            .page
            .iter()
            .flat_map(|page| &page.notices)
            .map(notice),
    );
    if !notices.is_empty() {
        out::print_line("\nNotices");
        let headings = ["STARTED", "ENDED", "IMPACT", "SERVICES", "TITLE"];
        rows(headings, &notices, usize::MAX)
            .into_iter()
            .for_each(out::print_line);
    }
}

fn subject(report: &api::Report) -> &'static str {
    report.page.as_ref().map_or("TARGET", |_| "SERVICE")
}

fn print_exclusions(report: &api::Report) {
    if report.exclusions.is_empty() {
        return;
    }

    out::print_line("\nNot counted");
    let cells = Vec::from_iter(report.exclusions.iter().map(|it| {
        let [began, ended] = [&it.began_at, &it.ended_at].map(api::Report::local);
        [
            plain(it.target()),
            began,
            ended,
            length::text(it.duration_ms),
            plain(&it.reason),
        ]
    }));
    let headings = [subject(report), "BEGAN", "ENDED", "IN RANGE", "REASON"];
    rows(headings, &cells, usize::MAX)
        .into_iter()
        .for_each(out::print_line);

    let named = report.rows.iter().map(|row| (report.name_of(row), row));
    for (name, row) in named.chain([("Total".to_owned(), &report.total)]) {
        if let Some(measured) = row.as_measured(ReportFigures::uptime) {
            out::print_line(plain(&format!("{name}: {measured}")));
        }
    }
}

fn notice(it: &ReportNotice) -> [String; 5] {
    let ended = it.ended_at.as_ref().map(api::Report::local);
    let cells = [
        api::Report::local(&it.started_at),
        ended.unwrap_or_else(|| "ongoing".to_owned()),
        it.impact.replace('_', " "),
        it.services.join(", "),
        it.title.clone(),
    ];
    cells.map(|cell| plain(&cell))
}

/// `remarks` returns a row's verdict, and its cell in the column `last`.
fn print_figures(
    report: &api::Report,
    of: fn(&ReportRow) -> &ReportFigures,
    last: &str,
    remarks: impl Fn(&ReportRow) -> (&'static str, String),
) {
    let line = |name: &str, row: &ReportRow| {
        let figures = of(row);
        let (verdict, notes) = remarks(row);
        let allowed = figures.allowed_down_ms.map(length::allowance);
        [
            plain(name),
            figures.uptime(),
            length::text(figures.down_ms),
            figures.incidents.to_string(),
            allowed.unwrap_or_default(),
            verdict.to_owned(),
            plain(&notes),
        ]
    };

    let mut cells = Vec::from_iter(report.rows.iter().map(|it| line(&report.name_of(it), it)));
    cells.push(line("Total", &report.total));

    let subject = plain(&report.subject().to_uppercase());
    let objective = |heading| report.objective_percent.map_or("", |_| heading);
    let headings = [
        subject.as_str(),
        "UPTIME",
        "DOWNTIME",
        "INCIDENTS",
        objective("ALLOWED"),
        objective("OBJECTIVE"),
        last,
    ];
    // A narrow terminal must not cut off the last column.
    let lines = rows(headings, &cells, usize::MAX);
    lines.into_iter().for_each(out::print_line);
}

fn incident(it: &ReportIncident) -> [String; 5] {
    let ended = it.ended_at.as_ref().map(api::Report::local);
    let note = if it.in_maintenance {
        "(in maintenance) "
    } else {
        ""
    };
    let cells = [
        it.target().to_owned(),
        api::Report::local(&it.began_at),
        ended.unwrap_or_else(|| "ongoing".to_owned()),
        length::text(it.duration_ms),
        format!("{note}{}", it.error),
    ];
    cells.map(|cell| plain(&cell))
}
