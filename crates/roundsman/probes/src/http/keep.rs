//! Runs a check over an idle connection, and retries on a new one if that connection is dead.
//!
//! The server may have just closed it, or a firewall may have dropped it silently. The request may
//! therefore be sent twice, so only idempotent methods reuse connections ([`is_repeatable`]).

use std::future::Future;
use std::pin::{Pin, pin};

use model::{Phase, Reason};
use net::{ProbeError, tls};
use tokio::time::timeout;

use super::idle::Connection;
use super::prepare::PreparedHttp;
use super::response::Response;
use super::run::{over_new_connection, send_and_keep};
use crate::Run;

/// A check without a response also tries a new connection after its timeout divided by this.
const RACE_DIVISOR: u32 = 4;

/// The possibly partial response to a request, and the result of reading it.
type Attempt = (Response, Result<(), ProbeError>);

/// Whether a request with this method may be sent twice (RFC 9110, section 9.2.2).
pub(crate) fn is_repeatable(method: &str) -> bool {
    matches!(
        method,
        "GET" | "HEAD" | "OPTIONS" | "TRACE" | "PUT" | "DELETE"
    )
}

/// The response over the idle connection, or `None` if a new connection is needed.
pub(crate) async fn reuse(
    run: &Run<'_>,
    http: &PreparedHttp,
) -> Option<Result<Response, ProbeError>> {
    let (idle, slot, who) = run.idle?;
    let kept = idle.take(slot, who)?;
    if !is_certificate_valid(run, &kept) {
        return None;
    }

    run.trace.reuse_peer(kept.peer);
    let mut old = pin!(async {
        let mut response = http.response(http.read_options());
        let result = send_and_keep(run, http, (kept.socket, kept.opened), &mut response).await;
        (response, result)
    });

    let attempt = match timeout(run.timeout / RACE_DIVISOR, &mut old).await {
        Ok(attempt) => attempt,
        Err(_) if run.trace.phase() != Some(Phase::Processing) => old.await,
        Err(_) => return Some(Box::pin(race(run, http, old)).await),
    };

    let result = conclusive(attempt);
    if result.is_none() {
        // The server may have been upgraded since this connection was opened.
        run.trace.set_fallback(None);
    }
    result
}

/// Sends the request on a new connection while the old one is still pending. The first response
/// counts, because the target may only be slow.
async fn race(
    run: &Run<'_>,
    http: &PreparedHttp,
    old: Pin<&mut impl Future<Output = Attempt>>,
) -> Result<Response, ProbeError> {
    let mut new = pin!(over_new_connection(run, http));
    tokio::select! {
        biased;
        attempt = old => match conclusive(attempt) {
            Some(result) => result,
            None => new.await,
        },
        result = &mut new => result,
    }
}

/// The result over a reused connection, or `None` if reuse may have caused the error: the server
/// closed it at the same moment, or data was left over from the previous response.
fn conclusive((response, result): Attempt) -> Option<Result<Response, ProbeError>> {
    match result {
        Err(error) if response.status() == 0 && is_stale(&response, &error) => None,
        result => Some(result.map(|()| response)),
    }
}

fn is_stale(response: &Response, error: &ProbeError) -> bool {
    match error.reason() {
        Some(Reason::NotHttp) => true,
        // This includes network errors after a route has changed.
        Some(_) => response.is_empty(),
        None => false,
    }
}

fn is_certificate_valid(run: &Run<'_>, kept: &Connection) -> bool {
    match run.options.secure.as_deref() {
        Some(secure) if run.options.starts_secure => {
            tls::check_expiry(secure, kept.peer.validity).is_ok()
        }
        _ => true,
    }
}
