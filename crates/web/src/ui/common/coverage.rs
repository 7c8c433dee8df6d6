//! The fields that state which targets a window or a sink covers, and the description of matchers in lists.

use std::collections::{BTreeMap, BTreeSet};

use agent::handle::NodeHandle;
use health::alerting::{Kind, Matcher, Patterns};
use health::{Overview, View};
use maud::{Markup, html};
use notify::config::{MATCH_NONE, listed_values};
use serde_json::Value;
use service::edits::effects::accepted_values;

use crate::ui::Form;
use crate::ui::common::document::{BARE_LABEL, Document, line, take};
use crate::ui::common::form::Field;
use crate::ui::common::format::list;
use crate::ui::common::parts;
use crate::ui::common::picker::{self, LISTED_MAX, Options, Picker};

pub(crate) const SCOPE: Field = Field::new("scope", "Applies to", "", "");
pub(crate) const WINDOW_SCOPES: [(&str, &str); 4] = [
    ("all", "All targets"),
    ("targets", "Some targets"),
    ("groups", "Groups"),
    ("labels", "Labels"),
];
pub(crate) const SINK_SCOPES: [(&str, &str); 5] = {
    let [all, targets, groups, labels] = WINDOW_SCOPES;
    [
        all,
        (MATCH_NONE, "Only where ticked"),
        targets,
        groups,
        labels,
    ]
};
const TARGETS: Picker = Picker {
    field: Field::new("targets", "Targets", "shop", ""),
    prefix: "target:",
};
const GROUPS: Picker = Picker {
    field: Field::new("groups", "Groups", "web", ""),
    prefix: "group:",
};
const LABELS: Picker = Picker {
    field: Field::new(
        "labels",
        "Labels",
        "team=pay",
        "A target needs one of the chosen values of each label.",
    ),
    prefix: "label:",
};
/// Without a search, the suggested labels are those of this many targets.
const SAMPLED: usize = 2_000;
const NAMES_SHOWN: usize = 5;

/// Chooses these targets, or all targets if there are none.
pub(crate) fn prefill<'a>(form: &mut Form, targets: impl Iterator<Item = &'a str>) {
    form.set(SCOPE.name, "all");
    for target in targets {
        form.set(SCOPE.name, TARGETS.field.name);
        TARGETS.tick(form, target);
    }
}

/// Moves `match` from `rest` to the form, if the checkboxes can hold it.
pub(crate) fn fill(form: &mut Form, rest: &mut Value) {
    take(rest, &["match"], |value| {
        if value == MATCH_NONE {
            form.set(SCOPE.name, MATCH_NONE);
            return Some(String::new());
        }
        let keys = value.as_object()?;
        let mut pairs = Vec::new();
        for (key, values) in keys {
            if key.is_empty() || key.contains(|c: char| c == '=' || c.is_control()) {
                return None;
            }
            for value in values
                .as_array()
                .map_or(std::slice::from_ref(values), Vec::as_slice)
            {
                pairs.push((key, line(value)?));
            }
        }

        for (key, value) in pairs {
            let (picker, option) = match (keys.len(), key.as_str()) {
                (1, "target") => (TARGETS, value),
                (1, "group") => (GROUPS, value),
                _ => (LABELS, format!("{key}={value}")),
            };
            form.set(SCOPE.name, picker.field.name);
            picker.tick(form, &option);
        }
        Some(String::new())
    });
}

/// The style sheet shows only the list of the chosen scope.
pub(crate) fn show(form: &Form, scopes: &[(&str, &str)], overview: &Overview) -> Markup {
    let view = &overview.view;
    let targets = Options::of_targets(view, &TARGETS.search(form), |_| true);
    let groups = overview.groups.iter();
    let search = GROUPS.search(form);
    let groups = groups.filter_map(|it| it.name.as_deref());
    let others = (groups.clone()).filter(|it| search.finds(&[it]) && !search.is(it));
    let groups = Options::of(groups.filter(|it| search.is(it)).chain(others));
    let labels = labels(view, form);
    html! {
        (form.segments(SCOPE, scopes))
        @for (picker, options) in [(TARGETS, targets), (GROUPS, groups), (LABELS, labels)] {
            div data-scope=(picker.field.name) { (picker.show(form, &options, |_| html! {})) }
        }
    }
}

fn labels(view: &View, form: &Form) -> Options {
    let search = LABELS.search(form);
    let mut found = BTreeSet::new();
    let limit = if search.is_empty() {
        SAMPLED
    } else {
        usize::MAX
    };
    let mut text = String::new();
    let mut exact = None;
    for (key, value) in view.all_rows().take(limit).flat_map(health::Row::labels) {
        text.clear();
        text.extend([key, "=", value]);
        if search.is(&text) {
            exact = Some(text.clone());
        } else if found.len() <= LISTED_MAX && search.finds(&[&text]) && !found.contains(&text) {
            found.insert(text.clone());
        }
    }
    let mut options = Options::of(exact.iter().chain(&found));
    options.has_more |= view.len() > limit;
    options
}

/// Adds `match`, unless all targets are chosen.
pub(crate) fn read(form: &mut Form, document: &mut Document) {
    let (picker, key) = match form.get(SCOPE.name) {
        "all" => return,
        MATCH_NONE => return document.set(form, SCOPE, &["match"], &MATCH_NONE.into()),
        "targets" => (TARGETS, Some("target")),
        "groups" => (GROUPS, Some("group")),
        "labels" => (LABELS, None),
        _ => return form.fail(SCOPE.name, "choose the targets that this applies to"),
    };
    let chosen = picker.chosen(form);
    let name = picker.field.name;
    if chosen.is_empty() {
        form.fail(
            name,
            format!("no {name} are chosen; choose some, or choose all targets"),
        );
    }

    let mut values: BTreeMap<&str, Vec<Value>> = BTreeMap::new();
    for option in &chosen {
        let (key, value) = match key {
            Some(key) => (key, option.as_str()),
            None => option.split_once('=').unwrap_or((option, BARE_LABEL)),
        };
        values.entry(key).or_default().push(picker::value(value));
    }

    for (key, mut all) in values {
        let value = if all.len() == 1 {
            all.remove(0)
        } else {
            all.into()
        };
        document.set(form, picker.field, &["match", key], &value);
    }
}

/// Describes the part of `matchers` that selects no target. This may visit every target.
pub(crate) fn unmatched(overview: &Overview, matchers: &[Matcher]) -> Option<String> {
    let view = &*overview.view;
    let is_group = |name: &str| {
        overview
            .groups
            .iter()
            .any(|it| it.name.as_deref() == Some(name))
    };

    for matcher in matchers {
        let is_unknown = |value: &String| match &*matcher.name {
            "target" => view.resolve(value).is_none(),
            "group" => !is_group(value),
            _ => false,
        };
        if let Some(value) = listed_values(matcher).into_iter().find(is_unknown) {
            return Some(format!("there is no {} '{value}'", matcher.name));
        }
    }

    let is_covered = |row: &health::Row| {
        let target = row.definition();
        let patterns = Patterns(notify::pattern_matches);
        matchers
            .iter()
            .all(|it| it.selects(&target, Kind::Outage, patterns))
    };
    let is_unmatched = !matchers.is_empty() && !view.rows(None).any(is_covered);
    is_unmatched.then(|| "no target has this combination of labels".to_owned())
}

/// "shop, blog" or "group=db and team=pay, shop".
pub(crate) fn describe(handle: &NodeHandle, matchers: &[Matcher]) -> Markup {
    html! {
        @if matchers.is_empty() { "all targets" }
        @for (index, matcher) in matchers.iter().enumerate() {
            @if index > 0 { " and " }
            @match (&*matcher.name, accepted_values(matcher)) {
                ("target", Some(names)) => {
                    @for (index, name) in names.iter().take(NAMES_SHOWN).enumerate() {
                        @if index > 0 { ", " }
                        (target(handle, name))
                    }
                    @if names.len() > NAMES_SHOWN { " and " (names.len() - NAMES_SHOWN) " more" }
                },
                (label, Some(values)) => { (label) "=" (list(values.iter().map(String::as_str), NAMES_SHOWN)) },
                (label, None) => {
                    (label)
                    @match (matcher.is_equal, matcher.is_regex) { (true, _) => "=~", (_, true) => "!~", _ => "!=" }
                    (matcher.value)
                },
            }
        }
    }
}

/// A link to a target, or a note that it does not exist.
pub(crate) fn target(handle: &NodeHandle, name: &str) -> Markup {
    html! {
        @if let Some(row) = handle.view().resolve(name) { a href=(parts::target_path(row.name())) { (row.title()) } }
        @else { (name) " " span.badge.failing { "no such target" } }
    }
}
