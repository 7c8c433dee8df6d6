//! The body of a report: its summary, its figures and its incidents.

use std::cmp::Reverse;

use api::{Report, ReportFigures, ReportIncident, ReportNotice, ReportRow};
use health::notice::Impact;
use health::text::thousands;
use maud::{Html, html};
use notify::length;

use crate::markdown;
use crate::ui::common::{failure, format};
use crate::ui::status_page::notices::impact_label;

/// The number of rows that the summary names.
const NAMED_MAX: usize = 10;
/// The length of a table, unless the reader has asked for everything.
const SHOWN_MAX: usize = 200;

/// `more` is the address of the page with whole tables, or `None` if this is that page.
pub(super) fn sections(report: &Report, more: Option<&str>) -> Html {
    let limit = more.map_or(usize::MAX, |_| SHOWN_MAX);
    let mut rows = Vec::from_iter(&report.rows);
    rows.sort_by_cached_key(|row| report.name_of(row).to_lowercase());
    if rows.len() > SHOWN_MAX {
        rows.sort_by(|a, b| a.by_uptime(b));
    }
    rows.truncate(limit);

    let mut listed = Vec::from_iter(report.incidents.iter().enumerate());
    listed.sort_by_key(|(_, it)| Reverse(it.duration_ms));
    listed.truncate(limit);
    listed.sort_by_key(|(position, _)| *position);

    let cut = |all: usize, which: &str| {
        html! {
            @if let Some(more) = more.filter(|_| all > limit) {
                p.cut { "The " (limit) " " (which) ", of " (thousands(all)) ". " a href=(more) { "Show all" } }
            }
        }
    };

    html! {
        (summary(report))
        section.card.report #figures {
            h2 { "Uptime by " (report.subject()) }
            (cut(report.rows.len(), "rows with the lowest uptime"))
            div.scroll role="region" aria-label="Figures" tabindex="0" { (table(report, &rows)) }
            p.quiet {
                "As of " (Report::local(&report.generated_at)) ". Pauses and maintenance count as neither up nor down. "
                @if report.page.is_some() { "A service is down whenever one of its parts is." }
                @else { "Targets count with the group and labels that they had at the time." }
            }
        }
        @if let Some(page) = report.page.as_ref().filter(|it| !it.notices.is_empty()) {
            section.card.report #notices { h2 { "Notices" } @for it in &page.notices { (notice(it)) } }
        }
        section.card.report #incidents {
            h2 { @if report.page.is_some() { "Measured outages" } @else { "Incidents" } }
            (cut(report.incidents.len(), "longest incidents"))
            @if listed.is_empty() {
                p.quiet { @if report.page.is_some() { "None in this range." } @else { "No incidents are stored for this range." } }
            } @else {
                div.scroll role="region" aria-label="Incidents" tabindex="0" { (incidents(report, &listed)) }
            }
            @if let Some(text) = report.omission() { p.quiet { (text) } }
        }
        @if !report.exclusions.is_empty() {
            section.card.report #exclusions {
                h2 { "Not counted" }
                div.scroll role="region" aria-label="Outages that are not counted" tabindex="0" { (exclusions(report)) }
            }
        }
    }
}

fn subject(report: &Report) -> &'static str {
    report.page.as_ref().map_or("Target", |_| "Service")
}

fn notice(it: &ReportNotice) -> Html {
    let impact = Impact::ALL
        .into_iter()
        .find(|known| *known != Impact::None && known.name() == &*it.impact);
    html! {
        article.notice {
            h3 dir="auto" { (it.title) @if let Some(impact) = impact { " " span.badge { (impact_label(impact)) } } }
            p.quiet {
                (Report::local(&it.started_at)) " to "
                @if let Some(at) = &it.ended_at { (Report::local(at)) } @else { "now" }
                @if !it.services.is_empty() { " · " (it.services.join(", ")) }
            }
            div.written dir="auto" { (markdown::html(&it.text)) }
        }
    }
}

fn exclusions(report: &Report) -> Html {
    html! {
        table {
            thead {
                tr {
                    th scope="col" { (subject(report)) } th scope="col" { "Began" } th scope="col" { "Ended" }
                    th.number scope="col" { "Duration in range" } th scope="col" { "Reason" }
                }
            }
            tbody {
                @for it in &report.exclusions {
                    tr {
                        th scope="row" { (it.target()) }
                        td.when { (Report::local(&it.began_at)) }
                        td.when { (Report::local(&it.ended_at)) }
                        td.number { (length::text(it.duration_ms)) }
                        td.cause { (it.reason) }
                    }
                }
            }
        }
    }
}

fn summary(report: &Report) -> Html {
    let total = &report.total.without_maintenance;
    let worst = report.worst();
    let is_missed = total.objective_met == Some(false);
    let longest = report.longest_outage_ms;
    html! {
        section.card.report #summary {
            dl {
                div { dt { "Total uptime" } dd .down[is_missed] { (report.uptime(total)) } }
                div { dt { "Longest outage" } dd { (longest.map_or("none".to_owned(), length::text)) } }
                div { dt { "Incidents" } dd { (thousands(total.incidents)) } }
            }
            h2 { (report.conclusion()) }
            @if !worst.is_empty() {
                ul {
                    @for row in worst.iter().take(NAMED_MAX) {
                        li {
                            span { (report.name_of(row)) } " "
                            b .down[report.objective_percent.is_some()] { (report.uptime(&row.without_maintenance)) }
                        }
                    }
                    @if worst.len() > NAMED_MAX { li.quiet { "and " (thousands(worst.len() - NAMED_MAX)) " more" } }
                }
            }
            @if let Some(warning) = report.warning() {
                div #caveats {
                    b { (warning) }
                    ol { @for code in report.reasons.keys() { li { (report.explanation(code, &report.rows)) } } }
                }
            }
        }
    }
}

fn table(report: &Report, rows: &[&ReportRow]) -> Html {
    let has_objective = report.objective_percent.is_some();
    let shared = report.shared_reasons();
    let uptime = |figures: &ReportFigures| report.uptime(figures);

    let line = |name: &str, row: &ReportRow| {
        let figures = &row.without_maintenance;
        let is_missed = figures.objective_met == Some(false);
        html! {
            tr {
                th scope="row" {
                    (name)
                    @for (index, code) in report.reasons.keys().enumerate() {
                        @if row.incomplete_reasons.contains(code) && !shared.contains(&code) {
                            sup { a href="#caveats" title=(report.explanation(code, [row])) { (index + 1) } }
                        }
                    }
                }
                td.number {
                    (uptime(figures))
                    @for note in row.observed().into_iter().chain(row.maintenance(uptime)).chain(row.as_measured(uptime)) { " " small.quiet { (note) } }
                }
                // The sum of many targets' downtime would read like one long outage.
                td.number { @if !std::ptr::eq(row, &report.total) { (length::text(figures.down_ms)) } }
                td.number { (thousands(figures.incidents)) }
                @if has_objective {
                    td.number {
                        span .down[is_missed] { (figures.verdict()) }
                        @if let Some(allowed) = figures.allowed_down_ms.filter(|_| is_missed) {
                            " " small.quiet { (length::allowance(allowed)) " allowed" }
                        }
                    }
                }
            }
        }
    };

    let total = format!(
        "Total of {}",
        format::count(
            report.total.targets as usize,
            &subject(report).to_lowercase()
        )
    );
    html! {
        table {
            thead {
                tr {
                    th.subject scope="col" { (report.subject()) }
                    th.number scope="col" { "Uptime" }
                    th.number scope="col" { "Downtime" }
                    th.number scope="col" { "Incidents" }
                    @if has_objective { th.number scope="col" { "Objective" } }
                }
            }
            tbody { @for row in rows { (line(&report.name_of(row), row)) } }
            tfoot { (line(&total, &report.total)) }
        }
    }
}

/// A report is read without the target's page, so it states what a bare number such as 503 is.
fn cause(incident: &ReportIncident) -> String {
    let words = failure::reword(&incident.error);
    let begins_with_number = words.starts_with(|first: char| first.is_ascii_digit());
    if incident.reason.starts_with("status_") && begins_with_number {
        format!("HTTP status {words}")
    } else {
        words
    }
}

fn incidents(report: &Report, listed: &[(usize, &ReportIncident)]) -> Html {
    html! {
        table {
            thead {
                tr {
                    th scope="col" { (subject(report)) } th scope="col" { "Began" } th scope="col" { "Ended" }
                    th.number scope="col" { "Duration in range" } @if report.page.is_some() { td {} } @else { th scope="col" { "Cause" } }
                }
            }
            tbody {
                @for (_, it) in listed {
                    tr {
                        th scope="row" { (it.target()) }
                        td.when { (Report::local(&it.began_at)) }
                        td.when { @if let Some(at) = &it.ended_at { (Report::local(at)) } @else { "ongoing" } }
                        td.number {
                            (length::text(it.duration_ms))
                            @if !it.in_maintenance && it.down_ms + 1_000 < it.duration_ms {
                                " " small.quiet { (length::text(it.down_ms)) " counted" }
                            }
                        }
                        td.cause { @if it.in_maintenance { span.badge { "in maintenance" } " " } (cause(it)) }
                    }
                }
            }
        }
    }
}
