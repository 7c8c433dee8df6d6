//! Connections of API and page: accepted, bounded, ended.
//!
//! hyper speaks HTTP/1.1; what is ours is the bound on how many are open, the limits on slow
//! clients and the end within a second once the node stops.

mod write_timeout;

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;

use axum::Router;
use axum::http::{Request, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use base::Duration;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_rustls::TlsAcceptor;
use tower::ServiceExt as _;

use super::router_with;
use crate::handle::NodeHandle;
use write_timeout::WriteTimeout;

/// How long the head of a request may take, and how long a connection may wait for the next one.
const HEAD_WAIT: Duration = Duration::from_secs(10);
/// How long answers may go on once the node stops.
const GRACE: Duration = Duration::from_secs(1);
/// How long to wait after an accept that failed, as without descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

const TOO_MANY: &[u8] = b"HTTP/1.1 503 Service Unavailable\r\n\
    content-type: application/problem+json\r\n\
    retry-after: 1\r\nconnection: close\r\n\r\n\
    {\"type\":\"about:blank\",\"title\":\"Service Unavailable\",\"status\":503,\
    \"detail\":\"too many connections are open; close some or try again\"}";

/// Serves API and page on `listener` until the front says that the node is stopping, then lets
/// answers under way end for at most a second. More than `max_connections` at a time are
/// answered with 503 and counted.
pub async fn serve(listener: TcpListener, handle: Arc<NodeHandle>, max_connections: usize) {
    // Streams of events stay open for hours: they never take the room that a question needs.
    let router = router_with(Arc::clone(&handle), (max_connections / 2).clamp(1, 4_096));
    let room = Arc::new(Semaphore::new(max_connections.min(Semaphore::MAX_PERMITS)));
    let mut connections = tokio::task::JoinSet::new();
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = stopped(&handle) => break,
        };
        while connections.try_join_next().is_some() {}
        match accepted {
            Ok((stream, _)) => match Arc::clone(&room).try_acquire_owned() {
                Ok(permit) => {
                    connections.spawn(converse(
                        stream,
                        router.clone(),
                        Arc::clone(&handle),
                        permit,
                    ));
                }
                Err(_) => turn_away(&stream, &handle),
            },
            Err(error) => {
                handle.meters.api_refused.add(1);
                tracing::warn!(%error, "API connection not accepted");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
    drop(listener);
    let all_ended = async { while connections.join_next().await.is_some() {} };
    if tokio::time::timeout(GRACE, all_ended).await.is_err() {
        tracing::info!("API connections cut off after {GRACE:?}");
    }
}

/// Returns once the node is stopping.
async fn stopped(handle: &NodeHandle) {
    // The sender lives in the front, so this ends only by the value.
    let mut stopping = handle.stopping.subscribe();
    drop(stopping.wait_for(|&is| is).await);
}

fn turn_away(stream: &TcpStream, handle: &NodeHandle) {
    handle.meters.api_refused.add(1);
    // Said if it fits the socket's buffer; a client that can't even take that is just closed.
    let _unsaid = stream.try_write(TOO_MANY);
}

async fn converse(
    stream: TcpStream,
    router: Router,
    handle: Arc<NodeHandle>,
    permit: OwnedSemaphorePermit,
) {
    let _slower = stream.set_nodelay(true);
    let secured = handle.settings.load().secured.clone();
    let Some(secured) = secured else {
        return speak(WriteTimeout::new(stream), router, handle, permit).await;
    };
    // The first byte of TLS is 22; a letter is HTTP from somebody who wrote http:// by mistake.
    let mut first = [0];
    let begun = tokio::time::timeout(HEAD_WAIT, stream.peek(&mut first)).await;
    if matches!(begun, Ok(Ok(1))) && first[0].is_ascii_alphabetic() {
        // What is left unread would take the answer with it.
        let _read = stream.try_read(&mut [0; 8_192]);
        let _unsaid = stream.try_write(SPEAKS_TLS);
        return;
    }
    let acceptor = TlsAcceptor::from(secured.0);
    let shaken = tokio::time::timeout(HEAD_WAIT, acceptor.accept(WriteTimeout::new(stream))).await;
    match shaken {
        Ok(Ok(stream)) => speak(stream, router, handle, permit).await,
        Ok(Err(error)) => tracing::debug!(%error, "no TLS with a client of the API"),
        Err(_) => tracing::debug!("no TLS in time with a client of the API"),
    }
}

const SPEAKS_TLS: &[u8] = b"HTTP/1.1 400 Bad Request\r\n\
    content-type: text/plain\r\nconnection: close\r\n\r\n\
    this port speaks https\n";

async fn speak<S>(stream: S, router: Router, handle: Arc<NodeHandle>, permit: OwnedSemaphorePermit)
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let known = Arc::clone(&handle);
    let permit = Arc::new(permit);
    let service = service_fn(move |request| {
        let request = without(&known.prefix(), request);
        let is_heartbeat = request.uri().path().starts_with("/v1/push/");
        let mut response: Responding = Box::pin(router.clone().oneshot(request));
        if is_heartbeat {
            response = detach(response, Arc::clone(&permit));
        }
        response
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_WAIT)
        .serve_connection(TokioIo::new(stream), service);
    let mut connection = std::pin::pin!(connection);
    let ended = tokio::select! {
        ended = connection.as_mut() => ended,
        () = stopped(&handle) => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "API connection ended");
    }
}

type Responding = Pin<Box<dyn Future<Output = Result<Response, Infallible>> + Send>>;

/// Runs a handler to its end. Otherwise hyper cancels it when the client disconnects.
fn detach(response: Responding, permit: Arc<OwnedSemaphorePermit>) -> Responding {
    let task = tokio::spawn(async move {
        let _permit = permit;
        response.await
    });
    let failed = |_| Ok(StatusCode::INTERNAL_SERVER_ERROR.into_response());
    Box::pin(async move { task.await.unwrap_or_else(failed) })
}

/// A proxy may pass the path on as people typed it, or without what leads to this node.
fn without(
    prefix: &str,
    mut request: Request<hyper::body::Incoming>,
) -> Request<hyper::body::Incoming> {
    if let Some(uri) = shortened(prefix, request.uri()) {
        *request.uri_mut() = uri;
    }
    request
}

fn shortened(prefix: &str, uri: &Uri) -> Option<Uri> {
    let path = uri.path_and_query()?.as_str();
    let rest = path.strip_prefix(prefix).filter(|_| !prefix.is_empty())?;
    match rest.chars().next() {
        Some('/') => rest.parse().ok(),
        None | Some('?') => format!("/{rest}").parse().ok(),
        Some(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_is_taken_off_where_a_proxy_left_it() {
        let short = |prefix, path: &str| {
            let uri = shortened(prefix, &path.parse().expect("a path"));
            uri.map(|uri| uri.to_string())
        };
        assert_eq!(
            short("/up", "/up/v1/targets?q=a"),
            Some("/v1/targets?q=a".to_owned())
        );
        assert_eq!(short("/up", "/up?q=a"), Some("/?q=a".to_owned()));
        assert_eq!(short("/up", "/up"), Some("/".to_owned()));
        assert_eq!(short("/up", "/upper"), None);
        assert_eq!(short("/up", "/v1/targets"), None);
        assert_eq!(short("", "/v1/targets"), None);
    }
}
