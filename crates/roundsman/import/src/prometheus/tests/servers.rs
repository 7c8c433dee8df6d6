//! Mock servers. None of them makes a client wait, so no verdict depends on a timeout.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};

use testkit::fixtures::{self, Authority, TempFile, accept_tls, read_request, serve_udp};

/// `ok` in gzip format.
const GZIP: &[u8] = b"\x1f\x8b\x08\0\0\0\0\0\0\x03\xcb\xcf\x06\0\x47\xdd\xdc\x79\x02\0\0\0";

const TOKEN: &[u8] = br#"{"access_token": "t", "token_type": "Bearer"}"#;

/// Runs `script` for each connection, and then closes the connection without a reset.
pub(super) fn serve(
    script: impl Fn(&TcpStream) -> io::Result<()> + Send + Sync + 'static,
) -> SocketAddr {
    fixtures::serve(move |mut stream| {
        let _ = stream.set_nodelay(true);
        let _ = script(&stream);
        let _ = stream.shutdown(Shutdown::Write);
        let _ = io::copy(&mut stream, &mut io::sink());
    })
}

/// An HTTPS server for `shop.test`, and the certificate of its CA in PEM format.
pub(super) fn https(plain: SocketAddr) -> (SocketAddr, TempFile) {
    let authority = Authority::default();
    let config = authority
        .leaf(|it| it.subject_alt_names.truncate(1))
        .config();
    let address = serve(move |stream| {
        let mut stream = accept_tls(&config, stream);
        respond(&mut stream, Some(plain))?;
        stream.conn.send_close_notify();
        stream.flush()
    });
    (address, authority.file)
}

/// Reads one request and responds according to its path. `/plain` redirects to `plain`.
pub(super) fn respond(mut stream: impl Read + Write, plain: Option<SocketAddr>) -> io::Result<()> {
    let request = read_request(&mut stream).to_lowercase();
    let path = request.split(' ').nth(1).unwrap_or_default();
    let requires = |is_accepted: bool| (if is_accepted { 200 } else { 403 }, "", &b"ok"[..]);
    let (status, headers, body): (u16, &str, &[u8]) = match path {
        "/204" => (204, "", b""),
        "/404" | "/500" | "/301" => (path[1..].parse().unwrap(), "", b"error"),
        "/moved" => (302, "Location: /\r\n", b""),
        "/broken" => (301, "Location: /500\r\n", b""),
        "/loop" => (302, "Location: /loop\r\n", b""),
        "/plain" => (
            302,
            &format!("Location: http://{}/\r\n", plain.unwrap()),
            b"",
        ),
        "/json" => (200, "X-App: cart\r\nX-App: shop\r\n", br#"{"status":"ok"}"#),
        "/digits" => (200, "X-App: down\r\n", "٥\nok".as_bytes()),
        "/oauth2" => (200, "Content-Type: application/json\r\n", TOKEN),
        "/large" => (200, "", &[b'a'; 1_025]),
        "/limit" => (200, "", &[b'a'; 1_024]),
        "/gzip" => (200, "Content-Encoding: gzip\r\n", GZIP),
        "/basic" => requires(request.contains("basic ytpi\r")),
        "/token" => requires(request.contains("authorization: bearer t\r")),
        "/host" => requires(request.contains("host: shop.test\r")),
        "/post" => requires(request.starts_with("post") && request.ends_with("\r\n\r\nping")),
        _ => (200, "", b"ok 5"),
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
    serve_udp("127.0.0.1:0", |query| {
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
        Some(response)
    })
}
