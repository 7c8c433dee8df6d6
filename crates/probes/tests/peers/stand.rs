//! Servers on loopback that answer by the byte.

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

/// What a server says to a request's path and headers.
pub(crate) type Answer = Box<dyn Fn(&str) -> Vec<u8> + Send + Sync>;

/// How a server leaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    Close,
    /// By a reset, once everything has arrived.
    Reset,
    /// Not before the client does.
    Hold,
}

/// The certificate that a server shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shown {
    /// None: plain HTTP.
    Nothing,
    Good,
    Expired,
    NotYetValid,
    OtherName,
    /// Signed by nobody that anybody trusts.
    Stranger,
}

/// One server.
pub(crate) struct Server {
    pub(crate) name: String,
    /// As it stands in the URL.
    pub(crate) host: &'static str,
    pub(crate) shown: Shown,
    pub(crate) answer: Answer,
    pub(crate) end: End,
}

/// All servers, listening until the test ends.
pub(crate) struct Stand {
    pub(crate) names: Vec<String>,
    pub(crate) urls: Vec<String>,
    /// The authority that good certificates are from.
    pub(crate) ca: NamedTempFile,
}

impl Stand {
    pub(crate) fn open(servers: Vec<Server>) -> Self {
        let authority = Authority::new();
        let mut ca = NamedTempFile::new().expect("a file can be made");
        ca.write_all(authority.pem.as_bytes())
            .expect("it can be written");
        let (mut names, mut urls) = (Vec::new(), Vec::new());
        for server in servers {
            let tls = authority.config(server.shown);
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
                None => talk(&server, stream),
                Some(tls) => {
                    let session = ServerConnection::new(tls).expect("the settings are good");
                    talk(&server, StreamOwned::new(session, stream));
                }
            }
        });
    }
}

trait Talk: Read + Write {
    fn tcp(&self) -> &TcpStream;
}

impl Talk for TcpStream {
    fn tcp(&self) -> &TcpStream {
        self
    }
}

impl Talk for StreamOwned<ServerConnection, TcpStream> {
    fn tcp(&self) -> &TcpStream {
        &self.sock
    }
}

fn talk(server: &Server, mut stream: impl Talk) {
    let mut heard = Vec::new();
    let mut room = [0; 4_096];
    while !heard.windows(4).any(|w| w == b"\r\n\r\n") {
        match stream.read(&mut room) {
            Ok(0) | Err(_) => return,
            Ok(n) => heard.extend_from_slice(&room[..n]),
        }
    }
    let answer = (server.answer)(&String::from_utf8_lossy(&heard));
    if stream
        .write_all(&answer)
        .and_then(|()| stream.flush())
        .is_err()
    {
        return;
    }
    match server.end {
        End::Close => {}
        End::Hold => while matches!(stream.read(&mut room), Ok(1..)) {},
        End::Reset => {
            thread::sleep(Duration::from_millis(30));
            let _ = SockRef::from(stream.tcp()).set_linger(Some(Duration::ZERO));
        }
    }
}

/// Whom the checkers trust, and whom they do not.
struct Authority {
    trusted: Issuer<'static, KeyPair>,
    pem: String,
    stranger: Issuer<'static, KeyPair>,
}

impl Authority {
    fn new() -> Self {
        let (trusted, pem) = issuer("the stand's authority");
        let (stranger, _) = issuer("a stranger");
        Self {
            trusted,
            pem,
            stranger,
        }
    }

    fn config(&self, shown: Shown) -> Option<Arc<ServerConfig>> {
        let name = match shown {
            Shown::Nothing => return None,
            Shown::OtherName => "other.example",
            _ => "localhost",
        };
        let mut params = CertificateParams::new([name.to_owned()]).expect("it is a name");
        let (from, to) = match shown {
            Shown::Expired => (2001, 2002),
            Shown::NotYetValid => (4001, 4002),
            _ => (2001, 4002),
        };
        params.not_before = rcgen::date_time_ymd(from, 1, 1);
        params.not_after = rcgen::date_time_ymd(to, 1, 1);
        let key = KeyPair::generate().expect("ring makes keys");
        let issuer = match shown {
            Shown::Stranger => &self.stranger,
            _ => &self.trusted,
        };
        let leaf = params.signed_by(&key, issuer).expect("it can sign");
        let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(key.serialize_der()));
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("ring speaks both versions")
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
