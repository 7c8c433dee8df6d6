//! Targets behind a proxy.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use model::Reason;
use net::guard::{Guard, Trust};
use testkit::fixtures::{
    Authority, TempFile, ok, read_request, respond_with, route, serve, serve_https, tunnel,
};
use testkit::http::Server;

use crate::http::Http;
use crate::tests::servers::{assert_failed, assert_passed, define, get, run_http, trusting};
use crate::{Shared, prepare};

/// An HTTP proxy that opens tunnels, and responds itself to requests with an absolute URL.
pub(super) fn proxy() -> SocketAddr {
    serve(|mut stream| {
        let request = read_request(&mut stream);
        // Basic authentication of "me" and "pw".
        if !request.contains("Proxy-Authorization: Basic bWU6cHc=\r\n") {
            let _ = stream.write_all(b"HTTP/1.1 407 Proxy Authentication Required\r\n\r\n");
            return;
        }
        let Some(place) = request.strip_prefix("CONNECT ") else {
            let is_whole = request.starts_with("GET http://shop.test/a HTTP/1.1\r\nProxy-");
            let _ = stream.write_all(ok(if is_whole { "through" } else { "not whole" }).as_bytes());
            return;
        };
        let place = place.split(' ').next().expect("a place");
        let target = TcpStream::connect(place).expect("the target is there");
        let _ = stream.write_all(b"HTTP/1.1 200 Connection established\r\n\r\n");
        tunnel(stream, target);
    })
}

/// A SOCKS5 proxy that requires the user "me" and the password "pw".
pub(super) fn socks() -> SocketAddr {
    serve(|stream| {
        let send = |bytes: &[u8]| (&stream).write_all(bytes).unwrap();
        let receive = |count: usize| {
            let mut bytes = vec![0; count];
            (&stream).read_exact(&mut bytes).unwrap();
            bytes
        };
        let offered = receive(2)[1];
        receive(offered.into());
        if offered < 2 {
            return send(&[5, 0xff]);
        }
        send(&[5, 2]);
        assert_eq!(receive(7), *b"\x01\x02me\x02pw");
        send(&[1, 0]);
        let request = receive(10);
        assert_eq!(request[..4], [5, 1, 0, 1]);
        let ip = std::net::Ipv4Addr::new(request[4], request[5], request[6], request[7]);
        let port = u16::from_be_bytes([request[8], request[9]]);
        let target = TcpStream::connect((ip, port)).expect("the target is there");
        send(&[5, 0, 0, 1, 0, 0, 0, 0, 0, 0]);
        tunnel(stream, target);
    })
}

#[test]
fn socks_opens_a_way_to_plain_and_secured_targets() {
    let proxy = |login: &str| Some(format!("socks5://{login}{}", socks()).into());
    let plain = route(|request| {
        let is_plain = request.starts_with("GET /a HTTP/1.1\r\n");
        ok(if is_plain { "" } else { "whole" })
    });
    let mut http = Http::get(&format!("http://{plain}/a"));
    http.proxy = proxy("me:pw@");
    http.expect.body = [crate::http::BodyRule::Matches("^$".into())].into();
    assert_passed(&run_http(http.clone()));
    http.proxy = proxy("");
    assert_failed(
        &run_http(http),
        Reason::Unreachable,
        "a user name and password",
    );
    let authority = Authority::default();
    let address = serve_https(authority.leaf(|_| {}).config());
    let mut secured = Http::get(&format!("https://{address}/"));
    (secured.tls, secured.proxy) = (trusting(&authority), proxy("me:pw@"));
    assert_passed(&run_http(secured));
}

#[test]
fn a_socks_login_may_lack_a_password() {
    let proxy = serve(|mut stream| {
        stream.read_exact(&mut [0; 4]).unwrap();
        stream.write_all(&[5, 2]).unwrap();
        let mut login = [0; 5];
        stream.read_exact(&mut login).unwrap();
        assert_eq!(login, *b"\x01\x02me\0");
        stream.write_all(&[1, 0]).unwrap();
        stream.read_exact(&mut [0; 16]).unwrap();
        stream.write_all(&[5, 0, 0, 1, 0, 0, 0, 0, 0, 0]).unwrap();
        stream.read_exact(&mut [0; 4]).unwrap();
        stream.write_all(ok("").as_bytes()).unwrap();
        stream.read_to_end(&mut Vec::new()).ok();
    });
    let mut http = Http::get("http://shop.test/");
    http.proxy = Some(format!("socks5://me@{proxy}").into());
    assert_passed(&run_http(http));
}

#[test]
fn a_socks_proxy_may_skip_the_login_and_reply_with_a_name() {
    let proxy = serve(|mut stream| {
        stream.read_exact(&mut [0; 4]).unwrap();
        stream.write_all(&[5, 0]).unwrap();
        let mut request = [0; 16];
        stream.read_exact(&mut request).unwrap();
        assert_eq!(request[3..], *b"\x03\x09shop.test\x00\x50");
        stream.write_all(b"\x05\0\0\x03\x01a\0\0").unwrap();
        stream.read_exact(&mut [0; 4]).unwrap();
        stream.write_all(ok("").as_bytes()).unwrap();
        stream.read_to_end(&mut Vec::new()).ok();
    });
    let mut http = Http::get("http://shop.test/");
    http.proxy = Some(format!("socks5://me:pw@{proxy}").into());
    assert_passed(&run_http(http));
}

#[test]
fn a_refusal_may_have_a_body() {
    let proxy = respond_with("HTTP/1.1 407 Who are you\r\nContent-Length: 6\r\n\r\ndenied");
    let mut http = Http::get("https://shop.test/");
    http.proxy = Some(format!("http://{proxy}").into());
    assert_failed(&run_http(http), Reason::Unreachable, "407 Who are you");
}

fn through(url: &str, login: &str) -> Http {
    let mut http = Http::get(url);
    http.proxy = Some(format!("http://{login}{}", proxy()).into());
    http
}

#[test]
fn a_plain_target_is_named_whole_and_a_secured_one_gets_a_tunnel() {
    let mut plain = through("http://shop.test/a", "me:pw@");
    plain.expect.body = [crate::http::BodyRule::Matches("^through$".into())].into();
    assert_passed(&run_http(plain));
    let authority = Authority::default();
    let address = serve_https(authority.leaf(|_| {}).config());
    let mut secured = through(&format!("https://{address}/"), "me:pw@");
    secured.tls = trusting(&authority);
    let outcome = run_http(secured);
    assert_passed(&outcome);
    assert!(outcome.cert_expiry.is_some());
}

#[test]
fn a_proxy_that_refuses_is_named() {
    let outcome = run_http(through("https://shop.test/", ""));
    assert_failed(
        &outcome,
        Reason::Unreachable,
        "407 Proxy Authentication Required",
    );
    let outcome = run_http(through("http://shop.test/", ""));
    assert_failed(&outcome, Reason::Status(407), "");
}

#[test]
fn a_header_may_come_out_of_a_file() {
    let file = TempFile::new("s3cret\n");
    let server = Server::accepting();
    let mut http = get(server.address);
    http.header_files = [("X-Key".into(), file.path().into())].into();
    assert_passed(&run_http(http.clone()));
    assert!(server.last().contains("\r\nX-Key: s3cret\r\n"));
    let api = || Trust::Api(Guard::default().into());
    let probe = crate::Probe::Http(Box::new(http));
    assert!(prepare(&define(probe), api(), &Shared::new()).is_err());
    let proxied = crate::Probe::Http(Box::new(through("http://shop.test/", "")));
    assert!(prepare(&define(proxied), api(), &Shared::new()).is_err());
}
