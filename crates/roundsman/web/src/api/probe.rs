//! `/probe`: a replacement for the Prometheus blackbox_exporter, with the same modules.

use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::extract::{RawQuery, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use config_reader::Remedy;
use health::Audience;
use probes::blackbox::modules::{Module, Modules, PROBERS};
use probes::blackbox::{Found, ProbeRequest};
use url::form_urlencoded;

use super::node::liveness;
use crate::extract::App;
use crate::problem::Problem;

/// The default scrape timeout, in seconds.
const SCRAPE: f64 = 120.0;
/// The margin between the probe's timeout and the scrape timeout.
const OFFSET: f64 = 0.5;

/// Runs the probe that the query describes and returns its metrics.
pub(super) async fn probe(
    State(app): App,
    Extension(audience): Extension<Audience>,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
) -> Response {
    let settings = app.handle.settings_owned();
    let Some(modules) = &settings.modules else {
        let detail = "/probe is disabled; set 'probe_modules' in the config".to_owned();
        return Problem::not_found(detail)
            .with_remedy(Remedy::AddToFile)
            .into_response();
    };

    let query = query.unwrap_or_default();
    let parameter = |name: &str| {
        let mut pairs = form_urlencoded::parse(query.as_bytes());
        let found = pairs.find(|(key, _)| key == name);
        found
            .map(|(_, value)| value.into_owned())
            .unwrap_or_default()
    };
    let name = parameter("module");
    let hostname = parameter("hostname");
    let name = if name.is_empty() {
        "http_2xx".to_owned()
    } else {
        name
    };
    let target = parameter("target");

    let Some(mut request) = ProbeRequest::new(modules, &name, &target, &settings.allow_targets)
    else {
        return refused(format!("Unknown module {name:?}"));
    };
    let module = Arc::clone(&request.module);
    if !PROBERS.contains(&&*module.prober) {
        return refused(format!("Unknown prober {:?}", module.prober));
    }
    if let Some(key) = module.lacks.first() {
        return refused(format!(
            "the module {name:?} uses {key:?}, which this version does not support"
        ));
    }
    if target.is_empty() {
        return refused("Target parameter is missing".to_owned());
    }
    if let Some(host) = other_host(&module, &hostname) {
        return refused(format!(
            "the module sets the host {host:?}, but the query sets {hostname:?}; remove \
                 one of them"
        ));
    }

    request.hostname = hostname;
    request.timeout = match timeout(&module, &headers) {
        Ok(timeout) => timeout,
        Err(problem) => return (StatusCode::INTERNAL_SERVER_ERROR, problem).into_response(),
    };

    let Some(found) = app.handle.exporter().probe(request).await else {
        let busy = "too many probes are running";
        return (StatusCode::SERVICE_UNAVAILABLE, busy).into_response();
    };

    let found = match audience {
        Audience::Authenticated => found,
        Audience::Visitor => found.without_quotes(),
    };

    if parameter("debug") == "true" {
        return (
            [(header::CONTENT_TYPE, "text/plain")],
            debug_output(&found, &module, modules),
        )
            .into_response();
    }
    let kind = "text/plain; version=0.0.4; charset=utf-8";
    ([(header::CONTENT_TYPE, kind)], found.metrics).into_response()
}

/// `GET /-/healthy`: `/healthz` with the exporter's path and body.
pub(super) async fn healthy(app: App) -> Result<&'static str, Problem> {
    liveness::healthz(app).await.map(|_| "Healthy")
}

fn refused(message: String) -> Response {
    (StatusCode::BAD_REQUEST, message + "\n").into_response()
}

/// The module's own `Host`, if the query names another.
fn other_host<'m>(module: &'m Module, hostname: &str) -> Option<&'m str> {
    let mut headers = module.http.headers.iter();
    let (_, host) = headers.find(|(name, _)| name.eq_ignore_ascii_case("host"))?;
    (module.prober == "http" && !hostname.is_empty() && host != hostname).then_some(host)
}

/// The module's timeout, or a little less than Prometheus waits if that is shorter.
fn timeout(module: &Module, headers: &HeaderMap) -> Result<Duration, String> {
    let given = headers.get("x-prometheus-scrape-timeout-seconds");
    let scrape = match given.map(|value| value.to_str().unwrap_or_default()) {
        None | Some("") => SCRAPE,
        Some(text) => text.trim().parse().map_err(|_| {
            format!(
                "Failed to parse timeout from Prometheus header: {text:?} is not a number \
                     of seconds\n"
            )
        })?,
    };
    let scrape = if scrape == 0.0 { SCRAPE } else { scrape };
    let left = Duration::try_from_secs_f64(scrape - OFFSET)
        .ok()
        .filter(|left| !left.is_zero())
        .map(|left| left.min(health::Definition::INTERVAL_MAX));
    Ok(match (module.timeout, left) {
        (Some(own), Some(left)) => own.min(left),
        (Some(only), None) | (None, Some(only)) => only,
        (None, None) => Duration::from_secs_f64(SCRAPE - OFFSET),
    })
}

fn debug_output(found: &Found, module: &Module, modules: &Modules) -> String {
    format!(
        "Logs for the probe:\n{}\n\n\n\nMetrics that would have been returned:\n{}\n\n\nModule configuration:\n# from {}\n{}",
        found.log.join("\n"),
        found.metrics,
        modules.file,
        module.shown
    )
}
