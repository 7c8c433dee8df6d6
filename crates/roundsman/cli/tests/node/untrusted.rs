//! Tests unauthenticated traffic on the cluster port, an open port without a key, copied data
//! directories, outdated configs and secret leaks.

use std::io::Write;
use std::net::{SocketAddr, TcpStream, UdpSocket};
use std::path::Path;
use std::process::Command;

use serde_json::Value;
use testkit::fixtures::TempFile;
use testkit::free_address;

use crate::cluster::{Cluster, config, member, statuses};
use crate::support::assert_has;
use crate::support::client::TOKEN;
use crate::support::node::Node;
use crate::support::process::{key_file, roundsman, run};
use crate::support::targets::Targets;

fn members(node: &Node) -> Vec<(Value, Value)> {
    let short = |m: Value| (m["name"].clone(), m["state"].clone());
    node.members().into_iter().map(short).collect()
}

#[test]
fn a_cluster_port_that_all_can_reach_is_refused_without_a_key() {
    let node = Node::prepare(
        &[],
        &["--cluster-listen", "192.0.2.1:7718"],
        "targets: []\n",
    );
    let exit = run(&mut node.command());
    for part in [
        "192.0.2.1:7718",
        "no cluster key",
        "roundsman keygen",
        "cluster.key_file",
        "127.0.0.1:7718",
    ] {
        exit.assert_error(2, part);
    }
}

fn noise(seed: u64, len: usize) -> Vec<u8> {
    let mut word = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let mut next = || {
        word ^= word << 13;
        word ^= word >> 7;
        word ^= word << 17;
        word.to_le_bytes()[0]
    };
    (0..len).map(|_| next()).collect()
}

fn send_noise(at: SocketAddr) {
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a socket");
    for n in 0..600_u64 {
        let len = match n % 6 {
            0 => 0,
            1 => 5,
            2 => 1_401,
            3 => 9_000,
            _ => usize::try_from(20 + n).expect("small"),
        };
        let mut bytes = noise(n, len);
        if n % 2 == 0 && !bytes.is_empty() {
            // Of our wire version, at least.
            bytes[0] = 1;
        }
        socket.send_to(&bytes, at).expect("it goes");
        if n % 50 == 0 {
            std::thread::sleep(std::time::Duration::from_millis(5));
        }
    }
    for n in 0..60_u64 {
        let mut stream = TcpStream::connect(at).expect("it listens");
        // The node may close the connection early.
        let _ = stream.write_all(&noise(n, usize::try_from(n * 40).expect("small")));
    }
}

#[test]
fn unauthenticated_traffic_is_counted_logged_once_and_ignored() {
    let targets = Targets::start();
    let key = key_file();
    let section = format!("cluster: {{ key_file: \"{key}\", label: a }}\n");
    let cluster = Cluster::start(3, &(section + &config(&targets, 6)));
    cluster.wait_until("all nodes agree", |it| it.alive() && it.agrees());
    let before = (members(&cluster.nodes[0]), statuses(&cluster.nodes[0]));
    send_noise(cluster.addresses[0]);
    let node = &cluster.nodes[0];
    let dropped = |kind: &str, reason: &str| {
        node.metric(&format!(
            "roundsman_{kind}_dropped_total{{reason=\"{reason}\"}}"
        ))
    };
    node.wait("all of it is counted", || {
        let all = |kind, reasons: &[&str]| reasons.iter().map(|r| dropped(kind, r)).sum::<f64>();
        let of_streams = [
            "truncated",
            "oversized",
            "slow",
            "crowded",
            "label",
            "key",
            "seal",
        ];
        all("datagrams", &["truncated", "oversized", "version", "label"]) > 500.0
            && all("streams", &of_streams) > 30.0
    });
    for reason in ["truncated", "oversized", "version", "label"] {
        assert!(dropped("datagrams", reason) > 10.0, "{reason}");
        let log = node.log();
        let lines = log.lines().filter(|line| {
            line.contains("a datagram was dropped") && line.contains(&format!("\"{reason}\""))
        });
        assert_eq!(lines.count(), 1, "{reason}: {log}");
    }
    cluster.wait_agreement();
    assert_eq!((members(node), statuses(node)), before);
    for node in &cluster.nodes {
        assert!(!node.log().contains("panicked"), "{}", node.log());
    }
}

/// The contents of all files below a directory.
fn contents(directory: &Path) -> Vec<u8> {
    let mut all = Vec::new();
    for entry in std::fs::read_dir(directory).expect("a directory") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            all.extend(contents(&path));
        } else {
            all.extend(std::fs::read(&path).expect("a file"));
        }
    }
    all
}

fn has(haystack: &[u8], needle: &str) -> bool {
    haystack
        .windows(needle.len())
        .any(|w| w == needle.as_bytes())
}

#[test]
fn secrets_are_in_no_log_response_or_store_file_of_any_node() {
    let targets = Targets::start();
    let key = roundsman(&["keygen"]).success();
    let (key_file, bearer) = (TempFile::new(&key), TempFile::new("planted-bearer-4711\n"));
    let url = targets.url(1);
    let (scheme, rest) = url.split_once("://").expect("a URL");
    let config = format!(
        "cluster: {{ key_file: \"{key_file}\" }}\n\
         defaults: {{ interval: 500ms, timeout: 400ms }}\n\
         targets:\n\
         \x20 - {{ name: url, http: \"{scheme}://user:${{URL_PASSWORD}}@{rest}\" }}\n\
         \x20 - name: header\n    http: {{ url: \"{url}\", headers: {{ X-Key: \"${{HEADER_VALUE}}\" }} }}\n\
         \x20 - name: bearer\n    http: {{ url: \"{url}\", auth: {{ bearer: {{ token_file: \"{bearer}\" }} }} }}\n\
         \x20 - {{ name: gone, http: \"{scheme}://user:${{URL_PASSWORD}}@127.0.0.1:9/\" }}\n"
    );

    let prefix = [
        "env",
        "URL_PASSWORD=planted-password-4712",
        "HEADER_VALUE=planted-header-4713",
    ];
    let flags = ["--log", "trace", "--log-format", "json"];
    let mut nodes = Cluster::start_under(&prefix, &flags, 3, &config).nodes;
    for node in &nodes {
        node.wait("all is decided", || {
            let up = |name: &str| node.state(name) == "up";
            up("url") && up("header") && up("bearer") && node.state("gone") == "down"
        });
    }
    // A write shows the token.
    nodes[0].create("made", r#"{"tcp":"127.0.0.1:9","paused":true}"#);
    let secrets = [
        "planted-password-4712",
        "planted-header-4713",
        "planted-bearer-4711",
        key.trim(),
        TOKEN,
    ];
    let paths = [
        "/v1/targets",
        "/v1/targets/url/explain",
        "/v1/targets/header/explain",
        "/v1/targets/bearer/explain",
        "/v1/targets/gone/history",
        "/v1/summary",
        "/v1/members",
        "/v1/events?follow=false",
        "/metrics",
        "/",
        "/targets/url",
        "/targets/header",
    ];
    for node in &nodes {
        for path in paths {
            let text = node.text(path);
            for secret in secrets {
                assert!(!text.contains(secret), "{secret} in {path}");
            }
        }
    }
    nodes.iter_mut().for_each(Node::kill);
    for node in &nodes {
        let (log, disk) = (node.log(), contents(&node.data()));
        assert!(has(&disk, "gone"), "the store file is read unencoded");
        for secret in secrets {
            assert!(!log.contains(secret), "{secret} in {log}");
            assert!(!has(&disk, secret), "{secret} in a store file");
        }
    }
}

#[test]
fn a_copied_data_directory_does_not_duplicate_a_nodes_identity() {
    let targets = Targets::start();
    let mut cluster = Cluster::start(2, &config(&targets, 6));
    cluster.wait_until("both are there", |it| it.alive() && it.agrees());
    cluster.nodes[1].kill();
    let copy = |name: &str| {
        let (join, config) = (&cluster.addresses[..1], config(&targets, 6));
        let node = member(&[], &[], name, free_address(), join, &config);
        let (from, to) = (cluster.nodes[1].data(), node.data());
        run(Command::new("cp").arg("-r").args([from, to])).success();
        node
    };
    let (mut other, mut twin) = (copy("n9"), copy("n1"));
    cluster.nodes[1].boot();
    cluster.wait_until("both are there again", Cluster::alive);
    // Under another name it is another node.
    other.boot();
    other.wait_log("written by another node");
    let name_and_state = |name: &str| (Value::from(name), Value::from("alive"));
    let three = ["n0", "n1", "n9"].map(name_and_state);
    let all = [&cluster.nodes[0], &cluster.nodes[1], &other];
    let are_members = || all.iter().all(|node| members(node) == three);
    other.wait("all three are members", are_members);
    // With the same name, it exits and reports the first node's address.
    twin.spawn();
    twin.expect_exit(1);
    let first = cluster.addresses[1].to_string();
    assert_has(&twin.log(), &["'n1' is taken", &first]);
    other.wait("all three are still members", are_members);
}

#[test]
fn an_outdated_config_file_takes_effect_only_with_a_forced_reload() {
    let targets = Targets::start();
    let mut cluster = Cluster::start(2, &config(&targets, 3));
    cluster.wait_until("both agree", |it| it.alive() && it.agrees());
    let count = |node: &Node| node.targets().len();
    cluster.nodes[0].write_config(&config(&targets, 5));
    cluster.nodes[0].signal("HUP");
    cluster.wait_all("the new file is in effect", |n| count(n) == 5);
    // The other still has the old file.
    cluster.nodes[1].kill_and_restart();
    cluster.nodes[1].wait_log("config_not_in_effect");
    assert!(cluster.nodes.iter().all(|n| count(n) == 5));
    // As after a log rotation, the file has not changed since this node last read it.
    assert_eq!(cluster.nodes[1].post("/-/reload"), Some(202));
    assert!(cluster.nodes.iter().all(|n| count(n) == 5));
    assert_eq!(cluster.nodes[1].post("/-/reload?force=true"), Some(202));
    cluster.wait_all("the old file is in effect", |n| count(n) == 3);
}
