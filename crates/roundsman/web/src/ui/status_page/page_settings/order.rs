//! The order of a page's groups and services, as a list that resembles the page.
//!
//! Each entry has a field with its position. The script replaces these fields with buttons.

use std::cmp::Reverse;

use agent::handle::NodeHandle;
use config::status_page::StatusPage;
use health::View;
use maud::{Html, html};
use service::status_pages::services::{self, grouped};

use crate::ui::Form;
use crate::ui::common::form::Field;
use crate::ui::common::picker::LISTED_MAX;

/// The prefixes of the fields with the position of each group and of each service.
pub(super) const POSITION: &str = "position:";
const PLACE: &str = "place:";
pub(super) const FIELD: Field = Field::new(
    "order",
    "Order on the page",
    "",
    "Targets that you have just ticked appear here after saving.",
);

/// The groups in their present order, each with its services. The last may have an empty name.
pub(super) struct Order {
    groups: Vec<(String, Vec<String>)>,
    /// The number of groups at the start that the settings list. Labels have added the others.
    listed: usize,
}

impl Order {
    pub(super) fn of(handle: &NodeHandle, view: &View, page: &StatusPage) -> Self {
        let services = services::services(handle, view, page, handle.clock().wall());
        let names = services::names(handle, page, &services);
        let listed = page.groups.iter().filter(|(name, _)| !name.is_empty());
        let mut groups = Vec::from_iter(listed.map(|(name, _)| (name.to_string(), Vec::new())));
        let listed = groups.len();
        for (group, members) in grouped(&services, page, &names) {
            let name = group.unwrap_or_default();
            let members = Vec::from_iter(members.into_iter().map(|(name, _)| name.to_owned()));
            match groups.iter_mut().find(|(known, _)| known == name) {
                Some((_, services)) => *services = members,
                None => groups.push((name.to_owned(), members)),
            }
        }
        Self { groups, listed }
    }

    fn has_services(&self) -> bool {
        self.groups
            .iter()
            .map(|(_, services)| services.len())
            .sum::<usize>()
            <= LISTED_MAX
    }

    pub(super) fn show(&self, form: &Form) -> Html {
        let position = |prefix: &str, name: &str, old: usize| {
            let field = format!("{prefix}{name}");
            let value = form.get(&field).parse().unwrap_or(old as i64 + 1);
            html! { input type="number" name=(field) value=(value) required aria-label={ "Position of " (name) }; }
        };

        let has_services = self.has_services();
        let has_choice = self.listed > 1
            || has_services && self.groups.iter().any(|(_, services)| services.len() > 1);
        html! {
            @if has_choice {
                fieldset.field.order {
                    legend { (FIELD.label) }
                    ol {
                        @for (at, (group, services)) in self.groups.iter().enumerate() {
                            li {
                                @if self.groups.len() > 1 || !group.is_empty() {
                                    div {
                                        b { @if group.is_empty() { "Other services" } @else { (group) } }
                                        @if at < self.listed && self.listed > 1 { (position(POSITION, group, at)) }
                                    }
                                }
                                @if has_services {
                                    ol { @for (at, service) in services.iter().enumerate() {
                                        li { div { span { (service) } @if services.len() > 1 { (position(PLACE, service, at)) } } }
                                    } }
                                }
                            }
                        }
                    }
                    (form.notes(FIELD))
                }
            }
        }
    }

    /// The groups that labels have added before `group`. Services without a group always come last.
    pub(super) fn groups_before(&self, group: &str) -> impl Iterator<Item = &str> {
        let added = self.groups[self.listed..]
            .iter()
            .map(|(name, _)| name.as_str());
        let count = added
            .clone()
            .position(|name| name == group && !name.is_empty());
        added.take(count.unwrap_or(0))
    }

    /// The groups whose services the form has reordered, each with the new order.
    pub(super) fn changes(&self, form: &Form) -> Vec<(&str, Vec<&str>)> {
        let mut changes = Vec::new();
        for (group, services) in &self.groups {
            let mut sorted = Vec::from_iter((1_i64..).zip(services));
            // A service that takes the position of another passes it.
            sorted.sort_by_key(|(old, name)| {
                (
                    form.get(&format!("{PLACE}{name}")).parse().unwrap_or(*old),
                    Reverse(*old),
                )
            });
            if !sorted.is_sorted_by_key(|(old, _)| *old) {
                changes.push((
                    group.as_str(),
                    sorted.into_iter().map(|(_, name)| name.as_str()).collect(),
                ));
            }
        }
        changes
    }
}
