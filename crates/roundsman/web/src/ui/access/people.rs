//! What an administrator does about a person: invitations, the role, and turning a token into a person.

use api::SignInLink;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::Response;
use maud::{Html, html};
use net::text::parse_rfc3339;
use service::access::{invitations, links, people};

use super::{shown_once, stored_token};
use crate::caller;
use crate::caller::session::Session;
use crate::extract::Query;
use crate::ui::common::parts;
use crate::ui::{Form, Viewer};

/// `POST /access/invite`.
pub(crate) async fn invite(viewer: Viewer, headers: HeaderMap, form: Form) -> Response {
    invitation(&viewer, &headers, form.get("name")).await
}

/// `POST /access/cancel`.
pub(crate) async fn cancel(viewer: Viewer, form: Form) -> Response {
    let result = invitations::cancel(&viewer.app.handle, form.get("name"), viewer.author()).await;
    viewer.finish(result, "/access")
}

/// `POST /access/role`.
pub(crate) async fn change_role(viewer: Viewer, form: Form) -> Response {
    let editor = viewer.edit().await;
    let result = editor
        .put_person(form.get("name"), Some(form.get("role")))
        .await;
    viewer.finish(result, "/access")
}

/// `GET /access/person`.
pub(crate) async fn confirm(viewer: Viewer, query: Query) -> Response {
    let name = query.get("name").unwrap_or_default();
    if let Err(error) = stored_token(&viewer, name) {
        return viewer.error(error);
    }
    let fields = html! {
        input type="hidden" name="name" value=(name);
        p.buttons { button.primary #turn { "Turn into a person" } a.button href="/access" { "Cancel" } }
    };
    let content = html! {
        p { "A person can get an invitation and choose a password, as a wall display may need. This cannot be undone." }
        p { "The token keeps working. Anyone who has it can set that password." }
        (viewer.form("/access/person", &fields))
    };
    let title = format!("Turn {name} into a person?");
    viewer.page(StatusCode::OK, &title, &content)
}

/// `POST /access/person`.
pub(crate) async fn turn(viewer: Viewer, headers: HeaderMap, form: Form) -> Response {
    let name = form.get("name");
    let result = viewer.edit().await.put_person(name, None).await;
    match result {
        Ok(()) => invitation(&viewer, &headers, name).await,
        Err(error) => viewer.error(error),
    }
}

/// The page with a new invitation for the holder of the token `name`.
pub(super) async fn invitation(viewer: &Viewer, headers: &HeaderMap, name: &str) -> Response {
    let handle = &*viewer.app.handle;
    let origin = caller::origin_of(handle, headers);
    let own = viewer.caller.token.as_ref();
    let own = own.expect("the role admin requires a token");
    let session = viewer.caller.session.as_ref().map(Session::identity);
    let link = links::invite(&viewer.app.handle, name, origin.as_deref(), (own, session)).await;
    let SignInLink { url, expires_at } = match link {
        Ok(link) => link,
        Err(error) => return viewer.error(error),
    };

    let content = html! {
        section.secret #link {
            h2 { "Link for a person" }
            (parts::copyable("Copy link", &url))
            p.quiet {
                "It signs one browser in, whose user can choose a new password. Earlier invitations no longer work."
                @if let Some(at) = parse_rfc3339(&expires_at) { " Use it before " (parts::moment(at)) "." }
                (address_hint(&url, headers))
            }
        }
    };
    let person = people::of_token(&handle.items(), name);
    let invited = person.map_or_else(|| name.to_owned(), |it| it.name);
    shown_once(viewer, &format!("Invitation for {invited}"), &content)
}

/// Why `url` may not open for others, if there is a reason.
fn address_hint(url: &str, headers: &HeaderMap) -> Html {
    let is_loopback = ["//localhost:", "//127.", "//[::1]"]
        .iter()
        .any(|it| url.contains(it));
    // The public address may be an internal name, as it is by default in the Helm chart.
    let origin_of = |url: &str| Some(url::Url::parse(url).ok()?.origin().ascii_serialization());
    let browser = headers.get(header::ORIGIN).and_then(|it| it.to_str().ok());
    let browser = browser.and_then(origin_of);
    let other_origin = browser.filter(|it| origin_of(url).as_ref() != Some(it));

    let address = html! { a href="/access#access-settings" { "public address" } };
    html! {
        @if let Some(origin) = &other_origin {
            " The link starts with the public address, but you use " code { (origin) } ". If it does not open for others, "
            "change its start, and correct the " (address) "."
        } @else if is_loopback {
            " This address works only on the node's machine. For others, set the " (address) ", and use a proxy or start the node with " code { "--listen" } "."
        }
    }
}
