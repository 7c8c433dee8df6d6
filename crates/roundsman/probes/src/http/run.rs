//! The native HTTP check: sends the prepared request and evaluates the final response.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use model::{InconclusiveReason, Reason};
use net::connect::connect;
use net::{ProbeError, Socket};

use super::discard::STREAM_TIMEOUT;
use super::expect::check_status;
use super::idle::Connection;
use super::prepare::PreparedHttp;
use super::response::{Body, ReadOptions, Response, Sampling};
use super::{excerpt, exchange, follow, http2, keep, redirect};
use crate::Run;

/// A larger request needs several packets, so Nagle's algorithm is disabled for it.
const PACKET_SIZE: usize = 1_400;

/// A server may drop a client that stops reading, as this one does while it waits for memory. Such
/// a check is inconclusive. The next one waits before it connects, so a real outage still counts.
pub(crate) async fn run(run: &Run<'_>, http: &PreparedHttp) -> Result<(), ProbeError> {
    let flag = http.conditions.as_ref().map(|all| &all.reserves_first);
    let reserves_first = flag.is_some_and(|flag| flag.load(Relaxed));
    if reserves_first {
        let permit = Box::pin(run.body_memory(http.max_body as usize)).await?;
        run.trace.reservation.set(Some(permit));
    }

    let waited = run.trace.untimed_total();
    let run = &run.extended(waited);
    let result = request(run, http).await;

    let is_dropped = matches!(
        result.as_ref().err().and_then(ProbeError::reason),
        Some(Reason::Reset | Reason::ClosedEarly | Reason::Unexpected)
    );
    let has_paused = run.trace.untimed_total() > waited + STREAM_TIMEOUT;
    if let Some(flag) = flag {
        flag.store(is_dropped && (reserves_first || has_paused), Relaxed);
    }
    if is_dropped && has_paused && !reserves_first {
        return Err(ProbeError::local(
            InconclusiveReason::Late,
            "the connection closed while this node waited for memory",
        ));
    }
    result
}

/// Sends the request, follows redirects if configured, and evaluates the final response.
async fn request(run: &Run<'_>, http: &PreparedHttp) -> Result<(), ProbeError> {
    excerpt::forget(run);
    let reused = if http.keep_alive {
        Box::pin(keep::reuse(run, http)).await
    } else {
        None
    };
    let response = match reused {
        Some(result) => result?,
        None => over_new_connection(run, http).await?,
    };
    if http.redirects > 0 && redirect::is_redirect(response.status()) {
        return Box::pin(follow::check(run, http, response)).await;
    }
    run.trace.record_status(response.status());
    check_status(&http.status, response.status())
        .inspect_err(|error| excerpt::record(run, error, &http.request, &response))?;
    let Some(conditions) = &http.conditions else {
        return Ok(());
    };
    let response = Arc::new(response);
    let result = Box::pin(conditions.check(run, &response)).await;
    result.inspect_err(|error| excerpt::record(run, error, &http.request, &response))
}

/// Connects to the target and returns the response to its prepared request.
pub(crate) async fn over_new_connection(
    run: &Run<'_>,
    http: &PreparedHttp,
) -> Result<Response, ProbeError> {
    let secure = run.options.secure.as_deref();
    let secure = secure.filter(|_| run.options.starts_secure);
    let no_delay = http.request.len() > PACKET_SIZE;
    let socket = connect(run, &run.options.endpoint, secure, no_delay).await?;
    let mut response = http.response(http.read_options());
    if run.options.proxy.is_some() || http2::is_negotiated(&socket) {
        let origin = &run.options.endpoint;
        Box::pin(exchange::once(
            run,
            socket,
            origin,
            &http.request,
            &mut response,
        ))
        .await?;
    } else {
        send_and_keep(run, http, (socket, Instant::now()), &mut response).await?;
    }
    Ok(response)
}

/// Sends the request and reads the response, then keeps the connection if it can be reused.
pub(crate) async fn send_and_keep(
    run: &Run<'_>,
    http: &PreparedHttp,
    (mut socket, opened): (Socket, Instant),
    response: &mut Response,
) -> Result<(), ProbeError> {
    exchange::http1(run, &mut socket, &http.request, response).await?;
    match run.idle {
        Some((idle, slot, owner)) if http.keep_alive && response.is_reusable() => {
            let peer = run.trace.peer();
            let connection = Connection {
                socket,
                opened,
                peer,
            };
            idle.keep(slot, owner, connection);
        }
        _ => socket.close(run.options.close),
    }
    Ok(())
}

impl PreparedHttp {
    /// An empty response that keeps enough for an excerpt if the check may fail with it.
    pub(crate) fn response(&self, options: ReadOptions) -> Response {
        let conditions = self.conditions.as_ref();
        Response::new(options).sampled(Sampling {
            expected: self.status.clone(),
            has_header_rules: conditions.is_some_and(|c| c.needs_head()),
        })
    }

    /// The parts of a response that the check needs.
    pub(crate) fn read_options(&self) -> ReadOptions {
        let conditions = self.conditions.as_ref();
        let needs_body = conditions.is_some_and(|c| c.needs_body());
        ReadOptions {
            bodiless: self.bodiless,
            head: conditions.is_some_and(|c| c.needs_head()),
            redirect: self.redirects > 0,
            body: match (needs_body, self.is_stream) {
                (true, _) => Body::Store,
                (false, true) => Body::Stream,
                (false, false) => Body::Skip(
                    self.status
                        .ranges()
                        .iter()
                        .map(|it| it.1)
                        .max()
                        .unwrap_or(299),
                ),
            },
            max_body: self.max_body,
        }
    }
}
