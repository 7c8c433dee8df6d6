//! The form that changes the group, the labels, the interval and the sinks of many targets.

use std::collections::BTreeMap;
use std::sync::Arc;

use agent::handle::NodeHandle;
use base::Duration;
use health::{Definition, Row};
use maud::{Html, html};
use probes::target::parse_target_node;
use service::edits::Editor;
use service::edits::effects::{Edit, Review};
use service::edits::filters::Written;
use service::items::submission;
use service::targets::routing::Routing;
use tokio::task::JoinSet;

use super::action::Report;
use crate::problem::Problem;
use crate::ui::Form;
use crate::ui::common::document::{self, Control, Document, Setting};
use crate::ui::common::form::Field;
use crate::ui::common::review;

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
        "Such as 30s or 5m. A longer timeout or retry interval is shortened to match. Heartbeats are not changed.",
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

#[derive(Debug)]
pub(super) struct Change {
    /// `Some(None)` removes the group.
    group: Option<Option<Arc<str>>>,
    labels: Box<[(Arc<str>, Arc<str>)]>,
    removed: Vec<String>,
    interval: Option<Duration>,
    ticked: Vec<Arc<str>>,
    unticked: Vec<Arc<str>>,
}

pub(super) fn fields(handle: &NodeHandle, form: &Form) -> Html {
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

    /// The target after the change. This starts from the stored definition, which has the target's secrets.
    fn applied(&self, current: &Definition) -> Definition {
        let is_kept = |label: &str| self.removed.iter().all(|removed| removed != label);
        let kept = current.labels.iter().filter(|(label, _)| is_kept(label));
        let labels = BTreeMap::from_iter(kept.chain(&self.labels).cloned());

        // A job's interval is how often its heartbeats are evaluated, so a longer one would delay its alerts.
        let interval = self.interval.filter(|_| !current.probe.is_push());
        let interval = interval.unwrap_or(current.interval);
        let new = Definition {
            group: self.group.as_ref().unwrap_or(&current.group).clone(),
            labels: labels.into_iter().collect(),
            interval,
            retry_interval: current.retry_interval.map(|retry| retry.min(interval)),
            timeout: current.timeout.min(interval),
            ..current.clone()
        };

        let sinks = current.notify().iter();
        let sinks = sinks.filter(|name| !self.unticked.contains(name));
        new.with_notify(sinks.chain(&self.ticked).cloned())
    }

    /// Changes the targets `names`, unless the user has yet to see the returned effect of that.
    pub(super) async fn apply(
        &self,
        editor: &Editor,
        form: &Form,
        names: &[String],
        report: &mut Report,
    ) -> Result<Option<Html>, Problem> {
        let mut outcome = Report::default();
        let mut edits = self.edits(editor.handle(), names, &mut outcome);

        let review = Review::of(editor.handle(), &edits, &self.unticked).await;
        let offers = match review::confirm(form, review) {
            Ok(offers) => offers,
            Err(question) => return Ok(Some(question)),
        };

        for edit in edits.extract_if(.., |edit| edit.old == edit.new) {
            outcome.skip(&edit.old.name, "nothing to change");
        }

        editor.begin_updates(&offers).await?;
        let written = write(editor, edits, &mut outcome).await;
        report.merge(outcome);

        if let Err(error) = editor.end_updates(&offers, written).await {
            report.warning = Some(format!(
                "a filter has kept its old values beside the new ones: {}",
                error.detail()
            ));
        }
        Ok(None)
    }

    /// The edits of the targets that can be changed. The others are reported as skipped.
    fn edits(&self, handle: &NodeHandle, names: &[String], report: &mut Report) -> Vec<Edit> {
        let view = handle.view();
        let mut edits = Vec::new();
        for name in names {
            let Some(old) = view.get(name).map(Row::definition) else {
                report.skip(name, "no longer there");
                continue;
            };

            let new = Arc::new(self.applied(&old));
            match new.check() {
                Ok(()) => edits.push(Edit { old, new }),
                Err(why) => report.skip(name, &why.to_string()),
            }
        }
        edits
    }
}

/// Writes the targets concurrently.
async fn write(editor: &Editor, edits: Vec<Edit>, report: &mut Report) -> Written {
    let count = edits.len();
    let mut writes = JoinSet::new();
    for Edit { new, .. } in edits {
        let editor = editor.clone();
        let write = async move { (editor.define_target(Definition::clone(&new)).await, new) };
        writes.spawn(submission::inherit(write));
    }

    for (result, target) in writes.join_all().await {
        match result {
            Ok(_) => report.done += 1,
            Err(why) => report.skip(&target.name, why.detail()),
        }
    }

    match report.done {
        0 => Written::None,
        done if done == count => Written::All,
        _ => Written::Some,
    }
}
