//! The checkboxes for the sinks that a status page notifies.

use std::collections::BTreeSet;

use agent::handle::NodeHandle;
use config::items::sink::kind_of;
use config::status_page::{DEFAULT, StatusPage};
use maud::{Html, html};
use serde_json::Value;
use service::edits::pages::check_sinks;
use service::items::SINKS;

use super::Subject;
use crate::ui::common::form::Field;
use crate::ui::common::picker;
use crate::ui::{Form, notifications};

pub(super) const FIELD: Field = Field::new(
    "notify",
    "Send notices and announced maintenance to",
    "",
    "A mailing list or a chat channel for customers. A new one receives no alerts.",
);
const PREFIX: &str = "notify:";

pub(super) fn fill(form: &mut Form, page: &StatusPage) {
    for name in &page.notify {
        form.set(&format!("{PREFIX}{name}"), "on");
    }
}

pub(super) fn read(form: &Form) -> Vec<Value> {
    form.checked(PREFIX).map(picker::value).collect()
}

/// A ticked sink that has been deleted stays in the list, so that it can be unticked.
pub(super) fn show(handle: &NodeHandle, subject: &Subject, form: &Form) -> Html {
    let mut sinks = SINKS.list(handle);
    sinks.retain(|it| notify::carries_bulletins(kind_of(&it.settings.clone().into())));
    let mut names = BTreeSet::from_iter(sinks.iter().map(|it| it.name.as_str()));
    names.extend(form.checked(PREFIX));

    let page = match subject {
        Subject::Default => Some(DEFAULT),
        Subject::Named(name) => Some(name.as_str()),
        Subject::New(_) => None,
    };
    html! {
        (form.checkboxes(FIELD, PREFIX, &Vec::from_iter(names)))
        @if let Some(page) = page {
            details.optional #add-channel {
                summary { "Add a channel for customers" }
                p.hint { "Save your other changes first." }
                p.buttons {
                    @for kind in notify::config::kinds().filter(|kind| notify::carries_bulletins(kind)) {
                        a.button href={ "/notifications/new?kind=" (kind) "&page=" (page) } { (notifications::label(kind)) }
                    }
                }
            }
        }
    }
}

pub(super) fn warnings(handle: &NodeHandle, page: &StatusPage) -> Html {
    html! {
        @for (name, result) in page.notify.iter().zip(check_sinks(handle, page)) {
            @match result {
                Ok(None) => {},
                Ok(Some(_)) => p.why.unknown {
                    "The notification " b { (name) } " also receives alerts, which show internal names and errors. If customers read it, "
                    @if SINKS.get(handle, name).is_ok_and(|it| it.source == "file") { "set " code { "alerts: false" } " in the config file." }
                    @else { "select " b { "Send no alerts" } " in its form." }
                },
                Err(_) => p.why.down { "Customers are not notified through " b { (name) } ", which does not exist or cannot receive notices." },
            }
        }
    }
}
