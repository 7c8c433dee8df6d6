//! A badge with a target's state, uptime or latency.

use axum::extract::State;
use axum::response::Response;
use base::Duration;
use config::status_page::Access;
use health::notice::Impact;
use health::text;
use service::published::readable::is_readable;
use service::published::{is_degraded, notices, public_name};
use service::reports::coverage::Coverage;
use service::reports::uptime::{ResponseTimes, Uptime};

use super::uptime::{of_one, over};
use crate::badge::{AMBER, GREEN, GREY, OPTIONS, RED, allow, response, truncate, uptime};
use crate::extract::{App, Query, TargetName};
use crate::problem::Problem;

/// `GET /v1/targets/{name}/badge.svg`.
pub(crate) async fn badge(
    State(app): App,
    TargetName(name): TargetName,
    query: Query,
) -> Result<Response, Problem> {
    allow(&query, &OPTIONS)?;
    let handle = &app.handle;
    let over = over(&query)?;
    let row = handle.view().get(&name).cloned();
    let row = row.ok_or_else(|| Problem::no_target(&name))?;

    let what = query.get("show").unwrap_or("state");
    let wall = handle.clock().wall();
    let is_maintained = || handle.is_maintained(&row, wall);
    let page = handle.status_page_owned();
    let impact = if what == "state" && is_readable(&page, query.audience()) {
        notices::impact_on(handle, &row)
    } else {
        Impact::None
    };
    let is_down = row.is_outage() && !is_maintained();

    let (text, colour) = match what {
        "state" if impact == Impact::Outage && !is_down => {
            (health::State::Down.name().to_owned(), RED)
        }
        "state" if impact == Impact::PartialOutage && !is_down => {
            ("partial outage".to_owned(), RED)
        }
        "state" if impact == Impact::Degraded && !is_down => ("degraded".to_owned(), AMBER),
        "state" if row.is_outage() && is_maintained() => ("in maintenance".to_owned(), GREY),
        "state" if row.is_unconfirmed() => ("unconfirmed".to_owned(), RED),
        "state" if row.awaits_first_heartbeat() => (health::FIRST_HEARTBEAT.to_owned(), AMBER),
        "state" => match handle.state(&row, handle.clock().now()) {
            health::State::Up if is_degraded(handle, &row, wall) && !is_maintained() => {
                ("degraded".to_owned(), AMBER)
            }
            state => (state.name().to_owned(), colour_of(state)),
        },
        "uptime" | "latency" => {
            let times = if what == "latency" {
                ResponseTimes::Included
            } else {
                ResponseTimes::Omitted
            };
            let window = of_one(handle, &name, over, times).await;
            let window = window.ok_or_else(|| Problem::no_target(&name))?;
            let figure = if what == "uptime" {
                uptime(window.percent())
            } else {
                latency(&window)
            };
            marked(figure, window.coverage)
        }
        other => {
            return Err(Problem::bad_request(format!(
                "'show' must be state, uptime or latency, not '{other}'"
            )));
        }
    };

    // The title of a public target may be internal.
    let published = public_name(&page, &row).filter(|_| page.access == Access::Open);
    let title = published.unwrap_or_else(|| row.title());
    let window = query.get("over").filter(|_| what != "state");
    let label = query.get("label").map_or_else(
        || match window {
            Some(window) => format!("{} {window}", truncate(title)),
            None => truncate(title),
        },
        truncate,
    );
    Ok(response(&label, &text, colour))
}

/// Marks a figure from incomplete data, which can show an outage, but not that there was none.
fn marked(figure: (String, &'static str), coverage: Coverage) -> (String, &'static str) {
    match figure {
        (text, GREEN) if coverage.matters() => (coverage.marked(text), GREY),
        (text, colour) => (coverage.marked(text), colour),
    }
}

const fn colour_of(state: health::State) -> &'static str {
    match state {
        health::State::Up => GREEN,
        health::State::Down => RED,
        health::State::Unknown => AMBER,
        health::State::Paused => GREY,
    }
}

fn latency(uptime: &Uptime) -> (String, &'static str) {
    match uptime.latency(50) {
        None => ("no data".to_owned(), GREY),
        Some(median) => {
            let colour = match median {
                m if m < Duration::from_millis(500) => GREEN,
                m if m < Duration::from_secs(2) => AMBER,
                _ => RED,
            };
            (text::latency(median), colour)
        }
    }
}
