//! Tests against local servers: the requests that sinks send and how responses are classified.

mod any_text;
mod apprise;
mod bodies;
mod bulletins;
mod escaping;
mod groups;
mod hours;
mod incidents;
mod messages;
mod services;
mod templates;
mod zones;

use std::io::Write;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, mpsc};

use base::{Duration, Wall};
use config_reader::decode::Decoder;
use config_reader::error::ConfigError;
use config_reader::yaml::Reader;
use jiff::tz::TimeZone;
use model::alerting::{Act, AlertReason, Answer, End, Kind, Message, Subject};
use model::{Reason, State};
use net::http_client::HttpClient;
use serde_json::{Value, json};
use testkit::fixtures::{
    Identity, TempFile, block_on, closed_port, header, params, read_request, respond_with,
    response, serve, serve_https, tunnel,
};
use testkit::http::Server;

use crate::message::cause::cause;
use crate::message::layout::text;
use crate::message::samples::{self, of_every_state, test_message};
use crate::message::wording::{format_duration, state, title};
use crate::sinks::endpoint;
use crate::template::Template;
use crate::*;

fn origin() -> Origin {
    Origin {
        node: "n1".into(),
        page: "https://status.example".into(),
        now: Wall(3_720_000),
    }
}

/// Parses one entry of `alerts`, given without its name.
fn parse(keys: &str) -> Result<SinkConfig, Vec<ConfigError>> {
    parse_list(&format!("[{{ name: s, {keys} }}]"))
}

fn parse_list(yaml: &str) -> Result<SinkConfig, Vec<ConfigError>> {
    let mut decoder = Decoder::new(&|_| None);
    let mut reader = Reader::open(yaml).ok().flatten().unwrap();
    let node = reader.node(&mut decoder.errors).ok().unwrap();
    let mut sinks = config::sinks(&mut decoder, node);
    match decoder.errors.count() {
        0 => Ok(sinks.remove(0)),
        _ => Err(decoder.errors.into_sorted("c")),
    }
}

/// Sends `message` to the sink that `keys` configure.
pub(crate) fn deliver(keys: &str, message: &Message) -> Answer {
    let client = Arc::new(HttpClient::new());
    block_on(parse(keys).unwrap().deliver(message, &origin(), &client))
}

pub(crate) fn send(keys: &str) -> Answer {
    deliver(keys, &test_message("s", Wall(60_000)))
}

fn outage() -> Message {
    let mut subject = Subject::example("web", State::Down, "refused");
    subject.typed_reason = AlertReason::Status(Reason::Refused);
    let item = samples::item(subject, Kind::Outage, None);
    samples::message("s", Act::Begins, vec![item])
}

/// A message about the outage of a target with this name.
pub(crate) fn named(name: &str) -> Message {
    let mut message = outage();
    Arc::make_mut(&mut message.items[0].subject).name = name.into();
    message
}

/// The body of the last request to `server`.
fn received(server: &Server) -> Value {
    serde_json::from_str(&server.last().body).unwrap()
}

#[test]
fn an_alert_has_the_same_labels_from_every_node_and_ends_in_the_future() {
    let server = Server::accepting();
    let keys = format!("alertmanager: 'http://{}'", server.address);
    let repeat = parse(&keys).unwrap().sink.repeat;
    assert_eq!(repeat, Some(Duration::from_mins(1)));
    send(&keys);
    assert!(
        server
            .last()
            .starts_with("POST /api/v2/alerts HTTP/1.1\r\n")
    );
    let alert = &received(&server)[0];
    let labels = json!({ "alertname": "TargetDown", "target": "roundsman test" });
    assert_eq!(alert["labels"], labels);
    assert_eq!(alert["startsAt"], "1970-01-01T00:01:00.000Z");
    assert_eq!(alert["endsAt"], "1970-01-01T01:06:00.000Z");
}

#[test]
fn refused_closed_and_throttled_requests_are_distinguished() {
    let send = |address: SocketAddr| send(&format!("webhook: 'http://{address}/'"));
    assert!(matches!(send(closed_port()), Answer::Refused(_)));
    assert!(matches!(send(respond_with("")), Answer::Lost(_)));
    let answer = send(respond_with(response(429, "retry-after: 5\r\n", "")));
    assert!(matches!(answer, Answer::Later(wait, _) if wait == Duration::from_secs(5)));
}

#[test]
fn a_program_receives_the_message_and_its_exit_status_is_the_result() {
    let file = TempFile::new("");
    let script = format!("cat > {file}; test \"$ROUNDSMAN_STATE\" = down");
    assert_eq!(
        send(&format!("exec: [sh, -c, '{script}']")),
        Answer::Delivered
    );
    let message: Value = serde_json::from_slice(&std::fs::read(file.path()).unwrap()).unwrap();
    assert_eq!(message["items"][0]["name"], "roundsman test");
    for keys in ["exec: ['false']", "timeout: 100ms, exec: [sleep, '60']"] {
        assert!(matches!(send(keys), Answer::Lost(_)), "{keys}");
    }
}

/// The parser of API items rejects these settings too.
#[test]
fn a_restricted_client_runs_no_program_and_reads_no_file() {
    let ca = TempFile::new(Identity::new(&params("hooks"), None).pem);
    let tls = format!("tls: {{ ca_file: '{ca}' }}");
    let server = closed_port();
    let client = Arc::new(HttpClient::new().restricted(Some(net::Guard::default())));
    let mail = format!("mail: {{ server: '{server}', from: a@example.org, to: b@example.org }}");
    for (keys, expected) in [
        ("exec: ['true']".to_owned(), "cannot run programs"),
        (
            format!("{tls}, slack: 'https://{server}/'"),
            "cannot read files",
        ),
        (format!("{tls}, {mail}"), "cannot read files"),
        (mail, "allow_targets: [127.0.0.1/32]"),
    ] {
        let channel = parse(&keys).unwrap().channel;
        let answer = block_on(channel.deliver(&outage(), &origin(), &client));
        let is_expected = matches!(&answer, Answer::Refused(why) if why.contains(expected));
        assert!(is_expected, "{keys}: {answer:?}");
    }
}

#[test]
fn a_restricted_client_hides_a_generated_host_name() {
    let label = "k3v9x2m7q1w8k3v9";
    let url = format!("http://{label}.example.org/").parse().unwrap();
    let request = endpoint::Endpoint::new(url, &None).json(&Value::Null);
    let why = format!("cannot resolve '{label}.example.org'");
    let client = HttpClient::new();
    assert_eq!(client.without_secret_hosts(why.clone(), &request), why);
    let client = client.restricted(Some(net::Guard::default()));
    assert_eq!(
        client.without_secret_hosts(why, &request),
        "cannot resolve '***.example.org'"
    );
}

#[test]
fn a_header_that_is_not_ascii_is_sent_as_it_is() {
    let server = Server::accepting();
    let keys = json!({ "url": server.url, "headers": { "Title": "Störung" } });

    assert_eq!(send(&format!("webhook: {keys}")), Answer::Delivered);
    assert_eq!(server.last().header("Title"), Some("Störung"));
}

#[test]
fn invalid_sinks_and_templates_are_config_errors() {
    assert!(parse_list("[{ webhook: 'http://x/' }]").is_err());
    for (keys, expected) in [
        ("webhook: { url: 'h://x' }", "starts with http://"),
        ("webhook: { url: 'http://x/', body: '{{ x }}' }", "template"),
        ("after: 0s", "exactly one of"),
        (
            "email: { server: x }",
            "unknown key 'email'; did you mean 'mail'?",
        ),
        ("slack: 'http://x/', discord: 'http://x/'", "exactly one of"),
        ("slack: 'ftp://x/'", "starts with http://"),
        ("gotify: { url: 'http://x/' }", "'token'"),
        ("webhook: 'http://x/', states: [sideways]", "sideways"),
        (
            "webhook: 'http://x/', states: [down, unknown], unchecked: false",
            "contradicts 'unknown'",
        ),
        (
            "webhook: 'http://x/', states: [warning], unchecked: true",
            "needs 'down' or 'unknown'",
        ),
        ("alertmanager: []", "empty list"),
        ("ntfy: { topic: 'a b' }", "'topic'"),
        ("ntfy: { topic: a, headers: { 'a b': c } }", "header name"),
        ("ntfy: { topic: a, headers: { a: \"b\\rc\" } }", "control"),
        ("ntfy: { topic: a, every: 1m }", "every"),
        ("telegram: 'http://x/'", "'chat'"),
        ("exec: 'true', tls: { verify: false }", "not support"),
        ("proxy: 'http://x/', mail: { server: x }", "not support"),
    ] {
        let errors = format!("{:?}", parse(keys).unwrap_err());
        assert!(errors.contains(expected), "{keys}: {errors}");
    }
}

#[test]
fn a_recovery_states_the_duration() {
    let ended = |end| {
        let all = of_every_state("s");
        let is_it = |m: &&Message| m.items[0].ended.is_some_and(|(_, how)| how == end);
        all.iter().find(is_it).cloned().unwrap().items
    };
    assert_eq!(
        title(&ended(End::Well), Wall(0)),
        "web is up again after 30s"
    );
    assert_eq!(
        title(&ended(End::Gone), Wall(0)),
        "web was deleted and is no longer monitored"
    );
    assert_eq!(format_duration(Duration::from_secs(90_061)), "1d 1h");
    assert_eq!(format_duration(Duration::from_secs(3_605)), "1h");
    assert_eq!(format_duration(Duration::from_secs(192)), "3m 12s");
    assert_eq!(format_duration(Duration::from_millis(999)), "0s");
}

#[test]
fn a_reminder_differs_from_a_new_outage() {
    let mut message = outage();
    message.items[0].times = 3;
    let title = title(&message.items, Wall(60_000 + 7_200_000));
    assert_eq!(title, "web is still down after 2h (reminder 3)");
}

#[test]
fn a_group_without_observed_addresses_names_its_host_and_counts_each_target_once() {
    let mut message = outage();
    let mut item = message.items.remove(0);
    let subject = Arc::make_mut(&mut item.subject);
    subject.address = "http://10.0.0.9:80/healthz".into();
    subject.group = Some("web".into());
    let named = |n: i32| {
        let mut item = item.clone();
        Arc::make_mut(&mut item.subject).name = format!("t{n}").into();
        item
    };
    message.items = (0..40).map(named).collect();
    assert_eq!(
        cause(&message.items).as_deref(),
        Some("All are on 10.0.0.9.")
    );
    // Both sides of a partition have reported this target.
    message.items.push(named(7));
    let title = title(&message.items, Wall(0));
    assert!(title.starts_with("40 targets are down: refused, all are on 10.0.0.9 (t0, t1, "));
    let text = text(&message.items, origin().now, &TimeZone::UTC);
    assert!(text.starts_with("refused, 40 affected: t0, t1, "), "{text}");
}

#[test]
fn a_flapping_target_that_is_down_is_reported_as_down_with_the_reason() {
    let all = of_every_state("s");
    let flaps = |m: &&Message| m.items[0].kind == Kind::Flapping;
    let mut message = all.iter().find(flaps).cloned().unwrap();
    Arc::make_mut(&mut message.items[0].subject).incidents = Box::default();
    assert_eq!(state(&message.items[0]), "warning");
    message.items[0].subject = Arc::new(Subject::example("web", State::Down, "refused"));
    assert_eq!(state(&message.items[0]), "down");
    let text = text(&message.items, origin().now, &TimeZone::UTC);
    assert!(
        text.contains("flapping and is currently down: refused"),
        "{text}"
    );
}

#[test]
fn a_sink_with_a_private_ca_is_reached_through_a_proxy() {
    let identity = Identity::new(&params("hooks"), None);
    let (address, file) = (serve_https(identity.config()), TempFile::new(&identity.pem));
    let (sender, requests) = mpsc::channel();
    let proxy = serve(move |mut client| {
        sender.send(read_request(&mut client)).unwrap();
        client.write_all(b"HTTP/1.1 200 go\r\n\r\n").unwrap();
        tunnel(client, TcpStream::connect(address).unwrap());
    });
    let sent = |more: &str| send(&format!("webhook: 'https://{address}/x'{more}"));
    assert!(matches!(sent(""), Answer::Refused(why) if why.starts_with("TLS")));
    let tls = format!(", tls: {{ ca_file: '{file}' }}");
    assert_eq!(sent(&tls), Answer::Delivered);
    assert!(requests.try_recv().is_err());
    let both = format!("{tls}, proxy: 'http://ops:secret@{proxy}'");
    assert_eq!(sent(&both), Answer::Delivered);
    let head = requests.recv().unwrap().to_lowercase();
    assert!(head.starts_with(&format!("connect {address} ")), "{head}");
    assert!(
        head.contains("proxy-authorization: basic b3bzonnly3jlda=="),
        "{head}"
    );
}

#[test]
fn a_proxy_receives_the_absolute_url_and_its_refusal_is_reported() {
    let proxy = Server::accepting();
    let address = proxy.address;
    let keys = format!("webhook: 'http://hooks.example:81/x?y=1', proxy: 'http://{address}'");
    assert_eq!(send(&keys), Answer::Delivered);
    assert!(
        proxy
            .last()
            .starts_with("POST http://hooks.example:81/x?y=1 HTTP/1.1\r\n")
    );
    assert_eq!(header(&proxy.last(), "Host"), "hooks.example:81");

    let address = respond_with(response(403, "", ""));
    let keys = format!("slack: 'https://hooks.example/x', proxy: 'http://{address}'");
    let answer = send(&keys);
    let Answer::Refused(why) = answer else {
        panic!("{answer:?}");
    };
    assert!(why.contains("hooks.example:443"), "{why}");
}
