//! Each service's content, limits, errors and secrets.

use super::*;

const SECRET: &str = "k3v9x2m7q1w8";
const RUNBOOK: &str = "https://wiki.example/run_book";

/// Each kind of HTTP sink, with the settings that it needs besides a URL.
pub(super) const SERVICES: [(&str, &str); 11] = [
    ("webhook", ""),
    ("alertmanager", ""),
    ("slack", ""),
    ("discord", ""),
    ("teams", ""),
    ("ntfy", ", topic: k3v9x2m7q1w8"),
    ("gotify", ", token: k3v9x2m7q1w8"),
    ("pushover", ", token: k3v9x2m7q1w8, user: u"),
    ("telegram", ", token: '1:k3v9x2m7q1w8', chat: '-5'"),
    ("pagerduty", ", key: k3v9x2m7q1w8"),
    ("apprise", ", urls: 'pbul://k3v9x2m7q1w8'"),
];

fn service(kind: &str) -> (&str, &str) {
    *SERVICES.iter().find(|(name, _)| *name == kind).unwrap()
}

pub(super) fn sink((kind, more): (&str, &str), url: &str) -> String {
    format!("{kind}: {{ url: '{url}'{more} }}")
}

/// A server with one response. `head` is the status and any headers.
fn responding(head: &str, body: &str) -> SocketAddr {
    let (head, length) = (format!("HTTP/1.1 {head}"), body.len());
    respond_with(format!("{head}\r\ncontent-length: {length}\r\n\r\n{body}"))
}

/// The body that a service receives.
pub(crate) fn sent(service: (&str, &str), message: &Message) -> Value {
    let server = Server::accepting();
    let config = sink(service, &format!("http://{}/", server.address));
    assert_eq!(deliver(&config, message), Answer::Delivered, "{service:?}");
    received(&server)
}

/// A message about failed jobs with this output.
pub(crate) fn jobs(count: usize, name: &str, output: &str) -> Message {
    let mut message = outage();
    message.items = vec![message.items[0].clone(); count];
    for (n, item) in message.items.iter_mut().enumerate() {
        let subject = Arc::make_mut(&mut item.subject);
        subject.name = format!("{name}{n}").into();
        subject.address = "db.example:5432".into();
        subject.labels = [
            ("k8s.io/app".into(), "pay".into()),
            ("runbook".into(), RUNBOOK.into()),
        ]
        .into();
        subject.detail = Some(format!("{output} (exit status 7)\n{output}\nlast line").into());
    }
    message
}

#[test]
fn every_service_gets_names_address_runbook_exit_status_and_last_lines() {
    for service in SERVICES {
        for count in [1, 2, 30] {
            let body = sent(service, &jobs(count, "job", &"word ".repeat(100))).to_string();
            let last = format!("job{}", count - 1);
            for part in [
                &*last,
                "db.example:5432",
                RUNBOOK,
                "exit status 7",
                "last line",
            ] {
                assert!(body.contains(part), "{service:?} lacks {part}: {body}");
            }
        }
    }
}

#[test]
fn a_test_has_its_own_title_and_links_to_a_page_that_exists() {
    for service in SERVICES {
        let body = sent(service, &test_message("s", Wall(0))).to_string();
        let has_link = body.contains("https://status.example/notifications");
        assert!(body.contains("Test notification") && has_link, "{body}");
        assert!(!body.contains("is down"), "{body}");
    }
}

#[test]
fn a_chat_message_does_not_repeat_its_title() {
    for kind in ["slack", "discord", "teams", "telegram"] {
        let body = sent(service(kind), &outage()).to_string();
        assert_eq!(body.matches("web is down").count(), 1, "{body}");
        assert!(body.contains("refused, since"), "{body}");
    }
}

#[test]
fn a_teams_card_always_has_two_blocks() {
    for message in of_every_state("s") {
        let card = sent(service("teams"), &message);
        let text = &card["attachments"][0]["content"]["body"][1]["text"];
        assert!(text.is_string(), "{card}");
    }
}

/// Asserts that the required fields of a request are neither empty nor too long, in the service's own unit.
pub(super) fn assert_within_limits(service: &str, body: &Value) {
    type Measure = fn(&Value) -> usize;
    let bytes: Measure = |value| value.as_str().unwrap().len();
    let chars: Measure = |value| value.as_str().unwrap().chars().count();
    let utf16: Measure = |value| value.as_str().unwrap().encode_utf16().count();
    let whole: Measure = |value| value.to_string().len();
    for (kind, field, measure, most) in [
        ("slack", "/text", bytes, 4_000),
        ("discord", "/content", utf16, 2_000),
        ("teams", "", whole, 14_000),
        ("ntfy", "", whole, 4_000),
        ("pushover", "/title", chars, 250),
        ("pushover", "/message", chars, 1_024),
        ("pushover", "/url", chars, 512),
        ("telegram", "/text", utf16, 4_096),
        ("pagerduty", "/payload/summary", bytes, 1_024),
        ("pagerduty", "/payload/source", bytes, 255),
        ("gotify", "/message", bytes, 60 << 10),
        ("ntfy", "/message", bytes, 4_000),
        ("apprise", "/body", utf16, 1_500),
        ("pagerduty", "", whole, 512_000),
    ] {
        if kind == service {
            let size = measure(body.pointer(field).unwrap());
            assert!((1..=most).contains(&size), "{kind}{field}: {size}");
        }
    }
}

#[test]
fn size_limits_hold_after_escaping_in_each_services_unit() {
    for service in SERVICES {
        for (filler, count) in [("😀", 1), ("😀", 40), ("&", 1), ("\\", 40)] {
            let message = jobs(count, &filler.repeat(198), &filler.repeat(900));
            assert_within_limits(service.0, &sent(service, &message));
        }
    }
}

#[test]
fn markup_in_names_and_output_stays_text() {
    let markup = "<!channel> [a](http://b) __c__";
    let message = jobs(1, markup, markup);
    let slack = sent(service("slack"), &message);
    assert!(slack["mrkdwn"] == false && !slack.to_string().contains('<'));
    for (kind, field) in [
        ("discord", "/content"),
        ("teams", "/attachments/0/content/body"),
    ] {
        let text = sent(service(kind), &message)
            .pointer(field)
            .unwrap()
            .to_string();
        assert!(
            !["[a]", "__c", "channel>"]
                .iter()
                .any(|live| text.contains(live)),
            "{text}"
        );
    }
}

#[test]
fn no_warning_has_the_priority_of_an_outage() {
    for (kind, field, outage) in [
        ("ntfy", "/priority", json!(4)),
        ("gotify", "/priority", json!(8)),
        ("pushover", "/priority", json!(1)),
        ("pagerduty", "/payload/severity", json!("critical")),
    ] {
        for message in of_every_state("s") {
            let is_outage = message.act == Act::Begins && message.items[0].kind == Kind::Outage;
            let body = sent(service(kind), &message);
            assert_eq!(body.pointer(field) == Some(&outage), is_outage, "{body}");
        }
    }
}

#[test]
fn responses_are_classified_by_each_services_rules() {
    let dated = "429 x\r\ndate: Wed, 21 Oct 2015 07:28:00 GMT\r\nretry-after: Wed, 21 Oct 2015 07:28:09 GMT";
    let throttled = r#"{"ok":false,"error_code":429,"parameters":{"retry_after":12}}"#;
    for (kind, head, body, expected) in [
        ("webhook", "200", "<p>error</p>", "Delivered"),
        ("webhook", "301", "", "Refused"),
        ("webhook", "303", "", "Lost"),
        ("webhook", "401", "", "Refused"),
        (
            "webhook",
            "404",
            "no such ticket",
            "Rejected(\"status 404: no such ticket",
        ),
        ("webhook", "408", "", "Refused"),
        ("webhook", "500", "", "Lost"),
        ("webhook", "429 x\r\nretry-after: NaN", "", "Later(30s"),
        ("webhook", "503 x\r\nretry-after: 1e99", "", "Later(900s"),
        ("webhook", dated, "", "Later(9s"),
        ("slack", "200", "ok", "Delivered"),
        (
            "slack",
            "200",
            r#"{"ok":false,"error":"ratelimited"}"#,
            "Later",
        ),
        ("slack", "400", "invalid_payload", "Rejected"),
        ("discord", "404", "", "Refused"),
        ("discord", "429", r#"{"retry_after":1.5}"#, "Later(1.5s"),
        ("teams", "200", "1", "Delivered"),
        ("teams", "200", "returned HTTP error 429 with", "Later"),
        ("teams", "200", "returned HTTP error 413 with", "Rejected"),
        ("teams", "200", "Invalid webhook URL", "Lost"),
        ("gotify", "200", "<html>Sign in", "Lost"),
        ("ntfy", "413", "", "Rejected"),
        ("pushover", "200", r#"{"status":1}"#, "Delivered"),
        ("pushover", "200", r#"{"status":0}"#, "Lost"),
        ("pushover", "400", r#"{"user":"invalid"}"#, "Refused"),
        ("telegram", "200", throttled, "Later(12s"),
        ("pagerduty", "400", "Invalid routing key", "Refused"),
    ] {
        let url = format!("http://{}/", responding(head, body));
        let answer = format!("{:?}", send(&sink(service(kind), &url)));
        assert!(
            answer.starts_with(expected),
            "{kind} {head} {body}: {answer}"
        );
    }
}

#[test]
fn each_sink_derives_its_request_from_its_keys() {
    let server = Server::accepting();
    for (keys, line, part) in [
        ("ntfy: 'URL/a/b'", "POST /a ", r#""topic":"b""#),
        (
            "ntfy: { url: URL/b, topic: b }",
            "POST / ",
            r#""topic":"b""#,
        ),
        (
            "ntfy: { url: URL, topic: b, token: t }",
            "POST / ",
            "bearer t",
        ),
        ("gotify: { url: URL, token: t }", "POST /message ", "key: t"),
        (
            "telegram: { url: URL, token: t, chat: c }",
            "/bott/send",
            "",
        ),
        ("discord: URL", "POST /?wait=true ", ""),
        ("alive: URL", "GET / ", ""),
        ("alive: { url: URL, method: POST }", "POST / ", ""),
    ] {
        let before = server.requests().len();
        send(&keys.replace("URL", &server.url));
        let request = &server.requests()[before];
        let (first, rest) = request.split_once("\r\n").unwrap();
        let (head, body) = rest.split_once("\r\n\r\n").unwrap();
        let has_part = (head.to_lowercase() + "\r\n\r\n" + body).contains(part);
        assert!(first.contains(line) && has_part, "{keys}: {first}");
    }
    assert_eq!(parse("pagerduty: k"), parse("pagerduty: { key: k }"));
    let every = |keys| parse(keys).unwrap().every.unwrap().as_secs();
    assert_eq!(every("alive: 'http://x/'"), 60);
    assert_eq!(every("alive: { url: 'http://x/', every: 5s }"), 5);
}

#[test]
fn one_alertmanager_is_enough_and_gets_valid_label_names() {
    let hangs = TcpListener::bind("127.0.0.1:0").unwrap();
    let works = Server::accepting();
    let deliver = |a, b| {
        let keys = format!("alertmanager: ['http://{a}', 'http://{b}']");
        deliver(&keys, &jobs(1, "job", ""))
    };
    assert_eq!(
        deliver(hangs.local_addr().unwrap(), works.address),
        Answer::Delivered
    );
    assert!(works.last().contains(r#""k8s_io_app":"pay""#));
    let answer = deliver(responding("500", ""), responding("400", ""));
    assert!(matches!(answer, Answer::Lost(_)), "{answer:?}");
}

#[test]
fn echoed_secrets_reach_no_error_and_no_debug_output() {
    let check = |keys: String| {
        let (answer, config) = (send(&keys), parse(&keys));
        assert_ne!(answer, Answer::Delivered);
        let shown = format!("{answer:?} {config:?}").to_lowercase();
        assert!(!shown.contains(&SECRET[..6]), "{shown}");
    };
    let echo = format!(
        "/{SECRET} %2F{SECRET} {} {}…",
        SECRET.to_uppercase(),
        &SECRET[..7]
    );
    for head in [
        "404",
        &format!("301 x\r\nlocation: https://a.example/{SECRET}"),
    ] {
        let address = responding(head, &echo);
        let header = format!(", headers: {{ a: 'Bearer {SECRET}' }}");
        let body = format!(", body: {{ key: {SECRET} }}");
        let more = [("alive", &*header), ("webhook", &*body)];
        for service in SERVICES[5..].iter().chain(&more) {
            check(sink(*service, &format!("http://{address}/")));
        }
        for service in &SERVICES[..5] {
            check(sink(*service, &format!("http://{address}/x/{SECRET}")));
            check(sink(*service, &format!("http://{address}/?a={SECRET}")));
            check(sink(*service, &format!("http://u:{SECRET}@{address}/")));
        }
    }
    check(format!("exec: 'echo {SECRET} >&2; false'"));
}

#[test]
fn sinks_that_see_a_key_get_one_key_per_message() {
    for service in SERVICES {
        let config = parse(&sink(service, "http://127.0.0.1/")).unwrap();
        let expected = ["webhook", "pagerduty"].contains(&service.0);
        assert_eq!(config.sink.is_keyed, expected, "{service:?}");
    }
}

#[test]
fn a_recovery_is_retried_for_the_alertmanager_that_missed_it() {
    let works = Server::accepting();
    let deliver = |other, message: &Message| {
        let keys = format!(
            "alertmanager: ['http://{other}', 'http://{}']",
            works.address
        );
        deliver(&keys, message)
    };
    let mut recovery = recovery_of(&test_message("s", Wall(0)));
    let Answer::Partial(reached, _) = deliver(responding("503", ""), &recovery) else {
        panic!("one instance missed the recovery")
    };
    recovery.reached = reached;
    let repaired = Server::accepting();
    assert_eq!(deliver(repaired.address, &recovery), Answer::Delivered);
    assert_eq!([works, repaired].map(|it| it.requests().len()), [1, 1]);
}

#[test]
fn pushover_gets_five_seconds_after_a_server_error() {
    let url = format!("http://{}/", responding("500", ""));
    let started = std::time::Instant::now();
    assert!(matches!(
        send(&sink(service("pushover"), &url)),
        Answer::Lost(_)
    ));
    assert!(started.elapsed() >= Duration::from_secs(5));
}

#[test]
fn telegram_posts_to_the_topic() {
    for (topic, id) in [
        (", topic: 42", Some(&json!(42))),
        (", topic: 1", None),
        ("", None),
    ] {
        let body = sent(
            ("telegram", &format!(", token: t, chat: c{topic}")),
            &outage(),
        );
        assert_eq!(body.get("message_thread_id"), id);
    }
    assert!(parse("telegram: { token: t, chat: c, topic: ops }").is_err());
}
