//! The messages of a status page, from real nodes to a real SMTP server.

use std::fs::{self, File};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;

use serde_json::json;
use tempfile::TempDir;
use testkit::http::Server;
use testkit::webhook::Webhook;
use testkit::{Process, Wait, free_address};

use crate::cluster::Cluster;
use crate::support::assert_has;
use crate::support::node::Node;

/// aiosmtpd, which prints each mail.
struct MailServer {
    _process: Process,
    folder: TempDir,
}

impl MailServer {
    fn start(address: SocketAddr) -> Option<Self> {
        let program = testkit::program("ROUNDSMAN_TEST_AIOSMTPD", "aiosmtpd")?;
        let folder = TempDir::new().expect("a folder");
        let mut command = Command::new(program);
        command.args(["--nosetuid", "--listen", &address.to_string()]);
        command.env("PYTHONUNBUFFERED", "1");
        command.stdout(File::create(folder.path().join("mails")).expect("a file"));
        let _process = Process(command.spawn().expect("aiosmtpd starts"));
        let listens = || TcpStream::connect(address).is_ok();
        Wait::secs(30).until("aiosmtpd listens", listens, || address.to_string());
        Some(Self { _process, folder })
    }

    /// All mails, once one contains `text`.
    fn wait_for(&self, text: &str) -> Vec<String> {
        let read = || fs::read_to_string(self.folder.path().join("mails")).expect("a file");
        let mails = || {
            let all = read().replace("=\n", "").replace("=3D", "=");
            let mut mails = Vec::from_iter(all.split("END MESSAGE").map(str::to_owned));
            mails.pop();
            mails
        };
        Wait::secs(120).until(text, || mails().iter().any(|it| it.contains(text)), read);
        mails()
    }
}

fn config(server: SocketAddr, page: &str) -> String {
    format!(
        "targets: [{{ name: secret-1, push: 1h }}, {{ name: secret-2, push: 1h }}]
alerts:
  - name: customers
    alerts: false
    mail: {{ server: '{server}', tls: none, from: status@acme.test, to: [ann@a.test, bob@b.test] }}
status_page:
  title: Acme
  url: https://acme.test
  targets: [{{ target: secret-1, name: Shop }}]
  strings: {{ resolved: Behoben }}
  {page}
"
    )
}

fn notice(node: &Node, arguments: &[&str]) -> String {
    let arguments = [&["notice"], arguments].concat();
    node.cli(&arguments).success().trim().to_owned()
}

#[test]
fn each_update_is_mailed_once_although_the_sender_is_killed() {
    let address = free_address();
    let Some(server) = MailServer::start(address) else {
        return;
    };
    let mut cluster = Cluster::start(3, &config(address, "notify: [customers]"));
    cluster.wait_until("all nodes are members", Cluster::alive);
    let [first, second, third] = &mut cluster.nodes[..] else {
        unreachable!("three nodes were started");
    };
    let post = [
        "post",
        "Checkout fails",
        "--service",
        "Shop",
        "--text",
        "We are **looking**",
    ];
    let id = notice(third, &post);
    server.wait_for("looking");
    for node in [&second, &third] {
        node.wait_shows("/notifications", "Last delivery");
    }
    first.kill();
    notice(third, &["update", &id, "--text", "Found it"]);
    notice(
        third,
        &["update", &id, "--text", "Fixed it", "--state", "resolved"],
    );
    let mut mails = Vec::new();
    third.wait("both recipients have the last update", || {
        mails = server.wait_for("Fixed it");
        mails.iter().filter(|it| it.contains("Fixed it")).count() == 2
    });
    // Mailman holds a mail that does not name its list, and subscribers must not learn of each other.
    let (ann, bob): (Vec<_>, Vec<_>) = mails.iter().partition(|it| it.contains("To: ann@a.test"));
    assert_eq!(bob.len(), 3, "{mails:#?}");
    assert!(
        bob.iter()
            .all(|it| it.contains("To: bob@b.test") && !it.contains("ann@"))
    );
    assert!(ann.iter().all(|it| !it.contains("bob@")));
    let [one, two, three] = &ann[..] else {
        panic!("{mails:#?}")
    };
    let link = format!("https://acme.test/status?incident={id}");
    assert_has(
        one,
        &[
            "Subject: [Acme] Investigating: Checkout fails",
            "Affects Shop",
            &link,
        ],
    );
    assert_has(two, &["Found it", "Message-ID: <"]);
    assert_has(three, &["Behoben: Checkout fails"]);
    for private in [
        "secret",
        "admin",
        // Sympa discards a mail with this header.
        "Auto-Submitted",
        "**",
        &third.address.to_string(),
    ] {
        assert!(!mails.concat().contains(private), "{private}: {mails:#?}");
    }
}

#[test]
fn a_failing_sink_is_shown_and_then_gets_the_news_but_no_backlog() {
    let address = free_address();
    let node = Node::start(&config(address, ""));
    notice(&node, &["post", "Earlier", "--text", "Backlog"]);
    node.reload(&config(address, "notify: [customers]"));
    node.wait_shows("/notifications", "notified by the status page");
    notice(&node, &["post", "Later", "--text", "News"]);
    let start = net::text::rfc3339(base::Wall(
        std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64 + 3_600_000,
    ));
    for (name, target, duration, announce) in [
        ("quiet", "secret-1", "1h", false),
        ("private", "secret-2", "2h", true),
        ("disks", "secret-1", "3h", true),
    ] {
        let window = json!({
            "start": start, "for": duration, "match": { "target": target }, "announce": announce,
            "text": format!("About {name}"),
        });
        let path = format!("/v1/maintenance/{name}");
        assert_eq!(node.send("PUT", &path, &window.to_string()).status, 201);
    }
    node.wait_shows("/notifications", "Failing since");
    let Some(server) = MailServer::start(address) else {
        return;
    };
    let mut mails = server.wait_for("About disks");
    mails.retain(|it| it.contains("To: ann@a.test"));
    let [news, maintenance] = &mails[..] else {
        panic!("{mails:#?}")
    };
    assert_has(news, &["News"]);
    assert_has(maintenance, &["Scheduled maintenance", "Affects Shop"]);
    node.wait("the failure is over", || {
        !node.shows("/notifications", "Failing since")
    });
}

#[test]
fn a_webhook_without_alerts_gets_only_notices_and_a_plain_test() {
    let server = Server::accepting();
    let node = Node::start(&format!(
        "targets: [{{ name: secret, tcp: '{}', interval: 300ms, timeout: 300ms, fall: 1 }}]
alerts: [{{ name: chat, alerts: false, webhook: 'http://{}/' }}]
status_page: {{ title: Acme, targets: [{{ target: secret, name: Shop }}], notify: chat }}
",
        free_address(),
        server.address
    ));
    node.wait("the target is down", || node.state("secret") == "down");
    node.cli(&["alert", "test", "chat"]).success();
    notice(&node, &["post", "Slow", "--text", "We are looking"]);
    let bodies = || Vec::from_iter(server.requests().into_iter().map(|it| it.body));
    node.wait("the notice arrives", || bodies().concat().contains("Slow"));
    let bodies = bodies();
    let [test, news] = &bodies[..] else {
        panic!("{bodies:#?}")
    };
    assert_has(test, &["This is only a test."]);
    let text = r#""text":"[Acme] Investigating: Slow\n\nWe are looking"#;
    assert_has(news, &[r#""event":"notice""#, text]);
    for private in ["secret", "http", "DOWN", r#""test""#] {
        assert!(!bodies.concat().contains(private), "{private}: {bodies:#?}");
    }
    assert!(node.shows("/", "Nobody is notified of outages."));
    assert_has(&node.text("/notifications"), &["outages yet", "No alerts"]);
}

#[test]
fn the_message_and_the_feed_give_the_times_of_a_notice_as_its_page_does() {
    let (webhook, address) = Webhook::start();
    let node = Node::start(&format!(
        "targets: [{{ name: shop, push: 1h }}]
alerts: [{{ name: customers, alerts: false, webhook: 'http://{address}/' }}]
status_page:
  targets: [shop]
  notify: [customers]
  timezone: Europe/Berlin
  strings: {{ started: Beginn, ended: Ende, duration: Dauer }}"
    ));
    let draft = json!({
        "title": "Orders failed", "text": "Sorry", "state": "resolved",
        "started_at": "2025-01-30T23:30:00Z", "ended_at": "2025-01-31T00:05:00Z",
    });
    let posted = node.send("POST", "/v1/notices", &draft.to_string()).json();
    node.wait("it is sent", || !webhook.messages().is_empty());

    let times = [
        "Beginn: 2025-01-31 00:30 CET",
        "Ende: 2025-01-31 01:05 CET",
        "Dauer: 35 min",
    ];
    assert_has(&webhook.messages()[0]["text"].to_string(), &times);
    assert_has(&node.text("/status/feed.atom"), &times);
    assert_has(&node.text("/status"), &["00:30 CET", "01:05 CET", "35 min"]);

    let id = posted["id"].as_str().expect("an ID");
    let path = format!("/v1/notices/{id}/corrections");
    let correction = json!({ "update": "0", "ended_at": "2025-01-31T00:15:00Z" });
    let reply = node.send("POST", &path, &correction.to_string());
    assert!(reply.status < 300, "{}", reply.text);
    node.wait_shows("/status/feed.atom", "Ende: 2025-01-31 01:15 CET");
}

#[test]
fn a_notice_in_flight_is_sent_once_although_the_node_is_restarted() {
    let (arrived, arrivals) = std::sync::mpsc::channel();
    let server = Server::start(move |request| {
        arrived.send(request.body.clone()).expect("the test runs");
        // The sink is slow, so that the signal arrives before its response.
        std::thread::sleep(std::time::Duration::from_millis(500));
        testkit::http::empty(200)
    });
    let mut node = Node::start(&format!(
        "targets: [{{ name: shop, push: 1h }}]
alerts: [{{ name: customers, alerts: false, webhook: '{}' }}]
status_page: {{ targets: [shop], notify: [customers] }}",
        server.url
    ));
    let next_message = || {
        let timeout = std::time::Duration::from_mins(1);
        arrivals.recv_timeout(timeout).expect("a message")
    };

    notice(&node, &["post", "Earlier", "--text", "Looking"]);
    assert_has(&next_message(), &["Earlier"]);
    node.stop();

    node.boot();
    notice(&node, &["post", "Later", "--text", "Looking"]);
    assert_has(&next_message(), &["Later"]);
}
