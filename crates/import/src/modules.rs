//! What a module of blackbox_exporter asks, as a probe of ours.

use std::collections::HashMap;

use config_reader::pattern;
use serde_json::Value;

use crate::draft::{Keys, Node};
use crate::{is_set, items, pairs, text};

/// The modules that were given, by name.
pub(crate) type Modules<'v> = HashMap<&'v str, &'v Value>;

/// A probe, and what must be said of it; or why there is none.
pub(crate) type Made = Result<(&'static str, Node, Vec<String>), String>;

/// The probe of `target` by `module`, which is called `name`; none if its file was not given.
/// `hostname` is asked for in place of the target's own, if there is one.
pub(crate) fn probe(name: &str, module: Option<&Value>, target: &str, hostname: &str) -> Made {
    let Some(module) = module else {
        return guessed(name, target);
    };
    let prober = text(module, "prober").unwrap_or_default();
    let own = module.get(&prober).unwrap_or(&Value::Null);
    let (kind, probe, left_out) = match &*prober {
        "http" => http(own, target, hostname),
        "tcp" => tcp(own, target)?,
        "icmp" => icmp(own, target),
        "grpc" => grpc(own, target),
        "dns" => dns(own, target),
        other => {
            return Err(format!(
                "the prober '{other}' of the module '{name}' has no equal in this version"
            ));
        }
    };
    let left_out = left_out.into_iter();
    let remarks = left_out.map(|key| format!("'{key}' of the module '{name}' is left out"));
    Ok((kind, probe, remarks.collect()))
}

/// A probe, and the module's keys that it does without.
type Part = (&'static str, Node, Vec<String>);

/// What every prober takes.
const OF_ALL: [&str; 3] = [
    "preferred_ip_protocol",
    "ip_protocol_fallback",
    "tls_config",
];

fn others(module: &Value, known: &[&str]) -> Vec<String> {
    let mut left_out = crate::others(module, &[known, &OF_ALL].concat());
    let tls = module.get("tls_config").unwrap_or(&Value::Null);
    let known = [
        "ca_file",
        "cert_file",
        "key_file",
        "server_name",
        "insecure_skip_verify",
        "min_version",
    ];
    left_out.extend(crate::others(tls, &known));
    left_out
}

/// Without its file only the name tells what a module does.
fn guessed(name: &str, target: &str) -> Made {
    let remark = vec![format!(
        "the module '{name}' was not given: this is what its name says"
    )];
    if name.starts_with("http") || target.starts_with("http") {
        Ok(("http", Node::text(with_scheme(target)), remark))
    } else if name.starts_with("tcp") {
        Ok(("tcp", Node::text(target), remark))
    } else if name.contains("icmp") || name.contains("ping") {
        Ok(("icmp", Node::text(target), remark))
    } else {
        Err(format!("the module '{name}' was not given"))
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
    ("icmp", probe.short("address"), others(module, &[]))
}

/// A URL as a job of Prometheus asks for it: how it logs in, whom it trusts, through which proxy.
pub(crate) fn scraped(url: &str, job: &Value) -> Part {
    const OF_JOBS: [&str; 9] = [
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
    let own = OF_JOBS.iter();
    let own = own.filter_map(|key| Some(((*key).to_owned(), job.get(key)?.clone())));
    http(&Value::Object(own.collect()), url, "")
}

fn http(module: &Value, target: &str, hostname: &str) -> Part {
    let mut left_out = others(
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
    let headers = sent(module, hostname, &mut left_out);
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
    expect.put("headers", answered(module, &mut left_out));
    probe.put("expect", expect.map());
    let is_secure = target.starts_with("https://");
    common(&mut probe, module, if is_secure { hostname } else { "" });
    probe.put_text("proxy", text(module, "proxy_url"));
    if let Some(bearer) = bearer(module) {
        probe.put("auth", bearer);
    }
    if let Some(basic) = module.get("basic_auth").filter(|basic| basic.is_object()) {
        let mut keys = Keys::default();
        for key in ["username", "password", "password_file"] {
            keys.put_text(key, text(basic, key));
        }
        let mut auth = Keys::default();
        auth.put("basic", keys.map());
        probe.put("auth", auth.map());
    }
    ("http", probe.short("url"), left_out)
}

/// The headers of the request: texts, and files that hold them.
fn sent(module: &Value, hostname: &str, left_out: &mut Vec<String>) -> Vec<(String, Node)> {
    let mut headers = pairs(module.get("headers"));
    let other = module.get("authorization").unwrap_or(&Value::Null);
    let scheme = text(other, "type").filter(|scheme| !scheme.eq_ignore_ascii_case("bearer"));
    if let Some(scheme) = scheme {
        match text(other, "credentials") {
            Some(secret) => {
                headers.push(("Authorization".to_owned(), format!("{scheme} {secret}")))
            }
            None => left_out.push("authorization".to_owned()),
        }
    }
    if !hostname.is_empty()
        && !headers
            .iter()
            .any(|(name, _)| name.eq_ignore_ascii_case("host"))
    {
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
        let files = files.map(|path| Node::Map(vec![("file".to_owned(), Node::text(path))]));
        let mut values = texts.chain(files);
        headers.extend(values.next().map(|value| (name.clone(), value)));
        if values.next().is_some() {
            left_out.push(format!("http_headers.{name}, all but its first value,"));
        }
    }
    headers
}

/// What the headers of the answer must be.
fn answered(module: &Value, left_out: &mut Vec<String>) -> Node {
    let mut rules: Vec<(String, Node)> = Vec::new();
    for (key, ours) in [
        ("fail_if_header_not_matches", "matches"),
        ("fail_if_header_matches", "not_matches"),
    ] {
        for rule in items(module, key) {
            let (Some(name), Some(regex)) = (text(rule, "header"), text(rule, "regexp")) else {
                continue;
            };
            let is_taken = rules
                .iter()
                .any(|(known, _)| known.eq_ignore_ascii_case(&name));
            if is_taken || is_set(rule, "allow_missing") {
                left_out.push(format!("{key}, for {name},"));
                continue;
            }
            let mut expected = Keys::default();
            expected.put(ours, Node::text(self::ours(&regex)));
            if ours == "not_matches" {
                expected.put("present", Node::plain(true));
            }
            rules.push((name, expected.map()));
        }
    }
    Node::Map(rules)
}

/// A token in `Authorization`, as both ways to write it have it.
fn bearer(module: &Value) -> Option<Node> {
    let other = module.get("authorization").unwrap_or(&Value::Null);
    let scheme = text(other, "type").unwrap_or_else(|| "Bearer".to_owned());
    let mut keys = Keys::default();
    keys.put_text("token", text(module, "bearer_token"));
    keys.put_text("token_file", text(module, "bearer_token_file"));
    if scheme.eq_ignore_ascii_case("bearer") {
        keys.put_text("token", text(other, "credentials"));
        keys.put_text("token_file", text(other, "credentials_file"));
    }
    let mut auth = Keys::default();
    auth.put("bearer", keys.map());
    (!auth.is_empty()).then(|| auth.map())
}

fn grpc(module: &Value, target: &str) -> Part {
    let mut probe = Keys::default();
    probe.put("address", Node::text(target));
    probe.put_text(
        "service",
        text(module, "service").filter(|service| !service.is_empty()),
    );
    let has_tls = is_set(module, "tls");
    common(&mut probe, if has_tls { module } else { &Value::Null }, "");
    if has_tls && !probe.has("tls") {
        probe.put("tls", Node::plain(true));
    }
    let left_out = others(module, &["service", "tls"]);
    ("grpc", probe.short("address"), left_out)
}

/// The protocol in whose words these exchanges ask for TLS.
fn started(exchanges: &[Value]) -> Option<&'static str> {
    let said = exchanges
        .iter()
        .filter_map(|exchange| text(exchange, "send"));
    let said: Vec<String> = said.map(|said| said.to_uppercase()).collect();
    let says = |word: &str| said.iter().any(|said| said.contains(word));
    match () {
        () if says("EHLO") || says("HELO") => Some("smtp"),
        () if says("STLS") => Some("pop3"),
        () if says("AUTH TLS") => Some("ftp"),
        () if says("STARTTLS") => Some("imap"),
        () => None,
    }
}

fn tcp(module: &Value, target: &str) -> Result<Part, String> {
    let mut left_out = others(module, &["query_response", "tls"]);
    let mut dialogue = Vec::new();
    let exchanges = items(module, "query_response");
    let start = exchanges
        .iter()
        .position(|exchange| is_set(exchange, "starttls"));
    let protocol = match start {
        Some(at) => {
            let protocol = started(&exchanges[..=at]);
            Some(protocol.ok_or("this way to ask for TLS has no equal in this version")?)
        }
        None => None,
    };
    // What is said until TLS begins is the protocol's own.
    for exchange in &exchanges[start.map_or(0, |at| at + 1)..] {
        let send = text(exchange, "send");
        if send.as_ref().is_some_and(|send| send.contains("${")) {
            return Err(
                "a dialogue that repeats what it heard has no equal in this version".to_owned(),
            );
        }
        let mut step = |key: &str, value: Option<String>| {
            if let Some(value) = value {
                let mut keys = Keys::default();
                keys.put(key, Node::text(value));
                dialogue.push(keys.map());
            }
        };
        step("expect", text(exchange, "expect").map(|regex| ours(&regex)));
        let bytes = text(exchange, "expect_bytes");
        step("expect", bytes.map(|bytes| regex::escape(&bytes)));
        left_out.extend(crate::others(
            exchange,
            &["expect", "expect_bytes", "send", "starttls"],
        ));
        // The exporter ends what it sends with a line.
        step("send", send.map(|send| format!("{send}\n")));
    }
    let mut probe = Keys::default();
    probe.put("address", Node::text(target));
    probe.put_text("starttls", protocol.map(str::to_owned));
    probe.put("dialogue", Node::List(dialogue));
    let has_tls = is_set(module, "tls") || protocol.is_some();
    common(&mut probe, if has_tls { module } else { &Value::Null }, "");
    if has_tls && protocol.is_none() && !probe.has("tls") {
        probe.put("tls", Node::plain(true));
    }
    if !has_tls {
        probe.put("ip", family(module));
    }
    Ok(("tcp", probe.short("address"), left_out))
}

fn dns(module: &Value, server: &str) -> Part {
    let mut left_out = others(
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
    left_out.retain(|key| key != "query_class" || text(module, key).as_deref() != Some("IN"));
    let mut probe = Keys::default();
    probe.put_text("name", text(module, "query_name"));
    let kind = text(module, "query_type").unwrap_or_else(|| "ANY".to_owned());
    probe.put("type", Node::text(kind));
    probe.put("server", Node::text(server));
    if is_set(module, "dns_over_tls") {
        probe.put("transport", Node::text("tls"));
        common(&mut probe, module, "");
    } else {
        let transport = text(module, "transport_protocol");
        probe.put_text("transport", transport.filter(|t| t != "udp"));
        probe.put("ip", family(module));
    }
    match items(module, "valid_rcodes") {
        [] => {}
        [Value::String(code)] => {
            let mut expect = Keys::default();
            expect.put("code", Node::text(&**code));
            probe.put("expect", expect.map());
        }
        _ => left_out.push("valid_rcodes".to_owned()),
    }
    ("dns", probe.map(), left_out)
}

/// What all kinds of modules say alike.
fn common(probe: &mut Keys, module: &Value, hostname: &str) {
    let config = module.get("tls_config").unwrap_or(&Value::Null);
    let mut tls = Keys::default();
    tls.put_text("ca_file", text(config, "ca_file"));
    let name = text(config, "server_name");
    let name = name.or_else(|| (!hostname.is_empty()).then(|| hostname.to_owned()));
    tls.put_text("server_name", name);
    tls.put_text("cert_file", text(config, "cert_file"));
    tls.put_text("key_file", text(config, "key_file"));
    match text(config, "min_version").as_deref() {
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

/// Nothing where any address will do: ours tries IPv4 first, and nobody asks for that by name.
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
        .map(ours);
    Node::texts(patterns.collect())
}

/// A pattern as it is if our engine takes it, or else what it means.
fn ours(pattern: &str) -> String {
    match pattern::from_go(pattern) {
        Ok(ours) if regex::Regex::new(pattern).is_err() => ours,
        _ => pattern.to_owned(),
    }
}
