//! An established TLS connection, from either library.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use rustls::pki_types::CertificateDer;
use rustls::{AlertDescription, ProtocolVersion};
use tokio::io::{AsyncBufRead, AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use super::error::{RENEGOTIATION, tls_error};
use super::fallback::{peer_chain, protocol};
use super::options::{TlsVersion, VERSIONS};

#[expect(clippy::large_enum_variant, reason = "the stream is always boxed")]
pub enum TlsStream {
    /// The usual case.
    Rustls(tokio_rustls::client::TlsStream<TcpStream>),
    /// The fallback.
    OpenSsl(tokio_openssl::SslStream<TcpStream>),
}

impl TlsStream {
    pub fn version(&self) -> TlsVersion {
        match self {
            Self::Rustls(stream) => match stream.get_ref().1.protocol_version() {
                Some(ProtocolVersion::TLSv1_3) => TlsVersion::V1_3,
                _ => TlsVersion::V1_2,
            },
            Self::OpenSsl(stream) => {
                let mut versions = VERSIONS.into_iter().map(|(_, version)| version);
                let found = versions.find(|it| Some(protocol(*it)) == stream.ssl().version2());
                found.unwrap_or(TlsVersion::V1_0)
            }
        }
    }

    /// The IANA name of the negotiated cipher suite.
    pub fn cipher(&self) -> String {
        let name = match self {
            Self::Rustls(stream) => {
                let suite = stream.get_ref().1.negotiated_cipher_suite();
                suite.and_then(|suite| suite.suite().as_str())
            }
            Self::OpenSsl(stream) => stream
                .ssl()
                .current_cipher()
                .and_then(|it| it.standard_name()),
        };
        name.unwrap_or("unknown").replace("TLS13_", "TLS_")
    }

    /// Whether the server selected HTTP/2 through ALPN.
    pub fn is_http2(&self) -> bool {
        let protocol = match self {
            Self::Rustls(stream) => stream.get_ref().1.alpn_protocol(),
            Self::OpenSsl(stream) => stream.ssl().selected_alpn_protocol(),
        };
        protocol == Some(b"h2")
    }

    /// The certificates that the server sent, starting with its own.
    pub fn peer_certificates(&self) -> Vec<CertificateDer<'static>> {
        match self {
            Self::Rustls(stream) => stream
                .get_ref()
                .1
                .peer_certificates()
                .unwrap_or_default()
                .to_vec(),
            Self::OpenSsl(stream) => peer_chain(stream.ssl()),
        }
    }

    /// Whether the connection uses TLS 1.3, or ECDHE with AES-GCM or ChaCha20.
    pub(super) fn has_modern_cipher(&self) -> bool {
        if matches!(self, Self::Rustls(_)) || self.version() == TlsVersion::V1_3 {
            return true;
        }
        let name = self.cipher();
        name.starts_with("TLS_ECDHE_")
            && ["AES_128_GCM", "AES_256_GCM", "CHACHA20"]
                .iter()
                .any(|it| name.contains(it))
    }

    pub(crate) fn tcp(&self) -> &TcpStream {
        match self {
            Self::Rustls(stream) => stream.get_ref().0,
            Self::OpenSsl(stream) => stream.get_ref(),
        }
    }

    /// Waits for the first thing that the server sends after the handshake, and returns it if it is
    /// a TLS error. No application data is consumed.
    pub(super) fn poll_alert(&mut self, cx: &mut Context<'_>) -> Poll<Option<io::Error>> {
        match self {
            Self::Rustls(stream) => {
                let result = Pin::new(&mut *stream).poll_fill_buf(cx).map(Result::err);
                match result {
                    Poll::Pending if stream.get_ref().1.tls13_tickets_received() > 0 => {
                        Poll::Ready(None)
                    }
                    result => result.map(|error| error.filter(|it| tls_error(it).is_some())),
                }
            }
            Self::OpenSsl(stream) => Pin::new(stream).poll_peek(cx, &mut [0]).map(|result| {
                let error = result.err().filter(|error| error.ssl_error().is_some());
                error.map(io::Error::other)
            }),
        }
    }

    /// The TLS error that has already arrived, if any.
    pub(crate) fn pending_alert(&mut self) -> Option<io::Error> {
        // The runtime may not have noticed yet that the socket is readable.
        if let Self::Rustls(stream) = self {
            let (tcp, session) = stream.get_mut();
            session
                .read_tls(&mut &*socket2::SockRef::from(&*tcp))
                .ok()?;
            return session.process_new_packets().err().map(io::Error::other);
        }
        match self.poll_alert(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(alert) => alert,
            Poll::Pending => None,
        }
    }

    /// Reads after all writes were flushed, and fails if the server requests a renegotiation that
    /// rustls cannot perform.
    ///
    /// rustls does not report the request. It queues a warning, which is the only output that a
    /// TLS 1.2 read can cause. A server that has received the warning responds with an alert.
    pub(crate) fn poll_response(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let result = Pin::new(&mut *self).poll_read(cx, buffer);
        let Self::Rustls(stream) = &*self else {
            return result;
        };

        let is_requested = match &result {
            Poll::Pending => stream.get_ref().1.wants_write(),
            Poll::Ready(Ok(())) => false,
            Poll::Ready(Err(error)) => matches!(
                error.get_ref().and_then(|error| error.downcast_ref()),
                Some(rustls::Error::AlertReceived(
                    AlertDescription::HandshakeFailure | AlertDescription::NoRenegotiation
                ))
            ),
        };

        if is_requested && self.version() == TlsVersion::V1_2 {
            let error = rustls::Error::General(RENEGOTIATION.to_owned());
            return Poll::Ready(Err(io::Error::other(error)));
        }
        result
    }
}

macro_rules! delegate {
    ($stream:ident.$method:ident($($argument:ident),*)) => {
        match $stream.get_mut() {
            Self::Rustls(stream) => Pin::new(stream).$method($($argument),*),
            Self::OpenSsl(stream) => Pin::new(stream).$method($($argument),*),
        }
    };
}

impl AsyncRead for TlsStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        delegate!(self.poll_read(cx, buffer))
    }
}

impl AsyncWrite for TlsStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        delegate!(self.poll_write(cx, bytes))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        delegate!(self.poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        delegate!(self.poll_shutdown(cx))
    }
}
