//! The form that changes the group, the labels, the interval and the sinks of many targets.

use std::collections::BTreeMap;
use std::sync::Arc;

use agent::handle::NodeHandle;
use base::Duration;
use health::Definition;
use maud::{Markup, html};
use probes::target::parse_target_node;
use service::edits::Editor;
use service::targets::routing::Routing;

use crate::problem::Problem;
use crate::ui::Form;
use crate::ui::common::document::{self, Control, Document, Setting};
use crate::ui::common::form::Field;

const GROUP: Setting = Setting {
    field: Field::new("group", "Group", "Unchanged", ""),
    keys: &["group"],
    control: Control::Text,
};
const UNGROUP: Field = Field::new("ungroup", "Remove them from their groups", "", "");
const LABELS: Field = Field::new(
    "labels",
    "Set labels",
    "team=pay, critical",
    "Other labels are kept.",
);
const REMOVED: Field = Field::new("removed_labels", "Remove labels", "team, env", "");
const INTERVAL: Setting = Setting {
    field: Field::new(
        "interval",
        "Interval",
        "Unchanged",
        "Such as 30s or 5m. A longer timeout is shortened to match. Heartbeats keep their schedules.",
    ),
    keys: &["interval"],
    control: Control::Duration,
};
const TICK: Field = Field::new("tick", "Also notify", "", "");
const UNTICK: Field = Field::new(
    "untick",
    "No longer notify",
    "",
    "A notification still applies where its own filter selects a target.",
);
/// These precede the names of the sinks in the names of their checkboxes.
const TICK_PREFIX: &str = "tick:";
const UNTICK_PREFIX: &str = "untick:";

#[derive(Debug, Default)]
pub(super) struct Change {
    /// `Some(None)` removes the group.
    group: Option<Option<Arc<str>>>,
    labels: Box<[(Arc<str>, Arc<str>)]>,
    removed: Vec<String>,
    interval: Option<Duration>,
    ticked: Vec<Arc<str>>,
    unticked: Vec<Arc<str>>,
}

pub(super) fn fields(handle: &NodeHandle, form: &Form) -> Markup {
    let routing = Routing::of(handle);
    let sinks = Vec::from_iter(routing.sinks().iter().map(|sink| &*sink.name));
    html! {
        (GROUP.show(form))
        (form.checkbox(UNGROUP))
        div.fields.wide { (form.input(LABELS)) (form.input(REMOVED)) }
        (INTERVAL.show(form))
        @if !sinks.is_empty() {
            (form.checkboxes(TICK, TICK_PREFIX, &sinks))
            (form.checkboxes(UNTICK, UNTICK_PREFIX, &sinks))
        }
    }
}

fn items(form: &Form, field: Field) -> Vec<String> {
    let all = form.get(field.name).split(',').map(str::trim);
    all.filter(|it| !it.is_empty()).map(String::from).collect()
}

impl Change {
    /// Parses the values as those of a sample target, or records the errors in `form`.
    pub(super) fn read(form: &mut Form) -> Option<Self> {
        let mut document = Document::of(form, Field::new("", "", "", ""))?;
        document.set(form, GROUP.field, &["tcp"], &"example.org:1".into());
        document.add(form, &GROUP);
        document.add(form, &INTERVAL);
        let labels = form.get(LABELS.name).to_owned();
        for (name, value) in document::labels(&labels) {
            document.set(form, LABELS, &["labels", name], &document::text(value));
        }
        let removed = items(form, REMOVED);
        if removed.iter().any(|it| it.contains('=')) {
            form.fail(
                REMOVED.name,
                "enter only the names of the labels, such as team",
            );
        }
        let sample = parse_target_node("sample", document.root.clone(), &|_| None);
        let sample = sample
            .map_err(|errors| document.fail_all(form, &errors))
            .ok()?;
        let is_given = |field: Field| !form.get(field.name).is_empty();
        let is_ungrouped = is_given(UNGROUP);
        let has_interval = is_given(INTERVAL.field);
        let ticked = Vec::from_iter(form.checked(TICK_PREFIX).map(Arc::<str>::from));
        let unticked = Vec::from_iter(form.checked(UNTICK_PREFIX).map(Arc::<str>::from));
        if ticked.is_empty()
            && unticked.is_empty()
            && ![GROUP.field, UNGROUP, LABELS, REMOVED, INTERVAL.field]
                .into_iter()
                .any(is_given)
        {
            form.fail("", "all fields are empty; enter what should change");
        }
        if is_ungrouped && sample.group.is_some() {
            form.fail(
                UNGROUP.name,
                "this conflicts with the group above; clear one",
            );
        }
        if let Some(name) = ticked.iter().find(|name| unticked.contains(name)) {
            form.fail(
                UNTICK.name,
                format!("'{name}' is also selected above; clear one"),
            );
        }
        form.is_valid().then(|| Self {
            group: (is_ungrouped || sample.group.is_some()).then_some(sample.group),
            labels: sample.labels,
            removed,
            ticked,
            unticked,
            interval: has_interval.then_some(sample.interval),
        })
    }

    /// Starts from the stored definition, which has the target's secrets.
    pub(super) async fn apply(&self, editor: &Editor, name: &str) -> Result<(), Problem> {
        let current = editor
            .handle()
            .view
            .load()
            .get(name)
            .map(health::Row::definition);
        let current = current.ok_or_else(|| Problem::not_found("no longer there"))?;
        let kept = current
            .labels
            .iter()
            .filter(|label| !self.removed.iter().any(|it| **it == *label.0));
        let labels = BTreeMap::from_iter(kept.chain(&self.labels).cloned());
        let interval = self.interval.unwrap_or(current.interval);
        let new = Definition {
            group: self.group.as_ref().unwrap_or(&current.group).clone(),
            labels: labels.into_iter().collect(),
            interval,
            timeout: current.timeout.min(interval),
            ..Definition::clone(&current)
        };
        let sinks = current
            .notify()
            .iter()
            .filter(|name| !self.unticked.contains(name));
        let new = new.with_notify(sinks.chain(&self.ticked).cloned());
        new.check()
            .map_err(|why| Problem::bad_request(why.to_string()))?;
        if new != *current {
            editor.define_target(new).await?;
        }
        Ok(())
    }
}
