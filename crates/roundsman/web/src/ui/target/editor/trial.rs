//! Runs the check of an unsaved target once, with the restrictions of API targets.

use std::sync::Arc;

use agent::handle::Settings;
use axum::http::StatusCode;
use base::Duration;
use health::{CheckResult, Definition, Outcome, Reason};
use maud::{Html, html};
use net::guard::{Guard, Trust};
use probes::{Shared, prepare, probe_once};
use service::Service;
use service::edits::targets;
use tokio::sync::oneshot;

use super::fields;
use crate::problem::Problem;
use crate::state::AppState;
use crate::ui::common::labels::Labels;
use crate::ui::target::{chart, verdict};

/// A browser or proxy would not wait for the longest timeouts.
const TIMEOUT_MAX: Duration = Duration::from_secs(30);

/// Returns the result as HTML.
pub(super) async fn run(app: &AppState, definition: Definition) -> Result<Html, Problem> {
    targets::reject_reserved_label(&definition)?;
    if definition.probe.is_push() {
        return Err(Problem::bad_request(
            "a push target waits for heartbeats, so there is no check to test",
        ));
    }

    let is_member = app.handle.view().cluster_view().is_some();
    let elsewhere = definition
        .node()
        .filter(|node| is_member && **node != *app.handle.identity().name);
    if let Some(node) = elsewhere {
        return Err(Problem::bad_request(format!(
            "only node {node} checks this target; open that node's web UI to test it"
        )));
    }

    let permit = Arc::clone(&app.trials).try_acquire_owned().map_err(|_| {
        let limit = Service::TRIALS_MAX;
        let detail = format!("too many tests are running (limit: {limit}); try again");
        Problem::new(StatusCode::TOO_MANY_REQUESTS, detail)
    })?;

    let settings = app.handle.settings_owned();
    let labels = fields::labels(probes::kind_of(definition.probe.tag()));
    let is_shortened = definition.timeout > TIMEOUT_MAX;

    let (reply, outcome) = oneshot::channel();
    // A probe's future is not `Send`. The thread keeps the permit even if the client disconnects.
    let thread = std::thread::Builder::new().name("trial".into());
    let started = thread.spawn(move || {
        let outcome = probe(&definition, &settings);
        drop(permit);
        let _ = reply.send(outcome);
    });
    started.map_err(cannot_run)?;
    let outcome = outcome.await.map_err(cannot_run)??;

    let node = is_member.then(|| &*app.handle.identity().name);
    Ok(show(node, &outcome, &labels, is_shortened))
}

fn probe(definition: &Definition, settings: &Settings) -> Result<Outcome, Problem> {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().build().map_err(cannot_run)?;
    let outcome = runtime.block_on(async {
        let shared = Shared::new();
        shared.set_daemons(&settings.daemons);
        let guard = Guard::opening(settings.allow_targets.clone());
        let prepared = prepare(definition, Trust::Api(Arc::new(guard)), &shared)
            .map_err(|why| Problem::refused(vec![why.to_string()]))?;
        Ok(probe_once(&prepared, &shared, definition.timeout.min(TIMEOUT_MAX)).await)
    });
    runtime.shutdown_background();
    outcome
}

fn cannot_run(why: impl std::fmt::Display) -> Problem {
    Problem::new(
        StatusCode::SERVICE_UNAVAILABLE,
        format!("cannot run the test: {why}"),
    )
}

/// `node` is `None` for a standalone node, whose name tells the reader nothing.
fn show(node: Option<&str>, outcome: &Outcome, labels: &Labels, is_shortened: bool) -> Html {
    let detail = outcome.detail.as_deref().map(|it| labels.advise(it));
    let is_status_named = matches!(outcome.result, CheckResult::Failed(Reason::Status(_)));
    let status = outcome.http_status.filter(|_| !is_status_named);
    html! {
        section.trial role="status" aria-label="Test result" {
            p.result {
                "Test " (verdict(outcome.result, detail.as_deref()))
                @if let Some(status) = status { " · HTTP " (status) }
                @if let Some(address) = outcome.address { " · " (address) }
            }
            (chart::phases(&outcome.phases))
            p.quiet {
                "Checked once" @if let Some(node) = node { " from node " (node) }
                @if is_shortened { ", with the timeout limited to 30 s" }
                ". Nothing has been saved."
            }
        }
    }
}
