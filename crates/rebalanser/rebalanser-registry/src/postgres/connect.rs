//! Opens a socket, negotiates TLS and logs in. Start reading at [`log_in`].

mod url_alone;

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use ring::digest::{self, SHA256, SHA384, SHA512};
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_postgres::tls::{ChannelBinding, TlsConnect, TlsStream};
use tokio_postgres::{Client, Connection};
use tokio_rustls::TlsConnector;

use super::failure;
use super::settings::{Encryption, Settings};
use crate::net::{self, Target};
use crate::tls::trust;
use crate::{Refusal, Tls};

/// The SSLRequest message: a length and a code.
const TLS_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];
/// The setting to suggest for a server without TLS.
const PLAIN: &str = "sslmode=disable";

type Login = (Client, Connection<Stream, Stream>);

pub(super) async fn log_in(settings: &Settings, target: &Target) -> Result<Login, Refusal> {
    if let Some(url_alone) = &settings.url_alone {
        // Targets do not wait for each other's check, because one of them may hang.
        if url_alone.conflict.get().is_none() {
            let conflict = url_alone::check(url_alone, settings, target).await?;
            let _ = url_alone.conflict.set(conflict);
        }
        if let Some(Some(why)) = url_alone.conflict.get() {
            return Err(Refusal::Denied(why.clone()));
        }
    }
    open(settings, target).await
}

async fn open(settings: &Settings, target: &Target) -> Result<Login, Refusal> {
    let limit = settings.connect_timeout.unwrap_or(Duration::MAX);
    let late =
        |_| Refusal::Unreachable(format!("no login within the connect_timeout of {limit:?}"));
    timeout(limit, attempt(settings, target))
        .await
        .map_err(late)?
}

/// A target without an address is a Unix socket, on which PostgreSQL never uses TLS.
async fn attempt(settings: &Settings, target: &Target) -> Result<Login, Refusal> {
    let start = |stream| start(settings, &target.server, stream);
    let Some(address) = target.address else {
        return start(local(&target.server).await?).await;
    };

    let plain = || async { start(Stream::new(dial(settings, address).await?, None)).await };
    let Some(encryption) = &settings.encryption else {
        return plain().await;
    };
    if encryption.is_last_resort
        && let Ok(login) = plain().await
    {
        return Ok(login);
    }

    let socket = dial(settings, address).await?;
    let first = match negotiate(encryption, &settings.name(&target.server), socket).await {
        Ok((stream, false)) => return start(stream).await,
        Ok((stream, true)) => start(stream).await,
        Err(refusal) => Err(refusal),
    };

    // With `prefer`, a server may offer TLS but admit this user only without it.
    let may_be_plain = encryption.requirement.is_none() && encryption.files == Tls::default();
    match first {
        Err(Refusal::Handshake(why)) if may_be_plain => {
            plain().await.map_err(|second| match second {
                Refusal::Handshake(_) => Refusal::Handshake(why),
                other => other,
            })
        }
        other => other,
    }
}

async fn dial(settings: &Settings, address: SocketAddr) -> Result<TcpStream, Refusal> {
    let socket = net::connect_to(address).await.map_err(unreachable)?;
    let configured = match &settings.keepalive {
        Some(keepalive) => SockRef::from(&socket).set_tcp_keepalive(keepalive),
        None => SockRef::from(&socket).set_keepalive(false),
    };
    let invalid = |error| format!("cannot apply keepalives_*: {error}; use smaller values");
    configured.map_err(invalid).map_err(Refusal::Handshake)?;
    Ok(socket)
}

async fn start(settings: &Settings, server: &str, stream: Stream) -> Result<Login, Refusal> {
    let login = settings.login(server).connect_raw(stream, Negotiated).await;
    login.map_err(|error| {
        // With TLS 1.3, a server rejects the client's certificate only after the handshake.
        let cause = std::error::Error::source(&error).and_then(|cause| cause.downcast_ref());
        let tls = cause.zip(settings.encryption.as_ref());
        let why = tls.and_then(|(cause, tls)| trust::explain(cause, &tls.files, PLAIN));
        why.map_or_else(|| failure::of_login(&error), Refusal::Handshake)
    })
}

#[cfg(unix)]
async fn local(path: &str) -> Result<Stream, Refusal> {
    let socket = tokio::net::UnixStream::connect(path).await;
    Ok(Stream::new(socket.map_err(unreachable)?, None))
}

#[cfg(not(unix))]
async fn local(_: &str) -> Result<Stream, Refusal> {
    let why = "this system has no Unix sockets; specify a host";
    Err(Refusal::Invalid(why.to_owned()))
}

/// Requests TLS. Also returns whether the stream is encrypted.
async fn negotiate(
    encryption: &Encryption,
    server: &str,
    mut socket: TcpStream,
) -> Result<(Stream, bool), Refusal> {
    socket.write_all(&TLS_REQUEST).await.map_err(unreachable)?;
    let handshake = |why: &str| Err(Refusal::Handshake(why.to_owned()));
    match socket.read_u8().await.map_err(unreachable)? {
        b'S' => {}
        b'N' => match &encryption.requirement {
            Some(why) => return handshake(why),
            None => return Ok((Stream::new(socket, None), false)),
        },
        b'E' => {
            return Err(Refusal::Unreachable(
                "the server cannot start a session".to_owned(),
            ));
        }
        _ => return handshake("the server is not PostgreSQL; check the host and the port"),
    }

    let config = trust::config_with(&encryption.files, encryption.check);
    let connector = TlsConnector::from(Arc::new(config.map_err(Refusal::Handshake)?));
    let name = trust::server_name(server).map_err(Refusal::Handshake)?;
    let socket = connector.connect(name, socket).await.map_err(|error| {
        let why = trust::explain(&error, &encryption.files, PLAIN);
        why.map_or_else(|| unreachable(error), Refusal::Handshake)
    })?;

    let chain = socket.get_ref().1.peer_certificates().unwrap_or_default();
    let binding = chain.first().and_then(|leaf| certificate_hash(leaf));
    Ok((Stream::new(socket, binding), true))
}

fn unreachable(error: io::Error) -> Refusal {
    Refusal::Unreachable(error.to_string())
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

/// The process id that the server announced at the login.
pub(super) async fn announced_process(client: &Client) -> Option<i32> {
    // The library reveals it only in a cancel request, so write one to memory.
    let (sink, mut request) = tokio::io::duplex(1024);
    let token = client.cancel_token();
    let sink = Stream::new(sink, None);
    token.cancel_query_raw(sink, Negotiated).await.ok()?;
    let _length_and_code = request.read_u64().await.ok()?;
    request.read_i32().await.ok()
}

trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Socket for S {}

/// Any socket, in the form that `tokio-postgres` expects after a TLS handshake.
pub(super) struct Stream {
    socket: Box<dyn Socket>,
    binding: Option<Vec<u8>>,
}

impl Stream {
    fn new(socket: impl Socket + 'static, binding: Option<Vec<u8>>) -> Self {
        let socket = Box::new(socket);
        Self { socket, binding }
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}

impl TlsStream for Stream {
    fn channel_binding(&self) -> ChannelBinding {
        let hash = self.binding.clone();
        hash.map_or_else(ChannelBinding::none, ChannelBinding::tls_server_end_point)
    }
}

/// Takes the place of the library's TLS handshake, which [`negotiate`] has already performed.
struct Negotiated;

impl TlsConnect<Stream> for Negotiated {
    type Stream = Stream;
    type Error = Infallible;
    type Future = Ready<Result<Stream, Infallible>>;

    fn connect(self, stream: Stream) -> Self::Future {
        ready(Ok(stream))
    }
}
