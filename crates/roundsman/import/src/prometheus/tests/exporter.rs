//! Runs imported modules natively and in the real blackbox_exporter, and compares the verdicts.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};

use discovery::address::url_query;
use model::CheckResult;
use probes::{Shared, prepare, probe_once};
use serde_json::{Value, json};
use testkit::fixtures::{Blackbox, TempFile};

use super::servers::{https, name_server, respond, serve};
use super::{TO_EXPORTER, imported_in};

/// The name of a target or `*`, and the part of the output that must report its different verdict.
type Differences = &'static [(&'static str, &'static str)];

/// The settings of `http` modules. `CA` stands for the servers' CA file, `ORIGIN` for a server.
const HTTP: &[(&str, Differences)] = &[
    ("", &[]),
    ("valid_status_codes: [200, 404]", &[]),
    (
        "valid_status_codes: [200, 301, 302]",
        &[
            ("/301", "without a location"),
            ("/loop", "endless redirect"),
        ],
    ),
    (
        "valid_status_codes: [301]",
        &[("/broken", "lists only redirects")],
    ),
    (
        "valid_status_codes: [200, 302], follow_redirects: false",
        &[],
    ),
    (
        "no_follow_redirects: true, tls_config: { insecure_skip_verify: true }",
        &[],
    ),
    ("method: POST, body: ping", &[]),
    ("basic_auth: { username: a, password: b }", &[]),
    ("bearer_token: t", &[]),
    ("authorization: { credentials: t }", &[]),
    (
        "headers: { Host: shop.test }, tls_config: { ca_file: CA }",
        &[],
    ),
    ("tls_config: { ca_file: CA }", &[]),
    (
        "tls_config: { ca_file: CA, server_name: shop.test, min_version: TLS13 }",
        &[],
    ),
    (
        "tls_config: { ca_file: CA, insecure_skip_verify: true }, fail_if_not_ssl: true",
        &[("tls/plain", "from HTTPS to HTTP")],
    ),
    (
        "tls_config: { insecure_skip_verify: true }, fail_if_ssl: true",
        &[("tls/", "'http.fail_if_ssl' is not imported")],
    ),
    (
        r#"fail_if_body_not_matches_regexp: ['{"status":"ok"}|\d']"#,
        &[],
    ),
    (
        "fail_if_body_matches_regexp: ['^ok', 'a{3}']",
        &[("/gzip", "decodes the body")],
    ),
    (
        "fail_if_header_not_matches: [{ header: x-app, regexp: ^shop }, { header: X-App, regexp: cart }]",
        &[],
    ),
    (
        "fail_if_header_matches: [{ header: X-App, regexp: down }]",
        &[],
    ),
    (
        "fail_if_header_matches: [{ header: X-App, regexp: down, allow_missing: true }]",
        &[],
    ),
    (
        "fail_if_header_not_matches: [{ header: X-App, regexp: shop, allow_missing: true }]",
        &[("/digits", "'allow_missing'")],
    ),
    (
        "valid_http_versions: [HTTP/1.1, HTTP/2.0]",
        &[("/old", "a response in HTTP/1.0 passes")],
    ),
    (
        "compression: gzip, fail_if_body_not_matches_regexp: [^ok$]",
        &[],
    ),
    ("body_size_limit: 1KB", &[]),
    (
        "ip_protocol_fallback: false",
        &[("*", "the other IP version")],
    ),
    (
        "preferred_ip_protocol: ip4, ip_protocol_fallback: false",
        &[],
    ),
    (
        "oauth2: { client_id: a, client_secret: b, token_url: 'ORIGIN/oauth2' }",
        &[],
    ),
];

const PATHS: &str = "/ /204 /301 /404 /500 /moved /broken /loop /json /digits /large /limit /gzip \
    /basic /token /host /post /old /truncated";

const TCP: &[(&str, Differences)] = &[
    ("", &[]),
    ("query_response: [{ expect: '^SSH-2.0-' }]", &[]),
    ("query_response: [{ expect: '^+OK$' }]", &[]),
    (
        "query_response: [{ expect: '^220' }, { expect: 'ready' }]",
        &[],
    ),
    (
        r"query_response: [{ expect: 'hello\s+OK' }]",
        &[("lines", "several lines")],
    ),
    (
        "query_response: [{ expect: '^220', send: PING }, { expect: ^PONG }]",
        &[],
    ),
    (
        "query_response: [{ expect: '^(220)', send: '${1}' }, { expect: ^PONG }]",
        &[
            ("dialogue", "captured groups"),
            ("banner", "captured groups"),
        ],
    ),
];

const TLS: &[(&str, Differences)] = &[
    ("tls: true", &[]),
    (
        "tls: true, tls_config: { ca_file: CA, server_name: shop.test }",
        &[],
    ),
    ("tls: true, tls_config: { ca_file: CA }", &[]),
];

const DNS: &[(&str, Differences)] = &[
    ("query_name: a.test, query_type: A", &[]),
    (
        "query_name: a.test",
        &[("server", "without a record fails")],
    ),
    ("query_name: c.test, query_type: A", &[]),
    ("query_name: d.test, query_type: A", &[]),
    ("query_name: d.test, valid_rcodes: [NXDOMAIN]", &[]),
    (
        "query_name: a.test, query_type: A, valid_rcodes: [NXDOMAIN]",
        &[],
    ),
    (
        "query_name: d.test, valid_rcodes: [NXDOMAIN, NOERROR]",
        &[("server", "only NOERROR passes")],
    ),
    (
        "query_name: a.test, query_type: A, validate_answer_rrs: { fail_if_matches_regexp: [IN] }",
        &[("server", "validate_answer_rrs")],
    ),
];

fn passes(exporter: &Blackbox, module: &str, target: &str) -> bool {
    let query = url_query([("module", module), ("target", target)].into_iter());
    let response = exporter.get(&format!("/probe{query}"));
    assert!(response.contains("\nprobe_success "), "{response}");
    response.contains("\nprobe_success 1")
}

/// The names and addresses of the targets of the tables above, and the CA certificate.
fn targets() -> ([Vec<(&'static str, String)>; 4], TempFile) {
    let plain = serve(|stream| respond(stream, None));
    let (secure, ca) = https(plain);
    let paths = PATHS
        .split(' ')
        .map(|path| (path, format!("http://{plain}{path}")));
    let mut http: Vec<_> = paths.collect();
    http.push(("no scheme", plain.to_string()));
    http.push(("tls/", format!("https://{secure}/")));
    http.push(("tls/plain", format!("https://{secure}/plain")));
    let sends = |text: &'static str| serve(move |mut it| it.write_all(text.as_bytes())).to_string();
    let dialogue = serve(|mut stream| {
        stream.write_all(b"220 ready\r\n")?;
        let mut line = String::new();
        BufReader::new(stream).read_line(&mut line)?;
        stream.write_all(if line == "PING\n" {
            b"PONG\n"
        } else {
            b"NOPE\n"
        })
    });
    let tcp = vec![
        ("closed", testkit::free_address().to_string()),
        ("empty", sends("")),
        ("ssh", sends("notice\r\nSSH-2.0-x")),
        ("lines", sends("hello\r\nOK\r\n")),
        ("banner", sends("220 ready\r\n")),
        ("dialogue", dialogue.to_string()),
    ];
    let tls = vec![("tls", secure.to_string())];
    (
        [http, tcp, tls, vec![("server", name_server().to_string())]],
        ca,
    )
}

#[tokio::test]
async fn imported_modules_have_the_verdicts_of_the_exporter_or_a_report() {
    let name = "prometheus-blackbox-exporter";
    let Some(program) = testkit::program("ROUNDSMAN_TEST_BLACKBOX", name) else {
        return;
    };
    let folder = tempfile::tempdir().unwrap();
    let ([http, tcp, tls, dns], ca) = targets();
    let mut cases = Vec::new();
    for (prober, table, targets) in [
        ("http", HTTP, &http),
        ("tcp", TCP, &tcp),
        ("tcp", TLS, &tls),
        ("dns", DNS, &dns),
    ] {
        for &(settings, differences) in table {
            let name = format!("m{}", cases.len());
            let settings = settings.replace("CA", ca.path());
            let settings = settings.replace("ORIGIN/", &http[0].1);
            let module = format!("  {name}: {{ prober: {prober}, {prober}: {{ {settings} }} }}\n");
            // This server waits for a line, so it is only for the modules that send one.
            let targets = targets
                .iter()
                .filter(|it| it.0 != "dialogue" || settings.contains("send"));
            cases.push((name, module, targets.collect::<Vec<_>>(), differences));
        }
    }
    let modules: String = cases.iter().map(|case| &*case.1).collect();
    let all = TempFile::new(format!("modules:\n{modules}"));
    let (exporter, shared) = (Blackbox::start(&program, all.path()), Shared::new());
    let (mut errors, mut verdicts) = (Vec::new(), BTreeSet::new());
    for (name, module, targets, differences) in cases {
        let groups = targets.iter();
        let groups: Value = groups.map(|it| json!({ "targets": [it.1] })).collect();
        let job = format!(
            "scrape_configs: [{{ job_name: a, metrics_path: /probe, params: {{ module: [{name}] }}, \
             scrape_timeout: 1m, static_configs: {groups}, relabel_configs: [{TO_EXPORTER}] }}]"
        );
        let modules = format!("modules:\n{module}");
        let (imported, config) =
            imported_in(folder.path(), &[("a.yml", &job), ("b.yml", &modules)]);
        assert_eq!(config.targets.len(), targets.len(), "{}", imported.config);
        for (label, target) in targets {
            let definition = config
                .targets
                .iter()
                .find(|it| *it.name == **target)
                .unwrap();
            let prepared = prepare(definition, net::Trust::File, &shared).unwrap();
            let outcome = probe_once(&prepared, &shared, definition.timeout).await;
            let passes = passes(&exporter, &name, target);
            verdicts.insert(passes);
            let report = differences.iter().find(|it| [*label, "*"].contains(&it.0));
            let is_reported = report.is_some_and(|it| imported.config.contains(it.1));
            if passes != (outcome.result == CheckResult::Passed) && !is_reported {
                errors.push(format!(
                    "{label} with {}: {:?}",
                    module.trim(),
                    outcome.result
                ));
            }
        }
    }
    assert!(errors.is_empty(), "{}", errors.join("\n"));
    assert_eq!(verdicts.len(), 2);
}
