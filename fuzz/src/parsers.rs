//! The text parsers: HTTP responses, JSON rules, configs, discovery lists and probe modules.

use crate::Piece;

fn seeds(texts: &[&str]) -> Vec<Piece> {
    texts.iter().map(|text| text.as_bytes().to_vec()).collect()
}

/// The result must not depend on how the network splits the bytes.
pub(crate) fn http_response(bytes: &[u8]) {
    let whole = probes::fuzz::response(bytes, usize::MAX);
    assert_eq!(probes::fuzz::response(bytes, 1 + bytes.len() % 7), whole);
}

pub(crate) fn http_responses() -> Vec<Piece> {
    let responses: [&[u8]; 6] = [
        b"HTTP/1.1 200 OK\r\nContent-Length: 2, 2\r\nConnection: keep-alive\r\n\r\nok",
        b"HTTP/1.1 103 Hints\r\n\r\nHTTP/1.1 302\r\nLocation: /a\r\n b\r\n\r\n",
        b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n02;a=b\r\nok\r\n0\r\nA: b\r\n\r\n",
        b"HTTP/1.0 500 No\nContent-Type: text/html; charset=shift_jis\n\n\x8f\x80",
        b"HTTP/1.1 200 OK\r\nContent-Encoding: deflate\r\n\r\n\x01\x02\x00\xfd\xffok",
        b"HTTP/1.1 200 OK\r\nContent-Encoding: br\r\n\r\n\x0b\x02\x80ready\x03",
    ];
    responses.map(<[u8]>::to_vec).into()
}

/// The first line is the path and the rest is the body.
pub(crate) fn json_rule(bytes: &[u8]) -> bool {
    let text = String::from_utf8_lossy(bytes);
    let (path, body) = text.split_once('\n').unwrap_or((&text, "[]"));
    probes::fuzz::json_rule(path, body.as_bytes()).is_some()
}

pub(crate) fn json_rules() -> Vec<Piece> {
    seeds(&[
        "$.a.b[-1:0:-1,0]\n{\"a\": {\"b\": [1, NaN]}, \"c\": \"\\ud83d\"}",
        "$..[?count(@.*) > 0 && !match(@['s'], 'u.')]\n[{\"s\": \"up\"}, [null]]",
    ])
}

fn variable(name: &str) -> Option<String> {
    (name == "HOST").then(|| "a.test".to_owned())
}

/// Skips inputs that would make the parser open a file on this machine.
fn without_files(bytes: &[u8], parse: fn(&str) -> bool) -> bool {
    let text = String::from_utf8_lossy(bytes);
    !text.contains("file") && !text.contains("probe_modules") && parse(&text)
}

pub(crate) fn config(bytes: &[u8]) -> bool {
    without_files(bytes, |text| {
        config::parse("fuzz.yaml", text, &variable).is_ok()
    })
}

pub(crate) fn configs() -> Vec<Piece> {
    seeds(&[
        "x-a: &a { fall: 2 of 5 }\ntargets:\n- <<: *a\n  name: a\n  tcp: ${HOST}:1\ndefaults: { interval: 1m30s }",
        "node: { name: a, weight: 2 }\napi: { listen: '[::1]:1', allow_targets: [10.0.0.0/8] }",
        "alerts: [{ name: a, webhook: { url: 'http://a.test', body: { t: '{{ title }}' } } }]",
        "maintenance: [{ name: a, cron: '0 3 * * mon-fri', for: 2h, match: { group: db } }]",
        "discover: [{ name: a, dns_sd: { names: [a.test] }, probe: { http: { path: /x } } }]",
    ])
}

/// An accepted definition can be stored and displayed.
pub(crate) fn api_target(bytes: &[u8]) -> bool {
    let Ok(target) = probes::target::parse_target("a", &String::from_utf8_lossy(bytes), &variable)
    else {
        return false;
    };
    let _ = (
        probes::target::target_to_json(&target),
        probes::safe_address(&target.probe),
    );
    assert!(health::decode_definition(&health::encode_definition(&target)).is_ok());
    true
}

pub(crate) fn api_targets() -> Vec<Piece> {
    seeds(&[
        r#"{"http": {"url": "http://u:p@a.test/?k=v#f", "max_body": "1KiB", "expect": {"status": "2xx"}}}"#,
        r#"{"udp": {"address": "[::1]:1", "dialogue": [{"send_hex": "0a ff"}, {"expect": "^a"}]}}"#,
        r#"{"dns": {"name": "a.test", "type": "MX"}, "labels": {"a": "\ud83d\ude00"}}"#,
        r#"{"push": {"cron": "*/5 * * * *", "grace": "0.5m"}}"#,
    ])
}

pub(crate) fn discovery_list(bytes: &[u8]) -> bool {
    config::fuzz::discovery_list(&String::from_utf8_lossy(bytes)) != (false, false)
}

pub(crate) fn discovery_lists() -> Vec<Piece> {
    seeds(&[
        r#"[{"targets": ["a:1", "b"], "labels": {"env": "prod"}}, {"targets": null}]"#,
        "- targets: [a]\n  labels: &l { n: !!str 1 }\n- labels: { <<: [*l] }\n  targets:\n  - >-\n    b\n",
    ])
}

pub(crate) fn modules(bytes: &[u8]) -> bool {
    without_files(bytes, config::fuzz::modules)
}

pub(crate) fn module_files() -> Vec<Piece> {
    seeds(&[
        "modules:\n  a: { prober: http, timeout: 1.5s, http: { headers: { A: b }, body_size_limit: 1KB } }",
        r"modules: { a: { prober: tcp, tcp: { query_response: [{ expect: '^\Qa\E[[:alpha:]\d]{1,2}\012', send: b }] } } }",
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_seed_is_valid() {
        let check = |seeds: Vec<Piece>, parse: fn(&[u8]) -> bool| {
            for seed in seeds {
                assert!(parse(&seed), "{}", seed.escape_ascii());
            }
        };
        check(http_responses(), |seed| {
            probes::fuzz::response(seed, 1).is_some()
        });
        check(json_rules(), json_rule);
        check(configs(), config);
        check(api_targets(), api_target);
        check(discovery_lists(), discovery_list);
        check(module_files(), modules);
    }
}
