//! What http and tcp probes share: TLS, secrets, address families, closing; and the way to servers that
//! are no targets.

use health::{Close, Family, SecretSource, Tls, TlsVersion};

use url::Url;

use super::fault::Position;
use super::take::{Fields, Reading};
use super::verify::Check;
use super::yaml::{Kind, Node};
use crate::post::{Proxy, Route};
use crate::secret::Secret;

/// The words for address families.
pub(super) const FAMILIES: [(&str, Family); 5] = [
    ("any", Family::Any),
    ("prefer_ipv4", Family::PreferV4),
    ("prefer_ipv6", Family::PreferV6),
    ("ipv4", Family::OnlyV4),
    ("ipv6", Family::OnlyV6),
];

/// The words for closing.
pub(super) const CLOSES: [(&str, Close); 2] = [("reset", Close::Reset), ("fin", Close::Fin)];

/// The words for versions of TLS.
pub(super) const VERSIONS: [(&str, TlsVersion); 2] =
    [("1.2", TlsVersion::V1_2), ("1.3", TlsVersion::V1_3)];

/// The value of `ip`.
pub(super) fn family(reading: &mut Reading<'_>, fields: &mut Fields<'_>) -> Family {
    fields
        .read(reading, "ip", |r, k, n| r.choice(k, n, &FAMILIES))
        .unwrap_or_default()
}

/// The value of `close`.
pub(super) fn close(reading: &mut Reading<'_>, fields: &mut Fields<'_>) -> Close {
    fields
        .read(reading, "close", |r, k, n| r.choice(k, n, &CLOSES))
        .unwrap_or_default()
}

/// A mapping of `tls`.
pub(super) fn tls(reading: &mut Reading<'_>, node: Node<'_>) -> Option<Tls> {
    let mut fields = reading.fields("'tls'", node)?;
    let tls = tls_fields(reading, &mut fields);
    fields.finish(reading, &[]);
    Some(tls)
}

/// `true`, `false` or a mapping.
pub(super) fn tls_or_not(reading: &mut Reading<'_>, node: Node<'_>) -> Option<Tls> {
    if matches!(node.kind, Kind::Scalar { .. }) {
        let speak = reading.boolean("tls", &node)?;
        return speak.then(Tls::default);
    }
    tls(reading, node)
}

/// What a mapping says of TLS.
pub(super) fn tls_fields(reading: &mut Reading<'_>, fields: &mut Fields<'_>) -> Tls {
    let ca_file = fields.read_at(reading, "ca_file", |r, k, n| r.text(k, n, Check::CaFile));
    let server_name = fields.read(reading, "server_name", |r, k, n| {
        r.text(k, n, Check::ServerName)
    });
    let verify = fields.read(reading, "verify", Reading::boolean);
    let client = client(reading, fields);
    let min_version = fields.read(reading, "min_version", |r, k, n| r.choice(k, n, &VERSIONS));
    let verify = verify.unwrap_or(true);
    if let Some((_, at)) = &ca_file
        && !verify
    {
        let message = "'ca_file' is not used with 'verify: false'; remove one of them";
        reading.fault(*at, message);
    }
    Tls {
        ca_file: ca_file.map(|(path, _)| path),
        server_name,
        verify,
        client,
        min_version,
    }
}

/// The certificate that this node shows, and its key.
fn client(reading: &mut Reading<'_>, fields: &mut Fields<'_>) -> Option<Box<(Box<str>, Box<str>)>> {
    let (has_cert, has_key) = (fields.has("cert_file"), fields.has("key_file"));
    let cert = fields.read(reading, "cert_file", |r, k, n| r.text(k, n, Check::CaFile));
    let key = fields.read(reading, "key_file", |r, k, n| r.text(k, n, Check::KeyFile));
    if has_cert != has_key {
        let message =
            "a client's certificate needs 'cert_file' and 'key_file'; they may name one file";
        reading.fault(fields.at, message);
    }
    Some(Box::new((cert?, key?)))
}

/// `proxy` and `tls` on the way to a server that is no target, if they are given.
pub(super) fn route(reading: &mut Reading<'_>, fields: &mut Fields<'_>) -> Option<Route> {
    let proxy = fields.read(reading, "proxy", |r, k, n| {
        let text = r.expanded(k, n)?;
        r.value(n.at, proxy_of(&text))
    });
    let tls = fields.take("tls");
    let tls = tls.and_then(|node| self::tls(reading, node));
    (proxy.is_some() || tls.is_some()).then(|| Route {
        proxy: proxy.unwrap_or_default(),
        tls,
    })
}

fn proxy_of(text: &str) -> Result<Proxy, String> {
    if text == "none" {
        return Ok(Proxy::Nobody);
    }
    const SPOKEN: [&str; 4] = ["http", "https", "socks5", "socks5h"];
    let url = Url::parse(text).ok();
    let url = url.filter(|url| SPOKEN.contains(&url.scheme()) && url.has_host());
    // There may be a password in it: it is not repeated.
    let message = "write http://HOST:PORT, https://…, socks5://… or socks5h://…, or 'none'";
    url.map(|_| Proxy::At(Secret::new(text)))
        .ok_or_else(|| message.to_owned())
}

/// A secret given as text or as a file, and where it stands.
///
/// Text is checked once expanded; the file must be readable.
pub(super) fn secret(
    reading: &mut Reading<'_>,
    fields: &mut Fields<'_>,
    text_key: &'static str,
    file_key: &'static str,
) -> Option<(SecretSource, Position)> {
    let (text, file) = (fields.take(text_key), fields.take(file_key));
    if let (Some(text), Some(file)) = (&text, &file) {
        let message = format!("'{text_key}' and '{file_key}' are both given; keep one");
        reading.fault(text.at.max(file.at), message);
    }
    if let Some(node) = text {
        // Written empty it is meant so; a variable that is empty was forgotten.
        let is_empty = matches!(&node.kind, Kind::Scalar { text, plain: false } if text.is_empty());
        let check = match text_key {
            "password" if is_empty => Check::Password,
            _ => Check::Token,
        };
        let text = reading.text(text_key, &node, check)?;
        return Some((SecretSource::Text(text), node.at));
    }
    let node = file?;
    let path = reading.text(file_key, &node, Check::SecretFile)?;
    Some((SecretSource::File(path), node.at))
}
