//! Targets behind a proxy.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::thread;

use model::Reason;
use net::guard::{Guard, Trust};

use super::secure::{Authority, serve_tls, server};
use crate::http::Http;
use crate::tests::servers::{
    assert_failed, assert_passed, define, ok, read_request, run_http, serve,
};
use crate::{Shared, prepare};

/// An HTTP proxy that opens tunnels, and responds itself to requests with an absolute URL.
pub(super) fn proxy() -> SocketAddr {
    serve(|mut stream| {
        let mut request = String::new();
        let mut byte = [0];
        while !request.ends_with("\r\n\r\n") && stream.read(&mut byte).is_ok_and(|n| n == 1) {
            request.push(char::from(byte[0]));
        }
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
        let (mut from, mut to) = (target.try_clone().unwrap(), stream.try_clone().unwrap());
        thread::spawn(move || std::io::copy(&mut from, &mut to));
        let mut target = target;
        let _ = std::io::copy(&mut stream, &mut target);
    })
}

/// A SOCKS5 proxy that requires the user "me" and the password "pw".
pub(super) fn socks() -> SocketAddr {
    serve(|mut stream| {
        let mut heard = |count: usize| {
            let mut bytes = vec![0; count];
            stream.read_exact(&mut bytes).expect("it speaks");
            bytes
        };
        let offered = heard(2)[1];
        heard(offered.into());
        let mut answer = stream.try_clone().unwrap();
        if offered < 2 {
            let _ = answer.write_all(&[5, 0xff]);
            return;
        }
        answer.write_all(&[5, 2]).unwrap();
        let mut heard = |count: usize| {
            let mut bytes = vec![0; count];
            stream.read_exact(&mut bytes).expect("it speaks");
            bytes
        };
        assert_eq!(heard(7), *b"\x01\x02me\x02pw");
        answer.write_all(&[1, 0]).unwrap();
        let asked = heard(10);
        assert_eq!(asked[..4], [5, 1, 0, 1]);
        let ip = std::net::Ipv4Addr::new(asked[4], asked[5], asked[6], asked[7]);
        let port = u16::from_be_bytes([asked[8], asked[9]]);
        let mut target = TcpStream::connect((ip, port)).expect("the target is there");
        answer.write_all(&[5, 0, 0, 1, 0, 0, 0, 0, 0, 0]).unwrap();
        let mut from = target.try_clone().unwrap();
        thread::spawn(move || std::io::copy(&mut from, &mut answer));
        let _ = std::io::copy(&mut stream, &mut target);
    })
}

#[test]
fn socks_opens_a_way_to_plain_and_secured_targets() {
    let proxy = |login: &str| Some(format!("socks5://{login}{}", socks()).into());
    let plain = serve(|mut stream| {
        let is_plain = read_request(&mut stream).starts_with("GET /a HTTP/1.1\r\n");
        let _ = stream.write_all(ok(if is_plain { "" } else { "whole" }).as_bytes());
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
    let authority = Authority::new();
    let (chain, key) = authority.leaf(|_| {});
    let (address, _) = serve_tls(server(chain, &key));
    let mut secured = Http::get(&format!("https://{address}/"));
    (secured.tls, secured.proxy) = (authority.tls(), proxy("me:pw@"));
    assert_passed(&run_http(secured));
}

#[test]
fn a_refusal_may_have_a_body() {
    let proxy = serve(|mut stream| {
        read_request(&mut stream);
        let refusal = "HTTP/1.1 407 Who are you\r\nContent-Length: 6\r\n\r\ndenied";
        let _ = stream.write_all(refusal.as_bytes());
    });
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
    let authority = Authority::new();
    let (chain, key) = authority.leaf(|_| {});
    let (address, _) = serve_tls(server(chain, &key));
    let mut secured = through(&format!("https://{address}/"), "me:pw@");
    secured.tls = authority.tls();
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
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "s3cret\n").unwrap();
    let address = serve(|mut stream| {
        let is_there = read_request(&mut stream).contains("\r\nX-Key: s3cret\r\n");
        let answer = if is_there {
            ok("")
        } else {
            "HTTP/1.1 403 No\r\n\r\n".to_owned()
        };
        let _ = stream.write_all(answer.as_bytes());
    });
    let mut http = Http::get(&format!("http://{address}/"));
    http.header_files = [("X-Key".into(), file.path().to_str().unwrap().into())].into();
    assert_passed(&run_http(http.clone()));
    let api = || Trust::Api(Guard::default().into());
    let probe = crate::Probe::Http(Box::new(http));
    assert!(prepare(&define(probe), api(), &Shared::new()).is_err());
    let proxied = crate::Probe::Http(Box::new(through("http://shop.test/", "")));
    assert!(prepare(&define(proxied), api(), &Shared::new()).is_err());
}
