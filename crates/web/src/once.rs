//! Makes a form take effect once, however often it is submitted.
//!
//! Each page gives its forms a random ID. Requests with the same ID, path and body are duplicates, and get
//! the response of the first. `api/submission.rs` covers those that reach another node. Start reading at [`run`].

use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::{StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use service::items::submission::Submission;
use url::form_urlencoded;

use crate::loading;
use crate::state::submissions::{Effect, Reply, Turn};
use crate::ui::{Form, Viewer};

const PATH_MAX: usize = 2_048;

/// Handles a form that has been authorized. `is_checked` is whether its body has been read within a limit.
pub(super) async fn run(
    viewer: Viewer,
    is_checked: bool,
    request: Request,
    next: Next,
) -> Response {
    let (parts, body) = request.into_parts();
    let body = match is_checked {
        true => to_bytes(body, usize::MAX).await.unwrap_or_default(),
        false => match Form::read_body(body).await {
            Ok(text) => text.into(),
            Err(problem) => return problem.into_response(),
        },
    };
    let has_id = form_urlencoded::parse(&body).any(|it| it.0 == Form::ID && !it.1.is_empty());
    let path = parts.uri.path_and_query().map_or("/", |it| it.as_str());
    let submission = Submission::of(viewer.author(), path, &body);
    let is_test = viewer.path.starts_with("/notifications/")
        && (viewer.path.ends_with("/test")
            || form_urlencoded::parse(&body).any(|it| it.0 == "action" && it.1 == "test"));
    let request = Request::from_parts(parts, Body::from(body));
    let turn = has_id.then(|| viewer.app.submissions.begin(submission));
    let mut outcome = match turn.flatten() {
        None => return loading::gate(&viewer, request, next).await,
        Some(Turn::Duplicate(outcome)) => outcome,
        Some(Turn::First(sender)) => {
            let outcome = sender.subscribe();
            // The second click of a double-click cancels the first request, and hyper would drop its handler.
            tokio::spawn(async move {
                let (reply, effect) = handle(&viewer, submission, is_test, request, next).await;
                viewer.app.submissions.end(submission, &reply, effect);
                sender.send_replace(Some(reply));
            });
            outcome
        }
    };
    let reply = outcome.wait_for(Option::is_some).await;
    match reply.ok().and_then(|it| Option::clone(&it)) {
        Some(reply) => response_of(reply),
        None => StatusCode::SERVICE_UNAVAILABLE.into_response(),
    }
}

async fn handle(
    viewer: &Viewer,
    submission: Submission,
    is_test: bool,
    request: Request,
    next: Next,
) -> (Reply, Effect) {
    let node = &viewer.app.handle;
    if let Some(next) = submission.recorded(node).await {
        let text = "It has taken effect, and its result is shown only once. To repeat it, open the form again.";
        let response = match &*next {
            "" => viewer.message(
                StatusCode::CONFLICT,
                "This form was already submitted",
                text,
            ),
            path => viewer.redirect(path),
        };
        return (reply_of(response).await, Effect::Repeatable);
    }
    let is_claimed = viewer.caller.token.is_some() && node.view.load().cluster_view().is_some();
    let own = viewer.clone();
    let handler = async move {
        let claim = async {
            if is_claimed {
                submission.claim(&own.app.handle, own.author()).await;
            }
        };
        tokio::join!(claim, loading::gate(&own, request, next)).1
    };
    // A task of its own, so that a panic does not leave the submission running forever.
    let response = tokio::spawn(submission.scope(handler)).await;
    let response = response.unwrap_or_else(|_| StatusCode::INTERNAL_SERVER_ERROR.into_response());
    let reply = reply_of(response).await;
    let effect = effect(&viewer.path, is_test, &reply);
    if effect == Effect::Done && viewer.caller.token.is_some() {
        let location = reply.1.get(header::LOCATION);
        let location = location.and_then(|it| it.to_str().ok()).unwrap_or_default();
        let next = location.strip_prefix(&node.prefix()).unwrap_or_default();
        let next = if next.len() > PATH_MAX { "/" } else { next };
        submission.record(node, next, viewer.author()).await;
    }
    if is_claimed {
        submission.release(node);
    }
    (reply, effect)
}

fn effect(path: &str, is_test: bool, (status, headers, body): &Reply) -> Effect {
    // A test, a preview and a request for confirmation all show a form again.
    let is_result = || {
        let page = String::from_utf8_lossy(body);
        let field = format!("name=\"{}\"", Form::ID);
        (page.split_once("<main")).is_some_and(|(_, main)| !main.contains(&field))
    };
    let has_succeeded = status.is_redirection() || status.is_success() && is_result();
    match path.rsplit('/').next().unwrap_or_default() {
        _ if is_test && (status.is_success() || status.is_redirection()) => Effect::Tested,
        _ if !has_succeeded => Effect::Repeatable,
        _ if headers.contains_key(header::SET_COOKIE) => Effect::Switched,
        "pause" | "resume" => Effect::Switched,
        _ => Effect::Done,
    }
}

async fn reply_of(response: Response) -> Reply {
    let (parts, body) = response.into_parts();
    let body = to_bytes(body, usize::MAX).await.unwrap_or_default();
    (parts.status, parts.headers, body)
}

fn response_of((status, headers, body): Reply) -> Response {
    (status, headers, Body::from(body)).into_response()
}
