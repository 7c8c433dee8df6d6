//! The DNS cache. Concurrent lookups of the same name share one query.

use std::collections::HashMap;
use std::future::Future;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use model::Scope;

use super::history::LookupHistory;
use super::servers::{Answer, Found, LookupError};
use crate::lock;

/// The maximum number of names. Expired entries are evicted first.
const NAMES_MAX: usize = 262_144;
/// The minimum TTL in seconds, so that thousands of targets with one name share a query.
const TTL_MIN: u32 = 1;
/// The maximum TTL in seconds, so that a changed address is noticed soon.
const TTL_MAX: u32 = 300;
/// How long the last known addresses are used while the servers fail.
const LAST_KNOWN: Duration = Duration::from_mins(10);
/// The delay before failing servers are queried again.
const RETRY: Duration = Duration::from_secs(5);

/// The cached result for a name.
#[derive(Clone, Debug)]
pub(crate) enum Cached {
    /// The addresses, and why they may be outdated.
    Addresses(Arc<[SocketAddr]>, Option<Arc<str>>),
    NoAddress,
    NoName,
}

impl Cached {
    /// Whether it has an address outside the private ranges; `None` without any address.
    fn is_public(&self) -> Option<bool> {
        let Self::Addresses(list, _) = self else {
            return None;
        };
        Some(list.iter().any(|it| Scope::of(it.ip()) != Scope::Private))
    }
}

/// The results for one address family.
#[derive(Default)]
pub(crate) struct Cache {
    names: Mutex<HashMap<Box<str>, Entry>>,
}

#[derive(Default)]
struct Entry {
    known: Option<Cached>,
    until: Option<Instant>,
    /// When a server last returned addresses.
    learned: Option<Instant>,
    /// The last failure, for the checks that waited for that query.
    failure: Option<(Instant, LookupError)>,
    /// When the current series of failures began.
    troubled: Option<Instant>,
    /// Held during a query.
    turn: Arc<tokio::sync::Mutex<()>>,
}

impl Entry {
    fn fresh(&self) -> Option<&Cached> {
        let is_fresh = self.until.is_some_and(|until| Instant::now() < until);
        self.known.as_ref().filter(|_| is_fresh)
    }

    /// Records a failed lookup, and returns whether the name rather than the resolver is at fault.
    fn record_failure(
        &mut self,
        name: &str,
        is_answered: bool,
        history: &LookupHistory,
        now: Instant,
    ) -> bool {
        let since = *self.troubled.get_or_insert(now);
        let is_public = self
            .known
            .as_ref()
            .and_then(Cached::is_public)
            .unwrap_or(true);
        match is_answered {
            true => history.is_name_specific((name, is_public), since, now),
            // A resolver may wait longer for a dead domain's servers than a check does.
            false => {
                now - since >= LAST_KNOWN
                    && history.has_resolved_within(is_public, LAST_KNOWN / 2, now)
            }
        }
    }

    fn is_recent(&self) -> bool {
        self.learned.is_some_and(|at| at.elapsed() < LAST_KNOWN)
    }
}

impl Cache {
    /// The result for `name`, unless it has expired.
    pub(crate) fn fresh(&self, name: &str) -> Option<Cached> {
        lock(&self.names).get(name)?.fresh().cloned()
    }

    /// Refreshes `name`, unless a concurrent check just did.
    pub(crate) async fn renew(
        &self,
        name: &str,
        history: &LookupHistory,
        query: impl Future<Output = Result<Found, LookupError>>,
    ) -> Result<Cached, LookupError> {
        let came = Instant::now();
        let turn = self.turn(name);
        let _turn = turn.lock().await;
        if let Some(entry) = lock(&self.names).get(name) {
            if let Some(known) = entry.fresh() {
                return Ok(known.clone());
            }
            match &entry.failure {
                Some((at, failure)) if *at >= came => return Err(failure.clone()),
                _ => {}
            }
        }
        let found = query.await;
        let mut names = lock(&self.names);
        let entry = names.entry(name.into()).or_default();
        let now = Instant::now();
        match found {
            Ok((answer, seconds)) => {
                entry.troubled = None;
                let known = match answer {
                    Answer::Addresses(list) => {
                        entry.learned = Some(now);
                        Cached::Addresses(list.into(), None)
                    }
                    Answer::NoAddress => Cached::NoAddress,
                    Answer::NoName => Cached::NoName,
                };
                history.resolved(known.is_public() == Some(true), now);
                let seconds = seconds.clamp(TTL_MIN, TTL_MAX);
                entry.until = Some(now + Duration::from_secs(seconds.into()));
                entry.known = Some(known.clone());
                Ok(known)
            }
            Err(mut failure) => {
                failure.is_name_specific =
                    entry.record_failure(name, failure.is_answered, history, now);
                match &entry.known {
                    Some(Cached::Addresses(list, _))
                        if !failure.is_name_specific && entry.is_recent() =>
                    {
                        let note = format!("using the last known address: {}", failure.detail);
                        let known = Cached::Addresses(Arc::clone(list), Some(note.into()));
                        entry.until = Some(now + RETRY);
                        entry.known = Some(known.clone());
                        Ok(known)
                    }
                    _ => {
                        entry.failure = Some((now, failure.clone()));
                        Err(failure)
                    }
                }
            }
        }
    }

    /// Expires the entry for `name`, unless it was just refreshed.
    pub(crate) fn invalidate(&self, name: &str) {
        let least = Duration::from_secs(TTL_MIN.into());
        if let Some(entry) = lock(&self.names).get_mut(name)
            && entry.learned.is_some_and(|at| at.elapsed() >= least)
            && !matches!(entry.known, Some(Cached::Addresses(_, Some(_))))
        {
            entry.until = None;
        }
    }

    /// Expires all entries.
    pub(crate) fn expire(&self) {
        for entry in lock(&self.names).values_mut() {
            entry.until = None;
        }
    }

    fn turn(&self, name: &str) -> Arc<tokio::sync::Mutex<()>> {
        let mut names = lock(&self.names);
        if names.len() >= NAMES_MAX && !names.contains_key(name) {
            names.retain(|_, entry| entry.fresh().is_some());
            if names.len() >= NAMES_MAX {
                names.clear();
            }
        }
        Arc::clone(&names.entry(name.into()).or_default().turn)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_keeps_timing_out_fails_only_while_others_resolve() {
        let (mut entry, history, start) =
            (Entry::default(), LookupHistory::default(), Instant::now());
        let at = |minutes| start + Duration::from_mins(minutes);
        let mut fails = |minutes| entry.record_failure("shop", false, &history, at(minutes));
        assert!(!fails(0));
        history.resolved(true, at(1));
        assert!(!fails(2), "brief packet loss");
        assert!(!fails(10), "the resolver itself does not respond");
        history.resolved(true, at(11));
        assert!(fails(12));
    }
}
