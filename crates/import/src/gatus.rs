//! Imports Gatus endpoints, alerting providers and maintenance windows.

use std::path::Path;

use config_reader::error::ConfigError;
use config_reader::quantity;
use serde_json::Value;

use crate::builder::{Builder, Entry, Keys, Node};
use crate::conditions::{Expected, Part};
use crate::{file_error, is_set, items, pairs, sinks, text, unknown_keys};

pub(crate) fn convert(files: &[(&Path, Value)]) -> Result<Builder, Vec<ConfigError>> {
    let mut builder = Builder::with_variables();
    let (mut fall, mut rise) = (None, None);
    for (_, tree) in files {
        let providers = tree.get("alerting").and_then(Value::as_object);
        let mut defaults = providers
            .into_iter()
            .flatten()
            .filter_map(|(_, p)| p.get("default-alert"));
        if let Some(first) = defaults.next() {
            fall = text(first, "failure-threshold").or(fall);
            rise = text(first, "success-threshold").or(rise);
        }
    }
    let mut defaults = Keys::default();
    defaults.put("interval", Node::plain("60s"));
    defaults.put("timeout", Node::plain("10s"));
    defaults.put_plain("fall", fall.filter(|fall| fall != "3"));
    defaults.put_plain("rise", rise.filter(|rise| rise != "2"));
    builder.section("defaults", defaults.map());
    for (path, tree) in files {
        let invalid = |message| Err(vec![file_error(path, message)]);
        let Some(sections) = tree.as_object() else {
            return invalid("not a Gatus config: expected a mapping");
        };
        if !sections.contains_key("endpoints") && !sections.contains_key("external-endpoints") {
            return invalid("not a Gatus config: 'endpoints' is missing");
        }
        for endpoint in items(tree, "endpoints") {
            builder.targets.push(target(endpoint));
        }
        for endpoint in items(tree, "external-endpoints") {
            builder.targets.push(external_endpoint(endpoint));
        }
        for name in sections.keys() {
            match &**name {
                "endpoints" | "external-endpoints" => {}
                // These keys only hold YAML anchors.
                _ if name.starts_with("x-") => {}
                "alerting" => {
                    let providers = tree["alerting"].as_object().into_iter().flatten();
                    builder
                        .sinks
                        .extend(providers.map(|(kind, own)| sinks::from_gatus(kind, own)));
                }
                "maintenance" => builder.windows.extend(window(&tree["maintenance"])),
                _ => builder.skip(format!("'{name}'")),
            }
        }
    }
    Ok(builder)
}

/// Converts the maintenance window, which starts at a fixed time daily or on some weekdays.
fn window(maintenance: &Value) -> Option<Entry> {
    const DAYS: [&str; 7] = [
        "sunday",
        "monday",
        "tuesday",
        "wednesday",
        "thursday",
        "friday",
        "saturday",
    ];
    if text(maintenance, "enabled").as_deref() == Some("false") {
        return None;
    }
    let start = text(maintenance, "start")?;
    let (hour, minute) = start.split_once(':')?;
    let (hour, minute): (u8, u8) = (hour.parse().ok()?, minute.parse().ok()?);
    let every = items(maintenance, "every").iter().filter_map(Value::as_str);
    let days = every.filter_map(|day| DAYS.iter().position(|known| *known == day.to_lowercase()));
    let days: Vec<String> = days.map(|day| day.to_string()).collect();
    let days = if days.is_empty() {
        "*".to_owned()
    } else {
        days.join(",")
    };
    let mut window = Entry::named("maintenance");
    window
        .keys
        .put("cron", Node::text(format!("{minute} {hour} * * {days}")));
    window.keys.put_plain("for", text(maintenance, "duration"));
    window.keys.put_text("zone", text(maintenance, "timezone"));
    Some(window)
}

/// The providers that an endpoint notifies.
fn providers(endpoint: &Value) -> Vec<String> {
    let alerts = items(endpoint, "alerts").iter();
    let alerts = alerts.filter(|alert| text(alert, "enabled").as_deref() != Some("false"));
    alerts.filter_map(|alert| text(alert, "type")).collect()
}

fn external_endpoint(endpoint: &Value) -> Entry {
    let name = text(endpoint, "name").unwrap_or_default();
    let interval = text(&endpoint["heartbeat"], "interval");
    let mut target = Entry {
        group: text(endpoint, "group"),
        warnings: vec![format!(
            "{name} is a push target: send its heartbeats to /v1/push/{name}, with \
                 ?status=down for a failure"
        )],
        name,
        sinks: providers(endpoint),
        ..Entry::default()
    };
    let mut push = Keys::default();
    // Without a heartbeat interval, Gatus keeps the last reported state indefinitely.
    push.put("every", Node::plain(interval.as_deref().unwrap_or("400d")));
    push.put_text("token", text(endpoint, "token"));
    target.keys.put("push", push.short("every"));
    target
}

fn target(endpoint: &Value) -> Entry {
    let name = text(endpoint, "name").unwrap_or_default();
    let url = text(endpoint, "url").unwrap_or_default();
    let conditions = items(endpoint, "conditions").iter();
    let conditions = conditions.filter_map(|c| c.as_str().map(str::to_owned));
    let mut expected = Expected::parse(&conditions.collect::<Vec<_>>());
    let mut target = Entry {
        name,
        group: text(endpoint, "group"),
        sinks: providers(endpoint),
        ..Entry::default()
    };
    let (slowest, is_inverted) = (expected.slowest, expected.is_inverted);
    let client = &endpoint["client"];
    let (scheme, address) = url.split_once("://").unwrap_or(("", &url));
    // A variable may hold the entire URL, which is usually HTTP.
    let scheme = if scheme.is_empty() && url.starts_with('$') {
        "http"
    } else {
        scheme
    };
    let mut probe = Keys::default();
    match scheme {
        _ if endpoint.get("dns").is_some() => {
            let dns = dns(endpoint, address, &mut expected);
            target.warnings.extend(condition_warnings(&mut expected));
            target.keys.put("dns", dns);
        }
        "http" | "https" => {
            target.warnings.extend(condition_warnings(&mut expected));
            http(&mut probe, endpoint, client, &url, &mut target.warnings);
            probe.put("expect", expected.keys().map());
            target.keys.put("http", probe.short("url"));
        }
        "tcp" | "udp" => {
            let dialogue = dialogue(endpoint, &mut expected);
            target.warnings.extend(condition_warnings(&mut expected));
            probe.put("address", Node::text(address));
            probe.put("dialogue", dialogue);
            target.keys.put(scheme, probe.short("address"));
        }
        "ssh" => {
            expected.only(&[]);
            target.warnings.extend(condition_warnings(&mut expected));
            if endpoint.get("ssh").is_some_and(has_login) {
                target
                    .warn("the SSH login is not supported; only the server's greeting is checked");
            }
            let greeting = Node::single("expect", Node::text("^SSH-"));
            probe.put("address", Node::text(address));
            probe.put("dialogue", Node::List(vec![greeting]));
            target.keys.put("tcp", probe.map());
        }
        "tls" | "starttls" => {
            expected.only(&[Part::Certificate]);
            target.warnings.extend(condition_warnings(&mut expected));
            probe.put("address", Node::text(address));
            if scheme == "starttls" {
                probe.put("starttls", Node::text("smtp"));
            }
            tls_settings(&mut probe, client);
            probe.put_plain("cert_valid_for", expected.valid_for.take());
            target.keys.put("tls", probe.short("address"));
        }
        "grpc" | "grpcs" => {
            expected.only(&[]);
            target.warnings.extend(condition_warnings(&mut expected));
            probe.put("address", Node::text(address));
            if scheme == "grpcs" {
                let mut tls = Keys::default();
                tls_settings(&mut tls, client);
                let tls = if tls.is_empty() {
                    Node::plain(true)
                } else {
                    tls.map()
                };
                probe.put("tls", tls);
            }
            target.keys.put("grpc", probe.short("address"));
        }
        "icmp" => {
            expected.only(&[]);
            target.warnings.extend(condition_warnings(&mut expected));
            probe.put("address", Node::text(address));
            match text(client, "network").as_deref() {
                Some("ip4") => probe.put("ip", Node::plain("ipv4")),
                Some("ip6") => probe.put("ip", Node::plain("ipv6")),
                _ => {}
            }
            target.keys.put("icmp", probe.short("address"));
        }
        _ => {
            let name = &target.name;
            target.warn(format!(
                "{name} ({scheme}: {url}) is skipped because its type is not supported"
            ));
            return target;
        }
    }
    schedule(&mut target.keys, endpoint, client, slowest);
    let is_set = |key: &str| client.get(key).is_some_and(|value| !value.is_null());
    let unsupported = [
        (is_set("oauth2"), "OAuth2 authentication"),
        (is_set("an identity-aware proxy"), "logs in to a proxy"),
        (is_set("tunnel") || is_set("ssh-tunnel"), "an SSH tunnel"),
        (is_inverted, "expecting the connection to fail"),
    ];
    let reason = unsupported.iter().find(|(applies, _)| *applies);
    if let Some((_, feature)) = reason {
        let name = &target.name;
        target.warn(format!(
            "{name} is paused because {feature} is not supported"
        ));
    }
    if reason.is_some() || text(endpoint, "enabled").as_deref() == Some("false") {
        target.keys.put("paused", Node::plain(true));
    }
    let labels = pairs(endpoint.get("extra-labels"));
    target.keys.put("labels", Node::pairs(labels));
    target.warnings.extend(ignored_keys(endpoint, client));
    target
}

fn has_login(ssh: &Value) -> bool {
    ["username", "password", "private-key"]
        .iter()
        .any(|key| text(ssh, key).is_some())
}

/// Warns about the keys of an endpoint that the import does not read.
fn ignored_keys(endpoint: &Value, client: &Value) -> Vec<String> {
    const ENDPOINT_KEYS: [&str; 18] = [
        "enabled",
        "name",
        "group",
        "url",
        "method",
        "body",
        "headers",
        "dns",
        "graphql",
        "ssh",
        "interval",
        "conditions",
        "client",
        "alerts",
        "extra-labels",
        // These only affect Gatus' own UI and storage.
        "ui",
        "store",
        "always-run",
    ];
    const CLIENT_KEYS: [&str; 11] = [
        "insecure",
        "ignore-redirect",
        "timeout",
        "dns-resolver",
        "proxy-url",
        "tls",
        "oauth2",
        "identity-aware-proxy",
        "tunnel",
        "ssh-tunnel",
        "network",
    ];
    let of_client = unknown_keys(client, &CLIENT_KEYS).into_iter();
    let keys = unknown_keys(endpoint, &ENDPOINT_KEYS).into_iter();
    let keys = keys.chain(of_client.map(|key| format!("client.{key}")));
    keys.map(|key| format!("'{key}' is ignored")).collect()
}

/// The steps of a TCP or UDP dialogue.
fn dialogue(endpoint: &Value, expected: &mut Expected) -> Node {
    let step = |key: &str, text: String| Node::single(key, Node::Text(text));
    // Gatus reads a response only if it sends a body.
    let Some(body) = text(endpoint, "body") else {
        expected.only(&[]);
        return Node::List(Vec::new());
    };
    expected.only(&[Part::Body]);
    let [matches, not_matches] = expected.patterns();
    if !not_matches.is_empty() {
        expected.only(&[]);
    }
    let expects = matches.into_iter().map(|pattern| step("expect", pattern));
    Node::List([step("send", body)].into_iter().chain(expects).collect())
}

/// Converts a DNS endpoint that queries `server`.
fn dns(endpoint: &Value, server: &str, expected: &mut Expected) -> Node {
    let query = &endpoint["dns"];
    let mut probe = Keys::default();
    probe.put_text("name", text(query, "query-name"));
    probe.put_text("type", text(query, "query-type").filter(|kind| kind != "A"));
    probe.put("server", Node::text(server));
    let mut expect = Keys::default();
    let is_absent = expected.take("len([BODY]) == 0");
    if is_absent {
        expect.put("absent", Node::plain(true));
    } else {
        if let Some(code) = expected.take_value("[DNS_RCODE] == ") {
            expect.put("code", Node::text(code));
        }
        let is_mx = text(query, "query-type").as_deref() == Some("MX");
        let [matches, not_matches] = expected.patterns().map(|patterns| {
            // Gatus omits the preference from an MX record.
            let preferred = |pattern: String| match pattern.strip_prefix('^') {
                Some(rest) if is_mx => format!("^\\d+ {}", rest.trim_start_matches("\\s*")),
                _ => pattern,
            };
            patterns.into_iter().map(preferred).collect()
        });
        expect.put("matches", Node::texts(matches));
        expect.put("not_matches", Node::texts(not_matches));
    }
    expected.only(&[Part::Body]);
    probe.put("expect", expect.map());
    probe.map()
}

fn condition_warnings(expected: &mut Expected) -> impl Iterator<Item = String> {
    let condition_warnings = std::mem::take(&mut expected.unsupported).into_iter();
    condition_warnings
        .map(|condition| format!("the condition {condition} is not supported and is ignored"))
}

fn http(probe: &mut Keys, endpoint: &Value, client: &Value, url: &str, warnings: &mut Vec<String>) {
    probe.put("url", Node::text(url));
    let method = text(endpoint, "method").map(|method| method.to_uppercase());
    probe.put_text("method", method.filter(|method| method != "GET"));
    let mut headers = pairs(endpoint.get("headers"));
    if is_set(endpoint, "graphql") && !crate::has_header(&headers, "content-type") {
        headers.push(("Content-Type".to_owned(), "application/json".to_owned()));
    }
    probe.put("headers", Node::pairs(headers));
    let body = text(endpoint, "body").map(|mut body| {
        for (placeholder, key) in [
            ("[ENDPOINT_NAME]", "name"),
            ("[ENDPOINT_GROUP]", "group"),
            ("[ENDPOINT_URL]", "url"),
        ] {
            body = body.replace(placeholder, &text(endpoint, key).unwrap_or_default());
        }
        for placeholder in ["[LOCAL_ADDRESS]", "[RANDOM_STRING_"] {
            if body.contains(placeholder) {
                warnings.push(format!(
                    "the placeholder {placeholder} is not supported and is sent literally"
                ));
            }
        }
        body
    });
    let body = match body {
        Some(body) if is_set(endpoint, "graphql") => {
            Some(serde_json::json!({ "query": body }).to_string())
        }
        body => body,
    };
    probe.put_text("body", body);
    if is_set(client, "ignore-redirect") {
        probe.put("follow_redirects", Node::plain(false));
    }
    let mut tls = Keys::default();
    tls_settings(&mut tls, client);
    probe.put("tls", tls.map());
    probe.put_text("proxy", text(client, "proxy-url"));
    probe.put_text("resolver", text(client, "dns-resolver"));
}

/// Adds the TLS settings: certificate verification and the client certificate.
fn tls_settings(tls: &mut Keys, client: &Value) {
    if is_set(client, "insecure") {
        tls.put("verify", Node::plain(false));
    }
    let own = &client["tls"];
    tls.put_text("cert_file", text(own, "certificate-file"));
    tls.put_text("key_file", text(own, "private-key-file"));
}

fn schedule(keys: &mut Keys, endpoint: &Value, client: &Value, slowest: Option<u64>) {
    let interval = text(endpoint, "interval");
    let timeout = text(client, "timeout");
    let millis = |text: &Option<String>| text.as_deref().and_then(quantity::millis);
    let interval_ms = millis(&interval).unwrap_or(60_000);
    let timeout_ms = millis(&timeout).unwrap_or(10_000);
    keys.put_plain("interval", interval.filter(|_| interval_ms != 60_000));
    // A limit on the response time becomes the timeout.
    let limit = slowest.map_or(timeout_ms, |slowest| timeout_ms.min(slowest));
    let limit = limit.min(interval_ms);
    if limit != 10_000 {
        let written = if limit.is_multiple_of(1_000) {
            format!("{}s", limit / 1_000)
        } else {
            format!("{limit}ms")
        };
        keys.put("timeout", Node::plain(written));
    }
    let alert = items(endpoint, "alerts").first();
    let threshold = |key| alert.and_then(|alert| text(alert, key));
    keys.put_plain("fall", threshold("failure-threshold"));
    keys.put_plain("rise", threshold("success-threshold"));
}
