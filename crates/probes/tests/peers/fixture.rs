//! Loopback servers that send exact bytes.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyPair,
};
use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use socket2::SockRef;
use tempfile::NamedTempFile;

/// Maps a request head to a response.
pub(crate) type Handler = Box<dyn Fn(&str) -> Vec<u8> + Send + Sync>;

/// How a server ends a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    Close,
    /// With a reset, after the response has been delivered.
    Reset,
    /// It waits for the client to close.
    Hold,
}

/// The certificate that a server presents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Certificate {
    /// None: plain HTTP.
    Nothing,
    Good,
    Expired,
    NotYetValid,
    OtherName,
    /// Signed by an untrusted CA.
    Untrusted,
}

/// One server.
pub(crate) struct Server {
    pub(crate) name: String,
    /// The host in the URL.
    pub(crate) host: &'static str,
    pub(crate) certificate: Certificate,
    pub(crate) response: Handler,
    pub(crate) end: End,
}

/// All servers, listening until the test ends.
pub(crate) struct Fixture {
    pub(crate) names: Vec<String>,
    pub(crate) urls: Vec<String>,
    /// The trusted CA certificate.
    pub(crate) ca: NamedTempFile,
}

impl Fixture {
    pub(crate) fn open(servers: Vec<Server>) -> Self {
        let authority = Authority::new();
        let mut ca = NamedTempFile::new().expect("a file can be made");
        ca.write_all(authority.pem.as_bytes())
            .expect("it can be written");
        let (mut names, mut urls) = (Vec::new(), Vec::new());
        for server in servers {
            let tls = authority.config(server.certificate);
            let scheme = if tls.is_some() { "https" } else { "http" };
            let bound = if server.host == "[::1]" {
                "::1"
            } else {
                "127.0.0.1"
            };
            let listener = TcpListener::bind((bound, 0)).expect("loopback has free ports");
            let port = listener.local_addr().expect("it is bound").port();
            names.push(server.name.clone());
            urls.push(format!("{scheme}://{}:{port}/", server.host));
            thread::spawn(move || listen(&listener, &Arc::new(server), tls.as_ref()));
        }
        Self { names, urls, ca }
    }
}

fn listen(listener: &TcpListener, server: &Arc<Server>, tls: Option<&Arc<ServerConfig>>) {
    for stream in listener.incoming().flatten() {
        let (server, tls) = (Arc::clone(server), tls.cloned());
        thread::spawn(move || {
            let _ = stream.set_read_timeout(Some(Duration::from_secs(5)));
            let _ = stream.set_nodelay(true);
            match tls {
                None => respond(&server, stream),
                Some(tls) => {
                    let session = ServerConnection::new(tls).expect("the settings are good");
                    respond(&server, StreamOwned::new(session, stream));
                }
            }
        });
    }
}

trait Stream: Read + Write {
    fn tcp(&self) -> &TcpStream;
}

impl Stream for TcpStream {
    fn tcp(&self) -> &TcpStream {
        self
    }
}

impl Stream for StreamOwned<ServerConnection, TcpStream> {
    fn tcp(&self) -> &TcpStream {
        &self.sock
    }
}

fn respond(server: &Server, mut stream: impl Stream) {
    let mut request = Vec::new();
    let mut buffer = [0; 4_096];
    while !request.windows(4).any(|w| w == b"\r\n\r\n") {
        match stream.read(&mut buffer) {
            Ok(0) | Err(_) => return,
            Ok(n) => request.extend_from_slice(&buffer[..n]),
        }
    }
    let response = (server.response)(&String::from_utf8_lossy(&request));
    if stream
        .write_all(&response)
        .and_then(|()| stream.flush())
        .is_err()
    {
        return;
    }
    match server.end {
        End::Close => {}
        End::Hold => while matches!(stream.read(&mut buffer), Ok(1..)) {},
        End::Reset => {
            thread::sleep(Duration::from_millis(30));
            let _ = SockRef::from(stream.tcp()).set_linger(Some(Duration::ZERO));
        }
    }
}

/// A trusted and an untrusted CA.
struct Authority {
    trusted: Issuer<'static, KeyPair>,
    pem: String,
    untrusted: Issuer<'static, KeyPair>,
}

impl Authority {
    fn new() -> Self {
        let (trusted, pem) = issuer("the fixture's authority");
        let (untrusted, _) = issuer("a untrusted");
        Self {
            trusted,
            pem,
            untrusted,
        }
    }

    fn config(&self, certificate: Certificate) -> Option<Arc<ServerConfig>> {
        let name = match certificate {
            Certificate::Nothing => return None,
            Certificate::OtherName => "other.example",
            _ => "localhost",
        };
        let mut params = CertificateParams::new([name.to_owned()]).expect("it is a name");
        let (from, to) = match certificate {
            Certificate::Expired => (2001, 2002),
            Certificate::NotYetValid => (4001, 4002),
            _ => (2001, 4002),
        };
        params.not_before = rcgen::date_time_ymd(from, 1, 1);
        params.not_after = rcgen::date_time_ymd(to, 1, 1);
        let key = KeyPair::generate().expect("ring makes keys");
        let issuer = match certificate {
            Certificate::Untrusted => &self.untrusted,
            _ => &self.trusted,
        };
        let leaf = params.signed_by(&key, issuer).expect("it can sign");
        let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(key.serialize_der()));
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("ring supports both versions")
            .with_no_client_auth()
            .with_single_cert(vec![leaf.der().clone()], key)
            .expect("the key fits");
        Some(Arc::new(config))
    }
}

fn issuer(name: &str) -> (Issuer<'static, KeyPair>, String) {
    let mut params = CertificateParams::new(Vec::new()).expect("no names are fine");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    let key = KeyPair::generate().expect("ring makes keys");
    let pem = params.self_signed(&key).expect("it can sign itself").pem();
    (Issuer::new(params, key), pem)
}
