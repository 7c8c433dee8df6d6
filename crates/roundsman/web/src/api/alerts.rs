//! The status of sinks and their tests, with the routes of acknowledgements and silences.

pub(crate) mod acknowledgements;
pub(crate) mod silences;
pub(crate) mod sinks;

use std::collections::BTreeMap;

use api::{Accepted, Alerts, Silences};
use axum::extract::State;
use axum::{Extension, Json};
use health::Audience;
use health::alerting::Standing;
use service::edits::sinks::test_sink;
use service::format::time;
use service::published::readable::Labels;
use service::targets::alerts::{closed_sinks, suppression};

use super::JsonResult;
use crate::extract::{App, Authorized, Name, NoQuery};
use silences::describe;

/// The most occurrences listed per maintenance window.
const OPENINGS: usize = 3;

/// `GET /v1/alerts`.
pub(super) async fn board(
    State(app): App,
    Extension(audience): Extension<Audience>,
    _: NoQuery,
) -> JsonResult<Alerts> {
    let alert_status = app.handle.alert_status();
    let now = app.handle.clock().wall();
    let mut named: BTreeMap<&str, usize> = BTreeMap::new();
    let windows = alert_status.quiet.windows.iter().filter(|window| {
        let count = named.entry(&window.id).or_default();
        *count += usize::from(window.until > now);
        window.until > now && *count <= OPENINGS
    });
    let silences = alert_status.quiet.silences.values();
    let labels = Labels::of(&app.handle, audience);
    let closed = closed_sinks(&app.handle, |_| true);
    let sink = |it: &Standing| sink(it, closed.get(&*it.name).cloned(), audience);
    Ok(Json(Alerts {
        sinks: alert_status.sinks.iter().map(sink).collect(),
        windows: windows
            .map(|window| suppression(&app.handle, window, audience))
            .collect(),
        silences: Silences(
            silences
                .map(|it| describe(&app.handle, it, labels))
                .collect(),
        ),
    }))
}

fn sink(sink: &Standing, closed_until: Option<api::Time>, audience: Audience) -> api::Sink {
    let failure = sink.failure.as_ref();
    api::Sink {
        name: sink.name.to_string(),
        sender: sink.sender.as_deref().map(String::from),
        closed_until,
        failing_since: failure.map(|failure| time(failure.since)),
        failure: failure.map(|failure| failure.why.show_error(audience).to_owned()),
        rejected: sink
            .rejected
            .as_ref()
            .map(|it| it.why.show_error(audience).to_owned()),
    }
}

/// `POST /v1/alerts/{name}/test`.
pub(super) async fn test(
    State(app): App,
    _: Authorized,
    Name(name): Name,
    _: NoQuery,
) -> JsonResult<Accepted> {
    test_sink(&app.handle, &name).await?;
    Ok(heard())
}

/// The response to a test that was delivered.
pub(super) fn heard() -> Json<Accepted> {
    let status = "heard".into();
    Json(Accepted { status })
}
