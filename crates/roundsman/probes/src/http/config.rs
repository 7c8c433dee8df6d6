//! The config keys of the `http` probe.

pub(crate) mod expect;

use config_reader::check::PLACEHOLDER_ERROR;
use config_reader::host::check_address;
use config_reader::{
    Check, Decoder, Fields, Kind, Message, Node, Position, is_token, message, narrow, quantity,
    quote, quote_key, sent_text, term,
};
use model::redact::HIDDEN;
use net::{options, parse_tls};

use super::Http;
use super::auth::auth_or_oauth2;
use super::export::is_placeholder;
use expect::expect;

/// The upper limit of `max_body`: 1 GiB.
const BODY_MAX: u64 = 1 << 30;

/// The maximum number of request headers. Servers commonly reject more.
const HEADERS_MAX: usize = 100;

pub type Pairs = Box<[(Box<str>, Box<str>)]>;

/// A URL, or a mapping.
pub(super) fn parse(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Http> {
    if matches!(node.kind, Kind::Scalar { .. }) {
        let url = decoder.text("http", &node, Check::URL)?;
        return Some(Http::get(&url));
    }
    let fields = decoder.fields(term::key("http"), node)?;
    request(decoder, fields, false)
}

/// Reads the remaining keys of `fields` as a request. A step lacks the keys that apply to a whole
/// check.
pub(crate) fn request(
    decoder: &mut Decoder<'_>,
    mut fields: Fields<'_>,
    is_step: bool,
) -> Option<Http> {
    let url = fields.required_text(decoder, "url", Check::URL);
    let method = fields.text(decoder, "method", Check::Text(check_method));
    let headers = fields.take("headers").and_then(|n| headers(decoder, n));
    let body = fields.read(decoder, "body", sent_text);
    let redirects = redirects(decoder, &mut fields);
    let expect = fields.take("expect").and_then(|n| expect(decoder, n));
    let max_body = fields.read(decoder, "max_body", max_body);
    let stream = fields.read_at(decoder, "stream", Decoder::boolean);
    let tls = fields.take("tls").map(|n| (n.at, parse_tls(decoder, n)));
    let auth = fields
        .take("auth")
        .map(|n| (n.at, auth_or_oauth2(decoder, n)));
    let mut keep_alive = None;
    let mut traceparent = None;
    if !is_step {
        keep_alive = fields.read(decoder, "keep_alive", Decoder::boolean);
        traceparent = fields.read_at(decoder, "traceparent", Decoder::boolean);
    }
    let http2 = fields.read(decoder, "http2", Decoder::boolean);
    let proxy = fields.text(decoder, "proxy", Check::Text(check_proxy));
    let resolver = Check::Text(|text| Ok(options::resolver(text).map(drop)?));
    let resolver = fields.text(decoder, "resolver", resolver);
    let family = options::family(decoder, &mut fields);
    let close = options::close(decoder, &mut fields);
    fields.finish(decoder, &[]);

    let (headers, header_files) = headers.unwrap_or_default();
    if let Some((at, _)) = auth {
        one_authorization(decoder, at, headers.iter().chain(&header_files));
    }
    let (expect, cert_at) = expect.unwrap_or_default();
    if let Some((true, at)) = stream
        && !expect.body.is_empty()
    {
        let message = message!(
            "{} needs a body that ends; remove it or {}",
            term::key("expect.body"),
            term::setting("stream", "true")
        );
        decoder.error(at, message);
    }
    let url = url?;
    if redirects == 0 && !decoder.may_start_with(&url, "https://") {
        needs_https(decoder, tls.as_ref().map(|&(at, _)| at), "tls");
        needs_https(decoder, cert_at, "cert_valid_for");
    }
    let (auth, oauth2) = auth.and_then(|(_, auth)| auth).unwrap_or_default();
    let http = Http {
        method: method.unwrap_or_else(|| "GET".into()),
        headers,
        body,
        redirects,
        expect,
        max_body: max_body.unwrap_or(Http::MAX_BODY),
        tls: tls.and_then(|(_, tls)| tls).unwrap_or_default(),
        auth,
        keep_alive: keep_alive.unwrap_or(false),
        family,
        close,
        header_files,
        proxy,
        http2: http2.unwrap_or(false),
        resolver,
        oauth2,
        traceparent: traceparent.is_some_and(|(is_set, _)| is_set),
        stream: stream.is_some_and(|(is_set, _)| is_set),
        url,
    };
    if let Some((true, at)) = traceparent {
        one_traceparent(decoder, at, &http);
    }
    Some(http)
}

/// Rejects a configured `traceparent` header in a request that gets a generated one.
pub(crate) fn one_traceparent(decoder: &mut Decoder<'_>, at: Position, http: &Http) {
    let mut headers = http.headers.iter().chain(&http.header_files);
    if headers.any(|(name, _)| name.eq_ignore_ascii_case("traceparent")) {
        let message = message!(
            "{} and the 'traceparent' header are mutually exclusive; remove one",
            term::setting("traceparent", "true")
        );
        decoder.error(at, message);
    }
}

/// An `http://` URL can reach TLS only through a redirect.
fn needs_https(decoder: &mut Decoder<'_>, at: Option<Position>, key: &str) {
    if let Some(at) = at {
        let message = message!(
            "{} has no effect on an http:// URL without redirects; remove it or use https://",
            term::key(key)
        );
        decoder.error(at, message);
    }
}

/// The number of redirects to follow: 0 for `follow_redirects: false`.
fn redirects(decoder: &mut Decoder<'_>, fields: &mut Fields<'_>) -> u8 {
    let follow = fields.read(decoder, "follow_redirects", Decoder::boolean);
    let limit = fields.read_at(decoder, "max_redirects", |r, k, n| r.integer(k, n, 1..=50));
    match (follow, limit) {
        (Some(false), Some((_, at))) => {
            let message = message!(
                "{} has no effect with {}; remove one",
                term::key("max_redirects"),
                term::setting("follow_redirects", "false")
            );
            decoder.error(at, message);
            0
        }
        (Some(false), None) => 0,
        (_, Some((limit, _))) => narrow(limit),
        (_, None) => Http::REDIRECTS,
    }
}

fn max_body(decoder: &mut Decoder<'_>, key: &str, node: &Node<'_>) -> Option<u32> {
    let text = decoder.expanded(key, node)?;
    let size = quantity::size(&text).filter(|size| (1..=BODY_MAX).contains(size));
    let message = || {
        let text = quote(&text);
        message!(
            "{} must be from 1 byte to 1024MiB, such as 65536, 64KiB or 10MiB, not {text}",
            term::key(key)
        )
    };
    decoder.value(node.at, size.ok_or_else(message)).map(narrow)
}

/// Reads request headers. Returns those with inline values and those with values in files, each
/// sorted by name.
pub fn headers(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<(Pairs, Pairs)> {
    let at = node.at;
    let pairs = decoder.pairs(term::key("headers"), node)?;
    decoder.at_most(at, "headers", pairs.len(), "entries", HEADERS_MAX)?;

    let mut headers: Vec<(Box<str>, Box<str>)> = Vec::with_capacity(pairs.len());
    let mut files: Vec<(Box<str>, Box<str>)> = Vec::new();
    for (key, value) in pairs {
        header_name(decoder, &key.text, key.at);
        not_framing(decoder, &key.text, key.at);

        let mut known = headers.iter().chain(&files);
        let is_duplicate = known.any(|(n, _)| n.eq_ignore_ascii_case(&key.text));
        if is_duplicate {
            let name = quote(&key.text);
            let message =
                format!("duplicate header {name} (names are case-insensitive); remove one");
            decoder.error(key.at, message);
        }

        if matches!(value.kind, Kind::Map(_)) {
            files.extend(file(decoder, value).map(|path| (key.text.into(), path)));
            continue;
        }
        let Some(text) = decoder.text(&key.text, &value, Check::HEADER_VALUE) else {
            continue;
        };
        if is_placeholder(&key.text, &text) {
            decoder.error(value.at, PLACEHOLDER_ERROR);
        }
        headers.push((key.text.into(), text));
    }

    headers.sort();
    files.sort();
    Some((headers.into(), files.into()))
}

/// `{ file: PATH }` in place of a header's value.
fn file(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Box<str>> {
    let mut fields = decoder.fields("a header given as a mapping", node)?;
    let path = fields.required_text(decoder, "file", Check::SECRET_FILE);
    fields.finish(decoder, &[]);
    path
}

/// Whether a header controls message framing or the connection, so that only the probe may set it.
#[must_use]
pub fn is_reserved_header(name: &str) -> bool {
    const RESERVED: [&str; 7] = [
        "connection",
        "content-length",
        "keep-alive",
        "te",
        "trailer",
        "transfer-encoding",
        "upgrade",
    ];
    RESERVED.iter().any(|it| it.eq_ignore_ascii_case(name))
}

fn not_framing(decoder: &mut Decoder<'_>, name: &str, at: Position) {
    if is_reserved_header(name) {
        let message = message!(
            "header '{name}' is set by the probe; remove it (see {} for connection reuse)",
            term::key("keep_alive")
        );
        decoder.error(at, message);
    }
}

pub(crate) fn header_name(decoder: &mut Decoder<'_>, name: &str, at: Position) {
    if !is_token(name) {
        let name = quote_key(name);
        let message = format!("invalid header name {name}; use letters, digits and '-'");
        decoder.error(at, message);
    }
}

pub(crate) fn one_authorization<'h>(
    decoder: &mut Decoder<'_>,
    at: Position,
    mut headers: impl Iterator<Item = &'h (Box<str>, Box<str>)>,
) {
    let both = headers.any(|(name, _)| name.eq_ignore_ascii_case("authorization"));
    if both {
        let message = message!(
            "{} and the 'Authorization' header are mutually exclusive; remove one",
            term::key("auth")
        );
        decoder.error(at, message);
    }
}

pub(crate) fn check_method(text: &str) -> Result<(), Message> {
    const KNOWN: [&str; 8] = [
        "GET", "HEAD", "POST", "PUT", "DELETE", "OPTIONS", "PATCH", "TRACE",
    ];
    if !is_token(text) {
        return Err("invalid HTTP method; use one such as GET, HEAD or POST".into());
    }
    match KNOWN.iter().find(|known| known.eq_ignore_ascii_case(text)) {
        Some(known) if *known != text => Err(message!(
            "the method must be upper case; did you mean {known}?"
        )),
        _ if text.eq_ignore_ascii_case("CONNECT") => {
            Err("the CONNECT method is not supported; use a 'tcp' probe".into())
        }
        _ => Ok(()),
    }
}

pub(crate) fn check_proxy(text: &str) -> Result<(), Message> {
    let example = "invalid proxy URL; use http://HOST:PORT or socks5://HOST:PORT";
    let known = ["http://", "socks5://", "socks5h://"];
    let rest = known.iter().find_map(|scheme| text.strip_prefix(scheme));
    let rest = rest.ok_or(example)?;
    let rest = rest.strip_suffix('/').unwrap_or(rest);
    let (login, place) = rest.rsplit_once('@').unwrap_or(("", rest));
    if login.split(':').any(|part| part == HIDDEN) {
        return Err("'***' is the placeholder for hidden credentials; use the real values".into());
    }
    check_address(place).map_err(|_| example.into())
}
