//! One request over HTTP/2, where a server has chosen it.
//!
//! The answer is written as HTTP/1.1 would have it, so that all that judges answers knows one form.
//! Start reading at [`converse`].
//! Does not know what an answer means.

use std::pin::pin;

use h2::client::SendRequest;
use health::{Doubt, Phase, Reason};
use hyper::Version;
use hyper::body::Bytes;
use net::connect::{Socket, io_error};
use net::draining::Draining;
use net::trace::ProbeError;
use tokio::io::{AsyncRead, AsyncWrite};

use super::request::Request;
use super::response::{HEAD_MAX, Response};
use crate::Run;

/// Headers of a connection, which HTTP/2 has no place for (RFC 9113, section 8.2.2).
const OF_CONNECTIONS: [&str; 6] = [
    "connection",
    "host",
    "keep-alive",
    "proxy-connection",
    "transfer-encoding",
    "upgrade",
];

/// Whether the server has chosen HTTP/2.
pub(crate) fn is_chosen(socket: &Socket) -> bool {
    let Socket::Tls(stream) = socket else {
        return false;
    };
    stream.get_ref().1.alpn_protocol() == Some(b"h2")
}

/// Sends a request that was written for HTTP/1.1, and reads the answer into `response`.
pub(crate) async fn converse(
    run: &Run<'_>,
    socket: Socket,
    request: &[u8],
    response: &mut Response,
) -> Result<(), ProbeError> {
    run.enter(Phase::Processing);
    match socket {
        Socket::Plain(stream) => over(run, stream, request, response).await,
        Socket::Tls(stream) => over(run, *stream, request, response).await,
        Socket::Legacy(_) => unreachable!("it was never chosen there"),
    }
}

async fn over<S>(
    run: &Run<'_>,
    stream: S,
    request: &[u8],
    response: &mut Response,
) -> Result<(), ProbeError>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let (client, connection) = h2::client::Builder::new()
        .max_header_list_size(u32::try_from(HEAD_MAX).unwrap_or(u32::MAX))
        .handshake(Draining::new(stream))
        .await
        .map_err(|e| fault(&e))?;
    let mut talk = pin!(exchange(run, client, request, response));
    tokio::select! {
        biased;
        done = &mut talk => done,
        ended = connection => match ended {
            Err(error) => Err(fault(&error)),
            // What came before the end can still be read.
            Ok(()) => talk.await,
        },
    }
}

async fn exchange(
    run: &Run<'_>,
    client: SendRequest<Bytes>,
    request: &[u8],
    response: &mut Response,
) -> Result<(), ProbeError> {
    let unsendable = |why: String| ProbeError::local(Doubt::Unable, format!("over HTTP/2: {why}"));
    let written = Request::parse(request).ok_or_else(|| unsendable("no request".to_owned()))?;
    let host = String::from_utf8_lossy(written.header("Host")).into_owned();
    let mut head = hyper::Request::builder()
        .version(Version::HTTP_2)
        .method(written.method.as_str())
        .uri(format!("https://{host}{}", written.path));
    for (name, value) in &written.headers {
        let mut ours = OF_CONNECTIONS.iter();
        if !ours.any(|known| known.eq_ignore_ascii_case(name)) {
            head = head.header(name.to_ascii_lowercase(), &value[..]);
        }
    }
    let head = head
        .body(())
        .map_err(|error| unsendable(error.to_string()))?;
    let mut client = client.ready().await.map_err(|e| fault(&e))?;
    let has_body = !written.body.is_empty();
    let (answer, mut body) = client
        .send_request(head, !has_body)
        .map_err(|e| fault(&e))?;
    if has_body {
        body.send_data(written.body.into(), true)
            .map_err(|e| fault(&e))?;
    }
    let answer = answer.await.map_err(|e| fault(&e))?;
    run.enter(Phase::Transfer);
    run.trace.answered(answer.status().as_u16());
    let mut is_done = response.feed(&as_http_1(&answer))?;
    let mut stream = answer.into_body();
    while !is_done {
        let Some(part) = stream.data().await else {
            return response.end();
        };
        let part = part.map_err(|e| fault(&e))?;
        let _ = stream.flow_control().release_capacity(part.len());
        if !part.is_empty() {
            is_done = response.feed(&part)?;
        }
        is_done |= response.is_enough();
        run.reserve(response).await?;
    }
    Ok(())
}

/// The head of an answer as HTTP/1.1 has it.
fn as_http_1<B>(answer: &hyper::Response<B>) -> Vec<u8> {
    let mut head = format!("HTTP/1.1 {} \r\n", answer.status().as_u16()).into_bytes();
    for (name, value) in answer.headers() {
        let line = [name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"];
        head.extend_from_slice(&line.concat());
    }
    head.extend_from_slice(b"\r\n");
    head
}

/// What a fault of HTTP/2 says of a server.
pub(crate) fn fault(error: &h2::Error) -> ProbeError {
    match error.get_io() {
        Some(error) => io_error(error, Phase::Processing),
        None => ProbeError::new(Reason::Unexpected, format!("no HTTP/2: {error}")),
    }
}
