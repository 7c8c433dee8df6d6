//! Tests of jobs and files, and the functions that all Prometheus tests use.

mod exporter;
mod keys;
mod promtool;
mod servers;

use std::collections::BTreeSet;
use std::path::Path;

use config::Config;
use discovery::ListedTarget;
use model::Definition;
use probes::target::target_to_json;
use serde_json::{Value, json};

use crate::tests::{import_valid, write};
use crate::{Imported, Source};

/// The rules that lead Prometheus to blackbox_exporter, without the brackets of their list.
const TO_EXPORTER: &str = "{ source_labels: [__address__], target_label: __param_target }, \
    { source_labels: [__param_target], target_label: instance }, \
    { target_label: __address__, replacement: 'exporter:9115' }";

/// Writes `files` to `folder`, imports those that are not in `lists/` and parses the result.
fn imported_in(folder: &Path, files: &[(&str, &str)]) -> (Imported, Config) {
    let mut given = write(folder, files);
    given.retain(|path| !path.starts_with(folder.join("lists")));
    let imported = import_valid(Source::Prometheus, &given);
    let config = imported.parsed();
    (imported, config)
}

fn imported(files: &[(&str, &str)]) -> (Imported, Config) {
    imported_in(tempfile::tempdir().unwrap().path(), files)
}

/// Imports one job named `a` with these keys, and these modules.
fn job(keys: &str, modules: &str) -> (Imported, Config) {
    let config = format!("scrape_configs: [{{ job_name: a, {keys} }}]");
    let text = format!("modules: {{ {modules} }}");
    let files = [("prometheus.yml", &*config), ("blackbox.yml", &*text)];
    imported(&files[..1 + usize::from(!modules.is_empty())])
}

/// The targets of the first source for a list in YAML, and the errors.
fn discovered(config: &Config, list: &str) -> (Vec<Value>, Vec<String>) {
    let list: BTreeSet<ListedTarget> = discovery::groups::in_yaml(list).unwrap();
    let (targets, errors) = config.discover.as_ref().unwrap()[0].define(&list, &|_| None);
    (targets.values().map(target_to_json).collect(), errors)
}

fn address(definition: &Definition) -> String {
    probes::Probe::of(definition).address().to_owned()
}

#[test]
fn the_timeout_is_the_time_that_the_probe_had() {
    for (global, own, module, expected) in [
        ("", "", "0s", ("1m", "9s500ms")),
        ("scrape_interval: 5s", "", "0s", ("5s", "4s500ms")),
        ("scrape_timeout: 30s", "", "20s", ("1m", "20s")),
        (
            "scrape_timeout: 30s",
            "scrape_interval: 2s,",
            "20s",
            ("2s", "1s500ms"),
        ),
        (
            "scrape_interval: 5s",
            "scrape_interval: 1m,",
            "1m",
            ("1m", "4s500ms"),
        ),
        (
            "scrape_interval: 2d",
            "scrape_timeout: 1m30s,",
            "0",
            ("1d", "1m29s500ms"),
        ),
    ] {
        let config = format!(
            "global: {{ {global} }}\nscrape_configs: [{{ job_name: a, {own} metrics_path: /probe, \
             static_configs: [{{ targets: [a] }}], relabel_configs: [{TO_EXPORTER}] }}]"
        );
        let modules = format!("modules: {{ http_2xx: {{ prober: http, timeout: {module} }} }}");
        let (_, config) = imported(&[("a.yml", &config), ("b.yml", &modules)]);
        let target = target_to_json(&config.targets[0]);
        let actual = (target["interval"].as_str(), target["timeout"].as_str());
        assert_eq!(
            actual,
            (Some(expected.0), Some(expected.1)),
            "{global} {own}"
        );
    }
}

#[test]
fn included_files_get_the_global_settings_and_missing_ones_are_reported() {
    let main = "global: { scrape_interval: 5s }\nrule_files: [a.yml]\nalerting: { alertmanagers: [] }\n\
        scrape_config_files: [lists/*.yml, /no/such.yml, given.yml]";
    let job = |name: &str| {
        format!(
            "scrape_configs: [{{ job_name: {name}, static_configs: &all [{{ targets: ['{name}:1'] }}] }}, \
             {{ job_name: again, scheme: https, static_configs: *all }}]\nextra: 1"
        )
    };
    let (given, included) = (job("given"), job("included"));
    let files = [
        ("main.yml", main),
        ("given.yml", &given),
        ("lists/a.yml", &included),
    ];
    let (imported, config) = imported(&files);
    assert_eq!(config.targets.len(), 4, "{}", imported.config);
    for target in &config.targets {
        assert_eq!(
            (target.interval.as_secs(), target.timeout.as_secs()),
            (5, 5)
        );
    }
    for part in [
        "'rule_files'",
        "'alerting'",
        "'/no/such.yml'",
        "lists/a.yml",
    ] {
        imported.assert_reports(part);
    }
}

#[test]
fn a_list_selects_modules_with_their_own_timeouts() {
    let keys = format!(
        "metrics_path: /probe, file_sd_configs: [{{ files: [/no/such.json] }}], relabel_configs: \
         [{{ source_labels: [kind], target_label: __param_module }}, {TO_EXPORTER}]"
    );
    let modules = "http_2xx: { prober: http }, ssh: { prober: tcp, timeout: 3s }, socket: { prober: unix }, \
        private: { prober: http, http: { method: CONNECT } }";
    let (imported, config) = job(&keys, modules);
    let list = "[{ targets: ['a:443'] }, { targets: [b], labels: { kind: http_2xx, module: ssh } }, \
        { targets: ['c:22'], labels: { kind: ssh } }, { targets: [d], labels: { kind: other } }]";
    let (targets, errors) = discovered(&config, list);
    let shown = targets
        .iter()
        .map(|it| json!([it["name"], it["http"]["url"], it["timeout"]]));
    let expected = json!([
        ["a/a:443", "http://a:443/", "9s500ms"],
        ["a/b", "http://b/", "9s500ms"],
        ["a/ssh/c:22", null, "3s"],
    ]);
    assert_eq!(shown.collect::<Value>(), expected);
    assert!(errors.concat().contains("'other'"), "{errors:?}");
    imported.assert_reports("module 'socket'");
    imported.assert_reports("module 'private' is skipped");
}

#[test]
fn a_module_that_only_the_list_names_is_imported_or_rejected() {
    let config = format!(
        "scrape_configs: [{{ job_name: a, metrics_path: /probe, params: {{ module: [web] }}, \
         file_sd_configs: [{{ files: [lists/*.YML] }}], relabel_configs: [{TO_EXPORTER}] }}]"
    );
    let modules =
        "modules: { web: { prober: http }, ping: { prober: icmp }, ssh: { prober: tcp } }";
    let list = "[{ targets: [a], labels: { __param_module: ping } }, { targets: [b] }]";
    let (imported, config) = imported(&[
        ("a.yml", &config),
        ("b.yml", modules),
        ("lists/a.YML", list),
    ]);
    let (targets, errors) = discovered(&config, list);
    let names: Value = targets.iter().map(|it| it["name"].clone()).collect();
    assert_eq!((names, errors), (json!(["a/b", "a/ping/a"]), vec![]));
    let (targets, errors) = discovered(&config, &list.replace("ping", "ssh"));
    assert_eq!((targets.len(), errors.len()), (1, 1));
    imported.assert_reports("no imported job uses ('ssh')");
}

#[test]
fn the_exporter_is_never_checked_in_place_of_its_target() {
    let keys = r"metrics_path: /probe, params: { module: [icmp], extra: [x] },
        dns_sd_configs: [{ names: [a.example] }], relabel_configs: [
        { source_labels: [__address__], regex: '([^:]+):\d+', target_label: __param_target },
        { target_label: __address__, replacement: 'blackbox:80' }]";
    let (imported, config) = job(keys, "icmp: { prober: icmp, icmp: { payload_size: 5 } }");
    let (targets, errors) = discovered(&config, "[{ targets: ['a:1', b] }]");
    assert_eq!(
        (targets.len(), &targets[0]["icmp"]["address"]),
        (1, &json!("a"))
    );
    assert!(errors.concat().contains("'__param_target'"), "{errors:?}");
    imported.assert_reports("module 'icmp': 'icmp.payload_size' is not imported");
}

#[test]
fn a_ping_keeps_its_source_address_and_ttl() {
    let keys = format!(
        "metrics_path: /probe, params: {{ module: [ping] }}, \
         static_configs: [{{ targets: [a.example] }}], relabel_configs: [{TO_EXPORTER}]"
    );
    let icmp = "{ preferred_ip_protocol: ip4, source_ip_address: 192.0.2.7, ttl: 5 }";
    let (imported, config) = job(&keys, &format!("ping: {{ prober: icmp, icmp: {icmp} }}"));
    assert_eq!(
        target_to_json(&config.targets[0])["icmp"],
        json!({ "address": "a.example", "source": "192.0.2.7", "ttl": 5 })
    );
    assert!(
        !imported.config.contains("not imported"),
        "{}",
        imported.config
    );
}

#[test]
fn the_hostname_parameter_sets_the_host_header_and_the_server_name() {
    let keys = format!(
        "metrics_path: /probe, dns_sd_configs: [{{ names: [a.example] }}], \
         static_configs: [{{ targets: ['https://192.0.2.1/'], labels: {{ vhost: shop.example }} }}], \
         relabel_configs: [{{ source_labels: [vhost], target_label: __param_hostname }}, {TO_EXPORTER}]"
    );
    let (_, config) = job(&keys, "http_2xx: { prober: http }");
    let list = "[{ targets: ['https://192.0.2.1/'], labels: { vhost: shop.example } }]";
    for target in [
        target_to_json(&config.targets[0]),
        discovered(&config, list).0.remove(0),
    ] {
        assert_eq!(target["http"]["headers"]["Host"], "shop.example");
        assert_eq!(target["http"]["tls"]["server_name"], "shop.example");
    }
}

#[test]
fn a_job_for_another_exporter_still_scrapes_that_exporter() {
    let blackbox = "http_2xx: { prober: http }, tcp: { prober: tcp }";
    for (exporter, path, module, modules) in [
        ("127.0.0.1:9116", "/snmp", "if_mib", blackbox),
        ("127.0.0.1:7979", "/probe", "", blackbox),
        ("127.0.0.1:1", "/probe", "default", blackbox),
        ("127.0.0.1:1", "/probe", "", ""),
        ("ssl-exporter", "/probe", "tcp", blackbox),
        (
            "127.0.0.1:1",
            "/probe",
            "tcp",
            "tcp: { prober: tcp }, web: { prober: https }",
        ),
    ] {
        let keys = format!(
            "metrics_path: {path}, params: {{ module: [{module}] }}, \
             static_configs: [{{ targets: ['a:1'] }}], dns_sd_configs: [{{ names: [a.example] }}], \
             relabel_configs: [{}]",
            TO_EXPORTER.replace("exporter:9115", exporter)
        );
        let (imported, config) = job(&keys, modules);
        let module = if module.is_empty() {
            String::new()
        } else {
            format!("module={module}&")
        };
        let url = format!("http://{exporter}{path}?{module}target=a%3A1");
        assert_eq!(address(&config.targets[0]), url);
        let list = discovery::groups::in_yaml("[{ targets: ['a:1'] }]").unwrap();
        let (targets, _) = config.discover.unwrap()[0].define(&list, &|_| None);
        assert_eq!(address(&targets["a/a:1"]), url);
        imported.assert_reports("not recognized as one for blackbox_exporter");
    }
}

#[test]
fn a_job_keeps_its_parameters_credentials_and_tls_settings() {
    let keys = "scheme: https, params: { 'match[]': [a, b] }, \
        basic_auth: { username: prom, password: secret }, tls_config: { insecure_skip_verify: true }, \
        http_headers: { X-Key: { values: [k] } }, static_configs: [{ targets: ['10.0.0.1:9100'] }], \
        http_sd_configs: [{ url: 'https://a.example/', authorization: { type: Token, credentials: abc } }]";
    let (imported, config) = job(keys, "");
    let url = "https://10.0.0.1:9100/metrics?match%5B%5D=a&match%5B%5D=b";
    assert_eq!(address(&config.targets[0]), url);
    for part in [
        "basic: { username: prom, password: secret }",
        "tls: { verify: false }",
        "X-Key: k",
        "Authorization: Token abc",
        "status: 200",
    ] {
        imported.assert_contains(part);
    }
    imported.assert_reports("only the first value of each of 'params'");
}

#[test]
fn kubernetes_is_imported_and_other_service_discovery_is_reported() {
    let keys = "kubernetes_sd_configs: [{ role: pod, namespaces: { names: [shop] } }, { role: node }], \
        consul_sd_configs: [{ server: a }]";
    let (imported, config) = job(keys, "");
    assert_eq!(config.discover.unwrap().len(), 1);
    imported.assert_contains("names: [shop]");
    imported.assert_reports("the role 'node'");
    imported.assert_reports("'consul_sd_configs'");
}

#[test]
fn probers_that_the_installed_exporter_cannot_run_here_are_converted() {
    for (module, target, kind, expected, warning) in [
        (
            "grpc: { tls: true, preferred_ip_protocol: ip4 }",
            "a",
            "grpc",
            json!({ "address": "a:443", "tls": true }),
            "",
        ),
        (
            "icmp: {}",
            "a",
            "icmp",
            json!({ "address": "a", "ip": "prefer_ipv6" }),
            "",
        ),
        (
            "icmp: { ip_protocol_fallback: false }",
            "a",
            "icmp",
            json!({ "ip": "ipv6" }),
            "",
        ),
        (
            "websocket: { query_response: [{ send: a }, { expect: b }] }",
            "ws://a/",
            "websocket",
            json!({ "expect": "b" }),
            "any message",
        ),
        (
            "tcp: { query_response: [{ send: !!binary AAAACATSFi8= }, { expect_bytes: S }, { starttls: true }] }",
            "a:1",
            "tcp",
            json!({ "starttls": "postgres" }),
            "standard exchange",
        ),
        (
            "tcp: { query_response: [{ expect_bytes: a.b }, { send: !!binary AAEC }] }",
            "a:1",
            "tcp",
            json!({ "dialogue": [{ "expect": r"\Aa\.b" }] }),
            "!!binary",
        ),
        (
            "http: { fail_if_body_json_not_matches_cel: body.ok }",
            "a",
            "http",
            json!({ "url": "http://a" }),
            "cel' is not imported",
        ),
    ] {
        let keys = format!(
            "metrics_path: /probe, params: {{ module: [m] }}, relabel_configs: [{TO_EXPORTER}], \
             static_configs: [{{ targets: ['{target}'] }}]"
        );
        let (imported, config) = job(&keys, &format!("m: {{ prober: {kind}, {module} }}"));
        let probe = &target_to_json(&config.targets[0])[kind];
        for (key, value) in expected.as_object().unwrap() {
            assert_eq!(probe[key], *value, "{module}");
        }
        assert_eq!(imported.left_out.is_empty(), warning.is_empty(), "{module}");
        imported.assert_reports(warning);
    }
}

#[test]
fn an_imported_name_lacks_the_key_in_a_path() {
    let url = "https://a.example/q7ZtLw2KpXv9RbN4mYc8/up";
    let keys = format!(
        "metrics_path: /probe, static_configs: [{{ targets: ['{url}'] }}], relabel_configs: [{{ source_labels: [__address__], target_label: __param_target }}, {{ target_label: __address__, replacement: 'exporter:9115' }}]"
    );
    let (_, config) = job(&keys, "http_2xx: { prober: http }");
    let target = &config.targets[0];
    assert_eq!(&*target.name, "https://a.example/***/up");
    assert_eq!(address(target), url);
}

#[test]
fn a_discovered_target_has_no_key_in_its_name_or_labels() {
    let source = "discover: [{ name: a, file_sd: { files: [/a.yml] }, probe: http }]";
    let config = config::parse("c", source, &|_| None).unwrap();
    let urls = ["A", "B"].map(|end| format!("https://a.example/q7ZtLw2KpXv9RbN4mYc8{end}"));
    let list = format!(
        "[{{ targets: {urls:?}, labels: {{ site: '{}' }} }}]",
        urls[0]
    );
    let (targets, _) = discovered(&config, &list);
    assert_eq!(targets.len(), 2);
    let names = Vec::from_iter(targets.iter().map(|it| it["name"].as_str().unwrap()));
    let is_hidden = |name: &&str| name.starts_with("a/https://a.example/***");
    assert!(names.iter().all(is_hidden), "{names:?}");
    // The label is the address of one of the targets.
    let mut sites = targets.iter().map(|it| &it["labels"]["site"]);
    assert!(sites.any(|site| names.iter().any(|name| site == &name[2..])));
}
