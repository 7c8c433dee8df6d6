//! `/status`: the page for everybody. It shows the targets that carry the label `status_page`, under
//! the name that the label gives them, and of all others not even how many there are.

use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;
use base::{Duration, Wall};
use health::{Row, State as Condition, View};
use maud::{DOCTYPE, Markup, html};

use super::{answer, assets, beat, parts};
use crate::api::{AppState, rfc3339};
use crate::front::Front;
use crate::history::{Recalled, Uptime, slice};

/// The label that makes a target public. `true` shows its own name, any other text that text.
const LABEL: &str = "status_page";
/// Targets on the page at most.
const MOST: usize = 1_000;
const MONTH: Duration = Duration::from_hours(30 * 24);

/// A target that everybody may see.
#[derive(Debug)]
struct Shown<'a> {
    name: String,
    row: &'a Row,
}

/// What everybody may call this target; `None` if it is nobody's business.
pub(crate) fn public_name(row: &Row) -> Option<String> {
    let definition = row.definition();
    let label = definition.labels.iter().find(|(key, _)| **key == *LABEL);
    match label.map(|(_, value)| value.trim())? {
        "" | "false" | "no" | "off" | "0" => None,
        "true" | "yes" | "on" | "1" => Some(row.name().to_owned()),
        name => Some(name.to_owned()),
    }
}

/// `GET /status`. Query strings are let be: links from elsewhere carry their own.
pub(super) async fn show(State(app): State<Arc<AppState>>) -> Response {
    let front = &*app.front;
    let (view, now) = (front.view.load_full(), front.clock.wall());
    let shown = shown(&view);
    let rows: Vec<&Row> = shown.iter().map(|shown| shown.row).collect();
    let memory = &front.memory;
    let slices = vec![slice(MONTH, now)];
    let recalled = memory
        .recall(&front.identity.name, (&view, &rows), slices)
        .await;
    answer(front, page(front, &shown, &recalled, now))
}

fn shown(view: &View) -> Vec<Shown<'_>> {
    let all = view.rows(None);
    let mut shown: Vec<Shown<'_>> = all
        .filter_map(|row| {
            Some(Shown {
                name: public_name(row)?,
                row,
            })
        })
        .take(MOST)
        .collect();
    shown.sort_by(|a, b| a.name.cmp(&b.name));
    shown
}

fn page(front: &Front, shown: &[Shown<'_>], recalled: &Recalled, now: Wall) -> Markup {
    let is_down = |row: &Row| row.is_outage() && !front.is_maintained(row, now);
    let down = shown.iter().filter(|shown| is_down(shown.row)).count();
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                meta http-equiv="refresh" content="60";
                title { "Status" }
                link rel="icon" href=(assets::ICON.place());
                link rel="stylesheet" href=(assets::STYLE.place());
                script defer src=(assets::CLOCK.place()) {}
            }
            body.public {
                (parts::shapes())
                main {
                    h1 { "Status" }
                    @match (shown.len(), down) {
                        (0, _) => p.why.paused { "Nothing is shown here." },
                        (_, 0) => p.why.up { "No outage is known." },
                        (_, 1) => p.why.down { "One service is down." },
                        (_, many) => p.why.down { (many) " services are down." },
                    }
                    ul.services {
                        @for (shown, past) in shown.iter().zip(&recalled.pasts) {
                            (service(front, shown, &Uptime::of(past, MONTH, now), past, now))
                        }
                    }
                    p.quiet { "As of " time datetime=(rfc3339(now)) data-as="second" { (&rfc3339(now)[..19]) "Z" }
                        ". Each stroke is a day of the last 30." }
                }
            }
        }
    }
}

fn service(
    front: &Front,
    shown: &Shown<'_>,
    uptime: &Uptime,
    past: &health::history::Past,
    now: Wall,
) -> Markup {
    let row = shown.row;
    let is_maintained = row.state() != Condition::Paused && front.is_maintained(row, now);
    let (look, word) = match row.state() {
        _ if is_maintained => ("paused", "in maintenance"),
        _ if row.is_outage() => ("down", "down"),
        Condition::Paused => ("paused", "not checked"),
        Condition::Unknown => ("unknown", "unknown"),
        Condition::Up | Condition::Down => ("up", "up"),
    };
    html! {
        li {
            span.name { (shown.name) }
            span class={ "state " (look) } { (parts::shape(look)) (word)
                @if word == "down" { small { " for " (parts::ago(row.since(), now)) } } }
            (beat::beat(past, uptime))
            span.quiet { (uptime.label()) }
        }
    }
}
