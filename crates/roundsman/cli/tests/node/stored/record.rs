//! Has a released program write every kind of data that it knows.

use std::fs;
use std::net::TcpListener;
use std::process::Command;
use std::thread;
use std::time::{Duration, SystemTime};

use serde_json::{Value, json};

use super::{CRASH, Known, PASSWORD, Release, Setup, UPTIME, WEB};
use crate::access::passwords::submit;
use crate::containers::before_and_after;
use crate::support::client::{TOKEN, request};
use crate::support::node::Node;
use crate::support::process::{released, run};

/// The node's own address.
const ALWAYS_UP: &str = "127.0.0.1:7717";

/// The paths whose responses are kept, from the first release that has them.
const READS: &[(Release, &str)] = &[
    (Release::Store, "/v1/targets"),
    (Release::Store, "/v1/targets/web/history"),
    (Release::History, UPTIME),
    (Release::History, "/api/v2/silences"),
    (Release::Pauses, "/v1/pauses"),
    (Release::Pauses, "/v1/targets/paused/uptime?over=24h"),
    (Release::Pauses, "/v1/notices"),
    (Release::Items, "/v1/incidents?target=web"),
    (Release::Items, "/v1/sinks/chat"),
    (Release::Items, "/v1/maintenance"),
    (Release::Items, "/v1/status-page"),
    (Release::Items, "/v1/status-pages"),
    (Release::Items, "/v1/tokens"),
    (Release::Ledger, "/v1/settings"),
    (Release::Ledger, "/v1/changes"),
    (Release::Ledger, "/v1/report?from=2027-01-01&target=web"),
    (Release::Exclusions, "/v1/report?from=2027-01-01&page=acme"),
    (Release::Passwords, "/v1/targets/job/explain"),
    (Release::Passwords, "/v1/targets/api/explain"),
];

fn time_in(seconds: u64) -> String {
    testkit::rfc3339::format(SystemTime::now() + Duration::from_secs(seconds))
}

#[track_caller]
fn write(node: &Node, method: &str, path: &str, body: &Value) -> Value {
    let headers = [
        ("Authorization", &*format!("Bearer {TOKEN}")),
        ("Content-Type", "application/json"),
    ];
    let response = request(method, &node.url(path), &headers, &body.to_string());
    assert!(response.status < 300, "{path}: {}", response.text);
    response.json()
}

fn write_items(node: &Node, release: Release, known: &mut Known) {
    let mut target = json!({ "tcp": ALWAYS_UP, "interval": "1h", "labels": { "made": "by hand" } });
    if release >= Release::Ledger {
        target["title"] = "Läden".into();
    }
    if release >= Release::Passwords {
        target["retry_interval"] = "5s".into();
    }
    write(node, "PUT", "/v1/targets/api", &target);

    if release >= Release::History {
        let silence = json!({
            "matchers": [{ "name": "target", "value": "api", "isRegex": false }],
            "startsAt": time_in(0),
            "endsAt": time_in(86_400),
            "createdBy": "anna",
            "comment": "new disk",
        });
        write(node, "POST", "/api/v2/silences", &silence);
        for suffix in ["?status=down&msg=disk%20full", "?msg=12%20files&ping=1500"] {
            assert_eq!(node.post(&format!("/v1/push/job{suffix}")), Some(200));
        }
    }
    if release >= Release::Pauses {
        let target = json!({ "tcp": ALWAYS_UP, "interval": "500ms" });
        write(node, "PUT", "/v1/targets/paused", &target);
        node.wait_state("paused", "up");
        thread::sleep(Duration::from_secs(3));
        write(
            node,
            "POST",
            "/v1/pauses",
            &json!({ "targets": ["paused"] }),
        );
        write(
            node,
            "POST",
            "/v1/notices",
            &json!({ "title": "Slow", "text": "Looking" }),
        );
    }
    if release >= Release::Items {
        let sink = json!({ "slack": "http://127.0.0.1:8003/", "match": { "team": "nobody" } });
        write(node, "PUT", "/v1/sinks/chat", &sink);
        let mut window = json!({ "cron": "0 3 29 2 *", "for": "1h", "zone": "Europe/Berlin" });
        if release >= Release::Ledger {
            window["announce"] = false.into();
        }
        write(node, "PUT", "/v1/maintenance/leap", &window);
        write(
            node,
            "PUT",
            "/v1/status-page",
            &json!({ "title": "Shop", "targets": ["web"] }),
        );
        let page = json!({ "title": "Acme", "targets": ["web"], "password": PASSWORD });
        write(node, "PUT", "/v1/status-pages/acme", &page);
        let token = write(
            node,
            "POST",
            "/v1/tokens",
            &json!({ "name": "deploy", "role": "admin" }),
        );
        known.token = token["token"].as_str().map(str::to_owned);
    }
    if release >= Release::Ledger {
        write(
            node,
            "PUT",
            "/v1/settings",
            &json!({ "url": "http://checks.example" }),
        );
    }
    if release >= Release::Exclusions {
        write(
            node,
            "PUT",
            "/v1/targets/db",
            &json!({ "docker": "db", "interval": "500ms" }),
        );
        node.wait_state("db", "up");
    }
}

/// Gives `web` two outages, and says what the release can about the second.
fn write_outages(node: &Node, release: Release, mut web: TcpListener) -> TcpListener {
    for _ in 0..2 {
        node.wait_state("web", "up");
        drop(web);
        node.wait_state("web", "down");
        thread::sleep(Duration::from_secs(2));
        web = TcpListener::bind(WEB).expect("a free port");
    }
    node.wait_state("web", "up");

    if release >= Release::Ledger {
        let id = &node.get("/v1/incidents?target=web")["items"][0]["id"];
        let incident = format!("/v1/incidents/{}", id.as_str().expect("an ID"));
        write(
            node,
            "PUT",
            &format!("{incident}/note"),
            &json!({ "text": "A bad cable" }),
        );
        if release >= Release::Exclusions {
            write(
                node,
                "PUT",
                &format!("{incident}/exclusion"),
                &json!({ "reason": "A test" }),
            );
        }
    }
    web
}

fn between<'a>(text: &'a str, start: &str, end: &str) -> &'a str {
    let (_, rest) = text
        .split_once(start)
        .unwrap_or_else(|| panic!("no {start} in {text}"));
    rest.split_once(end).expect("an end").0
}

fn write_credentials(node: &Node, release: Release, known: &mut Known) {
    let Some(token) = &known.token else {
        return;
    };
    let session = || {
        request(
            "POST",
            &node.url("/sign-in"),
            &[],
            &format!("token={token}"),
        )
        .cookie()
    };
    if release == Release::Exclusions {
        let cookie = format!("{}; roundsman_show=key", session());
        let page = request(
            "GET",
            &node.url("/access/account"),
            &[("cookie", &cookie)],
            "",
        )
        .text;
        known.sign_in_key = Some(between(&page, "type=\"password\" value=\"", "\"").to_owned());
    }
    if release >= Release::Passwords {
        let page = submit(node, &session(), "/access", "person=Anna").text;
        let body = format!("code={}&password={PASSWORD}", between(&page, "?code=", "<"));
        assert_eq!(
            request("POST", &node.url("/invitation"), &[], &body).status,
            303
        );
    }
}

/// Records the release whose commit is in `ROUNDSMAN_RECORD`. Never record one again, because its files are evidence.
#[test]
#[ignore = "builds the released program"]
fn a_release_writes_its_data() {
    let commit = std::env::var("ROUNDSMAN_RECORD").unwrap_or_default();
    let Some(release) = Release::ALL.into_iter().find(|it| it.commit() == commit) else {
        return;
    };
    let program = released(&commit);
    if !testkit::enter_network() {
        return;
    }

    let Setup {
        mut node,
        webhook,
        daemon,
    } = Setup::new(release);
    daemon.set("db", before_and_after(CRASH)[0].clone());
    let mut command = Command::new(&program);
    command.args(node.command().get_args());
    let web = TcpListener::bind(WEB).expect("a free port");
    node.spawn_command(command);
    node.wait_ready();

    let mut known = Known::default();
    write_items(&node, release, &mut known);
    write_credentials(&node, release, &mut known);
    let _web = write_outages(&node, release, web);
    node.wait_state("broken", "down");
    fs::create_dir_all(release.file("")).expect("a folder");
    if release >= Release::History {
        node.wait("the alert is open", || webhook.outages("broken") == (1, 0));
        // Deliveries and history reach the disk within this time.
        thread::sleep(Duration::from_secs(20));
        let mut backup = Command::new(&program);
        backup.arg("backup").arg(release.file("node.backup"));
        run(backup
            .env("ROUNDSMAN_API", node.url(""))
            .env("ROUNDSMAN_TOKEN", TOKEN))
        .success();
    }

    for (_, path) in READS.iter().filter(|(since, _)| release >= *since) {
        known.responses.insert((*path).to_owned(), node.get(path));
    }
    node.stop();

    known.resumed_at = time_in(60).replace('T', " ").replace('Z', "");
    let json = serde_json::to_string_pretty(&known).expect("JSON");
    fs::write(release.file("known.json"), json + "\n").expect("a file");
    let mut tar = Command::new("tar");
    tar.args(["--create", "--gzip", "--owner=0", "--group=0", "--file"]);
    tar.arg(release.file("data.tar.gz")).arg("data");
    run(tar.current_dir(node.directory.path())).success();
}
