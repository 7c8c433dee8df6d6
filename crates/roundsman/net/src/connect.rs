//! Connections to targets.
//!
//! Socket options are set before connecting: closing with a reset avoids TIME_WAIT, and disabling
//! quick ACK lets the request carry the handshake's last ACK. Reads borrow one buffer per thread,
//! so waiting checks hold none.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::{Duration, Instant};

use model::{Phase, Reason};
use rustix::io::Errno;
use socket2::{Domain, Protocol, Type};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, Interest, ReadBuf};
use tokio::net::{TcpStream, UnixStream};

use crate::endpoint::{Endpoint, Host};
use crate::guard::Guard;
use crate::options::Close;
use crate::options::Family;
use crate::proxy::Proxy;
use crate::reach::reach;
use crate::recycle;
use crate::resolver::Resolver;
use crate::tls::error::tls_error;
use crate::tls::{self, TlsStream, TlsTarget};
use crate::trace::ProbeError;
use crate::trace::Trace;

const SCRATCH: usize = 32 << 10;

/// Where a target is and how connections to it are made.
pub struct ConnectOptions {
    pub endpoint: Endpoint,
    /// Which addresses of a name are used.
    pub family: Family,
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
    pub names: Option<Arc<Resolver>>,
    /// Overrides how this machine opens the connection.
    pub local: Option<Box<Local>>,
}

/// A setting for this machine's end of a connection.
pub enum Local {
    Source(IpAddr),
    /// The path of a Unix socket that replaces the endpoint. A leading `@` selects the abstract
    /// namespace. The guard does not apply.
    Unix(String),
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
            local: None,
        }
    }

    #[must_use]
    pub fn source(&self) -> Option<IpAddr> {
        match self.local.as_deref()? {
            Local::Source(ip) => Some(*ip),
            Local::Unix(_) => None,
        }
    }
}

/// Opens the connections of one check and records their progress.
pub struct Connector<'a> {
    pub options: &'a ConnectOptions,
    pub system_names: &'a Resolver,
    /// Records phases and addresses, so that a timeout can name its phase.
    pub trace: &'a Trace,
    /// The check's deadline.
    pub until: Instant,
}

impl Connector<'_> {
    #[must_use]
    pub fn names(&self) -> &Resolver {
        self.options.names.as_deref().unwrap_or(self.system_names)
    }

    pub fn enter(&self, phase: Phase) {
        self.trace.enter(phase);
    }

    /// Whether the check must start again because the server requested a renegotiation. If so, its
    /// further connections use OpenSSL. Returns true at most once per check.
    pub fn retries_with_openssl(&self, error: &ProbeError) -> bool {
        error.is_renegotiation() && !self.trace.needs_openssl.replace(true)
    }
}

thread_local! {
    /// Holds received bytes only for the duration of a callback.
    static BUFFER: RefCell<Box<[u8]>> = RefCell::new(vec![0; SCRATCH].into());
}

/// A connection, with or without TLS.
pub enum Socket {
    /// Without TLS. The flag is set if the socket can be [reused](crate::recycle).
    Plain(TcpStream, bool),
    Tls(Box<TlsStream>),
}

/// Connects to `endpoint`, through the target's proxy if it has one. Set `no_delay` if several
/// small writes will follow each other.
pub async fn connect(
    connector: &Connector<'_>,
    endpoint: &Endpoint,
    secure: Option<&TlsTarget>,
    no_delay: bool,
) -> Result<Socket, ProbeError> {
    match &connector.options.proxy {
        None => connect_directly(connector, endpoint, secure, no_delay).await,
        Some(proxy) => Box::pin(proxy.connect(connector, endpoint, secure)).await,
    }
}

/// Connects, runs `negotiate` in plain text and starts TLS. A repeated handshake repeats all steps.
pub async fn connect_and_upgrade(
    connector: &Connector<'_>,
    endpoint: &Endpoint,
    secure: &TlsTarget,
    negotiate: impl AsyncFn(&mut Socket) -> Result<(), ProbeError>,
) -> Result<Socket, ProbeError> {
    let open = async || {
        let mut socket = connect_directly(connector, endpoint, None, true).await?;
        negotiate(&mut socket).await?;
        match socket {
            Socket::Plain(stream, _) => Ok(stream),
            Socket::Tls(_) => unreachable!("the connection was opened without TLS"),
        }
    };
    tls::connect(connector, secure, open().await?, open).await
}

/// Like [`connect_and_upgrade`], but continues in plain text if the first `negotiate` returns false.
pub async fn connect_and_offer_upgrade(
    connector: &Connector<'_>,
    endpoint: &Endpoint,
    secure: &TlsTarget,
    negotiate: impl AsyncFn(&mut Socket) -> Result<bool, ProbeError>,
) -> Result<Socket, ProbeError> {
    let open = async || {
        let mut socket = connect_directly(connector, endpoint, None, true).await?;
        Ok::<_, ProbeError>((negotiate(&mut socket).await?, socket))
    };
    let reopen = async || match open().await? {
        (true, Socket::Plain(stream, _)) => Ok(stream),
        _ => Err(ProbeError::new(
            Reason::TlsHandshake,
            "the server no longer offers TLS",
        )),
    };
    match open().await? {
        (true, Socket::Plain(stream, _)) => tls::connect(connector, secure, stream, reopen).await,
        (_, socket) => Ok(socket),
    }
}

/// Starts TLS on a connection that has negotiated it. A repeated handshake calls `reopen` for another.
pub async fn upgrade(
    connector: &Connector<'_>,
    secure: &TlsTarget,
    socket: Socket,
    reopen: impl AsyncFn() -> Result<Socket, ProbeError>,
) -> Result<Socket, ProbeError> {
    let plain = |socket| match socket {
        Socket::Plain(stream, _) => stream,
        Socket::Tls(_) => unreachable!("the connection was opened without TLS"),
    };
    let reopen = async || reopen().await.map(plain);
    tls::connect(connector, secure, plain(socket), reopen).await
}

pub(crate) async fn connect_directly(
    connector: &Connector<'_>,
    endpoint: &Endpoint,
    secure: Option<&TlsTarget>,
    no_delay: bool,
) -> Result<Socket, ProbeError> {
    if let Some(Local::Unix(path)) = connector.options.local.as_deref() {
        return Box::pin(connect_unix(connector, path, secure)).await;
    }

    let no_delay = no_delay || secure.is_some();
    let (stream, address) = match &endpoint.host {
        Host::Ip(ip) => {
            let address = SocketAddr::new(*ip, endpoint.port);
            allowed(connector, address)?;
            (open(connector, address, no_delay).await?, address)
        }
        Host::Name(name) => Box::pin(reach(connector, name, endpoint.port, no_delay)).await?,
    };

    match secure {
        None => Ok(Socket::Plain(
            stream,
            is_reusable(address, connector.options.close),
        )),
        Some(secure) => {
            let reconnect = async move || open(connector, address, true).await;
            Box::pin(tls::connect(connector, secure, stream, reconnect)).await
        }
    }
}

async fn connect_unix(
    connector: &Connector<'_>,
    path: &str,
    secure: Option<&TlsTarget>,
) -> Result<Socket, ProbeError> {
    let path = match path.strip_prefix('@') {
        Some(name) => format!("\0{name}"),
        None => path.to_owned(),
    };
    let open = async || {
        connector.enter(Phase::Connect);
        // Both kinds of stream use the same system calls, so TLS and dialogues need only one type.
        let stream = UnixStream::connect(&path).await;
        let stream = stream.and_then(UnixStream::into_std).map(OwnedFd::from);
        let stream = stream.and_then(|descriptor| TcpStream::from_std(descriptor.into()));
        stream.map_err(|error| ProbeError::new(Reason::Unreachable, error.to_string()))
    };
    let stream = open().await?;
    match secure {
        None => Ok(Socket::Plain(stream, false)),
        Some(secure) => tls::connect(connector, secure, stream, open).await,
    }
}

/// Fails if the target's guard denies `address`.
pub fn allowed(connector: &Connector<'_>, address: SocketAddr) -> Result<(), ProbeError> {
    let guard = connector.options.guard.as_ref();
    match guard.and_then(|guard| Some((guard.denies(address.ip())?, guard.setting()))) {
        None => Ok(()),
        Some((range, setting)) => {
            let network = ipnet::IpNet::from(address.ip());
            let detail = format!("{address} is {range}; to allow it, add {network} to {setting}");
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
    match dial(address, connector.options, no_delay).await {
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

/// Performs the TCP handshake.
pub(crate) async fn dial(
    address: SocketAddr,
    options: &ConnectOptions,
    no_delay: bool,
) -> io::Result<TcpStream> {
    let socket = socket(address, options.close, no_delay)?;
    if let Some(source) = options.source() {
        socket.bind(&SocketAddr::new(source, 0).into())?;
    }
    match socket.connect(&address.into()) {
        Err(error) if Errno::from_io_error(&error) != Some(Errno::INPROGRESS) => return Err(error),
        Ok(()) | Err(_) => {}
    }
    let stream = TcpStream::from_std(socket.into())?;
    // A failed handshake closes the socket, so a successful one needs no query for its error.
    if stream.ready(Interest::WRITABLE).await?.is_write_closed()
        && let Some(error) = stream.take_error()?
    {
        return Err(error);
    }
    Ok(stream)
}

/// Records the local address of a new connection.
pub(crate) fn opened(connector: &Connector<'_>, stream: &TcpStream) {
    connector.trace.connected();
    // A loopback address is known to be local without a system call.
    if !connector.trace.is_local()
        && let Ok(local) = stream.local_addr()
    {
        connector.trace.connected_from(local.ip());
    }
}

/// Records the local address of a refused connection.
pub(crate) fn not_opened(connector: &Connector<'_>, address: SocketAddr, error: &io::Error) {
    if error.kind() == io::ErrorKind::ConnectionRefused
        && let Some(local) = source_towards(address)
    {
        connector.trace.connected_from(local);
    }
}

/// The source address that the system would use for `address`. No packet is sent.
#[must_use]
pub fn source_towards(address: SocketAddr) -> Option<IpAddr> {
    let socket = socket2::Socket::new(Domain::for_address(address), Type::DGRAM, None).ok()?;
    socket.connect(&address.into()).ok()?;
    Some(socket.local_addr().ok()?.as_socket()?.ip())
}

fn is_reusable(address: SocketAddr, close: Close) -> bool {
    address.is_ipv4() && close == Close::Reset
}

fn socket(address: SocketAddr, close: Close, no_delay: bool) -> io::Result<socket2::Socket> {
    let socket = match is_reusable(address, close).then(recycle::take).flatten() {
        Some(socket) => socket,
        None => {
            let domain = Domain::for_address(address);
            let kind = Type::STREAM.nonblocking();
            let socket = socket2::Socket::new(domain, kind, Some(Protocol::TCP))?;
            if close == Close::Reset {
                socket.set_linger(Some(Duration::ZERO))?;
            }
            socket
        }
    };
    if no_delay {
        socket.set_tcp_nodelay(true)?;
    } else {
        #[cfg(target_os = "linux")]
        socket.set_tcp_quickack(false)?;
    }
    Ok(socket)
}

impl Socket {
    /// Writes everything.
    pub async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self {
            Self::Plain(stream, _) => stream.write_all(bytes).await,
            Self::Tls(stream) => {
                let result = match stream.write_all(bytes).await {
                    Ok(()) => stream.flush().await,
                    error => error,
                };
                // An alert that arrived before the connection broke explains the failure.
                result.map_err(|error| stream.pending_alert().unwrap_or(error))
            }
        }
    }

    /// Waits for data and passes it to `take`. An empty slice means that the peer closed.
    pub async fn receive<T>(&mut self, mut take: impl FnMut(&[u8]) -> T) -> io::Result<T> {
        poll_fn(|cx| {
            BUFFER.with_borrow_mut(|scratch| {
                let mut buffer = ReadBuf::new(scratch);
                match ready!(self.poll_read(cx, &mut buffer)) {
                    Ok(()) => Poll::Ready(Ok(take(buffer.filled()))),
                    // Many servers close the connection without a TLS close_notify.
                    Err(e) if e.kind() == io::ErrorKind::UnexpectedEof => {
                        Poll::Ready(Ok(take(&[])))
                    }
                    Err(e) => Poll::Ready(Err(e)),
                }
            })
        })
        .await
    }

    /// Waits for data and appends it to `buffer`. Returns its length, which is 0 if the peer closed.
    pub async fn receive_into(&mut self, buffer: &mut Vec<u8>) -> io::Result<usize> {
        let append = |bytes: &[u8]| {
            buffer.extend_from_slice(bytes);
            bytes.len()
        };
        self.receive(append).await
    }

    fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self {
            Self::Plain(stream, _) => Pin::new(stream).poll_read(cx, buffer),
            Self::Tls(stream) => stream.poll_response(cx, buffer),
        }
    }

    fn tcp(&self) -> &TcpStream {
        match self {
            Self::Plain(stream, _) => stream,
            Self::Tls(stream) => stream.tcp(),
        }
    }

    pub fn local(&self) -> Option<IpAddr> {
        self.tcp().local_addr().ok().map(|local| local.ip())
    }

    pub fn peer(&self) -> Option<IpAddr> {
        self.tcp().peer_addr().ok().map(|peer| peer.ip())
    }

    /// Sends an ACK now. A server that writes in pieces may wait for it, which would inflate the
    /// latency.
    pub fn acknowledge(&self) {
        // This fails only if the connection is already closed.
        #[cfg(target_os = "linux")]
        let _ = socket2::SockRef::from(self.tcp()).set_tcp_quickack(true);
    }

    /// Whether the peer has neither closed the connection nor sent unexpected data.
    pub fn is_quiet(&mut self) -> bool {
        let mut scratch = [0; 1];
        let mut cx = Context::from_waker(Waker::noop());
        self.poll_read(&mut cx, &mut ReadBuf::new(&mut scratch))
            .is_pending()
    }

    /// Closes the connection. With [`Close::Fin`], close_notify is sent if that does not block.
    pub fn close(mut self, close: Close) {
        if let (Self::Tls(stream), Close::Fin) = (&mut self, close) {
            let mut cx = Context::from_waker(Waker::noop());
            let _ = Pin::new(stream).poll_shutdown(&mut cx);
        }
        if let Self::Plain(stream, true) = self {
            recycle::reset(stream);
        }
    }
}

/// Classifies an error on an established connection.
pub fn io_error(error: &io::Error, phase: Phase) -> ProbeError {
    tls_error(error).unwrap_or_else(|| ProbeError::io(error, phase, None))
}
