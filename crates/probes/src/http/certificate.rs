//! Notices an invalid certificate while the checks of a target reuse a TLS connection.
//!
//! Only a handshake reveals a replaced certificate. Replacing the connection would also do that, but every
//! check with a long interval would then have the latency of a new connection.

use std::time::Instant;

use model::Reason;
use net::connect::connect;
use net::{ProbeError, Trace};
use tokio::time::timeout;

use crate::Run;

/// Makes a handshake on a separate connection if one is due, and fails if the certificate is invalid.
///
/// Any other problem is ignored, because the target has just responded. A small device, for example,
/// may accept only one connection at a time.
pub(super) async fn verify_if_due(run: &Run<'_>) -> Result<(), ProbeError> {
    let Some((idle, slot, _)) = run.idle else {
        return Ok(());
    };
    if !idle.begin_verification(slot) {
        return Ok(());
    }

    // A separate trace keeps this connection out of the check's phases.
    let trace = Trace::start();
    let naming_period = run.trace.cert_naming_period.get();
    trace.cert_naming_period.set(naming_period);

    let separate = Run::new(run.options, run.shared, &trace, Instant::now(), run.timeout);
    let attempt = timeout(run.timeout, connect_and_close(&separate));

    match run.trace.untimed(attempt).await {
        Ok(Err(error)) if is_about_certificate(&error) => {
            idle.forget(slot);
            run.trace.reuse_peer(trace.peer());
            Err(error)
        }
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Opens a TLS connection to the target, and closes it without a request.
async fn connect_and_close(run: &Run<'_>) -> Result<(), ProbeError> {
    let secure = run.options.secure.as_deref();
    let socket = connect(run, &run.options.endpoint, secure, false).await?;
    socket.close(run.options.close);
    Ok(())
}

/// Whether the server's certificate was rejected, so that a kept connection to it must not be reused.
pub(crate) fn is_about_certificate(error: &ProbeError) -> bool {
    let reason = error.reason().unwrap_or_default();
    Reason::CERTIFICATE_FAILURES.contains(&reason)
}
