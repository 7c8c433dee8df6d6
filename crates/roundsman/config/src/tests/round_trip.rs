//! A definition to JSON and back, and the bodies of PUT.

use base::Duration;
use model::{Alerting, Push, Rule, SecretSource};
use net::options::{Close, Family};
use net::tls::options::{Tls, TlsVersion};
use probes::Probe;
use probes::dialogue::Step;
use probes::exec::Exec;
use probes::grpc::Grpc;
use probes::http::auth::Auth;
use probes::http::{BodyRule, Compare, Expect, HeaderCondition, HeaderRule, Http, JsonRule};
use probes::target::{parse_target, target_to_json};
use probes::tcp::{StartTls, Tcp};
use probes::tls::TlsProbe;
use probes::udp::Udp;
use proptest::collection::{btree_map, vec};
use proptest::option::of;
use proptest::prelude::*;
use proptest::sample::select;
use serde_json::json;
use testkit::fixtures::TempFile;

use super::*;

fn boxed(strategy: impl Strategy<Value = String>) -> impl Strategy<Value = Box<str>> {
    strategy.prop_map(String::into_boxed_str)
}

/// Text with everything that YAML, JSON or expansion could trip over.
fn text() -> impl Strategy<Value = String> {
    prop_oneof![
        "[ -~]{0,12}",
        "[\\PC\t\n]{0,8}",
        select(vec![
            "null", "~", "5", "true", "", "- a", "a: b", "#", "$$", "${", "😀", "\u{85}"
        ])
        .prop_map(str::to_owned),
    ]
}

/// Probe text that expands in the test environment.
fn expandable() -> impl Strategy<Value = String> {
    text().prop_map(|text| format!("{}${{HOST}}", text.replace('$', "")))
}

/// Text that is sent to a target and that the export does not hide.
fn sent() -> impl Strategy<Value = Box<str>> {
    select(vec!["${HOST}", "${HOST}\r\n", "PING\r\n", "{}", "\t\"'"]).prop_map(Box::from)
}

fn pattern() -> impl Strategy<Value = Box<str>> {
    let words = vec![
        "ok", "^a$", "[0-9]+", "\\d{3}", "${HOST}", "", "a|b", "$$", "\\s\"'",
    ];
    select(words).prop_map(Box::from)
}

fn span() -> impl Strategy<Value = Duration> {
    (1_u64..86_400_000_000).prop_map(Duration::from_micros)
}

fn family() -> impl Strategy<Value = Family> {
    select(net::FAMILIES.map(|(_, family)| family).to_vec())
}

fn close() -> impl Strategy<Value = Close> {
    select(vec![Close::Reset, Close::Fin])
}

fn tls() -> impl Strategy<Value = Tls> {
    let name = of(select(vec!["a.example", "10.0.0.1", "${HOST}"]).prop_map(Box::from));
    let version = of(select(vec![
        TlsVersion::V1_0,
        TlsVersion::V1_1,
        TlsVersion::V1_2,
        TlsVersion::V1_3,
    ]));
    (name, any::<bool>(), version).prop_map(|(server_name, verify, min_version)| Tls {
        server_name,
        verify,
        min_version,
        ..Tls::default()
    })
}

fn auth() -> impl Strategy<Value = Auth> {
    let source = || SecretSource::Text("${TOKEN}".into());
    let username = Just(Auth::Basic("${HOST}".into(), source()));
    prop_oneof![Just(Auth::Bearer(source())), username]
}

fn json_rule() -> impl Strategy<Value = BodyRule> {
    let value = prop_oneof![
        any::<i64>().prop_map(|n| json!(n)),
        any::<i32>().prop_map(|n| json!(f64::from(n) / 4.0)),
        text().prop_map(|text| json!(text.replace('$', ""))),
        Just(json!(null)),
        Just(json!({ "a": [1, "1", true, null, {}], "b": "null" })),
    ];
    let compare = select(vec![Compare::Exists, Compare::Equals, Compare::NotEquals]);
    (compare, value, select(vec!["$", "$.a[0]", "$['b c']"])).prop_map(|(compare, value, path)| {
        let value = match compare {
            Compare::Exists => "".into(),
            _ => value.to_string().into(),
        };
        BodyRule::Json(JsonRule {
            path: path.into(),
            compare,
            value,
            any: false,
        })
    })
}

fn expect() -> impl Strategy<Value = Expect> {
    let status = vec((100_u16..=599, 0_u16..100), 0..3).prop_map(|all| {
        let range = |(low, more): (u16, u16)| (low, (low + more).min(599));
        all.into_iter().map(range).collect()
    });
    let body = (
        vec(pattern(), 0..3),
        vec(pattern(), 0..2),
        vec(json_rule(), 0..3),
    );
    let body = body.prop_map(|(some, none, json)| {
        let some = some.into_iter().map(BodyRule::Matches);
        let none = none.into_iter().map(BodyRule::NotMatches);
        some.chain(none).chain(json).collect()
    });
    let conditions = prop_oneof![
        Just(vec![HeaderCondition::Present]),
        Just(vec![HeaderCondition::Absent]),
        vec(pattern().prop_map(HeaderCondition::Matches), 1..3),
        vec(pattern().prop_map(HeaderCondition::NotMatches), 1..3),
    ];
    let headers = btree_map("[A-Z][a-z-]{0,6}", conditions, 0..3).prop_map(|all| {
        let rule = |(name, conditions): (String, Vec<HeaderCondition>)| {
            conditions.into_iter().map(move |condition| HeaderRule {
                name: name.as_str().into(),
                condition,
            })
        };
        all.into_iter().flat_map(rule).collect()
    });
    let parts = (status, body, headers, of(span()), of(span()));
    parts.prop_map(|(status, body, headers, cert_valid_for, latency)| Expect {
        status,
        body,
        headers,
        cert_valid_for,
        latency,
    })
}

fn http() -> impl Strategy<Value = Http> {
    let url = boxed("https://[a-z]{1,5}(:[1-9][0-9]{0,3})?/[a-z]{0,3}(\\$\\{HOST\\})?");
    // JSON hides the values of other headers.
    let header = select(vec!["Accept", "Origin", "User-Agent"]).prop_map(Into::into);
    let value = boxed("[!-~]{1,3}").prop_map(|v| v.replace('$', "x").into());
    let headers = btree_map(header, value, 0..3);
    let head = (url, select(vec!["GET", "HEAD", "POST", "PURGE"]), headers);
    let size = 1_u32..=1 << 30;
    let rest = (of(sent()), 0_u8..=50, expect(), size, tls(), of(auth()));
    let proxy =
        of(select(vec!["http://proxy.example:3128", "http://${HOST}:1"]).prop_map(Box::from));
    let ends = (any::<bool>(), family(), close(), proxy);
    (head, rest, ends).prop_map(|(head, rest, (keep_alive, family, close, proxy))| {
        let (url, method, headers) = head;
        let (body, redirects, expect, max_body, tls, auth) = rest;
        Http {
            url,
            method: method.into(),
            headers: headers.into_iter().collect(),
            body,
            redirects,
            expect,
            max_body,
            tls,
            auth,
            keep_alive,
            family,
            close,
            header_files: Box::default(),
            proxy,
            http2: keep_alive,
            resolver: keep_alive.then(|| "tcp://10.0.0.53:5353".into()),
            oauth2: None,
            traceparent: keep_alive,
            stream: false,
        }
    })
}

fn starttls() -> impl Strategy<Value = Option<StartTls>> {
    of(select(vec![
        StartTls::Smtp,
        StartTls::Imap,
        StartTls::Postgres,
    ]))
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        sent().prop_map(Step::Send),
        vec(any::<u8>(), 0..5).prop_map(|bytes| Step::Bytes(bytes.into())),
        pattern().prop_map(Step::Expect)
    ];
    vec(step, 0..4)
}

/// The probes with few settings.
fn others() -> impl Strategy<Value = Probe> {
    let udp = (steps(), family()).prop_map(|(mut dialogue, family)| {
        dialogue.insert(0, Step::Send("ping".into()));
        Probe::Udp(Box::new(Udp {
            address: "a:53".into(),
            dialogue: dialogue.into(),
            family,
        }))
    });
    let grpc = (boxed(expandable()), of((tls(), of(span()))), family());
    let grpc = grpc.prop_map(|(service, tls, family)| {
        let (tls, cert_valid_for) = tls.map_or((None, None), |(tls, span)| (Some(tls), span));
        Probe::Grpc(Box::new(Grpc {
            service,
            tls,
            cert_valid_for,
            family,
            ..Grpc::check("[::1]:50051")
        }))
    });
    let exec = (
        vec(
            select(vec!["-w", "--host", "${HOST}"]).prop_map(Box::from),
            0..3,
        ),
        any::<bool>(),
    );
    let exec = exec.prop_map(|(mut command, fail_on_warning)| {
        command.insert(0, "/bin/true".into());
        Probe::Exec(Box::new(Exec {
            command: command.into(),
            fail_on_warning,
        }))
    });
    let push = (1_000_000_u64..=86_400_000_000, span(), any::<bool>());
    let push = push.prop_map(|(every, grace, has_token)| {
        Probe::Push(Box::new(Push {
            every: Duration::from_micros(every),
            schedule: None,
            grace,
            token: has_token.then(|| SecretSource::Text("${TOKEN}".into())),
        }))
    });
    let tls = (tls(), starttls(), of(span()), family(), close());
    let tls = tls.prop_map(|(tls, starttls, cert_valid_for, family, close)| {
        Probe::Tls(Box::new(TlsProbe(Tcp {
            tls: Some(tls),
            starttls,
            cert_valid_for,
            family,
            close,
            ..Tcp::connect("shop.example")
        })))
    });
    prop_oneof![udp, grpc, exec, push, tls]
}

fn tcp() -> impl Strategy<Value = Tcp> {
    let address = select(vec!["a.example:1", "[::1]:65535", "${HOST}:80"]);
    let parts = (
        address,
        of((tls(), of(span()), starttls())),
        steps(),
        family(),
        close(),
    );
    parts.prop_map(|(address, tls, dialogue, family, close)| {
        let (tls, cert_valid_for, starttls) = match tls {
            Some((tls, span, starttls)) => (Some(tls), span, starttls),
            None => (None, None, None),
        };
        Tcp {
            address: address.into(),
            tls,
            cert_valid_for,
            starttls,
            dialogue: dialogue.into(),
            family,
            close,
        }
    })
}

fn alerting() -> impl Strategy<Value = Box<Alerting>> {
    let span = || (1_u64..=86_400_000_000).prop_map(Duration::from_micros);
    let names = vec("[ -~ä]{1,9}".prop_map(Arc::from), 1..4);
    let span_or_off = prop_oneof![span(), Just(Duration::ZERO)];
    (of(span()), of(span_or_off), names).prop_map(|(latency, cert_valid_for, names)| {
        Box::new(Alerting {
            notify: names.iter().skip(1).take(1).cloned().collect(),
            latency,
            cert_valid_for,
            domain_valid_for: latency,
            depends_on: names.into(),
        })
    })
}

fn definition() -> impl Strategy<Value = Definition> {
    let probe = prop_oneof![
        http().prop_map(|http| Probe::Http(Box::new(http))),
        tcp().prop_map(|tcp| Probe::Tcp(Box::new(tcp))),
        others(),
    ];
    let rule = (1_u16..=64, 0_u16..=64, 1_u16..).prop_map(|(fall, more, rise)| Rule {
        fall,
        of: (fall + more).min(64),
        rise,
    });
    let interval = (100_000_u64..=86_400_000_000).prop_map(Duration::from_micros);
    let name = "[ -~äö😀]{1,20}";
    let labels = btree_map("[ -~ä]{1,9}", text().prop_map(Arc::from), 0..4);
    let looks = (
        any::<bool>(),
        labels,
        of(text().prop_map(Arc::from)),
        of(alerting()),
    );
    let parts = (
        name,
        probe,
        interval,
        1_u32..=1_000,
        rule,
        any::<u8>(),
        looks,
    );
    parts.prop_map(|(name, probe, interval, part, rule, confirm, looks)| {
        let (paused, labels, group, alerting) = looks;
        let timeout = interval.as_micros() * u128::from(part) / 1_000;
        Definition {
            interval,
            timeout: Duration::from_micros(u64::try_from(timeout).unwrap().max(1)),
            rule,
            confirm,
            paused,
            labels: labels.into_iter().map(|(k, v)| (k.into(), v)).collect(),
            group,
            alerting,
            ..Definition::new(&name, probe.spec())
        }
    })
}

proptest! {
    #[test]
    fn a_definition_survives_its_json(definition in definition()) {
        prop_assert_eq!(definition.check(), Ok(()));
        let json = target_to_json(&definition);
        for body in [json.to_string(), serde_json::to_string_pretty(&json).unwrap()] {
            let back = parse_target(&definition.name, &body, &env);
            prop_assert_eq!(back.as_ref(), Ok(&definition), "{}", body);
        }
    }
}

#[test]
fn json_shows_what_differs_from_the_defaults() {
    let shop = target("  http: https://shop.example/");
    let expected = json!({
        "name": "t", "http": { "url": "https://shop.example/" },
        "interval": "10s", "timeout": "2s", "fall": 3, "rise": 2,
    });
    assert_eq!(target_to_json(&shop), expected);
}

#[test]
fn json_hides_secrets_and_the_placeholder_is_rejected() {
    let item = "  http:
    url: https://bob:pw@a/
    headers: { Authorization-X: Bearer hunter2, Cookie: hunter2 }
    auth: { basic: { username: bob, password: hunter2 } }";
    let json = target_to_json(&target(item)).to_string();
    assert!(!json.contains("hunter2") && !json.contains("pw@"), "{json}");
    let errors = parse_target("t", &json, &env).unwrap_err();
    assert_eq!(errors.len(), 5, "{errors:?}");
    assert!(
        errors.iter().all(|f| f.message.contains("***")),
        "{errors:?}"
    );
    let json = target_to_json(&target(
        "  http: { url: 'http://a', auth: { bearer: { token: hunter2 } } }",
    ));
    assert_eq!(json["http"]["auth"]["bearer"]["token"], "***");
}

#[test]
fn placeholders_in_headers_proxies_and_commands_are_refused() {
    for item in [
        "  http: { url: 'http://a', headers: { X-Acme: Bearer hunter2 } }",
        "  http: { url: 'http://a', proxy: 'socks5://bob:hunter2@b:1080' }",
        "  exec: check -w 5",
        "  exec: [check, -w, '5']",
    ] {
        let json = target_to_json(&target(item)).to_string();
        let errors = parse_target("t", &json, &env).unwrap_err();
        assert!(errors[0].message.contains("***"), "{item}: {errors:?}");
    }
}

#[test]
fn a_put_body_is_an_item_of_targets() {
    for body in [
        r#"{"http":{"url":"http://a/"}}"#,
        r#"{"name": "shop", "http": "http://a/"}"#,
        "{\n\t\"http\":\t\"http:\\/\\/a\\/\"\n}\n",
        "http: http://a/",
        "{http: http://a/}",
    ] {
        let shop = parse_target("shop", body, &env).unwrap_or_else(|f| panic!("{body}: {f:?}"));
        assert_eq!(&*shop.name, "shop");
        assert_eq!(
            Probe::of(&shop),
            Probe::Http(Box::new(Http::get("http://a/")))
        );
    }
    let body = r#"{"tcp":"a:1","group":"\ud83d\ude00 \u00e4"}"#;
    let group = parse_target("t", body, &env).unwrap().group;
    assert_eq!(group.as_deref(), Some("😀 ä"));
}

#[test]
fn put_body_errors_have_positions() {
    for (name, body, error) in [
        (
            "t",
            "",
            "1:1: the body is empty; a target requires a probe: 'http', 'tcp', 'tls', ",
        ),
        ("t", "{", "2:1: invalid YAML"),
        ("t", "[]", "1:1: a target must be a mapping"),
        (
            "t",
            r#"{"name":"u","tcp":"a:1"}"#,
            "1:9: 'name' is 'u' but the request path specifies 't'",
        ),
        (
            "t",
            r#"{"tcp":"a:1","tcp":"b:1"}"#,
            "1:14: duplicate key 'tcp' (first defined at 1:2)",
        ),
        (
            "t",
            r#"{"tcp":"a:1","group":null}"#,
            "1:22: 'group' has no value",
        ),
        ("t", r#"{"tcp":"a:1"}{"tcp":"a:1"}"#, "1:14: "),
        (
            "",
            r#"{"tcp":"a:1"}"#,
            "1:1: a target name must have 1 to 200 characters",
        ),
        (
            "a\nb",
            r#"{"tcp":"a:1"}"#,
            "1:1: a target name must not contain control characters",
        ),
    ] {
        let errors = parse_target(name, body, &env).unwrap_err();
        let text = errors[0].to_string();
        assert!(
            text.starts_with(&format!("body:{error}")),
            "{body}: {errors:?}"
        );
    }
}

/// An error that depends on the file would reveal whether it exists.
#[test]
fn a_body_that_names_a_file_is_refused_before_anything_is_opened() {
    let file = TempFile::new("hunter2");
    let mut messages = Vec::new();
    for path in [file.path(), "/no/such", "/"] {
        let file =
            json!({ "http": { "url": "https://a", "auth": { "bearer": { "token_file": path } } } });
        let ca = json!({ "http": { "url": "https://a", "tls": { "ca_file": path } } });
        for body in [file, ca] {
            let errors = parse_target("t", &body.to_string(), &|_| None).unwrap_err();
            assert_eq!(errors.len(), 1, "{errors:?}");
            messages.push(errors[0].message.clone());
        }
    }
    assert!(messages[0].contains("cannot read files"), "{messages:?}");
    assert!(
        messages.iter().all(|message| *message == messages[0]),
        "{messages:?}"
    );
}
