//! `/access`: lists the tokens, invites people and revokes their tokens, and has the settings for access.
//!
//! Names are passed in forms and queries, because browsers would drop the name `..` from a path.

pub(super) mod settings;

use api::SignInLink;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::Response;
use config::{Oidc, Role};
use config_reader::Secret;
use maud::{Markup, html};
use net::text::{encode_segment, parse_rfc3339};
use service::access::{links, named};

use super::common::form::Field;
use super::common::parts;
use super::{Form, Viewer};
use crate::caller;
use crate::extract::Query;
use crate::oidc::redirect_uri;
use crate::problem::Problem;
use crate::state::submissions::Effect;

const NAME: Field = Field::new("name", "Name", "ann@example.org", "");
const ROLE: Field = Field::new("role", "Role", "", "");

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
                p.quiet { "Each person or program has a token with a role." }
            }
            section.card {
                h2 { "Invite a person or program" }
                (invite_form(&viewer, &Form::default()))
            }
            (settings::card(&viewer, query.get("saved").is_some()))
            @if let Some(oidc) = &settings.oidc { (single_sign_on(&viewer, oidc)) }
            section.card {
                h2 { "Tokens" }
                @if settings.allows_generated_token() {
                    p.quiet #first-token {
                        "An API token in a config file of any node disables the generated one, so such a file needs a token "
                        "with the role admin."
                    }
                }
                ul.rows data-live="tokens" {
                    @for token in named::list(handle) { (row(&viewer, &token)) }
                }
            }
        }
    };
    viewer.live_page("Access", &content, query.get("fragment").is_some())
}

fn single_sign_on(viewer: &Viewer, oidc: &Oidc) -> Markup {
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

fn invite_form(viewer: &Viewer, form: &Form) -> Markup {
    let roles = [Role::Read, Role::Operate, Role::Admin];
    let labels = roles.map(|it| (it.name(), format!("{}: {}", it.name(), permissions(it))));
    let options = labels.each_ref().map(|(name, text)| (*name, text.as_str()));
    let fields = html! {
        (form.alert())
        div.invite {
            (form.input(NAME))
            (form.select(ROLE, &options))
            button.primary #invite { "Invite" }
        }
    };
    viewer.form("/access", &fields)
}

fn row(viewer: &Viewer, token: &api::Token) -> Markup {
    let name = &token.name;
    let is_stored = token.source == "api";
    let invite = html! {
        input type="hidden" name="name" value=(name);
        button aria-label={ "New invitation for " (name) } { "New invitation" }
    };
    html! {
        li data-key={ (token.source) "/" (name) } {
            div {
                b { (name) } " " span.badge { (token.role) }
                @if !token.shadowed && name == viewer.author() { " " span.badge.you { "you" } }
                p.quiet { (origin(token)) }
            }
            div.buttons {
                @if !token.shadowed { (viewer.form("/access/invite", &invite)) }
                @if is_stored {
                    a.button href={ "/access/revoke?name=" (encode_segment(name)) } aria-label={ "Revoke " (name) } { "Revoke" }
                }
            }
        }
    }
}

fn origin(token: &api::Token) -> Markup {
    let at = token.created_at.as_deref().and_then(parse_rfc3339);
    html! {
        @match token.source.as_str() {
            "file" => "Defined in the config file, and can be changed only there",
            "generated" => "Generated in this node's data directory, where the CLI finds it",
            _ => {
                @if token.name == named::OWNER { "Created for sign-in links" }
                @else { "Created by " (token.created_by.as_deref().unwrap_or_default()) }
                @if let Some(at) = at { ", " (parts::moment(at)) }
                @if token.shadowed { ". On this node, the config file overrides it." }
            }
        }
    }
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
    let name = form.get(NAME.name);
    let role = form.get(ROLE.name);
    let role = if role.is_empty() {
        Role::Read.name()
    } else {
        role
    };
    let created = viewer.edit().await.create_token(name, role).await;
    match created {
        Ok(value) => invitation(&viewer, &headers, name, Some(&value)).await,
        Err(error) => {
            let problem = Problem::from(error);
            let is_about_name = problem.status().is_client_error();
            form.reject(if is_about_name { NAME.name } else { "" }, &problem);
            let content = invite_form(&viewer, &form);
            viewer.page(form.status(), "Invite a person or program", &content)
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

    let address = html! { a href="/access#access-settings" { "public address" } };
    let content = html! {
        p { "Copy what you need now, because this page is shown only once." }
        section.secret #link {
            h2 { "Link for a person" }
            (parts::copyable("Copy link", &url))
            p.quiet {
                "It signs one browser in, and gives its user a key for signing in again."
                @if let Some(at) = parse_rfc3339(&expires_at) { " Use it before " (parts::moment(at)) "." }
                @if let Some(origin) = &other_origin {
                    " The link starts with the public address, but you use " code { (origin) } ". If it does not open for others, "
                    "change its start, and correct the " (address) "."
                } @else if is_loopback { " This address works only on the node's machine. For others, set the " (address) ", and use a proxy or start the node with " code { "--listen" } "." }
            }
        }
        @if let Some(value) = value {
            section.secret #value {
                h2 { "Token for a program" }
                (parts::copyable("Copy token", value.expose()))
                p.quiet { "It works for the API, the CLI and the sign-in page until you revoke it." }
            }
        }
        p.buttons { a.button.primary href="/access" { "Done" } }
    };
    Effect::Done.of(viewer.page(StatusCode::OK, &format!("Invitation for {name}"), &content))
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
        p { "The token and its sessions, sign-in keys and links stop working on all nodes. This cannot be undone." }
        @if !token.shadowed && name == viewer.author() {
            p.why.unknown { "You are signed in with this token, so you will be signed out." }
        }
        (viewer.form("/access/revoke", &fields))
    };
    viewer.page(StatusCode::OK, &format!("Revoke {name}?"), &content)
}

/// `POST /access/revoke`.
pub(super) async fn revoke(viewer: Viewer, form: Form) -> Response {
    let result = named::revoke(&viewer.app.handle, form.get("name"), viewer.author()).await;
    viewer.finish(result, "/access")
}
