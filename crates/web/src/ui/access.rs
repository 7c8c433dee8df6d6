//! `/access`: invites people, creates API tokens, revokes both, and has the settings for access.
//!
//! Names are passed in forms and queries, because browsers would drop the name `..` from a path.

mod holders;
pub(super) mod settings;

use api::SignInLink;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::Response;
use config::{Oidc, Role};
use config_reader::Secret;
use maud::{Html, html};
use net::text::parse_rfc3339;
use service::access::tokens::Tokens;
use service::access::{links, named, passwords, people};

use super::common::parts;
use super::{Form, Viewer};
use crate::caller;
use crate::extract::Query;
use crate::oidc::redirect_uri;
use crate::problem::Problem;
use crate::state::submissions::Effect;
use holders::{Holder, WITHOUT_LINK};

/// What a role allows, in words.
pub(super) const fn permissions(role: Role) -> &'static str {
    match role {
        Role::Read => "view only",
        Role::Operate => "view, silence, pause and post notices",
        Role::Admin => "view and change everything",
    }
}

/// `GET /access`.
pub(super) async fn show(viewer: Viewer, query: Query) -> Response {
    let handle = &viewer.app.handle;
    let settings = handle.settings();
    let content = html! {
        div.access {
            header.page {
                h1 { "Access" }
                p.quiet { "People sign in with a password, and programs send a token." }
            }
            (holders::cards(&viewer))
            (settings::card(&viewer, query.get("saved").is_some()))
            @if let Some(oidc) = &settings.oidc { (single_sign_on(&viewer, oidc)) }
        }
    };
    viewer.live_page("Access", &content, query.get("fragment").is_some())
}

fn single_sign_on(viewer: &Viewer, oidc: &Oidc) -> Html {
    html! {
        section.card #single-sign-on {
            h2 { "Single sign-on" }
            p { "Users of " code { (oidc.issuer) } " sign in without a token. The provider must allow this redirect URI:" }
            (parts::copyable("Copy URI", &redirect_uri(&viewer.app.handle)))
            p.quiet { "The config file assigns roles to these values of the claim " code { (oidc.groups_claim) } ":" }
            ul.rows {
                @for (group, role) in &oidc.roles {
                    li { div { b { (group) } " " span.badge { (role.name()) } } }
                }
            }
        }
    }
}

/// Whether the viewer is signed in with `token`.
fn is_own(viewer: &Viewer, token: &api::Token) -> bool {
    let own = viewer.caller.token.as_ref();
    !token.shadowed && own.is_some_and(|own| *own.name == token.name)
}

/// `POST /access`.
pub(super) async fn submit(
    viewer: Viewer,
    headers: HeaderMap,
    query: Query,
    form: Form,
) -> Response {
    if settings::is_submitted(&query) {
        settings::save(&viewer, &headers, form).await
    } else {
        create(viewer, headers, form).await
    }
}

/// The response shows secrets, so it cannot redirect.
async fn create(viewer: Viewer, headers: HeaderMap, mut form: Form) -> Response {
    let holder = Holder::of(&form);
    let problem = match try_create(&viewer, &headers, holder, &form).await {
        Ok(page) => return page,
        Err(error) => Problem::from(error),
    };

    let is_about_name = problem.status().is_client_error();
    let field = if is_about_name {
        holder.name_field().name
    } else {
        ""
    };
    form.reject(field, &problem);
    viewer.page(form.status(), holder.title(), &holder.form(&viewer, &form))
}

async fn try_create(
    viewer: &Viewer,
    headers: &HeaderMap,
    holder: Holder,
    form: &Form,
) -> Result<Response, service::Error> {
    let name = form.get(holder.name_field().name);
    let role = match form.get(holder.role_field().name) {
        "" => Role::Read.name(),
        role => role,
    };

    if holder == Holder::Person {
        let token_name = viewer.edit().await.create_person(name, role).await?;
        return Ok(invitation(viewer, headers, &token_name, None).await);
    }

    let value = viewer.edit().await.create_token(name, role).await?;
    if form.has(WITHOUT_LINK) {
        return Ok(shown_once(
            viewer,
            &format!("API token {name}"),
            &token_section(&value),
        ));
    }
    // The form of release 0.4.0 serves both people and programs.
    Ok(invitation(viewer, headers, name, Some(&value)).await)
}

/// A page with new secrets.
fn shown_once(viewer: &Viewer, title: &str, secrets: &Html) -> Response {
    let content = html! {
        p { "Copy what you need now, because this page is shown only once." }
        (secrets)
        p.buttons { a.button.primary href="/access" { "Done" } }
    };
    Effect::Done.of(viewer.page(StatusCode::OK, title, &content))
}

fn token_section(value: &Secret) -> Html {
    html! {
        section.secret #value {
            h2 { "Token for a program" }
            (parts::copyable("Copy token", value.expose()))
            p.quiet { "It works for the API, the CLI and the sign-in page until you revoke it." }
        }
    }
}

/// `POST /access/invite`.
pub(super) async fn invite(viewer: Viewer, headers: HeaderMap, form: Form) -> Response {
    invitation(&viewer, &headers, form.get("name"), None).await
}

/// The page with a new invitation, and with the token's value if the token is new too.
async fn invitation(
    viewer: &Viewer,
    headers: &HeaderMap,
    name: &str,
    value: Option<&Secret>,
) -> Response {
    let origin = caller::origin_of(&viewer.app.handle, headers);
    let SignInLink { url, expires_at } =
        match links::invite(&viewer.app, name, origin.as_deref()).await {
            Ok(link) => link,
            Err(problem) => return viewer.error(&problem),
        };

    let is_loopback = ["//localhost:", "//127.", "//[::1]"]
        .iter()
        .any(|it| url.contains(it));
    // The public address may be an internal name, as it is by default in the Helm chart.
    let origin_of = |url: &str| Some(url::Url::parse(url).ok()?.origin().ascii_serialization());
    let browser = headers.get(header::ORIGIN).and_then(|it| it.to_str().ok());
    let browser = browser.and_then(origin_of);
    let other_origin = browser.filter(|it| origin_of(&url).as_ref() != Some(it));

    let handle = &*viewer.app.handle;
    let token = Tokens::of(handle)
        .signers()
        .find(|token| *token.name == *name);
    let asks_password = token
        .as_ref()
        .is_some_and(|token| passwords::check_allowed(handle, token).is_ok());
    let invited = token.map_or_else(|| name.to_owned(), |token| people::name_of(handle, &token));

    let address = html! { a href="/access#access-settings" { "public address" } };
    let content = html! {
        section.secret #link {
            h2 { "Link for a person" }
            (parts::copyable("Copy link", &url))
            p.quiet {
                "It signs one browser in."
                @if asks_password { " Its user chooses a password there, which replaces any earlier one." }
                @if let Some(at) = parse_rfc3339(&expires_at) { " Use it before " (parts::moment(at)) "." }
                @if let Some(origin) = &other_origin {
                    " The link starts with the public address, but you use " code { (origin) } ". If it does not open for others, "
                    "change its start, and correct the " (address) "."
                } @else if is_loopback { " This address works only on the node's machine. For others, set the " (address) ", and use a proxy or start the node with " code { "--listen" } "." }
            }
        }
        @if let Some(value) = value { (token_section(value)) }
    };
    shown_once(viewer, &format!("Invitation for {invited}"), &content)
}

/// `GET /access/revoke`.
pub(super) async fn confirm(viewer: Viewer, query: Query) -> Response {
    let name = query.get("name").unwrap_or_default();
    let tokens = named::list(&viewer.app.handle);
    let Some(token) = tokens
        .iter()
        .find(|it| it.name == name && it.source == "api")
    else {
        return viewer.error(named::not_found(name));
    };
    let fields = html! {
        input type="hidden" name="name" value=(name);
        p.buttons { button.danger #revoke { "Revoke" } a.button href="/access" { "Cancel" } }
    };
    let content = html! {
        p { "The token and its password, sessions, sign-in keys and links stop working on all nodes. This cannot be undone." }
        @if is_own(&viewer, token) {
            p.why.unknown { "You are signed in with this token, so you will be signed out." }
        }
        (viewer.form("/access/revoke", &fields))
    };
    let person = holders::person_of(&viewer, token);
    let shown = person.as_ref().map_or(name, |person| &person.name);
    viewer.page(StatusCode::OK, &format!("Revoke {shown}?"), &content)
}

/// `POST /access/revoke`.
pub(super) async fn revoke(viewer: Viewer, form: Form) -> Response {
    let result = named::revoke(&viewer.app.handle, form.get("name"), viewer.author()).await;
    viewer.finish(result, "/access")
}
