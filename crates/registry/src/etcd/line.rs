//! One connection to a server, plain or encrypted, which remembers why it failed.
//!
//! gRPC's errors say "transport error" for a wrong authority, a wrong name and a closed port alike.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tonic::transport::{Channel, Endpoint};
use tower::service_fn;

use crate::Tls;
use crate::tls::trust;

/// A server that is there takes a connection within this time,
const REACH: Duration = Duration::from_secs(1);
/// and has agreed on keys within this one.
const AGREE: Duration = Duration::from_secs(2);

/// What a connection failed of.
#[derive(Clone, Debug)]
pub(super) struct Trouble {
    pub(super) why: String,
    /// A server was there, and the two did not get on.
    pub(super) is_handshake: bool,
}

/// Begins the error of a request that found no connection, and so was not sent.
pub(super) const NO_CONNECTION: &str = "no connection to ";

/// A server, and how it is reached.
#[derive(Clone, Debug)]
pub(super) struct Line {
    /// `HOST:PORT`.
    pub(super) server: String,
    pub(super) tls: Option<Tls>,
    trouble: Arc<Mutex<Option<Trouble>>>,
}

impl Line {
    pub(super) fn new(server: String, tls: Option<Tls>) -> Self {
        Self {
            server,
            tls,
            trouble: Arc::default(),
        }
    }

    /// What the last connection failed of; said once. It is for people: whether a request was sent, only its
    /// own error tells, as this may be of another connection.
    pub(super) fn trouble(&self) -> Option<Trouble> {
        self.told(Option::take)
    }

    fn told<T>(&self, ask: impl FnOnce(&mut Option<Trouble>) -> T) -> T {
        ask(&mut self.trouble.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn say(&self, why: &str, is_handshake: bool) {
        let why = format!("{}: {why}", self.server);
        self.told(|trouble| *trouble = Some(Trouble { why, is_handshake }));
    }

    /// A channel that connects now, and again whenever it must.
    pub(super) async fn open(&self, within: Duration) -> Result<Channel, tonic::transport::Error> {
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        // The first address is for tonic, which would do TLS itself for https; servers see the second.
        let endpoint = Endpoint::from_shared(format!("http://{}", self.server))?
            .origin(
                format!("{scheme}://{}", self.server)
                    .parse()
                    .unwrap_or_default(),
            )
            .timeout(within)
            .http2_keep_alive_interval(Duration::from_secs(2))
            .keep_alive_timeout(Duration::from_secs(2))
            .keep_alive_while_idle(true);
        let line = self.clone();
        let dial = service_fn(move |_| {
            let line = line.clone();
            async move { line.dial().await.map(TokioIo::new) }
        });
        endpoint.connect_with_connector(dial).await
    }

    async fn dial(self) -> io::Result<Connection> {
        self.told(|trouble| *trouble = None);
        let mut is_handshake = false;
        match self.connect(&mut is_handshake).await {
            Ok(stream) => Ok(Connection {
                stream,
                line: self,
                has_heard: false,
            }),
            Err(why) => {
                self.say(&why, is_handshake);
                let why = format!("{NO_CONNECTION}{}: {why}", self.server);
                Err(io::Error::other(why))
            }
        }
    }

    async fn connect(&self, is_handshake: &mut bool) -> Result<Pin<Box<dyn Stream>>, String> {
        let reached = timeout(REACH, TcpStream::connect(&self.server)).await;
        let stream = reached
            .map_err(|_| format!("no connection within {REACH:?}"))?
            .map_err(|error| error.to_string())?;
        stream
            .set_nodelay(true)
            .map_err(|error| error.to_string())?;
        let Some(tls) = &self.tls else {
            return Ok(Box::pin(stream));
        };
        *is_handshake = true;
        let mut config = trust::config(tls)?;
        config.alpn_protocols = vec![b"h2".to_vec()];
        let connector = TlsConnector::from(Arc::new(config));
        let name = trust::server_name(&self.server)?;
        let agreed = timeout(AGREE, connector.connect(name, stream)).await;
        let agreed = agreed.map_err(|_| format!("it did not agree on a key within {AGREE:?}"))?;
        match agreed {
            Ok(stream) => Ok(Box::pin(stream)),
            Err(error) => Err(trust::explain(&error, tls, "etcd:// or http://").unwrap_or_else(|| {
                format!("it broke off before a key was agreed on, as servers without TLS do ({error}); write etcd:// or http:// for those")
            })),
        }
    }
}

trait Stream: AsyncRead + AsyncWrite + Send {}
impl<T: AsyncRead + AsyncWrite + Send> Stream for T {}

/// Bytes to and from a server.
pub(super) struct Connection {
    stream: Pin<Box<dyn Stream>>,
    line: Line,
    has_heard: bool,
}

impl Connection {
    /// A server that refuses this client's certificate says so only after the client's side of the handshake is done.
    fn note(&mut self, read: &io::Result<usize>) {
        if self.has_heard {
            return;
        }
        match (read, &self.line.tls) {
            (Ok(1..), _) => self.has_heard = true,
            (Err(error), Some(tls)) => {
                if let Some(why) = trust::explain(error, tls, "etcd:// or http://") {
                    self.line.say(&why, true);
                }
            }
            (Ok(0) | Err(_), None) => {
                let why = "it closed the connection without a word, as servers that want TLS do; write etcds:// or https:// for those";
                self.line.say(why, true);
            }
            (Ok(0), Some(_)) => {}
        }
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let polled = self.stream.as_mut().poll_read(cx, buffer);
        if let Poll::Ready(read) = polled {
            let read = read.map(|()| buffer.filled().len() - before);
            self.note(&read);
            return Poll::Ready(read.map(|_| ()));
        }
        Poll::Pending
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.stream.as_mut().poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream.as_mut().poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream.as_mut().poll_shutdown(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.stream.as_mut().poll_write_vectored(cx, bytes)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}
