use std::collections::BTreeSet;

use base::Duration;
use discovery::ListedTarget;
use discovery::config::Discovery;
use probes::Probe;

use super::valid;
use crate::parse;

fn found(address: &str, labels: &[(&str, &str)]) -> ListedTarget {
    let labels = labels.iter().map(|(k, v)| ((*k).into(), (*v).into()));
    ListedTarget {
        address: address.into(),
        labels: labels.collect(),
    }
}

/// The probe's address for each listed address, or the error.
fn probe_addresses(probe: &str, addresses: &[&str]) -> Vec<String> {
    let discovery = only_source(&format!("probe: {probe}")).unwrap();
    let define_one = |address: &&str| {
        let found = BTreeSet::from([found(address, &[])]);
        let (defined, problems) = discovery.define(&found, &|_| None);
        match defined.into_values().next() {
            Some(one) => Probe::of(&one).address().to_owned(),
            None => problems.concat(),
        }
    };
    addresses.iter().map(define_one).collect()
}

#[test]
fn listed_address_is_adapted_to_the_probe_kind() {
    let http = [
        "10.0.0.1:9100",
        "shop.example",
        "shop.example:443",
        "https://shop.example/cart?a=$1",
        "fd00::1",
        "[fd00::1]:80",
    ];
    let urls = [
        "http://10.0.0.1:9100/ok",
        "http://shop.example/ok",
        "https://shop.example:443/ok",
        "https://shop.example/cart?a=$$1",
        "http://[fd00::1]/ok",
        "http://[fd00::1]:80/ok",
    ];
    assert_eq!(probe_addresses("{ http: { path: /ok } }", &http), urls);
    let tcp = probe_addresses("{ tcp: { port: 22 } }", &["a:9100", "a", "fd00::1"]);
    assert_eq!(tcp, ["a:22", "a:22", "[fd00::1]:22"]);
    let portless = probe_addresses("tcp", &["a"]);
    assert!(portless[0].contains("no port"), "{portless:?}");
    assert_eq!(
        probe_addresses("icmp", &["a:9100", "fd00::1"]),
        ["a", "fd00::1"]
    );
}

#[test]
fn module_label_selects_the_probe_and_internal_labels_are_dropped() {
    let config = valid(
        "discover:\n- name: d\n  file_sd: { files: [\"t/*.yml\"] }\n  interval: 30s\n  \
         labels: { team: web, env: test }\n  probes: { ping: icmp, ssh: { tcp: { port: 22 } } }\n",
    );
    let discovery = &config.discover.unwrap()[0];
    let list = BTreeSet::from([
        found("a", &[("module", "ping"), ("env", "${HOME}"), ("__x", "y")]),
        found("b", &[("module", "ssh")]),
        found("c", &[("module", "ftp")]),
    ]);
    let (defined, problems) = discovery.define(&list, &|_| None);
    let kinds: Vec<_> = defined
        .iter()
        .map(|(n, d)| (&**n, Probe::of(d).kind()))
        .collect();
    assert_eq!(kinds, [("d/ping/a", "icmp"), ("d/ssh/b", "tcp")]);
    assert_eq!(problems.len(), 1, "{problems:?}");
    let first = &defined["d/ping/a"];
    assert_eq!(first.interval, Duration::from_secs(30));
    let labels = first.labels.iter().map(|(k, v)| format!("{k}={v}"));
    let expected = ["discovered_by=d", "env=${HOME}", "module=ping", "team=web"];
    assert_eq!(labels.collect::<Vec<_>>(), expected);
}

#[test]
fn relabeling_matches_prometheus() {
    let config = valid(
        "discover:\n- name: d\n  file_sd: { files: [a.json] }\n  probe: { http: { path: /ok } }\n  \
         probes: { ssh: { tcp: { port: 22 } } }\n  relabel_configs:\n  \
         - { source_labels: [env], regex: test, action: drop }\n  \
         - { source_labels: [__address__], regex: '(.*):9100', target_label: __param_target, replacement: '$1:443' }\n  \
         - { source_labels: [kind], target_label: __param_module }\n  \
         - { target_label: __address__, replacement: 'exporter:9115' }\n",
    );
    let list = BTreeSet::from([
        found("a:9100", &[]),
        found("b:9100", &[("kind", "ssh")]),
        found("c:9100", &[("env", "test")]),
    ]);
    let (defined, problems) = config.discover.unwrap()[0].define(&list, &|_| None);
    let addresses = defined
        .values()
        .map(|one| Probe::of(one).address().to_owned());
    assert_eq!(
        addresses.collect::<Vec<_>>(),
        ["https://a:443/ok", "b:22"],
        "{problems:?}"
    );
}

#[test]
fn source_errors_are_reported_at_parse_time() {
    for (text, messages) in [
        (
            "{ name: d, probe: icmp }",
            "requires a source: 'file_sd', 'http_sd', 'dns_sd', 'kubernetes_sd' or 'docker_sd'",
        ),
        (
            "{ name: d, dns_sd: { names: [a.example], type: A }, probe: icmp }",
            "A records have no port",
        ),
        (
            "{ name: d, file_sd: { files: [a.json] }, probe: icmp, relabel_configs: [{ regex: '(' }] }",
            "invalid regex '('",
        ),
        (
            "{ name: d, file_sd: { files: [a.json] } }",
            "requires 'probe' or 'probes'",
        ),
        (
            "{ name: d, file_sd: { files: [a.txt] }, probe: icmp }",
            ".json, .yml or .yaml",
        ),
        (
            "{ name: d, file_sd: { files: [a.json] }, probe: { http: { pth: / } } }",
            "'pth'",
        ),
    ] {
        let errors = parse("c", &format!("discover: [{text}]"), &|_| None).unwrap_err();
        assert!(
            errors.iter().any(|f| f.message.contains(messages)),
            "{errors:?}"
        );
    }
}

#[test]
fn internal_labels_determine_the_url() {
    let config = valid(
        "discover:\n- name: d\n  file_sd: { files: [a.json] }\n  probe: { http: { path: /ok } }\n  \
         name_from: instance\n  relabel_configs:\n  \
         - { source_labels: [__param_target], regex: .+, target_label: __address__, replacement: 'exporter:9116' }\n",
    );
    let list = BTreeSet::from([
        found(
            "a:1",
            &[("__scheme__", "https"), ("__metrics_path__", "/healthz")],
        ),
        found("b:1", &[("__param_full", "1 2")]),
        found("c:1", &[("instance", "shop")]),
        found("c:2", &[("instance", "shop")]),
        found(
            "10.0.0.1",
            &[
                ("__metrics_path__", "/snmp"),
                ("__param_module", "if_mib"),
                ("__param_target", "10.0.0.1"),
            ],
        ),
    ]);
    let (defined, problems) = config.discover.unwrap()[0].define(&list, &|_| None);
    let addresses = defined
        .iter()
        .map(|(name, one)| format!("{name} {}", Probe::of(one).address()));
    assert_eq!(
        addresses.collect::<Vec<_>>(),
        [
            "d/10.0.0.1 http://exporter:9116/snmp?module=if_mib&target=10.0.0.1",
            "d/a:1 https://a:1/healthz",
            "d/b:1 http://b:1/ok?full=1+2",
            "d/shop http://c:1/ok",
            "d/shop (http://c:2/ok) http://c:2/ok",
        ]
    );
    assert!(problems.is_empty(), "{problems:?}");
}

#[test]
fn entries_with_one_address_are_all_checked_and_identical_ones_once() {
    let list = BTreeSet::from([
        found("a:1", &[]),
        found("a:1", &[("__meta_x", "1"), ("empty", "")]),
        found("a:1", &[("__metrics_path__", "/")]),
        found("a:1", &[("__metrics_path__", "/"), ("__meta_x", "1")]),
        found("a:1", &[("__scrape_interval__", "1m")]),
        found("a:1", &[("team", "pay")]),
    ]);
    let source = only_source("probe: { http: { path: /ok } }").unwrap();
    let (defined, errors) = source.define(&list, &|_| None);
    let names = Vec::from_iter(defined.keys().map(|name| &**name));
    let expected = [
        "d/a:1",
        "d/a:1 (2)",
        "d/a:1 (http://a:1/)",
        "d/a:1 (team=pay)",
    ];
    assert_eq!((names, errors), (expected.into(), vec![]));
    assert_eq!(defined["d/a:1 (2)"].interval, Duration::from_secs(60));
}

#[test]
fn an_inherited_retry_interval_gives_way_to_the_shorter_interval_of_an_entry() {
    let source = "name: d, file_sd: { files: a.json }, probe: tcp";
    let list = BTreeSet::from([
        found("slow:1", &[]),
        found("quick:1", &[("__scrape_interval__", "2s")]),
    ]);

    for text in [
        format!("defaults: {{ retry_interval: 5s }}\ndiscover: [{{ {source} }}]"),
        format!(
            "defaults: {{ retry_interval: 1s }}\ndiscover: [{{ {source}, retry_interval: 5s }}]"
        ),
    ] {
        let sources = valid(&text).discover.unwrap();
        let (defined, errors) = sources[0].define(&list, &|_| None);
        assert_eq!(errors, [""; 0]);

        let retry_interval = |name: &str| defined[name].retry_interval;
        assert_eq!(retry_interval("d/slow:1"), Some(Duration::from_secs(5)));
        assert_eq!(retry_interval("d/quick:1"), None);
    }
}

#[test]
fn rules_can_read_the_labels_that_prometheus_takes_from_the_job() {
    let source = only_source(
        "probe: { http: { path: /ok } }, relabel_configs: [{ source_labels: [job, __scheme__, \
         __metrics_path__], target_label: all, replacement: '$1 1.10' }, { target_label: n, \
         replacement: 1.10 }]",
    );
    let list = BTreeSet::from([found("a:443", &[])]);
    let (defined, _) = source.unwrap().define(&list, &|_| None);
    let target = &defined["d/a:443"];
    assert_eq!(Probe::of(target).address(), "https://a:443/ok");
    let labels = Vec::from_iter(target.labels.iter().map(|(k, v)| format!("{k}={v}")));
    assert_eq!(labels, ["all=d;http;/ok 1.10", "discovered_by=d", "n=1.10"]);
    let error = only_source("probe: http, labels: { __param_a: '${A}' }").unwrap_err();
    assert!(error.contains("cannot contain a variable"), "{error}");
}

fn only_source(settings: &str) -> Result<Discovery, String> {
    let text = format!("discover: [{{ name: d, file_sd: {{ files: a.json }}, {settings} }}]");
    let config = parse("f", &text, &|_| None);
    config
        .map(|config| config.discover.unwrap()[0].clone())
        .map_err(|errors| format!("{errors:?}"))
}

#[test]
fn credentials_reach_the_probe_but_no_name_label_or_error() {
    let rules = "relabel_configs: [{ source_labels: [__address__], target_label: instance }, \
        { source_labels: [__address__], regex: '.*[:=](M[A-Z]+)(@.*)?', target_label: part }]";
    for (address, is_valid) in [
        ("http://user:MARKER@web.example:8080/x", true),
        ("https://MARKER@web.example/", true),
        ("user:MARKER@[fd00::1]:80", true),
        ("http://web.example/?page=1&token=MARKER", true),
        ("http://user:MARKER@web example/", false),
        ("http://user:MARKER/MARKER@web.example/", false),
    ] {
        for more in [
            "probe: http",
            "probe: http, name_from: instance",
            "probe: tcp",
        ] {
            let source = only_source(&format!("{more}, {rules}")).unwrap();
            let list = [found(address, &[("db", "postgres://u:MARKER2@db/")])].into();
            let (defined, errors) = source.define(&list, &|_| None);
            let shown: Vec<_> = defined.values().map(|d| (&d.name, &d.labels)).collect();
            let shown = format!("{shown:?} {errors:?}");
            assert!(!shown.contains("MARKER"), "{shown}");
            let uses_them = defined
                .values()
                .any(|d| String::from_utf8_lossy(&model::encode_definition(d)).contains("MARKER"));
            assert_eq!(
                uses_them,
                is_valid && more.contains("http"),
                "{address}: {shown}"
            );
        }
    }
}

#[test]
fn a_discovered_address_or_url_becomes_a_mysql_target() {
    for (address, probe, expected) in [
        (
            "db.example:3307",
            "{ mysql: { user: u } }",
            "db.example:3307",
        ),
        (
            "db.example:9104",
            "{ mysql: { user: u, port: 3306 } }",
            "db.example:3306",
        ),
        (
            "mariadb://db.example/shop",
            "{ mysql: { user: u } }",
            "mariadb://db.example/shop",
        ),
    ] {
        let source = only_source(&format!("probe: {probe}")).unwrap();
        let (defined, errors) = source.define(&[found(address, &[])].into(), &|_| None);
        let probes = Vec::from_iter(defined.values().map(Probe::of));
        let shown = Vec::from_iter(probes.iter().map(|it| (it.kind(), it.address())));
        assert_eq!(shown, [("mysql", expected)], "{errors:?}");
    }
}

#[test]
fn probes_that_an_allow_list_cannot_restrict_are_refused() {
    let proxied = "allow_targets: [10.0.0.0/8], probe: { http: { proxy: 'http://p:1' } }";
    assert!(
        only_source(proxied)
            .unwrap_err()
            .contains("cannot be enforced")
    );
    assert!(only_source("probe: { exec: { command: [date] } }").is_err());
}

#[test]
fn addresses_that_differ_only_in_credentials_are_all_checked() {
    let list = ["http://a:1@h/", "http://b:2@h/"].map(|address| found(address, &[]));
    let (defined, _) = only_source("probe: http")
        .unwrap()
        .define(&list.into(), &|_| None);
    assert_eq!(
        Vec::from_iter(defined.keys().map(|name| &**name)),
        ["d/http://h/", "d/http://h/ (2)"]
    );
}
