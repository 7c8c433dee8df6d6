//! Removes the path prefix of `api.url` from requests, unless the proxy has already done so.
//!
//! A proxy may forward only the public paths, and the node may have no other protection. A request
//! that such a proxy would forward therefore reaches a public route or none, whatever the prefix.

use std::sync::LazyLock;

use axum::http::Uri;
use config::public_paths::{is_public, segments};

use crate::ui;

static PATHS: LazyLock<Vec<&str>> = LazyLock::new(crate::paths);

/// The URI for the router, or `None` for a public path without a public route. `rejoin` repairs
/// names with slashes.
pub(super) fn route(prefix: &str, uri: &Uri, rejoin: &dyn Fn(Uri) -> Uri) -> Option<Uri> {
    let short = shortened(prefix, uri);
    if !is_public(&segments(uri.path())) && !is_public_below(prefix, uri) {
        // A prefix such as `/targets` can also be the start of a path that the proxy has stripped.
        let short = short.filter(|it| starts_route(it) || !starts_route(uri));
        return Some(rejoin(short.unwrap_or_else(|| uri.clone())));
    }
    public_route(&rejoin(uri.clone())).or_else(|| public_route(&rejoin(short?)))
}

/// Whether this is the Access page below another prefix than `prefix`. A proxy that does not strip its
/// prefix must still reach the form that corrects a wrong public address.
pub(super) fn is_access(prefix: &str, uri: &Uri) -> bool {
    let path = segments(uri.path());
    uri.path().ends_with("/access")
        && !starts_route(uri)
        && shortened(prefix, uri).is_none()
        && !(0..path.len()).any(|at| is_public(&path[at..]))
}

fn starts_route(uri: &Uri) -> bool {
    let first = uri.path().split('/').nth(1);
    PATHS.iter().any(|it| it.split('/').nth(1) == first)
}

/// Whether a proxy for the public paths below a prefix forwards this URI.
pub(super) fn is_public_below(prefix: &str, uri: &Uri) -> bool {
    let path = segments(uri.path());
    !prefix.is_empty()
        && path
            .strip_prefix(&segments(prefix)[..])
            .is_some_and(is_public)
}

/// The URI of a public route below the prefix of `status_page.url`. With `is_root_public`, the
/// prefix itself is the page.
pub(super) fn below_page(prefix: &str, uri: &Uri, is_root_public: bool) -> Option<Uri> {
    let short = shortened(prefix, uri).or_else(|| is_root_public.then(|| uri.clone()))?;
    match short.path() {
        // Without the slash, the page's relative links would lead out of the prefix.
        "/" if is_root_public && uri.path().ends_with('/') => Some(Uri::from_static("/status")),
        // A proxy that publishes the page at `/status/` may strip that.
        path @ ("/feed.atom" | "/logo") if is_root_public => format!("/status{path}").parse().ok(),
        path if is_root_public && path.starts_with("/status/v1/") => {
            path_of_badge(&shortened("/status", &short)?)
        }
        path if path.starts_with("/api/") => None,
        path if path.starts_with("/v1/") && !path.ends_with("/badge.svg") => None,
        _ => public_route(&short).or_else(|| path_of_badge(&short)),
    }
}

/// A badge whose name may still have decoded slashes.
fn path_of_badge(uri: &Uri) -> Option<Uri> {
    let path = uri.path();
    (path.starts_with("/v1/targets/") && path.ends_with("/badge.svg")).then(|| uri.clone())
}

/// Unlike a proxy, the router matches the path as it is written.
fn public_route(uri: &Uri) -> Option<Uri> {
    let path = uri.path();
    let segments: Vec<&str> = path.split('/').skip(1).collect();
    let exists = match segments[..] {
        ["status"] | ["status", ""] => return Some(Uri::from_static("/status")),
        // The page's links are relative, and it is also served at `/status/`.
        ["status", "static" | "status", _] => return public_route(&shortened("/status", uri)?),
        ["status", ..] => [ui::FEED, ui::LOGO].contains(&path),
        ["static", ..] => ui::is_asset(path),
        ["v1" | "api", "push", name] | ["v1", "targets", name, "badge.svg"] => !name.is_empty(),
        ["v1" | "api", ..] => false,
        _ => is_public(&segments),
    };
    exists.then(|| uri.clone())
}

pub(super) fn shortened(prefix: &str, uri: &Uri) -> Option<Uri> {
    let path = uri.path_and_query()?.as_str();
    let rest = path.strip_prefix(prefix).filter(|_| !prefix.is_empty())?;
    match rest.chars().next() {
        Some('/') => rest.parse().ok(),
        None | Some('?') => format!("/{rest}").parse().ok(),
        Some(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_prefix_is_removed_unless_a_public_path_would_become_private() {
        for (prefix, path, expected) in [
            ("/up", "/up/v1/targets?q=a", Some("/v1/targets?q=a")),
            ("/up", "/up?q=a", Some("/?q=a")),
            ("/up", "/up", Some("/")),
            ("/up", "/upper", Some("/upper")),
            ("/up", "/v1/targets", Some("/v1/targets")),
            ("/up", "/up/status/logo?v=1", Some("/status/logo?v=1")),
            ("/up", "/up/v1/push/a%2Fb", Some("/v1/push/a%2Fb")),
            ("/up", "/up/targets/..%2Fstatus", None),
            ("/targets", "/targets/web", Some("/targets/web")),
            ("/targets", "/targets/targets/web", Some("/targets/web")),
            ("/v1", "/v1/push/job", Some("/v1/push/job")),
            ("/status", "/status/metrics", None),
            (
                "/v1/targets",
                "/v1/targets/targets/badge.svg",
                Some("/v1/targets/targets/badge.svg"),
            ),
        ] {
            let uri = route(prefix, &path.parse().unwrap(), &|uri| uri).map(|uri| uri.to_string());
            assert_eq!(uri.as_deref(), expected, "{prefix} {path}");
        }
    }
}
