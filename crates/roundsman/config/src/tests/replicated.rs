//! The replicated form of items, and what another node makes of it.

use config_reader::Env;
use discovery::ListedTarget;

use crate::replicated::*;
use crate::{Config, parse};

fn env(name: &str) -> Option<String> {
    (name == "SECRET").then(|| "MARKER".to_owned())
}

fn file(text: &str) -> Config {
    parse("f", text, &env).unwrap()
}

fn sink(settings: &str) -> Config {
    file(&format!("alerts: [{{ name: s, {settings} }}]"))
}

/// The first item of `author`, as a node with the file `reader` resolves it.
fn resolve(author: &Config, reader: &Config, env: Env<'_>) -> Result<Resolved, String> {
    let (section, items) = author.shared.sections.first_key_value().unwrap();
    let replicated = String::from_utf8_lossy(&items[0].content);
    assert!(!replicated.contains("MARKER"), "{replicated}");
    reader
        .shared
        .resolve(section, &items[0], reader.node.exec, env)
}

#[test]
fn a_literal_secret_is_usable_only_on_nodes_whose_file_has_it() {
    for settings in [
        "slack: 'https://h.example/services/MARKER'",
        "webhook: 'https://u:MARKER@h.example/'",
        "webhook: 'https://h.example/?k=MARKER'",
        "webhook: 'https://e0MARKER12345678.h.example/'",
        "webhook: '${UNSET:-https://h.example/MARKER}'",
        "webhook: { url: 'http://h/', headers: { name: MARKER, X: '${SECRET}MARKER' } }",
        "webhook: { url: 'http://h/', body: { to: MARKER, n: 1, m: '1' } }",
        "webhook: 'http://h/', proxy: 'http://u:MARKER@p:1'",
        "alertmanager: ['http://a/', 'http://u:MARKER@b/']",
        "ntfy: { topic: MARKER, token: MARKER }",
        "pushover: { user: MARKER, token: MARKER }",
        "telegram: { chat: 1, token: MARKER }",
        "pagerduty: MARKER",
        "apprise: 'http://h/notify/MARKER'",
        "apprise: { url: 'http://h/', urls: ['pbul://MARKER'] }",
        "exec: [/bin/notify, MARKER]",
        "exec: /bin/notify MARKER",
        "mail: { server: m, user: u, password: MARKER, from: a@b.example, to: a@b.example }",
    ] {
        let author = sink(&format!("{settings}, match: {{ team: pay }}"));
        let expected = Resolved::Sink(Box::new(author.alerting.sinks[0].clone()));
        let Ok(Resolved::Sink(resolved)) = resolve(&author, &sink(settings), &env) else {
            panic!("{settings}");
        };
        assert_eq!(resolved.sink, author.alerting.sinks[0].sink);
        // Headers are replicated in the order of their names.
        assert!(
            settings.contains("headers") || Resolved::Sink(resolved) == expected,
            "{settings}"
        );
        for other in [
            file("node: { exec: true }"),
            sink(&settings.replace("MARKER", "FORMER")),
        ] {
            assert!(resolve(&author, &other, &env).is_err(), "{settings}");
        }
    }
    let list = file(
        "discover: [{ name: d, probe: tcp, http_sd: { url: 'http://h/?t=MARKER', auth: { bearer: { token: MARKER } } } }]",
    );
    assert!(resolve(&list, &list, &env).is_ok() && resolve(&list, &file(""), &env).is_err());
}

#[test]
fn variables_are_resolved_by_each_node() {
    for settings in [
        "slack: 'https://h.example/services/${SECRET}'",
        "webhook: { url: 'http://h:81/hook', headers: { Authorization: 'Bearer ${SECRET}' } }",
    ] {
        assert!(resolve(&sink(settings), &file(""), &env).is_ok());
        let error = resolve(&sink(settings), &file(""), &|_| None).unwrap_err();
        assert!(error.contains("SECRET is not set"), "{error}");
    }
}

#[test]
fn a_variable_or_file_of_one_item_is_not_used_for_an_unrelated_item() {
    for (section, settings) in [
        (ALERTS, "webhook: 'http://h/${ONE:-}'"),
        (DISCOVER, "probe: tcp, file_sd: { files: [ONE.json] }"),
    ] {
        let shared = |name: &str, reference: &str| {
            let settings = settings.replace("ONE", reference);
            file(&format!("{section}: [{{ name: {name}, {settings} }}]")).shared
        };
        let item = shared("a", "ONE").items(section)[0].clone();
        let accepts = |name, reference| {
            shared(name, reference)
                .check_references(section, &item)
                .is_ok()
        };
        assert!(!accepts("b", "ONE") && accepts("b", "TWO") && accepts("a", "ONE"));
    }
}

#[test]
fn a_program_runs_only_where_the_local_file_allows_it() {
    let author = sink("exec: [/bin/notify], after: 1m");
    let runs = |reader: Config| resolve(&author, &reader, &env).is_ok();
    assert!(runs(sink("exec: [/bin/notify]")) && runs(file("node: { exec: true }")));
    assert!(!runs(sink("exec: [/bin/other]")) && !runs(file("")));
}

#[test]
fn anchors_and_defaults_are_replicated_with_the_item() {
    let author = file(
        "x-a: &a { probe: tcp }\ndiscover: [{ name: d, <<: *a, file_sd: { files: a.json } }]\ndefaults: { interval: 7s }",
    );
    let plain = file(
        "defaults: { interval: '7s' }\ndiscover: [{ probe: tcp, file_sd: { files: 'a.json' }, name: d }]",
    );
    assert_eq!(author.shared, plain.shared);
    let Ok(Resolved::List(list)) = resolve(&author, &file("defaults: { interval: 1s }"), &env)
    else {
        panic!("the list is usable");
    };
    let found = ListedTarget {
        address: "h:1".to_owned(),
        ..ListedTarget::default()
    };
    assert_eq!(
        list.define(&[found].into(), &env).0["d/h:1"]
            .interval
            .as_secs(),
        7
    );
}

#[test]
fn a_kubernetes_source_is_replicated_except_for_a_literal_token() {
    let source = |keys: &str| {
        file(&format!(
            "discover: [{{ name: k, kubernetes_sd: {{ role: service, namespaces: {{ names: [a] }}, \
             selectors: [{{ role: service, label: a=b }}], api_server: 'https://k.example', \
             tls_config: {{ server_name: k }}, authorization: {{ type: Bearer, {keys} }} }} }}]"
        ))
    };
    let other = file("targets: []");
    resolve(&source("credentials: '${SECRET}'"), &other, &env).unwrap();
    resolve(&source("credentials: MARKER"), &other, &env).unwrap_err();
}

#[test]
fn a_node_without_the_file_can_use_a_sinks_zone_templates_and_tag() {
    let author = sink(
        "apprise: { url: '${URL:-http://h/notify}', tag: ops }, zone: Asia/Tokyo, \
         message: { title: a, body: '{{ text }}' }",
    );
    let expected = Resolved::Sink(Box::new(author.alerting.sinks[0].clone()));
    assert_eq!(resolve(&author, &file("targets: []"), &env), Ok(expected));
}
