//! What name servers said, for its time, and who is asking now.
//!
//! Of all checks that want the same name at the same time one asks. Start reading at
//! [`Cache::renew`].
//! Does not know how anybody is asked.

use std::collections::HashMap;
use std::future::Future;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::servers::{Answer, Found, Trouble};
use super::standing::Standing;

/// Names remembered at most; beyond, those whose time is over go first.
const NAMES: usize = 262_144;
/// No answer is reused for less, so that thousands of targets of one name ask once.
const LEAST: u32 = 1;
/// Nor for more: a machine without a cache of its own notices a move as soon as its servers do.
const MOST: u32 = 300;
/// So long a name's last addresses stand in while the servers fail.
const LAST_KNOWN: Duration = Duration::from_mins(10);
/// And so long before the servers are asked again.
const RETRY: Duration = Duration::from_secs(5);

/// What is known of a name.
#[derive(Clone, Debug)]
pub(crate) enum Known {
    /// Its addresses; and why they may be of the past.
    Addresses(Arc<[SocketAddr]>, Option<Arc<str>>),
    NoAddress,
    NoName,
}

/// Answers about one kind of address.
#[derive(Default)]
pub(crate) struct Cache {
    names: Mutex<HashMap<Box<str>, Entry>>,
}

#[derive(Default)]
struct Entry {
    known: Option<Known>,
    until: Option<Instant>,
    /// When a server last gave its addresses.
    learned: Option<Instant>,
    /// The last failure, for those who waited while it happened.
    trouble: Option<(Instant, Trouble)>,
    /// Since when nothing but failures came.
    troubled: Option<Instant>,
    /// Held by who asks.
    turn: Arc<tokio::sync::Mutex<()>>,
}

impl Entry {
    fn fresh(&self) -> Option<&Known> {
        let is_fresh = self.until.is_some_and(|until| Instant::now() < until);
        self.known.as_ref().filter(|_| is_fresh)
    }

    /// Records a failed lookup, and returns whether the name rather than the resolver is at fault.
    fn record_failure(
        &mut self,
        name: &str,
        is_answered: bool,
        standing: &Standing,
        now: Instant,
    ) -> bool {
        let since = *self.troubled.get_or_insert(now);
        match is_answered {
            true => standing.is_own(name, since, now),
            // A resolver may wait longer for a dead domain's servers than a check does.
            false => now - since >= LAST_KNOWN && standing.has_resolved_within(LAST_KNOWN / 2, now),
        }
    }

    fn is_recent(&self) -> bool {
        self.learned.is_some_and(|at| at.elapsed() < LAST_KNOWN)
    }
}

impl Cache {
    /// What is known of `name`, if its time is not over.
    pub(crate) fn fresh(&self, name: &str) -> Option<Known> {
        self.names().get(name)?.fresh().cloned()
    }

    /// Lets `ask` find out what is known of `name`, unless somebody else just did.
    pub(crate) async fn renew(
        &self,
        name: &str,
        standing: &Standing,
        ask: impl Future<Output = Result<Found, Trouble>>,
    ) -> Result<Known, Trouble> {
        let came = Instant::now();
        let turn = self.turn(name);
        let _turn = turn.lock().await;
        if let Some(entry) = self.names().get(name) {
            if let Some(known) = entry.fresh() {
                return Ok(known.clone());
            }
            match &entry.trouble {
                Some((at, trouble)) if *at >= came => return Err(trouble.clone()),
                _ => {}
            }
        }
        let found = ask.await;
        let mut names = self.names();
        let entry = names.entry(name.into()).or_default();
        let now = Instant::now();
        match found {
            Ok((answer, seconds)) => {
                standing.told(now);
                entry.troubled = None;
                let known = match answer {
                    Answer::Addresses(list) => {
                        entry.learned = Some(now);
                        Known::Addresses(list.into(), None)
                    }
                    Answer::NoAddress => Known::NoAddress,
                    Answer::NoName => Known::NoName,
                };
                let seconds = seconds.clamp(LEAST, MOST);
                entry.until = Some(now + Duration::from_secs(seconds.into()));
                entry.known = Some(known.clone());
                Ok(known)
            }
            Err(mut trouble) => {
                trouble.is_own = entry.record_failure(name, trouble.is_answered, standing, now);
                match &entry.known {
                    Some(Known::Addresses(list, _)) if !trouble.is_own && entry.is_recent() => {
                        let note = format!("its last known address: {}", trouble.words);
                        let known = Known::Addresses(Arc::clone(list), Some(note.into()));
                        entry.until = Some(now + RETRY);
                        entry.known = Some(known.clone());
                        Ok(known)
                    }
                    _ => {
                        entry.trouble = Some((now, trouble.clone()));
                        Err(trouble)
                    }
                }
            }
        }
    }

    /// Ends the time of what is known of `name`, unless it was learned just now.
    pub(crate) fn doubt(&self, name: &str) {
        let least = Duration::from_secs(LEAST.into());
        if let Some(entry) = self.names().get_mut(name)
            && entry.learned.is_some_and(|at| at.elapsed() >= least)
            && !matches!(entry.known, Some(Known::Addresses(_, Some(_))))
        {
            entry.until = None;
        }
    }

    /// Ends everybody's time.
    pub(crate) fn expire(&self) {
        for entry in self.names().values_mut() {
            entry.until = None;
        }
    }

    fn turn(&self, name: &str) -> Arc<tokio::sync::Mutex<()>> {
        let mut names = self.names();
        if names.len() >= NAMES && !names.contains_key(name) {
            names.retain(|_, entry| entry.fresh().is_some());
            if names.len() >= NAMES {
                names.clear();
            }
        }
        Arc::clone(&names.entry(name.into()).or_default().turn)
    }

    fn names(&self) -> MutexGuard<'_, HashMap<Box<str>, Entry>> {
        self.names.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_keeps_timing_out_fails_only_while_others_resolve() {
        let (mut entry, standing, start) = (Entry::default(), Standing::default(), Instant::now());
        let at = |minutes| start + Duration::from_mins(minutes);
        let mut fails = |minutes| entry.record_failure("shop", false, &standing, at(minutes));
        assert!(!fails(0));
        standing.told(at(1));
        assert!(!fails(2), "a short loss of packets");
        assert!(!fails(10), "the resolver itself is silent");
        standing.told(at(11));
        assert!(fails(12));
    }
}
