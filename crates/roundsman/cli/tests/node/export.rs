//! `export`: an empty node that starts from the file has the same setup.

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use testkit::http::{Server, empty};

use crate::support::assert_has;
use crate::support::client::{TOKEN, list, request};
use crate::support::node::{IN_OWN_DIRECTORY, Node};
use crate::support::process::{roundsman, roundsman_with, run};

const ODD: &str = "Büro #1: \"a\" 'b' $${HOME} ☕";

/// A node with items of every section, from its file and from the API. Each secret contains `zq`.
fn original(server: &Server) -> Node {
    let (at, mut node) = (server.address, Node::prepare(&[], &[], ""));
    let found = node.write("found.json", json!([{ "targets": [at] }]).to_string());
    let file = format!(
        r#"node: {{ exec: true, retention_months: 3 }}
metrics: {{ labels: [team] }}
defaults: {{ interval: 30s, timeout: 7s, confirm: 1 }}
alerts:
  - {{ name: hook, webhook: {{ url: "http://{at}/zq-path", headers: {{ X-Version: 1.10 }} }} }}
  - {{ name: script, exec: [/bin/true, zq-argument] }}
maintenance: [{{ name: nightly, cron: "0 3 * * *", for: 1h, match: {{ target: filed }} }}]
status_pages: [{{ name: staff, targets: [filed], password: zq-staff }}]
discover: [{{ name: found, file_sd: {{ files: "{found}" }}, probe: {{ http: {{ path: "/?key=zq-found", auth: {{ bearer: {{ token: zq-found }} }} }} }} }}]
targets:
  - {{ name: filed, http: "http://bob:zq-login@{at}/?key=zq-query", labels: {{ team: pay }} }}
  - {{ name: plugin, exec: [/bin/true, zq-argument] }}
  - {{ name: talk, tcp: {{ address: "{at}", dialogue: [{{ send_hex: "00 01 02 03 04" }}] }}, paused: true }}
  - {{ name: db, postgres: "postgres://app:zq-db@{at}/shop", paused: true }}
  - {{ name: my, mysql: "mysql://app:zq-my@{at}/shop", paused: true }}
"#
    );
    node.write_api_config(
        &format!("token: {TOKEN}, allow_targets: [127.0.0.1/32], url: 'http://bob:zq-proxy@{at}'"),
        &file,
    );
    node.boot();
    let url = format!("http://{at}/zq-sink");
    let http =
        json!({ "url": format!("http://{at}/"), "auth": { "bearer": { "token": "zq-$${A}#'" } } });
    let quiet = |mut sink: Value| {
        sink["match"] = json!({ "target": "job" });
        sink
    };
    for (path, body) in [
        (
            "targets/shop",
            json!({ "title": ODD, "http": http, "group": ODD, "depends_on": "filed" }),
        ),
        (
            "targets/job",
            json!({ "push": { "every": "1d", "token": "zq-push" } }),
        ),
        (
            "sinks/chat",
            quiet(json!({ "slack": url, "message": { "title": "$$ is not halved ***" } })),
        ),
        (
            "sinks/topic",
            quiet(json!({ "ntfy": { "url": format!("http://{at}"), "topic": "zq-topic" } })),
        ),
        (
            "sinks/pager",
            quiet(json!({ "pagerduty": { "url": url, "key": "zq-key" } })),
        ),
        (
            "sinks/custom",
            quiet(json!({ "webhook": { "url": url, "body": { "key": "zq-body" } } })),
        ),
        (
            "maintenance/move",
            json!({ "start": "2099-01-01T00:00:00Z", "for": "1h", "text": ODD }),
        ),
        ("status-page", json!({ "title": ODD, "targets": ["shop"] })),
        (
            "status-pages/vip",
            json!({ "title": "VIP", "targets": ["job"], "password": "zq-vip" }),
        ),
    ] {
        let response = node.send("PUT", &format!("/v1/{path}"), &body.to_string());
        assert_eq!(response.status, 201, "{path}: {}", response.text);
    }
    let closed = node.send("PUT", "/v1/settings", r#"{ "read": "tokens" }"#);
    assert_eq!(closed.status, 200, "{}", closed.text);
    node.cli(&["pause", "shop"]).success();
    node.wait("discovery", || node.targets().len() == 8);
    node
}

/// A new node with the exported `text` and the token of the tests.
fn copy(text: &str) -> Node {
    let mut node = Node::prepare(&[], &[], "");
    let api = format!("\napi:\n  listen: \"{}\"\n  token: {TOKEN}\n", node.address);
    node.replace_config(&text.replacen("\napi:\n", &api, 1));
    node.boot();
    node.wait("discovery", || node.targets().len() == 8);
    node
}

/// What the API shows of the setup, without the origin of each item.
fn views(node: &Node) -> Vec<Value> {
    let targets = node.targets().into_iter().map(|it| {
        let keys = [
            "name",
            "title",
            "probe",
            "address",
            "interval_ms",
            "timeout_ms",
            "group",
            "labels",
        ];
        json!([keys.map(|key| &it[key]), it["state"] == "paused"])
    });
    let items = |path| list(&node.get(path)["items"]);
    let sinks = items("/v1/sinks").into_iter();
    let sinks = sinks.map(|it| {
        json!([
            it["name"],
            it["error"],
            it["settings"]["match"],
            it["settings"]["message"]
        ])
    });
    let others = [
        items("/v1/maintenance"),
        items("/v1/status-pages"),
        vec![node.get("/v1/status-page")],
    ];
    let others = others
        .into_iter()
        .flatten()
        .map(|it| json!([it["name"], it["settings"]]));
    targets.chain(sinks).chain(others).collect()
}

#[test]
fn an_export_with_secrets_reproduces_the_setup() {
    let server = Server::start(|_| empty(200));
    let node = original(&server);
    let text = node.cli(&["export", "--secrets"]).success();
    assert_has(
        &text,
        &[
            "zq-path",
            "zq-argument",
            "zq-body",
            "zq-vip",
            "zq-proxy",
            "\"1.10\"",
            "retention_months: 3",
        ],
    );
    assert!(
        !text.contains("ROUNDSMAN_SECRET") && !text.contains(TOKEN),
        "{text}"
    );
    roundsman(&["validate", &node.write("export.yaml", &text)]).success();

    let copy = copy(&text);
    assert_eq!(copy.cli(&["export", "--secrets"]).success(), text);
    for node in [&node, &copy] {
        node.wait("the pauses apply", || node.count("paused") == 4);
    }
    assert_eq!(views(&copy), views(&node));
    assert_eq!(copy.visit("/v1/targets").unwrap().status, 401);
    assert_eq!(
        copy.visit("/v1/push/job?token=zq-push").unwrap().status,
        200
    );
}

#[test]
fn an_export_without_secrets_is_valid_and_no_placeholder_is_a_password() {
    let server = Server::start(|_| empty(200));
    let node = original(&server);
    node.cli(&["pause", "filed", "--for", "1h"]).success();
    let exported = node.cli(&["export"]);
    let notes = [
        "Not exported: the pause of 'filed'",
        "the body of the sink 'custom'",
        "the login in 'api.url'",
        "secrets are left out",
    ];
    assert_has(&exported.err, &notes);
    let text = exported.success();
    assert_has(&text, &notes);
    assert!(!text.contains("zq") && !text.contains("00 01"), "{text}");
    assert!(!text.contains(" topic:"), "a placeholder is a public topic");

    let file = node.write("export.yaml", &text);
    let warning = "exported secrets are missing";
    assert_has(&roundsman(&["validate", &file]).success(), &[warning]);
    let listed = text
        .lines()
        .filter_map(|it| it.strip_prefix("#   ")?.split(':').next());
    let defaults = Vec::from_iter(listed.map(|name| {
        let rest = text
            .split_once(&format!("${{{name}:-"))
            .expect("a default")
            .1;
        (name, rest.split('}').next().expect("an end"))
    }));
    assert!(
        !roundsman_with(&["validate", &file], &defaults)
            .success()
            .contains(warning)
    );

    // Sinks that lack their secrets would look up the placeholder's host.
    let (start, rest) = text.split_once("\nalerts:\n").unwrap();
    let copy = copy(&format!(
        "{start}\n{}",
        &rest[rest.find("\nmaintenance:").unwrap()..]
    ));
    let unset = "secret-not-set.invalid";
    let status = |path: &str| copy.visit(path).unwrap().status;
    assert_eq!(status(&format!("/v1/push/job?token={unset}")), 503);
    assert_eq!(status(&format!("/api/push/{unset}")), 404);
    assert_eq!(status("/status/vip"), 503);
}

fn has_key(export: &str, section: &str, key: &str) -> bool {
    let mut lines = export
        .lines()
        .skip_while(|line| *line != format!("{section}:"));
    lines.next();
    let mut keys = lines.take_while(|line| line.starts_with(' '));
    keys.any(|line| line.starts_with(&format!("  {key}:")))
}

/// A new key fails this test until the node here sets it and the export has it, or the comment names it.
#[test]
fn every_key_of_the_config_is_exported_or_named_as_omitted() {
    let server = Server::start(|_| empty(200));
    let mut node = Node::prepare(&[], &[], "");
    let at = server.address;
    let socket = node.path("docker.sock");
    let modules = node.write("modules.yaml", "modules: { tcp: { prober: tcp } }");
    let found = node.write("found.json", "[]");
    node.write_api_config(
        &format!("token: {TOKEN}, url: 'http://{at}', read: tokens, allow_targets: [127.0.0.1/32]"),
        &format!(
            "node: {{ exec: true, retention_months: 3, docker: {{ own: '{socket}', proxy: 'tcp://{at}' }} }}
metrics: {{ per_target: false, labels: [team] }}
probe_modules: '{modules}'
alerts: [{{ name: hook, webhook: 'http://{at}/' }}]
maintenance: [{{ name: nightly, cron: '0 3 * * *', for: 1h }}]
status_page: {{ title: Acme }}
status_pages: [{{ name: staff }}]
discover: [{{ name: found, file_sd: {{ files: '{found}' }}, probe: tcp }}]
targets: []"
        ),
    );
    node.boot();

    let exported = node.cli(&["export"]);

    let omitted = exported.err.clone();
    let text = exported.success();
    let schema = roundsman(&["schema"]).json();
    for section in schema["properties"].as_object().unwrap().keys() {
        // The items of the other sections are written whole, which the round trip above checks.
        if !["node", "api", "cluster", "metrics"].contains(&&**section) {
            let is_exported = text.contains(&format!("\n{section}:"));
            assert!(
                is_exported || omitted.contains(&format!("section '{section}'")),
                "{section}"
            );
            continue;
        }
        for key in schema["definitions"][section]["properties"]
            .as_object()
            .unwrap()
            .keys()
        {
            // A node would connect to another machine, so `import.rs` of the web tests covers this key.
            if section == "node" && key == "uplink" {
                continue;
            }
            let is_named = omitted.contains(&format!("'{section}.{key}'"));
            assert!(is_named || has_key(&text, section, key), "{section}.{key}");
        }
    }
    assert_has(&text, &[&socket, &format!("tcp://{at}")]);
    roundsman(&["validate", &node.write("export.yaml", &text)]).success();
    let stored = [
        "history",
        "incidents",
        "notes",
        "exclusions",
        "silences",
        "acknowledgements",
        "notices",
        "subscribers",
        "tokens",
        "changes",
    ];
    assert_has(&omitted, &stored);
}

#[test]
fn an_export_has_the_daemon_of_a_flag_and_names_the_flag_that_discovers_its_containers() {
    let daemon = Server::start(|_| testkit::http::json("[]"));
    let address = format!("tcp://{}", daemon.address);
    let node = Node::start_with(&["--docker", &address, "--docker-sd"], "targets: []");
    node.wait_ready();

    let text = node.cli(&["export"]).success();

    assert_has(
        &text,
        &[&address, "Not exported: the containers that --docker-sd"],
    );
}

#[test]
fn the_import_command_says_how_to_use_an_export_and_a_backup() {
    let node = Node::start("targets: []");
    let export = node.write("export.yaml", node.cli(&["export"]).success());
    let backup = node.backup();

    for (file, advice) in [
        (export, "`roundsman run FILE`"),
        (backup, "`roundsman restore FILE"),
    ] {
        for tool in ["kuma", "gatus", "list"] {
            node.cli(&["import", tool, &file]).assert_error(2, advice);
            node.cli(&["import", tool, &file, "--apply"])
                .assert_error(2, advice);
        }
    }
}

/// Runs the command of `page` that begins with `start`, in a shell and in another directory than the node's.
fn run_shown(page: &str, start: &str, directory: &Path) {
    let command =
        &page[page.find(&format!("<code>{start}")).expect("a command") + "<code>".len()..];
    let command = command.split("</code>").next().expect("an end");
    let script = format!("roundsman() {{ \"$0\" \"$@\"; }}; {command}");
    let mut shell = Command::new("sh");
    shell
        .args(["-c", &script, testkit::roundsman!()])
        .current_dir(directory);
    run(shell
        .env_remove("ROUNDSMAN_API")
        .env_remove("ROUNDSMAN_TOKEN"))
    .success();
}

#[test]
fn the_commands_on_the_backup_page_bring_back_a_secret_as_they_are_written() {
    let mut node = Node::prepare(IN_OWN_DIRECTORY, &[], "");
    node.write("the token", TOKEN);
    node.write_api_config("token_file: the token", "targets: []");
    node.boot();
    node.create(
        "job",
        r#"{ "push": { "every": "1d", "token": "zq-push" } }"#,
    );
    let elsewhere = tempfile::tempdir().unwrap();

    let link = node.cli(&["sign-in"]).success();
    let link = link
        .split_whitespace()
        .find(|word| word.contains("/sign-in?code="));
    let cookie = request("GET", link.unwrap(), &[], "").cookie();

    let page = request(
        "GET",
        &node.url("/access/backup"),
        &[("cookie", &cookie)],
        "",
    )
    .text;
    run_shown(&page, "roundsman backup", elsewhere.path());
    assert_eq!(node.delete("job"), Some(204));
    node.stop();
    run_shown(&page, "roundsman restore", elsewhere.path());
    node.boot();

    assert_eq!(
        node.visit("/v1/push/job?token=zq-push").unwrap().status,
        200
    );
    assert_has(
        &page,
        &["<h2>Backup</h2>", "<h2>Export</h2>", "Download export"],
    );
    assert!(!page.contains("Download backup"));
}
