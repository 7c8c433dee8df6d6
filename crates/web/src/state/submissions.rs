//! The forms that this node is handling, and its responses to those that took effect.

use std::collections::{HashMap, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};

use axum::body::Bytes;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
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
/// The API or another node may switch back, which this one does not notice.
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

#[derive(Debug)]
struct Kept {
    submission: Submission,
    reply: Reply,
    effect: Effect,
    until: Instant,
}

pub(crate) type Reply = (StatusCode, HeaderMap, Bytes);

/// What a submission has done. Unless its handler says otherwise, a redirect is `Done` and a page is `Repeatable`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// It has failed, or does no harm if it is repeated.
    Repeatable,
    /// It has switched between states, as pausing and signing in do. After the next switch, it may be repeated.
    Switched,
    /// It has sent a test notification.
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
        let now = Instant::now();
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

    pub(crate) fn end(&self, submission: Submission, reply: &Reply, effect: Effect) {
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
