//! `/status`: the public page with its feed and logo. It shows the published targets
//! under their public names, and reveals nothing about other targets.
//!
//! These routes need no token, so all visitors share one cached rendering.

mod feed;
mod maintenance;
mod month;
pub(super) mod notice;
mod page;
mod service;

use std::sync::Arc;

use axum::Extension;
use axum::body::{Body, Bytes};
use axum::extract::{RawQuery, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use base::{Duration, Time};
use config::status_page::StatusPage;
use health::alerting::Quiet;
use health::notice::Notice;
use tokio::sync::Mutex;

use super::{format, html_response, with_base};
use crate::handle::{NodeHandle, Settings};
use crate::web::api::{App, Problem};
use month::Months;
use page::Page;

pub(crate) const FEED: &str = "/status/feed.atom";
pub(crate) const LOGO: &str = "/status/logo";

/// How long a rendering is reused, per target on the node.
const MAX_AGE_PER_TARGET: Duration = Duration::from_micros(100);
const MAX_AGE_LIMITS: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(5));
/// An SVG in an `img` runs no scripts. This policy covers one that is opened by its URL.
const SANDBOX: &str = "default-src 'none'; style-src 'unsafe-inline'; img-src data:; sandbox";

/// The inputs whose changes are published at once, however recent the cached rendering is.
#[derive(Debug, Default)]
struct Sources {
    notices: Arc<[Notice]>,
    config: Arc<StatusPage>,
    settings: Arc<Settings>,
    quiet: Arc<Quiet>,
}

impl Sources {
    fn of(handle: &NodeHandle) -> Self {
        Self {
            notices: Arc::clone(&handle.view.load().notices),
            config: handle.status_page.load_full(),
            settings: handle.settings.load_full(),
            quiet: Arc::clone(&handle.board.load().quiet),
        }
    }

    fn is_current(&self, handle: &NodeHandle) -> bool {
        let current = Self::of(handle);
        Arc::ptr_eq(&self.notices, &current.notices)
            && Arc::ptr_eq(&self.config, &current.config)
            && Arc::ptr_eq(&self.settings, &current.settings)
            && Arc::ptr_eq(&self.quiet, &current.quiet)
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct PublicPage(Arc<Mutex<Cache>>);

#[derive(Clone, Debug, Default)]
pub(super) struct PublicFeed(Arc<Mutex<(Sources, Bytes)>>);

#[derive(Debug, Default)]
struct Cache {
    html: Bytes,
    expires: Time,
    sources: Sources,
    months: Months,
}

/// `GET /status`. The query string is ignored, because links from other sites add their own.
pub(super) async fn show(State(app): App, Extension(page): Extension<PublicPage>) -> Response {
    let arrived = app.handle.clock.now();
    let mut cache = page.0.lock_owned().await;
    if arrived >= cache.expires || !cache.sources.is_current(&app.handle) {
        // A task, so that a visitor who disconnects does not cancel the work that others wait for.
        let rendering = tokio::spawn(async move {
            cache.render(&app.handle).await;
            cache
        });
        cache = match rendering.await {
            Ok(cache) => cache,
            Err(_) => return StatusCode::SERVICE_UNAVAILABLE.into_response(),
        };
    }
    html_response(Body::from(cache.html.clone()))
}

impl Cache {
    async fn render(&mut self, handle: &NodeHandle) {
        let (view, now) = (handle.view.load_full(), handle.clock.wall());
        let (sources, began) = (Sources::of(handle), handle.clock.now());
        let services = service::services(handle, &view, &sources.config, now);
        self.months.refresh(handle, &view, &services, now).await;
        let page = Page {
            config: &sources.config,
            notices: &sources.notices,
            services: &services,
            periods: &maintenance::periods(&sources.quiet, &services, now),
            months: &self.months,
            now,
        };
        // Relative links work on every host and below every path at which a proxy publishes the page.
        self.html = with_base(".", page.render()).into();
        let max_age = MAX_AGE_PER_TARGET * view.len() as u32;
        self.expires = handle.clock.now() + max_age.clamp(MAX_AGE_LIMITS.0, MAX_AGE_LIMITS.1);
        // A maintenance window starts and ends on time.
        if let Some(change) = sources.quiet.next(now) {
            self.expires = self
                .expires
                .min(began + format::between(now, change).min(MAX_AGE_LIMITS.1 * 2));
        }
        self.sources = sources;
    }
}

/// `GET /status/feed.atom`.
pub(super) async fn atom(State(app): App, Extension(cached): Extension<PublicFeed>) -> Response {
    let mut cache = cached.0.lock().await;
    if !cache.0.is_current(&app.handle) {
        let sources = Sources::of(&app.handle);
        let xml = feed::render(&app.handle, &sources.config, &sources.notices);
        *cache = (sources, xml.into_string().into());
    }
    let headers = [
        (header::CONTENT_TYPE, "application/atom+xml; charset=utf-8"),
        (header::CONTENT_SECURITY_POLICY, SANDBOX),
    ];
    (headers, cache.1.clone()).into_response()
}

/// `GET /status/logo`.
pub(super) async fn logo(State(app): App, RawQuery(query): RawQuery) -> Response {
    let Some(logo) = app.handle.status_page.load().logo.clone() else {
        return Problem::not_found("the status page has no logo").into_response();
    };
    // Behind a load balancer, the page may come from a node that already has another logo.
    let caching = match query == Some(format!("v={}", logo.hash)) {
        true => "public, max-age=31536000, immutable",
        false => "no-store",
    };
    let headers = [
        (header::CONTENT_TYPE, logo.media_type),
        (header::CONTENT_SECURITY_POLICY, SANDBOX),
        (header::CACHE_CONTROL, caching),
    ];
    (headers, Bytes::from_owner(logo.bytes)).into_response()
}

/// "a, b and 3 more".
pub(super) fn list<'a>(names: impl ExactSizeIterator<Item = &'a str>, limit: usize) -> String {
    let more = names.len().saturating_sub(limit);
    let shown = Vec::from_iter(names.take(limit)).join(", ");
    match more {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}
