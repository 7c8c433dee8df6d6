//! The two lists of the Access page, people and API tokens, each with the form that adds one.

use config::Role;
use maud::{Html, html};
use net::text::{encode_segment, parse_rfc3339};
use service::access::named;
use service::access::people::{self, Person};

use super::{is_own, permissions};
use crate::ui::common::form::Field;
use crate::ui::common::parts;
use crate::ui::{Form, Viewer};

/// Whom a token is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Holder {
    Person,
    Program,
}

/// The name of the field with which the form for a program declines an invitation link.
pub(super) const WITHOUT_LINK: &str = "without_link";

impl Holder {
    /// The holder whose form was submitted.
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
        let roles = [Role::Read, Role::Operate, Role::Admin];
        let labels = roles.map(|role| {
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
                    Self::Program => {
                        input type="hidden" name=(WITHOUT_LINK) value="1";
                        button #create-token { "Create token" }
                    }
                }
            }
        };
        viewer.form("/access", &fields)
    }
}

/// The person who holds `token`, or `None` if it is an API token.
pub(super) fn person_of(viewer: &Viewer, token: &api::Token) -> Option<Person> {
    let person = people::of_token(&viewer.app.handle.items(), &token.name);
    person.filter(|_| token.source == "api")
}

pub(super) fn cards(viewer: &Viewer) -> Html {
    let handle = &*viewer.app.handle;
    let mut people = Vec::new();
    let mut programs = Vec::new();
    for token in named::list(handle) {
        match person_of(viewer, &token) {
            Some(person) => people.push(row(viewer, &token, Some(&person))),
            None => programs.push(row(viewer, &token, None)),
        }
    }

    html! {
        section.card #people {
            h2 { "People" }
            ul.rows data-live="people" { @for row in people { (row) } }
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
            ul.rows data-live="tokens" { @for row in programs { (row) } }
            (Holder::Program.form(viewer, &Form::default()))
        }
    }
}

fn row(viewer: &Viewer, token: &api::Token, person: Option<&Person>) -> Html {
    let name = person.map_or(&token.name, |person| &person.name);
    let invite = html! {
        input type="hidden" name="name" value=(token.name);
        button aria-label={ "New invitation for " (name) } { "New invitation" }
    };

    html! {
        li data-key={ (token.source) "/" (token.name) } {
            div {
                b { (name) } " " span.badge { (token.role) }
                @if is_own(viewer, token) { " " span.badge.you { "you" } }
                @if person.is_some_and(|person| !person.has_password) { " " span.badge { "no password" } }
                p.quiet { (origin(token)) }
            }
            div.buttons {
                @if !token.shadowed { (viewer.form("/access/invite", &invite)) }
                @if token.source == "api" {
                    a.button href={ "/access/revoke?name=" (encode_segment(&token.name)) } aria-label={ "Revoke " (name) } { "Revoke" }
                }
            }
        }
    }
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
