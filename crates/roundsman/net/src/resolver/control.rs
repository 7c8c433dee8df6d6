//! Blames a name for a failed lookup if its servers answer a control query, which no cache can hold.

use std::hash::{BuildHasher, RandomState};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use hickory_proto::op::{Query, ResponseCode};
use hickory_proto::rr::{Name, RecordType};
use model::{Connection, PROMPT};
use tokio::sync::{Mutex, Notify};
use tokio::time::{sleep_until, timeout};

use super::exchange::exchange;
use super::servers::{self, Answer, Found, LookupError, Trust, query_in_order};
use super::system::SystemConfig;
use crate::lock;

/// How long the result of a control is used, and the least time between two below one domain.
const INTERVAL: Duration = Duration::from_secs(1);
/// How long the addresses of another name count. No name is cached for longer.
const RESOLVED_MAX: Duration = Duration::from_mins(5);

/// When a control was sent, and whether it was answered. `None` if its lookup was cancelled.
type Sent = (Instant, Option<bool>);
/// Since when a name may have been failing, and the deadline of its lookup.
type Span = (Instant, Instant);

#[derive(Default)]
pub(crate) struct Control {
    /// The last controls below `com` and `net`. The lock is held during a query, so that lookups share it.
    last: [Mutex<Option<Sent>>; 2],
    /// When a server last returned addresses.
    resolved: std::sync::Mutex<Option<Instant>>,
}

impl Control {
    /// Resolves `name`. Once an attempt has failed, a control runs too.
    pub(crate) async fn query(
        &self,
        system: &SystemConfig,
        (name, v6, is_private): (&str, bool, Option<bool>),
        (since, until): Span,
    ) -> Result<Found, LookupError> {
        let left = until.duration_since(Instant::now());
        let failed = Notify::new();

        // The results are swapped, so that an answer cancels the control.
        let lookup = async {
            let found = servers::query(system, name, v6, until).await;
            if matches!(found, Ok((Answer::Addresses(_), _))) {
                *lock(&self.resolved) = Some(Instant::now());
            }
            failed.notify_one();
            found.map_or_else(Ok, Err)
        };

        // No attempt takes more than a third of the time. The last fifth is for the last known address.
        let control = timeout(left * 4 / 5, async {
            let _ = timeout(left / 3, failed.notified()).await;
            // A network without internet access answers no control.
            let resolved = lock(&self.resolved).filter(|at| at.elapsed() < RESOLVED_MAX);
            resolved > Some(since) && is_private.unwrap_or_else(|| system.is_local(name))
                || self.test(system, name, (since, until)).await
        });

        let both = tokio::try_join!(lookup, async { Ok(control.await == Ok(true)) });
        both.map_or_else(Ok, |(mut failure, is_answered)| {
            failure.is_name_specific = is_answered;
            Err(failure)
        })
    }

    async fn test(&self, system: &SystemConfig, name: &str, (since, until): Span) -> bool {
        let is_com = name.trim_end_matches('.').rsplit('.').next() == Some("com");
        let asked = Instant::now();
        let mut last = self.last[usize::from(is_com)].lock().await;
        match *last {
            Some((at, Some(result))) if at >= since && at + INTERVAL > asked => return result,
            Some((at, _)) => sleep_until((at + INTERVAL).into()).await,
            None => {}
        }
        let question = unique_question(if is_com { "net" } else { "com" });
        let (_, result) = last.insert((Instant::now(), None));
        let found = query_in_order(system, &question, Trust::FirstWorking, until).await;
        *result.insert(found.is_ok())
    }
}

fn unique_question(domain: &str) -> Query {
    let label = RandomState::new().hash_one(Instant::now());
    let name = format!("roundsman-{label:016x}.{domain}.");
    Query::query(Name::from_ascii(name).expect("a name"), RecordType::A)
}

/// Tests whether a control query to `server` reaches the internet. Only NXDOMAIN counts: an offline router
/// that intercepts the query returns an error, or the address of its own error page.
pub(crate) async fn test_recursion(server: SocketAddr, limit: Duration) -> Connection {
    let started = Instant::now();
    let question = unique_question("com");
    let Ok(Ok(response)) = timeout(limit, exchange(server, &question, false)).await else {
        return Connection::Failed(format!("{server}: no response").into());
    };
    match response.metadata.response_code {
        ResponseCode::NXDomain if started.elapsed() > PROMPT => Connection::Slow,
        ResponseCode::NXDomain => Connection::Prompt,
        code => Connection::Failed(format!("{server}: {code}").into()),
    }
}
