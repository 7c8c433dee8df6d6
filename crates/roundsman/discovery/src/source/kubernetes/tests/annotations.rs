//! Tests of the targets that annotations specify, and of their restrictions.

use probes::Probe;
use probes::target::target_to_json;
use serde_json::{Value, json};

use super::{listing, source};
use crate::Defined;
use crate::config::is_restricted;

const SERVICES: &str = "kubernetes_sd: { role: service }";
const INGRESSES: &str = "kubernetes_sd: { role: ingress }";

fn object(name: &str, annotation: &str, spec: Value) -> Value {
    let annotations = json!({ "roundsman/check": annotation });
    json!({ "metadata": { "name": name, "namespace": "n", "annotations": annotations }, "spec": spec })
}

fn service(name: &str, annotation: &str) -> Value {
    let ports = json!([
        { "name": "http-web", "port": 8080 },
        { "name": "admin", "port": 8443, "appProtocol": "https" },
        { "name": "grpc", "port": 443 },
        { "name": "dns", "port": 53, "protocol": "UDP" },
    ]);
    object(name, annotation, json!({ "ports": ports }))
}

fn ingress(annotation: &str, path: &str) -> Value {
    let paths = json!({ "paths": [{ "path": "/*" }, { "path": path }] });
    let rules = json!([{ "host": "a.example", "http": paths }, { "host": "b.example" },
        { "host": "*.example" }, {}]);
    let spec = json!({ "tls": [{ "hosts": ["a.example"] }], "rules": rules });
    object("i", annotation, spec)
}

fn define(keys: &str, objects: &[Value]) -> Defined {
    let source = source(keys).unwrap();
    source.define_all(&listing(&source, &[json!(objects)]), &|_| {
        Some("secret".into())
    })
}

/// `NAME KIND ADDRESS` of each target.
fn probes(keys: &str, object: Value) -> Vec<String> {
    let defined = define(keys, &[object]);
    assert_eq!(defined.errors, [""; 0]);
    let show = |target: &model::Definition| {
        assert!(is_restricted(target));
        let probe = Probe::of(target);
        format!("{} {} {}", target.name, probe.kind(), probe.address())
    };
    defined.targets.values().map(show).collect()
}

#[test]
fn the_probe_of_a_service_follows_from_its_ports() {
    let probes = |annotation| probes(SERVICES, service("s", annotation));
    let all = [
        "k/n/s/443 tcp s.n.svc:443",
        "k/n/s/8080 http http://s.n.svc:8080/",
        "k/n/s/8443 http https://s.n.svc:8443/",
    ];
    assert_eq!(probes("true"), all);
    assert_eq!(probes("/up"), [1, 2].map(|at| format!("{}up", all[at])));
    assert_eq!(probes("port: 8080"), [all[1]]);
    assert_eq!(
        probes("grpc: { port: grpc }"),
        ["k/n/s/443 grpc s.n.svc:443"]
    );
    assert_eq!(probes("tcp").len(), 3);
    assert_eq!(probes("dns: { name: a.example }").len(), 1);
    assert!(probes("false").is_empty());
    let mut plain = service("s", "");
    plain["metadata"]["annotations"] = json!({ "other": "true" });
    assert!(self::probes(SERVICES, plain).is_empty());
}

#[test]
fn the_probe_of_an_ingress_follows_from_its_hosts_paths_and_certificates() {
    let probes = |annotation| probes(INGRESSES, ingress(annotation, "/api"));
    let all = [
        "k/n/i/a.example/ http https://a.example/",
        "k/n/i/a.example/api http https://a.example/api",
        "k/n/i/b.example/ http http://b.example/",
    ];
    assert_eq!(probes("true"), all);
    let per_host = [
        "k/n/i/a.example http https://a.example/up",
        "k/n/i/b.example http http://b.example/up",
    ];
    assert_eq!(probes("/up"), per_host);
    assert_eq!(probes("tcp")[0], "k/n/i/a.example tcp a.example:443");
    let errors = define(INGRESSES, &[ingress("true", "/a(.*)")]).errors;
    assert!(errors[0].contains("is a pattern"), "{errors:?}");
    let errors = define(INGRESSES, &[object("i", "true", json!({}))]).errors;
    assert!(errors[0].contains("no rule with a host"), "{errors:?}");
    let defined = define(INGRESSES, &[ingress("true", "/")]);
    let target = target_to_json(&defined.targets["k/n/i/a.example/"]);
    assert_eq!(
        target["http"]["tls"],
        Value::Null,
        "certificates are verified"
    );
}

#[test]
fn an_annotation_sets_a_retry_interval_or_inherits_one_that_suits_its_interval() {
    let keys = format!("{SERVICES}, interval: 1m, retry_interval: 20s");
    for (annotation, expected) in [
        ("port: admin", Some("20s")),
        ("port: admin\nretry_interval: 5s", Some("5s")),
        ("port: admin\ninterval: 10s", None),
    ] {
        let defined = define(&keys, &[service("s", annotation)]);
        let target = target_to_json(&defined.targets["k/n/s/8443"]);
        assert_eq!(target["retry_interval"].as_str(), expected, "{annotation}");
    }
}

#[test]
fn an_annotation_overrides_the_settings_of_its_source() {
    let keys = format!(
        "{SERVICES}, interval: 1m, rise: 5, labels: {{ a: '${{A}}' }}, allow_targets: [10.0.0.0/8], \
         relabel_configs: [{{ source_labels: [__meta_kubernetes_service_port_name], target_label: c }}]"
    );
    let annotation = "port: admin\ninterval: 30s\nlabels: { b: x, namespace: other }";
    let defined = define(&keys, &[service("s", annotation)]);
    let definition = &defined.targets["k/n/s/8443"];
    assert_eq!(definition.networks.as_deref(), Some("10.0.0.0/8"));
    let target = target_to_json(definition);
    assert_eq!(
        (&target["interval"], &target["rise"]),
        (&json!("30s"), &json!(5))
    );
    assert_eq!(target["http"]["tls"]["verify"], false);
    let labels = json!({ "a": "secret", "b": "x", "c": "admin", "namespace": "n", "service": "s",
        "discovered_by": "k", "configured_by": "annotation" });
    assert_eq!(target["labels"], labels);
}

#[test]
fn an_invalid_annotation_is_reported_and_affects_only_its_object() {
    let mut misspelled = service("bad", "true");
    misspelled["metadata"]["annotations"]["roundsman/interval"] = json!("5s");
    let invalid = [
        ("", "must be true"),
        ("yes please", "must be true"),
        ("{ http: ", "invalid YAML"),
        ("intervall: 5s", "did you mean 'interval'"),
        ("interval: soon", "'interval'"),
        ("port: 1", "no TCP port '1'"),
        ("{ tcp: {}, http: {} }", "more than one probe"),
        ("http: { colour: red }", "unknown key 'colour'"),
        (&"#".repeat(20_000), "16 KiB"),
        ("exec", "'exec' has no address"),
        ("exec: { command: 'true' }", "'exec' has no address"),
        ("push", "'push' has no address"),
        ("/${A}", "variables"),
        (r#"http: { body: "\x24{A}" }"#, "variables"),
        ("labels: { a: '${A:-b}' }", "variables"),
        ("group: ${A}", "variables"),
        (
            "http: { auth: { bearer: { token_file: a } } }",
            "'token_file' is not allowed",
        ),
        (
            "http: { headers: { A: { file: a } } }",
            "'file' is not allowed",
        ),
        ("tls: { ca_file: a }", "'ca_file' is not allowed"),
        (
            "http: { proxy: 'http://a.example:1' }",
            "'proxy' is not allowed",
        ),
        ("http: { url: 'http://a.example' }", "comes from the object"),
        ("http: { path: '@a.example' }", "must start with '/'"),
        ("http: { scheme: unix }", "'scheme' must be"),
        ("labels: { configured_by: file }", "reserved"),
        ("labels: { __address__: a.example }", "reserved"),
    ]
    .map(|(annotation, expected)| (service("bad", annotation), expected));
    for (bad, expected) in invalid
        .into_iter()
        .chain([(misspelled, "unknown annotation")])
    {
        let defined = define(SERVICES, &[bad, service("good", "port: 443")]);
        let [error] = &defined.errors[..] else {
            panic!("{expected}: {:?}", defined.errors);
        };
        assert!(error.starts_with("annotation of n/bad: "), "{error}");
        assert!(error.contains(expected), "{expected}: {error}");
        let names: Vec<&str> = defined.targets.keys().map(|name| &**name).collect();
        assert_eq!(names, ["k/n/good/443"]);
        assert!(defined.keeps("k/n/bad/80") && !defined.keeps("k/n/bad2/80"));
    }
}

#[test]
fn an_annotation_cannot_direct_the_secrets_of_a_source_through_relabeling() {
    let define = |rule: &str, probe: &str, value: &str| {
        let keys = format!(
            "{SERVICES}, probe: {{ http: {probe} }}, probes: {{ m: {{ http: {probe} }} }}, \
             relabel_configs: [{{ {rule} }}]"
        );
        define(
            &keys,
            &[object("s", value, json!({ "ports": [{ "port": 80 }] }))],
        )
    };
    let from = "source_labels: [__meta_kubernetes_service_annotation_roundsman_check]";
    let secrets = [
        "{ body: '${A}' }",
        "{ auth: { bearer: { token: literal } } }",
        "{ headers: { X-Key: literal } }",
    ];
    for (rule, value) in [
        (format!("{from}, target_label: __address__"), "a.example"),
        (format!("{from}, target_label: __param_target"), "a.example"),
        (format!("{from}, target_label: __metrics_path__"), "/a"),
        (format!("{from}, target_label: module"), "m"),
        (
            "action: labelmap, regex: '.*_annotation_.*', replacement: module".into(),
            "m",
        ),
    ] {
        for probe in secrets {
            let defined = define(&rule, probe, value);
            assert!(defined.targets.is_empty(), "{rule}, {probe}");
            assert!(
                defined.errors[0].contains("restricted"),
                "{:?}",
                defined.errors
            );
        }
        let targets = define(&rule, "{}", value).targets;
        assert!(is_restricted(targets.values().next().unwrap()), "{rule}");
    }
    // An annotation that only selects or labels a target does not direct it.
    for rule in ["action: keep, regex: a", "target_label: team"] {
        let targets = define(&format!("{from}, {rule}"), secrets[0], "a").targets;
        assert!(!is_restricted(&targets["k/s.n.svc:80"]), "{rule}");
    }
}

#[test]
fn an_annotation_chooses_zones_only_if_its_source_does_not() {
    let objects = [service("s", "{ port: 443, from: [office] }")];
    let target = target_to_json(&define(SERVICES, &objects).targets["k/n/s/443"]);
    assert_eq!(target["from"], json!(["office"]));
    let defined = define(&format!("{SERVICES}, from: [eu]"), &objects);
    assert!(defined.targets.is_empty());
    assert!(defined.errors[0].contains("'from' is set"), "{defined:?}");
}
