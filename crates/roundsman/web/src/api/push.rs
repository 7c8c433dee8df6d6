//! Receives the heartbeats of `push` targets.
//!
//! Every authorized request counts, whatever its query and body. `GET` is accepted because `curl`
//! sends it by default. Start reading at [`push`].

mod excerpt;
mod fields;
pub(super) mod kuma;
mod report;

use agent::handle::{NodeHandle, RequestError};
use api::HeartbeatAccepted;
use axum::Json;
use axum::body::{Body, BodyDataStream};
use axum::extract::{RawQuery, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse as _, Response};
use base::{Duration, hash64};
use config::Role;
use config_reader::expand::expand;
use config_reader::secret;
use health::{Answer, Heartbeat, RunId, SecretSource, Signal, Source};
use percent_encoding::percent_decode_str;
use service::Parameters;
use service::access::constant_time_eq;
use service::access::tokens::Tokens;
use tokio::time::{Instant, timeout_at};
use tokio_stream::StreamExt as _;

use crate::caller::{Caller, bearer_token, is_cross_site};
use crate::extract::{App, Query, TargetName};
use crate::problem::Problem;
use report::Report;

/// How long an unfinished body delays a success, which has a deadline to meet.
const SUCCESS_WAIT: Duration = Duration::from_millis(500);
/// How long an unfinished body delays a failure, whose notification should carry the last lines.
const FAILURE_WAIT: Duration = Duration::from_secs(5);
/// Reading ends after a pause this long, or after this time in all.
const IDLE_MAX: Duration = Duration::from_secs(10);
const BODY_MAX: Duration = Duration::from_secs(60);
/// The headers of Healthchecks. Any body is accepted, but runitor sends only as much as this limit.
const HEADERS: [(&str, &str); 2] = [
    ("ping-body-limit", "100000"),
    ("access-control-allow-origin", "*"),
];
const CUT_OFF: &str = "the body was cut off or too slow; only its beginning was read";

/// `POST` and `GET /v1/push/{name}`. `server/suffixes.rs` has moved the rest of the path to the query.
pub(super) async fn push(
    State(app): App,
    TargetName(name): TargetName,
    query: Query,
    RawQuery(raw): RawQuery,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let handle = &*app.handle;
    let (token, source) = expected(handle, &name, &headers)?;
    let mut given = query.get("token").or_else(|| bearer_token(&headers));
    let decoded = given.map(|it| percent_decode_str(it).decode_utf8_lossy());
    let is_healthchecks = query.keys().any(|it| it == "suffix");
    match token {
        Some(token) if authorize(handle, (&token, source), given, &headers).is_err() => {
            // runitor encodes the path a second time.
            given = decoded.as_deref();
            authorize(handle, (&token, source), given, &headers)?;
        }
        // A misspelled suffix is read as part of the token, and must not count as a success.
        None if is_healthchecks && query.all("token").any(|it| it.contains('/')) => {
            return Err(invalid_suffix());
        }
        Some(_) | None => {}
    }

    let report = Report::new(given);
    let warnings = match query.get("suffix") {
        Some("start" | "log") => progress(handle, &name, &query, body, report).await?,
        _ => {
            finish(
                handle,
                &name,
                &with_result(&raw.unwrap_or_default())?,
                body,
                report,
            )
            .await?
        }
    };

    if is_healthchecks {
        let text = warnings
            .iter()
            .fold("OK".to_owned(), |text, it| text + "\n" + it);
        return Ok((HEADERS, text).into_response());
    }
    let status = "heard".into();
    Ok((HEADERS, Json(HeartbeatAccepted { status, warnings })).into_response())
}

/// The query with the result that its suffix stands for.
fn with_result(raw: &str) -> Result<Parameters, Problem> {
    let query = Parameters::read(raw);
    match query.get("suffix") {
        None => Ok(query),
        Some("fail") => Ok(Parameters::read(&format!("{raw}&status=down"))),
        Some(exit) if exit.parse::<u8>().is_ok() => {
            Ok(Parameters::read(&format!("{raw}&exit={exit}")))
        }
        Some(_) => Err(invalid_suffix()),
    }
}

fn invalid_suffix() -> Problem {
    Problem::bad_request(
        "invalid suffix; use /start, /fail, /log or an exit status from /0 to /255",
    )
}

fn run_id(query: &Parameters) -> RunId {
    query
        .get("rid")
        .map(|it| hash64(it.to_ascii_lowercase().as_bytes()))
}

/// Submits a start or a log message, and returns the warnings.
async fn progress(
    handle: &NodeHandle,
    name: &str,
    query: &Parameters,
    body: Body,
    mut report: Report,
) -> Result<Vec<String>, Problem> {
    // A start does not wait for its body, or it could follow its own finish.
    if query.get("suffix") == Some("start") {
        submit(handle, name, Signal::Start(run_id(query))).await?;
    }

    let mut body = body.into_data_stream();
    let ended = tokio::time::timeout(BODY_MAX, read(&mut body, &mut report)).await;
    let message = report.message(query);
    if !message.is_empty() {
        submit(handle, name, Signal::Log(message.into())).await?;
    }

    let is_used = |key: &str| matches!(key, "suffix" | "token" | "msg" | "rid" | "create");
    let unused = query.keys().find(|key| !is_used(key));
    let unused = unused.map(|key| format!("'{key}' has no effect on /start and /log; remove it"));
    Ok(unused
        .into_iter()
        .chain((ended != Ok(true)).then(|| CUT_OFF.to_owned()))
        .collect())
}

/// Submits the result of a run, and returns the warnings.
async fn finish(
    handle: &NodeHandle,
    name: &str,
    query: &Parameters,
    body: Body,
    mut report: Report,
) -> Result<Vec<String>, Problem> {
    let mut is_submitted = false;
    let mut signal = |heartbeat| {
        if std::mem::replace(&mut is_submitted, true) {
            Signal::Amend(heartbeat, run_id(query))
        } else {
            Signal::Finish(heartbeat, run_id(query))
        }
    };
    let is_complete = receive(handle, name, query, body, &mut report, &mut signal).await;
    let (heartbeat, mut warnings) = report.heartbeat(query);
    warnings.extend((!is_complete).then(|| CUT_OFF.to_owned()));
    submit(handle, name, signal(heartbeat)).await?;
    Ok(warnings)
}

async fn submit(handle: &NodeHandle, name: &str, signal: Signal) -> Result<(), Problem> {
    match handle.heartbeat(name, signal).await {
        Ok(Answer::NotFound) => Err(Problem::no_target(name)),
        Ok(_) => Ok(()),
        Err(RequestError::Disk) => {
            let detail = "the heartbeat was accepted, but the store file cannot be written (disk full?), so a restart may lose it";
            Err(Problem::new(StatusCode::SERVICE_UNAVAILABLE, detail).with("retry-after", "1"))
        }
        Err(why) => Err(why.into()),
    }
}

/// Reads a body, and returns whether it was complete. If it is slow, the result so far is
/// submitted in the meantime.
async fn receive(
    handle: &NodeHandle,
    name: &str,
    query: &Parameters,
    body: Body,
    report: &mut Report,
    mut signal: impl FnMut(Heartbeat) -> Signal,
) -> bool {
    let mut body = body.into_data_stream();
    let began = Instant::now();
    for (wait, is_well) in [(SUCCESS_WAIT, true), (FAILURE_WAIT, false)] {
        if let Ok(is_complete) = timeout_at(began + wait, read(&mut body, report)).await {
            return is_complete;
        }

        let (heartbeat, _) = report.heartbeat(query);
        // The rest of the body may still report a failure, so this must not end an outage.
        let is_down = handle.view().get(name).is_some_and(|row| row.is_outage());
        if heartbeat.is_well == is_well && !is_down {
            drop(handle.heartbeat(name, signal(heartbeat)));
        }
    }

    let ended = timeout_at(began + BODY_MAX, read(&mut body, report)).await;
    ended == Ok(true)
}

async fn read(body: &mut BodyDataStream, report: &mut Report) -> bool {
    loop {
        match tokio::time::timeout(IDLE_MAX, body.next()).await {
            Ok(Some(Ok(bytes))) => report.extend(&bytes),
            Ok(None) => return true,
            Ok(Some(Err(_))) | Err(_) => return false,
        }
    }
}

/// The token that a heartbeat must carry, if any, and the source of the target's definition.
fn expected(
    handle: &NodeHandle,
    name: &str,
    headers: &HeaderMap,
) -> Result<(Option<SecretSource>, Source), Problem> {
    let is_reader = || {
        // A browser adds cached Basic credentials to the requests of other sites too.
        let is_forged =
            handle.are_reads_closed() && is_cross_site(handle.url().as_deref(), headers);
        !is_forged && Caller::of(&Tokens::of(handle), headers).may(Role::Read)
    };

    let view = handle.view();
    let row = view.get(name);
    let definition = row.map(|row| row.definition());
    let push = match definition
        .as_deref()
        .map(|it| it.probe.push().ok_or(&it.probe))
    {
        Some(Ok(push)) => push,
        // Do not reveal which targets exist to clients without read access.
        _ if !is_reader() => return Err(unauthorized()),
        None => return Err(Problem::no_target(name)),
        Some(Err(probe)) => {
            let kind = probes::kind_of(probe.tag());
            let detail = format!(
                "'{name}' is checked by a '{kind}' probe; only 'push' targets accept \
                     heartbeats"
            );
            return Err(Problem::conflict(detail));
        }
    };

    let source = row.map_or(Source::Api, |row| row.source);
    match &push.token {
        Some(token) => Ok((Some(token.clone()), source)),
        None if is_reader() => Ok((None, source)),
        None => Err(unauthorized()),
    }
}

fn authorize(
    handle: &NodeHandle,
    (token, source): (&SecretSource, Source),
    given: Option<&str>,
    headers: &HeaderMap,
) -> Result<(), Problem> {
    if Caller::of(&Tokens::of(handle), headers).may(Role::Admin) {
        return Ok(());
    }
    let expected = resolve(token, source).map_err(|why| {
        Problem::new(
            StatusCode::SERVICE_UNAVAILABLE,
            format!("this node cannot resolve the target's token: {why}"),
        )
    })?;
    let given = given.unwrap_or_default();
    if constant_time_eq(given.as_bytes(), expected.expose().as_bytes()) {
        Ok(())
    } else {
        Err(unauthorized())
    }
}

fn resolve(token: &SecretSource, source: Source) -> Result<secret::Secret, String> {
    let token = match (source, token) {
        (Source::File, token) => {
            secret::resolve(token, &|name| std::env::var(name).ok()).map_err(|why| why.to_string())
        }
        // API clients must not read this node's environment or files.
        (Source::Api, SecretSource::Text(text)) => expand(text, &|_| None)
            .map(|text| secret::Secret::new(&text))
            .map_err(|why| why.to_string()),
        (Source::Api, SecretSource::File(_)) => {
            Err("targets created through the API cannot use a token file".to_owned())
        }
    }?;
    if token.expose() == config::export::UNSET {
        Err("it is the placeholder of an export; set its variable".to_owned())
    } else {
        Ok(token)
    }
}

/// The same for a wrong token, a target without one and an unknown name, so that it reveals no target.
fn unauthorized() -> Problem {
    Problem::new(
        StatusCode::UNAUTHORIZED,
        "a heartbeat needs the target's token, in the header 'Authorization: Bearer TOKEN', as '?token=TOKEN', or as '/token=TOKEN' between the name and a suffix; \
         check the name and the token, and if the target has no token, add one on its page or set 'push.token' in the config file",
    )
    .with("www-authenticate", "Bearer realm=\"roundsman\"")
}
