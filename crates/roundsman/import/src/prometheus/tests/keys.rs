//! Checks that no key of the input is lost without a report.

use serde_json::{Value, json};

use super::imported;

/// Mappings whose keys the user chooses. Their values are strings, lists or mappings.
const OPEN: [&str; 5] = ["labels", "params", "headers", "http_headers", "modules"];

fn prometheus() -> Value {
    let rules = json!([
        { "source_labels": ["__address__"], "target_label": "__param_target" },
        { "source_labels": ["module"], "target_label": "__param_module" },
        { "target_label": "__address__", "replacement": "exporter:9115" },
    ]);
    let modules = modules();
    let groups = modules["modules"].as_object().unwrap().keys().map(|name| {
        let target = match &**name {
            "icmp" => "a",
            "websocket" => "ws://a",
            _ => "a:1",
        };
        json!({ "targets": [target], "labels": { "module": name } })
    });
    json!({
        "global": { "scrape_interval": "15s", "evaluation_interval": "1m" },
        "scrape_configs": [
            {
                "job_name": "probes", "metrics_path": "/probe", "relabel_configs": rules,
                "static_configs": groups.collect::<Value>(),
            },
            {
                "job_name": "nodes", "params": { "a": ["b"] },
                "basic_auth": { "username": "a", "password": "b" },
                "tls_config": { "server_name": "a" },
                "http_headers": { "X-A": { "values": ["a"] } },
                "file_sd_configs": [{ "files": ["/no/such.json"] }],
                "dns_sd_configs": [{ "names": ["a.example"] }],
                "http_sd_configs": [{ "url": "http://a/", "authorization": { "credentials": "a" } }],
                "kubernetes_sd_configs": [{
                    "role": "pod", "api_server": "https://a", "tls_config": { "server_name": "a" },
                    "authorization": { "credentials": "a" }, "namespaces": { "names": ["a"] },
                    "selectors": [{ "role": "pod", "label": "a=b" }],
                }],
            },
        ],
    })
}

fn modules() -> Value {
    let tls = json!({ "server_name": "a" });
    let header = json!([{ "header": "A", "regexp": "a" }]);
    json!({ "modules": {
        "http": { "prober": "http", "http": {
            "headers": { "X-A": "a" }, "tls_config": tls,
            "oauth2": { "client_id": "a", "client_secret": "b", "token_url": "http://a/" },
            "fail_if_header_matches": header, "fail_if_header_not_matches": header,
        } },
        "tcp": { "prober": "tcp", "tcp": { "tls_config": tls, "query_response": [
            { "send": "STLS" }, { "starttls": true }, { "expect": "a" },
        ] } },
        "icmp": { "prober": "icmp", "icmp": { "preferred_ip_protocol": "ip4" } },
        "grpc": { "prober": "grpc", "grpc": { "tls": true, "tls_config": tls } },
        "dns": { "prober": "dns", "dns": {
            "query_name": "a", "validate_answer_rrs": { "fail_if_matches_regexp": [] },
        } },
        "websocket": { "prober": "websocket", "websocket": {
            "http_config": { "tls_config": tls }, "query_response": [{ "send": "a" }],
        } },
    } })
}

/// Adds a key to every mapping, and returns the keys. A mapping as the value fits no known key.
fn plant(value: &mut Value, is_open: bool, keys: &mut Vec<String>) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| plant(item, false, keys)),
        Value::Object(entries) => {
            for (key, child) in entries.iter_mut() {
                plant(child, OPEN.contains(&&**key), keys);
            }
            let key = format!("planted{}x", keys.len());
            let value = if is_open {
                json!({ "a": {} })
            } else {
                json!(false)
            };
            entries.insert(key.clone(), value);
            keys.push(key);
        }
        _ => {}
    }
}

#[test]
fn an_unknown_key_is_reported_at_every_mapping() {
    let (mut trees, mut keys) = ([prometheus(), modules()], Vec::new());
    let import =
        |[a, b]: &[Value; 2]| imported(&[("a.yml", &a.to_string()), ("b.yml", &b.to_string())]);
    let (clean, config) = import(&trees);
    let counts = (config.targets.len(), config.discover.unwrap().len());
    assert_eq!(counts, (6, 4), "{}", clean.config);
    let warnings = clean.left_out.concat();
    assert!(!warnings.contains("not imported"), "{warnings}");
    for tree in &mut trees {
        plant(tree, false, &mut keys);
    }
    let (planted, _) = import(&trees);
    assert!(keys.len() > 50, "{keys:?}");
    for key in keys {
        planted.assert_reports(&key);
    }
}
