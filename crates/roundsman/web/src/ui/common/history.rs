//! Chooses the address under which the browser's history lists the response to a form.
//!
//! `history.js` applies it. Otherwise Back and reload would ask to submit the form again.

use std::sync::LazyLock;

use axum::http::{Method, StatusCode};
use maud::{Html, html};

/// The pages that exist only with a query, which their forms do not repeat.
const WITH_QUERY: [&str; 5] = [
    "/maintenance/edit",
    "/maintenance/delete",
    "/access/person",
    "/access/revoke",
    "/invitation",
];

static PAGES: LazyLock<Vec<&str>> = LazyLock::new(|| {
    let routes = crate::ui::routes().into_iter();
    let pages = routes.filter(|it| it.method == Method::GET && !WITH_QUERY.contains(&it.path));
    pages.map(|it| it.path).collect()
});

fn is_page(path: &str) -> bool {
    PAGES.iter().any(|route| {
        let mut pairs = route.split('/').zip(path.split('/'));
        route.split('/').count() == path.split('/').count()
            && pairs.all(|(route, given)| route == given || route.starts_with('{'))
    })
}

/// The page at the address of a form's request, or else the nearest one above it.
pub(super) fn nearest_page(posted: &str) -> &str {
    let mut path = posted.split('?').next().unwrap_or_default();
    if is_page(path) {
        return posted;
    }
    while !path.is_empty() && !is_page(path) {
        path = path.rsplit_once('/').unwrap_or_default().0;
    }
    if path.is_empty() { "/" } else { path }
}

/// The element that tells the script the address, for a response with this status.
pub(crate) fn address(page: &str, status: StatusCode) -> Html {
    // The item in the path is gone, and its pages with it.
    let section = page.match_indices('/').nth(1).map(|it| &page[..it.0]);
    let page = match section.filter(|_| status == StatusCode::NOT_FOUND) {
        Some(section) => nearest_page(section),
        None => page,
    };
    html! { a #own-address href=(page) hidden {} }
}
