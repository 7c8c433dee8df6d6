//! One HTTP/1.1 request over one connection, and what its answer means.
//!
//! Start reading at [`run`].
//! Does not know how an answer is parsed (`response.rs`), where redirects lead (`redirect.rs`) or
//! which connection was kept (`keep.rs`).

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use health::{Doubt, Phase, Reason};
use net::connect::{Socket, connect, io_error};
use net::proxy;
use net::trace::ProbeError;
use tokio::time::timeout;

use super::expect::check_status;
use super::idle::Reused;
use super::prepare::PreparedHttp;
use super::response::{Response, Wanted};
use super::{http2, keep, redirect};
use crate::Run;

/// A request longer than a packet: its last piece must not wait until the others have arrived.
const LONG: usize = 1_400;
/// So long the end of a body is waited for that nobody looks at: most servers' logs call whoever
/// leaves before it a client that gave up.
const PATIENCE: Duration = Duration::from_millis(100);

/// Runs an HTTP check.
///
/// A server may drop a client that stops reading, as this one does while it waits for memory. Such
/// a check is inconclusive. The next one waits before it connects, so a real outage still counts.
pub(crate) async fn run(run: &Run<'_>, ask: &PreparedHttp) -> Result<(), ProbeError> {
    let flag = ask.conditions.as_ref().map(|all| &all.reserves_first);
    let reserves_first = flag.is_some_and(|flag| flag.load(Relaxed));
    if reserves_first {
        let permit = Box::pin(run.body_memory(ask.max_body as usize)).await?;
        run.trace.reservation.set(Some(permit));
    }
    let waited = run.trace.untimed_total();
    let run = &run.extended(waited);
    let result = request(run, ask).await;
    let is_dropped = matches!(
        result.as_ref().err().and_then(ProbeError::reason),
        Some(Reason::Reset | Reason::ClosedEarly | Reason::Unexpected)
    );
    let has_paused = run.trace.untimed_total() > waited + PATIENCE;
    if let Some(flag) = flag {
        flag.store(is_dropped && (reserves_first || has_paused), Relaxed);
    }
    if is_dropped && has_paused && !reserves_first {
        return Err(ProbeError::local(
            Doubt::Late,
            "the connection closed while this node waited for memory",
        ));
    }
    result
}

/// Sends the request, follows redirects if configured, and evaluates the final response.
async fn request(run: &Run<'_>, ask: &PreparedHttp) -> Result<(), ProbeError> {
    let response = match keep::reuse(run, ask).await {
        Some(result) => result?,
        None => fresh(run, ask).await?,
    };
    if ask.redirects > 0 && redirect::is_redirect(response.status()) {
        return Box::pin(redirect::follow(run, ask, response)).await;
    }
    run.trace.answered(response.status());
    check_status(&ask.status, response.status())?;
    match &ask.conditions {
        Some(conditions) => Box::pin(conditions.check(run, &Arc::new(response))).await,
        None => Ok(()),
    }
}

/// The answer to the target's own request over a fresh connection.
pub(crate) async fn fresh(run: &Run<'_>, ask: &PreparedHttp) -> Result<Response, ProbeError> {
    let secure = run.options.secure.as_deref();
    let secure = secure.filter(|_| run.options.starts_secure);
    let is_long = ask.request.len() > LONG;
    let socket = connect(run, &run.options.endpoint, secure, is_long).await?;
    let mut response = Response::new(ask.wanted());
    if http2::is_chosen(&socket) {
        Box::pin(http2::converse(run, socket, &ask.request, &mut response)).await?;
        return Ok(response);
    }
    if run.options.proxy.is_some() {
        let mut socket = socket;
        let (is_secured, endpoint) = (run.options.starts_secure, &run.options.endpoint);
        let request = proxy::proxied_request(run, &ask.request, is_secured, endpoint);
        converse(run, &mut socket, &request, &mut response).await?;
        socket.close(run.options.close);
        return Ok(response);
    }
    exchange(run, ask, (socket, Instant::now()), &mut response).await?;
    Ok(response)
}

/// Sends the request, reads the answer into `response`, and keeps or closes the connection,
/// which was opened at the given moment.
pub(crate) async fn exchange(
    run: &Run<'_>,
    ask: &PreparedHttp,
    (mut socket, opened): (Socket, Instant),
    response: &mut Response,
) -> Result<(), ProbeError> {
    converse(run, &mut socket, &ask.request, response).await?;
    match run.idle {
        Some((idle, slot, who)) if ask.keep_alive && response.is_reusable() => {
            let way = run.trace.way();
            let used = Reused {
                socket,
                opened,
                way,
            };
            idle.keep(slot, who, used);
        }
        _ => socket.close(run.options.close),
    }
    Ok(())
}

/// Sends `request` and reads the answer into `response`, as far as anybody will look at it.
pub(crate) async fn converse(
    run: &Run<'_>,
    socket: &mut Socket,
    request: &[u8],
    response: &mut Response,
) -> Result<(), ProbeError> {
    run.enter(Phase::Processing);
    // Who has answered already may refuse to hear the rest.
    let unsent = socket.send(request).await.err();
    let mut phase = Phase::Processing;
    loop {
        let is_done = match receive(socket, response, phase).await {
            Err(_) if unsent.is_some() && response.is_untouched() => {
                let error = unsent.as_ref().expect("it was just looked at");
                return Err(io_error(error, Phase::Processing));
            }
            is_done => is_done?,
        };
        // An interim answer is none yet.
        if phase == Phase::Processing && response.status() != 0 {
            phase = Phase::Transfer;
            run.enter(phase);
        }
        if response.status() != 0 {
            run.trace.answered(response.status());
        }
        if is_done {
            return Ok(());
        }
        socket.acknowledge();
        run.reserve(response).await?;
        if response.is_enough() {
            return Box::pin(skim(run, socket, response)).await;
        }
    }
}

/// Reads once; true once the answer is complete.
async fn receive(
    socket: &mut Socket,
    response: &mut Response,
    phase: Phase,
) -> Result<bool, ProbeError> {
    let received = socket.receive(|bytes| {
        if bytes.is_empty() {
            response.end().map(|()| true)
        } else {
            response.feed(bytes)
        }
    });
    received.await.map_err(|error| io_error(&error, phase))?
}

/// Reads what comes soon of a body that nobody looks at. What breaks meanwhile is a fault; that
/// it goes on is none, and the time spent on it is not the target's.
async fn skim(
    run: &Run<'_>,
    socket: &mut Socket,
    response: &mut Response,
) -> Result<(), ProbeError> {
    let rest = async {
        while !response.is_skimmed() {
            match receive(socket, response, Phase::Transfer).await {
                Ok(false) => {}
                // Only the connection's end could tell where this body ends, and that it was.
                Err(fault)
                    if response.ends_with_connection() && fault.reason() == Some(Reason::Reset) =>
                {
                    return Ok(());
                }
                done => return done.map(drop),
            }
        }
        Ok(())
    };
    match timeout(PATIENCE, rest).await {
        Ok(result) => result,
        Err(_) => {
            run.trace.waive();
            Ok(())
        }
    }
}

impl PreparedHttp {
    /// What must be kept of an answer.
    pub(crate) fn wanted(&self) -> Wanted {
        let conditions = self.conditions.as_ref();
        Wanted {
            bodiless: self.bodiless,
            head: conditions.is_some_and(|c| c.want_head()),
            redirect: self.redirects > 0,
            body: conditions.is_some_and(|c| c.want_body()),
            max_body: self.max_body,
        }
    }
}
