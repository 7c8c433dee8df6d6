//! The web UI. Start reading at `routes`.
//!
//! Imports between pages point one way, and what several of them need is in `common`.
//!
//! Pages are rendered on the server and work without JavaScript. A small script keeps them current
//! by fetching the same URL with `fragment=1` and patching the differences. Nothing is inline,
//! which allows a strict content security policy.

mod access;
mod backup;
mod changes;
mod common;
mod import;
mod incidents;
mod maintenance;
mod nodes;
mod notifications;
mod overview;
mod reports;
mod sign_in;
mod status_page;
mod target;

use agent::handle::NodeHandle;
use axum::Extension;
use axum::body::Body;
use axum::handler::Handler as _;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use maud::{Html, html};

use crate::oidc::{CALLBACK, START};
use crate::problem::Problem;
use crate::route::{Route, routes};

pub(crate) use access::settings::corrects_address;
pub(crate) use common::assets::is_asset;
pub(crate) use common::form::Form;
pub(crate) use common::password;
pub(crate) use common::viewer::Viewer;
pub(crate) use import::upload::unpack;
pub(crate) use sign_in::{kept, refused};
pub(crate) use status_page::public::{FEED, File, LOGO, PublicPages, Visit};

const POLICY: &str = "default-src 'none'; style-src 'self'; script-src 'self'; \
    img-src 'self' data:; connect-src 'self'; base-uri 'none'; form-action 'self'; \
    frame-ancestors 'none'";

pub(super) fn routes() -> Vec<Route> {
    use common::{assets, layout};
    use overview::bulk::{self, Action};
    use overview::first_steps;
    use status_page::{notices, page_settings, public};
    use target::{actions, detail, editor};

    routes! {
        GET    "/"                             READ    overview::show.layer(Extension(overview::changes::Cache::default())),
        POST   "/selection/pause"              OPERATE bulk::submit.layer(Extension(Action::Pause)),
        POST   "/selection/resume"             OPERATE bulk::submit.layer(Extension(Action::Resume)),
        POST   "/selection/silence"            OPERATE bulk::submit.layer(Extension(Action::Silence)),
        POST   "/selection/acknowledge"        OPERATE bulk::submit.layer(Extension(Action::Acknowledge)),
        POST   "/selection/change"             ADMIN   bulk::submit.layer(Extension(Action::Change)),
        POST   "/selection/delete"             ADMIN   bulk::submit.layer(Extension(Action::Delete)),
        POST   "/hide-first-steps"             ADMIN   first_steps::hide,
        GET    "/nodes"                        READ    nodes::show,
        GET    "/pulse"                        READ    layout::pulse,
        GET    "/targets/{name}"               READ    detail::show,
        POST   "/targets/{name}/silence"       OPERATE actions::silence,
        POST   "/targets/{name}/acknowledge"   OPERATE actions::acknowledge,
        POST   "/targets/{name}/end-silence"   OPERATE actions::end_silence,
        POST   "/targets/{name}/pause"         OPERATE actions::pause,
        POST   "/targets/{name}/resume"        OPERATE actions::resume,
        GET    "/maintenance"                  READ    maintenance::show,
        GET    "/maintenance/new"              OPERATE maintenance::editor::new,
        POST   "/maintenance/new"              OPERATE maintenance::editor::save,
        GET    "/maintenance/edit"             OPERATE maintenance::editor::edit,
        POST   "/maintenance/edit"             OPERATE maintenance::editor::save,
        GET    "/maintenance/delete"           OPERATE maintenance::editor::confirm,
        POST   "/maintenance/delete"           OPERATE maintenance::editor::delete,
        POST   "/maintenance/end"              OPERATE maintenance::editor::end,
        POST   "/maintenance/end-silence"      OPERATE maintenance::quiet::end_silence,
        POST   "/maintenance/resume"           OPERATE maintenance::quiet::resume,
        GET    "/page"                         READ    page_settings::show,
        POST   "/page"                         ADMIN   page_settings::save,
        POST   "/page/delete"                  ADMIN   page_settings::delete,
        GET    "/incidents"                    READ    incidents::index,
        POST   "/incidents/acknowledge"        OPERATE incidents::acknowledge::submit,
        POST   "/incidents/unacknowledge"      OPERATE incidents::acknowledge::undo,
        GET    "/-/changes"                    OPERATE changes::show,
        POST   "/-/changes/restore"            OPERATE changes::restore,
        POST   "/-/changes/undo"               OPERATE changes::undo,
        GET    "/incidents/{name}/note"        OPERATE incidents::note::edit,
        POST   "/incidents/{name}/note"        OPERATE incidents::note::save,
        GET    "/incidents/{name}/exclusion"   ADMIN   incidents::exclusion::edit,
        POST   "/incidents/{name}/exclusion"   ADMIN   incidents::exclusion::save,
        GET    "/reports"                      READ    reports::show,
        GET    "/notices"                      OPERATE notices::index,
        POST   "/notices"                      OPERATE notices::create,
        GET    "/notices/{name}"               OPERATE notices::show,
        POST   "/notices/{name}"               OPERATE notices::update,
        POST   "/notices/{name}/resolve"       OPERATE notices::resolve::submit,
        POST   "/notices/{name}/delete"        OPERATE notices::delete,
        GET    "/notices/{name}/correct"       OPERATE notices::corrections::show,
        POST   "/notices/{name}/correct"       OPERATE notices::corrections::save,
        POST   "/notices/{name}/remove"        OPERATE notices::corrections::remove,
        GET    "/new-target"                   ADMIN   editor::new,
        POST   "/new-target"                   ADMIN   editor::create,
        GET    "/new-targets"                  ADMIN   editor::list::show,
        POST   "/new-targets"                  ADMIN   editor::list::submit,
        GET    "/new-targets/import"           ADMIN   import::show,
        POST   "/new-targets/import"           ADMIN   import::submit,
        GET    "/targets/{name}/edit"          ADMIN   editor::edit,
        POST   "/targets/{name}/edit"          ADMIN   editor::update,
        GET    "/targets/{name}/rename"        ADMIN   editor::edit,
        POST   "/targets/{name}/rename"        ADMIN   editor::rename,
        GET    "/targets/{name}/delete"        ADMIN   editor::confirm,
        POST   "/targets/{name}/delete"        ADMIN   editor::delete,
        GET    "/notifications"                READ    notifications::show,
        GET    "/notifications/new"            ADMIN   notifications::editor::new,
        POST   "/notifications/new"            ADMIN   notifications::editor::create,
        GET    "/notifications/{name}/edit"    ADMIN   notifications::editor::edit,
        POST   "/notifications/{name}/edit"    ADMIN   notifications::editor::update,
        GET    "/notifications/{name}/delete"  ADMIN   notifications::editor::confirm,
        POST   "/notifications/{name}/delete"  ADMIN   notifications::editor::delete,
        POST   "/notifications/{name}/test"    OPERATE notifications::test,
        GET    "/sign-in"                      OPEN    sign_in::show,
        POST   "/sign-in"                      OPEN    sign_in::submit,
        GET    START                           OPEN    sign_in::oidc::start,
        GET    CALLBACK                        OPEN    sign_in::oidc::callback,
        GET    "/invitation"                   OPEN    sign_in::invitation::show,
        POST   "/invitation"                   OPEN    sign_in::invitation::accept,
        GET    "/access"                       ADMIN   access::show,
        POST   "/access"                       ADMIN   access::submit,
        // The handlers require a session even if reads are open.
        GET    "/access/account"               READ    sign_in::account::show,
        POST   "/access/account"               READ    sign_in::account::submit,
        POST   "/access/invite"                ADMIN   access::people::invite,
        POST   "/access/cancel"                ADMIN   access::people::cancel,
        POST   "/access/role"                  ADMIN   access::people::change_role,
        GET    "/access/person"                ADMIN   access::people::confirm,
        POST   "/access/person"                ADMIN   access::people::turn,
        GET    "/access/revoke"                ADMIN   access::confirm,
        POST   "/access/revoke"                ADMIN   access::revoke,
        GET    "/access/backup"                ADMIN   backup::show,
        GET    "/access/export"                ADMIN   backup::download,
        POST   "/sign-out"                     READ    sign_in::sign_out,
        // server/pages.rs resolves the pages and their other files.
        GET    "/status"                       OPEN    public::show,
        GET    FEED                            OPEN    public::show,
        GET    LOGO                            OPEN    public::show,
        // The files that exist are open.
        GET    "/static/{file}"                READ    assets::serve,
    }
}

pub(crate) fn not_found(viewer: &Viewer, why: &str) -> Response {
    viewer.message(StatusCode::NOT_FOUND, "Not found", why)
}

fn bad_request(viewer: &Viewer, title: &str, why: impl Into<Problem>) -> Response {
    viewer.message(StatusCode::BAD_REQUEST, title, why.into().detail())
}

/// The page shown during startup. The browser reloads it automatically.
pub(crate) fn loading(viewer: &Viewer, progress: &str) -> Response {
    let content = html! { p { (progress) } };
    viewer.page(
        StatusCode::SERVICE_UNAVAILABLE,
        "This node is starting",
        &content,
    )
}

/// Builds an HTML response with the security headers and the external path prefix.
fn respond(handle: &NodeHandle, markup: Html) -> Response {
    html_response(with_base(&handle.prefix(), markup).into())
}

/// Puts `base` before every link that starts with a slash.
fn with_base(base: &str, markup: Html) -> String {
    let mut text = markup.into_string();
    if !base.is_empty() {
        // User text cannot match these patterns, because its quotes are escaped.
        for attribute in ["href", "src", "action"] {
            text = text.replace(
                &format!("{attribute}=\"/"),
                &format!("{attribute}=\"{base}/"),
            );
        }
    }
    text
}

fn html_response(body: Body) -> Response {
    let headers = [
        (header::CONTENT_TYPE, "text/html; charset=utf-8"),
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::REFERRER_POLICY, "same-origin"),
    ];
    (headers, body).into_response()
}
