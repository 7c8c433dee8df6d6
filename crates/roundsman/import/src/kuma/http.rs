//! Converts HTTP and WebSocket monitors.

use serde_json::Value;
use url::Url;

use super::monitor::Monitor;
use super::{address, ignore, intent, is_listed, json, keyword};
use crate::builder::{Keys, Message, Node};
use crate::input::Input;

/// Kuma prefers HTML, and many servers choose the status or the body by this header.
const ACCEPT: &str = "text/html,application/xml;q=0.9,*/*;q=0.8";
const REDIRECTS_MAX: u64 = 50;
/// The statuses that the probe follows.
const REDIRECTS: [u16; 5] = [301, 302, 303, 307, 308];
/// Kuma has no limit. This is the most memory that a node reserves for one body.
const BODY_MAX: &str = "32MiB";

/// The headers that both programs send along a redirect to another host, that both remove, or that do not
/// affect the verdict.
const STANDARD_HEADERS: &str = "accept accept-encoding accept-language authorization content-type \
    cache-control cookie host pragma proxy-authorization traceparent user-agent";

pub(super) const PROXY_COLUMNS: &str =
    "id user_id protocol host port auth username password active default created_date";

/// The columns of all authentication methods. Only those of the selected method have an effect.
const AUTH_COLUMNS: &str = "basic_auth_user basic_auth_pass bearer_token tls_ca tls_cert tls_key \
    auth_domain auth_workstation oauth_client_id oauth_client_secret oauth_token_url oauth_scopes \
    oauth_audience oauth_auth_method";

type Headers = Vec<(String, String)>;

pub(super) fn http(monitor: &mut Monitor<'_>, tables: Input<'_>) -> Option<f64> {
    let mut probe = Keys::default();
    probe.put("url", url(monitor));
    let method = monitor.get("method").text().map(|it| it.to_uppercase());
    probe.put_text("method", method.filter(|method| method != "GET"));

    let mut headers = headers(monitor);
    let auth = auth(monitor, &headers);
    add_default(&mut headers, "Accept", ACCEPT);
    let body = body(monitor, &mut headers);
    let is_standard = |name: &str| is_listed(STANDARD_HEADERS, &name.to_ascii_lowercase());
    let has_own_headers = !headers.iter().all(|(name, _)| is_standard(name));
    probe.put("headers", Node::pairs(headers));
    probe.put_text("body", body);
    probe.put("auth", auth.map());

    let follows_redirects = redirects(monitor, &mut probe);
    if follows_redirects && has_own_headers {
        monitor.entry.warn(
            "custom headers are not sent along a redirect to another host or port; if there is \
             one, set 'url' to the final URL",
        );
    }

    let mut expect = Keys::default();
    expect.put("status", statuses(monitor, follows_redirects));
    match &*monitor.kind {
        "keyword" => expect.put("body", keyword::rule(monitor)),
        "json-query" => expect.put("body", json::query(monitor).map()),
        _ => {}
    }
    probe.put_plain("max_body", expect.has("body").then_some(BODY_MAX));
    probe.put("expect", expect.map());

    match proxy(monitor, tables) {
        Ok(url) => probe.put_text("proxy", url),
        Err(reason) => monitor.pause(reason),
    }
    if monitor.get("ignore_tls").is_true() {
        probe.put_unverified_tls();
    }
    let family = |text: &str| matches!(text, "" | "ipv4" | "ipv6").then(|| text.to_owned());
    let family = monitor.get("ip_family").parse(family);
    probe.put_text("ip", family.filter(|family| !family.is_empty()));

    if monitor.get("cache_bust").is_true() {
        let warning = "no random parameter is added to the URL, so a cache may respond";
        monitor.entry.warn_weaker(warning);
    }

    monitor.entry.keys.put("http", probe.map());
    monitor.timeout()
}

pub(super) fn websocket(monitor: &mut Monitor<'_>) -> Option<f64> {
    let mut probe = Keys::default();
    probe.put("url", url(monitor));
    let mut headers = headers(monitor);
    probe.put("auth", auth(monitor, &headers).map());
    if let Some(protocols) = monitor.get("ws_subprotocol").text() {
        add_default(
            &mut headers,
            "Sec-WebSocket-Protocol",
            &protocols.replace(' ', ""),
        );
    }
    probe.put("headers", Node::pairs(headers));
    // These are close codes here, and 1000 is a normal close.
    for code in status_column(monitor).items() {
        code.accept(&["1000"]);
    }
    let ignores_accept = monitor.get("ws_ignore_sec_websocket_accept_header");
    ignores_accept.accept(&["0", "false"]);
    monitor.entry.warn("the close code is not checked");
    monitor.entry.keys.put("websocket", probe.short("url"));
    monitor.timeout()
}

/// Returns whether redirects are followed.
fn redirects(monitor: &mut Monitor<'_>, probe: &mut Keys) -> bool {
    let limit = monitor.get("maxredirects").integer().unwrap_or(10);
    match limit {
        0 => probe.put("follow_redirects", Node::plain(false)),
        10 => {}
        _ => probe.put("max_redirects", Node::plain(limit.min(REDIRECTS_MAX))),
    }
    if limit > REDIRECTS_MAX {
        monitor.entry.warn("at most 50 redirects are followed");
    }
    limit > 0
}

/// Kuma's client encodes the spaces in a URL.
fn url(monitor: &Monitor<'_>) -> Node {
    let url = monitor.get("url").text().unwrap_or_default();
    Node::text(url.trim().replace(' ', "%20"))
}

fn headers(monitor: &Monitor<'_>) -> Headers {
    let pairs = monitor.get("headers").pairs().into_iter();
    pairs
        .map(|(name, value)| (name, value.trim().to_owned()))
        .collect()
}

fn has(headers: &Headers, name: &str) -> bool {
    headers
        .iter()
        .any(|(key, _)| key.eq_ignore_ascii_case(name))
}

fn add_default(headers: &mut Headers, name: &str, value: &str) {
    if !has(headers, name) {
        headers.push((name.to_owned(), value.to_owned()));
    }
}

fn body(monitor: &mut Monitor<'_>, headers: &mut Headers) -> Option<String> {
    let encoding = monitor.get("http_body_encoding").text();
    let body = monitor.get("body").text();
    let body = body.filter(|body| !body.trim().is_empty())?;
    let kind = match encoding.as_deref().unwrap_or("json") {
        "form" => "application/x-www-form-urlencoded",
        "xml" => "text/xml; charset=utf-8",
        "json" if serde_json::from_str::<Value>(&body).is_ok() => "application/json",
        other => {
            let warning = Message::new(
                "the body is sent although it is not valid as {}",
                [Message::quoted(other)],
            );
            monitor.entry.warn(warning);
            "application/json"
        }
    };
    add_default(headers, "Content-Type", kind);
    Some(body)
}

fn auth(monitor: &mut Monitor<'_>, headers: &Headers) -> Keys {
    let row = monitor.row;
    ignore(row, AUTH_COLUMNS);
    let text = |name: &str| super::column(row, name).text();
    let required = |name: &str| Node::text(text(name).unwrap_or_default());

    // Before the column existed, a user name was enough.
    let has_column = ["auth_method", "authMethod"]
        .iter()
        .any(|key| row.peek().get(key).is_some());
    let implied = text("basic_auth_user")
        .filter(|_| !has_column)
        .map(|_| "basic");

    let mut auth = Keys::default();
    let mut keys = Keys::default();
    match text("auth_method").as_deref().or(implied) {
        None | Some("null") => {}
        Some("basic" | "bearer" | "oauth2-cc") if has(headers, "authorization") => {}
        Some("basic") => {
            keys.put("username", required("basic_auth_user"));
            keys.put("password", required("basic_auth_pass"));
            auth.put("basic", keys.map());
        }
        Some("bearer") => auth.put("bearer", Node::single("token", required("bearer_token"))),
        Some("oauth2-cc") => {
            keys.put("token_url", required("oauth_token_url"));
            keys.put("client_id", required("oauth_client_id"));
            keys.put("client_secret", required("oauth_client_secret"));
            let scopes = text("oauth_scopes").unwrap_or_default();
            keys.put(
                "scopes",
                Node::List(scopes.split_whitespace().map(Node::text).collect()),
            );
            if let Some(audience) = text("oauth_audience") {
                keys.put(
                    "endpoint_params",
                    Node::single("audience", Node::text(audience)),
                );
            }
            auth.put("oauth2", keys.map());
        }
        Some("mtls") => monitor.pause(
            "its certificates must be saved as files and set as 'cert_file', 'key_file' and \
             'ca_file' under 'tls'",
        ),
        Some(other) => monitor.pause(Message::new(
            "{} authentication is not supported",
            [Message::words(other)],
        )),
    }
    auth
}

fn status_column<'a>(monitor: &Monitor<'a>) -> Input<'a> {
    match monitor.get("accepted_statuscodes_json") {
        column if column.exists() => column,
        _ => monitor.get("accepted_statuscodes"),
    }
}

/// The default yields an empty list.
fn statuses(monitor: &mut Monitor<'_>, follows_redirects: bool) -> Node {
    let range = |text: &str| {
        let (from, to) = text.split_once('-').unwrap_or((text, text));
        Some((
            from.trim().parse::<u16>().ok()?,
            to.trim().parse::<u16>().ok()?,
        ))
    };

    let column = status_column(monitor);
    let mut given = Vec::new();
    for text in column.strings() {
        intent::status(monitor, &text, range(&text));
        given.extend(range(&text));
    }
    if given.is_empty() && column.exists() {
        monitor
            .entry
            .warn("no status is accepted, so 200-299 is used");
    }

    given.sort_unstable();
    let mut ranges: Vec<(u16, u16)> = Vec::new();
    for (from, to) in given {
        match ranges.last_mut() {
            Some((_, end)) if from <= end.saturating_add(1) => *end = to.max(*end),
            _ => ranges.push((from, to)),
        }
    }

    if follows_redirects {
        ranges = final_statuses(monitor, ranges);
    }
    if ranges == [(200, 299)] {
        ranges.clear();
    }

    let node = |(from, to): (u16, u16)| {
        if from == to {
            Node::plain(from)
        } else {
            Node::text(format!("{from}-{to}"))
        }
    };
    Node::List(ranges.into_iter().map(node).collect())
}

/// Kuma checks only the final response, whereas the probe stops at a redirect that is in a range
/// within 300-399.
fn final_statuses(monitor: &mut Monitor<'_>, ranges: Vec<(u16, u16)>) -> Vec<(u16, u16)> {
    let mut kept = Vec::new();
    let mut loses_redirect = false;

    for &(from, to) in &ranges {
        let contains = |status: &u16| (from..=to).contains(status);
        if from < 300 || to > 399 || !REDIRECTS.iter().any(contains) {
            kept.push((from, to));
        } else if from == 300 {
            // 299 is not assigned, so it only makes the range apply to the final response.
            kept.push((299, to));
        } else {
            loses_redirect = true;
            kept.extend(contains(&304).then_some((304, 304)));
        }
    }

    if loses_redirect && kept.is_empty() {
        let warning = "the accepted redirect is checked, whereas Uptime Kuma follows it";
        monitor.entry.warn_weaker(warning);
        return ranges;
    }
    if loses_redirect {
        let warning = "a redirect without a Location header fails although its status is accepted";
        monitor.entry.warn(warning);
    }
    kept
}

/// The URL of the monitor's proxy, unless it has none or the proxy is disabled.
fn proxy(monitor: &Monitor<'_>, tables: Input<'_>) -> Result<Option<String>, &'static str> {
    let Some(id) = monitor.get("proxy_id").text() else {
        return Ok(None);
    };
    let mut proxies = tables.get("proxy").items().into_iter();
    let proxy = proxies.find(|proxy| proxy.get("id").text().as_ref() == Some(&id));
    let proxy = proxy.ok_or("its proxy is not in the input")?;
    if proxy.get("active").flag() == Some(false) {
        return Ok(None);
    }
    let text = |name: &str| proxy.get(name).text().unwrap_or_default();
    let scheme = match &*text("protocol") {
        "http" => "http",
        "socks" | "socks5" | "socks5h" => "socks5",
        _ => return Err("only HTTP and SOCKS5 proxies are supported"),
    };
    let address = address(&text("host"), proxy.get("port").integer().unwrap_or(0));
    let mut url = format!("{scheme}://{address}");
    if proxy.get("auth").is_true() {
        let login = with_login(&url, &text("username"), &text("password"));
        url = login.ok_or("the address of its proxy is invalid")?;
    }
    Ok(Some(url.trim_end_matches('/').to_owned()))
}

pub(super) fn with_login(url: &str, user: &str, password: &str) -> Option<String> {
    let mut url = Url::parse(url).ok()?;
    url.set_username(&user.replace('%', "%25")).ok()?;
    url.set_password(Some(&password.replace('%', "%25"))).ok()?;
    Some(url.into())
}
