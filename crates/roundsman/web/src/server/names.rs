//! Restores the slashes of a name in a path, which a proxy may have decoded.
//!
//! nginx does so whenever `proxy_pass` has a path, and also merges adjacent slashes. Every discovered
//! target has a slash in its name.

use std::sync::LazyLock;

use axum::http::Uri;
use percent_encoding::percent_decode_str;

/// The text before and after the name in each route that has one, longest ending first.
static ROUTES: LazyLock<Vec<(&str, &str)>> = LazyLock::new(|| {
    let paths = crate::paths().into_iter();
    let mut routes = Vec::from_iter(paths.filter_map(|path| path.split_once("{name}")));
    routes.sort_by_key(|(_, after)| std::cmp::Reverse(after.len()));
    routes
});

/// The URI with the name as one segment. A name can end like a route, as in `a/edit`, so the targets
/// that exist decide.
pub(super) fn rejoin(uri: Uri, is_target: &dyn Fn(&str) -> bool) -> Uri {
    let path = uri.path();
    let readings = ROUTES.iter().filter_map(|&(before, after)| {
        Some((
            before,
            path.strip_prefix(before)?.strip_suffix(after)?,
            after,
        ))
    });
    // A proxy may publish every path with this ending, so it must lead to nothing else.
    let most = if path.ends_with("/badge.svg") {
        1
    } else {
        usize::MAX
    };
    let readings = Vec::from_iter(readings.take(most));

    let existing = readings.iter().find_map(|&(before, name, after)| {
        let names = [
            name.to_owned(),
            with_ends(name),
            with_ends(&with_scheme(name)),
            with_ends(&name.replace(":/", "://")),
        ];
        // In a link that a person has written, a slash at either end of the name may have been
        // merged with that of the route. Only a decoded slash shows that there is such a proxy.
        let end = if after.is_empty() { "" } else { "/" };
        let ends = [("", ""), ("", end), ("/", ""), ("/", end)].into_iter();
        let mut names = (ends.take(if name.contains('/') { 4 } else { 1 }))
            .flat_map(|(start, end)| names.each_ref().map(|it| format!("{start}{it}{end}")));
        let exists = |name: &String| is_target(&percent_decode_str(name).decode_utf8_lossy());
        Some((before, names.find(exists)?, after))
    });

    let first = readings.first().filter(|(_, name, _)| !name.ends_with('/'));
    let first = first.map(|&(before, name, after)| (before, with_scheme(name), after));
    let Some((before, name, after)) = existing.or(first).filter(|it| it.1.contains('/')) else {
        return uri;
    };

    let query = uri.query().map(|query| format!("?{query}"));
    let name = name.replace('/', "%2F");
    let query = query.unwrap_or_default();
    format!("{before}{name}{after}{query}")
        .parse()
        .unwrap_or(uri)
}

/// Restores the slashes that [`net::text::encode_target`] has encoded twice.
fn with_ends(name: &str) -> String {
    const SLASH: &str = "%252F";
    let rest = name.trim_start_matches(SLASH);
    let middle = rest.trim_end_matches(SLASH);
    let slashes = |bytes| "/".repeat(bytes / SLASH.len());
    slashes(name.len() - rest.len()) + middle + &slashes(rest.len() - middle.len())
}

/// Restores the second slash after `http:` and `https:`.
fn with_scheme(name: &str) -> String {
    let restore = |name: String, merged| {
        name.replace(&format!("{merged}/"), merged)
            .replace(merged, &format!("{merged}/"))
    };
    ["http:/", "https:/"]
        .into_iter()
        .fold(name.to_owned(), restore)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_decoded_name_becomes_one_segment() {
        let targets = [
            "a",
            "b/edit",
            "vms/http://h/",
            "c/badge.svg",
            "tcp://db",
            "/var",
            "d/e",
            "d/e/",
            "f/",
            "f%2F",
        ];
        for (path, expected) in [
            ("/targets/x/y?over=1d", "/targets/x%2Fy?over=1d"),
            ("/targets/x/y/edit", "/targets/x%2Fy/edit"),
            ("/targets/a/edit", "/targets/a/edit"),
            ("/targets/b/edit", "/targets/b%2Fedit"),
            ("/targets/vms/http:/h/", "/targets/vms%2Fhttp:%2F%2Fh%2F"),
            (
                "/targets/vms/http:/h/edit",
                "/targets/vms%2Fhttp:%2F%2Fh%2F/edit",
            ),
            ("/v1/push/var", "/v1/push/var"),
            ("/v1/push/%252Fvar", "/v1/push/%2Fvar"),
            ("/targets/d/e/edit", "/targets/d%2Fe/edit"),
            ("/targets/d/e%252F/edit", "/targets/d%2Fe%2F/edit"),
            ("/targets/d%2Fe%252F/edit", "/targets/d%2Fe%2F/edit"),
            ("/targets/f%252F", "/targets/f%252F"),
            ("/v1/targets/var", "/v1/targets/var"),
            ("/targets/tcp:/db", "/targets/tcp:%2F%2Fdb"),
            ("/v1/targets/a/", "/v1/targets/a/"),
            ("/v1/targets/c/badge.svg", "/v1/targets/c/badge.svg"),
            ("/v1/push/x/y", "/v1/push/x%2Fy"),
            ("/v1/targets/https:/new", "/v1/targets/https:%2F%2Fnew"),
            ("/v1/summary", "/v1/summary"),
        ] {
            let uri = rejoin(path.parse().unwrap(), &|name| targets.contains(&name));
            assert_eq!(uri, expected);
        }
    }
}
