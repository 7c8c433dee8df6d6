//! Opens and accepts connections, with or without mutual TLS.
//!
//! TLS files are read for each connection, so that renewed certificates need no restart.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::wire::{self, Caller, Greeting, Request, Response, invalid};
use crate::tls::trust;
use crate::{Tls, net};

/// The limit for the TLS handshake and the greeting together.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);
/// The first byte of a TLS connection.
const TLS_HANDSHAKE: u8 = 0x16;

pub(super) trait Io: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

pub(super) type Stream = Box<dyn Io>;

/// Everything that is needed to connect to one server.
#[derive(Clone, Debug)]
pub(super) struct Dialer {
    /// `HOST:PORT`; the server's certificate must contain the host.
    pub(super) server: String,
    /// `None` uses any address of the name.
    pub(super) address: Option<SocketAddr>,
    pub(super) tls: Option<Tls>,
}

impl Dialer {
    /// Connects and exchanges greetings. An error of kind `InvalidData` names an incompatibility.
    pub(super) async fn dial(&self, caller: Option<Caller>) -> io::Result<(Stream, Greeting)> {
        let socket = match self.address {
            Some(address) => net::connect_to(address).await?,
            None => net::connect(&self.server).await?,
        };
        let greeted = bounded(self.greet(socket, caller)).await;
        greeted.map_err(|error| {
            let explain = |tls| trust::explain(&error, tls, "log:// without cacert, cert and key");
            self.tls.as_ref().and_then(explain).map_or(error, invalid)
        })
    }

    async fn greet(
        &self,
        socket: TcpStream,
        caller: Option<Caller>,
    ) -> io::Result<(Stream, Greeting)> {
        let mut stream: Stream = match &self.tls {
            None => Box::new(BufReader::new(socket)),
            Some(tls) => {
                let connector = TlsConnector::from(Arc::new(trust::config(tls).map_err(invalid)?));
                let name = trust::server_name(&self.server).map_err(invalid)?;
                Box::new(connector.connect(name, socket).await?)
            }
        };
        let caller = Some(caller.unwrap_or_default());
        // One write saves a round trip.
        let request = wire::encode(&Request::Greet { caller })?;
        wire::write(&mut stream, &[&wire::HELLO[..], &request].concat()).await?;
        wire::receive_hello(&mut stream).await?;
        match wire::receive(&mut stream).await? {
            Response::Greeted(greeting) => Ok((stream, greeting)),
            other => Err(other.into_error()),
        }
    }
}

/// Performs the server's side of the handshake.
pub(super) async fn accept(mut socket: TcpStream, tls: Option<&Tls>) -> io::Result<Stream> {
    net::configure(&socket)?;
    // Keepalive does not apply while data is unacknowledged, which on a watch is nearly always.
    #[cfg(target_os = "linux")]
    socket2::SockRef::from(&socket).set_tcp_user_timeout(Some(Duration::from_secs(30)))?;

    bounded(async {
        let mut first = [0];
        let mut stream: Stream = match tls {
            None => Box::new(BufReader::new(socket)),
            Some(_) if socket.peek(&mut first).await? == 0 => {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            Some(_) if first != [TLS_HANDSHAKE] => {
                socket.write_all(&wire::TLS_REQUIRED).await?;
                return Err(invalid("the client connected without TLS"));
            }
            Some(tls) => {
                let acceptor = TlsAcceptor::from(Arc::new(server_config(tls).map_err(invalid)?));
                Box::new(acceptor.accept(socket).await?)
            }
        };

        wire::write(&mut stream, &wire::HELLO).await?;
        wire::receive_hello(&mut stream).await?;
        Ok(stream)
    })
    .await
}

async fn bounded<T>(handshake: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let result = timeout(HANDSHAKE_TIMEOUT, handshake).await;
    result.unwrap_or_else(|_| {
        let why = format!("the handshake timed out after {HANDSHAKE_TIMEOUT:?}");
        Err(io::Error::new(io::ErrorKind::TimedOut, why))
    })
}

/// Checks that a client's files are complete and usable.
pub(super) fn check_client(tls: &Tls) -> Result<(), String> {
    if tls.cert.is_none() && tls.key.is_none() {
        return Err(
            "a log with TLS requires a client certificate; specify cert and key".to_owned(),
        );
    }
    trust::config(tls).map(drop)
}

/// Checks that a server's files are complete and usable. A server is also a client of its peers.
pub(super) fn check_server(tls: &Tls) -> Result<(), String> {
    server_files(tls)?;
    trust::config(tls)?;
    server_config(tls).map(drop)
}

/// The system's authorities are no default here: they would admit every holder of a public certificate.
fn server_files(tls: &Tls) -> Result<[&Path; 3], String> {
    if let (Some(cacert), Some(cert), Some(key)) = (&tls.cacert, &tls.cert, &tls.key) {
        return Ok([cacert, cert, key]);
    }
    let files = [
        ("cacert", &tls.cacert),
        ("cert", &tls.cert),
        ("key", &tls.key),
    ];
    let missing = files.iter().filter(|(_, file)| file.is_none());
    let missing: Vec<&str> = missing.map(|(name, _)| *name).collect();
    Err(format!(
        "a server with TLS requires cacert, cert and key; missing: {}",
        missing.join(", ")
    ))
}

fn server_config(tls: &Tls) -> Result<ServerConfig, String> {
    let [cacert, cert, key] = server_files(tls)?;
    let provider = trust::provider();
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(trust::certificates(cacert)?);
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider.clone())
        .build()
        .map_err(|error| format!("cannot use {}: {error}", cacert.display()))?;
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?
        .with_client_cert_verifier(verifier)
        .with_single_cert(trust::certificates(cert)?, trust::private(key)?)
        .map_err(|error| {
            format!(
                "cannot use {} with {}: {error}",
                cert.display(),
                key.display()
            )
        })?;
    // No session could be resumed, because each connection has its own configuration.
    config.send_tls13_tickets = 0;
    Ok(config)
}
