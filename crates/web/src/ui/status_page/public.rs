//! The status pages with their feeds, logos and badges. A page shows its targets under their public
//! names, and reveals nothing about other targets. Start reading at [`Visit::respond`].
//!
//! These routes need no token, so all visitors of a page share one cached rendering.

mod badge;
mod cache;
mod feed;
mod links;
mod maintenance;
mod month;
pub(super) mod notice;
mod page;
mod password;
mod service;
mod visit;

use axum::Extension;
use axum::extract::RawQuery;
use axum::response::Response;
use config::status_page::StatusPage;

pub(crate) use cache::PublicPages;
pub(crate) use visit::{File, Visit};

pub(crate) const FEED: &str = "/status/feed.atom";
pub(crate) const LOGO: &str = "/status/logo";

/// `GET /status`.
pub(in crate::ui) async fn show(Extension(pages): Extension<PublicPages>) -> Response {
    of_default_page(&pages, File::Page { has_slash: false }, None).await
}

/// `GET /status/feed.atom`.
pub(in crate::ui) async fn atom(Extension(pages): Extension<PublicPages>) -> Response {
    of_default_page(&pages, File::Feed, None).await
}

/// `GET /status/logo`.
pub(in crate::ui) async fn logo(
    Extension(pages): Extension<PublicPages>,
    RawQuery(query): RawQuery,
) -> Response {
    of_default_page(&pages, File::Logo, query.as_deref()).await
}

async fn of_default_page(pages: &PublicPages, file: File, query: Option<&str>) -> Response {
    let page = pages.app.handle.status_page.load_full();
    Visit { page, file }.content(pages, query).await
}

/// What the links of a page start with. Relative links work on every host and below every path at which
/// a proxy publishes the page. A named page links only to files below itself.
fn link_base(page: &StatusPage, has_slash: bool) -> String {
    match page.path.rsplit_once('/') {
        Some((_, last)) if page.name.is_some() && !has_slash => format!("./{last}"),
        _ => ".".to_owned(),
    }
}
