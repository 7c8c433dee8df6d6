//! The identity of a log: a random value under the key that [`Registry::identity`](crate::Registry::identity) uses.
//!
//! It is an ordinary key so that logs of version 0.1.0 can have one too, whichever version leads. Current servers
//! write it, store a copy beside their vote, and report it in their greeting. For a 0.1.0 server, the caller looks it up.

use std::io;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::session::Session;
use super::wire::{Request, Response};
use crate::identity::KEY;
use crate::{Change, Compare, Op, Reply};

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY: Duration = Duration::from_millis(200);
/// A lookup can be wrong if it was redirected to a leader that had just lost its disk.
const REFRESH: Duration = Duration::from_secs(5);

pub(super) fn read() -> Op {
    Op::Read { prefix: KEY.into() }
}

/// The write that gives a log an identity unless it has one.
pub(super) fn create() -> io::Result<Op> {
    let mut random = [0; 16];
    getrandom::fill(&mut random).map_err(|error| io::Error::other(error.to_string()))?;
    Ok(Op::Write {
        compares: vec![Compare::Absent(KEY.into())],
        changes: vec![Change::Put(KEY.into(), random[..].into())],
    })
}

/// The identity in the reply to [`read`].
pub(super) fn parse(reply: &Reply) -> Option<u128> {
    let Reply::Entries { entries, .. } = reply else {
        return None;
    };
    let entry = entries.iter().find(|entry| &*entry.key == KEY)?;
    let bytes = entry.value.iter();
    Some(bytes.fold(0, |sum, byte| sum << 8 | u128::from(*byte)))
}

/// Keeps `found` up to date with the identity of a 0.1.0 server, and notifies it after each attempt. Never returns.
pub(super) async fn track(session: &Session, found: &watch::Sender<Option<u128>>) -> io::Error {
    loop {
        let result = timeout(LOOKUP_TIMEOUT, look_up(session)).await;
        let log = result.ok().flatten();
        found.send_modify(|found| *found = log.or(*found));
        sleep(if log.is_some() { REFRESH } else { RETRY }).await;
    }
}

async fn look_up(session: &Session) -> Option<u128> {
    for op in [read(), create().ok()?, read()] {
        let request = Request::Submit(op);
        let Ok(Response::Reply(reply)) = session.call_leader(&request, |_| true).await else {
            return None;
        };
        if let Some(log) = parse(&reply) {
            return Some(log);
        }
    }
    None
}
