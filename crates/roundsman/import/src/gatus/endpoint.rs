//! Converts an endpoint to a probe and its schedule.

use std::time::Duration;

use config_reader::quantity::{self, duration_text};

use super::condition::{Bound, Condition, Conditions, Function, Operator, Subject};
use super::glob::Style;
use super::load::has_variable;
use super::{body, dns, http};
use crate::builder::{Entry, Keys, Message, Node};
use crate::input::Input;

/// Gatus' default interval and timeout, in milliseconds.
pub(super) const INTERVAL: u64 = 60_000;
pub(super) const TIMEOUT: u64 = 10_000;
/// The timeout of Gatus' DNS client, which `client.timeout` does not change.
const DNS_TIMEOUT: u64 = 2_000;
const INTERVAL_MAX: u64 = 86_400_000;
/// A regex that matches the first byte of any response.
const ANY_RESPONSE: &str = "(?s-u).";

/// A duration, which is unknown if it comes from a variable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Span {
    Millis(u64),
    Variable(String),
}

impl Span {
    /// Returns `None` for zero, which selects the default in Gatus.
    pub(super) fn read(input: Input<'_>) -> Option<Self> {
        input.accept(&["", "0", "0s", "0m", "0h"]);
        input.parse(|text| {
            if has_variable(text) {
                Some(Self::Variable(text.to_owned()))
            } else {
                quantity::millis(text).map(Self::Millis)
            }
        })
    }

    pub(super) fn text(&self) -> String {
        match self {
            Self::Millis(millis) => duration_text(Duration::from_millis(*millis)),
            Self::Variable(text) => text.clone(),
        }
    }

    pub(super) fn node(&self) -> Node {
        match self {
            Self::Millis(_) => Node::plain(self.text()),
            Self::Variable(text) => Node::text(&**text),
        }
    }
}

/// A converted endpoint.
pub(super) struct Probe {
    pub(super) kind: &'static str,
    pub(super) keys: Keys,
    pub(super) timeout: Span,
    /// The limit on the response time.
    pub(super) latency: Option<Span>,
}

/// Returns `None` if the type of the endpoint is not supported. A step of a suite has no timeout
/// of its own, so its latency is limited instead.
pub(super) fn probe(
    endpoint: Input<'_>,
    url: &str,
    is_step: bool,
    entry: &mut Entry,
) -> Option<Probe> {
    let (scheme, address) = match url.split_once("://") {
        _ if endpoint.get("dns").exists() => ("dns", url),
        Some((scheme, address)) if !has_variable(scheme) => (scheme, address),
        _ if url.starts_with("${") => {
            entry.warn("the URL starts with a variable, which is assumed to be an HTTP URL");
            ("http", "")
        }
        _ => ("", ""),
    };

    let client = endpoint.get("client");
    let mut conditions = Conditions::read(endpoint, entry);
    let passes_unconnected = |it: &Condition| match it.subject {
        Subject::Status if scheme == "ssh" => it.holds("1"),
        _ => it.holds_if_unset(),
    };
    if !conditions.all().is_empty() && conditions.all().iter().all(passes_unconnected) {
        entry.warn("Gatus can pass if the connection fails, but the imported check then fails");
    }
    conditions.assume(Subject::Connected, "true", entry);

    let limit = response_time(&mut conditions, entry);
    let mut timeout = Span::read(client.get("timeout")).unwrap_or(Span::Millis(TIMEOUT));
    let it = &mut conditions;
    let mut keys = Keys::default();
    keys.put("address", Node::text(address));

    let kind = match scheme {
        "http" | "https" => {
            let latency = limit.as_ref().or(is_step.then_some(&timeout));
            keys = http::probe(endpoint, url, latency.map(Span::text), it, entry);
            "http"
        }
        "dns" => {
            keys = dns::probe(endpoint.get("dns"), address, it, entry);
            timeout = Span::Millis(DNS_TIMEOUT);
            "dns"
        }
        "tcp" => exchange("tcp", &mut keys, endpoint, it, entry),
        "udp" => exchange("udp", &mut keys, endpoint, it, entry),
        "tls" | "starttls" => tls(scheme, &mut keys, endpoint, it, entry),
        "grpc" | "grpcs" => grpc(scheme, &mut keys, client, it, entry),
        "ws" | "wss" => {
            keys = websocket(url, endpoint, it, entry);
            "websocket"
        }
        "ssh" => {
            keys = ssh(address, endpoint, it, entry);
            "tcp"
        }
        "icmp" => {
            let family = client.get("network").parse(|network| match network {
                "ip4" => Some(Some("ipv4")),
                "ip6" => Some(Some("ipv6")),
                "ip" | "" => Some(None),
                _ => None,
            });
            keys.put_plain("ip", family.flatten());
            "icmp"
        }
        _ => {
            entry.warn(Message::new(
                "left out because its type {} is not supported",
                [Message::parenthesized(format!("'{scheme}'"))],
            ));
            endpoint.skip_all();
            return None;
        }
    };

    conditions.finish(entry);
    unused_settings(scheme, endpoint, entry);

    // Only the HTTP probe has a limit on the latency apart from the timeout.
    let timeout = match (timeout, limit.clone().filter(|_| kind != "http")) {
        (Span::Millis(timeout), Some(Span::Millis(limit))) => Span::Millis(timeout.min(limit)),
        (timeout, limit) => limit.unwrap_or(timeout),
    };
    Some(Probe {
        kind,
        keys,
        timeout,
        latency: limit,
    })
}

/// Accounts for the settings that Gatus does not use for this type of endpoint.
fn unused_settings(scheme: &str, endpoint: Input<'_>, entry: &mut Entry) {
    let client = endpoint.get("client");
    let is_http = matches!(scheme, "http" | "https");
    let is_grpc = matches!(scheme, "grpc" | "grpcs");

    if (is_http || is_grpc) && client.get("tunnel").text().is_some() {
        entry.pause("an SSH tunnel is not supported");
    }
    if !is_http {
        endpoint.irrelevant(&["method", "graphql"]);
        client.irrelevant(&["ignore-redirect", "store-cookies"]);
    }
    if matches!(
        scheme,
        "dns" | "tcp" | "udp" | "icmp" | "ssh" | "grpc" | "ws"
    ) {
        client.irrelevant(&["insecure"]);
    }
    if scheme != "icmp" {
        client.irrelevant(&["network"]);
    }

    let ui = endpoint.get("ui");
    ui.irrelevant(&[
        "hide-conditions",
        "hide-hostname",
        "hide-url",
        "hide-port",
        "hide-errors",
    ]);
    ui.irrelevant(&[
        "dont-resolve-failed-conditions",
        "resolve-successful-conditions",
    ]);
    ui.get("badge")
        .get("response-time")
        .irrelevant(&["thresholds"]);
}

/// Sets `interval` and `timeout`, unless they have Gatus' defaults.
pub(super) fn schedule(
    mut interval: Span,
    mut timeout: Span,
    latency: Option<&Span>,
    entry: &mut Entry,
) {
    if matches!(interval, Span::Millis(millis) if millis > INTERVAL_MAX) {
        entry.warn("the interval is reduced to the limit of 24h");
        interval = Span::Millis(INTERVAL_MAX);
    }

    if let (Span::Millis(every), Span::Millis(limit)) = (&interval, &timeout)
        && limit > every
    {
        let from = timeout.text();
        let to = interval.text();
        if !matches!(latency, Some(Span::Millis(latency)) if latency <= every) {
            entry.warn(Message::new(
                "the timeout is reduced from {} to the interval, {}",
                [Message::value(from), Message::value(to)],
            ));
        }
        timeout = interval.clone();
    }

    for (key, span, default) in [
        ("interval", interval, INTERVAL),
        ("timeout", timeout, TIMEOUT),
    ] {
        if span != Span::Millis(default) {
            entry.keys.put(key, span.node());
        }
    }
}

/// The upper limit on the response time.
fn response_time(conditions: &mut Conditions, entry: &mut Entry) -> Option<Span> {
    let all = conditions.take(Subject::ResponseTime);
    let mut limits = Vec::new();
    for it in &all {
        let is_limit = matches!(it.operator, Operator::Less | Operator::AtMost);
        match it.bound() {
            _ if it.function != Function::Value => it.drop_from(entry),
            None if is_limit && all.len() == 1 => {
                let unit = if it.literal.ends_with('}') { "ms" } else { "" };
                return Some(Span::Variable(format!("{}{unit}", it.literal)));
            }
            // Gatus rounds the time down to milliseconds.
            Some(Bound::AtMost(most @ 0..)) => limits.push(most.unsigned_abs() + 1),
            Some(Bound::AtMost(_)) => entry.pause(Message::new(
                "the condition {} is never true",
                [Message::value(&it.text)],
            )),
            Some(Bound::AtLeast(..=0)) => {}
            _ => it.drop_from(entry),
        }
    }
    limits.into_iter().min().map(Span::Millis)
}

/// A regex for the response to a message. Only one condition can be converted, because each
/// `expect` step consumes the text that it matches.
fn response(conditions: &mut Conditions, entry: &mut Entry) -> String {
    let mut found = None;
    for it in conditions.take(Subject::Body) {
        match body::regex(&it, Style::DIALOGUE, entry) {
            _ if it.function == Function::Len && body::lengths(&it) == Some((1, None)) => {}
            Some((regex, true)) if found.is_none() => {
                found = Some(regex);
                let text = &it.text;
                entry.warn_weaker(Message::new(
                    "{} is no longer limited to the first data received",
                    [Message::value(text)],
                ));
            }
            _ => it.drop_from(entry),
        }
    }
    for it in conditions.take(Subject::Json) {
        it.drop_from(entry);
    }
    found.unwrap_or_else(|| ANY_RESPONSE.to_owned())
}

/// If Gatus sends a body, it counts the endpoint as connected only after a response.
fn exchange(
    kind: &'static str,
    keys: &mut Keys,
    endpoint: Input<'_>,
    conditions: &mut Conditions,
    entry: &mut Entry,
) -> &'static str {
    let steps = match http::request_body(endpoint, entry) {
        Some(body) => vec![
            Node::step("send", body),
            Node::step("expect", response(conditions, entry)),
        ],
        None if kind == "udp" => {
            entry.warn(
                "Gatus sends nothing and passes if the name resolves; the imported check sends an \
                 empty datagram and fails if it is refused",
            );
            vec![Node::step("send", "")]
        }
        None => Vec::new(),
    };
    keys.put("dialogue", Node::List(steps));
    kind
}

fn tls(
    scheme: &str,
    keys: &mut Keys,
    endpoint: Input<'_>,
    conditions: &mut Conditions,
    entry: &mut Entry,
) -> &'static str {
    let options = http::tls(endpoint.get("client"), false);
    let valid_for = http::valid_for(conditions, entry);
    keys.put_plain("cert_valid_for", valid_for.as_ref());

    if scheme == "starttls" {
        keys.put("starttls", Node::text("smtp"));
    } else if let Some(body) = http::request_body(endpoint, entry) {
        let mut steps = vec![Node::step("send", body)];
        // Without a response, `[CONNECTED]` is true but the other placeholders are not set.
        if valid_for.is_some() || !conditions.all().is_empty() {
            steps.push(Node::step("expect", response(conditions, entry)));
        }
        keys.put_tls(options);
        keys.put("dialogue", Node::List(steps));
        return "tcp";
    }

    keys.put_plain("verify", options.has("verify").then_some(false));
    "tls"
}

/// Gatus presents the status as the body `{"status":"SERVING"}`.
fn grpc(
    scheme: &str,
    keys: &mut Keys,
    client: Input<'_>,
    conditions: &mut Conditions,
    entry: &mut Entry,
) -> &'static str {
    if scheme == "grpcs" {
        keys.put_tls(http::tls(client, true));
    }

    let mut requires_serving = false;
    for it in [Subject::Body, Subject::Json]
        .map(|it| conditions.take(it))
        .concat()
    {
        let holds = |status: &str| match &*it.path {
            "" => it.holds(&format!("{{\"status\":\"{status}\"}}")),
            ".status" => it.holds(status),
            _ => it.holds_if_unset(),
        };
        requires_serving |= !holds("NOT_SERVING");
        if !holds("SERVING") {
            entry.pause(Message::new(
                "the condition {} does not accept SERVING",
                [Message::value(&it.text)],
            ));
        }
    }

    if !requires_serving {
        entry.warn("Gatus passes for NOT_SERVING, but the imported check then fails");
    }
    "grpc"
}

/// Gatus always sends a message, even an empty one, and waits for one.
fn websocket(
    url: &str,
    endpoint: Input<'_>,
    conditions: &mut Conditions,
    entry: &mut Entry,
) -> Keys {
    let mut keys = Keys::default();
    keys.put("url", Node::text(url));
    let origin = [("Origin", "http://localhost/")];
    keys.put("headers", http::headers(endpoint, &origin, entry));
    let body = http::request_body(endpoint, entry);
    keys.put("send", Node::Text(body.unwrap_or_default()));
    keys.put("expect", Node::Text(response(conditions, entry)));
    if url.starts_with("wss") {
        keys.put("tls", http::tls(endpoint.get("client"), true).map());
    }
    keys
}

fn ssh(address: &str, endpoint: Input<'_>, conditions: &mut Conditions, entry: &mut Entry) -> Keys {
    let login =
        ["username", "password", "private-key"].map(|key| endpoint.get("ssh").get(key).text());
    if login.iter().any(Option::is_some) {
        entry.warn_weaker(
            "the SSH login and command are not supported; only the greeting is checked",
        );
        endpoint.get("body").skip_all();
        for it in [Subject::Status, Subject::Body, Subject::Json]
            .map(|it| conditions.take(it))
            .concat()
        {
            it.drop_from(entry);
        }
    }

    // Without a login, the status is 0 if the greeting arrives.
    conditions.assume(Subject::Status, "0", entry);

    let port = if address.contains(':') { "" } else { ":22" };
    let mut keys = Keys::default();
    keys.put("address", Node::text(format!("{address}{port}")));
    keys.put(
        "dialogue",
        Node::List(vec![Node::step("expect", ANY_RESPONSE)]),
    );
    keys
}
