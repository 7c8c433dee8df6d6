//! The groups of a status page, which the form shows as a field beside each public target.
//!
//! A save applies these fields to the stored groups. It therefore keeps what they cannot express: services
//! that have no row.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use config::status_page::StatusPage;
use health::View;
use maud::{Html, html};
use serde_json::{Value, json};
use service::published::{former_name, public_name};

use super::order::{self, Order, POSITION};
use crate::ui::Form;
use crate::ui::common::picker::{self, LISTED_MAX};

/// The prefix of the field with each target's group.
const GROUP: &str = "group:";

/// The stored groups of a page.
pub(super) struct Groups<'a> {
    view: &'a View,
    page: &'a StatusPage,
    by_service: BTreeMap<&'a str, &'a str>,
    /// The submitted fields, by target.
    entered: BTreeMap<String, String>,
}

/// The public name of a target, which may be absent for a while.
fn service<'a>(view: &'a View, page: &'a StatusPage, target: &'a str) -> Option<&'a str> {
    match view.resolve(target) {
        Some(row) => public_name(page, row),
        None => page.public_name((target, target), None),
    }
}

/// A group lists a renamed target by its permanent name, and the page shows its title.
fn shown<'a>(view: &'a View, page: &StatusPage, listed: &'a str) -> &'a str {
    let renamed = view
        .get(listed)
        .filter(|row| former_name(page, row).is_some());
    renamed.map_or(listed, health::Row::title)
}

impl<'a> Groups<'a> {
    pub(super) fn of(view: &'a View, page: &'a StatusPage, form: &Form) -> Self {
        let by_service = page.groups.iter().flat_map(|(group, services)| {
            services
                .iter()
                .map(move |it| (shown(view, page, it), &**group))
        });
        let entered = |target: &str| (target.into(), form.get(&format!("{GROUP}{target}")).into());
        Self {
            view,
            page,
            by_service: by_service.collect(),
            entered: form.checked(GROUP).map(entered).collect(),
        }
    }

    fn stored(&self, target: &str) -> &'a str {
        let service = service(self.view, self.page, target);
        service
            .and_then(|it| self.by_service.get(it).copied())
            .unwrap_or_default()
    }

    /// Gives the fields their stored values, so that a conflict can tell who has changed them.
    pub(super) fn fill(&self, form: &mut Form) {
        let ticked = &self.page.targets;
        let groups = &self.page.groups;
        let is_grouped = |target: &&str| !self.stored(target).is_empty();
        let others = self.view.rows(None).take_while(|_| !groups.is_empty());
        let others = others
            .map(health::Row::name)
            .filter(|it| !ticked.contains_key(*it));
        let ticked = ticked.keys().map(|it| &**it).filter(is_grouped);
        for target in ticked.chain(others.filter(is_grouped).take(LISTED_MAX)) {
            form.set(&format!("{GROUP}{target}"), self.stored(target));
        }
        for (at, group) in (1_usize..)
            .zip(self.named())
            .filter(|_| self.named().count() > 1)
        {
            form.set(&format!("{POSITION}{group}"), at.to_string());
        }
    }

    pub(super) fn is_edited(&self, target: &str) -> bool {
        self.entered
            .get(target)
            .is_some_and(|it| it != self.stored(target))
    }

    pub(super) fn field(&self, target: &str) -> Html {
        let value = self
            .entered
            .get(target)
            .map_or_else(|| self.stored(target), String::as_str);
        html! {
            input type="text" name={ (GROUP) (target) } value=(value) list="page-groups" placeholder="Group"
                aria-label={ "Group of " (self.view.title_of(target)) } autocomplete="off";
        }
    }

    /// The fields that all rows share.
    pub(super) fn show(&self, form: &Form, order: &Order) -> Html {
        html! {
            // Without this, a node of release 0.5.0 that receives the form deletes the groups.
            input type="hidden" name="keep_groups" value="true";
            datalist #page-groups { @for group in self.named() { option value=(group) {} } }
            (order.show(form))
        }
    }

    fn named(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        self.page
            .groups
            .iter()
            .map(|(name, _)| &**name)
            .filter(|name| !name.is_empty())
    }

    /// The value of `groups` for the settings `new`.
    pub(super) fn read(&self, new: &StatusPage, order: &Order, form: &mut Form) -> Vec<Value> {
        // Targets can share a service. An edited field then wins over the others.
        let mut rows = Vec::from_iter(&self.entered);
        rows.retain(|it| !it.1.is_empty() || self.is_edited(it.0));
        rows.sort_by_key(|it| self.is_edited(it.0));
        let wanted = rows
            .iter()
            .filter_map(|it| Some((service(self.view, new, it.0)?, it.1.as_str())));
        let mut wanted = BTreeMap::from_iter(wanted);

        // A search drops the row of a target that is no longer ticked.
        let removed = self.page.targets.keys().map(|it| &**it);
        let removed = removed.filter(|it| service(self.view, new, it).is_none());
        let former = rows.iter().map(|it| it.0.as_str()).chain(removed);
        let former = BTreeSet::from_iter(former.filter_map(|it| service(self.view, self.page, it)));

        let mut groups: Vec<(&str, Vec<&str>)> = Vec::new();
        for (group, services) in &self.page.groups {
            let mut kept =
                Vec::from_iter(services.iter().map(|it| shown(self.view, self.page, it)));
            kept.retain(|it| match wanted.get(it) {
                Some(other) => **other == **group && wanted.remove(it).is_some(),
                None => !former.contains(it),
            });
            // A group without services places the targets that have its label.
            if services.is_empty() || !kept.is_empty() || wanted.values().any(|it| **it == **group)
            {
                groups.push((group, kept));
            }
        }
        self.sort(&mut groups, form);

        let ungrouped = BTreeSet::from_iter(
            wanted
                .iter()
                .filter(|(_, group)| group.is_empty())
                .map(|(name, _)| *name),
        );
        for (service, group) in wanted.into_iter().filter(|it| !it.1.is_empty()) {
            match groups.iter_mut().find(|it| it.0 == group) {
                Some((_, services)) => services.push(service),
                None => groups.push((group, vec![service])),
            }
        }

        let shown =
            BTreeSet::from_iter(self.view.rows(None).filter_map(|row| public_name(new, row)));
        for (group, mut sorted) in order.changes(form) {
            // The same save may have hidden a service, or moved it to another group.
            let is_elsewhere = |name: &&str| {
                groups
                    .iter()
                    .any(|(other, services)| *other != group && services.contains(name))
            };
            sorted.retain(|name| {
                shown.contains(name) && !is_elsewhere(name) && !ungrouped.contains(name)
            });
            match groups.iter_mut().find(|(name, _)| *name == group) {
                Some((_, services)) => {
                    services.retain(|name| !sorted.contains(name));
                    services.splice(..0, sorted);
                }
                None if sorted.is_empty() => {}
                None => {
                    // Listed groups come first, so those before this one must be listed to keep their places.
                    for earlier in order.groups_before(group) {
                        if groups.iter().all(|(name, _)| *name != earlier) {
                            groups.push((earlier, Vec::new()));
                        }
                    }
                    groups.push((group, sorted));
                }
            }
        }

        groups.retain(|(name, services)| !name.is_empty() || !services.is_empty());
        let entry = |(name, services): (&str, Vec<&str>)| {
            let mut entry = json!({});
            if !name.is_empty() {
                entry["name"] = picker::value(name);
            }
            if !services.is_empty() {
                entry["services"] = services.into_iter().map(picker::value).collect();
            }
            entry
        };
        groups.into_iter().map(entry).collect()
    }

    fn sort(&self, groups: &mut [(&str, Vec<&str>)], form: &mut Form) {
        let mut places = BTreeMap::new();
        for (old, group) in (1_i64..).zip(self.named()) {
            let text = form.get(&format!("{POSITION}{group}"));
            let position = text.parse::<i64>().ok();
            if position.is_none() && !text.is_empty() {
                form.fail(
                    order::FIELD.name,
                    format!("the position of '{group}' must be a number"),
                );
            }
            // A group that takes the position of another passes it.
            places.insert(group, (position.unwrap_or(old), Reverse(old)));
        }
        groups.sort_by_key(|it| places.get(it.0).copied());
    }
}
