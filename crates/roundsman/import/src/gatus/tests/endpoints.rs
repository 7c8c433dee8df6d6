use super::{assert_contains, imported};

const HTTP: &str = "url: 'http://a/'";
const UP: &[&str] = &["[CONNECTED] == true"];

/// Asserts that the import of one endpoint contains `part`, and whether it has a warning.
#[track_caller]
fn check(keys: &str, conditions: &[&str], part: &str, has_warning: bool) {
    let endpoint = format!("{{ name: it, {keys}, conditions: {conditions:?} }}");
    let found = imported(&format!("endpoints: [{endpoint}]"));
    assert_contains(&found, &[part]);
    assert!(!found.config.contains("invalid"), "{}", found.config);
    assert_eq!(!found.left_out.is_empty(), has_warning, "{}", found.config);
}

#[test]
fn each_http_condition_keeps_its_meaning_or_has_a_warning() {
    for (conditions, part, has_warning) in [
        (&["[STATUS] == pat(2*)"][..], r#"status: "200-299""#, false),
        (&["400 > [STATUS]"], "if the connection fails", true),
        (&["[STATUS] == 301"], "paused: true", true),
        (&["[CONNECTED] == false"], "paused: true", true),
        (&["[DOMAIN_EXPIRATION] > 720h"], "paused: true", true),
        (
            &["[STATUS] == 200", "[BODY].n == [BODY].s"],
            "[BODY].s` is not supported; THE CHECK MAY PASS",
            true,
        ),
        (
            &["[STATUS] == 200", "[RESPONSE_TIME] > 5"],
            "> 5` is not supported",
            true,
        ),
        (
            &["len([BODY]) > 10000"],
            "binary body; THE CHECK MAY PASS",
            true,
        ),
    ] {
        check(HTTP, conditions, part, has_warning);
    }
}

#[test]
fn each_http_setting_keeps_its_meaning_or_has_a_warning() {
    for (keys, part, has_warning) in [
        ("client: { tunnel: jump }", "paused: true", true),
        ("enabled: false", "paused: true", false),
        ("enabled: maybe", "'enabled' is not imported", true),
        ("interval: 5s", "interval: 5s timeout: 5s", true),
        (
            r#"graphql: true, body: "{ a }""#,
            r#"body: "{\"query\":\"{ a }\"}""#,
            false,
        ),
        (
            r#"method: POST, body: "[ENDPOINT_NAME]!""#,
            r#"body: "it!""#,
            false,
        ),
        ("headers: { Version: 1.10 }", r#"Version: "1.10""#, false),
        (
            "extra-labels: { team: web }",
            "labels: { team: web }",
            false,
        ),
        ("alerts: [{ type: matrix }]", "NO ALERT IS SENT", true),
        (
            r#"maintenance-windows: [{ start: "01:00" }]"#,
            "window is left out",
            true,
        ),
    ] {
        check(&format!("{HTTP}, {keys}"), UP, part, has_warning);
    }
}

#[test]
fn each_type_of_endpoint_keeps_its_meaning_or_has_a_warning() {
    for (keys, conditions, part, has_warning) in [
        (r#"url: "http://a/""#, UP, r#"status: "100-999""#, false),
        (
            r#"url: "http://a/", client: { ignore-redirect: true }"#,
            &["[STATUS] == 301"],
            "follow_redirects: false expect: { status: 301 }",
            false,
        ),
        (
            r#"url: "https://a/""#,
            &["[CERTIFICATE_EXPIRATION] > 14d"],
            "cert_valid_for: 1ms",
            true,
        ),
        (
            r#"url: "tcp://a:1", body: PING"#,
            UP,
            r#"- send: PING - expect: "(?s-u).""#,
            false,
        ),
        (
            r#"url: "tcp://a:1", body: PING"#,
            &["[BODY] == pat(*PONG*)"],
            "- expect: PONG",
            true,
        ),
        (
            r#"url: "tcp://a:1""#,
            &["[BODY] == x"],
            "paused: true",
            true,
        ),
        (r#"url: "udp://a:1""#, UP, r#"- send: """#, true),
        (
            r#"url: "icmp://a", client: { network: ip4 }"#,
            &["[CONNECTED] == true", "[RESPONSE_TIME] < 100"],
            "ip: ipv4 } timeout: 100ms",
            false,
        ),
        (
            r#"url: "starttls://a:587", client: { insecure: true }"#,
            &["[CERTIFICATE_EXPIRATION] > 48h"],
            "cert_valid_for: 48h, starttls: smtp, verify: false",
            false,
        ),
        (
            r#"url: "tls://a:1", body: hi"#,
            UP,
            "tls: true dialogue: - send: hi",
            false,
        ),
        (
            r#"url: "grpcs://a:1""#,
            &["[BODY].status == SERVING"],
            "grpc: { address: a:1, tls: true }",
            false,
        ),
        (r#"url: "grpc://a:1""#, UP, "NOT_SERVING", true),
        (
            r#"url: "wss://a/""#,
            UP,
            r#"send: "" expect: "(?s-u).""#,
            false,
        ),
        (
            r#"url: "ssh://a:2", ssh: { username: u, password: p }"#,
            UP,
            "only the greeting",
            true,
        ),
        (r#"url: "sctp://a:1""#, UP, "# it: left out", true),
        (
            "url: a, dns: { query-name: b.example, query-type: A }",
            &["len([BODY]) == 0"],
            "absent: true",
            true,
        ),
        (
            "url: a, dns: { query-name: b.example, query-type: A }",
            &["[BODY] == 192.0.2.1"],
            r#"records: ["192.0.2.1"]"#,
            true,
        ),
        (
            "url: a, dns: { query-name: b.example, query-type: MX }",
            &["[BODY] == m.example."],
            r#"matches: "^\\d+ m\\.example\\.$""#,
            true,
        ),
    ] {
        check(keys, conditions, part, has_warning);
    }
}

#[test]
fn oauth2_uses_the_tls_settings_of_the_endpoint() {
    let found = imported(
        r#"
endpoints:
  - name: a
    url: https://a.example/
    conditions: ["[STATUS] == 200"]
    client:
      insecure: true
      oauth2: { token-url: "https://login.example/", client-id: id, client-secret: $SECRET, scopes: [read] }
"#,
    );
    let expected = r#"auth: oauth2: token_url: https://login.example/ client_id: id client_secret: "${SECRET}" scopes: [read] tls: { verify: false }"#;
    assert_contains(&found, &[expected]);
    assert_eq!(found.counts.exact, 1, "{}", found.config);
}

#[test]
fn a_suite_becomes_steps_that_pass_on_its_context() {
    let found = imported(
        r#"
alerting: { slack: { webhook-url: "https://hooks.example/" } }
suites:
  - name: order
    context: { api: { base: "https://shop.example" } }
    endpoints:
      - name: create
        url: "[CONTEXT].api.base/items"
        method: POST
        body: ((literal))
        conditions: ["[STATUS] == 201"]
        store: { item-id: "[BODY].id", unused: "[BODY].other" }
        alerts: [{ type: slack }]
      - name: delete
        url: https://shop.example/items/[CONTEXT].item-id
        always-run: true
        unknown: 1
        conditions: ["[STATUS] == 204", "[BODY].id == [CONTEXT].item-id"]
  - name: unset
    endpoints: [{ name: a, url: "https://a.example/[CONTEXT].none", conditions: ["[STATUS] == 200"] }]
  - name: mixed
    endpoints: [{ name: a, url: "tcp://a:1", conditions: ["[CONNECTED] == true"] }]
"#,
    );
    assert_contains(
        &found,
        &[
            "http_steps: - name: create url: https://shop.example/items method: POST",
            r#"body: "((!literal))" expect: { status: 201, latency: "10s" } capture: item_id: { json: "$.id" } - name: delete url: https://shop.example/items/((item_id))"#,
            "defaults: { interval: 10m,",
            "timeout: 20s fall: 3",
            "step 'delete': it no longer runs",
            "[CONTEXT].item-id` is not supported; THE CHECK MAY PASS",
            "'endpoints[1].unknown' is not imported",
            "rise: 2 notify: [slack]",
        ],
    );
    assert_eq!(
        (found.counts.weaker, found.counts.left_out),
        (1, 2),
        "{}",
        found.config
    );
    assert!(!found.config.contains("invalid"), "{}", found.config);
}
