//! Converts the `http` and `websocket` probers.

use std::collections::BTreeMap;
use std::path::Path;

use config_reader::quantity;

use super::{Request, regex};
use crate::builder::{Entry, Keys, Message, Node};
use crate::input::Input;
use crate::prometheus::client::{Client, is_https};

const REDIRECTS: [u64; 5] = [301, 302, 303, 307, 308];

pub(super) fn http(request: Request<'_>, report: &mut Entry) -> Result<Keys, Message> {
    let settings = request.settings;
    let mut keys = Keys::default();

    let url = request.target.map(|target| {
        let lower = target.to_lowercase();
        if lower.starts_with("http://") || lower.starts_with("https://") {
            target.to_owned()
        } else {
            format!("http://{target}")
        }
    });
    match &url {
        Some(url) => keys.put("url", Node::text(url)),
        // Otherwise port 443 would select HTTPS.
        None => keys.put("scheme", Node::text("http")),
    }

    keys.put_text(
        "method",
        settings.get("method").text().filter(|it| it != "GET"),
    );
    keys.put_text("body", settings.get("body").text());
    let client = client(request, report)?;

    let mut expect = Keys::default();
    expect.put("status", statuses(settings, &client, report));
    expect.put("headers", response_headers(settings, &client, report));
    expect.put("body", body(settings, &mut keys));
    if requires_tls(settings, &client, url.as_deref(), report) {
        expect.put("cert_valid_for", Node::plain("1s"));
    }

    versions(settings, &client, report);
    settings.get("fail_if_ssl").accept(&["false"]);
    settings.get("enable_http3").accept(&["false"]);
    settings.irrelevant(&["skip_resolve_phase_with_proxy"]);

    client.put_probe(&mut keys, url.as_deref());
    request.put_family(&mut keys);
    keys.put("expect", expect.map());
    Ok(keys)
}

/// The client settings, with the module's own headers.
fn client(request: Request<'_>, report: &mut Entry) -> Result<Client, Message> {
    let settings = request.settings;
    let mut client = Client::read(settings, Path::new(""), report);
    client.read_oauth2(settings.get("oauth2"), Path::new(""));

    if let Some(stays) = settings.get("no_follow_redirects").flag() {
        client.follows_redirects = !stays;
    }

    for (name, value) in settings.get("headers").pairs() {
        client.add_header(&name, Node::Text(value), report);
    }
    match (
        request.hostname.map(Node::text),
        client.header("host").cloned(),
    ) {
        (Some(hostname), None) => client.add_header("Host", hostname, report),
        (Some(hostname), Some(own)) if hostname != own => {
            return Err("the parameter 'hostname' differs from the 'Host' header".into());
        }
        _ => {}
    }

    // The exporter also uses this name for the certificate.
    if let Some(Node::Text(host)) = client.header("host").cloned()
        && !client.tls.has("server_name")
    {
        let name = host.split_once(':').map_or(&*host, |(name, _)| name);
        client.tls.put("server_name", Node::text(name));
    }
    Ok(client)
}

/// The exporter evaluates only the last response, whereas a probe stops at a listed redirect.
fn statuses(settings: Input<'_>, client: &Client, report: &mut Entry) -> Node {
    let codes = settings.get("valid_status_codes").items().into_iter();
    let mut codes: Vec<u64> = codes.filter_map(Input::integer).collect();
    let is_redirect = |code: &u64| REDIRECTS.contains(code);
    if client.follows_redirects && codes.iter().any(is_redirect) {
        if codes.iter().all(is_redirect) {
            report.warn(
                "'valid_status_codes' lists only redirects, so the check passes on the redirect; \
                 the exporter follows it and fails",
            );
        } else {
            codes.retain(|code| !is_redirect(code));
            report.warn(
                "redirects are followed, so their codes are removed from 'valid_status_codes'; an \
                 endless redirect or one without a location now fails",
            );
        }
    }
    Node::List(codes.iter().map(Node::plain).collect())
}

#[derive(Default)]
struct HeaderRules {
    is_required: bool,
    matches: Vec<String>,
    not_matches: Vec<String>,
}

fn response_headers(settings: Input<'_>, client: &Client, report: &mut Entry) -> Node {
    let mut headers: BTreeMap<String, HeaderRules> = BTreeMap::new();
    for key in ["fail_if_header_not_matches", "fail_if_header_matches"] {
        for rule in settings.get(key).items() {
            let name = rule.get("header").text();
            let pattern = regex(rule.get("regexp"));
            let is_optional = rule.get("allow_missing").is_true();
            let (Some(name), Some(pattern)) = (name, pattern) else {
                report.warn_weaker(Message::new(
                    "a rule of {} has no 'header' or no 'regexp'",
                    [Message::quoted(key)],
                ));
                continue;
            };

            if key == "fail_if_header_matches" {
                let rules = headers.entry(name.to_lowercase()).or_default();
                rules.is_required |= !is_optional;
                rules.not_matches.push(pattern);
            } else if is_optional {
                report.warn_weaker(Message::new(
                    "{} with 'allow_missing' is not imported (header {})",
                    [Message::quoted(key), Message::quoted(name)],
                ));
            } else {
                headers
                    .entry(name.to_lowercase())
                    .or_default()
                    .matches
                    .push(pattern);
            }
        }
    }

    match settings
        .get("compression")
        .text()
        .filter(|it| it != "identity")
    {
        Some(encoding) => {
            report.warn("'compression' becomes a rule for the header Content-Encoding");
            let rules = headers.entry("content-encoding".to_owned()).or_default();
            rules
                .matches
                .push(format!("(?i){}", regex::escape(&encoding)));
        }
        None if client.header("accept-encoding").is_some() => report.warn(
            "a compressed body is matched after decompression, although 'compression' is not set",
        ),
        None => {}
    }

    let headers = headers.into_iter().map(|(name, rules)| {
        let mut keys = Keys::default();
        keys.put_plain("present", rules.is_required.then_some(true));
        keys.put("matches", Node::texts(rules.matches));
        keys.put("not_matches", Node::texts(rules.not_matches));
        (name, keys.map())
    });
    Node::Map(headers.collect())
}

/// Returns `expect.body`, and adds `max_body` to `keys`.
fn body(settings: Input<'_>, keys: &mut Keys) -> Node {
    let mut body = Keys::default();
    for (from, to) in [
        ("fail_if_body_not_matches_regexp", "matches"),
        ("fail_if_body_matches_regexp", "not_matches"),
    ] {
        let patterns = settings.get(from).items().into_iter();
        body.put(to, Node::texts(patterns.filter_map(regex).collect()));
    }
    // For the exporter, 1MB is the same as 1MiB.
    let limit = settings.get("body_size_limit").parse(|text| {
        let unit = text.trim_start_matches(|c: char| c.is_ascii_digit());
        let is_short = unit.len() == 2;
        quantity::size(&text.replace('B', if is_short { "iB" } else { "B" }))
    });
    if let Some(limit) = limit.filter(|limit| *limit > 0) {
        keys.put("max_body", Node::plain(limit));
        // The limit applies only to a body that is matched.
        if body.is_empty() {
            body.put("matches", Node::text("^"));
        }
    }
    body.map()
}

/// Whether `fail_if_not_ssl` is set and a rule for the certificate can enforce it.
fn requires_tls(
    settings: Input<'_>,
    client: &Client,
    url: Option<&str>,
    report: &mut Entry,
) -> bool {
    if !settings.get("fail_if_not_ssl").is_true() {
        return false;
    }
    if client.follows_redirects {
        report.warn_weaker("despite 'fail_if_not_ssl', a redirect from HTTPS to HTTP passes");
    } else if !url.is_some_and(is_https) {
        report.warn_weaker("despite 'fail_if_not_ssl', an http:// target passes");
        return false;
    }
    if client.tls.has("verify") {
        report.warn("'fail_if_not_ssl' becomes 'cert_valid_for', so an expired certificate fails");
    }
    true
}

/// Reports `valid_http_versions`, unless it lists every version that a response can have.
fn versions(settings: Input<'_>, client: &Client, report: &mut Entry) {
    let valid = settings.get("valid_http_versions").strings();
    let possible = ["1.0", "1.1", "2.0"].into_iter();
    let possible = possible.take(2 + usize::from(client.offers_http2));
    let others = possible
        .filter(|it| !valid.contains(&format!("HTTP/{it}")))
        .map(|it| Message::new("HTTP/{}", [Message::value(it)]))
        .reduce(|all, next| Message::new("{} or {}", [all, next]));
    if let Some(others) = others.filter(|_| !valid.is_empty()) {
        report.warn_weaker(Message::new(
            "'valid_http_versions' is not imported, so a response in {} passes",
            [others],
        ));
    }
}

pub(super) fn websocket(request: Request<'_>, report: &mut Entry) -> Keys {
    let settings = request.settings;
    let mut keys = Keys::default();
    keys.put_text("url", request.target.map(str::to_owned));

    // The exporter ignores the client's proxy and redirect settings here.
    let mut client = Client::read(settings.get("http_config"), Path::new(""), report);
    client.read_headers(settings.get("headers"), Path::new(""), report);
    if request.target.is_some_and(|url| url.starts_with("ws://")) {
        client.tls = Keys::default();
    }
    client.put_request(&mut keys);
    request.put_family(&mut keys);

    // A probe sends one message and then expects one. Further steps stay unread.
    for step in settings.get("query_response").items() {
        if let Some(pattern) = regex(step.get("expect")) {
            keys.put("expect", Node::text(pattern));
            report.warn_weaker("'expect' may match any message instead of only the next one");
            break;
        } else if keys.has("send") {
            report.warn_weaker("'query_response' is imported only up to its first 'send'");
            break;
        }
        keys.put_text("send", step.get("send").text());
    }
    keys
}
