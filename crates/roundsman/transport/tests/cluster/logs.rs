//! Logs name each drop reason once, and never contain keys or payloads.

use std::io::{self, Write};
use std::net::UdpSocket;
use std::sync::{Mutex, OnceLock};

use base::Way;
use roundsman_transport::Reason;
use testkit::wait_until;

use crate::fixtures::{Client, Peer, key, ring};

static LINES: Mutex<Vec<u8>> = Mutex::new(Vec::new());

struct Capture;

impl Write for Capture {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        LINES.lock().expect("not poisoned").extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Captures all further log lines at every level.
pub(crate) fn capture() {
    static ONCE: OnceLock<()> = OnceLock::new();
    ONCE.get_or_init(|| {
        tracing_subscriber::fmt()
            .with_max_level(tracing_subscriber::filter::LevelFilter::TRACE)
            .with_ansi(false)
            .with_writer(|| Capture)
            .init();
    });
}

fn lines() -> String {
    String::from_utf8(LINES.lock().expect("not poisoned").clone()).expect("text")
}

fn hex(key: &str) -> String {
    use base64::Engine;
    let bytes = base64::engine::general_purpose::STANDARD.decode(key);
    testkit::fixtures::hex(&bytes.expect("a key"))
}

#[test]
fn a_drop_is_logged_once_with_its_sender_and_without_keys_or_content() {
    let (ours, theirs) = (key(), key());
    let content = "content-of-a-message";
    let node = Peer::open("", ring(&[&ours]));
    let wrong_label = Peer::open("other", ring(&[&ours]));
    let wrong_key = Peer::open("", ring(&[&theirs]));
    let friend = Peer::open("", ring(&[&ours, &theirs]));
    for _ in 0..20 {
        for peer in [&wrong_label, &wrong_key, &friend] {
            peer.send(node.address(), Way::Datagram, content);
            peer.send(node.address(), Way::Stream, content);
        }
    }
    let raw = UdpSocket::bind("127.0.0.1:0").expect("a port");
    raw.send_to(content.as_bytes(), node.address())
        .expect("sent");
    Client::connect(node.address()).send_last(content.as_bytes());
    wait_until("all drops are logged", || {
        node.inbox().len() >= 40
            && node.dropped(Way::Datagram, Reason::Label) == 20
            && node.dropped(Way::Stream, Reason::Label) > 0
            && node.dropped(Way::Datagram, Reason::Version) == 1
            && node.dropped(Way::Stream, Reason::Oversized) == 1
    });
    node.transport.rekey(ring(&[&theirs])).expect("it has one");
    let log = lines();
    let of_label = |line: &&str| {
        line.contains("reason=\"label\"")
            && line.contains(&format!("peer={}", wrong_label.address()))
    };
    assert_eq!(log.lines().filter(of_label).count(), 1, "{log}");
    assert!(log.contains("cluster.label"), "{log}");
    for secret in [&*ours, &*theirs, &hex(&ours), &hex(&theirs), content] {
        assert!(!log.contains(secret), "{secret} in\n{log}");
    }
    let shown = format!("{:?} {:?}", node.transport, ring(&[&ours]));
    assert!(!shown.contains(&ours), "{shown}");
}
