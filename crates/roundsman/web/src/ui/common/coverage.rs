//! The fields that state which targets a window or a sink covers, and the description of matchers in lists.

use std::collections::{BTreeMap, BTreeSet};

use agent::handle::NodeHandle;
use health::alerting::{Kind, Matcher, Patterns};
use health::{Overview, View};
use maud::{Html, html};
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
const ALL: &str = "all";
/// The scope that combines the three lists.
const ONLY: &str = "only";
const SCOPES: [(&str, &str); 2] = [(ALL, "All"), (ONLY, "Only…")];
const TARGETS: Picker = Picker {
    field: Field::new("targets", "Targets", "", ""),
    prefix: "target:",
};
const GROUPS: Picker = Picker {
    field: Field::new("groups", "Groups", "", ""),
    prefix: "group:",
};
const LABELS: Picker = Picker {
    field: Field::new(
        "labels",
        "Labels",
        "",
        "A target needs one of the chosen values of each label.",
    ),
    prefix: "label:",
};
/// Each list, with the key of `match` that holds its values. A label has its own key.
const LISTS: [(Picker, Option<&str>); 3] = [
    (TARGETS, Some("target")),
    (GROUPS, Some("group")),
    (LABELS, None),
];
/// Without a search, the suggested labels are those of this many targets.
const SAMPLED: usize = 2_000;
const NAMES_SHOWN: usize = 5;

/// What "Only…" means if nothing is ticked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IfEmpty {
    /// The form has an error.
    Refuse,
    /// The filter selects nothing, which leaves a sink the targets that tick it.
    MatchNone,
}

/// Chooses these targets, or all targets if there are none.
pub(crate) fn prefill<'a>(form: &mut Form, targets: impl Iterator<Item = &'a str>) {
    form.set(SCOPE.name, ALL);
    for target in targets {
        form.set(SCOPE.name, ONLY);
        TARGETS.tick(form, target);
    }
}

/// Moves `match` from `rest` to the form, if the checkboxes can hold it.
pub(crate) fn fill(form: &mut Form, rest: &mut Value) {
    take(rest, &["match"], |value| {
        if value == MATCH_NONE {
            form.set(SCOPE.name, ONLY);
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
            let (picker, option) = match key.as_str() {
                "target" => (TARGETS, value),
                "group" => (GROUPS, value),
                _ => (LABELS, format!("{key}={value}")),
            };
            form.set(SCOPE.name, ONLY);
            picker.tick(form, &option);
        }
        Some(String::new())
    });
}

/// Whether the form has chosen anything but all targets.
pub(crate) fn is_limited(form: &Form) -> bool {
    !matches!(form.get(SCOPE.name), "" | ALL)
}

/// The style sheet hides the lists and `hint` while all targets are chosen.
pub(crate) fn show(form: &Form, overview: &Overview, hint: &str) -> Html {
    let view = &overview.view;
    let targets = Options::of_targets(view, &TARGETS.search(form), |_| true);
    let groups = overview.groups.iter();
    let search = GROUPS.search(form);
    let groups = groups.filter_map(|it| it.name.as_deref());
    let others = (groups.clone()).filter(|it| search.finds(&[it]) && !search.is(it));
    let groups = Options::of(groups.filter(|it| search.is(it)).chain(others));
    let labels = labels(view, form);

    let mut lists = vec![(TARGETS, targets)];
    for (picker, options) in [(GROUPS, groups), (LABELS, labels)] {
        if picker.has_content(form, &options) {
            lists.push((picker, options));
        }
    }

    let scope = if is_limited(form) { ONLY } else { ALL };
    html! {
        (form.segments_with(SCOPE, &SCOPES, scope))
        div.coverage data-scope=(ONLY) {
            p.hint {
                @if lists.len() > 1 { "If you tick entries in several lists, a target must match each of those lists. " }
                (hint)
            }
            @for (picker, options) in &lists { (picker.show(form, options, |_| html! {})) }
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
pub(crate) fn read(form: &mut Form, document: &mut Document, if_empty: IfEmpty) {
    match form.get(SCOPE.name) {
        ALL => return,
        ONLY => {}
        _ => return form.fail(SCOPE.name, "choose the targets that this applies to"),
    }

    let mut values = Values::new();
    for (picker, key) in LISTS {
        add_chosen(&mut values, form, &picker, key);
    }

    if values.is_empty() {
        read_empty(form, document, if_empty);
    }

    for (key, (field, mut all)) in values {
        let value = if all.len() == 1 {
            all.remove(0)
        } else {
            all.into()
        };
        document.set(form, field, &["match", &key], &value);
    }
}

/// Handles a form that limits the targets, but has no tick.
fn read_empty(form: &mut Form, document: &mut Document, if_empty: IfEmpty) {
    match if_empty {
        // The YAML field has a filter that the lists cannot hold.
        _ if document.has("match") => {}
        IfEmpty::Refuse => {
            let message = "nothing is ticked below; tick some targets, or choose All";
            form.fail(SCOPE.name, message);
        }
        IfEmpty::MatchNone => document.set(form, SCOPE, &["match"], &MATCH_NONE.into()),
    }
}

/// The values of each key of `match`, with the field that shows their errors.
type Values = BTreeMap<String, (Field, Vec<Value>)>;

fn add_chosen(values: &mut Values, form: &Form, picker: &Picker, key: Option<&str>) {
    for option in picker.chosen(form) {
        let (key, value) = match key {
            Some(key) => (key, option.as_str()),
            None => option.split_once('=').unwrap_or((&option, BARE_LABEL)),
        };

        let entry = values.entry(key.to_owned());
        let (_, all) = entry.or_insert((picker.field, Vec::new()));
        all.push(picker::value(value));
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

    let why = "no target has this combination of name, group and labels";
    selects_nothing(view, matchers).then(|| why.to_owned())
}

/// Whether there are `matchers`, and they select the outages of no target. This may visit every target.
pub(crate) fn selects_nothing(view: &View, matchers: &[Matcher]) -> bool {
    let is_covered = |row: &health::Row| {
        let target = row.definition();
        let patterns = Patterns(notify::pattern_matches);
        matchers
            .iter()
            .all(|matcher| matcher.selects(&target, Kind::Outage, patterns))
    };
    !matchers.is_empty() && !view.rows(None).any(is_covered)
}

/// "shop, blog" or "group=db and team=pay, shop".
pub(crate) fn describe(handle: &NodeHandle, matchers: &[Matcher]) -> Html {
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
pub(crate) fn target(handle: &NodeHandle, name: &str) -> Html {
    html! {
        @if let Some(row) = handle.view().resolve(name) { a href=(parts::target_path(row.name())) { (row.title()) } }
        @else { (name) " " span.badge.failing { "no such target" } }
    }
}
