//! OAuth2 client credentials, against a local token endpoint.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

use model::{CheckResult, Phase, Reason};
use net::guard::{Guard, Trust};
use serde_json::json;
use testkit::Wait;
use testkit::fixtures::{Authority, TempFile, closed_port, header, ok, response, serve_https};
use testkit::http::{Request, Server};

use crate::target::target_to_json;
use crate::tests::servers::{
    Target, assert_denied, assert_failed, assert_passed, get, parse, reason,
};
use crate::tests::worker::Crew;
use crate::{Job, Probe};

const SECRET: &str = "client_secret: 'plum tree+7'";
const QUOTE: &str = "expect: { body: { json: { path: $.seen, equals: nothing } } }";

fn config(api: SocketAddr, tokens: SocketAddr, oauth2: &str, http: &str) -> String {
    format!(
        "http: {{ url: 'http://{api}/', auth: {{ oauth2: {{ token_url: 'http://{tokens}/token', \
         client_id: me, {oauth2} }} }}, {http} }}"
    )
}

fn target(api: &Server, tokens: &Server) -> Target {
    Target::new(&config(api.address, tokens.address, SECRET, ""))
}

fn token(number: usize, expires_in: &str) -> String {
    let body = format!(r#"{{"access_token": "token-{number}", "expires_in": {expires_in}}}"#);
    ok(&body)
}

fn issuer() -> Server {
    Server::start(|request| token(request.number, "3600"))
}

#[test]
fn a_token_is_requested_once_and_sent_with_every_check() {
    let (api, tokens) = (Server::accepting(), issuer());
    let keys = format!("{SECRET}, scopes: [read, write], endpoint_params: {{ audience: 'a:b' }}");
    let target = Target::new(&config(api.address, tokens.address, &keys, ""));
    (0..3).for_each(|_| assert_passed(&target.check()));
    let [request] = &tokens.requests()[..] else {
        panic!("{:?}", tokens.requests());
    };
    assert!(request.starts_with("POST /token "), "{request}");
    let login = net::proxy::basic("me", "plum+tree%2B7");
    assert_eq!(header(request, "Authorization"), login);
    let form = "\r\n\r\ngrant_type=client_credentials&scope=read+write&audience=a%3Ab";
    assert!(request.ends_with(form), "{request}");
    for request in api.requests() {
        assert_eq!(header(&request, "Authorization"), "Bearer token-1");
    }
}

#[test]
fn the_response_formats_of_real_providers_are_accepted_and_cached() {
    for body in [
        r#"{"access_token": "t0ken", "token_type": "bearer", "expires_in": "3599"}"#,
        r#"{"access_token": "t0ken", "expires_in": 0, "error": null}"#,
        r#"{"access_token": "t0ken", "expires_in": 1e300}"#,
        r#"{"access_token": "t0ken", "token_type": "BEARER"}"#,
        "access_token=t0ken&token_type=bearer&expires_in=3600\n",
    ] {
        let (api, tokens) = (Server::accepting(), Server::start(move |_| ok(body)));
        let target = target(&api, &tokens);
        (0..2).for_each(|_| assert_passed(&target.check()));
        assert_eq!(header(&api.requests()[1], "Authorization"), "Bearer t0ken");
        assert_eq!(tokens.requests().len(), 1, "{body}");
    }
}

#[test]
fn credentials_move_to_the_body_if_the_header_is_rejected_and_stay_there() {
    let tokens = Server::start(|request| {
        if request.ends_with("&client_id=me&client_secret=plum+tree%2B7") {
            token(request.number, "3600")
        } else {
            response(401, "", r#"{"error": "invalid_client"}"#)
        }
    });
    let api =
        Server::start(|request| response(if request.number == 2 { 401 } else { 200 }, "", ""));
    let target = target(&api, &tokens);
    (0..2).for_each(|_| assert_passed(&target.check()));
    let has_header = |request: &Request| request.contains("Authorization");
    let styles: Vec<bool> = tokens.requests().iter().map(has_header).collect();
    assert_eq!(styles, [true, false, false]);
}

#[test]
fn a_failure_of_the_endpoint_is_named_and_reveals_no_secret() {
    let (api, elsewhere) = (Server::accepting(), issuer());
    let moved = format!("Location: http://{}/\r\n", elsewhere.address);
    let scope = r#"{"error": "invalid_scope", "error_description": "no\nsuch scope"}"#;
    let echo = r#"{"error": "plum tree+7 plum+tree%2B7"}"#;
    let injection = r#"{"access_token": "a\r\nX: y"}"#;
    for (status, headers, body, expected, detail) in [
        (
            400,
            "",
            scope,
            Reason::Status(400),
            "invalid_scope: no such",
        ),
        (401, "", echo, Reason::Status(401), "*** ***"),
        (503, "", "<html>", Reason::Status(503), "expected 200-299"),
        (307, &*moved, "", Reason::Status(307), "redirects are not"),
        (200, "", scope, Reason::Unexpected, "invalid_scope"),
        (200, "", "<html>", Reason::Unexpected, "the response has no"),
        (200, "", injection, Reason::Unexpected, "the token contains"),
    ] {
        let response = response(status, headers, body);
        let outcome = target(&api, &Server::start(move |_| response.clone())).check();
        let detail = format!("OAuth2 token request: {detail}");
        assert_failed(&outcome, expected, &detail);
        assert_eq!(outcome.http_status, None);
    }
    let outcome = Target::new(&config(api.address, closed_port(), SECRET, "")).check();
    assert_failed(&outcome, Reason::Refused, "OAuth2 token request: 127.0.0.1");
    assert_eq!((api.requests().len(), elsewhere.requests().len()), (0, 0));
}

/// Checks 100 targets with the same credentials at once, on two threads.
fn crowd(api: &Server, tokens: &Server, timeout: Duration) -> Vec<model::Outcome> {
    let crew = Crew::of(2);
    let yaml = config(api.address, tokens.address, SECRET, "");
    let job = |slot| Job {
        timeout,
        prepared: Target::on(&crew.shared, Trust::File, &yaml).prepared,
        ..crew.job(slot, get(api.address))
    };
    let finished = crew.run((0..100).map(job).collect());
    finished.into_iter().map(|it| it.outcome).collect()
}

#[test]
fn concurrent_targets_share_one_token_request() {
    let (api, tokens) = (Server::accepting(), issuer());
    let outcomes = crowd(&api, &tokens, Duration::from_secs(15));
    outcomes.iter().for_each(assert_passed);
    assert_eq!(tokens.requests().len(), 1);
}

#[test]
fn concurrent_targets_share_a_failure_and_a_timeout() {
    for (response, timeout, expected) in [
        (response(503, "", ""), 15_000, Reason::Status(503)),
        (String::new(), 300, Reason::Timeout(Phase::Processing)),
    ] {
        let tokens = Server::start(move |_| response.clone());
        let started = Instant::now();
        for outcome in crowd(
            &Server::accepting(),
            &tokens,
            Duration::from_millis(timeout),
        ) {
            assert_failed(&outcome, expected, "OAuth2 token request: ");
        }
        // A slow machine may reach a retry, or leave the first request less than the full timeout.
        let allowed = 1 + u64::from(timeout < 1_000) * 2 + started.elapsed().as_secs();
        assert!(tokens.requests().len() as u64 <= allowed);
    }
}

#[test]
fn a_short_timeout_does_not_fail_a_check_with_a_longer_one() {
    let is_slow = Arc::new(AtomicUsize::new(1));
    let flag = Arc::clone(&is_slow);
    let tokens = Server::start(move |request| match flag.load(SeqCst) {
        1 => String::new(),
        _ => token(request.number, "3600"),
    });
    let target = target(&Server::accepting(), &tokens);
    let outcome = target.check_within(Duration::from_millis(50));
    assert_eq!(reason(&outcome), Reason::Timeout(Phase::Processing));
    is_slow.store(0, SeqCst);
    assert_passed(&target.check());
}

/// Checks until the endpoint has received a second request.
fn until_refreshed(target: &Target, tokens: &Server) -> model::Outcome {
    let refreshed = Wait::secs(60).every_ms(50).poll(|| {
        let outcome = target.check();
        (tokens.requests().len() > 1).then_some(outcome).ok_or(())
    });
    refreshed.expect("the token is refreshed")
}

#[test]
fn a_token_is_refreshed_and_a_failed_endpoint_is_retried() {
    for first in [token(1, "1"), response(503, "", "")] {
        let tokens = Server::start(move |request| match request.number {
            1 => first.clone(),
            _ => token(request.number, "3600"),
        });
        let api = Server::accepting();
        assert_passed(&until_refreshed(&target(&api, &tokens), &tokens));
        assert_eq!(header(&api.last(), "Authorization"), "Bearer token-2");
    }
}

#[test]
fn the_endpoint_gets_no_request_before_its_retry_after() {
    for headers in [
        "Retry-After: 600\r\n",
        "Date: Tue, 01 Jan 2002 00:00:00 GMT\r\nRetry-After: Tue, 01 Jan 2002 00:10:00 GMT\r\n",
    ] {
        let tokens = Server::start(move |_| response(429, headers, ""));
        let target = target(&Server::accepting(), &tokens);
        assert_eq!(reason(&target.check()), Reason::Status(429));
        // Longer than the first delay without the header.
        std::thread::sleep(Duration::from_millis(1_100));
        assert_eq!(reason(&target.check()), Reason::Status(429));
        assert_eq!(tokens.requests().len(), 1);
    }
}

#[test]
fn a_failed_refresh_does_not_fail_a_check_while_the_token_is_valid() {
    let tokens = Server::start(|request| match request.number {
        1 => token(1, "2"),
        _ => response(503, "", ""),
    });
    let started = Instant::now();
    let outcome = until_refreshed(&target(&Server::accepting(), &tokens), &tokens);
    // On a slow machine, the token may have expired.
    assert!(outcome.result == CheckResult::Passed || started.elapsed() >= Duration::from_secs(2));
}

#[test]
fn a_revoked_token_is_replaced_within_the_check_but_not_for_every_check() {
    let (tokens, oldest) = (issuer(), Arc::new(AtomicUsize::new(1)));
    let accepted = Arc::clone(&oldest);
    let api = Server::start(move |request| {
        let number = header(request, "Authorization").rsplit('-').next().unwrap();
        let is_valid = number.parse::<usize>().unwrap() >= accepted.load(SeqCst);
        response(if is_valid { 200 } else { 401 }, "", "")
    });
    let target = target(&api, &tokens);
    for number in 1..=2 {
        oldest.store(number, SeqCst);
        assert_passed(&target.check());
        assert_eq!(tokens.requests().len(), number);
    }
    oldest.store(usize::MAX, SeqCst);
    let started = Instant::now();
    for _ in 0..10 {
        let outcome = target.check();
        assert_eq!(reason(&outcome), Reason::Status(401));
        assert_eq!(outcome.detail.as_deref(), Some("expected 200-299"));
    }
    let allowed = 3 + started.elapsed().as_secs() / 5;
    assert!((3..=allowed).contains(&(tokens.requests().len() as u64)));
}

#[test]
fn a_token_without_a_permission_is_replaced() {
    let api = Server::start(|request| {
        let is_old = header(request, "Authorization") == "Bearer token-1";
        response(if is_old { 403 } else { 200 }, "", "")
    });
    let target = target(&api, &issuer());
    assert_eq!(reason(&target.check()), Reason::Status(403));
    assert_passed(&target.check());
}

#[test]
fn a_token_reaches_neither_another_origin_nor_the_outcome() {
    let other = Server::accepting();
    let moved = format!("Location: http://{}/\r\n", other.address);
    let api = Server::start(move |_| response(302, &moved, ""));
    assert_passed(&target(&api, &issuer()).check());
    assert!(!other.requests()[0].contains("token-1"));

    let echo = Server::start(|request| {
        ok(&json!({ "seen": header(request, "Authorization") }).to_string())
    });
    let outcome = Target::new(&config(echo.address, issuer().address, SECRET, QUOTE)).check();
    assert_failed(&outcome, Reason::JsonMismatch, "found \"Bearer ***\"");
}

#[test]
fn address_rules_apply_to_the_endpoint_even_if_a_token_is_cached() {
    let (api, tokens, shared) = (Server::accepting(), issuer(), Arc::default());
    let yaml = config(api.address, tokens.address, SECRET, "");
    let trusted = Target::on(&shared, Trust::File, &yaml);
    assert_passed(&trusted.check());
    let untrusted = Target::on(&shared, Trust::Api(Arc::new(Guard::default())), &yaml);
    assert_denied(&untrusted.check(), "OAuth2 token request: ");
    let other = Target::on(&shared, Trust::File, &yaml.replace("plum", "pear"));
    assert_passed(&other.check());
    assert_eq!(tokens.requests().len(), 2);
}

#[test]
fn the_endpoint_has_its_own_tls_options() {
    let authority = Authority::default();
    let tokens = serve_https(authority.leaf(|_| {}).config());
    let check = |keys: &str| {
        let yaml = config(closed_port(), tokens, keys, "");
        Target::new(&yaml.replace("token_url: 'http", "token_url: 'https")).check()
    };
    assert!(reason(&check(SECRET)).code().starts_with("certificate_"));
    let ca_file = &authority.file;
    let outcome = check(&format!("{SECRET}, tls: {{ ca_file: {ca_file} }}"));
    assert_failed(&outcome, Reason::Unexpected, "no 'access_token'");
    assert_eq!(outcome.cert_expiry, None);
}

#[test]
fn a_rotated_client_secret_is_used_without_preparing_again() {
    let file = TempFile::new("first\n");
    let (api, tokens) = (Server::accepting(), issuer());
    let keys = format!("client_secret_file: {file}");
    let target = Target::new(&config(api.address, tokens.address, &keys, ""));
    assert_passed(&target.check());
    file.write("second\n");
    assert_passed(&until_refreshed(&target, &tokens));
    let login = net::proxy::basic("me", "second");
    assert_eq!(header(&tokens.requests()[1], "Authorization"), login);
}

#[test]
fn settings_are_validated_and_exported_without_secrets() {
    let at = closed_port();
    for (keys, error) in [
        ("scopes: a", "requires 'client_secret'"),
        ("client_secret: '***'", "placeholder"),
        ("client_secret: a, tls: { verify: false }", "has no effect"),
        (
            "client_secret: a, endpoint_params: { client_id: b }",
            "set by",
        ),
    ] {
        let found = parse(&config(at, at, keys, "")).unwrap_err();
        assert!(found.contains(error), "{found}");
    }
    let keys = format!("{SECRET}, scopes: a, endpoint_params: {{ audience: b, assertion: plum }}");
    let definition = parse(&config(at, at, &keys, "")).unwrap();
    assert_eq!(definition.probe.tag(), 450);
    let expected = json!({
        "token_url": format!("http://{at}/token"),
        "client_id": "me",
        "client_secret": "***",
        "scopes": ["a"],
        "endpoint_params": { "audience": "b", "assertion": "***" },
    });
    let exported = target_to_json(&definition);
    assert_eq!(exported["http"]["auth"]["oauth2"], expected);
    assert!(!format!("{:?}", Probe::of(&definition)).contains("plum"));
}
