//! `/status`: the public page. It shows the targets with the label `status_page` under their public
//! names, and reveals nothing about other targets.
//!
//! The page needs no token, so all visitors share one cached rendering.

mod month;
mod service;

use std::sync::Arc;

use axum::Extension;
use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use base::{Duration, Time, Wall};
use config_reader::text::rfc3339;
use maud::{DOCTYPE, Markup, html};
use tokio::sync::Mutex;

use super::{assets, html_response, parts, with_prefix};
use crate::handle::NodeHandle;
use crate::web::api::App;
use month::Months;
use service::{Condition, Service, Services, services};

pub(crate) use service::public_name;

/// How long a rendering is reused, per target on the node.
const MAX_AGE_PER_TARGET: Duration = Duration::from_micros(100);
const MAX_AGE_LIMITS: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(5));

#[derive(Clone, Debug, Default)]
pub(super) struct PublicPage(Arc<Mutex<Cache>>);

#[derive(Debug, Default)]
struct Cache {
    html: Bytes,
    expires: Time,
    months: Months,
}

/// `GET /status`. The query string is ignored, because links from other sites add their own.
pub(super) async fn show(State(app): App, Extension(page): Extension<PublicPage>) -> Response {
    let arrived = app.handle.clock.now();
    let mut cache = page.0.lock_owned().await;
    if arrived >= cache.expires {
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
        let services = services(handle, &view, now);
        self.months.refresh(handle, &view, &services, now).await;
        self.html = with_prefix(handle, page(&services, &self.months, now)).into();
        let max_age = MAX_AGE_PER_TARGET * view.len() as u32;
        self.expires = handle.clock.now() + max_age.clamp(MAX_AGE_LIMITS.0, MAX_AGE_LIMITS.1);
    }
}

fn page(services: &Services<'_>, months: &Months, now: Wall) -> Markup {
    let count = |condition| {
        services
            .values()
            .filter(|service| service.condition == condition)
            .count()
    };
    let unknown = count(Condition::Stale) + count(Condition::Unknown);
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                noscript { meta http-equiv="refresh" content="60"; }
                title { "Status" }
                link rel="icon" href=(assets::ICON.path());
                link rel="stylesheet" href=(assets::STYLE.path());
                script defer src=(assets::CLOCK.path()) {}
                script defer src=(assets::PUBLIC.path()) {}
            }
            body.public {
                (parts::shapes())
                main {
                    h1 { "Status" }
                    @match count(Condition::Down) {
                        _ if services.is_empty() => p.why.paused { "No services are listed on this page." },
                        0 if unknown > 0 => {},
                        0 => p.why.up { "No known outages." },
                        1 => p.why.down { "One service is down." },
                        many => p.why.down { (many) " services are down." },
                    }
                    @match unknown {
                        0 => {},
                        1 => p.why.unknown { "There is no recent result for one service." },
                        many => p.why.unknown { "There is no recent result for " (many) " services." },
                    }
                    ul.services {
                        @for (name, service) in services {
                            li { span.name { (name) } (state(service, now)) (months.show(service, now)) }
                        }
                    }
                    p.quiet { "As of " time datetime=(rfc3339(now)) data-as="second" { (&rfc3339(now)[..19]) "Z" }
                        ". Each bar represents one of the last 30 days." }
                }
            }
        }
    }
}

fn state(service: &Service<'_>, now: Wall) -> Markup {
    let (look, word) = match service.condition {
        Condition::Paused => ("paused", "not checked"),
        Condition::Up => ("up", "up"),
        Condition::Maintenance => ("paused", "in maintenance"),
        Condition::Unknown => ("unknown", "unknown"),
        Condition::Stale => ("stale", "no recent result"),
        Condition::Down => ("down", "down"),
    };
    html! {
        span class={ "state " (look) } {
            (parts::shape(look)) (word)
            @if let Some(since) = service.down_since {
                small { @if service.is_any_up { " in part," } " for " (parts::ago(since, now)) }
            }
        }
    }
}
