//! The `http` section of a module.

use std::sync::Arc;

use config_reader::{Kind, Node, Position, Secret, quote};
use net::{Family, TlsVersion};

use super::section::Section;
use super::values::sum;
use super::{
    Credentials, HeaderMatch, HttpModule, IpProtocol, SecretText, TlsModule, auth, is_bare, proxy,
};
use crate::blackbox::cel::{CompileError, Condition};

/// Headers that `http_headers` cannot set, apart from those of Prometheus and AWS.
const RESERVED_HEADERS: &str = "accept-encoding authorization connection content-encoding \
    content-length content-type host keep-alive proxy-authenticate proxy-authorization user-agent \
    www-authenticate";

pub(super) fn http(mut section: Section<'_>) -> HttpModule {
    let mut unsupported = Vec::new();
    let [json_matches, json_not_matches] = [
        "fail_if_body_json_matches_cel",
        "fail_if_body_json_not_matches_cel",
    ]
    .map(|key| condition(&mut section, key, &mut unsupported));

    let mut module = HttpModule {
        ip: ip_protocol(&mut section),
        statuses: section
            .list("valid_status_codes")
            .iter()
            .filter_map(|n| section.integer("valid_status_codes", n))
            .collect(),
        versions: versions(&mut section),
        method: section.text("method"),
        headers: section.pairs("headers"),
        more_headers: header_sources(&mut section, "http_headers"),
        body: section.bytes("body"),
        body_file: section.text("body_file"),
        json_matches,
        json_not_matches,
        unsupported,
        no_redirects: section.boolean("follow_redirects") == Some(false),
        fail_if_tls: section.flag("fail_if_ssl"),
        fail_if_not_tls: section.flag("fail_if_not_ssl"),
        body_matches: section.regexes("fail_if_body_matches_regexp"),
        body_not_matches: section.regexes("fail_if_body_not_matches_regexp"),
        header_matches: header_matches(&mut section, "fail_if_header_matches"),
        header_not_matches: header_matches(&mut section, "fail_if_header_not_matches"),
        compression: section.text("compression").to_ascii_lowercase(),
        body_limit: size(&mut section, "body_size_limit"),
        credentials: credentials(&mut section),
        tls: tls(&mut section),
        no_http2: section.boolean("enable_http2") == Some(false),
        proxy: proxy::proxy(&mut section),
        oauth: auth::oauth(&mut section),
    };
    if let Some(value) = section.boolean("no_follow_redirects") {
        module.no_redirects = value;
    }

    accepts_compression(&mut section, &module);
    if !module.body.is_empty() && !module.body_file.is_empty() {
        section.error("'body' and 'body_file' are both set; remove one");
    }
    for (name, _) in &module.more_headers {
        if RESERVED_HEADERS
            .split(' ')
            .any(|it| it.eq_ignore_ascii_case(name))
        {
            section.error(format!(
                "'http_headers' cannot set {}; use 'headers'",
                quote(name)
            ));
        }
    }

    section.finish();
    module
}

fn condition(
    section: &mut Section<'_>,
    key: &'static str,
    unsupported: &mut Vec<(Position, String)>,
) -> Option<Arc<Condition>> {
    let node = section.take(key)?;
    match Condition::compile(&section.text_of(key, &node)?) {
        Ok(condition) => Some(Arc::new(condition)),
        Err(CompileError::Invalid(reason)) => section
            .parser
            .decoder
            .fail(node.at, format!("'{key}' is not valid CEL: {reason}")),
        Err(CompileError::Unsupported(feature)) => {
            unsupported.push((node.at, format!("{key}: {feature}")));
            None
        }
    }
}

/// A mapping from header names to a value, or to their `values`, `secrets` and `files`.
pub(super) fn header_sources(
    section: &mut Section<'_>,
    key: &'static str,
) -> Vec<(String, SecretText)> {
    let mut headers = Vec::new();
    for (name, node) in section.entries(key) {
        if is_bare(&node) {
            continue;
        }

        // The exporter's own examples have plain values here.
        if let Kind::Scalar { .. } = node.kind {
            let value = section.text_of(&name.text, &node).unwrap_or_default();
            headers.push((
                name.text.to_string(),
                SecretText::Written(Secret::new(&value)),
            ));
            continue;
        }

        let Some(mut inner) = section.parser.open("a header", node) else {
            continue;
        };
        let written = ["values", "secrets"].map(|key| inner.texts(key)).concat();
        let written = written
            .iter()
            .map(|it| SecretText::Written(Secret::new(it)));
        let files = inner.texts("files").into_iter();
        let values = written.chain(files.map(SecretText::File));
        headers.extend(values.map(|value| (name.text.to_string(), value)));
        inner.finish();
    }
    headers
}

/// Any protocol other than `ip6` means `ip4`.
pub(super) fn ip_protocol(section: &mut Section<'_>) -> IpProtocol {
    let node = section.fields.take("preferred_ip_protocol");
    let word = node
        .as_ref()
        .and_then(|n| section.text_of("preferred_ip_protocol", n));
    let word = word.unwrap_or_default();
    if let Some(node) = node
        && !matches!(&*word, "" | "ip4" | "ip6")
    {
        let message =
            format!("unknown 'preferred_ip_protocol' '{word}' is treated as ip4; use ip4 or ip6");
        section.parser.warn(node.at, message);
    }
    let falls_back = section.boolean("ip_protocol_fallback").unwrap_or(true);
    IpProtocol(match (matches!(&*word, "" | "ip6"), falls_back) {
        (true, true) => Family::PreferV6,
        (true, false) => Family::OnlyV6,
        (false, true) => Family::PreferV4,
        (false, false) => Family::OnlyV4,
    })
}

fn versions(section: &mut Section<'_>) -> Vec<String> {
    let mut versions = Vec::new();
    for node in section.list("valid_http_versions") {
        let Some(version) = section.text_of("valid_http_versions", &node) else {
            continue;
        };
        if !matches!(&*version, "HTTP/1.0" | "HTTP/1.1" | "HTTP/2.0" | "HTTP/3.0") {
            let hint = if version == "HTTP/2" {
                "; use HTTP/2.0"
            } else {
                ""
            };
            let message = format!("unknown HTTP version '{version}' never matches{hint}");
            section.parser.warn(node.at, message);
        }
        versions.push(version);
    }
    versions
}

fn header_matches(section: &mut Section<'_>, key: &'static str) -> Vec<HeaderMatch> {
    let mut matches = Vec::new();
    for node in section.list(key) {
        let at = node.at;
        let Some(mut inner) = section.parser.open("a header rule", node) else {
            continue;
        };
        let name = inner.text("header");
        let node = inner.fields.take("regexp").map(Node::into_owned);
        let allow_missing = inner.flag("allow_missing");
        inner.finish();

        if name.is_empty() {
            section
                .parser
                .decoder
                .error(at, "a header rule requires 'header'");
        }
        let Some(node) =
            node.filter(|n| section.text_of("regexp", n).is_some_and(|t| !t.is_empty()))
        else {
            section
                .parser
                .decoder
                .error(at, "a header rule requires 'regexp'");
            continue;
        };

        matches.extend(section.regex("regexp", &node).map(|regex| HeaderMatch {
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
fn size(section: &mut Section<'_>, key: &'static str) -> u64 {
    const UNITS: [(&str, f64); 7] = [
        ("B", 1.0),
        ("KB", 1_024.0),
        ("MB", 1_048_576.0),
        ("GB", 1_073_741_824.0),
        ("TB", 1_099_511_627_776.0),
        ("PB", 1_125_899_906_842_624.0),
        ("EB", 1_152_921_504_606_846_976.0),
    ];
    let Some(node) = section.fields.take(key) else {
        return 0;
    };
    let text = section.text_of(key, &node).unwrap_or_default();
    if text == "0" {
        return 0;
    }
    // `MiB` is as good as `MB`.
    let size = sum(&text.replace("iB", "B"), &UNITS).filter(|_| !text.is_empty());
    let message = || format!("'{key}' must be a number of bytes with its unit, such as 10MB");
    let size = section.value(node.at, size.ok_or_else(message));
    size.unwrap_or_default() as u64
}

pub(super) fn credentials(section: &mut Section<'_>) -> Option<Credentials> {
    let basic = section.take("basic_auth");
    let other = section.take("authorization");
    let bearer = secret(section, ("bearer_token", "bearer_token_file"));
    if usize::from(basic.is_some()) + usize::from(other.is_some()) + usize::from(bearer.is_some())
        > 1
    {
        let message = "only one of 'basic_auth', 'authorization' and 'bearer_token' can be set";
        section.error(message);
    }

    if let Some(node) = basic {
        let mut inner = section.parser.open("'basic_auth'", node)?;
        let user = secret(&mut inner, ("username", "username_file"));
        let password = secret(&mut inner, ("password", "password_file"));
        inner.finish();
        let [user, password] =
            [user, password].map(|it| it.unwrap_or_else(|| SecretText::Written(Secret::new(""))));
        return Some(Credentials::Basic(user, password));
    }

    if let Some(node) = other {
        let at = node.at;
        let mut inner = section.parser.open("'authorization'", node)?;
        let scheme = inner.text("type");
        let secret = secret(&mut inner, ("credentials", "credentials_file"));
        let decoder = inner.finish();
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

pub(super) fn secret(
    section: &mut Section<'_>,
    (written, file): (&'static str, &'static str),
) -> Option<SecretText> {
    let text = section.text(written);
    let path = section.text(file);
    match (text.is_empty(), path.is_empty()) {
        (true, true) => None,
        (false, true) => Some(SecretText::Written(Secret::new(&text))),
        (true, false) => Some(SecretText::File(path)),
        (false, false) => section.parser.decoder.fail(
            section.at,
            format!("'{written}' and '{file}' are both set; remove one"),
        ),
    }
}

pub(super) fn tls(section: &mut Section<'_>) -> TlsModule {
    let Some(mut inner) = section.nested("tls_config") else {
        return TlsModule::default();
    };

    let [min_version, max_version] = ["min_version", "max_version"].map(|key| {
        match &*inner.text(key) {
            "TLS10" => return Some(TlsVersion::V1_0),
            "TLS11" => return Some(TlsVersion::V1_1),
            "TLS12" => return Some(TlsVersion::V1_2),
            "TLS13" => return Some(TlsVersion::V1_3),
            "" => {}
            _ => inner.error(format!("'{key}' must be TLS10, TLS11, TLS12 or TLS13")),
        }
        None
    });
    if max_version.is_some() && max_version < min_version {
        inner.error("'max_version' must not be lower than 'min_version'");
    }

    let tls = TlsModule {
        min_version,
        max_version,
        ca: secret(&mut inner, ("ca", "ca_file")),
        server_name: inner.text("server_name"),
        skips_verification: inner.flag("insecure_skip_verify"),
        certificate: secret(&mut inner, ("cert", "cert_file")),
        key: secret(&mut inner, ("key", "key_file")),
    };
    inner.finish();
    tls
}

/// `Accept-Encoding`, if set, must allow the configured compression.
fn accepts_compression(section: &mut Section<'_>, module: &HttpModule) {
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
        section.error(message);
    }
}
