//! The `http` probe of a target.

pub(crate) mod expect;

use config_reader::check::{Check, is_https, is_token};
use config_reader::decode::{Decoder, Fields, narrow};
use config_reader::error::{Position, shown, shown_key};
use config_reader::expand::expand;
use config_reader::host::check_address;
use config_reader::quantity;
use config_reader::values::sent_text;
use config_reader::yaml::{Kind, Node};
use health::redact::HIDDEN;
use net::options;
use net::tls::options::{Tls, parse_tls};

use super::Http;
use super::auth::auth;
use super::export::is_stand_in;
use expect::expect;

/// The longest body that a probe may be told to read: 1 GiB.
const BODY_MAX: u64 = 1 << 30;

/// The most headers of one request; servers refuse more.
const HEADERS_MAX: usize = 100;

pub type Pairs = Box<[(Box<str>, Box<str>)]>;

/// A URL, or a mapping.
pub(super) fn parse(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Http> {
    if matches!(node.kind, Kind::Scalar { .. }) {
        let url = decoder.text("http", &node, Check::URL)?;
        return Some(Http::get(&url));
    }
    let mut fields = decoder.fields("'http'", node)?;
    if !fields.has("url") {
        decoder.error(fields.at, "'http' needs a 'url'");
    }
    let url = fields.read_at(decoder, "url", |r, k, n| r.text(k, n, Check::URL));
    let method = fields.read(decoder, "method", |r, k, n| {
        r.text(k, n, Check::Text(check_method))
    });
    let headers = fields.take("headers").and_then(|n| headers(decoder, n));
    let body = fields.read(decoder, "body", sent_text);
    let redirects = redirects(decoder, &mut fields);
    let expect = fields.take("expect").and_then(|n| expect(decoder, n));
    let max_body = fields.read(decoder, "max_body", max_body);
    let tls = fields.take("tls").map(|n| (n.at, parse_tls(decoder, n)));
    let auth = fields.take("auth").map(|n| (n.at, auth(decoder, n)));
    let keep_alive = fields.read(decoder, "keep_alive", Decoder::boolean);
    let http2 = fields.read(decoder, "http2", Decoder::boolean);
    let proxy = fields.read(decoder, "proxy", |r, k, n| {
        r.text(k, n, Check::Text(check_proxy))
    });
    let resolver = fields.read(decoder, "resolver", |r, k, n| {
        r.text(k, n, Check::Text(|text| options::resolver(text).map(drop)))
    });
    let family = options::family(decoder, &mut fields);
    let close = options::close(decoder, &mut fields);
    fields.finish(decoder, &[]);

    let (headers, header_files) = headers.unwrap_or_default();
    if let Some((at, _)) = auth {
        one_authorization(decoder, at, headers.iter().chain(&header_files));
    }
    let (expect, cert_at) = expect.unwrap_or_default();
    let (url, _) = url?;
    if redirects == 0 && !https(decoder, &url) {
        needs_https(decoder, tls.as_ref().map(|&(at, _)| at), "tls");
        needs_https(decoder, cert_at, "cert_valid_for");
    }
    Some(Http {
        method: method.unwrap_or_else(|| "GET".into()),
        headers,
        body,
        redirects,
        expect,
        max_body: max_body.unwrap_or(Http::MAX_BODY),
        tls: tls.and_then(|(_, tls)| tls).unwrap_or_else(Tls::default),
        auth: auth.and_then(|(_, auth)| auth),
        keep_alive: keep_alive.unwrap_or(false),
        family,
        close,
        header_files,
        proxy,
        http2: http2.unwrap_or(false),
        resolver,
        url,
    })
}

fn https(decoder: &Decoder<'_>, url: &str) -> bool {
    expand(url, decoder.env()).is_ok_and(|url| is_https(&url))
}

/// A redirect may lead to https; without redirects nothing does.
fn needs_https(decoder: &mut Decoder<'_>, at: Option<Position>, key: &str) {
    if let Some(at) = at {
        let message = format!(
            "'{key}' is not used: the URL is http:// and redirects are not followed; remove it or write https://"
        );
        decoder.error(at, message);
    }
}

/// How many redirects are followed: 0 for `follow_redirects: false`.
fn redirects(decoder: &mut Decoder<'_>, fields: &mut Fields<'_>) -> u8 {
    let follow = fields.read(decoder, "follow_redirects", Decoder::boolean);
    let most = fields.read_at(decoder, "max_redirects", |r, k, n| r.whole(k, n, 1..=50));
    match (follow, most) {
        (Some(false), Some((_, at))) => {
            let message = "'max_redirects' is not used with 'follow_redirects: false'; remove one";
            decoder.error(at, message);
            0
        }
        (Some(false), None) => 0,
        (_, Some((most, _))) => narrow(most),
        (_, None) => Http::REDIRECTS,
    }
}

fn max_body(decoder: &mut Decoder<'_>, key: &str, node: &Node<'_>) -> Option<u32> {
    let text = decoder.expanded(key, node)?;
    let size = quantity::size(&text).filter(|size| (1..=BODY_MAX).contains(size));
    let message = || {
        let text = shown(&text);
        format!("'{key}' must be from 1 byte to 1024MiB, such as 65536, 64KiB or 10MiB, not {text}")
    };
    decoder.value(node.at, size.ok_or_else(message)).map(narrow)
}

/// Request headers, sorted by name, no name twice whatever its case: those with a value, and those
/// whose value is a file's content.
pub fn headers(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<(Pairs, Pairs)> {
    let at = node.at;
    let pairs = decoder.pairs("'headers'", node)?;
    if pairs.len() > HEADERS_MAX {
        decoder.error(
            at,
            format!("{} headers, at most {HEADERS_MAX}", pairs.len()),
        );
        return None;
    }
    let mut headers: Vec<(Box<str>, Box<str>)> = Vec::with_capacity(pairs.len());
    let mut files: Vec<(Box<str>, Box<str>)> = Vec::new();
    for (key, value) in pairs {
        header_name(decoder, &key.text, key.at);
        not_framing(decoder, &key.text, key.at);
        let mut known = headers.iter().chain(&files);
        let twice = known.any(|(n, _)| n.eq_ignore_ascii_case(&key.text));
        if twice {
            let name = shown(&key.text);
            let message = format!("header {name} is given twice; case does not matter, keep one");
            decoder.error(key.at, message);
        }
        if matches!(value.kind, Kind::Map(_)) {
            files.extend(file(decoder, value).map(|path| (key.text.into(), path)));
            continue;
        }
        let Some(text) = decoder.text(&key.text, &value, Check::HEADER_VALUE) else {
            continue;
        };
        if is_stand_in(&key.text, &text) {
            let message =
                "'***' is shown in place of a secret and is not one; write the secret or ${NAME}";
            decoder.error(value.at, message);
        }
        headers.push((key.text.into(), text));
    }
    headers.sort();
    files.sort();
    Some((headers.into(), files.into()))
}

/// `{ file: PATH }` in place of a header's value.
fn file(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Box<str>> {
    let mut fields = decoder.fields("a header", node)?;
    if !fields.has("file") {
        decoder.error(fields.at, "a header is a value, or { file: PATH }");
    }
    let path = fields.read(decoder, "file", |r, k, n| r.text(k, n, Check::SECRET_FILE));
    fields.finish(decoder, &[]);
    path
}

/// Reports a header that says where the request ends or what becomes of the connection.
fn not_framing(decoder: &mut Decoder<'_>, name: &str, at: Position) {
    const OURS: [&str; 7] = [
        "connection",
        "content-length",
        "keep-alive",
        "te",
        "trailer",
        "transfer-encoding",
        "upgrade",
    ];
    if OURS.iter().any(|ours| ours.eq_ignore_ascii_case(name)) {
        let message =
            format!("header {name} is the probe's own to send; remove it (see 'keep_alive')");
        decoder.error(at, message);
    }
}

/// Reports a name that no header can have.
pub(crate) fn header_name(decoder: &mut Decoder<'_>, name: &str, at: Position) {
    if !is_token(name) {
        let name = shown_key(name);
        let message =
            format!("{name} can't be the name of a header; names are letters, digits and '-'");
        decoder.error(at, message);
    }
}

fn one_authorization<'h>(
    decoder: &mut Decoder<'_>,
    at: Position,
    mut headers: impl Iterator<Item = &'h (Box<str>, Box<str>)>,
) {
    let both = headers.any(|(name, _)| name.eq_ignore_ascii_case("authorization"));
    if both {
        let message = "'auth' and a header 'Authorization' are both given; keep one";
        decoder.error(at, message);
    }
}

pub(crate) fn check_method(text: &str) -> Result<(), String> {
    const KNOWN: [&str; 8] = [
        "GET", "HEAD", "POST", "PUT", "DELETE", "OPTIONS", "PATCH", "TRACE",
    ];
    if !is_token(text) {
        return Err(
            "the method is not a word that HTTP allows; write GET, HEAD or POST".to_owned(),
        );
    }
    match KNOWN.iter().find(|known| known.eq_ignore_ascii_case(text)) {
        Some(known) if *known != text => Err(format!("methods are upper case; write {known}")),
        _ if text.eq_ignore_ascii_case("CONNECT") => {
            Err("CONNECT opens a tunnel and can't be a check; use 'tcp'".to_owned())
        }
        _ => Ok(()),
    }
}

pub(crate) fn check_proxy(text: &str) -> Result<(), String> {
    let example = "write http://HOST:PORT or socks5://HOST:PORT";
    let known = ["http://", "socks5://", "socks5h://"];
    let rest = known.iter().find_map(|scheme| text.strip_prefix(scheme));
    let rest = rest.ok_or(example)?;
    let rest = rest.strip_suffix('/').unwrap_or(rest);
    let (login, place) = rest.rsplit_once('@').unwrap_or(("", rest));
    if login.split(':').any(|part| part == HIDDEN) {
        return Err(
            "'***' is the placeholder for a hidden user or password; write the value or ${NAME}"
                .to_owned(),
        );
    }
    check_address(place).map_err(|_| example.to_owned())
}
