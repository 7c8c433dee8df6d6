//! The `http` part of a module.

use super::super::fault::Position;
use super::super::take::{Fields, Reading};
use super::super::yaml::Node;
use super::away;
use super::values::{boolean, integer, list, pairs, regex, regexes, sum, text, text_of};
use super::{
    Addresses, Credentials, HeaderMatch, HttpModule, SecretText, TlsModule, Warning, is_bare,
};
use crate::secret::Secret;

pub(super) fn http(
    reading: &mut Reading<'_>,
    node: Node<'_>,
    warnings: &mut Vec<Warning>,
) -> HttpModule {
    let at = node.at;
    let Some(mut all) = reading.fields("'http'", node) else {
        return HttpModule::default();
    };
    let fields = &mut all;
    let mut module = HttpModule {
        addresses: addresses(reading, fields, warnings),
        statuses: list(reading, fields, "valid_status_codes")
            .iter()
            .filter_map(|n| integer(reading, "valid_status_codes", n))
            .collect(),
        versions: versions(reading, fields, warnings),
        method: text(reading, fields, "method"),
        headers: pairs(reading, fields, "headers"),
        body: text(reading, fields, "body"),
        follows: boolean(reading, fields, "follow_redirects").unwrap_or(true),
        fail_if_tls: boolean(reading, fields, "fail_if_ssl").unwrap_or(false),
        fail_if_not_tls: boolean(reading, fields, "fail_if_not_ssl").unwrap_or(false),
        body_matches: regexes(reading, fields, "fail_if_body_matches_regexp"),
        body_not_matches: regexes(reading, fields, "fail_if_body_not_matches_regexp"),
        header_matches: header_matches(reading, fields, "fail_if_header_matches"),
        header_not_matches: header_matches(reading, fields, "fail_if_header_not_matches"),
        compression: text(reading, fields, "compression"),
        body_limit: size(reading, fields, "body_size_limit"),
        credentials: credentials(reading, fields, at),
        tls: tls(reading, fields),
        takes_http2: boolean(reading, fields, "enable_http2").unwrap_or(true),
        proxy: away::proxy(reading, fields, warnings),
        token: away::token(reading, fields, warnings),
    };
    if let Some(stays) = boolean(reading, fields, "no_follow_redirects") {
        module.follows = !stays;
    }
    accepts_compression(reading, &module, at);
    all.finish(reading, &[]);
    module
}

/// Which addresses: every word but `ip6` means `ip4`.
pub(super) fn addresses(
    reading: &mut Reading<'_>,
    fields: &mut Fields<'_>,
    warnings: &mut Vec<Warning>,
) -> Addresses {
    let node = fields.take("preferred_ip_protocol");
    let word = node
        .as_ref()
        .and_then(|n| text_of(reading, "preferred_ip_protocol", n));
    let word = word.unwrap_or_default();
    if let Some(node) = node
        && !matches!(&*word, "" | "ip4" | "ip6")
    {
        let message =
            format!("'{word}' means ip4 to blackbox_exporter, as every word but ip6 does");
        warnings.push((node.at, message));
    }
    Addresses {
        prefers_v6: matches!(&*word, "" | "ip6"),
        falls_back: boolean(reading, fields, "ip_protocol_fallback").unwrap_or(true),
    }
}

fn versions(
    reading: &mut Reading<'_>,
    fields: &mut Fields<'_>,
    warnings: &mut Vec<Warning>,
) -> Vec<String> {
    let mut versions = Vec::new();
    for node in list(reading, fields, "valid_http_versions") {
        let Some(version) = text_of(reading, "valid_http_versions", &node) else {
            continue;
        };
        if !matches!(&*version, "HTTP/1.0" | "HTTP/1.1" | "HTTP/2.0" | "HTTP/3.0") {
            let way_out = if version == "HTTP/2" {
                "; write HTTP/2.0"
            } else {
                ""
            };
            let message = format!("no answer ever has the version '{version}'{way_out}");
            warnings.push((node.at, message));
        }
        versions.push(version);
    }
    versions
}

fn header_matches(
    reading: &mut Reading<'_>,
    fields: &mut Fields<'_>,
    key: &'static str,
) -> Vec<HeaderMatch> {
    let mut matches = Vec::new();
    for node in list(reading, fields, key) {
        let at = node.at;
        let Some(mut inner) = reading.fields("a header's rule", node) else {
            continue;
        };
        let name = text(reading, &mut inner, "header");
        let node = inner.take("regexp");
        let allow_missing = boolean(reading, &mut inner, "allow_missing").unwrap_or(false);
        inner.finish(reading, &[]);
        if name.is_empty() {
            reading.fault(at, "a header's rule needs a 'header'");
        }
        let Some(node) =
            node.filter(|n| text_of(reading, "regexp", n).is_some_and(|t| !t.is_empty()))
        else {
            reading.fault(at, "a header's rule needs a 'regexp'");
            continue;
        };
        matches.extend(regex(reading, "regexp", &node).map(|regex| HeaderMatch {
            name,
            regex,
            allow_missing,
        }));
    }
    matches
}

/// A number of bytes with its unit, such as `10MB`; a thousand is 1024 there.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "a limit beyond all bodies is one"
)]
fn size(reading: &mut Reading<'_>, fields: &mut Fields<'_>, key: &'static str) -> u64 {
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
    let text = text_of(reading, key, &node).unwrap_or_default();
    if text == "0" {
        return 0;
    }
    // `MiB` is as good as `MB`.
    let size = sum(&text.replace("iB", "B"), &UNITS).filter(|_| !text.is_empty());
    let message = || format!("'{key}' must be a number of bytes with its unit, such as 10MB");
    let size = reading.value(node.at, size.ok_or_else(message));
    size.unwrap_or_default() as u64
}

fn credentials(
    reading: &mut Reading<'_>,
    fields: &mut Fields<'_>,
    at: Position,
) -> Option<Credentials> {
    let basic = fields.take("basic_auth").filter(|node| !is_bare(node));
    let other = fields.take("authorization").filter(|node| !is_bare(node));
    let bearer = secret(reading, fields, ("bearer_token", "bearer_token_file"), at);
    if usize::from(basic.is_some()) + usize::from(other.is_some()) + usize::from(bearer.is_some())
        > 1
    {
        let message = "only one of 'basic_auth', 'authorization' and 'bearer_token' can be given";
        reading.fault(at, message);
    }
    if let Some(node) = basic {
        let at = node.at;
        let mut inner = reading.fields("'basic_auth'", node)?;
        let user = text(reading, &mut inner, "username");
        let password = secret(reading, &mut inner, ("password", "password_file"), at);
        inner.finish(reading, &[]);
        let password = password.unwrap_or_else(|| SecretText::Written(Secret::new("")));
        return Some(Credentials::Basic(user, password));
    }
    if let Some(node) = other {
        let at = node.at;
        let mut inner = reading.fields("'authorization'", node)?;
        let scheme = text(reading, &mut inner, "type");
        let secret = secret(reading, &mut inner, ("credentials", "credentials_file"), at);
        inner.finish(reading, &[]);
        if scheme.trim().eq_ignore_ascii_case("basic") {
            reading.fault(
                at,
                "an 'authorization' of type basic is written 'basic_auth'",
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
    reading: &mut Reading<'_>,
    fields: &mut Fields<'_>,
    (written, file): (&'static str, &'static str),
    at: Position,
) -> Option<SecretText> {
    let (text, path) = (text(reading, fields, written), text(reading, fields, file));
    match (text.is_empty(), path.is_empty()) {
        (true, true) => None,
        (false, true) => Some(SecretText::Written(Secret::new(&text))),
        (true, false) => Some(SecretText::File(path)),
        (false, false) => {
            reading.fault(
                at,
                format!("'{written}' and '{file}' are both given; keep one"),
            );
            None
        }
    }
}

pub(super) fn tls(reading: &mut Reading<'_>, fields: &mut Fields<'_>) -> TlsModule {
    let Some(node) = fields.take("tls_config").filter(|node| !is_bare(node)) else {
        return TlsModule::default();
    };
    let at = node.at;
    let Some(mut inner) = reading.fields("'tls_config'", node) else {
        return TlsModule::default();
    };
    let certificate = text(reading, &mut inner, "cert_file");
    let key = text(reading, &mut inner, "key_file");
    for version in ["min_version", "max_version"] {
        let word = text(reading, &mut inner, version);
        if !matches!(&*word, "" | "TLS10" | "TLS11" | "TLS12" | "TLS13") {
            reading.fault(
                at,
                format!("'{version}' must be TLS10, TLS11, TLS12 or TLS13"),
            );
        }
    }
    let tls = TlsModule {
        ca_file: text(reading, &mut inner, "ca_file"),
        server_name: text(reading, &mut inner, "server_name"),
        skips_verification: boolean(reading, &mut inner, "insecure_skip_verify").unwrap_or(false),
        client: (!certificate.is_empty() || !key.is_empty()).then_some((certificate, key)),
    };
    inner.finish(reading, &[]);
    tls
}

/// Who asks for one compression must not tell the server to use another.
fn accepts_compression(reading: &mut Reading<'_>, module: &HttpModule, at: Position) {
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
        let message = format!("'compression: {compression}' is not in the header Accept-Encoding");
        reading.fault(at, message);
    }
}
