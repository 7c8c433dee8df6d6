//! Writes a report as CSV for spreadsheets.

use api::{Report, ReportRow};
use axum::http::header;
use axum::response::{IntoResponse, Response};

/// Without it, Excel reads the file in the system's legacy encoding.
const BYTE_ORDER_MARK: &str = "\u{feff}";
/// The characters that start a formula, also in their full-width forms.
const FORMULA: [char; 10] = ['=', '+', '-', '@', '\t', '\r', '＝', '＋', '－', '＠'];
/// The columns that exist both without and with maintenance.
const FIGURES: [&str; 6] = [
    "uptime_percent",
    "observed_seconds",
    "downtime_seconds",
    "incidents",
    "allowed_downtime_seconds",
    "objective",
];

/// The rows, followed by the total.
pub(super) fn figures(report: &Report) -> Response {
    let first = "by name from to time_zone targets objective_percent".split(' ');
    let mut names = Vec::from_iter(first.chain(FIGURES).map(String::from));
    names.extend(FIGURES.map(|name| format!("{name}_with_maintenance")));
    names.extend(
        [
            "incomplete",
            "observed_percent",
            "title",
            "measured_uptime_percent",
            "measured_downtime_seconds",
        ]
        .map(String::from),
    );
    let rows = report.rows.iter().map(|row| line(report, &report.by, row));
    let lines = rows.chain([line(report, "total", &report.total)]);
    download("report", report, names, lines)
}

fn line(report: &Report, by: &str, row: &ReportRow) -> Vec<String> {
    let name = row.name.as_deref().unwrap_or_default();
    let mut cells = vec![by.to_owned(), name.to_owned()];
    cells.extend([&report.from, &report.to, &report.time_zone].map(String::clone));
    cells.extend([row.targets.to_string(), number(report.objective_percent)]);
    for figures in [&row.without_maintenance, &row.with_maintenance] {
        cells.extend([
            number(figures.uptime_percent),
            seconds(figures.observed_ms),
            seconds(figures.down_ms),
            figures.incidents.to_string(),
            figures.allowed_down_ms.map(seconds).unwrap_or_default(),
            row.verdict(figures).to_owned(),
        ]);
    }
    cells.extend([
        row.incomplete_reasons.join(" "),
        number(row.observed_percent),
    ]);
    cells.push(row.title.clone().unwrap_or_default());
    let measured = row.measured.as_ref().unwrap_or(&row.without_maintenance);
    cells.extend([number(measured.uptime_percent), seconds(measured.down_ms)]);
    cells
}

/// The listed incidents, then the excluded ones. If some are not listed, the last row says so.
pub(super) fn incidents(report: &Report) -> Response {
    let names = "target began ended time_zone duration_seconds in_maintenance reason error title not_counted downtime_seconds";
    let names = Vec::from_iter(names.split(' ').map(String::from));

    let lines = report.incidents.iter().map(|it| {
        vec![
            it.target.clone(),
            Report::local(&it.began_at),
            it.ended_at.as_ref().map(Report::local).unwrap_or_default(),
            report.time_zone.clone(),
            seconds(it.duration_ms),
            it.in_maintenance.to_string(),
            it.reason.clone(),
            it.error.clone(),
            it.title.clone().unwrap_or_default(),
            String::new(),
            seconds(it.down_ms),
        ]
    });

    let excluded = report.exclusions.iter().map(|it| {
        vec![
            it.target.clone(),
            Report::local(&it.began_at),
            Report::local(&it.ended_at),
            report.time_zone.clone(),
            // A sum over this column must give the downtime that counts.
            seconds(0),
            false.to_string(),
            String::new(),
            String::new(),
            it.title.clone().unwrap_or_default(),
            // An empty cell would mean that the outage counts.
            if it.reason.is_empty() {
                true.to_string()
            } else {
                it.reason.clone()
            },
            seconds(0),
        ]
    });

    let omission = report.omission();
    let in_error = |text: String| {
        let cell = |name: &String| {
            if name == "error" {
                String::clone(&text)
            } else {
                String::new()
            }
        };
        Vec::from_iter(names.iter().map(cell))
    };
    let omission = omission.map(in_error);

    download(
        "incidents",
        report,
        names,
        lines.chain(excluded).chain(omission),
    )
}

fn number(value: Option<f64>) -> String {
    value.map(|it| it.to_string()).unwrap_or_default()
}

fn seconds(millis: u64) -> String {
    (millis as f64 / 1_000.0).to_string()
}

fn download(
    title: &str,
    report: &Report,
    names: Vec<String>,
    lines: impl Iterator<Item = Vec<String>>,
) -> Response {
    let mut writer = csv::WriterBuilder::new()
        .terminator(csv::Terminator::CRLF)
        .from_writer(Vec::from(BYTE_ORDER_MARK));
    for cells in [names].into_iter().chain(lines) {
        // No number is negative, so every cell can pass through the guard.
        let written = writer.write_record(cells.iter().map(|cell| inert(cell)));
        written.expect("all rows have the same length");
    }
    let bytes = writer.into_inner().expect("writing to memory succeeds");
    let from = &report.from;
    let to = &report.to;
    let attachment = format!("attachment; filename=\"{title}-{from}-to-{to}.csv\"");
    let headers = [
        (header::CONTENT_TYPE, "text/csv; charset=utf-8".to_owned()),
        (header::CONTENT_DISPOSITION, attachment),
    ];
    (headers, bytes).into_response()
}

/// Puts an apostrophe before text that a spreadsheet would evaluate.
///
/// Where lists are separated by semicolons, Excel ignores our quotes and starts a cell after each semicolon
/// and line break. These places are therefore guarded too.
fn inert(text: &str) -> String {
    let is_skipped = |c: char| (c.is_whitespace() || c == '"') && !FORMULA.contains(&c);
    let mut guarded = String::with_capacity(text.len());
    for part in text.split_inclusive([';', '\n', '\r']) {
        if part.trim_start_matches(is_skipped).starts_with(FORMULA) {
            guarded.push('\'');
        }
        guarded.push_str(part);
    }
    guarded
}
