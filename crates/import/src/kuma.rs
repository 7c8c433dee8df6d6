//! Imports Uptime Kuma: a 1.x backup, a list of monitors, or the `monitor` table as JSON.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::path::Path;

use config_reader::error::ConfigError;
use config_reader::text::encode_segment;
use serde_json::Value;
use url::Url;

use crate::builder::{Builder, Entry, Keys, Node};
use crate::conditions::OPERATORS;
use crate::{file_error, is_set, items, pairs, sinks, text};

pub(crate) fn convert(files: &[(&Path, Value)]) -> Result<Builder, Vec<ConfigError>> {
    let mut builder = Builder::default();
    let mut defaults = Keys::default();
    defaults.put("interval", Node::plain("60s"));
    defaults.put("timeout", Node::plain("48s"));
    // Kuma changes state after one result, unless the monitor has retries.
    defaults.put("fall", Node::plain(1));
    defaults.put("rise", Node::plain(1));
    builder.section("defaults", defaults.map());
    for (path, tree) in files {
        let lists = ["monitorList", "monitors"].map(|key| tree.get(key));
        let list = tree
            .as_array()
            .or_else(|| lists.into_iter().flatten().find_map(Value::as_array));
        let Some(monitors) = list else {
            let message = "expected an Uptime Kuma backup or the output of `sqlite3 -json kuma.db \
                 'select * from monitor'`";
            return Err(vec![file_error(path, message)]);
        };
        let names = monitors
            .iter()
            .filter_map(|m| Some((text(m, "id")?, text(m, "name")?)));
        let names: HashMap<String, String> = names.collect();
        let proxies = items(tree, "proxyList");
        let sinks = sinks(tree);
        for monitor in monitors {
            if text(monitor, "type").as_deref() != Some("group") {
                let mut target = target(monitor, &names, proxies);
                let notified = monitor.get("notificationIDList").and_then(Value::as_object);
                let notified = notified
                    .into_iter()
                    .flatten()
                    .filter(|(_, is_on)| **is_on == Value::Bool(true));
                target.sinks = notified
                    .filter_map(|(id, _)| sinks.get(id))
                    .map(|sink| sink.name.clone())
                    .collect();
                builder.targets.push(target);
            }
        }
        builder.sinks.extend(sinks.into_values());
    }
    Ok(builder)
}

/// The notifications of a backup, by ID. Their settings are JSON inside a string.
fn sinks(backup: &Value) -> BTreeMap<String, Entry> {
    let notifications = items(backup, "notificationList").iter();
    let notifications = notifications.filter_map(|notification| {
        let settings = text(notification, "config")?;
        let settings: Value = serde_json::from_str(&settings).ok()?;
        let name = text(notification, "name").unwrap_or_default();
        Some((
            text(notification, "id")?,
            sinks::from_kuma(&name, &settings),
        ))
    });
    notifications.collect()
}

/// Reads a field that has different names in a backup and in the database.
fn either(monitor: &Value, names: [&str; 2]) -> Option<String> {
    names.into_iter().find_map(|name| text(monitor, name))
}

fn is_on(monitor: &Value, names: [&str; 2]) -> bool {
    either(monitor, names).is_some_and(|value| value == "1" || value == "true")
}

fn target(monitor: &Value, names: &HashMap<String, String>, proxies: &[Value]) -> Entry {
    let name = text(monitor, "name").unwrap_or_default();
    let parent = text(monitor, "parent").and_then(|id| names.get(&id).cloned());
    let mut target = Entry::named(&name);
    target.group = parent;
    let kind = text(monitor, "type").unwrap_or_else(|| "http".to_owned());
    match &*kind {
        "http" | "keyword" | "json-query" => http(&mut target, monitor, &name, &kind, proxies),
        "port" => {
            let host = text(monitor, "hostname").unwrap_or_default();
            let host = if host.contains(':') {
                format!("[{host}]")
            } else {
                host
            };
            let port = text(monitor, "port").unwrap_or_default();
            target.keys.put("tcp", Node::text(format!("{host}:{port}")));
        }
        "ping" => target.keys.put_text("icmp", text(monitor, "hostname")),
        "push" => {
            let seconds = text(monitor, "interval").unwrap_or_else(|| "60".to_owned());
            let mut push = Keys::default();
            push.put("every", Node::plain(format!("{seconds}s")));
            let token = either(monitor, ["pushToken", "push_token"]);
            push.put_text("token", token.clone());
            target.keys.put("push", push.short("every"));
            let token = token.map_or_else(String::new, |token| format!("token={token}&"));
            target.warn(format!(
                "{name} is a push target: send its heartbeats to /v1/push/{}?{token}status=up",
                encode_segment(&name)
            ));
            return target;
        }
        "dns" => dns(&mut target, monitor),
        other => {
            let host = text(monitor, "hostname").map(|host| format!(": {host}"));
            let host = host.unwrap_or_default();
            target.warn(format!(
                "{name} ({other}{host}) is skipped because its type is not supported"
            ));
            return target;
        }
    }
    let seconds: f64 = number(monitor, "interval").unwrap_or(60.0);
    if (seconds - 60.0).abs() > f64::EPSILON {
        target
            .keys
            .put("interval", Node::plain(format!("{seconds}s")));
    }
    // Kuma's default timeout is 80% of the interval.
    let limit = number::<f64>(monitor, "timeout").filter(|&s| s > 0.0);
    let limit = limit.unwrap_or((seconds * 0.8).min(48.0)).min(seconds);
    if (limit - 48.0).abs() > f64::EPSILON {
        target.keys.put("timeout", Node::plain(format!("{limit}s")));
    }
    let retries: u32 = number(monitor, "maxretries").unwrap_or(0);
    if retries > 0 {
        target.keys.put("fall", Node::plain(retries + 1));
    }
    let mut is_paused = matches!(text(monitor, "active").as_deref(), Some("0" | "false"));
    let login = either(monitor, ["authMethod", "auth_method"]).unwrap_or_default();
    let is_http = target.keys.has("http");
    for (applies, feature) in [
        (
            is_on(monitor, ["upsideDown", "upside_down"]),
            "upside-down mode",
        ),
        (
            is_http && proxy(monitor, proxies).is_err(),
            "its proxy configuration",
        ),
        (
            is_http && !matches!(&*login, "" | "basic" | "null"),
            "authentication other than basic",
        ),
    ] {
        if applies {
            target.warn(format!(
                "{name} is paused because {feature} is not supported"
            ));
            is_paused = true;
        }
    }
    if is_paused {
        target.keys.put("paused", Node::plain(true));
    }
    let tags = items(monitor, "tags").iter();
    let tags = tags.filter_map(|tag| {
        let value = text(tag, "value").unwrap_or_else(|| "true".to_owned());
        Some((text(tag, "name")?, value))
    });
    target.keys.put("labels", Node::pairs(tags.collect()));
    target
}

/// The URL of the monitor's proxy, if any. Fails if the proxy is unknown or unsupported.
fn proxy(monitor: &Value, proxies: &[Value]) -> Result<Option<String>, ()> {
    let Some(id) = either(monitor, ["proxyId", "proxy_id"]) else {
        return Ok(None);
    };
    let mut known = proxies.iter();
    let proxy = known
        .find(|proxy| text(proxy, "id").as_ref() == Some(&id))
        .ok_or(())?;
    let (host, port) = (
        text(proxy, "host").ok_or(())?,
        text(proxy, "port").ok_or(())?,
    );
    let scheme = match text(proxy, "protocol").as_deref() {
        Some("http") => "http",
        Some("socks" | "socks5" | "socks5h") => "socks5",
        _ => return Err(()),
    };
    let mut url = Url::parse(&format!("{scheme}://{host}:{port}")).map_err(|_| ())?;
    if is_set(proxy, "auth") {
        url.set_username(&text(proxy, "username").unwrap_or_default())?;
        url.set_password(text(proxy, "password").as_deref())?;
    }
    Ok(Some(url.as_str().trim_end_matches('/').to_owned()))
}

fn dns(target: &mut Entry, monitor: &Value) {
    let mut probe = Keys::default();
    let kind = text(monitor, "dns_resolve_type").unwrap_or_else(|| "A".to_owned());
    let name = text(monitor, "hostname").unwrap_or_default();
    let name = match (&*kind, name.parse::<IpAddr>()) {
        ("PTR", Ok(ip)) => reverse_name(ip),
        _ => name,
    };
    probe.put("name", Node::text(name));
    probe.put_text("type", Some(kind).filter(|kind| kind != "A"));
    let servers = text(monitor, "dns_resolve_server").unwrap_or_default();
    let mut servers = servers.split(',').map(str::trim).filter(|s| !s.is_empty());
    let port = text(monitor, "port").filter(|port| port != "53" && port != "0");
    let server = servers.next().map(|server| match &port {
        Some(port) if server.contains(':') => format!("[{server}]:{port}"),
        Some(port) => format!("{server}:{port}"),
        None => server.to_owned(),
    });
    probe.put_text("server", server);
    if servers.next().is_some() {
        target.warn("only the first name server is queried");
    }
    let conditions = text(monitor, "conditions").unwrap_or_default();
    let conditions: Value = serde_json::from_str(&conditions).unwrap_or_default();
    let conditions = conditions.as_array().map_or(&[][..], Vec::as_slice);
    let mut expect = Keys::default();
    match conditions {
        [] => {}
        [one] => match record(one) {
            Some(pattern) => expect.put("matches", Node::Text(pattern)),
            None => target.warn("the condition is not supported and is ignored"),
        },
        _ => target.warn("multiple conditions are not supported and are ignored"),
    }
    probe.put("expect", expect.map());
    target.keys.put("dns", probe.short("name"));
}

/// Converts a condition on DNS records to a regular expression.
fn record(condition: &Value) -> Option<String> {
    let value = regex::escape(&text(condition, "value")?);
    let is_record = text(condition, "variable")? == "record";
    let pattern = match &*text(condition, "operator")? {
        "equals" => format!("^{value}$"),
        "contains" => value,
        "starts_with" => format!("^{value}"),
        "ends_with" => format!("{value}$"),
        _ => return None,
    };
    is_record.then_some(pattern)
}

/// The name for a reverse DNS lookup.
fn reverse_name(ip: IpAddr) -> String {
    match ip {
        IpAddr::V4(ip) => {
            let [a, b, c, d] = ip.octets();
            format!("{d}.{c}.{b}.{a}.in-addr.arpa")
        }
        IpAddr::V6(ip) => {
            let digits = format!("{:032x}", u128::from(ip));
            let digits = digits.chars().rev().map(|digit| format!("{digit}."));
            digits.collect::<String>() + "ip6.arpa"
        }
    }
}

fn http(target: &mut Entry, monitor: &Value, name: &str, kind: &str, proxies: &[Value]) {
    let mut probe = Keys::default();
    probe.put_text("url", text(monitor, "url"));
    let method = text(monitor, "method").map(|method| method.to_uppercase());
    probe.put_text("method", method.filter(|method| method != "GET"));
    let headers = monitor.get("headers").cloned().unwrap_or_default();
    let headers = match headers.as_str().map(serde_json::from_str) {
        Some(parsed) => parsed.unwrap_or_default(),
        None => headers,
    };
    let mut headers = pairs(Some(&headers));
    let body = text(monitor, "body");
    if body.is_some() && !crate::has_header(&headers, "content-type") {
        let encoding = either(monitor, ["httpBodyEncoding", "http_body_encoding"]);
        let kind = match encoding.as_deref() {
            Some("form") => "application/x-www-form-urlencoded",
            Some("xml") => "text/xml; charset=utf-8",
            _ => "application/json",
        };
        headers.push(("Content-Type".to_owned(), kind.to_owned()));
    }
    probe.put("headers", Node::pairs(headers));
    probe.put_text("body", body);
    match text(monitor, "maxredirects").as_deref() {
        Some("0") => probe.put("follow_redirects", Node::plain(false)),
        Some("10") | None => {}
        Some(limit) => probe.put("max_redirects", Node::plain(limit)),
    }
    let mut expect = Keys::default();
    expect.put("status", statuses(monitor));
    let mut body = Keys::default();
    let keyword = text(monitor, "keyword").map(|word| regex::escape(&word));
    let is_inverted = is_on(monitor, ["invertKeyword", "invert_keyword"]);
    if kind == "keyword" {
        let key = if is_inverted {
            "not_matches"
        } else {
            "matches"
        };
        body.put_text(key, keyword);
    }
    if kind == "json-query" {
        match json(monitor) {
            Some(rule) => body.put("json", rule),
            None => target.warn(format!(
                "the JSON query of {name} is not supported; only the status is checked"
            )),
        }
    }
    expect.put("body", body.map());
    probe.put("expect", expect.map());
    probe.put_text("proxy", proxy(monitor, proxies).ok().flatten());
    if is_on(monitor, ["ignoreTls", "ignore_tls"]) {
        probe.put("tls", Node::single("verify", Node::plain(false)));
    }
    if let Some(user) = text(monitor, "basic_auth_user") {
        let mut basic = Keys::default();
        basic.put("username", Node::text(user));
        let password = text(monitor, "basic_auth_pass").unwrap_or_default();
        basic.put("password", Node::text(password));
        probe.put("auth", Node::single("basic", basic.map()));
    }
    target.keys.put("http", probe.short("url"));
}

/// Reads `["200-299", "401"]`, as a list or as JSON in a string. The default yields an empty list.
fn statuses(monitor: &Value) -> Node {
    let list = match monitor["accepted_statuscodes_json"].as_str() {
        Some(text) => serde_json::from_str(text).unwrap_or_default(),
        None => monitor["accepted_statuscodes"].clone(),
    };
    let codes = list.as_array().into_iter().flatten();
    let codes = codes.filter_map(Value::as_str);
    let codes: Vec<Node> = codes
        .map(|code| match code.parse::<u16>() {
            Ok(_) => Node::plain(code),
            Err(_) => Node::text(code),
        })
        .collect();
    if codes == [Node::text("200-299")] {
        return Node::List(Vec::new());
    }
    Node::List(codes)
}

/// Converts a JSONata query if it is a plain path, which is also valid JSONPath.
fn json(monitor: &Value) -> Option<Node> {
    let path = either(monitor, ["jsonPath", "json_path"])?;
    let is_path = path
        .chars()
        .all(|c| c.is_ascii_alphanumeric() || "$_.[]".contains(c));
    let operator = either(monitor, ["jsonPathOperator", "json_path_operator"]);
    let operator = match operator.as_deref().unwrap_or("==") {
        "contains" => "matches",
        sign => OPERATORS.iter().find(|(known, _)| *known == sign)?.1,
    };
    let path = path.trim_start_matches('$').trim_start_matches('.');
    let expected = either(monitor, ["expectedValue", "expected_value"])?;
    let expected = match operator {
        "matches" => regex::escape(&expected),
        _ => expected,
    };
    let mut rule = Keys::default();
    let is_bare = path.is_empty() || path.starts_with('[');
    let dot = if is_bare { "" } else { "." };
    rule.put("path", Node::text(format!("${dot}{path}")));
    let is_number = operator != "matches" && expected.parse::<f64>().is_ok();
    let is_plain = is_number || matches!(&*expected, "true" | "false");
    let node = if is_plain { Node::Plain } else { Node::Text };
    rule.put(operator, node(expected));
    is_path.then(|| rule.map())
}

fn number<T: std::str::FromStr>(monitor: &Value, key: &str) -> Option<T> {
    text(monitor, key)?.parse().ok()
}
