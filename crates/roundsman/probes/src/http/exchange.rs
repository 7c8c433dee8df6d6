//! Sends one request over an open connection and reads its response.
//!
//! Native checks, redirects, `/probe` and OAuth token requests all use this module.

use model::Phase;
use net::proxy::proxied_request;
use net::{Endpoint, ProbeError, Socket, io_error};

use super::excerpt::Reading;
use super::response::Response;
use super::{discard, http2};
use crate::Run;

/// Sends `request` in the negotiated HTTP version, then closes the connection.
///
/// `origin` is named in the request line if a proxy forwards the request. After an error,
/// `response` holds the part that was received.
pub(crate) async fn once(
    run: &Run<'_>,
    mut socket: Socket,
    origin: &Endpoint,
    request: &[u8],
    response: &mut Response,
) -> Result<(), ProbeError> {
    if http2::is_negotiated(&socket) {
        return Box::pin(http2::exchange(run, socket, request, response)).await;
    }
    let is_tls = !matches!(socket, Socket::Plain(..));
    let request = proxied_request(run, request, is_tls, origin);
    http1(run, &mut socket, &request, response).await?;
    socket.close(run.options.close);
    Ok(())
}

/// Sends `request` over HTTP/1.1 and reads as much of the response as `response` needs.
pub(crate) async fn http1(
    run: &Run<'_>,
    socket: &mut Socket,
    request: &[u8],
    response: &mut Response,
) -> Result<(), ProbeError> {
    run.enter(Phase::Processing);
    // A server may respond and close before it has read the whole request.
    let send_error = socket.send(request).await.err();

    let mut phase = Phase::Processing;
    let mut reading = Reading::new(run, request, response);
    let response = &mut *reading.response;
    loop {
        let is_done = match (receive(socket, response, phase).await, &send_error) {
            (Err(_), Some(error)) if response.is_empty() => {
                return Err(io_error(error, Phase::Processing));
            }
            (is_done, _) => is_done?,
        };

        // The status stays 0 during interim responses.
        if phase == Phase::Processing && response.status() != 0 {
            phase = Phase::Transfer;
            run.enter(phase);
            run.trace.record_status(response.status());
        }
        if is_done {
            break;
        }

        socket.acknowledge();
        run.reserve(response).await?;
        if response.discards_body() {
            let next = async |response: &mut Response| {
                let is_done = receive(socket, response, Phase::Transfer).await?;
                if !is_done {
                    socket.acknowledge();
                }
                Ok(is_done)
            };
            Box::pin(discard::body(run, response, next)).await?;
            break;
        }
    }

    reading.finish();
    Ok(())
}

/// Reads once. Returns whether the response is complete.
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
