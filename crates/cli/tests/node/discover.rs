//! Targets discovered from files and URLs appear on all nodes and are kept while a list is
//! unreadable. If the polling node dies, another node takes over.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use crate::cluster::Fleet;
use crate::server::Targets;
use crate::support::Node;

/// The names of all targets, without the list's.
fn found(node: &Node) -> BTreeSet<String> {
    let list = node.get("/v1/targets?limit=1000");
    let items = list["items"].as_array().cloned().unwrap_or_default();
    let names = items.iter().filter_map(|item| item["name"].as_str());
    let found = names.filter_map(|name| name.split_once('/'));
    found.map(|(_, address)| address.to_owned()).collect()
}

fn addresses(targets: &Targets, which: std::ops::Range<u32>) -> BTreeSet<String> {
    let address = |i| format!("{}:{}", Targets::address(i), targets.port);
    which.map(address).collect()
}

fn groups(addresses: &BTreeSet<String>) -> String {
    serde_json::json!([{ "targets": addresses, "labels": { "env": "test" } }]).to_string()
}

/// Writes the file atomically.
fn replace(path: &Path, text: &str) {
    let next = path.with_extension("next");
    std::fs::write(&next, text).expect("a file");
    std::fs::rename(next, path).expect("it is replaced");
}

#[test]
fn what_a_file_lists_is_checked_on_all_nodes_and_the_death_of_any_changes_nothing() {
    let targets = Targets::start();
    let folder = tempfile::tempdir().expect("a folder");
    let list = folder.path().join("vms.json");
    let some = addresses(&targets, 0..6);
    replace(&list, &groups(&some));
    let config = format!(
        "defaults: {{ interval: 500ms, timeout: 400ms }}\ntargets: []\ndiscover:\n- name: vms\n  \
         file_sd: {{ files: [\"{}/*.json\"] }}\n  probe: {{ http: {{ path: /health }} }}\n",
        folder.path().display()
    );
    let mut fleet = Fleet::start(3, &config);
    let everywhere = |fleet: &Fleet, expected: &BTreeSet<String>| {
        fleet.nodes.iter().all(|node| found(node) == *expected)
    };
    fleet.wait_until("all have the targets", |fleet| everywhere(fleet, &some));
    // On loopback, which is denied to targets created through the API.
    fleet.wait_until("all are up", |fleet| fleet.nodes[0].count("up") == 6);
    let first = some.first().expect("six");
    let path = format!("vms%2F{first}");
    let target = fleet.nodes[1].get(&format!("/v1/targets/{path}"));
    assert_eq!(target["source"], "discover");
    assert_eq!(target["labels"]["env"], "test");
    let body = format!("{{\"http\":\"{}\"}}", targets.url(0));
    let put = fleet.nodes[0].put(&path, &body).expect("an answer");
    assert_eq!((put.0, fleet.nodes[0].delete(&path)), (409, Some(409)));
    let forged = "{\"tcp\":\"127.0.0.1:1\",\"labels\":{\"discovered_by\":\"vms\"}}";
    let put = fleet.nodes[0].put("forged", forged).expect("an answer");
    assert_eq!(put.0, 400, "{}", put.1);

    // Whichever node polls the list at first, another one eventually takes over.
    for round in 1..3 {
        let mut gone = fleet.nodes.remove(0);
        gone.kill();
        let others = addresses(&targets, round..6 + 2 * round);
        replace(&list, &groups(&others));
        fleet.wait_until("the others follow the list", |fleet| {
            everywhere(fleet, &others)
        });
    }
    std::fs::write(&list, "[{\"targets\": [").expect("half a file");
    fleet.nodes[0].wait("it says so", || {
        fleet.nodes[0].log().contains("can't be read; keeping")
    });
    assert_eq!(found(&fleet.nodes[0]), addresses(&targets, 2..10));
    let metric = |name: &str| fleet.nodes[0].metric(&format!("roundsman_discovery_{name}"));
    assert_eq!((metric("successful{"), metric("targets{")), (0.0, 8.0));
    replace(&list, "[]");
    fleet.wait_until("all are gone", |fleet| everywhere(fleet, &BTreeSet::new()));
}

/// The contents of the invalid file are unknown, so no target may be removed.
#[test]
fn a_restart_beside_a_broken_file_takes_no_target_away() {
    let targets = Targets::start();
    let folder = tempfile::tempdir().expect("a folder");
    let (good, bad) = (folder.path().join("a.json"), folder.path().join("b.json"));
    replace(&good, &groups(&addresses(&targets, 0..2)));
    replace(&bad, &groups(&addresses(&targets, 2..4)));
    let mut node = Node::start(&format!(
        "targets: []\ndiscover: [{{ name: vms, probe: tcp, interval: 1s, file_sd: {{ files: \
         [\"{}/*.json\"] }} }}]\n",
        folder.path().display()
    ));
    node.wait("all are found", || {
        found(&node) == addresses(&targets, 0..4)
    });
    node.kill();
    replace(&bad, "[{\"targets\": [");
    // Its addition shows that the list was read and written.
    replace(&good, &groups(&addresses(&targets, 3..6)));
    node.spawn();
    node.wait_ready();
    node.wait("what is new is found", || {
        found(&node).is_superset(&addresses(&targets, 4..6))
    });
    assert_eq!(found(&node), addresses(&targets, 0..6));
    replace(&bad, "[]");
    node.wait("what is gone goes", || {
        found(&node) == addresses(&targets, 3..6)
    });
}

/// A service's response: status, content type and body.
type Said = Arc<Mutex<(u16, &'static str, String)>>;

fn service(said: &Said) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("bound");
    let said = Arc::clone(said);
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.expect("a connection");
            let mut request = [0; 4_096];
            let read = stream.read(&mut request).unwrap_or(0);
            let request = String::from_utf8_lossy(&request[..read]).to_lowercase();
            let (status, kind, body) = said.lock().expect("no panic").clone();
            let status = if request.contains("authorization: bearer key") {
                status
            } else {
                401
            };
            let length = body.len();
            let head = format!(
                "HTTP/1.1 {status} x\r\ncontent-type: {kind}\r\ncontent-length: {length}\r\n\r\n"
            );
            let _ = stream.write_all((head + &body).as_bytes());
        }
    });
    address
}

#[test]
fn what_a_service_lists_stays_until_it_says_otherwise_and_goes_with_the_config() {
    let targets = Targets::start();
    let some = addresses(&targets, 0..3);
    let said: Said = Arc::new(Mutex::new((200, "application/json", groups(&some))));
    let at = service(&said);
    let config = format!(
        "targets: []\ndiscover:\n- name: api\n  probe: tcp\n  interval: 1s\n  http_sd: {{ url: \
         \"http://{at}/\", refresh: 1s, headers: {{ Authorization: Bearer key }} }}\n"
    );
    let node = Node::start(&config);
    node.wait("they are found", || found(&node) == some);
    let fewer = addresses(&targets, 1..3);
    for wrong in [
        (500, "application/json", groups(&fewer)),
        (200, "text/html", groups(&fewer)),
        (200, "application/json", String::new()),
        (
            200,
            "application/json",
            "[{\"targets\":[],\"more\":1}]".into(),
        ),
    ] {
        let before = node.log().matches("can't be read; keeping").count();
        *said.lock().expect("no panic") = wrong;
        node.wait("it says so", || {
            node.log().matches("can't be read; keeping").count() > before
        });
        assert_eq!(found(&node), some);
    }
    *said.lock().expect("no panic") = (200, "application/json; charset=utf-8", groups(&fewer));
    node.wait("one is gone", || found(&node) == fewer);

    // A config without a `discover` section removes nothing.
    node.write_config("targets: []\n");
    assert_eq!(node.post("/-/reload"), Some(202));
    std::thread::sleep(Duration::from_secs(1));
    assert_eq!(found(&node), fewer);
    node.write_config("targets: []\ndiscover: []\n");
    assert_eq!(node.post("/-/reload"), Some(202));
    node.wait("they went with their list", || found(&node).is_empty());
}

/// While a tenth of the targets change, the others miss no check.
#[test]
#[ignore = "minutes; part of the campaign"]
fn a_hundred_thousand_targets_behind_a_url_change_within_one_refresh() {
    const ALL: u32 = 100_000;
    const NEW: u32 = ALL / 10;
    const REFRESH: Duration = Duration::from_secs(10);
    let targets = Targets::start();
    let listed = |which| groups(&addresses(&targets, which));
    let said: Said = Arc::new(Mutex::new((200, "application/json", listed(0..ALL))));
    let at = service(&said);
    let node = Node::start(&format!(
        "targets: []\ndefaults: {{ interval: 60s, timeout: 10s }}\ndiscover:\n- name: d\n  probe: tcp\n  \
         http_sd: {{ url: \"http://{at}/\", refresh: {}s, headers: {{ Authorization: Bearer key }} }}\n",
        REFRESH.as_secs()
    ));
    let up_to_ten_minutes = |what: &str, is_so: &dyn Fn() -> bool| {
        let began = Instant::now();
        while !is_so() {
            assert!(began.elapsed() < Duration::from_mins(10), "{what}");
            std::thread::sleep(Duration::from_millis(100));
        }
        began.elapsed()
    };
    let found = up_to_ten_minutes("all are up", &|| node.count("up") == u64::from(ALL));
    let skipped = || node.metric("roundsman_checks_total{result=\"skipped\"}");
    let before = skipped();
    *said.lock().expect("no panic") = (200, "application/json", listed(NEW..ALL + NEW));
    let is_there = |i: u32| {
        let path = format!("/v1/targets/d%2F{}:{}", Targets::address(i), targets.port);
        node.try_get(&path).is_some_and(|(status, _)| status == 200)
    };
    let changed = up_to_ten_minutes("the list's changes are in", &|| {
        (0..NEW)
            .step_by(500)
            .all(|i| !is_there(i) && is_there(ALL + i))
    });
    // Every remaining target is due for a check within this time.
    std::thread::sleep(Duration::from_secs(60));
    let missed = skipped() - before;
    let figures = format!(
        "{ALL} targets up after {found:.1?}; {NEW} others after {changed:.1?} (refresh {REFRESH:?}); beats missed: {missed}"
    );
    writeln!(std::io::stderr(), "{figures}").expect("a line fits");
    assert!(missed < 1.0 && changed < REFRESH * 2, "{figures}");
}
