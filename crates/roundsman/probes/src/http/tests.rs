//! HTTP checks against local servers.

mod dynamic;
mod excerpt;
mod fallback;
mod keep;
mod naming;
mod oauth2;
mod old;
mod proxy;
mod reach;
mod secure;
mod sessions;
mod silent;

use std::io::Write;
use std::net::SocketAddr;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use model::{Outcome, Phase, Reason, SecretSource};
use net::guard::{Guard, Trust};
use net::tls::options::Tls;
use socket2::SockRef;
use testkit::fixtures::{
    TempFile, closed_port, hang_after, ok, read_request, respond_with, response, route, serve,
};
use testkit::http::Server;

use super::auth::Auth;
use super::{BodyRule, Http};
use crate::tests::servers::{
    Target, assert_denied, assert_failed, assert_passed, define, get, gzip, prepared, reason,
    run_http, run_prepared, run_probe,
};
use crate::{Probe, Shared, prepare};

/// Checks the server at `address` with these further keys of `http`.
fn check(address: SocketAddr, keys: &str) -> Outcome {
    Target::new(&format!("http: {{ url: 'http://{address}/', {keys} }}")).check()
}

/// Checks a server that sends `bytes`, with these keys of `expect`.
fn expect(bytes: impl Into<Vec<u8>>, keys: &str) -> Outcome {
    check(respond_with(bytes), &format!("expect: {{ {keys} }}"))
}

#[test]
fn a_successful_response_passes_with_timings() {
    let outcome = run_http(get(respond_with(ok("hi"))));
    assert_passed(&outcome);
    assert_eq!(outcome.http_status, Some(200));
    assert_eq!(outcome.address, Some("127.0.0.1".parse().unwrap()));
    assert!(outcome.phases.get(Phase::Connect) > Duration::ZERO);
    assert_eq!(outcome.phases.get(Phase::Resolve), Duration::ZERO);
}

#[test]
fn a_slow_response_fails_the_latency_limit() {
    let address = route(|_| {
        std::thread::sleep(Duration::from_millis(60));
        ok("hi")
    });
    let within = |ms: u32| check(address, &format!("expect: {{ latency: {ms}ms }}"));
    assert_passed(&within(1_900));
    let late = Reason::Timeout(Phase::Processing);
    assert_failed(&within(30), late, "expected within 30ms");
}

#[test]
fn localhost_is_found_without_a_name_server() {
    let port = respond_with(ok("hi")).port();
    assert_passed(&run_http(Http::get(&format!("http://localhost:{port}/"))));
}

#[test]
fn a_closed_port_is_refused() {
    let address = closed_port();
    assert_failed(
        &run_http(get(address)),
        Reason::Refused,
        &address.to_string(),
    );
}

#[test]
fn a_connection_reset_is_reported() {
    let address = serve(|mut stream| {
        read_request(&mut stream);
        SockRef::from(&stream)
            .set_linger(Some(Duration::ZERO))
            .unwrap();
    });
    assert_eq!(reason(&run_http(get(address))), Reason::Reset);
}

#[test]
fn a_truncated_response_is_closed_early() {
    for (bytes, detail) in [
        ("", "without a response"),
        (
            "HTTP/1.1 200 OK\r\nContent-Le",
            "while reading the response headers",
        ),
        (
            "HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nhi",
            "after 2 of 9 bytes",
        ),
        (
            "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhe",
            "after 2 bytes",
        ),
    ] {
        assert_failed(
            &run_http(get(respond_with(bytes))),
            Reason::ClosedEarly,
            detail,
        );
    }
}

#[test]
fn invalid_http_is_described() {
    for (bytes, detail) in [
        ("SSH-2.0-OpenSSH_9.6\r\n", "SSH-2.0"),
        ("\0\u{1}\u{2}binary", "binary"),
        (
            "HTTP/1.1 200 OK\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\nxx",
            "conflicting",
        ),
        (
            "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n",
            "malformed chunk",
        ),
    ] {
        assert_failed(&run_http(get(respond_with(bytes))), Reason::NotHttp, detail);
    }
}

#[test]
fn every_framing_is_read_to_its_end() {
    for bytes in [
        "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5;x\r\nhello\r\n0\r\nA: b\r\n\r\n",
        "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello",
        "HTTP/1.0 200\r\n\r\nhello",
        "HTTP/1.1 200 OK\nContent-Length: 5\n\nhello",
    ] {
        assert_passed(&expect(bytes, "body: { matches: '^hello$' }"));
    }
}

#[test]
fn a_head_request_has_no_body_to_wait_for() {
    let address = respond_with("HTTP/1.1 200 OK\r\nContent-Length: 999\r\n\r\n");
    assert_passed(&check(address, "method: HEAD"));
}

#[test]
fn bodies_beyond_the_limit_are_too_large() {
    let endless = serve(|mut stream| {
        read_request(&mut stream);
        let _ = stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n");
        while stream.write_all(&[b'x'; 65_536]).is_ok() {}
    });
    let read = |address| check(address, "expect: { body: { matches: y } }");
    assert_failed(&read(endless), Reason::TooLarge, "max_body: 10485760");
    let huge = respond_with("HTTP/1.1 200 OK\r\nContent-Length: 104857600\r\n\r\n");
    assert_failed(&read(huge), Reason::TooLarge, "104857600");
    let head = format!("HTTP/1.1 200 OK\r\nX: {}", "x".repeat(300_000));
    assert_failed(&run_http(get(respond_with(head))), Reason::TooLarge, "head");
}

/// A server that sends a status 200 and `rest`, and then nothing until the client closes.
fn hanging(rest: &'static str) -> SocketAddr {
    hang_after(format!("HTTP/1.1 200 OK\r\n{rest}"))
}

const UNFINISHED: [&str; 3] = [
    "Transfer-Encoding: chunked\r\n\r\n1\r\nx\r\n",
    "Content-Type: text/html\r\n\r\n<html>",
    "Content-Length: 20971520\r\n\r\nx",
];

#[test]
fn a_stream_is_not_awaited() {
    let known = [
        "Content-Type: text/event-stream\r\n\r\ndata: x\n\n",
        "Content-Type: Multipart/X-Mixed-Replace; boundary=a\r\n\r\n--a",
    ];
    for rest in known.into_iter().chain(UNFINISHED) {
        let outcome = run_http(Http {
            stream: !known.contains(&rest),
            ..get(hanging(rest))
        });
        assert_passed(&outcome);
        let waited = outcome.phases.get(Phase::Transfer);
        assert!(
            waited < Duration::from_millis(100),
            "{waited:?} is not the target's"
        );
    }
}

#[test]
fn a_body_that_hangs_fails_without_a_body_rule() {
    for rest in UNFINISHED {
        let probe = Probe::Http(get(hanging(rest)).into());
        let outcome = run_probe(probe, Duration::from_secs(1));
        assert!(matches!(reason(&outcome), Reason::Timeout(_)), "{rest}");
    }
}

#[test]
fn the_body_of_an_error_is_awaited_only_if_its_status_is_expected() {
    for expected in [401, 200] {
        let mut http = get(hang_after("HTTP/1.1 401 No\r\nContent-Length: 9\r\n\r\nx"));
        http.expect.status = [(expected, expected)].into();
        let outcome = run_probe(Probe::Http(http.into()), Duration::from_secs(1));
        let is_timeout = matches!(reason(&outcome), Reason::Timeout(_));
        assert_eq!(is_timeout, expected == 401, "{outcome:?}");
    }
}

#[test]
fn a_reset_does_not_end_a_body_without_a_length() {
    let address = serve(|mut stream| {
        let _ = stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n<html>");
        // Closing with an unread request sends a reset.
        std::thread::sleep(Duration::from_millis(200));
    });
    assert_eq!(reason(&run_http(get(address))), Reason::Reset);
}

#[test]
fn a_body_that_breaks_off_late_fails_without_a_body_rule() {
    for (head, size) in [
        ("Transfer-Encoding: chunked\r\n\r\nff\r\n", 1),
        ("Content-Length: 300000\r\n\r\n", 200_000),
        ("Content-Length: 4000000\r\n\r\n", 3_000_000),
        ("Transfer-Encoding: chunked\r\n\r\nffffff\r\n", 3_000_000),
    ] {
        let address = serve(move |mut stream| {
            read_request(&mut stream);
            let response = format!("HTTP/1.1 200 OK\r\n{head}{}", "x".repeat(size));
            let _ = stream.write_all(response.as_bytes());
            std::thread::sleep(Duration::from_millis(200));
        });
        assert_failed(&run_http(get(address)), Reason::ClosedEarly, "of the body");
    }
}

#[test]
fn a_download_passes_although_it_does_not_end_in_time() {
    for (size, pause) in [(10, 20), (65_536, 0)] {
        let address = serve(move |mut stream| {
            read_request(&mut stream);
            let _ = stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 99999999999\r\n\r\n");
            while stream.write_all(&vec![b'x'; size]).is_ok() {
                std::thread::sleep(Duration::from_millis(pause));
            }
        });
        let probe = Probe::Http(get(address).into());
        assert_passed(&run_probe(probe, Duration::from_secs(6)));
    }
}

#[test]
fn an_early_response_is_accepted() {
    let address = serve(|mut stream| {
        let _ = stream.write_all(ok("go away").as_bytes());
        // Closing with unread data sends a reset.
        std::thread::sleep(Duration::from_millis(50));
    });
    let mut http = get(address);
    http.method = "POST".into();
    http.body = Some("x".repeat(50_000).into());
    assert_passed(&run_http(http));
}

#[test]
fn the_body_is_decompressed_and_decoded() {
    let body = gzip(b"Ger\xe4te: bereit");
    let head = format!(
        "HTTP/1.1 200 OK\r\nContent-Type: text/plain; charset=latin1\r\nContent-Encoding: gzip\r\nX-Note: caf\u{e9}\r\n  noir\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    let rules = "body: { matches: '^Geräte.*bereit$' }, headers: { X-Note: '^café noir$' }";
    assert_passed(&expect([head.as_bytes(), &body].concat(), rules));
}

#[test]
fn variables_are_replaced_in_every_value_and_never_shown() {
    let with = |pattern: &str| {
        let json = "{ path: '$.${NOT_SET:-a}', equals: '${NOT_SET:-x}' }";
        let rules = format!("expect: {{ body: {{ matches: '{pattern}', json: {json} }} }}");
        let address = respond_with(ok(r#"{"a": "x"}"#));
        check(address, &format!("method: '${{NOT_SET:-GET}}', {rules}"))
    };
    assert_passed(&with("${NOT_SET:-a}"));
    assert_failed(
        &with("${NOT_SET:-b}"),
        Reason::BodyMismatch,
        "match of ${NOT_SET:-b}",
    );
}

#[test]
fn the_status_is_compared_with_the_expected_ranges() {
    let teapot = "HTTP/1.1 418 I'm a teapot\r\nContent-Length: 0\r\n\r\n";
    let outcome = run_http(get(respond_with(teapot)));
    assert_failed(&outcome, Reason::Status(418), "expected 200-299");
    assert_eq!(outcome.http_status, Some(418));
    assert_passed(&expect(teapot, "status: [200-204, 418]"));
}

#[test]
fn a_failed_body_rule_is_reported() {
    let body = r#"{"state":"ok","lag":7,"nodes":[{"up":true}]}"#;
    let with = |rule: &str| expect(ok(body), &format!("body: {{ {rule} }}"));
    assert_passed(&with(r#"matches: '"ok"'"#));
    assert_passed(&with("not_matches: error"));
    assert_failed(&with("matches: bad"), Reason::BodyMismatch, "bad");
    assert_failed(&with("not_matches: ok"), Reason::BodyMismatch, "matches ok");
    let json = |path: &str, rule: &str| with(&format!("json: {{ path: '{path}', {rule} }}"));
    for (path, rule) in [
        ("$.state", "equals: ok"),
        ("$.state", "not_equals: bad"),
        ("$.state", "matches: ^o"),
        ("$.lag", "less: 7.5"),
        ("$.lag", "at_most: 7"),
        ("$.lag", "greater: 6"),
        ("$.lag", "at_least: 7.0"),
        ("$.nodes[?@.up == true]", "exists: true"),
        ("$.error", "absent: true"),
    ] {
        assert_passed(&json(path, rule));
    }
    let lag = json("$.lag", "less: 7");
    assert_failed(&lag, Reason::JsonMismatch, "expected $.lag < 7, found 7");
    let absent = json("$.error", "not_equals: 1");
    assert_failed(&absent, Reason::JsonMismatch, "found nothing");
}

#[test]
fn a_body_that_is_not_json_fails_a_json_rule() {
    let outcome = expect(ok("<html>"), "body: { json: { path: $.a, exists: true } }");
    assert_failed(&outcome, Reason::JsonMismatch, "not JSON");
}

#[test]
fn a_failed_header_rule_names_the_header() {
    let with = |name: &str, rule: &str| {
        let keys = format!("headers: {{ {name}: {{ {rule} }} }}");
        expect(response(200, "X-Version: 7\r\n", ""), &keys)
    };
    assert_passed(&with("x-version", "present: true"));
    assert_passed(&with("Server", "present: false"));
    assert_passed(&with("X-Version", "matches: '^7$'"));
    assert_passed(&with("X-Version", "not_matches: '8'"));
    for (name, rule) in [
        ("Server", "present: true"),
        ("X-Version", "present: false"),
        ("X-Version", "matches: '8'"),
        ("X-Version", "not_matches: '7'"),
    ] {
        assert_failed(&with(name, rule), Reason::HeaderMismatch, name);
    }
}

fn sent_request(keys: &str) -> String {
    let server = Server::accepting();
    assert_passed(&check(server.address, keys));
    server.last().to_string()
}

#[test]
fn the_request_has_default_and_configured_headers() {
    let plain = sent_request("");
    assert!(
        plain.starts_with("GET / HTTP/1.1\r\nHost: 127.0.0.1:"),
        "{plain}"
    );
    assert!(plain.contains("\r\nUser-Agent: roundsman/") && plain.contains("\r\nAccept: */*\r\n"));
    assert!(plain.contains("\r\nConnection: close\r\n"));
    let basic = sent_request("auth: { basic: { username: aladdin, password: opensesame } }");
    assert!(
        basic.contains("\r\nAuthorization: Basic YWxhZGRpbjpvcGVuc2VzYW1l\r\n"),
        "{basic}"
    );
    let file = TempFile::new("s3cret\n");
    let headers = "headers: { User-Agent: '${NOT_SET:-mine}$$' }";
    let bearer = sent_request(&format!(
        "auth: {{ bearer: {{ token_file: {file} }} }}, {headers}"
    ));
    assert!(
        bearer.contains("\r\nAuthorization: Bearer s3cret\r\n"),
        "{bearer}"
    );
    assert!(bearer.contains("\r\nUser-Agent: mine$\r\n") && !bearer.contains("roundsman/"));
}

#[test]
fn an_invalid_definition_reports_all_errors() {
    let mut http = Http::get("ftp://x/");
    http.headers = [
        ("X Y".into(), "z".into()),
        ("X".into(), "${NOT_SET_HERE}".into()),
    ]
    .into();
    http.expect.body = [BodyRule::Matches("(".into())].into();
    http.auth = Some(Auth::Bearer(SecretSource::File("/nowhere/token".into())));
    let error = prepared(Probe::Http(Box::new(http)), &Shared::new()).unwrap_err();
    assert_eq!(error.0.len(), 5, "{error}");
    for part in [
        "http://",
        "X Y",
        "NOT_SET_HERE",
        "pattern",
        "/nowhere/token",
    ] {
        assert!(error.to_string().contains(part), "{error}");
    }
}

fn redirect(status: u16, to: &str) -> String {
    response(status, &format!("Location: {to}\r\n"), "")
}

#[test]
fn redirects_are_followed() {
    let address = route(|request| match request.split(' ').nth(1) {
        Some("/") => redirect(301, "a/b"),
        Some("/a/b") => redirect(307, "../c?d#e"),
        Some("/c?d") => ok("there"),
        _ => "HTTP/1.1 404 No\r\n\r\n".to_owned(),
    });
    assert_passed(&run_http(get(address)));
    let outcome = check(address, "follow_redirects: false");
    assert_failed(&outcome, Reason::Status(301), "expected 200-299");
}

#[test]
fn an_expected_redirect_is_not_followed() {
    let asked = |status: &[(u16, u16)], body: Option<&str>, to: &'static str| {
        let address = route(move |request| match request.split(' ').nth(1) {
            Some("/") if to.is_empty() => response(302, "", ""),
            Some("/") => redirect(302, to),
            Some("/login") => ok("log in"),
            _ => "HTTP/1.1 500 No\r\nContent-Length: 0\r\n\r\n".to_owned(),
        });
        let mut http = get(address);
        http.expect.status = status.into();
        http.expect.body = body
            .map(|b| BodyRule::Matches(b.into()))
            .into_iter()
            .collect();
        reason(&run_http(http))
    };
    for to in ["/login", "/broken", "", "ftp://x/"] {
        assert_eq!(asked(&[(302, 302)], None, to), Reason::None, "{to}");
    }
    assert_eq!(
        asked(&[(302, 302)], Some("log"), "/login"),
        Reason::BodyMismatch
    );
    // The body rule can only pass on the final page.
    assert_eq!(
        asked(&[(200, 200), (302, 302)], Some("log"), "/login"),
        Reason::None
    );
    // A range that spans several classes applies to the final response.
    assert_eq!(asked(&[(200, 399)], None, "/login"), Reason::None);
    assert_eq!(asked(&[(200, 399)], None, "/broken"), Reason::Status(500));
    assert_eq!(asked(&[(200, 399)], None, ""), Reason::None);
}

#[test]
fn cookies_are_sent_after_a_redirect() {
    let address = route(|request| {
        if request.contains("\r\nCookie: mine=1; seen=yes\r\n") {
            return ok("welcome");
        }
        "HTTP/1.1 302 Found\r\nSet-Cookie: seen=yes; Path=/; HttpOnly\r\nLocation: /\r\nContent-Length: 0\r\n\r\n".to_owned()
    });
    assert_passed(&check(address, "headers: { cookie: mine=1 }"));
}

#[test]
fn non_ascii_location_bytes_are_preserved() {
    let address = route(|request| match request.split(' ').nth(1) {
        Some("/") => {
            b"HTTP/1.1 302 Found\r\nLocation: /caf\xe9 a\xc3\xa4\r\nContent-Length: 0\r\n\r\n"
                .to_vec()
        }
        Some("/caf%E9%20a%C3%A4") => ok("").into_bytes(),
        _ => b"HTTP/1.1 404 No\r\nContent-Length: 0\r\n\r\n".to_vec(),
    });
    assert_passed(&run_http(get(address)));
}

#[test]
fn a_caret_in_a_path_is_encoded_as_browsers_do() {
    let address = route(|request| match request.split(' ').nth(1) {
        Some("/quote/%5EABC") => redirect(302, "/chart/^ABC"),
        Some("/chart/%5EABC") => ok(""),
        _ => "HTTP/1.1 404 No\r\nContent-Length: 0\r\n\r\n".to_owned(),
    });

    let target = Target::new(&format!("http: 'http://{address}/quote/^ABC'"));
    assert_passed(&target.check());
}

#[test]
fn circular_and_endless_redirects_fail() {
    let circle = route(|request| {
        if request.starts_with("GET / ") {
            redirect(302, "/b")
        } else {
            redirect(302, "/")
        }
    });
    assert_failed(
        &run_http(get(circle)),
        Reason::RedirectLoop,
        "loop detected",
    );
    let endless = route(|request| {
        let path = request.split(' ').nth(1).unwrap_or("/").to_owned();
        redirect(302, &format!("{path}x"))
    });
    assert_failed(&run_http(get(endless)), Reason::RedirectLoop, "(limit: 10)");
}

#[test]
fn invalid_redirects_fail() {
    for (location, detail) in [("ftp://x/", "ftp"), ("http://[", "not a valid URL")] {
        let address = respond_with(redirect(302, location));
        assert_failed(&run_http(get(address)), Reason::BadRedirect, detail);
    }
    let without = respond_with("HTTP/1.1 302 Found\r\nContent-Length: 0\r\n\r\n");
    assert_failed(&run_http(get(without)), Reason::BadRedirect, "no Location");
}

#[test]
fn a_redirected_post_becomes_a_get_and_credentials_stay_with_their_host() {
    let other = Server::accepting();
    let port = other.address.port();
    let first = Server::start(move |request| {
        if request.starts_with("POST / ") {
            redirect(302, "/same")
        } else {
            redirect(302, &format!("http://localhost:{port}/other"))
        }
    });
    let keys = "method: POST, body: x=1, auth: { bearer: { token: s3cret } }";
    assert_passed(&check(first.address, keys));
    let (post, same, other) = (&first.requests()[0], first.last(), other.last());
    assert!(post.starts_with("POST / ") && post.contains("s3cret"));
    assert!(same.starts_with("GET /same ") && same.contains("s3cret"));
    assert!(!same.contains("Content-Length"), "{same}");
    assert!(other.starts_with("GET /other ") && !other.contains("s3cret"));
    assert!(other.contains(&format!("\r\nHost: localhost:{port}\r\n")));
}

#[test]
fn an_api_target_cannot_reach_denied_addresses_even_by_redirect() {
    let shared = Shared::new();
    let timeout = Duration::from_secs(10);
    let ask = |url: &str, allow: &[&str]| {
        let allow = allow.iter().map(|net| net.parse().unwrap()).collect();
        let trust = Trust::Api(Arc::new(Guard::opening(allow)));
        let definition = define(Probe::Http(Box::new(Http::get(url))));
        let prepared = prepare(&definition, trust, &shared).unwrap();
        run_prepared(&prepared, &shared, timeout)
    };
    let inner = respond_with(ok(""));
    assert_denied(&ask(&format!("http://{inner}/"), &[]), "loopback");
    let name = format!("http://localhost:{}/", inner.port());
    assert_denied(&ask(&name, &[]), "loopback");
    let denied = std::net::TcpListener::bind("127.0.0.2:0").unwrap();
    let location = format!("http://{}/", denied.local_addr().unwrap());
    let redirecting = respond_with(redirect(302, &location));
    let url = format!("http://{redirecting}/");
    assert_denied(&ask(&url, &["127.0.0.1/32"]), "127.0.0.2");
    assert_passed(&ask(&format!("http://{inner}/"), &["127.0.0.0/8"]));
}

#[test]
fn a_plain_prepared_target_is_small() {
    let size = size_of::<crate::Prepared>();
    assert!(
        size <= 192,
        "{size} bytes, beside some 120 bytes of request"
    );
}

#[test]
fn connections_are_reset_by_default() {
    use std::io::Read;
    for (close, is_reset) in [
        (net::options::Close::Reset, true),
        (net::options::Close::Fin, false),
    ] {
        let (sender, ended) = mpsc::channel();
        let address = serve(move |mut stream| {
            read_request(&mut stream);
            let _ = stream.write_all(ok("x").as_bytes());
            let end = stream.read(&mut [0; 16]);
            sender.send(end.is_err()).unwrap();
        });
        let mut http = get(address);
        http.close = close;
        assert_passed(&run_http(http));
        assert_eq!(ended.recv().unwrap(), is_reset);
    }
}

#[test]
fn an_api_target_cannot_read_local_files_or_variables() {
    let file = TempFile::new("");
    let path: Box<str> = file.path().into();
    let shared = Shared::new();
    let plain = Http::get("http://192.0.2.1/");
    let wrong = [
        Http {
            url: "http://192.0.2.1/${PATH}".into(),
            ..plain.clone()
        },
        Http {
            body: Some("${PATH}".into()),
            ..plain.clone()
        },
        Http {
            headers: [("X".into(), "${PATH}".into())].into(),
            ..plain.clone()
        },
        Http {
            auth: Some(Auth::Bearer(SecretSource::File(path.clone()))),
            ..plain.clone()
        },
        Http {
            auth: Some(Auth::Bearer(SecretSource::Text("${PATH}".into()))),
            ..plain.clone()
        },
        Http {
            tls: Tls {
                ca_file: Some(path),
                ..Tls::default()
            },
            ..Http::get("https://192.0.2.1/")
        },
    ];
    for http in wrong {
        let definition = define(Probe::Http(Box::new(http)));
        let error = prepare(&definition, Trust::Api(Arc::default()), &shared).unwrap_err();
        assert!(
            error.to_string().contains("define it in the config file"),
            "{error}"
        );
    }
    let literal = Http {
        auth: Some(Auth::Bearer(SecretSource::Text("abc".into()))),
        ..plain
    };
    let definition = define(Probe::Http(Box::new(literal)));
    assert!(prepare(&definition, Trust::Api(Arc::default()), &shared).is_ok());
}
