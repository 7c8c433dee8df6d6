//! Makes a form take effect once, however often it is submitted.
//!
//! Each page gives its forms a random ID. Requests with the same ID, path and body are duplicates, and get
//! the response of the first. [`Submission`] covers those that reach another node. Start reading at [`run`].

use axum::body::{Body, Bytes, to_bytes};
use axum::extract::Request;
use axum::http::{StatusCode, Uri, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use service::items::submission::Submission;
use tokio::sync::watch;
use url::form_urlencoded;

use crate::loading;
use crate::problem::Problem;
use crate::state::submissions::{Effect, Reply, Turn};
use crate::ui::password::{self, OLD_PASSWORD, PASSWORD};
use crate::ui::{Form, Viewer};

/// The length of the longest path that the record of a submission keeps.
const PATH_MAX: usize = 2_048;

/// Whether the size of a form's body has been checked.
#[derive(Clone, Copy, Debug)]
pub(super) enum BodySize {
    /// The body is in memory. It may exceed the limit for forms, because the node may have expanded
    /// it.
    Checked,
    /// The body has yet to be read from the client.
    Unchecked,
}

/// Handles a form that has been authorized.
pub(super) async fn run(viewer: Viewer, size: BodySize, request: Request, next: Next) -> Response {
    let (parts, body) = request.into_parts();
    let body = match read_body(body, size).await {
        Ok(body) => body,
        Err(problem) => return problem.into_response(),
    };

    let submission = identify(viewer.author(), &parts.uri, &body);
    let turn = if has_id(&body) {
        viewer.app.submissions.begin(submission)
    } else {
        None
    };
    let request = Request::from_parts(parts, Body::from(body));

    match turn {
        // The form has no ID, or too many are running, so it gets no protection.
        None => loading::gate(&viewer, request, next).await,
        Some(Turn::Duplicate(outcome)) => wait_for_reply(outcome).await,
        Some(Turn::First(sender)) => {
            let outcome = sender.subscribe();
            // The handler runs in its own task, because the second click of a double-click cancels
            // the first request, and hyper would then drop it.
            tokio::spawn(async move {
                let (reply, effect) = handle_first(&viewer, submission, request, next).await;
                viewer.app.submissions.end(submission, &reply, effect);
                sender.send_replace(Some(reply));
            });
            wait_for_reply(outcome).await
        }
    }
}

/// The response to the same form with a password, if this node is handling it or has just done so.
///
/// A change of password ends the session that has submitted it, so the second click of a double-click is no
/// longer authorized. It proves itself by repeating the form token, the form's ID and the new password.
pub(super) async fn earlier_reply(viewer: &Viewer, uri: &Uri, body: &[u8]) -> Option<Response> {
    if !has_password(uri, body) {
        return None;
    }

    let submission = identify(viewer.author(), uri, body);
    let outcome = viewer.app.submissions.find(submission)?;
    Some(wait_for_reply(outcome).await)
}

fn has_password(uri: &Uri, body: &[u8]) -> bool {
    let mut fields = form_urlencoded::parse(body);
    password::is_posted_to(uri.path()) && fields.any(|(name, _)| name == PASSWORD)
}

/// Identifies a form. A person's passwords are set apart, so that no stored ID is derived from them.
fn identify(author: &str, uri: &Uri, body: &[u8]) -> Submission {
    let path = uri.path_and_query().map_or("/", |path| path.as_str());
    if !has_password(uri, body) {
        return Submission::of(author, path, body);
    }

    let mut other_fields = form_urlencoded::Serializer::new(String::new());
    let mut passwords = form_urlencoded::Serializer::new(String::new());
    for (name, value) in form_urlencoded::parse(body) {
        if name == PASSWORD || name == OLD_PASSWORD {
            passwords.append_pair(&name, &value);
        } else {
            other_fields.append_pair(&name, &value);
        }
    }

    // The author is left out, because a duplicate has none once the password has ended its session.
    Submission::of("", path, other_fields.finish().as_bytes()).with_password(&passwords.finish())
}

async fn read_body(body: Body, size: BodySize) -> Result<Bytes, Problem> {
    match size {
        BodySize::Checked => Ok(to_bytes(body, usize::MAX).await.unwrap_or_default()),
        BodySize::Unchecked => Ok(Form::read_body(body).await?.into()),
    }
}

fn has_id(body: &[u8]) -> bool {
    form_urlencoded::parse(body).any(|(name, value)| name == Form::ID && !value.is_empty())
}

/// Waits until the first request of a submission has been handled, and returns a copy of its
/// response.
async fn wait_for_reply(mut outcome: watch::Receiver<Option<Reply>>) -> Response {
    let sent = outcome.wait_for(Option::is_some).await;
    match sent.ok().and_then(|reply| Option::clone(&reply)) {
        Some(reply) => reply.into_response(),
        None => StatusCode::SERVICE_UNAVAILABLE.into_response(),
    }
}

/// Handles a submission that is new to this process, unless the cluster has a record of it.
async fn handle_first(
    viewer: &Viewer,
    submission: Submission,
    request: Request,
    next: Next,
) -> (Reply, Effect) {
    let node = &viewer.app.handle;
    if let Some(path) = submission.recorded(node).await {
        let response = already_submitted(viewer, &path);
        return (Reply::read(response).await, Effect::Repeatable);
    }

    // Only a caller with a token may write claims and records to the store.
    let has_token = viewer.caller.token.is_some();
    let needs_claim = has_token && node.view().cluster_view().is_some();

    let task_viewer = viewer.clone();
    let handler = async move {
        let viewer = &task_viewer;
        let claim = async {
            if needs_claim {
                submission.claim(&viewer.app.handle, viewer.author()).await;
            }
        };
        let ((), response) = tokio::join!(claim, loading::gate(viewer, request, next));
        response
    };

    // The handler gets another task, so that a panic does not leave the submission running forever.
    let joined = tokio::spawn(submission.scope(handler)).await;
    let response = joined.unwrap_or_else(|_| StatusCode::INTERNAL_SERVER_ERROR.into_response());
    let effect = effect_of(&response);
    let reply = Reply::read(response).await;

    if effect == Effect::Done && has_token {
        let path = path_to_record(&reply, &node.prefix());
        submission.record(node, path, viewer.author()).await;
    }
    if needs_claim {
        submission.release(node);
    }
    (reply, effect)
}

/// Returns the response to a recorded submission that led to `path`, which is empty if it led to
/// none.
fn already_submitted(viewer: &Viewer, path: &str) -> Response {
    if !path.is_empty() {
        return viewer.redirect(path);
    }
    let title = "This form was already submitted";
    let text = "It has taken effect, and its result is shown only once. To repeat it, open the form again.";
    viewer.message(StatusCode::CONFLICT, title, text)
}

/// Returns the path that `reply` redirects to, without the UI's `prefix`. It is empty for a page.
fn path_to_record<'a>(reply: &'a Reply, prefix: &str) -> &'a str {
    let location = reply.location().unwrap_or_default();
    let path = location.strip_prefix(prefix).unwrap_or_default();
    if path.len() > PATH_MAX { "/" } else { path }
}

/// Returns the effect that the handler has declared, or else infers it from the response.
fn effect_of(response: &Response) -> Effect {
    let status = response.status();
    if !status.is_success() && !status.is_redirection() {
        return Effect::Repeatable;
    }
    if let Some(declared) = response.extensions().get() {
        return *declared;
    }

    if status.is_success() {
        Effect::Repeatable
    } else if response.headers().contains_key(header::SET_COOKIE) {
        Effect::Switched
    } else {
        Effect::Done
    }
}
