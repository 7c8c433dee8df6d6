//! Converts HTTP endpoints, and the request settings that other types share with them.

use probes::http::config::is_reserved_header;

use super::body;
use super::condition::{Bound, Condition, Conditions, Function, Operator, Subject};
use crate::builder::{Entry, Keys, Message, Node};
use crate::input::Input;

const REDIRECTS: [u16; 5] = [301, 302, 303, 307, 308];

/// The settings of an `http` probe. `latency` is the limit on the response time.
pub(super) fn probe(
    endpoint: Input<'_>,
    url: &str,
    latency: Option<String>,
    conditions: &mut Conditions,
    entry: &mut Entry,
) -> Keys {
    let client = endpoint.get("client");
    let mut probe = Keys::default();
    probe.put("url", Node::text(url.trim().replace(' ', "%20")));
    let method = endpoint.get("method").text();
    probe.put_text("method", method.filter(|method| method != "GET"));

    let mut defaults = Vec::new();
    let mut body = request_body(endpoint, entry);
    if endpoint.get("graphql").is_true() {
        defaults.push(("Content-Type", "application/json"));
        body = Some(serde_json::json!({ "query": body.unwrap_or_default() }).to_string());
    }
    probe.put("headers", headers(endpoint, &defaults, entry));
    probe.put_text("body", body);

    let follows = !client.get("ignore-redirect").is_true();
    if !follows {
        probe.put("follow_redirects", Node::plain(false));
    }
    let tls = tls(client, true);
    if follows || !url.starts_with("http://") {
        probe.put("tls", tls.map());
    }

    probe.put_text("proxy", client.get("proxy-url").text());
    probe.put_text("resolver", client.get("dns-resolver").text());
    client.get("store-cookies").accept(&["false"]);

    if client.get("oauth2").exists() {
        probe.put("auth", Node::single("oauth2", oauth2(client)));
    }
    if client.get("identity-aware-proxy").exists() {
        client.get("identity-aware-proxy").skip_all();
        entry.pause("an identity-aware proxy is not supported");
    }

    let mut expect = Keys::default();
    expect.put(
        "status",
        statuses(conditions.take(Subject::Status), follows, entry),
    );
    let on_body = [Subject::Body, Subject::Json].map(|subject| conditions.take(subject));
    expect.put("body", body::convert(&on_body.concat(), entry));
    expect.put_plain("cert_valid_for", valid_for(conditions, entry));
    expect.put_text("latency", latency);

    probe.put("expect", expect.map());
    probe
}

/// Gatus requests the token with the client settings of the endpoint.
fn oauth2(client: Input<'_>) -> Node {
    let mut keys = Keys::default();
    let own = client.get("oauth2");
    for key in ["token-url", "client-id", "client-secret"] {
        keys.put_text(&key.replace('-', "_"), own.get(key).text());
    }
    let scopes = own
        .get("scopes")
        .strings()
        .into_iter()
        .filter(|scope| !scope.is_empty());
    keys.put("scopes", Node::List(scopes.map(Node::Text).collect()));
    if !own
        .get("token-url")
        .text()
        .is_some_and(|url| url.starts_with("http://"))
    {
        keys.put("tls", tls(client, true).map());
    }
    keys.map()
}

/// The request headers, with those that Gatus adds unless they are specified.
pub(super) fn headers(endpoint: Input<'_>, defaults: &[(&str, &str)], entry: &mut Entry) -> Node {
    let mut headers = Vec::new();
    for (name, value) in endpoint.get("headers").pairs() {
        if is_reserved_header(&name) {
            entry.warn(Message::new(
                "the header {} is not imported; the probe sets it",
                [Message::quoted(name)],
            ));
        } else {
            headers.push((name, value.trim().to_owned()));
        }
    }
    // Firewall rules often depend on the user agent.
    for (name, value) in defaults.iter().chain(&[("User-Agent", "Gatus/1.0")]) {
        if !headers
            .iter()
            .any(|(own, _)| own.eq_ignore_ascii_case(name))
        {
            headers.push(((*name).to_owned(), (*value).to_owned()));
        }
    }
    Node::pairs(headers)
}

/// The data to send, with the constant placeholders replaced.
pub(super) fn request_body(endpoint: Input<'_>, entry: &mut Entry) -> Option<String> {
    let mut body = endpoint.get("body").text()?;
    for key in ["name", "group", "url"] {
        let value = endpoint.get(key).text().unwrap_or_default();
        body = body.replace(&format!("[ENDPOINT_{}]", key.to_uppercase()), &value);
    }
    for placeholder in ["[LOCAL_ADDRESS]", "[RANDOM_STRING_"] {
        if body.contains(placeholder) {
            let name = placeholder.trim_matches(['[', ']', '_']);
            entry.warn(Message::new(
                "the placeholder {} is not supported and is sent literally",
                [Message::words(name)],
            ));
        }
    }
    Some(body)
}

/// Gatus sends a client certificate only for some types of endpoint.
pub(super) fn tls(client: Input<'_>, sends_certificate: bool) -> Keys {
    let mut tls = Keys::default();
    let own = client.get("tls");
    if client.get("insecure").is_true() {
        tls.put("verify", Node::plain(false));
    }
    if sends_certificate {
        tls.put_text("cert_file", own.get("certificate-file").text());
        tls.put_text("key_file", own.get("private-key-file").text());
        own.get("renegotiation").accept(&["never", ""]);
    }
    tls
}

/// The minimum remaining validity of the certificate.
pub(super) fn valid_for(conditions: &mut Conditions, entry: &mut Entry) -> Option<String> {
    let all = conditions.take(Subject::Certificate);
    let mut longest: Option<(i64, String)> = None;
    for it in &all {
        let is_limit = matches!(it.operator, Operator::Greater | Operator::AtLeast);
        match it.bound() {
            _ if it.function != Function::Value => it.drop_from(entry),
            None if is_limit && all.len() == 1 => return Some(format!("\"{}\"", it.literal)),
            Some(Bound::AtLeast(millis)) => {
                let mut written = it.literal.clone();
                if super::condition::duration(&written).is_none() {
                    written = format!("{}ms", millis.max(1));
                }
                longest = longest.max(Some((millis, written)));
            }
            _ => it.drop_from(entry),
        }
    }
    longest.map(|(_, written)| written)
}

/// The accepted statuses. Without a condition, Gatus accepts all of them.
fn statuses(mut conditions: Vec<Condition>, follows: bool, entry: &mut Entry) -> Node {
    if let [it] = &conditions[..]
        && it.has_variable()
        && (it.function, it.operator, it.glob()) == (Function::Value, Operator::Equal, None)
    {
        if follows {
            let text = &it.text;
            entry.warn_weaker(Message::new(
                "if the status in {} is a redirect, it is no longer followed",
                [Message::value(text)],
            ));
        }
        return Node::texts(it.choices().into_iter().map(str::to_owned).collect());
    }

    for unknown in conditions.extract_if(.., |it| it.has_variable()) {
        unknown.drop_from(entry);
    }

    let is_next = |a: &u16, b: &u16| a + 1 == *b;
    let mut codes = Vec::from_iter(100..=999);
    for condition in &conditions {
        condition.retain_codes(&mut codes);
    }
    // A range of only 3xx codes would accept the redirect itself, whereas Gatus follows it.
    let runs = codes.chunk_by(is_next).flat_map(|run| {
        let stops = follows && run.iter().all(|code| (300..400).contains(code));
        run.iter()
            .filter(move |code| !(stops && REDIRECTS.contains(code)))
    });
    let codes: Vec<u16> = runs.copied().collect();

    let ranges = codes.chunk_by(is_next).map(|run| match run {
        [first, .., last] => Node::text(format!("{first}-{last}")),
        one => Node::plain(one[0]),
    });
    let mut ranges: Vec<Node> = ranges.collect();
    if ranges.is_empty() {
        entry.pause("no status of a final response satisfies its conditions");
    }
    match ranges.len() {
        1 => ranges.remove(0),
        _ => Node::List(ranges),
    }
}
