//! Opens a connection through `net` and presents it to `tokio-postgres`.

use std::cell::Cell;
use std::convert::Infallible;
use std::future::{Ready, ready};
use std::io;
use std::pin::Pin;
use std::task::{self, Context, Poll};

use model::{Phase, Reason};
use net::connect::{connect, connect_and_offer_upgrade};
use net::{Connector, Endpoint, ProbeError, Socket, io_error};
use ring::digest::{self, SHA256, SHA384, SHA512};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_postgres::tls::{ChannelBinding, TlsConnect, TlsStream};

use crate::sql::{RESPONSE_MAX, closed, no_tls, too_large};
use crate::tcp::run::received;
use crate::tcp::starttls::POSTGRES_TLS_REQUEST;

/// Connects, and starts TLS if the target has TLS options and the server supports it.
pub(super) async fn open(
    connector: &Connector<'_>,
    endpoint: &Endpoint,
    requires_tls: bool,
) -> Result<Socket, ProbeError> {
    let Some(secure) = connector.options.secure.as_deref() else {
        return connect(connector, endpoint, None, true).await;
    };
    let negotiate = async |socket: &mut Socket| {
        connector.enter(Phase::Tls);
        let failed = |error| io_error(&error, Phase::Tls);
        socket.send(&POSTGRES_TLS_REQUEST).await.map_err(failed)?;
        let response = socket.receive(|bytes| accepts_tls(bytes, requires_tls));
        response.await.map_err(failed)?
    };
    connect_and_offer_upgrade(connector, endpoint, secure, negotiate).await
}

/// The response is one byte. Further bytes could have been injected before the handshake.
fn accepts_tls(response: &[u8], requires_tls: bool) -> Result<bool, ProbeError> {
    let (reason, detail) = match response {
        b"S" => return Ok(true),
        b"N" if !requires_tls => return Ok(false),
        b"N" => return Err(no_tls()),
        b"" => return Err(closed()),
        // A server that cannot start a process responds with an error.
        [b'E', message @ ..] => (
            Reason::NotServing,
            format!("the server rejected the connection{}", received(message)),
        ),
        _ => return Err(not_postgres(response)),
    };
    Err(ProbeError::new(reason, detail))
}

fn not_postgres(bytes: &[u8]) -> ProbeError {
    let detail = format!("not a PostgreSQL server{}", received(bytes));
    ProbeError::new(Reason::Unexpected, detail)
}

/// A socket with a limit on the bytes that are read.
pub(super) struct Stream<'a> {
    socket: &'a mut Socket,
    read: usize,
    /// Why the stream ended, which the library's errors do not preserve.
    failure: &'a Cell<Option<ProbeError>>,
}

impl<'a> Stream<'a> {
    pub(super) const fn new(socket: &'a mut Socket, failure: &'a Cell<Option<ProbeError>>) -> Self {
        Self {
            socket,
            read: 0,
            failure,
        }
    }

    fn fail(&self, error: ProbeError) -> io::Error {
        self.failure.set(Some(error));
        io::ErrorKind::Other.into()
    }

    fn classify(&self, error: &io::Error) -> io::Error {
        self.fail(io_error(error, Phase::Processing))
    }
}

macro_rules! delegate {
    ($stream:ident.$method:ident($($argument:ident),*)) => {
        match &mut *$stream.socket {
            Socket::Plain(stream, _) => Pin::new(stream).$method($($argument),*),
            Socket::Tls(stream) => Pin::new(stream).$method($($argument),*),
        }
        .map_err(|error| $stream.classify(&error))
    };
}

impl AsyncRead for Stream<'_> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let before = buffer.filled().len();
        task::ready!(delegate!(this.poll_read(cx, buffer)))?;
        let bytes = &buffer.filled()[before..];
        let is_first = this.read == 0;
        this.read += bytes.len();
        let error = match bytes {
            [] => closed(),
            // The library would take other text for the length of a message, and wait for it.
            [tag, ..] if is_first && !b"RENv".contains(tag) => not_postgres(bytes),
            _ if this.read > RESPONSE_MAX => too_large(),
            _ => return Poll::Ready(Ok(())),
        };
        // A reader must not return data together with an error.
        buffer.set_filled(before);
        Poll::Ready(Err(this.fail(error)))
    }
}

impl AsyncWrite for Stream<'_> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        delegate!(this.poll_write(cx, bytes))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        delegate!(this.poll_flush(cx))
    }

    /// The socket's owner closes it. PgBouncer drops a cancel request if its sender closes early.
    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

impl TlsStream for Stream<'_> {
    fn channel_binding(&self) -> ChannelBinding {
        let Socket::Tls(stream) = &*self.socket else {
            return ChannelBinding::none();
        };
        let chain = stream.peer_certificates();
        let hash = chain.first().and_then(|leaf| certificate_hash(leaf));
        hash.map_or_else(ChannelBinding::none, ChannelBinding::tls_server_end_point)
    }
}

/// The `tls-server-end-point` binding (RFC 5929), which uses the hash of the certificate's signature.
fn certificate_hash(der: &[u8]) -> Option<Vec<u8>> {
    let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
    // The identifiers of RSA and ECDSA with each hash. SHA-1 is replaced with SHA-256.
    let algorithm = match &*certificate.signature_algorithm.algorithm.to_id_string() {
        "1.2.840.113549.1.1.5" | "1.2.840.113549.1.1.11" | "1.2.840.10045.4.3.2" => &SHA256,
        "1.2.840.113549.1.1.12" | "1.2.840.10045.4.3.3" => &SHA384,
        "1.2.840.113549.1.1.13" | "1.2.840.10045.4.3.4" => &SHA512,
        _ => return None,
    };
    Some(digest::digest(algorithm, der).as_ref().to_vec())
}

/// Takes the place of the library's TLS handshake, which [`open`] has already performed.
pub(super) struct Negotiated;

impl<'a> TlsConnect<Stream<'a>> for Negotiated {
    type Stream = Stream<'a>;
    type Error = Infallible;
    type Future = Ready<Result<Stream<'a>, Infallible>>;

    fn connect(self, stream: Stream<'a>) -> Self::Future {
        ready(Ok(stream))
    }
}
