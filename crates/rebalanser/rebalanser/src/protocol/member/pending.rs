//! Reads that await their response.

use std::collections::VecDeque;
use std::time::Duration;

use crate::protocol::{Response, Ticket};

/// How many attempts of a read are remembered. A new attempt starts every fifth of a TTL, so eight attempts
/// are enough to accept a response that is more than a TTL late.
const REMEMBERED: usize = 8;

/// The outstanding requests for one registry read. A timeout starts another attempt. A late response to an
/// earlier attempt is accepted, so that a read completes even if it is always slower than the timeout.
#[derive(Clone, Debug, Default)]
pub(super) struct PendingRead<T> {
    attempts: VecDeque<(Ticket, T)>,
    /// When the latest attempt times out, unless it has ended.
    timeout: Option<Duration>,
}

impl<T> PendingRead<T> {
    pub(super) fn contains(&self, ticket: Ticket) -> bool {
        self.attempts.iter().any(|(sent, _)| *sent == ticket)
    }

    pub(super) const fn timeout(&self) -> Option<Duration> {
        self.timeout
    }

    /// The data stored with the oldest attempt that may still succeed.
    pub(super) fn oldest(&self) -> Option<&T> {
        self.attempts.front().map(|(_, context)| context)
    }

    pub(super) fn send(&mut self, ticket: Ticket, timeout: Duration, context: T) {
        if self.attempts.len() >= REMEMBERED {
            self.attempts.pop_front();
        }
        self.attempts.push_back((ticket, context));
        self.timeout = Some(timeout);
    }

    /// Ends the attempt with this ticket and returns the data stored with it, or `None` if the
    /// ticket is unknown. If the attempt succeeded, all other attempts end too.
    pub(super) fn finish(&mut self, ticket: Ticket, response: &Response) -> Option<T> {
        let index = self.attempts.iter().position(|(sent, _)| *sent == ticket)?;
        let (_, context) = self.attempts.remove(index)?;
        if matches!(response, Response::Reply(_)) {
            self.attempts.clear();
        }

        // The timeout belongs to the latest attempt, so it ends with that one.
        let has_later_attempt = index < self.attempts.len();
        if !has_later_attempt {
            self.timeout = None;
        }
        Some(context)
    }
}
