//! The `history` and `explain` routes of one target.

use std::sync::Arc;

use agent::handle::{NodeHandle, latency};
use api::{History, ZoneExplanation};
use axum::extract::State;
use axum::{Extension, Json};
use health::text::whole_millis;
use health::{Audience, CheckRecord, Missing, OpenRow, Row, RunState};
use net::text::parse_rfc3339;
use service::format::time;
use service::published::readable::Labels;
use service::targets::detail::{TargetDetails, outcome, provider, restore_messages, transitions};
use service::targets::zones::{locations_text, selected};
use service::targets::{self, alerts};

use crate::api::JsonResult;
use crate::extract::{App, NoQuery, Query, TargetName};
use crate::problem::Problem;

/// `GET /v1/targets/{name}/history`.
pub(crate) async fn history(
    State(app): App,
    TargetName(name): TargetName,
    query: Query,
) -> JsonResult<History> {
    query.allow(&["since", "zone"], &[])?;
    let expected = "an RFC 3339 time such as 2026-01-31T12:00:00Z";
    let since = query.parse("since", expected, parse_rfc3339)?;

    let handle = &*app.handle;
    let view = handle.view_owned();
    let row = &selected(&view, &name, &query)?.open();

    let mut changes = transitions(handle, row);
    restore_messages(&app, &name, &mut changes).await;
    let transitions = changes
        .iter()
        .filter(|change| since.is_none_or(|since| change.transition.at >= since))
        .map(|change| change.describe(query.audience()))
        .collect();

    let (by, recent) = match outcomes(handle, row).await {
        Err(Missing::NoTarget) => return Err(Problem::no_target(&name)),
        Err(why) => (Err(why), Vec::new()),
        Ok((by, recent)) => (Ok(by), recent),
    };
    let outcomes = recent
        .iter()
        .filter(|record| since.is_none_or(|since| record.at >= since))
        .map(outcome)
        .collect();

    Ok(Json(History {
        target: name,
        title: row.own_title().map(String::from),
        transitions,
        outcomes,
        provider: provider(by.as_deref()),
    }))
}

/// Returns the owner's name and its recent results for a target.
async fn outcomes(
    handle: &NodeHandle,
    row: &OpenRow,
) -> Result<(Arc<str>, Vec<CheckRecord>), Missing> {
    if handle.is_checked_here(row) {
        let by = Arc::clone(&handle.identity().name);
        let recent = (!row.is_overall()).then(|| handle.statistics().recent(row.slot));
        return Ok((by, recent.unwrap_or_default()));
    }
    let result = handle.owner_stats(row.name()).await;
    let owner_stats = result.unwrap_or(Err(Missing::TooMany))?;
    let recent = (!row.is_overall()).then_some(owner_stats.results.recent);
    Ok((owner_stats.by, recent.unwrap_or_default()))
}

fn job(report: &health::JobReport, audience: Audience) -> api::Job {
    let message = |it: &health::JobMessage| {
        Some(api::JobMessage {
            at: time(it.at),
            text: it.text.show(audience)?.into(),
        })
    };
    let runs = report.runs.iter();
    let (mut finished, unfinished): (Vec<_>, Vec<_>) = runs.partition(|run| run.state.has_result());
    finished.sort_by_key(|run| run.at);

    api::Job {
        running_ms: report.running.map(whole_millis),
        duration_ms: report.took.map(whole_millis),
        last_log: report.log.as_ref().and_then(message),
        last_failure: report.failure.as_ref().and_then(message),
        runs: Vec::from_iter(finished.into_iter().map(|run| job_run(run, audience))),
        unfinished_runs: Vec::from_iter(unfinished.into_iter().map(unfinished_run)),
    }
}

fn job_run(run: &health::JobRun, audience: Audience) -> api::JobRun {
    api::JobRun {
        at: time(run.at),
        started_at: run.took.map(|_| time(run.began())),
        success: run.state == RunState::Succeeded,
        late: run.is_late,
        duration_ms: run.took.map(whole_millis),
        message: run.summary(audience),
        output: run.output(audience).map(String::from),
    }
}

fn unfinished_run(run: &health::JobRun) -> api::UnfinishedRun {
    api::UnfinishedRun {
        started_at: time(run.began()),
        late: run.is_late,
        running_ms: run.took.map(whole_millis),
    }
}

/// `GET /v1/targets/{name}/explain`.
pub(crate) async fn explain(
    State(app): App,
    Extension(audience): Extension<Audience>,
    TargetName(name): TargetName,
    _: NoQuery,
) -> JsonResult<api::Explanation> {
    let handle = &*app.handle;
    let view = handle.view_owned();
    let row = view.get(&name).ok_or_else(|| Problem::no_target(&name))?;

    // The owners are queried at the same time, so that their timeouts do not add up.
    let fetch = |(zone, row): (_, &Row)| {
        let handle = Arc::clone(&app.handle);
        let name = row.shared_name();
        let task = tokio::spawn(async move {
            let result = handle
                .owner_stats(&name)
                .await
                .unwrap_or(Err(Missing::TooMany));
            TargetDetails::new(&handle, &name, result, audience)
        });
        (zone, task)
    };
    let tasks: Vec<_> = view.zone_rows(row).map(fetch).collect();

    let probed: Vec<&Row> = view.zone_rows(row).map(|(_, row)| row).collect();
    let latencies = latency::refresh(handle, &view, &probed, latency::TIMEOUT);
    let (result, ()) = tokio::join!(handle.owner_stats(&name), latencies);
    let mut details = TargetDetails::new(handle, &name, result?, audience)
        .ok_or_else(|| Problem::no_target(&name))?;
    restore_messages(&app, &name, &mut details.changes).await;

    let mut zones = Vec::new();
    for (zone, task) in tasks {
        if let Ok(Some(details)) = task.await {
            let zone = zone.into();
            let checks = details.checks(handle);
            zones.push(ZoneExplanation { zone, checks });
        }
    }

    let routes = targets::routes::of_target(handle, &name, audience).await;
    let row = &details.row;
    Ok(Json(api::Explanation {
        target: targets::with_reading(handle, row, &details.reading, details.now, audience),
        checks: details.checks(handle),
        quiet: alerts::quiet(handle, row, audience),
        closed_sinks: alerts::closed_for(handle, row),
        routes,
        warnings: alerts::warnings(handle, row, audience),
        definition: probes::target::target_to_json(
            &Labels::of(handle, audience).apply(&row.definition),
        ),
        shadowed: row.shadowed(),
        locations: row.definition.from.as_ref().map(locations_text),
        zones: row.is_overall().then_some(zones),
        job: details.job.as_ref().map(|it| job(it, audience)),
    }))
}
