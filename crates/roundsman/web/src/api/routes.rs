//! The routes of the API, and the OpenAPI document that describes them.

use std::sync::{Arc, LazyLock};

use api::openapi::{Access, document};
use axum::Extension;
use axum::handler::Handler as _;
use config::Role;
use service::items::{NAMED_PAGES, SINKS, WINDOWS};

use super::access::{links, settings, tokens};
use super::alerts::{self, acknowledgements, silences, sinks};
use super::node::{self, backup, liveness, membership};
use super::notices::{self, corrections};
use super::setup::{self, diff, export, import};
use super::targets::{self, badge, detail, pauses, uptime, writes};
use super::{changes, events, incidents, items, metrics, probe, push, reports};
use crate::route::{self, Route, routes};

pub(crate) fn routes() -> Vec<Route> {
    let sinks = Extension(SINKS);
    let windows = Extension(WINDOWS);
    let pages = Extension(NAMED_PAGES);
    let tokens = Extension(Arc::<push::kuma::TokenCache>::default());
    let uptimes = Extension(Arc::<metrics::UptimeCache>::default());

    routes! {
        GET    "/v1/targets"                   READ    targets::list => list_targets,
        GET    "/v1/targets/{name}"            READ    targets::one => get_target,
        PUT    "/v1/targets/{name}"            ADMIN   writes::put => put_target,
        DELETE "/v1/targets/{name}"            ADMIN   writes::delete => delete_target,
        GET    "/v1/targets/{name}/history"    READ    detail::history => history,
        GET    "/v1/targets/{name}/explain"    READ    detail::explain => explain,
        GET    "/v1/targets/{name}/uptime"     READ    uptime::one => get_uptime,
        // The badges of public targets are open.
        GET    "/v1/targets/{name}/badge.svg"  READ    badge::badge => badge,
        POST   "/v1/targets/{name}/ack"        OPERATE acknowledgements::of_target => acknowledge,
        POST   "/v1/ack"                       OPERATE acknowledgements::post => acknowledge_alerts,
        // The handler checks the target's own token.
        GET    "/v1/push/{name}"               OPEN    push::push => push_by_get,
        POST   "/v1/push/{name}"               OPEN    push::push => push,
        // The name is the token of a target.
        GET    "/api/push/{name}"              OPEN    push::kuma::push.layer(tokens.clone()) => kuma_push_by_get,
        POST   "/api/push/{name}"              OPEN    push::kuma::push.layer(tokens.clone()) => kuma_push_by_post,
        PUT    "/api/push/{name}"              OPEN    push::kuma::push.layer(tokens.clone()) => kuma_push_by_put,
        PATCH  "/api/push/{name}"              OPEN    push::kuma::push.layer(tokens) => kuma_push_by_patch,
        POST   "/v1/import"                    ADMIN   import::post => import,
        GET    "/v1/export"                    ADMIN   export::get => export,
        GET    "/v1/pauses"                    READ    pauses::list => list_pauses,
        POST   "/v1/pauses"                    OPERATE pauses::post => pause,
        POST   "/v1/resume"                    OPERATE pauses::end => resume,
        GET    "/v1/uptime"                    READ    uptime::list => list_uptime,
        GET    "/v1/report"                    READ    reports::get => get_report,
        GET    "/v1/summary"                   READ    node::summary => summary,
        GET    "/v1/config"                    READ    node::config => config,
        POST   "/v1/config/diff"               ADMIN   diff::diff => diff,
        GET    "/v1/changes"                   OPERATE changes::list => list_changes,
        // The handler requires the role that may write the item.
        POST   "/v1/changes/{name}/restore"    OPERATE changes::post => restore_change,
        GET    "/v1/members"                   READ    node::members => members,
        POST   "/v1/members/{name}/forget"     ADMIN   membership::forget => forget,
        POST   "/v1/drain"                     ADMIN   membership::drain => drain,
        POST   "/v1/leave"                     ADMIN   membership::leave => leave,
        GET    "/v1/events"                    READ    events::stream => events,
        GET    "/v1/backup"                    ADMIN   backup::backup => backup,
        GET    "/v1/alerts"                    READ    alerts::board => alerts,
        POST   "/v1/alerts/{name}/test"        OPERATE alerts::test => test_alert,
        GET    "/v1/sinks"                     READ    items::list.layer(sinks) => list_sinks,
        GET    "/v1/sinks/{name}"              READ    items::one.layer(sinks) => get_sink,
        PUT    "/v1/sinks/{name}"              ADMIN   items::put.layer(sinks) => put_sink,
        DELETE "/v1/sinks/{name}"              ADMIN   items::delete.layer(sinks) => delete_sink,
        POST   "/v1/sinks/{name}/test"         ADMIN   sinks::test => test_sink,
        GET    "/v1/maintenance"               READ    items::list.layer(windows) => list_windows,
        GET    "/v1/maintenance/{name}"        READ    items::one.layer(windows) => get_window,
        PUT    "/v1/maintenance/{name}"        OPERATE items::put.layer(windows) => put_window,
        DELETE "/v1/maintenance/{name}"        OPERATE items::delete.layer(windows) => delete_window,
        GET    "/v1/status-page"               READ    items::page => get_status_page,
        PUT    "/v1/status-page"               ADMIN   items::put_page => put_status_page,
        DELETE "/v1/status-page"               ADMIN   items::delete_page => delete_status_page,
        GET    "/v1/status-pages"              READ    items::list.layer(pages) => list_named_pages,
        GET    "/v1/status-pages/{name}"       READ    items::one.layer(pages) => get_named_page,
        PUT    "/v1/status-pages/{name}"       ADMIN   items::put.layer(pages) => put_named_page,
        DELETE "/v1/status-pages/{name}"       ADMIN   items::delete.layer(pages) => delete_named_page,
        GET    "/v1/settings"                  READ    settings::get => get_settings,
        PUT    "/v1/settings"                  ADMIN   settings::put => put_settings,
        DELETE "/v1/settings"                  ADMIN   settings::delete => delete_settings,
        GET    "/v1/tokens"                    ADMIN   tokens::get => list_tokens,
        POST   "/v1/tokens"                    ADMIN   tokens::post => post_token,
        DELETE "/v1/tokens/{name}"             ADMIN   tokens::delete => delete_token,
        PUT    "/v1/tokens/{name}/person"      ADMIN   tokens::put_person => put_person,
        DELETE "/v1/tokens/{name}/invitation"  ADMIN   tokens::cancel_invitation => delete_invitation,
        // The handler requires a token even if reads are open.
        POST   "/v1/sign-in-links"             READ    links::post => post_sign_in_link,
        GET    "/v1/incidents"                 READ    incidents::list => list_incidents,
        PUT    "/v1/incidents/{name}/note"     OPERATE incidents::put => put_incident_note,
        PUT    "/v1/incidents/{name}/exclusion" ADMIN  incidents::exclude => put_incident_exclusion,
        DELETE "/v1/incidents/{name}/exclusion" ADMIN  incidents::count_again => delete_incident_exclusion,
        GET    "/v1/notices"                   READ    notices::list => list_notices,
        POST   "/v1/notices"                   OPERATE notices::create => post_notice,
        GET    "/v1/notices/{name}"            READ    notices::one => get_notice,
        DELETE "/v1/notices/{name}"            OPERATE notices::delete => delete_notice,
        POST   "/v1/notices/{name}/updates"    OPERATE notices::update => update_notice,
        DELETE "/v1/notices/{name}/updates"    OPERATE corrections::delete => remove_notice_update,
        POST   "/v1/notices/{name}/corrections" OPERATE corrections::post => correct_notice_update,
        GET    "/api/v2/silences"              READ    silences::list => list_silences,
        POST   "/api/v2/silences"              OPERATE silences::put => post_silence,
        GET    "/api/v2/silence/{name}"        READ    silences::one => get_silence,
        DELETE "/api/v2/silence/{name}"        OPERATE silences::end => end_silence,
        POST   "/-/reload"                     ADMIN   setup::reload => reload,
        GET    "/-/healthy"                    OPEN    probe::healthy => exporter_liveness,
        GET    "/metrics"                      READ    metrics::exposition.layer(uptimes) => metrics,
        GET    "/healthz"                      OPEN    liveness::healthz => liveness,
        GET    "/readyz"                       OPEN    liveness::readyz => readiness,
        GET    "/probe"                        READ    probe::probe => get_probe,
        POST   "/probe"                        READ    probe::probe => post_probe,
        GET    "/openapi.json"                 READ    node::openapi => openapi,
    }
}

/// The paths of the API, excluding the UI.
#[must_use]
pub fn paths() -> Vec<&'static str> {
    route::paths(&routes())
}

/// The description of the API, OpenAPI 3.1.
pub static OPENAPI: LazyLock<String> = LazyLock::new(|| {
    let routes = routes();
    let described = routes.iter().filter_map(|it| {
        let access = match it.role {
            None => Access::Open,
            Some(Role::Read) => Access::Read,
            Some(Role::Operate | Role::Admin) => Access::Token,
        };
        Some((it.method.as_str(), it.path, access, it.operation?()))
    });
    let probes = Vec::from_iter(probes::Probe::kinds());
    format!("{:#}\n", document(described, &probes))
});
