//! The forms that this node is handling, and its responses to those that took effect.

use std::collections::{HashMap, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};

use axum::body::{Body, Bytes, to_bytes};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use base::Duration;
use service::items::submission::Submission;
use tokio::sync::watch;
use tokio::time::Instant;

/// Further submissions are handled without protection, so that they end with their connections.
const RUNNING_MAX: usize = 256;
const KEPT_MAX: usize = 1_024;
const KEPT_BYTES_MAX: usize = 8 << 20;
const REDIRECT_KEPT: Duration = Duration::from_hours(24);
/// A page may hold a secret.
const PAGE_KEPT: Duration = Duration::from_mins(1);
/// How long a repeated pause or resume is ignored. It is short, because the API or another node may
/// have reversed it.
const SWITCH_KEPT: Duration = Duration::from_secs(10);
/// Covers a double-click. A later test must show the present state of the service.
const TEST_KEPT: Duration = Duration::from_secs(10);

/// The submissions that this node is handling, and its responses to those that took effect.
#[derive(Debug, Default)]
pub(crate) struct Submissions(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    running: HashMap<Submission, watch::Receiver<Option<Reply>>>,
    /// Oldest first.
    kept: VecDeque<Kept>,
}

impl State {
    fn find(&mut self, submission: Submission) -> Option<watch::Receiver<Option<Reply>>> {
        let now = Instant::now();
        self.kept.retain(|kept| kept.until > now);

        match self.kept.iter().find(|kept| kept.submission == submission) {
            Some(kept) => Some(watch::channel(Some(kept.reply.clone())).1),
            None => self.running.get(&submission).cloned(),
        }
    }
}

#[derive(Debug)]
struct Kept {
    submission: Submission,
    reply: Reply,
    effect: Effect,
    until: Instant,
}

/// A response whose body is in memory, so that each duplicate can get a copy.
#[derive(Clone, Debug)]
pub(crate) struct Reply {
    status: StatusCode,
    headers: HeaderMap,
    body: Bytes,
}

impl Reply {
    pub(crate) async fn read(response: Response) -> Self {
        let (parts, body) = response.into_parts();
        Self {
            status: parts.status,
            headers: parts.headers,
            body: to_bytes(body, usize::MAX).await.unwrap_or_default(),
        }
    }

    /// Returns the target of a redirect.
    pub(crate) fn location(&self) -> Option<&str> {
        self.headers.get(header::LOCATION)?.to_str().ok()
    }

    /// Returns the number of bytes in the header values and the body.
    fn size(&self) -> usize {
        let headers: usize = self.headers.values().map(HeaderValue::len).sum();
        headers + self.body.len()
    }
}

impl IntoResponse for Reply {
    fn into_response(self) -> Response {
        (self.status, self.headers, Body::from(self.body)).into_response()
    }
}

/// What a submission has done. Unless its handler says otherwise, a redirect is `Done` and a page is `Repeatable`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// It has failed, or does no harm if it is repeated.
    Repeatable,
    /// It has switched between states, as pausing and signing in do. After the next switch, it may be repeated.
    Switched,
    Tested,
    /// It has made a change, which a duplicate must not repeat.
    Done,
}

impl Effect {
    /// Records this effect in a handler's response. It does not count if the response is an error.
    pub(crate) fn of(self, mut response: Response) -> Response {
        response.extensions_mut().insert(self);
        response
    }
}

pub(crate) enum Turn {
    First(watch::Sender<Option<Reply>>),
    Duplicate(watch::Receiver<Option<Reply>>),
}

impl Submissions {
    /// Returns `None` if too many submissions are running.
    pub(crate) fn begin(&self, submission: Submission) -> Option<Turn> {
        let mut state = self.state();
        if let Some(outcome) = state.find(submission) {
            return Some(Turn::Duplicate(outcome));
        }
        (state.running.len() < RUNNING_MAX).then(|| {
            let (sender, outcome) = watch::channel(None);
            state.running.insert(submission, outcome);
            Turn::First(sender)
        })
    }

    /// The outcome of a submission that is running or has taken effect.
    pub(crate) fn find(&self, submission: Submission) -> Option<watch::Receiver<Option<Reply>>> {
        self.state().find(submission)
    }

    pub(crate) fn end(&self, submission: Submission, reply: &Reply, effect: Effect) {
        let mut state = self.state();
        state.running.remove(&submission);
        let lifetime = match effect {
            Effect::Repeatable => return,
            Effect::Done if reply.status.is_redirection() => REDIRECT_KEPT,
            Effect::Done => PAGE_KEPT,
            Effect::Tested => TEST_KEPT,
            Effect::Switched => {
                state.kept.retain(|kept| kept.effect != Effect::Switched);
                SWITCH_KEPT
            }
        };

        state.kept.push_back(Kept {
            submission,
            reply: reply.clone(),
            effect,
            until: Instant::now() + lifetime,
        });

        let size = |kept: &Kept| kept.reply.size();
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
