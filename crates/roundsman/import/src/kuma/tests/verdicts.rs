//! Checks imported monitors against real servers. The expected verdicts are Uptime Kuma 2.5.3's.

use std::io::{Read, Write};
use std::net::SocketAddr;

use model::CheckResult;
use probes::{Shared, prepare, probe_once};
use serde_json::{Value, json};
use testkit::fixtures::{
    Authority, block_on, header, ok, read_request, respond_with, response, route, serve,
    serve_https,
};

use super::import_monitor;
use crate::Imported;

const UP: bool = true;
const DOWN: bool = false;

fn import_at(server: SocketAddr, mut columns: Value) -> Imported {
    columns["url"] = json!(format!("http://{server}/"));
    import_monitor(columns)
}

#[track_caller]
fn assert_verdict(imported: &Imported, is_up: bool) {
    let target = &imported.parsed().targets[0];
    let result = block_on(async {
        let shared = Shared::new();
        let prepared = prepare(target, net::Trust::File, &shared).unwrap();
        probe_once(&prepared, &shared, target.timeout).await.result
    });
    let is_same = if is_up {
        result == CheckResult::Passed
    } else {
        matches!(result, CheckResult::Failed(_))
    };
    assert!(is_same, "{result:?}\n{}", imported.config);
}

#[track_caller]
fn assert_exact(imported: &Imported, is_up: bool) {
    assert_verdict(imported, is_up);
    assert_eq!(imported.counts.exact, 1, "{}", imported.config);
}

#[track_caller]
fn assert_warns(imported: &Imported, part: &str) {
    imported.assert_reports(part);
    assert_eq!(imported.counts.with_warnings, 1, "{}", imported.config);
}

#[test]
fn a_small_page_that_breaks_off_or_hangs_is_down() {
    let start = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n6\r\n<html>\r\n";
    let whole = respond_with(format!("{start}0\r\n\r\n"));
    assert_exact(&import_at(whole, json!({})), UP);
    assert_exact(&import_at(respond_with(start), json!({})), DOWN);
    let hanging = serve(move |mut stream| {
        read_request(&mut stream);
        let _ = stream.write_all(start.as_bytes());
        let _ = stream.read(&mut [0]);
    });
    assert_exact(&import_at(hanging, json!({"timeout": 1})), DOWN);
}

/// Checks the keyword and its inversion, and returns the imports.
fn search(keyword: &str, body: &str, is_found: bool) -> [Imported; 2] {
    let server = respond_with(ok(body));
    [false, true].map(|is_inverted| {
        let columns = json!({"type": "keyword", "keyword": keyword, "invert_keyword": is_inverted});
        let imported = import_at(server, columns);
        assert_verdict(&imported, is_found != is_inverted);
        imported
    })
}

#[test]
fn a_keyword_is_found_however_the_json_is_written() {
    for (keyword, body, is_found) in [
        ("Störung", r#"{"a": "St\u00f6rung"}"#, true),
        ("Störung", r#"["St\u00F6rung"]"#, true),
        ("Störung", r#""St\u00f6rung""#, true),
        ("Störung", "<p>Störung</p>", true),
        ("Störung", r#"{"a": "ST\u00f6RUNG"}"#, false),
        ("Störung", r#"<script>a = "St\u00f6rung"</script>"#, false),
        ("up 🙂", r#"{"a": "up \ud83d\ude42"}"#, true),
        ("api/v1", r#"{"a": "api\/v1"}"#, true),
        ("api/v1", r#"{"a": "api/v1"}"#, true),
        ("R&D", r#"{"a": "R\u0026D"}"#, true),
        (r#""t":true"#, "{\n  \"t\": true\n}", true),
        (r#"{"t":[1,2]}"#, "{ \"t\": [\n1, 2] }", true),
        (r#"s":"a/b, c"#, r#"{"s": "a\/b, c"}"#, true),
        (r#""s":"a,b""#, r#"{"s": "a, b"}"#, false),
        (r#"\"s\": 1"#, r#"{"a": "{\"s\": 1}"}"#, true),
        (r#"<a id="x" class="y">"#, r#"<a id="x" class="y">"#, true),
        ("1, 2", r#"{"a": "1, 2"}"#, true),
    ] {
        for imported in search(keyword, body, is_found) {
            assert_eq!(imported.counts.exact, 1, "{}", imported.config);
        }
    }
}

#[test]
fn a_keyword_with_spaces_or_escapes_is_found_only_outside_json() {
    for (keyword, body, is_found) in [
        (r#""status": "ok""#, "{\n  \"status\": \"ok\"\n}", false),
        (r#""status": "ok""#, r#"<pre>{"status": "ok"}</pre>"#, true),
        (r#""status": "ok""#, r#""status": "ok""#, true),
        (r#"{"status": "ok"}"#, r#"{"status": "ok"}"#, false),
        (r"api\/v1", r#"{"a": "api\/v1"}"#, false),
    ] {
        for imported in search(keyword, body, is_found) {
            assert_warns(&imported, "spaces or escapes");
        }
    }
}

#[test]
fn a_keyword_is_found_in_a_body_of_12_mb() {
    let server = respond_with(ok(&format!("{}ready", "x".repeat(12_000_000))));
    let imported = import_at(server, json!({"type": "keyword", "keyword": "ready"}));
    imported.assert_contains("{ matches: ready }");
    assert_exact(&imported, UP);
}

#[test]
fn a_redirect_that_needs_a_cookie_is_a_general_difference() {
    let server = route(|request| match header(request, "Cookie") {
        "" => response(302, "Set-Cookie: a=1\r\nLocation: /\r\n", ""),
        _ => ok(""),
    });
    let imported = import_at(server, json!({}));
    assert_verdict(&imported, UP);
    imported.assert_contains("keep the cookies of a redirect also without HTTPS");
}

#[test]
fn a_header_that_a_redirect_would_lose_is_reported() {
    let api = route(|request| match header(request, "X-Api-Key") {
        "" => response(401, "", ""),
        _ => ok(""),
    });
    let front = respond_with(response(302, &format!("Location: http://{api}/\r\n"), ""));
    let headers = json!({"X-Api-Key": "k"});
    let imported = import_at(front, json!({"headers": headers}));
    assert_verdict(&imported, DOWN);
    assert_warns(&imported, "redirect to another host or port");
    let direct = json!({"headers": headers, "maxredirects": 0});
    assert_exact(&import_at(api, direct), UP);
    let standard = json!({"headers": {"User-Agent": "a", "Authorization": "b"}});
    assert_exact(&import_at(front, standard), DOWN);
}

#[test]
fn accepted_statuses_apply_to_the_final_response() {
    let import = |status: u16, end: Option<u16>, accepted: &[&str]| {
        let server = route(move |request| match end {
            Some(end) if request.starts_with("GET /end") => response(end, "", ""),
            Some(_) => response(status, "Location: /end\r\n", ""),
            None => response(status, "", ""),
        });
        import_at(server, json!({"accepted_statuscodes_json": accepted}))
    };
    for (status, end, accepted, is_up) in [
        (304, None, &["200", "300-399"][..], UP),
        (302, None, &["200", "300-399"], UP),
        (302, Some(200), &["200", "300-399"], UP),
        (302, Some(500), &["200", "300-399"], DOWN),
        (204, None, &["200", "300-399"], DOWN),
        (302, Some(200), &["300-399"], DOWN),
        (304, None, &["304"], UP),
    ] {
        assert_exact(&import(status, end, accepted), is_up);
    }
    for (status, end, is_up) in [(304, None, UP), (303, Some(500), DOWN)] {
        let imported = import(status, end, &["200", "303", "304"]);
        assert_verdict(&imported, is_up);
        assert_warns(&imported, "without a Location header");
    }
    assert_warns(&import(302, Some(200), &["302"]), "Uptime Kuma follows it");
}

#[test]
fn a_port_with_an_untrusted_certificate_is_up() {
    let server = serve_https(Authority::default().leaf(|_| {}).config());
    let imported = import_monitor(json!({"type": "port", "hostname": "127.0.0.1",
        "port": server.port(), "smtp_security": "secure"}));
    assert_verdict(&imported, UP);
    assert_warns(&imported, "if the TLS handshake fails");
}

const DOCUMENT: &str = r#"{ "s": "o.k", "n": 5, "t": true, "z": null, "v": "1.10", "f": 1.10,
    "l": [{"k": "db", "v-1": "up"}], "items": [1, 2, 3], "none": [] }"#;

fn import_query(query: &str, operator: &str, expected: &str) -> Imported {
    let columns = json!({"type": "json-query", "json_path": query,
        "json_path_operator": operator, "expected_value": expected});
    import_at(respond_with(ok(DOCUMENT)), columns)
}

#[test]
fn json_queries_keep_their_verdicts() {
    for (query, operator, expected, is_up) in [
        ("s", "==", "o.k", UP),
        ("s", "contains", "o.", UP),
        ("s", "contains", "..", DOWN),
        ("$.n", "==", "5", UP),
        ("n", "<", "10", UP),
        ("n", "!=", "5", DOWN),
        ("t", "==", "true", UP),
        ("t", "!=", "true", DOWN),
        ("t", "!=", "false", UP),
        ("z", "!=", "x", DOWN),
        ("missing", "!=", "x", DOWN),
        ("l", "contains", "db", DOWN),
        ("l[-1].k", "==", "db", UP),
        ("l[k = 'db'].`v-1`", "==", "up", UP),
        ("l[k = 'db'][0].`v-1`", "==", "up", UP),
        ("v", "==", "1.1", DOWN),
        ("v", "!=", "1.1", UP),
        ("v", "==", "1.10", UP),
        ("f", "==", "1.1", UP),
        ("f", "==", "1.10", DOWN),
        ("$count(items)", "==", "3", UP),
        ("$count(items)", "==", "2", DOWN),
        ("$count(items)", "==", "4", DOWN),
        ("$count(items)", ">", "2", UP),
        ("$count(items)", ">", "3", DOWN),
        ("$count(items)", ">=", "3", UP),
        ("$count(items)", "<", "3", DOWN),
        ("$count(items)", "<=", "3", UP),
        ("$count(none)", "!=", "0", DOWN),
        ("$count(missing)", "==", "0", UP),
        ("$count(l[k='db'])", "==", "0", DOWN),
        ("$count(l[k='web'])", "==", "0", UP),
        ("$count(items) > 2", "==", "true", UP),
        ("$count(none) > 0", "==", "true", DOWN),
        (r#"s = "o.k""#, "==", "true", UP),
        (r#"s = "ok""#, "==", "true", DOWN),
        ("s != 'o.k'", "!=", "false", DOWN),
        ("missing != 'x'", "==", "true", DOWN),
        ("l[k='db'].`v-1` = 'up'", "==", "true", UP),
        ("t = true", "==", "true", UP),
        ("t = 'true'", "==", "true", DOWN),
        ("n >= 5", "==", "true", UP),
        ("n < 5", "==", "true", DOWN),
    ] {
        let imported = import_query(query, operator, expected);
        imported.assert_contains("json:");
        assert_verdict(&imported, is_up);
    }
}

#[test]
fn a_json_query_that_can_differ_names_the_difference() {
    for (query, operator, expected, warning) in [
        ("l.k", "==", "db", "leads through a list"),
        ("$count(s)", "==", "0", "any other value as one item"),
        ("l[k='db'].k", "==", "db", "several values"),
        ("f", "!=", "1.10", "a number and a string"),
        ("n", "==", "5.0", "a number and a string"),
        ("n = '5'", "==", "true", "a number and a string"),
        ("", "contains", "ok", "plain text"),
        ("s = 'ok'", "==", "false", "only the status"),
        ("$count(l[k='db'])", ">", "1", "only the status"),
        ("$sum(items)", "==", "6", "only the status"),
    ] {
        assert_warns(&import_query(query, operator, expected), warning);
    }
    assert_eq!(import_query("v", "==", "1.1").counts.weaker, 0);
}
