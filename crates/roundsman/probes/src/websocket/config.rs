//! The config keys of the `websocket` probe.

use config_reader::check::Check;
use config_reader::decode::Decoder;
use config_reader::expand::escape;
use config_reader::export::{Object, put_duration};
use config_reader::values::sent_text;
use config_reader::yaml::{Kind, Node};
use config_reader::{Message, message, term};
use net::options;
use net::tls::options::parse_tls;
use serde_json::Value;

use super::{WebSocket, http_url};
use crate::ProbeKind;
use crate::dialogue::{Step, dialogue_json};
use crate::http::Http;
use crate::http::auth::auth;
use crate::http::config::{headers, one_authorization};

/// Headers that the handshake sets itself. Extensions would change the frames that follow.
const RESERVED: [&str; 5] = [
    "connection",
    "upgrade",
    "sec-websocket-key",
    "sec-websocket-version",
    "sec-websocket-extensions",
];

pub(super) fn check_url(url: &str) -> Result<(), Message> {
    Check::URL
        .run(&escape(&http_url(url)?), &|_| None)
        .map(drop)
}

/// A URL, or a mapping.
pub(super) fn parse(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<WebSocket> {
    if matches!(node.kind, Kind::Scalar { .. }) {
        let url = decoder.text("websocket", &node, Check::Text(check_url))?;
        return Some(WebSocket::open(&url));
    }
    let mut fields = decoder.fields(term::key("websocket"), node)?;
    let at = fields.at;
    let url = fields.required_text(decoder, "url", Check::Text(check_url));
    let uses_tls = fields.has("tls") || fields.has("cert_valid_for");
    let mut http = Http::get(url.as_deref().unwrap_or_default());
    let given = fields.take("headers").and_then(|n| headers(decoder, n));
    (http.headers, http.header_files) = given.unwrap_or_default();
    http.auth = fields.take("auth").and_then(|n| auth(decoder, n));
    let send = fields.read(decoder, "send", sent_text);
    let expect = fields.text(decoder, "expect", Check::PATTERN);
    let tls = fields.take("tls").and_then(|n| parse_tls(decoder, n));
    http.tls = tls.unwrap_or_default();
    http.expect.cert_valid_for = fields.read(decoder, "cert_valid_for", Decoder::duration);
    http.family = options::family(decoder, &mut fields);
    fields.finish(decoder, &[]);

    let all_headers = || http.headers.iter().chain(&http.header_files);
    if http.auth.is_some() {
        one_authorization(decoder, at, all_headers());
    }
    for (name, _) in all_headers() {
        if RESERVED.contains(&name.to_ascii_lowercase().as_str()) {
            let message = format!("header '{name}' is set by the WebSocket handshake; remove it");
            decoder.error(at, message);
        }
    }
    let url = url?;
    if uses_tls && !decoder.may_start_with(&url, "wss://") {
        let message = message!(
            "{} and {} require a wss:// URL",
            term::key("tls"),
            term::key("cert_valid_for")
        );
        decoder.error(at, message);
    }
    let steps = send.map(Step::Send).into_iter();
    Some(WebSocket {
        handshake: http,
        steps: steps.chain(expect.map(Step::Expect)).collect(),
    })
}

pub(super) fn to_json(probe: &WebSocket) -> Object {
    let mut out = probe.handshake.to_json();
    // Of the conditions on an HTTP response, only this one applies.
    out.remove("expect");
    let valid_for = probe.handshake.expect.cert_valid_for;
    put_duration(&mut out, "cert_valid_for", valid_for);
    for step in dialogue_json(&probe.steps) {
        if let Value::Object(step) = step {
            out.extend(step);
        }
    }
    out
}
