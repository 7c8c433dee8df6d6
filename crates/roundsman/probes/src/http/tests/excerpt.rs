//! The excerpt of a failing response.

use std::io::Write;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use model::{Outcome, Phase, Reason};
use net::guard::Trust;
use openssl::ssl::{AlpnError, Ssl, select_next_proto};
use socket2::SockRef;
use testkit::fixtures::{
    Authority, block_on, closed_port, hang_after, header, ok, read_request, respond_with, response,
    route, serve,
};
use tokio::sync::Notify;

use super::{check, expect};
use crate::Shared;
use crate::http::discard::STREAM_TIMEOUT;
use crate::tests::servers::{Target, assert_passed, get, gzip, openssl_server, reason};
use crate::tests::worker::Crew;

const MESSAGE: &str = "database pool exhausted";
const HEAD: &[u8] = b"HTTP/1.1 503 X\r\nContent-Length: 23\r\n\r\n";

/// The excerpt of a 503 with these header lines and this body.
fn excerpt(headers: &str, body: impl AsRef<[u8]>) -> Option<String> {
    let body = body.as_ref();
    let head = format!(
        "HTTP/1.1 503 X\r\n{headers}Content-Length: {}\r\n\r\n",
        body.len()
    );
    let outcome = expect([head.as_bytes(), body].concat(), "");
    assert_eq!(reason(&outcome), Reason::Status(503));
    outcome.excerpt.as_deref().map(String::from)
}

#[track_caller]
fn assert_excerpt(outcome: &Outcome, expected: Reason, text: &str) {
    assert_eq!(reason(outcome), expected, "{outcome:?}");
    assert_eq!(outcome.excerpt.as_deref(), Some(text));
}

#[test]
fn every_kind_of_failure_has_an_excerpt_and_a_pass_has_none() {
    for (status, keys, expected) in [
        (503, "", Reason::Status(503)),
        (503, "body: { matches: ok }", Reason::Status(503)),
        (200, "status: [204, 503]", Reason::Status(200)),
        (200, "body: { matches: ok }", Reason::BodyMismatch),
        (200, "headers: { X-Ok: y }", Reason::HeaderMismatch),
    ] {
        let outcome = expect(response(status, "", MESSAGE), keys);
        assert_excerpt(&outcome, expected, MESSAGE);
    }
    for keys in ["status: 503", "status: 503, body: { matches: pool }"] {
        let outcome = expect(response(503, "", MESSAGE), keys);
        assert_passed(&outcome);
        assert_eq!(outcome.excerpt, None);
    }
    let broken = expect([HEAD, b"database"].concat(), "");
    assert_excerpt(&broken, Reason::ClosedEarly, "database…");
    let hanging = hang_after(ok(MESSAGE).replace("23", "99"));
    let url = format!("url: 'http://{hanging}/'");
    let target = Target::new(&format!(
        "http: {{ {url}, expect: {{ body: {{ matches: ok }} }} }}"
    ));
    let outcome = target.check_within(Duration::from_secs(1));
    let timeout = Reason::Timeout(Phase::Transfer);
    assert_excerpt(&outcome, timeout, &format!("{MESSAGE}…"));
}

#[test]
fn the_body_is_decoded_and_put_on_one_line() {
    let page = "<!DOCTYPE html><html><head><title>503</title><style>p { top: 0 }</style>\
        <script>if (a<b) go()</script></head><body><!-- <p>old</p> --><p title='a>b'>Pool\n  \
        &amp; queue: 2 < 3</p></body></html>";
    let latin = "Content-Type: text/plain; charset=latin1\r\n";
    for (headers, body, expected) in [
        ("Content-Encoding: gzip\r\n", &gzip(MESSAGE)[..], MESSAGE),
        ("Content-Encoding: deflate\r\n", MESSAGE.as_bytes(), MESSAGE),
        (
            "Content-Type: application/octet-stream\r\n",
            b"busy",
            "busy",
        ),
        (latin, b"Ger\xe4te", "Geräte"),
        ("", b" one\r\n\ttwo\x07\0 three\n", "one two three"),
        ("", br#"{"a":"Ger\u00e4te"}"#, r#"{"a":"Geräte"}"#),
        ("", page.as_bytes(), "503 Pool & queue: 2 < 3"),
        ("", b"<pool state='full'/>", "<pool state='full'/>"),
    ] {
        assert_eq!(excerpt(headers, body).as_deref(), Some(expected));
    }
    let png = b"\x89PNG\r\n\x1a\n\0\0\0\rIHDR and some text";
    for body in [&b""[..], b" \n", png, &[0; 99], &gzip(MESSAGE)] {
        assert_eq!(excerpt("", body), None, "{body:?}");
    }
    assert_eq!(excerpt("Content-Encoding: zstd\r\n", "x"), None);

    // Only the start of this body is kept, so it cannot be decompressed to its end.
    let numbers = String::from_iter((0..20_000).map(|n| format!("{n} ")));
    let text = excerpt("Content-Encoding: gzip\r\n", gzip(&numbers)).unwrap();
    assert_eq!(text, format!("{}…", &numbers[..509]));
}

#[test]
fn a_long_body_is_cut_between_characters_and_after_the_redaction() {
    assert_eq!(excerpt("", "x".repeat(512)), Some("x".repeat(512)));
    assert_eq!(excerpt("", "x".repeat(513)), Some("x".repeat(509) + "…"));
    assert_eq!(excerpt("", "é".repeat(20_000)), Some("é".repeat(254) + "…"));
    let start = "x".repeat(490);
    let text = excerpt("", format!("{start} db://me:primrose-marigold@host/name")).unwrap();
    assert_eq!(text, format!("{start} db://***@host/name"));
}

#[test]
fn what_looks_like_a_credential_is_hidden_and_messages_are_kept() {
    for (body, expected) in [
        (
            "host=db password=abc user=me",
            "host=db password=*** user=me",
        ),
        (
            r#"{"token": "a \"b\" c", "n": 1}"#,
            r#"{"token": "***", "n": 1}"#,
        ),
        (
            r#"{"e":"{\"api_key\":\"rose\"}"}"#,
            r#"{"e":"{\"api_key\":\"***\"}"}"#,
        ),
        (
            r#"{"pin":1234, "X-Token":["a"]}"#,
            r#"{"pin":***, "X-Token":[***]}"#,
        ),
        (
            "rejected Bearer primrose today",
            "rejected Bearer *** today",
        ),
        ("Cookie: a=rose; b=iris\nHost: x", "Cookie: *** Host: x"),
        (
            "no redis://:p@ss@cache:6379/0",
            "no redis://***@cache:6379/0",
        ),
        ("bad eyJhbGciOiJub25lIn0.eyJhIjoxfQ.c2ln!", "bad ***!"),
        (
            "<e><Secret>rose</Secret>full</e>",
            "<e><Secret>***</Secret>full</e>",
        ),
        (
            "<p>password: <b>rose</b> failed</p>",
            "password: *** failed",
        ),
    ] {
        assert_eq!(excerpt("", body).as_deref(), Some(expected));
    }
    for body in [
        "login service unavailable, request 4bf92f3577b34da6",
        r#"{"code":"POOL_FULL","auth":"down","url":"http://db:5432/"}"#,
        "Unauthorized: Basic authentication is required",
    ] {
        assert_eq!(excerpt("", body).as_deref(), Some(body));
    }
}

#[test]
fn the_secrets_of_the_request_are_hidden_in_every_form() {
    let keys = "method: POST, body: 'pwd=marigold', headers: { X-Acme: 'blue bell/é', Cookie: \
                'a=snowdrops; b=1' }, auth: { basic: { username: me, password: foxglove } }";
    for echo in [
        "primrose",
        "marigold",
        "snowdrops",
        "foxglove",
        "Zm94Z2xvdmU",
        "bWU6Zm94Z2xvdmU=",
        "blue%20bell%2F%C3%A9",
        r"blue bell\/\u00e9",
        "fox\x07glove",
        "larkspur",
    ] {
        let cookie = "Set-Cookie: s=larkspur; Path=/\r\n";
        let address = respond_with(response(500, cookie, &format!("got {echo} here")));
        let url = format!("http://{address}/?id=primrose");
        let outcome = Target::new(&format!("http: {{ url: '{url}', {keys} }}")).check();
        assert_excerpt(&outcome, Reason::Status(500), "got *** here");
    }
}

#[test]
fn the_variables_of_every_pattern_are_hidden() {
    for keys in [
        "body: { matches: '^${NOT_SET:-primrose}' }",
        "body: { not_matches: '${NOT_SET:-primrose}' }",
        "headers: { X-Ok: '${NOT_SET:-primrose}' }",
    ] {
        let outcome = expect(ok("got primrose here"), keys);
        assert_eq!(outcome.excerpt.as_deref(), Some("got *** here"), "{keys}");
    }
}

#[test]
fn the_cause_of_the_current_outage_needs_no_further_excerpt() {
    let crew = Crew::of(1);
    let broken = [HEAD, b"database"].concat();
    for (bytes, cause) in [
        ([HEAD, MESSAGE.as_bytes()].concat(), Reason::Status(503)),
        (broken, Reason::ClosedEarly),
    ] {
        let mut job = crew.job(1, get(respond_with(bytes)));
        for down_with in [Reason::None, Reason::Status(500), cause] {
            job.down_with = down_with;
            let outcome = crew.run(vec![job.clone()]).remove(0).outcome;
            assert_eq!(reason(&outcome), cause);
            assert_eq!(outcome.excerpt.is_none(), down_with == cause);
        }
    }
}

#[test]
fn after_a_redirect_the_last_response_counts() {
    let address = route(|request| match header(request, "Cookie") {
        "" => response(302, "Set-Cookie: s=larkspur\r\nLocation: /b\r\n", "moved"),
        cookie => response(500, "", &format!("unknown {cookie}")),
    });
    assert_excerpt(&check(address, ""), Reason::Status(500), "unknown s=***");
    let location = format!("Location: http://{}/\r\n", closed_port());
    let outcome = expect(response(302, &location, "moved"), "");
    assert_eq!((reason(&outcome), outcome.excerpt), (Reason::Refused, None));
}

#[test]
fn a_step_shows_its_own_response_without_captured_values() {
    let site = route(|request| {
        if request.contains("/orders") {
            response(500, "", "no order primrose")
        } else {
            ok(r#"{"v": "primrose"}"#)
        }
    });
    let run = |second: &str| {
        let first = format!("url: 'http://{site}/', capture: {{ v: {{ json: $.v }} }}");
        let steps = format!("http_steps: [{{ name: a, {first} }}, {{ name: b, {second} }}]");
        Target::new(&steps).check()
    };
    let outcome = run(&format!("url: 'http://{site}/orders/((v))'"));
    assert_excerpt(&outcome, Reason::Status(500), "no order ***");
    let outcome = run(&format!(
        "url: 'http://{site}/', capture: {{ w: {{ json: $.w }} }}"
    ));
    assert_excerpt(&outcome, Reason::JsonMismatch, r#"{"v": "***"}"#);
    assert_eq!(
        run(&format!("url: 'http://{}/'", closed_port())).excerpt,
        None
    );
}

#[test]
fn a_token_endpoint_has_no_excerpt_and_its_token_is_hidden() {
    let run = |tokens: SocketAddr| {
        let client = format!("token_url: 'http://{tokens}/', client_id: me, client_secret: plum");
        let api = respond_with(response(500, "", "got primrose"));
        check(api, &format!("auth: {{ oauth2: {{ {client} }} }}"))
    };
    for bytes in [response(503, "", MESSAGE), ok(MESSAGE).replace("23", "99")] {
        let outcome = run(respond_with(bytes));
        assert_ne!(reason(&outcome), Reason::None);
        assert_eq!(outcome.excerpt, None);
    }
    let outcome = run(respond_with(ok(r#"{"access_token": "primrose"}"#)));
    assert_excerpt(&outcome, Reason::Status(500), "got ***");
}

/// The signal that a check has stopped reading a stream, and now waits only for an excerpt.
fn late_signal(shared: &Shared) -> Arc<Notify> {
    Arc::clone(shared.awaits_excerpt.get_or_init(Arc::default))
}

#[test]
fn a_late_body_is_read_without_counting_its_time_or_keeping_its_connection() {
    let crew = Crew::of(1);
    let connections = Arc::new(AtomicUsize::new(0));
    let (count, late) = (Arc::clone(&connections), late_signal(&crew.shared));
    let mut http = get(serve(move |mut stream| {
        count.fetch_add(1, SeqCst);
        while !read_request(&mut stream).is_empty() {
            let _ = stream.write_all(HEAD);
            block_on(late.notified());
            let _ = stream.write_all(MESSAGE.as_bytes());
        }
    }));
    http.keep_alive = true;
    let job = crew.job(1, http);
    for checks in 1..=2 {
        let outcome = crew.run(vec![job.clone()]).remove(0).outcome;
        assert_excerpt(&outcome, Reason::Status(503), MESSAGE);
        assert!(
            outcome.phases.get(Phase::Transfer) < STREAM_TIMEOUT,
            "{outcome:?}"
        );
        assert_eq!(connections.load(SeqCst), checks);
    }
}

#[test]
fn the_wait_for_a_body_never_changes_the_reason() {
    let shared = Arc::default();
    let late = late_signal(&shared);
    let resetting = serve(move |mut stream| {
        read_request(&mut stream);
        let _ = stream.write_all(HEAD);
        block_on(late.notified());
        let _ = SockRef::from(&stream).set_linger(Some(Duration::ZERO));
    });
    let silent = hang_after(HEAD);
    // The wait for the silent server would outlast its timeout.
    for (address, seconds) in [(resetting, 20), (silent, 2)] {
        let target = Target::on(&shared, Trust::File, &format!("http: 'http://{address}/'"));
        let outcome = target.check_within(Duration::from_secs(seconds));
        assert_eq!(
            (reason(&outcome), outcome.excerpt),
            (Reason::Status(503), None)
        );
    }
}

#[test]
fn http2_has_excerpts_too() {
    let mut server = openssl_server(&Authority::default().leaf(|_| {}));
    server.set_alpn_select_callback(|_, offered| {
        select_next_proto(b"\x02h2", offered).ok_or(AlpnError::ALERT_FATAL)
    });
    let (context, shared) = (server.build(), Arc::default());
    let late = late_signal(&shared);
    let address = serve(move |stream| {
        stream.set_nonblocking(true).unwrap();
        block_on(async {
            let stream = tokio::net::TcpStream::from_std(stream).ok()?;
            let mut stream =
                tokio_openssl::SslStream::new(Ssl::new(&context).ok()?, stream).ok()?;
            Pin::new(&mut stream).accept().await.ok()?;
            let mut connection = h2::server::handshake(stream).await.ok()?;
            let (_, mut respond) = connection.accept().await?.ok()?;
            let head = hyper::Response::builder().status(503).body(()).ok()?;
            let mut body = respond.send_response(head, false).ok()?;
            // This sends the head.
            tokio::select! {
                _ = connection.accept() => return None,
                () = late.notified() => {}
            }
            body.send_data(MESSAGE.into(), true).ok()?;
            connection.accept().await.map(drop)
        });
    });
    let keys = "http2: true, tls: { verify: false }";
    let yaml = format!("http: {{ url: 'https://{address}/', {keys} }}");
    let outcome = Target::on(&shared, Trust::File, &yaml).check();
    assert_excerpt(&outcome, Reason::Status(503), MESSAGE);
}
