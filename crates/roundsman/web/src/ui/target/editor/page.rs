//! Renders the target form.
//!
//! It contains the fields of all kinds. The stylesheet hides those whose `data-for` lacks the `data-kind` of the
//! selected option, so that choosing a kind needs no script.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::response::Response;
use health::redact::HIDDEN;
use health::{Definition, ProbeSpec};
use maud::{Html, html};
use probes::profile::Profile;
use service::state::overview::Freshness;

use super::fields::{
    self, ADDRESS, ADDRESSED, CHECKED, CONTAINER, Filter, KIND, NAME, SECTIONS, SETTINGS, Section,
};
use super::input::Input;
use super::{address, draft, ticks, timing};
use crate::ui::common::assets;
use crate::ui::common::document::labels;
use crate::ui::common::form::Field;
use crate::ui::common::parts::target_path;
use crate::ui::{Form, Viewer};

/// The number of suggestions for one field, and of the targets that are read for them.
const SUGGESTIONS_MAX: usize = 200;
const RENAMING: &str = "A new name keeps the history, notifications and heartbeat URL.";

/// `edited` is the name of the target that the form replaces, and `result` that of a test or of cloning.
pub(super) fn show(viewer: &Viewer, edited: Option<&str>, form: &Form, result: &Html) -> Response {
    let view = viewer.app.handle.view();
    let (title, action, back) = match edited {
        Some(name) => (
            format!("Edit {}", view.title_of(name)),
            target_path(name) + "/edit",
            target_path(name),
        ),
        None => (
            "Add a target".to_owned(),
            "/new-target".to_owned(),
            "/".to_owned(),
        ),
    };

    let mut names = fields::all()
        .map(|it| it.field.name)
        .chain([ADDRESS.name, SETTINGS.name]);
    let has_placeholder = names.any(|name| form.raw(name).contains(HIDDEN));
    let yaml_rows = form.raw(SETTINGS.name).lines().count().clamp(4, 24) + 1;
    let has_yaml = is_used(form, SETTINGS.name) || form.get(KIND.name) == "http_steps";
    let page = viewer.app.handle.status_page();
    let is_listed = edited.is_some_and(|name| page.entry(name, view.title_of(name)).is_some());
    let current = edited.and_then(|name| Some(view.get(name)?.definition()));
    let is_short = current
        .as_ref()
        .is_some_and(|it| draft::automatic_timeout(it) == draft::FILE_TIMEOUT);
    let lacks_token = current
        .as_ref()
        .is_some_and(|it| it.probe.is_push_without_token());
    let examples = [
        ("timeout", if is_short { "2s" } else { "10s" }),
        (
            draft::PUSH_TOKEN,
            if lacks_token { "None" } else { "Generated" },
        ),
    ];

    let target = match current {
        // The ticks of a submitted form must agree with its review.
        Some(current) if form.has(Form::TOKEN) => Arc::new(Definition {
            name: Arc::clone(&current.name),
            title: match form.get(NAME.name) {
                "" => current.title.clone(),
                title => Some(title.into()),
            },
            ..outline(form)
        }),
        Some(current) => current,
        None => outline(form).into(),
    };

    let fields = html! {
        (form.alert())
        (result)
        @if edited.is_none() { (publication(viewer, &target)) }
        @if is_listed { p.hint { "This target is public because the " a href="/page" { "Status page" } " lists it." } }
        @if edited.is_none() { p.hint { "To add many targets at once, " a #paste href="/new-targets" { "paste a list" } "." } }
        div data-for=(kinds_where(ADDRESSED)) { (form.input(ADDRESS)) }
        // The script fills the list, so that a slow daemon does not delay the form.
        datalist #containers {}
        p.hint #container-hint role="status" data-for=(kinds_where(CONTAINER)) { "Enter the name of the container." }
        div.fields {
            (kind(form))
            @match edited {
                Some(_) => (form.input(Field { hint: RENAMING, example: "Unchanged", ..NAME })),
                None => (form.input(NAME)),
            }
        }
        @if has_placeholder {
            p.hint {
                code { (HIDDEN) }
                @match edited {
                    Some(_) => " stands for a stored secret, which is kept unless you replace it or change the host.",
                    None => " stands for a secret, which is not copied. Enter it again, or remove it.",
                }
            }
        }
        @for it in SECTIONS.iter().filter(|it| it.title.is_empty()) { (grid(viewer, form, it, &examples)) }
        (ticks::show(&viewer.app.handle, form, &target))
        div.sections {
            @for it in SECTIONS.iter().filter(|it| !it.title.is_empty()) {
                @let is_open = it.inputs.iter().any(|it| is_used(form, it.field.name));
                @if is_open || it.title != "Zones" || view.cluster_view().is_some() {
                    details data-for=[kinds(it.inputs)] open[is_open] {
                        summary { (it.title) }
                        (grid(viewer, form, it, &examples))
                    }
                }
            }
            details #more open[has_yaml] {
                summary { "More settings (YAML)" }
                div.fields { (form.textarea(SETTINGS, yaml_rows)) }
            }
        }
        @if edited.is_some() { (form.revision_fields()) }
        p.buttons {
            button.primary #save name="action" value="save" { "Save" }
            button #test name="action" value="test" data-for=(kinds_where(CHECKED)) title="Run the check once without saving" { "Test" }
            a.button href=(back) { "Cancel" }
        }
    };

    let content = html! {
        div.editor { (viewer.form(&action, &fields)) }
        script defer src=(assets::EDITOR.path()) {}
    };
    viewer.page(form.status(), &title, &content)
}

fn is_used(form: &Form, name: &str) -> bool {
    !form.get(name).is_empty() || form.invalid(name).is_some()
}

fn kind(form: &Form) -> Html {
    let inferred = address::kind(form.get(ADDRESS.name)).unwrap_or("http");
    let options = html! {
        option value="" data-kind=(inferred) { "Automatic" }
        @for (kind, label) in fields::kinds() {
            option data-kind=(kind) value=(kind) selected[form.get(KIND.name) == kind] { (label) }
        }
    };
    form.select_of(KIND, &options)
}

/// The kinds that have any of `inputs`; `None` if all do.
fn kinds(inputs: &[Input]) -> Option<String> {
    let mut some = Vec::from_iter(fields::kinds().map(|(kind, _)| kind));
    let total = some.len();
    some.retain(|kind| inputs.iter().any(|it| it.keys(kind).is_some()));
    (some.len() < total).then(|| some.join(" "))
}

/// The kinds that `filter` selects, as the value of `data-for`.
fn kinds_where(filter: Filter) -> String {
    let selected = Profile::all().into_iter().filter(|kind| filter(kind));
    Vec::from_iter(selected.map(|kind| kind.name)).join(" ")
}

/// A target with the name, group and labels in the form.
fn outline(form: &Form) -> Definition {
    let labels = labels(form.get("labels")).map(|(name, value)| (name.into(), value.into()));
    let name = form.get(NAME.name);
    let group = form.get("group");
    Definition {
        labels: BTreeSet::from_iter(labels).into_iter().collect(),
        group: (!group.is_empty()).then(|| group.into()),
        ..Definition::new(name, ProbeSpec::http_get("https://example.org"))
    }
}

/// Warns of the status pages that would show a new target without a tick.
fn publication(viewer: &Viewer, target: &Definition) -> Html {
    let name = &*target.name;
    html! {
        @for page in viewer.app.handle.pages() {
            @let is_selected = page.selection.as_ref().is_some_and(|it| it.selects(target));
            @if is_selected || page.entry(name, name).is_some() {
                p.why.unknown.publication role="status" {
                    "The status page " b { (page.id()) } " will show this target because of its "
                    @if is_selected { "group or labels. Change them" } @else { "name. Change it" }
                    " to keep the target private."
                }
            }
        }
    }
}

/// `examples` has the placeholders that depend on the target, by the name of their field.
fn grid(
    viewer: &Viewer,
    form: &Form,
    section: &Section,
    examples: &[(&str, &'static str)],
) -> Html {
    // Targets are published on the Status page. One that has the label must still be able to lose it.
    let is_shown = |it: &&Input| it.field.name != "public" || is_used(form, "public");
    html! {
        div.fields data-for=[kinds(section.inputs)] {
            @for input in section.inputs.iter().filter(is_shown) {
                div data-for=[kinds(std::slice::from_ref(input))] {
                    @match suggestions(viewer, input.field.name) {
                        Some(values) => {
                            @let list = format!("{}-list", input.field.name);
                            (form.typed(input.field, "text", Some(&list)))
                            datalist id=(list) { @for value in values { option value=(value) {} } }
                        }
                        None => {
                            @if let Some(&(_, example)) = examples.iter().find(|it| it.0 == input.field.name) {
                                (form.input(Field { example, ..input.field }))
                            } @else {
                                (input.show(form))
                            }
                        }
                    }
                    @if input.field.name == "interval" {
                        p.hint data-for="push" { "How often the node looks for a late heartbeat." }
                    }
                }
                @if input.field.name == "retry_interval" {
                    p.hint #timing aria-live="polite" data-for=(kinds_where(CHECKED)) { (timing::summary(form)) }
                }
            }
        }
    }
}

/// Values that other targets use, for the fields that have any.
fn suggestions(viewer: &Viewer, field: &str) -> Option<Vec<String>> {
    let view = viewer.app.handle.view();
    // Similar targets have adjacent names, so the sample is spread over all of them.
    let rows = view
        .rows(None)
        .step_by(view.len().div_ceil(SUGGESTIONS_MAX).max(1));

    let values: BTreeSet<String> = match field {
        "group" => {
            let overview = viewer.app.overview(Freshness::Recent);
            let groups = overview.groups.iter().take(SUGGESTIONS_MAX);
            groups
                .filter_map(|it| Some(it.name.as_deref()?.to_owned()))
                .collect()
        }
        "labels" => {
            let is_own = |key: &str| key != "status_page" && key != discovery::config::FOUND_BY;
            let labels = rows.flat_map(|row| row.labels()).filter(|it| is_own(it.0));
            labels
                .map(|(key, value)| format!("{key}={value}"))
                .filter(|it| !it.contains(','))
                .collect()
        }
        "daemon" => {
            let settings = viewer.app.handle.settings();
            settings
                .daemons
                .iter()
                .map(|(name, _)| name.to_string())
                .collect()
        }
        "from_node" => view
            .members()
            .iter()
            .map(|it| it.name.to_string())
            .collect(),
        "depends_on" => rows
            .map(|row| row.title().to_owned())
            .filter(|it| !it.contains(','))
            .collect(),
        "from" | "from_each" => {
            let members = view
                .cluster_view()
                .into_iter()
                .flat_map(|it| it.members.iter());
            members
                .map(|it| it.zone.to_string())
                .filter(|it| !it.is_empty())
                .collect()
        }
        // The script adds the browser's list.
        "zone" => BTreeSet::new(),
        _ => return None,
    };
    Some(values.into_iter().take(SUGGESTIONS_MAX).collect())
}
