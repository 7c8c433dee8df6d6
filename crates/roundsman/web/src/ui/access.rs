//! `/access`: invites people, creates API tokens, revokes both, and has the settings for access.
//!
//! Names are passed in forms and queries, because browsers would drop the name `..` from a path.

mod holders;
pub(super) mod people;
pub(super) mod settings;

use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use config::{Oidc, Role};
use config_reader::Secret;
use maud::{Html, html};
use service::access::named;

use super::common::parts;
use super::{Form, Viewer};
use crate::extract::Query;
use crate::oidc::redirect_uri;
use crate::problem::Problem;
use crate::state::submissions::Effect;
use holders::Holder;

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

/// The token `name` from the API.
fn stored_token(viewer: &Viewer, name: &str) -> Result<api::Token, service::Error> {
    let mut tokens = named::list(&viewer.app.handle).into_iter();
    let found = tokens.find(|it| it.name == name && it.source == "api");
    found.ok_or_else(|| named::not_found(name))
}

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
        return Ok(people::invitation(viewer, headers, &token_name).await);
    }

    let value = viewer.edit().await.create_token(name, role).await?;
    let title = format!("API token {name}");
    Ok(shown_once(viewer, &title, &token_section(&value)))
}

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

/// `GET /access/revoke`.
pub(super) async fn confirm(viewer: Viewer, query: Query) -> Response {
    let name = query.get("name").unwrap_or_default();
    let token = match stored_token(&viewer, name) {
        Ok(token) => token,
        Err(error) => return viewer.error(error),
    };
    let fields = html! {
        input type="hidden" name="name" value=(name);
        p.buttons { button.danger #revoke { "Revoke" } a.button href="/access" { "Cancel" } }
    };
    let content = html! {
        p { "The token and its password, sessions, sign-in keys and links stop working on all nodes. This cannot be undone." }
        @if is_own(&viewer, &token) {
            p.why.unknown { "You are signed in with this token, so you will be signed out." }
        }
        (viewer.form("/access/revoke", &fields))
    };
    let shown = token.person.as_deref().unwrap_or(name);
    viewer.page(StatusCode::OK, &format!("Revoke {shown}?"), &content)
}

/// `POST /access/revoke`.
pub(super) async fn revoke(viewer: Viewer, form: Form) -> Response {
    let result = named::revoke(&viewer.app.handle, form.get("name"), viewer.author()).await;
    viewer.finish(result, "/access")
}
