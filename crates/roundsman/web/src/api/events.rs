//! `GET /v1/events`: state changes as server-sent events.
//!
//! Each stream is a task that reads the event log from its own position. A slow client delays no
//! other, and receives a `gap` event if it falls behind the log.

use std::convert::Infallible;
use std::sync::Arc;

use agent::handle::NodeHandle;
use agent::handle::events::parse_id;
use api::{EventGap, EventTransition};
use axum::Extension;
use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use base::{Duration, Version};
use health::{Audience, Event};
use serde_json::json;
use service::format::labels;
use service::published::readable::Labels;
use service::targets::detail::Change;
use service::targets::failure::with_sole_voter;
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;

use crate::caller::Caller;
use crate::extract::{App, Query};
use crate::problem::Problem;

const HEARTBEAT: Duration = Duration::from_secs(15);
/// How many events wait for a slow reader before its task waits too.
const AHEAD: usize = 16;

/// `GET /v1/events`.
pub(super) async fn stream(
    State(app): App,
    Extension(caller): Extension<Caller>,
    query: Query,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    query.allow(&["after", "follow"], &[])?;
    let follows = query.flag("follow", true)?;
    let last = headers
        .get("last-event-id")
        .map(|id| id.to_str().unwrap_or("?"));
    // A browser that reconnects keeps the address and adds the header: the header is newer.
    let after = last
        .or(query.get("after"))
        .map(|id| parse_id(id).ok_or_else(|| no_id(id)));
    let after = after.transpose()?;

    let permit = Arc::clone(&app.streams).try_acquire_owned();
    let permit = permit.map_err(|_| {
        Problem::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "too many event streams are open; close some or try again",
        )
    })?;

    let (sender, receiver) = mpsc::channel(AHEAD);
    let handle = Arc::clone(&app.handle);
    // Read the position before responding, so that the client misses nothing after the headers.
    let is_new = after.is_none() && follows;
    let position = after.or_else(|| is_new.then(|| handle.events().newest()));
    tokio::spawn(async move {
        // An error only means that the client has disconnected.
        let _gone = send(&handle, &caller, (position, is_new), follows, &sender).await;
        drop(permit);
    });

    let chunks = ReceiverStream::new(receiver).map(Ok::<_, Infallible>);
    // nginx buffers a response unless this header forbids it.
    let headers = [
        ("content-type", "text/event-stream"),
        ("x-accel-buffering", "no"),
    ];
    Ok((headers, Body::from_stream(chunks)).into_response())
}

/// Echoes only the start of an invalid id.
fn no_id(text: &str) -> Problem {
    let shown = &text[..text.floor_char_boundary(40)];
    let dots = if shown.len() < text.len() { "..." } else { "" };
    Problem::bad_request(format!(
        "'{shown}{dots}' is not an event id (expected ORIGIN-NUMBER)"
    ))
}

type Sent = Result<(), mpsc::error::SendError<Bytes>>;

async fn send(
    handle: &NodeHandle,
    caller: &Caller,
    (mut position, is_new): (Option<Version>, bool),
    follows: bool,
    reader: &mpsc::Sender<Bytes>,
) -> Sent {
    let mut changed = handle.events().watch();
    let mut stopping = handle.watch_stopping();
    // Send the position now, so that a client without events can resume after a restart.
    let id = position.filter(|_| is_new).map(|id| format!("id: {id}\n"));
    let head = format!("retry: 2000\n{}\n", id.unwrap_or_default());
    reader.send(head.into()).await?;

    loop {
        if caller.is_revoked(handle) {
            return Ok(());
        }
        changed.mark_unchanged();
        position = catch_up(handle, caller.audience(), position, reader).await?;
        if !follows || *stopping.borrow_and_update() {
            return Ok(());
        }
        tokio::select! {
            alive = changed.changed() => if alive.is_err() { return Ok(()) },
            alive = stopping.changed() => if alive.is_err() { return Ok(()) },
            () = reader.closed() => return Ok(()),
            () = tokio::time::sleep(HEARTBEAT) => {
                reader.send(Bytes::from_static(b": still here\n\n")).await?;
            }
        }
    }
}

async fn catch_up(
    handle: &NodeHandle,
    audience: Audience,
    position: Option<Version>,
    reader: &mpsc::Sender<Bytes>,
) -> Result<Option<Version>, mpsc::error::SendError<Bytes>> {
    let batch = handle.events().after(position);
    if batch.gap {
        let after = position.map(|id| id.to_string());
        let body = json!(EventGap {
            after,
            kept: batch.events.len()
        });
        // If events follow, their ids advance the client's position.
        let is_last = batch.events.is_empty();
        let id = is_last.then(|| format!("id: {}\n", batch.newest));
        let id = id.unwrap_or_default();
        let gap = format!("{id}event: gap\ndata: {body}\n\n");
        reader.send(gap.into()).await?;
    }

    for event in &batch.events {
        let id = Version {
            origin: batch.origin,
            seq: event.transition.seq,
        };
        reader.send(transition(handle, id, event, audience)).await?;
    }
    Ok(Some(batch.newest))
}

fn transition(handle: &NodeHandle, id: Version, event: &Event, audience: Audience) -> Bytes {
    let view = handle.view();
    let definition = view.get(&event.target).map(|row| row.definition());
    let definition = definition.as_deref();
    let change = Change {
        transition: event.transition,
        detail: event.detail.clone(),
    };
    let mut transition = change.describe(audience);
    transition.error = with_sole_voter(transition.error, event.seen_only_by.as_deref());
    let body = json!(EventTransition {
        target: event.target.to_string(),
        title: definition.and_then(|it| it.title.as_deref().map(String::from)),
        transition,
        group: definition.and_then(|it| it.group.as_deref().map(String::from)),
        labels: definition
            .map(|it| labels(&Labels::of(handle, audience).apply(it).labels))
            .unwrap_or_default(),
    });
    format!("id: {id}\nevent: transition\ndata: {body}\n\n").into()
}
