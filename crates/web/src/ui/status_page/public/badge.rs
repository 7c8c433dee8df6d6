//! The badge of a service, which shows the same state and uptime as its row.

use axum::response::Response;

use super::cache::Summary;
use super::month::Figure;
use super::service::Condition;
use crate::api::badge::{AMBER, GREEN, GREY, RED, marked, picture, uptime};
use crate::api::{Problem, Query};

pub(super) fn respond(name: &str, service: &Summary, query: &Query) -> Result<Response, Problem> {
    query.allow(&["show", "label"], &[])?;
    let (text, colour) = match query.get("show").unwrap_or("state") {
        "state" => (
            service.condition.word().to_owned(),
            colour(service.condition),
        ),
        "uptime" => {
            let Figure { percent, coverage } = service.uptime;
            marked(uptime(percent), coverage)
        }
        other => {
            let detail = format!("'show' must be state or uptime, not '{other}'");
            return Err(Problem::bad_request(detail));
        }
    };
    Ok(picture(query.get("label").unwrap_or(name), &text, colour))
}

const fn colour(condition: Condition) -> &'static str {
    match condition {
        Condition::Up => GREEN,
        Condition::Down => RED,
        Condition::Paused | Condition::Maintenance => GREY,
        Condition::Degraded | Condition::Waiting | Condition::Unknown | Condition::Stale => AMBER,
    }
}
