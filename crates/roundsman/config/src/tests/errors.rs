//! Invalid configs and the errors that they produce.

use testkit::fixtures::TempFile;

use super::*;

/// Asserts that each text has exactly the listed errors, given as prefixes of their messages.
fn check(table: &[(&str, &[&str])]) {
    for (text, expected) in table {
        assert_errors(text, expected);
    }
}

/// Like [`check`], for the keys of one target; its first line is line 1, from column 3.
fn check_target(table: &[(&str, &[&str])]) {
    for &(item, expected) in table {
        let text = format!("{{targets: [{{ name: t,\n{item} }}]}}");
        let shift = |error: &&str| {
            let (line, rest) = error.split_once(':').unwrap();
            format!("{}:{rest}", line.parse::<u32>().unwrap() + 1)
        };
        assert_errors(&text, &Vec::from_iter(expected.iter().map(shift)));
    }
}

#[test]
fn all_errors_are_reported_in_one_run() {
    let text = "node: { name: a, zon: eu-1, weight: 0 }
api:
  listen: localhost:7717
  token: t
  token_file: /no/such/token
  allow_targets: [10.0.0.0/33, 10.0.0.1/8]
state: {}
defaults: { interval: 10, fall: 5 of 3 }
targets:
  - name: shop
    http: { url: 'ftp://shop.example', method: get }
    intervall: 5s
  - name: db
    tcp: 10.0.0.9
    timeout: 30s
    labels: [a]
  - name: shop
    tcp: a:1
    interval: 1s
    timeout: 5s
";
    let expected = [
        "1:18: unknown key 'zon'; did you mean 'zone'?",
        "1:37: 'weight' must be an integer from 1 to 1000, not '0'",
        "3:11: 'listen' must be an IP address and a port, such as 127.0.0.1:7717 or [::1]:7717, not 'localhost:7717'",
        "5:15: 'token' and 'token_file' are mutually exclusive; remove one",
        "6:19: invalid network '10.0.0.0/33'; use CIDR notation, such as 10.0.0.0/8 or fd00::/8",
        "6:32: 10.0.0.1/8 has host bits set; did you mean 10.0.0.0/8?",
        "7:1: 'state' is not in this version of roundsman; remove the key",
        "8:23: 'interval': '10' has no unit; did you mean 10s or 10ms?",
        "8:33: invalid 'fall: 5 of 3'; the second number must be from 5 to 64",
        "11:18: the URL must start with http:// or https://",
        "11:48: the method must be upper case; did you mean GET?",
        "12:5: unknown key 'intervall'; did you mean 'interval'?",
        "14:10: the address has no port; use host:port, such as db.example:5432, 10.0.0.9:5432 or [::1]:5432",
        "16:13: 'labels' must be a mapping, such as { key: value }",
        "17:11: duplicate target name 'shop' (first defined on line 10); rename one",
        "20:14: timeout 5s is longer than interval 1s; shorten the timeout or lengthen the interval",
    ];
    assert_eq!(errors(text), expected);
    let first = read(text).unwrap_err()[0].to_string();
    assert_eq!(first, format!("c.yaml:{}", expected[0]));
}

#[test]
fn full_example_is_valid_except_for_reserved_keys() {
    let token = TempFile::new("t");
    let targets = "targets:
  - name: shop
    http: { url: \"https://shop.example/healthz\", expect: { status: [\"200-299\"], body: { matches: ok } } }
    interval: 5s
    labels: { team: pay }
    group: web
  - name: db
    tcp: { address: \"10.0.0.9:5432\" }
";
    let today = format!(
        "node: {{ name: a, zone: eu-1, weight: 1 }}
api: {{ listen: \"127.0.0.1:7717\", token_file: {token} }}
defaults: {{ interval: 10s, timeout: 2s, fall: 3, rise: 2, confirm: 2 }}
alerts:
  - name: oncall
    webhook: {{ url: \"https://hooks.example/x\", headers: {{ Authorization: \"${{HOOK:-x}}\" }} }}
    states: [down, unknown, up, warning]
    after: 0s
maintenance:
  - {{ name: backups, cron: \"0 3 * * 0\", for: 2h, zone: Europe/Berlin, match: {{ group: db }} }}
discover:
  - name: vms
    file_sd: {{ files: [\"targets/*.json\"] }}
    probe: {{ http: {{ path: /healthz }} }}
{targets}"
    );
    assert_eq!(valid(&today).targets.len(), 2);
    let later = format!(
        "cluster: {{ listen: \"10.0.0.1:7718\", join: [\"10.0.0.2:7718\"], label: prod }}
state: {{ backend: gossip }}   # or raft | etcd, each with its own keys
probe_modules: blackbox.yml
{targets}"
    );
    let expected = [
        "2:1: 'state' is not in this version of roundsman; remove the key",
        "1:1: cannot read the file: No such file or directory (os error 2)",
    ];
    assert_eq!(errors(&later), expected);
}

#[test]
fn the_shape_of_a_file_is_checked() {
    check(&[
        ("- a\n- b", &["1:1: the config must be a mapping"]),
        ("hello", &["1:1: the config must be a mapping"]),
        ("node: []", &["1:7: 'node' must be a mapping"]),
        ("node:", &["1:5: 'node' has no value"]),
        ("targets: {}", &["1:10: 'targets' must be a list"]),
        ("targets: { a: [b] }", &["1:10: 'targets' must be a list"]),
        ("targets: a", &["1:10: 'targets' must be a list"]),
        ("targets: [a]", &["1:11: a target must be a mapping"]),
        (
            "defaults:\n  interval:\u{a0}10s\n  timeout: 2s",
            &[
                "2:3: non-ASCII whitespace U+00A0 at 2:12",
                "3:10: invalid YAML",
            ],
        ),
        (
            "api: {}\nnode: {}\napi: {}",
            &["3:1: duplicate key 'api' (first defined at 1:1)"],
        ),
        ("api: {}\n---\nnode: {}", &["2:1: multiple YAML documents"]),
        (
            "node: { name: a, name: b }",
            &["1:18: duplicate key 'name' (first defined at 1:9)"],
        ),
        ("node: { [a]: b }", &["1:9: a key must be a string"]),
        ("[a]: b", &["1:1: a key must be a string"]),
        (
            "targets: &t []",
            &["1:10: anchors and aliases are not allowed here"],
        ),
        ("node: &n { zone: *n }", &["1:18: an alias must come after"]),
        (
            "defaults: &d { fall: 2 }\ntargets: [{ name: a, tcp: 'a:1', <<: *d, rise: 0 }]",
            &["2:48: 'rise' must be"],
        ),
        (
            "node: { name: !vault a }",
            &["1:15: this YAML tag is not supported"],
        ),
        (
            "colour: red",
            &["1:1: unknown key 'colour' in the config; valid keys: node, api, cluster"],
        ),
        (
            "target: []",
            &["1:1: unknown key 'target'; did you mean 'targets'?"],
        ),
        ("revision: 3", &["1:1: 'revision' is not in this version"]),
    ]);
}

#[test]
fn the_sections_of_a_node_are_checked() {
    check(&[
        (
            "node: { name: '' }",
            &["1:15: a node name or zone must have 1 to 200 characters"],
        ),
        (
            "node: { name: 'a b' }",
            &["1:15: a node name or zone must not contain whitespace"],
        ),
        (
            "node: { zone: 'a@b' }",
            &["1:15: a node name or zone must not contain whitespace"],
        ),
        (
            "node: { uplink: 'https://example.org/' }",
            &[
                "1:17: invalid server 'https://example.org/' in 'uplink'; expected HOST or HOST:PORT",
            ],
        ),
        (
            "node: { uplink: [192.0.2.1, '2001:db8::1', 'example.org:53', '127.0.0.1:80'] }",
            &["1:62: '127.0.0.1:80' is on this machine"],
        ),
        (
            "node: { weight: 1.5 }",
            &["1:17: 'weight' must be an integer from 1 to 1000"],
        ),
        (
            "node: { weight: ${NONE} }",
            &[
                "1:18: invalid YAML: while parsing a flow mapping, did not find expected ',' or '}'; quote values such as \"${NAME}\"",
            ],
        ),
        (
            "node: { name: '${NONE}' }",
            &["1:15: environment variable NONE is not set"],
        ),
        (
            "node: { name: [a] }",
            &["1:15: 'name' must be a single value, not a list"],
        ),
        ("api: { token: '' }", &["1:15: the secret is empty"]),
        (
            "api: { token: 'a b' }",
            &["1:15: the token must be printable ASCII"],
        ),
        (
            "api: { token_file: /no/such }",
            &["1:20: cannot read file '/no/such'"],
        ),
        (
            "api: { token_file: / }",
            &["1:20: '/' is not a regular file"],
        ),
        (
            "api: { allow_targets: 10.0.0.0/8 }",
            &["1:23: 'allow_targets' must be a list"],
        ),
        (
            "api: { port: 80 }",
            &["1:8: unknown key 'port' in 'api'; valid keys: listen, token"],
        ),
        (
            "cluster: { advertise: 0.0.0.0 }",
            &["1:23: other nodes cannot connect to the wildcard address"],
        ),
        (
            "metrics: { per_target: always }",
            &["1:24: 'per_target' must be true or false, not 'always'"],
        ),
        (
            "defaults: { timeout: 20s }",
            &["1:22: timeout 20s is longer than interval 10s"],
        ),
        ("defaults: { http: a }", &["1:13: unknown key 'http'"]),
        (
            "targets: [{ name: a, tcp: nowhere, interval: 1s, timeout: 5s }]",
            &[
                "1:27: the address has no port",
                "1:59: timeout 5s is longer than interval 1s",
            ],
        ),
        (
            "targets: []\ndefaults: { rise: 0 }",
            &["2:19: 'rise' must be an integer from 1"],
        ),
    ]);
}

#[test]
fn target_requires_a_unique_name_and_one_probe() {
    check(&[
        (
            "targets: [{ tcp: 'a:1' }]",
            &["1:11: a target is missing the required key 'name'"],
        ),
        (
            "targets: [{ name: '', tcp: 'a:1' }]",
            &["1:19: a target name must have 1 to 200 characters"],
        ),
        (
            "targets: [{ name: \"a\\tb\", tcp: 'a:1' }]",
            &["1:19: a target name must not contain control"],
        ),
        (
            "targets: [{ name: a }]",
            &["1:11: a target requires a probe: 'http', 'tcp', 'tls', "],
        ),
        (
            "targets: [{ name: a, tcp: 'a:1' }, { name: a, tcp: 'a:1' },\n{ name: a, tcp: 'a:1' }]",
            &[
                "1:44: duplicate target name 'a' (first defined on line 1)",
                "2:9: duplicate target name 'a'",
            ],
        ),
    ]);
    check_target(&[
        (
            "tcp: 'a:1', http: 'http://a'",
            &["1:19: a target allows only one probe"],
        ),
        (
            "tcp: 'a:1', exclusive: true",
            &["1:13: 'exclusive' is not in this version"],
        ),
        (
            "tcp: 'a:1', Interval: 5s",
            &["1:13: unknown key 'Interval'; did you mean 'interval'?"],
        ),
    ]);
}

#[test]
fn timing_and_labels_are_validated() {
    for (keys, error) in [
        ("interval: 5", "1:23: 'interval': '5' has no unit"),
        (
            "interval: -5s",
            "1:23: 'interval': a duration must not be negative",
        ),
        (
            "interval: 0s",
            "1:23: 'interval': a duration must be longer than zero",
        ),
        (
            "interval: 50ms",
            "1:23: 'interval' must be from 100ms to 24h, not 50ms",
        ),
        (
            "interval: 25h",
            "1:23: 'interval' must be from 100ms to 24h, not 1d1h",
        ),
        ("interval: fast", "1:23: 'interval': invalid duration; use"),
        (
            "timeout: 11s",
            "1:22: timeout 11s is longer than interval 10s",
        ),
        (
            "retry_interval: 50ms",
            "1:29: 'retry_interval' must be from 100ms to 24h, not 50ms",
        ),
        (
            "retry_interval: 11s",
            "1:29: 'retry_interval' is 11s, which is longer than the interval of 10s",
        ),
        ("fall: 0", "1:19: 'fall' must be at least 1"),
        (
            "fall: 3 of 65",
            "1:19: invalid 'fall: 3 of 65'; the second number",
        ),
        ("fall: often", "1:19: 'fall' must be an integer or a ratio"),
        ("rise: 0", "1:19: 'rise' must be an integer from 1"),
        (
            "confirm: 300",
            "1:22: 'confirm' must be an integer from 0 to 255",
        ),
        ("paused: 1", "1:21: 'paused' must be true or false"),
        (
            "labels: { a: [b] }",
            "1:26: 'a' must be a single value, not a list",
        ),
        ("labels: { '': b }", "1:23: a label name must not be empty"),
        ("group: null", "1:20: 'group' has no value"),
        // An invalid value does not cause a follow-up error.
        (
            "interval: x, timeout: 1h",
            "1:23: 'interval': invalid duration",
        ),
    ] {
        check_target(&[(&format!("tcp: 'a:1', {keys}"), &[error])]);
    }
    check_target(&[(
        "push: 1h, retry_interval: 5s",
        &["1:27: 'retry_interval' does not apply to a 'push' target"],
    )]);
    check(&[(
        "defaults: { timeout: 5s }\ntargets: [{ name: a, tcp: 'a:1', interval: 1s }]",
        &[
            "2:44: timeout 5s is longer than interval 1s; shorten the timeout or lengthen the interval (the timeout comes from 'defaults')",
        ],
    )]);
    let many: String = (0..65).map(|n| format!("k{n}: v,")).collect();
    check_target(&[(
        &format!("tcp: 'a:1', labels: {{ {many} }}"),
        &["1:21: 'labels' has 65 entries (limit: 64)"],
    )]);
}

#[test]
fn urls_and_addresses_are_checked_once_expanded() {
    for (url, message) in [
        (
            "shop.example",
            "the URL must start with http:// or https://",
        ),
        (
            "http:shop.example",
            "the URL must start with http:// or https://",
        ),
        ("http://", "invalid URL: empty host"),
        ("http:///x", "the URL has no host"),
        ("https:///x", "the URL has no host"),
        ("http://a:99999/", "invalid URL: invalid port number"),
        ("http://a:0/", "the URL's port must be from 1"),
        ("http://a b/", "the URL contains a space"),
        ("http://${LINES}/", "the URL contains a space"),
        ("http://[::1/", "invalid URL: invalid IPv6 address"),
        ("http://${NONE}/", "environment variable NONE is not set"),
        ("http://${EMPTY}/", "the URL has no host after"),
        ("http://${HOST/", "'${' has no closing '}'"),
        (
            "http://***:***@a/",
            "'***' is the placeholder for hidden credentials",
        ),
    ] {
        let error = format!("1:7: {message}");
        let item = format!("http: '{url}'");
        check_target(&[(&item, &[&error])]);
    }
    for (address, message) in [
        ("a", "the address has no port"),
        ("a:", "the port must be from 1 to 65535"),
        ("a:0", "the port must be from 1 to 65535"),
        ("a:65536", "the port must be from 1 to 65535"),
        ("a:+1", "the port must be from 1 to 65535"),
        ("a:http", "the port must be from 1 to 65535"),
        (":80", "the address has no valid host"),
        ("a b:80", "the address has no valid host"),
        ("a..b:80", "the address has no valid host"),
        ("10.0.0.256:80", "the address has no valid host"),
        ("[::1:80", "the address has no valid host"),
        ("[::g]:80", "the address has no valid host"),
        ("::1:80", "an IPv6 address must be in brackets"),
        ("tcp://a:80", "the address must not have a scheme"),
        ("${NONE}:80", "environment variable NONE is not set"),
        ("${LINES}:80", "the address has no valid host"),
    ] {
        let error = format!("1:6: {message}");
        check_target(&[(&format!("tcp: '{address}'"), &[&error])]);
        let error = format!("1:17: {message}");
        check_target(&[(&format!("tcp: {{ address: '{address}' }}"), &[&error])]);
    }
}

#[test]
fn the_request_of_a_probe_is_checked() {
    let with = |keys: &str| format!("http: {{ url: 'https://a',\n{keys} }}");
    for (keys, error) in [
        ("method: 'G T'", "2:9: invalid HTTP method"),
        (
            "method: CONNECT",
            "2:9: the CONNECT method is not supported",
        ),
        ("headers: { 'A B': c }", "2:12: invalid header name 'A B'"),
        (
            "headers: { A: \"b\\r\\nc\" }",
            "2:15: a header value must not contain line breaks",
        ),
        (
            "headers: { A: '${LINES}' }",
            "2:15: a header value must not contain line breaks",
        ),
        (
            "headers: { A: ' b' }",
            "2:15: a header value must not start or end with a space",
        ),
        ("headers: { A: b, a: c }", "2:18: duplicate header 'a'"),
        ("headers: { A: }", "2:13: 'A' has no value"),
        (
            "headers: { Cookie: '***' }",
            "2:20: '***' is the placeholder for a hidden secret",
        ),
        (
            "follow_redirects: maybe",
            "2:19: 'follow_redirects' must be true or false",
        ),
        (
            "max_redirects: 51",
            "2:16: 'max_redirects' must be an integer from 1 to 50",
        ),
        (
            "follow_redirects: false, max_redirects: 3",
            "2:41: 'max_redirects' has no effect",
        ),
        ("max_body: 0", "2:11: 'max_body' must be from 1 byte"),
        ("max_body: 2048MiB", "2:11: 'max_body' must be from 1 byte"),
        ("max_body: big", "2:11: 'max_body' must be from 1 byte"),
        (
            "ip: v4",
            "2:5: 'ip' must be any, prefer_ipv4, prefer_ipv6, ipv4 or ipv6, not 'v4'",
        ),
        (
            "close: abort",
            "2:8: 'close' must be reset or fin, not 'abort'",
        ),
        ("keep_alive: 1", "2:13: 'keep_alive' must be true or false"),
        (
            "tls: { ca_file: /no/such }",
            "2:17: cannot read file '/no/such'",
        ),
        (
            "tls: { ca_file: Cargo.toml }",
            "2:17: file 'Cargo.toml' contains no PEM certificate",
        ),
        ("tls: { ca_file: Cargo.toml, verify: false }", "2:17: file"),
        (
            "tls: { server_name: 'a b' }",
            "2:21: the server name must be a host name",
        ),
        (
            "tls: { verfy: true }",
            "2:8: unknown key 'verfy'; did you mean 'verify'?",
        ),
        ("tls: true", "2:6: 'tls' must be a mapping"),
        (
            "auth: {}",
            "2:7: 'auth' requires exactly one of 'basic', 'bearer' and 'oauth2'",
        ),
        (
            "auth: { basic: {} }",
            "2:16: 'basic' requires 'username' and",
        ),
        (
            "auth: { basic: { username: 'a:b', password: p } }",
            "2:28: 'username' must not contain ':'",
        ),
        ("auth: { bearer: {} }", "2:17: 'bearer' requires 'token' or"),
        (
            "auth: { bearer: { token: '${NONE}' } }",
            "2:26: environment variable NONE",
        ),
        (
            "auth: { bearer: { token: '***' } }",
            "2:26: '***' is the placeholder",
        ),
        (
            "auth: { bearer: { token: '${LINES}' } }",
            "2:26: the secret must not contain line breaks",
        ),
        (
            "auth: { bearer: { token_file: /no/such } }",
            "2:31: cannot read file '/no/such'",
        ),
        ("auth: { digest: {} }", "2:7: 'auth' requires"),
    ] {
        let found = errors(&format!("{{targets: [{{ name: t, {}}}]}}", with(keys)));
        assert!(found[0].starts_with(error), "{keys}: {found:#?}");
    }
    check_target(&[
        (
            "http: {}",
            &["1:7: 'http' is missing the required key 'url'"],
        ),
        (
            "http: { uri: 'http://a' }",
            &[
                "1:7: 'http' is missing the required key 'url'",
                "1:9: unknown key 'uri'; did you mean 'url'?",
            ],
        ),
        (
            "http: { url: 'http://a', follow_redirects: false, tls: {} }",
            &["1:56: 'tls' has no effect"],
        ),
        (
            "http: { url: 'https://a', headers: { authorization: x },\nauth: { bearer: { token: a } } }",
            &["2:7: 'auth' and the 'Authorization' header are mutually exclusive"],
        ),
    ]);
}

#[test]
fn the_expectations_of_a_probe_are_checked() {
    for (keys, error) in [
        ("status: 99", "2:9: 'status' must be a code from 100 to 999"),
        ("status: 2x", "2:9: 'status' must be a code from 100 to 999"),
        (
            "status: [200, 300-200]",
            "2:15: 'status' must be a code from 100 to 999",
        ),
        ("status: []", "2:9: 'status' is an empty list"),
        (
            "cert_valid_for: 14",
            "2:17: 'cert_valid_for': '14' has no unit",
        ),
        ("body: ok", "2:7: 'body' must be a mapping"),
        (
            "body: { matches: '(' }",
            "2:18: invalid regex: unclosed group",
        ),
        (
            "body: { not_matches: [a, '*'] }",
            "2:26: invalid regex: repetition",
        ),
        (
            "body: { match: a }",
            "2:9: unknown key 'match'; did you mean 'matches'?",
        ),
        (
            "body: { json: { exists: true } }",
            "2:15: 'json' is missing the required key 'path'",
        ),
        (
            "body: { json: { path: $.a } }",
            "2:15: 'json' requires a comparison: exists, absent",
        ),
        (
            "body: { json: { path: a, exists: true } }",
            "2:23: the JSONPath is not valid at character",
        ),
        (
            "body: { json: { path: $.a, equals: 1, less: 2 } }",
            "2:15: a 'json' rule allows only one comp",
        ),
        (
            "body: { json: { path: $.a, less: [1] } }",
            "2:34: 'less' must be a number or a string",
        ),
        (
            "body: { json: { path: $.a, matches: [a] } }",
            "2:37: 'matches' must be a regex",
        ),
        (
            "body: { json: { path: $.a, matches: '[' } }",
            "2:37: invalid regex",
        ),
        (
            "body: { json: { path: $.a, equals: '${NONE}' } }",
            "2:36: environment variable NONE",
        ),
        (
            "body: { json: { path: $.a, exists: true, any: true } }",
            "2:47: 'any' has no effect with 'exists'",
        ),
        (
            "body: { json: { path: $.a, exists: false } }",
            "2:36: 'exists: false' is not supported; use 'absent: true'",
        ),
        ("headers: { A: '(' }", "2:15: invalid regex"),
        ("headers: { A: {} }", "2:15: a header rule requires"),
        (
            "headers: { A: { present: false, matches: b } }",
            "2:26: 'present: false' cannot be combined",
        ),
        ("headers: { 'A B': c }", "2:12: invalid header name 'A B'"),
        (
            "delay: 1s",
            "2:1: unknown key 'delay' in 'expect'; valid keys: status, body",
        ),
    ] {
        let text = format!(
            "{{targets: [{{ name: t, http: {{ url: 'http://a', expect: {{\n{keys} }} }} }}]}}"
        );
        assert_errors(&text, &[error]);
    }
}

#[test]
fn the_dialogue_of_a_probe_is_checked() {
    check_target(&[(
        "tcp: {}",
        &["1:6: 'tcp' is missing the required key 'address'"],
    )]);
    for (keys, error) in [
        (
            "cert_valid_for: 1d",
            "1:40: 'cert_valid_for' requires 'tls: true'",
        ),
        ("tls: always", "1:29: 'tls' must be true or false"),
        ("dialogue: hi", "1:34: 'dialogue' must be a list"),
        ("dialogue: [{}]", "1:35: a step requires exactly one of"),
        (
            "dialogue: [{ send: a, expect: b }]",
            "1:35: a step requires exactly one of",
        ),
        ("dialogue: [{ expect: '(' }]", "1:45: invalid regex"),
        (
            "dialogue: [{ send: '${NONE}' }]",
            "1:43: environment variable NONE",
        ),
        (
            "url: b",
            "1:24: unknown key 'url' in 'tcp'; valid keys: address",
        ),
    ] {
        let item = format!("tcp: {{ address: 'a:1', {keys} }}");
        check_target(&[(&item, &[error])]);
    }
}

#[test]
fn a_message_never_holds_what_a_variable_expands_to() {
    for item in [
        "http: 'http://${PASSWORD} x'",
        "http: 'http://bob:${PASSWORD}@a:99999'",
        "tcp: '${PASSWORD}'",
        "http: { url: 'http://a', expect: { body: { matches: '(${PASSWORD}' } } }",
        "http: { url: 'http://a', expect: { body: { json: { path: '${PASSWORD}', exists: true } } } }",
        "http: { url: 'http://a', method: '${PASSWORD} a' }",
        "http: { url: 'http://a', headers: { A: \"${PASSWORD}\\n\" } }",
        "http: { url: 'http://a', auth: { bearer: { token: \"${PASSWORD}\\n\" } } }",
    ] {
        let found = errors(&format!("targets: [{{ name: t, {item} }}]"));
        assert!(!format!("{found:?}").contains("hunter2"), "{found:?}");
    }
}

#[test]
fn errors_beyond_the_limit_are_counted() {
    let items: String = (0..150)
        .map(|n| format!("- {{ name: t{n}, tcp: a }}\n"))
        .collect();
    let found = errors(&format!("targets:\n{items}"));
    assert_eq!(found.len(), 101);
    assert!(found[99].starts_with("101:"), "{}", found[99]);
    assert!(found[100].ends_with("… and 50 more"), "{}", found[100]);
}

#[test]
fn every_probe_kind_reports_missing_keys() {
    check_target(&[
        (
            "dns: { colour: red }",
            &[
                "1:6: 'dns' is missing the required key 'name'",
                "1:8: unknown key 'colour'",
            ],
        ),
        ("grpc: a", &["1:7: the address has no port"]),
        ("tls: 'a:0'", &["1:6: the port must be"]),
        (
            "tls: { verify: true }",
            &["1:6: 'tls' is missing the required key 'address'"],
        ),
        (
            "udp: { address: 'a:1' }",
            &["1:6: 'udp' is missing the required key 'dialogue'"],
        ),
        (
            "udp: { address: 'a:1', dialogue: [{ expect: a }] }",
            &["1:6: 'udp.dialogue' must start with 'send' or 'send_hex'"],
        ),
        (
            "tcp: { address: 'a:1', dialogue: [{ send_hex: 'abc' }] }",
            &["1:47: 'send_hex' must be pairs of hexadecimal digits"],
        ),
        (
            "tcp: { address: 'a:25', tls: false, starttls: smtp }",
            &["1:30: 'starttls' conflicts with 'tls: false'"],
        ),
        (
            "tcp: { address: 'a:25', starttls: lmtp }",
            &["1:35: 'starttls' must be smtp, imap, pop3, ftp or postgres"],
        ),
        (
            "exec: { fail_on_warning: true }",
            &["1:7: 'exec' is missing the required key 'command'"],
        ),
        ("exec: []", &["1:7: 'command' is an empty list"]),
        (
            "push: 10ms",
            &["1:7: 'push' must be from 1s to 400d, not 10ms"],
        ),
        (
            "push: { grace: 1h }",
            &["1:7: 'push' requires exactly one of 'every'"],
        ),
        (
            "http: { url: 'https://a', tls: { cert_file: /no/such } }",
            &[
                "1:32: a client certificate requires both 'cert_file' and 'key_file'",
                "1:45: ",
            ],
        ),
        (
            "http: { url: 'http://a', proxy: 'https://p:1' }",
            &["1:33: invalid proxy URL; use http://HOST:PORT"],
        ),
        (
            "http: { url: 'http://a', headers: { X: { path: a } } }",
            &[
                "1:40: a header given as a mapping is missing the required key 'file'",
                "1:42: unknown key 'path'",
            ],
        ),
    ]);
}
