//! Converts the monitor types other than HTTP and DNS. Each function returns Kuma's timeout for
//! its type in seconds, if there is one.

use net::text::encode_segment;
use percent_encoding::percent_decode_str;
use url::Url;

use super::monitor::Monitor;
use super::{address, ignore, seconds, skip};
use crate::builder::{Keys, Message, Node, Warning};

fn host_and_port(monitor: &Monitor<'_>, default: u64) -> (Node, u64) {
    let host = monitor.get("hostname").text().unwrap_or_default();
    let port = monitor.get("port").integer().unwrap_or(default);
    (Node::text(address(&host, port)), port)
}

/// A timeout that is fixed in Kuma. Shortening it to the interval is not worth a warning.
fn fixed(monitor: &Monitor<'_>, seconds: u64) -> Option<f64> {
    Some(seconds.min(monitor.interval) as f64)
}

pub(super) fn port(monitor: &mut Monitor<'_>) -> Option<f64> {
    let (address, port) = host_and_port(monitor, 0);
    if monitor
        .get("expected_tls_alert")
        .text()
        .is_some_and(|alert| alert != "none")
    {
        monitor.pause("expecting a TLS alert is not supported");
    }

    // Kuma checks the certificate only together with its expiry notification.
    let security = monitor.get("smtp_security").text();
    let checks_certificate = monitor.get("expiry_notification").flag().unwrap_or(true);
    let mut probe = Keys::default();
    probe.put("address", address);
    let kind = match (security.filter(|_| checks_certificate).as_deref(), port) {
        (Some("secure"), _) => "tls",
        (Some("starttls"), 5222 | 5269) => {
            let warning = "the certificate is not checked, because XMPP is not supported";
            monitor.entry.warn_weaker(warning);
            "tcp"
        }
        (Some("starttls"), _) => {
            probe.put(
                "starttls",
                Node::plain(if port == 143 { "imap" } else { "smtp" }),
            );
            if !matches!(port, 25 | 143 | 587) {
                monitor
                    .entry
                    .warn("the server is assumed to use SMTP; check 'starttls'");
            }
            "tls"
        }
        _ => "tcp",
    };

    // Kuma marks the monitor as up before it starts TLS, and a later error does not change that.
    if kind == "tls" {
        probe.put("verify", Node::plain(false));
        monitor.entry.warn(
            "the check fails if the TLS handshake fails, whereas Uptime Kuma only needs the \
             connection; to also fail on an invalid certificate, remove 'verify: false'",
        );
    }

    monitor.entry.keys.put(kind, probe.short("address"));
    fixed(monitor, if kind == "tls" { 15 } else { 5 })
}

/// Kuma passes if any request gets a reply before the deadline.
pub(super) fn ping(monitor: &mut Monitor<'_>) -> Option<f64> {
    ignore(monitor.row, "ping_numeric ping_per_request_timeout");
    if monitor
        .get("packet_size")
        .integer()
        .is_some_and(|size| size != 56)
    {
        monitor.entry.warn_weaker("the packet size is not imported");
    }
    let count = monitor.get("ping_count").integer();
    let host = monitor.get("hostname").text().unwrap_or_default();
    let mut probe = Keys::default();
    probe.put("address", Node::text(host.trim()));
    probe.put("packets", Node::plain(count.unwrap_or(1).clamp(5, 100)));
    probe.put("max_loss", Node::plain(99));
    monitor.entry.keys.put("icmp", probe.map());
    // Version 1 has no `ping_count`, and does not apply `timeout` to pings.
    let timeout = monitor.timeout().filter(|_| count.is_some());
    timeout.or_else(|| fixed(monitor, 10))
}

pub(super) fn smtp(monitor: &mut Monitor<'_>) -> Option<f64> {
    let mut probe = Keys::default();
    probe.put("address", host_and_port(monitor, 25).0);

    let mut dialogue = vec![
        Node::step("expect", "^220 "),
        Node::step("send", "EHLO localhost\r\n"),
        Node::step("expect", "^250 "),
        Node::step("send", "QUIT\r\n"),
    ];

    match monitor.get("smtp_security").text().as_deref() {
        Some("secure") => probe.put("tls", Node::plain(true)),
        Some("starttls") => {
            probe.put("tls", Node::plain(true));
            probe.put("starttls", Node::plain("smtp"));
            dialogue.remove(0);
        }
        Some("nostarttls") => {}
        _ => monitor
            .entry
            .warn_weaker("STARTTLS is not used; to require it, set 'starttls: smtp'"),
    }

    probe.put("dialogue", Node::List(dialogue));
    probe.put("close", Node::plain("fin"));
    monitor.entry.keys.put("tcp", probe.map());
    None
}

pub(super) fn push(monitor: &mut Monitor<'_>) -> Option<f64> {
    let (retries, pause) = monitor.retries();
    let token = monitor.get("push_token").text();
    if token.is_none() {
        monitor.entry.warn(Warning::missing_token());
    }

    let mut probe = Keys::default();
    probe.put("every", seconds(monitor.interval));
    probe.put(
        "grace",
        seconds(retries.saturating_mul(pause).saturating_add(1)),
    );
    probe.put_text("token", token);
    monitor.entry.keys.put("push", probe.map());

    // Kuma notices a late heartbeat at once, whereas a node evaluates the deadline once per interval.
    let interval = (monitor.interval / 20).max(1);
    if interval < 60 {
        monitor.entry.keys.put("interval", seconds(interval));
        monitor.entry.keys.put("timeout", seconds(1));
    }

    let path = format!("/v1/push/{}", encode_segment(&monitor.entry.name));
    monitor.entry.warn(Warning::action(Warning::predicate(Message::new(
        "is a push target: put a node's address in its push URL, or send its heartbeats with its \
         token to {}",
        [Message::value(path)],
    ))));
    None
}

/// Kuma's client uses TLS only on request, and then verifies the certificate in almost every mode.
pub(super) fn postgres(monitor: &mut Monitor<'_>) -> Option<f64> {
    let text = monitor.get("database_connection_string").text();
    let text = text.unwrap_or_default();
    let (url, query) = text.trim().split_once('?').unwrap_or((text.trim(), ""));

    let mut sslmode = "disable";
    let mut others = Vec::new();
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        match pair.split_once('=').unwrap_or_default() {
            ("ssl", "true" | "1") => sslmode = "verify-full",
            ("sslmode", "prefer" | "require" | "verify-ca" | "verify-full") => {
                sslmode = "verify-full"
            }
            ("sslmode", "no-verify") => sslmode = "require",
            ("ssl", "false" | "0") | ("sslmode", "disable") => sslmode = "disable",
            _ => others.push(pair),
        }
    }

    let mut probe = Keys::default();
    if others.is_empty() {
        probe.put("url", Node::text(url));
    } else {
        probe.put("url", Node::text(format!("{url}?{}", others.join("&"))));
    }
    probe.put("sslmode", Node::plain(sslmode));
    probe.put_text("query", database_query(monitor));
    monitor.entry.keys.put("postgres", probe.map());
    None
}

pub(super) fn database_query(monitor: &mut Monitor<'_>) -> Option<String> {
    let query = monitor.get("database_query").text();
    let query = query.filter(|query| !query.trim().is_empty());
    if query
        .as_ref()
        .is_some_and(|query| query.trim() != "SELECT 1")
    {
        monitor
            .entry
            .warn("the check fails if the result of the query exceeds 256 KiB");
    }
    query
}

pub(super) fn redis(monitor: &mut Monitor<'_>) -> Option<f64> {
    let text = monitor.get("database_connection_string").text();
    let url = text.and_then(|text| Url::parse(&text).ok());
    let Some(url) = url.filter(|url| matches!(url.scheme(), "redis" | "rediss")) else {
        skip(
            &mut monitor.entry,
            monitor.row,
            "it has no redis:// or rediss:// URL",
        );
        return None;
    };

    let mut dialogue = Vec::new();
    let mut command = |arguments: &[&str], response: &str| {
        let mut request = format!("*{}\r\n", arguments.len());
        for argument in arguments {
            request += &format!("${}\r\n{argument}\r\n", argument.len());
        }
        dialogue.extend([
            Node::step("send", request),
            Node::step("expect", format!(r"^\+{response}")),
        ]);
    };

    let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
    match (&*decode(url.username()), url.password().map(decode)) {
        (_, None) => {}
        ("", Some(password)) => command(&["AUTH", &password], "OK"),
        (user, Some(password)) => command(&["AUTH", user, &password], "OK"),
    }
    match url.path().trim_start_matches('/') {
        "" | "0" => {}
        database => command(&["SELECT", database], "OK"),
    }
    command(&["PING"], "PONG");

    let mut probe = Keys::default();
    let host = url.host_str().unwrap_or("localhost");
    let port = url.port().unwrap_or(6379);
    probe.put("address", Node::text(address(host, port.into())));
    match (url.scheme(), monitor.get("ignore_tls").is_true()) {
        ("rediss", true) => probe.put_unverified_tls(),
        ("rediss", false) => probe.put("tls", Node::plain(true)),
        _ => {}
    }
    probe.put("dialogue", Node::List(dialogue));
    monitor.entry.keys.put("tcp", probe.map());
    None
}
