//! Notices an invalid certificate while the checks of a target reuse a TLS connection.
//!
//! Only a handshake reveals a replaced certificate. Replacing the connection would also do that, but every
//! check with a long interval would then have the latency of a new connection.

use std::pin::pin;
use std::time::Instant;

use model::Reason;
use net::connect::connect;
use net::{ProbeError, Trace};
use tokio::time::timeout;

use crate::Run;

/// The kept connection is closed once the handshake has taken the timeout divided by this.
const PATIENCE_DIVISOR: u32 = 4;

/// Makes a handshake on a separate connection if one is due, and fails if the certificate is invalid.
///
/// Any other problem is ignored, because the target has just responded.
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

    let patience = run.timeout / PATIENCE_DIVISOR;
    let limit = patience + run.timeout;
    let separate = Run::new(run.options, run.shared, &trace, Instant::now(), limit);
    let attempt = timeout(limit, async {
        let mut handshake = pin!(connect_and_close(&separate));
        if let Ok(result) = timeout(patience, &mut handshake).await {
            return result;
        }

        // A small device may serve one connection at a time. If this handshake were abandoned, it
        // would stay in the device's queue, and delay the next connection of a check.
        idle.forget(slot);
        handshake.await
    });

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
