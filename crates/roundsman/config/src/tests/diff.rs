//! The keys that differ between two versions of a config.

use super::valid;
use crate::diff::{self, KeyChange};

fn lines(changes: &[KeyChange]) -> String {
    let line = |it: &KeyChange| format!("{}: {} > {}", it.key, it.old, it.new).replace('"', "");
    let text = Vec::from_iter(changes.iter().map(line)).join("; ");
    assert!(!text.contains("hunter"), "{text}");
    text
}

/// The versions of `text` in which `#` is 1 and 2.
fn versions(text: &str) -> [crate::Config; 2] {
    ["1", "2"].map(|number| valid(&text.replace('#', number)))
}

#[test]
fn a_changed_retry_interval_is_shown() {
    let [old, new] = versions("targets: [{ name: t, tcp: 'a:1', retry_interval: '#s' }]");
    let changes = diff::target(&old.targets[0], &new.targets[0]);
    assert_eq!(lines(&changes), "retry_interval: 1s > 2s");
}

#[test]
fn a_changed_literal_secret_of_a_target_is_located_but_not_shown() {
    for (probe, expected) in [
        ("http: 'http://a/#'", "http.url: http://a/1 > http://a/2"),
        (
            "http: 'http://me:hunter#@a/'",
            "http.url: http://***:***@a/ > http://***:***@a/",
        ),
        (
            "http: { url: 'http://a/', headers: { Accept: a/#, X-A: hunter, X-B: hunter# } }",
            "http.headers.Accept: a/1 > a/2; http.headers.X-B: *** > ***",
        ),
        (
            "http: { url: 'http://a/', auth: { bearer: { token: hunter# } } }, rise: #",
            "rise: 1 > 2; http.auth.bearer.token: *** > ***",
        ),
        (
            "http: { url: 'http://a/', auth: { basic: { username: me, password: hunter# } } }",
            "http.auth.basic.password: *** > ***",
        ),
        (
            "http_steps: [{ name: a, url: 'http://a/', body: hunter# }]",
            "http_steps.steps[0].body: *** > ***",
        ),
        (
            "tcp: { address: 'a:1', dialogue: [{ send: hunter# }] }",
            "tcp.dialogue[0].send: *** > ***",
        ),
        (
            "push: { every: 1h, token: hunter# }",
            "push.token: *** > ***",
        ),
        (
            "exec: [check, hunter#]",
            "exec.command: [check,***] > [check,***]",
        ),
    ] {
        let [old, new] = versions(&format!("targets: [{{ name: t, {probe} }}]"));
        assert_eq!(
            lines(&diff::target(&old.targets[0], &new.targets[0])),
            expected
        );
        assert_eq!(diff::target(&old.targets[0], &old.targets[0]), []);
    }
}

#[test]
fn items_show_their_settings_but_no_literal_secrets() {
    for (section, item, expected) in [
        (
            "alerts",
            "slack: 'https://h.example/hunter#', after: #m",
            "after: 1m > 2m; slack: *** > ***",
        ),
        (
            "maintenance",
            "cron: '# 3 * * *', for: 1h",
            "cron: 1 3 * * * > 2 3 * * *",
        ),
        (
            "discover",
            "file_sd: { files: a.json }, probe: { http: { port: 8#, path: '/?key=hunter#', \
             headers: { Method: hunter#, type: hunter# }, body: hunter# } }",
            "probe.http.body: *** > ***; probe.http.headers.Method: *** > ***; \
             probe.http.headers.type: *** > ***; probe.http.path: /?key=*** > /?key=***; \
             probe.http.port: 81 > 82",
        ),
    ] {
        let [old, new] = versions(&format!("{section}: [{{ name: a, {item} }}]"));
        let [old, new] = [&old, &new].map(|it| &it.shared.items(section)[0]);
        assert_eq!(lines(&diff::item(old, new)), expected);
    }
}

#[test]
fn other_sections_are_compared_as_written() {
    let [old, new] = versions("api: { token: hunter#, listen: '127.0.0.1:#' }\nnode: { name: a }");
    let changes = old.outline.changes(&new.outline);
    assert_eq!(changes.len(), 1);
    let expected = "listen: 127.0.0.1:1 > 127.0.0.1:2; token: *** > ***";
    assert_eq!((changes[0].0, &*lines(&changes[0].1)), ("api", expected));
    let added = valid("").outline.changes(&old.outline);
    assert_eq!(lines(&added[1].1), "name: null > a");
}

#[test]
fn only_variables_with_visible_values_are_public() {
    let config = valid(
        "api: { token: '${TOKEN}' }\nalerts: [{ name: a, pagerduty: '${PASSWORD}' }]\n\
         targets: [{ name: t, tcp: '${HOST}:1', interval: '${SECONDS}s' }]",
    );
    let names = ["TOKEN", "PASSWORD", "HOST", "SECONDS"];
    let public = names.map(|name| config.outline.is_public(name));
    assert_eq!(public, [false, false, false, true]);
}
