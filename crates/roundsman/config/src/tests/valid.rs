//! Valid configs and the values that they produce.

use base::Duration;
use ipnet::IpNet;
use model::{Rule, SecretSource};
use net::options::{Close, Family};
use net::tls::options::Tls;
use probes::Probe;
use probes::dialogue::Step;
use probes::http::auth::Auth;
use probes::http::{BodyRule, Compare, HeaderCondition, HeaderRule, Http, JsonRule};
use probes::target::target_to_json;
use probes::tcp::Tcp;
use testkit::fixtures::{Authority, TempFile};

use super::*;

fn http(item: &str) -> Http {
    match Probe::of(&target(item)) {
        Probe::Http(http) => *http,
        _ => panic!("not http: {item}"),
    }
}

fn tcp(item: &str) -> Tcp {
    match Probe::of(&target(item)) {
        Probe::Tcp(tcp) => *tcp,
        _ => panic!("not tcp: {item}"),
    }
}

#[test]
fn an_empty_file_is_the_default() {
    for text in [
        "",
        "\n\n",
        "# nothing\n# yet\n",
        "---\n",
        "\u{feff}",
        "~",
        "{}",
    ] {
        assert_eq!(valid(text), Config::default(), "{text:?}");
    }
    let config = Config::default();
    assert_eq!(config.api.listen.to_string(), "127.0.0.1:7717");
    assert_eq!(check_node_name(&config.node.name), Ok(()));
    assert_eq!(config.cluster.listen, None);
    assert!(config.metrics.per_target && config.targets.is_empty());
}

#[test]
fn anchors_and_merge_keys_are_supported() {
    let config = valid(
        "x-inner: &inner { tls: { verify: false }, headers: { Accept: text/html } }
targets:
  - &shop
    name: shop
    http: { url: \"https://a.example/\", <<: *inner }
    labels: &team { team: web }
  - { <<: *shop, name: cart, interval: 30s }
  - { name: db, tcp: \"db:1\", labels: *team }
x-pace: &pace { fall: 5 }
defaults: { <<: *pace, rise: 1 }
",
    );
    let [shop, cart, db] = &config.targets[..] else {
        panic!("{:?}", config.targets);
    };
    assert_eq!((&shop.probe, &shop.labels), (&cart.probe, &db.labels));
    assert_eq!(
        (&*cart.name, cart.interval),
        ("cart", Duration::from_secs(30))
    );
    // This also works if `defaults` comes last.
    assert!(
        config
            .targets
            .iter()
            .all(|t| (t.rule.fall, t.rule.rise) == (5, 1))
    );
}

#[test]
fn every_section_is_read() {
    let config = valid(
        "node: { name: a, zone: eu-1, weight: 3 }
api: { listen: \"[::1]:80\", token: \"${TOKEN}\", allow_targets: [10.0.0.0/8, \"::1\"] }
cluster: { listen: \"10.0.0.1:7718\" }
metrics: { per_target: false }
defaults: { interval: \"${SECONDS}s\", timeout: 3s, fall: 2 of 4, rise: 1, confirm: 0 }
targets: [ { name: db, tcp: \"10.0.0.9:5432\" } ]
",
    );
    assert_eq!((&*config.node.name, &*config.node.zone), ("a", "eu-1"));
    assert_eq!(config.node.weight, 3);
    assert_eq!(config.api.listen.to_string(), "[::1]:80");
    assert_eq!(config.api.token, Some(Secret::new("t0ken")));
    let nets: Vec<String> = config
        .api
        .allow_targets
        .iter()
        .map(IpNet::to_string)
        .collect();
    assert_eq!(nets, ["10.0.0.0/8", "::1/128"]);
    assert_eq!(config.cluster.listen.unwrap().to_string(), "10.0.0.1:7718");
    assert!(!config.metrics.per_target);
    let db = &config.targets[0];
    assert_eq!(db.interval, Duration::from_secs(7));
    assert_eq!(db.timeout, Duration::from_secs(3));
    let rule = Rule {
        fall: 2,
        of: 4,
        rise: 1,
    };
    assert_eq!((db.rule, db.confirm), (rule, 0));
}

#[test]
fn token_file_is_read_and_redacted() {
    let file = TempFile::new("s3cret\n");
    let config = valid(&format!("api: {{ token_file: '{file}' }}"));
    assert_eq!(config.api.token, Some(Secret::new("s3cret")));
    assert!(!format!("{config:?}").contains("s3cret"));
}

#[test]
fn the_short_form_of_a_target_has_every_default() {
    let shop = target("  http: https://shop.example/healthz");
    let expected = Definition::new(
        "t",
        Probe::Http(Box::new(Http::get("https://shop.example/healthz"))).spec(),
    );
    assert_eq!(shop, expected);
    let db = target("  tcp: '[::1]:80'");
    assert_eq!(
        Probe::of(&db),
        Probe::Tcp(Box::new(Tcp::connect("[::1]:80")))
    );
}

#[test]
fn the_default_retry_interval_applies_only_where_it_makes_verdicts_faster() {
    for (keys, expected) in [
        ("tcp: 'a:1'", Some("5s")),
        ("tcp: 'a:1', retry_interval: 1s", Some("1s")),
        ("tcp: 'a:1', retry_interval: 10s", Some("10s")),
        ("tcp: 'a:1', interval: 5s", None),
        ("tcp: 'a:1', interval: 2s", None),
        ("tcp: 'a:1', fall: 1, rise: 1", None),
        ("push: 1h", None),
        ("domain: example.org", None),
    ] {
        let text = format!("defaults: {{ retry_interval: 5s }}\ntargets: [{{ name: t, {keys} }}]");
        let exported = target_to_json(&valid(&text).targets[0]);
        assert_eq!(exported["retry_interval"].as_str(), expected, "{keys}");
    }
}

#[test]
fn the_timeout_follows_a_short_interval_unless_it_is_given() {
    let quick = target("  tcp: a:1\n  interval: 500ms");
    assert_eq!(quick.timeout, Duration::from_millis(500));
    let slow = target("  tcp: a:1\n  interval: 1m30s");
    assert_eq!(slow.timeout, Duration::from_secs(2));
    let given = target("  tcp: a:1\n  interval: 1m30s\n  timeout: 1m");
    assert_eq!(given.timeout, Duration::from_secs(60));
}

#[test]
fn defaults_apply_in_any_order_unless_overridden() {
    let defaults = "defaults: { interval: 30s, rise: 9 }\n";
    let targets = "targets:\n- { name: a, tcp: a:1 }\n- { name: b, tcp: b:1, interval: 5s }\n";
    let (first, last) = (
        valid(&format!("{defaults}{targets}")),
        valid(&format!("api: {{}}\n{targets}{defaults}")),
    );
    assert_eq!(first, last);
    let seconds: Vec<u64> = first.targets.iter().map(|t| t.interval.as_secs()).collect();
    assert_eq!(seconds, [30, 5]);
    assert_eq!(first.targets[1].rule.rise, 9);
}

#[test]
fn metadata_is_expanded_but_probe_settings_are_not() {
    let shop = target(
        "  group: g-${HOST}
  labels: { z: '${EMPTY:-none}', a: $$1, 8080: true }
  fall: ${SECONDS}
  http: { url: 'https://${HOST}/', auth: { bearer: { token: '${TOKEN}' } } }",
    );
    assert_eq!(shop.group.as_deref(), Some("g-shop.example"));
    let labels: Vec<(&str, &str)> = shop.labels.iter().map(|(k, v)| (&**k, &**v)).collect();
    assert_eq!(labels, [("8080", "true"), ("a", "$1"), ("z", "none")]);
    assert_eq!(shop.rule.fall, 7);
    assert_eq!(Probe::of(&shop).address(), "https://${HOST}/");
    assert!(target_to_json(&shop).to_string().contains("${TOKEN}"));
}

#[test]
fn every_key_of_http_is_read() {
    let probe = http(
        r#"  http:
    url: http://a/
    method: PURGE
    headers: { X-B: '${HOST}', Accept: text/html }
    body: 'a=${PASSWORD}'
    max_redirects: 3
    max_body: 64KiB
    tls: { server_name: b, verify: false }
    auth: { basic: { username: bob, password: '${PASSWORD}' } }
    keep_alive: true
    ip: prefer_ipv6
    close: fin
"#,
    );
    let expected = Http {
        method: "PURGE".into(),
        headers: [
            ("Accept".into(), "text/html".into()),
            ("X-B".into(), "${HOST}".into()),
        ]
        .into(),
        body: Some("a=${PASSWORD}".into()),
        redirects: 3,
        max_body: 64 << 10,
        tls: Tls {
            server_name: Some("b".into()),
            verify: false,
            ..Tls::default()
        },
        auth: Some(Auth::Basic(
            "bob".into(),
            SecretSource::Text("${PASSWORD}".into()),
        )),
        keep_alive: true,
        family: Family::PreferV6,
        close: Close::Fin,
        ..Http::get("http://a/")
    };
    assert_eq!(probe, expected);
    let none = http("  http: { url: 'http://a', follow_redirects: false }");
    assert_eq!(none.redirects, 0);
}

#[test]
fn a_certificate_warning_that_is_off_is_stored_as_zero_and_exported_as_off() {
    for word in ["off", "'Off'", "false"] {
        let definition = target(&format!("  tls: a\n  warn: {{ cert_valid_for: {word} }}\n"));
        assert_eq!(target_to_json(&definition)["warn"]["cert_valid_for"], "off");
        let alerting = definition.alerting.as_ref().unwrap();
        assert_eq!(alerting.cert_valid_for, Some(Duration::ZERO));
    }
}

#[test]
fn every_expectation_is_read() {
    let expect = http(
        r#"  http:
    url: https://a/
    expect:
      status: [200, "300-399", 204]
      cert_valid_for: 14d
      headers:
        X-Gone: { present: false }
        Content-Type: ^text/
        Server: { present: true, matches: [a, b], not_matches: c$ }
      body:
        json:
          - { path: $.status, equals: ok }
          - { path: $.n, at_least: 2.5 }
          - { path: $.a, not_equals: [1, "1", null, { b: true }] }
          - { path: "$['x']", matches: "^${HOST}$" }
          - { path: $.e, exists: true }
        not_matches: [panic]
        matches: ok
"#,
    )
    .expect;
    assert_eq!(*expect.status, [(200, 200), (300, 399), (204, 204)]);
    assert_eq!(expect.cert_valid_for, Some(Duration::from_hours(14 * 24)));
    let header = |name: &str, condition| HeaderRule {
        name: name.into(),
        condition,
    };
    let headers = [
        header("Content-Type", HeaderCondition::Matches("^text/".into())),
        header("Server", HeaderCondition::Present),
        header("Server", HeaderCondition::Matches("a".into())),
        header("Server", HeaderCondition::Matches("b".into())),
        header("Server", HeaderCondition::NotMatches("c$".into())),
        header("X-Gone", HeaderCondition::Absent),
    ];
    assert_eq!(*expect.headers, headers);
    let json = |path: &str, compare, value: &str| {
        BodyRule::Json(JsonRule {
            path: path.into(),
            compare,
            value: value.into(),
            any: false,
        })
    };
    let body = [
        BodyRule::Matches("ok".into()),
        BodyRule::NotMatches("panic".into()),
        json("$.status", Compare::Equals, "\"ok\""),
        json("$.n", Compare::AtLeast, "2.5"),
        json("$.a", Compare::NotEquals, r#"[1,"1",null,{"b":true}]"#),
        json("$['x']", Compare::Matches, "\"^${HOST}$\""),
        json("$.e", Compare::Exists, ""),
    ];
    assert_eq!(*expect.body, body);
}

#[test]
fn common_value_spellings_are_accepted() {
    let expect = http(
        "  http:
    url: http://a/
    follow_redirects: No
    keep_alive: True
    ip: IPv4
    expect:
      status: [2xx, 999]
      body: { json: [
        { path: $.a, equals: +5 }, { path: $.a, less: .5, any: yes }, { path: $.a, equals: 0x1F },
        { path: $.a, matches: 42 }, { path: $.a, equals: \"+5\" } ] }",
    );
    assert_eq!((expect.redirects, expect.keep_alive), (0, true));
    assert_eq!(expect.family, Family::OnlyV4);
    assert_eq!(*expect.expect.status, [(200, 299), (999, 999)]);
    let rules = expect.expect.body.iter().map(|rule| match rule {
        BodyRule::Json(rule) => (&*rule.value, rule.any),
        BodyRule::Matches(_) | BodyRule::NotMatches(_) => panic!("{rule:?}"),
    });
    let expected = [
        ("5", false),
        ("0.5", true),
        ("31", false),
        ("\"42\"", false),
        ("\"+5\"", false),
    ];
    assert_eq!(rules.collect::<Vec<_>>(), expected);
}

#[test]
fn a_user_or_a_password_may_be_empty_if_that_is_written() {
    for (user, password) in [("''", "key"), ("key", "''")] {
        http(&format!(
            "  http: {{ url: http://a, auth: {{ basic: {{ username: {user}, password: {password} }} }} }}"
        ));
    }
}

#[test]
fn a_file_may_be_in_utf_16() {
    let units: Vec<u16> = "node: { name: zoë }\r\n".encode_utf16().collect();
    let little: Vec<u8> = units.iter().flat_map(|unit| unit.to_le_bytes()).collect();
    let big: Vec<u8> = units.iter().flat_map(|unit| unit.to_be_bytes()).collect();
    let marked = [&[0xff, 0xfe], &*little].concat();
    for bytes in [marked.clone(), [&[0xfe, 0xff], &*big].concat()] {
        assert_eq!(&*load_bytes(bytes).unwrap().node.name, "zoë");
    }
    for unmarked in [little, big, b"x\0:\0".to_vec()] {
        let errors = load_bytes(unmarked).unwrap_err();
        assert!(errors[0].to_string().contains("save the file as UTF-8"));
    }
    let errors = load_bytes([&marked[..], &[0, 0xd8]].concat()).unwrap_err();
    assert!(errors[0].to_string().contains(":2:1: invalid UTF-16"));
}

#[test]
fn every_key_of_tcp_is_read() {
    let probe = tcp(r#"  tcp:
    address: mail.${HOST}:25
    tls: { verify: false }
    cert_valid_for: 48h
    dialogue:
      - expect: ^220
      - send: "EHLO ${HOST}\r\n"
    ip: ipv4
    close: fin
"#);
    let expected = Tcp {
        tls: Some(Tls {
            verify: false,
            ..Tls::default()
        }),
        cert_valid_for: Some(Duration::from_hours(48)),
        dialogue: [
            Step::Expect("^220".into()),
            Step::Send("EHLO ${HOST}\r\n".into()),
        ]
        .into(),
        family: Family::OnlyV4,
        close: Close::Fin,
        ..Tcp::connect("mail.${HOST}:25")
    };
    assert_eq!(probe, expected);
    assert_eq!(
        tcp("  tcp: { address: 'a:1', tls: true }").tls,
        Some(Tls::default())
    );
    assert_eq!(tcp("  tcp: { address: 'a:1', tls: false }").tls, None);
}

#[test]
fn a_file_of_certificates_is_accepted() {
    let authority = Authority::default();
    let path = authority.file.path();
    let probe = http(&format!(
        "  http: {{ url: 'https://a', tls: {{ ca_file: '{path}' }} }}"
    ));
    assert_eq!(probe.tls.ca_file.as_deref(), Some(path));
}

#[test]
fn equal_labels_share_their_memory() {
    let config =
        valid("targets:\n- { name: a, tcp: a:1, group: web }\n- { name: b, tcp: b:1, group: web }");
    let group = |n: usize| config.targets[n].group.clone().unwrap();
    assert!(Arc::ptr_eq(&group(0), &group(1)));
}

#[test]
fn a_name_may_be_almost_anything() {
    for name in ["a/b?c", "ä ö", "'", "🙂", &"x".repeat(200)] {
        let quoted = name.replace('\'', "''");
        let config = valid(&format!("targets: [ {{ name: '{quoted}', tcp: 'a:1' }} ]"));
        assert_eq!(&*config.targets[0].name, name);
    }
}

#[test]
fn a_file_on_disk_is_read_with_the_environment_of_the_process() {
    let config = load_bytes("node: { name: '${ROUNDSMAN_NOT_SET:-zoe}' }");
    assert_eq!(&*config.unwrap().node.name, "zoe");
}

#[test]
fn twenty_thousand_targets_are_read() {
    let mut text = String::from("targets:\n");
    for n in 0..20_000 {
        text.push_str(&format!(
            "- name: t{n}\n  http: {{ url: 'http://10.0.0.1:{}/', expect: {{ body: {{ matches: ^ok }} }} }}\n  labels: {{ team: pay }}\n",
            n % 60_000 + 1
        ));
    }
    let config = valid(&text);
    assert_eq!(config.targets.len(), 20_000);
    assert_eq!(&*config.targets[19_999].name, "t19999");
}

#[test]
fn dns_probe_is_a_name_or_a_mapping() {
    let dns = |probe: &str| match Probe::of(&target(&format!("  dns: {probe}"))) {
        Probe::Dns(dns) => *dns,
        other => panic!("{other:?}"),
    };
    assert_eq!(dns("shop.example"), probes::dns::Dns::query("shop.example"));
    let whole = dns(
        "{ name: shop.example, type: mx, server: '10.0.0.53', transport: TCP, ip: ipv4, \
         expect: { records: '10 mail.example', matches: ['^10 '] } }",
    );
    assert_eq!(
        (&*whole.kind, whole.transport),
        ("MX", probes::dns::Transport::Tcp)
    );
    assert_eq!(whole.server.as_deref(), Some("10.0.0.53"));
    assert_eq!(&*whole.records, ["10 mail.example".into()]);
    assert_eq!(&*whole.matches, ["^10 ".into()]);
    assert!(dns("{ name: old.example, expect: { absent: true } }").absent);
}

#[test]
fn empty_collections_type_tags_and_a_final_separator_change_nothing() {
    let targets = |text: &str| {
        parse("a.yaml", text, &|_| None)
            .map(|it| it.targets)
            .unwrap()
    };
    assert_eq!(
        targets(
            "defaults:\ntargets: !!seq\n- name: !!str a\n  labels:\n  fall: !!int 2\n  \
             http:\n    url: http://a\n    headers:\n    # A: b\n---\n"
        ),
        targets("targets: [{ name: a, fall: 2, http: 'http://a' }]")
    );
}
