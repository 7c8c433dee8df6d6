//! A connection to a target: opened, secured, written to and read from.
//!
//! Sockets are set up before they connect: closed by reset they leave nothing behind, and without
//! quick ACK the last packet of the handshake rides on the request. Reading borrows one buffer
//! per thread, so that ten thousand waiting checks hold none. Start reading at [`connect`].
//! Does not know what is said over a connection, nor which address of a name answers (`reach.rs`).

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::{Duration, Instant};

use health::{Phase, Reason};
use socket2::{Domain, Protocol, Type};
use tokio::io::ReadBuf;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

use crate::endpoint::{Endpoint, Host};
use crate::guard::Guard;
use crate::options::Close;
use crate::options::Family;
use crate::proxy::Proxy;
use crate::reach::reach;
use crate::resolver::Names;
use crate::tls::error::{RENEGOTIATION, tls_error};
use crate::tls::{self, TlsStream, TlsTarget};
use crate::trace::ProbeError;
use crate::trace::Trace;

const SCRATCH: usize = 32 << 10;

/// Where a target is and how connections to it are made.
pub struct ConnectOptions {
    /// The target's host and port.
    pub endpoint: Endpoint,
    /// Which addresses of a name are used.
    pub family: Family,
    /// How connections are closed.
    pub close: Close,
    /// Whether the first connection uses TLS. A redirect may need `secure` even if it does not.
    pub starts_secure: bool,
    /// TLS settings, if any connection may need them.
    pub secure: Option<Box<TlsTarget>>,
    /// Restricts the addresses that may be reached.
    pub guard: Option<Arc<Guard>>,
    /// The proxy through which the target is reached.
    pub proxy: Option<Box<Proxy>>,
    /// The target's own resolver, used instead of the system's.
    pub names: Option<Arc<Names>>,
}

impl ConnectOptions {
    /// Direct, unrestricted connections without TLS.
    #[must_use]
    pub const fn new(endpoint: Endpoint) -> Self {
        Self {
            endpoint,
            family: Family::Any,
            close: Close::Reset,
            starts_secure: false,
            secure: None,
            guard: None,
            proxy: None,
            names: None,
        }
    }
}

/// Opens the connections of one check and records their progress.
pub struct Connector<'a> {
    /// The target's options.
    pub options: &'a ConnectOptions,
    /// The system's resolver.
    pub system_names: &'a Names,
    /// Records phases and addresses, so that a timeout can name its phase.
    pub trace: &'a Trace,
    /// The check's deadline.
    pub until: Instant,
}

impl Connector<'_> {
    /// The resolver for this target.
    #[must_use]
    pub fn names(&self) -> &Names {
        self.options.names.as_deref().unwrap_or(self.system_names)
    }

    /// Records the start of a phase.
    pub fn enter(&self, phase: Phase) {
        self.trace.enter(phase);
    }

    /// Whether the check must start again because the server requested a renegotiation. If so, its
    /// further connections use OpenSSL. Returns true at most once per check.
    pub fn retries_with_openssl(&self, error: &ProbeError) -> bool {
        // Callers add context to the detail, such as the URL of a redirect.
        let detail = error.detail.as_deref().unwrap_or_default();
        detail.contains(RENEGOTIATION) && !self.trace.needs_openssl.replace(true)
    }
}

thread_local! {
    /// What is read lies here only until the reader has looked at it.
    static BUFFER: RefCell<Box<[u8]>> = RefCell::new(vec![0; SCRATCH].into());
}

/// A connection, secured or not.
pub enum Socket {
    Plain(TcpStream),
    Tls(Box<TlsStream>),
}

/// Opens a connection to `endpoint`, through the target's proxy if it has one. `talk`: small writes
/// will follow each other.
pub async fn connect(
    connector: &Connector<'_>,
    endpoint: &Endpoint,
    secure: Option<&TlsTarget>,
    talk: bool,
) -> Result<Socket, ProbeError> {
    match &connector.options.proxy {
        None => directly(connector, endpoint, secure, talk).await,
        Some(proxy) => Box::pin(proxy.connect(connector, endpoint, secure)).await,
    }
}

/// Opens a connection, has `agree` talk about TLS in plain text, and shakes hands; once more if a
/// resumed session tells of the past.
pub async fn upgraded(
    connector: &Connector<'_>,
    endpoint: &Endpoint,
    secure: &TlsTarget,
    agree: impl AsyncFn(&mut Socket) -> Result<(), ProbeError>,
) -> Result<Socket, ProbeError> {
    let open = async || {
        let mut socket = directly(connector, endpoint, None, true).await?;
        agree(&mut socket).await?;
        match socket {
            Socket::Plain(stream) => Ok(stream),
            Socket::Tls(_) => unreachable!("the connection was opened without TLS"),
        }
    };
    tls::connect(connector, secure, open().await?, open).await
}

/// Opens a connection to `endpoint` itself.
pub(crate) async fn directly(
    connector: &Connector<'_>,
    endpoint: &Endpoint,
    secure: Option<&TlsTarget>,
    talk: bool,
) -> Result<Socket, ProbeError> {
    let no_delay = talk || secure.is_some();
    let (stream, address) = match &endpoint.host {
        Host::Ip(ip) => {
            let address = SocketAddr::new(*ip, endpoint.port);
            allowed(connector, address)?;
            (open(connector, address, no_delay).await?, address)
        }
        Host::Name(name) => Box::pin(reach(connector, name, endpoint.port, no_delay)).await?,
    };
    match secure {
        None => Ok(Socket::Plain(stream)),
        Some(secure) => {
            let reconnect = async move || open(connector, address, true).await;
            Box::pin(tls::connect(connector, secure, stream, reconnect)).await
        }
    }
}

/// Whether whoever made the target may lead it to `address`.
pub fn allowed(connector: &Connector<'_>, address: SocketAddr) -> Result<(), ProbeError> {
    let guard = connector.options.guard.as_ref();
    match guard.and_then(|guard| Some((guard.denies(address.ip())?, guard.setting()))) {
        None => Ok(()),
        Some((range, setting)) => {
            let detail = format!("{address} is {range}; {setting} opens ranges");
            Err(ProbeError::new(Reason::Denied, detail))
        }
    }
}

async fn open(
    connector: &Connector<'_>,
    address: SocketAddr,
    no_delay: bool,
) -> Result<TcpStream, ProbeError> {
    connector.enter(Phase::Connect);
    connector.trace.connecting(address);
    match dial(address, connector.options.close, no_delay).await {
        Ok(stream) => {
            opened(connector, &stream);
            Ok(stream)
        }
        Err(error) => {
            not_opened(connector, address, &error);
            Err(ProbeError::io(&error, Phase::Connect, Some(address)))
        }
    }
}

/// One TCP handshake, whoever waits for it.
pub(crate) async fn dial(
    address: SocketAddr,
    close: Close,
    no_delay: bool,
) -> io::Result<TcpStream> {
    socket(address, close, no_delay)?.connect(address).await
}

/// Notes from which address this machine speaks.
pub(crate) fn opened(connector: &Connector<'_>, stream: &TcpStream) {
    if let Ok(local) = stream.local_addr() {
        connector.trace.connected_from(local.ip());
    }
}

/// The same where there is no connection, because it was refused.
pub(crate) fn not_opened(connector: &Connector<'_>, address: SocketAddr, error: &io::Error) {
    if error.kind() == io::ErrorKind::ConnectionRefused
        && let Some(local) = source_towards(address)
    {
        connector.trace.connected_from(local);
    }
}

/// The address from which this machine would speak to `address`; no packet is sent.
fn source_towards(address: SocketAddr) -> Option<IpAddr> {
    let socket = socket2::Socket::new(Domain::for_address(address), Type::DGRAM, None).ok()?;
    socket.connect(&address.into()).ok()?;
    Some(socket.local_addr().ok()?.as_socket()?.ip())
}

fn socket(address: SocketAddr, close: Close, no_delay: bool) -> io::Result<TcpSocket> {
    let kind = Type::STREAM.nonblocking();
    let socket = socket2::Socket::new(Domain::for_address(address), kind, Some(Protocol::TCP))?;
    if close == Close::Reset {
        socket.set_linger(Some(Duration::ZERO))?;
    }
    if no_delay {
        socket.set_tcp_nodelay(true)?;
    } else {
        #[cfg(target_os = "linux")]
        socket.set_tcp_quickack(false)?;
    }
    Ok(TcpSocket::from_std_stream(socket.into()))
}

impl Socket {
    /// Writes everything.
    pub async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self {
            Self::Plain(stream) => stream.write_all(bytes).await,
            Self::Tls(stream) => {
                stream.write_all(bytes).await?;
                stream.flush().await
            }
        }
    }

    /// Waits for bytes and shows them to `take`: at least one, or none if the peer closed.
    pub async fn receive<T>(&mut self, mut take: impl FnMut(&[u8]) -> T) -> io::Result<T> {
        poll_fn(|cx| {
            BUFFER.with_borrow_mut(|room| {
                let mut buffer = ReadBuf::new(room);
                match ready!(self.poll_read(cx, &mut buffer)) {
                    Ok(()) => Poll::Ready(Ok(take(buffer.filled()))),
                    // Many servers close TLS without saying so: the same as closing.
                    Err(e) if e.kind() == io::ErrorKind::UnexpectedEof => {
                        Poll::Ready(Ok(take(&[])))
                    }
                    Err(e) => Poll::Ready(Err(e)),
                }
            })
        })
        .await
    }

    fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self {
            Self::Plain(stream) => Pin::new(stream).poll_read(cx, buffer),
            Self::Tls(stream) => stream.poll_response(cx, buffer),
        }
    }

    fn tcp(&self) -> &TcpStream {
        match self {
            Self::Plain(stream) => stream,
            Self::Tls(stream) => stream.tcp(),
        }
    }

    /// The local address.
    pub fn local(&self) -> Option<IpAddr> {
        self.tcp().local_addr().ok().map(|local| local.ip())
    }

    /// Acknowledges at once what came: a server that writes in pieces may wait for that, and we
    /// would measure our own silence.
    pub fn acknowledge(&self) {
        // This fails only if the connection is already closed.
        #[cfg(target_os = "linux")]
        let _ = socket2::SockRef::from(self.tcp()).set_tcp_quickack(true);
    }

    /// Whether the peer has neither closed nor said anything that nobody asked for.
    pub fn is_quiet(&mut self) -> bool {
        let mut room = [0; 1];
        let mut cx = Context::from_waker(Waker::noop());
        self.poll_read(&mut cx, &mut ReadBuf::new(&mut room))
            .is_pending()
    }

    /// Closes; a TLS peer that is not reset is told so, as far as that works at once.
    pub fn close(mut self, close: Close) {
        if let (Self::Tls(stream), Close::Fin) = (&mut self, close) {
            let mut cx = Context::from_waker(Waker::noop());
            let _ = Pin::new(stream).poll_shutdown(&mut cx);
        }
    }
}

/// What an error while talking says about the target.
pub fn io_error(error: &io::Error, phase: Phase) -> ProbeError {
    tls_error(error).unwrap_or_else(|| ProbeError::io(error, phase, None))
}
