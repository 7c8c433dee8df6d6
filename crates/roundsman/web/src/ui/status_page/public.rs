//! The status pages with their feeds, logos and badges. A page shows its targets under their public
//! names, and reveals nothing about other targets. Start reading at [`Visit::respond`].
//!
//! These routes need no token, so all visitors of a page share one cached rendering.

mod badge;
mod bars;
mod cache;
mod document;
mod feed;
mod frame;
mod incidents;
mod markup;
mod page;
mod password;
mod theme;
mod visit;

use axum::Extension;
use axum::extract::Request;
use axum::response::Response;
use config::status_page::StatusPage;

pub(crate) use cache::PublicPages;
pub(super) use cache::preview;
pub(crate) use visit::{File, Visit};

pub(crate) const FEED: &str = "/status/feed.atom";
pub(crate) const LOGO: &str = "/status/logo";

/// `GET /status`, its feed and its logo, for the spellings of their paths that only the router knows.
pub(in crate::ui) async fn show(
    Extension(pages): Extension<PublicPages>,
    request: Request,
) -> Response {
    let page = pages.app.handle.status_page_owned();
    let file = File::of(request.uri().path().trim_start_matches("/status"));
    Visit { page, file }.respond(&pages, request).await
}

/// What the links of a page start with. Relative links work on every host and below every path at which
/// a proxy publishes the page. A page links only to files below itself.
fn link_base(page: &StatusPage, has_slash: bool) -> String {
    match page.path.rsplit_once('/') {
        Some((_, last)) if !has_slash => format!("./{last}"),
        _ => ".".to_owned(),
    }
}

/// The relative link to the overview.
fn page_link(page: &StatusPage, has_slash: bool) -> String {
    link_base(page, has_slash) + if has_slash { "/" } else { "" }
}
