//! Accepts HTTP connections, limits their number, times out slow clients and shuts down gracefully.

mod names;
mod pages;
mod prefix;
mod suffixes;
mod write_timeout;

use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;

use agent::handle::NodeHandle;
use axum::Router;
use axum::body::Body;
use axum::extract::ConnectInfo;
use axum::http::{Method, Request, StatusCode, Uri};
use axum::response::{IntoResponse, Redirect, Response};
use base::Duration;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_rustls::TlsAcceptor;
use tower::ServiceExt as _;

use super::{auth, no_route, router_of, ui};
use crate::state::AppState;
use write_timeout::WriteTimeout;

/// The timeout for request headers and for idle connections.
const HEAD_WAIT: Duration = Duration::from_secs(10);
/// How long responses may continue after shutdown starts.
const GRACE: Duration = Duration::from_secs(1);
/// The delay after a failed accept, for example when descriptors run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

const TOO_MANY: &[u8] = b"HTTP/1.1 503 Service Unavailable\r\n\
    content-type: application/problem+json\r\n\
    retry-after: 1\r\nconnection: close\r\n\r\n\
    {\"type\":\"about:blank\",\"title\":\"Service Unavailable\",\"status\":503,\
    \"detail\":\"too many connections are open; close some or try again\"}";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Audience {
    Operators,
    Visitors,
}

/// What a listener serves, and to whom.
#[derive(Clone)]
struct Site {
    pages: ui::PublicPages,
    router: Router,
    audience: Audience,
}

/// Serves the API and the UI until the node stops, then waits at most a second for responses in
/// progress. Connections beyond `max_connections` get a 503 response and are counted.
pub async fn serve(listener: TcpListener, handle: Arc<NodeHandle>, max_connections: usize) {
    accept(listener, handle, max_connections, Audience::Operators).await;
}

/// Like [`serve`], but only for the status pages, their files and the badges of public targets.
pub async fn serve_public(listener: TcpListener, handle: Arc<NodeHandle>, max_connections: usize) {
    accept(listener, handle, max_connections, Audience::Visitors).await;
}

async fn accept(
    listener: TcpListener,
    handle: Arc<NodeHandle>,
    max_connections: usize,
    audience: Audience,
) {
    // Event streams stay open for hours, so they may use only half of the connections.
    let streams = (max_connections / 2).clamp(1, 4_096);
    let pages = ui::PublicPages::new(AppState::new(Arc::clone(&handle), streams));
    let site = Site {
        router: router_of(&pages),
        pages,
        audience,
    };

    let permits = Arc::new(Semaphore::new(max_connections.min(Semaphore::MAX_PERMITS)));
    let mut connections = tokio::task::JoinSet::new();
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            () = stopped(&handle) => break,
        };
        while connections.try_join_next().is_some() {}
        match accepted {
            Ok((stream, peer)) => match Arc::clone(&permits).try_acquire_owned() {
                Ok(permit) => {
                    let site = site.clone();
                    let handle = Arc::clone(&handle);
                    connections.spawn(handle_connection(stream, peer, site, handle, permit));
                }
                Err(_) => refuse(&stream, &handle),
            },
            Err(error) => {
                handle.meters().api_refused.add(1);
                tracing::warn!(event = "api_accept_failed", %error, "cannot accept an API connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }

    drop(listener);
    let all_ended = async { while connections.join_next().await.is_some() {} };
    if tokio::time::timeout(GRACE, all_ended).await.is_err() {
        tracing::info!(
            event = "api_connections_aborted",
            "closing API connections that are still open after {GRACE:?}"
        );
    }
}

async fn stopped(handle: &NodeHandle) {
    // The handle owns the sender, so the channel cannot close.
    let mut stopping = handle.watch_stopping();
    drop(stopping.wait_for(|&is| is).await);
}

fn refuse(stream: &TcpStream, handle: &NodeHandle) {
    handle.meters().api_refused.add(1);
    // Best effort: if the response does not fit the socket buffer, the connection is just closed.
    let _ = stream.try_write(TOO_MANY);
}

async fn handle_connection(
    stream: TcpStream,
    peer: SocketAddr,
    site: Site,
    handle: Arc<NodeHandle>,
    permit: OwnedSemaphorePermit,
) {
    let _ = stream.set_nodelay(true);
    let secured = handle.settings().secured.clone();
    let Some(secured) = secured else {
        return serve_http(WriteTimeout::new(stream), peer, site, handle, permit).await;
    };

    // A TLS handshake starts with byte 22. A letter means that the client used http://.
    let mut first = [0];
    let begun = tokio::time::timeout(HEAD_WAIT, stream.peek(&mut first)).await;
    if matches!(begun, Ok(Ok(1))) && first[0].is_ascii_alphabetic() {
        // Unread input would cause a reset, which discards the response.
        let _ = stream.try_read(&mut [0; 8_192]);
        let response = format!("{BAD_REQUEST_HEAD}{}\n", ::api::phrases::HTTPS_REQUIRED);
        let _ = stream.try_write(response.as_bytes());
        return;
    }

    let acceptor = TlsAcceptor::from(secured.0);
    let handshake =
        tokio::time::timeout(HEAD_WAIT, acceptor.accept(WriteTimeout::new(stream))).await;
    match handshake {
        Ok(Ok(stream)) => serve_http(stream, peer, site, handle, permit).await,
        Ok(Err(error)) => {
            tracing::debug!(event = "api_tls_failed", %error, "TLS handshake with an API client failed")
        }
        Err(_) => tracing::debug!(
            event = "api_tls_failed",
            "TLS handshake with an API client timed out"
        ),
    }
}

const BAD_REQUEST_HEAD: &str = "HTTP/1.1 400 Bad Request\r\n\
    content-type: text/plain\r\nconnection: close\r\n\r\n";

async fn serve_http<S>(
    stream: S,
    peer: SocketAddr,
    site: Site,
    handle: Arc<NodeHandle>,
    permit: OwnedSemaphorePermit,
) where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let permit = Arc::new(permit);
    let service = service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(ConnectInfo(peer));
        site.respond(request, &permit)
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
        tracing::debug!(event = "api_connection_failed", %error, "API connection failed");
    }
}

impl Site {
    fn respond(
        &self,
        mut request: Request<Incoming>,
        permit: &Arc<OwnedSemaphorePermit>,
    ) -> Responding {
        let handle = &*self.pages.app.handle;
        let is_visitor = self.audience == Audience::Visitors;
        if let Some(visit) = pages::resolve(handle, &request, is_visitor) {
            let pages = self.pages.clone();
            return Box::pin(async move {
                let response = visit.respond(&pages, request.map(Body::new)).await;
                Ok(super::harden(response).await)
            });
        }

        let Some(uri) = route(handle, self.audience, &request) else {
            // The web UI's 404 page would reveal the node's name and the number of outages.
            let path = request.uri().path();
            let response = if is_page_prefix(handle, path) && is_visitor {
                Redirect::temporary(&format!("{path}/")).into_response()
            } else {
                no_route(path)
            };
            return Box::pin(async { Ok(super::harden(response).await) });
        };

        *request.uri_mut() = uri;
        let path = request.uri().path();
        let is_heartbeat = path.starts_with("/v1/push/") || path.starts_with("/api/push/");
        let response: Responding = Box::pin(self.router.clone().oneshot(request));
        if is_heartbeat {
            detach(response, Arc::clone(permit))
        } else {
            response
        }
    }
}

/// Whether this is the path of `status_page.url` without the slash that the page's links need.
fn is_page_prefix(handle: &NodeHandle, path: &str) -> bool {
    let page = handle.status_page();
    path == config::public_paths::prefix(page.url.as_deref().unwrap_or_default())
}

/// The URI for the router, or `None` if the request must not reach it.
fn route(handle: &NodeHandle, audience: Audience, request: &Request<Incoming>) -> Option<Uri> {
    let is_target = |name: &str| handle.view().resolve(name).is_some();
    let rejoin = |uri| {
        names::rejoin(
            suffixes::to_query(&uri, &is_target).unwrap_or(uri),
            &is_target,
        )
    };

    let is_visitor = audience == Audience::Visitors;
    let page = handle.status_page();
    let page = config::public_paths::prefix(page.url.as_deref().unwrap_or_default());
    let uri = match prefix::below_page(page, request.uri(), is_visitor) {
        Some(uri) => rejoin(uri),
        None if prefix::is_public_below(page, request.uri()) && *page != handle.prefix() => {
            return None;
        }
        None if handle.settings().url.is_none()
            && prefix::is_access(&handle.prefix(), request.uri()) =>
        {
            let query = request.uri().query().unwrap_or_default();
            format!("/access?{query}").parse().ok()?
        }
        None => prefix::route(&handle.prefix(), request.uri(), &rejoin)?,
    };

    // This is judged by the final path, so no prefix can lead a visitor to another route.
    let is_public = || {
        matches!(*request.method(), Method::GET | Method::HEAD)
            && (["/status", ui::FEED, ui::LOGO].contains(&uri.path())
                || auth::is_public_file(handle, uri.path()))
    };
    (!is_visitor || is_public()).then_some(uri)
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
