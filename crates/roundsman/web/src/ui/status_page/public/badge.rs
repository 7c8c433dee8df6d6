//! The badges of a page and of its services, which show the same as its headline and its rows.

use axum::response::Response;
use config::status_page::StatusPage;
use config::status_page::strings::Text;
use service::Parameters;
use service::status_pages::services::{Sign, Summary};
use service::status_pages::words;

use crate::badge::{AMBER, GREEN, GREY, RED, allow, picture, uptime};
use crate::problem::Problem;

pub(super) fn of_page(
    page: &StatusPage,
    sign: Sign,
    query: &Parameters,
) -> Result<Response, Problem> {
    allow(query, &["label"])?;
    let label = query.get("label").unwrap_or(&page.title);
    Ok(picture(label, page.strings.get(sign.word), colour(sign)))
}

pub(super) fn of_service(
    page: &StatusPage,
    (name, service): (&str, &Summary),
    query: &Parameters,
) -> Result<Response, Problem> {
    allow(query, &["show", "label"])?;
    let (text, colour) = match query.get("show").unwrap_or("state") {
        "state" => (
            page.strings.get(service.sign.word).to_owned(),
            colour(service.sign),
        ),
        "uptime" => figure(page, service),
        other => {
            let detail = format!("'show' must be state or uptime, not '{other}'");
            return Err(Problem::bad_request(detail));
        }
    };
    Ok(picture(query.get("label").unwrap_or(name), &text, colour))
}

fn figure(page: &StatusPage, service: &Summary) -> (String, &'static str) {
    let Some(percent) = service.month.percent(usize::MAX) else {
        return (page.strings.get(Text::NoData).to_owned(), GREY);
    };
    let text = words::percent(page, percent);
    let colour = uptime(Some(percent)).1;
    if service.month.coverage.matters() {
        // Incomplete data can show an outage, but not that there was none.
        (
            page.strings.fill(Text::Incomplete, &[("uptime", &text)]),
            if colour == GREEN { GREY } else { colour },
        )
    } else {
        (text, colour)
    }
}

fn colour(sign: Sign) -> &'static str {
    match sign.word {
        Text::Operational => GREEN,
        Text::Outage => RED,
        Text::PartialOutage => "#c2500a",
        Text::Degraded | Text::Incident => AMBER,
        Text::Maintenance => "#1f6fc5",
        _ => GREY,
    }
}
