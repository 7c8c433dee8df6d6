//! The paths that a reverse proxy may publish while it keeps the rest of the API private, and how
//! `api.url` stays clear of them.

use percent_encoding::percent_decode_str;

/// Splits a path as a proxy may when it matches its rules: decoded, in lower case, without empty
/// segments, and with dot segments resolved. The proxy still forwards the original path.
#[must_use]
pub fn segments(path: &str) -> Vec<String> {
    let decoded = percent_decode_str(path).decode_utf8_lossy();
    let mut segments = Vec::new();
    for segment in decoded.split('/') {
        match segment {
            "" | "." => {}
            ".." => drop(segments.pop()),
            _ => segments.push(segment.to_ascii_lowercase()),
        }
    }
    segments
}

/// Whether a proxy for the status page, badges, heartbeats or health checks forwards this path.
#[must_use]
pub fn is_public(segments: &[impl AsRef<str>]) -> bool {
    let segments: Vec<&str> = segments.iter().map(AsRef::as_ref).collect();
    matches!(
        segments[..],
        ["status" | "static", ..]
            | ["v1" | "api", "push", ..]
            | ["v1", "targets", _, "badge.svg"]
            | ["healthz" | "readyz"]
            | ["-", "healthy"]
    )
}

/// The first segments of the routes of the API and the web UI. A test of the agent keeps it complete.
const ROUTES: &str = "- access api healthz hide-first-steps incidents invitation maintenance metrics \
    new-target new-targets nodes notices notifications page probe pulse readyz reports selection \
    sign-in sign-out static targets v1";
/// The segments below `/status` that belong to the default page.
const DEFAULT_PAGE: &str = "logo services static status v1";

/// Whether a named page cannot have this path.
#[must_use]
pub fn is_reserved(path: &str) -> bool {
    let is_among = |words: &str, word: &str| words.split(' ').any(|it| it == word);
    match Vec::from_iter(path.split('/').skip(1))[..] {
        ["status", second, ..] => is_among(DEFAULT_PAGE, second),
        [] | ["" | "status"] => true,
        // The default page is served at the root of `api.public_listen` too.
        [first, ..] => is_among(ROUTES, first) || is_among(DEFAULT_PAGE, first),
    }
}

/// A URL without its user name and password.
#[must_use]
pub fn without_login(url: &str) -> std::sync::Arc<str> {
    match model::redact::split_userinfo(url) {
        Some((scheme, _, rest)) => format!("{scheme}{rest}").into(),
        None => url.into(),
    }
}

/// The base URL of the web UI for a value of `api.url`.
///
/// The UI cannot be served below a public path. Such a URL, or one that ends in `/status`, is taken
/// as the address of a public page, and that part of its path is removed.
#[must_use]
pub fn base_url(mut url: &str) -> &str {
    loop {
        let rest = url.split_once("://").map_or("", |(_, rest)| rest);
        let path = segments(rest.split_once('/').map_or("", |(_, path)| path));
        let is_page = is_public(&path) || path.last().is_some_and(|last| last == "status");
        match url.rsplit_once('/') {
            Some((parent, _)) if is_page => url = parent.trim_end_matches('/'),
            _ => return url,
        }
    }
}

/// The path of the [`base_url`], such as `/checks`; empty without one.
#[must_use]
pub fn prefix(url: &str) -> &str {
    let rest = base_url(url).split_once("://").map_or("", |(_, rest)| rest);
    rest.find('/').map_or("", |at| &rest[at..])
}

pub(crate) fn warning(url: &str) -> Option<String> {
    let base = base_url(url);
    (base != url).then(|| {
        format!(
            "the path of api.url is reserved for public pages, so links start with {base} and the \
             status page is {base}/status; set api.url to the address of the web UI, and \
             status_page.url to that of the page"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_base_url_has_no_public_path() {
        for (path, base) in [
            ("", ""),
            ("/up", "/up"),
            ("/status-page", "/status-page"),
            ("/a/status/x", "/a/status/x"),
            ("/status", ""),
            ("/status/x", ""),
            ("//Static", ""),
            ("/%73tatus", ""),
            ("/a%2F..%2Fstatus", ""),
            ("/a//status/status", "/a"),
        ] {
            let url = format!("https://status{path}");
            assert_eq!(base_url(&url), format!("https://status{base}"));
        }
    }
}
