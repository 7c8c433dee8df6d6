//! The two lists of the Access page, people and API tokens, each with the form that adds one.

use config::Role;
use maud::{Html, html};
use net::text::{encode_segment, parse_rfc3339};
use service::access::named;
use service::access::people;

use super::{is_own, permissions};
use crate::ui::common::form::Field;
use crate::ui::common::parts;
use crate::ui::{Form, Viewer};

const ROLES: [Role; 3] = [Role::Read, Role::Operate, Role::Admin];

/// Whom a token is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Holder {
    Person,
    Program,
}

impl Holder {
    pub(super) fn of(form: &Form) -> Self {
        if form.has(Self::Person.name_field().name) {
            Self::Person
        } else {
            Self::Program
        }
    }

    pub(super) const fn name_field(self) -> Field {
        match self {
            Self::Person => Field::new("person", "Name", "Anna Müller", ""),
            Self::Program => Field::new("name", "Token name", "prometheus", ""),
        }
    }

    pub(super) const fn role_field(self) -> Field {
        match self {
            Self::Person => Field::new("person_role", "Role", "", ""),
            Self::Program => Field::new("role", "Token role", "", ""),
        }
    }

    /// The title of a page that has only the form.
    pub(super) const fn title(self) -> &'static str {
        match self {
            Self::Person => "Invite a person",
            Self::Program => "Create an API token",
        }
    }

    pub(super) fn form(self, viewer: &Viewer, form: &Form) -> Html {
        let labels = ROLES.map(|role| {
            (
                role.name(),
                format!("{}: {}", role.name(), permissions(role)),
            )
        });
        let options = labels.each_ref().map(|(name, text)| (*name, text.as_str()));

        let fields = html! {
            (form.alert())
            div.invite {
                (form.input(self.name_field()))
                (form.select(self.role_field(), &options))
                @match self {
                    Self::Person => { button.primary #invite { "Invite" } }
                    Self::Program => { button #create-token { "Create token" } }
                }
            }
        };
        viewer.form("/access", &fields)
    }
}

pub(super) fn cards(viewer: &Viewer) -> Html {
    let handle = &*viewer.app.handle;
    let tokens = named::list(handle).into_iter();
    let (people, programs): (Vec<_>, Vec<_>) = tokens.partition(|it| it.person.is_some());

    html! {
        section.card #people {
            h2 { "People" }
            ul.rows data-live="people" { @for token in &people { (row(viewer, token)) } }
            (Holder::Person.form(viewer, &Form::default()))
        }
        section.card #api-tokens {
            h2 { "API tokens" }
            @if handle.settings().allows_generated_token() {
                p.quiet #first-token {
                    "An API token in a config file of any node disables the generated one, so such a file needs a token "
                    "with the role admin."
                }
            }
            ul.rows data-live="tokens" { @for token in &programs { (row(viewer, token)) } }
            (Holder::Program.form(viewer, &Form::default()))
        }
    }
}

fn row(viewer: &Viewer, token: &api::Token) -> Html {
    let name = token.person.as_ref().unwrap_or(&token.name);
    let person = people::of_token(&viewer.app.handle.items(), &token.name);
    let lacks_password = token.person.is_some() && person.is_some_and(|it| !it.has_password);
    let invited_until = token.invitation_expires_at.as_deref();
    let query = format!("?name={}", encode_segment(&token.name));
    let is_stored = token.source == "api";

    html! {
        li data-key={ (token.source) "/" (token.name) } {
            div {
                b { (name) } " " span.badge { (token.role) }
                @if is_own(viewer, token) { " " span.badge.you { "you" } }
                @if lacks_password { " " span.badge { "no password" } }
                p.quiet { (origin(token)) }
                @if let Some(at) = invited_until.and_then(parse_rfc3339) {
                    p.quiet { "Invitation pending until " (parts::moment(at)) }
                }
            }
            div.buttons {
                @if is_stored && !token.shadowed && !is_own(viewer, token) {
                    @if token.person.is_some() { (person_buttons(viewer, token, name)) }
                    @else { a.button href={ "/access/person" (query) } aria-label={ "Turn into a person: " (name) } { "Turn into a person" } }
                }
                @if invited_until.is_some() {
                    (button(viewer, token, "/access/cancel", "Cancel invitation"))
                }
                @if is_stored {
                    a.button href={ "/access/revoke" (query) } aria-label={ "Revoke " (name) } { "Revoke" }
                }
            }
        }
    }
}

/// What an administrator can do about another person.
fn person_buttons(viewer: &Viewer, token: &api::Token, name: &str) -> Html {
    let role = html! {
        input type="hidden" name="name" value=(token.name);
        div.role.field {
            select name="role" aria-label={ "Role of " (name) } {
                @for role in ROLES.map(Role::name) {
                    option value=(role) selected[role == token.role] { (role) }
                }
            }
            button aria-label={ "Change role of " (name) } { "Change role" }
        }
    };
    html! {
        @if token.name != named::OWNER { (viewer.form("/access/role", &role)) }
        (button(viewer, token, "/access/invite", "New invitation"))
    }
}

/// A form that posts the name of `token` to `action`.
fn button(viewer: &Viewer, token: &api::Token, action: &str, label: &str) -> Html {
    let name = token.person.as_ref().unwrap_or(&token.name);
    let fields = html! {
        input type="hidden" name="name" value=(token.name);
        button aria-label={ (label) " for " (name) } { (label) }
    };
    viewer.form(action, &fields)
}

fn origin(token: &api::Token) -> Html {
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
