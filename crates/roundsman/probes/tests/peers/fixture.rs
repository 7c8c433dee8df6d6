//! Loopback servers that send exact bytes.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::thread;
use std::time::Duration;

use rustls::ServerConfig;
use socket2::SockRef;
use testkit::fixtures::{
    Authority, CertificateParams, Identity, TempFile, accept_tls, read_request, serve_at, set_years,
};

/// Maps a request head to a response.
pub(crate) type Handler = Box<dyn Fn(&str) -> Vec<u8> + Send + Sync>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    Close,
    /// With a reset, after the response has been delivered.
    Reset,
    /// It waits for the client to close.
    Hold,
}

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

pub(crate) struct Server {
    pub(crate) name: String,
    pub(crate) host: &'static str,
    pub(crate) certificate: Certificate,
    pub(crate) response: Handler,
    pub(crate) end: End,
}

/// All servers, listening until the test ends.
pub(crate) struct Fixture {
    pub(crate) names: Vec<String>,
    pub(crate) urls: Vec<String>,
    pub(crate) ca: TempFile,
}

impl Fixture {
    pub(crate) fn open(servers: Vec<Server>) -> Self {
        let authority = Authority::default();
        let (mut names, mut urls) = (Vec::new(), Vec::new());
        for server in servers {
            let (host, tls) = (server.host, config(&authority, server.certificate));
            let scheme = if tls.is_some() { "https" } else { "http" };
            let bound = if host == "[::1]" {
                "[::1]:0"
            } else {
                "127.0.0.1:0"
            };
            names.push(server.name.clone());
            let address = serve_at(bound, move |socket| {
                let _ = socket.set_read_timeout(Some(Duration::from_secs(5)));
                let _ = socket.set_nodelay(true);
                match &tls {
                    None => respond(&server, &socket, &socket),
                    Some(tls) => respond(&server, &socket, accept_tls(tls, &socket)),
                }
            });
            urls.push(format!("{scheme}://{host}:{}/", address.port()));
        }
        let ca = authority.file;
        Self { names, urls, ca }
    }
}

fn respond(server: &Server, socket: &TcpStream, mut stream: impl Read + Write) {
    let request = read_request(&mut stream);
    if request.is_empty() {
        return;
    }
    let response = (server.response)(&request);
    if stream
        .write_all(&response)
        .and_then(|()| stream.flush())
        .is_err()
    {
        return;
    }
    match server.end {
        End::Close => {}
        End::Hold => while matches!(stream.read(&mut [0; 4_096]), Ok(1..)) {},
        End::Reset => {
            thread::sleep(Duration::from_millis(30));
            let _ = SockRef::from(socket).set_linger(Some(Duration::ZERO));
        }
    }
}

fn config(trusted: &Authority, certificate: Certificate) -> Option<ServerConfig> {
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
    set_years(&mut params, from, to);
    let issuer = match certificate {
        Certificate::Untrusted => &Authority::new("Untrusted Root", None),
        _ => trusted,
    };
    Some(Identity::new(&params, Some(issuer)).config())
}
