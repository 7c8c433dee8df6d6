//! Makes a form take effect once, however often it is submitted.
//!
//! Each page gives its forms a random ID. Requests with the same ID, path and body are duplicates, and get
//! the response of the first. `api/submission.rs` covers those that reach another node. Start reading at [`run`].

use std::collections::{HashMap, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};

use axum::body::{Body, Bytes, to_bytes};
use axum::extract::Request;
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use base::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use url::form_urlencoded;

use crate::api::submission::Submission;
use crate::loading;
use crate::ui::{Form, Viewer};

/// Further submissions are handled without protection, so that they end with their connections.
const RUNNING_MAX: usize = 256;
const KEPT_MAX: usize = 1_024;
const KEPT_BYTES_MAX: usize = 8 << 20;
const REDIRECT_KEPT: Duration = Duration::from_hours(24);
/// A page may hold a secret.
const PAGE_KEPT: Duration = Duration::from_mins(1);
/// The API or another node may switch back, which this one does not notice.
const SWITCH_KEPT: Duration = Duration::from_secs(10);
/// Covers a double-click. A later test must show the present state of the service.
const TEST_KEPT: Duration = Duration::from_secs(10);
const PATH_MAX: usize = 2_048;

/// The submissions that this node is handling, and its responses to those that took effect.
#[derive(Debug, Default)]
pub(crate) struct Submissions(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    running: HashMap<Submission, watch::Receiver<Option<Reply>>>,
    /// Oldest first.
    kept: VecDeque<Kept>,
}

#[derive(Debug)]
struct Kept {
    submission: Submission,
    reply: Reply,
    effect: Effect,
    until: Instant,
}

type Reply = (StatusCode, HeaderMap, Bytes);

/// What a submission has done, as far as its response tells.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Effect {
    /// It has failed, or does no harm if it is repeated.
    Repeatable,
    /// It has switched between states, as pausing and signing in do. After the next switch, it may be repeated.
    Switched,
    /// It has sent a test notification.
    Tested,
    Done,
}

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

enum Turn {
    First(watch::Sender<Option<Reply>>),
    Duplicate(watch::Receiver<Option<Reply>>),
}

impl Submissions {
    /// Returns `None` if too many submissions are running.
    fn begin(&self, submission: Submission) -> Option<Turn> {
        let (mut state, now) = (self.state(), Instant::now());
        state.kept.retain(|it| it.until > now);
        if let Some(kept) = state.kept.iter().find(|it| it.submission == submission) {
            return Some(Turn::Duplicate(watch::channel(Some(kept.reply.clone())).1));
        }
        if let Some(outcome) = state.running.get(&submission) {
            return Some(Turn::Duplicate(outcome.clone()));
        }
        (state.running.len() < RUNNING_MAX).then(|| {
            let (sender, outcome) = watch::channel(None);
            state.running.insert(submission, outcome);
            Turn::First(sender)
        })
    }

    fn end(&self, submission: Submission, reply: &Reply, effect: Effect) {
        let mut state = self.state();
        state.running.remove(&submission);
        let lifetime = match effect {
            Effect::Repeatable => return,
            Effect::Done if reply.0.is_redirection() => REDIRECT_KEPT,
            Effect::Done => PAGE_KEPT,
            Effect::Tested => TEST_KEPT,
            Effect::Switched => {
                state.kept.retain(|it| it.effect != Effect::Switched);
                SWITCH_KEPT
            }
        };
        state.kept.push_back(Kept {
            submission,
            reply: reply.clone(),
            effect,
            until: Instant::now() + lifetime,
        });
        let size = |Kept { reply, .. }: &Kept| {
            reply.1.values().map(|it| it.len()).sum::<usize>() + reply.2.len()
        };
        while state.kept.len() > KEPT_MAX
            || state.kept.iter().map(size).sum::<usize>() > KEPT_BYTES_MAX
        {
            state.kept.pop_front();
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
