//! The form on the Access page for who may read, and for the public address.
//!
//! A wrong address changes the prefix of all links and the origin that forms may have. This form depends on
//! neither, so that it can correct the address.

use agent::handle::access::NAME;
use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderMap, header};
use axum::response::{AppendHeaders, IntoResponse, Response};
use config_reader::Remedy;
use maud::{Html, html};
use service::Parameters;
use service::edits::Editor;
use service::edits::settings::{self, address, is_in_file, stored};
use service::items::SETTINGS;

use crate::caller::is_cross_site;
use crate::problem::Problem;
use crate::ui::common::form::Field;
use crate::ui::{Form, Viewer};

const TITLE: &str = "Settings for all nodes";
/// Relative to the Access page, whatever its prefix.
const ACTION: &str = "?form=settings";
const READ: Field = Field::new(
    settings::READ,
    "Require sign-in to read",
    "",
    "Otherwise, anyone who can reach a node sees all targets, and can send the heartbeats of jobs that have \
     no token. Status pages are not affected.",
);
const URL: Field = Field::new(
    settings::URL,
    "Public address",
    "https://checks.example.org",
    "Where people reach this web UI. Links in notifications, invitations and heartbeat commands start with it.",
);
/// The values that the form was opened with. Only the changed ones are saved, so that an old tab does not
/// open reads again.
const WAS_READ: &str = "was_read";
const WAS_URL: &str = "was_url";

pub(super) fn is_submitted(query: &Parameters) -> bool {
    query.get("form") == Some("settings")
}

pub(super) fn card(viewer: &Viewer, is_saved: bool) -> Html {
    let handle = &*viewer.app.handle;
    let mut form = Form::default();
    let read = if handle.are_reads_closed() { "on" } else { "" };
    let url = handle.url().unwrap_or_default();
    for (name, value) in [
        (READ.name, read),
        (WAS_READ, read),
        (URL.name, &url),
        (WAS_URL, &url),
    ] {
        form.set(name, value);
    }
    html! {
        section.card #access-settings {
            h2 { (TITLE) }
            @if is_saved { p.why.up role="status" { "Saved." } }
            (fields(viewer, &form))
        }
    }
}

fn fields(viewer: &Viewer, form: &Form) -> Html {
    let handle = &*viewer.app.handle;
    let [has_read, has_url] = [READ, URL].map(|it| !is_in_file(handle, it.name));
    let is_closed = handle.are_reads_closed();
    let content = html! {
        (form.alert())
        div.settings {
            @if !is_closed { p #open-reads { "Anyone who can reach this node can view its targets." } }
            @if has_read {
                (form.checkbox(READ))
                input type="hidden" name=(WAS_READ) value=(form.get(WAS_READ));
            } @else { (from_file(viewer, READ, if is_closed { "yes" } else { "no" })) }
            @if has_url {
                (form.input(URL))
                input type="hidden" name=(WAS_URL) value=(form.get(WAS_URL));
            } @else { (from_file(viewer, URL, &handle.url().unwrap_or_default())) }
            @if has_read || has_url { p.buttons { button #save-settings { "Save" } } }
        }
    };
    viewer.form(ACTION, &content)
}

fn from_file(viewer: &Viewer, field: Field, value: &str) -> Html {
    html! {
        div {
            p { b { (field.label) ":" } " " (value) }
            p.quiet { "This node's config file sets " code { "api." (field.name) } ", which overrides this page. Change it there and reload." (viewer.steps(Remedy::ChangeFile)) }
        }
    }
}

/// `POST /access?form=settings`.
pub(super) async fn save(viewer: &Viewer, headers: &HeaderMap, form: Form) -> Response {
    let handle = &*viewer.app.handle;
    let prefix = handle.prefix();
    let write = async |form: &mut Form| write(&viewer.edit().await, form).await;
    let page = |form: &Form| viewer.page(form.status(), TITLE, &fields(viewer, form));
    let response = viewer.submit(form, write, page).await;
    // The browser would not send the session's cookie to another prefix.
    let session = (viewer.caller.session.as_ref()).filter(|_| handle.prefix() != prefix);
    let cookie = session.and_then(|it| it.for_all_paths(handle, headers));
    (
        AppendHeaders(cookie.map(|it| (header::SET_COOKIE, it))),
        response,
    )
        .into_response()
}

async fn write(editor: &Editor, form: &mut Form) -> Result<Option<String>, Problem> {
    let handle = editor.handle();
    let before = stored(handle);
    let mut after = stored(handle);

    let is_closed = !form.get(READ.name).is_empty();
    if is_closed == form.get(WAS_READ).is_empty() {
        after.insert(
            READ.name.to_owned(),
            if is_closed { "tokens" } else { "open" }.into(),
        );
    }

    let current = handle.url().unwrap_or_default();
    // A script may leave the field out.
    let is_outdated = form.has(WAS_URL) && form.get(WAS_URL) != &*current;
    match form.get(URL.name) {
        url if url == form.get(WAS_URL) => {}
        url if is_outdated && url != &*current && !is_in_file(handle, URL.name) => {
            form.set(WAS_URL, &*current);
            let change = match &*current {
                "" => "removed".to_owned(),
                other => format!("changed to {other}"),
            };
            return Err(Problem::conflict(format!(
                "the public address was {change} after you opened this page, so nothing was saved; save again to use yours"
            )));
        }
        "" => drop(after.remove(URL.name)),
        url => match address(handle, url) {
            Ok(url) => drop(after.insert(URL.name.to_owned(), url.into())),
            Err(why) => {
                form.fail(URL.name, why);
                return Ok(None);
            }
        },
    }

    if after != before {
        editor.put_item(SETTINGS, NAME, after.into()).await?;
    }
    Ok(Some("/access?saved=1".to_owned()))
}

/// Whether a request that looks cross-site is this form, from a page of the session, with the browser's own
/// address. Behind a proxy that replaces the `Host` header, all forms look so until that address is set.
pub(crate) async fn corrects_address(viewer: &Viewer, request: Request) -> (Request, bool) {
    let query = Parameters::read(request.uri().query().unwrap_or_default());
    let is_settings = viewer.path == "/access" && is_submitted(&query);
    let Some(session) = viewer.caller.session.as_ref().filter(|_| is_settings) else {
        return (request, false);
    };
    let (parts, body) = request.into_parts();
    let text = Form::read_body(body).await.unwrap_or_default();
    let form = Form::parse(&text);
    let is_correction = session.is_form_token(form.get(Form::TOKEN))
        && !is_cross_site(Some(form.get(URL.name)), &parts.headers);
    (Request::from_parts(parts, Body::from(text)), is_correction)
}
