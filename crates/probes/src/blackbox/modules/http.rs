//! The `http` section of a module.

use std::sync::Arc;

use config_reader::{Decoder, Fields, Kind, Node, Position, Secret, quote};
use net::{Family, TlsVersion};

use super::values::{
    boolean, bytes, integer, list, pairs, regex, regexes, sum, text, text_of, texts,
};
use super::{
    Credentials, HeaderMatch, HttpModule, IpProtocol, SecretText, TlsModule, Warning, auth,
    is_bare, proxy,
};
use crate::blackbox::cel::{CompileError, Condition};

/// Headers that `http_headers` cannot set, apart from those of Prometheus and AWS.
const RESERVED_HEADERS: &str = "accept-encoding authorization connection content-encoding \
    content-length content-type host keep-alive proxy-authenticate proxy-authorization user-agent \
    www-authenticate";

pub(crate) fn http(
    decoder: &mut Decoder<'_>,
    node: Node<'_>,
    warnings: &mut Vec<Warning>,
) -> HttpModule {
    let at = node.at;
    let Some(mut all) = decoder.fields("'http'", node) else {
        return HttpModule::default();
    };
    let fields = &mut all;
    let mut unsupported = Vec::new();
    let [json_matches, json_not_matches] = [
        "fail_if_body_json_matches_cel",
        "fail_if_body_json_not_matches_cel",
    ]
    .map(|key| condition(decoder, fields, key, &mut unsupported));
    let mut module = HttpModule {
        ip: ip_protocol(decoder, fields, warnings),
        statuses: list(decoder, fields, "valid_status_codes")
            .iter()
            .filter_map(|n| integer(decoder, "valid_status_codes", n))
            .collect(),
        versions: versions(decoder, fields, warnings),
        method: text(decoder, fields, "method"),
        headers: pairs(decoder, fields, "headers"),
        more_headers: header_sources(decoder, fields, "http_headers"),
        body: bytes(decoder, fields, "body"),
        body_file: text(decoder, fields, "body_file"),
        json_matches,
        json_not_matches,
        unsupported,
        no_redirects: boolean(decoder, fields, "follow_redirects") == Some(false),
        fail_if_tls: boolean(decoder, fields, "fail_if_ssl").unwrap_or(false),
        fail_if_not_tls: boolean(decoder, fields, "fail_if_not_ssl").unwrap_or(false),
        body_matches: regexes(decoder, fields, "fail_if_body_matches_regexp"),
        body_not_matches: regexes(decoder, fields, "fail_if_body_not_matches_regexp"),
        header_matches: header_matches(decoder, fields, "fail_if_header_matches"),
        header_not_matches: header_matches(decoder, fields, "fail_if_header_not_matches"),
        compression: text(decoder, fields, "compression").to_ascii_lowercase(),
        body_limit: size(decoder, fields, "body_size_limit"),
        credentials: credentials(decoder, fields, at),
        tls: tls(decoder, fields),
        no_http2: boolean(decoder, fields, "enable_http2") == Some(false),
        proxy: proxy::proxy(decoder, fields, warnings),
        oauth: auth::oauth(decoder, fields, warnings),
    };
    if let Some(value) = boolean(decoder, fields, "no_follow_redirects") {
        module.no_redirects = value;
    }
    accepts_compression(decoder, &module, at);
    if !module.body.is_empty() && !module.body_file.is_empty() {
        decoder.error(at, "'body' and 'body_file' are both set; remove one");
    }
    for (name, _) in &module.more_headers {
        if RESERVED_HEADERS
            .split(' ')
            .any(|it| it.eq_ignore_ascii_case(name))
        {
            decoder.error(
                at,
                format!("'http_headers' cannot set {}; use 'headers'", quote(name)),
            );
        }
    }
    all.finish(decoder, &[]);
    module
}

fn condition(
    decoder: &mut Decoder<'_>,
    fields: &mut Fields<'_>,
    key: &'static str,
    unsupported: &mut Vec<(Position, String)>,
) -> Option<Arc<Condition>> {
    let node = fields.take(key).filter(|node| !is_bare(node))?;
    match Condition::compile(&text_of(decoder, key, &node)?) {
        Ok(condition) => Some(Arc::new(condition)),
        Err(CompileError::Invalid(reason)) => {
            decoder.fail(node.at, format!("'{key}' is not valid CEL: {reason}"))
        }
        Err(CompileError::Unsupported(feature)) => {
            unsupported.push((node.at, format!("{key}: {feature}")));
            None
        }
    }
}

/// A mapping from header names to a value, or to their `values`, `secrets` and `files`.
pub(crate) fn header_sources(
    decoder: &mut Decoder<'_>,
    fields: &mut Fields<'_>,
    key: &'static str,
) -> Vec<(String, SecretText)> {
    let node = fields.take(key).filter(|node| !is_bare(node));
    let mut headers = Vec::new();
    for (name, node) in node
        .and_then(|node| decoder.pairs(key, node))
        .unwrap_or_default()
    {
        if is_bare(&node) {
            continue;
        }
        // The exporter's own examples have plain values here.
        if let Kind::Scalar { .. } = node.kind {
            let value = text_of(decoder, &name.text, &node).unwrap_or_default();
            headers.push((
                name.text.to_string(),
                SecretText::Written(Secret::new(&value)),
            ));
            continue;
        }
        let Some(mut inner) = decoder.fields("a header", node) else {
            continue;
        };
        let written = ["values", "secrets"]
            .map(|key| texts(decoder, &mut inner, key))
            .concat();
        let written = written
            .iter()
            .map(|it| SecretText::Written(Secret::new(it)));
        let files = texts(decoder, &mut inner, "files").into_iter();
        let values = written.chain(files.map(SecretText::File));
        headers.extend(values.map(|value| (name.text.to_string(), value)));
        inner.finish(decoder, &[]);
    }
    headers
}

/// Any protocol other than `ip6` means `ip4`.
pub(crate) fn ip_protocol(
    decoder: &mut Decoder<'_>,
    fields: &mut Fields<'_>,
    warnings: &mut Vec<Warning>,
) -> IpProtocol {
    let node = fields.take("preferred_ip_protocol");
    let word = node
        .as_ref()
        .and_then(|n| text_of(decoder, "preferred_ip_protocol", n));
    let word = word.unwrap_or_default();
    if let Some(node) = node
        && !matches!(&*word, "" | "ip4" | "ip6")
    {
        let message =
            format!("unknown 'preferred_ip_protocol' '{word}' is treated as ip4; use ip4 or ip6");
        warnings.push((node.at, message));
    }
    let falls_back = boolean(decoder, fields, "ip_protocol_fallback").unwrap_or(true);
    IpProtocol(match (matches!(&*word, "" | "ip6"), falls_back) {
        (true, true) => Family::PreferV6,
        (true, false) => Family::OnlyV6,
        (false, true) => Family::PreferV4,
        (false, false) => Family::OnlyV4,
    })
}

fn versions(
    decoder: &mut Decoder<'_>,
    fields: &mut Fields<'_>,
    warnings: &mut Vec<Warning>,
) -> Vec<String> {
    let mut versions = Vec::new();
    for node in list(decoder, fields, "valid_http_versions") {
        let Some(version) = text_of(decoder, "valid_http_versions", &node) else {
            continue;
        };
        if !matches!(&*version, "HTTP/1.0" | "HTTP/1.1" | "HTTP/2.0" | "HTTP/3.0") {
            let hint = if version == "HTTP/2" {
                "; use HTTP/2.0"
            } else {
                ""
            };
            let message = format!("unknown HTTP version '{version}' never matches{hint}");
            warnings.push((node.at, message));
        }
        versions.push(version);
    }
    versions
}

fn header_matches(
    decoder: &mut Decoder<'_>,
    fields: &mut Fields<'_>,
    key: &'static str,
) -> Vec<HeaderMatch> {
    let mut matches = Vec::new();
    for node in list(decoder, fields, key) {
        let at = node.at;
        let Some(mut inner) = decoder.fields("a header rule", node) else {
            continue;
        };
        let name = text(decoder, &mut inner, "header");
        let node = inner.take("regexp");
        let allow_missing = boolean(decoder, &mut inner, "allow_missing").unwrap_or(false);
        inner.finish(decoder, &[]);
        if name.is_empty() {
            decoder.error(at, "a header rule requires 'header'");
        }
        let Some(node) =
            node.filter(|n| text_of(decoder, "regexp", n).is_some_and(|t| !t.is_empty()))
        else {
            decoder.error(at, "a header rule requires 'regexp'");
            continue;
        };
        matches.extend(regex(decoder, "regexp", &node).map(|regex| HeaderMatch {
            name,
            regex,
            allow_missing,
        }));
    }
    matches
}

/// A number of bytes with its unit, such as `10MB`; units are powers of 1024.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the cast saturates"
)]
fn size(decoder: &mut Decoder<'_>, fields: &mut Fields<'_>, key: &'static str) -> u64 {
    const UNITS: [(&str, f64); 7] = [
        ("B", 1.0),
        ("KB", 1_024.0),
        ("MB", 1_048_576.0),
        ("GB", 1_073_741_824.0),
        ("TB", 1_099_511_627_776.0),
        ("PB", 1_125_899_906_842_624.0),
        ("EB", 1_152_921_504_606_846_976.0),
    ];
    let Some(node) = fields.take(key) else {
        return 0;
    };
    let text = text_of(decoder, key, &node).unwrap_or_default();
    if text == "0" {
        return 0;
    }
    // `MiB` is as good as `MB`.
    let size = sum(&text.replace("iB", "B"), &UNITS).filter(|_| !text.is_empty());
    let message = || format!("'{key}' must be a number of bytes with its unit, such as 10MB");
    let size = decoder.value(node.at, size.ok_or_else(message));
    size.unwrap_or_default() as u64
}

pub(crate) fn credentials(
    decoder: &mut Decoder<'_>,
    fields: &mut Fields<'_>,
    at: Position,
) -> Option<Credentials> {
    let basic = fields.take("basic_auth").filter(|node| !is_bare(node));
    let other = fields.take("authorization").filter(|node| !is_bare(node));
    let bearer = secret(decoder, fields, ("bearer_token", "bearer_token_file"), at);
    if usize::from(basic.is_some()) + usize::from(other.is_some()) + usize::from(bearer.is_some())
        > 1
    {
        let message = "only one of 'basic_auth', 'authorization' and 'bearer_token' can be set";
        decoder.error(at, message);
    }
    if let Some(node) = basic {
        let at = node.at;
        let mut inner = decoder.fields("'basic_auth'", node)?;
        let user = secret(decoder, &mut inner, ("username", "username_file"), at);
        let password = secret(decoder, &mut inner, ("password", "password_file"), at);
        inner.finish(decoder, &[]);
        let [user, password] =
            [user, password].map(|it| it.unwrap_or_else(|| SecretText::Written(Secret::new(""))));
        return Some(Credentials::Basic(user, password));
    }
    if let Some(node) = other {
        let at = node.at;
        let mut inner = decoder.fields("'authorization'", node)?;
        let scheme = text(decoder, &mut inner, "type");
        let secret = secret(decoder, &mut inner, ("credentials", "credentials_file"), at);
        inner.finish(decoder, &[]);
        if scheme.trim().eq_ignore_ascii_case("basic") {
            decoder.error(
                at,
                "'authorization' cannot have the type basic; use 'basic_auth'",
            );
        }
        let scheme = if scheme.trim().is_empty() {
            "Bearer"
        } else {
            scheme.trim()
        };
        return secret.map(|secret| Credentials::Other(scheme.to_owned(), secret));
    }
    bearer.map(|secret| Credentials::Other("Bearer".to_owned(), secret))
}

pub(crate) fn secret(
    decoder: &mut Decoder<'_>,
    fields: &mut Fields<'_>,
    (written, file): (&'static str, &'static str),
    at: Position,
) -> Option<SecretText> {
    let (text, path) = (text(decoder, fields, written), text(decoder, fields, file));
    match (text.is_empty(), path.is_empty()) {
        (true, true) => None,
        (false, true) => Some(SecretText::Written(Secret::new(&text))),
        (true, false) => Some(SecretText::File(path)),
        (false, false) => decoder.fail(
            at,
            format!("'{written}' and '{file}' are both set; remove one"),
        ),
    }
}

pub(crate) fn tls(decoder: &mut Decoder<'_>, fields: &mut Fields<'_>) -> TlsModule {
    let Some(node) = fields.take("tls_config").filter(|node| !is_bare(node)) else {
        return TlsModule::default();
    };
    let at = node.at;
    let Some(mut inner) = decoder.fields("'tls_config'", node) else {
        return TlsModule::default();
    };
    let [min_version, max_version] = ["min_version", "max_version"].map(|key| {
        match &*text(decoder, &mut inner, key) {
            "TLS10" => return Some(TlsVersion::V1_0),
            "TLS11" => return Some(TlsVersion::V1_1),
            "TLS12" => return Some(TlsVersion::V1_2),
            "TLS13" => return Some(TlsVersion::V1_3),
            "" => {}
            _ => decoder.error(at, format!("'{key}' must be TLS10, TLS11, TLS12 or TLS13")),
        }
        None
    });
    if max_version.is_some() && max_version < min_version {
        decoder.error(at, "'max_version' must not be lower than 'min_version'");
    }
    let tls = TlsModule {
        min_version,
        max_version,
        ca: secret(decoder, &mut inner, ("ca", "ca_file"), at),
        server_name: text(decoder, &mut inner, "server_name"),
        skips_verification: boolean(decoder, &mut inner, "insecure_skip_verify").unwrap_or(false),
        certificate: secret(decoder, &mut inner, ("cert", "cert_file"), at),
        key: secret(decoder, &mut inner, ("key", "key_file"), at),
    };
    inner.finish(decoder, &[]);
    tls
}

/// `Accept-Encoding`, if set, must allow the configured compression.
fn accepts_compression(decoder: &mut Decoder<'_>, module: &HttpModule, at: Position) {
    let mut headers = module.headers.iter();
    let accepted = headers.find(|(name, _)| name.eq_ignore_ascii_case("accept-encoding"));
    let Some((_, accepted)) = accepted.filter(|_| !module.compression.is_empty()) else {
        return;
    };
    let is_accepted = accepted.split(',').any(|choice| {
        let (name, weight) = choice.split_once(';').unwrap_or((choice, ""));
        let weight = weight
            .trim()
            .strip_prefix("q=")
            .and_then(|q| q.parse::<f32>().ok());
        let is_named = name.trim() == "*" || name.trim().eq_ignore_ascii_case(&module.compression);
        is_named && weight.is_none_or(|weight| weight > 0.0)
    });
    if !is_accepted {
        let compression = &module.compression;
        let message =
            format!("'compression: {compression}' is not allowed by the Accept-Encoding header");
        decoder.error(at, message);
    }
}
