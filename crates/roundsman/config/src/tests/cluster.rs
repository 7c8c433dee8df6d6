//! The `cluster` section.

use testkit::fixtures::TempFile;
use transport::{Keyring, fresh_key};

use super::*;

/// Asserts that these keys of `cluster` have exactly one error.
#[track_caller]
fn check(keys: &str, expected: &str) {
    assert_errors(&format!("cluster: {{ {keys} }}"), &[expected]);
}

#[test]
fn cluster_section_is_parsed() {
    let key = fresh_key();
    let path = TempFile::new(format!("{}\n", key.expose()));
    let config = valid(&format!(
        "cluster: {{ listen: \"10.0.0.1:7718\", advertise: '${{HOST}}:17718', join: [\"10.0.0.2:7718\", '${{HOST}}:7718'], key_file: {path}, label: prod, forget_unlisted_after: 30s }}"
    ));
    let expected = Cluster {
        listen: Some("10.0.0.1:7718".parse().unwrap()),
        advertise: Some("shop.example:17718".parse().unwrap()),
        join: ["10.0.0.2:7718", "shop.example:7718"]
            .map(|a| a.parse().unwrap())
            .into(),
        keyring: Keyring::parse(key.expose()).unwrap(),
        label: "prod".into(),
        forget_unlisted_after: Some(base::Duration::from_secs(30)),
    };
    assert_eq!(config.cluster, expected);
    assert_eq!(valid("cluster: {}").cluster, Cluster::default());
    assert_eq!(valid("cluster: { join: [] }").cluster, Cluster::default());
}

#[test]
fn a_config_with_a_key_does_not_print_it() {
    let key = fresh_key();
    let path = TempFile::new(key.expose());
    let config = parse("c.yaml", &format!("cluster: {{ key_file: {path} }}"), &env);
    let shown = format!("{config:?}");
    assert!(shown.contains("Keyring(1 keys)"), "{shown}");
    assert!(!shown.contains(key.expose()), "{shown}");
}

#[test]
fn cluster_errors_have_positions() {
    check(
        "listen: 7718",
        "1:20: 'listen' must be an IP address and a port",
    );
    check("join: 10.0.0.2:7718", "1:18: 'join' must be a list");
    assert_errors(
        "cluster:\n  join:\n  - node-2\n  - node-3:0\n  - '[::1]:7718'\n  - fd00::1:7718",
        &[
            "3:5: the address has no port",
            "4:5: the port must be from 1 to 65535",
            "6:5: an IPv6 address must be in brackets",
        ],
    );
    check(
        "join: ['${NONE}:1']",
        "1:19: environment variable NONE is not set",
    );
    check(
        "join: [[a]]",
        "1:19: 'join' must be a single value, not a list",
    );
    let many: Vec<String> = (1..=257).map(|n| format!("n{n}:1")).collect();
    check(
        &format!("join: [{}]", many.join(", ")),
        "1:18: 'join' has 257 addresses (limit: 256)",
    );
    check(
        &format!("label: {}", "x".repeat(201)),
        "1:19: 'label' must have at most 200 characters",
    );
    check("label: \"a\\tb\"", "1:19: 'label' must have at most");
    check(
        "labels: a",
        "1:12: unknown key 'labels'; did you mean 'label'?",
    );
    check(
        "forget_unlisted_after: 1s",
        "1:35: 'forget_unlisted_after' must be from 5s to 24h",
    );
    check(
        "drain_timeout: 5s",
        "1:12: 'drain_timeout' is not in this version",
    );
}

#[test]
fn invalid_key_file_is_reported_without_its_content() {
    check("key_file: /no/such", "1:22: cannot read file '/no/such'");
    check("key_file: /", "1:22: '/' is not a regular file");
    let path = TempFile::new("# the key\nhunter2\n");
    let text = format!("node: {{}}\ncluster:\n  key_file: {path}");
    assert_errors(
        &text,
        &[&format!("3:13: key file '{path}': line 2: not a key")],
    );
    let output = errors(&text).join("");
    assert!(
        output.contains("roundsman keygen") && !output.contains("hunter2"),
        "{output}"
    );
    let path = TempFile::new("# nothing yet\n");
    let error = format!("1:22: key file '{path}': the file contains no key");
    check(&format!("key_file: {path}"), &error);
}
