//! Pauses and resumes targets from any source, on all nodes.

use std::collections::BTreeSet;
use std::sync::Arc;

use agent::handle::{NodeHandle, NodeRequest};
use api::{PauseRequest, PauseResult};
use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::StatusCode;
use base::{Duration, Version, Wall};
use config_reader::text::rfc3339;
use health::{Answer, Pause, Pauses, Row, Selector, View};
use serde_json::json;

use super::changes::record;
use super::extract::read_json;
use super::{App, Authorized, JsonResult, NoQuery, Problem, labels, strings, time, token};

const TEXT_MAX: usize = 4 << 10;
/// The most targets that a response names, and whose new state it waits for.
const LISTED_MAX: usize = 100;
/// How long a response waits for the owners to write the new states.
const STATE_WAIT: Duration = Duration::from_secs(1);

fn selectors(view: &View, request: &PauseRequest) -> Result<Vec<Selector>, Problem> {
    let labels = request.labels.iter();
    let labels = labels.map(|(key, value)| (key.as_str().into(), value.as_str().into()));
    let names = request.targets.iter();
    let selectors = match (request.targets.is_empty(), request.labels.is_empty()) {
        (true, false) => vec![Selector::Labels(labels.collect())],
        (false, true) => Vec::from_iter(names.map(|it| Selector::Name(view.name_of(it).into()))),
        _ => return Err(Problem::bad_request("specify either 'targets' or 'labels'")),
    };
    for name in &request.targets {
        health::check_name(name).map_err(|why| Problem::bad_request(why.to_string()))?;
    }
    if !selectors.iter().all(Selector::is_valid) {
        return Err(Problem::bad_request(
            "'labels' is too long (limit: about 1,000 bytes in all)",
        ));
    }
    Ok(selectors)
}

/// `GET /v1/pauses`.
pub(super) async fn list(State(app): App, _: NoQuery) -> JsonResult<api::Pauses> {
    let view = app.handle.view.load();
    let items = view
        .pauses()
        .iter()
        .map(|(of, pause)| describe_pause(&view, of, pause));
    Ok(Json(api::Pauses {
        items: items.collect(),
    }))
}

/// `POST /v1/pauses`.
pub(super) async fn post(
    State(app): App,
    caller: Authorized,
    _: NoQuery,
    body: Body,
) -> JsonResult<PauseResult> {
    let posted: PauseRequest = read_json(body, "request").await?;
    let duration = posted.duration.as_deref().map(duration).transpose()?;
    let by = &caller.author(&app.handle, posted.by.as_deref().unwrap_or_default());
    let comment = posted.comment.as_deref().unwrap_or_default();
    let selectors = selectors(&app.handle.view.load(), &posted)?;
    let result = pause(&app.handle, selectors, duration, by, comment).await?;
    Ok(Json(result))
}

/// `POST /v1/resume`.
pub(super) async fn end(
    State(app): App,
    caller: Authorized,
    _: NoQuery,
    body: Body,
) -> JsonResult<PauseResult> {
    let posted: PauseRequest = read_json(body, "request").await?;
    if posted.duration.is_some() || posted.by.is_some() || posted.comment.is_some() {
        return Err(Problem::bad_request(
            "only 'targets' and 'labels' apply to resuming",
        ));
    }
    let selectors = selectors(&app.handle.view.load(), &posted)?;
    Ok(Json(
        resume(&app.handle, selectors, &caller.author(&app.handle, "")).await?,
    ))
}

/// Parses the duration of a pause, such as `2h`.
pub(crate) fn duration(text: &str) -> Result<Duration, Problem> {
    const YEAR: Duration = Duration::from_hours(366 * 24);
    let duration = config_reader::quantity::millis(text).map(Duration::from_millis);
    let valid = duration.filter(|it| (Duration::from_secs(1)..=YEAR).contains(it));
    valid.ok_or_else(|| {
        Problem::bad_request(format!(
            "the duration must be from 1s to 366d, such as 30m or 2h, not '{text}'"
        ))
    })
}

/// Pauses the selected targets, and returns the response of the API.
pub(crate) async fn pause(
    handle: &NodeHandle,
    selectors: Vec<Selector>,
    duration: Option<Duration>,
    by: &str,
    comment: &str,
) -> Result<PauseResult, Problem> {
    if by.len().max(comment.len()) > TEXT_MAX {
        return Err(Problem::bad_request(
            "the author or the comment is too long (limit: 4 KiB)",
        ));
    }
    let view = handle.view.load_full();
    if let Some(selector) = selectors.iter().find(|of| rows(&view, of).next().is_none()) {
        return Err(no_match(selector));
    }
    let since = handle.clock.wall();
    let until = duration.map(|it| Wall(since.0.saturating_add_unsigned(it.as_secs() * 1_000)));
    let pause = Box::new(Pause {
        since,
        until,
        node: Arc::clone(&handle.identity.name),
        by: by.into(),
        comment: comment.into(),
        except: BTreeSet::new(),
    });
    let request = |reply| NodeRequest::Pause(selectors.clone(), pause, reply);
    let answer = handle.call(request).await?;
    let Answer::Replaced(version) = answer.map_err(|why| Problem::conflict(why.join("; ")))? else {
        let (all, by_label) = (Pauses::MAX, Pauses::BY_LABEL_MAX);
        return Err(Problem::new(
            StatusCode::INSUFFICIENT_STORAGE,
            format!("too many pauses (limit: {all}, of which {by_label} by label); resume some"),
        ));
    };
    let (targets, until) = (describe(&selectors), until.map(rfc3339));
    tracing::info!(
        target: "roundsman_agent::web::api::pauses", event = "targets_paused",
        targets,
        until,
        by,
        comment,
        "targets paused"
    );
    let details = json!({ "until": until, "comment": Some(comment).filter(|it| !it.is_empty()) });
    record::pause(handle, (&selectors, describe_one), Some(details), by).await;
    let mut result = outcome(handle, &selectors, version).await;
    result.until = Some(until.map(api::Time::from));
    Ok(result)
}

/// Resumes the selected targets, and returns the response of the API.
pub(crate) async fn resume(
    handle: &NodeHandle,
    selectors: Vec<Selector>,
    by: &str,
) -> Result<PauseResult, Problem> {
    let view = handle.view.load_full();
    // A pause outlives its target, and can then still be removed.
    let is_known = |of: &Selector| {
        rows(&view, of).next().is_some() || view.pauses().iter().any(|(own, _)| own == of)
    };
    if let Some(selector) = selectors.iter().find(|of| !is_known(of)) {
        return Err(no_match(selector));
    }
    let request = |reply| NodeRequest::Resume(selectors.clone(), reply);
    let version = match handle.call(request).await? {
        Answer::Replaced(version) => version,
        Answer::Full => {
            return Err(Problem::conflict(format!(
                "too many targets were resumed from one pause by label (limit: {}); resume the \
                 label, and pause fewer targets",
                Pause::EXCEPTIONS_MAX
            )));
        }
        _ => {
            let cause = still_paused(&view, &selectors).next();
            let none = || format!("no pause applies to {}", describe(&selectors));
            return Err(Problem::conflict(cause.unwrap_or_else(none)));
        }
    };
    let targets = describe(&selectors);
    tracing::info!(target: "roundsman_agent::web::api::pauses", event = "targets_resumed", targets, by, "targets resumed");
    record::pause(handle, (&selectors, describe_one), None, by).await;
    let mut result = outcome(handle, &selectors, version).await;
    let view = handle.view.load_full();
    result.still_paused = Some(still_paused(&view, &selectors).take(LISTED_MAX).collect());
    Ok(result)
}

/// Removes the pause of a deleted target, which a new target of that name would inherit.
pub(super) async fn forget(handle: &NodeHandle, name: &str) {
    let (view, selector) = (handle.view.load_full(), Selector::Name(name.into()));
    if view.get(name).is_none() && view.pauses().iter().any(|(of, _)| *of == selector) {
        // After an error the pause stays listed, and `resume` still removes it.
        let _ = handle
            .call(|reply| NodeRequest::Resume(vec![selector], reply))
            .await;
    }
}

/// Waits briefly until the selected targets show their new state, and counts them.
async fn outcome(handle: &NodeHandle, selectors: &[Selector], version: Version) -> PauseResult {
    let deadline = handle.clock.now() + STATE_WAIT;
    let view = handle.view.load_full();
    let sample = Vec::from_iter(selected(&view, selectors).take(LISTED_MAX).map(Row::name));
    let is_settled = |row: &Row| row.is_paused() == (row.state() == health::State::Paused);
    let is_shown = |name: &&str| handle.view.load().get(name).is_none_or(is_settled);
    while !sample.iter().all(is_shown) && handle.clock.now() < deadline {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    PauseResult {
        version: token::token(handle, version),
        targets: selected(&view, selectors).count(),
        ..PauseResult::default()
    }
}

fn rows<'a>(view: &'a View, selector: &'a Selector) -> impl Iterator<Item = &'a Row> {
    let (named, all) = match selector {
        Selector::Name(name) => (view.get(name), None),
        Selector::Labels(_) => (None, Some(view.rows(None))),
    };
    let labelled = all.into_iter().flatten();
    named
        .into_iter()
        .chain(labelled.filter(|row| selector.selects(row)))
}

fn selected<'a>(view: &'a View, selectors: &'a [Selector]) -> impl Iterator<Item = &'a Row> {
    selectors.iter().flat_map(|selector| rows(view, selector))
}

fn still_paused<'a>(view: &'a View, selectors: &'a [Selector]) -> impl Iterator<Item = String> {
    let paused = selected(view, selectors).filter(|row| row.is_paused());
    paused.map(|row| format!("'{}' is paused {}", row.title(), cause(view, row)))
}

fn no_match(selector: &Selector) -> Problem {
    match selector {
        Selector::Name(name) => Problem::no_target(name),
        Selector::Labels(_) => Problem::not_found(format!(
            "no target has {}",
            describe(std::slice::from_ref(selector))
        )),
    }
}

fn describe_one(selector: &Selector) -> String {
    describe(std::slice::from_ref(selector))
}

fn describe(selectors: &[Selector]) -> String {
    let each = selectors.iter().map(|selector| match selector {
        Selector::Name(name) => format!("'{name}'"),
        Selector::Labels(labels) => {
            let pairs = Vec::from_iter(labels.iter().map(|(key, value)| format!("{key}={value}")));
            format!("the labels {}", pairs.join(" "))
        }
    });
    Vec::from_iter(each).join(", ")
}

/// Of the pauses that apply to a target, the one that ends last.
fn longest<'a>(view: &'a View, row: &'a Row) -> Option<(&'a Selector, &'a Arc<Pause>)> {
    let pauses = view.pauses().of(row);
    pauses.max_by_key(|(_, pause)| (pause.until.is_none(), pause.until))
}

/// Completes a sentence that ends with "paused".
pub(crate) fn cause(view: &View, row: &Row) -> String {
    let Some((selector, pause)) = longest(view, row).filter(|_| !row.definition().paused) else {
        return "in the target's configuration".to_owned();
    };
    let by = Some(&*pause.by).filter(|by| !by.is_empty());
    let mut text = format!("by {}", by.unwrap_or("an operator"));
    if let Selector::Labels(_) = selector {
        text += &format!(" through {}", describe(std::slice::from_ref(selector)));
    }
    if let Some(until) = pause.until {
        text += &format!(" until {}", rfc3339(until));
    }
    if !pause.comment.is_empty() {
        text += &format!(": {}", pause.comment);
    }
    text
}

/// The `pause` field of a target.
pub(super) fn of_target(view: &View, row: &Row) -> Option<api::Pause> {
    longest(view, row).map(|(selector, pause)| describe_pause(view, selector, pause))
}

fn describe_pause(view: &View, selector: &Selector, pause: &Pause) -> api::Pause {
    let (target, labels) = match selector {
        Selector::Name(name) => (Some(name.to_string()), None),
        Selector::Labels(pairs) => (None, Some(labels(&Vec::from_iter(pairs.clone())))),
    };
    api::Pause {
        title: target
            .as_deref()
            .and_then(|name| super::titles::field(view, name)),
        target,
        labels,
        except: strings(&pause.except),
        since: time(pause.since),
        until: pause.until.map(time),
        by: pause.by.to_string(),
        comment: pause.comment.to_string(),
    }
}
