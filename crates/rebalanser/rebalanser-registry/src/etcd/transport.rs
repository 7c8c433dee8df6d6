//! One TCP connection to an etcd server, with or without TLS, that records why it failed.
//!
//! gRPC reports "transport error" for a wrong CA, a wrong name and a closed port alike.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tonic::transport::{Channel, Endpoint};
use tower::service_fn;

use crate::tls::trust;
use crate::{Refusal, Tls, net};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);
/// etcd disconnects clients that ping more often than every 5 s (`--grpc-keepalive-min-time`), or without a stream.
const PING: Duration = Duration::from_secs(6);
const PLAIN: &str = "etcd:// or http://";

/// The error of a request that found its connection closed, and therefore was not sent.
pub(super) const CLOSED: &str = "the connection was closed before the request";

pub(super) trait Stream: AsyncRead + AsyncWrite + Send {}
impl<T: AsyncRead + AsyncWrite + Send> Stream for T {}

/// What is known about a channel's connection.
#[derive(Default)]
pub(super) struct Health {
    is_closed: AtomicBool,
    mismatch: OnceLock<String>,
}

impl Health {
    pub(super) fn is_open(&self) -> bool {
        !self.is_closed.load(Ordering::Relaxed)
    }

    /// Why the server closed the connection, if the two sides' TLS settings do not match.
    pub(super) fn mismatch(&self) -> Option<Refusal> {
        self.mismatch.get().cloned().map(Refusal::Handshake)
    }
}

/// Connects to `address` and, with `tls`, verifies it as `server` and negotiates `protocol`.
pub(super) async fn dial(
    server: &str,
    address: SocketAddr,
    tls: Option<&Tls>,
    protocol: &str,
) -> Result<Pin<Box<dyn Stream>>, Refusal> {
    let stream = net::connect_to(address).await;
    let stream = stream.map_err(|error| Refusal::Unreachable(error.to_string()))?;
    let Some(tls) = tls else {
        return Ok(Box::pin(stream));
    };

    let mut config = trust::config(tls).map_err(Refusal::Handshake)?;
    config.alpn_protocols = vec![protocol.into()];
    let name = trust::server_name(server).map_err(Refusal::Handshake)?;
    let handshake = TlsConnector::from(Arc::new(config)).connect(name, stream);

    let why = match timeout(HANDSHAKE_TIMEOUT, handshake).await {
        Ok(Ok(stream)) => return Ok(Box::pin(stream)),
        Ok(Err(error)) => trust::explain(&error, tls, PLAIN).unwrap_or_else(|| {
            format!(
                "the server closed the connection during the TLS handshake ({error}); use \
                 {PLAIN} for a server without TLS"
            )
        }),
        Err(_) => {
            let why = format!("the TLS handshake timed out after {HANDSHAKE_TIMEOUT:?}");
            return Err(Refusal::Unreachable(why));
        }
    };
    Err(Refusal::Handshake(why))
}

/// A channel that never reconnects: the next connection to the same address could reach another registry.
pub(super) async fn open(
    server: &str,
    address: SocketAddr,
    tls: Option<&Tls>,
) -> Result<(Channel, Arc<Health>), Refusal> {
    let health = Arc::new(Health::default());
    let mut observed = Some(TokioIo::new(Observed {
        stream: dial(server, address, tls, "h2").await?,
        tls: tls.cloned(),
        health: health.clone(),
        has_received: false,
    }));
    let once = service_fn(move |_| {
        std::future::ready(observed.take().ok_or_else(|| io::Error::other(CLOSED)))
    });

    let scheme = if tls.is_some() { "https" } else { "http" };
    // With an https URI tonic would do TLS itself. Servers see the origin.
    let origin = format!("{scheme}://{server}").parse().unwrap_or_default();
    let endpoint = Endpoint::from_static("http://etcd")
        .origin(origin)
        .http2_keep_alive_interval(PING)
        .keep_alive_timeout(PING / 2)
        .keep_alive_while_idle(false);

    match endpoint.connect_with_connector(once).await {
        Ok(channel) => Ok((channel, health)),
        Err(error) => Err(health
            .mismatch()
            .unwrap_or_else(|| Refusal::Unreachable(error.to_string()))),
    }
}

/// A stream that reports to a [`Health`].
struct Observed {
    stream: Pin<Box<dyn Stream>>,
    tls: Option<Tls>,
    health: Arc<Health>,
    has_received: bool,
}

impl Observed {
    /// Hides write errors until the first byte has arrived, so that the next read reports the server's reason.
    fn defer<T>(&self, written: Poll<io::Result<T>>, success: T) -> Poll<io::Result<T>> {
        match written {
            Poll::Ready(Err(_)) if !self.has_received => Poll::Ready(Ok(success)),
            other => other,
        }
    }

    /// A server rejects a client certificate only after the client's side of the handshake is complete.
    fn note(&mut self, read: &io::Result<usize>) {
        self.has_received |= matches!(read, Ok(1..));
        let why = match (read, &self.tls) {
            _ if self.has_received => None,
            (Err(error), Some(tls)) => trust::explain(error, tls, PLAIN),
            (Ok(_), Some(_)) => None,
            (_, None) => Some(
                "the server closed the connection without a response; use etcds:// or \
                     https:// for a server that requires TLS"
                    .to_owned(),
            ),
        };
        if let Some(why) = why {
            self.health.mismatch.get_or_init(|| why);
        }
    }
}

impl Drop for Observed {
    fn drop(&mut self) {
        self.health.is_closed.store(true, Ordering::Relaxed);
    }
}

impl AsyncRead for Observed {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = ready!(self.stream.as_mut().poll_read(cx, buffer));
        let read = read.map(|()| buffer.filled().len() - before);
        self.note(&read);
        Poll::Ready(read.map(drop))
    }
}

impl AsyncWrite for Observed {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = self.stream.as_mut().poll_write(cx, bytes);
        self.defer(written, bytes.len())
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = self.stream.as_mut().poll_flush(cx);
        self.defer(flushed, ())
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream.as_mut().poll_shutdown(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = self.stream.as_mut().poll_write_vectored(cx, bytes);
        self.defer(written, bytes.iter().map(|slice| slice.len()).sum())
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}
