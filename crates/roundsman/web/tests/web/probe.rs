//! Tests `/probe` with the requests that Prometheus sends.

use std::io::Write;
use std::net::{SocketAddr, TcpListener};
use std::time::{Duration, Instant};

use axum::Router;
use axum::body::Body;
use axum::http::{Request, StatusCode};
use roundsman_web as web;
use testkit::http::{Server, json, response};

use crate::fake;
use crate::schema::{Reply, assert_text, call, execute, visit};
use crate::user::node;

const MODULES: &str = r#"
modules:
  http_2xx: { prober: http, http: { preferred_ip_protocol: ip4 } }
  named: { prober: http, http: { headers: { Host: shop.example }, basic_auth: { username: bob, password: hunter2 } } }
  silent: { prober: tcp, timeout: 300ms, tcp: { query_response: [ { expect: never } ] } }
  other: { prober: carrier-pigeon }
  quic: { prober: http, http: { enable_http3: true, enable_http2: false } }
"#;

fn router() -> Router {
    router_with(MODULES)
}

fn router_with(modules: &str) -> Router {
    let mut file = tempfile::NamedTempFile::new().expect("a file can be made");
    file.write_all(modules.as_bytes()).expect("it takes text");
    let text = format!("probe_modules: {}", file.path().display());
    let config = config::parse("config", &text, &|_| None).expect("it is good");
    node(|it| it.modules = config.probe_modules).1
}

/// Starts a server that has no site for the host `other.example`.
fn server() -> SocketAddr {
    let server = Server::start(|request| match request.header("host") {
        Some("other.example") => response(404, "text/plain", "ok"),
        _ => response(200, "text/plain", "ok"),
    });
    server.address
}

async fn probe(router: &Router, query: &str) -> Reply {
    call(router, "GET", &format!("/probe?{query}"), "").await
}

fn passed(reply: &Reply) -> bool {
    reply.text.lines().any(|line| line == "probe_success 1")
}

#[tokio::test]
async fn a_target_is_probed_as_its_module_specifies() {
    let (router, server) = (router(), server());
    let reply = probe(&router, &format!("target={server}")).await;
    assert!(passed(&reply), "{}", reply.text);
    assert!(
        reply
            .header("content-type")
            .starts_with("text/plain; version=0.0.4")
    );
    assert!(reply.text.contains("\nprobe_http_status_code 200\n"));
    let query = format!("module=http_2xx&target=http://{server}/&hostname=other.example");
    let reply = probe(&router, &query).await;
    assert_text(&reply.text, &["\nprobe_http_status_code 404\n"], &[]);
    assert!(!passed(&reply));
}

#[tokio::test]
async fn what_can_not_be_probed_is_refused_as_the_exporter_does() {
    let router = router();
    for (query, error) in [
        ("target=a&module=x", "Unknown module \"x\""),
        ("module=http_2xx", "Target parameter is missing"),
        ("target=&target=a", "Target parameter is missing"),
        ("target=a&module=other", "Unknown prober \"carrier-pigeon\""),
        ("target=a&module=quic", "enable_http3"),
        ("target=a&module=named&hostname=b.example", "shop.example"),
    ] {
        let reply = probe(&router, query).await;
        assert_eq!(reply.status, StatusCode::BAD_REQUEST, "{query}");
        assert!(reply.text.contains(error), "{query}: {}", reply.text);
    }
    let without = web::router(fake::populated(3));
    let reply = probe(&without, "target=a").await;
    assert_eq!(reply.status, StatusCode::NOT_FOUND);
    assert!(reply.text.contains("probe_modules"));
}

#[tokio::test]
async fn a_probe_ends_before_prometheus_gives_up() {
    let router = router();
    let listener = TcpListener::bind("127.0.0.1:0").expect("loopback has free ports");
    let target = listener.local_addr().expect("it is bound");
    let scraped = async |limit: &'static str| {
        let path = format!("/probe?module=silent&target={target}");
        let request = Request::get(path).header("x-prometheus-scrape-timeout-seconds", limit);
        let request = request.body(Body::empty()).expect("a request");
        let begin = Instant::now();
        (execute(&router, request).await, begin.elapsed())
    };
    for limit in ["0.6", "10", "0", "0.2"] {
        let (reply, took) = scraped(limit).await;
        assert!(!passed(&reply), "{limit}");
        let least = if limit == "0.6" { 100 } else { 300 };
        assert!(took >= Duration::from_millis(least), "{limit}: {took:?}");
    }
    let (reply, _) = scraped("soon").await;
    assert_eq!(reply.status, StatusCode::INTERNAL_SERVER_ERROR);
}

#[tokio::test]
async fn a_visitor_gets_the_result_but_no_text_from_the_server() {
    let server = Server::start(|_| "greeting\n".to_owned());
    let router = router_with(
        r#"modules:
  quoting:
    prober: tcp
    tcp: { query_response: [{ send: "GET / HTTP/1.0\r\n\r" }, { expect: "^(g.*)", labels: [{ name: word, value: "${1}" }] }] }"#,
    );
    for debug in [false, true] {
        let query = format!("debug={debug}&module=quoting&target={}", server.address);
        assert_text(&probe(&router, &query).await.text, &["greeting"], &[]);
        let reply = visit(&router, &format!("/probe?{query}")).await;
        assert_text(&reply.text, &["probe_success 1"], &["greeting"]);
    }
}

#[tokio::test]
async fn debug_output_has_everything_but_secrets() {
    let (router, server) = (router(), server());
    let query = format!("debug=true&module=named&target={server}");
    let reply = probe(&router, &query).await;
    for part in [
        "Logs for the probe:",
        "Metrics that would have been returned:",
        "Module configuration:",
        "probe_success 1",
        "username: bob",
        "password: <secret>",
    ] {
        assert!(reply.text.contains(part), "{part}: {}", reply.text);
    }
    assert!(!reply.text.contains("hunter2"));
}

#[tokio::test]
async fn a_module_may_have_a_proxy_and_fetch_a_token() {
    let tokens = Server::start(|request| {
        // The credentials "me" and "s3cret", and the requested grant.
        let is_known = request.header("authorization") == Some("Basic bWU6czNjcmV0");
        let grant = "grant_type=client_credentials&scope=read+write";
        if is_known && request.body.ends_with(grant) {
            json(r#"{"access_token": "t0ken", "token_type": "bearer"}"#)
        } else {
            json(format!("unexpected: {request:?}"))
        }
    });
    let proxy = Server::start(|request| {
        let line = request.head.lines().next().unwrap_or_default();
        let is_signed = request.header("authorization") == Some("Bearer t0ken");
        let is_known = request.header("proxy-authorization") == Some("Basic Ym9iOnB3");
        response(200, "text/plain", format!("{line} {is_signed} {is_known}"))
    });
    let (tokens, proxy) = (tokens.address, proxy.address);
    let router = router_with(&format!(
        r#"
modules:
  away:
    prober: http
    http:
      preferred_ip_protocol: ip4
      proxy_url: http://bob:pw@{proxy}
      oauth2: {{ client_id: me, client_secret: s3cret, token_url: "http://{tokens}/", scopes: [read, write] }}
      fail_if_body_not_matches_regexp: ["^GET http://127.0.0.9/a HTTP/1.1 true true$"]
"#
    ));
    let reply = probe(&router, "module=away&target=http://127.0.0.9/a&debug=true").await;
    assert!(passed(&reply), "{}", reply.text);
}
