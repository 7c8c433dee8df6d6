//! The exporter's rules and metrics for the final HTTP response.

use std::borrow::Cow;

use super::{BODY_MAX, Hop};
use crate::blackbox::matching::Subject;
use crate::blackbox::modules::{HeaderMatch, HttpModule};
use crate::blackbox::{Probing, cel};
use crate::http::content;
use crate::http::response::Response;

/// Sets the metrics of `response` and applies the module's rules, in the exporter's order.
pub(super) async fn evaluate(
    probing: &Probing<'_>,
    module: &HttpModule,
    response: &Response,
    hop: &Hop,
) -> bool {
    let gauges = &probing.gauges;
    let fail = |reason: &str| {
        gauges.log(reason);
        false
    };
    let fail_by_regex = |reason: &str| {
        gauges.set("probe_failed_due_to_regex", 1.0);
        fail(reason)
    };

    let status = response.status();
    let is_valid = match &module.statuses[..] {
        [] => (200..300).contains(&status),
        valid => valid.contains(&i64::from(status)),
    };
    let mut passed = is_valid || fail("the status is not in 'valid_status_codes' (default: 2xx)");
    if passed && !headers_match(module, response, hop) {
        passed = fail_by_regex("a header rule failed");
    }

    let (body, mut length) = body(module, response, hop).unwrap_or_else(|| {
        passed = fail(&format!("the body is not valid {}", module.compression));
        Default::default()
    });
    // The limit also applies to the decompressed body.
    let is_within_limit = module.body_limit == 0 || length <= module.body_limit;
    if !is_within_limit {
        length = module.body_limit;
    }
    let is_complete = hop.is_complete && is_within_limit;

    // Go discards the body of a redirect that it does not follow, unless that body is empty.
    let is_readable = !hop.is_unfollowed || content_length(response) == 0.0;
    let body_passes = || is_complete && is_readable && body_matches(module, &body);
    if passed && module.has_body_rules() && !body_passes() {
        passed = fail_by_regex("a body rule failed");
    }

    if passed && module.has_json_rules() {
        // This value remains after a timeout.
        gauges.set("probe_failed_due_to_cel", 1.0);
        let verdict = if is_complete {
            cel::check(probing, module, &body).await
        } else {
            Err("the body is incomplete".to_owned())
        };
        passed = verdict.map_or_else(|reason| fail(&reason), |()| true);
        gauges.set("probe_failed_due_to_cel", f64::from(!passed));
    }
    if !is_complete && !hop.is_unfollowed {
        passed = fail("the body is incomplete or exceeds 'body_size_limit'");
    }

    let (name, number) = if hop.is_http2 {
        ("HTTP/2.0", 2.0)
    } else if response.is_1_1() {
        ("HTTP/1.1", 1.1)
    } else {
        ("HTTP/1.0", 1.0)
    };
    if !module.versions.is_empty() && !module.versions.iter().any(|valid| valid == name) {
        passed = fail(&format!("{name} is not in 'valid_http_versions'"));
    }

    if hop.is_tls && module.fail_if_tls {
        passed = fail("the final request used TLS, and 'fail_if_ssl' is set");
    } else if !hop.is_tls && module.fail_if_not_tls {
        passed = fail("the final request did not use TLS, and 'fail_if_not_ssl' is set");
    }

    gauges.set("probe_http_ssl", f64::from(hop.is_tls));
    gauges.set("probe_http_status_code", f64::from(status));
    gauges.set("probe_http_version", number);
    #[expect(clippy::cast_precision_loss, reason = "lengths are below 2^53")]
    gauges.set("probe_http_uncompressed_body_length", length as f64);
    gauges.set("probe_http_content_length", content_length(response));
    if let Some(modified) = last_modified(response) {
        gauges.set("probe_http_last_modified_timestamp_seconds", modified);
    }
    passed
}

#[expect(clippy::cast_precision_loss, reason = "lengths are below 2^53")]
fn content_length(response: &Response) -> f64 {
    if matches!(response.status(), 204 | 304) {
        return 0.0;
    }
    let text = response
        .header("content-length")
        .first()
        .map(|v| String::from_utf8_lossy(v));
    let is_chunked = !response.header("transfer-encoding").is_empty();
    let length = text
        .filter(|_| !is_chunked)
        .and_then(|text| text.trim().parse::<u64>().ok());
    length.map_or(-1.0, |length| length as f64)
}

fn last_modified(response: &Response) -> Option<f64> {
    let values = response.header("last-modified");
    let text = String::from_utf8_lossy(values.first()?).into_owned();
    let date = httpdate::parse_http_date(&text).ok()?;
    let since = date
        .duration_since(std::time::SystemTime::UNIX_EPOCH)
        .ok()?;
    Some(since.as_secs_f64())
}

/// The stored body and the length of the whole body, or `None` if decompression fails.
fn body<'r>(
    module: &HttpModule,
    response: &'r Response,
    hop: &Hop,
) -> Option<(Cow<'r, [u8]>, u64)> {
    if hop.is_unfollowed {
        return Some(Default::default());
    }
    if matches!(&*module.compression, "" | "identity") {
        return Some((response.raw_body().into(), response.body_bytes()));
    }
    let body = content::decompress_as(&module.compression, response.raw_body(), BODY_MAX)?;
    let length = body.len() as u64;
    Some((body.into(), length))
}

fn body_matches(module: &HttpModule, body: &[u8]) -> bool {
    let subject = Subject::new(body);
    let matches = |regex: &regex::bytes::Regex| subject.matches(regex);
    !module.body_matches.iter().any(matches) && module.body_not_matches.iter().all(matches)
}

/// The values of a header as Go's client presents them: without the framing headers that it has
/// handled, and with a `Cache-Control` that it derives from `Pragma`.
fn header_as_in_go<'r>(response: &'r Response, name: &str, is_http2: bool) -> Vec<&'r [u8]> {
    let values = response.header(name);
    let is_close = |token: &[u8]| token.trim_ascii().eq_ignore_ascii_case(b"close");
    let has_close = |value: &&[u8]| value.split(|&byte| byte == b',').any(is_close);
    let is_chunked = || response.is_1_1() && !response.header("transfer-encoding").is_empty();
    let is_uncached = || response.header("pragma").first() == Some(&&b"no-cache"[..]);
    match &*name.to_ascii_lowercase() {
        "connection" if response.is_1_1() && values.iter().any(has_close) => Vec::new(),
        "transfer-encoding" => Vec::new(),
        "content-length" | "trailer" if is_chunked() => Vec::new(),
        "cache-control" if values.is_empty() && !is_http2 && is_uncached() => {
            vec![&b"no-cache"[..]]
        }
        _ => values,
    }
}

fn headers_match(module: &HttpModule, response: &Response, hop: &Hop) -> bool {
    let passes = |rule: &HeaderMatch, must_match: bool| {
        let values = header_as_in_go(response, &rule.name, hop.is_http2);
        if values.is_empty() {
            return rule.allow_missing;
        }
        values
            .iter()
            .any(|value| Subject::new(value).matches(&rule.regex))
            == must_match
    };
    module.header_matches.iter().all(|rule| passes(rule, false))
        && module
            .header_not_matches
            .iter()
            .all(|rule| passes(rule, true))
}
