//! Validation without variables and files.

use crate::parse_without_secrets;

/// Valid configs for some values of their variables.
const VALID: &str = r#"
node: { name: "${POD}", zone: "${ZONE}", weight: "${WEIGHT}", exec: "${EXEC}" }
api: { listen: "${IP}:${PORT}", url: "${URL}", token: "${TOKEN}", allow_targets: ["${NET}", "${IP}/${BITS}"] }
api: { listen: "${LISTEN}", token_file: /no/token, tls: { cert_file: /no/crt, key_file: "${DIR}/key" } }
api: { read: { token_file: /no/read, basic: { username: "${U}", password: "${P}" } } }
status_page: { title: "${TITLE}", logo_file: /no/logo, groups: [{ name: "${A}" }, { name: "${B}" }] }
cluster: { listen: "0.0.0.0:${PORT}", advertise: "${IP}", join: ["${SEED}", "${H}:7718"], key_file: /no/key, forget_unlisted_after: "${N}s" }
probe_modules: /no/modules.yml
probe_modules: "${DIR}/modules.yml"
{ targets: [{ name: a, tcp: "a:1", interval: 200ms }], defaults: { timeout: "${T}", fall: "3 of ${N}" } }
targets: [{ name: a, tcp: "a:1", interval: 200ms, retry_interval: "${R}" }]
targets: [{ name: a, tcp: "a:1", interval: 1s, retry_interval: "${N}s" }]
targets: [{ name: a, tcp: "a:1", interval: 200ms, retry_interval: "${N}ms" }]
targets: [{ name: "${A}", tcp: "${HOST}:${PORT}" }, { name: "${B}", tcp: "${ADDRESS}" }, { name: c, tcp: "[${V6}]:1" }]
targets: [{ name: a, http: "${SCHEME}://${U}:${P}@${HOST}:${PORT}${PATH}", interval: "${N}s", timeout: 1h }]
targets: [{ name: a, http: "${BASE}:${PORT}/x", interval: "${I}", timeout: "${T}", from: "${FROM}" }]
targets: [{ name: a, http: { url: "${URL}", follow_redirects: false, tls: { ca_file: /no/ca, verify: "${V}", cert_file: /no/c, key_file: /no/k } } }]
targets: [{ name: a, http: { url: "${URL}", proxy: "${PROXY}", resolver: "${DNS}", method: "${M}", max_body: "${MAX}", ip: "ipv${V}", headers: { X-Key: { file: /no/key } } } }]
targets: [{ name: a, http: { url: "${URL}", expect: { status: ["${S}", "2${X}", "201-${HI}"], body: { json: { path: "${P}", exists: "${E}" } } } } }]
targets: [{ name: a, websocket: { url: "${URL}", cert_valid_for: 1d } }]
targets: [{ name: a, dns: { name: "${NAME}", type: "${TYPE}", server: "${S}", transport: "${T}", tls: {}, expect: { absent: "${A}", records: [x] } } }]
targets: [{ name: a, postgres: "${URL}?sslmode=require" }, { name: b, postgres: "postgres://${U}:${P}@${H}:${PORT}/db" }, { name: c, postgres: "postgres://me@db/x?sslmode=${MODE}" }]
targets: [{ name: a, mysql: "${URL}?sslmode=require" }, { name: b, mysql: "mysql://${U}:${P}@${H}:${PORT}/db" }, { name: c, mysql: "mysql://me@db/x?sslmode=${MODE}" }]
targets: [{ name: a, http: { url: "${URL}", auth: { oauth2: { token_url: "${IDP}/token", client_id: "${ID}", client_secret_file: /no/s, tls: { ca_file: /no/ca } } } } }]
targets: [{ name: a, http_steps: [{ name: one, url: "${BASE}/login", capture: { id: { json: $.id } } }, { name: two, url: "${BASE}/((id))" }] }]
api: { read: tokens, tokens: [{ name: a, role: "${ROLE}", token_file: /no/a }, { name: b, role: read, token_file: /no/b }, { name: c, role: admin, token: "${T}" }] }
targets: [{ name: a, udp: { address: "${A}", dialogue: [{ send_hex: "${HEX}" }] } }]
targets: [{ name: a, push: { cron: "${CRON}", zone: "Europe/${CITY}", token_file: /no/t } }, { name: b, push: "${EVERY}" }]
alerts: [{ name: a, slack: "${HOOK}", after: "${AFTER}", states: "${STATE}", proxy: "${PROXY}" }, { name: b, ntfy: "${NTFY}" }, { name: c, ntfy: "https://ntfy.sh/${TOPIC}" }]
alerts: [{ name: a, telegram: { token_file: /no/t, chat: "${CHAT}" } }, { name: b, pagerduty: "${KEY}" }, { name: c, alertmanager: ["${AM}"] }]
alerts: [{ name: a, mail: { server: "${SMTP}", user: "${U}", password_file: /no/p, from: "${FROM}", to: ["ops@${DOMAIN}"] } }]
maintenance: [{ name: a, cron: "${MINUTE} ${HOUR} * * *", for: "${FOR}", zone: "${TZ}" }]
discover: [{ name: a, http_sd: { url: "${URL}", auth: { bearer: { token_file: /no/t } } }, probe: { http: { port: "${PORT}", scheme: "${S}" } } }]
discover: [{ name: a, dns_sd: { names: "${N}", type: "${T}", port: 80 }, probe: tcp }, { name: b, file_sd: { files: "${DIR}/${FILE}" }, probe: tcp }]
discover: [{ name: a, kubernetes_sd: { role: "${ROLE}", api_server: "${API}", bearer_token_file: /no/t, namespaces: { names: ["${NS}"] }, tls_config: { ca_file: /no/ca } }, probe: tcp }]
"#;

/// Configs that are invalid for any values, each followed by a part of its only error.
const INVALID: &str = r#"
targets: [{ name: a, http: "ftp://${HOST}/" }] => must start with http://
targets: [{ name: a, http: "${BASE}/a b" }] => contains a space
targets: [{ name: a, tcp: "${HOST}:99999" }] => the port must be from 1 to 65535
targets: [{ name: a, tcp: "${HOST" }] => no closing
targets: [{ name: a, tcp: "${A}", group: "${A}${B" }] => no closing
targets: [{ name: a, tcp: "${A}", interval: "${N} parsecs" }] => 'interval'
targets: [{ name: a, tcp: "${A}", interval: "${N:-soon}" }] => 'interval'
targets: [{ name: a, tcp: "${A}", interval: 1s, timeout: 2s }] => longer than interval
targets: [{ name: a, tcp: { address: "${A}", ip: "only_${V}" } }] => 'ip' must be
targets: [{ name: "${A}", tcp: "a:1" }, { name: "${A}", tcp: "a:1" }] => duplicate target name
targets: [{ name: a, http: { url: "http://${H}", follow_redirects: false, tls: {} } }] => no effect on an http:// URL
targets: [{ name: a, http: { url: "${U}", keep_alive: "${K}", expect: { body: { matches: "(" } } } }] => invalid regex
targets: [{ name: a, http: { url: "${U}", auth: { bearer: { token: "${T}", token_file: /no/t } } } }] => mutually exclusive
alerts: [{ name: a, webhook: { url: "${U}", body: "{{ broken" } }] => template
alerts: [{ name: a, gotify: { url: "${U}", token_file: /no/t, colour: red } }] => unknown key 'colour'
alerts: [{ name: a, slack: "hooks.example/${PATH}" }, { name: b, slack: "${B}" }] => must be a URL
discover: [{ name: a, http_sd: { url: "${U}" }, probe: { http: { methd: GET } } }] => unknown key 'methd'
targets: [{ name: a, postgres: { address: "${HOST}" } }] => user
api: { tls: { cert_file: /no/crt } } => requires 'cert_file' and 'key_file'
api: { token_file: "/no/${" } => no closing
"#;

#[test]
fn errors_that_depend_on_variables_or_files_are_not_reported() {
    for text in VALID.trim().lines() {
        assert!(super::read(text).is_err(), "{text}");
        let parsed = parse_without_secrets("c.yaml", text);
        let parsed = parsed.unwrap_or_else(|errors| panic!("{text}\n{errors:#?}"));
        assert!(!parsed.unchecked.is_empty(), "{text}");
        let has_targets = text.contains(" targets: [") || text.starts_with("targets");
        assert_eq!(!parsed.config.targets.is_empty(), has_targets, "{text}");
    }
}

#[test]
fn errors_that_hold_for_any_value_are_reported() {
    for line in INVALID.trim().lines() {
        let (text, expected) = line.split_once(" => ").unwrap();
        let errors = parse_without_secrets("c.yaml", text).expect_err(text);
        let is_expected = errors.len() == 1 && errors[0].message.contains(expected);
        assert!(is_expected, "{text}\n{errors:#?}");
    }
}

#[test]
fn each_unread_input_is_listed_at_its_first_use() {
    let text = "api: { token_file: \"${DIR}/token\" }\ntargets:\n\
        - { name: a, http: \"https://${HOST}/${PATH:-hunter2}\" }\n- { name: b, icmp: \"${HOST}\" }";
    let parsed = parse_without_secrets("c.yaml", text).unwrap();
    let listed = Vec::from_iter(parsed.unchecked.iter().map(ToString::to_string));
    let expected = [
        "c.yaml:1:20: not checked: environment variable DIR",
        "c.yaml:1:20: not checked: file '${DIR}/token'",
        "c.yaml:3:20: not checked: environment variable HOST",
    ];
    assert_eq!(listed, expected);
}

#[test]
fn an_existing_module_file_is_validated_without_its_secret_files() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("modules.yml");
    let parse = |module: &str| {
        std::fs::write(&path, format!("modules: {{ a: {module} }}")).unwrap();
        parse_without_secrets("c.yaml", &format!("probe_modules: {}", path.display()))
    };
    let http = "{ bearer_token_file: /no/token, tls_config: { ca_file: /no/ca } }";
    parse(&format!("{{ prober: http, http: {http} }}")).unwrap();
    parse("{ prober: http, timeout: soon }").unwrap_err();
}

#[test]
fn warnings_are_omitted_only_if_they_would_describe_stand_ins() {
    let warnings = |team: &str, label: &str| {
        let text = format!(
            "alerts: [{{ name: a, slack: '${{HOOK}}', match: {{ team: '{team}' }} }}]\n\
             targets: [{{ name: t, tcp: '${{ADDRESS}}', labels: {{ team: '{label}' }} }}]"
        );
        let parsed = parse_without_secrets("c.yaml", &text).unwrap();
        parsed.warnings(base::Wall(0)).map(|all| all.len())
    };
    assert_eq!(warnings("a", "b"), Some(2));
    assert_eq!([warnings("${T}", "b"), warnings("a", "${T}")], [None, None]);
}

#[test]
fn an_unknown_cluster_address_may_be_loopback() {
    let is_loopback = |listen: &str| {
        let parsed = parse_without_secrets("c.yaml", &format!("cluster: {{ listen: '{listen}' }}"));
        parsed.unwrap().config.cluster.listen.unwrap().is_loopback()
    };
    assert!(is_loopback("${IP}:7718") && is_loopback("${ADDRESS}"));
    assert!(!is_loopback("0.0.0.0:${PORT}"));
}
