//! `/reports`: the form for a report, and the report itself, which can be printed or downloaded.

mod document;

use std::collections::BTreeSet;

use api::Report;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use config::status_page::DEFAULT;
use maud::{Html, html};
use service::Parameters;
use service::published::readable::{self, Labels};
use service::reports::generate;
use service::reports::request::{DefaultMonth, Request};
use url::form_urlencoded::Serializer;

use super::common::format;
use super::common::layout::Frame;
use super::{Viewer, respond};
use crate::compression;
use crate::extract::Query;
use crate::problem::Problem;

/// The objective of the report that the page opens on.
const OBJECTIVE: &str = "99.9";
/// The number of targets whose labels the form suggests.
const SAMPLE: usize = 1_000;
/// The folded fields that the report's heading does not show.
const FOLDED: [&str; 6] = ["from", "to", "by", "target", "group", "label"];
const DOWNLOADS: [(&str, &str); 3] = [
    ("csv", "Download CSV"),
    ("incidents-csv", "Download incidents as CSV"),
    ("json", "Download JSON"),
];

/// A report, and the query that names its period.
struct Shown {
    query: Parameters,
    title: String,
    markup: Html,
}

/// `GET /reports`.
pub(super) async fn show(viewer: Viewer, query: Query) -> Response {
    let result = load(&viewer, &query).await;
    let is_opening =
        !Request::has_period(&query) && query.get("time_zone").or(query.get("page")).is_none();
    let (query, title) = match &result {
        Ok(shown) => (&shown.query, shown.title.as_str()),
        Err(_) => (&*query, "Uptime report"),
    };

    let content = html! {
        div #report data-opening[is_opening] {
            (form(&viewer, query, result.is_err()))
            @match &result {
                Ok(shown) => { (shown.markup) (downloads(query)) }
                Err(problem) => {
                    h1.unseen { (title) }
                    p.invalid role="alert" { (format::sentence(problem.detail())) }
                }
            }
        }
    };

    let frame = Frame {
        viewer: &viewer,
        title,
        is_live: false,
    };
    let status = result
        .as_ref()
        .map_or_else(Problem::status, |_| StatusCode::OK);
    let page = respond(&viewer.app.handle, frame.render(&content, false));
    (status, compression::allow(page)).into_response()
}

async fn load(viewer: &Viewer, query: &Parameters) -> Result<Shown, Problem> {
    query.allow(&[&Request::ONCE[..], &["all"]].concat(), &Request::REPEATED)?;
    let shows_all = query.flag("all", false)?;
    let has_period = Request::has_period(query);
    let query = if has_period || query.get("objective").is_some() {
        query.clone()
    } else {
        changed(query, "objective", OBJECTIVE)
    };

    let mut named = query.clone();
    let pages = readable::pages(&viewer.app.handle, viewer.audience());
    let page = pages
        .iter()
        .find(|it| it.id() == query.get("page").unwrap_or(DEFAULT));
    let logo = page.and_then(|it| it.logo.clone());

    let render = move |report: &Report| {
        if !has_period {
            named = changed(&named, "month", report.from.get(..7).unwrap_or_default());
        }
        // The logo's own address may need the status page's password.
        let logo = logo.map(|it| {
            let text = BASE64_STANDARD.encode(&*it.bytes);
            format!("data:{};base64,{text}", it.media_type)
        });
        let more = (!shows_all).then(|| format!("/reports?{}", with(&named, "all", "1")));
        let markup = html! {
            header {
                div {
                    h1 { small { (report.title()) } " " (report.period()) }
                    p.quiet #range { (report.heading()) }
                    (selection(&named))
                }
                @if let Some(logo) = logo { img src=(logo) alt=""; }
            }
            (neighbours(report, &named))
            (document::sections(report, more.as_deref()))
        };
        Shown {
            query: named,
            title: format!("{}, {}", report.title(), report.period()),
            markup,
        }
    };

    Ok(generate(
        &viewer.app,
        &viewer.caller,
        &query,
        DefaultMonth::Latest,
        render,
    )
    .await?)
}

/// The parameters that select a report, with `key` set to `value`.
fn with(query: &Parameters, key: &str, value: &str) -> String {
    let mut text = Serializer::new(String::new());
    let names = Request::ONCE.into_iter().chain(Request::REPEATED);
    for name in names.filter(|name| *name != key) {
        text.extend_pairs(query.all(name).map(|value| (name, value)));
    }
    text.append_pair(key, value).finish()
}

fn changed(query: &Parameters, key: &str, value: &str) -> Parameters {
    Parameters::read(&with(query, key, value)).by(query.audience())
}

/// Links to the months before and after that of the report.
fn neighbours(report: &Report, query: &Parameters) -> Html {
    let Some((year, month)) = report.month().filter(|_| query.get("month").is_some()) else {
        return html! {};
    };
    let link = |step: i32| {
        let index = i32::from(year) * 12 + i32::from(month) - 1 + step;
        let month = format!("{}-{:02}", index / 12, index % 12 + 1);
        format!("/reports?{}", with(query, "month", &month))
    };
    let today = report.generated_at.get(..10).unwrap_or_default();
    html! {
        nav.buttons aria-label="Months" {
            a.button #previous href=(link(-1)) { "Previous month" }
            @if report.to.as_str() < today { a.button #next href=(link(1)) { "Next month" } }
        }
    }
}

fn form(viewer: &Viewer, query: &Parameters, has_error: bool) -> Html {
    let view = viewer.app.handle.view();
    let sample = Vec::from_iter(view.rows(None).take(SAMPLE));
    let by = query.get("by").unwrap_or("target");
    let labels = sample.iter().flat_map(|row| row.labels()).map(|it| it.0);
    let shown = Labels::of(&viewer.app.handle, viewer.audience());
    let labels = labels.filter(|key| shown.shows(key));
    let labels = BTreeSet::from_iter(labels.chain(by.strip_prefix("label:")));

    let zones = jiff::tz::db().available().map(|name| name.to_string());
    let zones = zones.filter(|name| name.contains('/') && name.starts_with(char::is_uppercase));
    let page = query.get("page");
    let is_open = has_error || FOLDED.iter().any(|name| query.get(name).is_some());

    html! {
        form.report method="get" action="/reports" aria-label="Choose a report" {
            div.main {
                (field(query, "month", "Month", ("month", "2026-11")))
                div.field {
                    label for="page" { "For" }
                    select #page name="page" {
                        option value="" { "All targets" }
                        @for it in readable::pages(&viewer.app.handle, viewer.audience()) {
                            option value=(it.id()) selected[page == Some(it.id())] { "Status page: " @match &it.name { Some(name) => (name), None => (it.title) } }
                        }
                    }
                }
                @if page.is_none() || query.get("q").is_some() { (field(query, "q", "Search", ("search", "shop group:web team=pay"))) }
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
                    // Only a link sets these, and its reader must be able to clear them.
                    @for name in ["target", "group", "label"] {
                        @if query.get(name).is_some() { (field(query, name, &format!("Only {name}"), ("text", ""))) }
                    }
                }
            }
            datalist #time_zone-list { @for zone in zones { option value=(zone) {} } }
        }
    }
}

/// One input for each value of a parameter, or an empty one.
fn field(query: &Parameters, name: &str, label: &str, (kind, placeholder): (&str, &str)) -> Html {
    let mut values = Vec::from_iter(query.all(name));
    values.resize(values.len().max(1), "");
    let list = (name == "time_zone").then(|| format!("{name}-list"));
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
fn selection(query: &Parameters) -> Html {
    let mut filters = Vec::new();
    for key in ["target", "group", "label"] {
        filters.extend(query.all(key).map(|value| format!("{key} {value}")));
    }
    filters.extend(
        query
            .get("q")
            .map(|text| format!("targets that match “{text}”")),
    );
    html! { @if !filters.is_empty() { p #selection { "Only " (filters.join(", ")) "." } } }
}

fn downloads(query: &Parameters) -> Html {
    html! {
        p.buttons #downloads {
            button #print type="button" hidden { "Print or save as PDF" }
            @for (format, label) in DOWNLOADS {
                a.button href={ "/v1/report?" (with(query, "format", format)) } download { (label) }
            }
        }
    }
}
