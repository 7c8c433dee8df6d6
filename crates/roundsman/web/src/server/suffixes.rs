//! Moves the token and the suffix of `/v1/push/NAME/token=TOKEN/SUFFIX` to the query.
//!
//! Clients of Healthchecks append the suffix to a URL as plain text, so that URL cannot have a query.
//! Error messages quote names and paths, so the token must leave the path before the router sees it.

use axum::http::Uri;
use percent_encoding::percent_decode_str;
use url::form_urlencoded::Serializer;

use super::names::rejoin;

const PUSH: &str = "/v1/push/";

/// `None` if there is nothing to move. A name can end like a suffix, so an existing target comes first.
pub(super) fn to_query(uri: &Uri, is_target: &dyn Fn(&str) -> bool) -> Option<Uri> {
    let whole = uri.path().strip_prefix(PUSH)?;
    let exists = |name: &str| {
        format!("{PUSH}{name}").parse().is_ok_and(|uri| {
            let uri = rejoin(uri, is_target);
            is_target(&percent_decode_str(&uri.path()[PUSH.len()..]).decode_utf8_lossy())
        })
    };

    if !whole.contains('/') || exists(whole) {
        return None;
    }

    let path = whole.trim_end_matches('/');
    let (rest, suffix) = match path.rsplit_once('/') {
        Some((rest, last)) if is_suffix(last) && !exists(path) => {
            (rest.trim_end_matches('/'), last)
        }
        _ => (path, ""),
    };

    let parts = ["/token=", "/token%3D"]
        .iter()
        .find_map(|it| rest.rsplit_once(it));
    let (name, token) = parts.filter(|_| !exists(rest)).unwrap_or((rest, ""));

    // runitor encodes the path a second time.
    let once = name.replace("%25", "%");
    let name = if !exists(name) && exists(&once) {
        &once
    } else {
        name
    };

    let query = Serializer::new(String::new())
        .append_pair("suffix", suffix)
        .append_pair("token", &percent_decode_str(token).decode_utf8_lossy())
        .finish();
    format!("{PUSH}{name}?{query}&{}", uri.query().unwrap_or_default())
        .parse()
        .ok()
}

fn is_suffix(segment: &str) -> bool {
    matches!(segment, "start" | "fail" | "log") || segment.bytes().all(|it| it.is_ascii_digit())
}
