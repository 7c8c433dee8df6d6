//! Gatus: endpoints and their conditions.

use std::path::Path;

use config_reader::error::ConfigError;
use config_reader::quantity;
use serde_json::Value;

use crate::conditions::{Expected, Part};
use crate::draft::{Draft, Keys, Node, Target};
use crate::{fault, is_set, items, others, pairs, sinks, text};

pub(crate) fn draft(files: &[(&Path, Value)]) -> Result<Draft, Vec<ConfigError>> {
    let mut draft = Draft::with_variables();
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
    draft.section("defaults", defaults.map());
    for (path, tree) in files {
        let Some(sections) = tree.as_object() else {
            return Err(vec![fault(
                path,
                "this is no config of Gatus: it is no mapping",
            )]);
        };
        if !sections.contains_key("endpoints") && !sections.contains_key("external-endpoints") {
            return Err(vec![fault(
                path,
                "this is no config of Gatus: it has no 'endpoints'",
            )]);
        }
        for endpoint in items(tree, "endpoints") {
            draft.target(target(endpoint));
        }
        for endpoint in items(tree, "external-endpoints") {
            draft.target(reporting(endpoint));
        }
        for name in sections.keys() {
            match &**name {
                "endpoints" | "external-endpoints" => {}
                // Only anchors stand there.
                _ if name.starts_with("x-") => {}
                "alerting" => {
                    let providers = tree["alerting"].as_object().into_iter().flatten();
                    providers.for_each(|(kind, own)| draft.sink(sinks::of_gatus(kind, own)));
                }
                "maintenance" => {
                    if let Some(window) = window(&tree["maintenance"]) {
                        draft.window(window);
                    }
                }
                _ => draft.leave_out(format!("'{name}'")),
            }
        }
    }
    Ok(draft)
}

/// When nobody is told: from a moment of some days, or of each.
fn window(maintenance: &Value) -> Option<Target> {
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
    let mut window = Target {
        name: "maintenance".to_owned(),
        ..Target::default()
    };
    window
        .keys
        .put("cron", Node::text(format!("{minute} {hour} * * {days}")));
    window.keys.put_plain("for", text(maintenance, "duration"));
    window.keys.put_text("zone", text(maintenance, "timezone"));
    Some(window)
}

/// Whom an endpoint tells of its trouble.
fn tells(endpoint: &Value) -> Vec<String> {
    let alerts = items(endpoint, "alerts").iter();
    let alerts = alerts.filter(|alert| text(alert, "enabled").as_deref() != Some("false"));
    alerts.filter_map(|alert| text(alert, "type")).collect()
}

/// An endpoint that reports by itself.
fn reporting(endpoint: &Value) -> Target {
    let name = text(endpoint, "name").unwrap_or_default();
    let heartbeat = endpoint.get("heartbeat").unwrap_or(&Value::Null);
    let interval = text(heartbeat, "interval");
    let mut target = Target {
        group: text(endpoint, "group"),
        remarks: vec![format!(
            "{name} reports by itself: to /v1/push/{name} from now on, with ?status=down for a failure"
        )],
        name,
        tells: tells(endpoint),
        ..Target::default()
    };
    let mut push = Keys::default();
    // Without a heartbeat it is up for as long as it says nothing else.
    push.put("every", Node::plain(interval.as_deref().unwrap_or("400d")));
    push.put_text("token", text(endpoint, "token"));
    target.keys.put("push", push.short("every"));
    target
}

fn target(endpoint: &Value) -> Target {
    let name = text(endpoint, "name").unwrap_or_default();
    let url = text(endpoint, "url").unwrap_or_default();
    let conditions = items(endpoint, "conditions").iter();
    let conditions = conditions.filter_map(|c| c.as_str().map(str::to_owned));
    let mut expected = Expected::of(&conditions.collect::<Vec<_>>());
    let mut target = Target {
        name,
        group: text(endpoint, "group"),
        tells: tells(endpoint),
        ..Target::default()
    };
    let (slowest, is_upside_down) = (expected.slowest, expected.is_upside_down);
    let client = endpoint.get("client").unwrap_or(&Value::Null);
    let (scheme, place) = url.split_once("://").unwrap_or(("", &url));
    // A variable may hold all of a URL, and mostly of a page.
    let scheme = if scheme.is_empty() && url.starts_with('$') {
        "http"
    } else {
        scheme
    };
    let is_dns = endpoint.get("dns").is_some();
    let mut probe = Keys::default();
    match scheme {
        "http" | "https" if !is_dns => {
            target.remarks.extend(left_out(&mut expected));
            http(&mut probe, endpoint, client, &url, &mut target.remarks);
            probe.put("expect", expected.keys().map());
            target.keys.put("http", probe.short("url"));
        }
        "tcp" | "udp" if !is_dns => {
            let dialogue = dialogue(endpoint, &mut expected);
            target.remarks.extend(left_out(&mut expected));
            probe.put("address", Node::text(place));
            probe.put("dialogue", dialogue);
            target.keys.put(scheme, probe.short("address"));
        }
        "ssh" if !is_dns => {
            expected.only(&[]);
            target.remarks.extend(left_out(&mut expected));
            if endpoint.get("ssh").is_some_and(has_login) {
                let remark = "its login is left out: a greeting by SSH is all that is expected";
                target.remarks.push(remark.to_owned());
            }
            let greeting = vec![("expect".to_owned(), Node::text("^SSH-"))];
            probe.put("address", Node::text(place));
            probe.put("dialogue", Node::List(vec![Node::Map(greeting)]));
            target.keys.put("tcp", probe.map());
        }
        "tls" | "starttls" if !is_dns => {
            expected.only(&[Part::Certificate]);
            target.remarks.extend(left_out(&mut expected));
            probe.put("address", Node::text(place));
            if scheme == "starttls" {
                probe.put("starttls", Node::text("smtp"));
            }
            secured(&mut probe, client);
            probe.put_plain("cert_valid_for", expected.valid_for.take());
            target.keys.put("tls", probe.short("address"));
        }
        "grpc" | "grpcs" if !is_dns => {
            expected.only(&[]);
            target.remarks.extend(left_out(&mut expected));
            probe.put("address", Node::text(place));
            if scheme == "grpcs" {
                let mut tls = Keys::default();
                secured(&mut tls, client);
                let tls = if tls.is_empty() {
                    Node::plain(true)
                } else {
                    tls.map()
                };
                probe.put("tls", tls);
            }
            target.keys.put("grpc", probe.short("address"));
        }
        "icmp" if !is_dns => {
            expected.only(&[]);
            target.remarks.extend(left_out(&mut expected));
            probe.put("address", Node::text(place));
            match text(client, "network").as_deref() {
                Some("ip4") => probe.put("ip", Node::plain("ipv4")),
                Some("ip6") => probe.put("ip", Node::plain("ipv6")),
                _ => {}
            }
            target.keys.put("icmp", probe.short("address"));
        }
        _ if is_dns => {
            let asked = dns(endpoint, place, &mut expected);
            target.remarks.extend(left_out(&mut expected));
            target.keys.put("dns", asked);
        }
        _ => {
            let name = &target.name;
            let what = format!("{name} ({scheme}: {url}) has no equal in this version");
            target.remarks.push(what);
            return target;
        }
    }
    beat(&mut target, endpoint, client, slowest);
    let is_set = |key: &str| client.get(key).is_some_and(|value| !value.is_null());
    let whys = [
        (is_set("oauth2"), "logs in by OAuth2"),
        (is_set("identity-aware-proxy"), "logs in to a proxy"),
        (is_set("tunnel") || is_set("ssh-tunnel"), "goes through SSH"),
        (is_upside_down, "is good when nothing answers"),
    ];
    let why = whys.iter().find(|(is_so, _)| *is_so);
    if let Some((_, what)) = why {
        let name = &target.name;
        let remark = format!("{name} {what}, which has no equal in this version; so it is paused");
        target.remarks.push(remark);
    }
    if why.is_some() || text(endpoint, "enabled").as_deref() == Some("false") {
        target.keys.put("paused", Node::plain(true));
    }
    let labels = pairs(endpoint.get("extra-labels"));
    target.keys.put("labels", Node::pairs(labels));
    target.remarks.extend(unread(endpoint, client));
    target
}

/// Whether somebody is to log in.
fn has_login(ssh: &Value) -> bool {
    ["username", "password", "private-key"]
        .iter()
        .any(|key| text(ssh, key).is_some())
}

/// What is said of an endpoint beyond what is read here.
fn unread(endpoint: &Value, client: &Value) -> Vec<String> {
    const OF_ENDPOINT: [&str; 18] = [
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
        // Only how Gatus shows it, and its own saving.
        "ui",
        "store",
        "always-run",
    ];
    const OF_CLIENT: [&str; 11] = [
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
    let mut unread = others(endpoint, &OF_ENDPOINT);
    unread.extend(
        others(client, &OF_CLIENT)
            .iter()
            .map(|key| format!("client.{key}")),
    );
    let unread = unread.into_iter();
    unread.map(|key| format!("'{key}' is left out")).collect()
}

/// What is sent to a port, and what must come back.
fn dialogue(endpoint: &Value, expected: &mut Expected) -> Node {
    let step = |key: &str, text: String| Node::Map(vec![(key.to_owned(), Node::Text(text))]);
    // Without a body nothing is read.
    let Some(body) = text(endpoint, "body") else {
        expected.only(&[]);
        return Node::List(Vec::new());
    };
    expected.only(&[Part::Body]);
    let [matches, not_matches] = expected.patterns();
    if !not_matches.is_empty() {
        expected.only(&[]);
    }
    let answers = matches.into_iter().map(|pattern| step("expect", pattern));
    Node::List([step("send", body)].into_iter().chain(answers).collect())
}

/// A question to the name server at `server`. Whether anything answers is expected anyway.
fn dns(endpoint: &Value, server: &str, expected: &mut Expected) -> Node {
    let question = endpoint.get("dns").unwrap_or(&Value::Null);
    let mut probe = Keys::default();
    probe.put_text("name", text(question, "query-name"));
    probe.put_text(
        "type",
        text(question, "query-type").filter(|kind| kind != "A"),
    );
    probe.put("server", Node::text(server));
    let mut expect = Keys::default();
    let is_absent = expected.take("len([BODY]) == 0");
    if is_absent {
        expect.put("absent", Node::plain(true));
    } else {
        if let Some(code) = expected.take_value("[DNS_RCODE] == ") {
            expect.put("code", Node::text(code));
        }
        let is_mx = text(question, "query-type").as_deref() == Some("MX");
        let [matches, not_matches] = expected.patterns().map(|patterns| {
            // There a mail server's record is its name alone.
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

fn left_out(expected: &mut Expected) -> impl Iterator<Item = String> {
    let left_out = std::mem::take(&mut expected.left_out).into_iter();
    left_out.map(|condition| format!("the condition {condition} has no equal in this version"))
}

fn http(probe: &mut Keys, endpoint: &Value, client: &Value, url: &str, remarks: &mut Vec<String>) {
    probe.put("url", Node::text(url));
    let method = text(endpoint, "method").map(|method| method.to_uppercase());
    probe.put_text("method", method.filter(|method| method != "GET"));
    let mut headers = pairs(endpoint.get("headers"));
    let is_typed = headers
        .iter()
        .any(|(name, _)| name.eq_ignore_ascii_case("content-type"));
    if is_set(endpoint, "graphql") && !is_typed {
        headers.push(("Content-Type".to_owned(), "application/json".to_owned()));
    }
    probe.put("headers", Node::pairs(headers));
    let body = text(endpoint, "body").map(|mut body| {
        for (place, key) in [
            ("[ENDPOINT_NAME]", "name"),
            ("[ENDPOINT_GROUP]", "group"),
            ("[ENDPOINT_URL]", "url"),
        ] {
            body = body.replace(place, &text(endpoint, key).unwrap_or_default());
        }
        for place in ["[LOCAL_ADDRESS]", "[RANDOM_STRING_"] {
            if body.contains(place) {
                remarks.push(format!("{place} in the body has no equal in this version"));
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
    secured(&mut tls, client);
    probe.put("tls", tls.map());
    probe.put_text("proxy", text(client, "proxy-url"));
    probe.put_text("resolver", text(client, "dns-resolver"));
}

/// How TLS is spoken: whether certificates are looked at, and which is shown.
fn secured(tls: &mut Keys, client: &Value) {
    if is_set(client, "insecure") {
        tls.put("verify", Node::plain(false));
    }
    let own = client.get("tls").unwrap_or(&Value::Null);
    tls.put_text("cert_file", text(own, "certificate-file"));
    tls.put_text("key_file", text(own, "private-key-file"));
}

fn beat(target: &mut Target, endpoint: &Value, client: &Value, slowest: Option<u64>) {
    let interval = text(endpoint, "interval");
    let timeout = text(client, "timeout");
    let interval_ms = interval
        .as_deref()
        .and_then(quantity::millis)
        .unwrap_or(60_000);
    let timeout_ms = timeout
        .as_deref()
        .and_then(quantity::millis)
        .unwrap_or(10_000);
    target
        .keys
        .put_plain("interval", interval.filter(|_| interval_ms != 60_000));
    // Who must answer within a time has so much time.
    let limit = slowest.map_or(timeout_ms, |slowest| timeout_ms.min(slowest));
    let limit = limit.min(interval_ms);
    if limit != 10_000 {
        let written = if limit.is_multiple_of(1_000) {
            format!("{}s", limit / 1_000)
        } else {
            format!("{limit}ms")
        };
        target.keys.put("timeout", Node::plain(written));
    }
    let alert = items(endpoint, "alerts").first();
    let threshold = |key| alert.and_then(|alert| text(alert, key));
    target
        .keys
        .put_plain("fall", threshold("failure-threshold"));
    target
        .keys
        .put_plain("rise", threshold("success-threshold"));
}
