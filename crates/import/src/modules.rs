//! Converts blackbox_exporter modules to probes.

use std::collections::HashMap;

use config_reader::pattern;
use serde_json::Value;

use crate::builder::{Keys, Node};
use crate::{is_set, items, pairs, text};

/// The modules of all input files, by name.
pub(crate) type Modules<'v> = HashMap<&'v str, &'v Value>;

/// A probe's kind, settings and warnings, or the reason why it cannot be converted.
pub(crate) type Converted = Result<(&'static str, Node, Vec<String>), String>;

/// Converts the module `name` for `target`. `module` is `None` if no input file defines it. A
/// non-empty `hostname` overrides the target's host name in requests.
pub(crate) fn probe(name: &str, module: Option<&Value>, target: &str, hostname: &str) -> Converted {
    let Some(module) = module else {
        return guessed(name, target);
    };
    let prober = text(module, "prober").unwrap_or_default();
    let own = &module[&prober];
    let (kind, probe, ignored) = match &*prober {
        "http" => http(own, target, hostname),
        "tcp" => tcp(own, target)?,
        "icmp" => icmp(own, target),
        "grpc" => grpc(own, target),
        "dns" => dns(own, target),
        other => {
            return Err(format!(
                "the prober '{other}' of module '{name}' is not supported"
            ));
        }
    };
    let ignored = ignored.into_iter();
    let warnings = ignored.map(|key| format!("'{key}' of module '{name}' is ignored"));
    Ok((kind, probe, warnings.collect()))
}

/// A probe's kind and settings, and the module's keys that were ignored.
type Part = (&'static str, Node, Vec<String>);

const COMMON_KEYS: [&str; 3] = [
    "preferred_ip_protocol",
    "ip_protocol_fallback",
    "tls_config",
];

fn unknown_keys(module: &Value, known: &[&str]) -> Vec<String> {
    let mut ignored = crate::unknown_keys(module, &[known, &COMMON_KEYS].concat());
    let tls = &module["tls_config"];
    let known = [
        "ca_file",
        "cert_file",
        "key_file",
        "server_name",
        "insecure_skip_verify",
        "min_version",
    ];
    ignored.extend(crate::unknown_keys(tls, &known));
    ignored
}

/// Infers the probe from the name of an undefined module.
fn guessed(name: &str, target: &str) -> Converted {
    let warning = vec![format!(
        "module '{name}' is not in the input files, so the probe was inferred from its name"
    )];
    if name.starts_with("http") || target.starts_with("http") {
        Ok(("http", Node::text(with_scheme(target)), warning))
    } else if name.starts_with("tcp") {
        Ok(("tcp", Node::text(target), warning))
    } else if name.contains("icmp") || name.contains("ping") {
        Ok(("icmp", Node::text(target), warning))
    } else {
        Err(format!(
            "module '{name}' is not in the input files; add the module file to the command"
        ))
    }
}

fn with_scheme(target: &str) -> String {
    if target.starts_with("http://") || target.starts_with("https://") {
        target.to_owned()
    } else {
        format!("http://{target}")
    }
}

fn icmp(module: &Value, target: &str) -> Part {
    let mut probe = Keys::default();
    probe.put("address", Node::text(target));
    probe.put("ip", family(module));
    ("icmp", probe.short("address"), unknown_keys(module, &[]))
}

/// An HTTP probe of `url` with the authentication, TLS and proxy settings of a scrape job.
pub(crate) fn scraped(url: &str, job: &Value) -> Part {
    const JOB_KEYS: [&str; 9] = [
        "authorization",
        "basic_auth",
        "bearer_token",
        "bearer_token_file",
        "follow_redirects",
        "http_headers",
        "oauth2",
        "proxy_url",
        "tls_config",
    ];
    let own = JOB_KEYS.iter();
    let own = own.filter_map(|key| Some(((*key).to_owned(), job.get(key)?.clone())));
    http(&Value::Object(own.collect()), url, "")
}

fn http(module: &Value, target: &str, hostname: &str) -> Part {
    let mut ignored = unknown_keys(
        module,
        &[
            "method",
            "headers",
            "http_headers",
            "body",
            "follow_redirects",
            "no_follow_redirects",
            "fail_if_body_not_matches_regexp",
            "fail_if_body_matches_regexp",
            "fail_if_header_matches",
            "fail_if_header_not_matches",
            "valid_status_codes",
            "proxy_url",
            "bearer_token",
            "bearer_token_file",
            "authorization",
            "basic_auth",
            "compression",
            "enable_http2",
        ],
    );
    let mut probe = Keys::default();
    probe.put("url", Node::text(with_scheme(target)));
    probe.put_text(
        "method",
        text(module, "method").filter(|method| method != "GET"),
    );
    let headers = request_headers(module, hostname, &mut ignored);
    probe.put("headers", Node::Map(headers));
    probe.put_text("body", text(module, "body"));
    let follows = text(module, "follow_redirects").as_deref() != Some("false");
    if !follows || is_set(module, "no_follow_redirects") {
        probe.put("follow_redirects", Node::plain(false));
    }
    let mut body = Keys::default();
    body.put(
        "matches",
        patterns(module, "fail_if_body_not_matches_regexp"),
    );
    body.put(
        "not_matches",
        patterns(module, "fail_if_body_matches_regexp"),
    );
    let mut expect = Keys::default();
    let statuses = items(module, "valid_status_codes").iter().map(Node::plain);
    expect.put("status", Node::List(statuses.collect()));
    expect.put("body", body.map());
    expect.put("headers", response_headers(module, &mut ignored));
    probe.put("expect", expect.map());
    let is_secure = target.starts_with("https://");
    tls_and_family(&mut probe, module, if is_secure { hostname } else { "" });
    probe.put_text("proxy", text(module, "proxy_url"));
    if let Some(bearer) = bearer(module) {
        probe.put("auth", bearer);
    }
    if let Some(basic) = module.get("basic_auth").filter(|basic| basic.is_object()) {
        let mut keys = Keys::default();
        for key in ["username", "password", "password_file"] {
            keys.put_text(key, text(basic, key));
        }
        probe.put("auth", Node::single("basic", keys.map()));
    }
    ("http", probe.short("url"), ignored)
}

/// The request headers, as strings or file references.
fn request_headers(
    module: &Value,
    hostname: &str,
    ignored: &mut Vec<String>,
) -> Vec<(String, Node)> {
    let mut headers = pairs(module.get("headers"));
    let other = &module["authorization"];
    let scheme = text(other, "type").filter(|scheme| !scheme.eq_ignore_ascii_case("bearer"));
    if let Some(scheme) = scheme {
        match text(other, "credentials") {
            Some(secret) => {
                headers.push(("Authorization".to_owned(), format!("{scheme} {secret}")))
            }
            None => ignored.push("authorization".to_owned()),
        }
    }
    if !hostname.is_empty() && !crate::has_header(&headers, "host") {
        headers.push(("Host".to_owned(), hostname.to_owned()));
    }
    let headers = headers.into_iter();
    let mut headers: Vec<_> = headers
        .map(|(name, value)| (name, Node::Text(value)))
        .collect();
    let lists = module.get("http_headers").and_then(Value::as_object);
    for (name, sources) in lists.into_iter().flatten() {
        let texts = ["values", "secrets"]
            .iter()
            .flat_map(|key| items(sources, key));
        let texts = texts.filter_map(Value::as_str).map(Node::text);
        let files = items(sources, "files").iter().filter_map(Value::as_str);
        let files = files.map(|path| Node::single("file", Node::text(path)));
        let mut values = texts.chain(files);
        headers.extend(values.next().map(|value| (name.clone(), value)));
        if values.next().is_some() {
            ignored.push(format!("http_headers.{name}[1:]"));
        }
    }
    headers
}

/// The expectations for response headers.
fn response_headers(module: &Value, ignored: &mut Vec<String>) -> Node {
    let mut rules: Vec<(String, Node)> = Vec::new();
    for (key, operator) in [
        ("fail_if_header_not_matches", "matches"),
        ("fail_if_header_matches", "not_matches"),
    ] {
        for rule in items(module, key) {
            let (Some(name), Some(regex)) = (text(rule, "header"), text(rule, "regexp")) else {
                continue;
            };
            if crate::has_header(&rules, &name) || is_set(rule, "allow_missing") {
                ignored.push(format!("{key}[{name}]"));
                continue;
            }
            let mut expected = Keys::default();
            expected.put(operator, Node::text(to_regex(&regex)));
            if operator == "not_matches" {
                expected.put("present", Node::plain(true));
            }
            rules.push((name, expected.map()));
        }
    }
    Node::Map(rules)
}

/// The bearer token, from either `bearer_token` or `authorization`.
fn bearer(module: &Value) -> Option<Node> {
    let other = &module["authorization"];
    let scheme = text(other, "type").unwrap_or_else(|| "Bearer".to_owned());
    let mut keys = Keys::default();
    keys.put_text("token", text(module, "bearer_token"));
    keys.put_text("token_file", text(module, "bearer_token_file"));
    if scheme.eq_ignore_ascii_case("bearer") {
        keys.put_text("token", text(other, "credentials"));
        keys.put_text("token_file", text(other, "credentials_file"));
    }
    (!keys.is_empty()).then(|| Node::single("bearer", keys.map()))
}

fn grpc(module: &Value, target: &str) -> Part {
    let mut probe = Keys::default();
    probe.put("address", Node::text(target));
    probe.put_text(
        "service",
        text(module, "service").filter(|service| !service.is_empty()),
    );
    let has_tls = is_set(module, "tls");
    tls_and_family(&mut probe, if has_tls { module } else { &Value::Null }, "");
    if has_tls && !probe.has("tls") {
        probe.put("tls", Node::plain(true));
    }
    let ignored = unknown_keys(module, &["service", "tls"]);
    ("grpc", probe.short("address"), ignored)
}

/// Detects the STARTTLS protocol from the commands that are sent.
fn starttls_protocol(exchanges: &[Value]) -> Option<&'static str> {
    let commands = exchanges
        .iter()
        .filter_map(|exchange| text(exchange, "send"));
    let commands: Vec<String> = commands.map(|commands| commands.to_uppercase()).collect();
    let sends = |word: &str| commands.iter().any(|commands| commands.contains(word));
    match () {
        () if sends("EHLO") || sends("HELO") => Some("smtp"),
        () if sends("STLS") => Some("pop3"),
        () if sends("AUTH TLS") => Some("ftp"),
        () if sends("STARTTLS") => Some("imap"),
        () => None,
    }
}

fn tcp(module: &Value, target: &str) -> Result<Part, String> {
    let mut ignored = unknown_keys(module, &["query_response", "tls"]);
    let mut dialogue = Vec::new();
    let exchanges = items(module, "query_response");
    let start = exchanges
        .iter()
        .position(|exchange| is_set(exchange, "starttls"));
    let protocol = match start {
        Some(at) => {
            let protocol = starttls_protocol(&exchanges[..=at]);
            Some(protocol.ok_or("this STARTTLS dialogue is not supported")?)
        }
        None => None,
    };
    // The probe performs the steps up to STARTTLS itself.
    for exchange in &exchanges[start.map_or(0, |at| at + 1)..] {
        let send = text(exchange, "send");
        if send.as_ref().is_some_and(|send| send.contains("${")) {
            return Err("a dialogue that sends captured groups is not supported".to_owned());
        }
        let mut step = |key: &str, value: Option<String>| {
            dialogue.extend(value.map(|value| Node::single(key, Node::text(value))));
        };
        step(
            "expect",
            text(exchange, "expect").map(|regex| to_regex(&regex)),
        );
        let bytes = text(exchange, "expect_bytes");
        step("expect", bytes.map(|bytes| regex::escape(&bytes)));
        ignored.extend(crate::unknown_keys(
            exchange,
            &["expect", "expect_bytes", "send", "starttls"],
        ));
        // The exporter appends a newline to everything that it sends.
        step("send", send.map(|send| format!("{send}\n")));
    }
    let mut probe = Keys::default();
    probe.put("address", Node::text(target));
    probe.put_text("starttls", protocol.map(str::to_owned));
    probe.put("dialogue", Node::List(dialogue));
    let has_tls = is_set(module, "tls") || protocol.is_some();
    tls_and_family(&mut probe, if has_tls { module } else { &Value::Null }, "");
    if has_tls && protocol.is_none() && !probe.has("tls") {
        probe.put("tls", Node::plain(true));
    }
    if !has_tls {
        probe.put("ip", family(module));
    }
    Ok(("tcp", probe.short("address"), ignored))
}

fn dns(module: &Value, server: &str) -> Part {
    let mut ignored = unknown_keys(
        module,
        &[
            "query_name",
            "query_type",
            "transport_protocol",
            "dns_over_tls",
            "valid_rcodes",
            "recursion_desired",
        ],
    );
    ignored.retain(|key| key != "query_class" || text(module, key).as_deref() != Some("IN"));
    let mut probe = Keys::default();
    probe.put_text("name", text(module, "query_name"));
    let kind = text(module, "query_type").unwrap_or_else(|| "ANY".to_owned());
    probe.put("type", Node::text(kind));
    probe.put("server", Node::text(server));
    if is_set(module, "dns_over_tls") {
        probe.put("transport", Node::text("tls"));
        tls_and_family(&mut probe, module, "");
    } else {
        let transport = text(module, "transport_protocol");
        probe.put_text("transport", transport.filter(|t| t != "udp"));
        probe.put("ip", family(module));
    }
    match items(module, "valid_rcodes") {
        [] => {}
        [Value::String(code)] => probe.put("expect", Node::single("code", Node::text(code))),
        _ => ignored.push("valid_rcodes".to_owned()),
    }
    ("dns", probe.map(), ignored)
}

/// Adds the TLS and IP family settings, which all probers share.
fn tls_and_family(probe: &mut Keys, module: &Value, hostname: &str) {
    let config = &module["tls_config"];
    let mut tls = Keys::default();
    tls.put_text("ca_file", text(config, "ca_file"));
    let name = text(config, "server_name");
    let name = name.or_else(|| (!hostname.is_empty()).then(|| hostname.to_owned()));
    tls.put_text("server_name", name);
    tls.put_text("cert_file", text(config, "cert_file"));
    tls.put_text("key_file", text(config, "key_file"));
    match text(config, "min_version").as_deref() {
        Some("TLS10") => tls.put("min_version", Node::text("1.0")),
        Some("TLS11") => tls.put("min_version", Node::text("1.1")),
        Some("TLS12") => tls.put("min_version", Node::text("1.2")),
        Some("TLS13") => tls.put("min_version", Node::text("1.3")),
        _ => {}
    }
    if is_set(config, "insecure_skip_verify") {
        tls.put("verify", Node::plain(false));
    }
    probe.put("tls", tls.map());
    probe.put("ip", family(module));
}

/// The value of `ip`. It is empty, and so omitted, where the default (IPv4 first) is suitable.
fn family(module: &Value) -> Node {
    let is_fixed = text(module, "ip_protocol_fallback").as_deref() == Some("false");
    match text(module, "preferred_ip_protocol").as_deref() {
        Some("ip6") | None if is_fixed => Node::plain("ipv6"),
        Some("ip6") => Node::plain("prefer_ipv6"),
        Some(_) if is_fixed => Node::plain("ipv4"),
        _ => Node::List(Vec::new()),
    }
}

fn patterns(module: &Value, key: &str) -> Node {
    let patterns = items(module, key)
        .iter()
        .filter_map(Value::as_str)
        .map(to_regex);
    Node::texts(patterns.collect())
}

/// Keeps a pattern that the regex crate accepts, and translates any other from Go's syntax.
fn to_regex(pattern: &str) -> String {
    match pattern::from_go(pattern) {
        Ok(translated) if regex::Regex::new(pattern).is_err() => translated,
        _ => pattern.to_owned(),
    }
}
