//! Rotated secret files and the `traceparent` header.

use std::fs;
use std::os::unix::fs::symlink;
use std::time::Duration;

use model::{CheckResult, Phase, Reason};
use net::proxy::basic;
use serde_json::json;
use testkit::Wait;
use testkit::fixtures::{TempFile, header, ok, response};
use testkit::http::Server;

use crate::http::prepare::{HttpCheck, PreparedHttp};
use crate::tests::servers::{Target, assert_failed, assert_passed, parse};

#[test]
fn a_plain_target_pays_nothing_for_dynamic_headers() {
    assert_eq!(size_of::<HttpCheck>(), size_of::<PreparedHttp>());
}

#[test]
fn a_swapped_secret_file_is_read_after_status_401_and_its_content_is_redacted() {
    for (keys, sent) in [
        ("auth: { bearer: { token_file: F } }", "Bearer marigold"),
        ("headers: { Authorization: { file: F } }", "marigold"),
        (
            "auth: { basic: { username: bob, password_file: F } }",
            &*basic("bob", "marigold"),
        ),
    ] {
        // The layout of a Kubernetes volume.
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        for secret in ["primrose", "marigold"] {
            fs::create_dir(path(secret)).unwrap();
            fs::write(path(secret).join("token"), secret).unwrap();
        }
        symlink("primrose", path("..data")).unwrap();
        symlink("..data/token", path("token")).unwrap();
        let sent = sent.to_owned();
        let api = Server::start(move |request| match header(request, "Authorization") {
            value if value == sent => ok(&json!(value).to_string()),
            _ => response(401, "", ""),
        });
        let (api, keys) = (
            api.address,
            keys.replace('F', path("token").to_str().unwrap()),
        );
        let quote = "expect: { body: { json: { path: $, equals: x } } }";
        let target = Target::new(&format!("http: {{ url: 'http://{api}', {keys}, {quote} }}"));
        assert_failed(&target.check(), Reason::Status(401), "expected 200-299");
        symlink("marigold", path("..next")).unwrap();
        fs::rename(path("..next"), path("..data")).unwrap();
        assert_failed(&target.check(), Reason::JsonMismatch, "***\"");
    }
}

#[test]
fn an_unusable_secret_file_is_reported_while_its_previous_content_is_used() {
    let file = TempFile::new("primrose");
    let api = Server::accepting();
    let target = Target::new(&format!(
        "http: {{ url: 'http://{}', auth: {{ bearer: {{ token_file: {file} }} }} }}",
        api.address
    ));
    for (content, note, token) in [
        ("", "is empty; using its previous", "Bearer primrose"),
        ("a\r\nX: y", "control characters", "Bearer primrose"),
        ("marigold\n", "", "Bearer marigold"),
    ] {
        file.write(content);
        let noted = Wait::secs(60).every_ms(50).poll(|| {
            let outcome = target.check();
            assert_eq!(outcome.result, CheckResult::Passed);
            let detail = outcome.detail.unwrap_or_default();
            let is_noted = detail.contains(note) && detail.is_empty() == note.is_empty();
            is_noted.then_some(()).ok_or(detail)
        });
        noted.expect(note);
        assert_eq!(header(&api.last(), "Authorization"), token);
    }
}

#[test]
fn a_websocket_handshake_uses_a_rotated_file() {
    let file = TempFile::new("primrose");
    let api = Server::start(|_| response(401, "", ""));
    let target = Target::new(&format!(
        "websocket: {{ url: 'ws://{}', auth: {{ bearer: {{ token_file: {file} }} }} }}",
        api.address
    ));
    file.write("marigold");
    target.check();
    let last = api.last();
    assert!(last.contains("Bearer marigold"), "{last}");
}

fn traced(api: &Server, keys: &str) -> Target {
    let api = api.address;
    Target::new(&format!(
        "http: {{ url: 'http://{api}', traceparent: true, {keys} }}"
    ))
}

#[test]
fn each_check_has_a_new_trace_id_that_follows_redirects_and_is_reported_on_failure() {
    let last =
        Server::start(|request| response(if request.number == 1 { 200 } else { 500 }, "", ""));
    let moved = format!("Location: http://{}/\r\n", last.address);
    let first = Server::start(move |_| response(302, &moved, ""));
    let target = traced(&first, "");
    assert_passed(&target.check());
    let outcome = target.check();
    let sent =
        |server: &Server, at: usize| header(&server.requests()[at], "traceparent").to_owned();
    let format = regex::Regex::new("^00-[0-9a-f]{32}-[0-9a-f]{16}-01$").unwrap();
    assert!(format.is_match(&sent(&first, 0)));
    assert_ne!(sent(&first, 0)[3..35], sent(&first, 1)[3..35]);
    assert_eq!(sent(&first, 1), sent(&last, 1));
    let detail = format!("expected 200-299; trace id {}", &sent(&last, 1)[3..35]);
    assert_eq!(outcome.detail.as_deref(), Some(&*detail));
}

#[test]
fn a_trace_id_survives_a_timeout_and_a_long_error() {
    let has_id = regex::Regex::new("; trace id [0-9a-f]{32}$").unwrap();
    let silent = Server::start(|_| String::new());
    let outcome = traced(&silent, "").check_within(Duration::from_millis(50));
    assert!(matches!(
        outcome.result,
        CheckResult::Failed(Reason::Timeout(Phase::Connect | Phase::Processing))
    ));
    assert!(has_id.is_match(&outcome.detail.unwrap()));

    let moved = format!("Location: /{}\r\n", "a".repeat(3_000));
    let circle = Server::start(move |_| response(302, &moved, ""));
    let detail = traced(&circle, "").check().detail.unwrap();
    assert!(detail.len() < 1_024 && has_id.is_match(&detail), "{detail}");
}

#[test]
fn a_generated_traceparent_excludes_a_configured_one() {
    let yaml = "http: { url: 'http://a', traceparent: true, headers: { Traceparent: x } }";
    assert!(parse(yaml).unwrap_err().contains("mutually exclusive"));
    let definition = parse("http: { url: 'http://a', traceparent: true }").unwrap();
    assert_eq!(definition.probe.tag(), 450);
}
