//! Makes a form take effect once, however often it is submitted.
//!
//! Each page gives its forms a random ID. Requests with the same ID, path and body are duplicates, and get
//! the response of the first. [`Submission`] covers those that reach another node. Start reading at [`run`].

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
    let body = if is_checked {
        to_bytes(body, usize::MAX).await.unwrap_or_default()
    } else {
        match Form::read_body(body).await {
            Ok(text) => text.into(),
            Err(problem) => return problem.into_response(),
        }
    };

    let has_id = form_urlencoded::parse(&body).any(|it| it.0 == Form::ID && !it.1.is_empty());
    let path = parts.uri.path_and_query().map_or("/", |it| it.as_str());
    let submission = Submission::of(viewer.author(), path, &body);
    let request = Request::from_parts(parts, Body::from(body));

    let turn = has_id.then(|| viewer.app.submissions.begin(submission));
    let mut outcome = match turn.flatten() {
        None => return loading::gate(&viewer, request, next).await,
        Some(Turn::Duplicate(outcome)) => outcome,
        Some(Turn::First(sender)) => {
            let outcome = sender.subscribe();
            // The second click of a double-click cancels the first request, and hyper would drop its handler.
            tokio::spawn(async move {
                let (reply, effect) = handle(&viewer, submission, request, next).await;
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

    let is_claimed = viewer.caller.token.is_some() && node.view().cluster_view().is_some();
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

    let effect = effect(&response);
    let reply = reply_of(response).await;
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

fn effect(response: &Response) -> Effect {
    let status = response.status();
    match response.extensions().get() {
        _ if !status.is_success() && !status.is_redirection() => Effect::Repeatable,
        Some(effect) => *effect,
        None if status.is_success() => Effect::Repeatable,
        None if response.headers().contains_key(header::SET_COOKIE) => Effect::Switched,
        None => Effect::Done,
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
