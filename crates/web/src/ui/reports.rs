//! `/reports`: the form for a report, and the report itself, which can be printed or downloaded.

use std::collections::BTreeSet;

use api::{Report, ReportFigures, ReportRow};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use base::Duration;
use maud::{Markup, html};
use url::form_urlencoded::Serializer;

use super::common::format;
use super::common::layout::Frame;
use super::{Viewer, respond};
use crate::api::Query;
use crate::api::report::{Request, generate};

/// The number of targets whose groups and labels the form suggests.
const SAMPLE: usize = 1_000;
const FOLDED: [&str; 8] = [
    "from",
    "to",
    "time_zone",
    "objective",
    "by",
    "target",
    "group",
    "label",
];
const DOWNLOADS: [(&str, &str); 3] = [
    ("csv", "Download CSV"),
    ("incidents-csv", "Download incidents as CSV"),
    ("json", "Download JSON"),
];

/// `GET /reports`.
pub(super) async fn show(viewer: Viewer, query: Query) -> Response {
    let result = match query.allow(&Request::ONCE, &Request::REPEATED) {
        Ok(()) => generate(&viewer.app, &query, sections).await,
        Err(problem) => Err(problem),
    };
    let content = html! {
        header.page.report {
            h1 { "Uptime report" }
            p.quiet { "Without a month or dates, it covers the previous month. Use your browser to print it or save it as a PDF." }
        }
        (form(&viewer, &query))
        @match &result {
            Ok(sections) => { (selection(&query)) (sections) (downloads(&query)) }
            Err(problem) => { p.invalid role="alert" { (format::sentence(problem.detail())) } }
        }
    };
    let frame = Frame {
        viewer: &viewer,
        title: "Uptime report",
        is_live: false,
    };
    let status = result.map_or_else(|problem| problem.status(), |_| StatusCode::OK);
    let page = respond(&viewer.app.handle, frame.render(&content, false));
    (status, page).into_response()
}

fn form(viewer: &Viewer, query: &Query) -> Markup {
    let view = viewer.app.handle.view.load();
    let sample = Vec::from_iter(view.rows(None).take(SAMPLE));
    let groups = BTreeSet::from_iter(sample.iter().filter_map(|row| row.group()));
    let by = query.get("by").unwrap_or("target");
    let labels = sample.iter().flat_map(|row| row.labels()).map(|it| it.0);
    let labels = BTreeSet::from_iter(labels.chain(by.strip_prefix("label:")));
    let zones = jiff::tz::db().available().map(|name| name.to_string());
    let zones = zones.filter(|name| name.contains('/') && name.starts_with(char::is_uppercase));
    let is_open = FOLDED.iter().any(|name| query.get(name).is_some());
    html! {
        form.report method="get" action="/reports" aria-label="Choose a report" {
            div.main {
                (field(query, "month", "Month", ("month", "2026-11")))
                (field(query, "q", "Search", ("search", "All targets")))
                p.buttons { button.primary #show { "Show report" } }
            }
            details.folded open[is_open] {
                summary { "More options" }
                div.fields.wide {
                    (field(query, "from", "From, instead of a month", ("date", "")))
                    (field(query, "to", "To (inclusive)", ("date", "")))
                    (field(query, "time_zone", "Time zone", ("text", "UTC")))
                    (field(query, "objective", "Objective (%)", ("text", "None")))
                    div.field {
                        label for="by" { "One row per" }
                        select #by name="by" {
                            option value="" { "Target" }
                            option value="group" selected[by == "group"] { "Group" }
                            @for label in labels {
                                @let value = format!("label:{label}");
                                option value=(value) selected[by == value] { "Label " (label) }
                            }
                        }
                    }
                    (field(query, "target", "Only target", ("text", "All targets")))
                    (field(query, "group", "Only group", ("text", "All groups")))
                    (field(query, "label", "Only label", ("text", "key=value")))
                }
            }
            datalist #time_zone-list { @for zone in zones { option value=(zone) {} } }
            datalist #group-list { @for group in groups { option value=(group) {} } }
        }
    }
}

/// One input for each value of a parameter, or an empty one.
fn field(query: &Query, name: &str, label: &str, (kind, placeholder): (&str, &str)) -> Markup {
    let mut values = Vec::from_iter(query.all(name));
    values.resize(values.len().max(1), "");
    let list = matches!(name, "time_zone" | "group").then(|| format!("{name}-list"));
    html! {
        @for (at, value) in values.into_iter().enumerate() {
            @let id = if at == 0 { name.to_owned() } else { format!("{name}-{at}") };
            div.field {
                label for=(id) { (label) }
                input id=(id) name=(name) type=(kind) value=(value) list=[list.as_deref()]
                    placeholder=[Some(placeholder).filter(|it| !it.is_empty())];
            }
        }
    }
}

/// The filters, which a printed page would otherwise lose with the form.
fn selection(query: &Query) -> Markup {
    let mut filters = Vec::new();
    for key in ["target", "group", "label"] {
        filters.extend(query.all(key).map(|value| format!("{key} {value}")));
    }
    filters.extend(
        query
            .get("q")
            .map(|text| format!("targets that match “{text}”")),
    );
    html! { @if !filters.is_empty() { p.report { "Only " (filters.join(", ")) "." } } }
}

fn downloads(query: &Query) -> Markup {
    let link = |format: &str| {
        let mut text = Serializer::new(String::new());
        for key in Request::ONCE.into_iter().chain(Request::REPEATED) {
            text.extend_pairs(query.all(key).map(|value| (key, value)));
        }
        format!("/v1/report?{}", text.append_pair("format", format).finish())
    };
    html! {
        p.buttons #downloads {
            @for (format, label) in DOWNLOADS { a.button href=(link(format)) download { (label) } }
        }
    }
}

fn sections(report: &Report) -> Markup {
    html! {
        section.card.report #figures {
            h2 { (report.heading()) }
            div.scroll role="region" aria-label="Figures" tabindex="0" { (table(report)) }
            @if !report.reasons.is_empty() {
                dl { @for (code, text) in &report.reasons { div { dt { (words(code)) ":" } " " dd { (text) } } } }
            }
            p.quiet {
                "As of " (Report::local(&report.generated_at)) ". Pauses count as neither up nor down. "
                "Targets count with the group and labels that they had at the time."
            }
        }
        section.card.report #incidents {
            h2 { "Incidents" }
            @if report.incidents.is_empty() {
                p.quiet { "No incidents are stored for this range." }
            } @else {
                div.scroll role="region" aria-label="Incidents" tabindex="0" { (incidents(report)) }
            }
            @if let Some(text) = report.omission() { p.quiet { (text) } }
        }
    }
}

/// Rounds up to seconds, so that downtime never shows as none.
fn duration(millis: u64) -> String {
    format::exact(Duration::from_secs(millis.div_ceil(1_000)))
}

fn words(code: &str) -> String {
    code.replace('_', " ")
}

fn table(report: &Report) -> Markup {
    let has_objective = report.objective_percent.is_some();
    let line = |name: &str, row: &ReportRow| {
        html! {
            tr {
                th scope="row" { (name) }
                (cells(row, &row.without_maintenance, has_objective))
                (cells(row, &row.with_maintenance, has_objective))
                td.first .warning[row.incomplete] {
                    (words(&row.completeness()))
                }
            }
        }
    };
    let mut rows = Vec::from_iter(&report.rows);
    rows.sort_by_cached_key(|row| report.name_of(row).to_lowercase());
    let width = 3 + usize::from(has_objective);
    html! {
        table {
            thead {
                tr {
                    th.subject scope="col" rowspan="2" { (report.subject()) }
                    th.first scope="colgroup" colspan=(width) { "Without maintenance" }
                    th.first scope="colgroup" colspan=(width) { "With maintenance" }
                    th.first scope="col" rowspan="2" { "Data" }
                }
                tr {
                    @for _ in 0..2 {
                        th.first.number scope="col" { "Uptime" }
                        th.number scope="col" { "Downtime" }
                        th.number scope="col" { "Incidents" }
                        @if has_objective { th scope="col" { "Objective" } }
                    }
                }
            }
            tbody { @for row in rows { (line(&report.name_of(row), row)) } }
            tfoot { (line(&format!("Total of {}", format::count(report.total.targets as usize, "target")), &report.total)) }
        }
    }
}

fn cells(row: &ReportRow, figures: &ReportFigures, has_objective: bool) -> Markup {
    let is_met = figures.objective_met == Some(true) && !row.incomplete;
    let is_missed = figures.objective_met == Some(false);
    html! {
        td.first.number { (figures.uptime()) }
        td.number { (duration(figures.down_ms)) }
        td.number { (figures.incidents) }
        @if has_objective {
            td {
                span .up[is_met] .down[is_missed] { (row.verdict(figures)) }
                @if let Some(allowed) = figures.allowed_down_ms { " " small.quiet { (duration(allowed - allowed % 1_000)) " allowed" } }
            }
        }
    }
}

fn incidents(report: &Report) -> Markup {
    html! {
        table {
            thead {
                tr {
                    th scope="col" { "Target" } th scope="col" { "Began" } th scope="col" { "Ended" }
                    th.number scope="col" { "Duration in range" } th scope="col" { "Cause" }
                }
            }
            tbody {
                @for it in &report.incidents {
                    tr {
                        th scope="row" { (it.target()) }
                        td.when { (Report::local(&it.began_at)) }
                        td.when { @if let Some(at) = &it.ended_at { (Report::local(at)) } @else { "ongoing" } }
                        td.number { (duration(it.duration_ms)) }
                        td.cause { @if it.in_maintenance { span.badge { "in maintenance" } " " } (it.error) }
                    }
                }
            }
        }
    }
}
