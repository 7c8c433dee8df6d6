//! Responds to a request that was resolved to one page, from that page's settings and cache alone.

use std::sync::Arc;

use agent::handle::NodeHandle;
use agent::telemetry::liveness::Liveness;
use axum::body::Bytes;
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Redirect, Response};
use base::Duration;
use config::status_page::{Access, Logo, StatusPage};
use percent_encoding::percent_decode_str;
use service::Parameters;
use service::status_pages::topic::Topic;
use tokio::time::Instant;

use super::document::Document;
use super::password::Lock;
use super::{PublicPages, badge};
use crate::compression::accepts_gzip;
use crate::problem::{self, Problem};
use crate::ui::common::assets;
use crate::ui::{POLICY, html_response};

/// An SVG in an `img` runs no scripts. This policy covers one that is opened by its URL.
const SANDBOX: &str = "default-src 'none'; style-src 'unsafe-inline'; img-src data:; sandbox";

/// The longest delay of the default page. A member that finds no peer becomes ready after 5 s.
const DELAY_MAX: Duration = Duration::from_secs(6);

/// A request for a file of a page.
#[derive(Debug)]
pub(crate) struct Visit {
    pub(crate) page: Arc<StatusPage>,
    pub(crate) file: File,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum File {
    /// The relative links of the page depend on whether its URL ends with a slash.
    Page {
        has_slash: bool,
    },
    Feed,
    Logo,
    Icon,
    /// The page's own stylesheet.
    Style,
    PageBadge,
    /// The badge of the service with this public name.
    Badge(String),
    /// The stylesheet, script or icon with this path.
    Asset(String),
    Unknown,
}

impl File {
    /// The file at `path`, which is relative to its page.
    pub(crate) fn of(path: &str) -> Self {
        // A proxy may have decoded the slashes of the name.
        let service = path.strip_prefix("/services/");
        let service = service.and_then(|rest| rest.strip_suffix("/badge.svg"));
        match (path, service) {
            (_, Some(name)) => Self::Badge(percent_decode_str(name).decode_utf8_lossy().into()),
            ("", _) => Self::Page { has_slash: false },
            ("/", _) => Self::Page { has_slash: true },
            ("/feed.atom", _) => Self::Feed,
            ("/logo", _) => Self::Logo,
            // These names have dots, which the path of a named page cannot have.
            ("/favicon.ico", _) => Self::Icon,
            ("/style.css", _) => Self::Style,
            ("/badge.svg", _) => Self::PageBadge,
            _ if assets::is_asset(path) => Self::Asset(path.to_owned()),
            _ => Self::Unknown,
        }
    }
}

impl Visit {
    pub(crate) async fn respond(mut self, pages: &PublicPages, request: Request) -> Response {
        let app = &*pages.app;
        let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
        let is_form = request.method() == Method::POST && matches!(self.file, File::Page { .. });
        let is_loading = !self.settle(&app.handle).await;
        let query = request.uri().query().map(str::to_owned);
        let is_gzip = accepts_gzip(request.headers());

        let mut response = match (&self.file, &self.page.access) {
            (File::Asset(path), _) if is_read => {
                return assets::response(path).unwrap_or_else(not_found);
            }
            (File::Unknown, _) => not_found(),
            _ if !is_read && !is_form => not_found(),
            _ if is_loading => problem::retry(),
            (_, Access::Unavailable) => unavailable(),
            (_, Access::Open) if is_form => not_found(),
            (_, Access::Open) => self.content(pages, query.as_deref(), is_gzip).await,
            (_, Access::Password(password)) => {
                let state = pages.of(&self.page);
                let lock = Lock {
                    app,
                    page: &self.page,
                    password,
                    attempts: &state.attempts,
                };
                match self.refusal(&lock, request).await {
                    Some(response) => response,
                    None => self.content(pages, query.as_deref(), is_gzip).await,
                }
            }
        };

        if self.page.access != Access::Open {
            let headers = response.headers_mut();
            let private = HeaderValue::from_static("private, no-store");
            headers.insert(header::CACHE_CONTROL, private);
            headers.insert("x-robots-tag", HeaderValue::from_static("noindex"));
        }
        response
    }

    /// Returns whether this node knows the page well enough to serve it. The page may have got a password,
    /// or lost targets, while the node was down.
    ///
    /// An open default page is delayed, and not refused, because visitors need it most
    /// when a node starts without its peers.
    async fn settle(&mut self, handle: &NodeHandle) -> bool {
        let is_open_default = self.page.name.is_none() && self.page.access == Access::Open;
        if !is_open_default || matches!(self.file, File::Asset(_) | File::Unknown) {
            return !is_starting(handle);
        }
        let is_known = wait_for_settings(handle).await;
        self.page = handle.status_page_owned();
        is_known
    }

    /// The response to a visitor who may not see the file yet.
    async fn refusal(&self, lock: &Lock<'_>, request: Request) -> Option<Response> {
        let is_form = request.method() == Method::POST;
        let headers = request.headers();
        // A permanent link leads to its notice after the password.
        let topic = Topic::of(request.uri().query());
        match self.file {
            File::Page { has_slash: true } if is_form => Some(lock.submit(request, &topic).await),
            // The URL of the form determines the path of the cookie.
            File::Page { .. } if is_form => {
                let url = format!("{}/{}", super::link_base(&self.page, false), topic.link());
                Some(Redirect::temporary(&url).into_response())
            }
            _ if lock.has_cookie(headers) => None,
            File::Page { has_slash } => Some(lock.form(has_slash, &topic, None)),
            File::Feed | File::PageBadge | File::Badge(_) => lock.check_basic(headers),
            File::Logo | File::Icon | File::Style | File::Asset(_) | File::Unknown => {
                Some(not_found())
            }
        }
    }

    /// The file, for a visitor who may see the page.
    async fn content(&self, pages: &PublicPages, query: Option<&str>, is_gzip: bool) -> Response {
        let page = &*self.page;
        if self.file == File::Logo {
            return image(page.logo.as_ref(), query);
        }
        if self.file == File::Icon {
            return image(page.icon.as_ref().or(page.logo.as_ref()), query);
        }

        let app = &*pages.app;
        let state = pages.of(page);
        let Some(mut cache) = state.current(&app.handle, &self.page).await else {
            return unavailable();
        };

        let options = || Parameters::read(query.unwrap_or_default());
        match &self.file {
            File::Page { has_slash } => {
                let Some(document) = cache.document(Topic::of(query), *has_slash) else {
                    let body = html(page, cache.not_found(*has_slash));
                    return (StatusCode::NOT_FOUND, body).into_response();
                };
                drop(cache);
                negotiated(page, &document, is_gzip).await
            }
            File::Style => {
                let (text, hash) = cache.style.clone();
                versioned(("text/css; charset=utf-8", text), hash, query)
            }
            File::PageBadge => badge::of_page(page, cache.sign, &options()).into_response(),
            File::Feed => {
                let headers = [
                    (header::CONTENT_TYPE, "application/atom+xml; charset=utf-8"),
                    (header::CONTENT_SECURITY_POLICY, SANDBOX),
                ];
                (headers, cache.feed(&app.handle)).into_response()
            }
            File::Badge(name) => match cache.service(name) {
                Some((name, service)) => {
                    badge::of_service(page, (name.as_str(), service), &options()).into_response()
                }
                None => not_found(),
            },
            File::Logo | File::Icon | File::Asset(_) | File::Unknown => not_found(),
        }
    }
}

/// Waits while the node catches up, and returns whether the settings that it then has apply. If the wait
/// ends early, they do only for a restarted node, which has them on its disk.
async fn wait_for_settings(handle: &NodeHandle) -> bool {
    let deadline = Instant::now() + DELAY_MAX;
    while is_starting(handle) || handle.is_syncing() {
        if matches!(handle.liveness(), Liveness::Loading(..)) {
            return false;
        }
        if Instant::now() >= deadline {
            return !handle.is_syncing();
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    true
}

fn is_starting(handle: &NodeHandle) -> bool {
    matches!(handle.liveness(), Liveness::Loading(..)) || handle.is_catching_up()
}

/// The same for every name, so that a visitor cannot tell which targets exist.
fn not_found() -> Response {
    Problem::not_found("the status page has no such file").into_response()
}

fn unavailable() -> Response {
    let detail = "this status page is unavailable; try again later";
    Problem::new(StatusCode::SERVICE_UNAVAILABLE, detail).into_response()
}

/// A document of `page`, which the origins in its `embed` may frame.
pub(super) fn html(page: &StatusPage, body: Bytes) -> Response {
    let mut response = html_response(body.into());
    let ancestors = format!("frame-ancestors {}", page.embed.join(" "));
    let policy = POLICY.replace("frame-ancestors 'none'", &ancestors);
    if let Some(policy) = policy.parse().ok().filter(|_| !page.embed.is_empty()) {
        (response.headers_mut()).insert(header::CONTENT_SECURITY_POLICY, policy);
    }
    response
}

async fn negotiated(page: &StatusPage, document: &Document, is_gzip: bool) -> Response {
    let mut headers = HeaderMap::new();
    headers.insert(header::VARY, HeaderValue::from_static("accept-encoding"));
    let mut body = document.plain.clone();
    if is_gzip && let Some(compressed) = document.gzip().await {
        headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        body = compressed;
    }
    (headers, html(page, body)).into_response()
}

fn image(image: Option<&Logo>, query: Option<&str>) -> Response {
    let Some(image) = image else {
        return Problem::not_found("the status page has no logo").into_response();
    };
    let bytes = Bytes::from_owner(Arc::clone(&image.bytes));
    versioned((image.media_type, bytes), image.hash, query)
}

/// A file whose URL has its hash.
fn versioned((kind, body): (&'static str, Bytes), hash: u64, query: Option<&str>) -> Response {
    // Behind a load balancer, the page may come from a node that already has another version.
    let caching = if query == Some(&*format!("v={hash}")) {
        "public, max-age=31536000, immutable"
    } else {
        "no-store"
    };
    let headers = [
        (header::CONTENT_TYPE, kind),
        (header::CONTENT_SECURITY_POLICY, SANDBOX),
        (header::CACHE_CONTROL, caching),
    ];
    (headers, body).into_response()
}
