//! Tests against local servers: the requests that sinks send and how responses are classified.

mod services;
mod templates;
mod zones;

use std::io::BufReader;
use std::io::{BufRead, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use base::Wall;
use config_reader::decode::Decoder;
use config_reader::error::ConfigError;
use config_reader::yaml::Reader;
use model::State;
use model::alerting::{Act, Answer, End, Kind, Message, Subject};
use net::http_client::HttpClient;
use serde_json::{Value, json};

use crate::layout::text;
use crate::samples::{of_every_state, test_message};
use crate::template::Template;
use crate::wording::{cause, format_duration, state, title};
use crate::*;

/// The received requests: request line, headers in lower case, and body.
type Seen = Arc<Mutex<Vec<(String, String, String)>>>;

/// Starts a server that records each request and returns `response`.
fn server(response: &str) -> (SocketAddr, Seen) {
    let response = response.to_owned();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (address, seen) = (listener.local_addr().unwrap(), Seen::default());
    let recorded = Arc::clone(&seen);
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = BufReader::new(stream.unwrap());
            let (mut first, mut headers, mut length) = (String::new(), String::new(), 0);
            stream.read_line(&mut first).unwrap();
            loop {
                let mut line = String::new();
                stream.read_line(&mut line).unwrap();
                let line = line.trim().to_lowercase();
                if let Some(n) = line.strip_prefix("content-length: ") {
                    length = n.parse().unwrap();
                }
                if line.is_empty() {
                    break;
                }
                headers.push_str(&format!("{line}\n"));
            }
            let mut body = vec![0; length];
            stream.read_exact(&mut body).unwrap();
            let seen = (
                first.trim().to_owned(),
                headers,
                String::from_utf8(body).unwrap(),
            );
            recorded.lock().unwrap().push(seen);
            stream.get_mut().write_all(response.as_bytes()).unwrap();
        }
    });
    (address, seen)
}

const OK: &str = "HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n";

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
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().build().unwrap();
    let channel = parse(keys).unwrap().channel;
    runtime.block_on(channel.deliver(message, &origin(), &client))
}

pub(crate) fn send(keys: &str) -> Answer {
    deliver(keys, &test_message("s", Wall(60_000)))
}

#[test]
fn an_alert_has_the_same_labels_from_every_node_and_ends_in_the_future() {
    let (address, seen) = server(OK);
    let keys = format!("alertmanager: 'http://{address}'");
    let repeat = parse(&keys).unwrap().sink.repeat;
    assert_eq!(repeat, Some(Duration::from_mins(1)));
    send(&keys);
    let (first, _, body) = seen.lock().unwrap().remove(0);
    assert_eq!(first, "POST /api/v2/alerts HTTP/1.1");
    let alert = &serde_json::from_str::<Value>(&body).unwrap()[0];
    let labels = json!({ "alertname": "TargetDown", "target": "roundsman test" });
    assert_eq!(alert["labels"], labels);
    assert_eq!(alert["startsAt"], "1970-01-01T00:01:00.000Z");
    assert_eq!(alert["endsAt"], "1970-01-01T01:06:00.000Z");
}

#[test]
fn refused_closed_and_throttled_requests_are_distinguished() {
    let send = |address: SocketAddr| send(&format!("webhook: 'http://{address}/'"));
    let closed = TcpListener::bind("127.0.0.1:0").unwrap().local_addr();
    assert!(matches!(send(closed.unwrap()), Answer::Refused(_)));
    assert!(matches!(send(server("").0), Answer::Lost(_)));
    let answer = send(server("HTTP/1.1 429 Slow\r\nretry-after: 5\r\ncontent-length: 0\r\n\r\n").0);
    assert!(matches!(answer, Answer::Later(wait, _) if wait == Duration::from_secs(5)));
}

#[test]
fn a_program_receives_the_message_and_its_exit_status_is_the_result() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("message.json");
    let script = format!("cat > {}; test \"$ROUNDSMAN_STATE\" = down", file.display());
    assert_eq!(
        send(&format!("exec: [sh, -c, '{script}']")),
        Answer::Delivered
    );
    let message: Value = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
    assert_eq!(message["items"][0]["name"], "roundsman test");
    for keys in ["exec: ['false']", "timeout: 100ms, exec: [sleep, '60']"] {
        assert!(matches!(send(keys), Answer::Lost(_)), "{keys}");
    }
}

#[test]
fn invalid_sinks_and_templates_are_config_errors() {
    assert!(parse_list("[{ webhook: 'http://x/' }]").is_err());
    for (keys, expected) in [
        ("webhook: { url: 'h://x' }", "starts with http://"),
        ("webhook: { url: 'http://x/', body: '{{ x }}' }", "template"),
        ("after: 0s", "exactly one of"),
        ("slack: 'http://x/', discord: 'http://x/'", "exactly one of"),
        ("slack: 'ftp://x/'", "starts with http://"),
        ("gotify: { url: 'http://x/' }", "'token'"),
        ("webhook: 'http://x/', states: [sideways]", "sideways"),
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
}

#[test]
fn a_reminder_differs_from_a_new_outage() {
    let mut message = test_message("s", Wall(60_000));
    message.items[0].times = 3;
    let title = title(&message.items, Wall(60_000 + 7_200_000));
    assert_eq!(title, "roundsman test is still down after 2h (reminder 3)");
}

#[test]
fn a_large_group_names_the_common_cause_and_lists_only_some_targets() {
    let mut message = test_message("s", Wall(60_000));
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
    assert!(title(&message.items, Wall(0)).starts_with("40 targets are down: t0, t1, "));
    // Both sides of a partition have reported this target.
    message.items.push(named(7));
    assert!(title(&message.items, Wall(0)).starts_with("40 targets are down: t0, t1, "));
    let text = text(&message.items, origin().now);
    assert!(
        text.lines().count() == 42 && text.contains("and 20 more: t20, "),
        "{text}"
    );
    assert_eq!(message.act, Act::Begins);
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
    let text = text(&message.items, origin().now);
    assert!(
        text.contains("flapping and is currently down: refused"),
        "{text}"
    );
}

/// Starts a CONNECT proxy that records its requests.
fn connect_proxy() -> (SocketAddr, Arc<Mutex<Vec<String>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (address, requests) = (listener.local_addr().unwrap(), Arc::default());
    let recorded: Arc<Mutex<Vec<String>>> = Arc::clone(&requests);
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut client = stream.unwrap();
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                let mut byte = [0];
                client.read_exact(&mut byte).unwrap();
                head.extend(byte);
            }
            let head = String::from_utf8(head).unwrap();
            let authority = head.split(' ').nth(1).unwrap().to_owned();
            recorded.lock().unwrap().push(head);
            let mut upstream = TcpStream::connect(authority).unwrap();
            client.write_all(b"HTTP/1.1 200 go\r\n\r\n").unwrap();
            let (mut from_upstream, mut to_client) =
                (upstream.try_clone().unwrap(), client.try_clone().unwrap());
            std::thread::spawn(move || std::io::copy(&mut client, &mut upstream));
            std::thread::spawn(move || std::io::copy(&mut from_upstream, &mut to_client));
        }
    });
    (address, requests)
}

/// Starts a TLS server with a self-signed certificate, and returns the certificate's file.
fn tls_server() -> (SocketAddr, tempfile::NamedTempFile) {
    let certified = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), certified.cert.pem()).unwrap();
    let key = rustls::pki_types::PrivateKeyDer::try_from(certified.signing_key.serialize_der());
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certified.cert.der().clone()], key.unwrap());
    let config = Arc::new(config.unwrap());
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let connection = rustls::ServerConnection::new(Arc::clone(&config)).unwrap();
            let mut stream = rustls::StreamOwned::new(connection, stream.unwrap());
            // A client that does not trust the certificate disconnects.
            if stream.read(&mut [0; 4_096]).is_ok() {
                let _ = stream.write_all(OK.as_bytes());
            }
        }
    });
    (address, file)
}

#[test]
fn a_sink_with_a_private_ca_is_reached_through_a_proxy() {
    let (address, file) = tls_server();
    let (proxy, requests) = connect_proxy();
    let sent = |more: &str| send(&format!("webhook: 'https://{address}/x'{more}"));
    assert!(matches!(sent(""), Answer::Refused(why) if why.starts_with("TLS")));
    let tls = format!(", tls: {{ ca_file: '{}' }}", file.path().display());
    assert_eq!(sent(&tls), Answer::Delivered);
    assert!(requests.lock().unwrap().is_empty());
    let both = format!("{tls}, proxy: 'http://ops:secret@{proxy}'");
    assert_eq!(sent(&both), Answer::Delivered);
    let head = requests.lock().unwrap().remove(0).to_lowercase();
    assert!(head.starts_with(&format!("connect {address} ")), "{head}");
    assert!(
        head.contains("proxy-authorization: basic b3bzonnly3jlda=="),
        "{head}"
    );
}

#[test]
fn a_proxy_receives_the_absolute_url_and_its_refusal_is_reported() {
    let (address, seen) = server(OK);
    let keys = format!("webhook: 'http://hooks.example:81/x?y=1', proxy: 'http://{address}'");
    assert_eq!(send(&keys), Answer::Delivered);
    let (first, headers, _) = seen.lock().unwrap().remove(0);
    assert_eq!(first, "POST http://hooks.example:81/x?y=1 HTTP/1.1");
    assert!(headers.contains("host: hooks.example:81"), "{headers}");

    let (address, _) = server("HTTP/1.1 403 Forbidden\r\ncontent-length: 0\r\n\r\n");
    let keys = format!("slack: 'https://hooks.example/x', proxy: 'http://{address}'");
    let answer = send(&keys);
    let Answer::Refused(why) = answer else {
        panic!("{answer:?}");
    };
    assert!(why.contains("hooks.example:443"), "{why}");
}
