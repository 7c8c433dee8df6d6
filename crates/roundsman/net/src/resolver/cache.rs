//! The DNS cache. Concurrent lookups of the same name share one query.

use std::collections::HashMap;
use std::future::Future;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use model::Scope;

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

#[derive(Clone, Debug)]
pub(crate) enum Cached {
    /// The addresses, and why they may be outdated.
    Addresses(Arc<[SocketAddr]>, Option<Arc<str>>),
    NoAddress,
    NoName,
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
    failing_since: Option<Instant>,
    /// Held during a query.
    turn: Arc<tokio::sync::Mutex<()>>,
}

impl Entry {
    fn fresh(&self) -> Option<&Cached> {
        let is_fresh = self.until.is_some_and(|until| Instant::now() < until);
        self.known.as_ref().filter(|_| is_fresh)
    }

    /// Whether all last known addresses are private; `None` without any.
    fn is_private(&self) -> Option<bool> {
        let Some(Cached::Addresses(list, _)) = &self.known else {
            return None;
        };
        Some(list.iter().all(|it| Scope::of(it.ip()) == Scope::Private))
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

    /// Refreshes `name`, unless a concurrent check just did. `query` receives the time since which the name may
    /// have been failing, and whether its last known addresses are private.
    pub(crate) async fn renew<F: Future<Output = Result<Found, LookupError>>>(
        &self,
        name: &str,
        query: impl FnOnce(Instant, Option<bool>) -> F,
    ) -> Result<Cached, LookupError> {
        let came = Instant::now();
        let turn = self.turn(name);
        let _turn = turn.lock().await;

        let mut since = Instant::now();
        let mut is_private = None;
        if let Some(entry) = lock(&self.names).get(name) {
            if let Some(known) = entry.fresh() {
                return Ok(known.clone());
            }
            match &entry.failure {
                Some((at, failure)) if *at >= came => return Err(failure.clone()),
                _ => {
                    (since, is_private) = (entry.failing_since.unwrap_or(since), entry.is_private())
                }
            }
        }

        let found = query(since, is_private).await;
        let mut names = lock(&self.names);
        let entry = names.entry(name.into()).or_default();
        let now = Instant::now();

        match found {
            Ok((answer, seconds)) => {
                entry.failing_since = None;
                let known = match answer {
                    Answer::Addresses(list) => {
                        entry.learned = Some(now);
                        Cached::Addresses(list.into(), None)
                    }
                    Answer::NoAddress => Cached::NoAddress,
                    Answer::NoName => Cached::NoName,
                };
                let seconds = seconds.clamp(TTL_MIN, TTL_MAX);
                entry.until = Some(now + Duration::from_secs(seconds.into()));
                entry.known = Some(known.clone());
                Ok(known)
            }
            Err(failure) => {
                entry.failing_since = Some(since);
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
