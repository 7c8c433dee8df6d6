//! A check over a connection that was kept since the last one, and what if that is dead.
//!
//! A server may have closed it just now, and a firewall may have forgotten it without a word: only
//! a fresh connection tells whether the target answers. So the same request may be sent twice,
//! and methods that must not be are never sent over a kept connection ([`is_repeatable`]).
//! Start reading at [`reuse`].
//! Does not know how an answer is parsed.

use std::future::Future;
use std::pin::{Pin, pin};

use health::{Phase, Reason};
use net::tls;
use net::trace::ProbeError;
use tokio::time::timeout;

use super::idle::Reused;
use super::prepare::PreparedHttp;
use super::response::Response;
use super::run::{exchange, fresh};
use crate::Run;

/// After this part of its time a check that hears nothing tries a fresh connection, too.
const SILENCE: u32 = 4;

/// What became of a request, and all that was heard.
type Asked = (Response, Result<(), ProbeError>);

/// Whether a request with this method may be sent twice (RFC 9110, section 9.2.2).
pub(crate) fn is_repeatable(method: &str) -> bool {
    matches!(
        method,
        "GET" | "HEAD" | "OPTIONS" | "TRACE" | "PUT" | "DELETE"
    )
}

/// The answer over the kept connection; none if there is none that may be used.
pub(crate) async fn reuse(
    run: &Run<'_>,
    ask: &PreparedHttp,
) -> Option<Result<Response, ProbeError>> {
    if !ask.keep_alive {
        return None;
    }
    let (idle, slot, who) = run.idle?;
    let kept = idle.take(slot, who)?;
    if !is_still_good(run, &kept) {
        return None;
    }
    run.trace.reusing(kept.way);
    let mut old = pin!(async {
        let mut response = Response::new(ask.wanted());
        let result = exchange(run, ask, (kept.socket, kept.opened), &mut response).await;
        (response, result)
    });
    let asked = match timeout(run.timeout / SILENCE, &mut old).await {
        Ok(asked) => asked,
        Err(_) if run.trace.phase() != Some(Phase::Processing) => old.await,
        Err(_) => return Some(Box::pin(beside(run, ask, old)).await),
    };
    judge(asked)
}

/// Asks over a fresh connection while the kept one is still silent. The first answer counts: the
/// target may just be slow.
async fn beside(
    run: &Run<'_>,
    ask: &PreparedHttp,
    old: Pin<&mut impl Future<Output = Asked>>,
) -> Result<Response, ProbeError> {
    let mut new = pin!(fresh(run, ask));
    tokio::select! {
        biased;
        asked = old => match judge(asked) {
            Some(result) => result,
            None => new.await,
        },
        result = &mut new => result,
    }
}

/// What a kept connection says about the target; none if that may be the connection's own fault:
/// the server closed just when we asked again, or what came was left over from before.
fn judge((response, result): Asked) -> Option<Result<Response, ProbeError>> {
    match result {
        Err(fault) if response.status() == 0 && is_of_the_past(&response, &fault) => None,
        result => Some(result.map(|()| response)),
    }
}

fn is_of_the_past(response: &Response, fault: &ProbeError) -> bool {
    match fault.reason() {
        Some(Reason::NotHttp) => true,
        // Whatever the system says of a way that has changed since, as after a route was lost.
        Some(_) => response.is_untouched(),
        None => false,
    }
}

/// Whether the certificate that a kept connection was opened with would still pass.
fn is_still_good(run: &Run<'_>, kept: &Reused) -> bool {
    match run.options.secure.as_deref() {
        Some(secure) if run.options.starts_secure => tls::judge(secure, kept.way.expiry).is_ok(),
        _ => true,
    }
}
