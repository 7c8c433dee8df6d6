//! Tests `/probe` with the requests that Prometheus sends.

use std::io::{Read, Write};
use std::net::TcpListener;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use axum::Router;
use axum::http::{HeaderValue, Method, StatusCode};
use roundsman_agent::handle::Settings;
use roundsman_agent::web;

use crate::fake;
use crate::schema::{Answer, ask, demand_documented, get, request};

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
    let handle = fake::handle(Vec::new());
    handle.settings.store(Arc::new(Settings {
        modules: config.probe_modules,
        ..Settings::default()
    }));
    web::router(handle)
}

/// Starts a server that echoes the request headers, and returns its address.
fn echo() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("loopback has free ports");
    let address = listener.local_addr().expect("it is bound").to_string();
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut room = [0; 4_096];
            let length = stream.read(&mut room).unwrap_or_default();
            let heard = String::from_utf8_lossy(&room[..length]).into_owned();
            let status = if heard.contains("Host: other.example") {
                404
            } else {
                200
            };
            let answer = format!("HTTP/1.1 {status} So\r\nContent-Length: 2\r\n\r\nok");
            let _ = stream.write_all(answer.as_bytes());
        }
    });
    address
}

async fn probe(router: &Router, query: &str) -> Answer {
    let answer = get(router, &format!("/probe?{query}")).await;
    demand_documented("/probe", &Method::GET, &answer);
    answer
}

fn passed(answer: &Answer) -> bool {
    answer.text.lines().any(|line| line == "probe_success 1")
}

#[tokio::test]
async fn a_target_is_probed_as_its_module_says() {
    let (router, server) = (router(), echo());
    let answer = probe(&router, &format!("target={server}")).await;
    assert!(passed(&answer), "{}", answer.text);
    assert!(
        answer
            .header("content-type")
            .starts_with("text/plain; version=0.0.4")
    );
    assert!(answer.text.contains("\nprobe_http_status_code 200\n"));
    let query = format!("module=http_2xx&target=http://{server}/&hostname=other.example");
    let answer = probe(&router, &query).await;
    assert!(
        answer.text.contains("\nprobe_http_status_code 404\n"),
        "{}",
        answer.text
    );
    assert!(!passed(&answer));
}

#[tokio::test]
async fn what_can_not_be_probed_is_refused_as_the_exporter_does() {
    let router = router();
    for (query, words) in [
        ("target=a&module=x", "Unknown module \"x\""),
        ("module=http_2xx", "Target parameter is missing"),
        ("target=&target=a", "Target parameter is missing"),
        ("target=a&module=other", "Unknown prober \"carrier-pigeon\""),
        ("target=a&module=quic", "enable_http3"),
        ("target=a&module=named&hostname=b.example", "shop.example"),
    ] {
        let answer = probe(&router, query).await;
        assert_eq!(answer.status, StatusCode::BAD_REQUEST, "{query}");
        assert!(answer.text.contains(words), "{query}: {}", answer.text);
    }
    let without = web::router(fake::populated(3));
    let answer = probe(&without, "target=a").await;
    assert_eq!(answer.status, StatusCode::NOT_FOUND);
    assert!(answer.text.contains("probe_modules"));
}

#[tokio::test]
async fn a_probe_ends_before_prometheus_gives_up() {
    let router = router();
    let listener = TcpListener::bind("127.0.0.1:0").expect("loopback has free ports");
    let target = listener.local_addr().expect("it is bound");
    let scraped = async |limit: &'static str| {
        let path = format!("/probe?module=silent&target={target}");
        let mut request = request(Method::GET, &path, "");
        let name = "x-prometheus-scrape-timeout-seconds";
        request
            .headers_mut()
            .insert(name, HeaderValue::from_static(limit));
        let begin = Instant::now();
        (ask(&router, request).await, begin.elapsed())
    };
    for limit in ["0.6", "10", "0", "0.2"] {
        let (answer, took) = scraped(limit).await;
        assert!(!passed(&answer), "{limit}");
        let least = if limit == "0.6" { 100 } else { 300 };
        assert!(took >= Duration::from_millis(least), "{limit}: {took:?}");
    }
    let (answer, _) = scraped("soon").await;
    assert_eq!(answer.status, StatusCode::INTERNAL_SERVER_ERROR);
}

#[tokio::test]
async fn debugging_tells_everything_but_secrets() {
    let (router, server) = (router(), echo());
    let query = format!("debug=true&module=named&target={server}");
    let answer = probe(&router, &query).await;
    for part in [
        "Logs for the probe:",
        "Metrics that would have been returned:",
        "Module configuration:",
        "probe_success 1",
        "username: bob",
        "password: <secret>",
    ] {
        assert!(answer.text.contains(part), "{part}: {}", answer.text);
    }
    assert!(!answer.text.contains("hunter2"));
}

/// Starts a server that responds with `answer(request)`, and returns its address.
fn answering(answer: impl Fn(&str) -> String + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("loopback has free ports");
    let address = listener.local_addr().expect("it is bound").to_string();
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut room = [0; 4_096];
            let length = stream.read(&mut room).unwrap_or_default();
            let body = answer(&String::from_utf8_lossy(&room[..length]));
            let length = body.len();
            let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {length}\r\n\r\n");
            let _ = stream.write_all(format!("{head}{body}").as_bytes());
        }
    });
    address
}

#[tokio::test]
async fn a_module_may_have_a_proxy_and_fetch_a_token() {
    let tokens = answering(|heard| {
        // The credentials "me" and "s3cret", and the requested grant.
        let is_known = heard.contains("\r\nAuthorization: Basic bWU6czNjcmV0\r\n");
        let is_whole = heard.ends_with("grant_type=client_credentials&scope=read+write");
        match is_known && is_whole {
            true => r#"{"access_token": "t0ken", "token_type": "bearer"}"#.to_owned(),
            false => format!("who? {heard}"),
        }
    });
    let proxy = answering(|heard| {
        let line = heard.lines().next().unwrap_or_default();
        let is_signed = heard.contains("\r\nAuthorization: Bearer t0ken\r\n");
        let is_known = heard.contains("\r\nProxy-Authorization: Basic Ym9iOnB3\r\n");
        format!("{line} {is_signed} {is_known}")
    });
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
    let answer = probe(&router, "module=away&target=http://127.0.0.9/a&debug=true").await;
    assert!(passed(&answer), "{}", answer.text);
}
