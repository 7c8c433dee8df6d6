//! `/sign-in` and `/sign-out`.

use axum::http::{HeaderMap, StatusCode, Uri, header};
use axum::response::{AppendHeaders, IntoResponse, Response};
use config_reader::text::encode_segment;
use maud::{Markup, html};

use super::form::Field;
use super::{Form, Viewer};
use crate::web::api::access::tokens;
use crate::web::api::session::Session;
use crate::web::api::{Problem, Query};

const TOKEN: Field = Field {
    name: "token",
    label: "API token",
    hint: "The content of the file that api.token_file names in the node's config, or one of \
           api.tokens. The Debian package keeps it in /etc/roundsman/token.",
    example: "",
};

/// A link to the sign-in page, which then returns to the path `next`.
pub(super) fn link(next: &str) -> String {
    format!("/sign-in?next={}", encode_segment(next))
}

/// `GET /sign-in`.
pub(super) async fn show(viewer: Viewer, query: Query) -> Response {
    let mut form = Form::default();
    form.set("next", query.get("next").unwrap_or_default());
    page(&viewer, StatusCode::OK, &form)
}

/// The page for a request that lacks a role. After signing in, the user returns to `next`.
pub(crate) fn refused(viewer: &Viewer, problem: &Problem, next: Option<&Uri>) -> Response {
    let mut form = Form::default();
    let path = next.and_then(Uri::path_and_query);
    form.set("next", path.map_or("", |path| path.as_str()));
    if viewer.caller.token.is_some() {
        form.fail("", problem.detail());
    } else if next.is_none() {
        form.fail("", "nothing was changed, because you are not signed in");
    }
    let page = page(viewer, problem.status(), &form);
    (AppendHeaders(problem.header()), page).into_response()
}

/// `POST /sign-in`.
pub(super) async fn submit(viewer: Viewer, headers: HeaderMap, mut form: Form) -> Response {
    let handle = &*viewer.app.handle;
    let now = handle.clock.wall();
    let Some(session) = Session::start(&handle.settings.load(), form.get("token"), now) else {
        tracing::info!(event = "sign_in_failed", "sign-in with an invalid token");
        form.fail("token", "this node has no such token");
        return page(&viewer, form.status(), &form);
    };
    tracing::info!(
        event = "signed_in",
        name = &*session.token.name,
        "signed in to the web UI"
    );
    let mut cookies = viewer.app.sessions.end(handle, &headers);
    cookies.push(session.cookie(handle, &headers));
    let next = Some(form.get("next")).filter(|next| is_local(next));
    with_cookies(cookies, viewer.redirect(next.unwrap_or("/")))
}

/// `POST /sign-out`.
pub(super) async fn sign_out(viewer: Viewer, headers: HeaderMap) -> Response {
    let cookies = viewer.app.sessions.end(&viewer.app.handle, &headers);
    with_cookies(cookies, viewer.redirect("/sign-in"))
}

fn with_cookies(cookies: Vec<String>, response: Response) -> Response {
    let headers = cookies.into_iter().map(|it| (header::SET_COOKIE, it));
    (AppendHeaders(headers), response).into_response()
}

/// Whether `path` stays on this site. Browsers treat `\` as `/` and skip tabs and line breaks.
fn is_local(path: &str) -> bool {
    let is_plain = path.bytes().all(|b| b.is_ascii_graphic() && b != b'\\');
    is_plain && path.starts_with('/') && !path.starts_with("//")
}

fn page(viewer: &Viewer, status: StatusCode, form: &Form) -> Response {
    let settings = viewer.app.handle.settings.load();
    let has_tokens = tokens(&settings).next().is_some();
    let has_reader = (settings.readers.as_ref()).is_some_and(|it| it.token.is_some());
    let fields = html! {
        (form.alert())
        input type="hidden" name="next" value=(form.get("next"));
        (form.password(TOKEN))
        p.buttons { button.primary { "Sign in" } }
    };
    let content = html! {
        @if has_tokens || has_reader { (viewer.form("/sign-in", &fields)) }
        @if !has_tokens { (first_token()) }
    };
    viewer.page(status, "Sign in", &content)
}

fn first_token() -> Markup {
    html! {
        p { "This node has no API token, so nothing can be changed from the browser yet. To create one:" }
        ol.steps {
            li {
                "Generate a token in the directory from which you start the node:"
                pre { code { "roundsman keygen > token" } }
            }
            li {
                "Add it to the " code { "api" } " section of the node's config file. If there is no file, create "
                code { "roundsman.yaml" } " with these lines:"
                pre { code { "api:\n  token_file: token" } }
            }
            li {
                "Stop the node and start it with that file:"
                pre { code { "roundsman run roundsman.yaml" } }
                "If the node already uses the file, sending it SIGHUP is enough."
            }
            li { a href="/sign-in" { "Reload this page" } " and paste the output of " code { "cat token" } "." }
        }
    }
}
