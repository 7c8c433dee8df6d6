//! Resolves a request to exactly one status page: first by its host, then by its path.
//!
//! A resolved request never reaches the router, so it can get nothing but the files of that page.

use std::sync::Arc;

use agent::handle::NodeHandle;
use axum::http::{Request, Uri, header};
use config::public_paths::prefix;
use config::status_page::StatusPage;

use super::prefix::shortened;
use crate::ui::{File, Visit};

/// `None` leaves the request to the router.
pub(super) fn resolve<B>(
    handle: &NodeHandle,
    request: &Request<B>,
    is_public_listener: bool,
) -> Option<Visit> {
    let named = handle.named_pages();
    let default = handle.status_page();
    let uri = request.uri();
    let reserved = handle.reserved_pages();
    let mut known = named.iter().chain([&*default]).chain(reserved.iter());
    if let Some(page) = known.find(|page| is_for_host(page, request)) {
        let file = below(&page.path, uri.path()).unwrap_or_else(|| File::of(uri.path()));
        return Some(visit(page, file));
    }

    let ui = handle.prefix();
    let prefixes = [&*ui, prefix(default.url.as_deref().unwrap_or_default())];
    let shortened = prefixes.map(|prefix| shortened(prefix, uri));
    // Below the prefix of the web UI, a page must not hide one of its routes.
    let whole = shortened[0].is_none().then_some(uri);
    let mut paths = shortened.iter().flatten().chain(whole).map(Uri::path);

    paths.find_map(|path| {
        let mut pages = named.iter();
        let found = pages.find_map(|page| Some(visit(page, below(&page.path, path)?)));
        found.or_else(|| {
            // Without the slash, the page's relative links would lead out of a prefix.
            let has_root = is_public_listener && (path != "/" || uri.path().ends_with('/'));
            let file = below(&default.path, path).or_else(|| has_root.then(|| File::of(path)))?;
            (file != File::Unknown).then(|| visit(&default, file))
        })
    })
}

fn visit(page: &Arc<StatusPage>, file: File) -> Visit {
    let page = Arc::clone(page);
    Visit { page, file }
}

fn is_for_host<B>(page: &StatusPage, request: &Request<B>) -> bool {
    let headers = request.headers().get_all(header::HOST).iter();
    let hosts = headers.filter_map(|it| it.to_str().ok());
    let mut hosts = request.uri().host().into_iter().chain(hosts);
    hosts.any(|host| page.has_host(host))
}

/// The file at `path`, if that belongs to the page at `base`.
fn below(base: &str, path: &str) -> Option<File> {
    let rest = path.strip_prefix(base)?;
    (rest.is_empty() || rest.starts_with('/')).then(|| File::of(rest))
}
