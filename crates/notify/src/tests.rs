//! Messages to a server of the test's own: what it is sent, and what its answers mean.

mod services;
mod templates;

use std::io::BufReader;
use std::io::{BufRead, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, LazyLock, Mutex};

use base::Wall;
use config_reader::decode::Decoder;
use config_reader::error::ConfigError;
use config_reader::yaml::Reader;
use health::State;
use health::alerting::{Act, Answer, End, Kind, Message, Subject};
use net::http_client::HttpClient;
use serde_json::{Value, json};

use crate::layout::text;
use crate::samples::{of_every_state, sample};
use crate::words::{cause, span, state, title};
use crate::*;

/// What was sent: the first line, the headers in lower case, and the body.
type Seen = Arc<Mutex<Vec<(String, String, String)>>>;

/// A server that answers every request with this, and remembers what it was sent.
fn server(answer: &str) -> (SocketAddr, Seen) {
    let answer = answer.to_owned();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (address, seen) = (listener.local_addr().unwrap(), Seen::default());
    let noted = Arc::clone(&seen);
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
            noted.lock().unwrap().push(seen);
            stream.get_mut().write_all(answer.as_bytes()).unwrap();
        }
    });
    (address, seen)
}

const FINE: &str = "HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n";

fn origin() -> Origin {
    Origin {
        node: "n1".into(),
        page: "https://status.example".into(),
        now: Wall(3_720_000),
    }
}

/// The sinks and windows of a config file.
fn parse(yaml: &str) -> Result<Alerting, Vec<ConfigError>> {
    let mut decoder = Decoder::new(&|_| None);
    let mut reader = Reader::open(yaml).ok().flatten().unwrap();
    let node = reader.node(&mut decoder.errors).ok().unwrap();
    let mut fields = decoder.fields("the file", node).unwrap();
    let mut alerting = Alerting::default();
    if let Some(node) = fields.take("alerts") {
        alerting.sinks = config::sinks(&mut decoder, node);
    }
    if let Some(node) = fields.take("maintenance") {
        alerting.windows = config::windows(&mut decoder, node);
    }
    match decoder.errors.count() {
        0 => Ok(alerting),
        _ => Err(decoder.errors.into_sorted("c")),
    }
}

fn ways(yaml: &str) -> Vec<Way> {
    parse(yaml).unwrap().sinks
}

fn deliver(way: &Way, message: &Message) -> Answer {
    deliver_to(&way.channel, message)
}

pub(crate) fn deliver_to(channel: &Channel, message: &Message) -> Answer {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    // Loading the system's certificates is slow.
    static POSTMAN: LazyLock<Arc<HttpClient>> = LazyLock::new(|| Arc::new(HttpClient::new()));
    runtime.block_on(channel.deliver(message, &origin(), &POSTMAN))
}

#[test]
fn an_alert_has_the_same_labels_from_every_node_and_ends_in_the_future() {
    let (address, seen) = server(FINE);
    let way = &ways(&format!(
        "alerts: [{{ name: am, alertmanager: 'http://{address}' }}]"
    ))[0];
    assert_eq!(way.sink.repeat, Some(Duration::from_mins(1)));
    deliver(way, &sample("am", Wall(60_000)));
    let (first, _, body) = seen.lock().unwrap().remove(0);
    assert_eq!(first, "POST /api/v2/alerts HTTP/1.1");
    let alert = &serde_json::from_str::<Value>(&body).unwrap()[0];
    let labels = json!({ "alertname": "TargetDown", "target": "roundsman test" });
    assert_eq!(alert["labels"], labels);
    assert_eq!(alert["startsAt"], "1970-01-01T00:01:00.000Z");
    assert_eq!(alert["endsAt"], "1970-01-01T01:06:00.000Z");
}

#[test]
fn who_hangs_closes_or_is_not_there_is_told_apart() {
    let way = |address: SocketAddr| {
        ways(&format!(
            "alerts: [{{ name: s, webhook: 'http://{address}/' }}]"
        ))
        .remove(0)
    };
    let gone = TcpListener::bind("127.0.0.1:0")
        .unwrap()
        .local_addr()
        .unwrap();
    assert!(matches!(
        deliver(&way(gone), &sample("s", Wall(60_000))),
        Answer::Refused(_)
    ));
    let (closes, _) = server("");
    assert!(matches!(
        deliver(&way(closes), &sample("s", Wall(60_000))),
        Answer::Lost(_)
    ));
    let (busy, _) = server("HTTP/1.1 429 Slow\r\nretry-after: 5\r\ncontent-length: 0\r\n\r\n");
    let answer = deliver(&way(busy), &sample("s", Wall(60_000)));
    assert!(matches!(answer, Answer::Later(wait, _) if wait == Duration::from_secs(5)));
}

#[test]
fn a_program_gets_the_message_and_its_end_is_the_answer() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("message.json");
    let script = format!("cat > {}; test \"$ROUNDSMAN_STATE\" = down", file.display());
    let yaml = format!("alerts: [{{ name: s, exec: [sh, -c, '{script}'] }}]");
    assert_eq!(
        deliver(&ways(&yaml)[0], &sample("s", Wall(60_000))),
        Answer::Heard
    );
    let message: Value = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
    assert_eq!(message["items"][0]["name"], "roundsman test");
    let fails = &ways("alerts: [{ name: s, exec: ['false'] }]")[0];
    assert!(matches!(
        deliver(fails, &sample("s", Wall(60_000))),
        Answer::Lost(_)
    ));
    let hangs = &ways("alerts: [{ name: s, timeout: 100ms, exec: [sleep, '60'] }]")[0];
    assert!(matches!(
        deliver(hangs, &sample("s", Wall(60_000))),
        Answer::Lost(_)
    ));
}

#[test]
fn pain_4_a_mistake_in_a_template_is_found_when_the_file_is_read() {
    let yaml =
        "alerts:\n  - name: s\n    webhook: { url: 'http://x/', body: { a: '{{ titel }}' } }\n";
    let faults = parse(yaml).unwrap_err();
    assert!(faults[0].message.contains("template"), "{faults:?}");
    for wrong in [
        "{ name: s }",
        "{ name: s, slack: 'http://x/', discord: 'http://x/' }",
        "{ name: s, slack: 'ftp://x/' }",
        "{ name: s, gotify: { url: 'http://x/' } }",
        "{ name: s, webhook: 'http://x/', states: [sideways] }",
        "{ webhook: 'http://x/' }",
        "{ name: s, alertmanager: [] }",
        "{ name: s, ntfy: { topic: 'a b' } }",
        "{ name: s, webhook: { url: 'http://x/', headers: { 'a b': c } } }",
    ] {
        let yaml = format!("alerts: [{wrong}]");
        assert!(parse(&yaml).is_err(), "{wrong}");
    }
}

#[test]
fn pain_10_each_recovery_says_after_how_long() {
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
    assert_eq!(span(Duration::from_secs(90_061)), "1d 1h");
    assert_eq!(span(Duration::from_secs(3_605)), "1h");
}

#[test]
fn pain_11_a_reminder_is_no_new_outage() {
    let mut message = sample("s", Wall(60_000));
    message.items[0].times = 3;
    let title = title(&message.items, Wall(60_000 + 7_200_000));
    assert_eq!(title, "roundsman test is still down, for 2h (reminder 3)");
}

#[test]
fn pain_9_what_many_have_in_common_is_named_and_not_all_of_them() {
    let mut message = sample("s", Wall(60_000));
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
    // Both sides of a cut have told of it.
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
fn who_flaps_and_is_down_is_told_of_as_down_with_the_reason() {
    let all = of_every_state("s");
    let flaps = |m: &&Message| m.items[0].kind == Kind::Flapping;
    let mut message = all.iter().find(flaps).cloned().unwrap();
    Arc::make_mut(&mut message.items[0].subject).troubles = Box::default();
    assert_eq!(state(&message.items[0]), "warning");
    message.items[0].subject = Arc::new(Subject::example("web", State::Down, "refused"));
    assert_eq!(state(&message.items[0]), "down");
    let text = text(&message.items, origin().now);
    assert!(text.contains("flapping, and down now: refused"), "{text}");
}

/// Passes connections on, as a proxy does that is asked for a tunnel, and notes what it was asked.
fn tunnels() -> (SocketAddr, Arc<Mutex<Vec<String>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (address, asked) = (listener.local_addr().unwrap(), Arc::default());
    let noted: Arc<Mutex<Vec<String>>> = Arc::clone(&asked);
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut near = stream.unwrap();
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                let mut byte = [0];
                near.read_exact(&mut byte).unwrap();
                head.extend(byte);
            }
            let head = String::from_utf8(head).unwrap();
            let place = head.split(' ').nth(1).unwrap().to_owned();
            noted.lock().unwrap().push(head);
            let mut far = TcpStream::connect(place).unwrap();
            near.write_all(b"HTTP/1.1 200 go\r\n\r\n").unwrap();
            let (mut back, mut home) = (far.try_clone().unwrap(), near.try_clone().unwrap());
            std::thread::spawn(move || std::io::copy(&mut near, &mut far));
            std::thread::spawn(move || std::io::copy(&mut back, &mut home));
        }
    });
    (address, asked)
}

/// A server that speaks TLS with a certificate of its own, and the file that holds it.
fn secured() -> (SocketAddr, tempfile::NamedTempFile) {
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), made.cert.pem()).unwrap();
    let key = rustls::pki_types::PrivateKeyDer::try_from(made.signing_key.serialize_der());
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![made.cert.der().clone()], key.unwrap());
    let config = Arc::new(config.unwrap());
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let connection = rustls::ServerConnection::new(Arc::clone(&config)).unwrap();
            let mut stream = rustls::StreamOwned::new(connection, stream.unwrap());
            // Who does not trust it hangs up.
            if stream.read(&mut [0; 4_096]).is_ok() {
                let _ = stream.write_all(FINE.as_bytes());
            }
        }
    });
    (address, file)
}

#[test]
fn a_sink_of_a_private_authority_is_reached_through_a_proxy() {
    let (address, file) = secured();
    let (proxy, asked) = tunnels();
    let sent = |more: &str| {
        let yaml = format!("alerts: [{{ name: s, webhook: 'https://{address}/x'{more} }}]");
        deliver(&ways(&yaml)[0], &sample("s", Wall(60_000)))
    };
    assert!(matches!(sent(""), Answer::Refused(why) if why.starts_with("TLS")));
    let tls = format!(", tls: {{ ca_file: '{}' }}", file.path().display());
    assert_eq!(sent(&tls), Answer::Heard);
    assert!(asked.lock().unwrap().is_empty());
    let both = format!("{tls}, proxy: 'http://ops:secret@{proxy}'");
    assert_eq!(sent(&both), Answer::Heard);
    let head = asked.lock().unwrap().remove(0).to_lowercase();
    assert!(head.starts_with(&format!("connect {address} ")), "{head}");
    assert!(
        head.contains("proxy-authorization: basic b3bzonnly3jlda=="),
        "{head}"
    );
}

#[test]
fn a_proxy_is_told_the_whole_url_of_a_plain_sink_and_its_refusal_is_told() {
    let (address, seen) = server(FINE);
    let yaml =
        |url: &str| format!("alerts: [{{ name: s, webhook: '{url}', proxy: 'http://{address}' }}]");
    let plain = ways(&yaml("http://hooks.example:81/x?y=1")).remove(0);
    assert_eq!(deliver(&plain, &sample("s", Wall(60_000))), Answer::Heard);
    let (first, headers, _) = seen.lock().unwrap().remove(0);
    assert_eq!(first, "POST http://hooks.example:81/x?y=1 HTTP/1.1");
    assert!(headers.contains("host: hooks.example:81"), "{headers}");

    let (address, _) = server("HTTP/1.1 403 Forbidden\r\ncontent-length: 0\r\n\r\n");
    let yaml = format!(
        "alerts: [{{ name: s, slack: 'https://hooks.example/x', proxy: 'http://{address}' }}]"
    );
    let answer = deliver(&ways(&yaml)[0], &sample("s", Wall(60_000)));
    let Answer::Refused(why) = answer else {
        panic!("{answer:?}");
    };
    assert!(why.contains("opens no way to hooks.example:443"), "{why}");
}
