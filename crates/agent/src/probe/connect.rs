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
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use health::{Close, Phase, Reason};
use socket2::{Domain, Protocol, Type};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::{TcpSocket, TcpStream};
use tokio_rustls::client::TlsStream;

use super::Run;
use super::legacy::Legacy;
use super::reach::reach;
use super::refusal::{tls_error, tls_fault};
use super::tls::{self, Secure, Shaken};
use super::trace::Fault;

const SCRATCH: usize = 32 << 10;

thread_local! {
    /// What is read lies here only until the reader has looked at it.
    static BUFFER: RefCell<Box<[u8]>> = RefCell::new(vec![0; SCRATCH].into());
}

/// Where a connection leads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Endpoint {
    pub(super) host: Host,
    pub(super) port: u16,
}

/// A host as written: an address, or a name to resolve.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Host {
    Ip(IpAddr),
    Name(Box<str>),
}

/// A connection, secured or not.
pub(super) enum Socket {
    Plain(TcpStream),
    Tls(Box<TlsStream<TcpStream>>),
    Legacy(Box<Legacy>),
}

/// Opens a connection to `endpoint`, through the target's proxy if it has one. `talk`: small writes
/// will follow each other.
pub(super) async fn connect(
    run: &Run<'_>,
    endpoint: &Endpoint,
    secure: Option<&Secure>,
    talk: bool,
) -> Result<Socket, Fault> {
    match &run.prepared.proxy {
        None => directly(run, endpoint, secure, talk).await,
        Some(proxy) => Box::pin(proxy.connect(run, endpoint, secure)).await,
    }
}

/// Opens a connection, has `agree` talk about TLS in plain text, and shakes hands; once more if a
/// resumed session tells of the past.
pub(super) async fn upgraded(
    run: &Run<'_>,
    endpoint: &Endpoint,
    secure: &Secure,
    agree: impl AsyncFn(&mut Socket) -> Result<(), Fault>,
) -> Result<Socket, Fault> {
    loop {
        let mut socket = directly(run, endpoint, None, true).await?;
        agree(&mut socket).await?;
        let (Socket::Plain(stream), Some(address)) = (socket, run.trace.address()) else {
            unreachable!("what was just opened is plain, and leads somewhere");
        };
        if let Shaken::Secured(socket) = tls::handshake(run, stream, secure, address).await? {
            return Ok(socket);
        }
    }
}

/// Opens a connection to `endpoint` itself.
pub(super) async fn directly(
    run: &Run<'_>,
    endpoint: &Endpoint,
    secure: Option<&Secure>,
    talk: bool,
) -> Result<Socket, Fault> {
    let no_delay = talk || secure.is_some();
    let (stream, address) = match &endpoint.host {
        Host::Ip(ip) => {
            let address = SocketAddr::new(*ip, endpoint.port);
            allowed(run, address)?;
            (open(run, address, no_delay).await?, address)
        }
        Host::Name(name) => Box::pin(reach(run, name, endpoint.port, no_delay)).await?,
    };
    match secure {
        None => Ok(Socket::Plain(stream)),
        Some(secure) => Box::pin(secured(run, stream, address, secure)).await,
    }
}

/// Whether whoever made the target may lead it to `address`.
pub(super) fn allowed(run: &Run<'_>, address: SocketAddr) -> Result<(), Fault> {
    let guard = run.prepared.guard.as_ref();
    match guard.and_then(|guard| Some((guard.denies(address.ip())?, guard.setting()))) {
        None => Ok(()),
        Some((range, setting)) => {
            let detail = format!("{address} is {range}; {setting} opens ranges");
            Err(Fault::new(Reason::Denied, detail))
        }
    }
}

/// Shakes hands; once more, in full, if a resumed session tells of the past.
async fn secured(
    run: &Run<'_>,
    mut stream: TcpStream,
    address: SocketAddr,
    secure: &Secure,
) -> Result<Socket, Fault> {
    loop {
        match tls::handshake(run, stream, secure, address).await? {
            Shaken::Secured(socket) => return Ok(socket),
            // Its tickets are forgotten: the next handshake is full, and never stale.
            Shaken::Stale => stream = open(run, address, true).await?,
        }
    }
}

async fn open(run: &Run<'_>, address: SocketAddr, no_delay: bool) -> Result<TcpStream, Fault> {
    run.enter(Phase::Connect);
    run.trace.connecting(address);
    match dial(address, run.prepared.close, no_delay).await {
        Ok(stream) => {
            opened(run, &stream);
            Ok(stream)
        }
        Err(error) => {
            not_opened(run, address, &error);
            Err(Fault::io(&error, Phase::Connect, Some(address)))
        }
    }
}

/// One TCP handshake, whoever waits for it.
pub(super) async fn dial(
    address: SocketAddr,
    close: Close,
    no_delay: bool,
) -> io::Result<TcpStream> {
    socket(address, close, no_delay)?.connect(address).await
}

/// Notes from which address this machine speaks.
pub(super) fn opened(run: &Run<'_>, stream: &TcpStream) {
    if let Ok(local) = stream.local_addr() {
        run.trace.connected_from(local.ip());
    }
}

/// The same where there is no connection, because it was refused.
pub(super) fn not_opened(run: &Run<'_>, address: SocketAddr, error: &io::Error) {
    if error.kind() == io::ErrorKind::ConnectionRefused
        && let Some(local) = source_towards(address)
    {
        run.trace.connected_from(local);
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
    pub(super) async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self {
            Self::Plain(stream) => stream.write_all(bytes).await,
            Self::Tls(stream) => {
                stream.write_all(bytes).await?;
                stream.flush().await
            }
            Self::Legacy(stream) => stream.send(bytes).await,
        }
    }

    /// Waits for bytes and shows them to `take`: at least one, or none if the peer closed.
    pub(super) async fn receive<T>(&mut self, mut take: impl FnMut(&[u8]) -> T) -> io::Result<T> {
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
            Self::Tls(stream) => Pin::new(stream).poll_read(cx, buffer),
            Self::Legacy(stream) => stream.poll_read(cx, buffer),
        }
    }

    /// The address of this end.
    pub(super) fn local(&self) -> Option<IpAddr> {
        let stream = match self {
            Self::Plain(stream) => stream,
            Self::Tls(stream) => stream.get_ref().0,
            Self::Legacy(stream) => stream.stream(),
        };
        stream.local_addr().ok().map(|local| local.ip())
    }

    /// Acknowledges at once what came: a server that writes in pieces may wait for that, and we
    /// would measure our own silence.
    pub(super) fn acknowledge(&self) {
        #[cfg(target_os = "linux")]
        {
            let stream = match self {
                Self::Plain(stream) => stream,
                Self::Tls(stream) => stream.get_ref().0,
                Self::Legacy(stream) => stream.stream(),
            };
            // A connection that is over needs none.
            let _ = socket2::SockRef::from(stream).set_tcp_quickack(true);
        }
    }

    /// Whether the peer has neither closed nor said anything that nobody asked for.
    pub(super) fn is_quiet(&mut self) -> bool {
        let mut room = [0; 1];
        let mut cx = Context::from_waker(Waker::noop());
        self.poll_read(&mut cx, &mut ReadBuf::new(&mut room))
            .is_pending()
    }

    /// Closes; a TLS peer that is not reset is told so, as far as that works at once.
    pub(super) fn close(mut self, close: Close) {
        if let (Self::Tls(stream), Close::Fin) = (&mut self, close) {
            let mut cx = Context::from_waker(Waker::noop());
            let _ = Pin::new(stream).poll_shutdown(&mut cx);
        }
    }
}

/// What an error while talking says about the target.
pub(super) fn talk_fault(error: &io::Error, phase: Phase) -> Fault {
    match tls_error(error) {
        Some(tls) => tls_fault(tls).0,
        None => Fault::io(error, phase, None),
    }
}
