//! Mock servers. None of them makes a client wait, so no verdict depends on a timeout.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::Arc;
use std::thread;

use openssl::pkey::PKey;
use openssl::ssl::{SslAcceptor, SslMethod};
use openssl::x509::X509;

/// `ok` in gzip format.
const GZIP: &[u8] = b"\x1f\x8b\x08\0\0\0\0\0\0\x03\xcb\xcf\x06\0\x47\xdd\xdc\x79\x02\0\0\0";

const TOKEN: &[u8] = br#"{"access_token": "t", "token_type": "Bearer"}"#;

/// Runs `script` for each connection, and then closes the connection without a reset.
pub(super) fn serve(
    script: impl Fn(&TcpStream) -> io::Result<()> + Send + Sync + 'static,
) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (address, script) = (listener.local_addr().unwrap(), Arc::new(script));
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let script = Arc::clone(&script);
            thread::spawn(move || {
                let _ = stream.set_nodelay(true);
                let _ = script(&stream);
                let _ = stream.shutdown(Shutdown::Write);
                let _ = io::copy(&mut stream, &mut io::sink());
            });
        }
    });
    address
}

/// An HTTPS server for `shop.test`, and the certificate of its CA in PEM format.
pub(super) fn https(plain: SocketAddr) -> (SocketAddr, String) {
    let mut ca = rcgen::CertificateParams::default();
    ca.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    ca.distinguished_name.push(rcgen::DnType::CommonName, "CA");
    let ca = rcgen::CertifiedIssuer::self_signed(ca, rcgen::KeyPair::generate().unwrap()).unwrap();
    let key = rcgen::KeyPair::generate().unwrap();
    let leaf = rcgen::CertificateParams::new(["shop.test".to_owned()]).unwrap();
    let leaf = X509::from_der(leaf.signed_by(&key, &ca).unwrap().der()).unwrap();
    let mut acceptor = SslAcceptor::mozilla_intermediate_v5(SslMethod::tls()).unwrap();
    let key = PKey::private_key_from_der(&key.serialize_der()).unwrap();
    acceptor.set_certificate(&leaf).unwrap();
    acceptor.set_private_key(&key).unwrap();
    let acceptor = acceptor.build();
    let address = serve(move |stream| {
        let mut stream = acceptor
            .accept(stream)
            .map_err(|_| io::ErrorKind::InvalidData)?;
        respond(&mut stream, Some(plain))?;
        stream.shutdown().map(drop).map_err(io::Error::other)
    });
    (address, ca.pem())
}

/// Reads one request and responds according to its path. `/plain` redirects to `plain`.
pub(super) fn respond(mut stream: impl Read + Write, plain: Option<SocketAddr>) -> io::Result<()> {
    let (mut reader, mut request) = (BufReader::new(&mut stream), String::new());
    while reader.read_line(&mut request)? > 2 {}
    let request = request.to_lowercase();
    let mut body = [0; 4];
    if request.contains("content-length: 4\r") {
        reader.read_exact(&mut body)?;
    }
    let path = request.split(' ').nth(1).unwrap_or_default();
    let status_if = |is_accepted| if is_accepted { 200 } else { 403 };
    let location = |to: &str| format!("Location: {to}\r\n");
    let (status, headers, body): (u16, String, &[u8]) = match path {
        "/204" => (204, String::new(), b""),
        "/404" | "/500" | "/301" => (path[1..].parse().unwrap(), String::new(), b"error"),
        "/moved" => (302, location("/"), b""),
        "/broken" => (301, location("/500"), b""),
        "/loop" => (302, location("/loop"), b""),
        "/plain" => (302, location(&format!("http://{}/", plain.unwrap())), b""),
        "/json" => (
            200,
            "X-App: cart\r\nX-App: shop\r\n".to_owned(),
            b"{\"status\":\"ok\"}",
        ),
        "/digits" => (200, "X-App: down\r\n".to_owned(), "٥\nok".as_bytes()),
        "/oauth2" => (200, "Content-Type: application/json\r\n".to_owned(), TOKEN),
        "/large" => (200, String::new(), &[b'a'; 1_025]),
        "/limit" => (200, String::new(), &[b'a'; 1_024]),
        "/gzip" => (200, "Content-Encoding: gzip\r\n".to_owned(), GZIP),
        "/basic" => (
            status_if(request.contains("basic ytpi\r")),
            String::new(),
            b"ok",
        ),
        "/token" => (
            status_if(request.contains("authorization: bearer t\r")),
            String::new(),
            b"ok",
        ),
        "/host" => (
            status_if(request.contains("host: shop.test\r")),
            String::new(),
            b"ok",
        ),
        "/post" => (
            status_if(request.starts_with("post") && body == *b"ping"),
            String::new(),
            b"ok",
        ),
        _ => (200, String::new(), b"ok 5"),
    };
    let version = if path == "/old" { "1.0" } else { "1.1" };
    let length = body.len() + usize::from(path == "/truncated");
    let head = format!(
        "HTTP/{version} {status} X\r\n{headers}Connection: close\r\nContent-Length: {length}\r\n\r\n"
    );
    stream.write_all(&[head.as_bytes(), body].concat())
}

/// A name server whose response code is the first letter of the name: `a` is NOERROR, `b` is
/// FORMERR and so on. Only queries of type A for `a.test` get a record.
pub(super) fn name_server() -> SocketAddr {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    let address = socket.local_addr().unwrap();
    thread::spawn(move || {
        let mut query = [0; 512];
        while let Ok((_, peer)) = socket.recv_from(&mut query) {
            // The header, the name `X.test`, the type and the class.
            let mut response = query[..24].to_vec();
            let code = query[13].to_ascii_lowercase() - b'a';
            let has_record = code == 0 && query[21] == 1;
            let counts = [0, 1, 0, u8::from(has_record), 0, 0, 0, 0];
            response[2..4].copy_from_slice(&[0x85, 0x80 | code]);
            response[4..12].copy_from_slice(&counts);
            if has_record {
                response.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 60, 0, 4, 192, 0, 2, 1]);
            }
            let _ = socket.send_to(&response, peer);
        }
    });
    address
}
